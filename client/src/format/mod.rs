//! The repository objects that only clients can read; see docs/reference/format/repository.md.
//!
//! Each object starts with a version, every decoder is bounded, and invalid bytes yield a typed
//! error. This module does no I/O: trees are read through [`ChunkSource`].

pub mod snapshot;

pub mod path_list;

pub mod config;

pub mod tree;

pub mod content;

pub mod nodes;

pub mod sealed;

pub mod spare;

#[cfg(test)]
mod tree_test;

#[cfg(test)]
mod fixture_test;

pub use config::RepoConfig;
pub use content::{Content, ContentBuilder, ContentChunk, ContentIter, Placed};
pub use nodes::{ChunkSource, NewChunk};
pub use sealed::{Compression, Opener, Sealer, unseal};
pub use snapshot::{SnapshotInfo, SnapshotStats, UnreadablePath};
pub use spare::Spare;
pub use tree::{DirBuilder, DirIter, Entry, Node};
