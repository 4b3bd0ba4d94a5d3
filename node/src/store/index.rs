//! The shard index: one entry per shard on this node. Every field but the session id can be
//! recovered from the shard file, so losing the index loses no shard.

use crate::kv::record::{Records, delete, put};
use farshore_core::host::kv::{KvError, KvOp, Table};
use farshore_core::id::{PackId, RepoId, SessionId, ShardHash, ShardId, StripeId};
use farshore_core::shard::ShardHeader;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The table of entries. Key: stripe ‖ index.
const SHARDS: Table = 1;
/// The table of the `formed` marker. Without it, the index is new or has silently lost its
/// contents.
const MARKS: Table = 0;
const FORMED: &[u8] = b"formed";
/// The key of the scrub's cursor in [`MARKS`]. Its value is the key of an entry.
const SCRUB_CURSOR: &[u8] = b"scrub";
/// Format version of [`Entry`] and of the marker.
const VERSION: u8 = 1;

/// What the index notes of the store. Earlier releases ignore these keys.
#[derive(Clone, Copy)]
pub(super) enum Note {
    /// The checksum of the ownership marker at the last clean stop.
    ClosedAt,
    /// When the last complete listing began, in Unix milliseconds.
    ListedMs,
    /// The length of an upload that it has refused for lack of space, or 0. Only level 12 wrote this.
    RefusedBytes,
}

impl Note {
    fn key(self) -> &'static [u8] {
        match self {
            Note::ClosedAt => b"closed",
            Note::ListedMs => b"listed",
            Note::RefusedBytes => b"refused",
        }
    }
}

/// One shard in the index.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Entry {
    /// Root hash over the payload.
    pub hash: ShardHash,
    /// Payload length in bytes.
    pub payload_len: u64,
    /// File length in bytes. It is inconsistent with `payload_len` only if the file is bad.
    pub file_len: u64,
    /// The repository that owns the shard.
    pub repo: RepoId,
    /// The pack that the shard is part of.
    pub pack: PackId,
    /// The session that last uploaded it. `None` for repaired shards and for files that were found
    /// without an entry.
    pub session: Option<SessionId>,
    /// Time of the last full verification in Unix milliseconds, or 0 if there was none since the
    /// file was indexed.
    pub last_verified_ms: u64,
    /// Known to be damaged: only its good blocks are served, and a new copy may replace it.
    pub bad: bool,
}

impl Entry {
    /// The entry for an intact file with this header.
    pub(super) fn of(header: &ShardHeader, session: Option<SessionId>, last_verified_ms: u64) -> Self {
        Entry {
            hash: header.hash,
            payload_len: header.payload_len,
            file_len: farshore_core::shard::file_len(header.payload_len),
            repo: header.repo,
            pack: header.pack,
            session,
            last_verified_ms,
            bad: false,
        }
    }
    /// Whether the file has this hash in its header, and the length that the header announces.
    pub(crate) fn is_complete(&self, hash: ShardHash) -> bool {
        self.hash == hash && self.file_len == farshore_core::shard::file_len(self.payload_len)
    }
    /// When it was last verified. A time in the future comes from a wrong clock and counts as never.
    pub(crate) fn verified_ms(&self, now_ms: u64) -> u64 {
        if self.last_verified_ms > now_ms { 0 } else { self.last_verified_ms }
    }
    /// The entry for a file whose header is unreadable.
    pub(crate) fn unreadable(file_len: u64) -> Self {
        Entry {
            hash: ShardHash([0; 32]),
            payload_len: 0,
            file_len,
            repo: RepoId([0; 16]),
            pack: PackId([0; 32]),
            session: None,
            last_verified_ms: 0,
            bad: true,
        }
    }
}

/// The index of one store. Cheap to clone.
#[derive(Clone)]
pub(super) struct Index {
    pub(super) records: Records,
}

impl Index {
    pub(super) fn new(records: Records) -> Self {
        Index { records }
    }
    pub(super) fn get(&self, id: ShardId) -> Result<Option<Entry>, KvError> {
        let found = self.record_read_error(self.records.get(SHARDS, &key(id)))?;
        found.map(|(version, payload)| decode(version, &payload)).transpose()
    }
    /// Up to `limit` entries after `after`, ordered by stripe and index.
    pub(super) fn list(
        &self,
        after: Option<ShardId>,
        limit: usize,
    ) -> Result<Vec<(ShardId, Entry)>, KvError> {
        // Appending a zero byte gives the smallest key greater than `after`.
        let from = after.map_or(vec![], |id| [&key(id)[..], &[0]].concat());
        self.scan(&from, &[0xff; KEY_BYTES + 1], limit)
    }
    /// Up to `limit` entries after `after` whose stripe begins with `first`.
    pub(super) fn list_under(
        &self,
        first: u8,
        after: Option<ShardId>,
        limit: usize,
    ) -> Result<Vec<(ShardId, Entry)>, KvError> {
        let from = after.map_or(vec![first], |id| [&key(id)[..], &[0]].concat());
        let to = first.checked_add(1).map_or(vec![0xff; KEY_BYTES + 1], |next| vec![next]);
        self.scan(&from, &to, limit)
    }
    /// Whether this index has ever been fully reconciled.
    pub(super) fn is_formed(&self) -> Result<bool, KvError> {
        Ok(self.records.get(MARKS, FORMED)?.is_some())
    }
    pub(super) fn set_formed(&self) -> Result<(), KvError> {
        self.records.write(vec![put(MARKS, FORMED, VERSION, &[])])
    }
    pub(super) fn note(&self, note: Note) -> Result<Option<u64>, KvError> {
        let found = self.record_read_error(self.records.get(MARKS, note.key()))?;
        Ok(found.and_then(|(_, payload)| payload[..].try_into().ok().map(u64::from_be_bytes)))
    }

    pub(super) fn set_note(&self, note: Note, value: u64) -> Result<(), KvError> {
        self.records.write(vec![put(MARKS, note.key(), VERSION, &value.to_be_bytes())])
    }

    /// Reads a note with several fields. One that a later release has written counts as absent.
    pub(super) fn load<T: DeserializeOwned>(&self, key: &[u8]) -> Result<Option<T>, KvError> {
        let found =
            self.record_read_error(self.records.get(MARKS, key))?.filter(|(version, _)| *version == VERSION);
        Ok(found.and_then(|(_, payload)| postcard::from_bytes(&payload).ok()))
    }

    pub(super) fn save(&self, key: &[u8], note: &impl Serialize) -> Result<(), KvError> {
        let payload = postcard::to_vec(note).expect("a note always serializes");
        self.records.write(vec![put(MARKS, key, VERSION, &payload)])
    }

    pub(super) fn scrub_cursor(&self) -> Result<Option<ShardId>, KvError> {
        let found = self.record_read_error(self.records.get(MARKS, SCRUB_CURSOR))?;
        Ok(found.and_then(|(_, payload)| id_of(&payload).ok()))
    }
    pub(super) fn set_scrub_cursor(&self, after: Option<ShardId>) -> Result<(), KvError> {
        self.records.write(vec![match after {
            Some(id) => put(MARKS, SCRUB_CURSOR, VERSION, &key(id)),
            None => delete(MARKS, SCRUB_CURSOR),
        }])
    }
    pub(super) fn write(&self, batch: Vec<KvOp>) -> Result<(), KvError> {
        self.records.write(batch)
    }
    pub(super) async fn flush(&self) -> Result<(), KvError> {
        self.records.flush().await
    }
    /// Resolves with the reason once a write or a read has failed. The index can be rebuilt.
    pub(super) async fn failed(&self) -> String {
        tokio::select! {
            biased;
            why = self.records.failed() => why,
            what = self.records.damaged() => what,
        }
    }

    /// Records a read error as damage. Every update reads first, so an unreadable entry would never
    /// show up as a failed write.
    fn record_read_error<T>(&self, read: Result<T, KvError>) -> Result<T, KvError> {
        if let Err(KvError::Io(why)) = &read {
            self.records.note_damage(why.clone());
        }
        read
    }

    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<(ShardId, Entry)>, KvError> {
        let rows = self.record_read_error(self.records.scan(SHARDS, from, to, limit))?;
        rows.into_iter().map(|row| Ok((id_of(&row.key)?, decode(row.version, &row.payload)?))).collect()
    }
}

/// The operation that writes an entry.
pub(super) fn set(id: ShardId, entry: &Entry) -> KvOp {
    let payload = postcard::to_vec(entry).expect("an entry always serializes");
    put(SHARDS, key(id), VERSION, &payload)
}

/// The operation that deletes an entry.
pub(super) fn forget(id: ShardId) -> KvOp {
    delete(SHARDS, key(id))
}

const KEY_BYTES: usize = StripeId::LEN + 1;

fn key(id: ShardId) -> [u8; KEY_BYTES] {
    let mut key = [id.index; KEY_BYTES];
    key[..StripeId::LEN].copy_from_slice(id.stripe.as_bytes());
    key
}

fn corrupt(what: impl ToString) -> KvError {
    KvError::Corrupt { table: SHARDS, what: what.to_string() }
}

fn id_of(key: &[u8]) -> Result<ShardId, KvError> {
    let (index, stripe) = key.split_last().ok_or_else(|| corrupt("empty key"))?;
    Ok(ShardId { stripe: StripeId::from_slice(stripe).map_err(corrupt)?, index: *index })
}

fn decode(version: u8, payload: &[u8]) -> Result<Entry, KvError> {
    if version != VERSION {
        return Err(corrupt(format!("entry of unknown version {version}")));
    }
    postcard::from_bytes(payload).map_err(corrupt)
}

#[cfg(test)]
mod tests {
    use super::*;
    use async_trait::async_trait;
    use farshore_core::host::kv::{Kv, KvPair, KvRead, Table};
    use std::sync::Arc;

    /// A store that accepts every write and fails every read.
    struct Unreadable;

    fn unreadable<T>() -> Result<T, KvError> {
        Err(KvError::Io("a bad page".into()))
    }

    impl KvRead for Unreadable {
        fn get(&self, _: Table, _: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
            unreadable()
        }
        fn scan(&self, _: Table, _: &[u8], _: &[u8], _: usize) -> Result<Vec<KvPair>, KvError> {
            unreadable()
        }
        fn last(&self, _: Table, _: &[u8], _: &[u8]) -> Result<Option<KvPair>, KvError> {
            unreadable()
        }
    }

    #[async_trait]
    impl Kv for Unreadable {
        fn write(&self, _: Vec<KvOp>) -> Result<(), KvError> {
            Ok(())
        }
        async fn flush(&self) -> Result<(), KvError> {
            Ok(())
        }
        fn freeze(&self) -> Result<Arc<dyn KvRead>, KvError> {
            unreadable()
        }
    }

    /// Otherwise the node looks healthy but refuses the shards on that page, and they are never
    /// rebuilt.
    #[tokio::test]
    async fn an_index_that_cannot_be_read_has_failed() {
        let index = Index::new(Records::new(Arc::new(Unreadable) as Arc<dyn Kv>));
        assert!(index.list(None, 1).is_err());
        assert_eq!(index.failed().await, "a bad page");
    }
}
