//! Compaction and re-encoding keep to the daily budgets of the links between regions.
//!
//! Wherever a new pack was written, all its shards outside that region have crossed a link. The check adds up
//! that least traffic, for as long as a budget from before the first pack stands. Each leader starts a new day.

use super::{Invariant, Scene};
use farshore_core::catalogue::{PackRecord, Upkeep};
use farshore_core::id::{ChunkId, PackId, ShardId};
use farshore_core::topology::Region;
use std::collections::{BTreeMap, BTreeSet};

/// Checks the packs that the cluster writes against the budgets.
#[derive(Default)]
pub(super) struct Budgeted {
    /// The limits when there was no pack yet, unless they have changed.
    limits: Option<Upkeep>,
    packs: BTreeSet<PackId>,
    chunks: BTreeSet<ChunkId>,
    crossed: u64,
    term: u64,
}

impl Invariant for Budgeted {
    fn name(&self) -> &'static str {
        "budgeted"
    }
    fn statement(&self) -> &'static str {
        "compaction and re-encoding send no more between regions than the daily budgets allow"
    }
    fn check(&mut self, scene: &mut Scene<'_>) -> Result<u64, String> {
        let upkeep = scene.view.upkeep().map_err(|e| e.to_string())?;
        if self.packs.is_empty() && scene.packs.is_empty() {
            self.limits = Some(upkeep.clone());
        }
        let machines = &scene.cluster.machines;
        let regions = BTreeSet::from_iter(machines.iter().map(|machine| &machine.region)).len();
        self.limits
            .take_if(|limits| limits.links != upkeep.links || limits.links.len() < regions * (regions - 1));
        let links = self.limits.iter().flat_map(|limits| &limits.links);
        let daily = Option::<Vec<u64>>::from_iter(links.map(|link| link.bytes_day));
        let Some(allowed @ 1..) = daily.map(farshore_core::units::total) else {
            self.packs.extend(scene.packs.first().map(|pack| pack.id));
            return Ok(0);
        };
        for pack in scene.packs.iter().filter(|pack| self.packs.insert(pack.id)) {
            let chunks = scene.view.chunks_of(pack.no).map_err(|e| e.to_string())?;
            if chunks.iter().all(|chunk| self.chunks.contains(chunk)) && has_no_session(scene, pack) {
                self.crossed += least_traffic(scene, pack);
            }
            self.chunks.extend(chunks);
        }
        let terms = (0..machines.len()).filter_map(|at| scene.cluster.node(at));
        self.term = terms.map(|node| node.consensus().status().leadership.term).fold(self.term, u64::max);
        if self.crossed > allowed.saturating_mul(self.term) {
            return Err(format!(
                "new packs sent {} bytes, and {} leaders had {allowed} each",
                self.crossed, self.term
            ));
        }
        Ok(1)
    }
    fn rewind(&mut self) {
        self.limits = None;
    }
}

/// Whether a holder shows that no client has uploaded the pack, and none that one has.
fn has_no_session(scene: &Scene<'_>, pack: &PackRecord) -> bool {
    let sessions = Vec::from_iter((0..).zip(&pack.stripe.shards).filter_map(|(index, shard)| {
        let node = scene.cluster.node(scene.cluster.machine_of(shard.node?)?)?;
        Some(node.store().entry(ShardId { stripe: pack.stripe.id, index }).ok()??.session)
    }));
    !sessions.is_empty() && sessions.iter().all(Option::is_none)
}

fn least_traffic(scene: &Scene<'_>, pack: &PackRecord) -> u64 {
    let mut held = BTreeMap::<&Region, u64>::new();
    for at in pack.stripe.shards.iter().filter_map(|shard| scene.cluster.machine_of(shard.node?)) {
        *held.entry(&scene.cluster.machines[at].region).or_default() += pack.stripe.shard_len;
    }
    held.values().sum::<u64>() - held.values().max().unwrap_or(&0)
}
