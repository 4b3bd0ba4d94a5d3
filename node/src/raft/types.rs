//! openraft's generic types, instantiated in one place, and its async runtime.
//!
//! The runtime spawns through the host interface and takes election timeouts from the running
//! task's random stream. A simulated run is therefore deterministic, and a simulated crash ends
//! every task of a node.

use super::encoding::{Payload, PayloadError, open_message, seal_message};
use bytes::Bytes;
use farshore_core::catalogue::Reply;
use farshore_core::host::Entropy;
use farshore_core::host::task;
use openraft::type_config::alias;
use openraft::{AsyncRuntime, OptionalSend};
use openraft_rt_tokio::{TokioInstant, TokioMpsc, TokioMutex, TokioOneshot, TokioRuntime, TokioWatch};
use std::convert::Infallible;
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
        AsyncRuntime = ScopedRuntime,
);

/// A term and a node that was a candidate in it.
pub type LeaderId = alias::LeaderIdOf<Types>;
/// Position of an entry: the leader that wrote it, and its index.
pub type LogId = alias::LogIdOf<Types>;
/// A term and the node that a replica voted for in it.
pub type Vote = alias::VoteOf<Types>;
/// The content of a log entry.
pub type EntryPayload = alias::EntryPayloadOf<Types>;
/// One entry of the log.
pub type Entry = alias::DefaultEntryOf<Types>;
/// Voters and learners, with the id of the entry that set them.
pub type StoredMembership = alias::StoredMembershipOf<Types>;
/// The metadata of a Raft snapshot.
pub type SnapshotMeta = alias::SnapshotMetaOf<Types>;
/// openraft's report of its own state.
pub(crate) type Metrics = openraft::RaftMetrics<Types>;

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
#[derive(Debug)]
pub struct ScopedRuntime(TokioRuntime);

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

impl rand_core::TryRng for TaskRng {
    type Error = Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        Ok((self.try_next_u64()? >> 32) as u32)
    }
    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        let unscoped = || task::splitmix(UNSCOPED.fetch_add(GAMMA, Ordering::Relaxed), GAMMA);
        Ok(task::task_random().unwrap_or_else(unscoped))
    }
    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), Infallible> {
        rand_core::utils::fill_bytes_via_next_word(bytes, || self.try_next_u64())
    }
}

impl AsyncRuntime for ScopedRuntime {
    type JoinError = tokio::task::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = tokio::task::JoinHandle<T>;
    type Sleep = tokio::time::Sleep;
    type Instant = TokioInstant;
    type TimeoutError = tokio::time::error::Elapsed;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = tokio::time::Timeout<T>;
    type ThreadLocalRng = TaskRng;
    type Mpsc = TokioMpsc;
    type Watch = TokioWatch;
    type Oneshot = TokioOneshot;
    type Mutex<T: OptionalSend + 'static> = TokioMutex<T>;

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
        TokioRuntime::sleep_until(deadline)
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
        TokioRuntime::timeout_at(at, future)
    }
    fn is_panic(error: &Self::JoinError) -> bool {
        error.is_panic()
    }
    fn thread_rng() -> Self::ThreadLocalRng {
        TaskRng
    }
    fn new(threads: usize) -> Self {
        ScopedRuntime(TokioRuntime::new(threads))
    }
    fn block_on<F: Future<Output = T>, T>(&mut self, future: F) -> T {
        self.0.block_on(future)
    }
}
