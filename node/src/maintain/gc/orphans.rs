//! Finds orphans: local shards that no committed stripe places on this node, such as abandoned
//! uploads and rebuilds that lost a race.
//!
//! Orphans are not deleted directly, because a client may hold a receipt for them. The node asks
//! the catalogue to condemn them. The catalogue does so once no open session can commit them, and
//! then refuses commands that reference them. The sweep deletes them like any condemned shard.

use crate::catalogue::View;
use crate::maintain::context::NodeContext;
use crate::maintain::export::recorded_within;
use crate::maintain::gc::compact::STORE_TIMEOUT_PASSES;
use crate::store::Entry;
use crate::worker::{Pace, WorkFailed, Worker};
use async_trait::async_trait;
use farshore_core::catalogue::{Command, Condemned, EXPORT_REPO, Orphan};
use farshore_core::id::{ShardId, StripeId};
use farshore_core::limits::ORPHANS_MAX;
use farshore_core::mutant::{Mutant, mutant};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Shards scanned per step.
const SHARDS_PER_STEP: usize = 256;
/// Maximum orphans remembered between passes. Later passes find the rest.
const NOTICED_MAX: usize = 4_096;
/// A shard from compaction is abandoned after this many passes. Its pack is committed within
/// [`STORE_TIMEOUT_PASSES`] or never.
const ABANDONED_PASSES: u32 = STORE_TIMEOUT_PASSES + 1;
/// The pause after a pass is this multiple of its duration, so scans take about a tenth of a core.
const SCAN_PAUSE_FACTOR: u32 = 10;

/// The worker that scans this node's shards for orphans, one page per step.
pub struct OrphanScanner {
    ctx: Arc<NodeContext>,
    after: Option<ShardId>,
    began: Instant,
    /// Orphans of this pass, with the applied index at which each was first seen.
    noticed: BTreeMap<ShardId, u64>,
    /// Orphans of the previous pass. Only these are condemned, which gives a rebuild the time
    /// between two passes to be recorded.
    before: BTreeMap<ShardId, u64>,
    /// Unrecorded shards without a session seen in this pass, and when each was first seen. Nodes
    /// write these, for example for exports and compaction.
    sessionless: BTreeMap<ShardId, Instant>,
    /// The same for the previous pass.
    sessionless_before: BTreeMap<ShardId, Instant>,
}

impl OrphanScanner {
    pub(crate) fn from_parts(ctx: Arc<NodeContext>) -> Self {
        let (noticed, before, sessionless, sessionless_before) = Default::default();
        OrphanScanner {
            ctx,
            after: None,
            began: Instant::now(),
            noticed,
            before,
            sessionless,
            sessionless_before,
        }
    }

    fn note(
        &mut self,
        view: &View,
        exported: &BTreeSet<StripeId>,
        shard: ShardId,
        entry: &Entry,
    ) -> Result<Option<Orphan>, WorkFailed> {
        if is_accounted_for(&self.ctx, view, shard)? || (entry.bad && mutant(Mutant::SpoiltStays)) {
            return Ok(None);
        }
        // The parts of an export belong to no pack.
        if entry.repo == EXPORT_REPO && exported.contains(&shard.stripe) {
            return Ok(None);
        }
        // Without a session, only the writer's timeout bounds when the shard may still be recorded.
        let made_within = match entry.repo {
            EXPORT_REPO => recorded_within(view) * 2,
            _ => self.ctx.timing.collect_every * ABANDONED_PASSES,
        };
        if entry.session.is_none() && !self.is_abandoned(shard, made_within) {
            return Ok(None);
        }
        if let Some(session) = entry.session
            && view.session(session)?.is_some()
        {
            return Ok(None);
        }
        let known = self.before.get(&shard).copied();
        let seen = known.unwrap_or(view.applied());
        if self.noticed.len() < NOTICED_MAX {
            self.noticed.insert(shard, seen);
        }
        Ok(known.map(|seen| Orphan { shard, session: entry.session, seen }))
    }

    /// Whether a shard has been unrecorded for so long that its writer must have given up.
    fn is_abandoned(&mut self, shard: ShardId, made_within: Duration) -> bool {
        if self.sessionless.len() >= NOTICED_MAX {
            return false;
        }
        let noticed = self.sessionless_before.get(&shard).copied().unwrap_or_else(Instant::now);
        self.sessionless.insert(shard, noticed);
        noticed.elapsed() >= made_within
    }
}

/// Whether a shard is stored here, but is neither recorded on this node nor condemned.
pub(crate) fn is_local_orphan(ctx: &NodeContext, view: &View, shard: ShardId) -> Result<bool, WorkFailed> {
    Ok(ctx.store.entry(shard)?.is_some() && !is_accounted_for(ctx, view, shard)?)
}

/// Whether the catalogue records the shard on this node, or has condemned this copy.
fn is_accounted_for(ctx: &NodeContext, view: &View, shard: ShardId) -> Result<bool, WorkFailed> {
    let own = ctx.own.id;
    if let Some(pack) = view.pack_of_stripe(shard.stripe)? {
        let record = pack.stripe.shards.get(usize::from(shard.index));
        if record.is_some_and(|record| record.node == Some(own)) {
            return Ok(true);
        }
    }
    Ok(view.is_condemned(Condemned { node: own, shard })?)
}

#[async_trait]
impl Worker for OrphanScanner {
    fn name(&self) -> &'static str {
        "orphans"
    }

    async fn work(&mut self) -> Result<Pace, WorkFailed> {
        if self.ctx.view()?.cluster().is_none() || self.ctx.is_deletion_paused() {
            return Ok(Pace::Idle);
        }
        if self.after.is_none() {
            self.began = Instant::now();
        }
        let page = self.ctx.store.list(self.after, SHARDS_PER_STEP)?;
        let Some((last, _)) = page.last() else {
            self.after = None;
            self.before = std::mem::take(&mut self.noticed);
            self.sessionless_before = std::mem::take(&mut self.sessionless);
            let pause = self.began.elapsed() * SCAN_PAUSE_FACTOR;
            return Ok(Pace::Throttled(pause.max(self.ctx.timing.collect_every)));
        };
        self.after = Some(*last);
        let view = self.ctx.view()?;
        let mut exported = BTreeSet::new();
        if page.iter().any(|(_, entry)| entry.repo == EXPORT_REPO) {
            let exports = view.exports()?;
            exported.extend(exports.iter().flat_map(|export| &export.parts).map(|part| part.stripe()));
        }
        let mut copies = Vec::new();
        for (shard, entry) in &page {
            copies.extend(self.note(&view, &exported, *shard, entry)?);
        }
        drop(view);
        for copies in copies.chunks(ORPHANS_MAX) {
            let (node, copies) = (self.ctx.own.id, copies.to_vec());
            self.ctx.propose(Command::CondemnOrphans { node, copies }).await?;
        }
        Ok(Pace::Busy)
    }

    async fn wait(&mut self) {
        tokio::time::sleep(self.ctx.timing.collect_every).await;
    }
}
