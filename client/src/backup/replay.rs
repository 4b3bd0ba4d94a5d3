//! Builds a tree from that of a snapshot. A walk of the snapshot takes the place of the scan, so a file
//! is read only if the catalogue no longer offers one of its chunks.

use super::bundle::ParentFiles;
use super::lease::Lease;
use super::read::BudgetedChunk;
use super::scan::{Reread, Step};
use super::tracker::ChunkTracker;
use super::tree_cache::TreeCacheWriter;
use super::{CHUNKS_WAITING, Context, Options, Run, STEPS_WAITING, confirm, data_budget};
use crate::error::{Error, Result};
use crate::files::source::join;
use crate::files::{Meta, Stat};
use crate::format::{DirIter, Entry, NewChunk, Node, SnapshotStats, UnreadablePath};
use crate::progress::Event;
use farshore_core::catalogue::{Revision, SnapshotRecord};
use farshore_core::id::ChunkId;
use farshore_core::limits::TREE_DEPTH_MAX;
use futures_util::TryStreamExt;
use futures_util::stream::BoxStream;
use std::io;
use std::sync::Arc;
use tokio::sync::{Semaphore, mpsc};

/// Returns what becomes of the entry at an absolute path. `None` leaves it out.
pub(crate) type Edit<'a> = &'a (dyn Fn(&[u8], Entry) -> Option<Entry> + Sync);

/// A tree that is stored, but belongs to no snapshot yet.
pub(crate) struct Draft {
    pub root: ChunkId,
    pub stats: SnapshotStats,
    pub gaps: Vec<UnreadablePath>,
    /// Whether a pack of this session is degraded.
    pub is_degraded: bool,
    pub(super) tracker: ChunkTracker,
}

/// A write session. Nothing that is stored from now on is collected before it is closed.
pub(crate) struct Replay<'a> {
    run: Run<'a>,
    lease: Lease,
}

impl<'a> Replay<'a> {
    pub async fn open(ctx: &'a Context, options: &'a Options) -> Result<Self> {
        let (run, lease) = Run::open(ctx, options, &[], ctx.catalogue.topology().await?).await?;
        Ok(Replay { run, lease })
    }

    pub(crate) async fn close(self) {
        self.lease.close().await;
    }

    /// Stores data chunks. Returns whether a pack is degraded.
    pub async fn store(&self, mut chunks: BoxStream<'_, Result<NewChunk>>) -> Result<bool> {
        let room_bytes = data_budget(self.run.ctx);
        let tracker = ChunkTracker::default();
        let room = &Arc::new(Semaphore::new(room_bytes));
        let (out, budgeted) = mpsc::channel(CHUNKS_WAITING);
        let feed = async move {
            while let Some(chunk) = chunks.try_next().await? {
                // A closed channel means that a later stage failed. Its error ends this stage too.
                let _ = out.send(BudgetedChunk::new(chunk, room).await).await;
            }
            Ok(())
        };
        tokio::try_join!(feed, self.run.store(budgeted, &tracker, room.clone(), room_bytes))?;
        Ok(self.run.report.close().2 > 0)
    }

    /// Stores an edited copy of the tree at `root`. What cannot be read becomes a gap.
    pub async fn build(&self, root: ChunkId, edit: Edit<'_>) -> Result<Draft> {
        let mut draft = self.run.replay(root, edit, None).await?;
        if draft.stats.unreadable > self.run.options.gaps.count && !self.run.options.dry_run {
            // The surviving chunks of lost files are in the live set, and would stay forever.
            let again = self.run.replay(draft.root, &|_, entry| Some(entry), None).await?;
            draft.tracker = if again.root == draft.root { again.tracker } else { draft.tracker };
        }
        Ok(draft)
    }

    /// Records the draft's snapshot, and confirms that it can be restored.
    pub(crate) async fn commit(
        &self,
        draft: &Draft,
        record: SnapshotRecord,
        revision: Revision,
    ) -> Result<()> {
        let id = record.id;
        self.run.commit(record, &draft.tracker, None, Some(revision)).await?;
        confirm::restorable(&self.run, id, &[]).await.map(drop)
    }
}

impl Run<'_> {
    /// Stores an edited copy of the tree at `root`, and closes the report.
    pub(super) async fn replay(
        &self,
        root: ChunkId,
        edit: Edit<'_>,
        list: Option<&mut TreeCacheWriter>,
    ) -> Result<Draft> {
        let parent = ParentFiles::new(self.ctx, None);
        let tracker = ChunkTracker::default();
        let (out, steps) = mpsc::channel(STEPS_WAITING);
        let save = Box::pin(self.save(steps, &parent, &tracker, list));
        let (_, root) = tokio::try_join!(self.walk(root, edit, out), save)?;
        let (stats, gaps, degraded) = self.report.close();
        Ok(Draft { root, stats, gaps, is_degraded: degraded > 0, tracker })
    }

    async fn walk(&self, root: ChunkId, edit: Edit<'_>, out: mpsc::Sender<Step>) -> Result<()> {
        let entries = |root| DirIter::new(self.ctx.chunks.clone(), root);
        let mut open = vec![(b"/".to_vec(), entries(root))];
        let _ = out.send(Step::Enter { name: Vec::new(), meta: Meta::default(), was: None }).await;
        while let Some((dir, rest)) = open.last_mut() {
            let step = match self.next_entry(dir, rest, edit).await? {
                None => {
                    open.pop();
                    Step::Leave
                }
                Some(_) if open.len() > TREE_DEPTH_MAX => {
                    return Err(Error::corrupt("directory", "it is nested too deeply"));
                }
                Some((path, Entry { name, node: Node::Dir { root }, meta, .. })) => {
                    open.push((path, entries(root)));
                    Step::Enter { name, meta, was: None }
                }
                Some((path, entry)) => self.leaf(path, entry),
            };
            let _ = out.send(step).await;
        }
        self.report.event(Event::ScanDone);
        Ok(())
    }

    /// The next entry that stays. A large directory has several nodes, and continues after a lost one.
    async fn next_entry(
        &self,
        dir: &[u8],
        rest: &mut DirIter,
        edit: Edit<'_>,
    ) -> Result<Option<(Vec<u8>, Entry)>> {
        loop {
            match rest.next().await {
                Ok(None) => return Ok(None),
                Ok(Some(entry)) => {
                    let path = join(dir, &entry.name);
                    if let Some(entry) = edit(&path, entry) {
                        return Ok(Some((path, entry)));
                    }
                }
                Err(lost @ (Error::Unreadable { .. } | Error::Corrupt { .. })) => {
                    self.report.unreadable(dir, &io::Error::other(lost));
                }
                Err(error) => return Err(error),
            }
        }
    }

    fn leaf(&self, path: Vec<u8>, entry: Entry) -> Step {
        let stat = Stat { kind: entry.node.kind(), meta: entry.meta.clone() };
        self.report.found(&stat);
        let Node::File { .. } = entry.node else { return Step::Other(entry) };
        Step::Same { path, reread: Box::new(Reread { name: entry.name.clone(), stat, was: None }), entry }
    }
}
