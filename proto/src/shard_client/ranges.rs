//! Verifies received blocks and assembles the requested ranges from them. No I/O.

use bytes::{Bytes, BytesMut};
use farshore_core::limits::SHARD_BLOCK_BYTES;
use farshore_core::mutant::{Mutant, mutant};
use farshore_core::shard::{ShardRange, ShardSums};
use std::collections::{BTreeMap, BTreeSet};

const BLOCK: u64 = SHARD_BLOCK_BYTES as u64;

/// Collects the blocks of one response. Its memory use is bounded by the request.
pub struct Ranges {
    sums: ShardSums,
    asked: Vec<ShardRange>,
    /// The blocks that some range overlaps.
    wanted: BTreeSet<u64>,
    /// Verified runs of blocks, by the number of their first block.
    runs: BTreeMap<u64, Bytes>,
    /// The run that is being received, with space for all wanted blocks that follow it.
    growing: Option<(u64, BytesMut)>,
    /// How many more blocks may arrive. A block may be sent once for each range that overlaps it.
    left: u64,
}

impl Ranges {
    /// Returns `None` if a range is empty or exceeds the shard.
    pub fn new(sums: ShardSums, asked: &[ShardRange]) -> Option<Self> {
        let mut wanted = BTreeSet::new();
        let mut left = 0;
        for range in asked {
            let blocks = sums.blocks_for(*range)?;
            left += blocks.len() as u64;
            wanted.extend(blocks.map(|block| block as u64));
        }
        Some(Ranges { sums, asked: asked.to_vec(), wanted, runs: BTreeMap::new(), growing: None, left })
    }

    /// The bytes of each run of wanted blocks, in ascending order.
    pub(super) fn runs(&self) -> Vec<std::ops::Range<u64>> {
        let blocks: Vec<u64> = self.wanted.iter().copied().collect();
        let bytes =
            |run: &[u64]| run[0] * BLOCK..self.sums.payload_len.min((run[0] + run.len() as u64) * BLOCK);
        blocks.chunk_by(|block, next| block + 1 == *next).map(bytes).collect()
    }

    /// Adds consecutive whole blocks. Each must have been requested and must match its checksum.
    pub fn take(&mut self, first: u64, bytes: Bytes) -> Result<(), String> {
        if bytes.is_empty() {
            return Err("a frame without blocks".into());
        }
        let count = (bytes.len() as u64).div_ceil(BLOCK);
        self.left = self.left.checked_sub(count).ok_or("more blocks than were asked for")?;
        for (i, block) in bytes.chunks(SHARD_BLOCK_BYTES).enumerate() {
            let number = first.saturating_add(i as u64);
            if !self.wanted.contains(&number) {
                return Err(format!("block {number} was not asked for"));
            }
            if !self.sums.verify_block(number as usize, block) && !mutant(Mutant::UnverifiedRead) {
                return Err(format!("block {number} does not match its checksum"));
            }
        }
        self.append(first, bytes);
        Ok(())
    }

    /// Copies a frame into its run at once, while it is in the processor's cache.
    fn append(&mut self, first: u64, bytes: Bytes) {
        if let Some((start, run)) = &mut self.growing
            && *start * BLOCK + run.len() as u64 == first * BLOCK
        {
            return run.extend_from_slice(&bytes);
        }
        self.close_run();
        let following =
            self.wanted.range(first..).zip(first..).take_while(|(wanted, next)| **wanted == *next);
        let len = following.count() * SHARD_BLOCK_BYTES;
        if bytes.len() + SHARD_BLOCK_BYTES > len {
            return self.keep(first, bytes);
        }
        self.growing.insert((first, BytesMut::with_capacity(len))).1.extend_from_slice(&bytes);
    }

    fn close_run(&mut self) {
        if let Some((first, run)) = self.growing.take() {
            self.keep(first, run.freeze());
        }
    }

    /// Of two runs with the same start, the longer covers both.
    fn keep(&mut self, first: u64, bytes: Bytes) {
        if self.runs.get(&first).is_none_or(|run| run.len() < bytes.len()) {
            self.runs.insert(first, bytes);
        }
    }

    /// The ranges in request order, or `None` if a block is missing.
    pub fn finish(mut self) -> Option<Vec<Bytes>> {
        self.close_run();
        self.asked.iter().map(|range| self.cut(*range)).collect()
    }

    /// Slices a range from one run, or copies it together from several.
    fn cut(&self, range: ShardRange) -> Option<Bytes> {
        let whole = self.run_from(range.offset)?;
        if whole.len() as u64 >= range.len {
            return Some(whole.slice(..range.len as usize));
        }
        let mut out = BytesMut::with_capacity(range.len as usize);
        while (out.len() as u64) < range.len {
            let run = self.run_from(range.offset + out.len() as u64)?;
            let take = run.len().min(range.len as usize - out.len());
            out.extend_from_slice(&run[..take]);
        }
        Some(out.freeze())
    }

    /// The received bytes from `offset` to the end of a run; at least one byte.
    fn run_from(&self, offset: u64) -> Option<Bytes> {
        let block = offset / BLOCK;
        // The nearest earlier run may end before `offset`, so search backwards for one that covers
        // it.
        self.runs.range(..=block).rev().find_map(|(first, run)| {
            let skip = usize::try_from(offset - first * BLOCK).ok()?;
            (skip < run.len()).then(|| run.slice(skip..))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_core::shard::SumBuilder;
    use proptest::prelude::*;

    fn payload(len: usize) -> Bytes {
        (0..len).map(|i| (i * 31 + i / 251) as u8).collect::<Vec<_>>().into()
    }

    fn sums(payload: &[u8]) -> ShardSums {
        let mut builder = SumBuilder::new();
        builder.update(payload);
        builder.finish()
    }

    fn span(payload: &Bytes, first: u64, blocks: u64) -> Bytes {
        let at = |block: u64| payload.len().min((block * BLOCK) as usize);
        payload.slice(at(first)..at(first + blocks))
    }

    /// Sends every run of wanted blocks in frames of `frame` blocks.
    fn answer(wanted: &mut Ranges, payload: &Bytes, frame: u64) -> Result<(), String> {
        let blocks: Vec<u64> = wanted.wanted.iter().copied().collect();
        let mut next = 0;
        while next < blocks.len() {
            let run = blocks[next..].iter().zip(blocks[next]..).take_while(|(b, n)| **b == *n);
            let count = (run.count() as u64).min(frame);
            wanted.take(blocks[next], span(payload, blocks[next], count))?;
            next += count as usize;
        }
        Ok(())
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(48))]
        #[test]
        fn ranges_come_back_exactly(
            len in 1usize..400_000,
            cuts in proptest::collection::vec((0.0f64..1.0, 0.0f64..1.0), 1..8),
            frame in 1u64..5,
        ) {
            let payload = payload(len);
            let asked: Vec<ShardRange> = cuts.iter().map(|(from, share)| {
                let offset = (*from * len as f64) as u64;
                let most = len as u64 - offset;
                ShardRange { offset, len: ((*share * most as f64) as u64).max(1) }
            }).collect();
            let mut wanted = Ranges::new(sums(&payload), &asked).unwrap();
            answer(&mut wanted, &payload, frame).unwrap();
            for (range, got) in asked.iter().zip(wanted.finish().unwrap()) {
                let from = range.offset as usize;
                let to = (range.offset + range.len) as usize;
                prop_assert_eq!(got, payload.slice(from..to));
            }
        }
    }

    #[test]
    fn a_block_may_come_once_for_each_range_and_no_more() {
        let payload = payload(3 * SHARD_BLOCK_BYTES);
        let asked = [ShardRange { offset: 5, len: 10 }, ShardRange { offset: 100, len: BLOCK }];
        let mut wanted = Ranges::new(sums(&payload), &asked).unwrap();
        wanted.take(0, span(&payload, 0, 1)).unwrap();
        wanted.take(0, span(&payload, 0, 2)).unwrap();
        assert!(wanted.take(0, span(&payload, 0, 1)).is_err());
        assert_eq!(wanted.finish().unwrap()[1], payload.slice(100..100 + SHARD_BLOCK_BYTES));
    }

    #[test]
    fn invalid_blocks_are_rejected() {
        let payload = payload(2 * SHARD_BLOCK_BYTES + 10);
        let fresh = || Ranges::new(sums(&payload), &[ShardRange { offset: 0, len: BLOCK + 1 }]).unwrap();
        let mut bad = span(&payload, 0, 1).to_vec();
        bad[77] ^= 1;
        assert!(fresh().take(0, bad.into()).is_err(), "flipped bit");
        assert!(fresh().take(1, span(&payload, 0, 1)).is_err(), "another block");
        assert!(fresh().take(0, span(&payload, 0, 1).slice(..100)).is_err(), "half a block");
        assert!(fresh().take(2, span(&payload, 2, 1)).is_err(), "not asked for");
        assert!(fresh().take(u64::MAX, span(&payload, 0, 1)).is_err(), "absurd");
        assert!(fresh().take(0, Bytes::new()).is_err(), "empty");
        assert!(fresh().finish().is_none(), "nothing came");
        assert!(Ranges::new(sums(&payload), &[ShardRange { offset: 0, len: u64::MAX }]).is_none());
    }
}
