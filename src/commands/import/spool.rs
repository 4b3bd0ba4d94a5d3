//! Keeps blobs on disk, still encrypted, until they are read. When it is full, it evicts the blob
//! whose next planned read is furthest away (Bélády's algorithm).

use super::format::Hash;
use super::page_file::{Allocation, PageFile};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::io;

/// When a blob is read: the number of the snapshot, then of the read within it.
type Position = (usize, usize);

/// The lowest priority is evicted first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Priority {
    Unplanned { last_use: u64 },
    Planned(Reverse<Position>),
}

struct Spooled {
    place: Allocation,
    length: usize,
    priority: Priority,
}

pub struct Spool {
    file: PageFile,
    blobs: BTreeMap<Hash, Spooled>,
    by_priority: BTreeSet<(Priority, Hash)>,
    /// The reads that are still to come.
    planned: BTreeSet<(Hash, Position)>,
    /// The snapshot that is being imported.
    snapshot: usize,
    /// A blob up to this size is kept without a planned read, while there is space.
    unplanned_bytes_max: usize,
    uses: u64,
}

impl Spool {
    pub fn new(bytes_max: u64, unplanned_bytes_max: usize) -> io::Result<Self> {
        Ok(Spool {
            file: PageFile::new(bytes_max)?,
            blobs: BTreeMap::new(),
            by_priority: BTreeSet::new(),
            planned: BTreeSet::new(),
            snapshot: 0,
            unplanned_bytes_max,
            uses: 0,
        })
    }

    /// Replaces the plan: the blobs that each snapshot reads, in order.
    pub fn set_plan(&mut self, plan: Vec<(usize, Vec<Hash>)>) {
        self.planned.clear();
        for (snapshot, reads) in plan {
            self.planned.extend(reads.into_iter().enumerate().map(|(read, id)| (id, (snapshot, read))));
        }
        let spooled: Vec<Hash> = self.by_priority.iter().map(|(_, id)| *id).collect();
        spooled.into_iter().for_each(|id| self.update(id));
    }

    /// Moves on to a snapshot. Planned reads that earlier ones did not make no longer count.
    pub fn advance(&mut self, snapshot: usize) {
        self.snapshot = snapshot;
        while let Some(&(Priority::Planned(Reverse((due, _))), id)) = self.by_priority.last()
            && due < snapshot
        {
            self.update(id);
        }
    }

    pub fn contains(&self, id: Hash) -> bool {
        self.blobs.contains_key(&id)
    }

    pub fn get(&self, id: Hash) -> io::Result<Option<Vec<u8>>> {
        self.blobs.get(&id).map(|blob| self.file.read(&blob.place)).transpose()
    }

    /// Records that the current snapshot has read a blob.
    pub fn mark_read(&mut self, id: Hash) {
        if let Some(position) = self.next_read(id).filter(|(due, _)| *due == self.snapshot) {
            self.planned.remove(&(id, position));
        }
        self.update(id);
    }

    /// Stores a blob if it is worth its space.
    pub fn offer(&mut self, id: Hash, sealed: &[u8]) -> io::Result<()> {
        let length = sealed.len();
        if !self.contains(id)
            && let Some(priority) = self.priority(id, length)
            && self.evict_for(priority, length)
        {
            let place = self.file.write(sealed)?;
            self.insert(id, Spooled { place, length, priority });
        }
        Ok(())
    }

    /// Evicts blobs of a lower priority until this length fits. Returns whether it does.
    fn evict_for(&mut self, priority: Priority, length: usize) -> bool {
        while !self.file.fits(length)
            && let Some(&(_, id)) = self.by_priority.first().filter(|(lowest, _)| *lowest < priority)
            && let Some(evicted) = self.remove(id)
        {
            self.file.free(evicted.place);
        }
        self.file.fits(length)
    }

    fn next_read(&self, id: Hash) -> Option<Position> {
        let (next, position) = self.planned.range((id, (self.snapshot, 0))..).next()?;
        (*next == id).then_some(*position)
    }

    /// `None` if the blob is not to be kept.
    fn priority(&mut self, id: Hash, length: usize) -> Option<Priority> {
        self.uses += 1;
        match self.next_read(id) {
            Some(position) => Some(Priority::Planned(Reverse(position))),
            None => {
                (length <= self.unplanned_bytes_max).then_some(Priority::Unplanned { last_use: self.uses })
            }
        }
    }

    /// Gives a spooled blob its current priority, or drops it.
    fn update(&mut self, id: Hash) {
        let Some(blob) = self.remove(id) else { return };
        match self.priority(id, blob.length) {
            Some(priority) => self.insert(id, Spooled { priority, ..blob }),
            None => self.file.free(blob.place),
        }
    }

    fn insert(&mut self, id: Hash, blob: Spooled) {
        self.by_priority.insert((blob.priority, id));
        self.blobs.insert(id, blob);
    }

    fn remove(&mut self, id: Hash) -> Option<Spooled> {
        let blob = self.blobs.remove(&id)?;
        self.by_priority.remove(&(blob.priority, id));
        Some(blob)
    }
}
