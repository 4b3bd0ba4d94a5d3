//! An outline is a catalogue that was loaded without the rows on single chunks, which are nearly all of a
//! large one. It serves reads of the stores alone, and never a node.
//!
//! Log entries apply to it as usual, but every chunk that they name seems new and gets a new ordinal. So its
//! state hash is meaningless, and it cannot refuse a snapshot for lack of a chunk. It therefore accepts at
//! least the snapshots that the cluster has accepted, and equal counts show that it has accepted no others.

use super::migrate::decode;
use super::part::find_row;
use super::tables::*;
use super::{Catalogue, CatalogueError, ImageRow};
use farshore_core::catalogue::ChunkRecord;
use farshore_core::host::Kv;
use farshore_core::host::kv::Table;
use farshore_core::id::{ChunkId, RepoId};
use farshore_core::level::FEATURE_LEVEL;
use std::sync::Arc;

/// The table that locates chunks.
pub(crate) const CHUNKS: Table = Chunks::TABLE;

impl Catalogue {
    /// An empty outline.
    pub(crate) fn open_outline(kv: Arc<dyn Kv>) -> Result<Self, CatalogueError> {
        Self::open_as(kv, FEATURE_LEVEL, true)
    }

    pub(crate) fn is_outline(&self) -> bool {
        self.inner.is_outline
    }
}

/// Whether an outline does without this table of its base.
pub(crate) fn is_omitted(table: Table) -> bool {
    [CHUNKS, PackChunks::TABLE, Duplicates::TABLE].contains(&table)
}

pub(crate) fn chunk_key(repo: RepoId, id: ChunkId) -> Vec<u8> {
    key_bytes(&(repo, id))
}

/// The value of a row of [`CHUNKS`].
pub(crate) fn chunk_of(row: &ImageRow) -> Option<ChunkRecord> {
    let (version, payload) = row.value.split_first()?;
    decode::<Chunks>(*version, payload).ok()
}

/// Finds the chunk with this key in any range of a part of a base export.
pub fn find_chunk(bytes: &[u8], key: &[u8]) -> Option<ChunkRecord> {
    chunk_of(&find_row(bytes, CHUNKS, key)?)
}
