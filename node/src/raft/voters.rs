//! Who should vote. Pure: nodes, present voters and up-to-date learners in, the wanted voters out.
//!
//! The set is odd, and survives as much as possible: first the providers and regions that policies
//! name, then any one provider, any one region, and the further nodes that policies name.
//!
//! The sets that are compared come from a greedy choice for each size and each limit of voters per
//! provider. It takes the fewest lost voters, then the fewest draining ones, then spreads over
//! regions, providers and zones, then prefers witnesses, then present voters. The domains are
//! nested, so taking the best node at each turn gives the best set.

use farshore_core::id::NodeId;
use farshore_core::policy::Policy;
use farshore_core::topology::{NodeRecord, NodeState, Region};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// Minimum and maximum number of voters, given enough nodes. More voters would only slow down
/// commits.
const VOTERS: (usize, usize) = (3, 7);

/// A node that may vote.
struct Candidate<'a> {
    id: NodeId,
    grade: Grade,
    /// `None` for an initial voter that is not in the catalogue yet.
    region: Option<&'a Region>,
    zone: &'a str,
    witness: bool,
    votes: bool,
}

/// How suitable a node is as a voter, best first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Grade {
    /// Up, or expected to come back.
    Fit,
    /// Draining.
    Leaving,
    /// Lost. It keeps its vote only if no other node can take it.
    Lost,
}

/// The target set of voters. `fresh` are the replicas whose log is nearly up to date; only they can
/// gain a vote.
pub fn choose_voters(
    nodes: &[NodeRecord],
    voters: &BTreeSet<NodeId>,
    fresh: &BTreeSet<NodeId>,
) -> BTreeSet<NodeId> {
    choose_voters_for(&[], nodes, voters, fresh)
}

/// Like [`choose_voters`], for a cluster whose repositories have these policies.
pub fn choose_voters_for(
    policies: &[Policy],
    nodes: &[NodeRecord],
    voters: &BTreeSet<NodeId>,
    fresh: &BTreeSet<NodeId>,
) -> BTreeSet<NodeId> {
    let candidates = candidates(nodes, voters, fresh);
    let usual = most_voters(nodes);
    let sizes = (1..=VOTERS.1.min(candidates.len())).step_by(2);
    // Of equal sets the last wins, which is the one without a limit per provider.
    let shapes = sizes.flat_map(|size| (1..=size / 2).chain([size]).map(move |limit| (size, limit)));
    let sets = shapes.map(|(size, per_provider)| best_of(&candidates, size, per_provider));
    // Exceed the usual size only to survive more. On a tie prefer the larger set, which puts
    // commits on more disks.
    let best = sets
        .max_by_key(|set| (goals_met(policies, set), Reverse(set.len().max(usual)), spare(set), set.len()));
    let chosen = best.unwrap_or_default();
    // There are no candidates before the cluster is bootstrapped.
    if chosen.is_empty() { voters.clone() } else { chosen.into_iter().map(|c| c.id).collect() }
}

/// Whether a majority of `voters` voters is left after any loss that the policy names. `working`
/// has the region of each voter that can be counted on.
pub fn quorum_survives<'a>(
    policy: &Policy,
    voters: usize,
    working: impl IntoIterator<Item = &'a Region>,
) -> bool {
    policy.is_kept(working, voters / 2 + 1)
}

/// How many goals of each rank the set survives, the most important rank first.
fn goals_met(policies: &[Policy], set: &[&Candidate]) -> [usize; 4] {
    let working = || set.iter().filter(|c| c.grade == Grade::Fit).filter_map(|c| c.region);
    let met = |goal: &Policy| usize::from(quorum_survives(goal, set.len(), working()));
    let names_domains = policies.iter().filter(|policy| policy.names_domains());
    [
        names_domains.map(|policy| met(&policy.whole_domains())).sum(),
        met(&Policy::ONE_PROVIDER),
        met(&Policy::default()),
        policies.iter().map(met).sum(),
    ]
}

/// The voters after one step towards [`choose_voters`], or `None` if no step is needed. A step
/// adds, removes or replaces one voter. Only a removal reduces the number of live voters.
pub(crate) fn next_voters_for(
    policies: &[Policy],
    nodes: &[NodeRecord],
    voters: &BTreeSet<NodeId>,
    fresh: &BTreeSet<NodeId>,
) -> Option<BTreeSet<NodeId>> {
    let wanted = choose_voters_for(policies, nodes, voters, fresh);
    let grade_of = |id: &NodeId| {
        let node = nodes.iter().find(|node| node.id == *id);
        node.map_or(Grade::Fit, |node| grade(node.state))
    };
    // Remove retired voters first, because a lost node may have lost only its store, and still vote.
    let is_retired =
        |id: &NodeId| nodes.iter().any(|node| node.id == *id && node.state == NodeState::Retired);
    let worst = voters.difference(&wanted).max_by_key(|id| (grade_of(id), is_retired(id))).copied();
    let replacement = wanted.difference(voters).next().copied();
    // One or two healthy voters wait for an expected third, which may be resyncing. Shrinking to one would be
    // worse, and under another leader the resyncs would start over.
    let expected = nodes.iter().filter(|node| grade(node.state) == Grade::Fit).count();
    let are_few_and_fit = matches!(voters.len(), 1 | 2) && voters.iter().all(|id| grade_of(id) == Grade::Fit);
    if are_few_and_fit && wanted.len() == 1 && expected > 2 {
        return None;
    }
    let next: BTreeSet<NodeId> =
        voters.iter().copied().filter(|id| Some(*id) != worst).chain(replacement).collect();
    (next != *voters).then_some(next)
}

/// Whether the cluster would have enough voters without `leaving`. `voters` are the current voters.
pub(crate) fn can_spare(nodes: &[NodeRecord], voters: &BTreeSet<NodeId>, leaving: NodeId) -> bool {
    if !voters.contains(&leaving) {
        return true;
    }
    let rest: Vec<NodeRecord> = nodes.iter().filter(|node| node.id != leaving).cloned().collect();
    let others = voters.iter().copied().filter(|id| *id != leaving).collect::<BTreeSet<_>>();
    // Assume that every node that is up will have caught up by then.
    let fresh = rest.iter().filter(|node| node.state == NodeState::Up).map(|node| node.id).collect();
    choose_voters(&rest, &others, &fresh).len() >= voters.len().min(VOTERS.0)
}

fn grade(state: NodeState) -> Grade {
    match state {
        NodeState::Up | NodeState::Suspect | NodeState::Down => Grade::Fit,
        NodeState::Draining => Grade::Leaving,
        NodeState::Lost | NodeState::Retired => Grade::Lost,
    }
}

/// The usual number of voters: one per region, odd, and within [`VOTERS`]. A lost region counts
/// until an operator removes its nodes. A draining region does not count.
fn most_voters(nodes: &[NodeRecord]) -> usize {
    let stays = |node: &&NodeRecord| !matches!(node.state, NodeState::Draining | NodeState::Retired);
    let regions: BTreeSet<&str> = nodes.iter().filter(stays).map(|node| node.region.as_str()).collect();
    let most = regions.len().clamp(VOTERS.0, VOTERS.1);
    most - usize::from(most.is_multiple_of(2))
}

fn candidates<'a>(
    nodes: &'a [NodeRecord],
    voters: &BTreeSet<NodeId>,
    fresh: &BTreeSet<NodeId>,
) -> Vec<Candidate<'a>> {
    let may = |node: &&NodeRecord| match node.state {
        NodeState::Retired => false,
        _ if voters.contains(&node.id) => true,
        state => state == NodeState::Up && fresh.contains(&node.id),
    };
    let known = nodes.iter().filter(may).map(|node| Candidate {
        id: node.id,
        grade: grade(node.state),
        region: Some(&node.region),
        zone: node.zone.as_ref().map_or("", |zone| zone.as_str()),
        witness: node.is_witness(),
        votes: voters.contains(&node.id),
    });
    // An initial voter that is not in the catalogue yet is assumed to be healthy.
    let unknown = voters.iter().filter(|id| nodes.iter().all(|node| node.id != **id)).map(|id| Candidate {
        id: *id,
        grade: Grade::Fit,
        region: None,
        zone: "",
        witness: false,
        votes: true,
    });
    known.chain(unknown).collect()
}

/// The best set of this size that has at most `per_provider` voters at one provider, as far as
/// possible.
fn best_of<'c, 'a>(
    candidates: &'c [Candidate<'a>],
    size: usize,
    per_provider: usize,
) -> Vec<&'c Candidate<'a>> {
    let mut chosen: Vec<&Candidate> = Vec::new();
    let mut left: BTreeMap<NodeId, &Candidate> = candidates.iter().map(|c| (c.id, c)).collect();
    while chosen.len() < size {
        let rank = |c: &Candidate| {
            // An unknown node shares no failure domain with any other.
            let shared = |same: &dyn Fn(&Candidate) -> bool| {
                chosen.iter().filter(|other| c.region.is_some() && same(other)).count()
            };
            let region = shared(&|other| other.region == c.region);
            let provider =
                shared(&|other| other.region.map(Region::provider) == c.region.map(Region::provider));
            let zone = shared(&|other| other.region == c.region && other.zone == c.zone);
            (c.grade, provider >= per_provider, region, provider, zone, !c.witness, !c.votes, c.id)
        };
        let Some(best) = left.values().min_by_key(|c| rank(c)).copied() else { break };
        left.remove(&best.id);
        chosen.push(best);
    }
    chosen
}

/// How many more voters can be lost without losing the quorum. Negative if it is already lost.
fn spare(chosen: &[&Candidate]) -> isize {
    let living = chosen.iter().filter(|c| c.grade < Grade::Lost).count();
    living as isize - (chosen.len() / 2 + 1) as isize
}

#[cfg(test)]
mod tests;
