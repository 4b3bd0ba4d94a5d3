//! Sends Raft messages to other nodes. Every call has a timeout, and an unreachable node is retried
//! after a backoff.
//!
//! openraft cancels and resends an append that takes longer than a heartbeat interval, so a large
//! command would never cross a slow link. Each append therefore runs in its own task. A retry that
//! starts at the same entry waits for that task, and sends an empty append as a heartbeat
//! meanwhile.

use super::era::{self, Behind, era_of};
use super::peer_identity::Passport;
use super::snapshot::{Image, Images, Moved};
use super::types::{LogId, MESSAGE_VERSION, Snapshot, Types, Vote, open_message, seal_message};
use farshore_core::host::task::Owned;
use farshore_core::id::NodeId;
use farshore_core::limits::{MAKE_WAY_REST_MS, ONE_WAY_MS, RAFT_APPEND_MS, RAFT_IMAGE_STALL_MS};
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
use std::collections::BTreeMap;
use std::error::Error as _;
use std::future::Future;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::Instant;
use tonic::{Code, Status};

type Append = AppendEntriesRequest<Types>;
type Appended = AppendEntriesResponse<u64>;
type CallError = RPCError<u64, BasicNode, RaftError<u64>>;
type ImageError = StreamingError<Types, Fatal<u64>>;

/// The time of the last contact with each node, in either direction. A "no quorum" error uses it to
/// name the unreachable voters.
#[derive(Clone, Default)]
pub struct Heard(Arc<Mutex<BTreeMap<NodeId, Instant>>>);

impl Heard {
    /// Records contact with a node.
    pub fn note(&self, node: NodeId) {
        self.0.lock().expect("no holder of this lock panics").insert(node, Instant::now());
    }
    /// Time since the last contact with the node, if there was any.
    pub fn silence(&self, node: NodeId) -> Option<Duration> {
        self.0.lock().expect("no holder of this lock panics").get(&node).map(Instant::elapsed)
    }
    /// Whether there was contact with the node within `span`.
    pub fn within(&self, node: NodeId, span: Duration) -> bool {
        self.silence(node).is_some_and(|silence| silence <= span)
    }
}

/// Detects nodes that can be reached in one direction only, for example behind a firewall or a
/// stale DNS name. Clones share the state.
#[derive(Clone, Default)]
pub struct Ways(Arc<Mutex<Known>>);

#[derive(Default)]
struct Known {
    calls: BTreeMap<NodeId, Calls>,
    /// When this leader's current mute period ends, and the backoff before the next may begin.
    hushed: Option<(Instant, Duration)>,
}

/// Recent calls between this node and one peer.
#[derive(Default)]
struct Calls {
    /// Calls from the peer.
    came: Option<Row>,
    /// Calls to the peer that failed in transport.
    vain: Option<Row>,
    /// Calls to the peer that it answered.
    answered: Option<Row>,
    /// The peer kept calling while calls to it failed, and it has answered none since.
    is_deaf: bool,
}

/// The times of the first and the last call in a series without a long gap.
#[derive(Clone, Copy)]
struct Row(Instant, Instant);

const LONG: Duration = Duration::from_millis(ONE_WAY_MS);

impl Row {
    /// Adds a call made now. Starts a new series if the gap reaches `max_gap`.
    fn more(row: Option<Row>, soon: Duration) -> Option<Row> {
        let now = Instant::now();
        let first = row.filter(|row| now - row.1 < soon).map_or(now, |row| row.0);
        Some(Row(first, now))
    }
    /// Whether the series spans at least `long` and its last call is more recent than `lately`.
    fn lasts(self, long: Duration, lately: Duration) -> bool {
        self.1 - self.0 >= long && self.1.elapsed() < lately
    }
}

impl Ways {
    fn known(&self) -> MutexGuard<'_, Known> {
        self.0.lock().expect("no holder of this lock panics")
    }
    /// Records a call from `node`. Returns whether the node keeps calling although calls to it
    /// fail.
    pub fn came(&self, node: NodeId) -> bool {
        let mut known = self.known();
        let calls = known.calls.entry(node).or_default();
        calls.came = Row::more(calls.came, LONG);
        let lasts = |row: Option<Row>| row.is_some_and(|row| row.lasts(LONG, LONG));
        let is_deaf = lasts(calls.vain) && (calls.is_deaf || lasts(calls.came));
        if is_deaf && !calls.is_deaf {
            tracing::warn!(%node, "it calls and cannot be called: is its port open, its name right?");
        }
        calls.is_deaf = is_deaf;
        is_deaf
    }
    /// Whether `node` has called within `span`.
    pub fn calls(&self, node: NodeId, span: Duration) -> bool {
        let came = self.known().calls.get(&node).and_then(|calls| calls.came);
        came.is_some_and(|row| row.1.elapsed() < span)
    }
    /// Records the outcome of a call to `node`.
    fn went<T>(&self, node: NodeId, answer: &Result<T, Status>) {
        let mut known = self.known();
        let calls = known.calls.entry(node).or_default();
        match answer {
            // A timeout proves nothing: the node may only be slow.
            Err(status) if status.code() == Code::DeadlineExceeded => {}
            // A transport error has a source. An error that the peer returned has none.
            Err(status) if status.source().is_some() => calls.vain = Row::more(calls.vain, LONG),
            _ => (calls.vain, calls.answered) = (None, Row::more(calls.answered, LONG / 2)),
        }
    }
    /// Whether `node` has been answering for at least `long`, most recently within `lately`.
    pub fn answers(&self, node: NodeId, long: Duration, lately: Duration) -> bool {
        let answered = self.known().calls.get(&node).and_then(|calls| calls.answered);
        answered.is_some_and(|row| row.lasts(long, lately))
    }
    /// Stops this leader's appends for `span`. The backoff before the next mute period doubles each
    /// time: the lack of calls may have another cause, and the cluster must not keep losing its
    /// leader.
    pub fn hush(&self, span: Duration) {
        let mut known = self.known();
        let longest = Duration::from_millis(MAKE_WAY_REST_MS);
        let rest = known.hushed.map_or(span, |(_, rest)| (2 * rest).min(longest));
        known.hushed = Some((Instant::now() + span, rest));
    }
    /// Whether this leader's appends are suspended.
    pub fn is_hushed(&self) -> bool {
        self.known().hushed.is_some_and(|(until, _)| Instant::now() < until)
    }
    /// Whether the backoff after the last mute period has elapsed.
    pub fn may_hush(&self) -> bool {
        self.known().hushed.is_none_or(|(until, rest)| until.elapsed() >= rest)
    }
}

/// openraft's network factory. openraft asks for one [`Link`] per node and task.
pub struct Network {
    pub(super) images: Images,
    pub(super) peers: Arc<Peers>,
    pub(super) passport: Passport,
    pub(super) heard: Heard,
    pub(super) behind: Behind,
    pub(super) ways: Ways,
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
            images: self.images.clone(),
            peers: self.peers.clone(),
            passport: self.passport.clone(),
            heard: self.heard.clone(),
            behind: self.behind.clone(),
            ways: self.ways.clone(),
            pause: self.pause,
            flight: None,
        }
    }
}

/// The Raft client for one node.
pub struct Link {
    target: NodeId,
    images: Images,
    peers: Arc<Peers>,
    passport: Passport,
    heard: Heard,
    behind: Behind,
    ways: Ways,
    pause: Duration,
    flight: Option<Flight>,
}

/// An append that is running in its own task.
struct Flight {
    vote: Vote,
    prev: Option<LogId>,
    last: LogId,
    answer: oneshot::Receiver<Result<Appended, Status>>,
    _task: Owned,
}

impl Flight {
    /// Whether the running append is a prefix of `append`.
    fn serves(&self, append: &Append) -> bool {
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
        let call = self.passport.stamp(self.target, message(append.vote, append));
        let (heard, behind, target) = (self.heard.clone(), self.behind.clone(), self.target);
        let (era, ways) = (era_of(append.vote.leader_id.term), self.ways.clone());
        async move {
            let mut client = client?;
            if ways.is_hushed() {
                return Err(Status::unavailable("this leader makes way"));
            }
            let answer = within(ttl, client.append(call)).await;
            ways.went(target, &answer);
            let answer = answer.inspect_err(|status| behind.hear_status(era, status))?;
            heard.note(target);
            let answer = answered(answer)?;
            if let Appended::HigherVote(vote) = &answer {
                same_era(era, vote, &behind)?;
            }
            Ok(answer)
        }
    }

    /// Waits for the running append if it is a prefix of `append`. Otherwise starts a new one.
    async fn fly(&mut self, append: Append, ttl: Duration) -> Result<Appended, Status> {
        let joined = self.flight.as_ref().is_some_and(|flight| flight.serves(&append));
        if !joined {
            self.flight = self.launch(&append);
        }
        let Some(flight) = &mut self.flight else { return self.append(&append, ttl).await };
        let flown_last = flight.last;
        let last = append.entries.last().map(|entry| entry.log_id);
        let landed = if joined {
            let beat = self.append(&Append { entries: Vec::new(), ..append }, ttl);
            let flight = self.flight.as_mut().expect("it was there a line ago");
            tokio::select! {
                biased;
                landed = &mut flight.answer => landed,
                // The heartbeat ends the wait only if it shows that this leader was deposed.
                deposed = deposed(beat) => return Ok(deposed),
            }
        } else {
            (&mut flight.answer).await
        };
        self.flight = None;
        match landed.unwrap_or_else(|_| Err(Status::cancelled("append task ended")))? {
            Appended::Success if Some(flown_last) != last => Ok(Appended::PartialSuccess(Some(flown_last))),
            other => Ok(other),
        }
    }

    fn launch(&self, append: &Append) -> Option<Flight> {
        let last = append.entries.last()?.log_id;
        let (send, answer) = oneshot::channel();
        let call = self.append(append, Duration::from_millis(RAFT_APPEND_MS));
        let task = Owned::spawn(async move {
            // The receiver is gone if the link was dropped or another append replaced this one.
            let _ = send.send(call.await);
        });
        Some(Flight { vote: append.vote, prev: append.prev_log_id, last, answer, _task: task })
    }

    async fn send_image(&self, vote: Vote, snapshot: Snapshot) -> Result<SnapshotResponse<u64>, ImageError> {
        let Image::Frozen(image) = *snapshot.snapshot else {
            let wrong = Status::internal("only an image of this replica can be sent");
            return Err(StreamingError::Unreachable(Unreachable::new(&wrong)));
        };
        let mut client = self.client().map_err(image_error)?;
        let open = seal_message(MESSAGE_VERSION, &(vote, snapshot.meta));
        let moved = Moved::default();
        let (failed, failure) = oneshot::channel();
        let parts = image.parts(open, era_of(vote.leader_id.term), moved.clone(), failed);
        let parts = self.passport.stamp(self.target, parts);
        // Delay log compaction only once the transfer starts. The receiver may be down.
        let hold = async {
            moved.begun().await;
            let _sent = self.images.begin(self.target);
            std::future::pending::<()>().await;
        };
        let answer = tokio::select! {
            biased;
            answer = client.install_snapshot(parts) => answer,
            () = hold => unreachable!("it is held until the call ends"),
            Ok(error) = failure => return Err(StreamingError::StorageError(error)),
            () = moved.stalled(Duration::from_millis(RAFT_IMAGE_STALL_MS)) => Err(Status::deadline_exceeded("image stalled")),
        };
        let answer = answer.map_err(image_error)?;
        self.heard.note(self.target);
        let theirs = open_message(MESSAGE_VERSION, &answer.into_inner().body)
            .map_err(|e| image_error(Status::internal(e.to_string())))?;
        same_era(era_of(vote.leader_id.term), &theirs, &self.behind).map_err(image_error)?;
        Ok(SnapshotResponse::new(theirs))
    }
}

impl Link {
    /// Sends heartbeats during a snapshot transfer, and returns only with the vote of a newer
    /// leader.
    ///
    /// A transfer may outlast the election timeout, and openraft sends its receiver nothing else
    /// meanwhile. The receiver would start an election and depose the sender. Cancel-safe.
    async fn beat_until_deposed(&self, vote: Vote) -> Vote {
        let beat = Append { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None };
        loop {
            tokio::time::sleep(self.pause).await;
            if let Ok(Appended::HigherVote(higher)) = self.append(&beat, self.pause).await {
                return higher;
            }
        }
    }
}

/// Returns only if the answer names a newer leader. Cancel-safe.
async fn deposed(beat: impl Future<Output = Result<Appended, Status>>) -> Appended {
    match beat.await {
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
fn same_era(own: u32, theirs: &Vote, behind: &Behind) -> Result<(), Status> {
    era::check(Some(own), Some(era_of(theirs.leader_id.term).max(own)), behind).map_err(Status::from)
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

fn answered<T: for<'a> Deserialize<'a>>(answer: RaftMessage) -> Result<T, Status> {
    open_message(MESSAGE_VERSION, &answer.body).map_err(|e| Status::internal(e.to_string()))
}

/// Tells openraft to retry at once after a timeout, and to back off after any other error.
fn call_error(status: Status) -> CallError {
    match status.code() {
        Code::DeadlineExceeded => RPCError::Network(NetworkError::new(&status)),
        _ => RPCError::Unreachable(Unreachable::new(&status)),
    }
}
fn image_error(status: Status) -> ImageError {
    StreamingError::Unreachable(Unreachable::new(&status))
}

impl RaftNetwork<Types> for Link {
    async fn append_entries(&mut self, append: Append, option: RPCOption) -> Result<Appended, CallError> {
        let ttl = option.hard_ttl();
        if append.entries.is_empty() {
            return self.append(&append, ttl).await.map_err(call_error);
        }
        self.fly(append, ttl).await.map_err(call_error)
    }

    async fn vote(
        &mut self,
        vote: VoteRequest<u64>,
        option: RPCOption,
    ) -> Result<VoteResponse<u64>, CallError> {
        let call = async {
            let mut client = self.client()?;
            let call = self.passport.stamp(self.target, message(vote.vote, &vote));
            let answer = within(option.hard_ttl(), client.vote(call)).await;
            let era = era_of(vote.vote.leader_id.term);
            let answer = answer.inspect_err(|status| self.behind.hear_status(era, status))?;
            self.heard.note(self.target);
            let answer: VoteResponse<u64> = answered(answer)?;
            same_era(era, &answer.vote, &self.behind)?;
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
    ) -> Result<SnapshotResponse<u64>, ImageError> {
        tokio::select! {
            biased;
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = self.send_image(vote, snapshot) => sent,
            higher = self.beat_until_deposed(vote) => Ok(SnapshotResponse::new(higher)),
        }
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(self.pause))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io;

    const SECOND: Duration = Duration::from_secs(1);

    /// A node that tries many peers in turn calls each one rarely. A gap between its calls must not
    /// make it count as reachable again.
    #[tokio::test(start_paused = true)]
    async fn whoever_cannot_be_called_is_deaf_however_seldom_it_calls() {
        let (ways, node) = (Ways::default(), NodeId(1));
        let mut refused = Status::unavailable("refused");
        refused.set_source(Arc::new(io::Error::from(io::ErrorKind::ConnectionRefused)));
        let vain: Result<(), Status> = Err(refused);
        for second in 0..=10 {
            ways.went(node, &vain);
            assert_eq!(ways.came(node), second == 10);
            tokio::time::sleep(SECOND).await;
        }
        for _ in 0..12 {
            ways.went(node, &vain);
            tokio::time::sleep(SECOND).await;
        }
        assert!(ways.came(node));
        ways.went(node, &Ok(()));
        assert!(!ways.came(node));
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_makes_way_more_and_more_rarely() {
        let ways = Ways::default();
        for rest in [1, 2, 4] {
            assert!(ways.may_hush());
            ways.hush(SECOND);
            assert!(ways.is_hushed());
            tokio::time::sleep(SECOND * rest).await;
            assert!(!ways.may_hush());
            tokio::time::sleep(SECOND).await;
        }
        assert!(ways.may_hush());
    }
}
