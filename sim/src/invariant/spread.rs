//! Invariant 2: shards are spread as the policy requires.
//!
//! A pack that the catalogue does not list as degraded must meet its target and survive the losses
//! that its policy names. The check recomputes both from the shard placement, assuming the worst
//! providers, regions and nodes are lost. During a policy change a pack may follow an earlier
//! policy. At the end all packs must follow the last one.

use super::{Invariant, Moment, Scene};
use farshore_core::catalogue::{Act, AuditRecord, PackRecord, RepoAct};
use farshore_core::id::{NodeId, RepoId};
use farshore_core::limits::PAGE_ROWS_MAX;
use farshore_core::policy::Policy;
use std::collections::{BTreeMap, BTreeSet};

/// Checks that fully redundant packs satisfy their policy.
#[derive(Default)]
pub struct Spread {
    /// All policies that each repository has had, and its current one.
    policies: BTreeMap<RepoId, (BTreeSet<Policy>, Policy)>,
}

impl Spread {
    fn note_policies(&mut self, scene: &Scene<'_>) -> Result<(), String> {
        for repo in scene.view.repos(None, PAGE_ROWS_MAX).map_err(|e| e.to_string())?.rows {
            let known = self.policies.entry(repo.id).or_insert((BTreeSet::new(), repo.policy));
            known.0.insert(repo.policy);
            known.1 = repo.policy;
        }
        // A backup can start under a policy that holds only between two checks.
        for (seq, stored) in scene.view.audit(1, PAGE_ROWS_MAX).map_err(|e| e.to_string())? {
            if let Ok(record) = AuditRecord::open(seq, &stored)
                && let Act::ChangeRepository { repo, act: RepoAct::SetPolicy { policy, .. }, .. } =
                    record.entry.act
            {
                self.policies.entry(repo).and_modify(|known| _ = known.0.insert(policy));
            }
        }
        Ok(())
    }
}

impl Invariant for Spread {
    fn name(&self) -> &'static str {
        "spread"
    }
    fn statement(&self) -> &'static str {
        "a fully redundant stripe keeps k shards after the loss of the providers and regions that its policy names"
    }
    fn check(&mut self, scene: &mut Scene<'_>) -> Result<u64, String> {
        if scene.moment == Moment::Step {
            return Ok(0);
        }
        self.note_policies(scene)?;
        let mut facts = 0;
        for pack in scene.packs {
            if scene.view.is_under_target(pack.no).map_err(|e| e.to_string())? {
                continue;
            }
            facts += 1;
            let Some((had, last)) = self.policies.get(&pack.repo) else { continue };
            let had = had.iter().copied();
            let last = [*last].into_iter();
            let why = match scene.moment {
                Moment::End => policy_breach(scene, pack, last),
                _ => policy_breach(scene, pack, had),
            };
            if let Some(why) = why {
                return Err(format!("pack {} counts as fully redundant, but {why}", pack.id));
            }
        }
        Ok(facts)
    }
}

fn policy_breach(
    scene: &Scene<'_>,
    pack: &PackRecord,
    policies: impl Iterator<Item = Policy>,
) -> Option<String> {
    let mut held = BTreeMap::<String, BTreeMap<NodeId, usize>>::new();
    for shard in &pack.stripe.shards {
        let Some(node) = shard.node else { return Some("a shard has no holder".into()) };
        // The record of a lost node still has its region.
        let record = scene.view.node(node).ok()??;
        *held.entry(record.region.to_string()).or_default().entry(node).or_default() += 1;
    }
    let nodes = || held.values().flatten();
    if let Some((node, count)) = nodes().find(|(_, count)| **count > 1) {
        return Some(format!("node {node} holds {count} of its shards"));
    }
    let in_region = |region: &BTreeMap<NodeId, usize>| region.values().sum::<usize>();
    let spread = usize::from(pack.stripe.scheme.spread());
    if let Some((region, crowd)) = held.iter().find(|(_, region)| in_region(region) > spread) {
        return Some(format!(
            "region {region} holds {} of its shards, above the limit of {spread}",
            crowd.len()
        ));
    }
    let mut largest: Vec<usize> = held.values().map(in_region).collect();
    largest.sort_unstable_by(|a, b| b.cmp(a));
    let mut at_provider = BTreeMap::<&str, usize>::new();
    for (region, nodes) in &held {
        *at_provider.entry(region.split('/').next().unwrap_or_default()).or_default() += in_region(nodes);
    }
    let mut providers: Vec<usize> = at_provider.into_values().collect();
    providers.sort_unstable_by(|a, b| b.cmp(a));
    let mut breaks = None;
    for policy in policies {
        // No node holds more than one shard, so each further node costs one shard.
        let lost = largest.iter().take(policy.regions.into()).sum::<usize>() + usize::from(policy.nodes);
        // This is exact for the generated policies, which name providers or regions but never both.
        let lost = lost + providers.iter().take(policy.providers.into()).sum::<usize>();
        let left = pack.stripe.shards.len().saturating_sub(lost);
        let k = pack.stripe.scheme.k();
        if left >= k {
            return None;
        }
        breaks = Some(format!("\"{policy}\" can leave {left} of its shards, and {k} are needed"));
    }
    breaks
}
