//! Predicts which blobs the next snapshots will read, by comparing each tree with its parent's. A
//! wrong prediction costs downloads, not data. The walk also finds known damage, before any file of
//! the snapshot is read.

use super::blobs::Blobs;
use super::failure::Failure;
use super::format::{Hash, Node, Snapshot, Tree};
use farshore_client::files::source::join;
use farshore_client::files::{FileKind, Meta};
use farshore_core::id::SnapshotId;
use farshore_core::limits::TREE_DEPTH_MAX;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Snapshots in a window. Their trees are downloaded before the first of them is imported.
const WINDOW_SNAPSHOTS: usize = 256;
/// A window ends with the snapshot that brings it to this many reads.
const WINDOW_READS: usize = 1_000_000;

/// A restic snapshot, and what has become of it.
pub struct Job {
    pub snapshot: Snapshot,
    pub state: State,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum State {
    Pending,
    Present(SnapshotId),
    Skipped,
}

/// The earlier jobs of the same host and paths that were not skipped, newest first.
pub fn ancestors(jobs: &[Job], at: usize) -> impl Iterator<Item = usize> {
    let own = &jobs[at].snapshot;
    (0..at).rev().filter(move |earlier| {
        let Job { snapshot, state } = &jobs[*earlier];
        *state != State::Skipped && snapshot.host == own.host && snapshot.paths == own.paths
    })
}

/// Keeps the spool's plan a window of snapshots ahead.
pub struct Planner {
    blobs: Arc<Blobs>,
    /// The planned jobs that have not begun, each with the result of its walk.
    window: BTreeMap<usize, Result<(), Failure>>,
}

impl Planner {
    pub fn new(blobs: Arc<Blobs>) -> Self {
        Planner { blobs, window: BTreeMap::new() }
    }

    /// Prepares the spool for the first pending job. Fails if the job is bound to fail.
    pub async fn prepare(&mut self, jobs: &[Job], at: usize) -> Result<(), Failure> {
        if self.window.is_empty() {
            self.plan_window(jobs).await;
        }
        self.blobs.data.spool().advance(at);
        self.window.remove(&at).expect("pending jobs are planned and begun in the same order")
    }

    /// Drops the window after a job has failed, because later jobs had it as their parent.
    pub fn discard(&mut self) {
        self.window.clear();
    }

    async fn plan_window(&mut self, jobs: &[Job]) {
        let mut plan = Vec::new();
        let mut planned_reads = 0;
        for at in (0..jobs.len()).filter(|at| jobs[*at].state == State::Pending).take(WINDOW_SNAPSHOTS) {
            let parent = ancestors(jobs, at).find(|parent| self.window.get(parent).is_none_or(Result::is_ok));
            let parent = parent.map(|parent| jobs[parent].snapshot.tree);
            let reads = changed_blobs(&self.blobs, jobs[at].snapshot.tree, parent).await;
            planned_reads += reads.as_ref().map_or(0, Vec::len);
            let is_last = planned_reads >= WINDOW_READS || matches!(reads, Err(Failure::Unavailable(_)));
            self.window.insert(at, reads.map(|reads| plan.push((at, reads))));
            if is_last {
                break;
            }
        }
        self.blobs.data.spool().set_plan(plan);
    }
}

/// The blobs of the files that differ from the parent's, in the order of a backup.
async fn changed_blobs(blobs: &Blobs, root: Hash, parent: Option<Hash>) -> Result<Vec<Hash>, Failure> {
    let mut reads = Vec::new();
    let mut open = vec![OpenDir::load(blobs, b"/".to_vec(), root, parent).await?];
    // A backup reads only the first of a file's hard links.
    let mut linked = BTreeSet::new();
    let mut is_first_link = |meta: &Meta| meta.nlink == 1 || linked.insert((meta.dev, meta.ino));
    while let Some(dir) = open.last_mut() {
        let Some(node) = dir.tree.nodes.get(dir.next) else {
            open.pop();
            continue;
        };
        dir.next += 1;
        let path = join(&dir.path, &node.name);
        let was = dir.parent.find(&node.name);
        let parent = was.and_then(subtree);
        if is_changed_file(node, was) && is_first_link(&node.stat.meta) {
            for id in node.content.iter() {
                blobs.locate_intact(*id).map_err(|failure| failure.at(&path))?;
                reads.push(*id);
            }
        } else if let Some(tree) = subtree(node).filter(|tree| Some(*tree) != parent)
            && open.len() < TREE_DEPTH_MAX
        {
            open.push(OpenDir::load(blobs, path, tree, parent).await?);
        }
    }
    Ok(reads)
}

fn subtree(node: &Node) -> Option<Hash> {
    if node.stat.kind == FileKind::Dir { node.subtree } else { None }
}

/// The inode number stands for the contents; see [`Node`].
fn is_changed_file(node: &Node, was: Option<&Node>) -> bool {
    let version = |node: &Node| node.stat.fingerprint().map(|file| (file.ino, file.mtime));
    version(node).is_some_and(|now| Some(now) != was.and_then(version))
}

/// A directory that is being walked, beside its version in the parent snapshot.
struct OpenDir {
    path: Vec<u8>,
    tree: Arc<Tree>,
    parent: Arc<Tree>,
    next: usize,
}

impl OpenDir {
    async fn load(blobs: &Blobs, path: Vec<u8>, tree: Hash, parent: Option<Hash>) -> Result<Self, Failure> {
        let tree = blobs.tree(tree).await.map_err(|failure| failure.at(&path))?;
        let parent = match parent {
            Some(id) => match blobs.tree(id).await {
                // The parent was imported before the damage.
                Err(Failure::Damaged(_)) => Arc::default(),
                loaded => loaded?,
            },
            None => Arc::default(),
        };
        Ok(OpenDir { path, tree, parent, next: 0 })
    }
}
