//! Invariant 1: acknowledged data is durable. Source: ShardStore's persistence property (Bornholt
//! et al. 2021). Everything that an acknowledgement depends on must survive a crash at that moment.
//!
//! Restores compare bytes; this check inspects the disks. A recorded shard must be durable on its
//! holder's disk, unless a fault destroyed it. A new pack must meet the write floor. Nodes that
//! create a pack to replace others must wait for unreachable nodes that are expected back.

use super::restorable::Stripe;
use super::{Invariant, Moment, Scene};
use crate::cluster::too_wide_for;
use crate::oracle::Oracle;
use farshore_core::catalogue::PackRecord;
use farshore_core::id::{NodeId, PackNo, ShardId};
use farshore_core::scatter::shards_left;
use farshore_core::topology::{NodeRecord, NodeState};
use std::collections::BTreeSet;

/// Checks that every recorded shard is durable.
#[derive(Default)]
pub struct Durable {
    seen: BTreeSet<PackNo>,
    /// Nodes that were unreachable at the last check.
    unreachable: BTreeSet<NodeId>,
    /// The next check is the first after a recovery, which adopts any readable pack.
    is_rewound: bool,
    /// The packs that may be unreadable while they are garbage. Those of the last recovery may have been
    /// swept after the last export. The commit of a dead client may have waited for a quorum while
    /// several holders were wiped.
    excused: BTreeSet<PackNo>,
}

impl Durable {
    /// Checks that a new pack survives the loss of the nodes that hold most of its shards.
    fn check_floor(scene: &Scene<'_>, pack: &PackRecord) -> Result<(), String> {
        let repo = scene.view.repo(pack.repo).map_err(|e| e.to_string())?;
        // All simulated policies have the same write floor.
        let worst = repo.map_or(0, |repo| repo.policy.floor_nodes);
        let left = shards_left(&pack.stripe.shards, worst);
        let k = pack.stripe.scheme.k();
        if left < k {
            return Err(format!(
                "pack {} was accepted below the floor: {left} of {k} shards would be left",
                pack.id
            ));
        }
        Ok(())
    }

    /// Checks that nodes did not create a degraded pack when waiting for unreachable nodes would
    /// have avoided it. Full and draining nodes are not waited for. A holder may have become
    /// unreachable since.
    fn check_waited_for_unreachable(
        &self,
        scene: &Scene<'_>,
        pack: &PackRecord,
        nodes: &[NodeRecord],
    ) -> Result<(), String> {
        if !scene.view.is_under_target(pack.no).map_err(|e| e.to_string())? || !made_by_nodes(scene, pack) {
            return Ok(());
        }
        let holds = |id| pack.stripe.shards.iter().any(|shard| shard.node == Some(id));
        let able = |node: &&NodeRecord| node.takes_shards() || holds(node.id);
        let expected =
            |node: &&NodeRecord| able(node) || is_unreachable(node) && self.unreachable.contains(&node.id);
        if too_wide_for(nodes.iter().filter(able), pack) && !too_wide_for(nodes.iter().filter(expected), pack)
        {
            return Err(format!(
                "pack {} was created degraded without waiting for unreachable nodes",
                pack.id
            ));
        }
        Ok(())
    }
}

/// Whether no snapshot needs a chunk of the pack.
fn is_garbage(scene: &Scene<'_>, pack: &PackRecord) -> bool {
    let uses = scene.view.repo_use(pack.repo).and_then(|of| scene.view.pack_uses(&of, pack.no, 1));
    uses.is_ok_and(|page| page.rows.first().is_some_and(|used| used.live == 0))
}

fn is_unreachable(node: &NodeRecord) -> bool {
    matches!(node.state, NodeState::Suspect | NodeState::Down)
}

/// Whether every shard of the pack was stored without a write session.
pub(super) fn made_by_nodes(scene: &Scene<'_>, pack: &PackRecord) -> bool {
    let has_no_session = |(index, node): (u8, NodeId)| {
        let node = scene.cluster.node(scene.cluster.machine_of(node)?)?;
        let entry = node.shared().store.entry(ShardId { stripe: pack.stripe.id, index }).ok()??;
        Some(entry.session.is_none())
    };
    let mut held = (0..).zip(&pack.stripe.shards).filter_map(|(index, shard)| Some((index, shard.node?)));
    held.all(|held| has_no_session(held) == Some(true))
}

impl Invariant for Durable {
    fn name(&self) -> &'static str {
        "durable"
    }
    fn statement(&self) -> &'static str {
        "an acknowledged snapshot restores bit for bit as long as losses stay within its policy"
    }
    fn rewind(&mut self) {
        self.is_rewound = true;
    }
    fn check(&mut self, scene: &mut Scene<'_>) -> Result<u64, String> {
        if std::mem::take(&mut self.is_rewound) {
            self.seen = scene.packs.iter().map(|pack| pack.no).collect();
            self.excused.clone_from(&self.seen);
        }
        if scene.moment == Moment::Step {
            return Ok(0);
        }
        let cluster = scene.cluster;
        let mut facts = 0;
        let nodes = scene.view.nodes().map_err(|e| e.to_string())?;
        for pack in scene.packs {
            if self.seen.insert(pack.no) && pack.stripe.generation == 0 {
                Self::check_floor(scene, pack)?;
                self.check_waited_for_unreachable(scene, pack, &nodes)?;
                let holders = pack.stripe.shards.iter().filter_map(|shard| shard.node);
                let wiped = BTreeSet::from_iter(holders.filter(|node| cluster.machine_of(*node).is_none()));
                self.excused.extend((wiped.len() > 1).then_some(pack.no));
            }
            for (at, file) in Oracle::places(cluster, pack).into_iter().flatten() {
                facts += 1;
                if !scene.truth.is_damaged(at, &file) && !scene.truth.is_durable(cluster, at, &file) {
                    let label = cluster.machines[at].label;
                    return Err(format!(
                        "the catalogue records {file}, which p{label} would lose in a power cut"
                    ));
                }
            }
            let good = scene.truth.count_good(cluster, pack, |_| true);
            // An intact copy that is under suspicion still counts. `heals` checks that it returns.
            if good < pack.stripe.scheme.k()
                && !(self.excused.contains(&pack.no) && is_garbage(scene, pack))
                && Stripe::of(pack).spare(&scene.truth.holders(cluster), &BTreeSet::new()) < 0
            {
                return Err(format!("pack {} has {good} good shards left, according to the oracle", pack.id));
            }
        }
        self.unreachable = nodes.iter().filter(|node| is_unreachable(node)).map(|node| node.id).collect();
        Ok(facts)
    }
}
