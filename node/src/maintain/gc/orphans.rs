//! Finds orphans: local shards that no committed stripe places on this node, such as abandoned
//! uploads and rebuilds that lost a race.
//!
//! Orphans are not deleted directly, because a client may hold a receipt for them. The node asks
//! the catalogue to condemn them. The catalogue does so once no open session can commit them, and
//! then refuses commands that reference them. The sweep deletes them like any condemned shard.

use crate::catalogue::View;
use crate::maintain::Shared;
use crate::maintain::export::time_to_make;
use crate::maintain::gc::compact::MADE_PASSES;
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
const SHARDS_PER_LOOK: usize = 256;
/// Maximum orphans remembered between passes. Later passes find the rest.
const NOTICED_MAX: usize = 4_096;
/// A shard from compaction is abandoned after this many passes. Its pack is committed within
/// [`STORE_TIMEOUT_PASSES`] or never.
const LEFT_OVER_PASSES: u32 = MADE_PASSES + 1;
/// The pause after a pass is this multiple of its duration, so scans take about a tenth of a core.
const LOOK_PAUSE_FACTOR: u32 = 10;

/// The worker that scans this node's shards for orphans, one page per step.
pub struct Orphans {
    shared: Arc<Shared>,
    after: Option<ShardId>,
    began: Instant,
    /// Orphans of this pass, with the applied index at which each was first seen.
    noticed: BTreeMap<ShardId, u64>,
    /// Orphans of the previous pass. Only these are condemned, which gives a rebuild the time
    /// between two passes to be recorded.
    before: BTreeMap<ShardId, u64>,
    /// Unrecorded shards without a session seen in this pass, and when each was first seen. Nodes
    /// write these, for example for exports and compaction.
    unnamed: BTreeMap<ShardId, Instant>,
    /// The same for the previous pass.
    unnamed_before: BTreeMap<ShardId, Instant>,
}

impl Orphans {
    pub fn new(shared: Arc<Shared>) -> Self {
        let (noticed, before, unnamed, unnamed_before) = Default::default();
        Orphans { shared, after: None, began: Instant::now(), noticed, before, unnamed, unnamed_before }
    }

    fn note(
        &mut self,
        view: &View,
        exported: &BTreeSet<StripeId>,
        shard: ShardId,
        entry: &Entry,
    ) -> Result<Option<Orphan>, WorkFailed> {
        if is_wanted(&self.shared, view, shard)? || (entry.bad && mutant(Mutant::SpoiltStays)) {
            return Ok(None);
        }
        // The parts of an export belong to no pack.
        if entry.repo == EXPORT_REPO && exported.contains(&shard.stripe) {
            return Ok(None);
        }
        // Without a session, only the writer's timeout bounds when the shard may still be recorded.
        let made_within = match entry.repo {
            EXPORT_REPO => time_to_make(view.counts().packs) * 2,
            _ => self.shared.timing.collect_every * LEFT_OVER_PASSES,
        };
        if entry.session.is_none() && !self.is_left_over(shard, made_within) {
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
}

impl Orphans {
    /// Whether a shard has been unrecorded for so long that its writer must have given up.
    fn is_left_over(&mut self, shard: ShardId, made_within: Duration) -> bool {
        if self.unnamed.len() >= NOTICED_MAX {
            return false;
        }
        let noticed = self.unnamed_before.get(&shard).copied().unwrap_or_else(Instant::now);
        self.unnamed.insert(shard, noticed);
        noticed.elapsed() >= made_within
    }
}

/// Whether a shard is stored here, but is neither recorded on this node nor condemned.
pub fn is_orphan(shared: &Shared, view: &View, shard: ShardId) -> Result<bool, WorkFailed> {
    Ok(shared.store.entry(shard)?.is_some() && !is_wanted(shared, view, shard)?)
}

/// Whether the catalogue records the shard on this node, or has condemned this copy.
fn is_wanted(shared: &Shared, view: &View, shard: ShardId) -> Result<bool, WorkFailed> {
    let own = shared.own.id;
    if let Some(pack) = view.pack_of_stripe(shard.stripe)? {
        let record = pack.stripe.shards.get(usize::from(shard.index));
        if record.is_some_and(|record| record.node == Some(own)) {
            return Ok(true);
        }
    }
    Ok(view.is_condemned(Condemned { node: own, shard })?)
}

#[async_trait]
impl Worker for Orphans {
    fn name(&self) -> &'static str {
        "orphans"
    }

    async fn work(&mut self) -> Result<Pace, WorkFailed> {
        if self.shared.view()?.cluster().is_none() || self.shared.rests_after_recovery() {
            return Ok(Pace::Idle);
        }
        if self.after.is_none() {
            self.began = Instant::now();
        }
        let page = self.shared.store.list(self.after, SHARDS_PER_LOOK)?;
        let Some((last, _)) = page.last() else {
            self.after = None;
            self.before = std::mem::take(&mut self.noticed);
            self.unnamed_before = std::mem::take(&mut self.unnamed);
            let rest = self.began.elapsed() * LOOK_PAUSE_FACTOR;
            return Ok(Pace::Throttled(rest.max(self.shared.timing.collect_every)));
        };
        self.after = Some(*last);
        let view = self.shared.view()?;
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
            let (node, copies) = (self.shared.own.id, copies.to_vec());
            self.shared.propose(Command::CondemnOrphans { node, copies }).await?;
        }
        Ok(Pace::Busy)
    }

    async fn wait(&mut self) {
        tokio::time::sleep(self.shared.timing.collect_every).await;
    }
}
