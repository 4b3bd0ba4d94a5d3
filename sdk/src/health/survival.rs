//! Whether the data and the Raft quorum survive the loss of a provider, or the losses that a
//! repository's policy names.
#![expect(missing_docs, reason = "the names say it")]

use farshore_client::api::{ClusterStatus, NodeStatus, StatusDetails};
use farshore_core::policy::Policy;
use farshore_core::topology::{NodeRecord, NodeState};
use farshore_node::raft::voters::{choose_voters_for, quorum_survives};
use std::collections::BTreeSet;

/// A view of the status that evaluates the loss of failure domains.
pub struct Survival<'a> {
    pub status: &'a ClusterStatus,
    pub details: &'a StatusDetails,
}

impl Survival<'_> {
    /// Whether all data survives the loss of any one provider; `None` if that is not known yet.
    pub fn data(&self) -> Option<bool> {
        let survives = self.details.fatal_providers.as_ref()?.is_empty() && self.status.unreadable == 0;
        (!survives || !self.has_missing_shards()).then_some(survives)
    }

    /// Whether the catalogue counts shards that their nodes cannot find.
    pub fn has_missing_shards(&self) -> bool {
        self.details.facts.values().any(|facts| facts.missing_shards > 0)
    }

    /// Whether a majority of the voters stays reachable after the loss of any one provider.
    pub fn quorum(&self) -> bool {
        self.quorum_fatal_providers().is_empty()
    }

    /// Providers whose loss would end the quorum.
    pub fn quorum_fatal_providers(&self) -> Vec<&str> {
        let answers = |n: &&NodeStatus| n.node.state.answers() || self.runs_without_store(n);
        let without = |provider: &str| {
            self.voters().filter(answers).filter(|n| n.node.region.provider() != provider).count()
        };
        let providers: BTreeSet<&str> = self.voters().map(|n| n.node.region.provider()).collect();
        providers.into_iter().filter(|provider| without(provider) * 2 <= self.voters().count()).collect()
    }

    /// Policies whose losses the quorum would not survive, even if every unreachable voter
    /// returned.
    pub fn unmet_policies(&self) -> Vec<Policy> {
        self.details.policies.iter().copied().filter(|policy| !self.voters_survive(policy)).collect()
    }

    /// The provider and region parts of the policies, where that loss alone ends the quorum.
    pub(crate) fn unmet_domains(&self) -> BTreeSet<Policy> {
        let domains = self.details.policies.iter().map(Policy::whole_domains);
        domains.filter(|goal| goal.names_domains() && !self.voters_survive(goal)).collect()
    }

    /// Advice on how to make the quorum survive this goal.
    pub(crate) fn remedy(&self, goal: &Policy) -> String {
        let nodes: Vec<NodeRecord> = self.status.nodes.iter().map(|n| n.node.clone()).collect();
        if can_keep_quorum(goal, &nodes) {
            return "wait a minute for the voters to be reassigned; if this persists, two repositories' \
                    policies need different voters: add a witness at another provider"
                .into();
        }
        let place = if goal.providers > 0 { "at another provider" } else { "in another region" };
        format!("add a witness {place}; it votes and stores no shards (role = \"witness\" in its node.toml)")
    }

    /// Whether the node's storage has failed. Such a node counts as down, but still votes.
    fn runs_without_store(&self, node: &NodeStatus) -> bool {
        self.details.store_errors.contains_key(&node.node.id)
    }

    fn voters(&self) -> impl Iterator<Item = &NodeStatus> {
        self.status.nodes.iter().filter(|n| n.voter)
    }

    fn voters_survive(&self, goal: &Policy) -> bool {
        let working = self.voters().filter(|n| n.node.state.counts() || self.runs_without_store(n));
        quorum_survives(goal, self.voters().count(), working.map(|n| &n.node.region))
    }
}

/// Whether voters can be chosen among these nodes so that the quorum survives the goal.
pub fn can_keep_quorum(goal: &Policy, nodes: &[NodeRecord]) -> bool {
    let expected = |node: &&NodeRecord| node.state.counts() && node.state != NodeState::Draining;
    let nodes: Vec<NodeRecord> = nodes.iter().filter(expected).cloned().collect();
    let all = nodes.iter().map(|node| node.id).collect();
    let voters = choose_voters_for(&[*goal], &nodes, &all, &all);
    let regions = nodes.iter().filter(|node| voters.contains(&node.id)).map(|node| &node.region);
    quorum_survives(goal, voters.len(), regions)
}
