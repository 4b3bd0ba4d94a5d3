//! The URL of a bucket or of a prefix in it.

use super::names;
use crate::error::{Error, Result};
use crate::pattern::{expand_home, relative_to};
use farshore_bucket::address::{Access, Address, split_known_options};
use farshore_bucket::environment::Environment;
use farshore_bucket::objects::Bucket;
use farshore_bucket::provider::{BucketUrl, Provider};
use farshore_core::os;
use std::borrow::Cow;
use std::ffi::OsStr;
use std::fmt;
use std::path::Path;

/// `s3://bucket/prefix`, `az://container/prefix` or `gs://bucket/prefix`. It stands for the key
/// `prefix` and for all keys that start with `prefix/`. Nothing in the prefix is escaped.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ObjectUrl {
    pub(super) provider: Provider,
    pub(super) bucket: String,
    /// `None` for the whole bucket.
    pub(super) prefix: Option<String>,
    pub(super) access: Access,
}

impl ObjectUrl {
    /// Whether the text is meant as an address, and so is no path. It may still be an invalid one.
    /// Text without `://` is a path if its first name exists here.
    pub fn is_url(text: impl AsRef<OsStr>) -> bool {
        let path = Path::new(text.as_ref());
        let text = text.as_ref().to_string_lossy();
        let exists = || path.iter().next().is_some_and(|first| Path::new(first).symlink_metadata().is_ok());
        !matches!(Address::parse(&text), Ok(Address::Path(path)) if path == text)
            && (text.contains("://") || !exists())
    }

    /// Parses a URL, also in restic's spelling, with its `?endpoint=` options. One trailing slash
    /// makes no difference.
    pub fn parse(text: impl AsRef<OsStr>) -> Result<Self> {
        let text =
            text.as_ref().to_str().ok_or_else(|| Error::Invalid("a bucket's URL must be UTF-8".into()))?;
        let (place, options) = split_known_options(text);
        // A URL with a password must not be repeated in a message.
        let bad = |why: String| {
            Error::Invalid(format!("{}: {why}", if place.contains('@') { "the URL" } else { place }))
        };
        let mut access = Access::default();
        let text;
        (text, access.endpoint) = match Address::parse(place).map_err(bad)? {
            Address::Bucket(text, endpoint) => (text, endpoint),
            Address::Path(path) => return Err(bad(format!("it is no bucket; write the path as {path}"))),
            _ => {
                return Err(bad(
                    "SFTP and rclone serve only stores; use `rclone mount` or sshfs for a source or a target"
                        .into(),
                ));
            }
        };
        options.into_iter().try_for_each(|(key, value)| access.set(key, value)).map_err(bad)?;
        let start = text.find("://").map_or(0, |at| at + "://".len());
        let (bucket, prefix) = text.split_at(text[start..].find('/').map_or(text.len(), |at| start + at));
        let bucket =
            bucket.parse().map_err(|why| Error::Invalid(format!("a bucket's name in its URL {why}")));
        let BucketUrl { provider, bucket, .. } = bucket?;
        let prefix = prefix.strip_suffix('/').unwrap_or(prefix).strip_prefix('/').map(String::from);
        Ok(ObjectUrl { provider, bucket, prefix, access })
    }

    /// Finds the credentials. Sends no request to the bucket.
    pub(super) async fn connect(&self, env: &Environment) -> Result<Bucket> {
        let read = |file: &Path| {
            let text =
                crate::local::read_text(file).map_err(|why| Error::local(file.display().to_string(), why))?;
            let bad = |why: String| Error::Invalid(format!("{}: {why}", file.display()));
            let prefix = self.provider.variable_prefix();
            let env = Environment::parse(&text)
                .or_else(|_| Environment::parse_only(&text, &|name| name.starts_with(prefix)))
                .map_err(bad)?;
            let is_useful = env.0.keys().any(|name| name.starts_with(prefix));
            if is_useful { Ok(env) } else { Err(bad(format!("it sets no {prefix}* variable"))) }
        };
        let env = self.access.credentials.as_deref().map_or_else(|| Ok(env.clone()), read)?;
        let url = BucketUrl { provider: self.provider, bucket: self.bucket.clone(), prefix: String::new() };
        let bucket = Bucket::connect_with(self.access.clone().options(url, &env), env).await;
        bucket.map_err(|why| Error::local(self.to_string(), why))
    }

    /// The path in a snapshot that a bucket's URL stands for, or `None` if the text is no such URL.
    /// Wildcards stay as they are. On Windows, it also translates a path with a drive or with backslashes.
    pub fn stored_path(text: &[u8]) -> Option<Vec<u8>> {
        let local = os::from_bytes(text);
        let translated =
            Some(os::stored_path(&local)).filter(|path| **path != *local.as_os_str().as_encoded_bytes());
        Self::stored_url(text).or(translated.map(Vec::from))
    }

    fn stored_url(text: &[u8]) -> Option<Vec<u8>> {
        let text = str::from_utf8(text).ok().filter(|text| text.contains(':'))?;
        let Ok(Address::Bucket(url, _)) = Address::parse(split_known_options(text).0) else { return None };
        let (scheme, rest) = url.split_once("://")?;
        Some(format!("/{scheme}/{}", names::path_of(rest.strip_suffix('/').unwrap_or(rest))).into())
    }

    /// Rewrites a pattern that is a bucket's URL, or starts with `~/`, to match the stored paths below
    /// `root`, which is the `PATH` of `SNAPSHOT:PATH`. Other patterns stay as they are.
    pub fn stored_pattern(pattern: &[u8], root: &[u8]) -> Result<Vec<u8>> {
        if !os::ALLOWS_QUOTES && pattern.contains(&b'"') {
            return Err(Error::Invalid(format!(
                "the pattern {} has a quote, which no name has; put no backslash before a closing quote",
                String::from_utf8_lossy(pattern)
            )));
        }
        let (negation, typed) = pattern.split_at(pattern.starts_with(b"!").into());
        let local = os::from_bytes(typed);
        let text = &*with_long_names(os::stored_path(&local));
        let on_drive = (local.is_absolute() && text != typed).then(|| text.into());
        let in_home = expand_home(text).map_err(|why| Error::Invalid(why.to_string()))?;
        let Some(path) = in_home.or(on_drive).or_else(|| Self::stored_url(typed)) else {
            return Ok([negation, text].concat());
        };
        let root = Self::stored_path(root).unwrap_or_else(|| root.into());
        let below = relative_to(&path, &root).ok_or_else(|| {
            let [path, root] = [&path, &root].map(|path| String::from_utf8_lossy(path));
            Error::Invalid(format!("the pattern for {path} is not below {root}, so it cannot match"))
        })?;
        Ok([negation, &below].concat())
    }

    /// Parses the sources of a backup if they are URLs. Returns none if they are paths.
    pub fn parse_all(sources: &[impl AsRef<OsStr>]) -> Result<Vec<Self>> {
        let urls = sources
            .iter()
            .filter(|source| Self::is_url(source))
            .map(Self::parse)
            .collect::<Result<Vec<_>>>()?;
        match urls.len() {
            count if count == 0 || count == sources.len() => Ok(urls),
            _ => Err(Error::Invalid(
                "buckets and local paths cannot share a snapshot; back them up separately".into(),
            )),
        }
    }

    /// The absolute path under which a snapshot stores it, such as `/s3/bucket/prefix`.
    pub fn path(&self) -> String {
        self.prefix.as_deref().map_or_else(|| self.bucket_path(), |prefix| self.path_of(prefix))
    }

    pub(super) fn bucket_path(&self) -> String {
        format!("/{}/{}", self.provider.scheme(), self.bucket)
    }

    /// The absolute path of a key in this bucket.
    pub(super) fn path_of(&self, key: &str) -> String {
        format!("{}/{}", self.bucket_path(), names::path_of(key))
    }

    /// What the keys below it start with.
    pub(super) fn key_prefix(&self) -> String {
        self.prefix.as_ref().map(|prefix| format!("{prefix}/")).unwrap_or_default()
    }
}

impl fmt::Display for ObjectUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}://{}/{}",
            self.provider.scheme(),
            self.bucket,
            self.prefix.as_deref().unwrap_or_default()
        )
    }
}

/// Spells out Windows' short names, such as `PROGRA~1`, which no snapshot has.
fn with_long_names(pattern: Cow<'_, [u8]>) -> Cow<'_, [u8]> {
    let local = os::local_path(&pattern).into_owned();
    let is_on_drive = local.is_absolute() && local.as_os_str().as_encoded_bytes() != &*pattern;
    if is_on_drive && pattern.contains(&b'~') && !pattern.contains(&b'\\') {
        os::absolute(&local).map_or(pattern, Cow::Owned)
    } else {
        pattern
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_has_a_path() {
        let path = |text: &str| ObjectUrl::parse(text).map(|url| url.path()).ok();
        for (url, wanted) in [
            ("s3://b", "/s3/b"),
            ("s3://b/", "/s3/b"),
            ("az://c/x y/", "/az/c/x y"),
            ("gs://b/../x", "/gs/b/%%../x"),
            ("s3://b/x?endpoint=http://h:1/&region=r", "/s3/b/x"),
            ("s3:h:1/b/x?id=1", "/s3/b/x?id=1"),
        ] {
            assert_eq!(ObjectUrl::stored_path(url.as_bytes()), Some(wanted.into()));
            assert_eq!(path(url).as_deref(), Some(wanted));
        }
        assert_eq!(
            [path("s3://"), path("s3://../x"), path("s3://key:secret@b"), path("b")],
            [const { None }; 4]
        );
    }
}
