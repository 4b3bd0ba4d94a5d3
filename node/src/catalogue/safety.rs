//! Redundancy statistics: unreadable and endangered packs, and the regions whose loss would lose
//! data. A scan visits every pack, so it runs page by page in the background and keeps only totals.

use super::error::CatalogueError;
use super::garbage::GarbageFilter;
use super::view::View;
use farshore_core::catalogue::PackRecord;
use farshore_core::id::{NodeId, PackNo, RepoId};
use farshore_core::policy::{Policy, widest_default};
use farshore_core::topology::{NodeRecord, Region};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The result of a scan of all packs. Garbage counts only in `packs`.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Safety {
    /// Packs scanned.
    pub packs: u64,
    /// Degraded packs: not spread over n nodes within the spread limit. Shards on lost nodes do not
    /// count.
    pub under_target: u64,
    /// Packs with exactly k shards on reachable nodes: readable, with no redundancy left.
    pub endangered: u64,
    /// Packs with fewer than k shards on reachable nodes: unreadable until nodes return.
    pub unreadable: u64,
    /// Regions whose loss would make a readable pack unreadable.
    pub fatal_regions: BTreeSet<Region>,
    /// Providers whose loss would make a readable pack unreadable.
    pub fatal_providers: BTreeSet<String>,
    /// Those regions and providers whose loss the affected repository's policy requires it to
    /// survive. A combination of losses appears as its policy, such as "2 regions".
    pub promised: BTreeSet<String>,
}

impl Safety {
    /// Whether every pack would survive the further loss of any one region.
    pub(crate) fn survives_region(&self) -> bool {
        self.unreadable == 0 && self.fatal_regions.is_empty()
    }
}

/// What each repository must survive. Unless an operator chose its policy, that includes a provider
/// as soon as the nodes allow it, even before the leader has adapted the policy.
fn promises(view: &View) -> Result<BTreeMap<RepoId, Policy>, CatalogueError> {
    let mut policies = view.policies()?;
    let possible = widest_default(&view.nodes()?).providers;
    for (repo, policy) in &mut policies {
        if policy.providers < possible && !view.is_policy_chosen(*repo)? {
            policy.providers = possible;
        }
    }
    Ok(policies)
}

/// False if the policy names several losses at once, and they would leave fewer than `k` shards.
/// That holds for a pack that has not been re-encoded since the policy was strengthened.
fn survives_combined_losses(policy: Policy, shards: &BTreeMap<&Region, usize>, k: usize) -> bool {
    let losses = policy.providers.saturating_add(policy.regions).saturating_add(policy.nodes);
    let regions = shards.iter().flat_map(|(region, held)| std::iter::repeat_n(*region, *held));
    losses < 2 || policy.is_kept(regions, k)
}

/// A scan of all packs in progress. Each page may come from a newer view; a pack counts as it was
/// when it was scanned.
pub(crate) struct SafetyScan {
    nodes: BTreeMap<NodeId, NodeRecord>,
    policies: BTreeMap<RepoId, Policy>,
    garbage: GarbageFilter,
    next: PackNo,
    safety: Safety,
}

impl SafetyScan {
    /// Starts a scan with the node states in `view`.
    pub(crate) fn begin(view: &View) -> Result<Self, CatalogueError> {
        let nodes = view.nodes()?.into_iter().map(|node| (node.id, node)).collect();
        Ok(SafetyScan {
            nodes,
            policies: promises(view)?,
            garbage: GarbageFilter::default(),
            next: PackNo(0),
            safety: Safety::default(),
        })
    }

    /// Replaces the node states with more recent ones.
    #[must_use]
    pub(crate) fn with_nodes(self, nodes: Vec<NodeRecord>) -> Self {
        SafetyScan { nodes: nodes.into_iter().map(|node| (node.id, node)).collect(), ..self }
    }

    /// Scans up to `limit` more packs. Returns the result after the last pack.
    pub(crate) fn step(&mut self, view: &View, limit: usize) -> Result<Option<Safety>, CatalogueError> {
        let page = view.all_packs(self.next, limit)?;
        for pack in &page.rows {
            self.safety.packs += 1;
            if !self.garbage.is_garbage(view, pack)? {
                self.feed(pack);
            }
        }
        match page.next {
            Some(next) => self.next = next,
            None => return Ok(Some(std::mem::take(&mut self.safety))),
        }
        Ok(None)
    }

    fn feed(&mut self, pack: &PackRecord) {
        let k = pack.stripe.scheme.k();
        let region = |id| self.nodes.get(&id).filter(|node| node.state.counts()).map(|node| &node.region);
        // Shards on an unreachable node are expected back, so they do not make a pack degraded. The
        // current risk depends only on shards that are readable now.
        let answering = |id| self.nodes.get(&id).filter(|node| node.state.answers()).map(|node| &node.region);
        let mut by_region = BTreeMap::<&Region, usize>::new();
        for holder in pack.stripe.shards.iter().filter_map(|shard| answering(shard.node?)) {
            *by_region.entry(holder).or_default() += 1;
        }
        let good = by_region.values().sum::<usize>();
        self.safety.under_target += u64::from(!pack.stripe.at_target(region));
        self.safety.endangered += u64::from(good == k);
        self.safety.unreadable += u64::from(good < k);
        if good >= k {
            let policy = self.policies.get(&pack.repo).copied().unwrap_or_default();
            let mut by_provider = BTreeMap::<&str, usize>::new();
            for (region, held) in &by_region {
                *by_provider.entry(region.provider()).or_default() += held;
            }
            if good == pack.stripe.shards.len() && !survives_combined_losses(policy, &by_region, k) {
                self.safety.promised.insert(policy.to_string());
            }
            let is_fatal = |held: usize| good - held < k;
            for (provider, _) in by_provider.into_iter().filter(|(_, held)| is_fatal(*held)) {
                if policy.providers > 0 {
                    self.safety.promised.insert(provider.into());
                }
                self.safety.fatal_providers.insert(provider.into());
            }
            for (region, _) in by_region.into_iter().filter(|(_, held)| is_fatal(*held)) {
                if policy.regions > 0 {
                    self.safety.promised.insert(region.to_string());
                }
                self.safety.fatal_regions.insert(region.clone());
            }
        }
    }
}
