//! Opens the cached tree chunks that a walk will reach next, in the background and many in one job. A
//! thread handoff for each directory would cost more than opening it.

use crate::format::tree;
use bytes::Bytes;
use farshore_core::host::Compute;
use farshore_core::id::ChunkId;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard};

/// Most chunks per job. After a miss a job opens one, and the number doubles while the walk uses them.
const BATCH_CHUNKS_MAX: usize = 256;
/// A job ends once it has this much plaintext.
const BATCH_BYTES: usize = 1 << 20;
const BATCHES_KEPT: usize = 3;

/// The read-ahead of one reader. Several walks may share it, which only makes it miss more.
#[derive(Default)]
pub(crate) struct LocalAhead {
    state: Mutex<State>,
    /// The chunks that the next job starts with, the next one last. The running job holds the lock.
    stack: Arc<tokio::sync::Mutex<Vec<ChunkId>>>,
}

#[derive(Default)]
struct State {
    /// The newest is last.
    batches: VecDeque<BTreeMap<ChunkId, Bytes>>,
    batch_chunks: usize,
    due: Due,
}

#[derive(Clone, Copy, Default, PartialEq)]
enum Due {
    #[default]
    Nothing,
    /// The walk has reached the newest batch.
    Continue,
    /// The walk has left the predicted path.
    Restart,
}

impl LocalAhead {
    /// Returns a chunk if it was opened ahead, or is being opened.
    pub(crate) async fn get(&self, id: &ChunkId) -> Option<Bytes> {
        if let Some(plain) = self.opened(id) {
            return Some(plain);
        }
        drop(self.stack.lock().await);
        self.opened(id).or_else(|| {
            self.state().due = Due::Restart;
            None
        })
    }

    fn opened(&self, id: &ChunkId) -> Option<Bytes> {
        let mut state = self.state();
        let (age, plain) = state
            .batches
            .iter()
            .rev()
            .enumerate()
            .find_map(|(age, batch)| Some((age, batch.get(id)?.clone())))?;
        if age == 0 && state.due == Due::Nothing {
            state.due = Due::Continue;
        }
        Some(plain)
    }

    /// Starts a job if one is due. `expected` gives up to so many of the walk's next chunks, the next
    /// one last, and `open` reads one from the cache.
    pub(crate) fn advance(
        self: &Arc<Self>,
        on: &dyn Compute,
        expected: impl FnOnce(usize) -> Vec<ChunkId>,
        open: impl Fn(&ChunkId) -> Option<Bytes> + Send + 'static,
    ) {
        let due = std::mem::take(&mut self.state().due);
        let Some(mut stack) =
            (due != Due::Nothing).then(|| self.stack.clone().try_lock_owned().ok()).flatten()
        else {
            return;
        };
        let chunks =
            if due == Due::Restart { 1 } else { BATCH_CHUNKS_MAX.min(2 * self.state().batch_chunks) };
        self.state().batch_chunks = chunks;
        if due == Due::Restart {
            *stack = expected(BATCH_CHUNKS_MAX);
        }
        if stack.is_empty() {
            return;
        }
        let this = self.clone();
        on.submit_waiting(Box::new(move || {
            let batch = open_batch(&mut stack, chunks, open);
            let batches = &mut this.state().batches;
            batches.push_back(batch);
            batches.drain(..batches.len().saturating_sub(BATCHES_KEPT));
        }));
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("lock poisoned")
    }
}

/// Walks depth first, up to a chunk that is not cached.
fn open_batch(
    stack: &mut Vec<ChunkId>,
    chunks: usize,
    open: impl Fn(&ChunkId) -> Option<Bytes>,
) -> BTreeMap<ChunkId, Bytes> {
    let mut batch = BTreeMap::new();
    let mut bytes = 0;
    while batch.len() < chunks
        && bytes < BATCH_BYTES
        && let Some(id) = stack.pop()
    {
        if batch.contains_key(&id) {
            continue;
        }
        let Some(plain) = open(&id) else { break };
        stack.extend(tree::children(&plain).into_iter().rev());
        bytes += plain.len();
        batch.insert(id, plain);
    }
    batch
}
