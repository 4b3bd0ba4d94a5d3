//! Finds orphans: local shards that no committed stripe places on this node, such as abandoned
//! uploads and rebuilds that lost a race.
//!
//! Orphans are not deleted directly, because a client may hold a receipt for them. The node asks
//! the catalogue to condemn them. The catalogue does so once no open session can commit them, and
//! then refuses commands that reference them. The sweep deletes them like any condemned shard.
//!
//! An orphan that the catalogue cannot explain may belong to a backup that it has forgotten. It is
//! kept for [`UNEXPLAINED_KEEP_MS`], and counted for the status.

use crate::catalogue::View;
use crate::catalogue::history::Claim;
use crate::maintain::context::NodeContext;
use crate::maintain::export::recorded_within;
use crate::maintain::gc::compact::STORE_TIMEOUT_PASSES;
use crate::maintain::gc::hold::is_held;
use crate::store::orphans::{Origin, OrphanNote};
use crate::store::{Entry, ShardStore, Stats, Unexplained};
use crate::worker::{Pace, WorkFailed, Worker};
use async_trait::async_trait;
use farshore_core::catalogue::{Command, Condemned, EXPORT_REPO, Orphan};
use farshore_core::id::{NodeId, ShardId, StripeId};
use farshore_core::limits::{ORPHANS_MAX, UNEXPLAINED_KEEP_MS};
use farshore_core::mutant::{Mutant, mutant};
use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Shards scanned per step.
const SHARDS_PER_STEP: usize = 256;
/// Each round of a catch-up asks for a pass. A larger store skips those that can find nothing new.
const REPEATED_SHARDS_MAX: u64 = 1_000;
/// Maximum orphans remembered between passes. Later passes find the rest.
const NOTICED_MAX: usize = 4_096;
/// A shard from compaction is abandoned after this many passes. Unless its claim is renewed, its
/// pack is committed within [`STORE_TIMEOUT_PASSES`] or never.
const ABANDONED_PASSES: u32 = STORE_TIMEOUT_PASSES + 1;
/// The pause after a pass is this multiple of its work, so scans take about a tenth of a core.
const SCAN_PAUSE_FACTOR: u32 = 10;
/// Added to a writer's timeout when it is measured in catalogue time, which takes small jumps.
const CLOCK_SLACK_MS: u64 = 6 * 3_600_000;

/// Tells where the local shards come from, by one view.
pub(crate) struct Classifier<'a> {
    store: &'a ShardStore,
    view: &'a View,
    own: NodeId,
    exported: OnceCell<BTreeSet<StripeId>>,
}

impl<'a> Classifier<'a> {
    pub(crate) fn new(store: &'a ShardStore, view: &'a View, own: NodeId) -> Self {
        Classifier { store, view, own, exported: OnceCell::new() }
    }

    /// `None` if the shard is no orphan.
    pub(crate) fn origin(&self, shard: ShardId, entry: &Entry) -> Result<Option<Origin>, WorkFailed> {
        let view = self.view;
        if is_accounted_for(self.own, view, shard)? || self.is_exported(shard.stripe)? {
            return Ok(None);
        }
        let has_ended = match entry.session {
            Some(session) if view.session(session)?.is_some() => return Ok(None),
            Some(session) => view.has_ended(session)?,
            None => false,
        };
        if has_ended
            || view.has_claimed(Claim::Stripe(shard.stripe))?
            || view.pack_of_stripe(shard.stripe)?.is_some()
        {
            return Ok(Some(Origin::Ours));
        }
        // The catalogue forgets old sessions, claims and packs.
        Ok(Some(self.store.orphans.get(shard)?.map_or(Origin::Unknown, |note| note.origin)))
    }

    pub(crate) fn is_exported(&self, stripe: StripeId) -> Result<bool, WorkFailed> {
        if let Some(exported) = self.exported.get() {
            return Ok(exported.contains(&stripe));
        }
        let exported = self.view.exported_stripes()?;
        Ok(self.exported.get_or_init(|| exported).contains(&stripe))
    }
}

/// Whether a shard is stored here, but is neither recorded on this node nor condemned.
pub(crate) fn is_local_orphan(ctx: &NodeContext, view: &View, shard: ShardId) -> Result<bool, WorkFailed> {
    Ok(ctx.store.entry(shard)?.is_some() && !is_accounted_for(ctx.own.id, view, shard)?)
}

/// Whether the catalogue records the shard on this node, or has condemned this copy.
fn is_accounted_for(own: NodeId, view: &View, shard: ShardId) -> Result<bool, WorkFailed> {
    if let Some(pack) = view.pack_of_stripe(shard.stripe)? {
        let record = pack.stripe.shards.get(usize::from(shard.index));
        if record.is_some_and(|record| record.node == Some(own)) {
            return Ok(true);
        }
    }
    Ok(view.is_condemned(Condemned { node: own, shard })?)
}

/// The time from which a new orphan ages. Neither a slow clock nor an old replica may backdate it.
pub(crate) fn first_seen_ms(ctx: &NodeContext, view: &View) -> u64 {
    ctx.host.clock.now_ms().max(view.time_ms())
}

/// When this process first saw an orphan.
#[derive(Clone, Copy)]
struct Sighting {
    at: Instant,
    applied: u64,
}

/// The orphans of one page whose time is up.
#[derive(Default)]
struct Due {
    ours: Vec<Orphan>,
    unexplained: Vec<Orphan>,
    /// Those without a session, each with the renewals of its claim that were counted.
    renewable: Vec<(Orphan, u32)>,
}

/// The worker that scans this node's shards for orphans, one page per step.
pub(crate) struct OrphanScanner {
    ctx: Arc<NodeContext>,
    after: Option<ShardId>,
    /// The time that this pass has spent scanning. Waits for the leader or the disk do not count.
    worked: Duration,
    /// The explained orphans of this pass.
    noticed: BTreeMap<ShardId, Sighting>,
    /// Those of the previous pass.
    before: BTreeMap<ShardId, Sighting>,
    /// The unexplained orphans of this pass.
    unexplained: Unexplained,
    /// Whether this pass has changed a note.
    is_dirty: bool,
    /// The applied index and the store's totals when the last pass began, and that time. `None` if it has found a
    /// new orphan, which takes a second pass.
    settled: Option<((u64, Stats), Instant)>,
}

impl OrphanScanner {
    pub(crate) fn new(ctx: Arc<NodeContext>) -> Self {
        let (after, noticed, before, unexplained, is_dirty) = Default::default();
        OrphanScanner {
            ctx,
            after,
            worked: Duration::ZERO,
            noticed,
            before,
            unexplained,
            is_dirty,
            settled: None,
        }
    }

    /// Updates the notes of a page, which is empty at the end of a pass.
    fn scan(&mut self, view: &View, page: &[(ShardId, Entry)]) -> Result<Due, WorkFailed> {
        let ctx = self.ctx.clone();
        let classifier = Classifier::new(&ctx.store, view, ctx.own.id);
        let now_ms = view.witnessed_ms()?;
        let mut notes = Vec::new();
        let mut due = Due::default();
        for (shard, entry) in page.iter().filter(|(_, entry)| !(entry.bad && mutant(Mutant::CorruptStays))) {
            let Some(origin) = classifier.origin(*shard, entry)? else { continue };
            let noted = ctx.store.orphans.get(*shard)?;
            let since_ms = noted.map_or_else(|| first_seen_ms(&ctx, view), |note| note.since_ms);
            notes.push((*shard, OrphanNote { since_ms, origin }));
            if origin == Origin::Ours {
                // Storing a shard again restarts its writer's timeout.
                let age_ms = now_ms.saturating_sub(since_ms.max(entry.last_verified_ms));
                if entry.session.is_none() {
                    let renewals = view.renewals(shard.stripe)?;
                    due.renewable
                        .extend(self.abandoned(view, *shard, entry, age_ms, renewals).zip(Some(renewals)));
                } else {
                    due.ours.extend(self.abandoned(view, *shard, entry, age_ms, 0));
                }
                continue;
            }
            self.unexplained.shards += 1;
            self.unexplained.bytes += entry.file_len;
            if origin == Origin::Unknown && entry.repo == EXPORT_REPO {
                ctx.store.history.report_unknown(*shard);
            } else if now_ms.saturating_sub(since_ms) >= UNEXPLAINED_KEEP_MS {
                due.unexplained.push(Orphan { shard: *shard, session: entry.session, seen: view.applied() });
            }
        }
        let range = (self.after, page.last().map(|(last, _)| *last));
        self.is_dirty |= ctx.store.orphans.replace(range, &notes)?;
        Ok(due)
    }

    /// Returns an explained orphan once its writer must have given up. That takes at least two
    /// passes, which gives a rebuild the time to be recorded. `age_ms` counts across restarts.
    fn abandoned(
        &mut self,
        view: &View,
        shard: ShardId,
        entry: &Entry,
        age_ms: u64,
        renewals: u32,
    ) -> Option<Orphan> {
        // Without a session, only the writer's timeout bounds when the shard may still be recorded.
        let timeout = match (entry.session, entry.repo) {
            (Some(_), _) => Duration::ZERO,
            (None, EXPORT_REPO) => recorded_within(view) * 2 * (1 + renewals),
            (None, _) => self.ctx.timing.collect_every * (ABANDONED_PASSES + renewals * STORE_TIMEOUT_PASSES),
        };
        let known = self.before.get(&shard).copied();
        let sighting = known.unwrap_or(Sighting { at: Instant::now(), applied: view.applied() });
        if self.noticed.len() < NOTICED_MAX {
            self.noticed.insert(shard, sighting);
        }
        let is_old = Duration::from_millis(age_ms.saturating_sub(CLOCK_SLACK_MS)) > timeout;
        let is_abandoned = is_old || known.is_some_and(|known| known.at.elapsed() >= timeout);
        is_abandoned.then_some(Orphan { shard, session: entry.session, seen: sighting.applied })
    }

    async fn condemn(&self, Due { ours: mut copies, unexplained, renewable }: Due) -> Result<(), WorkFailed> {
        if !renewable.is_empty() {
            let view = self.ctx.confirmed_view().await?;
            for (orphan, renewals) in renewable {
                copies.extend((view.renewals(orphan.shard.stripe)? == renewals).then_some(orphan));
            }
        }
        if !unexplained.is_empty() && !is_held(&self.ctx).await? {
            copies.extend(unexplained);
        }
        for copies in copies.chunks(ORPHANS_MAX) {
            let node = self.ctx.own.id;
            let copies = copies.to_vec();
            self.ctx.propose(Command::CondemnOrphans { node, copies }).await?;
        }
        Ok(())
    }

    async fn end_pass(&mut self) -> Result<Pace, WorkFailed> {
        if !self.noticed.keys().eq(self.before.keys()) {
            self.settled = None;
        }
        self.before = std::mem::take(&mut self.noticed);
        self.ctx.store.orphans.set_unexplained(std::mem::take(&mut self.unexplained));
        if std::mem::take(&mut self.is_dirty) {
            self.ctx.store.orphans.flush().await?;
        }
        let pause = std::mem::take(&mut self.worked) * SCAN_PAUSE_FACTOR;
        Ok(Pace::Throttled(pause.max(self.ctx.timing.collect_every)))
    }
}

/// The worker's name.
pub(crate) const NAME: &str = "orphans";

#[async_trait]
impl Worker for OrphanScanner {
    fn name(&self) -> &'static str {
        NAME
    }

    async fn work(&mut self) -> Result<Pace, WorkFailed> {
        let store = &self.ctx.store;
        if self.ctx.view()?.cluster().is_none() || !store.is_attached() || !store.standing().permits_writes()
        {
            return Ok(Pace::Idle);
        }
        let began = Instant::now();
        if self.after.is_none() && store.stats().shards > REPEATED_SHARDS_MAX {
            let state = (self.ctx.consensus.catalogue().applied(), store.stats());
            let pause = self.ctx.timing.collect_every;
            if self.settled.is_some_and(|(then, at)| then == state && at.elapsed() < pause) {
                return Ok(Pace::Throttled(pause));
            }
            self.settled = Some((state, began));
        }
        let page = self.ctx.store.list(self.after, SHARDS_PER_STEP)?;
        let due = self.scan(&self.ctx.view()?, &page)?;
        self.worked += began.elapsed();
        self.after = page.last().map(|(last, _)| *last);
        if !self.ctx.is_deletion_paused() {
            self.condemn(due).await?;
        }
        if self.after.is_some() { Ok(Pace::Busy) } else { self.end_pass().await }
    }

    fn may_sleep(&self) -> bool {
        true
    }

    async fn wait(&mut self) {
        tokio::time::sleep(self.ctx.timing.maintain_every).await;
    }
}
