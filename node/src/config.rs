//! A node's configuration: the TOML schema and its validation. The caller reads the files.
//!
//! The doc comments of the `Raw*` structs are the source of docs/reference/node-config.md.

use crate::disk::provider::{BucketOptions, BucketUrl};
use crate::kv::KvCache;
use crate::raft::RaftTuning;
use farshore_bucket::address::{Address, split_options};
use farshore_bucket::lock_period::LockPeriod;
use farshore_bucket::remote::{Remote, ShardOptions, storage_class};
use farshore_core::id::{ClusterId, NodeId};
use farshore_core::level::{FEATURE_LEVEL, LEVEL_FLOOR};
use farshore_core::limits::{
    KV_CACHE_BYTES_MIN, NODES_MAX, SESSION_LEASE_MS, SESSION_RENEW_MS, SPARSE_PERCENT_DEFAULT,
};
use farshore_core::topology::{Name, Region};
use farshore_core::units::{Bytes, parse_duration};
use serde::Deserialize;
use serde::de::DeserializeOwned;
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
    /// Changes by clients are acknowledged only once they are exported.
    pub wait_for_export: bool,
    /// Interval at which an idle node checks its bucket and renews its ownership marker. `None`
    /// checks at every heartbeat and renews every [`MARKER_RENEW_EVERY`].
    pub store_poll: Option<Duration>,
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
            wait_for_export: false,
            store_poll: None,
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
    /// Where the shards are, if not in the data directory. Its credentials come from the environment.
    pub store: Option<Remote>,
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
        from_toml::<RawConfig>(text)?.check()
    }
}

/// Parses and validates only the `[timing]` table of a configuration. Other keys are ignored.
pub fn parse_timing(text: &str) -> Result<Timing, ConfigError> {
    #[derive(Deserialize)]
    struct OnlyTiming {
        #[serde(default)]
        timing: RawTiming,
    }
    from_toml::<OnlyTiming>(text)?.timing.check()
}

/// Parses and validates only the `[store]` table. `None` keeps the shards in the data directory.
pub fn parse_store(text: &str) -> Result<Option<Remote>, ConfigError> {
    #[derive(Deserialize)]
    struct OnlyStore {
        store: Option<RawStore>,
    }
    from_toml::<OnlyStore>(text)?.store.map(RawStore::check).transpose()
}

fn from_toml<T: DeserializeOwned>(text: &str) -> Result<T, ConfigError> {
    toml::from_str(text).map_err(|e| ConfigError::Syntax(e.to_string().trim().to_string()))
}

/// How often the ownership marker is renewed by default. A clone of the machine that is older than
/// twice the interval does not start on the same bucket.
pub const MARKER_RENEW_EVERY: Duration = Duration::from_secs(60);

/// The configuration as written, before validation.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawConfig {
    /// The cluster's id. The node's certificate must match it.
    cluster: String,
    /// The node's name for operators.
    name: String,
    /// The node's failure domain as `provider/region`, such as `aws/eu-west-1`.
    region: String,
    /// Nodes of a region with the same zone fail together, such as the disks of one machine. A policy
    /// that names a node then survives the loss of its whole zone, if there are enough zones.
    /// Default: none.
    zone: Option<String>,
    /// `host:port` to listen on. `[::]` stands for all IPv6 and IPv4 addresses. Port 0 picks a free port.
    listen: String,
    /// `host:port` at which others reach the node. Required if `listen` is a wildcard address. If
    /// the name has several addresses, the first that answers is used.
    /// Default: the listen address.
    advertise: Option<String>,
    /// The directory for all of the node's state, except shards in a bucket.
    data_dir: PathBuf,
    /// `storage` or `witness`. A witness votes and holds the catalogue, but stores no shards.
    /// Default: `"storage"`.
    #[serde(default)]
    role: Role,
    /// Space offered for shards, such as `500G`. It is also the node's placement weight. A witness
    /// must not set it. Catalogue exports may exceed it by 64 MiB.
    /// Default: required for a storage node.
    capacity: Option<String>,
    /// Holds the node, and therefore the cluster, at this feature level. See
    /// [Upgrade](../install.md).
    /// Default: the highest level of this release.
    feature_level_max: Option<u32>,
    /// `host:port` of the HTTP interface. It requires a certificate of the cluster, except for
    /// metrics and probes on a loopback address. See [Monitor](../cluster/monitor.md).
    /// Default: none.
    http: Option<String>,
    /// Clients that are administrators from the start. The node obeys only them while it has no
    /// catalogue. If the list is empty, every client is an administrator until the first grant. See
    /// [Access control](../cluster/clients.md).
    /// Default: `[]`.
    #[serde(default)]
    admins: Vec<String>,
    /// Where the cluster reports its problems and those of all jobs. Use the same targets on every
    /// node. See [Notifications](../one-machine/watch.md).
    /// Default: `[]`.
    #[serde(default)]
    notify: Vec<String>,
    /// Optional. Stores the shards in a bucket instead of `data_dir`. The bucket's credentials
    /// never go in this file. See [Object storage](../one-machine/providers.md).
    store: Option<RawStore>,
    /// The PEM files of the node's identity.
    credentials: RawCredentials,
    /// Optional, one table per node. The nodes to contact before the catalogue is available.
    #[serde(default)]
    peers: Vec<RawSeed>,
    /// Intervals for failure detection and background maintenance.
    #[serde(default)]
    timing: RawTiming,
    /// Raft timeouts and log retention.
    #[serde(default)]
    raft: RawRaft,
    /// Read caches of the storage engines. Write buffers take additional memory. See
    /// [Performance](../performance.md).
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
    /// `s3://bucket/prefix`, `az://container/prefix`, `gs://bucket/prefix`, `sftp:USER@HOST:PATH` or
    /// `rclone:REMOTE:PATH`.
    /// See [Addresses](conventions.md#addresses).
    url: String,
    /// The bucket's server, such as `https://minio.example:9000`.
    /// Default: the provider's.
    endpoint: Option<String>,
    /// The region of an S3 bucket.
    /// Default: from the environment, else from the server.
    region: Option<String>,
    /// The storage account of an Azure container.
    /// Default: from the environment.
    account: Option<String>,
    /// The storage class of data shards, such as `STANDARD_IA`.
    /// Default: the bucket's.
    class: Option<String>,
    /// Locks the shards with S3 Object Lock for this period after they were last needed, such as `30d`.
    /// `off` ends that, and deletes what was locked in time. See [Ransomware](../one-machine/ransomware.md).
    /// Default: none.
    lock: Option<String>,
    /// Allows an endpoint without TLS.
    /// Default: `false`.
    #[serde(default)]
    allow_http: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawCredentials {
    /// Path of the cluster's CA certificate.
    ca: PathBuf,
    /// Path of the node's certificate.
    cert: PathBuf,
    /// Path of the node's private key.
    key: PathBuf,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawSeed {
    /// The peer's node id.
    id: String,
    /// The peer's `host:port`.
    addr: String,
}

#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields)]
struct RawTiming {
    /// Interval between heartbeats to the leader.
    /// Default: `"1s"`.
    heartbeat: Option<String>,
    /// Time without a heartbeat after which a node gets no new shards while others can take them.
    /// Must exceed `heartbeat`.
    /// Default: `"3s"`.
    suspect_after: Option<String>,
    /// Time without a heartbeat after which a node is marked down. Must exceed `suspect_after`. The
    /// default outlasts a process restart.
    /// Default: `"8s"`.
    down_after: Option<String>,
    /// How long to wait for a down node before its shards are rebuilt elsewhere. A reboot or a
    /// short network fault should not move terabytes.
    /// Default: `"15m"`.
    grace: Option<String>,
    /// Every shard is verified within this period.
    /// Default: `"14d"`.
    scrub_period: Option<String>,
    /// A client that does not renew its write lease for this long loses it. Must exceed 20 s, the
    /// clients' renewal interval. The backup of a stream gets ten minutes more.
    /// Default: `"120s"`.
    session_lease: Option<String>,
    /// Interval between passes of the repair planner and the sweeper.
    /// Default: `"2s"`.
    maintain_every: Option<String>,
    /// Minimum interval between passes of garbage collection and retention. Use the same value on
    /// every node.
    /// Default: `"1m"`.
    collect_every: Option<String>,
    /// Packs with less than this percentage of live chunks are compacted. 0 disables compaction;
    /// 100 compacts every pack that holds any garbage.
    /// Default: `60`.
    compact_below: Option<u8>,
    /// Minimum interval between exports of the catalogue to the shard stores. Changes older than
    /// about this survive the loss of every replica. `0s` disables exports. See [Rebuild the
    /// catalogue](../cluster/lost-catalogue.md).
    /// Default: `"10s"`.
    export_every: Option<String>,
    /// A backup, lock, `forget` or other change succeeds only once an export in the stores covers it.
    /// Use the same value on every node.
    /// Default: `false`.
    #[serde(default)]
    wait_for_export: bool,
    /// Interval at which an idle node renews its ownership marker, and checks a bucket. A failed
    /// request triggers a check at once. Must be shorter than `grace`.
    /// Default: a check per heartbeat, a renewal per minute.
    store_poll: Option<String>,
    /// Catalogue scrub: every row of the node's replica is re-read and checked against the state
    /// hash within this period, and at each start.
    /// Default: `"1d"`.
    prove_every: Option<String>,
}

#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields)]
struct RawRaft {
    /// Interval between the leader's Raft heartbeats. Keep it above the longest round trip, or each
    /// read costs a log entry.
    /// Default: `"300ms"`.
    heartbeat: Option<String>,
    /// Lower bound of the random election timeout. Must exceed `heartbeat`.
    /// Default: `"1s"`.
    election_min: Option<String>,
    /// Upper bound of the random election timeout. Must exceed `election_min`. Voters trust an
    /// unreachable leader for this long, then wait the random timeout before an election. See
    /// [Consensus](../design/consensus.md).
    /// Default: `"2s"`.
    election_max: Option<String>,
    /// The log is compacted after this many entries, or at 1 GiB if that comes first. It keeps
    /// growing while a node receives a Raft snapshot.
    /// Default: `5000`.
    snapshot_logs: Option<u64>,
    /// Entries kept after log compaction, so that a slightly lagging node needs no Raft snapshot.
    /// A catalogue of 64 MiB or more also keeps the last 90 minutes, up to half its size or 1 GiB.
    /// Default: `1000`.
    keep_logs: Option<u64>,
}

#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields)]
struct RawCache {
    /// Cache for the Raft log and the catalogue. At least `1M`.
    /// Default: `"64M"`.
    catalogue: Option<String>,
    /// Cache for the shard index. At least `1M`.
    /// Default: `"8M"`.
    index: Option<String>,
}

impl RawConfig {
    fn check(self) -> Result<Config, ConfigError> {
        let credentials = self.credentials;
        if self.advertise.is_none() && is_wildcard(&self.listen) {
            return Err(value("advertise", "is required, because `listen` is a wildcard address"));
        }
        // The program that runs the node parses the targets, and sends the messages.
        if self.notify.iter().any(String::is_empty) {
            return Err(value("notify", "a target is empty"));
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
            store: store(self.role, self.store)?,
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
    if (LEVEL_FLOOR..=FEATURE_LEVEL).contains(&level) {
        return Ok(level);
    }
    Err(value("feature_level_max", format!("this release supports levels {LEVEL_FLOOR} to {FEATURE_LEVEL}")))
}

impl RawTiming {
    fn check(self) -> Result<Timing, ConfigError> {
        let d = Timing::default();
        let poll = |text| duration("timing.store_poll", Some(text), Duration::ZERO);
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
            wait_for_export: self.wait_for_export,
            store_poll: self.store_poll.map(poll).transpose()?,
        };
        if timing.wait_for_export && timing.export_every.is_zero() {
            return Err(value(
                "timing.wait_for_export",
                "needs exports, which `export_every = \"0s\"` disables",
            ));
        }
        // All nodes must notice a shared outage before the first of them is declared lost.
        require_longer(
            "timing.grace",
            timing.grace,
            "timing.store_poll",
            timing.store_poll.unwrap_or_default(),
        )?;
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

fn store(role: Role, raw: Option<RawStore>) -> Result<Option<Remote>, ConfigError> {
    match (role, raw) {
        (Role::Witness, Some(_)) => Err(value("store", "a witness keeps no shards; leave it out")),
        (_, raw) => raw.map(RawStore::check).transpose(),
    }
}

impl RawStore {
    fn check(mut self) -> Result<Remote, ConfigError> {
        let text = self.url.clone();
        let (place, options) = split_options(text.trim());
        options.into_iter().try_for_each(|(key, text)| self.set(key, text))?;
        let has_options = [&self.endpoint, &self.region, &self.account, &self.class, &self.lock]
            .iter()
            .any(|set| set.is_some());
        match Address::parse(place).map_err(|why| value("store.url", why))? {
            Address::Bucket(url, endpoint) => {
                endpoint.iter().try_for_each(|endpoint| self.set("endpoint", endpoint))?;
                self.bucket(read("store.url", &url)?)
            }
            Address::Rclone(_) if has_options => {
                Err(value("store", "takes only `url` for rclone; use `rclone config`"))
            }
            Address::Rclone(path) => Ok(Remote::Rclone(path)),
            Address::Sftp(_) if has_options => {
                Err(value("store", "takes only `url` for SFTP; use ~/.ssh/config"))
            }
            Address::Sftp(address) => Ok(Remote::Sftp(address)),
            _ => Err(value("store.url", "must have the form s3://bucket/prefix; a directory is `data_dir`")),
        }
    }

    /// Applies an option of the URL.
    fn set(&mut self, key: &str, text: &str) -> Result<(), ConfigError> {
        let option = match key {
            "endpoint" => &mut self.endpoint,
            "region" => &mut self.region,
            "account" => &mut self.account,
            "class" => &mut self.class,
            "lock" => &mut self.lock,
            _ => {
                return Err(value(
                    "store.url",
                    format!("has no option {key:?}; it has endpoint, region, account, class and lock"),
                ));
            }
        };
        self.allow_http |= key == "endpoint" && text.starts_with("http://");
        option
            .replace(text.into())
            .map_or(Ok(()), |_| Err(value("store.url", format!("its {key} is given twice"))))
    }

    fn bucket(self, url: BucketUrl) -> Result<Remote, ConfigError> {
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
        let RawStore { endpoint, region, account, allow_http, class, lock, .. } = self;
        let class =
            class.map(|class| storage_class(url.provider, &class).map_err(|why| value("store.class", why)));
        let lock =
            lock.map(|lock| LockPeriod::parse(url.provider, &lock).map_err(|why| value("store.lock", why)));
        let shards = ShardOptions { class: class.transpose()?, lock: lock.transpose()? };
        Ok(Remote::Bucket(BucketOptions { url, endpoint, region, account, allow_http }, shards))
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
mod tests;
