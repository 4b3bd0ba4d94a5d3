//! Confirms that the chunks of unchanged files still exist, so that those files need not be read. It
//! sees the files that `reuse` has not confirmed: large ones, and those with new attributes.

use super::lookups::Batching;
use super::scan::Step;
use super::tracker::{ChunkTracker, lookup};
use crate::api::CatalogueApi;
use crate::error::Result;
use crate::format::content::stored_ids;
use crate::format::{ChunkSource, Content, ContentIter, Entry, Node};
use farshore_core::id::{ChunkId, RepoId, SessionId};
use farshore_core::limits::LOOKUP_CHUNKS_MAX;
use farshore_core::mutant::{Mutant, mutant};
use futures_util::{StreamExt, TryStreamExt, stream};
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::sync::mpsc::{Receiver, Sender};

/// The steps in flight take about a kilobyte of memory each.
const BATCHING: Batching = Batching { items_max: 512, in_flight: 8 };
/// Files of one batch whose indirect chunk lists are checked concurrently.
const LISTS_IN_FLIGHT: usize = 8;

/// The stage that confirms unchanged files. It turns each [`Step::Same`] into [`Step::Kept`] if all
/// its chunks still exist, and into [`Step::Read`] otherwise. Other steps pass through in order.
pub(crate) struct KeepUnchanged<'a> {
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
    pub(crate) async fn run(&self, steps: Receiver<Step>, out: Sender<Step>) -> Result<()> {
        BATCHING.run(steps, |_| false, |batch| self.confirm(batch), &out).await
    }

    async fn confirm(&self, batch: Vec<Step>) -> Result<Vec<Step>> {
        let asked = if mutant(Mutant::KeepUnproven) { &[] } else { &batch[..] };
        let (chunks, lists) = tokio::try_join!(self.missing_chunks(asked), self.broken_lists(asked))?;
        let is_present = |entry: &Entry| match &entry.node {
            Node::File { content: Content::Inline(own), .. } => {
                !stored_ids(own).any(|id| chunks.contains(&id))
            }
            Node::File { content: Content::Slice(slice), .. } => !chunks.contains(&slice.bundle.id),
            Node::File { content: Content::List { root }, .. } => !lists.contains(root),
            _ => false,
        };
        let decide = |step| match step {
            Step::Same { path, entry, .. } if is_present(&entry) => Step::Kept { path, entry },
            Step::Same { path, reread, .. } => Step::Read { path, reread },
            other => other,
        };
        Ok(batch.into_iter().map(decide).collect())
    }

    /// Looks up all bundles and chunks of inline lists together. Returns the missing ones.
    async fn missing_chunks(&self, batch: &[Step]) -> Result<BTreeSet<ChunkId>> {
        let mut ids = Vec::new();
        for content in batch.iter().filter_map(unchanged_content) {
            match content {
                Content::Inline(chunks) => ids.extend(stored_ids(chunks)),
                Content::Slice(slice) => ids.push(slice.bundle.id),
                Content::List { .. } => {}
            }
        }
        ids.sort_unstable();
        ids.dedup();
        ids.retain(|id| !self.ledger.is_covered(id));
        let mut missing = BTreeSet::new();
        for page in ids.chunks(LOOKUP_CHUNKS_MAX) {
            let found = lookup(self.catalogue, self.session, self.repo, self.ledger, page).await?;
            missing.extend(page.iter().zip(found).filter(|(_, found)| found.is_none()).map(|(id, _)| *id));
        }
        Ok(missing)
    }

    /// The roots of the indirect lists that have a missing chunk.
    async fn broken_lists(&self, batch: &[Step]) -> Result<BTreeSet<ChunkId>> {
        let root_of =
            |content: &Content| if let Content::List { root } = content { Some(*root) } else { None };
        let roots: Vec<ChunkId> = batch.iter().filter_map(unchanged_content).filter_map(root_of).collect();
        let check = |root| async move {
            match self.list_present(&Content::List { root }).await {
                Ok(present) => Ok((!present).then_some(root)),
                // The list is unreadable, so read the file again. That costs time but no data.
                Err(error) if error.is_of_data() => Ok(Some(root)),
                Err(error) => Err(error),
            }
        };
        let broken: Vec<_> = stream::iter(roots).map(check).buffered(LISTS_IN_FLIGHT).try_collect().await?;
        Ok(broken.into_iter().flatten().collect())
    }

    /// Whether all chunks of an indirect list exist, including the list's own nodes. Holds one page
    /// of ids in memory at a time.
    async fn list_present(&self, content: &Content) -> Result<bool> {
        let mut chunks = ContentIter::new(self.chunks.clone(), content);
        let mut page = Vec::with_capacity(LOOKUP_CHUNKS_MAX);
        loop {
            let next = chunks.next().await?;
            let visited = chunks.take_visited();
            page.extend(
                chunks.stored().iter().map(|c| c.id).chain(visited).filter(|id| !self.ledger.is_covered(id)),
            );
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

fn unchanged_content(step: &Step) -> Option<&Content> {
    match step {
        Step::Same { entry: Entry { node: Node::File { content, .. }, .. }, .. } => Some(content),
        _ => None,
    }
}
