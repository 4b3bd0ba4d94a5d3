//! A store as the user writes it: `[LABEL=]URL-OR-DIRECTORY[?KEY=VALUE&...]`.
#![expect(missing_docs, reason = "the names say it")]

use crate::error::Error;
use crate::files;
use crate::place::{Place, with_deadline};
use crate::prices::{self, Prices};
use crate::process::warn;
use farshore_bucket::address::{Access, Address, absolute, split_options};
use farshore_bucket::environment::Environment;
use farshore_bucket::lock_period::LockPeriod;
use farshore_bucket::rclone;
use farshore_bucket::remote::{Remote, ShardOptions, parse_connections, storage_class};
use farshore_bucket::sftp_address::SftpAddress;
use farshore_bucket::versioned::VersionedBucket;
use farshore_core::host::Disk;
use farshore_core::os;
use farshore_core::units::{Bytes, parse_lock_duration};
use farshore_node::disk::bucket::BucketDisk;
use farshore_node::disk::provider::{BucketOptions, BucketUrl, Provider};
use farshore_node::disk::{RealDisk, SHARDS_DIR};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// Parts of the names of the variables that select credentials.
const KEY_WORDS: [&str; 8] =
    ["KEY", "SECRET", "TOKEN", "PROFILE", "CREDENTIALS", "SERVICE_ACCOUNT", "CLIENT_ID", "ROLE"];

/// The ends of the names of the variables that name a file.
const FILE_SUFFIXES: [&str; 7] =
    ["_CONFIG", "_FILE", "_PATH", "_BUNDLE", "_CERT", "_CREDENTIALS", "SERVICE_ACCOUNT"];

/// With this much free space, the disk of the cluster's directory stops no backup.
const HOME_FREE_BYTES_MIN: u64 = 1 << 30;

/// The option that is offered for a store that is not always there.
pub const AWAY_OPTION: &str = "away=30d";

const AWAY_SECONDS_MAX: u32 = 366 * 86_400;

/// A store and how to reach it.
#[derive(Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Store {
    /// A bucket's URL, `sftp:USER@HOST:PATH`, `rclone:REMOTE:PATH`, or an absolute path.
    pub location: String,
    /// The bucket's server.
    pub endpoint: Option<String>,
    /// The region of an S3 bucket.
    pub region: Option<String>,
    /// The storage account of an Azure container.
    pub account: Option<String>,
    /// Bytes offered for shards.
    pub capacity: Option<u64>,
    /// A file of `NAME=VALUE` lines that replaces `variables`.
    pub credentials: Option<PathBuf>,
    /// The storage class of data shards.
    pub class: Option<String>,
    /// The period of Object Lock.
    pub lock: Option<LockPeriod>,
    /// For how many seconds it is expected to stay away.
    pub away_seconds: Option<u32>,
    /// The most requests at once.
    pub connections: Option<usize>,
    /// The prices that it states, by option.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub prices: BTreeMap<String, f64>,
    /// The provider's environment variables when the store was given.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub variables: BTreeMap<String, String>,
}

/// Parses a store, and returns its label if it has one.
pub fn parse(text: &str) -> Result<(Option<&str>, Store), Error> {
    let (label, rest) = split_label(text.trim());
    let (location, options) = split_options(rest);
    // A URL with a password must not be repeated in a message.
    let is_secret = location.contains(':') && location.contains('@');
    let shown = if is_secret { "a store's address".into() } else { format!("store {location:?}") };
    let bad = |why: String| Error::failure(format!("{shown}: {why}"));
    let mut store = locate(location).map_err(bad)?;
    options.into_iter().try_for_each(|(key, value)| store.set(key, value)).map_err(bad)?;
    if store.credentials.is_none() {
        store.variables = with_absolute_paths(store.own_variables(Environment::of_process()), Path::new("."));
    }
    Ok((label, store))
}

/// Resolves the variables that name a file in `dir`, because the cluster runs in another directory.
fn with_absolute_paths(mut variables: BTreeMap<String, String>, dir: &Path) -> BTreeMap<String, String> {
    for (_, value) in
        variables.iter_mut().filter(|(name, _)| FILE_SUFFIXES.iter().any(|end| name.ends_with(end)))
    {
        if let Ok(path) = std::path::absolute(dir.join(&*value))
            && Path::new(value).is_relative()
            && path.is_file()
        {
            *value = path.display().to_string();
        }
    }
    variables
}

/// An address that a program has given, which may be a path.
pub(crate) fn to_text(address: &OsStr) -> Result<&str, Error> {
    address.to_str().ok_or_else(|| Error::failure(format!("store {address:?}: its path is not UTF-8")))
}

/// A label is a node's name or a region. It never starts like a path.
fn split_label(text: &str) -> (Option<&str>, &str) {
    let is_label = |label: &str| !label.starts_with(['/', '\\', '.', '~']) && !label.contains([':', '?']);
    text.split_once('=').filter(|(label, _)| is_label(label)).map_or((None, text), |(a, b)| (Some(a), b))
}

fn locate(text: &str) -> Result<Store, String> {
    let directory = |path: &str| {
        absolute(path)?.into_os_string().into_string().map_err(|_| "its path is not UTF-8".to_owned())
    };
    let (location, endpoint) = match Address::parse(text) {
        Ok(Address::Path(path)) if is_placeholder(&path) && !holds_shards(&path) => {
            return Err("it is a placeholder; write a directory or an address in its place".into());
        }
        Ok(Address::Path(path)) => (directory(&path)?, None),
        // Earlier releases took such an address for a path, and that store must stay where it is.
        _ if !text.contains("://") && holds_shards(text) => {
            warn(&format!(
                "store {text} is the local directory ./{text}, which holds backups; it is in no cloud"
            ));
            (directory(text)?, None)
        }
        Ok(Address::Bucket(url, endpoint)) => (url.parse::<BucketUrl>()?.to_string(), endpoint),
        Ok(Address::Rclone(path)) => (format!("rclone:{path}"), None),
        Ok(Address::Sftp(address)) => (address.to_string(), None),
        other => return Err(other.err().unwrap_or_else(|| "it cannot be a store".into())),
    };
    Ok(Store { location, endpoint, ..Store::default() })
}

/// Whether a relative path is written as our advice and manual write what the user must fill in.
fn is_placeholder(path: &str) -> bool {
    let word = path.trim_matches(['<', '>']).trim_end_matches(['.', '…']);
    let word = word.strip_prefix("NEW-").unwrap_or(word);
    ["STORE", "PLACE", "PATH", "ADDRESS", "DIR", "DIRECTORY", "URL", "URL-OR-DIRECTORY"].contains(&word)
}

fn parse_lock(provider: Provider, text: &str) -> Result<LockPeriod, String> {
    let period = LockPeriod::parse(provider, text)?;
    if !text.trim().eq_ignore_ascii_case("off") {
        parse_lock_duration(text).map_err(|why| format!("lock: {why}"))?;
    }
    Ok(period)
}

fn holds_shards(dir: &str) -> bool {
    ["", "node1"].iter().any(|node| Path::new(dir).join(node).join(SHARDS_DIR).is_dir())
}

impl Store {
    pub(crate) fn set(&mut self, key: &str, value: &str) -> Result<(), String> {
        let is_access = Access::OPTIONS.contains(&key);
        match (key, self.url()) {
            ("capacity", _) => self.capacity = Some(parse_capacity(value)?),
            ("away", _) => self.away_seconds = Some(parse_away(value)?),
            ("connections", _) if self.is_directory() => return Err("a directory has no connections".into()),
            ("connections", _) => self.connections = Some(parse_connections(value)?),
            ("class", Some(url)) => self.class = Some(storage_class(url.provider, value)?),
            ("lock", Some(url)) => self.lock = Some(parse_lock(url.provider, value)?),
            ("lock", None) => return Err("lock needs an S3 bucket with Object Lock".into()),
            ("credentials", None) if self.rclone().is_some() => self.credentials = Some(absolute(value)?),
            (_, Some(_)) if is_access => {
                let mut access = self.access();
                access.set(key, value)?;
                Access {
                    endpoint: self.endpoint,
                    region: self.region,
                    account: self.account,
                    credentials: self.credentials,
                    ..
                } = access;
            }
            _ if is_access || key == "class" => {
                let kind = if self.rclone().is_some() { "remote of rclone" } else { "directory" };
                return Err(format!("a {kind} has no {key}"));
            }
            _ if prices::OPTIONS.contains(&key) => {
                let price = value.parse().ok().filter(|price| (0.0..=1e6).contains(price));
                self.prices.insert(key.into(), price.ok_or(format!("{key} must be a number such as 0.02"))?);
            }
            _ => {
                let known = [
                    &Access::OPTIONS[..],
                    &["capacity", "away", "connections", "class", "lock"],
                    &prices::OPTIONS,
                ]
                .concat()
                .join(", ");
                return Err(format!("there is no option {key:?}; the options are {known}"));
            }
        }
        Ok(())
    }

    fn access(&self) -> Access {
        let mut access = Access::default();
        Store {
            endpoint: access.endpoint,
            region: access.region,
            account: access.account,
            credentials: access.credentials,
            ..
        } = self.clone();
        access
    }

    /// The bucket's URL, or `None` for another kind of store.
    pub fn url(&self) -> Option<BucketUrl> {
        self.location.parse().ok()
    }

    /// Its `REMOTE:PATH`, if it is behind rclone.
    pub fn rclone(&self) -> Option<&str> {
        self.location.strip_prefix("rclone:")
    }

    /// Its server and directory, if it is reached by SFTP.
    pub fn sftp(&self) -> Option<SftpAddress> {
        SftpAddress::parse(self.location.strip_prefix("sftp:")?).ok()
    }

    /// Its location without the parameters of an rclone remote, which may be secret.
    pub fn address(&self) -> String {
        match self.rclone().and_then(|path| path.rsplit_once(':')) {
            Some((remote, path)) if remote.contains('=') => format!("rclone:REMOTE:{path}"),
            _ => self.location.clone(),
        }
    }

    /// The text without the store's keys, which a server may quote in an error.
    pub(crate) fn redact(&self, text: &str) -> String {
        let Environment(variables) = self.environment().unwrap_or_default();
        let is_secret =
            |name: &str| ["KEY", "SECRET", "TOKEN", "PASS"].iter().any(|word| name.contains(word));
        let values = variables.iter().filter(|(name, _)| is_secret(name)).map(|(_, value)| value.trim());
        let parameters = self
            .rclone()
            .and_then(|path| Some(path.rsplit_once(':')?.0))
            .filter(|remote| remote.contains('='));
        // A shared access signature is sent field by field.
        let secrets =
            values.chain(parameters).flat_map(|value| value.split('&')).filter(|part| part.len() > 3);
        secrets.fold(text.into(), |text: String, secret| text.replace(secret, "[hidden]"))
    }

    /// Says so if it is a directory that is plainly not there.
    pub fn absence(&self) -> Option<&'static str> {
        if !self.is_directory() {
            return None;
        }
        let path = PathBuf::from(&self.location);
        match with_deadline(move || {
            path.read_dir().map(|mut entries| entries.next().is_none()).map_err(|why| why.kind())
        }) {
            Some(Ok(true)) => Some("the directory is empty; is its disk mounted?"),
            Some(Err(std::io::ErrorKind::NotFound)) => Some("the directory is missing; is its disk mounted?"),
            None => Some("the directory does not answer"),
            _ => None,
        }
    }

    /// How long it is expected to stay away.
    pub fn away(&self) -> Option<Duration> {
        self.away_seconds.filter(|seconds| *seconds > 0).map(|seconds| Duration::from_secs(seconds.into()))
    }

    /// The free space of a directory that answers. A remote store reports none, so it is taken to be the
    /// cause of a full node unless the disk of `home` can be.
    pub(crate) fn free_bytes(&self, home: &Path) -> Option<u64> {
        let path = if self.is_directory() { PathBuf::from(&self.location) } else { home.into() };
        let free = with_deadline(move || os::disk_space(&path))?.ok()?.free;
        if self.is_directory() { Some(free) } else { (free >= HOME_FREE_BYTES_MIN).then_some(0) }
    }

    pub fn is_directory(&self) -> bool {
        self.url().is_none() && self.rclone().is_none() && !self.location.starts_with("sftp:")
    }

    fn is_own_variable(&self, name: &str) -> bool {
        let others = ["IDENTITY_ENDPOINT", "AZURITE_BLOB_STORAGE_URL", "SERVICE_ACCOUNT"];
        match self.url() {
            Some(url) => name.starts_with(url.provider.variable_prefix()) || others.contains(&name),
            None => self.rclone().is_some() && rclone::is_variable(name),
        }
    }

    fn own_variables(&self, Environment(mut variables): Environment) -> BTreeMap<String, String> {
        variables.retain(|name, value| self.is_own_variable(name) && !value.is_empty());
        variables
    }

    /// The variables for the store's client.
    pub fn environment(&self) -> Result<Environment, Error> {
        let Some(file) = &self.credentials else { return Ok(Environment(self.variables.clone())) };
        let bad = |why: String| Error::failure(format!("{}: {why}", file.display()));
        let read = Environment::parse_only(&files::read(file)?, &|name| self.is_own_variable(name));
        let variables = self.own_variables(read.map_err(bad)?);
        if variables.is_empty() {
            let prefix = self.url().map_or("RCLONE_CONFIG", |url| url.provider.variable_prefix());
            return Err(bad(format!("it sets no {prefix}* variable")));
        }
        Ok(Environment(with_absolute_paths(variables, file.parent().unwrap_or(file))))
    }

    /// The options of the bucket, or `None` for another kind of store.
    pub fn bucket(&self, env: &Environment) -> Option<BucketOptions> {
        Some(self.access().options(self.url()?, env))
    }

    /// How a node reaches the store, or `None` for a directory.
    pub fn remote(&self, env: &Environment) -> Option<Remote> {
        let mut shards = ShardOptions::default();
        (shards.class, shards.lock) = (self.class.clone(), self.lock);
        let bucket = self.bucket(env).map(|options| Remote::Bucket(options, shards));
        bucket
            .or_else(|| self.sftp().map(Remote::Sftp))
            .or_else(|| Some(Remote::Rclone(self.rclone()?.into())))
    }

    /// The part of the store below `prefix`.
    pub(crate) fn below(&self, prefix: &str) -> Store {
        if let Some(mut address) = self.sftp().filter(|address| address.path.is_empty()) {
            address.path = prefix.trim_end_matches('/').into();
            return Store { location: address.to_string(), ..self.clone() };
        }
        let slash = if self.location.ends_with(['/', ':']) || prefix.is_empty() { "" } else { "/" };
        Store {
            location: format!("{}{slash}{}", self.location, prefix.trim_end_matches('/')),
            ..self.clone()
        }
    }

    /// Opens the store's files without claiming or changing anything.
    pub async fn open(&self) -> Result<Arc<dyn Disk>, Error> {
        let env = self.environment()?;
        match self.remote(&env) {
            Some(remote) => Ok(Arc::new(
                BucketDisk::connect(&remote, &env)
                    .await
                    .map_err(Error::failure)?
                    .with_connections(self.connections),
            )),
            None => Ok(Arc::new(RealDisk::new(&self.location))),
        }
    }

    /// Opens its versions and locks, if it is an S3 bucket.
    pub async fn versioned(&self) -> Result<Option<Arc<VersionedBucket>>, Error> {
        let env = self.environment()?;
        let is_s3 = self.url().is_some_and(|url| url.provider == Provider::S3);
        if !is_s3 {
            return Ok(None);
        }
        let Some(remote) = self.remote(&env) else { return Ok(None) };
        Ok(BucketDisk::connect(&remote, &env).await.map_err(Error::failure)?.versioned())
    }

    /// The endpoint and the account of a bucket, also if its variables give them.
    pub fn server(&self) -> (Option<String>, Option<String>) {
        let env = self.environment().unwrap_or_default();
        let endpoint = self
            .endpoint
            .as_deref()
            .or(env.s3_endpoint())
            .map(|url| url.trim_end_matches('/').to_lowercase());
        (
            endpoint,
            self.account
                .as_deref()
                .or(env.get("AZURE_STORAGE_ACCOUNT_NAME"))
                .or(env.get("AZURE_STORAGE_ACCOUNT"))
                .map(String::from),
        )
    }

    /// Its provider's prices for its class, unless it states its own.
    pub fn prices(&self) -> Prices {
        let bucket = self
            .bucket(&Environment::default())
            .map(|bucket| BucketOptions { endpoint: self.server().0, ..bucket });
        let listed = if bucket.is_none() && !self.is_directory() {
            prices::UNKNOWN
        } else {
            Prices::of(bucket.as_ref())
        };
        listed.in_class(self.class.as_deref()).with_own(&self.prices)
    }

    /// What reading a GiB costs, in millionths of a dollar. Only a directory can cost nothing, so that
    /// it is read before a bucket with free egress.
    pub(crate) fn read_price(&self) -> u64 {
        self.prices().read_micros().max((!self.is_directory()).into())
    }

    /// The store after it is given again as `new`. It keeps what that does not mention, and its keys
    /// unless there are new ones.
    pub fn updated(&self, new: Store) -> Store {
        let mut old = self.clone();
        if old.url().map(|url| url.provider) != new.url().map(|url| url.provider) {
            return Store {
                capacity: new.capacity.or(old.capacity),
                away_seconds: new.away_seconds.or(old.away_seconds),
                ..new
            };
        }
        let is_key =
            |name: &String| !rclone::is_variable(name) && KEY_WORDS.iter().any(|word| name.contains(word));
        if new.credentials.is_some() || new.variables.keys().any(is_key) {
            old.credentials = new.credentials;
            old.variables.retain(|name, _| !is_key(name));
        }
        old.variables.extend(new.variables.into_iter().filter(|_| old.credentials.is_none()));
        old.prices.extend(new.prices);
        Store {
            location: new.location,
            endpoint: new.endpoint.or(old.endpoint),
            region: new.region.or(old.region),
            account: new.account.or(old.account),
            capacity: new.capacity.or(old.capacity),
            away_seconds: new.away_seconds.or(old.away_seconds),
            connections: new.connections.or(old.connections),
            class: new.class.or(old.class),
            lock: new.lock.or(old.lock),
            ..old
        }
    }

    /// Whether both send the same requests with the same credentials.
    pub(crate) fn is_reached_like(&self, other: &Store) -> bool {
        *self
            == Store {
                capacity: self.capacity,
                away_seconds: self.away_seconds,
                connections: self.connections,
                prices: self.prices.clone(),
                ..other.clone()
            }
    }

    /// Whether both name the same place, however they are reached.
    pub fn is_same(&self, other: &Store) -> bool {
        self.location == other.location && self.is_on_server_of(other)
    }

    /// Whether one of the two lies inside the other.
    pub fn overlaps(&self, other: &Store) -> bool {
        let [own, others] = [self, other].map(|store| PathBuf::from(&store.location));
        let is_nested = own.starts_with(&others) || others.starts_with(&own);
        if is_nested || !self.is_directory() || !other.is_directory() {
            return is_nested && self.is_on_server_of(other);
        }
        let places = with_deadline(move || (Place::of(&own), Place::of(&others)));
        places.is_some_and(|(own, others)| own.below(&others).or(others.below(&own)).is_some())
    }

    /// Two servers or accounts may have buckets of the same name.
    fn is_on_server_of(&self, other: &Store) -> bool {
        (&self.endpoint, &self.account) == (&other.endpoint, &other.account)
            && (self.endpoint.is_some() || self.credentials == other.credentials)
    }
}

impl fmt::Display for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.location)
    }
}

fn parse_away(text: &str) -> Result<u32, String> {
    let seconds =
        farshore_core::units::parse_duration(text).ok().and_then(|time| time.as_secs().try_into().ok());
    seconds
        .filter(|seconds| *seconds <= AWAY_SECONDS_MAX)
        .ok_or("away must be from 0s to 1y, such as 14d".into())
}

/// Parses the space that is offered for shards.
pub fn parse_capacity(text: &str) -> Result<u64, String> {
    match text.parse::<Bytes>().map_err(|why| format!("capacity: {why}"))?.0 {
        bytes if (1 << 20..=i64::MAX as u64).contains(&bytes) => Ok(bytes),
        _ => Err("capacity must be at least 1M and below 8192P, such as 500G".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_variables(text: &str) -> Result<BTreeMap<String, String>, String> {
        Environment::parse(text).map(|env| env.0)
    }

    fn parsed(text: &str) -> (Option<&str>, Store) {
        parse(text).unwrap()
    }

    #[test]
    fn labels_locations_and_options_are_told_apart() {
        let (label, store) = parsed("b2/eu=s3://b/x/?endpoint=http://h:1/&region=r&capacity=2G");
        assert_eq!((label, &*store.location, store.capacity), (Some("b2/eu"), "s3://b/x", Some(2 << 30)));
        let bucket = store.bucket(&Environment::default()).unwrap();
        assert_eq!((bucket.endpoint.as_deref(), bucket.allow_http), (Some("http://h:1"), true));
        assert_eq!(parsed("s3://b/x?region=r").0, None);
        for (text, location) in
            [("/a=b/what?", "/a=b/what?"), ("a/b=/c=d/", "/c=d"), ("file:///a//b", "/a/b")]
        {
            assert_eq!(parsed(text).1.location, location);
        }
        assert!(parsed("a/b=~/x").1.location.ends_with("/x") && !parsed("~/x").1.location.contains('~'));
    }

    #[test]
    fn a_bad_store_is_refused_with_its_cause() {
        for (text, cause) in [
            ("a/b=", "empty"),
            ("ftp://x", "s3://, az:// and gs://"),
            ("s3://b?endpont=x", "no option \"endpont\""),
            ("s3://b?endpoint=h:1", "https://host:port"),
            ("/x?region=r", "a directory has no region"),
            ("a/b=s3:host/bucket", "s3://BUCKET/PREFIX"),
            ("s3://b?class=DEEP_ARCHIVE", "no instant-access"),
            ("s3://b?egress_price=NaN", "must be a number"),
            ("rclone:a:b?class=Cool", "has no class"),
            ("/x?lock=30d", "needs an S3 bucket"),
            ("az://c?lock=30d", "Azure's immutability"),
            ("gs://b?lock=30d", "Google's object retention"),
            ("s3://b?lock=30y", "from 5s to 1y"),
            ("s3://b?lock=30", "such as 30d"),
            ("/x?away=14", "such as 14d"),
            ("/x?away=14y", "to 1y"),
            ("PROVIDER/REGION=NEW-STORE", "placeholder"),
            ("a/b=NEW-PATH", "placeholder"),
            ("a/b=NEW-PLACE", "placeholder"),
            ("STORE...", "placeholder"),
            ("sftp:ann:hunter2@nas:/x", "sftp:USER@HOST:/PATH"),
            ("/x?capacity=0", "at least 1M"),
            ("s3://key:hunter2@b/x", "may have letters"),
        ] {
            let message = parse(text).err().unwrap().message;
            assert!(message.contains(cause) && !message.contains("hunter2"), "{text}: {message}");
        }
    }

    #[test]
    fn nested_stores_overlap_unless_their_servers_differ() {
        let overlap = |a, b| parsed(a).1.overlaps(&parsed(b).1);
        assert!(overlap("/a", "/a/b") && overlap("s3://b/x/y", "s3://b") && overlap("/a/", "/a"));
        assert!(!overlap("/a", "/ab") && !overlap("s3://b/x", "s3://b/x?endpoint=https://other"));
    }

    #[test]
    fn only_keys_replace_keys() {
        let with = |text: &str| Store { variables: parse_variables(text).unwrap(), ..parsed("s3://b").1 };
        let old = with("AWS_SECRET_ACCESS_KEY=s\nAWS_REGION=a");
        assert!(old.updated(with("AWS_REGION=b")) == with("AWS_SECRET_ACCESS_KEY=s\nAWS_REGION=b"));
        assert!(old.updated(with("AWS_PROFILE=p")) == with("AWS_PROFILE=p\nAWS_REGION=a"));
    }

    #[test]
    fn a_directory_is_cheapest_to_read_and_free_egress_next() {
        let stores = ["/x", "rclone:a:", "s3:s3.wasabisys.com/b", "gs://b", "gs://b?class=coldline"];
        assert_eq!(stores.map(|text| parsed(text).1.read_price()), [0, 1, 1, 120_000, 140_000]);
        assert_eq!(parsed("rclone:a:").1.below("n/").location, "rclone:a:n");
    }

    #[test]
    fn credentials_are_read_as_people_write_them() {
        let text = "# keys\r\n\r\nexport A = 'x y' # note\r\nB=\"a=b#c\"\r\n  C=d#e # note\r\n";
        let pairs: Vec<String> =
            parse_variables(text).unwrap().iter().map(|(k, v)| format!("{k}:{v}")).collect();
        assert_eq!(pairs, ["A:x y", "B:a=b#c", "C:d#e"]);
        assert_eq!(parse_variables("A=b\n[default]").unwrap_err(), "line 2 is not NAME=VALUE");
    }
}
