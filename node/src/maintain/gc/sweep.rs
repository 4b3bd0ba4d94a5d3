//! The only place that deletes a shard, and only this node's own: what a *confirmed* catalogue index condemns, and
//! nothing else. The file goes first and the catalogue is told after, so that a crash in between only repeats a
//! removal; the other way round a forgotten file would stay for ever.

use crate::catalogue::View;
use crate::maintain::Shared;
use crate::store::Removed;
use crate::worker::{Pace, WorkFailed, Worker};
use async_trait::async_trait;
use farshore_core::catalogue::{Command, Condemned};
use farshore_core::id::{NodeId, ShardId};
use farshore_core::limits::SWEEP_COPIES_MAX;
use farshore_core::mutant::{Mutant, mutant};
use farshore_core::topology::{NodeRecord, NodeState, Region};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Going through what is kept back takes at most about a twentieth of a core.
const LOOK_PAUSE_FACTOR: u32 = 20;

/// Copies are kept back for so many times the grace of a silent node: repair begins at once, and what it has not come to by
/// then is deleted, unless it may be the last of its kind.
const KEPT_GRACES: u32 = 2;

/// A copy of this machine that is older than twice this does not start in its bucket.
const PLACE_EVERY: Duration = Duration::from_secs(60);

/// Deletes condemned copies.
pub struct Sweep {
    shared: Arc<Shared>,
    /// Where the pass over what is condemned has come to, and when it began.
    after: Option<ShardId>,
    began: Instant,
    /// Copies that this pass has kept back.
    kept: usize,
    /// Copies that stay since they may be the last.
    spared: usize,
    /// Since when some copy was kept back in every pass.
    keeping: Option<Instant>,
    /// When the bucket was last told that this node works there.
    place_kept: Option<Instant>,
}

impl Sweep {
    /// Begins with the first.
    pub fn new(shared: Arc<Shared>) -> Self {
        let began = Instant::now();
        Sweep { shared, after: None, began, kept: 0, spared: 0, keeping: None, place_kept: None }
    }

    /// Whether this node keeps copies back at all: it could hold their shards, and repair has had no time for them yet.
    fn keeps_back(&self, view: &View) -> Result<bool, WorkFailed> {
        let shared = &self.shared;
        let late = self.keeping.is_some_and(|since| since.elapsed() >= shared.timing.grace * KEPT_GRACES);
        // One that is back is still called lost for a moment.
        let may_hold = |own: NodeRecord| !own.is_witness() && own.state != NodeState::Draining;
        Ok(!late && view.node(shared.own.id)?.is_some_and(may_hold))
    }

    /// The pass is over.
    fn rest(&mut self) -> Pace {
        self.after = None;
        let (kept, spared) = (std::mem::take(&mut self.kept), std::mem::take(&mut self.spared));
        self.keeping = (kept > 0).then(|| self.keeping.unwrap_or(self.began));
        if kept + spared == 0 {
            return Pace::Idle;
        }
        Pace::Throttled((self.began.elapsed() * LOOK_PAUSE_FACTOR).max(self.shared.timing.maintain_every))
    }
}

#[async_trait]
impl Worker for Sweep {
    fn name(&self) -> &'static str {
        "sweep"
    }

    async fn work(&mut self) -> Result<Pace, WorkFailed> {
        let shared = self.shared.clone();
        // If a copy of this machine has gone on there, either takes for garbage what the other has stored.
        if self.place_kept.is_none_or(|at| at.elapsed() >= PLACE_EVERY) {
            shared.store.keep_place().await?;
            self.place_kept = Some(Instant::now());
        }
        // What the recovered catalogue condemns may be all there is of a shard that was moved after it was exported.
        if shared.rests_after_recovery() {
            return Ok(Pace::Idle);
        }
        if self.after.is_none() {
            self.began = Instant::now();
        }
        // A glance at the own replica is free; only if it shows something the leader is asked to confirm.
        let view = shared.view()?;
        let mut page = view.condemned(shared.own.id, self.after, SWEEP_COPIES_MAX)?;
        let mut seen = Vec::with_capacity(page.rows.len());
        let wanted = Wanted::of(&view, self.keeps_back(&view)?)?;
        for copy in std::mem::take(&mut page.rows) {
            match wanted.look(&view, &copy)? {
                Verdict::Garbage => seen.push(copy),
                Verdict::Reclaimable => self.kept += 1,
                Verdict::MaybeLast => self.spared += 1,
            }
        }
        drop(view);
        self.after = page.next;
        if seen.is_empty() {
            return Ok(if self.after.is_some() { Pace::Busy } else { self.rest() });
        }
        // Held first and confirmed then: what is put again from here on stays, and what was put before and is
        // condemned now was not recorded, since that would have raised the generation of its stripe.
        let mut held = shared.store.hold(seen.iter().map(|copy| copy.shard)).await;
        let unconfirmed = mutant(Mutant::SweepUnconfirmed) || mutant(Mutant::SweepFirstLook);
        let view = if unconfirmed { shared.view()? } else { shared.confirmed_view().await? };
        // What an old replica took for garbage may be all that is left by now.
        let wanted = Wanted::of(&view, self.keeps_back(&view)?)?;
        let mut copies: Vec<Condemned> = Vec::with_capacity(seen.len());
        for copy in seen {
            // An own mistake here would delete another's data on the word of a wrong query.
            assert_eq!(copy.node, shared.own.id, "a node sweeps only its own copies");
            let is_garbage = view.is_condemned(copy)? && wanted.look(&view, &copy)? == Verdict::Garbage;
            if is_garbage || mutant(Mutant::SweepFirstLook) {
                copies.push(copy);
            }
        }
        drop(view);
        let confirmed: BTreeSet<ShardId> = copies.iter().map(|copy| copy.shard).collect();
        held.retain(|shard| confirmed.contains(&shard));
        let Removed { shards, failed } = shared.store.remove(held).await;
        let removed: BTreeSet<ShardId> = shards.into_iter().collect();
        copies.retain(|copy| removed.contains(&copy.shard));
        let swept = copies.len();
        if swept > 0 {
            shared.propose(Command::Swept { copies }).await?;
            tracing::debug!(swept, "condemned copies deleted");
        }
        failed?;
        Ok(if self.after.is_some() { Pace::Busy } else { self.rest() })
    }

    async fn wait(&mut self) {
        tokio::time::sleep(self.shared.timing.maintain_every).await;
    }
}

/// Whom a copy may still be wanted by.
struct Wanted {
    /// Nodes that answer, and where they are.
    answering: BTreeMap<NodeId, Region>,
    /// Repair has had no time yet for what this node could give back.
    keeps_back: bool,
}

/// What a condemned copy is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Verdict {
    /// Nobody wants it.
    Garbage,
    /// Its stripe is not as it should be, or will not be if who is silent now has gone. A node that was given up and comes back
    /// has all that was made anew meanwhile, and would be sent what it has just deleted.
    Reclaimable,
    /// Too few of the holders answer: any copy may be the one that is missing, and stays for as long as that is so.
    MaybeLast,
}

impl Wanted {
    fn of(view: &View, keeps_back: bool) -> Result<Self, WorkFailed> {
        let nodes = view.nodes()?.into_iter().filter(|node| node.state.answers());
        Ok(Wanted { answering: nodes.map(|node| (node.id, node.region)).collect(), keeps_back })
    }

    fn look(&self, view: &View, copy: &Condemned) -> Result<Verdict, WorkFailed> {
        let Some(pack) = view.pack_of_stripe(copy.shard.stripe)? else { return Ok(Verdict::Garbage) };
        if pack.stripe.is_lost(|node| self.answering.contains_key(&node)) {
            return Ok(Verdict::MaybeLast);
        }
        // One that was found bad is held by nobody now.
        let record = pack.stripe.shards.get(usize::from(copy.shard.index));
        let is_held = record.is_some_and(|record| record.node.is_some());
        let is_whole = pack.stripe.at_target(|node| self.answering.get(&node));
        let is_wanted = self.keeps_back && is_held && !is_whole;
        Ok(if is_wanted { Verdict::Reclaimable } else { Verdict::Garbage })
    }
}
