//! What this node remembers of the compactions that it could not finish as the leader. Each attempt downloads
//! and uploads a pack, so they back off across runs once they have used up a budget.

use super::StoreError;
use super::backoff::{Backoff, COSTLY_PAUSE_MS};
use super::index::Index;
use farshore_core::id::RepoId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The bytes of packs that may be copied in vain before the attempts back off.
const BUDGET_BYTES: u64 = 8 << 20;

/// The failures of one task delay no other.
pub(crate) type Task = (RepoId, Purpose);

/// Why a repository's packs are replaced. The numbers are stored.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Purpose {
    Compaction = 0,
    Widening = 1,
    Deduplication = 2,
}

/// The attempts at a task since its last success.
#[derive(Default, Serialize, Deserialize)]
struct Attempts {
    bytes: u64,
    backoff: Option<Backoff>,
    /// `None` if the last was cut off by the end of its run.
    error: Option<String>,
}

pub(crate) struct Compactions {
    index: Index,
    /// When the user last asked for all due maintenance.
    resumed_ms: AtomicU64,
    /// The errors of the tasks that their last round has left undone.
    unfinished: Mutex<BTreeMap<Task, String>>,
    /// The budget or the lack of space that has held up each task in this pass over the repositories.
    held: Mutex<BTreeMap<Task, String>>,
}

impl Compactions {
    pub(super) fn new(index: Index) -> Self {
        Compactions { index, resumed_ms: 0.into(), unfinished: Mutex::default(), held: Mutex::default() }
    }

    fn attempts(&self, task: Task) -> Result<Attempts, StoreError> {
        Ok(self.index.load(&key(task))?.unwrap_or_default())
    }

    /// Whether the task must wait. Its last error, if any, then counts as current.
    pub(crate) fn is_paused(&self, task: Task, now_ms: u64) -> Result<bool, StoreError> {
        let Attempts { bytes, backoff: Some(backoff), error } = self.attempts(task)? else {
            return Ok(false);
        };
        let is_resumed = error.is_none() && backoff.last_ms <= self.resumed_ms.load(Ordering::Relaxed);
        let is_paused = bytes >= BUDGET_BYTES && !is_resumed && !backoff.is_over(now_ms, COSTLY_PAUSE_MS);
        self.unfinished().extend(error.filter(|_| is_paused).map(|error| (task, error)));
        Ok(is_paused)
    }

    /// Charges the budget before these bytes are copied, because the run may end meanwhile.
    pub(crate) fn charge(&self, task: Task, bytes: u64, now_ms: u64) -> Result<(), StoreError> {
        let earlier = self.attempts(task)?;
        let backoff = Some(Backoff::after(earlier.backoff, now_ms));
        Ok(self.index.save(&key(task), &Attempts { bytes: earlier.bytes + bytes, backoff, error: None })?)
    }

    pub(crate) fn note_success(&self, task: Task) -> Result<(), StoreError> {
        Ok(self.index.save(&key(task), &Attempts::default())?)
    }

    pub(crate) fn note_failure(&self, task: Task, error: &str, now_ms: u64) -> Result<(), StoreError> {
        self.unfinished().insert(task, error.into());
        let earlier = self.attempts(task)?;
        let backoff = Some(Backoff::after(earlier.backoff, now_ms));
        Ok(self.index.save(&key(task), &Attempts { backoff, error: Some(error.into()), ..earlier })?)
    }

    /// Ends the pause of the tasks that were merely cut off.
    pub(crate) fn resume(&self, now_ms: u64) {
        self.resumed_ms.store(now_ms, Ordering::Relaxed);
    }

    pub(crate) fn held(&self) -> MutexGuard<'_, BTreeMap<Task, String>> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn unfinished(&self) -> MutexGuard<'_, BTreeMap<Task, String>> {
        self.unfinished.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn key((repo, purpose): Task) -> Vec<u8> {
    [b"compaction/".as_slice(), repo.as_bytes(), &[purpose as u8]].concat()
}
