//! `CatalogueApi` over gRPC. Every reply is converted and validated here, so a reply that does not
//! match its request is a protocol error instead of a later panic.

use super::failover::{FailoverConnection, Failure, Timeout};
use super::live_parts::{PartSizes, split};
use super::observer;
use super::rpc::rpc;
use crate::api::*;
use crate::error::{Error, Result};
use crate::outage::OutageGuard;
use async_trait::async_trait;
use bytes::Bytes;
use farshore_core::catalogue::command::PackCommitted;
use farshore_core::catalogue::live_parts::{encode_manifest, part_id};
use farshore_core::catalogue::{
    Migration, PackCommit, PackRecord, RepoChange, RepoRecord, RepoSettings, Revision, SnapshotRecord,
};
use farshore_core::id::{
    ChunkId, ClusterId, NodeId, Ordinal, PackNo, RepoId, SessionId, SnapshotId, StripeId,
};
use farshore_core::level::{BelowFloor, LEVEL_FLOOR};
use farshore_core::limits::{
    COMMIT_PACKS_MAX, LOOKUP_CHUNKS_MAX, MIGRATIONS_MAX, NODES_LISTED_MAX, PAGE_ROWS_MAX,
    SNAPSHOTS_PER_COMMAND_MAX,
};
use farshore_core::topology::{Name, NodeRecord, NodeState};
use farshore_core::waits;
use farshore_proto::channel::{admin, catalogue, rewrite};
use farshore_proto::convert::{common, list, required};
use farshore_proto::peers::Peers;
use farshore_proto::status::{ApiError, READABLE_HEADER, stale_request};
use farshore_proto::wire;
use futures_util::{StreamExt, TryStreamExt, stream};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// Longer than a leader waits for a silent node.
const FLOOR_WAIT: Duration = Duration::from_secs(30);
const FLOOR_POLL: Duration = Duration::from_millis(100);

/// Parts of a live set that are sent at the same time.
const PARTS_IN_FLIGHT: usize = 4;
/// Attempts to commit a live set in parts. The first learns which are missing. A further one is
/// needed only if a snapshot that shares a part is removed meanwhile.
const PART_ROUNDS: usize = 5;

/// A cluster's catalogue, reached through any node that answers.
pub struct GrpcCatalogue {
    connection: Arc<FailoverConnection>,
    peers: Arc<Peers>,
    freshness: Freshness,
    feature_level: Arc<AtomicU32>,
    part_sizes: PartSizes,
}

/// The read consistency of catalogue calls.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Freshness {
    /// Linearizable: a leader with a quorum confirms that the reply includes every acknowledged
    /// write.
    #[default]
    Confirmed,
    /// Possibly stale: the replica's local state. For use after the quorum is lost.
    AsFound,
}

impl GrpcCatalogue {
    /// Creates the client. Every topology that it fetches updates the addresses in `peers`.
    pub fn new(connection: Arc<FailoverConnection>, peers: Arc<Peers>, freshness: Freshness) -> Self {
        GrpcCatalogue {
            connection,
            peers,
            freshness,
            feature_level: Arc::default(),
            part_sizes: PartSizes::default(),
        }
    }

    pub(crate) fn with_part_sizes(self, part_sizes: PartSizes) -> Self {
        GrpcCatalogue { part_sizes, ..self }
    }

    /// Wraps a request with its read consistency.
    fn ask<T>(request: T, freshness: Freshness) -> tonic::Request<T> {
        match freshness {
            Freshness::Confirmed => tonic::Request::new(request),
            Freshness::AsFound => stale_request(request),
        }
    }

    /// A client that only polls the status must also outlive the nodes of its profile.
    fn learn_from_status(&self, status: &ClusterStatus) {
        let ClusterStatus { cluster, leader, applied, stale: false, .. } = *status else { return };
        let nodes = status.nodes.iter().map(|known| known.node.clone()).collect();
        self.learn(&Topology { cluster, nodes, leader, applied, slow: Vec::new() });
    }

    /// The status from a node that has a leader, if any can be reached. The node that answers first may be cut
    /// off from the majority. Also returns whether it was.
    async fn majority_status(&self) -> Result<(wire::StatusReply, bool)> {
        let freshness = self.freshness;
        let first = self.connection.send(Timeout::Short, move |channel| async move {
            admin(channel).status(GrpcCatalogue::ask(wire::StatusRequest {}, freshness)).await
        });
        let first = first.await?;
        if !first.stale || self.freshness == Freshness::AsFound {
            return Ok((first, false));
        }
        let nodes = first.nodes.iter().filter_map(|known| NodeRecord::try_from(known.node.clone()?).ok());
        let addresses =
            Vec::from_iter(nodes.filter(|node| node.state != NodeState::Retired).map(|node| node.addr));
        let ask = |channel| async move {
            let reply = admin(channel).status(wire::StatusRequest {}).await.ok()?.into_inner();
            (!reply.stale).then_some(reply)
        };
        let confirmed = self.connection.find_other(&addresses, ask).await;
        Ok(confirmed.map_or((first, false), |confirmed| (confirmed, true)))
    }

    fn learn(&self, topology: &Topology) {
        waits::name_nodes(topology.nodes.iter().map(|node| (node.id, topology.place_of(node.id))));
        self.connection.learn(topology);
        for node in &topology.nodes {
            self.peers.set(node.id, &node.addr);
        }
    }
}

/// Like `rpc!`, with this catalogue's freshness.
macro_rules! ask {
    ($self:ident, $client:ident . $method:ident, $request:expr) => {
        ask!($self, Short, $client.$method, $request)
    };
    ($self:ident, $how:ident, $client:ident . $method:ident, $request:expr) => {{
        let request = $request;
        let freshness = $self.freshness;
        $self.connection.send(Timeout::$how, move |channel| {
            let request = GrpcCatalogue::ask(request.clone(), freshness);
            async move { $client(channel).$method(request).await }
        })
    }};
}

fn bytes(id: &[u8]) -> Bytes {
    Bytes::copy_from_slice(id)
}

/// Maps a reply conversion failure to a protocol error.
fn protocol_error(error: ApiError) -> Error {
    Error::Protocol(error.to_string())
}

/// Fails unless the reply has one result per requested item.
fn check_reply_len(what: &str, asked: usize, answered: usize) -> Result<()> {
    if asked == answered {
        return Ok(());
    }
    Err(Error::Protocol(format!("requested {asked} {what} but received {answered}")))
}

/// Fails if the caller exceeded a batch limit.
fn check_batch_len(what: &str, count: usize, max: usize) -> Result<()> {
    if count <= max {
        Ok(())
    } else {
        Err(Error::Invalid(format!("{count} {what} in one call, at most {max}")))
    }
}

/// Maps the failure of a call that belongs to a session.
fn in_session(session: SessionId) -> impl Fn(Failure) -> Error {
    move |failure| match failure {
        Failure::Answer(ApiError::NoSession(_)) => Error::SessionEnded(session),
        other => other.into(),
    }
}

impl GrpcCatalogue {
    async fn look_up(
        &self,
        session: SessionId,
        repo: RepoId,
        ids: &[ChunkId],
        only_readable: bool,
    ) -> Result<Vec<Option<Ordinal>>> {
        check_batch_len("chunks", ids.len(), LOOKUP_CHUNKS_MAX)?;
        let request = wire::LookupChunksRequest {
            session: bytes(session.as_bytes()),
            repo: bytes(repo.as_bytes()),
            ids: ids.iter().map(|id| bytes(id.as_bytes())).collect(),
        };
        let reply = self.connection.send(Timeout::Rows, move |channel| {
            let mut request = tonic::Request::new(request.clone());
            if only_readable {
                request.metadata_mut().insert(READABLE_HEADER, 1.into());
            }
            async move { catalogue(channel).lookup_chunks(request).await }
        });
        let reply = reply.await.map_err(in_session(session))?;
        check_reply_len("chunks", ids.len(), reply.ordinals_plus_one.len())?;
        Ok(reply.ordinals_plus_one.into_iter().map(|n| n.checked_sub(1).map(Ordinal)).collect())
    }

    /// Old nodes would accept a snapshot, and misread its label. A cluster of new ones reaches the floor soon.
    async fn await_floor(&self) -> Result<()> {
        let deadline = Instant::now() + FLOOR_WAIT;
        let level = || self.feature_level.load(Ordering::Relaxed);
        while level() < LEVEL_FLOOR {
            // The level comes with the topology.
            self.topology().await?;
            if level() < LEVEL_FLOOR {
                if Instant::now() >= deadline {
                    return Err(Error::Invalid(BelowFloor(level()).to_string()));
                }
                tokio::time::sleep(FLOOR_POLL).await;
            }
        }
        Ok(())
    }

    /// Commits a snapshot, and sends the parts of its live set that the cluster lacks.
    async fn commit(
        &self,
        session: SessionId,
        mut snapshot: SnapshotRecord,
        replaces: Option<SnapshotId>,
        revision: Option<Revision>,
    ) -> Result<SnapshotCommitted> {
        let repo = snapshot.repo;
        let mut parts = Vec::new();
        if snapshot.live.len() > self.part_sizes.whole_bytes_max {
            parts = split(&snapshot.live, self.part_sizes.ordinals)?;
            snapshot.live = encode_manifest(parts.iter().map(|part| part_id(part)));
        }
        let replaces = replaces.map(|id| bytes(id.as_bytes())).unwrap_or_default();
        let request = wire::CommitSnapshotRequest {
            session: bytes(session.as_bytes()),
            snapshot: Some(snapshot.into()),
            replaces,
        };
        for _ in 0..PART_ROUNDS {
            let reply = match revision {
                None => ask!(self, catalogue.commit_snapshot, request.clone()).await,
                Some(revision) => {
                    ask!(self, rewrite.commit_revision, revision_request(&request, revision)?).await
                }
            };
            let reply = reply.map_err(in_session(session))?;
            if reply.missing_parts.is_empty() {
                return Ok(SnapshotCommitted {
                    committed_ms: reply.committed_ms,
                    under_target: reply.under_target,
                });
            }
            match self.send_parts(session, repo, &parts, reply.missing_parts).await {
                // A delayed copy of the request may have committed the snapshot before the session
                // ended. The next attempt tells.
                Ok(()) | Err(Error::SessionEnded(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Err(Error::Protocol("the cluster keeps asking for parts of the live set".into()))
    }

    /// Sends the parts of a live set that are at these positions.
    async fn send_parts(
        &self,
        session: SessionId,
        repo: RepoId,
        parts: &[Bytes],
        positions: Vec<u32>,
    ) -> Result<()> {
        let send = |position: u32| async move {
            let unknown = || Error::Protocol("an unknown part of the live set was requested".into());
            let part = parts.get(position as usize).ok_or_else(unknown)?.clone();
            let request = wire::CommitLivePartRequest {
                session: bytes(session.as_bytes()),
                repo: bytes(repo.as_bytes()),
                part,
            };
            ask!(self, catalogue.commit_live_part, request).await.map(drop).map_err(in_session(session))
        };
        stream::iter(positions).map(send).buffered(PARTS_IN_FLIGHT).try_collect().await
    }

    async fn snapshot_page(
        &self,
        repo: RepoId,
        after: Option<SnapshotId>,
        trash: bool,
        group: &[u8],
    ) -> Result<SnapshotPage> {
        let after = after.map(|id| bytes(id.as_bytes())).unwrap_or_default();
        let request =
            wire::ListSnapshotsRequest { repo: bytes(repo.as_bytes()), after, trash, group: bytes(group) };
        let reply = ask!(self, HedgedRows, catalogue.list_snapshots, request).await?;
        let marks = reply.snapshots.iter().map(|s| s.marks.map(Into::into).unwrap_or_default()).collect();
        let snapshots = list(reply.snapshots, PAGE_ROWS_MAX, "snapshots", SnapshotRecord::try_from)
            .map_err(protocol_error)?;
        Ok(SnapshotPage { more: reply.more && !snapshots.is_empty(), snapshots, marks })
    }
}

#[async_trait]
impl CatalogueApi for GrpcCatalogue {
    async fn topology(&self) -> Result<Topology> {
        let reply = ask!(self, catalogue.get_topology, wire::GetTopologyRequest {}).await?;
        self.feature_level.fetch_max(reply.feature_level, Ordering::Relaxed);
        let topology = topology_of(reply).map_err(protocol_error)?;
        self.learn(&topology);
        Ok(topology)
    }

    async fn create_repository(&self, repo: RepoRecord) -> Result<RepoRecord> {
        let name = repo.name.to_string();
        let request = wire::CreateRepositoryRequest { repo: Some(repo.into()) };
        let reply = ask!(self, catalogue.create_repository, request).await;
        let reply = reply.map_err(|failure| match failure {
            Failure::Answer(ApiError::Exists(_)) => Error::RepositoryExists(name),
            other => other.into(),
        })?;
        reply.try_into().map_err(protocol_error)
    }

    async fn get_repository(&self, name: &Name) -> Result<RepoRecord> {
        let request = wire::GetRepositoryRequest { name: name.to_string() };
        let reply = ask!(self, catalogue.get_repository, request).await;
        let reply = reply.map_err(|failure| match failure {
            Failure::Answer(ApiError::NotFound(_)) => Error::RepositoryMissing(name.to_string()),
            other => other.into(),
        })?;
        reply.try_into().map_err(protocol_error)
    }

    async fn open_session(&self, id: SessionId, repo: RepoId, seen: u64) -> Result<OpenedSession> {
        self.await_floor().await?;
        let session = bytes(id.as_bytes());
        let repo = bytes(repo.as_bytes());
        let request = wire::OpenSessionRequest { session, repo, seen };
        let reply = ask!(self, catalogue.open_session, request).await.map_err(in_session(id))?;
        Ok(OpenedSession { id, opened: reply.opened })
    }

    async fn renew_session(&self, session: SessionId) -> Result<()> {
        let request = wire::RenewSessionRequest { session: bytes(session.as_bytes()) };
        ask!(self, catalogue.renew_session, request).await.map_err(in_session(session))?;
        Ok(())
    }

    async fn close_session(&self, session: SessionId) -> Result<()> {
        let request = wire::CloseSessionRequest { session: bytes(session.as_bytes()) };
        ask!(self, catalogue.close_session, request).await.map_err(in_session(session))?;
        Ok(())
    }

    async fn lookup(
        &self,
        session: SessionId,
        repo: RepoId,
        ids: &[ChunkId],
    ) -> Result<Vec<Option<Ordinal>>> {
        self.look_up(session, repo, ids, false).await
    }

    async fn lookup_readable(
        &self,
        session: SessionId,
        repo: RepoId,
        ids: &[ChunkId],
    ) -> Result<Vec<Option<Ordinal>>> {
        self.look_up(session, repo, ids, true).await
    }

    async fn commit_packs(&self, session: SessionId, packs: Vec<PackCommit>) -> Result<Vec<PackCommitted>> {
        check_batch_len("packs", packs.len(), COMMIT_PACKS_MAX)?;
        let asked: Vec<_> = packs.iter().map(|p| (p.id, p.chunks.len())).collect();
        let packs = packs.into_iter().map(Into::into).collect();
        let request = wire::CommitPacksRequest { session: bytes(session.as_bytes()), packs };
        let reply = ask!(self, catalogue.commit_packs, request).await.map_err(in_session(session))?;
        let done =
            list(reply.packs, COMMIT_PACKS_MAX, "packs", PackCommitted::try_from).map_err(protocol_error)?;
        check_reply_len("packs", asked.len(), done.len())?;
        if done.iter().zip(&asked).any(|(d, (id, chunks))| d.id != *id || d.ordinals.len() != *chunks) {
            return Err(Error::Protocol("the committed packs are not the ones sent".into()));
        }
        Ok(done)
    }

    async fn commit_snapshot(
        &self,
        session: SessionId,
        snapshot: SnapshotRecord,
        replaces: Option<SnapshotId>,
    ) -> Result<SnapshotCommitted> {
        self.commit(session, snapshot, replaces, None).await
    }

    async fn commit_revision(
        &self,
        session: SessionId,
        snapshot: SnapshotRecord,
        replaces: Option<SnapshotId>,
        revision: Revision,
    ) -> Result<SnapshotCommitted> {
        self.commit(session, snapshot, replaces, Some(revision)).await
    }

    async fn dates(&self, repo: RepoId) -> Result<Dates> {
        let mut dates = Dates::default();
        let mut request = wire::ListDatesRequest { repo: bytes(repo.as_bytes()), ..Default::default() };
        let mut more = true;
        while more {
            let reply = ask!(self, rewrite.list_dates, request.clone()).await?;
            more = reply.more && reply.dates.last().is_some_and(|last| last.snapshot > request.after);
            dates.may_revise = reply.may_revise;
            for date in reply.dates {
                let id = SnapshotId::from_slice(&date.snapshot).map_err(|why| protocol_error(why.into()))?;
                dates.given.insert(id, date.date_ms);
                request.after = date.snapshot;
            }
        }
        Ok(dates)
    }

    async fn check_removal(
        &self,
        repo: RepoId,
        snapshots: &[SnapshotId],
    ) -> Result<BTreeMap<SnapshotId, String>> {
        let mut stronger = BTreeMap::new();
        for ids in snapshots.chunks(SNAPSHOTS_PER_COMMAND_MAX) {
            let reply = self.connection.send(Timeout::Rows, |channel| async move {
                let request = wire::CheckRemovalRequest {
                    repo: bytes(repo.as_bytes()),
                    snapshots: ids.iter().map(|id| bytes(id.as_bytes())).collect(),
                };
                rewrite(channel).check_removal(Self::ask(request, self.freshness)).await
            });
            for found in reply.await?.stronger {
                let id = SnapshotId::from_slice(&found.snapshot).map_err(|why| protocol_error(why.into()))?;
                stronger.insert(id, found.domain);
            }
        }
        Ok(stronger)
    }

    async fn probe_snapshot(&self, repo: RepoId, snapshot: SnapshotId) -> Result<Option<SnapshotProbe>> {
        observer::probe_snapshot(&self.connection, repo, snapshot).await.map(Some)
    }

    async fn list_snapshots(
        &self,
        repo: RepoId,
        after: Option<SnapshotId>,
        trash: bool,
    ) -> Result<SnapshotPage> {
        self.snapshot_page(repo, after, trash, &[]).await
    }

    async fn list_group(
        &self,
        repo: RepoId,
        after: Option<SnapshotId>,
        group: [u8; 16],
    ) -> Result<SnapshotPage> {
        self.snapshot_page(repo, after, false, &group).await
    }

    async fn change_repository(&self, repo: RepoId, change: RepoChange) -> Result<u32> {
        let request =
            wire::ChangeRepositoryRequest { repo: bytes(repo.as_bytes()), change: Some(change.into()) };
        Ok(ask!(self, catalogue.change_repository, request).await?.count)
    }

    async fn settings(&self, repo: RepoId) -> Result<(RepoSettings, u64)> {
        let request = wire::GetSettingsRequest { repo: bytes(repo.as_bytes()) };
        let reply = ask!(self, catalogue.get_settings, request).await?;
        let now_ms = reply.catalogue_ms;
        Ok((reply.try_into().map_err(protocol_error)?, now_ms))
    }

    async fn clock(&self) -> Result<Option<wire::ClockReply>> {
        Ok(Some(ask!(self, catalogue.get_clock, wire::GetClockRequest::default()).await?))
    }

    async fn collect_garbage(&self, repo: RepoId, dry_run: bool) -> Result<GarbageReport> {
        let request = wire::CollectGarbageRequest { repo: bytes(repo.as_bytes()), dry_run };
        let reply = rpc!(self, Scan, admin.collect_garbage, request);
        Ok(garbage_of(reply.await?))
    }

    async fn locate(&self, repo: RepoId, ids: &[ChunkId]) -> Result<Located> {
        check_batch_len("chunks", ids.len(), LOOKUP_CHUNKS_MAX)?;
        let ids: Vec<_> = ids.iter().map(|id| bytes(id.as_bytes())).collect();
        let asked = ids.len();
        let request = wire::LocateChunksRequest { repo: bytes(repo.as_bytes()), ids };
        let reply = ask!(self, HedgedRows, catalogue.locate_chunks, request).await?;
        check_reply_len("chunks", asked, reply.places.len())?;
        let packs = packs_of(reply.packs, LOOKUP_CHUNKS_MAX, repo)?;
        let packs: std::collections::BTreeMap<_, _> = packs.into_iter().map(|p| (p.no, p)).collect();
        let places: Vec<_> = reply.places.into_iter().map(place_of).collect();
        if places.iter().flatten().any(|place| !packs.contains_key(&place.pack)) {
            return Err(Error::Protocol("a chunk refers to a pack that is missing from the reply".into()));
        }
        Ok(Located { places, packs })
    }

    async fn list_stores(&self, repo: RepoId) -> Result<Vec<(NodeRecord, StoreListing)>> {
        let nodes = self.topology().await?.nodes;
        let stale = self.freshness == Freshness::AsFound;
        Ok(super::listing::list_stores(&self.peers, nodes, repo, stale).await)
    }

    async fn list_packs(&self, repo: RepoId, from: PackNo) -> Result<PackPage> {
        let request = wire::ListPacksRequest { repo: bytes(repo.as_bytes()), from: from.0 };
        let reply = ask!(self, HedgedRows, catalogue.list_packs, request).await?;
        let packs = packs_of(reply.packs, PAGE_ROWS_MAX, repo)?;
        // Ignore a cursor that does not advance, which would loop forever.
        let next = Some(PackNo(reply.next)).filter(|next| reply.next != 0 && *next > from);
        Ok(PackPage { packs, next })
    }

    async fn status(&self) -> Result<ClusterStatus> {
        let (reply, _) = self.majority_status().await?;
        status_of(reply).map_err(protocol_error).inspect(|status| self.learn_from_status(status))
    }

    async fn unwritable_nodes(&self) -> Result<Vec<NodeId>> {
        Ok(self.space_of_nodes().await?.nodes.into_iter().map(NodeId).collect())
    }

    async fn space_of_nodes(&self) -> Result<wire::UnwritableNodes> {
        observer::unwritable_nodes(&self.connection).await
    }

    async fn detailed_status(&self) -> Result<(ClusterStatus, StatusDetails)> {
        // The facts come first. A shard that a node reports in between is then in the status.
        let mut facts = observer::facts(&self.connection).await?;
        let (reply, has_moved) = self.majority_status().await?;
        if has_moved {
            facts = observer::facts(&self.connection).await?;
        }
        let (status, details) = detailed_status_of(reply).map_err(protocol_error)?;
        self.learn_from_status(&status);
        Ok((status, StatusDetails { facts, ..details }))
    }

    fn outlast_outages(&self) -> Option<OutageGuard> {
        Some(self.connection.outages.clone())
    }

    fn elsewhere(&self) -> Option<Arc<dyn CatalogueApi>> {
        // Stale reads are for a cluster without a quorum, where a second node is unlikely to
        // answer.
        if self.freshness == Freshness::AsFound {
            return None;
        }
        let connection = self.connection.elsewhere()?;
        let peers = self.peers.clone();
        let feature_level = self.feature_level.clone();
        Some(Arc::new(GrpcCatalogue { connection, peers, feature_level, ..*self }))
    }
}

fn revision_request(
    commit: &wire::CommitSnapshotRequest,
    revision: Revision,
) -> Result<wire::CommitRevisionRequest> {
    let mut request = wire::CommitRevisionRequest { commit: Some(commit.clone()), ..Default::default() };
    match revision {
        Revision::Dated { date_ms, forget } => {
            (request.date_ms, request.forget) =
                (date_ms, forget.map(|id| bytes(id.as_bytes())).unwrap_or_default());
        }
        Revision::InPlace { expected } => request.expected = bytes(&expected),
    }
    Ok(request)
}

pub(super) fn garbage_of(reply: wire::GarbageReport) -> GarbageReport {
    GarbageReport {
        packs: reply.packs,
        bytes: reply.bytes,
        dead: reply.dead,
        dead_bytes: reply.dead_bytes,
        condemned: reply.condemned,
        condemned_bytes: reply.condemned_bytes,
        waiting: reply.waiting,
        in_use: reply.in_use,
        in_use_bytes: reply.in_use_bytes,
        sparse: reply.sparse,
        sparse_bytes: reply.sparse_bytes,
        recode: reply.recode,
        recode_bytes: reply.recode_bytes,
        sessions: reply.sessions,
        trash: reply.trash,
        dropped: reply.dropped,
        dropped_bytes: reply.dropped_bytes,
        more: reply.more,
        compacted: reply.compacted,
        unswept: reply.unswept,
    }
}

fn topology_of(reply: wire::Topology) -> Result<Topology, ApiError> {
    Ok(Topology {
        cluster: ClusterId::from_slice(&reply.cluster)?,
        nodes: list(reply.nodes, NODES_LISTED_MAX, "nodes", NodeRecord::try_from)?,
        leader: common::opt_node_id(reply.leader),
        applied: reply.applied,
        slow: list(reply.slow, NODES_LISTED_MAX, "nodes", |id| Ok(NodeId(id)))?,
    })
}

fn packs_of(packs: Vec<wire::Pack>, max: usize, repo: RepoId) -> Result<Vec<PackRecord>> {
    let packs = list(packs, max, "packs", PackRecord::try_from).map_err(protocol_error)?;
    if packs.iter().any(|pack| pack.repo != repo) {
        return Err(Error::Protocol("a pack of another repository came back".into()));
    }
    Ok(packs)
}

fn place_of(place: wire::ChunkPlace) -> Option<ChunkPlace> {
    place.found.then_some(ChunkPlace {
        ordinal: Ordinal(place.ordinal),
        pack: PackNo(place.pack),
        offset: place.offset,
        len: place.len,
    })
}

/// Converts a status reply, including its details.
pub fn detailed_status_of(mut reply: wire::StatusReply) -> Result<(ClusterStatus, StatusDetails), ApiError> {
    let failing = reply.nodes.iter().filter(|status| !status.store_error.is_empty());
    let store_error =
        |status: &wire::NodeStatus| Some((NodeId(status.node.as_ref()?.id), status.store_error.clone()));
    let details = StatusDetails {
        facts: Default::default(),
        store_errors: failing.filter_map(store_error).collect(),
        fatal_providers: reply.providers_known.then(|| std::mem::take(&mut reply.fatal_providers)),
        failed_jobs: jobs_of(std::mem::take(&mut reply.failed_jobs))?,
        policies: reply.policies.drain(..).map(TryInto::try_into).collect::<Result<_, _>>()?,
    };
    Ok((status_of(reply)?, details))
}

fn jobs_of(jobs: Vec<wire::LateJob>) -> Result<Vec<LateJob>, ApiError> {
    list(jobs, PAGE_ROWS_MAX, "jobs", |job| {
        let failed = Some(job.failed_code).filter(|code| *code > 0);
        Ok(LateJob { repo: job.repo, job: job.job, late_ms: job.late_ms, failed })
    })
}

/// Converts a status reply.
fn status_of(reply: wire::StatusReply) -> Result<ClusterStatus, ApiError> {
    let repair = reply.repair.unwrap_or_default();
    Ok(ClusterStatus {
        cluster: ClusterId::from_slice(&reply.cluster)?,
        answering: NodeId(reply.answering),
        leader: common::opt_node_id(reply.leader),
        term: reply.term,
        applied: reply.applied,
        stale: reply.stale,
        feature_level: reply.feature_level,
        epoch: reply.topology_epoch,
        nodes: list(reply.nodes, NODES_LISTED_MAX, "nodes", node_status_of)?,
        repair: repair_of(repair)?,
        packs: reply.packs,
        under_target: reply.under_target,
        endangered: reply.endangered,
        unreadable: reply.unreadable,
        survives_region: reply.survives_region,
        fatal_regions: reply.fatal_regions,
        promised_fatal: reply.promises_known.then_some(reply.promised_fatal),
        catalogue_ms: reply.catalogue_ms,
        state_hash: reply.state_hash.to_vec(),
        unexported_ms: reply.unexported_ms,
        export_error: reply.export_error,
        export_every_ms: reply.export_every_ms,
        migrations: list(reply.migrations, MIGRATIONS_MAX, "migrations", Migration::try_from)?,
        scrub_paused: reply.scrub_paused,
        late_jobs: jobs_of(reply.late_jobs)?,
        drilled_ms: Some(reply.drilled_ms).filter(|at| *at > 0),
        jobs: reply.jobs,
    })
}

fn repair_of(repair: wire::RepairStatus) -> Result<RepairStatus, ApiError> {
    let urgent = |task: wire::UrgentRepair| {
        Ok(UrgentRepair {
            stripe: StripeId::from_slice(&task.stripe)?,
            index: task.index,
            to: NodeId(task.to),
            spare: task.spare,
            spare_after_region: task.spare_after_region,
            running: task.running,
        })
    };
    Ok(RepairStatus {
        queued: repair.queued,
        running: repair.running,
        rebuilt: repair.rebuilt,
        failed: repair.failed,
        last_error: repair.last_error,
        bad_found: repair.bad_found,
        queued_bytes: repair.queued_bytes,
        queue_full: repair.queue_full,
        recent_shards: repair.recent_shards,
        recent_bytes: repair.recent_bytes,
        recent_ms: repair.recent_ms,
        failed_ago_ms: repair.failed_ago_ms,
        urgent: list(repair.urgent, PAGE_ROWS_MAX, "repair tasks", urgent)?,
        links: list(repair.links, NODES_LISTED_MAX * NODES_LISTED_MAX, "links", super::topology::link_of)?,
        singly_bytes: repair.singly_bytes,
        liars: list(repair.liars, NODES_LISTED_MAX, "nodes", |id| Ok(NodeId(id)))?,
        held: repair.held,
        spent_micros: repair.spent_micros,
        kept: repair.kept,
    })
}

fn node_status_of(status: wire::NodeStatus) -> Result<NodeStatus, ApiError> {
    Ok(NodeStatus {
        node: required(status.node, "node")?.try_into()?,
        voter: status.voter,
        heard: status.heard,
        used: status.used,
        free: status.free,
        shards: status.shards,
        silent_ms: status.silent_ms,
        grace_left_ms: status.grace_left_ms,
        clock_offset_ms: status.clock_offset_ms,
        feature_level: status.feature_level,
        rtt_us: status.rtt_us,
        disk_us: status.disk_us,
        slow: status.slow,
        flaps: status.flaps,
        held_ms: status.held_ms,
    })
}
