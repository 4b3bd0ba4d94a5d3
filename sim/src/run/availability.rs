//! Tracks which machines are healthy and which operations they can serve. An operation must succeed
//! while enough of them are.

use super::{Newest, Run};
use crate::cluster::Violation;
use farshore_core::catalogue::RepoRecord;
use farshore_core::id::NodeId;
use farshore_core::limits::PAGE_ROWS_MAX;
use farshore_core::policy;
use farshore_core::shard::file_len;
use std::collections::BTreeSet;

/// Time within which a leader with a closed port must be replaced. It allows for one election that
/// fails or re-elects the same node.
const CLOSED_US: u64 = 45_000_000;

impl Run<'_> {
    /// Updates since when the cluster has been healthy, readable and writable. Fails if an
    /// unreachable node stays leader while a quorum of voters is healthy.
    pub(super) fn check_availability(&mut self) -> Result<(), Violation> {
        let now = self.world.now_us();
        let has_space = |at: usize| self.has_free_space(at);
        let up = |at: usize| self.cluster.node(at).is_some() && !self.faults.touches(at) && has_space(at);
        let healthy: BTreeSet<usize> = (0..self.cluster.machines.len()).filter(|at| up(*at)).collect();
        let calm = !self.faults.everywhere();
        let all = calm && healthy.len() == self.cluster.in_service().count();
        self.healthy_since = if all { self.healthy_since.or(Some(now)) } else { None };
        let packs = self.newest.as_ref().map_or(&[][..], |newest| &newest.packs);
        let intact = all && !self.oracle.is_any_damaged(&self.cluster, packs);
        self.intact_since = if intact { self.intact_since.or(Some(now)) } else { None };
        let most = calm && self.quorum(&healthy);
        // While there is no leader, the unreachable node may still be re-elected.
        let closed = self.leader().map_or(self.closed_since.is_some(), |at| self.faults.is_closed(at));
        self.closed_since = if most && closed { self.closed_since.or(Some(now)) } else { None };
        let readable = most && !closed && self.readable(&healthy);
        self.readable_since = if readable { self.readable_since.or(Some(now)) } else { None };
        // A backup reloads the topology only once a minute.
        let writable_nodes = self.healthy_writable_nodes(&healthy);
        let before = std::mem::replace(&mut self.writable_nodes, writable_nodes);
        let writable = readable && self.writable_nodes.is_superset(&before) && self.writable(&healthy);
        self.writable_since = if writable { self.writable_since.or(Some(now)) } else { None };
        if self.closed_since.is_some_and(|since| since + CLOSED_US < now) {
            Err("live: a quorum of voters is healthy, but the leader is unreachable".into())
        } else {
            Ok(())
        }
    }

    fn healthy_writable_nodes(&self, healthy: &BTreeSet<usize>) -> BTreeSet<NodeId> {
        let nodes = self.newest.as_ref().and_then(|newest| newest.view.nodes().ok()).unwrap_or_default();
        let takes = nodes.iter().filter(|node| node.takes_shards()).map(|node| node.id);
        takes.filter(|id| self.cluster.machine_of(*id).is_some_and(|at| healthy.contains(&at))).collect()
    }

    /// Whether the leader is healthy and one more node accepts shards than any repository's write
    /// floor needs. Always false with limited capacity, where a subset of the nodes may lack the
    /// space.
    fn writable(&self, healthy: &BTreeSet<usize>) -> bool {
        let Some(Newest { view, .. }) = &self.newest else { return false };
        let (Ok(nodes), Ok(repos)) = (view.nodes(), view.repos(None, PAGE_ROWS_MAX)) else { return false };
        let enough = |repo: &RepoRecord| {
            policy::compile(&repo.policy, &nodes).is_ok_and(|scheme| {
                // If a region may hold more than `m` shards, so may the only node of that region.
                let spread = usize::from(scheme.spread());
                spread <= scheme.m() && self.writable_nodes.len() > scheme.n().div_ceil(scheme.m())
            })
        };
        self.plan.knobs.capacity_kib.is_none()
            && self.leader().is_some_and(|at| healthy.contains(&at))
            && repos.rows.iter().all(enough)
    }

    /// Whether a node has ample free space. Only runs with limited capacity can lack it.
    pub(super) fn has_free_space(&self, at: usize) -> bool {
        let Some(capacity_kib) = self.plan.knobs.capacity_kib else { return true };
        let node = self.cluster.node(at);
        node.is_none_or(|node| node.shared().store.stats().used < capacity_kib * 1_024 / 2)
    }

    /// Whether some node is too full for a shard of a degraded pack. A client that it has refused
    /// avoids it for a while, also with smaller packs.
    pub(super) fn is_short_of_space(&self) -> bool {
        let (Some(Newest { view, packs }), Some(kib)) = (&self.newest, self.plan.knobs.capacity_kib) else {
            return false;
        };
        let degraded = packs.iter().filter(|pack| view.is_under_target(pack.no).unwrap_or(false));
        let needed = degraded.map(|pack| file_len(pack.stripe.shard_len)).max().unwrap_or(0);
        let nodes = (0..self.cluster.machines.len()).filter_map(|at| self.cluster.node(at));
        nodes
            .map(|node| node.shared().store.stats())
            .any(|space| space.used + space.reserved + needed > kib << 10)
    }

    fn readable(&mut self, healthy: &BTreeSet<usize>) -> bool {
        let Some(newest) = &self.newest else { return false };
        let cluster = &self.cluster;
        let oracle = &mut self.oracle;
        newest.packs.iter().all(|pack| {
            oracle.count_good(cluster, pack, |at| healthy.contains(&at)) >= pack.stripe.scheme.k()
        })
    }

    fn quorum(&self, healthy: &BTreeSet<usize>) -> bool {
        let nodes = healthy.iter().filter_map(|at| self.cluster.node(*at));
        let newest = nodes.map(|node| node.consensus().status()).max_by_key(|standing| standing.applied);
        let Some(standing) = newest else { return false };
        let voters = standing.voters.iter().filter_map(|id| self.cluster.machine_of(*id));
        voters.filter(|at| healthy.contains(at)).count() * 2 > standing.voters.len()
    }
}
