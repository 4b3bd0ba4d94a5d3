//! Feature levels, which let nodes of different releases share a cluster.
//!
//! A binary supports every level up to [`FEATURE_LEVEL`]. The catalogue records the cluster's
//! level: the highest that all its nodes support. Each addition to the replicated state (a command,
//! a row, a changed meaning) requires a level and is not used below it. The level never decreases,
//! because data written at it must stay readable.
//!
//! A cluster serves no change below [`LEVEL_FLOOR`]; its leader raises it first. So only the state machine
//! knows the levels below that, because a recovery replays old exports through it.
//!
//! To add a feature, define the next level here and raise `FEATURE_LEVEL`. Then require the level
//! in `Command::level`, in the table of rows, or where the meaning changes.

/// The level at which clusters are bootstrapped.
pub const LEVEL_FIRST: u32 = 1;
/// The audit log (`catalogue/audit.rs`). The rise to this level is its first record.
pub const LEVEL_AUDIT: u32 = 2;
/// A repository's policy can be changed, and its packs re-encoded.
pub const LEVEL_RECODE: u32 = 3;
/// Region migration, verification of moved shards, and maintenance budgets.
pub const LEVEL_MIGRATE: u32 = 4;
/// Key slots and snapshot tags can be changed.
pub(crate) const LEVEL_KEYS: u32 = 5;
/// Access control by grants, and job reports from agents.
pub const LEVEL_ACCESS: u32 = 6;
/// Only administrators can set compliance locks. A job named after a client belongs to that client.
pub const LEVEL_ADMIN_LOCKS: u32 = 7;
/// A scheme can limit the shards with one provider.
pub const LEVEL_PROVIDERS: u32 = 8;
/// Live sets can be stored in parts, and a repository's sealed settings can be replaced.
pub const LEVEL_LIVE_PARTS: u32 = 9;
/// Default policies follow the topology, clock jumps expire
/// nothing, and grace periods survive restarts.
pub const LEVEL_OPERATIONS: u32 = 10;
/// Administrators can commit snapshots with a past date, and rewrite snapshots.
pub const LEVEL_REWRITE: u32 = 11;
/// A chunk that is uploaded again while its pack is unreadable stays in both packs. A snapshot's label
/// says whether its backup was incomplete.
pub const LEVEL_DUPLICATES: u32 = 12;
/// A snapshot's label names its installation, its job and the snapshots that fill its gaps.
pub const LEVEL_LINEAGE: u32 = 13;
/// A job's snapshot is unconfirmed until the job reports its success.
pub const LEVEL_CONFIRMED_RUNS: u32 = 14;
/// The catalogue holds the list of machines, operators and trusted CAs, and the findings of the machines' jobs.
pub const LEVEL_MEMBERS: u32 = 15;
/// A commit marks the snapshots that its backup has compared, and questions can be answered.
pub const LEVEL_DEPARTURES: u32 = 16;
/// The lowest level at which a cluster works, and the oldest release that can run beside this one.
pub const LEVEL_FLOOR: u32 = LEVEL_MEMBERS;
/// The highest level that this binary supports.
pub const FEATURE_LEVEL: u32 = LEVEL_DEPARTURES;

/// The level of a cluster that has not reached [`LEVEL_FLOOR`].
#[derive(Debug, thiserror::Error)]
#[error(
    "the cluster is at feature level {0}, and this program needs {LEVEL_FLOOR}; upgrade all its nodes, as \
     docs/install.md says"
)]
pub struct BelowFloor(pub u32);
