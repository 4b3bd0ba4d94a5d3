//! The options and the report of [`Repository::check`](crate::Repository::check).
//!
//! A check verifies that every snapshot's tree can be walked and every chunk is in the
//! catalogue. On request it also verifies every shard and decrypts every chunk.
//! It is read-only; the cluster does the repairs.

// `stores` has every store listed, then `packs`, `patches` and `snapshots` run.

mod context;
mod lengths;
mod packs;
mod patches;
mod report;
mod snapshots;
mod stores;
mod subset;
mod unneeded;

pub use report::{BadShard, BrokenSnapshot, DamagedPack, Report, Trouble};
pub use subset::{BadSubset, Share, Subset};

use crate::error::Result;
use crate::progress::Progress;
pub use context::Context;

/// What to check.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub struct Options {
    /// The packs whose shards are read and whose chunks are decrypted.
    pub read: Subset,
}

/// Checks a repository. Damage goes in the report; an error means that the check could not finish.
pub async fn run(context: &Context, options: Options, progress: &dyn Progress) -> Result<Report> {
    let mut report = Report::default();
    // Packs come first, so that the walk can name every file that has a chunk in a lost pack.
    let mut facts = packs::check(context, options, &mut report, progress).await?;
    if options.read == Subset::All {
        facts.failed_patches = Box::pin(patches::check(context)).await?;
    }
    if facts.lost.is_empty() {
        snapshots::check(context, &facts, &mut report, progress).await?;
    } else {
        unneeded::check(context, &facts, &mut report, progress).await?;
    }
    Ok(report)
}

#[cfg(test)]
mod tests;
