//! Ends a call that makes no progress. A node with a remote store is silent while it transfers a shard, so it
//! is asked how that fares.

use super::At;
use crate::channel;
use crate::peers::Peers;
use crate::status::ApiError;
use crate::wire::{GetTransferRequest, Transfer};
use farshore_core::id::NodeId;
use farshore_core::limits::{SHARD_STALL_MS, STATUS_CONFIRM_MS, TRANSFER_POLL_MS};
use farshore_core::peer::ShardError;
use farshore_core::transfer::{Tracker, warn_of_outage};
use farshore_core::waits::Wait;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use tonic::{Code, Request, Status};

/// Most calls end sooner. The answer comes before a read would be hedged.
const FIRST_POLL: Duration = Duration::from_millis(200);
const STALL: Duration = Duration::from_millis(SHARD_STALL_MS);
/// A node may be upgraded, or get another store.
const KNOWN_FOR: Duration = Duration::from_secs(600);

/// What the nodes have said of their stores.
#[derive(Default)]
pub(super) struct Stores {
    is_remote: Mutex<BTreeMap<NodeId, (Instant, bool)>>,
    is_offline: AtomicBool,
    calls: AtomicU64,
}

/// One call about a shard.
pub(super) struct Call {
    pub at: At,
    number: AtomicU64,
    peers: Arc<Peers>,
    stores: Arc<Stores>,
    tracker: Arc<Tracker>,
    /// The bytes that the tracker has been told of.
    counted: AtomicU64,
    _wait: Wait,
}

impl Call {
    pub(crate) fn new(at: At, peers: Arc<Peers>, stores: Arc<Stores>) -> Self {
        let call = Call {
            at,
            number: AtomicU64::new(0),
            peers,
            stores,
            tracker: Tracker::current(),
            counted: AtomicU64::new(0),
            _wait: Wait::for_node(at.node),
        };
        if call.is_remote() == Some(true) {
            call.tracker.set_remote();
        }
        call
    }

    /// Numbers a read, to tell it from others of the same shard. A node with a disk has no use for that.
    pub(crate) fn label<T>(&self, mut request: Request<T>) -> Request<T> {
        if self.is_remote() != Some(false) {
            self.number.store(self.stores.calls.fetch_add(1, Relaxed) + 1, Relaxed);
            request.metadata_mut().insert(channel::CALL_HEADER, self.number.load(Relaxed).into());
        }
        request
    }

    /// Whether the node has a remote store, if that is known.
    pub(crate) fn is_remote(&self) -> Option<bool> {
        let (at, is_remote) = *self.stores.is_remote.lock().expect("lock poisoned").get(&self.at.node)?;
        (at.elapsed() < KNOWN_FOR).then_some(is_remote)
    }

    /// Records that this many bytes have been transferred in all.
    pub(crate) fn count(&self, bytes: u64) {
        self.tracker.add(bytes.saturating_sub(self.counted.fetch_max(bytes, Relaxed)));
    }

    /// Waits for the next reply for `limit_ms`, and for as long as the node's store is busy.
    pub(crate) async fn within<T>(
        &self,
        limit_ms: u64,
        reply: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, ShardError> {
        self.wait(limit_ms, reply).await?.map_err(|status| self.at.error(ApiError::from_status(status)))
    }

    /// Like [`Self::within`], for any step.
    pub(crate) async fn wait<T>(
        &self,
        limit_ms: u64,
        step: impl Future<Output = T>,
    ) -> Result<T, ShardError> {
        let deadline = Instant::now() + Duration::from_millis(limit_ms);
        let stalled = || self.at.error(ApiError::Unreachable(format!("no progress for {limit_ms} ms")));
        self.until(&move || deadline, step).await.ok_or_else(stalled)
    }

    /// Like [`Self::wait`], with a deadline that moves.
    pub(crate) async fn until<T>(
        &self,
        deadline: &(dyn Fn() -> Instant + Sync),
        step: impl Future<Output = T>,
    ) -> Option<T> {
        tokio::select! {
            biased;
            done = step => Some(done),
            () = self.stalled(deadline) => None,
        }
    }

    async fn stalled(&self, deadline: &(dyn Fn() -> Instant + Sync)) {
        let mut busy_until = Instant::now();
        sleep(FIRST_POLL).await;
        loop {
            if self.is_busy(deadline().max(busy_until)).await {
                busy_until = Instant::now() + 2 * STALL;
            }
            let end = deadline().max(busy_until);
            if Instant::now() >= end {
                return;
            }
            sleep_until(end.min(Instant::now() + Duration::from_millis(TRANSFER_POLL_MS))).await;
        }
    }

    /// A node with a remote store is asked even after the `deadline`: this machine may have been asleep.
    async fn is_busy(&self, deadline: Instant) -> bool {
        let least_ms = match self.is_remote() {
            Some(false) => return false,
            Some(true) => STATUS_CONFIRM_MS,
            None => 0,
        };
        let now = Instant::now();
        let asking = timeout_at(
            deadline.clamp(now + Duration::from_millis(least_ms), now + STALL),
            Box::pin(self.ask()),
        );
        asking
            .await
            .ok()
            .flatten()
            .inspect(|transfer| self.record(transfer))
            .is_some_and(|transfer| transfer.is_busy)
    }

    async fn ask(&self) -> Option<Transfer> {
        let request =
            GetTransferRequest { shard: Some(self.at.shard.into()), call: self.number.load(Relaxed) };
        match channel::observer(self.peers.channel(self.at.node)?).get_transfer(request).await {
            Ok(reply) => Some(reply.into_inner()),
            Err(status) => {
                matches!(status.code(), Code::Unimplemented | Code::PermissionDenied).then(Transfer::default)
            }
        }
    }

    fn record(&self, transfer: &Transfer) {
        self.stores
            .is_remote
            .lock()
            .expect("lock poisoned")
            .insert(self.at.node, (Instant::now(), transfer.is_remote));
        if transfer.is_remote {
            self.tracker.set_remote();
            self.tracker.set_queued(transfer.is_queued);
            self.count(transfer.bytes);
            if !self.stores.is_offline.swap(transfer.is_offline, Relaxed) && transfer.is_offline {
                warn_of_outage();
            }
        }
    }
}
