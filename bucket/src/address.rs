//! Parses what users type for a place: a path, a bucket, an SFTP server or one of rclone's remotes. Text that
//! looks like an address is never taken for a path, which would keep a "cloud" copy on the local disk.

use crate::environment::Environment;
use crate::provider::{BucketOptions, BucketUrl, Provider};
use crate::sftp_address::SftpAddress;
use crate::transport::addressing::VIRTUAL_HOSTED_DOMAINS;
use std::path::{Component, Path, PathBuf};

/// Domains that serve buckets. A name in one of them is neither a bucket nor a directory.
const DOMAINS: [&str; 6] = [
    ".amazonaws.com",
    ".backblazeb2.com",
    ".cloudflarestorage.com",
    ".wasabisys.com",
    ".core.windows.net",
    ".googleapis.com",
];
const WITH_ENDPOINT: &str = "s3://BUCKET/PREFIX?endpoint=https://HOST";

/// A place, without its options.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Address {
    /// A local path, which may be relative.
    Path(String),
    /// `SCHEME://BUCKET/KEY`, whose bucket and key are not checked yet, and the endpoint that restic's
    /// spelling includes.
    Bucket(String, Option<String>),
    /// What rclone calls `REMOTE:PATH`.
    Rclone(String),
    /// A directory on an SFTP server.
    Sftp(SftpAddress),
}

impl Address {
    /// Parses Farshore's and restic's spellings. An error shows the right one, and never quotes the
    /// text, which may hold a password.
    pub fn parse(text: &str) -> Result<Self, String> {
        // A drive letter is no scheme.
        if matches!(Path::new(text).components().next(), Some(Component::Prefix(_))) {
            return Ok(Address::Path(text.into()));
        }
        let first = text.split('/').next().unwrap_or_default();
        if Provider::ALL.iter().any(|provider| text.starts_with(&format!("{}//", provider.scheme()))) {
            return Err(format!("it lacks a colon; write {first}://BUCKET/PREFIX"));
        }
        let Some((scheme, rest)) = text.split_once(':').filter(|(scheme, rest)| is_scheme(scheme, rest))
        else {
            return match is_server(first) {
                true => Err(format!(
                    "it starts with a server's name; write {WITH_ENDPOINT}, or ./PATH for a local path"
                )),
                false => Ok(Address::Path(text.into())),
            };
        };
        match (scheme.trim_start().to_ascii_lowercase().as_str(), rest.strip_prefix("//")) {
            ("file", Some(path)) => Ok(Address::Path(path.into())),
            ("local" | "file", None) => Ok(Address::Path(rest.into())),
            (scheme @ ("s3" | "az" | "gs"), Some(rest)) => bucket(scheme, rest, None),
            ("s3", None) => restic_s3(rest),
            (scheme @ ("azure" | "gs"), None) => {
                match rest.split_once(':').filter(|(name, _)| !name.contains('/')) {
                    Some((name, path)) => {
                        bucket(&scheme[..2], &format!("{name}/{}", path.trim_start_matches('/')), None)
                    }
                    None => Err(advice(scheme)),
                }
            }
            ("sftp", _) => SftpAddress::parse(rest).map(Address::Sftp),
            ("rclone", None) if rest.find(':').is_some_and(|at| !rest[..at].contains('/')) => {
                let trimmed = rest.trim_end_matches('/');
                Ok(Address::Rclone(if trimmed.ends_with(':') { rest } else { trimmed }.into()))
            }
            (scheme, _) => Err(advice(scheme)),
        }
    }
}

/// Whether the text before a colon names a protocol, a host or a remote. A time of day does not.
fn is_scheme(scheme: &str, rest: &str) -> bool {
    let scheme = scheme.trim_start();
    let digits = |text: &mut dyn Iterator<Item = char>| text.take_while(char::is_ascii_digit).count();
    let is_time = digits(&mut scheme.chars().rev()) >= 2 && digits(&mut rest.chars()) == 2;
    let is_name = scheme.chars().all(|c| c.is_alphanumeric() || "+-_.@[".contains(c));
    is_name && !scheme.starts_with('.') && (!is_time || scheme.parse::<std::net::Ipv4Addr>().is_ok())
}

fn is_server(name: &str) -> bool {
    DOMAINS.iter().chain(&VIRTUAL_HOSTED_DOMAINS).any(|domain| name.ends_with(domain))
}

fn bucket(scheme: &str, rest: &str, endpoint: Option<String>) -> Result<Address, String> {
    let name = rest.split('/').next().unwrap_or_default();
    if !name.contains('@') && (is_server(name) || name.contains(':')) {
        return Err(format!("it names a server in place of a bucket; write {scheme}{}", &WITH_ENDPOINT[2..]));
    }
    Ok(Address::Bucket(format!("{scheme}://{rest}"), endpoint))
}

/// Parses `[http[s]://]HOST/BUCKET[/PREFIX]`. A name without a dot or a port may be a bucket's.
fn restic_s3(text: &str) -> Result<Address, String> {
    let protocol = ["http://", "https://"].into_iter().find(|protocol| text.starts_with(protocol));
    let parts = text[protocol.map_or(0, str::len)..].split_once('/');
    let is_host = |host: &str| protocol.is_some() || host.contains(['.', ':']) || host == "localhost";
    let (host, rest) =
        parts.filter(|(host, rest)| is_host(host) && !rest.is_empty()).ok_or_else(|| advice("s3"))?;
    bucket("s3", rest, Some(parse_endpoint(&format!("{}{host}", protocol.unwrap_or("https://")))?))
}

fn advice(scheme: &str) -> String {
    let right = match scheme {
        "s3" | "s3a" | "r2" | "wasabi" | "minio" => format!("s3://BUCKET/PREFIX or {WITH_ENDPOINT}"),
        "b2" => "s3://BUCKET/PREFIX?endpoint=https://s3.REGION.backblazeb2.com".into(),
        "oss" => "s3://BUCKET/PREFIX?endpoint=https://s3.oss-REGION.aliyuncs.com".into(),
        "cos" | "cosn" => "s3://BUCKET-APPID/PREFIX?endpoint=https://cos.REGION.myqcloud.com".into(),
        "obs" => "s3://BUCKET/PREFIX?endpoint=https://obs.REGION.myhuaweicloud.com".into(),
        "az" | "azure" | "abfs" | "abfss" | "wasbs" => "az://CONTAINER/PREFIX".into(),
        "gs" | "gcs" => "gs://BUCKET/PREFIX".into(),
        "http" | "https" => format!("{WITH_ENDPOINT}, or rclone:REMOTE:PATH for a store on WebDAV"),
        "rclone" => "rclone:REMOTE:PATH".into(),
        _ => "s3://, az:// and gs:// for buckets, sftp:USER@HOST:/PATH for a server, or rclone:REMOTE:PATH"
            .into(),
    };
    format!("this address is not understood; write {right}. Start a local path with ./")
}

fn parse_endpoint(text: &str) -> Result<String, String> {
    let uri = text.parse::<http::Uri>().ok().filter(|uri| matches!(uri.scheme_str(), Some("http" | "https")));
    match uri.is_some() && reqwest::Url::parse(text).is_ok() && !text.contains(['@', '#', '?']) {
        true => Ok(text.trim_end_matches('/').into()),
        false => Err("its endpoint must have the form https://host:port".into()),
    }
}

/// Splits `PLACE?KEY=VALUE&KEY=VALUE` into the place and its options.
pub fn split_options(text: &str) -> (&str, Vec<(&str, &str)>) {
    let Some((place, options)) = text.rsplit_once('?').filter(|(_, options)| options.contains('=')) else {
        return (text, Vec::new());
    };
    let options = options.split('&').filter(|option| !option.is_empty());
    (place, options.map(|option| option.split_once('=').unwrap_or((option, ""))).collect())
}

/// Like [`split_options`], where a key may contain `?`: one name must be an option's, or a typo of
/// it. A final `?` protects a key that looks like that.
pub fn split_known_options(text: &str) -> (&str, Vec<(&str, &str)>) {
    let is_option = |(name, _): &(&str, &str)| {
        let is_like = |known: &&str| strsim::osa_distance(&name.to_lowercase(), known) <= known.len() / 4;
        name.starts_with("endpoint")
            || (name.len() < 16 && Access::OPTIONS.iter().chain(&["class"]).any(is_like))
    };
    let unprotected = text.strip_suffix('?').unwrap_or(text);
    match split_options(unprotected) {
        (_, options) if !options.iter().any(is_option) => (text, Vec::new()),
        _ if text.ends_with('?') => (unprotected, Vec::new()),
        split => split,
    }
}

/// Makes a path absolute. Also expands `~/`, which a shell leaves alone after `=`.
pub fn absolute(path: &str) -> Result<PathBuf, String> {
    let in_home = path.strip_prefix("~/").zip(std::env::home_dir()).map(|(below, home)| home.join(below));
    let path = std::path::absolute(in_home.unwrap_or_else(|| path.into()));
    Ok(path.map_err(|_| "a path is empty")?.components().collect())
}

/// The options that say how a bucket is reached.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Access {
    /// The bucket's server.
    pub endpoint: Option<String>,
    /// The region of an S3 bucket.
    pub region: Option<String>,
    /// The storage account of an Azure container.
    pub account: Option<String>,
    /// A file of `NAME=VALUE` lines that replaces the environment.
    pub credentials: Option<PathBuf>,
}

impl Access {
    /// The names of the options.
    pub const OPTIONS: [&str; 4] = ["endpoint", "region", "account", "credentials"];

    /// Sets an option.
    pub fn set(&mut self, key: &str, value: &str) -> Result<(), String> {
        match key {
            "endpoint" | "region" | "account" if value.is_empty() => return Err(format!("{key} is empty")),
            "region" | "account"
                if !value.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c)) =>
            {
                return Err(format!("its {key} may have letters, digits and `-`; join options with `&`"));
            }
            "endpoint" => self.endpoint = Some(parse_endpoint(value)?),
            "region" => self.region = Some(value.into()),
            "account" => self.account = Some(value.into()),
            "credentials" => self.credentials = Some(absolute(value)?),
            _ => {
                return Err(format!(
                    "there is no option {key:?}; the options are {}",
                    Self::OPTIONS.join(", ")
                ));
            }
        }
        Ok(())
    }

    /// The options of a bucket. Plain HTTP is allowed if its own endpoint or `env` says so.
    pub fn options(self, url: BucketUrl, env: &Environment) -> BucketOptions {
        let Access { endpoint, region, account, .. } = self;
        let allow_http =
            endpoint.as_ref().is_some_and(|url| url.starts_with("http://")) || url.provider.allows_http(env);
        BucketOptions { url, endpoint, region, account, allow_http }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restics_spellings_are_understood() {
        for (text, url, endpoint) in [
            ("S3://b/x", "s3://b/x", None),
            ("s3:s3.amazonaws.com/b", "s3://b", Some("https://s3.amazonaws.com")),
            ("s3:10.0.0.1:9000/b/x", "s3://b/x", Some("https://10.0.0.1:9000")),
            ("s3:http://minio/b/x", "s3://b/x", Some("http://minio")),
            ("azure:c:/x/y", "az://c/x/y", None),
            ("gs:b:/", "gs://b/", None),
        ] {
            assert_eq!(Address::parse(text), Ok(Address::Bucket(url.into(), endpoint.map(String::from))));
        }
        assert_eq!(Address::parse("rclone:box:a b/"), Ok(Address::Rclone("box:a b".into())));
        assert_eq!(Address::parse("local:/a:b"), Ok(Address::Path("/a:b".into())));
    }

    #[test]
    fn no_address_becomes_a_path() {
        for (text, shown) in [
            ("s3:host/bucket", "s3://BUCKET"),
            ("s3:/b", "s3://BUCKET"),
            ("s3//b", "s3://BUCKET"),
            ("s3://host:9000/b", "?endpoint="),
            ("b.s3.amazonaws.com/x", "?endpoint="),
            ("s3:https://id:hunter2@h/b", "https://host:port"),
            ("b2:bucket:path", "backblazeb2.com"),
            ("oss://b", "aliyuncs.com"),
            ("b-1.cos.ap-tokyo.myqcloud.com/x", "?endpoint="),
            ("gcs://b", "gs://BUCKET"),
            ("sftp:u:hunter2@h:/x", "sftp:USER@HOST:/PATH"),
            ("u@nas:backup", "sftp:USER@HOST:/PATH"),
            ("10.0.0.12:22/x", "rclone:REMOTE:PATH"),
            ("rclone:box", "rclone:REMOTE:PATH"),
        ] {
            let why = Address::parse(text).unwrap_err();
            assert!(why.contains(shown) && !why.contains("hunter2"), "{text}: {why}");
        }
        for path in ["./a:b", "/s3:x", "a/b:c", "back-2026-01-01T12:30", "Part 1: x", "s3/b", ""] {
            assert_eq!(Address::parse(path), Ok(Address::Path(path.into())));
        }
    }

    #[test]
    fn a_key_may_have_a_query_but_a_typo_is_no_key() {
        assert_eq!(split_known_options("s3://b/page?id=1"), ("s3://b/page?id=1", vec![]));
        assert_eq!(split_known_options("s3://b/x?endpont=h"), ("s3://b/x", vec![("endpont", "h")]));
        assert_eq!(split_known_options("s3://b/x?region=1?"), ("s3://b/x?region=1", vec![]));
    }
}
