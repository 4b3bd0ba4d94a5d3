//! The Recovery service of a node in recovery mode. It reports the node's state, lists its shards,
//! and rebuilds the catalogue from exports.

use super::auth::Gate;
use super::{answer, internal};
use crate::catalogue_rebuild::inventory::SMALL_READS_IN_FLIGHT;
use crate::catalogue_rebuild::{self, RebuildOptions, Rebuilt, RecoverError, RecoveryContext, Replica};
use crate::store::{Entry, ShardStore};
use bytes::Bytes;
use farshore_core::catalogue::{EXPORT_REPO, Reach};
use farshore_core::host::task::Owned;
use farshore_core::id::{ClusterId, NodeId, ShardId};
use farshore_core::limits::{
    HEADERS_READ_MAX, LISTED_SHARDS_MAX, NODE_ADDR_BYTES_MAX, NODES_MAX, PAGE_ROWS_MAX,
};
use farshore_proto::channel::HISTORY_HEADER;
use farshore_proto::status::ApiError;
use farshore_proto::wire::{
    FinishReply, FinishRequest, ListShardsReply, ListShardsRequest, ListedShard, ReadHeadersReply,
    ReadHeadersRequest, RebuildProgress, RebuildRequest, RebuildResult, StandingReply, StandingRequest,
    recovery_server,
};
use futures_util::stream::{self, Stream, StreamExt};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tonic::{Request, Response, Status};

/// Implements the Recovery service.
pub(crate) struct RecoveryService {
    ground: Arc<RecoveryContext>,
    gate: Gate,
}

/// Maximum entries scanned per page, so that a page without matches also ends.
const SCANNED_MAX: usize = 16 * PAGE_ROWS_MAX;
/// Progress messages buffered for a slow caller.
const PROGRESS_QUEUED_MAX: usize = 16;
/// Interval of keepalive messages during a rebuild.
const KEEPALIVE_EVERY: Duration = Duration::from_secs(10);

impl RecoveryService {
    /// Creates the service for a node in recovery mode.
    pub(crate) fn new(ground: Arc<RecoveryContext>, gate: Gate) -> Self {
        RecoveryService { ground, gate }
    }

    fn standing(&self) -> StandingReply {
        let RecoveryContext { cluster, own, store, remains, .. } = self.ground.as_ref();
        StandingReply {
            cluster: Bytes::copy_from_slice(cluster.as_bytes()),
            node: own.id.0,
            name: own.name.to_string(),
            region: own.region.to_string(),
            shards: store.stats().shards,
            era: remains.era,
            replica_applied: remains.last,
            replica: remains.words.clone(),
            occupied: !remains.free,
            rebuilding: self.is_rebuilding(),
        }
    }

    /// Whether a confirmed rebuild is running or has built a replica. A dry run also locks the
    /// replica, but never sets `running`.
    fn is_rebuilding(&self) -> bool {
        let running = self.ground.running.lock().expect("lock poisoned").is_some();
        self.ground.replica.try_lock().map_or(running, |replica| replica.1.is_some())
    }

    /// Starts a rebuild task. A disconnect cancels a dry run. A confirmed rebuild continues, so
    /// that a retry does not find it half done.
    fn rebuild(&self, request: RebuildRequest, history: Option<String>) -> Result<Progresses, ApiError> {
        self.check_cluster(&request.cluster)?;
        if request.nodes.len() > NODES_MAX {
            return Err(ApiError::Invalid(format!("more than {NODES_MAX} nodes are named")));
        }
        let seeds = request.nodes.into_iter().map(|seed| (NodeId(seed.node), seed.addr));
        let seeds: Vec<(NodeId, String)> = seeds.collect();
        if seeds.iter().any(|(_, addr)| addr.is_empty() || addr.len() > NODE_ADDR_BYTES_MAX) {
            return Err(ApiError::Invalid("a node is named without a usable address".into()));
        }
        let order = RebuildOptions { confirm: request.confirm, accept_less: request.accept_less };
        let (send, receive) = mpsc::channel(PROGRESS_QUEUED_MAX);
        let mut running = self.ground.running.lock().expect("lock poisoned");
        // A second rebuild would fail as busy, but must not replace the first one's task here.
        if running.is_some() && self.ground.replica.try_lock().is_err() {
            return Err(to_api(RecoverError::Busy));
        }
        let task = Owned::spawn(work(self.ground.clone(), seeds, order, history, send));
        let task = if order.confirm { running.replace(task).and(None) } else { Some(task) };
        Ok(Box::pin(stream::unfold((receive, task), |(mut receive, task)| async move {
            let next = receive.recv().await?;
            Some((next, (receive, task)))
        })))
    }

    async fn finish(&self, request: FinishRequest) -> Result<FinishReply, ApiError> {
        self.check_cluster(&request.cluster)?;
        let replica = self.ground.replica.try_lock().map_err(|_| to_api(RecoverError::Busy))?;
        if replica.1.is_none() {
            if !self.ground.remains.free {
                return Err(to_api(RecoverError::Occupied(self.ground.remains.words.clone())));
            }
            if replica.0.as_ref().is_some_and(Replica::is_half_built) {
                return Err(ApiError::Invalid(
                    "this node has an unfinished rebuild: stop this node, run `farshore node rejoin` once the others are up, \
                     then start it"
                        .into(),
                ));
            }
            catalogue_rebuild::reset_markers(&self.ground.host).await.map_err(to_api)?;
        }
        self.ground.finished.send_replace(true);
        Ok(FinishReply {})
    }

    fn check_cluster(&self, given: &[u8]) -> Result<(), ApiError> {
        if ClusterId::from_slice(given)? == self.ground.cluster {
            Ok(())
        } else {
            Err(to_api(RecoverError::Foreign(self.ground.cluster)))
        }
    }
}

/// Runs the rebuild and streams its progress while the caller is connected.
async fn work(
    ground: Arc<RecoveryContext>,
    seeds: Vec<(NodeId, String)>,
    order: RebuildOptions,
    history: Option<String>,
    send: mpsc::Sender<Result<RebuildProgress, Status>>,
) {
    let report = |doing: String| {
        tracing::info!(doing, "rebuild the catalogue");
        let _ = send.try_send(Ok(RebuildProgress { doing, result: None }));
    };
    let alive = async {
        loop {
            tokio::time::sleep(KEEPALIVE_EVERY).await;
            let _ = send.try_send(Ok(RebuildProgress::default()));
        }
    };
    let result = tokio::select! {
        biased;
        result = catalogue_rebuild::rebuild_history(&ground, &seeds, order, history.as_deref(), report) => result,
        () = alive => return,
    };
    if let Err(why) = &result {
        tracing::warn!(%why, "catalogue not rebuilt");
    }
    let last = result.map(to_wire).map_err(|error| Status::from(to_api(error)));
    let _ = send.send(last).await;
}

pub(super) async fn list_shards(
    store: &ShardStore,
    request: ListShardsRequest,
) -> Result<ListShardsReply, ApiError> {
    let mut after: Option<ShardId> = request.after.map(TryInto::try_into).transpose()?;
    let limit = if request.limit == 0 { u32::MAX } else { request.limit };
    let limit = usize::try_from(limit).unwrap_or(usize::MAX).min(LISTED_SHARDS_MAX);
    let mut shards = Vec::new();
    let mut scanned = 0;
    while shards.len() < limit && scanned < SCANNED_MAX {
        let limit = PAGE_ROWS_MAX.min(limit - shards.len());
        let page = store.list(after, limit).map_err(internal)?;
        let Some((last, _)) = page.last() else { return Ok(ListShardsReply { shards, next: None }) };
        scanned += page.len();
        after = Some(*last);
        // A corrupt shard counts as missing.
        let sound = page.into_iter().filter(|(_, entry)| !entry.bad);
        let wanted = sound.filter(|(_, entry)| (entry.repo == EXPORT_REPO) == request.exports);
        shards.extend(wanted.map(|(id, entry)| listed(id, &entry)));
        tokio::task::yield_now().await;
    }
    Ok(ListShardsReply { shards, next: after.map(Into::into) })
}

pub(super) async fn read_headers(
    store: &ShardStore,
    request: ReadHeadersRequest,
) -> Result<ReadHeadersReply, ApiError> {
    if request.ids.len() > HEADERS_READ_MAX {
        return Err(ApiError::Invalid(format!("more than {HEADERS_READ_MAX} headers at once")));
    }
    let ids: Vec<ShardId> = request.ids.into_iter().map(TryInto::try_into).collect::<Result<_, _>>()?;
    let reads = stream::iter(ids).map(|id| store.header(id)).buffered(SMALL_READS_IN_FLIGHT);
    let read: Vec<_> = reads.collect().await;
    let headers = read.iter().flatten().map(|header| Bytes::copy_from_slice(&header.encode())).collect();
    Ok(ReadHeadersReply { headers })
}

fn listed(id: ShardId, entry: &Entry) -> ListedShard {
    ListedShard {
        id: Some(id.into()),
        repo: Bytes::copy_from_slice(entry.repo.as_bytes()),
        pack: Bytes::copy_from_slice(entry.pack.as_bytes()),
        hash: Bytes::copy_from_slice(entry.hash.as_bytes()),
    }
}

type Progresses = Pin<Box<dyn Stream<Item = Result<RebuildProgress, Status>> + Send>>;

fn to_wire(rebuilt: Rebuilt) -> RebuildProgress {
    let result = RebuildResult {
        done: rebuilt.done,
        base_to: rebuilt.base_to,
        base_ms: rebuilt.base_ms,
        to: rebuilt.to,
        catalogue_ms: rebuilt.time_ms,
        increments: rebuilt.increments,
        snapshots: rebuilt.snapshots,
        packs: rebuilt.packs,
        repos: rebuilt.repos,
        era: rebuilt.era,
        silent: rebuilt.silent,
        passed_over: rebuilt.passed_over,
        unknown_packs: rebuilt.unknown_packs,
        adopted_packs: rebuilt.adopted_packs,
        moved_shards: rebuilt.moved_shards,
    };
    RebuildProgress { doing: String::new(), result: Some(result) }
}

fn to_api(error: RecoverError) -> ApiError {
    let text = error.to_string();
    match error {
        RecoverError::Alive(..)
        | RecoverError::Stale(..)
        | RecoverError::Retired(_)
        | RecoverError::Damaged(..)
        | RecoverError::Elsewhere(_)
        | RecoverError::Less(..)
        | RecoverError::Running(_)
        | RecoverError::Foreign(_)
        | RecoverError::Occupied(_) => ApiError::Invalid(text),
        RecoverError::NoExport(..) => ApiError::NotFound(text),
        RecoverError::Busy => ApiError::TooBusy(text),
        RecoverError::Catalogue(_)
        | RecoverError::Reseat(_)
        | RecoverError::Io(_)
        | RecoverError::Identity(_) => internal(text),
    }
}

#[tonic::async_trait]
impl recovery_server::Recovery for RecoveryService {
    type RebuildStream = Progresses;

    async fn standing(&self, request: Request<StandingRequest>) -> Result<Response<StandingReply>, Status> {
        self.gate.allow(&request, Reach::Cluster).await?;
        Ok(Response::new(self.standing()))
    }

    async fn list_shards(
        &self,
        request: Request<ListShardsRequest>,
    ) -> Result<Response<ListShardsReply>, Status> {
        self.gate.allow(&request, Reach::Cluster).await?;
        answer(list_shards(&self.ground.store, request.into_inner()).await)
    }

    async fn read_headers(
        &self,
        request: Request<ReadHeadersRequest>,
    ) -> Result<Response<ReadHeadersReply>, Status> {
        self.gate.allow(&request, Reach::Cluster).await?;
        answer(read_headers(&self.ground.store, request.into_inner()).await)
    }

    async fn rebuild(&self, request: Request<RebuildRequest>) -> Result<Response<Progresses>, Status> {
        self.gate.allow(&request, Reach::Cluster).await?;
        let history =
            request.metadata().get(HISTORY_HEADER).map(|id| String::from_utf8_lossy(id.as_bytes()).into());
        answer(self.rebuild(request.into_inner(), history))
    }

    async fn finish(&self, request: Request<FinishRequest>) -> Result<Response<FinishReply>, Status> {
        self.gate.allow(&request, Reach::Cluster).await?;
        answer(self.finish(request.into_inner()).await)
    }
}
