//! Content-defined chunking: FastCDC with normalised chunking of level 2 (Xia et al., "The Design
//! of Fast Content-Defined Chunking for Data Deduplication Based Storage Systems", TPDS 2020) over
//! a secret gear table. Cut points depend only on the bytes, not on how they are buffered. The
//! chunker resumes where it stopped and never scans a byte twice.
//!
//! The hash depends only on the last 64 bytes. The blocks of one file can therefore be searched for
//! possible cuts in parallel, and choosing among those takes almost no time.

use crate::crypto::GearTable;
use crate::format::config::ChunkSizes;
use std::ops::Range;
use std::sync::Arc;

/// Bytes per pass of the unrolled loop.
const GROUP_BYTES: usize = 16;
/// The bytes that the hash depends on.
const WINDOW_BYTES: usize = 64;
/// Parts of a block that are searched in one loop. Each step of a hash waits for the previous one,
/// so a single hash leaves half of a processor idle.
const LANES: usize = 2;
/// A block with more possible cuts, as repetitive data can have, is scanned in order.
const CANDIDATES_MAX: usize = 1 << 14;

/// A position at which a chunk may end.
#[derive(Clone, Copy)]
pub(super) struct Candidate {
    /// The bytes from the position to the end of its block. They do not change as the block is used
    /// up from its start.
    before_end: usize,
    hash: u64,
}

/// Finds chunk boundaries in one stream after another.
#[derive(Clone)]
pub struct Chunker {
    table: Arc<GearTable>,
    sizes: ChunkSizes,
    /// Used below the mean size: two bits stricter than the mean requires.
    mask_hard: u64,
    /// Used above the mean size: two bits looser. The two masks pull chunk sizes towards the mean.
    mask_easy: u64,
    scanned: usize,
    hash: u64,
    /// Cut fixed-size chunks of the maximum size.
    even: bool,
}

/// A mask of the top bits. In a left-shifting gear hash they depend on the most bytes: 64 for the
/// highest bit.
fn mask(bits: u32) -> u64 {
    u64::MAX << (64 - bits)
}

impl Chunker {
    /// Creates a content-defined chunker.
    pub fn new(table: Arc<GearTable>, sizes: ChunkSizes) -> Self {
        let bits = sizes.mean.ilog2();
        Chunker {
            table,
            sizes,
            mask_hard: mask(bits + 2),
            mask_easy: mask(bits - 2),
            scanned: 0,
            hash: 0,
            even: false,
        }
    }

    /// Creates a chunker that cuts fixed-size chunks of the maximum size. It suits disk images,
    /// whose blocks change in place.
    pub(crate) fn even(table: Arc<GearTable>, sizes: ChunkSizes) -> Self {
        Chunker { even: true, ..Self::new(table, sizes) }
    }

    /// Returns the length of the current chunk once its end is found. `bytes` must start at the
    /// chunk's first byte and grow from call to call. Bytes past the returned length start the next
    /// chunk.
    pub fn cut(&mut self, bytes: &[u8]) -> Option<usize> {
        let scanned = self.scanned;
        Some(scanned + self.feed(bytes.get(scanned..)?, None)?)
    }

    /// Finds the possible cuts in a block, in order, except in its first [`WINDOW_BYTES`]. Returns
    /// `None` if there are too many.
    pub(super) fn candidates(&self, block: &[u8]) -> Option<Vec<Candidate>> {
        let mut found = Vec::new();
        if self.even || block.len() <= WINDOW_BYTES {
            return Some(found);
        }
        let lane_len = (block.len() - WINDOW_BYTES) / LANES;
        let starts: [usize; LANES] = std::array::from_fn(|lane| WINDOW_BYTES + lane * lane_len);
        self.search(block, starts, lane_len, &mut found)?;
        let rest = WINDOW_BYTES + LANES * lane_len;
        self.search(block, [rest], block.len() - rest, &mut found)?;
        found.sort_unstable_by_key(|candidate| std::cmp::Reverse(candidate.before_end));
        Some(found)
    }

    /// Searches `len` bytes from each of the starts.
    fn search<const N: usize>(
        &self,
        block: &[u8],
        starts: [usize; N],
        len: usize,
        found: &mut Vec<Candidate>,
    ) -> Option<()> {
        let mut hashes = starts.map(|start| self.hash_of(&block[start - WINDOW_BYTES..start]));
        let mut done = 0;
        while done < len {
            let lanes = starts.map(|start| &block[start + done..start + len]);
            done += skip_groups(&self.table, lanes, &mut hashes, self.mask_easy);
            let group = done..len.min(done + GROUP_BYTES);
            for (start, hash) in starts.into_iter().zip(&mut hashes) {
                for at in start + group.start..start + group.end {
                    *hash = roll(&self.table, *hash, block[at]);
                    if *hash & self.mask_easy == 0 {
                        found.push(Candidate { before_end: block.len() - at - 1, hash: *hash });
                    }
                }
            }
            done = group.end;
            (found.len() <= CANDIDATES_MAX).then_some(())?;
        }
        Some(())
    }

    fn hash_of(&self, window: &[u8]) -> u64 {
        window.iter().fold(0, |hash, byte| roll(&self.table, hash, *byte))
    }

    /// Scans the next bytes of the current chunk. If it ends in them, returns how many belong to it.
    /// With `candidates`, the bytes must reach to the end of their block.
    pub(super) fn feed(&mut self, bytes: &[u8], candidates: Option<&[Candidate]>) -> Option<usize> {
        let ChunkSizes { min, mean, max } = self.sizes;
        let [min, mean, max] = [min, mean, max].map(|size| (size as usize).saturating_sub(self.scanned));
        let found = if self.even {
            None
        } else {
            self.find(bytes, min..mean, self.mask_hard, candidates)
                .or_else(|| self.find(bytes, min.max(mean)..max, self.mask_easy, candidates))
        };
        let found = found.or((bytes.len() >= max).then_some(max));
        match found {
            Some(_) => self.restart(),
            None => self.scanned += bytes.len(),
        }
        found
    }

    /// The length of the longest chunk.
    pub(super) fn max_bytes(&self) -> u64 {
        self.sizes.max.into()
    }

    /// Discards the state of the current chunk, as at the end of a stream.
    pub fn restart(&mut self) {
        (self.scanned, self.hash) = (0, 0);
    }

    /// Finds the first cut in a range. Its first bytes are scanned in any case: the hash starts from
    /// zero at a chunk's minimum size, and it carries over from the previous block.
    fn find(
        &mut self,
        bytes: &[u8],
        range: Range<usize>,
        mask: u64,
        candidates: Option<&[Candidate]>,
    ) -> Option<usize> {
        let scanned = range.start + WINDOW_BYTES;
        let to = range.end.min(bytes.len());
        let Some(candidates) = candidates.filter(|_| scanned < to) else {
            return self.scan(bytes, range.start, to, mask);
        };
        self.scan(bytes, range.start, scanned, mask).or_else(|| {
            self.hash = self.hash_of(&bytes[to - WINDOW_BYTES..to]);
            let passed = candidates.partition_point(|at| at.before_end >= bytes.len() - scanned);
            let first = candidates[passed..].iter().find(|at| at.hash & mask == 0)?;
            Some(bytes.len() - first.before_end).filter(|end| *end <= to)
        })
    }

    /// The hot loop: shift, add, test. It is unrolled, because the loop's own test would cost as
    /// much as a byte.
    fn scan(&mut self, bytes: &[u8], from: usize, to: usize, mask: u64) -> Option<usize> {
        let window = bytes.get(from..bytes.len().min(to))?;
        let table = &*self.table;
        let mut hash = self.hash;
        let mut ends_chunk = |byte: &u8| {
            hash = roll(table, hash, *byte);
            hash & mask == 0
        };
        let (groups, rest) = window.as_chunks::<GROUP_BYTES>();
        for (number, group) in groups.iter().enumerate() {
            if let Some(at) = group.iter().position(&mut ends_chunk) {
                return Some(from + number * GROUP_BYTES + at + 1);
            }
        }
        if let Some(at) = rest.iter().position(ends_chunk) {
            return Some(from + window.len() - rest.len() + at + 1);
        }
        self.hash = hash;
        None
    }
}

fn roll(table: &GearTable, hash: u64, byte: u8) -> u64 {
    (hash << 1).wrapping_add(table[usize::from(byte)])
}

/// Advances the hashes of equally long lanes by the whole groups in which none matches. Returns the
/// bytes of each lane that it has passed.
#[inline(never)]
fn skip_groups<const N: usize>(
    table: &GearTable,
    lanes: [&[u8]; N],
    hashes: &mut [u64; N],
    mask: u64,
) -> usize {
    let groups = lanes[0].len() / GROUP_BYTES;
    let lanes = lanes.map(|lane| &lane.as_chunks::<GROUP_BYTES>().0[..groups]);
    let mut passed = *hashes;
    let matching = (0..groups).position(|group| {
        let mut rolled = passed;
        let matches = (0..GROUP_BYTES).any(|at| {
            rolled.iter_mut().zip(lanes).any(|(hash, lane)| {
                *hash = roll(table, *hash, lane[group][at]);
                *hash & mask == 0
            })
        });
        if !matches {
            passed = rolled;
        }
        matches
    });
    *hashes = passed;
    matching.unwrap_or(groups) * GROUP_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crypto::MasterKey;
    use farshore_core::host::real::OsEntropy;
    use farshore_core::host::task::splitmix;
    use farshore_core::id::RepoId;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    const SIZES: ChunkSizes = ChunkSizes { min: 256, mean: 1024, max: 4096 };

    fn chunker() -> Chunker {
        let table = MasterKey::new(&OsEntropy).keys(RepoId([0; 16])).gear_table();
        Chunker::new(table.into(), SIZES)
    }

    fn noise(len: usize, seed: u64) -> Vec<u8> {
        (0..len as u64).map(|n| splitmix(seed, n.wrapping_mul(0x9e37_79b9_7f4a_7c15)) as u8).collect()
    }

    /// Returns the cut points of a stream that arrives in pieces, cycling through the given
    /// lengths.
    fn cuts(mut chunker: Chunker, bytes: &[u8], pieces: &[usize]) -> Vec<usize> {
        let mut cuts = Vec::new();
        let mut start = 0;
        let mut end = 0;
        for piece in pieces.iter().cycle() {
            end = bytes.len().min(end + piece.max(&1));
            while let Some(len) = chunker.cut(&bytes[start..end]) {
                start += len;
                cuts.push(start);
            }
            if end == bytes.len() {
                break;
            }
        }
        if start < bytes.len() {
            cuts.push(bytes.len());
        }
        cuts
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]
        #[test]
        fn cuts_do_not_depend_on_how_bytes_arrive_and_keep_their_bounds(
            seed: u64, len in 0usize..60_000, pieces in proptest::collection::vec(1usize..5_000, 1..10),
        ) {
            let chunker = chunker();
            let bytes = noise(len, seed);
            let whole = cuts(chunker.clone(), &bytes, &[usize::MAX / 2]);
            prop_assert_eq!(&whole, &cuts(chunker, &bytes, &pieces));
            let mut start = 0;
            for (n, end) in whole.iter().enumerate() {
                prop_assert!(end - start <= SIZES.max as usize);
                prop_assert!(n + 1 == whole.len() || end - start > SIZES.min as usize);
                start = *end;
            }
            prop_assert_eq!(start, len);
        }
        /// Stored data is deduplicated only while cut points stay those of the definition.
        #[test]
        fn cuts_are_those_of_the_definition(seed: u64) {
            let chunker = chunker();
            let bytes = noise(30_000, seed);
            let mut expected = Vec::new();
            let mut len = 0;
            let mut hash = 0u64;
            for (at, byte) in bytes.iter().enumerate() {
                len += 1;
                if len > SIZES.min {
                    hash = (hash << 1).wrapping_add(chunker.table[usize::from(*byte)]);
                }
                let zeros = if len <= SIZES.mean { 12 } else { 8 };
                if (len > SIZES.min && hash.leading_zeros() >= zeros) || len == SIZES.max || at + 1 == bytes.len() {
                    expected.push(at + 1);
                    (len, hash) = (0, 0);
                }
            }
            prop_assert_eq!(cuts(chunker, &bytes, &[777]), expected);
        }
        #[test]
        fn an_insertion_moves_cuts_only_near_itself(seed: u64, at in 0usize..100_000) {
            let chunker = chunker();
            let bytes = noise(100_000, seed);
            let mut longer = bytes.clone();
            longer.splice(at..at, *b"inserted");
            let before: BTreeSet<usize> = cuts(chunker.clone(), &bytes, &[usize::MAX / 2]).into_iter().collect();
            let after = cuts(chunker, &longer, &[usize::MAX / 2]);
            let moved = after.iter().filter(|cut| {
                !before.contains(cut) && !before.contains(&cut.saturating_sub(8))
            });
            prop_assert!(moved.count() <= 20, "of about {}", before.len());
        }
    }

    #[test]
    fn the_mean_is_near_what_was_asked_and_bytes_that_never_cut_are_cut_at_the_maximum() {
        let count = cuts(chunker(), &noise(1 << 20, 1), &[1 << 16]).len();
        assert!((600..1_500).contains(&count), "{count} chunks");
        let zeros = cuts(chunker(), &[0; 100_000], &[1_000]);
        let lengths: BTreeSet<usize> = zeros.windows(2).map(|w| w[1] - w[0]).collect();
        assert!(lengths.len() <= 2, "a constant stream is cut evenly: {lengths:?}");
    }
}
