//! Admission control for proposals. Commands are applied in log order, so a small one waits for all
//! chunks ahead of it. Heavy commands therefore queue outside the log, and repositories take turns.

use crate::catalogue::Catalogue;
use farshore_core::catalogue::Command;
use farshore_core::id::RepoId;
use farshore_core::limits::{
    COMMIT_CHUNKS, GARBAGE_CHUNKS_MAX, LIGHT_COMMAND_CHUNKS_MAX, PROPOSALS_IN_FLIGHT_MAX,
};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};
use tokio::sync::{Mutex as AsyncMutex, Semaphore, SemaphorePermit};

/// The cost of a heavy command, and whose turn it takes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Load {
    /// `None` for garbage collection, and for a session that this replica does not know.
    repo: Option<RepoId>,
    chunks: usize,
}

impl Load {
    /// The load of a command, or `None` if it is light.
    pub(crate) fn of(command: &Command, catalogue: &Catalogue) -> Option<Self> {
        let chunks = match command {
            Command::CommitPacks { packs, .. } => packs.iter().map(|pack| pack.chunks.len()).sum(),
            Command::CompactPacks { pack, .. } => pack.chunks.len(),
            // The command does not count its chunks. Garbage collection fills it up to this many.
            Command::DropPacks { .. } => GARBAGE_CHUNKS_MAX,
            _ => 0,
        };
        (chunks > LIGHT_COMMAND_CHUNKS_MAX).then(|| Load { repo: repo_of(command, catalogue), chunks })
    }
}

/// The repository of a commit. It decides only the order, so a failed read is left to `apply`.
fn repo_of(command: &Command, catalogue: &Catalogue) -> Option<RepoId> {
    let Command::CommitPacks { session, .. } = command else { return None };
    Some(catalogue.view().ok()?.session(*session).ok()??.repo)
}

/// The queues in front of the Raft log. Waiting is cancel-safe.
pub(super) struct Admission {
    light: Semaphore,
    /// Separate from `light`, so that heavy commands cannot use up the slots while they queue.
    heavy: FairSemaphore,
    chunks: FairSemaphore,
}

impl Admission {
    pub(crate) fn new() -> Self {
        Admission {
            light: Semaphore::new(PROPOSALS_IN_FLIGHT_MAX),
            heavy: FairSemaphore::new(PROPOSALS_IN_FLIGHT_MAX),
            chunks: FairSemaphore::new(COMMIT_CHUNKS),
        }
    }

    /// Waits until this node may have another proposal in flight.
    pub(crate) async fn slot(&self, load: Option<Load>) -> SemaphorePermit<'_> {
        match load {
            Some(load) => self.heavy.acquire(load.repo, 1).await,
            None => self.light.acquire().await.expect("the semaphore is never closed"),
        }
    }

    /// Waits until the leader may append a heavy command. The permit is held until it is applied. A
    /// command of more than [`COMMIT_CHUNKS`] runs alone.
    pub(crate) async fn turn(&self, load: Load) -> SemaphorePermit<'_> {
        self.chunks.acquire(load.repo, load.chunks.min(COMMIT_CHUNKS)).await
    }
}

/// A semaphore that serves repositories round-robin: each has one waiter in its FIFO queue.
struct FairSemaphore {
    permits: Semaphore,
    /// For each repository with waiters, the lock that its first waiter holds.
    lanes: Mutex<BTreeMap<Option<RepoId>, Weak<AsyncMutex<()>>>>,
}

impl FairSemaphore {
    fn new(permits: usize) -> Self {
        FairSemaphore { permits: Semaphore::new(permits), lanes: Mutex::default() }
    }

    async fn acquire(&self, repo: Option<RepoId>, permits: usize) -> SemaphorePermit<'_> {
        let lane = self.lane(repo);
        let _first = lane.lock().await;
        self.permits.acquire_many(permits as u32).await.expect("the semaphore is never closed")
    }

    fn lane(&self, repo: Option<RepoId>) -> Arc<AsyncMutex<()>> {
        let mut lanes = self.lanes.lock().expect("lock poisoned");
        lanes.retain(|_, lane| lane.strong_count() > 0);
        let lane = lanes.get(&repo).and_then(Weak::upgrade).unwrap_or_default();
        lanes.insert(repo, Arc::downgrade(&lane));
        lane
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use futures_util::future::join_all;
    use std::time::Duration;

    fn load(repo: u8, chunks: usize) -> Load {
        Load { repo: Some(RepoId([repo; 16])), chunks }
    }

    #[tokio::test(start_paused = true)]
    async fn repositories_take_turns() {
        let admission = &Admission::new();
        let order = &Mutex::new(Vec::new());
        let commit = |repo| async move {
            let _turn = admission.turn(load(repo, COMMIT_CHUNKS)).await;
            order.lock().unwrap().push(repo);
            tokio::time::sleep(Duration::from_millis(70)).await;
        };
        join_all([1, 1, 1, 1, 1, 2, 2, 3].map(commit)).await;
        assert_eq!(*order.lock().unwrap(), [1, 1, 2, 3, 1, 2, 1, 1]);
    }

    #[test]
    fn the_chunks_in_flight_are_those_of_one_short_commit() {
        let admission = Admission::new();
        let turn = |chunks| admission.turn(load(1, chunks)).now_or_never();
        let halves = [turn(COMMIT_CHUNKS / 2).unwrap(), turn(COMMIT_CHUNKS / 2).unwrap()];
        assert!(turn(600).is_none());
        drop(halves);
        let oversized = turn(16 * COMMIT_CHUNKS).expect("an abandoned wait holds nothing");
        assert!(turn(600).is_none());
        drop(oversized);
        assert!(turn(600).is_some());
    }

    #[test]
    fn heavy_commands_leave_the_slots_of_light_ones_free() {
        let admission = Admission::new();
        let slot = |load| admission.slot(load).now_or_never();
        let heavy = Some(load(1, COMMIT_CHUNKS));
        let _taken: Vec<_> = (0..PROPOSALS_IN_FLIGHT_MAX).map(|_| slot(heavy).unwrap()).collect();
        assert!(slot(heavy).is_none() && slot(None).is_some());
    }
}
