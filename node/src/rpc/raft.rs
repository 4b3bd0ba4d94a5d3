//! The Raft service between nodes. Only nodes may call it, and the sender named in a message must
//! match the caller's certificate.
//!
//! Messages are validated here first, because openraft panics on input that must be refused.

use super::auth::Gate;
use crate::raft::encoding::{MESSAGE_VERSION, open_message, seal_message, seal_reply};
use crate::raft::era::era_of;
use crate::raft::messages::{Appended, open_vote_request};
use crate::raft::peer_identity::Purpose;
use crate::raft::snapshot::SnapshotStream;
use crate::raft::types::{Entry, LogId, Types, Vote};
use crate::raft::{APPEND_ENTRIES_MAX, Consensus};
use async_trait::async_trait;
use farshore_core::catalogue::Reach;
use farshore_core::id::NodeId;
use farshore_proto::convert::raft::era_from_wire;
use farshore_proto::status::ApiError;
use farshore_proto::tls::Caller;
use farshore_proto::wire;
use farshore_proto::wire::{
    GiveUpVoteReply, GiveUpVoteRequest, HeartbeatReply, HeartbeatRequest, RaftMessage, ReadIndexReply,
    ReadIndexRequest, SnapshotPart,
};
use openraft::raft::{AppendEntriesRequest, TransferLeaderRequest, VoteRequest};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use tonic::{Request, Response, Status, Streaming};

/// Receives the membership calls of other nodes.
#[async_trait]
pub(crate) trait HeartbeatSink: Send + Sync {
    /// Handles a heartbeat. `from` is the authenticated caller, and the message names no other
    /// node.
    async fn beat(&self, from: NodeId, beat: HeartbeatRequest) -> Result<HeartbeatReply, ApiError>;
    /// Removes the caller's damaged replica from the Raft membership.
    async fn give_up_vote(&self, from: NodeId) -> Result<GiveUpVoteReply, ApiError>;
}

/// Implements the Raft service.
pub(crate) struct RaftService {
    consensus: Consensus,
    heartbeats: Arc<dyn HeartbeatSink>,
    gate: Gate,
}

impl RaftService {
    /// Creates the service for this replica.
    pub(crate) fn new(consensus: Consensus, heartbeats: Arc<dyn HeartbeatSink>) -> Self {
        // Only nodes call, and they need no grants.
        RaftService { consensus, heartbeats, gate: Gate::without_catalogue(&[]) }
    }
}

impl RaftService {
    /// The calling node, after checking its bootstrap id and incarnation.
    async fn node<T>(&self, request: &Request<T>, purpose: Purpose) -> Result<NodeId, ApiError> {
        let node = self.caller(request).await?;
        // Otherwise its host's replica would count twice.
        if purpose == Purpose::Lead && self.consensus.is_guest() {
            return Err(ApiError::TooBusy("this node has no replica yet".into()));
        }
        self.consensus.peer_identity().check(node, request.metadata(), purpose).await?;
        Ok(node)
    }

    /// The calling node, without those checks.
    async fn caller<T>(&self, request: &Request<T>) -> Result<NodeId, ApiError> {
        match self.gate.allow(request, Reach::Cluster).await? {
            Caller::Node(node) => Ok(node),
            other => Err(ApiError::Denied(format!("{other} is no node"))),
        }
    }

    /// Whether a heartbeat comes from a retired node, which may have been down when it was retired.
    /// A sender in a later era has newer information and is not treated as retired.
    async fn is_retired(&self, request: &Request<HeartbeatRequest>) -> Result<bool, ApiError> {
        let era = era_from_wire(request.get_ref().era_plus_one);
        Ok(self.consensus.peer_identity().has_retired(self.caller(request).await?)
            && era <= self.consensus.era())
    }

    /// Decodes and checks a request for a vote or a pre-vote.
    async fn vote_request(&self, request: &Request<RaftMessage>) -> Result<VoteRequest<Types>, ApiError> {
        let from = self.node(request, Purpose::Lead).await?;
        let asked =
            open_vote_request(&request.get_ref().body).map_err(|e| ApiError::Invalid(e.to_string()))?;
        check_sender(from, asked.vote.leader_id.node_id)?;
        self.check_vote(&asked.vote)?;
        if asked.vote.is_committed() {
            return Err(ApiError::Invalid("request for a vote that was already won".into()));
        }
        self.consensus.note_contact(from);
        Ok(asked)
    }

    /// Checks the era of an openraft message, which is always that of its vote.
    fn check_vote(&self, vote: &Vote) -> Result<(), ApiError> {
        self.consensus.check_era(Some(era_of(vote.leader_id.term)))
    }
}

/// Checks that a message names its actual sender.
fn check_sender(from: NodeId, claimed: u64) -> Result<(), ApiError> {
    if from.0 == claimed {
        return Ok(());
    }
    tracing::warn!(%from, claimed = %NodeId(claimed), "message speaks for another node");
    Err(ApiError::Denied(format!("node {from} may not speak for {}", NodeId(claimed))))
}

fn open<T: for<'a> Deserialize<'a>>(message: &RaftMessage) -> Result<T, ApiError> {
    open_message(MESSAGE_VERSION, &message.body).map_err(|e| ApiError::Invalid(e.to_string()))
}

fn seal<T: Serialize>(answer: &T) -> Response<RaftMessage> {
    Response::new(RaftMessage { body: seal_message(MESSAGE_VERSION, answer), era_plus_one: 0 })
}

/// Rejects entries newer than the sender's vote. A deposed leader of feature level 15 could
/// send its successor's entries under its own vote, after an entry that the successor
/// has replaced.
fn check_not_newer_than_vote(vote: &Vote, last: Option<LogId>) -> Result<(), ApiError> {
    if last.is_some_and(|last| last.leader_id > vote.leader_id) {
        Err(ApiError::Invalid("a deposed leader sent entries of its successor".into()))
    } else {
        Ok(())
    }
}

/// Checks that the entries are consecutive and follow `prev`, which openraft assumes.
fn check_entries(prev: Option<LogId>, entries: &[Entry]) -> Result<(), ApiError> {
    let first = prev.map_or(Some(0), |prev| prev.index.checked_add(1));
    let nth = |n: usize| first?.checked_add(n as u64);
    let consecutive = entries.iter().enumerate().all(|(n, entry)| nth(n) == Some(entry.log_id.index));
    if !consecutive || entries.len() as u64 > APPEND_ENTRIES_MAX {
        return Err(ApiError::Invalid("entries of an append do not follow each other".into()));
    }
    let rising = entries.windows(2).all(|pair| pair[0].log_id < pair[1].log_id);
    if !rising || entries.first().is_some_and(|first| Some(first.log_id) <= prev) {
        return Err(ApiError::Invalid("terms of an append run backwards".into()));
    }
    Ok(())
}

/// Whether `body` is a well-formed append with consecutive entries.
pub fn is_append(body: &[u8]) -> bool {
    let append = open_message::<AppendEntriesRequest<Types>>(MESSAGE_VERSION, body);
    append.is_ok_and(|append| check_entries(append.prev_log_id, &append.entries).is_ok())
}

fn stopped(error: impl std::fmt::Display) -> ApiError {
    ApiError::Internal(format!("this node's catalogue replica has stopped: {error}"))
}

#[tonic::async_trait]
impl wire::raft_server::Raft for RaftService {
    async fn append(&self, request: Request<RaftMessage>) -> Result<Response<RaftMessage>, Status> {
        let from = self.node(&request, Purpose::Lead).await?;
        let append: AppendEntriesRequest<Types> = open(request.get_ref())?;
        check_sender(from, append.vote.leader_id.node_id)?;
        self.check_vote(&append.vote)?;
        check_entries(append.prev_log_id, &append.entries)?;
        check_not_newer_than_vote(&append.vote, append.entries.last().map(|entry| entry.log_id))?;
        if !append.vote.is_committed() {
            return Err(ApiError::Invalid("append of a candidate that was not elected".into()).into());
        }
        self.consensus.check_same_history(&append)?;
        self.consensus.note_contact(from);
        if !append.entries.is_empty() {
            self.consensus.wait_for_apply().await;
        }
        Ok(seal(&Appended::of(self.consensus.replica().append_entries(append).await.map_err(stopped)?)))
    }

    async fn vote(&self, request: Request<RaftMessage>) -> Result<Response<RaftMessage>, Status> {
        let asked = self.vote_request(&request).await?;
        Ok(seal(&self.consensus.replica().vote(asked).await.map_err(stopped)?))
    }

    async fn pre_vote(&self, request: Request<RaftMessage>) -> Result<Response<RaftMessage>, Status> {
        let asked = self.vote_request(&request).await?;
        Ok(seal(&self.consensus.replica().pre_vote(asked).await.map_err(stopped)?))
    }

    async fn transfer_leader(&self, request: Request<RaftMessage>) -> Result<Response<RaftMessage>, Status> {
        let from = self.node(&request, Purpose::Lead).await?;
        let transfer: TransferLeaderRequest<Types> = open(request.get_ref())?;
        check_sender(from, transfer.from_leader().leader_id.node_id)?;
        self.check_vote(transfer.from_leader())?;
        Ok(seal(&self.consensus.replica().handle_transfer_leader(transfer).await.map_err(stopped)?))
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<SnapshotPart>>,
    ) -> Result<Response<RaftMessage>, Status> {
        let from = self.node(&request, Purpose::Lead).await?;
        self.consensus.note_contact(from);
        let mut parts = SnapshotStream::new(request.into_inner());
        let (_, vote, meta) = parts.open().await?;
        check_sender(from, vote.leader_id.node_id)?;
        self.check_vote(&vote)?;
        if !vote.is_committed() {
            return Err(ApiError::Invalid("snapshot of a candidate that was not elected".into()).into());
        }
        check_not_newer_than_vote(&vote, meta.last_log_id)?;
        Ok(seal(&self.consensus.receive_snapshot(vote, meta, parts).await?))
    }

    async fn propose(&self, request: Request<RaftMessage>) -> Result<Response<RaftMessage>, Status> {
        let from = self.node(&request, Purpose::Ask).await?;
        self.consensus.check_era(era_from_wire(request.get_ref().era_plus_one))?;
        let body = &request.get_ref().body;
        let reply = self.consensus.propose_for(from, body).await.map_err(ApiError::from)?;
        Ok(Response::new(RaftMessage { body: seal_reply(body, &reply), era_plus_one: 0 }))
    }

    async fn read_index(
        &self,
        request: Request<ReadIndexRequest>,
    ) -> Result<Response<ReadIndexReply>, Status> {
        self.node(&request, Purpose::Ask).await?;
        self.consensus.check_era(era_from_wire(request.get_ref().era_plus_one))?;
        let index = self.consensus.confirm_once().await.map_err(ApiError::from)?;
        Ok(Response::new(ReadIndexReply { index }))
    }

    async fn heartbeat(
        &self,
        request: Request<HeartbeatRequest>,
    ) -> Result<Response<HeartbeatReply>, Status> {
        // This is how a node learns that it is retired. If the call were refused, it would run
        // forever.
        if self.is_retired(&request).await? {
            return Ok(Response::new(HeartbeatReply { retired: true, ..HeartbeatReply::default() }));
        }
        let from = self.node(&request, Purpose::Ask).await?;
        let beat = request.into_inner();
        check_sender(from, beat.node.as_ref().map_or(0, |node| node.id))?;
        self.consensus.check_era(era_from_wire(beat.era_plus_one))?;
        Ok(Response::new(self.heartbeats.beat(from, beat).await?))
    }

    /// The caller is not running Raft, so its era is not checked.
    async fn give_up_vote(
        &self,
        request: Request<GiveUpVoteRequest>,
    ) -> Result<Response<GiveUpVoteReply>, Status> {
        let from = self.node(&request, Purpose::Ask).await?;
        Ok(Response::new(self.heartbeats.give_up_vote(from).await?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::types::LeaderId;
    use openraft::EntryPayload;

    fn id(term: u64, index: u64) -> LogId {
        LogId::new(LeaderId { term, node_id: 1 }, index)
    }
    fn entries(ids: &[(u64, u64)]) -> Vec<Entry> {
        ids.iter()
            .map(|(term, index)| Entry { log_id: id(*term, *index), payload: EntryPayload::Blank })
            .collect()
    }

    #[test]
    fn a_deposed_leader_cannot_send_what_its_successor_wrote() {
        let vote = Vote::new_committed(3, 1);
        assert!(check_not_newer_than_vote(&vote, None).is_ok());
        assert!(
            check_not_newer_than_vote(&vote, Some(id(3, 9))).is_ok()
                && check_not_newer_than_vote(&vote, Some(id(2, 9))).is_ok()
        );
        assert!(check_not_newer_than_vote(&vote, Some(id(4, 2))).is_err());
        let later_in_the_term = LogId::new(LeaderId { term: 3, node_id: 2 }, 9);
        assert!(check_not_newer_than_vote(&vote, Some(later_in_the_term)).is_err());
    }

    #[test]
    fn holes_and_falling_terms_are_refused() {
        assert!(check_entries(None, &entries(&[(1, 0), (1, 1), (2, 2)])).is_ok());
        assert!(check_entries(Some(id(1, 4)), &entries(&[(1, 5)])).is_ok());
        assert!(check_entries(Some(id(1, 4)), &[]).is_ok());
        assert!(check_entries(None, &entries(&[(1, 1)])).is_err());
        assert!(check_entries(Some(id(1, 4)), &entries(&[(1, 6)])).is_err());
        assert!(check_entries(Some(id(1, 4)), &entries(&[(1, 5), (1, 7)])).is_err());
        assert!(check_entries(Some(id(2, 4)), &entries(&[(1, 5)])).is_err());
        assert!(check_entries(Some(id(1, 4)), &entries(&[(2, 5), (1, 6)])).is_err());
        assert!(check_entries(Some(id(1, u64::MAX)), &entries(&[(1, 0)])).is_err());
        assert!(check_entries(Some(id(1, u64::MAX - 1)), &entries(&[(1, u64::MAX)])).is_ok());
    }
}
