//! Sends Raft messages to other nodes. Every call has a timeout, and an unreachable node is retried
//! after a backoff.

use super::encoding::{MESSAGE_VERSION, open_message, seal_message};
use super::era::{self, Superseded, era_of};
use super::messages::{Appended, seal_snapshot_header, seal_vote_request};
use super::peer_identity::PeerIdentity;
use super::reachability::{LastContact, Reachability};
use super::snapshot::{CatalogueSnapshot, Snapshot, StreamProgress, Transfers};
use super::types::{Types, Vote};
use bytes::Bytes;
use farshore_core::id::NodeId;
use farshore_core::limits::{RAFT_APPEND_MS, RAFT_SNAPSHOT_STALL_MS};
use farshore_proto::channel;
use farshore_proto::channel::Channel;
use farshore_proto::convert::raft::era_to_wire;
use farshore_proto::peers::Peers;
use farshore_proto::wire::RaftMessage;
use farshore_proto::wire::raft_client::RaftClient;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use openraft::type_config::TypeConfigExt;
use openraft::{BasicNode, OptionalSend, StorageError};
use serde::de::DeserializeOwned;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tonic::{Code, Request, Response, Status};

type CallError = RPCError<Types>;
type SnapshotError = StreamingError<Types>;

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
    /// Timeout of a heartbeat. A later answer would not renew the leader's lease.
    pub(super) lease: Duration,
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
        Link { target, network: self.clone() }
    }
}

/// The Raft client for one node.
pub(crate) struct Link {
    target: NodeId,
    network: Network,
}

impl Link {
    fn client(&self) -> Result<RaftClient<Channel>, Status> {
        let channel = self.network.peers.channel(self.target);
        channel.map(channel::raft).ok_or_else(|| Status::unavailable("no address is known for this node"))
    }

    /// Tags a message with this node's identity and the era of `vote`.
    fn request(&self, vote: Vote, body: Bytes) -> Request<RaftMessage> {
        let era_plus_one = era_to_wire(Some(era_of(vote.leader_id.term)));
        self.network.identity.stamp(self.target, RaftMessage { body, era_plus_one })
    }

    /// Decodes the answer to a call under `vote`, and records what it tells about the node.
    fn receive<T: DeserializeOwned>(
        &self,
        vote: Vote,
        answer: Result<RaftMessage, Status>,
    ) -> Result<T, Status> {
        let era = era_of(vote.leader_id.term);
        let answer = answer.inspect_err(|status| self.network.superseded.observe_status(era, status))?;
        self.network.last_contact.note(self.target);
        open_message(MESSAGE_VERSION, &answer.body).map_err(|e| Status::internal(e.to_string()))
    }

    /// Rejects an answer that carries a vote from a later era. Adopting that vote would carry an old
    /// log into the new era.
    fn check_same_era(&self, own: Vote, theirs: Vote) -> Result<(), Status> {
        let own = era_of(own.leader_id.term);
        let theirs = era_of(theirs.leader_id.term).max(own);
        Ok(era::check(Some(own), Some(theirs), &self.network.superseded)?)
    }

    async fn append(&self, append: &AppendEntriesRequest<Types>) -> Result<AppendResult<Types>, Status> {
        let is_heartbeat = append.entries.is_empty();
        let ttl = if is_heartbeat { self.network.lease } else { Duration::from_millis(RAFT_APPEND_MS) };
        let request = self.request(append.vote, seal_message(MESSAGE_VERSION, append));
        let answer = within(ttl, self.client()?.append(request)).await;
        self.network.reachability.note_outgoing_call(self.target, &answer);
        let answer: Appended = self.receive(append.vote, answer)?;
        if let Appended::HigherVote(theirs) = answer {
            self.check_same_era(append.vote, theirs)?;
        }
        answer.result_of(append).ok_or_else(|| Status::internal("a conflict before the first entry"))
    }

    fn receive_vote(
        &self,
        own: Vote,
        answer: Result<RaftMessage, Status>,
    ) -> Result<VoteResponse<Types>, CallError> {
        let answer: VoteResponse<Types> = self.receive(own, answer).map_err(call_error)?;
        self.check_same_era(own, answer.vote).map_err(call_error)?;
        Ok(answer)
    }

    async fn send_snapshot(
        &self,
        vote: Vote,
        snapshot: Snapshot,
    ) -> Result<SnapshotResponse<Types>, SnapshotError> {
        let CatalogueSnapshot::Frozen(frozen) = snapshot.snapshot else {
            return Err(snapshot_error(Status::internal("only a frozen local snapshot can be sent")));
        };
        let mut client = self.client().map_err(snapshot_error)?;
        let open = seal_snapshot_header(vote, &snapshot.meta);
        let progress = StreamProgress::default();
        let (failed, failure) = oneshot::channel();
        let parts = frozen.parts(open, era_of(vote.leader_id.term), progress.clone(), failed);
        let parts = self.network.identity.stamp(self.target, parts);
        // Delay log compaction only once the transfer starts. The receiver may be down.
        let hold = async {
            progress.begun().await;
            let _sent = self.network.transfers.begin(self.target);
            std::future::pending::<()>().await;
        };
        let answer = tokio::select! {
            biased;
            answer = client.install_snapshot(parts) => answer.map(Response::into_inner),
            () = hold => unreachable!("this future never completes"),
            Ok(error) = failure => return Err(StorageError::read_snapshot(None, Types::err_from_error(&error)).into()),
            () = progress.stalled(Duration::from_millis(RAFT_SNAPSHOT_STALL_MS)) => {
                Err(Status::deadline_exceeded("snapshot transfer stalled"))
            }
        };
        let theirs = self.receive(vote, answer).map_err(snapshot_error)?;
        self.check_same_era(vote, theirs).map_err(snapshot_error)?;
        Ok(SnapshotResponse::new(theirs))
    }
}

/// Enforces a timeout locally, since the peer may never see the deadline header.
pub(super) async fn within<T>(
    ttl: Duration,
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, Status> {
    match tokio::time::timeout(ttl, call).await {
        Ok(answer) => answer.map(Response::into_inner),
        Err(_) => Err(Status::deadline_exceeded("no answer in time")),
    }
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

impl RaftNetworkV2<Types> for Link {
    type SnapshotData = CatalogueSnapshot;

    async fn append_entries(
        &mut self,
        append: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Result<AppendResult<Types>, CallError> {
        self.append(&append).await.map_err(call_error)
    }

    async fn vote(
        &mut self,
        asked: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, CallError> {
        let request = self.request(asked.vote, seal_vote_request(&asked));
        let answer = within(option.hard_ttl(), self.client().map_err(call_error)?.vote(request)).await;
        self.receive_vote(asked.vote, answer)
    }

    async fn pre_vote(
        &mut self,
        asked: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, CallError> {
        let request = self.request(asked.vote, seal_vote_request(&asked));
        let answer = within(option.hard_ttl(), self.client().map_err(call_error)?.pre_vote(request)).await;
        // During a rolling upgrade, such a node decides in the election itself.
        if answer.as_ref().is_err_and(|status| status.code() == Code::Unimplemented) {
            return Ok(VoteResponse::new(asked.vote, None, true));
        }
        self.receive_vote(asked.vote, answer)
    }

    async fn transfer_leader(
        &mut self,
        transfer: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, CallError> {
        let vote = *transfer.from_leader();
        let request = self.request(vote, seal_message(MESSAGE_VERSION, &transfer));
        let answer =
            within(option.hard_ttl(), self.client().map_err(call_error)?.transfer_leader(request)).await;
        self.receive(vote, answer).map_err(call_error)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, SnapshotError> {
        tokio::select! {
            biased;
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = self.send_snapshot(vote, snapshot) => sent,
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(self.network.pause)))
    }
}
