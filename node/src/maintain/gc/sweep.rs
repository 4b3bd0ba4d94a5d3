//! Deletes this node's condemned shards, after confirming them with a linearizable read. Nothing
//! else deletes shards. A copy whose pack still exists goes only once its replacement is verified.
//!
//! The file is deleted before the catalogue is updated, so a crash in between only repeats the
//! deletion. The opposite order would leak the file.

use crate::catalogue::View;
use crate::config::MARKER_RENEW_EVERY;
use crate::maintain::context::NodeContext;
use crate::maintain::gc::replacement::{Replaced, ReplacementVerifier};
use crate::maintain::gc::stronger::reason_to_keep_garbage;
use crate::store::Removed;
use crate::worker::{Pace, WorkFailed, Worker};
use async_trait::async_trait;
use farshore_core::catalogue::{Command, Condemned, EXPORT_REPO, ShardRecord};
use farshore_core::id::{NodeId, ShardId};
use farshore_core::limits::SWEEP_COPIES_MAX;
use farshore_core::mutant::{Mutant, mutant};
use farshore_core::topology::{NodeRecord, NodeState, Region};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The pause after a pass that kept copies is this multiple of its scan time.
const SCAN_PAUSE_FACTOR: u32 = 20;

/// Reclaimable copies are kept for this many grace periods. Repair starts at once; copies that it
/// has not reclaimed by then are deleted, unless they may be the last.
const KEPT_GRACES: u32 = 2;

/// Copies whose replacements are verified at the same time, and then deleted.
const VERIFIED_PER_STEP: usize = 8;

/// The decision whether garbage may go is renewed after this many maintenance intervals.
const RECHECK_INTERVALS: u32 = 5;

/// The worker that deletes condemned copies.
pub(crate) struct Sweeper {
    ctx: Arc<NodeContext>,
    /// Cursor of the current pass.
    after: Option<ShardId>,
    /// The time that this pass has spent scanning. Waits for other nodes or the store do not count.
    scanned: Duration,
    /// Reclaimable copies kept in this pass.
    kept: usize,
    /// Copies kept in this pass because they have no verified replacement.
    spared: usize,
    /// When this pass last decided whether garbage must stay, and the result.
    keeps_garbage: Option<(Instant, bool)>,
    verifier: ReplacementVerifier,
    /// Since when every pass has kept a reclaimable copy.
    keeping: Option<Instant>,
    /// When the ownership marker was last renewed.
    marker_renewed: Option<Instant>,
    renew_every: Duration,
}

impl Sweeper {
    pub(crate) fn new(ctx: Arc<NodeContext>) -> Self {
        // A bucket's marker is renewed before the first change, so a run that only reads costs no write.
        // A recovery may have failed to write it, which leaves the old machine free to delete.
        let marker_renewed = (ctx.store.is_in_bucket() && !ctx.is_recently_recovered()).then(Instant::now);
        Sweeper {
            renew_every: ctx.timing.store_poll.unwrap_or(MARKER_RENEW_EVERY),
            ctx,
            after: None,
            scanned: Duration::ZERO,
            kept: 0,
            spared: 0,
            keeps_garbage: None,
            verifier: ReplacementVerifier::default(),
            keeping: None,
            marker_renewed,
        }
    }

    /// Whether to keep reclaimable copies: this node may hold shards, and repair's time is not up.
    fn keeps_reclaimable(&self, view: &View) -> Result<bool, WorkFailed> {
        let ctx = &self.ctx;
        let late = self.keeping.is_some_and(|since| since.elapsed() >= ctx.timing.grace * KEPT_GRACES);
        // A node that has just returned is still marked lost for a moment.
        let may_hold = |own: NodeRecord| !own.is_witness() && own.state != NodeState::Draining;
        Ok(!late && view.node(ctx.own.id)?.is_some_and(may_hold))
    }

    async fn keeps_garbage(&mut self) -> Result<bool, WorkFailed> {
        let valid = self.ctx.timing.maintain_every * RECHECK_INTERVALS;
        if let Some((_, keeps)) = self.keeps_garbage.filter(|(at, _)| at.elapsed() < valid) {
            return Ok(keeps);
        }
        let reason = reason_to_keep_garbage(&self.ctx).await?;
        reason.inspect(|reason| tracing::debug!(reason, "garbage is kept"));
        Ok(self.keeps_garbage.insert((Instant::now(), reason.is_some())).1)
    }

    /// Ends the pass and returns the pause before the next.
    fn end_pass(&mut self) -> Pace {
        self.after = None;
        let kept = std::mem::take(&mut self.kept);
        let spared = std::mem::take(&mut self.spared);
        self.keeping = (kept > 0).then(|| self.keeping.unwrap_or_else(Instant::now));
        let intervals = match self.keeps_garbage.take() {
            Some((_, true)) => RECHECK_INTERVALS,
            _ if kept + spared == 0 => return Pace::Idle,
            _ => 1,
        };
        Pace::Throttled((self.scanned * SCAN_PAUSE_FACTOR).max(self.ctx.timing.maintain_every * intervals))
    }
}

/// The worker's name.
pub(crate) const NAME: &str = "sweep";

#[async_trait]
impl Worker for Sweeper {
    fn name(&self) -> &'static str {
        NAME
    }

    async fn work(&mut self) -> Result<Pace, WorkFailed> {
        let ctx = self.ctx.clone();
        if !ctx.store.is_attached() {
            return Ok(Pace::Idle);
        }
        // If a clone of this machine uses the same store, each would treat the other's shards as
        // garbage.
        let is_due = self.marker_renewed.is_none_or(|at| at.elapsed() >= self.renew_every);
        if is_due && ctx.store.standing().permits_writes() {
            ctx.store.renew_ownership().await?;
            self.marker_renewed = Some(Instant::now());
        }
        if ctx.store.standing().permits_writes() {
            ctx.store.probe_refusals().await?;
        }
        // A recovered catalogue may condemn the only copy of a shard that moved after the export. A listing
        // may show that live data is gone.
        if ctx.is_deletion_paused() || ctx.store.awaits_listing()? {
            return Ok(Pace::Idle);
        }
        if self.after.is_none() {
            self.scanned = Duration::ZERO;
        }
        let began = Instant::now();
        // Read the local replica first. Ask the leader to confirm only if there is something to
        // delete.
        let view = ctx.view()?;
        let mut page = view.condemned(ctx.own.id, self.after, SWEEP_COPIES_MAX)?;
        let mut seen = Vec::with_capacity(page.rows.len());
        let classifier = Classifier::of(&view, self.keeps_reclaimable(&view)?)?;
        let mut replaced = Vec::new();
        // Verifying a replacement downloads it, which is in vain while the copy cannot be deleted.
        let may_verify = ctx.store.may_try_deleting();
        let has_no_garbage = self.after.is_none() && page.rows.is_empty();
        for copy in std::mem::take(&mut page.rows) {
            match classifier.classify(&ctx, &view, &copy)? {
                Verdict::Garbage => seen.push(copy),
                Verdict::Replaced(copy) if may_verify && !self.verifier.delays(&copy) => replaced.push(*copy),
                Verdict::Reclaimable => self.kept += 1,
                Verdict::Replaced(_) | Verdict::Needed => self.spared += 1,
            }
            if replaced.len() == VERIFIED_PER_STEP {
                page.next = Some(copy.shard);
                break;
            }
        }
        drop(view);
        self.after = page.next;
        self.scanned += began.elapsed();
        if has_no_garbage {
            ctx.store.probe_delete().await?;
        }
        let unconfirmed = mutant(Mutant::SweepUnconfirmed) || mutant(Mutant::SweepFirstLook);
        if !seen.is_empty() && !unconfirmed && self.keeps_garbage().await? {
            seen.clear();
        }
        let answers = |node| classifier.reachable.contains_key(&node);
        let verified = self.verifier.verify(&ctx, &replaced, &answers).await;
        seen.extend(verified.keys().map(|shard| Condemned { node: ctx.own.id, shard: *shard }));
        if seen.is_empty() {
            return Ok(if self.after.is_some() { Pace::Busy } else { self.end_pass() });
        }
        // Hold the shards first, then confirm. A shard stored again from now on survives. One
        // stored earlier and still condemned was not recorded, since that would have raised its
        // stripe's generation.
        let mut held = ctx.store.hold(seen.iter().map(|copy| copy.shard)).await;
        let view = if unconfirmed { ctx.view()? } else { ctx.confirmed_view().await? };
        // What was garbage in a stale view may be the last copy by now.
        let classifier = Classifier::of(&view, self.keeps_reclaimable(&view)?)?;
        let mut copies: Vec<Condemned> = Vec::with_capacity(seen.len());
        for copy in seen {
            // Guards against a wrong query, which would delete live data.
            assert_eq!(copy.node, ctx.own.id, "a node sweeps only its own copies");
            let is_garbage = match classifier.classify(&ctx, &view, &copy)? {
                Verdict::Garbage => true,
                Verdict::Replaced(now) => verified.get(&copy.shard) == Some(&now.pack.stripe.generation),
                Verdict::Reclaimable | Verdict::Needed => false,
            };
            if (is_garbage && view.is_condemned(copy)?) || mutant(Mutant::SweepFirstLook) {
                copies.push(copy);
            }
        }
        drop(view);
        let confirmed: BTreeSet<ShardId> = copies.iter().map(|copy| copy.shard).collect();
        held.retain(|shard| confirmed.contains(&shard));
        let Removed { shards, failed } = ctx.store.remove(held).await;
        let removed: BTreeSet<ShardId> = shards.into_iter().collect();
        copies.retain(|copy| removed.contains(&copy.shard));
        let swept = copies.len();
        if swept > 0 {
            ctx.propose(Command::Swept { copies }).await?;
            tracing::debug!(swept, "condemned copies deleted");
        }
        failed?;
        Ok(if self.after.is_some() { Pace::Busy } else { self.end_pass() })
    }

    fn may_sleep(&self) -> bool {
        true
    }

    async fn wait(&mut self) {
        tokio::time::sleep(self.ctx.timing.maintain_every).await;
    }
}

/// Decides whether repair may still need a condemned copy.
struct Classifier {
    /// The reachable nodes and their regions.
    reachable: BTreeMap<NodeId, Region>,
    /// Whether reclaimable copies are kept.
    keeps_reclaimable: bool,
}

/// What to do with a condemned copy.
enum Verdict {
    /// The copy belongs to no pack.
    Garbage,
    /// The copy can go once its replacement is verified.
    Replaced(Box<Replaced>),
    /// The stripe is degraded, or will be if the unreachable nodes are lost. A lost node that
    /// returns still has the shards that were rebuilt elsewhere, and repair can reuse them without
    /// a transfer.
    Reclaimable,
    /// The copy has no reachable replacement, or too few other holders are reachable. It stays for
    /// as long as that lasts.
    Needed,
}

impl Classifier {
    fn of(view: &View, keeps_reclaimable: bool) -> Result<Self, WorkFailed> {
        let nodes = view.nodes()?.into_iter().filter(|node| node.state.answers());
        Ok(Classifier { reachable: nodes.map(|node| (node.id, node.region)).collect(), keeps_reclaimable })
    }

    fn classify(&self, ctx: &NodeContext, view: &View, copy: &Condemned) -> Result<Verdict, WorkFailed> {
        let Some(pack) = view.pack_of_stripe(copy.shard.stripe)? else {
            return Ok(if is_last_export(ctx, view, copy.shard)? {
                Verdict::Needed
            } else {
                Verdict::Garbage
            });
        };
        let Some(record) = pack.stripe.shards.get(usize::from(copy.shard.index)) else {
            return Ok(Verdict::Garbage);
        };
        if record.node.is_none() && mutant(Mutant::DeleteSuspect) {
            return Ok(Verdict::Garbage);
        }
        // A good copy goes only if the pack would survive the loss of its replacement.
        let is_good = ctx.store.entry(copy.shard)?.is_some_and(|entry| !entry.bad);
        let others = if is_good { pack.stripe.scheme.k() } else { 0 };
        let answers = |shard: &ShardRecord| shard.node.is_some_and(|node| self.reachable.contains_key(&node));
        if !answers(record) || pack.stripe.shards.iter().filter(|shard| answers(shard)).count() <= others {
            return Ok(Verdict::Needed);
        }
        if self.keeps_reclaimable && !pack.stripe.at_target(|node| self.reachable.get(&node)) {
            return Ok(Verdict::Reclaimable);
        }
        Ok(Verdict::Replaced(Box::new(Replaced { shard: copy.shard, pack, others })))
    }
}

/// A store that refuses writes or reads gets no verified export. Without its old ones, it could restore nothing by
/// itself.
fn is_last_export(ctx: &NodeContext, view: &View, shard: ShardId) -> Result<bool, WorkFailed> {
    let refused = ctx.store.refused();
    Ok((refused.writes.is_some() || refused.reads.is_some())
        && ctx.store.entry(shard)?.is_some_and(|entry| entry.repo == EXPORT_REPO)
        && view.node(ctx.own.id)?.is_some_and(|own| own.state != NodeState::Draining))
}
