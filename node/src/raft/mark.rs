//! The high-water mark: the last log entry that this replica acknowledged and the last vote it
//! cast, stored outside the key-value engine.
//!
//! An engine may silently lose the end of its journal (docs/design/consensus.md). A voter that forgets
//! an acknowledged entry or a vote breaks Raft's safety. So both are also written to a small file,
//! which is synced before the acknowledgement is sent and compared with the log at startup.
//!
//! The file has two slots that are written in turn, so a torn write leaves the previous slot
//! intact.

use super::types::{LogId, Vote};
use crate::kv::record::{open_record, seal_record};
use crate::raft::types::LeaderId;
use farshore_core::host::{Disk, dir_of};
use std::io;
use std::sync::Arc;

/// Path of the mark, relative to the data directory.
pub(crate) const MARK_FILE: &str = "raft/mark";
/// Length of a slot.
const SLOT_BYTES: usize = 64;
/// Distance between the slots, so that they never share a device sector.
const SLOT_STEP: u64 = 4096;
/// Table number used in a slot's checksum. No table of the store has this number.
const SLOT_TABLE: u8 = 255;
const SLOT_VERSION: u8 = 1;

/// Bits of a slot's flags byte.
const HAS_LOG: u8 = 1;
const HAS_VOTE: u8 = 2;
const VOTE_COMMITTED: u8 = 4;

/// What this replica has acknowledged to others and must never forget.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Promise {
    /// Last log entry acknowledged as durable.
    pub log: Option<LogId>,
    /// Last vote cast.
    pub vote: Option<Vote>,
}

/// Why the mark cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum MarkError {
    /// The disk failed.
    #[error("read {MARK_FILE}: {0}")]
    Io(#[from] io::Error),
    /// The file exists, but neither slot is valid.
    #[error("both slots of {MARK_FILE} are damaged")]
    Damaged,
    /// A later release wrote the file. It is not corrupt.
    #[error("{MARK_FILE} has version {0}, which this program does not know; update it")]
    Newer(u8),
}

/// The high-water mark file.
pub struct Mark {
    disk: Arc<dyn Disk>,
    sequence: u64,
    promise: Promise,
}

impl Mark {
    /// Reads the mark; `None` if there is no file.
    pub(crate) async fn open(disk: Arc<dyn Disk>) -> Result<Option<Self>, MarkError> {
        if disk.len(MARK_FILE).await?.is_none() {
            return Ok(None);
        }
        let mut newest = None;
        for slot in [0, 1] {
            let bytes = disk.read(MARK_FILE, slot * SLOT_STEP, SLOT_BYTES).await?;
            // Do not fall back to the other slot: it may be readable but out of date.
            if let Some(version) = newer_version(slot, &bytes) {
                return Err(MarkError::Newer(version));
            }
            newest = newest.max_by_sequence(decode(slot, &bytes));
        }
        match newest {
            Some((sequence, promise)) => Ok(Some(Mark { disk, sequence, promise })),
            // Power failed while the file was being created, before anything was acknowledged.
            None if disk.len(MARK_FILE).await?.is_none_or(|len| len < SLOT_STEP + SLOT_BYTES as u64) => {
                Ok(None)
            }
            None => Err(MarkError::Damaged),
        }
    }

    /// Creates the file for a replica that has acknowledged nothing yet.
    pub(crate) async fn create(disk: Arc<dyn Disk>) -> io::Result<Self> {
        let mut mark = Mark { disk, sequence: 0, promise: Promise::default() };
        // Write both slots, so that the file has its full length and later corruption is
        // recognised.
        mark.write(Promise::default()).await?;
        mark.write(Promise::default()).await?;
        mark.disk.sync_dir(dir_of(MARK_FILE)).await?;
        Ok(mark)
    }

    /// The last acknowledged entry and vote.
    pub(crate) fn promise(&self) -> Promise {
        self.promise
    }

    /// Durably records the last acknowledged entry. Call it after an entry is durable and before it
    /// is acknowledged. For a truncation, call it with the lower entry first.
    pub(crate) async fn set_log(&mut self, log: Option<LogId>) -> io::Result<()> {
        self.write(Promise { log, ..self.promise }).await
    }

    /// Durably records the last vote.
    pub(crate) async fn set_vote(&mut self, vote: Vote) -> io::Result<()> {
        self.write(Promise { vote: Some(vote), ..self.promise }).await
    }

    async fn write(&mut self, promise: Promise) -> io::Result<()> {
        let sequence = self.sequence + 1;
        let slot = sequence % 2;
        self.disk.write_slot(MARK_FILE, slot * SLOT_STEP, &encode(slot, sequence, promise)).await?;
        self.sequence = sequence;
        self.promise = promise;
        Ok(())
    }
}

/// Picks the slot with the higher sequence number.
trait Newest {
    fn max_by_sequence(self, other: Self) -> Self;
}
impl Newest for Option<(u64, Promise)> {
    fn max_by_sequence(self, other: Self) -> Self {
        match (&self, &other) {
            (Some((a, _)), Some((b, _))) if a > b => self,
            (_, None) => self,
            _ => other,
        }
    }
}

/// The bytes of one slot.
pub fn encode(slot: u64, sequence: u64, promise: Promise) -> Vec<u8> {
    let log = promise.log.unwrap_or(LogId::new(LeaderId { term: 0, node_id: 0 }, 0));
    let vote = promise.vote.unwrap_or(Vote::new(0, 0));
    let mut flags = 0;
    flags |= if promise.log.is_some() { HAS_LOG } else { 0 };
    flags |= if promise.vote.is_some() { HAS_VOTE } else { 0 };
    flags |= if vote.committed { VOTE_COMMITTED } else { 0 };
    let mut body = sequence.to_le_bytes().to_vec();
    body.push(flags);
    for number in
        [log.leader_id.term, log.leader_id.node_id, log.index, vote.leader_id.term, vote.leader_id.node_id]
    {
        body.extend_from_slice(&number.to_le_bytes());
    }
    let mut sealed = seal_record(SLOT_TABLE, &[slot as u8], SLOT_VERSION, &body);
    assert!(sealed.len() <= SLOT_BYTES);
    sealed.resize(SLOT_BYTES, 0);
    sealed
}

/// Bytes of a sealed slot before its padding: version, sequence, flags, five numbers, checksum.
const SEALED_BYTES: usize = 1 + 8 + 1 + 5 * 8 + 8;

/// The sequence number and the promise of a slot, unless it is damaged.
pub fn decode(slot: u64, bytes: &[u8]) -> Option<(u64, Promise)> {
    let sealed = bytes.get(..SEALED_BYTES)?;
    let (version, body) = open_record(SLOT_TABLE, &[slot as u8], sealed).ok()?;
    if version != SLOT_VERSION {
        return None;
    }
    let (sequence, rest) = body.split_first_chunk::<8>()?;
    let (flags, rest) = rest.split_first()?;
    let mut numbers = [0u64; 5];
    for (number, bytes) in numbers.iter_mut().zip(rest.as_chunks().0) {
        *number = u64::from_le_bytes(*bytes);
    }
    let [term, node, index, vote_term, vote_node] = numbers;
    let log = LogId::new(LeaderId { term, node_id: node }, index);
    let committed = flags & VOTE_COMMITTED != 0;
    let vote =
        if committed { Vote::new_committed(vote_term, vote_node) } else { Vote::new(vote_term, vote_node) };
    let promise =
        Promise { log: (flags & HAS_LOG != 0).then_some(log), vote: (flags & HAS_VOTE != 0).then_some(vote) };
    Some((u64::from_le_bytes(*sequence), promise))
}

/// The version of a valid slot written by a later release. Every version keeps this length and ends
/// with the checksum.
fn newer_version(slot: u64, bytes: &[u8]) -> Option<u8> {
    let (version, _) = open_record(SLOT_TABLE, &[slot as u8], bytes.get(..SEALED_BYTES)?).ok()?;
    Some(version).filter(|version| *version > SLOT_VERSION)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testkit::Fixtures;
    use proptest::prelude::*;

    fn promise(term: u64, node: u64, index: u64, flags: u8) -> Promise {
        let vote = if flags & 4 == 0 { Vote::new(term, node) } else { Vote::new_committed(term, node) };
        Promise {
            log: (flags & 1 != 0).then(|| LogId::new(LeaderId { term, node_id: node }, index)),
            vote: (flags & 2 != 0).then_some(vote),
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(128))]
        #[test]
        fn slots_come_back_and_any_flipped_bit_is_noticed(
            sequence: u64, term: u64, node: u64, index: u64, flags in 0u8..8, bit in 0..SEALED_BYTES * 8
        ) {
            let was = promise(term, node, index, flags);
            let mut bytes = encode(1, sequence, was);
            prop_assert_eq!(bytes.len(), SLOT_BYTES);
            prop_assert_eq!(decode(1, &bytes), Some((sequence, was)));
            prop_assert_eq!(decode(0, &bytes), None, "a slot is valid only in its own place");
            bytes[bit / 8] ^= 1 << (bit % 8);
            prop_assert_eq!(decode(1, &bytes), None);
        }
    }

    #[test]
    fn slots_of_version_1_are_read_and_written_unchanged() {
        let mut fixtures = Fixtures::of("mark-v1");
        for (name, slot, flags) in [("all", 1, 7), ("log alone", 0, 1), ("nothing", 1, 0)] {
            let promise = promise(3, 4, 9, flags);
            let kept = fixtures.kept(name, &encode(slot, 5, promise));
            assert_eq!(decode(slot, &kept), Some((5, promise)), "{name}");
        }
        fixtures.end();
    }
}
