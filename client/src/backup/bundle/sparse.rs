//! Finds the bundles that are mostly dead, and has their remaining files bundled again. Nodes cannot
//! see waste inside a chunk, so only a backup can free it.
//!
//! A bundle's files are usually close together in the scan. A step is therefore held back until half of
//! its bundle has been seen. If the scan gets a whole window ahead, the other files may have been renamed
//! or moved, so the parent's use of the bundle decides. Waste thus counts one backup later.

use super::parent_files::ParentFiles;
use super::recent::Recent;
use crate::backup::scan::Step;
use crate::error::Result;
use crate::format::{Content, Node, Slice};
use farshore_core::id::ChunkId;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use tokio::sync::mpsc::{Receiver, Sender};

/// Most steps held back. They take about a kilobyte of memory each.
pub const WINDOW_STEPS: usize = 4_096;

/// The stage between the scan and the confirmation of unchanged files.
pub struct SparseBundles<'a> {
    parent: &'a ParentFiles<'a>,
    window: VecDeque<Step>,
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
    pub fn new(parent: &'a ParentFiles<'a>) -> Self {
        SparseBundles { parent, window: VecDeque::new(), counting: BTreeMap::new(), is_sparse: Recent::new() }
    }

    /// Runs until the scan ends.
    pub async fn run(mut self, mut steps: Receiver<Step>, out: Sender<Step>) -> Result<()> {
        loop {
            let step = steps.recv().await;
            let has_ended = step.is_none();
            step.into_iter().for_each(|step| self.push(step));
            while let Some(step) = self.pop(has_ended).await {
                // A closed channel means that a later stage failed. Its error ends this stage too.
                let _ = out.send(step).await;
            }
            if has_ended {
                return Ok(());
            }
        }
    }

    /// A file that is read again counts as live. If it has changed, the next backup sees the waste.
    fn push(&mut self, step: Step) {
        if let Some(Slice { chunk, bundle }) = parent_slice(&step)
            && self.is_sparse.get(&bundle.id).is_none()
        {
            let usage = self.counting.entry(bundle.id).or_default();
            if usage.offsets.insert(bundle.offset) {
                usage.bytes += u64::from(chunk.len);
            }
            if usage.bytes * 2 >= u64::from(bundle.len) {
                self.decide(bundle.id, false);
            }
        }
        self.window.push_back(step);
    }

    /// Takes the first step, unless the verdict on its bundle depends on steps still to come.
    async fn pop(&mut self, has_ended: bool) -> Option<Step> {
        let Some(Slice { bundle, .. }) = parent_slice(self.window.front()?) else {
            return self.window.pop_front();
        };
        let is_sparse = match self.is_sparse.get(&bundle.id) {
            Some(verdict) => verdict,
            None if has_ended || self.window.len() >= WINDOW_STEPS => {
                self.decide(bundle.id, !self.parent.is_dense(bundle.id).await)
            }
            None => return None,
        };
        self.window.pop_front().map(|step| if is_sparse { without_bundle(step) } else { step })
    }

    fn decide(&mut self, bundle: ChunkId, is_sparse: bool) -> bool {
        self.counting.remove(&bundle);
        self.is_sparse.insert(bundle, is_sparse);
        is_sparse
    }
}

/// The slice that the step's file has in the parent snapshot.
fn parent_slice(step: &Step) -> Option<Slice> {
    let (Step::Same { reread, .. } | Step::Read { reread, .. }) = step else { return None };
    match reread.was.as_ref()?.node {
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
