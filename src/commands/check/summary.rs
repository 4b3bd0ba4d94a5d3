//! The JSON summary of a check. Fields follow restic, with additions.

use super::compare::{Comparison, ComparisonJson};
use crate::output::json::Id;
use crate::output::snapshot::PathErrorJson;
use farshore_client::check::{self, Trouble};
use farshore_core::topology::Name;
use schemars::JsonSchema;
use serde::Serialize;

/// The result of a check.
#[derive(Serialize, JsonSchema)]
#[serde(tag = "message_type", rename = "summary")]
pub struct Summary {
    /// Name of the repository. With --all, each has a line.
    repository: String,
    /// Number of snapshots, packs and compared paths with errors.
    num_errors: u64,
    /// The packs that cannot be read.
    broken_packs: Vec<Id>,
    /// Always false, because the cluster repairs itself.
    suggest_repair_index: bool,
    /// Always false, because the cluster collects garbage itself.
    suggest_prune: bool,
    /// Number of snapshots checked.
    snapshots: u64,
    /// Number of packs in the repository.
    packs: u64,
    /// Number of degraded packs, which await repair.
    packs_under_target: u64,
    /// Number of packs with too few available shards to be read.
    packs_unreadable: u64,
    /// Number of packs that were read in full.
    packs_read: u64,
    /// Number of shards read.
    shards_checked: u64,
    /// Number of chunks decrypted.
    chunks_opened: u64,
    /// Bytes in the packs that were read.
    bytes_read: u64,
    /// The packs with errors.
    damaged_packs: Vec<DamagedPack>,
    /// The snapshots that cannot be restored in full.
    broken_snapshots: Vec<BrokenSnapshot>,
    /// The result of --against; null without it.
    against: Option<ComparisonJson>,
}

/// A pack with errors.
#[derive(Serialize, JsonSchema)]
struct DamagedPack {
    /// The pack's id.
    pack: Id,
    /// Whether the pack can still be read.
    readable: bool,
    /// The shards with errors.
    shards: Vec<BadShard>,
    /// Errors in the pack's contents.
    problems: Vec<String>,
}

/// A shard with an error.
#[derive(Serialize, JsonSchema)]
struct BadShard {
    /// The shard's index in the stripe.
    index: u8,
    /// Name of the node that holds it; empty if it awaits repair.
    node: String,
    /// The kind of error.
    #[schemars(extend("enum" = ["missing", "corrupt", "unreachable"]))]
    trouble: &'static str,
    /// The error message.
    error: String,
}

/// A snapshot that cannot be restored in full.
#[derive(Serialize, JsonSchema)]
struct BrokenSnapshot {
    /// The snapshot's id.
    snapshot: Id,
    /// Number of paths that cannot be restored.
    problems: u64,
    /// The first hundred of those paths.
    paths: Vec<PathErrorJson>,
}

impl Summary {
    /// Combines the library's report with the result of `--against`.
    pub fn new(repository: &Name, report: &check::Report, against: Option<&Comparison>) -> Self {
        let unreadable = report.damaged.iter().filter(|pack| !pack.readable);
        Summary {
            repository: repository.to_string(),
            num_errors: (report.broken.len() + report.damaged.len()) as u64
                + against.map_or(0, Comparison::wrong),
            broken_packs: unreadable.map(|pack| Id::new(pack.id)).collect(),
            suggest_repair_index: false,
            suggest_prune: false,
            snapshots: report.snapshots,
            packs: report.packs,
            packs_under_target: report.under_target,
            packs_unreadable: report.unreadable,
            packs_read: report.packs_read,
            shards_checked: report.shards,
            chunks_opened: report.chunks,
            bytes_read: report.bytes,
            damaged_packs: report.damaged.iter().map(DamagedPack::from).collect(),
            broken_snapshots: report.broken.iter().map(BrokenSnapshot::from).collect(),
            against: against.map(Comparison::json),
        }
    }
}

impl From<&check::DamagedPack> for DamagedPack {
    fn from(pack: &check::DamagedPack) -> Self {
        DamagedPack {
            pack: Id::new(pack.id),
            readable: pack.readable,
            shards: pack.shards.iter().map(BadShard::from).collect(),
            problems: pack.problems.clone(),
        }
    }
}

impl From<&check::BadShard> for BadShard {
    fn from(shard: &check::BadShard) -> Self {
        let trouble = match shard.trouble {
            Trouble::Missing => "missing",
            Trouble::Corrupt => "corrupt",
            Trouble::Unreachable => "unreachable",
        };
        BadShard { index: shard.index, node: shard.node.clone(), trouble, error: shard.why.clone() }
    }
}

impl From<&check::BrokenSnapshot> for BrokenSnapshot {
    fn from(snapshot: &check::BrokenSnapshot) -> Self {
        let paths = snapshot.problems.iter().map(|(path, error)| PathErrorJson::new(path, error)).collect();
        BrokenSnapshot { snapshot: Id::new(snapshot.id), problems: snapshot.count, paths }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::json::testing::{assert_lines, tagged};

    #[test]
    fn schema_is_current() {
        assert_lines("check", "One line with the result.", &[tagged::<Summary>()]);
    }
}
