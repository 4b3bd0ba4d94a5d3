//! Confirms that the chunks of unchanged files still exist, so that those files need not be read.

use super::scan::Step;
use super::tracker::{ChunkTracker, lookup};
use crate::api::CatalogueApi;
use crate::error::Result;
use crate::format::{ChunkSource, Content, ContentIter, Entry, Node};
use farshore_core::id::{ChunkId, RepoId, SessionId};
use farshore_core::limits::LOOKUP_CHUNKS_MAX;
use farshore_core::mutant::{Mutant, mutant};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::mpsc::{Receiver, Sender};

/// Steps per batch, so that one lookup serves many small files.
const STEPS_AT_ONCE: usize = 512;

/// The stage that confirms unchanged files. It turns each [`Step::Same`] into [`Step::Kept`] if all
/// its chunks still exist, and into [`Step::Read`] otherwise. Other steps pass through in order.
pub struct KeepUnchanged<'a> {
    /// The catalogue that answers lookups.
    pub catalogue: &'a dyn CatalogueApi,
    /// The session that protects chunks found present from garbage collection.
    pub session: SessionId,
    /// The repository to look in.
    pub repo: RepoId,
    /// Reads the parent's tree, for indirect chunk lists.
    pub chunks: Arc<dyn ChunkSource>,
    /// Records the ordinals of the chunks that are present.
    pub ledger: &'a ChunkTracker,
}

impl KeepUnchanged<'_> {
    /// Runs until the scan ends.
    pub async fn run(&self, mut steps: Receiver<Step>, out: Sender<Step>) -> Result<()> {
        let mut group = Vec::with_capacity(STEPS_AT_ONCE);
        while steps.recv_many(&mut group, STEPS_AT_ONCE).await > 0 {
            let asked = if mutant(Mutant::KeepUnproven) { &[] } else { &group[..] };
            let absent = self.find_missing_inline(asked).await?;
            for step in group.drain(..) {
                let step = match step {
                    Step::Same { path, entry, reread } => {
                        let kept = mutant(Mutant::KeepUnproven) || self.all_present(&entry, &absent).await?;
                        if kept { Step::Kept { path, entry } } else { Step::Read { path, reread } }
                    }
                    other => other,
                };
                if out.send(step).await.is_err() {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Looks up the chunks of all inline lists together. Returns the missing ones.
    async fn find_missing_inline(&self, group: &[Step]) -> Result<BTreeMap<ChunkId, ()>> {
        let mut ids = BTreeMap::new();
        for step in group {
            if let Step::Same {
                entry: Entry { node: Node::File { content: Content::Inline(chunks), .. }, .. },
                ..
            } = step
            {
                ids.extend(chunks.iter().filter(|c| !self.ledger.is_covered(&c.id)).map(|c| (c.id, ())));
            }
        }
        let ids: Vec<ChunkId> = ids.into_keys().collect();
        let mut absent = BTreeMap::new();
        for page in ids.chunks(LOOKUP_CHUNKS_MAX) {
            let found = lookup(self.catalogue, self.session, self.repo, self.ledger, page).await?;
            absent
                .extend(page.iter().zip(found).filter(|(_, found)| found.is_none()).map(|(id, _)| (*id, ())));
        }
        Ok(absent)
    }

    async fn all_present(&self, entry: &Entry, absent: &BTreeMap<ChunkId, ()>) -> Result<bool> {
        match &entry.node {
            Node::File { content: Content::Inline(chunks), .. } => {
                Ok(!chunks.iter().any(|chunk| absent.contains_key(&chunk.id)))
            }
            Node::File { content, .. } => match self.list_present(content).await {
                Ok(present) => Ok(present),
                // The chunk list is unreadable, so read the file again. That costs time but no
                // data.
                Err(error) if error.exit_code() == 1 => Ok(false),
                Err(error) => Err(error),
            },
            _ => Ok(false),
        }
    }

    /// Whether all chunks of an indirect list exist, including the list's own nodes. Holds one page
    /// of ids in memory at a time.
    async fn list_present(&self, content: &Content) -> Result<bool> {
        let mut chunks = ContentIter::new(self.chunks.clone(), content);
        let mut page = Vec::with_capacity(LOOKUP_CHUNKS_MAX);
        loop {
            let next = chunks.next().await?;
            let visited = chunks.take_visited();
            page.extend(next.iter().map(|c| c.id).chain(visited).filter(|id| !self.ledger.is_covered(id)));
            if next.is_none() || page.len() + 1 >= LOOKUP_CHUNKS_MAX {
                for ids in page.chunks(LOOKUP_CHUNKS_MAX) {
                    let found = lookup(self.catalogue, self.session, self.repo, self.ledger, ids).await?;
                    if found.contains(&None) {
                        return Ok(false);
                    }
                }
                page.clear();
            }
            if next.is_none() {
                return Ok(true);
            }
        }
    }
}
