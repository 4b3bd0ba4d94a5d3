//! Finds the bundles that are mostly dead, and has their remaining files bundled again. Nodes cannot
//! see waste inside a chunk, so only a backup can free it.
//!
//! A bundle's files are usually close together in the scan. A step is therefore held back until half of
//! its bundle has been seen. If the scan gets a whole window ahead, the other files may have been renamed
//! or moved, so the parent's use of the bundle decides. Waste thus counts one backup later.

use super::parent_files::ParentFiles;
use super::recent::Recent;
use crate::backup::scan::{GROUP_STEPS, Item, Step};
use crate::error::Result;
use crate::format::{Content, Entry, Node, Slice};
use farshore_core::id::ChunkId;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use tokio::sync::mpsc::{Receiver, Sender};

/// Most steps held back. They take about a kilobyte of memory each.
pub(crate) const WINDOW_STEPS: usize = 4_096;

/// The stage between the scan and the reuse of what is unchanged.
pub(crate) struct SparseBundles<'a> {
    parent: &'a ParentFiles<'a>,
    window: VecDeque<Item>,
    /// The steps in the window.
    steps: usize,
    /// What the window uses of each bundle without a verdict.
    counting: BTreeMap<ChunkId, Usage>,
    is_sparse: Recent<bool>,
}

#[derive(Default)]
struct Usage {
    /// Identical files share a slice, which counts once.
    offsets: BTreeSet<u32>,
    bytes: u64,
}

impl<'a> SparseBundles<'a> {
    pub(crate) fn new(parent: &'a ParentFiles<'a>) -> Self {
        SparseBundles {
            parent,
            window: VecDeque::new(),
            steps: 0,
            counting: BTreeMap::new(),
            is_sparse: Recent::new(),
        }
    }

    /// Runs until the scan ends.
    pub(crate) async fn run(mut self, mut groups: Receiver<Vec<Item>>, out: Sender<Vec<Item>>) -> Result<()> {
        let mut ready = Vec::new();
        let mut ready_steps = 0;
        // A closed channel means that a later stage failed. Its error ends this stage too.
        let send = async |group| drop(out.send(group).await);
        loop {
            let group = groups.recv().await;
            let has_ended = group.is_none();
            group.into_iter().flatten().for_each(|item| self.push(item));
            while let Some(is_sparse) = self.judge_first(has_ended).await {
                let item = self.window.pop_front().expect("it has just been judged");
                (self.steps, ready_steps) = (self.steps - item.steps(), ready_steps + item.steps());
                if is_sparse {
                    ready.extend(
                        item.into_steps().into_iter().map(|step| Item::Step(self.without_sparse(step))),
                    );
                } else {
                    ready.push(item);
                }
                if ready_steps >= GROUP_STEPS {
                    send(std::mem::take(&mut ready)).await;
                    ready_steps = 0;
                }
            }
            if has_ended {
                send(ready).await;
                return Ok(());
            }
        }
    }

    /// A file that is read again counts as live. If it has changed, the next backup sees the waste.
    fn push(&mut self, item: Item) {
        for Slice { chunk, bundle } in parent_slices(&item) {
            if self.is_sparse.get(&bundle.id).is_some() {
                continue;
            }
            let usage = self.counting.entry(bundle.id).or_default();
            if usage.offsets.insert(bundle.offset) {
                usage.bytes += u64::from(chunk.len);
            }
            if usage.bytes * 2 >= u64::from(bundle.len) {
                self.decide(bundle.id, false);
            }
        }
        self.steps += item.steps();
        self.window.push_back(item);
    }

    /// Whether the first item uses a sparse bundle. `None` if that depends on steps still to come.
    async fn judge_first(&mut self, has_ended: bool) -> Option<bool> {
        let mut bundles = Vec::from_iter(parent_slices(self.window.front()?).map(|slice| slice.bundle.id));
        bundles.dedup();
        let mut is_sparse = false;
        for bundle in bundles {
            is_sparse |= match self.is_sparse.get(&bundle) {
                Some(verdict) => verdict,
                None if has_ended || self.steps >= WINDOW_STEPS => {
                    self.decide(bundle, !self.parent.is_dense(bundle).await)
                }
                None => return None,
            };
        }
        Some(is_sparse)
    }

    fn without_sparse(&mut self, step: Step) -> Step {
        let slice = parent_entry(&step).and_then(slice_of);
        let is_sparse = slice.is_some_and(|slice| self.is_sparse.get(&slice.bundle.id) == Some(true));
        if is_sparse { without_bundle(step) } else { step }
    }

    fn decide(&mut self, bundle: ChunkId, is_sparse: bool) -> bool {
        self.counting.remove(&bundle);
        self.is_sparse.insert(bundle, is_sparse);
        is_sparse
    }
}

/// The slices that the item's files have in the parent snapshot.
fn parent_slices(item: &Item) -> impl Iterator<Item = Slice> {
    let (one, many) = match item {
        Item::Step(step) => (parent_entry(step), &[][..]),
        Item::Identical(entries, _) => (None, &entries[..]),
        Item::LeaveIdentical(..) => (None, &[][..]),
    };
    one.into_iter().chain(many.iter().map(|(_, entry)| entry)).filter_map(slice_of)
}

fn parent_entry(step: &Step) -> Option<&Entry> {
    let (Step::Same { reread, .. } | Step::Read { reread, .. }) = step else { return None };
    reread.was.as_ref()
}

fn slice_of(entry: &Entry) -> Option<Slice> {
    match entry.node {
        Node::File { content: Content::Slice(slice), .. } => Some(slice),
        _ => None,
    }
}

/// Has the file read, and hides its bundle so that no later stage reuses it.
fn without_bundle(step: Step) -> Step {
    match step {
        Step::Same { path, mut reread, .. } | Step::Read { path, mut reread } => {
            if let Some(was) = &mut reread.was {
                was.node = was.node.unbundled().into_owned();
            }
            Step::Read { path, reread }
        }
        other => other,
    }
}
