//! The gRPC client for shards on other nodes. It trusts no node: a receipt must carry the hash that
//! we computed, and every byte read is verified against the recorded hash. The caller decides which
//! node to try next.

mod local;
mod ranges;
mod stall;

use crate::channel;
use crate::channel::Channel;
use crate::convert::shard::get_request;
use crate::peers::Peers;
use crate::side_channel::SideChannel;
use crate::status::ApiError;
use crate::wire::shards_client::ShardsClient;
use crate::wire::{
    BuildRequest, GetReply, GetRequest, PutOpen, PutReply, PutRequest, SumRequest, VerifyRequest,
    build_reply, get_reply, put_request,
};
use async_trait::async_trait;
use bytes::Bytes;
use farshore_core::catalogue::EXPORT_REPO;
use farshore_core::gather::{BuildOrder, Built};
use farshore_core::id::{NodeId, ShardHash, ShardId};
use farshore_core::limits::{
    BUCKET_BYTES_PER_MS_MIN, CONNECT_MS, FRAME_BYTES, FRAME_MS, PUT_BUFFERED_BYTES,
    PUT_BYTES_PER_MS_FAST_LINK, PUT_BYTES_PER_MS_SLOW_LINK, SHARD_RANGES_MAX, SHARD_STALL_MS,
    SHARD_VERIFY_MS, SIDE_TRANSFER_BYTES_MIN, SUM_PIECE_BYTES, TRANSFER_POLL_MS,
};
use farshore_core::peer::{Receipt, ShardError, ShardIo, ShardPut, ShardRef, SumIo, SumPieces, Term};
use farshore_core::shard::{ShardRange, ShardSums};
use farshore_core::transfer::{self, Direction, Scheduler};
use farshore_core::units::total;
use futures_util::FutureExt;
use futures_util::stream::{self, StreamExt};
pub use ranges::Ranges;
use stall::{Call, Stores};
use std::future::Future;
use std::io::ErrorKind;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::Instant;
use tonic::{Request, Status, Streaming};

/// [`ShardIo`] over the cluster's channels. The owner of the [`Peers`] keeps their addresses
/// current.
pub struct GrpcShards {
    peers: Arc<Peers>,
    stores: Arc<Stores>,
    /// Shares the line to the nodes among the uploads.
    uploads: Arc<Scheduler>,
}

impl GrpcShards {
    /// Creates a client for the nodes in `peers`.
    pub fn new(peers: Arc<Peers>) -> Self {
        GrpcShards { peers, stores: Arc::default(), uploads: Arc::default() }
    }

    fn call(&self, at: At) -> Call {
        Call::new(at, self.peers.clone(), self.stores.clone())
    }

    fn client(&self, node: NodeId) -> Result<ShardsClient<Channel>, ShardError> {
        let channel = self.peers.channel(node);
        channel
            .map(channel::shards)
            .ok_or_else(|| ShardError::Unreachable(node, "its address is not known".into()))
    }

    /// Opens a side channel for a transfer of `len` bytes, if the node is on this machine.
    async fn side_channel<T>(&self, node: NodeId, len: u64, request: &mut Request<T>) -> Option<SideChannel> {
        if len < SIDE_TRANSFER_BYTES_MIN {
            return None;
        }
        let dir = self.peers.socket_dir()?;
        let connecting = SideChannel::connect(dir, node, request);
        tokio::time::timeout(Duration::from_millis(CONNECT_MS), connecting).await.ok()?.ok()
    }

    /// Sends a shard, through a side channel if there is one.
    async fn send(&self, at: At, shard: ShardPut) -> Result<PutReply, ShardError> {
        let mut client = self.client(at.node)?;
        let mut request = Request::new(());
        let call = self.call(at);
        let len = shard.payload.len() as u64;
        let queue = self.uploads.queue(&at.node.to_string(), usize::MAX);
        let is_export = shard.header.repo == EXPORT_REPO;
        let slot = queue
            .admit(if is_export {
                transfer::Request::Export(len)
            } else {
                transfer::Request::Shard(Direction::Up, len)
            })
            .await;
        let side = self.side_channel(at.node, len, &mut request).await;
        let progress = Progress::start(shard.payload.len());
        let (inline, aside) = if side.is_some() {
            (Bytes::new(), shard.payload.clone())
        } else {
            (shard.payload.clone(), Bytes::new())
        };
        let parts = stream::iter(upload(ShardPut { payload: inline, ..shard }, progress.clone()));
        let writing = async {
            let mut side = side?;
            for frame in frames(aside, progress.clone()) {
                // The call's result has the cause of a failure.
                side.write(&frame).await.ok()?;
            }
            Some(())
        };
        let reply = tokio::select! {
            biased;
            reply = progress.watch(&call, client.put(request.map(|()| parts))) => reply.map_err(|e| at.error(e))?,
            never = writing.then(|_| std::future::pending()) => never,
        };
        call.count(len);
        slot.complete();
        Ok(reply.into_inner())
    }

    /// Starts a read, and verifies the block checksums that its answer begins with.
    async fn begin_get(
        &self,
        call: &Call,
        shard: ShardRef,
        ranges: &[ShardRange],
        request: Request<GetRequest>,
    ) -> Result<(Ranges, Streaming<GetReply>), ShardError> {
        let at = call.at;
        let mut client = self.client(call.at.node)?;
        // The request may queue for the node's disk.
        let mut parts = call.within(FRAME_MS, client.get(call.label(request))).await?.into_inner();
        let Some(get_reply::Part::Sums(sums)) = next_part(&mut parts, call).await? else {
            return Err(at.corrupt("the answer does not begin with block checksums"));
        };
        let sums = ShardSums::decode(&sums, shard.payload_len).map_err(|e| at.corrupt(e.to_string()))?;
        if sums.root(shard.id) != shard.hash {
            return Err(at.corrupt("its block checksums do not match the recorded hash"));
        }
        let exceeds = || ShardError::Refused(at.node, "a range exceeds the shard".into());
        Ok((Ranges::new(sums, ranges).ok_or_else(exceeds)?, parts))
    }

    /// Reads through a side channel. `None` if there is none, or if the shard's file could not be
    /// read or verified here. The node must then read it, to find and report the damage.
    async fn get_locally(
        &self,
        call: &Call,
        shard: ShardRef,
        ranges: &[ShardRange],
    ) -> Result<Option<Vec<Bytes>>, ShardError> {
        let len = total(ranges.iter().map(|range| range.len));
        let mut request = Request::new(());
        let Some(side) = self.side_channel(call.at.node, len, &mut request).await else { return Ok(None) };
        let (wanted, mut parts) =
            self.begin_get(call, shard, ranges, request.map(|()| get_request(shard, ranges))).await?;
        match local::read_ranges(call, side, wanted).await {
            Err(error) if error.kind() == ErrorKind::TimedOut => {
                Err(ShardError::Unreachable(call.at.node, "the read has stalled".into()))
            }
            read => next_part(&mut parts, call).await.map(|_| read.ok()),
        }
    }
}

#[async_trait]
impl ShardIo for GrpcShards {
    async fn put(&self, node: NodeId, shard: ShardPut) -> Result<Receipt, ShardError> {
        let at = At { node, shard: shard.header.id };
        let expected = shard.header.hash;
        let reply = self.send(at, shard).await?;
        let hash = ShardHash::from_slice(&reply.hash).map_err(|e| at.corrupt(format!("its receipt: {e}")))?;
        if hash != expected {
            return Err(at.corrupt(format!(
                "its receipt says {}, we sent {}",
                hash.short(),
                expected.short()
            )));
        }
        Ok(Receipt { node, shard: at.shard, hash })
    }

    async fn get(
        &self,
        node: NodeId,
        shard: ShardRef,
        ranges: &[ShardRange],
    ) -> Result<Vec<Bytes>, ShardError> {
        let at = At { node, shard: shard.id };
        if ranges.len() > SHARD_RANGES_MAX {
            return Err(ShardError::Refused(
                node,
                format!("{} ranges are too many for one call", ranges.len()),
            ));
        }
        let call = &self.call(at);
        if let Some(bytes) = self.get_locally(call, shard, ranges).await? {
            return Ok(bytes);
        }
        let (mut wanted, mut parts) =
            self.begin_get(call, shard, ranges, Request::new(get_request(shard, ranges))).await?;
        while let Some(part) = next_part(&mut parts, call).await? {
            let get_reply::Part::Blocks(blocks) = part else {
                return Err(at.corrupt("a second list of block checksums"));
            };
            wanted.take(blocks.first, blocks.bytes).map_err(|why| at.corrupt(why))?;
        }
        wanted.finish().ok_or_else(|| at.corrupt("the answer ended too early"))
    }

    async fn verify(&self, node: NodeId, shard: ShardRef) -> Result<(), ShardError> {
        let at = At { node, shard: shard.id };
        let mut client = self.client(node)?;
        let asked = client.verify(VerifyRequest { shard: Some(shard.into()) });
        self.call(at).within(SHARD_VERIFY_MS, asked).await?;
        Ok(())
    }

    fn last_heard(&self, node: NodeId) -> Option<Instant> {
        self.peers.last_heard(node)
    }
}

#[async_trait]
impl SumIo for GrpcShards {
    async fn sum(&self, relay: NodeId, terms: &[Term]) -> Result<SumPieces, ShardError> {
        let Some(first) = terms.first() else {
            return Err(ShardError::Refused(relay, "a sum of no shards".into()));
        };
        let at = At { node: relay, shard: first.shard.id };
        let request = SumRequest { terms: terms.iter().copied().map(Into::into).collect() };
        let call = self.call(at);
        let mut client = self.client(relay)?;
        let parts = call.within(SHARD_STALL_MS, client.sum(request)).await?.into_inner();
        let limit_ms = piece_ms(first.shard.payload_len);
        let pieces = stream::try_unfold((parts, call), move |(mut parts, call)| async move {
            let next = call.within(limit_ms, parts.message()).await?;
            Ok(next.map(|reply| (reply.piece, (parts, call))))
        });
        Ok(pieces.boxed())
    }
}

impl GrpcShards {
    /// Asks a node to rebuild and store a shard, and waits as long as it makes progress. `made`
    /// receives the bytes built so far, even if the call then fails. Cancel-safe: dropping the call
    /// cancels the rebuild.
    pub async fn build(
        &self,
        builder: NodeId,
        order: BuildOrder,
        made: &AtomicU64,
    ) -> Result<Built, ShardError> {
        let shard = ShardId { stripe: order.pack.stripe.id, index: order.index };
        let at = At { node: builder, shard };
        let expected = order.pack.stripe.shards.get(usize::from(order.index)).map(|shard| shard.hash);
        let call = self.call(at);
        let mut client = self.client(builder)?;
        // The builder reports after each piece. A piece may wait for one stalled source, and then
        // queue.
        let limit_ms = piece_ms(order.pack.stripe.shard_len).max(FRAME_MS) + FRAME_MS + SHARD_STALL_MS;
        let asked = client.build(BuildRequest::from(order));
        let asked = tokio::time::timeout(Duration::from_millis(limit_ms), asked).await;
        let late = |_| at.error(ApiError::Unreachable("the rebuild did not start in time".into()));
        let parts = asked.map_err(late)?.map_err(|status| at.error(ApiError::from_status(status)))?;
        let mut parts = parts.into_inner();
        loop {
            let next = call.within(limit_ms, parts.message()).await?;
            match next.and_then(|reply| reply.part) {
                Some(build_reply::Part::Made(bytes)) => made.store(bytes, Ordering::Relaxed),
                Some(build_reply::Part::Built(built)) => {
                    let built = Built::try_from(built).map_err(|e| at.corrupt(format!("its answer: {e}")))?;
                    if Some(built.hash) != expected {
                        return Err(at.corrupt("the rebuilt shard has the wrong hash"));
                    }
                    return Ok(built);
                }
                None => return Err(at.corrupt("the answer ended too early")),
            }
        }
    }
}

/// Timeout for one piece of a partial parity sum. A piece shows no progress until it is complete,
/// so this allows for the slowest supported link.
fn piece_ms(shard_len: u64) -> u64 {
    SHARD_STALL_MS + shard_len.min(SUM_PIECE_BYTES as u64) / PUT_BYTES_PER_MS_SLOW_LINK
}

/// The node and shard that an error refers to.
#[derive(Clone, Copy)]
struct At {
    node: NodeId,
    shard: ShardId,
}

impl At {
    fn corrupt(self, why: impl Into<String>) -> ShardError {
        ShardError::Corrupt(self.node, self.shard, why.into())
    }

    fn error(self, error: ApiError) -> ShardError {
        match error {
            ApiError::Missing(_) | ApiError::NotFound(_) => ShardError::Missing(self.node, self.shard),
            ApiError::Corrupt(why) => self.corrupt(why),
            ApiError::Full(why) => ShardError::Full(self.node, why),
            // A node with an internal error may recover. Until then, treat it as unreachable.
            ApiError::Unreachable(_)
            | ApiError::TooBusy(_)
            | ApiError::NoQuorum(_)
            | ApiError::Internal(_) => ShardError::Unreachable(self.node, error.to_string()),
            ApiError::Exists(_)
            | ApiError::NoSession(_)
            | ApiError::ChunksGone(_)
            | ApiError::BelowFloor(_)
            | ApiError::Denied(_)
            | ApiError::Locked(_)
            | ApiError::Invalid(_)
            | ApiError::LeftBehind(_)
            | ApiError::Stale(_) => ShardError::Refused(self.node, error.to_string()),
        }
    }
}

/// The messages of an upload: the header, then zero-copy slices of the payload.
fn upload(shard: ShardPut, progress: Progress) -> impl Iterator<Item = PutRequest> {
    let open = PutOpen {
        header: Bytes::copy_from_slice(&shard.header.encode()),
        session: shard.session.map(|id| Bytes::copy_from_slice(id.as_bytes())).unwrap_or_default(),
    };
    let frames = frames(shard.payload, progress)
        .map(|frame| PutRequest { part: Some(put_request::Part::Frame(frame)) });
    std::iter::once(PutRequest { part: Some(put_request::Part::Open(open)) }).chain(frames)
}

fn frames(payload: Bytes, progress: Progress) -> impl Iterator<Item = Bytes> {
    (0..payload.len()).step_by(FRAME_BYTES).map(move |from| {
        progress.touch(from);
        payload.slice(from..payload.len().min(from + FRAME_BYTES))
    })
}

async fn next_part(
    parts: &mut Streaming<GetReply>,
    call: &Call,
) -> Result<Option<get_reply::Part>, ShardError> {
    match call.within(FRAME_MS, parts.message()).await? {
        None => Ok(None),
        Some(GetReply { part: Some(part) }) => Ok(Some(part)),
        Some(GetReply { part: None }) => Err(call.at.corrupt("an empty part in the answer")),
    }
}

/// Tracks an upload to detect stalls. Backpressure stops the frames when the node stops reading,
/// but frames that the transport has accepted may still be buffered on a slow link.
#[derive(Clone)]
struct Progress {
    began: Instant,
    /// Bytes that may be buffered in the transport.
    buffered: u64,
    /// Payload length in bytes.
    len: usize,
    /// When the transport last accepted a frame, and that frame's offset.
    taken: Arc<Mutex<(Instant, usize)>>,
}

impl Progress {
    fn start(len: usize) -> Self {
        let began = Instant::now();
        let buffered = len.min(PUT_BUFFERED_BYTES) as u64;
        Progress { began, buffered, len, taken: Arc::new(Mutex::new((began, 0))) }
    }

    fn touch(&self, before: usize) {
        *self.taken.lock().expect("lock poisoned") = (Instant::now(), before);
    }

    /// The stall deadline. Buffered bytes may drain at a quarter of the rate observed so far.
    fn deadline(&self) -> Instant {
        let (last, before) = *self.taken.lock().expect("lock poisoned");
        let gone = before.saturating_sub(PUT_BUFFERED_BYTES) as u64;
        // The kernel accepts an initial burst even on a slow link.
        let ms = ((last - self.began).as_millis() as u64).max(SHARD_STALL_MS);
        let rate = (gone / ms / 4).clamp(PUT_BYTES_PER_MS_SLOW_LINK, PUT_BYTES_PER_MS_FAST_LINK);
        // After the last frame, a node of an earlier release uploads the whole shard without a word.
        let storing =
            if before + FRAME_BYTES >= self.len { self.len as u64 / BUCKET_BYTES_PER_MS_MIN } else { 0 };
        last + Duration::from_millis(SHARD_STALL_MS + storing.max(self.buffered / rate))
    }

    /// Waits for the reply as long as the upload makes progress. After the last frame, the node has
    /// at least the stall timeout to make the shard durable.
    async fn watch<T>(
        &self,
        call: &Call,
        reply: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, ApiError> {
        let deadline = || {
            if call.is_remote() != Some(true)
                && self.began.elapsed() > Duration::from_millis(2 * TRANSFER_POLL_MS)
            {
                call.count(
                    self.taken.lock().expect("lock poisoned").1.saturating_sub(PUT_BUFFERED_BYTES) as u64
                );
            }
            self.deadline()
        };
        let reply = call.until(&deadline, reply).await;
        reply
            .ok_or_else(|| ApiError::Unreachable("the upload has stalled".into()))?
            .map_err(ApiError::from_status)
    }
}

#[cfg(test)]
mod tests;
