//! The repository objects that only clients can read; see docs/reference/format/repository.md.
//!
//! Each object starts with a version, every decoder is bounded, and invalid bytes yield a typed
//! error. This module does no I/O: trees are read through [`ChunkSource`].

pub mod snapshot;

pub mod scope;

pub mod path_list;

pub mod config;

pub mod tree;

pub mod patch;

pub mod content;

pub mod nodes;

pub mod sealed;

pub mod pool;

#[cfg(test)]
mod tests;

pub use config::RepoConfig;
pub(crate) use content::ContentBuilder;
pub use content::{Content, ContentChunk, ContentIter, InBundle, Placed, Slice};
pub use nodes::{ChunkSource, NewChunk};
pub(crate) use pool::Pool;
pub use sealed::{Compression, Opener, Sealer, unseal};
pub use snapshot::{SnapshotInfo, SnapshotStats, UnreadablePath};
pub use tree::{DirBuilder, DirIter, Entry, Node};
