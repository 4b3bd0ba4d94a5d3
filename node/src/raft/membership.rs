//! Raft membership changes. The leader makes them one step at a time, each through the log.
//!
//! Every node in the catalogue is at least a learner, except for guests. `voters.rs` decides which ones vote.

use super::Consensus;
use super::roster::Role;
use super::types::Metrics;
use super::voters::next_voters_for;
use farshore_core::catalogue::Command;
use farshore_core::id::NodeId;
use farshore_core::policy::Policy;
use farshore_core::topology::{NodeRecord, NodeState};
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ChangeMembershipError, ClientWriteError, InitializeError, RaftError};
use openraft::{BasicNode, ChangeMembers};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// Why membership did not change.
#[derive(Debug, thiserror::Error)]
pub enum MembershipError {
    /// This node is not the leader, or the change has to wait. Retry later.
    #[error("membership cannot change now: {0}")]
    Later(String),
    /// The change is invalid.
    #[error("membership change refused: {0}")]
    Refused(String),
    /// The replica has stopped.
    #[error("this node's catalogue replica has stopped: {0}")]
    Stopped(String),
}

/// One step towards the membership that the catalogue's nodes call for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Step {
    /// Adds these nodes as learners, or updates their addresses.
    SetNodes(BTreeMap<NodeId, String>),
    /// Removes these learners.
    RemoveLearners(BTreeSet<NodeId>),
    /// Replaces the set of voters.
    SetVoters(BTreeSet<NodeId>),
}

/// The current Raft membership, as input to [`plan`].
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Members {
    /// Every replica, with its address in the log.
    pub nodes: BTreeMap<NodeId, String>,
    /// The replicas that vote.
    pub voters: BTreeSet<NodeId>,
    /// During joint consensus, the new voters. Until it ends, a commit needs a majority of both
    /// sets.
    pub joining: Option<BTreeSet<NodeId>>,
    /// Replicas whose log is nearly up to date.
    pub fresh: BTreeSet<NodeId>,
}

/// The next step from `members` towards the membership that `nodes` and the policies call for, if any. Pure.
fn plan_for(policies: &[Policy], members: &Members, nodes: &[NodeRecord]) -> Option<Step> {
    // Finish a joint configuration first. The leader that began it may have crashed.
    if let Some(voters) = &members.joining {
        return Some(Step::SetVoters(voters.clone()));
    }
    let wanted = |node: &&NodeRecord| node.state != NodeState::Retired;
    let stale = |node: &&NodeRecord| members.nodes.get(&node.id) != Some(&node.addr);
    // A lost node is not added again until it is back.
    let known = |node: &&NodeRecord| members.nodes.contains_key(&node.id) || node.state.counts();
    let set: BTreeMap<NodeId, String> =
        nodes.iter().filter(wanted).filter(known).filter(stale).map(|n| (n.id, n.addr.clone())).collect();
    if !set.is_empty() {
        return Some(Step::SetNodes(set));
    }
    if let Some(voters) = next_voters_for(policies, nodes, &members.voters, &members.fresh) {
        return Some(Step::SetVoters(voters));
    }
    let retired = nodes.iter().filter(|n| n.state == NodeState::Retired).map(|n| n.id);
    let gone: BTreeSet<NodeId> =
        retired.filter(|id| members.nodes.contains_key(id) && !members.voters.contains(id)).collect();
    if gone.is_empty() { None } else { Some(Step::RemoveLearners(gone)) }
}

/// Whether the voters may change from `old` to `new`, given the replicas that answer.
///
/// Those of the new set must be a majority of it. They must also be a majority of the old set, or
/// all that stay of it, because both sets decide until the change is committed. A departing voter
/// does not count: once it has logged its removal it neither stands for election nor votes for a
/// node that lacks the entry.
fn keeps_quorum(old: &BTreeSet<NodeId>, new: &BTreeSet<NodeId>, answers: impl Fn(NodeId) -> bool) -> bool {
    let staying = || old.intersection(new);
    new.iter().filter(|id| answers(**id)).count() > new.len() / 2
        && staying().filter(|id| answers(**id)).count() >= staying().count().min(old.len() / 2 + 1)
}

impl Consensus {
    /// Whether this replica has ever stored a vote or a log entry.
    pub async fn is_initialized(&self) -> Result<bool, MembershipError> {
        self.inner.replica.is_initialized().await.map_err(|e| MembershipError::Stopped(e.to_string()))
    }

    /// Makes these nodes the initial voters. Returns false if the replica is already initialised.
    pub(crate) async fn bootstrap(&self, voters: &[(NodeId, String)]) -> Result<bool, MembershipError> {
        let replica = &self.inner.replica;
        if self.is_initialized().await? {
            return Ok(false);
        }
        let members: BTreeMap<u64, BasicNode> =
            voters.iter().map(|(id, addr)| (id.0, BasicNode::new(addr))).collect();
        match replica.initialize(members).await {
            Ok(()) => Ok(true),
            Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(false),
            Err(RaftError::APIError(e)) => Err(MembershipError::Refused(e.to_string())),
            Err(RaftError::Fatal(e)) => Err(MembershipError::Stopped(e.to_string())),
        }
    }

    /// Adds a node as a learner, or updates its address. Leader only.
    #[cfg(test)]
    pub(crate) async fn admit(&self, node: NodeId, addr: &str) -> Result<(), MembershipError> {
        self.enact(Step::SetNodes(BTreeMap::from([(node, addr.to_string())]))).await
    }

    /// Takes the next step towards the membership that `nodes` call for. Returns true if it took
    /// one, so the caller should call again. Leader only.
    pub(crate) async fn reconcile(&self, nodes: &[NodeRecord]) -> Result<bool, MembershipError> {
        if !self.is_leader() {
            return Err(MembershipError::Later("this node is not the leader".into()));
        }
        for node in nodes {
            self.inner.peers.set(node.id, &node.addr);
        }
        let metrics = self.inner.replica.metrics();
        let mut members = members_of(&metrics.borrow_watched(), self.inner.tuning.keep_logs);
        let nodes = &self.allow_for_guests(&mut members, nodes.to_vec());
        let policies = self.catalogue().view().and_then(|view| view.distinct_policies());
        let policies = policies.map_err(|error| MembershipError::Stopped(error.to_string()))?;
        let Some(step) = plan_for(&policies, &members, nodes) else { return Ok(false) };
        // A joint configuration already needs the new majority, so finishing it risks nothing.
        if let (Step::SetVoters(next), None) = (&step, &members.joining) {
            self.confirm_voters(&members.voters, next).await?;
        }
        tracing::info!(?step, "change membership");
        self.enact(step).await.map(|()| true)
    }

    /// Keeps the plan from adding nodes of this process that run no replica. Since they cannot take a vote, it
    /// also stays with a node that has only lost its store.
    fn allow_for_guests(&self, members: &mut Members, mut nodes: Vec<NodeRecord>) -> Vec<NodeRecord> {
        let roster = &self.inner.roster;
        for node in nodes.iter_mut().filter(|node| node.state != NodeState::Retired) {
            let Some(role) = roster.role(node.id) else { continue };
            if role != Role::Replica {
                members.nodes.entry(node.id).or_insert_with(|| node.addr.clone());
            }
            if role != Role::Ended && node.state == NodeState::Lost && roster.has(Role::Guest) {
                node.state = NodeState::Down;
            }
        }
        nodes
    }

    /// Removes a node from the membership, so that its votes and acknowledgements no longer count.
    /// Only then may it safely return with an empty replica. Leader only.
    pub(crate) async fn expel(&self, node: NodeId) -> Result<(), MembershipError> {
        if !self.is_leader() {
            return Err(MembershipError::Later("this node is not the leader".into()));
        }
        // A deposed leader would not know of later changes to the voters.
        self.confirm_once().await.map_err(|error| MembershipError::Later(error.to_string()))?;
        let members = members_of(&self.inner.replica.metrics().borrow_watched(), self.inner.tuning.keep_logs);
        if members.joining.is_some() {
            return Err(MembershipError::Later("a change of voters is under way".into()));
        }
        if !members.nodes.contains_key(&node) {
            return Ok(());
        }
        if !members.voters.contains(&node) {
            return self.enact(Step::RemoveLearners(BTreeSet::from([node]))).await;
        }
        let rest: BTreeSet<NodeId> = members.voters.iter().copied().filter(|voter| *voter != node).collect();
        if rest.is_empty() {
            return Err(MembershipError::Refused("it is the only voter".into()));
        }
        self.confirm_voters(&members.voters, &rest).await?;
        self.enact(Step::SetVoters(rest)).await?;
        self.enact(Step::RemoveLearners(BTreeSet::from([node]))).await
    }

    /// The sets of voters of which each must have a majority: two during a change, otherwise one.
    pub fn voter_sets(&self) -> Vec<BTreeSet<NodeId>> {
        let config = self.inner.replica.metrics().borrow_watched().membership_config.clone();
        let sets = config.membership().get_joint_config().iter();
        sets.map(|set| set.iter().copied().map(NodeId).collect()).collect()
    }

    /// Appends an entry and waits until enough of the `new` voters have stored it. Node states are
    /// no evidence, because a destroyed node is up until a leader has missed its heartbeats.
    async fn confirm_voters(
        &self,
        old: &BTreeSet<NodeId>,
        new: &BTreeSet<NodeId>,
    ) -> Result<(), MembershipError> {
        let too_few = || MembershipError::Later("too few of the new voters answer".into());
        // An outage can last days, and must not add an entry at every heartbeat.
        if !keeps_quorum(old, new, |id| self.time_since_contact(id) == Some(Duration::ZERO)) {
            return Err(too_few());
        }
        let before = self.status().last_log;
        let deadline = Instant::now() + Duration::from_millis(self.inner.tuning.election_max_ms);
        // Who has stored the entry is read below, whether or not it commits.
        let _ =
            tokio::time::timeout_at(deadline, self.propose_leading(Command::Recheck { packs: Vec::new() }))
                .await;
        let mut metrics = self.inner.replica.metrics();
        let stored = metrics.wait_until(|now| {
            let matched = |id: NodeId| *now.replication.as_ref()?.get(&id.0)?;
            keeps_quorum(old, new, |id| matched(id).is_some_and(|at| at.index > before))
        });
        if !matches!(tokio::time::timeout_at(deadline, stored).await, Ok(Ok(_))) {
            return Err(too_few());
        }
        if self.voter_sets() != std::slice::from_ref(old) {
            return Err(MembershipError::Later("the voters have changed meanwhile".into()));
        }
        Ok(())
    }

    async fn enact(&self, step: Step) -> Result<(), MembershipError> {
        let ids = |nodes: BTreeSet<NodeId>| nodes.into_iter().map(|n| n.0).collect::<BTreeSet<u64>>();
        let change = match step {
            Step::SetNodes(nodes) => ChangeMembers::SetNodes(
                nodes.into_iter().map(|(id, addr)| (id.0, BasicNode::new(addr))).collect(),
            ),
            Step::RemoveLearners(nodes) => ChangeMembers::RemoveNodes(ids(nodes)),
            Step::SetVoters(nodes) => ChangeMembers::ReplaceAllVoters(ids(nodes)),
        };
        // A former voter stays as a learner, because it may still hold shards.
        let changed = Box::pin(self.inner.replica.change_membership(change, true));
        match tokio::time::timeout_at(self.deadline(), changed).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(RaftError::Fatal(e))) => Err(MembershipError::Stopped(e.to_string())),
            Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_)))) => {
                Err(MembershipError::Later("this node is not the leader".into()))
            }
            Ok(Err(RaftError::APIError(
                e @ (ClientWriteError::LogEntryDiscarded(_)
                | ClientWriteError::ChangeMembershipError(
                    ChangeMembershipError::InProgress(_) | ChangeMembershipError::UncommittedLeaderLog(_),
                )),
            ))) => Err(MembershipError::Later(e.to_string())),
            Ok(Err(RaftError::APIError(e))) => Err(MembershipError::Refused(e.to_string())),
            Err(_) => Err(MembershipError::Later("no majority agreed in time".into())),
        }
    }
}

fn members_of(metrics: &Metrics, lag_max: u64) -> Members {
    let config = metrics.membership_config.membership();
    let last = metrics.last_log_index.unwrap_or(0);
    let caught_up = |at: Option<u64>| at.is_some_and(|at| at + lag_max >= last);
    let replication = metrics.replication.iter().flatten();
    Members {
        nodes: config.nodes().map(|(id, node)| (NodeId(*id), node.addr.clone())).collect(),
        voters: config.voter_ids().map(NodeId).collect(),
        joining: match config.get_joint_config().as_slice() {
            [_, .., last] => Some(last.iter().copied().map(NodeId).collect()),
            _ => None,
        },
        fresh: replication
            .filter(|(_, at)| caught_up(at.map(|id| id.index)))
            .map(|(id, _)| NodeId(*id))
            .collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(id: u64, region: &str, state: NodeState) -> NodeRecord {
        NodeRecord {
            id: NodeId(id),
            name: "n".parse().unwrap(),
            region: region.parse().unwrap(),
            zone: None,
            addr: format!("n{id}:1"),
            capacity: 1,
            state,
        }
    }
    fn members(nodes: &[u64], voters: &[u64], fresh: &[u64]) -> Members {
        let ids = |ids: &[u64]| ids.iter().copied().map(NodeId).collect();
        Members {
            nodes: nodes.iter().map(|id| (NodeId(*id), format!("n{id}:1"))).collect(),
            voters: ids(voters),
            joining: None,
            fresh: ids(fresh),
        }
    }
    use NodeState::*;

    #[test]
    fn unknown_and_moved_nodes_are_set_first() {
        let mut members = members(&[1, 2], &[1], &[1, 2]);
        members.nodes.insert(NodeId(2), "old:1".into());
        let nodes = [node(1, "a/a", Up), node(2, "a/b", Up), node(3, "a/c", Up), node(4, "a/c", Lost)];
        let set = BTreeMap::from([(NodeId(2), "n2:1".into()), (NodeId(3), "n3:1".into())]);
        assert_eq!(plan_for(&[], &members, &nodes), Some(Step::SetNodes(set)));
    }

    #[test]
    fn a_voter_that_has_to_go_gives_its_vote_to_a_learner_that_is_up_to_date() {
        let nodes = [node(1, "a/a", Up), node(2, "a/b", Lost), node(3, "a/c", Up), node(4, "a/b", Up)];
        let fresh = members(&[1, 2, 3, 4], &[1, 2, 3], &[1, 3, 4]);
        let voters = BTreeSet::from([1, 3, 4].map(NodeId));
        assert_eq!(plan_for(&[], &fresh, &nodes), Some(Step::SetVoters(voters)));
        let behind = members(&[1, 2, 3, 4], &[1, 2, 3], &[1, 3]);
        assert_eq!(plan_for(&[], &behind, &nodes), None);
    }

    /// If the leader crashes in a joint configuration, the next one must finish the change.
    /// Otherwise the lost voter stays in one of the two quorums forever.
    #[test]
    fn a_joint_configuration_is_finished_first() {
        let nodes = [node(1, "a/a", Up), node(2, "a/b", Lost), node(3, "a/c", Up), node(4, "a/b", Up)];
        let last = BTreeSet::from([1, 3, 4].map(NodeId));
        let joint = members(&[1, 2, 3, 4], &[1, 2, 3, 4], &[1, 3, 4]);
        let joint = Members { joining: Some(last.clone()), ..joint };
        assert_eq!(plan_for(&[], &joint, &nodes), Some(Step::SetVoters(last)));
    }

    #[test]
    fn a_change_needs_answers_from_a_majority_without_the_departing_voter() {
        let allows = |old: &[u64], new: &[u64], answering: &[u64]| {
            let ids = |ids: &[u64]| ids.iter().copied().map(NodeId).collect();
            keeps_quorum(&ids(old), &ids(new), |id| answering.contains(&id.0))
        };
        assert!(allows(&[1, 2, 3], &[1, 2, 4], &[1, 2, 4]), "a dead voter is replaced");
        assert!(!allows(&[1, 2, 3], &[2, 3, 4], &[1, 3, 4]), "the old majority needs the departing one");
        assert!(!allows(&[1, 2, 3, 4, 5], &[1, 2, 3, 4], &[1, 2, 5]));
        assert!(allows(&[1, 2, 3, 4, 5], &[1, 2, 3, 4], &[1, 2, 3]));
        assert!(!allows(&[1, 2, 3, 4], &[1, 2, 3], &[1, 2, 4]));
        assert!(!allows(&[1], &[1, 2], &[1]));
        assert!(allows(&[1], &[2], &[1, 2]) && allows(&[1, 2], &[2], &[1, 2]));
    }

    #[test]
    fn a_retired_voter_is_replaced_before_a_lost_one() {
        let nodes = [
            node(1, "a/a", Retired),
            node(2, "a/b", Lost),
            node(3, "a/c", Up),
            node(4, "a/d", Up),
            node(5, "a/d", Up),
        ];
        let voting = members(&[1, 2, 3, 4, 5], &[1, 2, 3], &[2, 3, 4, 5]);
        assert_eq!(
            plan_for(&[], &voting, &nodes),
            Some(Step::SetVoters(BTreeSet::from([2, 3, 4].map(NodeId))))
        );
    }

    #[test]
    fn a_retired_node_gives_up_its_vote_and_then_its_replica() {
        let nodes = [node(1, "a/a", Up), node(2, "a/b", Retired), node(3, "a/c", Up), node(4, "a/c", Up)];
        let voting = members(&[1, 2, 3, 4], &[1, 2, 3], &[1, 3, 4]);
        assert_eq!(
            plan_for(&[], &voting, &nodes),
            Some(Step::SetVoters(BTreeSet::from([1, 3, 4].map(NodeId))))
        );
        let gone = members(&[1, 2, 3, 4], &[1, 3, 4], &[1, 3, 4]);
        assert_eq!(plan_for(&[], &gone, &nodes), Some(Step::RemoveLearners(BTreeSet::from([NodeId(2)]))));
    }
}
