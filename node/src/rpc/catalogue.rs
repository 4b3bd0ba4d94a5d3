//! The Catalogue service for clients. Writes become commands and go through consensus. Reads are
//! confirmed by the leader and served from one view of the local replica. `proto::convert`
//! validates the input, and the catalogue's state machine makes all decisions.

use super::auth::Gate;
use super::{answer, internal, jobs};
use crate::catalogue::{CatalogueError, View};
use crate::maintain::context::NodeContext;
use crate::maintain::gc::stronger::readable_chunks;
use crate::maintain::leases::Leases;
use crate::maintain::scrub::listing::{list_store, missing_of};
use crate::maintain::scrub::suspects::Reports;
use farshore_core::catalogue::{ChunkRecord, Command, Reach, Reply, RepoRecord, Right, SnapshotRecord};
use farshore_core::host::waiting;
use farshore_core::id::{ChunkId, NodeId, PackNo, RepoId, SessionId, SnapshotId};
use farshore_core::limits::{CATALOGUE_CALL_MS, PAGE_ROWS_MAX, STATUS_CONFIRM_MS};
use farshore_core::policy::member_regions;
use farshore_core::topology::Name;
use farshore_core::units::rfc3339;
use farshore_proto::channel::{self, Channel};
use farshore_proto::convert::catalogue::{chunk_ids, opt_snapshot_id, pack_commits};
use farshore_proto::convert::required;
use farshore_proto::status::{ApiError, READABLE_HEADER, allows_stale};
use farshore_proto::tls::Caller;
use farshore_proto::wire::catalogue_client::CatalogueClient;
use farshore_proto::wire::{self, catalogue_server};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tonic::{Request, Response, Status};

/// Implements the Catalogue service.
pub(crate) struct CatalogueService {
    ctx: Arc<NodeContext>,
    gate: Gate,
    leases: Leases,
    reports: Arc<Reports>,
}

impl CatalogueService {
    pub(crate) fn new(ctx: Arc<NodeContext>, leases: Leases, reports: Arc<Reports>) -> Self {
        CatalogueService { gate: Gate::new(&ctx), ctx, leases, reports }
    }

    /// Proposes a command on behalf of a client.
    async fn change(&self, caller: Caller, command: Command) -> Result<Reply, ApiError> {
        self.gate.submit(&self.ctx, caller, command).await
    }

    async fn clock(&self, stale: bool) -> Result<wire::ClockReply, ApiError> {
        let view = self.read_as(stale).await?;
        Ok(wire::ClockReply {
            catalogue_ms: view.time_ms(),
            unconfirmed_ms: view.unconfirmed_ms().map_err(internal)?,
        })
    }

    /// A linearizable read: the view includes everything acknowledged before this call.
    async fn read(&self) -> Result<View, ApiError> {
        self.ctx.consensus.read_index().await?;
        self.ctx.view().map_err(internal)
    }

    /// Reads the local replica unconfirmed if the caller accepts `stale` data, as after a loss of
    /// quorum. An empty replica is an error, so that it is not mistaken for a cluster without
    /// snapshots.
    async fn read_as(&self, stale: bool) -> Result<View, ApiError> {
        if !stale {
            return self.read().await;
        }
        let view = self.ctx.view().map_err(internal)?;
        match view.cluster() {
            Some(_) => Ok(view),
            None => {
                Err(ApiError::NoQuorum("this node has no replica of the catalogue yet; ask another".into()))
            }
        }
    }

    /// A linearizable read that fails unless this node leads.
    async fn read_leading(&self) -> Result<View, ApiError> {
        self.ctx.consensus.read_index_leading().await?;
        self.ctx.view().map_err(internal)
    }

    /// Forwards a call to the leader; `None` if there is no other leader or it does not reply in
    /// time. Only the leader knows the cluster time, because catalogue time stops while nothing is
    /// committed.
    async fn ask_leader<T, F>(
        &self,
        caller: &Caller,
        ask: impl FnOnce(CatalogueClient<Channel>) -> F,
    ) -> Option<T>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let call = ask(channel::catalogue(super::leader_channel(&self.ctx, caller)?));
        let answer = tokio::time::timeout(Duration::from_millis(STATUS_CONFIRM_MS * 2), call).await;
        answer.ok()?.ok().map(Response::into_inner)
    }

    /// Any view in which the session is open. A chunk seen there is not deleted before the session
    /// ends, and a stale view costs at most a redundant upload.
    async fn read_since_opening(&self, session: SessionId) -> Result<View, ApiError> {
        let view = self.ctx.view().map_err(internal)?;
        if view.session(session).map_err(internal)?.is_some() {
            return Ok(view);
        }
        // This replica lags behind the session's start, or the session has ended. Confirm with the
        // leader.
        let view = self.read().await?;
        match view.session(session).map_err(internal)? {
            Some(_) => Ok(view),
            None => Err(no_session(session)),
        }
    }

    /// Runs a large lookup off the async runtime, because each row may wait for the disk.
    async fn off_runtime<T: Send + 'static>(
        &self,
        off_runtime: impl FnOnce() -> Result<T, CatalogueError> + Send + 'static,
    ) -> Result<T, ApiError> {
        waiting(self.ctx.host.compute.as_ref(), off_runtime).await.map_err(internal)
    }

    async fn topology(&self) -> Result<wire::Topology, ApiError> {
        // Unconfirmed, because a client must be able to discover nodes while there is no leader.
        let view = self.ctx.view().map_err(internal)?;
        let cluster =
            view.cluster().ok_or_else(|| ApiError::NoQuorum("this cluster is not formed yet".into()))?;
        Ok(wire::Topology {
            cluster: id_bytes(cluster.as_bytes()),
            nodes: view.nodes().map_err(internal)?.into_iter().map(Into::into).collect(),
            leader: self.ctx.consensus.leader().map_or(0, |node| node.0),
            applied: view.applied(),
            slow: self.ctx.peer_health.slow().into_iter().map(|node| node.0).collect(),
            feature_level: view.level(),
        })
    }

    async fn create(&self, caller: Caller, repo: RepoRecord) -> Result<wire::Repository, ApiError> {
        self.change(caller, Command::CreateRepository { repo: repo.clone() }).await?;
        Ok(repo.into())
    }

    async fn repository(
        &self,
        caller: &Caller,
        name: Name,
        stale: bool,
    ) -> Result<wire::Repository, ApiError> {
        let repo = self.read_as(stale).await?.repo_by_name(name.as_str()).map_err(internal)?;
        let repo = repo.ok_or_else(|| ApiError::NotFound(format!("there is no repository `{name}`")))?;
        self.gate.check(caller, Right::Know, Reach::Repo(repo.id)).await?;
        Ok(repo.into())
    }

    /// The authorisation scope of a session, according to the local replica.
    fn reach_of(&self, session: SessionId) -> Result<Reach, ApiError> {
        self.ctx.view().and_then(|view| view.reach_of(session)).map_err(internal)
    }

    async fn open(
        &self,
        caller: Caller,
        session: SessionId,
        repo: RepoId,
        seen: u64,
    ) -> Result<wire::OpenSessionReply, ApiError> {
        match self.change(caller, Command::OpenSession { session, repo, seen }).await? {
            Reply::SessionOpen { opened } => Ok(wire::OpenSessionReply { opened }),
            reply => Err(unexpected(&reply)),
        }
    }

    /// Renews a lease on the leader. A follower forwards the call once. A deposed leader returns an
    /// error, and the client retries.
    async fn renew(&self, caller: Caller, session: SessionId) -> Result<wire::RenewSessionReply, ApiError> {
        let leader = self.ctx.consensus.leader();
        match (leader, caller) {
            (Some(node), _) if node == self.ctx.own.id => self.renew_locally(session).await,
            (Some(node), Caller::Client(_)) => self.forward_renewal(node, session).await,
            (Some(_), Caller::Node(_)) => Err(ApiError::NoQuorum("this node no longer leads".into())),
            (None, _) => Err(ApiError::NoQuorum("no leader is known".into())),
        }
    }

    async fn renew_locally(&self, session: SessionId) -> Result<wire::RenewSessionReply, ApiError> {
        let no_longer = || ApiError::NoQuorum("this node no longer leads".into());
        // A deposed leader must not renew a lease that its successor may end. If the term is the
        // same before and after the read, this node has led throughout.
        let term = self.ctx.leading().ok_or_else(no_longer)?;
        if self.read_leading().await?.session(session).map_err(internal)?.is_none() {
            return Err(no_session(session));
        }
        if self.ctx.leading() != Some(term) {
            return Err(no_longer());
        }
        if !self.leases.renew(term, session, Instant::now()) {
            // The retry will find out whether the session has ended.
            return Err(ApiError::NoQuorum(format!("session {session:?} cannot be renewed at the moment")));
        }
        Ok(wire::RenewSessionReply {})
    }

    async fn forward_renewal(
        &self,
        leader: NodeId,
        session: SessionId,
    ) -> Result<wire::RenewSessionReply, ApiError> {
        let unknown = || ApiError::NoQuorum(format!("no address is known for the leader {leader}"));
        let mut client = channel::catalogue(self.ctx.peers.channel(leader).ok_or_else(unknown)?);
        let request = wire::RenewSessionRequest { session: id_bytes(session.as_bytes()) };
        let call =
            tokio::time::timeout(Duration::from_millis(CATALOGUE_CALL_MS), client.renew_session(request));
        match call.await {
            Ok(answer) => Ok(answer.map_err(ApiError::from_status)?.into_inner()),
            Err(_) => Err(ApiError::NoQuorum(format!("the leader {leader} did not answer"))),
        }
    }

    async fn lookup(
        &self,
        session: SessionId,
        repo: RepoId,
        ids: Vec<ChunkId>,
        only_readable: bool,
    ) -> Result<wire::LookupChunksReply, ApiError> {
        let view = self.read_since_opening(session).await?;
        let offered =
            super::lookup::offered(&self.ctx, view, repo, ids, only_readable).await.map_err(internal)?;
        let ordinals_plus_one = offered.into_iter().map(|o| o.map_or(0, |ordinal| ordinal.0 + 1)).collect();
        Ok(wire::LookupChunksReply { ordinals_plus_one })
    }

    async fn commit_packs(
        &self,
        caller: Caller,
        request: wire::CommitPacksRequest,
    ) -> Result<wire::CommitPacksReply, ApiError> {
        let session = session_id(&request.session)?;
        let packs = pack_commits(request.packs)?;
        match self.change(caller, Command::CommitPacks { session, packs }).await? {
            Reply::PacksCommitted { packs } => {
                Ok(wire::CommitPacksReply { packs: packs.into_iter().map(Into::into).collect() })
            }
            reply => Err(unexpected(&reply)),
        }
    }

    async fn commit_snapshot(
        &self,
        caller: Caller,
        request: wire::CommitSnapshotRequest,
    ) -> Result<wire::CommitSnapshotReply, ApiError> {
        let session = session_id(&request.session)?;
        let snapshot: SnapshotRecord = required(request.snapshot, "snapshot")?.try_into()?;
        // The catalogue assigns the commit time.
        let snapshot = SnapshotRecord { committed_ms: 0, ..snapshot };
        let replaces = opt_snapshot_id(&request.replaces)?;
        match self.change(caller, Command::CommitSnapshot { session, snapshot, replaces }).await? {
            Reply::SnapshotCommitted { committed_ms, under_target } => {
                Ok(wire::CommitSnapshotReply { committed_ms, under_target, missing_parts: Vec::new() })
            }
            Reply::PartsMissing { parts } => {
                Ok(wire::CommitSnapshotReply { missing_parts: parts, ..Default::default() })
            }
            reply => Err(unexpected(&reply)),
        }
    }

    async fn list_snapshots(
        &self,
        request: wire::ListSnapshotsRequest,
        stale: bool,
    ) -> Result<wire::ListSnapshotsReply, ApiError> {
        let repo = repo_id(&request.repo)?;
        let after = opt_snapshot_id(&request.after)?;
        let view = self.read_as(stale).await?;
        self.off_runtime(move || snapshot_page(&view, repo, after, &request)).await
    }

    async fn change_repository(
        &self,
        caller: Caller,
        request: wire::ChangeRepositoryRequest,
    ) -> Result<wire::ChangeRepositoryReply, ApiError> {
        let repo = repo_id(&request.repo)?;
        let change = required(request.change, "change")?.try_into()?;
        match self.change(caller, Command::ChangeRepository { repo, change }).await? {
            Reply::Changed { count } => Ok(wire::ChangeRepositoryReply { count }),
            Reply::Done => Ok(wire::ChangeRepositoryReply { count: 1 }),
            reply => Err(unexpected(&reply)),
        }
    }

    /// Returns a repository's settings. Locks are computed from the time in the reply, so only the
    /// leader replies unless the caller accepts stale data.
    async fn settings(&self, repo: RepoId, stale: bool) -> Result<wire::RepositorySettings, ApiError> {
        let view = if stale { self.read_as(true).await? } else { self.read_leading().await? };
        if view.repo(repo).map_err(internal)?.is_none() {
            return Err(farshore_core::catalogue::Refusal::NoRepo.into());
        }
        let settings = view.settings(repo).map_err(internal)?;
        let catalogue_ms = view.time_ms().max(self.ctx.consensus.time_ms().unwrap_or(0));
        Ok(wire::RepositorySettings { catalogue_ms, ..settings.into() })
    }

    async fn locate(
        &self,
        repo: RepoId,
        ids: Vec<ChunkId>,
        stale: bool,
    ) -> Result<wire::LocateChunksReply, ApiError> {
        let view = self.read_as(stale).await?;
        self.off_runtime(move || {
            let answering = view.node_ids(|node| node.state.answers())?;
            // A draining node may be dead.
            let up = view.node_ids(|node| node.state.takes_shards())?;
            let found = view.locate(repo, &ids, |pack| {
                Ok((view.is_readable(pack, &up)?, view.is_readable(pack, &answering)?))
            })?;
            let numbers: BTreeSet<PackNo> = found.iter().flatten().map(|chunk| chunk.pack).collect();
            let mut packs = Vec::with_capacity(numbers.len());
            for no in numbers {
                let Some(pack) = view.pack(no)? else { continue };
                packs.push(view.with_old_copies(pack, &answering)?.into());
            }
            Ok(wire::LocateChunksReply { places: found.into_iter().map(place).collect(), packs })
        })
        .await
    }

    async fn list_store(
        &self,
        repo: RepoId,
        from: PackNo,
        stale: bool,
    ) -> Result<wire::ListStoreReply, ApiError> {
        if from == PackNo(0) {
            // A replica that lags would not miss the newest shards.
            self.read_as(stale).await?;
            self.ctx.store.request_retry();
            list_store(&self.ctx, &self.reports).await.map_err(|why| ApiError::Unreachable(why.0))?;
        }
        let page = missing_of(&self.ctx, repo, from).await.map_err(internal)?;
        let mut reply = wire::ListStoreReply::default();
        reply.missing.extend(page.rows.into_iter().map(|(no, shards)| (no.0, shards)));
        reply.next = page.next.map_or(0, |no| no.0);
        Ok(reply)
    }

    async fn list_packs(
        &self,
        repo: RepoId,
        from: PackNo,
        stale: bool,
    ) -> Result<wire::ListPacksReply, ApiError> {
        let page = self.read_as(stale).await?.packs(repo, from, PACKS_PER_PAGE).map_err(internal)?;
        let packs = page.rows.into_iter().map(Into::into).collect();
        Ok(wire::ListPacksReply { packs, next: page.next.map_or(0, |no| no.0) })
    }
}

/// A pack takes up to two kilobytes on the wire, so a page stays far below the message limit.
const PACKS_PER_PAGE: usize = 500;

/// The next page of a listing. It is empty only at the end, however many rows the filter skips.
fn snapshot_page(
    view: &View,
    repo: RepoId,
    mut after: Option<SnapshotId>,
    request: &wire::ListSnapshotsRequest,
) -> Result<wire::ListSnapshotsReply, CatalogueError> {
    loop {
        let page = if request.trash {
            view.trash(repo, after, PAGE_ROWS_MAX)?
        } else {
            view.snapshots(repo, after, PAGE_ROWS_MAX, false)?
        };
        let mut snapshots = Vec::new();
        for row in
            page.rows.into_iter().filter(|row| request.group.is_empty() || request.group == row.group[..])
        {
            let marks = Some(view.marks(repo, row.id)?.into());
            snapshots.push(wire::Snapshot { marks, ..row.into() });
        }
        after = page.next;
        if !snapshots.is_empty() || after.is_none() {
            return Ok(wire::ListSnapshotsReply { snapshots, more: after.is_some() });
        }
    }
}

fn place(chunk: Option<ChunkRecord>) -> wire::ChunkPlace {
    let Some(chunk) = chunk else { return wire::ChunkPlace::default() };
    wire::ChunkPlace {
        found: true,
        ordinal: chunk.ordinal.0,
        pack: chunk.pack.0,
        offset: chunk.offset,
        len: chunk.len,
    }
}

fn no_session(session: SessionId) -> ApiError {
    farshore_core::catalogue::Refusal::NoSession(session).into()
}

fn unexpected(reply: &Reply) -> ApiError {
    ApiError::Internal(format!("unexpected reply from the catalogue: {reply:?}"))
}

fn id_bytes(id: &[u8]) -> bytes::Bytes {
    bytes::Bytes::copy_from_slice(id)
}

#[tonic::async_trait]
impl catalogue_server::Catalogue for CatalogueService {
    async fn get_topology(
        &self,
        request: Request<wire::GetTopologyRequest>,
    ) -> Result<Response<wire::Topology>, Status> {
        self.gate.allow(&request, Reach::Anywhere).await?;
        answer(self.topology().await)
    }

    async fn create_repository(
        &self,
        request: Request<wire::CreateRepositoryRequest>,
    ) -> Result<Response<wire::Repository>, Status> {
        let caller = self.gate.allow(&request, Reach::Anywhere).await?;
        let repo = required(request.into_inner().repo, "repository")?.try_into()?;
        answer(self.create(caller, repo).await)
    }

    async fn get_repository(
        &self,
        request: Request<wire::GetRepositoryRequest>,
    ) -> Result<Response<wire::Repository>, Status> {
        let caller = self.gate.allow(&request, Reach::Anywhere).await?;
        let stale = allows_stale(&request);
        let name = request.into_inner().name.parse().map_err(ApiError::from)?;
        answer(self.repository(&caller, name, stale).await)
    }

    async fn open_session(
        &self,
        request: Request<wire::OpenSessionRequest>,
    ) -> Result<Response<wire::OpenSessionReply>, Status> {
        let caller = self.gate.allow(&request, Reach::Anywhere).await?;
        let wire::OpenSessionRequest { session, repo, seen } = request.into_inner();
        answer(self.open(caller, session_id(&session)?, repo_id(&repo)?, seen).await)
    }

    async fn renew_session(
        &self,
        request: Request<wire::RenewSessionRequest>,
    ) -> Result<Response<wire::RenewSessionReply>, Status> {
        let session = session_id(&request.get_ref().session)?;
        let caller = self.gate.allow(&request, self.reach_of(session)?).await?;
        answer(self.renew(caller, session).await)
    }

    async fn close_session(
        &self,
        request: Request<wire::CloseSessionRequest>,
    ) -> Result<Response<wire::CloseSessionReply>, Status> {
        let caller = self.gate.allow(&request, Reach::Anywhere).await?;
        let session = session_id(&request.into_inner().session)?;
        let ended = self.change(caller, Command::EndSessions { sessions: vec![session] }).await;
        answer(ended.map(|_| wire::CloseSessionReply {}))
    }

    async fn lookup_chunks(
        &self,
        request: Request<wire::LookupChunksRequest>,
    ) -> Result<Response<wire::LookupChunksReply>, Status> {
        self.gate.allow(&request, reach(&request.get_ref().repo)?).await?;
        let only_readable = request.metadata().contains_key(READABLE_HEADER);
        let wire::LookupChunksRequest { session, repo, ids } = request.into_inner();
        answer(self.lookup(session_id(&session)?, repo_id(&repo)?, chunk_ids(ids)?, only_readable).await)
    }

    async fn commit_packs(
        &self,
        request: Request<wire::CommitPacksRequest>,
    ) -> Result<Response<wire::CommitPacksReply>, Status> {
        let caller = self.gate.allow(&request, Reach::Anywhere).await?;
        answer(self.commit_packs(caller, request.into_inner()).await)
    }

    async fn commit_snapshot(
        &self,
        request: Request<wire::CommitSnapshotRequest>,
    ) -> Result<Response<wire::CommitSnapshotReply>, Status> {
        let caller = self.gate.allow(&request, Reach::Anywhere).await?;
        answer(self.commit_snapshot(caller, request.into_inner()).await)
    }

    async fn commit_live_part(
        &self,
        request: Request<wire::CommitLivePartRequest>,
    ) -> Result<Response<wire::CommitLivePartReply>, Status> {
        let caller = self.gate.allow(&request, Reach::Anywhere).await?;
        let wire::CommitLivePartRequest { session, repo, part } = request.into_inner();
        let command = Command::CommitLivePart {
            session: session_id(&session)?,
            repo: repo_id(&repo)?,
            part: part.into(),
        };
        answer(self.change(caller, command).await.map(|_| wire::CommitLivePartReply {}))
    }

    async fn list_snapshots(
        &self,
        request: Request<wire::ListSnapshotsRequest>,
    ) -> Result<Response<wire::ListSnapshotsReply>, Status> {
        self.gate.allow(&request, reach(&request.get_ref().repo)?).await?;
        let stale = allows_stale(&request);
        answer(self.list_snapshots(request.into_inner(), stale).await)
    }

    async fn locate_chunks(
        &self,
        request: Request<wire::LocateChunksRequest>,
    ) -> Result<Response<wire::LocateChunksReply>, Status> {
        self.gate.allow(&request, reach(&request.get_ref().repo)?).await?;
        let stale = allows_stale(&request);
        let wire::LocateChunksRequest { repo, ids } = request.into_inner();
        answer(self.locate(repo_id(&repo)?, chunk_ids(ids)?, stale).await)
    }

    async fn change_repository(
        &self,
        request: Request<wire::ChangeRepositoryRequest>,
    ) -> Result<Response<wire::ChangeRepositoryReply>, Status> {
        let caller = self.gate.allow(&request, Reach::Anywhere).await?;
        answer(self.change_repository(caller, request.into_inner()).await)
    }

    async fn get_settings(
        &self,
        request: Request<wire::GetSettingsRequest>,
    ) -> Result<Response<wire::RepositorySettings>, Status> {
        let caller = self.gate.allow(&request, reach(&request.get_ref().repo)?).await?;
        let stale = allows_stale(&request);
        let request = request.into_inner();
        let repo = repo_id(&request.repo)?;
        let ask = |mut leader: CatalogueClient<Channel>| async move { leader.get_settings(request).await };
        if !stale && let Some(settings) = self.ask_leader(&caller, ask).await {
            return answer(Ok(settings));
        }
        answer(self.settings(repo, stale).await)
    }

    async fn get_clock(
        &self,
        request: Request<wire::GetClockRequest>,
    ) -> Result<Response<wire::ClockReply>, Status> {
        self.gate.allow(&request, Reach::Anywhere).await?;
        answer(self.clock(allows_stale(&request)).await)
    }

    async fn confirm_time(
        &self,
        request: Request<wire::ConfirmTimeRequest>,
    ) -> Result<Response<wire::ClockReply>, Status> {
        let caller = self.gate.allow(&request, Reach::Anywhere).await?;
        let command = Command::ConfirmTime { now_ms: request.get_ref().now_ms };
        answer(match self.gate.submit(&self.ctx, caller, command).await? {
            Reply::TimeDiffers { catalogue_ms } => Err(ApiError::Invalid(format!(
                "the cluster's clock says {}, which is another date; correct the clock or the date",
                rfc3339(catalogue_ms)
            ))),
            _ => self.clock(false).await,
        })
    }

    async fn use_default_policy(
        &self,
        request: Request<wire::UseDefaultPolicyRequest>,
    ) -> Result<Response<wire::UseDefaultPolicyReply>, Status> {
        let caller = self.gate.allow(&request, Reach::Anywhere).await?;
        let repo = repo_id(&request.get_ref().repo)?;
        let view = self.read().await?;
        let regions =
            member_regions(&view.nodes().map_err(internal)?, &view.intent().map_err(internal)?.leaving);
        let reply = self.gate.submit(&self.ctx, caller, Command::UseDefaultPolicy { repo, regions }).await;
        answer(reply.map(|_| wire::UseDefaultPolicyReply::default()))
    }

    async fn list_repositories(
        &self,
        request: Request<wire::ListRepositoriesRequest>,
    ) -> Result<Response<wire::ListRepositoriesReply>, Status> {
        self.gate.allow(&request, Reach::Cluster).await?;
        let after = &request.get_ref().after;
        let after = if after.is_empty() { None } else { Some(repo_id(after)?) };
        let page = async {
            let view = self.read().await?;
            let page = view.repos(after, PAGE_ROWS_MAX).map_err(internal)?;
            let mut quotas = Vec::new();
            for repo in &page.rows {
                let of = view.quota(repo.id).map_err(internal)?;
                quotas.extend(of.map(|of| wire::QuotaUse {
                    repo: bytes::Bytes::copy_from_slice(repo.id.as_bytes()),
                    quota: Some(of.quota.into()),
                    bytes: of.bytes,
                    day_bytes: of.today(view.time_ms()),
                }));
            }
            let known = |repo: RepoRecord| {
                RepoRecord { sealed_config: Vec::new(), key_slots: Vec::new(), ..repo }.into()
            };
            let more = page.next.is_some();
            let repos = page.rows.into_iter().map(known).collect();
            Ok(wire::ListRepositoriesReply { repos, more, quotas })
        };
        answer(page.await)
    }

    async fn report_job(
        &self,
        request: Request<wire::ReportJobRequest>,
    ) -> Result<Response<wire::ReportJobReply>, Status> {
        let caller = self.gate.allow(&request, Reach::Anywhere).await?;
        answer(jobs::report(&self.ctx, &self.gate, caller, request.into_inner()).await)
    }

    async fn list_jobs(
        &self,
        request: Request<wire::ListJobsRequest>,
    ) -> Result<Response<wire::ListJobsReply>, Status> {
        let repo = &request.get_ref().repo;
        let repo = if repo.is_empty() { None } else { Some(repo_id(repo)?) };
        let caller = self.gate.allow(&request, repo.map_or(Reach::Cluster, Reach::Repo)).await?;
        let stale = allows_stale(&request);
        let request = request.into_inner();
        let ask = |mut leader: CatalogueClient<Channel>| async move { leader.list_jobs(request).await };
        if !stale && let Some(jobs) = self.ask_leader(&caller, ask).await {
            return answer(Ok(jobs));
        }
        let jobs = async {
            let view = self.read_as(stale).await?;
            // Only the leader knows which stores work.
            let readable = if stale {
                Default::default()
            } else {
                readable_chunks(&self.ctx).await.map_err(internal)?
            };
            Ok(wire::ListJobsReply { jobs: jobs::list(&self.ctx, &view, repo, &readable)? })
        };
        answer(jobs.await)
    }

    async fn list_store(
        &self,
        request: Request<wire::ListStoreRequest>,
    ) -> Result<Response<wire::ListStoreReply>, Status> {
        self.gate.allow(&request, reach(&request.get_ref().repo)?).await?;
        let stale = allows_stale(&request);
        let request = request.into_inner();
        answer(self.list_store(repo_id(&request.repo)?, PackNo(request.from), stale).await)
    }

    async fn list_packs(
        &self,
        request: Request<wire::ListPacksRequest>,
    ) -> Result<Response<wire::ListPacksReply>, Status> {
        self.gate.allow(&request, reach(&request.get_ref().repo)?).await?;
        let stale = allows_stale(&request);
        let wire::ListPacksRequest { repo, from } = request.into_inner();
        answer(self.list_packs(repo_id(&repo)?, PackNo(from), stale).await)
    }
}

fn session_id(bytes: &[u8]) -> Result<SessionId, ApiError> {
    Ok(SessionId::from_slice(bytes)?)
}

fn repo_id(bytes: &[u8]) -> Result<RepoId, ApiError> {
    Ok(RepoId::from_slice(bytes)?)
}

fn reach(repo: &[u8]) -> Result<Reach, ApiError> {
    Ok(Reach::Repo(repo_id(repo)?))
}
