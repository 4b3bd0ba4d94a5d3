//! Predicts which tree chunks a depth-first walk will read next.

use farshore_core::id::ChunkId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};

/// Most chunks that are expected, and most that one prediction names.
const CHUNKS_MAX: usize = 16_384;
/// Most ids in the remembered lists of children. Beyond it they are decoded again.
const REMEMBERED_MAX: usize = 131_072;

/// What is known of a chunk's children.
#[derive(Clone)]
pub(crate) enum Below {
    /// The chunk is in the local cache, and so, most likely, is everything below it.
    Cached,
    /// The chunk is in memory.
    Children(Arc<[ChunkId]>),
    /// The chunk must be fetched first.
    Unknown,
}

/// The position of a walk. Several walks may share it, which only makes predictions worse.
#[derive(Default)]
pub(crate) struct ReadAhead {
    /// The chunks that the walk knows of and has not reached, the next one last.
    expected: Mutex<Vec<ChunkId>>,
    /// Saves decoding a chunk for every prediction. The number counts the ids held.
    remembered: Mutex<(BTreeMap<ChunkId, Below>, usize)>,
}

impl ReadAhead {
    /// Records the children of the chunk that the walk has just read.
    pub(crate) fn expect(&self, ids: Vec<ChunkId>) {
        let mut expected = lock(&self.expected);
        expected.extend(ids.into_iter().rev());
        if let Some(excess) = expected.len().checked_sub(2 * CHUNKS_MAX) {
            expected.drain(..excess + CHUNKS_MAX);
        }
    }

    /// Records that the walk has reached a chunk, and so has skipped those expected before it.
    pub(crate) fn reach(&self, id: &ChunkId) {
        let mut expected = lock(&self.expected);
        if let Some(at) = expected.iter().rposition(|other| other == id) {
            expected.truncate(at);
        }
    }

    /// Up to `count` of the expected chunks, the next one last.
    pub(crate) fn next(&self, count: usize) -> Vec<ChunkId> {
        let expected = lock(&self.expected);
        expected[expected.len().saturating_sub(count)..].to_vec()
    }

    /// `first`, then the chunks that follow it in walk order as far as they are known. Those in the
    /// local cache are left out.
    pub(crate) fn successors(&self, first: ChunkId, look: impl Fn(&ChunkId) -> Below) -> Vec<ChunkId> {
        let mut stack = lock(&self.expected).clone();
        let mut order = vec![first];
        let mut seen = BTreeSet::from([first]);
        while let Some(id) = stack.pop()
            && seen.len() < CHUNKS_MAX
        {
            if !seen.insert(id) {
                continue;
            }
            match self.below(id, &look) {
                Below::Cached => continue,
                Below::Children(children) => stack.extend(children.iter().rev()),
                Below::Unknown => {}
            }
            order.push(id);
        }
        order
    }

    fn below(&self, id: ChunkId, look: impl Fn(&ChunkId) -> Below) -> Below {
        if let Some(known) = lock(&self.remembered).0.get(&id) {
            return known.clone();
        }
        let below = look(&id);
        let ids = match &below {
            Below::Unknown => return below,
            Below::Cached => 1,
            Below::Children(children) => 1 + children.len(),
        };
        let mut remembered = lock(&self.remembered);
        if remembered.1 > REMEMBERED_MAX {
            *remembered = Default::default();
        }
        remembered.0.insert(id, below.clone());
        remembered.1 += ids;
        below
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("lock poisoned")
}
