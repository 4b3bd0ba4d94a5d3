//! Proposals and linearizable reads from any node. Each call is forwarded to the leader in one hop
//! and retried until its deadline.

use super::Consensus;
use super::admission::Load;
use super::encoding::{Payload, PayloadError, open_asked, open_reply, seal_asked};
use super::network::within;
use super::types::Types;
use bytes::Bytes;
use farshore_core::catalogue::{Actor, Asked, Command, Proposal, Refusal, Reply};
use farshore_core::id::NodeId;
use farshore_core::limits::COMMAND_BYTES_MAX;
use farshore_core::mutant::{Mutant, mutant};
use farshore_proto::channel::{self, Channel};
use farshore_proto::convert::raft::era_to_wire;
use farshore_proto::status::ApiError;
use farshore_proto::trace;
use farshore_proto::wire::raft_client::RaftClient;
use farshore_proto::wire::{RaftMessage, ReadIndexRequest};
use openraft::ReadPolicy;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, ForwardReason, LinearizableReadError, RaftError};
use std::future::Future;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::SemaphorePermit;
use tokio::time::Instant;
use tonic::Status;
use tracing::Instrument;

/// Delay before a retry when there is no leader or the leader did not accept the command.
const RETRY_PAUSE: Duration = Duration::from_millis(150);

/// Why a proposal or a linearizable read failed. A command that the catalogue refuses is a
/// [`Reply`], not an error.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConsensusError {
    /// No leader with a quorum was found in time. The command may still be applied later.
    #[error("no leader with a majority in time: {0}")]
    NoQuorum(String),
    /// The command is too large, or the leader cannot decode it.
    #[error("{0}")]
    Invalid(String),
    /// This replica has stopped permanently.
    #[error("this node's catalogue replica has stopped: {0}")]
    Stopped(String),
}

impl From<ConsensusError> for ApiError {
    fn from(error: ConsensusError) -> Self {
        let text = error.to_string();
        match error {
            // Pass only the cause, or every hop would repeat the prefix.
            ConsensusError::NoQuorum(why) => ApiError::NoQuorum(why),
            ConsensusError::Invalid(_) => ApiError::Invalid(text),
            ConsensusError::Stopped(_) => ApiError::Internal(text),
        }
    }
}

/// Why one attempt failed.
pub(super) enum Attempt {
    /// A transient failure, with its cause.
    Retry(String),
    /// A permanent failure.
    Fail(ConsensusError),
}

impl Consensus {
    /// Commits a command on behalf of this node.
    pub async fn propose(&self, command: Command) -> Result<Reply, ConsensusError> {
        self.propose_as(Actor::Node(self.inner.own), command).await
    }

    /// Commits a command on behalf of `actor`. A lost answer causes a retry, so commands must be
    /// idempotent.
    pub(crate) async fn propose_as(&self, actor: Actor, command: Command) -> Result<Reply, ConsensusError> {
        let asked = Asked { actor, command };
        let body = seal_asked(&asked);
        check_size(body.len())?;
        let deadline = self.deadline();
        let load = Load::of(&asked.command, self.catalogue());
        let _slot = self.wait_for_slot(load, deadline).await?;
        self.retry_until(deadline, || async {
            match self.leader() {
                Some(node) if node == self.inner.own => {
                    self.propose_locally(asked.clone(), load, deadline).await
                }
                Some(node) => self.forward_proposal(node, body.clone(), deadline).await,
                None => Err(Attempt::Retry("no leader is known".into())),
            }
        })
        .instrument(trace::step("commit by a majority"))
        .await
    }

    /// Raft's ReadIndex: returns an index that covers everything acknowledged before this call,
    /// once the local replica has applied it.
    pub(crate) async fn read_index(&self) -> Result<u64, ConsensusError> {
        let deadline = self.deadline();
        let index = self.retry_until(deadline, || async {
            match self.leader() {
                Some(node) if node == self.inner.own => self.confirm_locally(deadline).await,
                Some(node) => self.confirm_at_leader(node, deadline).await,
                None => Err(Attempt::Retry("no leader is known".into())),
            }
        });
        let index = index.await?;
        self.applied_at_least(index, deadline).await?;
        self.inner.confirmed.fetch_max(index, Ordering::Relaxed);
        Ok(index)
    }

    /// Like [`Consensus::read_index`], but makes one attempt and fails unless this node is the
    /// leader.
    pub(crate) async fn read_index_leading(&self) -> Result<u64, ConsensusError> {
        let deadline = self.deadline();
        let index = self.confirm_locally(deadline).await.map_err(Attempt::into_error)?;
        self.applied_at_least(index, deadline).await?;
        self.inner.confirmed.fetch_max(index, Ordering::Relaxed);
        Ok(index)
    }

    /// Waits until this replica has applied `index`.
    pub(crate) async fn applied_at_least(&self, index: u64, deadline: Instant) -> Result<(), ConsensusError> {
        let mut metrics = self.inner.replica.metrics();
        let reached = metrics
            .wait_until(|m| m.last_applied.is_some_and(|id| id.index >= index) || m.running_state.is_err());
        match tokio::time::timeout_at(deadline, reached).await {
            Ok(Ok(metrics)) => match &metrics.running_state {
                Ok(()) => Ok(()),
                Err(why) => Err(ConsensusError::Stopped(why.to_string())),
            },
            Ok(Err(_)) => Err(ConsensusError::Stopped("shut down".into())),
            Err(_) => {
                Err(ConsensusError::NoQuorum(format!("this node has not caught up with log entry {index}")))
            }
        }
    }

    /// Makes one attempt to commit an encoded command that `from` has forwarded. Fails unless this
    /// node is the leader.
    pub(crate) async fn propose_for(&self, from: NodeId, body: &[u8]) -> Result<Reply, ConsensusError> {
        check_size(body.len())?;
        let asked = open_asked(body).map_err(|e| ConsensusError::Invalid(e.to_string()))?;
        if !may_forward(from, &asked) {
            tracing::warn!(%from, ?asked, "rejected a command that this node may not forward");
            return Err(ConsensusError::Invalid(format!("node {from} may not forward this command")));
        }
        self.propose_in_this_term(asked).await
    }

    /// Makes one attempt to commit a command in the current term, for decisions that only the
    /// leader may take. Fails if this node was deposed meanwhile, even if it was re-elected.
    pub(crate) async fn propose_leading(&self, command: Command) -> Result<Reply, ConsensusError> {
        self.propose_in_this_term(Asked { actor: Actor::Node(self.inner.own), command }).await
    }

    async fn propose_in_this_term(&self, asked: Asked) -> Result<Reply, ConsensusError> {
        let deadline = self.deadline();
        let term = || self.inner.leadership.borrow().term;
        let before = term();
        let load = Load::of(&asked.command, self.catalogue());
        let _slot = self.wait_for_slot(load, deadline).await?;
        if term() != before {
            return Err(ConsensusError::NoQuorum("the term has changed".into()));
        }
        self.propose_locally(asked, load, deadline).await.map_err(Attempt::into_error)
    }

    pub(super) async fn wait_for_slot(
        &self,
        load: Option<Load>,
        deadline: Instant,
    ) -> Result<SemaphorePermit<'_>, ConsensusError> {
        let slot = tokio::time::timeout_at(deadline, self.inner.admission.slot(load)).await;
        slot.map_err(|_| ConsensusError::NoQuorum("too many commands are waiting".into()))
    }

    /// Waits for a heavy command's turn. The last quarter of the call's time is left for the
    /// commit, or an overloaded leader would apply only commands whose callers have given up.
    async fn wait_for_turn(&self, load: Load, deadline: Instant) -> Result<SemaphorePermit<'_>, Attempt> {
        let term = || self.inner.leadership.borrow().term;
        let before = term();
        let reserve = Duration::from_millis(self.inner.tuning.call_ms / 4);
        let wait = time_left(deadline).saturating_sub(reserve);
        let turn = tokio::time::timeout(wait, self.inner.admission.turn(load)).await;
        let busy = || ConsensusError::NoQuorum("too many large commands are waiting".into());
        let turn = turn.map_err(|_| Attempt::Fail(busy()))?;
        if term() == before { Ok(turn) } else { Err(Attempt::Retry("the term has changed".into())) }
    }

    /// Makes one attempt to confirm that this node is the leader. Returns the read index.
    pub(crate) async fn confirm_once(&self) -> Result<u64, ConsensusError> {
        self.confirm_locally(self.deadline()).await.map_err(Attempt::into_error)
    }

    /// The deadline of a call that starts now.
    pub(super) fn deadline(&self) -> Instant {
        Instant::now() + Duration::from_millis(self.inner.tuning.call_ms)
    }

    /// Retries `attempt` until it succeeds, fails permanently, or the deadline passes.
    pub(super) async fn retry_until<T, F: Future<Output = Result<T, Attempt>>>(
        &self,
        deadline: Instant,
        attempt: impl Fn() -> F,
    ) -> Result<T, ConsensusError> {
        let mut leadership = self.leadership();
        loop {
            leadership.mark_unchanged();
            let why = match attempt().await {
                Ok(value) => return Ok(value),
                Err(Attempt::Fail(error)) => return Err(error),
                Err(Attempt::Retry(why)) => why,
            };
            if let Some(stopped) = self.status().stopped {
                return Err(ConsensusError::Stopped(stopped));
            }
            if Instant::now() + RETRY_PAUSE >= deadline {
                return Err(ConsensusError::NoQuorum(format!("{why}{}", self.unreachable_voters())));
            }
            // The delay keeps retries from flooding a broken cluster. A leader change ends it
            // early.
            let _ = tokio::time::timeout(RETRY_PAUSE, leadership.changed()).await;
        }
    }

    /// Names the unreachable voters, as a suffix for an error message.
    fn unreachable_voters(&self) -> String {
        let span = Duration::from_millis(self.inner.tuning.election_max_ms * 2);
        let unreachable =
            |node: &NodeId| *node != self.inner.own && !self.inner.last_contact.within(*node, span);
        let unreachable: Vec<String> =
            self.status().voters.iter().filter(|n| unreachable(n)).map(NodeId::to_string).collect();
        if unreachable.is_empty() {
            String::new()
        } else {
            format!("; no contact with {}", unreachable.join(", "))
        }
    }

    async fn propose_locally(
        &self,
        asked: Asked,
        load: Option<Load>,
        deadline: Instant,
    ) -> Result<Reply, Attempt> {
        let _turn = match load {
            Some(load) => Some(self.wait_for_turn(load, deadline).await?),
            None => None,
        };
        let Asked { actor, command } = asked;
        // A new command must not enter the log before every node can decode it, or older nodes
        // would stop.
        let level = self.catalogue().view().map_err(|e| Attempt::Retry(e.to_string()))?.level();
        if command.level() > level {
            return Ok(Reply::Refused(Refusal::LevelNeeded(command.level(), level)));
        }
        let time_ms = match self.clock_ms() {
            None if needs_time(&command) => {
                return Err(Attempt::Retry("too few voters have reported their clocks".into()));
            }
            time => time.unwrap_or(0),
        };
        let proposal = Proposal { time_ms, actor, command };
        // An entry that cannot be decoded would stop every replica.
        let payload = Payload::seal(&proposal).and_then(|payload| payload.open().map(|_| payload));
        let payload = payload.map_err(|e| Attempt::Fail(ConsensusError::Invalid(e.to_string())))?;
        self.append(payload, deadline).await
    }

    /// A guest must not act as the leader because its host is.
    fn check_own_replica(&self) -> Result<(), Attempt> {
        if self.is_guest() { Err(Attempt::Retry("this node does not lead".into())) } else { Ok(()) }
    }

    /// Commits and applies an entry on the leader.
    async fn append(&self, payload: Payload, deadline: Instant) -> Result<Reply, Attempt> {
        self.check_own_replica()?;
        // openraft's futures nest so deeply that, unboxed, their callers exceed the compiler's recursion limit.
        let written = tokio::time::timeout_at(deadline, Box::pin(self.write_with_lease(payload))).await;
        match written.map_err(|_| Attempt::Retry("the leader reached no majority".into()))? {
            Ok(reply) => Ok(reply),
            Err(error) if has_no_lease(&error) => {
                Err(Attempt::Retry("the leader reached no majority".into()))
            }
            Err(RaftError::APIError(
                ClientWriteError::ForwardToLeader(_) | ClientWriteError::LogEntryDiscarded(_),
            )) => Err(Attempt::Retry("the leader has changed".into())),
            Err(RaftError::APIError(e)) => Err(Attempt::Fail(ConsensusError::Invalid(e.to_string()))),
            Err(RaftError::Fatal(e)) => Err(Attempt::Fail(ConsensusError::Stopped(e.to_string()))),
        }
    }

    /// A leader takes no entry unless a majority has answered it lately. One that has slept asks them first.
    async fn write_with_lease(&self, payload: Payload) -> Result<Reply, WriteError> {
        let replica = &self.inner.replica;
        let term = self.inner.leadership.borrow().term;
        let mut written = replica.client_write(payload.clone()).await;
        if written.as_ref().is_err_and(has_no_lease)
            && let Ok((read, _)) = replica.get_read_log_id(ReadPolicy::ReadIndex).await
            && read.committed_leader_id().term == term
        {
            written = replica.client_write(payload).await;
        }
        written.map(|written| written.data)
    }

    async fn forward_proposal(
        &self,
        leader: NodeId,
        body: Bytes,
        deadline: Instant,
    ) -> Result<Reply, Attempt> {
        let mut client = self.client(leader)?;
        let message = RaftMessage { body: body.clone(), era_plus_one: era_to_wire(self.era()) };
        let call = self.inner.identity.stamp(leader, message);
        let answer = self.while_led_by(leader, within(time_left(deadline), client.propose(call))).await?;
        open_reply(&body, &answer.body)
            .map_err(|e| Attempt::Fail(ConsensusError::Invalid(format!("the leader's answer: {e}"))))
    }

    async fn confirm_locally(&self, deadline: Instant) -> Result<u64, Attempt> {
        if mutant(Mutant::StaleRead) {
            return Ok(self.catalogue().applied());
        }
        self.check_own_replica()?;
        let no_majority = || Attempt::Retry("the leader reached no majority".into());
        let confirmed = Box::pin(self.inner.replica.get_read_log_id(ReadPolicy::ReadIndex));
        match tokio::time::timeout_at(deadline, confirmed).await.map_err(|_| no_majority())? {
            Ok((read, _)) => Ok(read.index()),
            Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(_))) => {
                Err(Attempt::Retry("the leader has changed".into()))
            }
            Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => Err(no_majority()),
            Err(RaftError::Fatal(e)) => Err(Attempt::Fail(ConsensusError::Stopped(e.to_string()))),
        }
    }

    async fn confirm_at_leader(&self, leader: NodeId, deadline: Instant) -> Result<u64, Attempt> {
        let mut client = self.client(leader)?;
        let request = ReadIndexRequest { era_plus_one: era_to_wire(self.era()) };
        let call = self.inner.identity.stamp(leader, request);
        let answer = self.while_led_by(leader, within(time_left(deadline), client.read_index(call))).await?;
        Ok(answer.index)
    }

    /// Abandons the call as soon as the leader changes. A call to a dead leader may hang until its
    /// timeout.
    async fn while_led_by<T>(
        &self,
        leader: NodeId,
        call: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Attempt> {
        let mut leadership = self.leadership();
        let answer = tokio::select! {
            biased;
            answer = call => answer.map_err(|status| {
                self.note_era_error(&ApiError::from_status(status.clone()));
                Attempt::from_status(status)
            })?,
            _ = leadership.wait_for(|now| now.leader != Some(leader)) => {
                return Err(Attempt::Retry("the leader has changed".into()));
            }
        };
        self.inner.last_contact.note(leader);
        Ok(answer)
    }

    fn client(&self, node: NodeId) -> Result<RaftClient<Channel>, Attempt> {
        let unknown = || Attempt::Retry(format!("no address is known for the leader {node}"));
        self.inner.peers.channel(node).map(channel::raft).ok_or_else(unknown)
    }
}

impl Attempt {
    /// The error for a caller that makes only one attempt.
    pub(super) fn into_error(self) -> ConsensusError {
        match self {
            Attempt::Retry(why) => ConsensusError::NoQuorum(why),
            Attempt::Fail(error) => error,
        }
    }
    fn from_status(status: Status) -> Self {
        match ApiError::from_status(status) {
            ApiError::Invalid(why) => Attempt::Fail(ConsensusError::Invalid(why)),
            other => Attempt::Retry(format!("the leader did not answer: {other}")),
        }
    }
}

type WriteError = RaftError<Types, ClientWriteError<Types>>;

fn has_no_lease(error: &WriteError) -> bool {
    error.forward_to_leader().is_some_and(|forward| forward.reason == ForwardReason::LeaseExpired)
}

/// Whether a command needs a timestamp. Those that bootstrap the cluster do not, and they run
/// before the voters' clocks are known.
fn needs_time(command: &Command) -> bool {
    use Command::{AdmitNode, FormCluster, PutNode, SetNodeState};
    !matches!(command, FormCluster { .. } | PutNode { .. } | AdmitNode { .. } | SetNodeState { .. })
}

/// Whether node `from` may forward this command to the leader.
///
/// - A node may report only on its own shards, so that a faulty one cannot erase the records of
///   others.
/// - Only the leader decides shard placement, exports, garbage collection, time and the feature level.
/// - Only an operator begins an era, on a stopped node.
/// - A node may not act as another node. It may act for any client, since clients work through
///   nodes.
fn may_forward(from: NodeId, asked: &Asked) -> bool {
    if matches!(asked.actor, Actor::Node(node) if node != from) {
        return false;
    }
    match &asked.command {
        Command::ShardBad { node, .. } => *node == from,
        Command::Swept { copies } => copies.iter().all(|copy| copy.node == from),
        Command::CondemnOrphans { node, .. } => *node == from,
        Command::PlaceShard { .. }
        | Command::CondemnPacks { .. }
        | Command::RevivePacks { .. }
        | Command::DropPacks { .. }
        | Command::CompactPacks { .. }
        | Command::RecordExport { .. }
        | Command::RaiseLevel { .. }
        | Command::BeginEra { .. }
        | Command::Tick
        | Command::CorrectTime { .. }
        | Command::RecordGrace { .. }
        | Command::ClassifyPolicy { .. }
        | Command::AdaptPolicy { .. }
        | Command::DropDuplicates { .. } => false,
        // Only a client's are forwarded. The leader proposes its configured grants itself.
        Command::Grant { .. }
        | Command::Revoke { .. }
        | Command::ConfirmTime { .. }
        | Command::UseDefaultPolicy { .. }
        | Command::CommitRevision { .. }
        | Command::ChangeMembers { .. }
        | Command::ReportFindings { .. } => matches!(asked.actor, Actor::Client(_)),
        _ => true,
    }
}

fn time_left(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(Instant::now())
}

/// Upper bound for the version byte and timestamp that a proposal adds to a command.
const PROPOSAL_BYTES: usize = 16;

pub(super) fn check_size(command: usize) -> Result<(), ConsensusError> {
    let bytes = command + PROPOSAL_BYTES;
    if bytes <= COMMAND_BYTES_MAX {
        return Ok(());
    }
    Err(ConsensusError::Invalid(PayloadError::TooLarge(bytes).to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_core::catalogue::Condemned;
    use farshore_core::id::{PackNo, ShardId, StripeId};

    #[test]
    fn a_node_may_report_only_on_its_own_shards() {
        let [own, other] = [1, 2].map(NodeId);
        let may_forward = |from, command: &Command| {
            let asked = |actor| Asked { actor, command: command.clone() };
            let client = Actor::Client("laptop".parse().unwrap());
            assert!(!may_forward(from, &asked(Actor::Node(NodeId(99)))), "impersonates another node");
            let [own, for_client] = [Actor::Node(from), client].map(|actor| may_forward(from, &asked(actor)));
            assert_eq!(own, for_client);
            own
        };
        let bad = |node| Command::ShardBad { pack: PackNo(0), index: 0, node };
        assert!(may_forward(own, &bad(own)) && !may_forward(own, &bad(other)));
        let shard = ShardId { stripe: StripeId([0; 16]), index: 0 };
        let swept = |nodes: &[NodeId]| Command::Swept {
            copies: nodes.iter().map(|node| Condemned { node: *node, shard }).collect(),
        };
        assert!(may_forward(own, &swept(&[own])) && !may_forward(own, &swept(&[own, other])));
        let place = Command::PlaceShard { pack: PackNo(0), generation: 0, index: 0, node: own };
        assert!(!may_forward(own, &place));
        let orphans = |node| Command::CondemnOrphans { node, copies: vec![] };
        assert!(may_forward(own, &orphans(own)) && !may_forward(own, &orphans(other)));
        assert!(!may_forward(own, &Command::CondemnPacks { packs: vec![] }));
        assert!(!may_forward(own, &Command::DropPacks { packs: vec![], looked: 0 }));
        assert!(!may_forward(own, &Command::BeginEra { era: 1, node: own }));
    }
}
