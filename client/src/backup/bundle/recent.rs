//! A bounded map from chunk ids to values that forgets the least recently used.

use crate::backup::tracker::IdHasher;
use farshore_core::id::ChunkId;
use std::collections::HashMap;
use std::hash::BuildHasherDefault;

/// Entries per generation: as many as a hash table with 65,536 slots takes without growing.
const GENERATION_MAX: usize = 57_344;

/// It is never iterated.
type Generation<V> = HashMap<ChunkId, V, BuildHasherDefault<IdHasher>>;

/// A cache of two generations. An entry stays for at least [`GENERATION_MAX`] further insertions.
pub(crate) struct Recent<V> {
    young: Generation<V>,
    old: Generation<V>,
}

impl<V: Copy> Recent<V> {
    pub(crate) fn new() -> Self {
        Recent { young: Generation::default(), old: Generation::default() }
    }

    pub(crate) fn get(&mut self, id: &ChunkId) -> Option<V> {
        if let Some(value) = self.young.get(id) {
            return Some(*value);
        }
        let value = *self.old.get(id)?;
        self.insert(*id, value);
        Some(value)
    }

    pub(crate) fn insert(&mut self, id: ChunkId, value: V) {
        if self.young.len() >= GENERATION_MAX {
            std::mem::swap(&mut self.young, &mut self.old);
            self.young.clear();
        }
        self.young.insert(id, value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_entries_in_use_outlive_two_generations() {
        let id = |n: usize| ChunkId(std::array::from_fn(|at| n.to_le_bytes()[at % 8]));
        let mut recent = Recent::new();
        for n in 0..3 * GENERATION_MAX {
            recent.insert(id(n), n);
            assert_eq!(recent.get(&id(0)), Some(0));
        }
        assert_eq!(recent.get(&id(1)), None);
        assert!(recent.young.len() + recent.old.len() <= 2 * GENERATION_MAX);
    }
}
