//! Repository check: verifies that every snapshot's tree can be walked and every chunk is in the
//! catalogue. On request it also verifies every shard and decrypts every chunk.
//!
//! `stores` has every store listed, then `packs` and `snapshots` run. The check is read-only; the
//! cluster does the repairs.

mod lengths;
mod packs;
mod report;
mod snapshots;
mod stores;
mod subset;
mod unneeded;

pub use report::{BadShard, BrokenSnapshot, DamagedPack, Report, Trouble};
pub use subset::{BadSubset, Share, Subset};

use crate::api::CatalogueApi;
use crate::error::Result;
use crate::format::ChunkSource;
use crate::keyring::KeyRing;
use crate::progress::Progress;
use farshore_core::host::Host;
use farshore_core::peer::ShardIo;
use std::sync::Arc;

/// What to check.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub struct Options {
    /// The packs whose shards are read and whose chunks are decrypted.
    pub read: Subset,
}

/// The inputs of a check.
#[derive(Clone)]
pub struct Context {
    /// Compute pool and randomness.
    pub host: Host,
    /// The catalogue.
    pub api: Arc<dyn CatalogueApi>,
    /// Shard access.
    pub shards: Arc<dyn ShardIo>,
    /// Keys of the repository.
    pub ring: Arc<KeyRing>,
    /// Source of tree chunks.
    pub trees: Arc<dyn ChunkSource>,
}

/// Checks a repository. Damage goes in the report; an error means that the check could not finish.
pub async fn run(context: &Context, options: Options, progress: &dyn Progress) -> Result<Report> {
    let mut report = Report::default();
    // Packs come first, so that the walk can name every file that has a chunk in a lost pack.
    let facts = packs::check(context, options, &mut report, progress).await?;
    if facts.lost.is_empty() {
        snapshots::check(context, &facts, &mut report, progress).await?;
    } else {
        unneeded::check(context, &facts, &mut report, progress).await?;
    }
    Ok(report)
}

#[cfg(test)]
mod tests;
