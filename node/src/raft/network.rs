//! Sends Raft messages to other nodes. Every call has a timeout, and an unreachable node is retried
//! after a backoff.
//!
//! openraft cancels and resends an append that takes longer than a heartbeat interval, so a large
//! command would never cross a slow link. Each append therefore runs in its own task. A retry that
//! starts at the same entry waits for that task, and sends an empty append as a heartbeat
//! meanwhile.

use super::encoding::{MESSAGE_VERSION, open_message, seal_message};
use super::era::{self, Superseded, era_of};
use super::peer_identity::PeerIdentity;
use super::reachability::{LastContact, Reachability};
use super::snapshot::{CatalogueSnapshot, StreamProgress, Transfers};
use super::types::{LogId, Snapshot, Types, Vote};
use farshore_core::host::task::Owned;
use farshore_core::id::NodeId;
use farshore_core::limits::{RAFT_APPEND_MS, RAFT_SNAPSHOT_STALL_MS};
use farshore_proto::channel;
use farshore_proto::channel::Channel;
use farshore_proto::convert::raft::era_to_wire;
use farshore_proto::peers::Peers;
use farshore_proto::wire::RaftMessage;
use farshore_proto::wire::raft_client::RaftClient;
use openraft::error::{
    Fatal, NetworkError, RPCError, RaftError, ReplicationClosed, StreamingError, Unreachable,
};
use openraft::network::{Backoff, RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::{BasicNode, OptionalSend};
use serde::{Deserialize, Serialize};
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tonic::{Code, Status};

type Append = AppendEntriesRequest<Types>;
type Appended = AppendEntriesResponse<u64>;
type CallError = RPCError<u64, BasicNode, RaftError<u64>>;
type SnapshotError = StreamingError<Types, Fatal<u64>>;

/// openraft's network factory. openraft asks for one [`Link`] per node and task.
#[derive(Clone)]
pub(crate) struct Network {
    pub(super) transfers: Transfers,
    pub(super) peers: Arc<Peers>,
    pub(super) identity: PeerIdentity,
    pub(super) last_contact: LastContact,
    pub(super) superseded: Superseded,
    pub(super) reachability: Reachability,
    /// Backoff before an unreachable node is retried.
    pub(super) pause: Duration,
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Link;

    async fn new_client(&mut self, target: u64, node: &BasicNode) -> Link {
        let target = NodeId(target);
        // The address in the membership may be older than the catalogue's, so it is only a
        // fallback.
        if self.peers.addr(target).is_none() {
            self.peers.set(target, &node.addr);
        }
        Link {
            target,
            transfers: self.transfers.clone(),
            peers: self.peers.clone(),
            identity: self.identity.clone(),
            last_contact: self.last_contact.clone(),
            superseded: self.superseded.clone(),
            reachability: self.reachability.clone(),
            pause: self.pause,
            running: None,
        }
    }
}

/// The Raft client for one node.
pub(crate) struct Link {
    target: NodeId,
    transfers: Transfers,
    peers: Arc<Peers>,
    identity: PeerIdentity,
    last_contact: LastContact,
    superseded: Superseded,
    reachability: Reachability,
    pause: Duration,
    running: Option<RunningAppend>,
}

/// An append that is running in its own task.
struct RunningAppend {
    vote: Vote,
    prev: Option<LogId>,
    last: LogId,
    answer: oneshot::Receiver<Result<Appended, Status>>,
    _task: Owned,
}

impl RunningAppend {
    /// Whether the running append is a prefix of `append`.
    fn is_prefix_of(&self, append: &Append) -> bool {
        self.vote == append.vote
            && self.prev == append.prev_log_id
            && append.entries.iter().any(|entry| entry.log_id == self.last)
    }
}

impl Link {
    fn client(&self) -> Result<RaftClient<Channel>, Status> {
        let channel = self.peers.channel(self.target);
        channel.map(channel::raft).ok_or_else(|| Status::unavailable("no address is known for this node"))
    }

    /// Sends an append and waits for its answer.
    fn append(
        &self,
        append: &Append,
        ttl: Duration,
    ) -> impl Future<Output = Result<Appended, Status>> + Send + 'static {
        let client = self.client();
        let call = self.identity.stamp(self.target, message(append.vote, append));
        let last_contact = self.last_contact.clone();
        let superseded = self.superseded.clone();
        let target = self.target;
        let era = era_of(append.vote.leader_id.term);
        let reachability = self.reachability.clone();
        async move {
            let mut client = client?;
            if reachability.is_muted() {
                return Err(Status::unavailable("this leader is stepping down"));
            }
            let answer = within(ttl, client.append(call)).await;
            reachability.note_outgoing_call(target, &answer);
            let answer = answer.inspect_err(|status| superseded.observe_status(era, status))?;
            last_contact.note(target);
            let answer = decode_answer(answer)?;
            if let Appended::HigherVote(vote) = &answer {
                check_same_era(era, vote, &superseded)?;
            }
            Ok(answer)
        }
    }

    /// Waits for the running append if it is a prefix of `append`. Otherwise starts a new one.
    async fn append_in_background(&mut self, append: Append, ttl: Duration) -> Result<Appended, Status> {
        let joined = self.running.as_ref().is_some_and(|running| running.is_prefix_of(&append));
        if !joined {
            self.running = self.spawn_append(&append);
        }
        let Some(running) = &mut self.running else { return self.append(&append, ttl).await };
        let running_last = running.last;
        let last = append.entries.last().map(|entry| entry.log_id);
        let finished = if joined {
            let heartbeat = self.append(&Append { entries: Vec::new(), ..append }, ttl);
            let running = self.running.as_mut().expect("checked above");
            tokio::select! {
                biased;
                finished = &mut running.answer => finished,
                // The heartbeat ends the wait only if it shows that this leader was deposed.
                deposed = deposed(heartbeat) => return Ok(deposed),
            }
        } else {
            (&mut running.answer).await
        };
        self.running = None;
        match finished.unwrap_or_else(|_| Err(Status::cancelled("append task ended")))? {
            Appended::Success if Some(running_last) != last => {
                Ok(Appended::PartialSuccess(Some(running_last)))
            }
            other => Ok(other),
        }
    }

    fn spawn_append(&self, append: &Append) -> Option<RunningAppend> {
        let last = append.entries.last()?.log_id;
        let (send, answer) = oneshot::channel();
        let call = self.append(append, Duration::from_millis(RAFT_APPEND_MS));
        let task = Owned::spawn(async move {
            // The receiver is gone if the link was dropped or another append replaced this one.
            let _ = send.send(call.await);
        });
        Some(RunningAppend { vote: append.vote, prev: append.prev_log_id, last, answer, _task: task })
    }

    #[expect(clippy::result_large_err, reason = "openraft chooses the error type")]
    async fn send_snapshot(
        &self,
        vote: Vote,
        snapshot: Snapshot,
    ) -> Result<SnapshotResponse<u64>, SnapshotError> {
        let CatalogueSnapshot::Frozen(frozen) = *snapshot.snapshot else {
            let wrong = Status::internal("only a frozen local snapshot can be sent");
            return Err(StreamingError::Unreachable(Unreachable::new(&wrong)));
        };
        let mut client = self.client().map_err(snapshot_error)?;
        let open = seal_message(MESSAGE_VERSION, &(vote, snapshot.meta));
        let progress = StreamProgress::default();
        let (failed, failure) = oneshot::channel();
        let parts = frozen.parts(open, era_of(vote.leader_id.term), progress.clone(), failed);
        let parts = self.identity.stamp(self.target, parts);
        // Delay log compaction only once the transfer starts. The receiver may be down.
        let hold = async {
            progress.begun().await;
            let _sent = self.transfers.begin(self.target);
            std::future::pending::<()>().await;
        };
        let answer = tokio::select! {
            biased;
            answer = client.install_snapshot(parts) => answer,
            () = hold => unreachable!("this future never completes"),
            Ok(error) = failure => return Err(StreamingError::StorageError(error)),
            () = progress.stalled(Duration::from_millis(RAFT_SNAPSHOT_STALL_MS)) => {
                Err(Status::deadline_exceeded("snapshot transfer stalled"))
            }
        };
        let answer = answer.map_err(snapshot_error)?;
        self.last_contact.note(self.target);
        let theirs = open_message(MESSAGE_VERSION, &answer.into_inner().body)
            .map_err(|e| snapshot_error(Status::internal(e.to_string())))?;
        check_same_era(era_of(vote.leader_id.term), &theirs, &self.superseded).map_err(snapshot_error)?;
        Ok(SnapshotResponse::new(theirs))
    }
}

impl Link {
    /// Sends heartbeats during a snapshot transfer, and returns only with the vote of a newer
    /// leader.
    ///
    /// A transfer may outlast the election timeout, and openraft sends its receiver nothing else
    /// meanwhile. The receiver would start an election and depose the sender. Cancel-safe.
    async fn heartbeat_until_deposed(&self, vote: Vote) -> Vote {
        let heartbeat = Append { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None };
        loop {
            tokio::time::sleep(self.pause).await;
            if let Ok(Appended::HigherVote(higher)) = self.append(&heartbeat, self.pause).await {
                return higher;
            }
        }
    }
}

/// Returns only if the answer names a newer leader. Cancel-safe.
async fn deposed(heartbeat: impl Future<Output = Result<Appended, Status>>) -> Appended {
    match heartbeat.await {
        Ok(higher @ Appended::HigherVote(_)) => higher,
        _ => std::future::pending().await,
    }
}

/// Encodes a message and tags it with the era of `vote`.
fn message<T: Serialize>(vote: Vote, body: &T) -> RaftMessage {
    let era_plus_one = era_to_wire(Some(era_of(vote.leader_id.term)));
    RaftMessage { body: seal_message(MESSAGE_VERSION, body), era_plus_one }
}

/// Rejects an answer that carries a vote from a later era. Adopting that vote would carry an old
/// log into the new era.
fn check_same_era(own: u32, theirs: &Vote, superseded: &Superseded) -> Result<(), Status> {
    era::check(Some(own), Some(era_of(theirs.leader_id.term).max(own)), superseded).map_err(Status::from)
}

/// Enforces a timeout locally, since the peer may never see the deadline header.
pub(super) async fn within<T>(
    ttl: Duration,
    call: impl Future<Output = Result<tonic::Response<T>, Status>>,
) -> Result<T, Status> {
    match tokio::time::timeout(ttl, call).await {
        Ok(answer) => answer.map(tonic::Response::into_inner),
        Err(_) => Err(Status::deadline_exceeded("no answer in time")),
    }
}

fn decode_answer<T: for<'a> Deserialize<'a>>(answer: RaftMessage) -> Result<T, Status> {
    open_message(MESSAGE_VERSION, &answer.body).map_err(|e| Status::internal(e.to_string()))
}

/// Tells openraft to retry at once after a timeout, and to back off after any other error.
fn call_error(status: Status) -> CallError {
    match status.code() {
        Code::DeadlineExceeded => RPCError::Network(NetworkError::new(&status)),
        _ => RPCError::Unreachable(Unreachable::new(&status)),
    }
}
fn snapshot_error(status: Status) -> SnapshotError {
    StreamingError::Unreachable(Unreachable::new(&status))
}

impl RaftNetwork<Types> for Link {
    async fn append_entries(&mut self, append: Append, option: RPCOption) -> Result<Appended, CallError> {
        let ttl = option.hard_ttl();
        if append.entries.is_empty() {
            return self.append(&append, ttl).await.map_err(call_error);
        }
        self.append_in_background(append, ttl).await.map_err(call_error)
    }

    async fn vote(
        &mut self,
        vote: VoteRequest<u64>,
        option: RPCOption,
    ) -> Result<VoteResponse<u64>, CallError> {
        let call = async {
            let mut client = self.client()?;
            let call = self.identity.stamp(self.target, message(vote.vote, &vote));
            let answer = within(option.hard_ttl(), client.vote(call)).await;
            let era = era_of(vote.vote.leader_id.term);
            let answer = answer.inspect_err(|status| self.superseded.observe_status(era, status))?;
            self.last_contact.note(self.target);
            let answer: VoteResponse<u64> = decode_answer(answer)?;
            check_same_era(era, &answer.vote, &self.superseded)?;
            Ok(answer)
        };
        call.await.map_err(call_error)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<u64>, SnapshotError> {
        tokio::select! {
            biased;
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = self.send_snapshot(vote, snapshot) => sent,
            higher = self.heartbeat_until_deposed(vote) => Ok(SnapshotResponse::new(higher)),
        }
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(self.pause))
    }
}
