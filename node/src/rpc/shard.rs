//! The Shards service. A put is acknowledged only once the shard is durable, and a get returns only
//! verified bytes. Nothing here deletes shards. A missing or corrupt shard is reported to the
//! caller and marked as a suspect.

use super::auth::Gate;
use super::progress::{ReplyStream, spawn_stream};
use super::uncommitted::Uncommitted;
use super::{answer, internal};
use crate::maintain::context::NodeContext;
use crate::maintain::gc::orphans::is_local_orphan;
use crate::maintain::repair::rebuild::{BuildFailed, Builder};
use crate::maintain::repair::throttle::{Foreground, Served};
use crate::maintain::scrub::suspects::Reports;
use crate::store::uploads::Receiving;
use crate::store::{Put, Reader, ShardStore, StoreError};
use bytes::Bytes;
use farshore_core::catalogue::{EXPORT_REPO, Reach, Right};
use farshore_core::gather::BuildOrder;
use farshore_core::host::task;
use farshore_core::id::{ClusterId, SessionId, ShardHash, ShardId};
use farshore_core::limits::{
    FRAME_BYTES, FRAME_MS, PUT_BYTES_PER_MS_MIN, PUTS_IN_FLIGHT_MAX, PUTS_PER_CALLER_MAX, SHARD_STALL_MS,
    SIDE_FRAME_BYTES,
};
use farshore_core::peer::{ShardError, ShardRef};
use farshore_core::shard::{ShardHeader, ShardRange};
use farshore_core::transfer::Tracker;
use farshore_proto::channel::CALL_HEADER;
use farshore_proto::convert::build::terms;
use farshore_proto::convert::required;
use farshore_proto::convert::shard::from_get_request;
use farshore_proto::side_channel::{SideChannel, SideListener};
use farshore_proto::status::ApiError;
use farshore_proto::tls::Caller;
use farshore_proto::trace;
use farshore_proto::wire::{
    Blocks, BuildReply, BuildRequest, GetReply, GetRequest, PutOpen, PutReply, PutRequest, SumReply,
    SumRequest, VerifyReply, VerifyRequest, build_reply, get_reply, put_request, shards_server,
};
use futures_util::stream::{self, BoxStream, Stream, StreamExt};
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Semaphore;
use tonic::{Request, Response, Status, Streaming};
use tracing::Instrument;

/// Implements the Shards service.
pub(crate) struct ShardService {
    cluster: ClusterId,
    store: Arc<ShardStore>,
    reports: Arc<Reports>,
    gate: Gate,
    /// Limits concurrent client uploads.
    puts: Semaphore,
    /// Limits the concurrent uploads of each caller that has any.
    callers: Mutex<BTreeMap<Caller, Arc<Semaphore>>>,
    uncommitted: Arc<Uncommitted>,
    /// `None` if the service is read-only.
    writer: Option<Writer>,
    side: Option<SideListener>,
}

/// What the service needs to accept uploads and rebuild shards.
pub(crate) struct Writer {
    pub ctx: Arc<NodeContext>,
    pub builder: Builder,
    pub foreground: Arc<Foreground>,
}

impl ShardService {
    /// Creates a service that also accepts uploads and rebuilds shards.
    pub(crate) fn new(writer: Writer, reports: Arc<Reports>) -> Self {
        let ctx = &writer.ctx;
        let gate = Gate::new(ctx);
        let reader = ShardService::reading_only(ctx.cluster, ctx.store.clone(), reports, gate);
        ShardService { writer: Some(writer), ..reader }
    }

    /// Creates a read-only service.
    pub(crate) fn reading_only(
        cluster: ClusterId,
        store: Arc<ShardStore>,
        reports: Arc<Reports>,
        gate: Gate,
    ) -> Self {
        let puts = Semaphore::new(PUTS_IN_FLIGHT_MAX);
        let callers = Mutex::default();
        let uncommitted = Arc::default();
        ShardService { cluster, store, reports, gate, puts, callers, uncommitted, writer: None, side: None }
    }

    /// Lets callers on this machine transfer payloads through side channels.
    pub(crate) fn with_side_channels(self, side: Option<SideListener>) -> Self {
        ShardService { side, ..self }
    }

    fn side_channel<T>(&self, request: &Request<T>) -> Result<Option<SideChannel>, ApiError> {
        self.side.as_ref().map_or(Ok(None), |side| side.claim(request).map_err(side_failed))
    }

    /// Denies a client that may not read the shard's repository. The repository comes from the
    /// stored shard, not from the request.
    async fn check_reader(&self, caller: &Caller, shard: ShardId) -> Result<(), ApiError> {
        if matches!(caller, Caller::Node(_)) {
            return Ok(());
        }
        // A file that has returned must be indexed first, or it would be served to any client.
        if self.store.repo_of(shard).map_err(to_api)?.is_none() {
            self.store.reindex(shard).await.map_err(to_api)?;
        }
        match self.store.repo_of(shard).map_err(to_api)? {
            // Exports contain the catalogue of all repositories.
            Some(EXPORT_REPO) => self.gate.check(caller, Right::Operate, Reach::Cluster).await,
            Some(repo) => self.gate.check(caller, Right::Read, Reach::Repo(repo)).await,
            // The shard is missing or unreadable, which the read will report.
            None => Ok(()),
        }
    }

    fn slots_of(&self, caller: &Caller) -> Arc<Semaphore> {
        let mut callers = self.callers.lock().expect("lock poisoned");
        callers.retain(|_, slots| Arc::strong_count(slots) > 1);
        callers.entry(caller.clone()).or_insert_with(|| Arc::new(Semaphore::new(PUTS_PER_CALLER_MAX))).clone()
    }

    async fn receive(
        &self,
        caller: Caller,
        mut parts: Streaming<PutRequest>,
        side: Option<SideChannel>,
    ) -> Result<PutReply, ApiError> {
        // The per-caller limit keeps one slow client from blocking all others.
        let own = self.slots_of(&caller);
        let _own = own.acquire().await.map_err(internal)?;
        let began = tokio::time::Instant::now();
        let Some(put_request::Part::Open(open)) = next_part(&mut parts).await? else {
            return Err(ApiError::Invalid("an upload begins with the shard's header".into()));
        };
        let for_header = began.elapsed();
        let (header, session) = self.admit(&caller, &open).await?;
        // Nodes send little and have their own limits. Exports must not queue behind backups.
        let _slot = match &caller {
            Caller::Client(_) => Some(self.puts.acquire().await.map_err(internal)?),
            Caller::Node(_) => None,
        };
        let _served = self.served(&caller);
        let id = header.id;
        let len = header.payload_len;
        let mut put =
            self.track(&caller, id, 0).follow(self.store.begin_put(header, session)).await.map_err(to_api)?;
        let late = |_| ApiError::Unreachable("the upload timed out: it is too slow".into());
        let receiving =
            (session.is_some() && side.is_none()).then(|| self.store.uploads.begin(len, for_header));
        tokio::time::timeout(
            upload_timeout(len),
            Self::receive_frames(&mut put, parts, side, len, receiving),
        )
        .await
        .map_err(late)??;
        let hash = self.finish(caller, put, id, len).await?;
        Ok(PutReply { hash: Bytes::copy_from_slice(hash.as_bytes()) })
    }

    fn track(&self, caller: &Caller, shard: ShardId, call: u64) -> Arc<Tracker> {
        self.store.trackers.add((shard, call), matches!(caller, Caller::Client(_)))
    }

    async fn receive_frames(
        put: &mut Put,
        mut parts: Streaming<PutRequest>,
        side: Option<SideChannel>,
        len: u64,
        mut receiving: Option<Receiving<'_>>,
    ) -> Result<(), ApiError> {
        if let Some(mut side) = side {
            for offset in (0..len).step_by(SIDE_FRAME_BYTES) {
                let frame = side.read(SIDE_FRAME_BYTES.min((len - offset) as usize)).await;
                put.write(frame.map_err(side_failed)?).await.map_err(to_api)?;
            }
        }
        while let Some(part) = next_part(&mut parts).await? {
            let put_request::Part::Frame(frame) = part else {
                return Err(ApiError::Invalid("a second header in an upload".into()));
            };
            if frame.is_empty() || frame.len() > FRAME_BYTES {
                return Err(ApiError::Invalid(format!(
                    "a frame has {} bytes, allowed are 1 to {FRAME_BYTES}",
                    frame.len()
                )));
            }
            receiving.iter_mut().for_each(|receiving| receiving.received += frame.len() as u64);
            put.write(frame).await.map_err(to_api)?;
        }
        Ok(())
    }

    async fn finish(&self, caller: Caller, put: Put, id: ShardId, len: u64) -> Result<ShardHash, ApiError> {
        let uncommitted = self.uncommitted.clone();
        // The shard is stored even if the caller disconnects, so count it in the task. Do not count
        // while the replica is catching up and cannot tell what is committed.
        let counts = !self.writer()?.ctx.consensus.is_receiving_snapshot();
        let storing = task::spawn(async move {
            put.finish().await.inspect(|_| {
                if counts {
                    uncommitted.add(caller, id, len);
                }
            })
        });
        storing.instrument(trace::step("make shard durable")).await.map_err(internal)?.map_err(to_api)
    }

    /// Validates and authorises an upload. Returns its header and session.
    async fn admit(
        &self,
        caller: &Caller,
        open: &PutOpen,
    ) -> Result<(ShardHeader, Option<SessionId>), ApiError> {
        let session =
            if open.session.is_empty() { None } else { Some(SessionId::from_slice(&open.session)?) };
        // Clients upload under a session, nodes without one.
        if session.is_some() != matches!(caller, Caller::Client(_)) {
            return Err(ApiError::Denied(format!(
                "{caller} may not store a shard {} a session",
                if session.is_some() { "under" } else { "without" }
            )));
        }
        let Writer { ctx, .. } = self.writer()?;
        let header = ShardHeader::decode(&open.header).map_err(|e| ApiError::Invalid(e.to_string()))?;
        if header.cluster != self.cluster {
            return Err(ApiError::Invalid(format!("the shard belongs to cluster {}", header.cluster)));
        }
        // A client that could store exports could have a forged catalogue recovered.
        if header.repo == EXPORT_REPO && !matches!(caller, Caller::Node(_)) {
            return Err(ApiError::Denied(format!("{caller} may not store exports of the catalogue")));
        }
        self.gate.check(caller, Right::Add, Reach::Repo(header.repo)).await?;
        // A good shard is never replaced, so wrong content under this id would block its repair.
        let view = ctx.view().map_err(internal)?;
        let known = view.pack_of_stripe(header.id.stripe).map_err(internal)?;
        let recorded = known.as_ref().and_then(|pack| pack.stripe.shards.get(usize::from(header.id.index)));
        if recorded.is_some_and(|recorded| recorded.hash != header.hash) {
            return Err(ApiError::Invalid(format!("shard {} is recorded with another hash", header.id)));
        }
        let checked =
            self.uncommitted.check(caller, |shard| is_local_orphan(ctx, &view, shard).map_err(internal));
        if let (Err(why), Caller::Client(client)) = (&checked, caller) {
            ctx.denials.note(&client.parse()?, why);
        }
        checked.map(|()| (header, session))
    }

    /// Returns a guard that throttles repair, if the caller is a client.
    fn served(&self, caller: &Caller) -> Option<Served> {
        if !matches!(caller, Caller::Client(_)) {
            return None;
        }
        let writer = self.writer.as_ref()?;
        Some(writer.foreground.serve())
    }

    /// The components for writing, or an error if the service is read-only.
    fn writer(&self) -> Result<&Writer, ApiError> {
        let frozen = || ApiError::Unreachable("this node is under recovery and takes no shards".into());
        self.writer.as_ref().ok_or_else(frozen)
    }

    async fn add_up(&self, request: SumRequest) -> Result<Sums, ApiError> {
        let terms = terms(request.terms)?;
        let pieces = self.writer()?.builder.sum(terms).await;
        Ok(pieces.map(|piece| Ok(SumReply { piece: piece.map_err(source_failed)? })).boxed())
    }

    /// Starts a rebuild, which is cancelled if the caller disconnects.
    fn build(&self, request: BuildRequest) -> Result<ReplyStream<BuildReply>, ApiError> {
        let Writer { ctx, builder, .. } = self.writer()?;
        let ctx = ctx.clone();
        let builder = builder.clone();
        let order = BuildOrder::try_from(request)?;
        Ok(spawn_stream(|sender| async move {
            let made = |bytes| sender.progress(progress(build_reply::Part::Made(bytes)));
            let view = ctx.view();
            let region_of = |node| Some(view.as_ref().ok()?.node(node).ok()??.region);
            let built = builder.build(&order, &region_of, &made).await;
            built.map(|built| progress(build_reply::Part::Built(built.into()))).map_err(build_failed)
        }))
    }

    /// Streams a shard's checksums, then its verified blocks. Blocks are read with backpressure, so
    /// a slow reader holds only one piece in memory.
    async fn send(
        &self,
        caller: &Caller,
        shard: ShardRef,
        ranges: &[ShardRange],
        side: Option<SideChannel>,
    ) -> Result<Replies, ApiError> {
        let reader = self.store.read(shard.id, shard.hash, ranges).await;
        let reader = reader.map_err(|e| report_error(&self.reports, shard.id, e))?;
        let sums = get_reply::Part::Sums(reader.sums().encode().into());
        let first = GetReply { part: Some(sums) };
        let reports = self.reports.clone();
        let served = self.served(caller);
        let rest = match side {
            Some(side) => stream::once(send_aside(reader, shard.id, reports, side))
                .filter_map(async |sent| Some(Err(sent.err()?.into())))
                .boxed(),
            None => stream::try_unfold(reader, move |reader| next_blocks(reader, shard.id, reports.clone()))
                .boxed(),
        };
        let rest = rest.inspect(move |_| _ = &served);
        Ok(Box::pin(stream::iter([Ok(first)]).chain(rest)))
    }

    async fn verify(&self, shard: ShardRef) -> Result<VerifyReply, ApiError> {
        let verified = self.store.verify(shard.id, shard.hash).await;
        verified.map(|()| VerifyReply {}).map_err(|e| report_error(&self.reports, shard.id, e))
    }
}

type Sums = BoxStream<'static, Result<SumReply, Status>>;

fn progress(part: build_reply::Part) -> BuildReply {
    BuildReply { part: Some(part) }
}

/// Reports a failed source as retryable, since other sources may work.
fn source_failed(error: ShardError) -> ApiError {
    ApiError::Unreachable(error.to_string())
}

fn build_failed(error: BuildFailed) -> ApiError {
    match error {
        BuildFailed::Order => ApiError::Invalid(error.to_string()),
        BuildFailed::Store(error) => to_api(error),
        BuildFailed::Gather(error) => ApiError::Unreachable(error.to_string()),
    }
}

type Replies = Pin<Box<dyn Stream<Item = Result<GetReply, Status>> + Send>>;

async fn next_blocks(
    mut reader: Reader,
    id: ShardId,
    reports: Arc<Reports>,
) -> Result<Option<(GetReply, Reader)>, Status> {
    let next = reader.next().await.map_err(|e| report_error(&reports, id, e))?;
    let reply = |(first, bytes)| GetReply { part: Some(get_reply::Part::Blocks(Blocks { first, bytes })) };
    Ok(next.map(|blocks| (reply(blocks), reader)))
}

/// Passes the shard's file through a side channel, or else its verified blocks.
async fn send_aside(
    mut reader: Reader,
    id: ShardId,
    reports: Arc<Reports>,
    mut side: SideChannel,
) -> Result<(), ApiError> {
    let file = reader.descriptor().await;
    side.send_file(file.as_ref()).map_err(side_failed)?;
    if file.is_some() {
        // The caller hangs up once it has read the file. Until then, its call throttles repair.
        let _ = side.read(1).await;
        return Ok(());
    }
    while let Some((_, blocks)) = reader.next().await.map_err(|e| report_error(&reports, id, e))? {
        side.write(&blocks).await.map_err(side_failed)?;
    }
    Ok(())
}

fn side_failed(error: std::io::Error) -> ApiError {
    ApiError::Unreachable(format!("the local transfer failed: {error}"))
}

/// Converts a store error, and marks a missing or corrupt shard as a suspect.
fn report_error(reports: &Reports, id: ShardId, error: StoreError) -> ApiError {
    if matches!(error, StoreError::Missing(_) | StoreError::Corrupt(..)) {
        reports.suspect_asked(id);
    }
    to_api(error)
}

fn to_api(error: StoreError) -> ApiError {
    let text = error.to_string();
    match error {
        StoreError::Full { .. } => ApiError::Full(text),
        StoreError::Missing(_) => ApiError::Missing(text),
        StoreError::Corrupt(..) => ApiError::Corrupt(text),
        StoreError::Refused(_) | StoreError::WrongHash(_) => ApiError::Invalid(text),
        StoreError::Raced(_) => ApiError::TooBusy(text),
        StoreError::Io(_) | StoreError::Index(_) | StoreError::Vanished | StoreError::Strange => {
            internal(text)
        }
    }
}

/// The time to receive an upload, which bounds how long a trickling one holds its slot. The frame
/// timeout detects a stall in a large upload sooner.
fn upload_timeout(payload_len: u64) -> Duration {
    Duration::from_millis(2 * SHARD_STALL_MS + payload_len / PUT_BYTES_PER_MS_MIN)
}

/// Receives the next part of an upload. A stalled client times out and frees its slot.
async fn next_part(parts: &mut Streaming<PutRequest>) -> Result<Option<put_request::Part>, ApiError> {
    let next = tokio::time::timeout(Duration::from_millis(FRAME_MS), parts.message()).await;
    match next {
        Err(_) => Err(ApiError::Unreachable(format!("nothing arrived for {FRAME_MS} ms"))),
        Ok(Err(status)) => Err(ApiError::from_status(status)),
        Ok(Ok(None)) => Ok(None),
        Ok(Ok(Some(PutRequest { part: Some(part) }))) => Ok(Some(part)),
        Ok(Ok(Some(PutRequest { part: None }))) => {
            Err(ApiError::Invalid("an empty part in an upload".into()))
        }
    }
}

#[tonic::async_trait]
impl shards_server::Shards for ShardService {
    type GetStream = Replies;

    async fn put(&self, request: Request<Streaming<PutRequest>>) -> Result<Response<PutReply>, Status> {
        let side = self.side_channel(&request)?;
        // The repository is authorised later, from the first message.
        let caller = self.gate.allow(&request, Reach::Anywhere).await?;
        answer(self.receive(caller, request.into_inner(), side).await)
    }

    async fn get(&self, request: Request<GetRequest>) -> Result<Response<Replies>, Status> {
        let side = self.side_channel(&request)?;
        let caller = self.gate.allow(&request, Reach::Anywhere).await?;
        let call = request.metadata().get(CALL_HEADER).and_then(|number| number.to_str().ok()?.parse().ok());
        let (shard, ranges) = from_get_request(request.into_inner())?;
        self.check_reader(&caller, shard.id).await?;
        answer(
            self.track(&caller, shard.id, call.unwrap_or(0))
                .follow(self.send(&caller, shard, &ranges, side))
                .await,
        )
    }

    type SumStream = Sums;
    type BuildStream = ReplyStream<BuildReply>;

    async fn sum(&self, request: Request<SumRequest>) -> Result<Response<Sums>, Status> {
        self.gate.allow(&request, Reach::Cluster).await?;
        answer(self.add_up(request.into_inner()).await)
    }

    async fn build(
        &self,
        request: Request<BuildRequest>,
    ) -> Result<Response<ReplyStream<BuildReply>>, Status> {
        self.gate.allow(&request, Reach::Cluster).await?;
        answer(ShardService::build(self, request.into_inner()))
    }

    async fn verify(&self, request: Request<VerifyRequest>) -> Result<Response<VerifyReply>, Status> {
        let caller = self.gate.allow(&request, Reach::Anywhere).await?;
        let shard: ShardRef = required(request.into_inner().shard, "shard")?.try_into()?;
        self.check_reader(&caller, shard.id).await?;
        answer(self.track(&caller, shard.id, 0).follow(self.verify(shard)).await)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_core::limits::SHARD_BYTES_MAX;

    #[test]
    fn an_upload_that_trickles_does_not_hold_its_slot_forever() {
        assert_eq!(upload_timeout(0), Duration::from_millis(2 * SHARD_STALL_MS));
        assert!(upload_timeout(SHARD_BYTES_MAX as u64) < Duration::from_secs(10 * 3_600));
    }
}
