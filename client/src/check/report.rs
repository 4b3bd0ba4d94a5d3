//! The findings of a check.

use crate::error::{Error, Result};
use farshore_core::id::{PackId, PackNo, SnapshotId};

/// A snapshot that cannot be fully restored.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BrokenSnapshot {
    /// Snapshot id.
    pub id: SnapshotId,
    /// The first few affected paths, each with its problem.
    pub problems: Vec<(Vec<u8>, String)>,
    /// Total number of problems.
    pub count: u64,
}

/// What can be wrong with a shard.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Trouble {
    /// The node does not have the shard, or the shard is pending repair.
    Missing,
    /// The shard fails its checksum.
    Corrupt,
    /// The node gave no usable answer. The shard may be intact.
    Unreachable,
}

/// A missing, corrupt or unreachable shard.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BadShard {
    /// Its index in the stripe.
    pub index: u8,
    /// Name of the node that should store it; empty if it is pending repair.
    pub node: String,
    /// What is wrong with it.
    pub why: String,
    /// The kind of problem.
    pub trouble: Trouble,
}

/// A pack with bad shards or bad contents.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DamagedPack {
    /// Pack number.
    pub no: PackNo,
    /// Pack id.
    pub id: PackId,
    /// Shards that are corrupt, missing or unreachable.
    pub shards: Vec<BadShard>,
    /// Whether the pack could still be decoded and every chunk decrypted.
    pub readable: bool,
    /// What is wrong with its contents.
    pub problems: Vec<String>,
}

/// What a check found.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Report {
    /// Snapshots walked.
    pub snapshots: u64,
    /// Directories read. Shared directories count once.
    pub dirs: u64,
    /// Files whose chunks were looked up. Files in shared directories count once.
    pub files: u64,
    /// Packs of the repository.
    pub packs: u64,
    /// Bytes in all packs.
    pub pack_bytes: u64,
    /// Packs that were read in full.
    pub packs_read: u64,
    /// For [`Subset::From`](super::Subset::From): where the next run should start.
    pub next: Option<PackNo>,
    /// Packs with shards pending repair.
    pub under_target: u64,
    /// Packs with too few placed shards to be read.
    pub unreadable: u64,
    /// Shards read or verified.
    pub shards: u64,
    /// Chunks decrypted.
    pub chunks: u64,
    /// Bytes of packs read.
    pub bytes: u64,
    /// Snapshots that cannot be fully restored.
    pub broken: Vec<BrokenSnapshot>,
    /// Packs with damage.
    pub damaged: Vec<DamagedPack>,
}

impl Report {
    /// Returns an error with a one-line summary if the check found damage.
    pub fn verdict(&self) -> Result<()> {
        let lost = self.damaged.iter().filter(|pack| !pack.readable).count() as u64;
        let lost = lost.max(self.unreadable);
        if !self.broken.is_empty() || lost > 0 {
            let what = match self.broken.len() {
                0 => "some stored data cannot be read in full".into(),
                1 => "1 snapshot cannot be read in full".into(),
                broken => format!("{broken} snapshots cannot be read in full"),
            };
            return Err(Error::CheckFailed(what));
        }
        match self.damaged.len() {
            0 => Ok(()),
            _ => Err(Error::CheckFailed(
                "some files in the stores are corrupt, missing or unreachable, but the backups are \
                 all still readable; `farshore status` says what repair needs"
                    .into(),
            )),
        }
    }
}
