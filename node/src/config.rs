//! A node's configuration: the TOML schema and its validation. The caller reads the files.
//!
//! The doc comments of the `Raw*` structs are the source of docs/reference/node-config.md.

use crate::disk::provider::{BucketOptions, BucketUrl};
use crate::kv::KvCache;
use crate::raft::RaftTuning;
use farshore_core::id::{ClusterId, NodeId};
use farshore_core::level::{FEATURE_LEVEL, LEVEL_FIRST};
use farshore_core::limits::{
    KV_CACHE_BYTES_MIN, NODES_MAX, SESSION_LEASE_MS, SESSION_RENEW_MS, SPARSE_PERCENT_DEFAULT,
};
use farshore_core::topology::{Name, Region};
use farshore_core::units::{Bytes, parse_duration};
use serde::Deserialize;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

/// An invalid configuration. The message names the key.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// Invalid TOML, a missing key or an unknown key.
    #[error("configuration: {0}")]
    Syntax(String),
    /// A key has an invalid value.
    #[error("configuration key `{key}`: {why}")]
    Value {
        /// Dotted path of the key.
        key: &'static str,
        /// What is wrong with it.
        why: String,
    },
}

/// A node to contact until the catalogue provides addresses.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Seed {
    /// The node's id, derived from its public key.
    pub id: NodeId,
    /// `host:port`.
    pub addr: String,
}

/// PEM files of this node's identity; the caller reads them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CredentialFiles {
    /// The cluster's CA certificate.
    pub ca: PathBuf,
    /// This node's certificate.
    pub cert: PathBuf,
    /// Its private key.
    pub key: PathBuf,
}

/// Intervals for failure detection and background maintenance.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Timing {
    /// Interval between heartbeats to the leader.
    pub heartbeat: Duration,
    /// Time without a heartbeat after which a node gets no new shards while others can take them.
    pub suspect_after: Duration,
    /// Time without a heartbeat after which a node is marked down.
    pub down_after: Duration,
    /// How long to wait for a down node before its shards are rebuilt elsewhere.
    pub grace: Duration,
    /// Every shard is verified within this period.
    pub scrub_period: Duration,
    /// A session that is not renewed for this long expires.
    pub session_lease: Duration,
    /// Interval between passes of the repair planner and the sweeper.
    pub maintain_every: Duration,
    /// Minimum interval between garbage collection passes.
    pub collect_every: Duration,
    /// Packs with less than this percentage of live chunks are compacted. 0 disables compaction.
    pub compact_below: u8,
    /// Minimum interval between exports of the catalogue to the shard stores. Zero disables
    /// exports.
    pub export_every: Duration,
    /// Every row of this node's catalogue is verified within about this period.
    pub prove_every: Duration,
}

impl Default for Timing {
    fn default() -> Self {
        Timing {
            heartbeat: Duration::from_secs(1),
            suspect_after: Duration::from_secs(3),
            down_after: Duration::from_secs(8),
            grace: Duration::from_secs(15 * 60),
            scrub_period: Duration::from_secs(14 * 86_400),
            session_lease: Duration::from_millis(SESSION_LEASE_MS),
            maintain_every: Duration::from_secs(2),
            collect_every: Duration::from_secs(60),
            compact_below: SPARSE_PERCENT_DEFAULT as u8,
            export_every: Duration::from_secs(10),
            prove_every: Duration::from_secs(86_400),
        }
    }
}

/// A validated configuration.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Config {
    /// The cluster that this node belongs to. Its certificate must match.
    pub cluster: ClusterId,
    /// The node's name for operators.
    pub name: Name,
    /// Its failure domain.
    pub region: Region,
    /// A smaller failure domain inside the region.
    pub zone: Option<Name>,
    /// `host:port` to listen on; port 0 picks a free one.
    pub listen: String,
    /// `host:port` at which others reach the node. `None` means the listen address.
    pub advertise: Option<String>,
    /// The directory of all local state. The caller opens the disk and the stores below it.
    pub data_dir: PathBuf,
    /// Bytes offered for shards, and the node's placement weight. 0 for a witness.
    pub capacity: u64,
    /// A bucket for the shards; `None` keeps them in the data directory. Its credentials come from the environment.
    pub bucket: Option<BucketOptions>,
    /// Paths of the PEM files.
    pub credentials: CredentialFiles,
    /// Nodes to contact before the catalogue is available.
    pub peers: Vec<Seed>,
    /// Intervals for failure detection, repair, scrubbing and leases.
    pub timing: Timing,
    /// Raft timeouts and log retention.
    pub raft: RaftTuning,
    /// The highest feature level that this node advertises, which also caps the cluster's.
    pub feature_level_max: u32,
    /// Cache sizes, with which the caller opens the stores.
    pub cache: KvCache,
    /// `host:port` of the HTTP interface, if enabled.
    pub http: Option<String>,
    /// The initial administrators. This node obeys only them while it has no catalogue.
    pub admins: Vec<Name>,
    /// The initial voters of a new cluster. Not a TOML key: the caller passes it to exactly one
    /// node on its first start. It is ignored once that node has state.
    pub bootstrap: Option<Vec<Seed>>,
}

impl Config {
    /// Parses and validates a configuration.
    pub fn parse(text: &str) -> Result<Self, ConfigError> {
        let raw: RawConfig =
            toml::from_str(text).map_err(|e| ConfigError::Syntax(e.to_string().trim().to_string()))?;
        raw.check()
    }
}

/// The configuration as written, before validation.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawConfig {
    cluster: String,
    name: String,
    region: String,
    zone: Option<String>,
    listen: String,
    advertise: Option<String>,
    data_dir: PathBuf,
    #[serde(default)]
    role: Role,
    capacity: Option<String>,
    feature_level_max: Option<u32>,
    http: Option<String>,
    #[serde(default)]
    admins: Vec<String>,
    store: Option<RawStore>,
    credentials: RawCredentials,
    #[serde(default)]
    peers: Vec<RawSeed>,
    #[serde(default)]
    timing: RawTiming,
    #[serde(default)]
    raft: RawRaft,
    #[serde(default)]
    cache: RawCache,
}

/// A node's role.
#[derive(Deserialize, Clone, Copy, Default)]
#[serde(rename_all = "kebab-case")]
enum Role {
    #[default]
    Storage,
    Witness,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawStore {
    url: String,
    endpoint: Option<String>,
    region: Option<String>,
    account: Option<String>,
    #[serde(default)]
    allow_http: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawCredentials {
    ca: PathBuf,
    cert: PathBuf,
    key: PathBuf,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawSeed {
    id: String,
    addr: String,
}

#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields)]
struct RawTiming {
    heartbeat: Option<String>,
    suspect_after: Option<String>,
    down_after: Option<String>,
    grace: Option<String>,
    scrub_period: Option<String>,
    session_lease: Option<String>,
    maintain_every: Option<String>,
    collect_every: Option<String>,
    compact_below: Option<u8>,
    export_every: Option<String>,
    prove_every: Option<String>,
}

#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields)]
struct RawRaft {
    heartbeat: Option<String>,
    election_min: Option<String>,
    election_max: Option<String>,
    snapshot_logs: Option<u64>,
    keep_logs: Option<u64>,
}

#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields)]
struct RawCache {
    catalogue: Option<String>,
    index: Option<String>,
}

impl RawConfig {
    fn check(self) -> Result<Config, ConfigError> {
        let credentials = self.credentials;
        if self.advertise.is_none() && is_wildcard(&self.listen) {
            return Err(value("advertise", "is required, because `listen` is a wildcard address"));
        }
        Ok(Config {
            cluster: read("cluster", &self.cluster)?,
            name: read("name", &self.name)?,
            region: read("region", &self.region)?,
            zone: self.zone.map(|z| read("zone", &z)).transpose()?,
            listen: address("listen", self.listen, true)?,
            advertise: self.advertise.map(|a| address("advertise", a, false)).transpose()?,
            data_dir: self.data_dir,
            capacity: capacity(self.role, self.capacity.as_deref())?,
            bucket: bucket(self.role, self.store)?,
            credentials: CredentialFiles { ca: credentials.ca, cert: credentials.cert, key: credentials.key },
            peers: seeds(self.peers)?,
            timing: self.timing.check()?,
            raft: self.raft.check()?,
            feature_level_max: feature_level(self.feature_level_max)?,
            cache: self.cache.check()?,
            http: self.http.map(|a| address("http", a, true)).transpose()?,
            admins: self.admins.iter().map(|name| read("admins", name)).collect::<Result<_, _>>()?,
            bootstrap: None,
        })
    }
}

fn feature_level(raw: Option<u32>) -> Result<u32, ConfigError> {
    let level = raw.unwrap_or(FEATURE_LEVEL);
    if (LEVEL_FIRST..=FEATURE_LEVEL).contains(&level) {
        return Ok(level);
    }
    Err(value("feature_level_max", format!("this release supports levels {LEVEL_FIRST} to {FEATURE_LEVEL}")))
}

impl RawTiming {
    fn check(self) -> Result<Timing, ConfigError> {
        let d = Timing::default();
        let timing = Timing {
            heartbeat: duration("timing.heartbeat", self.heartbeat, d.heartbeat)?,
            suspect_after: duration("timing.suspect_after", self.suspect_after, d.suspect_after)?,
            down_after: duration("timing.down_after", self.down_after, d.down_after)?,
            grace: duration("timing.grace", self.grace, d.grace)?,
            scrub_period: duration("timing.scrub_period", self.scrub_period, d.scrub_period)?,
            session_lease: duration("timing.session_lease", self.session_lease, d.session_lease)?,
            maintain_every: duration("timing.maintain_every", self.maintain_every, d.maintain_every)?,
            collect_every: duration("timing.collect_every", self.collect_every, d.collect_every)?,
            compact_below: self.compact_below.unwrap_or(d.compact_below),
            export_every: match self.export_every.as_deref() {
                Some("0" | "0s") => Duration::ZERO,
                _ => duration("timing.export_every", self.export_every, d.export_every)?,
            },
            prove_every: duration("timing.prove_every", self.prove_every, d.prove_every)?,
        };
        if timing.session_lease <= Duration::from_millis(SESSION_RENEW_MS) {
            return Err(value(
                "timing.session_lease",
                "must be longer than 20s: clients renew their leases at that interval",
            ));
        }
        require_longer("timing.suspect_after", timing.suspect_after, "timing.heartbeat", timing.heartbeat)?;
        if timing.compact_below > 100 {
            return Err(value("timing.compact_below", "is a percentage: at most 100"));
        }
        require_longer("timing.down_after", timing.down_after, "timing.suspect_after", timing.suspect_after)?;
        Ok(timing)
    }
}

impl RawRaft {
    fn check(self) -> Result<RaftTuning, ConfigError> {
        let d = RaftTuning::default();
        let ms = Duration::from_millis;
        let heartbeat = duration("raft.heartbeat", self.heartbeat, ms(d.heartbeat_ms))?;
        let election_min = duration("raft.election_min", self.election_min, ms(d.election_min_ms))?;
        let election_max = duration("raft.election_max", self.election_max, ms(d.election_max_ms))?;
        require_longer("raft.election_min", election_min, "raft.heartbeat", heartbeat)?;
        require_longer("raft.election_max", election_max, "raft.election_min", election_min)?;
        let snapshot_logs = self.snapshot_logs.unwrap_or(d.snapshot_logs);
        if snapshot_logs == 0 {
            return Err(value("raft.snapshot_logs", "must be at least 1"));
        }
        Ok(RaftTuning {
            heartbeat_ms: heartbeat.as_millis() as u64,
            election_min_ms: election_min.as_millis() as u64,
            election_max_ms: election_max.as_millis() as u64,
            snapshot_logs,
            keep_logs: self.keep_logs.unwrap_or(d.keep_logs),
            ..d
        })
    }
}

impl RawCache {
    fn check(self) -> Result<KvCache, ConfigError> {
        let d = KvCache::default();
        Ok(KvCache {
            catalogue: cache("cache.catalogue", self.catalogue, d.catalogue)?,
            index: cache("cache.index", self.index, d.index)?,
        })
    }
}

fn cache(key: &'static str, text: Option<String>, default: u64) -> Result<u64, ConfigError> {
    match text.map_or(Ok(default), |text| size(key, &text))? {
        bytes if bytes < KV_CACHE_BYTES_MIN => {
            Err(value(key, format!("must be at least {}", Bytes(KV_CACHE_BYTES_MIN))))
        }
        bytes => Ok(bytes),
    }
}

fn value(key: &'static str, why: impl ToString) -> ConfigError {
    ConfigError::Value { key, why: why.to_string() }
}

fn read<T: FromStr<Err: ToString>>(key: &'static str, text: &str) -> Result<T, ConfigError> {
    text.parse().map_err(|e: T::Err| value(key, e))
}

fn size(key: &'static str, text: &str) -> Result<u64, ConfigError> {
    read::<Bytes>(key, text).map(|bytes| bytes.0)
}

fn capacity(role: Role, text: Option<&str>) -> Result<u64, ConfigError> {
    match (role, text) {
        (Role::Witness, None) => Ok(0),
        (Role::Witness, Some(_)) => Err(value("capacity", "a witness keeps no shards; leave it out")),
        (Role::Storage, None) => {
            Err(value("capacity", "is required: bytes offered for shards, such as 500G"))
        }
        (Role::Storage, Some(text)) => match size("capacity", text)? {
            0 => Err(value(
                "capacity",
                "must be greater than zero; a node that only votes has role = \"witness\"",
            )),
            bytes => Ok(bytes),
        },
    }
}

fn bucket(role: Role, raw: Option<RawStore>) -> Result<Option<BucketOptions>, ConfigError> {
    match (role, raw) {
        (_, None) => Ok(None),
        (Role::Witness, Some(_)) => Err(value("store", "a witness keeps no shards; leave it out")),
        (Role::Storage, Some(raw)) => raw.check().map(Some),
    }
}

impl RawStore {
    fn check(self) -> Result<BucketOptions, ConfigError> {
        let url: BucketUrl = read("store.url", &self.url)?;
        if let Some(endpoint) = &self.endpoint {
            let plain = |rest: &str| !rest.is_empty() && !rest.contains(['@', '?', '#', ' ']);
            match endpoint.split_once("://") {
                Some(("https", rest)) if plain(rest) => {}
                Some(("http", rest)) if plain(rest) && self.allow_http => {}
                Some(("http", rest)) if plain(rest) => {
                    return Err(value(
                        "store.endpoint",
                        "does not use TLS; set `allow_http = true` to allow that",
                    ));
                }
                _ => return Err(value("store.endpoint", "must have the form https://host:port")),
            }
        }
        let RawStore { endpoint, region, account, allow_http, .. } = self;
        Ok(BucketOptions { url, endpoint, region, account, allow_http })
    }
}

fn duration(key: &'static str, text: Option<String>, default: Duration) -> Result<Duration, ConfigError> {
    let Some(text) = text else { return Ok(default) };
    match parse_duration(&text).map_err(|e| value(key, e))? {
        Duration::ZERO => Err(value(key, "must be greater than zero")),
        time => Ok(time),
    }
}

fn require_longer(
    key: &'static str,
    time: Duration,
    other: &'static str,
    least: Duration,
) -> Result<(), ConfigError> {
    if time > least { Ok(()) } else { Err(value(key, format!("must be longer than `{other}`"))) }
}

/// Checks only the syntax, not reachability. `zero_port` allows port 0, which cannot be dialled.
fn address(key: &'static str, text: String, zero_port: bool) -> Result<String, ConfigError> {
    let port =
        text.rsplit_once(':').filter(|(host, _)| !host.is_empty()).and_then(|(_, p)| p.parse::<u16>().ok());
    match port {
        Some(0) if !zero_port => Err(value(key, "needs a nonzero port")),
        Some(_) => Ok(text),
        None => Err(value(key, format!("{text:?} is not host:port"))),
    }
}

/// Whether this is a wildcard address, which others cannot dial.
fn is_wildcard(addr: &str) -> bool {
    addr.rsplit_once(':').is_some_and(|(host, _)| matches!(host, "0.0.0.0" | "[::]" | "*"))
}

fn seeds(raw: Vec<RawSeed>) -> Result<Vec<Seed>, ConfigError> {
    if raw.len() > NODES_MAX {
        return Err(value("peers", format!("more than {NODES_MAX} nodes")));
    }
    let seed =
        |s: RawSeed| Ok(Seed { id: read("peers.id", &s.id)?, addr: address("peers.addr", s.addr, false)? });
    raw.into_iter().map(seed).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: &str = r#"
        cluster = "000102030405060708090a0b0c0d0e0f"
        name = "a1"
        region = "aws/eu-west-1"
        listen = "127.0.0.1:0"
        data_dir = "/var/lib/farshore"
        capacity = "1.5TiB"
        [credentials]
        ca = "ca.pem"
        cert = "node.pem"
        key = "node.key"
        [[peers]]
        id = "0123456789abcdef"
        addr = "10.0.0.2:7400"
        [timing]
        grace = "20s"
    "#;

    #[test]
    fn a_short_file_takes_the_defaults() {
        let config = Config::parse(GOOD).unwrap();
        assert_eq!(config.capacity, 3 << 39);
        assert_eq!(config.timing, Timing { grace: Duration::from_secs(20), ..Timing::default() });
        assert_eq!(config.raft, RaftTuning::default());
        assert_eq!(config.cache, KvCache::default());
        assert_eq!(config.peers[0].id, NodeId(0x0123_4567_89ab_cdef));
        assert_eq!(config.bootstrap, None);
    }

    #[test]
    fn a_witness_offers_nothing() {
        let text = GOOD.replace("capacity = \"1.5TiB\"", "role = \"witness\"");
        assert_eq!(Config::parse(&text).unwrap().capacity, 0);
    }

    #[test]
    fn a_bucket_is_named_without_secrets() {
        let bucket =
            |text: &str| Config::parse(&format!("{GOOD}\n[store]\n{text}")).map(|c| c.bucket.unwrap());
        let plain = bucket("url = \"s3://shards/farshore/a1/\"").unwrap();
        assert_eq!((plain.url.bucket.as_str(), plain.url.prefix.as_str()), ("shards", "farshore/a1"));
        assert_eq!((plain.endpoint, plain.region, plain.allow_http), (None, None, false));
        let own =
            "url = \"s3://b\"\nregion = \"eu-1\"\nallow_http = true\nendpoint = \"http://127.0.0.1:9000\"";
        assert_eq!(bucket(own).unwrap().endpoint.as_deref(), Some("http://127.0.0.1:9000"));
        assert!(bucket("url = \"gs://b/p\"").is_ok());
        let azure = bucket("url = \"az://b/p\"\naccount = \"shore\"").unwrap();
        assert_eq!(azure.account.as_deref(), Some("shore"));
        let error_of = |text: &str| bucket(text).unwrap_err().to_string();
        for bad in [
            "b/p",
            "ftp://b/p",
            "s3://",
            "s3:///p",
            "s3://key:secret@b/p",
            "s3://b/../p",
            "s3://b//p",
            "s3://b/p?x",
        ] {
            assert!(error_of(&format!("url = {bad:?}")).contains("`store.url`"), "{bad}");
        }
        for bad in ["http://h:1", "h:1", "https://", "https://key@h"] {
            let text = format!("url = \"s3://b\"\nendpoint = {bad:?}");
            assert!(error_of(&text).contains("`store.endpoint`"), "{bad}");
        }
        assert!(error_of("url = \"s3://b\"\nsecret_key = \"x\"").contains("secret_key"));
        let witness = GOOD.replace("capacity = \"1.5TiB\"", "role = \"witness\"");
        let refused = Config::parse(&format!("{witness}\n[store]\nurl = \"s3://b\"")).unwrap_err();
        assert!(refused.to_string().contains("`store`"));
    }

    #[test]
    fn caches_are_set_one_by_one() {
        let cache =
            |text: &str| Config::parse(&format!("{GOOD}\n[cache]\n{text}")).map(|config| config.cache);
        let default = KvCache::default();
        assert_eq!(cache("catalogue = \"256M\""), Ok(KvCache { catalogue: 256 << 20, ..default }));
        assert_eq!(cache("index = \"32MiB\""), Ok(KvCache { index: 32 << 20, ..default }));
        assert!(cache("index = \"1k\"").unwrap_err().to_string().contains("`cache.index`"));
        assert!(cache("indices = \"1M\"").is_err());
    }

    #[test]
    fn every_error_names_its_key() {
        let wrong = |from: &str, to: &str| {
            assert!(GOOD.contains(from));
            Config::parse(&GOOD.replace(from, to)).unwrap_err().to_string()
        };
        assert!(wrong("1.5TiB", "much").contains("`capacity`"));
        assert!(wrong("1.5TiB", "0").contains("`capacity`"));
        assert!(wrong("capacity = \"1.5TiB\"", "").contains("`capacity`"));
        assert!(wrong("name = \"a1\"", "name = \"a1\"\nrole = \"witness\"").contains("`capacity`"));
        assert!(wrong("name = \"a1\"", "name = \"a1\"\nrole = \"king\"").contains("role"));
        assert!(wrong("aws/eu-west-1", "aws").contains("`region`"));
        assert!(wrong("10.0.0.2:7400", "10.0.0.2:0").contains("`peers.addr`"));
        assert!(wrong("127.0.0.1:0", ":7").contains("`listen`"));
        assert!(wrong("127.0.0.1:0", "0.0.0.0:7").contains("`advertise`"));
        assert!(wrong("grace", "graze").contains("graze"));
        assert!(wrong("grace = \"20s\"", "down_after = \"2s\"").contains("`timing.down_after`"));
        assert!(wrong("grace = \"20s\"", "session_lease = \"20s\"").contains("`timing.session_lease`"));
        assert!(wrong("grace = \"20s\"", "compact_below = 101").contains("`timing.compact_below`"));
        // 100 is valid: erasing data for good requires compacting every pack that has any garbage.
        assert!(Config::parse(&GOOD.replace("grace = \"20s\"", "compact_below = 100")).is_ok());
        assert!(wrong("name = \"a1\"", "").contains("name"));
    }
}
