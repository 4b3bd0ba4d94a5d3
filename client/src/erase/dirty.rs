//! Finds the dirty chunks: bundles, and sources of patched chunks, with bytes that no snapshot uses. Nodes
//! cannot see inside a chunk.
//!
//! It holds an id for each directory and the used ranges of each such chunk in memory.

use super::used::Used;
use crate::client::Repository;
use crate::error::{Error, Result};
use crate::format::{ChunkSource, Content, ContentIter, Node};
use crate::list::Snapshot;
use crate::walk::{Step, Walk};
use farshore_core::id::ChunkId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The dirty chunks of a repository.
pub(super) struct DirtyChunks {
    pub bundles: BTreeMap<ChunkId, Used>,
    pub sources: BTreeMap<ChunkId, Used>,
    trees: Arc<dyn ChunkSource>,
    /// Directories known to use none of them.
    clean: BTreeSet<ChunkId>,
}

impl DirtyChunks {
    pub(crate) async fn find(repository: &Repository, snapshots: &[Snapshot]) -> Result<Self> {
        let trees: Arc<dyn ChunkSource> = repository.trees();
        let mut bundles = BTreeMap::<ChunkId, Used>::new();
        let mut seen = BTreeSet::new();
        for snapshot in snapshots {
            let mut walk = Walk::new(trees.clone(), snapshot.info.root);
            while let Some(content) = next_file(&mut walk, snapshot, |dir| seen.insert(dir)).await? {
                if let Content::Slice(slice) = content {
                    bundles.entry(slice.bundle.id).or_default().add(&slice);
                }
            }
        }
        bundles.retain(|_, used| used.is_partial());
        let sources = Box::pin(super::sources::find_dirty(repository, snapshots)).await?;
        Ok(DirtyChunks { bundles, sources, trees, clean: BTreeSet::new() })
    }

    pub(crate) async fn is_used_by(&mut self, snapshot: &Snapshot) -> Result<bool> {
        let mut walk = Walk::new(self.trees.clone(), snapshot.info.root);
        let mut seen = BTreeSet::new();
        while !(self.bundles.is_empty() && self.sources.is_empty())
            && let Some(content) =
                next_file(&mut walk, snapshot, |dir| !self.clean.contains(&dir) && seen.insert(dir)).await?
        {
            if self.is_in(&content).await? {
                return Ok(true);
            }
        }
        self.clean.extend(seen);
        Ok(false)
    }

    pub(crate) async fn is_in(&self, content: &Content) -> Result<bool> {
        if let Content::Slice(slice) = content {
            return Ok(self.bundles.contains_key(&slice.bundle.id));
        }
        let mut chunks = ContentIter::new(self.trees.clone(), content);
        while !self.sources.is_empty() && chunks.next().await?.is_some() {
            let mut sources = chunks.patched().into_iter().flat_map(|patched| &patched.sources).skip(1);
            if sources.any(|source| self.sources.contains_key(&source.id)) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// The contents of the next file, in the directories for which `enters` holds.
pub(super) async fn next_file(
    walk: &mut Walk,
    snapshot: &Snapshot,
    mut enters: impl FnMut(ChunkId) -> bool,
) -> Result<Option<Content>> {
    while let Some(step) = walk.next().await {
        match step {
            Step::Entry(_, entry) => match entry.node {
                Node::File { content, .. } => return Ok(Some(content)),
                Node::Dir { root } if !enters(root) => walk.skip(),
                _ => {}
            },
            Step::Broken(path, why) => {
                return Err(Error::at(&format!("{}:/{path}", snapshot.id.short()), why.into()));
            }
            Step::Leave => {}
        }
    }
    Ok(None)
}
