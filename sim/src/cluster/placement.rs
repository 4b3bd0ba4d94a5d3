//! Compares the shards on the machines' disks with the catalogue and the policies.

use super::{Cluster, Machine, Violation};
use crate::event;
use crate::net::Label;
use farshore_core::catalogue::{Condemned, EXPORT_REPO, PackRecord};
use farshore_core::id::{NodeId, PackNo, ShardId, StripeId};
use farshore_core::limits::PAGE_ROWS_MAX;
use farshore_core::shard::file_len;
use farshore_core::topology::{NodeRecord, NodeState, Region};
use farshore_node::Node;
use farshore_node::catalogue::{PackUse, View};
use farshore_node::store::file_name;
use std::collections::{BTreeMap, BTreeSet};

impl Machine {
    /// Whether an unreferenced shard may outlast a run. One of an unrecorded export stays an hour.
    /// A stray, or one without a session, stays for weeks if the node reports unexplained shards.
    fn may_keep(&self, node: &Node, path: &str) -> bool {
        let entry = shard_of(path).and_then(|id| node.store().entry(id).ok()?);
        let is_stray = self.strays.contains(path);
        entry.map_or(is_stray, |entry| {
            let may_be_unexplained = is_stray || entry.session.is_none();
            entry.repo == EXPORT_REPO || (may_be_unexplained && node.store().unexplained().shards > 0)
        })
    }
}

impl Cluster {
    /// Checks that every stripe is placed as its policy requires and that every recorded shard
    /// exists. Valid only in a quiescent cluster.
    pub fn check_places(&self) -> Result<(), Violation> {
        let wanted = self.recorded()?;
        let mut found = BTreeSet::new();
        for machine in &self.machines {
            let names = machine.disk.names("shards/");
            found.extend(names.iter().map(|name| (machine.label, file_of(name).to_string())));
        }
        if let Some((label, file)) = wanted.difference(&found).next() {
            return Err(format!("places: p{label} does not have {file}, which the catalogue says it has"));
        }
        event!(self.world, 0, "{} shards in place", wanted.len());
        Ok(())
    }

    /// Describes a shard file that the catalogue does not reference, or a dead or sparse pack, if
    /// any. Retired nodes are exempt.
    pub fn garbage(&self) -> Result<Option<String>, Violation> {
        let view = self.furthest().ok_or("no node runs")?;
        let failed = |e: farshore_node::catalogue::CatalogueError| e.to_string();
        let mut wanted = BTreeSet::new();
        for pack in packs_of(&view)? {
            let held = pack.stripe.shards.iter().enumerate();
            let file = |index| shard_file(pack.stripe.id, index);
            wanted.extend(held.filter_map(|(index, shard)| Some((shard.node?, file(index)))));
        }
        for part in view.exports().map_err(failed)?.iter().flat_map(|export| &export.parts) {
            let held = part.shards.iter().enumerate();
            let file = |index| shard_file(part.stripe(), index);
            wanted.extend(held.filter_map(|(index, shard)| Some((shard.node?, file(index)))));
        }
        for (at, machine) in self.machines.iter().enumerate() {
            let known = view.node(machine.id).map_err(failed)?;
            if known.is_none_or(|node| node.state == NodeState::Retired) {
                continue;
            }
            let is_held = |shard| {
                view.is_condemned(Condemned { node: machine.id, shard }).unwrap_or(false)
                    && cannot_catch_up(&view, machine.id)
            };
            for path in machine.disk.names("shards/").iter().filter(|path| is_shard(path)) {
                if !wanted.contains(&(machine.id, file_of(path).to_string()))
                    && !shard_of(path).is_some_and(is_held)
                    && !self.node(at).is_some_and(|node| machine.may_keep(&node, path))
                {
                    let entry = self.node(at).and_then(|node| node.store().entry(shard_of(path)?).ok()?);
                    return Ok(Some(format!(
                        "p{} keeps unreferenced shard {path}: {entry:?}",
                        machine.label
                    )));
                }
            }
        }
        self.dead_pack(&view)
    }

    /// Describes a pack that is unreferenced, sparse or condemned, if any.
    fn dead_pack(&self, view: &View) -> Result<Option<String>, Violation> {
        let failed = |e: farshore_node::catalogue::CatalogueError| e.to_string();
        for repo in view.repos(None, PAGE_ROWS_MAX).map_err(failed)?.rows {
            let of = view.repo_use(repo.id).map_err(failed)?;
            let mut from = Some(PackNo(0));
            while let Some(start) = from {
                let page = view.pack_uses(&of, start, PAGE_ROWS_MAX).map_err(failed)?;
                let least = u64::from(self.settings.timing.compact_below);
                // A degraded pack is repaired before it is compacted. It stays if there are too few
                // regions for that.
                let little = |pack: &PackUse| pack.live * 100 < pack.chunks * least && !pack.weak;
                let sparse = |pack: &PackUse| pack.live == 0 || little(pack);
                let garbage = |pack: &&PackUse| sparse(pack) || pack.condemned.is_some();
                if let Some(pack) = page.rows.iter().find(garbage) {
                    return Ok(Some(format!("pack {} of {}: {pack:?}", pack.no.0, repo.name)));
                }
                from = page.next;
            }
        }
        Ok(None)
    }

    /// Every shard that the most advanced replica records, as machine label and file name.
    fn recorded(&self) -> Result<BTreeSet<(Label, String)>, Violation> {
        let view = self.furthest().ok_or("no node runs")?;
        let machines: BTreeMap<NodeId, &Machine> = self.machines.iter().map(|m| (m.id, m)).collect();
        let mut recorded = BTreeSet::new();
        for pack in packs_of(&view)? {
            let at_target = pack.stripe.at_target(|id| machines.get(&id).map(|m| &m.region));
            if !at_target && !self.lacks_room_for(&view, &pack) {
                return Err(format!("spread: pack {} is not placed as its policy requires", pack.id));
            }
            let cramped = self.shards_without_room(&view, &pack);
            for (index, shard) in (0..).zip(&pack.stripe.shards) {
                if let Some(id) = shard.node
                    && !cramped.contains(&(pack.no, index))
                {
                    let label = machines.get(&id).map_or(0, |m| m.label);
                    recorded.insert((label, shard_file(pack.stripe.id, index.into())));
                }
            }
        }
        Ok(recorded)
    }

    /// Like [`too_wide`], but counts all that a node stores, such as exports and unexplained shards.
    /// [`Cluster::garbage`] checks that none of it should have been deleted.
    pub(crate) fn lacks_room_for(&self, view: &View, pack: &PackRecord) -> bool {
        let is_full = |record: &NodeRecord| {
            let node = self.machines.iter().position(|m| m.id == record.id).and_then(|at| self.node(at));
            pack.stripe.shards.iter().all(|shard| shard.node != Some(record.id))
                && node.is_some_and(|node| {
                    node.store().stats().used + file_len(pack.stripe.shard_len) > record.capacity
                })
        };
        let nodes = view.nodes().unwrap_or_default();
        too_wide(view, pack) || too_wide_for(nodes.iter().filter(|n| n.takes_shards() && !is_full(n)), pack)
    }

    /// The shards that have no holder, or a lost or retired one, while no node has space for them.
    pub(crate) fn shards_without_room(&self, view: &View, pack: &PackRecord) -> Vec<(PackNo, u8)> {
        let is_gone = |id| view.node(id).ok().flatten().is_some_and(|node| !node.state.counts());
        let unheld = (0..).zip(&pack.stripe.shards).filter(|(_, shard)| shard.node.is_none_or(is_gone));
        let unheld = Vec::from_iter(unheld.map(|(index, _)| (pack.no, index)));
        if !unheld.is_empty() && self.lacks_room_for(view, pack) { unheld } else { Vec::new() }
    }

    /// Flips a bit in a recorded shard.
    pub fn rot(&self, at: usize) -> Result<(), Violation> {
        let recorded = self.recorded()?;
        let machine = &self.machines[at];
        machine.disk.rot(|name| recorded.contains(&(machine.label, file_of(name).to_string())));
        Ok(())
    }
}

/// Whether a node's region lacks its share of a degraded pack that only re-encoding can repair. The node then
/// rightly keeps its garbage, which may be a stronger backup.
pub(crate) fn cannot_catch_up(view: &View, node: NodeId) -> bool {
    let nodes = view.nodes().unwrap_or_default();
    let region = |id| Some(&nodes.iter().find(|known| known.id == id && known.state.counts())?.region);
    let Some(own) = region(node) else { return false };
    let slots = nodes
        .iter()
        .filter(|known| known.region == *own && known.state.answers() && !known.is_witness())
        .count();
    packs_of(view).unwrap_or_default().iter().any(|pack| {
        let holders = Vec::from_iter(pack.stripe.shards.iter().filter_map(|shard| region(shard.node?)));
        let policy = view.repo(pack.repo).ok().flatten().map(|repo| repo.policy).unwrap_or_default();
        holders.iter().filter(|region| **region == own).count()
            < slots.min(pack.stripe.scheme.spread().into())
            && !policy.whole_domains().is_kept(holders, pack.stripe.scheme.k())
            && view.is_under_target(pack.no).unwrap_or(false)
            && too_wide(view, pack)
    })
}

/// Whether a stripe cannot reach full redundancy on the current nodes: one shard each, within the
/// scheme's limits and each node's capacity. Only recorded shards count as used space, so
/// uncollected garbage is no excuse.
pub fn too_wide(view: &View, pack: &PackRecord) -> bool {
    let mut used = BTreeMap::<NodeId, u64>::new();
    for other in packs_of(view).unwrap_or_default().iter().filter(|other| other.no != pack.no) {
        for node in other.stripe.shards.iter().filter_map(|shard| shard.node) {
            *used.entry(node).or_default() += file_len(other.stripe.shard_len);
        }
    }
    let has_space = |node: &NodeRecord| {
        used.get(&node.id).unwrap_or(&0) + file_len(pack.stripe.shard_len) <= node.capacity
    };
    too_wide_for(view.nodes().unwrap_or_default().iter().filter(|n| n.takes_shards() && has_space(n)), pack)
}

/// Like [`too_wide`], for the given nodes and ignoring their capacity.
pub fn too_wide_for<'a>(nodes: impl Iterator<Item = &'a NodeRecord>, pack: &PackRecord) -> bool {
    let mut in_region = BTreeMap::<&Region, usize>::new();
    nodes.for_each(|node| *in_region.entry(&node.region).or_default() += 1);
    let scheme = pack.stripe.scheme;
    let mut at_provider = BTreeMap::<&str, usize>::new();
    for (region, nodes) in in_region {
        *at_provider.entry(region.provider()).or_default() += nodes.min(scheme.spread().into());
    }
    let limit = scheme.provider_spread().map_or(usize::MAX, usize::from);
    at_provider.into_values().map(|slots| slots.min(limit)).sum::<usize>() < pack.stripe.shards.len()
}

/// All packs in a replica's catalogue.
pub fn packs_of(view: &View) -> Result<Vec<PackRecord>, Violation> {
    let mut packs = Vec::new();
    let mut from = Some(PackNo(0));
    while let Some(start) = from {
        let page = view.all_packs(start, PAGE_ROWS_MAX).map_err(|e| e.to_string())?;
        packs.extend(page.rows);
        from = page.next;
    }
    Ok(packs)
}

/// Whether a path is that of a published shard.
pub fn is_shard(path: &str) -> bool {
    path.starts_with("shards/") && path.ends_with(".shard")
}

/// The file name of a shard, without its directory.
pub fn shard_file(stripe: StripeId, index: usize) -> String {
    file_of(&file_name(ShardId { stripe, index: index as u8 })).into()
}

fn shard_of(path: &str) -> Option<ShardId> {
    let (stripe, index) = file_of(path).strip_suffix(".shard")?.split_once('-')?;
    Some(ShardId { stripe: stripe.parse().ok()?, index: index.parse().ok()? })
}

/// A path without its directory.
pub fn file_of(name: &str) -> &str {
    name.rsplit_once('/').map_or(name, |(_, file)| file)
}
