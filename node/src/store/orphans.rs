//! What this node remembers of shards that the catalogue does not record here. The notes are
//! stored beside the index. Losing them only makes the shards stay longer.

use super::{ShardStore, StoreError};
use crate::kv::record::{Records, delete, put};
use farshore_core::host::kv::Table;
use farshore_core::id::ShardId;
use farshore_core::limits::PAGE_ROWS_MAX;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

/// The index's table of markers.
const TABLE: Table = 0;
const NOTE_PREFIX: &[u8] = b"orphan/";
/// Sorts after every note.
const NOTES_END: &[u8] = b"orphan0";
const CLAIMED_ERA: &[u8] = b"claimed-era";
const VERSION: u8 = 1;

/// Where an orphan comes from.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Origin {
    /// The catalogue knows nothing of it.
    Unknown,
    /// It is part of an unknown export, from which no catalogue could be loaded.
    UnusableExport,
    /// It was left by a session, export or repair of this catalogue.
    Ours,
}

/// The note on one orphan.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct OrphanNote {
    /// When it was first seen, in Unix milliseconds.
    pub since_ms: u64,
    pub origin: Origin,
}

/// The shards in a store that the catalogue cannot explain.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Unexplained {
    /// Their number.
    pub shards: u64,
    /// The size of their files.
    pub bytes: u64,
}

/// The notes of one store.
pub(crate) struct OrphanNotes {
    records: Records,
    unexplained: Mutex<Unexplained>,
}

impl OrphanNotes {
    pub(super) fn new(records: Records) -> Self {
        OrphanNotes { records, unexplained: Mutex::default() }
    }

    /// A note that a later release wrote counts as absent.
    pub(crate) fn get(&self, shard: ShardId) -> Result<Option<OrphanNote>, StoreError> {
        let found = self.records.get(TABLE, &key(shard))?.filter(|(version, _)| *version == VERSION);
        Ok(found.and_then(|(_, payload)| postcard::from_bytes(&payload).ok()))
    }

    pub(crate) fn set(&self, shard: ShardId, note: OrphanNote) -> Result<(), StoreError> {
        Ok(self.records.write(vec![put(TABLE, key(shard), VERSION, &encode(&note))])?)
    }

    /// Replaces the notes of the shards after `after` and up to `last`. `None` is no bound. Returns
    /// whether anything changed.
    pub(crate) fn replace(
        &self,
        (after, last): (Option<ShardId>, Option<ShardId>),
        notes: &[(ShardId, OrphanNote)],
    ) -> Result<bool, StoreError> {
        let beyond = |shard| [key(shard), vec![0]].concat();
        let from = after.map_or(NOTE_PREFIX.into(), beyond);
        let to = last.map_or(NOTES_END.into(), beyond);
        let mut new: BTreeMap<_, _> = notes.iter().map(|(shard, note)| (key(*shard), encode(note))).collect();
        let mut batch = Vec::new();
        for row in self.records.scan(TABLE, &from, &to, PAGE_ROWS_MAX)? {
            match new.get(&row.key) {
                None => batch.push(delete(TABLE, row.key)),
                Some(payload) if *payload == row.payload => drop(new.remove(&row.key)),
                Some(_) => {}
            }
        }
        batch.extend(new.into_iter().map(|(key, payload)| put(TABLE, key, VERSION, &payload)));
        if batch.is_empty() {
            return Ok(false);
        }
        self.records.write(batch)?;
        Ok(true)
    }

    pub(crate) async fn flush(&self) -> Result<(), StoreError> {
        Ok(self.records.flush().await?)
    }

    /// Whether this node has seen the catalogue claim the era.
    pub(crate) fn is_era_claimed(&self, era: u32) -> Result<bool, StoreError> {
        Ok(self.records.get(TABLE, CLAIMED_ERA)?.is_some_and(|(_, noted)| noted == era.to_be_bytes()))
    }

    pub(crate) fn set_era_claimed(&self, era: u32) -> Result<(), StoreError> {
        Ok(self.records.write(vec![put(TABLE, CLAIMED_ERA, VERSION, &era.to_be_bytes())])?)
    }

    pub(crate) fn set_unexplained(&self, counted: Unexplained) {
        *self.unexplained.lock().unwrap_or_else(PoisonError::into_inner) = counted;
    }
}

impl ShardStore {
    /// The shards that the catalogue cannot explain, as of the last scan for orphans.
    pub fn unexplained(&self) -> Unexplained {
        *self.orphans.unexplained.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn key(shard: ShardId) -> Vec<u8> {
    [NOTE_PREFIX, shard.stripe.as_bytes(), &[shard.index]].concat()
}

fn encode(note: &OrphanNote) -> Vec<u8> {
    postcard::to_vec(note).expect("a note always serializes")
}
