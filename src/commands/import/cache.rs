//! A small least-recently-used cache in which concurrent requests for a value share one load.

use super::format::Hash;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::OnceCell;

type Slot<T> = Arc<OnceCell<Arc<T>>>;

/// Values by id, the most recently used first.
pub struct Cache<T> {
    slots: Mutex<VecDeque<(Hash, Slot<T>)>>,
    capacity: usize,
}

impl<T> Cache<T> {
    pub fn new(capacity: usize) -> Self {
        Cache { slots: Mutex::default(), capacity }
    }

    /// Returns the cached value, or loads it. Errors are not cached.
    pub async fn get<E>(&self, id: Hash, load: impl Future<Output = Result<T, E>>) -> Result<Arc<T>, E> {
        self.slot(id).get_or_try_init(|| async { load.await.map(Arc::new) }).await.cloned()
    }

    fn slot(&self, id: Hash) -> Slot<T> {
        let mut slots = self.slots.lock().unwrap_or_else(PoisonError::into_inner);
        let known = slots.iter().position(|(other, _)| *other == id).and_then(|at| slots.remove(at));
        let slot = known.map(|(_, slot)| slot).unwrap_or_default();
        slots.push_front((id, slot.clone()));
        // A slot that is being loaded stays, or the next request would start a second load.
        let kept = self.capacity.min(slots.len());
        let mut excess = slots.split_off(kept);
        excess.retain(|(_, slot)| Arc::strong_count(slot) > 1);
        slots.append(&mut excess);
        slot
    }
}
