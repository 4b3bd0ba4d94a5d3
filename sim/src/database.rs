//! A large file that changes in places, and the clients' cache of its block hashes, which has accidents.

use crate::entropy::Rng;
use crate::tree::{self, ExistingFile, Tree};
use bytes::Bytes;
use farshore_client::cache::blocks::{IndexName, IndexStore};
use farshore_client::files::{FileKind, FileTime, ReadAt};
use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};

const NAME: &str = "database";

/// Overwrites, inserts, deletes or zeroes a few ranges of the file, or creates it with `len` bytes.
pub(crate) fn edit(rng: &mut Rng, tree: &mut Tree, len: usize, secs: i64) {
    let Some(entry) =
        tree.get_mut(format!("src/{NAME}").as_bytes()).filter(|entry| entry.bytes.len() > len / 2)
    else {
        return tree::write_random(tree, NAME, len, rng, secs);
    };
    let mut bytes = entry.bytes.to_vec();
    for _ in 0..rng.range(1, 12) {
        let at = rng.below(bytes.len() as u64 + 1) as usize;
        let most = if rng.one_in(10) { len / 16 } else { 2_000 };
        let mut new = vec![0; rng.range(1, most as u64) as usize];
        let end = bytes.len().min(at + new.len());
        if !rng.one_in(5) {
            rng.fill(&mut new);
        }
        match rng.below(4) {
            0 => drop(bytes.drain(at..end)),
            1 => drop(bytes.splice(at..at, new)),
            _ => drop(bytes.splice(at..end, new)),
        }
    }
    let now = FileTime { secs, nanos: rng.below(1_000_000_000) as u32 };
    (entry.stat.meta.mtime, entry.stat.meta.ctime) = (now, now);
    entry.stat.kind = FileKind::File { size: bytes.len() as u64 };
    entry.bytes = bytes.into();
}

/// The indexes of all clients and repositories. Their names keep them apart.
#[derive(Default)]
pub(crate) struct MemoryIndexes(Mutex<State>);

#[derive(Default)]
struct State {
    indexes: BTreeMap<IndexName, Bytes>,
    drafts: BTreeMap<IndexName, Vec<u8>>,
    /// The indexes at an earlier time.
    copy: BTreeMap<IndexName, Bytes>,
}

impl MemoryIndexes {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("lock poisoned")
    }

    /// Sometimes loses the cache, damages it, mixes up its files, or puts an old copy in its place.
    pub fn have_accident(&self, rng: &mut Rng) {
        let State { indexes, copy, .. } = &mut *self.state();
        match rng.below(30) {
            0 => indexes.clear(),
            1 => indexes.values_mut().for_each(|index| {
                let mut bytes = index.to_vec();
                bytes[rng.below(index.len() as u64) as usize] ^= 1;
                *index = bytes.into();
            }),
            2 => *indexes = indexes.keys().copied().zip(indexes.values().rev().cloned()).collect(),
            3..6 => copy.clone_from(indexes),
            6..8 => indexes.extend(copy.clone()),
            _ => {}
        }
    }
}

impl IndexStore for MemoryIndexes {
    fn open(&self, name: &IndexName) -> Option<(Arc<dyn ReadAt>, u64)> {
        let index = self.state().indexes.get(name)?.clone();
        Some((Arc::new(ExistingFile(index.clone())), index.len() as u64))
    }

    fn free_bytes(&self) -> io::Result<u64> {
        Ok(u32::MAX.into())
    }

    fn append(&self, name: &IndexName, bytes: &[u8]) -> io::Result<()> {
        self.state().drafts.entry(*name).or_default().extend_from_slice(bytes);
        Ok(())
    }

    fn discard(&self, name: &IndexName) {
        self.state().drafts.remove(name);
    }

    fn publish(&self, names: &[IndexName]) -> io::Result<()> {
        let State { indexes, drafts, .. } = &mut *self.state();
        indexes.extend(names.iter().filter_map(|name| Some((*name, drafts.remove(name)?.into()))));
        Ok(())
    }
}
