//! A run as plain data: the cluster's layout, its settings and the timed steps. A plan is generated
//! from a seed (`draw.rs`) or read from a file. Steps refer to machines and clients by index, so a
//! plan stays valid when shrinking removes some.

pub mod pinned;

pub mod shrink;

pub mod script;

pub mod draw;

use serde::{Deserialize, Serialize};
use std::fmt;

/// Version of the plan file format.
pub const PLAN_VERSION: u32 = 1;

/// The mix of faults in a generated plan.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Profile {
    /// A scripted sequence of disasters.
    Day,
    /// Each fault class is enabled for half of the seeds, at a random rate.
    Swarm,
    /// No faults: everything must succeed.
    Calm,
    /// Frequent faults of nearly all classes.
    Storm,
    /// High latency, packet loss, partitions and connection resets.
    Wan,
    /// Bit rot, lost syncs, I/O errors and wiped disks.
    Bitrot,
    /// Clock jumps and paused processes.
    Clock,
    /// Full, slow and failing disks.
    DiskFull,
    /// Shard volumes that are temporarily detached.
    Shelf,
    /// Weeks of absent stores on one machine. Each 16th seed tests retention on several machines.
    Weeks,
}

impl Profile {
    /// The name used on the command line.
    pub fn as_str(self) -> &'static str {
        match self {
            Profile::Day => "day",
            Profile::Swarm => "swarm",
            Profile::Calm => "calm",
            Profile::Storm => "storm",
            Profile::Wan => "wan",
            Profile::Bitrot => "bitrot",
            Profile::Clock => "clock",
            Profile::DiskFull => "disk-full",
            Profile::Shelf => "shelf",
            Profile::Weeks => "weeks",
        }
    }
}

/// The full description of one run.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Plan {
    /// The file format's version, [`PLAN_VERSION`].
    pub version: u32,
    /// Determines everything that the steps do not specify.
    pub seed: u64,
    /// The profile that the plan was generated with.
    pub profile: Profile,
    /// The regions and machines.
    pub layout: Layout,
    /// Network, node and client settings.
    pub knobs: Knobs,
    /// The steps, ordered by time.
    pub steps: Vec<Step>,
    /// For a pinned plan, a description of the bug that it guards against.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub story: String,
}

/// The regions and their machines.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Layout {
    /// The number of machines in each region.
    pub regions: Vec<usize>,
    /// The provider of each region. Unlisted regions are paired, two to a provider.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub providers: Vec<usize>,
}

impl Layout {
    /// A layout with regions of these sizes, two to a provider.
    pub fn of(regions: Vec<usize>) -> Self {
        Layout { regions, providers: Vec::new() }
    }
    /// The provider of a region, including regions added later.
    pub fn provider_of(&self, region: usize) -> usize {
        self.providers.get(region).copied().unwrap_or(region / 2)
    }
    /// The total number of machines.
    pub fn nodes(&self) -> usize {
        self.regions.iter().sum()
    }
    /// The region of each machine, by machine index.
    pub fn region_of(&self) -> Vec<usize> {
        let of = |(region, count): (usize, &usize)| std::iter::repeat_n(region, *count);
        self.regions.iter().enumerate().flat_map(of).collect()
    }
}

/// Network, node and client settings of a run.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Knobs {
    /// Minimum one-way latency within a region, in microseconds. The maximum is three times that.
    pub near_us: u64,
    /// Minimum one-way latency between regions, in microseconds. The maximum is twice that.
    pub far_us: u64,
    /// Segments per million that are lost and retransmitted.
    pub loss_ppm: u64,
    /// One command in this many is duplicated, immediately or much later. 0 disables duplication.
    pub duplicate_one_in: u64,
    /// Grace period before the shards of an unreachable node are rebuilt elsewhere.
    pub grace_ms: u64,
    /// A session expires if it is not renewed within this time.
    pub session_lease_ms: u64,
    /// Log entries between Raft snapshots.
    pub snapshot_logs: u64,
    /// The redundancy policy of each repository.
    pub policies: Vec<String>,
    /// The target pack size of each repository.
    pub pack_bytes: Vec<u32>,
    /// The number of client processes.
    pub clients: usize,
    /// The number of entries in a client's tree.
    pub entries: u64,
    /// Enables compaction. This disables the linearizability check, which knows only packs that
    /// clients created.
    #[serde(default)]
    pub compact: bool,
    /// Enables policy changes during the run. This also disables the linearizability check.
    #[serde(default)]
    pub recode: bool,
    /// A small node capacity in KiB, so that a new node is much emptier than the others in its
    /// region.
    #[serde(default)]
    pub capacity_kib: Option<u64>,
    /// Splits every live set into parts of this many ordinals. Otherwise all are small enough to
    /// stay whole.
    #[serde(default)]
    pub part_ordinals: Option<u64>,
    /// Files up to this size are bundled. 0 disables bundles.
    #[serde(default)]
    pub bundle_bytes: u32,
    /// The default chunk sizes are halved this many times.
    #[serde(default)]
    pub chunk_halvings: u32,
}

/// A timed operation or fault.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Step {
    /// Virtual milliseconds after bootstrap.
    pub at_ms: u64,
    /// The operation or fault.
    pub what: What,
}

/// The content of a step.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum What {
    /// A client operation.
    Work {
        /// The client's index.
        client: usize,
        /// The operation to run.
        work: Work,
    },
    /// A fault.
    Fault(Fault),
}

/// The client operations. Add each new operation of the product here.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Work {
    /// Edit the tree and back it up against the newest parent.
    Incremental,
    /// Edit the tree and back it up against the last full backup.
    Differential,
    /// Edit the tree and back it up without a parent.
    Full,
    /// Back up the unchanged tree.
    Unchanged,
    /// Restore a random acknowledged snapshot, sometimes over an edited tree, and compare it.
    Restore,
    /// Restore the newest acknowledged snapshot and compare it.
    RestoreNewest,
    /// List snapshots. Every acknowledged one must be present.
    List,
    /// Read every shard of every pack.
    Check,
    /// Have every node scrub its shards.
    Scrub,
    /// Query the cluster's status.
    Status,
    /// Create a repository, or find that it exists.
    Create,
    /// Make unauthorised calls or an invalid commit, which must be refused.
    Trespass,
    /// Forget snapshots.
    Forget,
    /// Recover a forgotten snapshot from the trash.
    Undelete,
    /// Purge forgotten snapshots and collect garbage.
    Prune,
    /// Lock a snapshot, permanently or for a limited time.
    Lock,
    /// Change the repository's redundancy policy.
    SetPolicy,
}

impl Work {
    /// Every kind, for coverage.
    pub const ALL: [Work; 17] = [
        Work::Incremental,
        Work::Differential,
        Work::Full,
        Work::Unchanged,
        Work::Restore,
        Work::RestoreNewest,
        Work::List,
        Work::Check,
        Work::Scrub,
        Work::Status,
        Work::Create,
        Work::Trespass,
        Work::Forget,
        Work::Undelete,
        Work::Prune,
        Work::Lock,
        Work::SetPolicy,
    ];
    /// The name used in reports and coverage counts.
    pub fn as_str(self) -> &'static str {
        match self {
            Work::Incremental => "incremental",
            Work::Differential => "differential",
            Work::Full => "full",
            Work::Unchanged => "unchanged",
            Work::Restore => "restore",
            Work::RestoreNewest => "restore-newest",
            Work::List => "list",
            Work::Check => "check",
            Work::Scrub => "scrub",
            Work::Status => "status",
            Work::Create => "create",
            Work::Trespass => "trespass",
            Work::Forget => "forget",
            Work::Undelete => "undelete",
            Work::Prune => "prune",
            Work::Lock => "lock",
            Work::SetPolicy => "set-policy",
        }
    }
    /// Whether the operation is a backup.
    pub fn backs_up(self) -> bool {
        matches!(self, Work::Incremental | Work::Differential | Work::Full | Work::Unchanged)
    }
}

/// How a region, a provider or the leader is lost.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Loss {
    /// Machines lose power.
    Power,
    /// Processes are killed.
    Killed,
    /// A full network partition.
    CutOff,
    /// It receives but cannot send.
    Mute,
    /// It sends but cannot receive.
    Deaf,
    /// Machines lose their disks permanently, and new nodes replace them.
    Burnt,
}

/// A client's catalogue call, as the trigger of a fault.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ClientCall {
    /// Look up which chunks exist.
    Lookup,
    /// Commit uploaded packs.
    CommitPacks,
    /// Commit a snapshot.
    CommitSnapshot,
    /// Close the write session.
    CloseSession,
    /// Renew the write session.
    RenewSession,
}

/// A fault to inject. `node`, `region` and `client` are indexes, and `for_ms` is the duration.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "kind")]
#[expect(missing_docs, reason = "the comment on each variant describes its fields")]
pub enum Fault {
    /// A node's process is killed, or its machine loses power and unsynced data.
    Crash { node: usize, power: bool, for_ms: u64 },
    /// A node stops gracefully and restarts.
    Restart { node: usize },
    /// A region is lost.
    Region { region: usize, loss: Loss, for_ms: u64 },
    /// Power fails everywhere.
    Blackout { for_ms: u64 },
    /// A machine loses its disks permanently, and an operator replaces its node.
    Wipe { node: usize, for_ms: u64 },
    /// A process is paused, as by SIGSTOP or a VM migration.
    Pause { node: usize, for_ms: u64 },
    /// The link from `a` to `b` is cut, in both directions if `both` is set.
    Cut { a: usize, b: usize, both: bool, for_ms: u64 },
    /// The leader is partitioned from the other nodes.
    IsolateLeader { loss: Loss, for_ms: u64 },
    /// A node (the leader by default) accepts no connections but can still open them, as behind a
    /// firewall or a wrong DNS record. Attempts are refused, or time out if `silent` is set.
    PortClosed { node: Option<usize>, silent: bool, for_ms: u64 },
    /// A link's maximum latency rises by `add_us`. Half of the time its bandwidth is limited too.
    Jitter { a: usize, b: usize, add_us: u64, for_ms: u64 },
    /// Links lose segments.
    Lossy { ppm: u64, for_ms: u64 },
    /// All connections of a machine are reset, so replies to executed requests can be lost.
    Reset { node: usize },
    /// A disk is slower by `factor`.
    SlowDisk { node: usize, factor: u64, for_ms: u64 },
    /// Another program fills the disk.
    FullDisk { node: usize, for_ms: u64 },
    /// The disk's `nth` call from now fails. If it is a sync, the next sync succeeds.
    IoError { node: usize, nth: u64 },
    /// One disk call in `one_in` fails.
    IoErrors { node: usize, one_in: u64, for_ms: u64 },
    /// Syncs of shards are acknowledged but not performed, then the power fails.
    LostSync { node: usize, for_ms: u64 },
    /// Bits flip in shard files.
    Rot { node: usize, bits: u64 },
    /// A shard file is truncated.
    Truncate { node: usize },
    /// Two shard files are swapped.
    Swap { node: usize },
    /// A node's shard volume is unmounted. If `cut` is set, it is disconnected instead and every
    /// call fails.
    ShelfAway { node: usize, cut: bool, for_ms: u64 },
    /// A machine's clock is skewed from now on.
    Clock { node: usize, skew_ms: i64 },
    /// All clocks advance by days while the clients are paused.
    Days { days: u64, for_ms: u64 },
    /// A machine is added to a region.
    Add { region: usize },
    /// A node is drained.
    Drain { node: usize },
    /// A region migrates into the region `into`, or into a new one of the same size. `cold` blocks
    /// writes meanwhile. With `cancel`, the migration is cancelled after `for_ms` unless it has
    /// finished.
    Migrate { region: usize, into: Option<usize>, cold: bool, cancel: bool, for_ms: u64 },
    /// Repair traffic is limited per node and per link.
    Budget { node_bytes_s: u64, link_bytes_s: u64, for_ms: u64 },
    /// The background scrub is paused.
    ScrubPaused { for_ms: u64 },
    /// A relay node sends corrupt partial parity for its region's shards.
    LyingRelay { node: usize, for_ms: u64 },
    /// A client's process dies, and a new one replaces it.
    ClientDies { client: usize, power: bool, for_ms: u64 },
    /// A client's process is paused, possibly until its sessions expire.
    ClientPauses { client: usize, for_ms: u64 },
    /// A client's catalogue calls are delayed, starting with its next call of kind `from`. If that
    /// is a renewal, only renewals are delayed.
    ClientHeld { client: usize, from: ClientCall, for_ms: u64 },
    /// A provider is lost with all its regions.
    Provider { provider: usize, loss: Loss, for_ms: u64 },
}

/// An injected I/O error is cancelled if its call does not happen within this time.
const IO_ERROR_MS: u64 = 10_000;

impl Fault {
    /// Every kind, for coverage.
    pub const KINDS: [&str; 35] = [
        "crash",
        "power",
        "restart",
        "region",
        "region-burnt",
        "provider",
        "provider-burnt",
        "blackout",
        "wipe",
        "pause",
        "cut",
        "isolate-leader",
        "port-closed",
        "jitter",
        "lossy",
        "reset",
        "slow-disk",
        "full-disk",
        "io-error",
        "lost-sync",
        "rot",
        "truncate",
        "swap",
        "shelf-away",
        "clock",
        "days",
        "membership",
        "migrate",
        "migrate-cold",
        "budget",
        "scrub-paused",
        "lying-relay",
        "client-dies",
        "client-pauses",
        "client-held",
    ];
    /// Its kind, one of [`Fault::KINDS`].
    pub fn kind(&self) -> &'static str {
        match self {
            Fault::Crash { power: false, .. } => "crash",
            Fault::Crash { power: true, .. } => "power",
            Fault::Restart { .. } => "restart",
            Fault::Region { loss: Loss::Burnt, .. } => "region-burnt",
            Fault::Region { .. } => "region",
            Fault::Provider { loss: Loss::Burnt, .. } => "provider-burnt",
            Fault::Provider { .. } => "provider",
            Fault::Blackout { .. } => "blackout",
            Fault::Wipe { .. } => "wipe",
            Fault::Pause { .. } => "pause",
            Fault::Cut { .. } => "cut",
            Fault::IsolateLeader { .. } => "isolate-leader",
            Fault::PortClosed { .. } => "port-closed",
            Fault::Jitter { .. } => "jitter",
            Fault::Lossy { .. } => "lossy",
            Fault::Reset { .. } => "reset",
            Fault::SlowDisk { .. } => "slow-disk",
            Fault::FullDisk { .. } => "full-disk",
            Fault::IoError { .. } | Fault::IoErrors { .. } => "io-error",
            Fault::LostSync { .. } => "lost-sync",
            Fault::Rot { .. } => "rot",
            Fault::Truncate { .. } => "truncate",
            Fault::Swap { .. } => "swap",
            Fault::ShelfAway { .. } => "shelf-away",
            Fault::Clock { .. } => "clock",
            Fault::Days { .. } => "days",
            Fault::Add { .. } | Fault::Drain { .. } => "membership",
            Fault::Migrate { cold: false, .. } => "migrate",
            Fault::Migrate { cold: true, .. } => "migrate-cold",
            Fault::Budget { .. } => "budget",
            Fault::ScrubPaused { .. } => "scrub-paused",
            Fault::LyingRelay { .. } => "lying-relay",
            Fault::ClientDies { .. } => "client-dies",
            Fault::ClientPauses { .. } => "client-pauses",
            Fault::ClientHeld { .. } => "client-held",
        }
    }
    /// The fault's duration, or 0 if it is instantaneous or permanent.
    pub fn for_ms(&self) -> u64 {
        match self {
            Fault::IoError { .. } => IO_ERROR_MS,
            _ => self.clone().duration_mut().map_or(0, |for_ms| *for_ms),
        }
    }
    /// Halves the fault's duration.
    pub fn halve(&mut self) {
        self.duration_mut().into_iter().for_each(|for_ms| *for_ms = for_ms.div_ceil(2));
    }
    fn duration_mut(&mut self) -> Option<&mut u64> {
        match self {
            Fault::Crash { for_ms, .. }
            | Fault::Region { for_ms, .. }
            | Fault::Provider { for_ms, .. }
            | Fault::Blackout { for_ms }
            | Fault::Wipe { for_ms, .. }
            | Fault::Pause { for_ms, .. }
            | Fault::Cut { for_ms, .. }
            | Fault::IsolateLeader { for_ms, .. }
            | Fault::PortClosed { for_ms, .. }
            | Fault::Jitter { for_ms, .. }
            | Fault::Lossy { for_ms, .. }
            | Fault::SlowDisk { for_ms, .. }
            | Fault::FullDisk { for_ms, .. }
            | Fault::IoErrors { for_ms, .. }
            | Fault::LostSync { for_ms, .. }
            | Fault::ShelfAway { for_ms, .. }
            | Fault::Days { for_ms, .. }
            | Fault::Migrate { for_ms, .. }
            | Fault::Budget { for_ms, .. }
            | Fault::ScrubPaused { for_ms }
            | Fault::LyingRelay { for_ms, .. }
            | Fault::ClientDies { for_ms, .. }
            | Fault::ClientPauses { for_ms, .. }
            | Fault::ClientHeld { for_ms, .. } => Some(for_ms),
            _ => None,
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:?}")
    }
}

/// Why a plan cannot be run.
#[derive(Debug, thiserror::Error)]
pub enum BadPlan {
    /// The text is not JSON or does not match the format.
    #[error("not a plan: {0}")]
    Json(#[from] serde_json::Error),
    /// The format version is not supported.
    #[error("the plan has version {0}, but this simulator supports only version {PLAN_VERSION}")]
    Version(u32),
    /// The layout or the settings are out of range.
    #[error("invalid plan: {0}")]
    Broken(String),
}

/// Most machines in a plan.
pub const NODES_MAX: usize = 15;

impl Plan {
    /// Parses and validates a plan.
    pub fn parse(text: &str) -> Result<Plan, BadPlan> {
        let plan: Plan = serde_json::from_str(text)?;
        if plan.version != PLAN_VERSION {
            return Err(BadPlan::Version(plan.version));
        }
        let nodes = plan.layout.nodes();
        let knobs = &plan.knobs;
        let broken = |why: &str| Err(BadPlan::Broken(why.into()));
        if !(1..=NODES_MAX).contains(&nodes) || plan.layout.regions.contains(&0) {
            return broken("it needs 1 to 15 machines and no empty region");
        }
        if knobs.clients == 0 || knobs.clients > 8 || knobs.policies.is_empty() {
            return broken("it needs 1 to 8 clients and at least one repository");
        }
        if knobs.policies.len() != knobs.pack_bytes.len() || knobs.policies.len() > 8 {
            return broken("it needs at most 8 repositories, each with a policy and a pack size");
        }
        Ok(plan)
    }
    /// Serialises the plan in the format that [`Plan::parse`] reads.
    pub fn to_json(&self) -> String {
        serde_json::to_string_pretty(self).unwrap_or_default()
    }
}

/// The name of the repository with this index.
pub fn repository_name(number: usize) -> String {
    format!("repo{number}")
}
