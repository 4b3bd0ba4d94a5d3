//! Reuses unchanged directories whole, so that their entries skip the later stages.
//!
//! A directory is reused only if its tree nodes and the chunks of all files below it still exist. They
//! are looked up early, but join the live set only once they are used. Anything else goes on as
//! ordinary steps, so lost data is read and stored again.

use super::Context;
use super::bundle::ParentFiles;
use super::lookups::Batching;
use super::report::Report;
use super::scan::{GROUP_STEPS, Item, Proof, Step};
use super::tracker::{ChunkTracker, find};
use crate::error::Result;
use crate::files::Meta;
use crate::format::content::stored_ids;
use crate::format::{Content, Entry, Node};
use crate::progress::{Change, Event};
use farshore_core::id::{ChunkId, Ordinal, SessionId};
use farshore_core::limits::LOOKUP_CHUNKS_MAX;
use farshore_core::mutant::{Mutant, mutant};
use futures_util::FutureExt;
use std::collections::BTreeMap;
use tokio::sync::mpsc::{self, Receiver, Sender};

/// The entries in flight take about half a kilobyte of memory each.
const BATCHING: Batching = Batching { items_max: LOOKUP_CHUNKS_MAX / GROUP_STEPS, in_flight: 8 };
/// Most entries held back. A directory with more is encoded again.
const HELD_MAX: usize = 16_384;

/// The stage between the scan and the confirmation of the other unchanged files.
pub(super) struct Reuse<'a> {
    pub ctx: &'a Context,
    /// The session that protects chunks found present from garbage collection.
    pub session: SessionId,
    pub tracker: &'a ChunkTracker,
    pub report: &'a Report,
    pub parent: &'a ParentFiles<'a>,
    pub out: Sender<Step>,
}

/// An open directory in which nothing has changed so far.
struct HeldDir {
    name: Vec<u8>,
    meta: Meta,
    was: Option<Box<(Meta, ChunkId)>>,
    parts: Vec<Held>,
    entries: usize,
}

/// Entries whose chunks exist.
enum Held {
    Files(Vec<(Vec<u8>, Entry)>, Vec<(ChunkId, Ordinal)>),
    /// A reused directory, and the steps that it stands for.
    Dir(Box<Entry>, usize),
}

impl Reuse<'_> {
    /// Runs until the scan ends.
    pub(crate) async fn run(self, groups: Receiver<Vec<Item>>) -> Result<()> {
        let (proven_in, proven) = mpsc::channel(1);
        let prove = async {
            let proven_in = proven_in;
            let needs_no_lookup =
                |batch: &[Vec<Item>]| batch.iter().flatten().all(|item| matches!(item, Item::Step(_)));
            BATCHING.run(groups, needs_no_lookup, |batch| self.prove(batch), &proven_in).await
        };
        tokio::try_join!(prove, self.reuse(proven).map(Ok)).map(drop)
    }

    /// Fills in the proofs.
    async fn prove(&self, mut batch: Vec<Vec<Item>>) -> Result<Vec<Vec<Item>>> {
        let needed = Vec::from_iter(batch.iter().flatten().map(|item| self.needed(item)));
        let mut ids = needed.concat();
        ids.sort_unstable();
        ids.dedup();
        let mut found = BTreeMap::new();
        for page in ids.chunks(LOOKUP_CHUNKS_MAX) {
            let ordinals =
                find(&*self.ctx.catalogue, self.session, self.ctx.repo.id, self.tracker, page).await?;
            found.extend(page.iter().zip(ordinals));
        }
        for (item, needed) in batch.iter_mut().flatten().zip(needed) {
            if let Item::Identical(_, proof) | Item::LeaveIdentical(_, proof) = item {
                *proof = needed.into_iter().map(|id| Some((id, found[&id]?))).collect();
            }
        }
        Ok(batch)
    }

    /// The chunks of an item that are not in the live set yet.
    fn needed(&self, item: &Item) -> Vec<ChunkId> {
        let mut ids = Vec::new();
        match item {
            _ if mutant(Mutant::KeepUnproven) => {}
            Item::Step(_) => {}
            Item::LeaveIdentical(nodes, _) => ids.clone_from(nodes),
            Item::Identical(entries, _) => {
                for (_, entry) in entries {
                    match &entry.node {
                        Node::File { content: Content::Inline(chunks), .. } => ids.extend(stored_ids(chunks)),
                        Node::File { content: Content::Slice(slice), .. } => ids.push(slice.bundle.id),
                        Node::File { content: Content::List { .. }, .. } => {
                            unreachable!("such a file is a step")
                        }
                        _ => {}
                    }
                }
            }
        }
        ids.dedup();
        ids.retain(|id| !self.tracker.is_covered(id));
        ids
    }

    async fn reuse(&self, mut groups: Receiver<Vec<Item>>) {
        // The innermost open directories. Those above them have changed, and were sent on.
        let mut open: Vec<HeldDir> = Vec::new();
        while let Some(group) = groups.recv().await {
            for item in group {
                match item {
                    Item::Step(Step::Enter { name, meta, was }) => {
                        open.push(HeldDir { name, meta, was, parts: Vec::new(), entries: 0 });
                    }
                    Item::Identical(entries, Some(proof)) => {
                        self.hold(&mut open, Held::Files(entries, proof)).await
                    }
                    Item::LeaveIdentical(_, proof) => self.leave(&mut open, proof).await,
                    changed => {
                        self.release(&mut open).await;
                        for step in changed.into_steps() {
                            self.send(step).await;
                        }
                    }
                }
            }
        }
    }

    async fn hold(&self, open: &mut Vec<HeldDir>, part: Held) {
        let Some(dir) = open.last_mut() else { return self.send_held(part).await };
        dir.entries += if let Held::Files(entries, _) = &part { entries.len() } else { 1 };
        dir.parts.push(part);
        if open.iter().map(|dir| dir.entries).sum::<usize>() > HELD_MAX {
            self.release(open).await;
        }
    }

    async fn leave(&self, open: &mut Vec<HeldDir>, proof: Proof) {
        // A put-only key's tree cache needs every node again.
        if let Some(proof) = proof
            && !open.is_empty()
            && self.ctx.own_list.is_none()
        {
            self.record(proof);
            // The root has no entry, so it is encoded again.
            if let Some(dir) = open.pop_if(|dir| dir.was.is_some()) {
                return self.hold(open, self.collapse(dir)).await;
            }
        }
        self.release(open).await;
        self.send(Step::Leave).await;
    }

    /// Accounts for a directory's entries as the later stages would, and returns its own entry.
    fn collapse(&self, dir: HeldDir) -> Held {
        let (was_meta, root) = *dir.was.expect("only a directory of the parent is reused");
        let mut steps = 2;
        for part in dir.parts {
            match part {
                Held::Dir(_, below) => steps += below,
                Held::Files(entries, proof) => {
                    steps += entries.len();
                    self.record(proof);
                    self.parent.note_reused(entries.iter().map(|(_, entry)| entry));
                    entries.iter().for_each(|(path, entry)| self.count(path, entry));
                }
            }
        }
        self.report.count(|stats| {
            *if was_meta == dir.meta { &mut stats.dirs_unmodified } else { &mut stats.dirs_changed } += 1;
        });
        let entry = Entry { name: dir.name, node: Node::Dir { root }, meta: dir.meta, inconsistent: false };
        Held::Dir(Box::new(entry), steps)
    }

    fn count(&self, path: &[u8], entry: &Entry) {
        if let Node::File { size, .. } = entry.node {
            self.report.event(Event::Bytes { bytes: size });
            self.report.file_done(path, size, Change::Unmodified);
        }
    }

    /// Sends the held directories on, since they will be encoded again.
    async fn release(&self, open: &mut Vec<HeldDir>) {
        for HeldDir { name, meta, was, parts, .. } in std::mem::take(open) {
            self.send(Step::Enter { name, meta, was }).await;
            for part in parts {
                self.send_held(part).await;
            }
        }
    }

    async fn send_held(&self, part: Held) {
        match part {
            Held::Dir(entry, steps) => {
                self.parent.note_reused_dir(steps);
                self.send(Step::Other(*entry)).await;
            }
            Held::Files(entries, proof) => {
                self.record(proof);
                for (path, entry) in entries {
                    let is_file = matches!(entry.node, Node::File { .. });
                    self.send(if is_file { Step::Kept { path, entry } } else { Step::Other(entry) }).await;
                }
            }
        }
    }

    fn record(&self, proof: Vec<(ChunkId, Ordinal)>) {
        proof.into_iter().for_each(|(id, ordinal)| self.tracker.present(id, ordinal));
    }

    async fn send(&self, step: Step) {
        // A closed channel means that a later stage failed. Its error ends this stage too.
        let _ = self.out.send(step).await;
    }
}
