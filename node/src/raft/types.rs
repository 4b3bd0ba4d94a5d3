//! openraft's generic types, instantiated in one place, and its async runtime.
//!
//! The runtime spawns through the host interface and takes election timeouts from the running
//! task's random stream. A simulated run is therefore deterministic, and a simulated crash ends
//! every task of a node.

use super::encoding::{Payload, PayloadError, open_message, seal_message};
use super::snapshot::CatalogueSnapshot;
use bytes::Bytes;
use farshore_core::catalogue::Reply;
use farshore_core::host::Entropy;
use farshore_core::host::task;
use openraft::{AsyncRuntime, OptionalSend, TokioRuntime};
use std::future::Future;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

openraft::declare_raft_types!(
    /// Farshore's type configuration for openraft.
    pub Types:
        D = Payload,
        R = Reply,
        NodeId = u64,
        Node = openraft::BasicNode,
        SnapshotData = CatalogueSnapshot,
        AsyncRuntime = ScopedRuntime,
);

/// A running Raft replica.
pub type Replica = openraft::Raft<Types>;
/// Position of an entry: the leader that wrote it, and its index.
pub type LogId = openraft::LogId<u64>;
/// A term and the node that a replica voted for in it.
pub type Vote = openraft::Vote<u64>;
/// The content of a log entry.
pub type EntryPayload = openraft::EntryPayload<Types>;
/// One entry of the log.
pub type Entry = openraft::Entry<Types>;
/// Voters and learners, with the id of the entry that set them.
pub type StoredMembership = openraft::StoredMembership<u64, openraft::BasicNode>;
/// The metadata of a Raft snapshot.
pub type SnapshotMeta = openraft::SnapshotMeta<u64, openraft::BasicNode>;
/// A Raft snapshot with its metadata.
pub(crate) type Snapshot = openraft::Snapshot<Types>;
/// A storage failure. It stops the replica.
pub(crate) type StorageError = openraft::StorageError<u64>;
/// openraft's report of its own state.
pub(crate) type Metrics = openraft::RaftMetrics<u64, openraft::BasicNode>;

/// Version byte of a log entry in an incremental export.
const ENTRY_VERSION: u8 = 1;

/// Encodes a log entry for an incremental export.
pub fn seal_entry(entry: &Entry) -> Bytes {
    seal_message(ENTRY_VERSION, entry)
}

/// Decodes the output of [`seal_entry`].
pub(crate) fn open_entry(bytes: &[u8]) -> Result<Entry, PayloadError> {
    open_message(ENTRY_VERSION, bytes)
}

/// openraft's async runtime, on top of the host interface.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ScopedRuntime;

/// Random state for tasks outside any scope. Such tasks exist only in production.
static UNSCOPED: AtomicU64 = AtomicU64::new(0);

/// Odd, so that the counter visits every value; see SplitMix64 in `host::task`.
const GAMMA: u64 = 0x9e37_79b9_7f4a_7c15;

impl ScopedRuntime {
    /// Seeds the random state for tasks outside any scope. Called once when a replica starts.
    pub(crate) fn seed(entropy: &dyn Entropy) {
        UNSCOPED.fetch_xor(u64::from_le_bytes(farshore_core::host::random(entropy)), Ordering::Relaxed);
    }
}

/// The running task's random numbers. They only spread election timeouts and are not fit for
/// secrets.
pub struct TaskRng;

impl rand08::RngCore for TaskRng {
    fn next_u32(&mut self) -> u32 {
        (self.next_u64() >> 32) as u32
    }
    fn next_u64(&mut self) -> u64 {
        task::task_random()
            .unwrap_or_else(|| task::splitmix(UNSCOPED.fetch_add(GAMMA, Ordering::Relaxed), GAMMA))
    }
    fn fill_bytes(&mut self, bytes: &mut [u8]) {
        for chunk in bytes.chunks_mut(8) {
            let value = self.next_u64().to_le_bytes();
            chunk.iter_mut().zip(value).for_each(|(to, from)| *to = from);
        }
    }
    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), rand08::Error> {
        self.fill_bytes(bytes);
        Ok(())
    }
}

impl AsyncRuntime for ScopedRuntime {
    type JoinError = tokio::task::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = tokio::task::JoinHandle<T>;
    type Sleep = tokio::time::Sleep;
    type Instant = tokio::time::Instant;
    type TimeoutError = tokio::time::error::Elapsed;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = tokio::time::Timeout<T>;
    type ThreadLocalRng = TaskRng;
    type OneshotSender<T: OptionalSend> = <TokioRuntime as AsyncRuntime>::OneshotSender<T>;
    type OneshotReceiver<T: OptionalSend> = <TokioRuntime as AsyncRuntime>::OneshotReceiver<T>;
    type OneshotReceiverError = <TokioRuntime as AsyncRuntime>::OneshotReceiverError;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        task::spawn(future)
    }
    fn sleep(duration: Duration) -> Self::Sleep {
        tokio::time::sleep(duration)
    }
    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        tokio::time::sleep_until(deadline)
    }
    fn timeout<R, F: Future<Output = R> + OptionalSend>(
        duration: Duration,
        future: F,
    ) -> Self::Timeout<R, F> {
        tokio::time::timeout(duration, future)
    }
    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        at: Self::Instant,
        future: F,
    ) -> Self::Timeout<R, F> {
        tokio::time::timeout_at(at, future)
    }
    fn is_panic(error: &Self::JoinError) -> bool {
        error.is_panic()
    }
    fn thread_rng() -> Self::ThreadLocalRng {
        TaskRng
    }
    fn oneshot<T: OptionalSend>() -> (Self::OneshotSender<T>, Self::OneshotReceiver<T>) {
        TokioRuntime::oneshot()
    }
}
