//! Invariant 6: maintenance copies a shard before it condemns it.
//!
//! A shard that had a good copy must have one a second later, on any node, unless a fault destroyed
//! it. A node therefore must not report a good copy as corrupt. Copies on a retired node count as
//! gone, because its machine is powered off.
//!
//! A garbled write is no copy: neither a rebuilt shard nor a pack that replaces others may be recorded with one.

use super::durable::made_by_nodes;
use super::{Invariant, Moment, Scene};
use crate::oracle::{Copy, Oracle};
use farshore_core::id::PackNo;
use std::collections::BTreeMap;

/// Checks that maintenance never lowers a stripe's number of good shards.
#[derive(Default)]
pub struct CopyBeforeCondemn {
    applied: u64,
    /// The good copies at the last check, by pack and index, with the id of the node that held
    /// each.
    good: BTreeMap<(PackNo, usize), (Copy, u64)>,
    /// The places of each pack's shards at the last check. `None` before the first, as after a recovery, which
    /// adopts shards unread.
    places: Option<BTreeMap<PackNo, Vec<Option<Copy>>>>,
}

impl CopyBeforeCondemn {
    /// Checks the shards that nodes have recorded since the last check.
    fn check_replacements(&mut self, scene: &Scene<'_>) -> Result<(), String> {
        let now = scene.packs.iter().map(|pack| (pack.no, Oracle::places(scene.cluster, pack)));
        let Some(before) = self.places.replace(now.collect()) else { return Ok(()) };
        for pack in scene.packs {
            for (index, place) in Oracle::places(scene.cluster, pack).iter().enumerate() {
                let Some((at, file)) = place else { continue };
                let is_replacement = || match before.get(&pack.no) {
                    Some(places) => places[index] != *place,
                    None => made_by_nodes(scene, pack),
                };
                if scene.truth.is_garbled(scene.cluster, *at, file) && is_replacement() {
                    let label = scene.cluster.machines[*at].label;
                    return Err(format!("{file} replaces another copy, but p{label} has garbled it"));
                }
            }
        }
        Ok(())
    }
}

impl Invariant for CopyBeforeCondemn {
    fn name(&self) -> &'static str {
        "copy-before-condemn"
    }
    fn statement(&self) -> &'static str {
        "maintenance never lowers a stripe's count of good shards"
    }
    fn rewind(&mut self) {
        *self = Self::default();
    }
    fn check(&mut self, scene: &mut Scene<'_>) -> Result<u64, String> {
        if scene.moment == Moment::Step || scene.view.applied() < self.applied {
            return Ok(0);
        }
        self.applied = scene.view.applied();
        self.check_replacements(scene)?;
        let cluster = scene.cluster;
        let before = std::mem::take(&mut self.good);
        for pack in scene.packs {
            for (index, place) in Oracle::places(cluster, pack).into_iter().enumerate() {
                let now = place.clone();
                let good = place.filter(|(at, file)| {
                    !cluster.retired(*at)
                        && !scene.truth.is_damaged(*at, file)
                        && scene.truth.is_durable(cluster, *at, file)
                });
                let key = (pack.no, index);
                if let Some(copy) = good {
                    let id = cluster.machines[copy.0].id.0;
                    self.good.insert(key, (copy, id));
                    continue;
                }
                let Some(((at, file), id)) = before.get(&key) else { continue };
                let machine = &cluster.machines[*at];
                let excused =
                    scene.truth.is_damaged(*at, file) || scene.truth.may_err(*at) || machine.id.0 != *id;
                // The shard moved, and a fault then damaged the new copy or wiped its machine.
                let moved_to_damage = match &now {
                    Some((at, file)) => scene.truth.is_damaged(*at, file),
                    None => pack.stripe.shards[index].node.is_some(),
                };
                if !excused && !moved_to_damage {
                    let label = machine.label;
                    return Err(format!(
                        "shard {index} of pack {} was good on p{label} and is nowhere now",
                        pack.id
                    ));
                }
            }
        }
        Ok(self.good.len() as u64)
    }
}
