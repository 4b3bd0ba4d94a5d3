//! Predicts the effect of losing some nodes: unreadable packs and snapshots, remaining redundancy,
//! the repair work and space needed, and whether backups can continue. Pure.
//!
//! It visits each pack once, repository by repository. It keeps totals, a few names, and about one
//! bit per unreadable chunk of the current repository.

use super::PlanView;
use crate::catalogue::{LiveSet, Ordinals};
use farshore_core::catalogue::{PackRecord, RepoRecord, ShardRecord, SnapshotRecord};
use farshore_core::id::{NodeId, RepoId, ShardHash, SnapshotId, StripeId};
use farshore_core::limits::{WHAT_IF_REPOS_MAX, WHAT_IF_SNAPSHOTS_MAX};
use farshore_core::placement::{Level, assign, candidates};
use farshore_core::policy::{Policy, compile};
use farshore_core::scatter::{floor_holds, scheme_without, shards_left};
use farshore_core::shard::file_len;
use farshore_core::topology::{Name, NodeRecord, NodeState};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// Packs, and their bytes before coding.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) struct Count {
    /// Number of packs.
    pub packs: u64,
    /// Their total size in bytes.
    pub bytes: u64,
}

impl Count {
    fn add(&mut self, bytes: u64) {
        self.packs += 1;
        self.bytes += bytes;
    }
}

/// The effect on a set of packs.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct PackFate {
    /// All packs in the set.
    pub all: Count,
    /// Packs with fewer than k shards on the remaining reachable nodes.
    pub unreadable: Count,
    /// Packs that would stay unreadable even if every other unreachable node returned.
    pub gone: Count,
    /// All packs, keyed by their shards beyond k on the remaining reachable nodes.
    pub spare: BTreeMap<i64, Count>,
}

impl PackFate {
    /// Counts one pack. `spare` is its reachable shards beyond k; `spare_at_last` assumes that
    /// every unreachable node returns.
    fn note(&mut self, bytes: u64, spare: i64, spare_at_last: i64) {
        self.all.add(bytes);
        self.spare.entry(spare).or_default().add(bytes);
        if spare < 0 {
            self.unreadable.add(bytes);
        }
        if spare_at_last < 0 {
            self.gone.add(bytes);
        }
    }

    /// Sort key for repositories. Smaller is worse.
    fn rank(&self) -> (Reverse<u64>, Reverse<u64>, i64) {
        let least = self.spare.keys().next().copied().unwrap_or(i64::MAX);
        (Reverse(self.gone.bytes), Reverse(self.unreadable.bytes), least)
    }
}

/// The effect on one repository.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct RepoFate {
    /// The repository's record.
    pub repo: RepoRecord,
    /// Its packs.
    pub packs: PackFate,
    /// Its snapshots, excluding checkpoints and the trash.
    pub snapshots: SnapshotFate,
}

/// The effect on a set of snapshots.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct SnapshotFate {
    /// Number of snapshots in the set.
    pub all: u64,
    /// Snapshots that reference an unreadable pack.
    pub incomplete: u64,
    /// Snapshots that reference a permanently lost pack.
    pub for_good: u64,
}

/// A snapshot that would be incomplete. Ordered by age.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct LostSnapshot {
    /// Catalogue time of its commit.
    pub committed_ms: u64,
    /// The snapshot's id.
    pub id: SnapshotId,
    /// Name of its repository.
    pub repository: Name,
    /// The snapshot's kind.
    pub kind: &'static str,
    /// Whether it stays incomplete even if every other unreachable node returns.
    pub for_good: bool,
}

/// The repair work once the nodes are declared lost, including repairs already pending.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct RebuildFate {
    /// Shards to rebuild.
    pub shards: u64,
    /// Bytes to rebuild.
    pub bytes: u64,
    /// Bytes to read: k shards for each rebuilt shard.
    pub moved_bytes: u64,
    /// Shards to rebuild that are already pending repair.
    pub owed: u64,
    /// Shards that no node could take.
    pub homeless: u64,
    /// Bytes of the `homeless` shards.
    pub homeless_bytes: u64,
    /// Packs whose shards would be more concentrated than their target placement allows.
    pub crowded: u64,
    /// For each node, the bytes it would receive and its free space.
    pub nodes: BTreeMap<NodeId, (u64, u64)>,
}

/// Whether backups under a policy can continue.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct WriteFate {
    /// The durability policy.
    pub policy: Policy,
    /// Number of repositories that use it.
    pub repositories: u64,
    /// While the nodes are unreachable: whether new packs are fully redundant, or why writes fail.
    pub away: Result<bool, String>,
    /// Like `away`, once the nodes are removed.
    pub lost: Result<bool, String>,
}

/// The predicted effect of losing the nodes.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct WhatIf {
    /// All packs.
    pub packs: PackFate,
    /// All snapshots.
    pub snapshots: SnapshotFate,
    /// Number of repositories.
    pub repositories: u64,
    /// The worst affected repositories, worst first.
    pub worst: Vec<RepoFate>,
    /// The newest snapshots that would be incomplete, newest first.
    pub lost: Vec<LostSnapshot>,
    /// What repair would have to do.
    pub rebuild: RebuildFate,
    /// The effect on new backups, by policy.
    pub writes: Vec<WriteFate>,
}

/// A what-if scan in progress.
pub(crate) struct WhatIfScan {
    /// The nodes in their current state.
    before: BTreeMap<NodeId, NodeRecord>,
    /// The repair planner's view with the `gone` nodes declared lost.
    after: PlanView,
    gone: BTreeSet<NodeId>,
    /// Bytes of shards recorded on each node.
    stored: BTreeMap<NodeId, u64>,
    policies: BTreeMap<Policy, u64>,
    lost: BTreeSet<LostSnapshot>,
    /// This and the next three fields describe the current repository.
    packs: PackFate,
    snapshots: SnapshotFate,
    unreadable: LiveSet,
    gone_for_good: LiveSet,
    sum: WhatIf,
}

impl WhatIfScan {
    /// Starts a scan that assumes the loss of the `gone` nodes.
    pub(crate) fn begin(nodes: &[NodeRecord], gone: &BTreeSet<NodeId>) -> Self {
        let by_id = |nodes: Vec<NodeRecord>| nodes.into_iter().map(|node| (node.id, node)).collect();
        WhatIfScan {
            before: by_id(nodes.to_vec()),
            after: PlanView { nodes: by_id(with_state(nodes, gone, NodeState::Lost)), ..PlanView::default() },
            gone: gone.clone(),
            stored: BTreeMap::new(),
            policies: BTreeMap::new(),
            lost: BTreeSet::new(),
            packs: PackFate::default(),
            snapshots: SnapshotFate::default(),
            unreadable: LiveSet::default(),
            gone_for_good: LiveSet::default(),
            sum: WhatIf::default(),
        }
    }

    /// Sets the repositories' durability policies, which guide the predicted repair.
    #[must_use]
    pub(crate) fn with_policies(mut self, policies: BTreeMap<RepoId, Policy>) -> Self {
        self.after.policies = policies;
        self
    }

    /// Whether a pack would be unreadable. If so, pass its ordinals to `feed`.
    pub(crate) fn is_unreadable(&self, pack: &PackRecord) -> bool {
        self.spare(pack, NodeState::answers) < 0
    }

    /// Adds one pack of the current repository.
    pub(crate) fn feed(&mut self, pack: &PackRecord, ordinals: Option<&Ordinals>) {
        let spare = self.spare(pack, NodeState::answers);
        let at_last = self.spare(pack, |state| state != NodeState::Retired);
        self.packs.note(pack.len, spare, at_last);
        if let Some(ordinals) = ordinals {
            self.unreadable.put(ordinals);
            if at_last < 0 {
                self.gone_for_good.put(ordinals);
            }
        }
        self.predict_repair(pack);
    }

    /// Notes chunks that another pack would still supply. Call it after all packs were added.
    pub(crate) fn discount(&mut self, readable: &LiveSet) {
        self.unreadable = self.unreadable.without(readable);
        self.gone_for_good = self.gone_for_good.without(readable);
    }

    /// Whether the current repository has an unreadable pack. If so, pass live sets to
    /// `feed_snapshot`.
    pub(crate) fn has_holes(&self) -> bool {
        !self.unreadable.is_empty()
    }

    /// Adds one snapshot of the current repository, with its live set if it was loaded. Call it
    /// after all packs were added.
    pub(crate) fn feed_snapshot(
        &mut self,
        repository: &Name,
        snapshot: &SnapshotRecord,
        live: Option<&LiveSet>,
    ) {
        if !snapshot.label.is_backup() {
            return;
        }
        self.snapshots.all += 1;
        if !live.is_some_and(|live| live.intersects(&self.unreadable)) {
            return;
        }
        let for_good = live.is_some_and(|live| live.intersects(&self.gone_for_good));
        self.snapshots.incomplete += 1;
        self.snapshots.for_good += u64::from(for_good);
        self.lost.insert(LostSnapshot {
            committed_ms: snapshot.committed_ms,
            id: snapshot.id,
            repository: repository.clone(),
            kind: snapshot.kind.as_str(),
            for_good,
        });
        if self.lost.len() > WHAT_IF_SNAPSHOTS_MAX {
            self.lost.pop_first();
        }
    }

    /// Finishes the current repository.
    pub(crate) fn end_repo(&mut self, repo: RepoRecord) {
        *self.policies.entry(repo.policy).or_default() += 1;
        let packs = std::mem::take(&mut self.packs);
        let snapshots = std::mem::take(&mut self.snapshots);
        self.unreadable = LiveSet::default();
        self.gone_for_good = LiveSet::default();
        self.sum.add(&packs, &snapshots);
        let fate = RepoFate { repo, packs, snapshots };
        let at = self.sum.worst.partition_point(|known| known.packs.rank() <= fate.packs.rank());
        self.sum.worst.insert(at, fate);
        self.sum.worst.truncate(WHAT_IF_REPOS_MAX);
    }

    /// Finishes the scan. `free` is the free disk space of the nodes that report it.
    pub(crate) fn end(mut self, free: &BTreeMap<NodeId, u64>) -> WhatIf {
        for (id, (_, room)) in &mut self.sum.rebuild.nodes {
            let capacity = self.after.nodes.get(id).map_or(0, |node| node.capacity);
            let offered = capacity.saturating_sub(self.stored.get(id).copied().unwrap_or(0));
            *room = free.get(id).map_or(offered, |free| offered.min(*free));
        }
        self.sum.lost = self.lost.into_iter().rev().collect();
        let nodes: Vec<NodeRecord> = self.before.into_values().collect();
        let fate = |(policy, repositories)| write_fate(policy, repositories, &nodes, &self.gone);
        self.sum.writes = self.policies.into_iter().map(fate).collect();
        self.sum
    }

    /// Shards beyond k on the remaining nodes whose state satisfies `counts`.
    fn spare(&self, pack: &PackRecord, counts: impl Fn(NodeState) -> bool) -> i64 {
        let is_left = |id: &NodeId| {
            !self.gone.contains(id) && self.before.get(id).is_some_and(|node| counts(node.state))
        };
        let left = pack.stripe.shards.iter().filter_map(|shard| shard.node).filter(is_left).count();
        left as i64 - pack.stripe.scheme.k() as i64
    }

    /// Adds the rebuilds that this pack would need, placed as the repair planner would.
    fn predict_repair(&mut self, pack: &PackRecord) {
        let stripe = &pack.stripe;
        let bytes = file_len(stripe.shard_len);
        let good = self.after.good_holders(pack);
        for (_, id) in &good {
            *self.stored.entry(*id).or_default() += bytes;
        }
        if good.len() == stripe.shards.len() || good.len() < stripe.scheme.k() {
            return;
        }
        let (level, choices) = self.after.place(pack, &good);
        let rebuild = &mut self.sum.rebuild;
        rebuild.crowded += u64::from(level > Level::Full);
        let has = |index: u8| good.iter().any(|(held, _)| *held == index);
        for choice in choices.into_iter().filter(|choice| !has(choice.index)) {
            let Some(to) = choice.node else {
                rebuild.homeless += 1;
                rebuild.homeless_bytes += bytes;
                continue;
            };
            let holder = stripe.shards.get(usize::from(choice.index)).and_then(|shard| shard.node);
            let counts = |id| self.before.get(&id).is_some_and(|node| node.state.counts());
            let was_held = holder.is_some_and(counts);
            rebuild.shards += 1;
            rebuild.bytes += bytes;
            rebuild.moved_bytes += stripe.scheme.k() as u64 * stripe.shard_len;
            rebuild.owed += u64::from(!was_held);
            rebuild.nodes.entry(to).or_default().0 += bytes;
        }
    }
}

impl WhatIf {
    fn add(&mut self, packs: &PackFate, snapshots: &SnapshotFate) {
        let sum = |to: &mut Count, more: &Count| {
            to.packs += more.packs;
            to.bytes += more.bytes;
        };
        sum(&mut self.packs.all, &packs.all);
        sum(&mut self.packs.unreadable, &packs.unreadable);
        sum(&mut self.packs.gone, &packs.gone);
        for (spare, count) in &packs.spare {
            sum(self.packs.spare.entry(*spare).or_default(), count);
        }
        self.snapshots.all += snapshots.all;
        self.snapshots.incomplete += snapshots.incomplete;
        self.snapshots.for_good += snapshots.for_good;
        self.repositories += 1;
    }
}

/// The nodes with some of them in this state.
fn with_state(nodes: &[NodeRecord], which: &BTreeSet<NodeId>, state: NodeState) -> Vec<NodeRecord> {
    let set = |node: &NodeRecord| {
        if which.contains(&node.id) && node.state != NodeState::Retired {
            NodeRecord { state, ..node.clone() }
        } else {
            node.clone()
        }
    };
    nodes.iter().map(set).collect()
}

fn write_fate(policy: Policy, repositories: u64, nodes: &[NodeRecord], gone: &BTreeSet<NodeId>) -> WriteFate {
    let writes = |state| try_write(&policy, &with_state(nodes, gone, state));
    WriteFate { policy, repositories, away: writes(NodeState::Down), lost: writes(NodeState::Retired) }
}

/// Simulates writing one pack: compiles the policy, places the shards and checks the write floor.
/// Returns whether the pack would be fully redundant.
fn try_write(policy: &Policy, nodes: &[NodeRecord]) -> Result<bool, String> {
    let scheme = compile(policy, nodes).map_err(|why| why.to_string())?;
    let absent = nodes.iter().filter(|node| !node.takes_shards()).map(|node| node.id).collect();
    let scheme = scheme_without(policy, nodes, &absent, scheme);
    // The stripe id decides which shards a node gets, but not how many.
    let stripe = StripeId([0; 16]);
    let per_node = policy.per_node(scheme);
    let placed = assign(stripe, scheme, per_node, &candidates(nodes), &[], &|_, _| false);
    let shards: Vec<ShardRecord> =
        placed.nodes.iter().map(|node| ShardRecord { node: *node, hash: ShardHash([0; 32]) }).collect();
    if floor_holds(&shards, scheme, policy.floor_nodes) {
        return Ok(placed.level == Level::Full);
    }
    let left = shards_left(&shards, policy.floor_nodes);
    Err(format!(
        "below the write floor: of {} shards ({scheme}) {left} would be left after the loss of {} more node(s), needed are {}",
        scheme.n(),
        policy.floor_nodes,
        scheme.k()
    ))
}

#[cfg(test)]
mod tests;
