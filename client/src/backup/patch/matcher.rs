//! Finds the blocks of old chunks in a new one, at any offset, by their hashes alone, as rsync does.
//!
//! A block has a weak hash of 2 bytes, which says where to look, and a strong one of 8, which decides. A changed
//! block meets the strong hash of about one other, so it passes for unchanged once in 2^64 times. A reader would
//! notice that by the chunk's id.

use crate::crypto::BlockKeys;

/// The hashes take 1.6 % of a file. Content-defined blocks need their lengths too, and lose more to each change.
pub(super) const BLOCK_BYTES: usize = 640;
/// A block this close to the expected one is tried even if the block after it does not match.
const NEAR_BLOCKS: usize = 16;
/// Each this many searches in vain, one more block is skipped before the next. New data is thus hardly searched.
const MISSES_PER_SKIP: usize = 4;
const SKIPPED_BLOCKS_MAX: usize = 32;

pub(super) type Block = [u8; BLOCK_BYTES];
/// The weak hash, then the strong one. All zeros for a block of zeros.
pub(super) type Hashes = [u8; 10];

fn is_zero(block: &Block) -> bool {
    block[0] == 0 && *block == [0; BLOCK_BYTES]
}

/// Samples the block, so it costs the same few steps at any offset, and need not roll.
fn weak_hash(block: &Block) -> u16 {
    let word = |at: usize| u64::from_le_bytes(*block[at..].first_chunk().expect("it lies within the block"));
    let mix = |hash: u64, at| (hash.rotate_left(29) ^ word(at)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    ([0, 211, 421, BLOCK_BYTES - 8].into_iter().fold(0, mix) >> 48) as u16
}

fn weak_of(hashes: &Hashes) -> u16 {
    u16::from_le_bytes([hashes[0], hashes[1]])
}

pub(super) fn hash_block(keys: &BlockKeys, block: &Block) -> Hashes {
    let mut hashes = Hashes::default();
    if !is_zero(block) {
        hashes[..2].copy_from_slice(&weak_hash(block).to_le_bytes());
        hashes[2..].copy_from_slice(&keys.hash(block));
    }
    hashes
}

/// The hashes of a chunk's whole blocks.
pub(super) fn hash_blocks(keys: &BlockKeys, plain: &[u8]) -> Vec<Hashes> {
    plain.as_chunks().0.iter().map(|block| hash_block(keys, block)).collect()
}

/// The bytes outside blocks of zeros, which stand for what a chunk costs to store and to read.
pub(super) fn weight(hashes: &[Hashes]) -> u32 {
    (hashes.iter().filter(|hashes| **hashes != Hashes::default()).count() * BLOCK_BYTES) as u32
}

/// What some bytes of the new chunk are.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Origin {
    New,
    Zeros,
    /// The position of the old chunk among the candidates, and an offset in it.
    Old(usize, u32),
}

/// The origin and the length of each run of `plain`, in order. The likeliest old chunk should come first.
pub(super) fn find_runs(
    keys: &BlockKeys,
    plain: &[u8],
    own: &[Hashes],
    old: &[&[Hashes]],
) -> Vec<(Origin, u32)> {
    let mut matcher = Matcher::new(keys, plain, own, old);
    let mut next = 0;
    while let Some(block) = matcher.block_at(matcher.done) {
        if is_zero(block) {
            matcher.push(Origin::Zeros, BLOCK_BYTES);
        } else if matcher.matches(matcher.done, next) {
            matcher.push(matcher.origin(next), BLOCK_BYTES);
        } else {
            let Some((at, found)) = matcher.search(next) else { break };
            matcher.push(Origin::New, at - matcher.done);
            next = found;
            continue;
        }
        next += 1;
    }
    matcher.push(Origin::New, plain.len() - matcher.done);
    matcher.runs
}

struct Matcher<'a> {
    keys: &'a BlockKeys,
    plain: &'a [u8],
    own: &'a [Hashes],
    /// The blocks of all old chunks, and the number of each chunk's first.
    blocks: Vec<Hashes>,
    starts: Vec<usize>,
    /// The weak hash and the number of each block, sorted.
    by_weak: Vec<(u16, u32)>,
    has_weak: Vec<bool>,
    /// Bounds the time for repetitive data, in which weak hashes match everywhere.
    misses_left: usize,
    runs: Vec<(Origin, u32)>,
    /// The bytes that the runs cover.
    done: usize,
}

impl<'a> Matcher<'a> {
    fn new(keys: &'a BlockKeys, plain: &'a [u8], own: &'a [Hashes], old: &[&[Hashes]]) -> Self {
        let blocks = old.concat();
        let starts = old.iter().scan(0, |end, one| Some(std::mem::replace(end, *end + one.len()))).collect();
        let data = blocks.iter().zip(0..).filter(|(hashes, _)| **hashes != Hashes::default());
        let mut by_weak = Vec::from_iter(data.map(|(hashes, number)| (weak_of(hashes), number)));
        by_weak.sort_unstable_by_key(|(weak, number)| u64::from(*weak) << 32 | u64::from(*number));
        let mut has_weak = vec![false; 1 << 16];
        by_weak.iter().for_each(|(weak, _)| has_weak[usize::from(*weak)] = true);
        let misses_left = own.len();
        Matcher {
            keys,
            plain,
            own,
            blocks,
            starts,
            by_weak,
            has_weak,
            misses_left,
            runs: Vec::new(),
            done: 0,
        }
    }

    fn block_at(&self, at: usize) -> Option<&'a Block> {
        self.plain.get(at..)?.first_chunk()
    }

    fn origin(&self, number: usize) -> Origin {
        let chunk = self.starts.partition_point(|start| *start <= number) - 1;
        Origin::Old(chunk, ((number - self.starts[chunk]) * BLOCK_BYTES) as u32)
    }

    fn may_match(&self, at: usize, number: usize) -> bool {
        let pair = self.block_at(at).zip(self.blocks.get(number));
        pair.is_some_and(|(block, old)| weak_hash(block) == weak_of(old))
    }

    fn matches(&self, at: usize, number: usize) -> bool {
        let Some(block) = self.block_at(at) else { return false };
        let hashes = || {
            if at.is_multiple_of(BLOCK_BYTES) {
                self.own[at / BLOCK_BYTES]
            } else {
                hash_block(self.keys, block)
            }
        };
        self.may_match(at, number) && hashes() == self.blocks[number]
    }

    /// The next offset with an old block or with zeros, and the number of the block that is expected there.
    fn search(&mut self, expected: usize) -> Option<(usize, usize)> {
        let mut from = self.done;
        for misses in 0.. {
            let passed = (from - self.done) / BLOCK_BYTES;
            if is_zero(self.block_at(from)?) {
                return Some((from, expected + passed));
            }
            // Most changes shift nothing. In repetitive data a search would find another place, in another source.
            for ahead in [0, 1] {
                if self.matches(from + ahead * BLOCK_BYTES, expected + passed + ahead) {
                    return Some(self.extend_back(from + ahead * BLOCK_BYTES, expected + passed + ahead));
                }
            }
            // If unchanged bytes go on here, one of their blocks begins within a block's length.
            for at in from..from + BLOCK_BYTES {
                let weak = weak_hash(self.block_at(at)?);
                if self.has_weak[usize::from(weak)]
                    && let Some(number) = self.try_blocks(at, weak, expected..expected + passed + NEAR_BLOCKS)
                {
                    return Some(self.extend_back(at, number));
                }
            }
            from += BLOCK_BYTES * (1 + SKIPPED_BLOCKS_MAX.min(misses / MISSES_PER_SKIP));
        }
        None
    }

    /// Tries the blocks with this weak hash that are closest to the expected ones.
    fn try_blocks(&mut self, at: usize, weak: u16, near: std::ops::Range<usize>) -> Option<usize> {
        let next = self.by_weak.partition_point(|entry| *entry < (weak, near.start as u32));
        for entry in [next, next + 1, next.wrapping_sub(1)] {
            let Some(&(_, number)) = self.by_weak.get(entry).filter(|(its, _)| *its == weak) else {
                continue;
            };
            let number = number as usize;
            if self.misses_left > 0
                && (near.contains(&number) || self.may_match(at + BLOCK_BYTES, number + 1))
            {
                if self.matches(at, number) {
                    return Some(number);
                }
                self.misses_left -= 1;
            }
        }
        None
    }

    /// Takes back the blocks that the search has skipped.
    fn extend_back(&self, mut at: usize, mut number: usize) -> (usize, usize) {
        while at >= self.done + BLOCK_BYTES && number > 0 && self.matches(at - BLOCK_BYTES, number - 1) {
            at -= BLOCK_BYTES;
            number -= 1;
        }
        (at, number)
    }

    fn push(&mut self, origin: Origin, len: usize) {
        self.done += len;
        let continues = |(last, len): &(Origin, u32)| match *last {
            Origin::Old(chunk, offset) => origin == Origin::Old(chunk, offset + len),
            _ => origin == *last,
        };
        match self.runs.last_mut() {
            Some(last) if continues(last) => last.1 += len as u32,
            _ if len > 0 => self.runs.push((origin, len as u32)),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crypto::MasterKey;
    use farshore_core::host::real::OsEntropy;
    use farshore_core::host::task::splitmix;
    use farshore_core::id::RepoId;

    /// Checks that the runs give the new bytes, and returns how many of those are new.
    fn new_bytes(old: &[Vec<u8>], new: &[u8]) -> usize {
        let keys = BlockKeys::of(&MasterKey::new(&OsEntropy).keys(RepoId([0; 16])));
        let hashes = Vec::from_iter(old.iter().map(|one| hash_blocks(&keys, one)));
        let hashes = Vec::from_iter(hashes.iter().map(Vec::as_slice));
        let mut rest = new;
        let mut count = 0;
        for (origin, len) in find_runs(&keys, new, &hash_blocks(&keys, new), &hashes) {
            let run = rest.split_off(..len as usize).unwrap();
            match origin {
                Origin::New => count += run.len(),
                Origin::Zeros => assert!(run.iter().all(|byte| *byte == 0)),
                Origin::Old(chunk, offset) => assert!(old[chunk][offset as usize..].starts_with(run)),
            }
        }
        assert!(rest.is_empty());
        count
    }

    #[test]
    fn overwritten_periodic_data_goes_on_in_its_place() {
        let keys = BlockKeys::of(&MasterKey::new(&OsEntropy).keys(RepoId([0; 16])));
        let old = Vec::from_iter((0..1_000 * BLOCK_BYTES as u64).map(|at| splitmix(1, at % 693) as u8));
        let mut new = old.clone();
        new[..4_096].fill(7);
        let runs = find_runs(&keys, &new, &hash_blocks(&keys, &new), &[&hash_blocks(&keys, &old)]);
        assert_eq!(runs, [(Origin::New, 4_480), (Origin::Old(0, 4_480), 635_520)]);
    }

    proptest::proptest! {
        #![proptest_config(proptest::prelude::ProptestConfig::with_cases(64))]
        #[test]
        fn an_edit_costs_its_bytes_and_two_blocks(seed: u64, at in 0..90_000usize, cut in 0..30_000usize, added in 0..60_000u64) {
            let old = Vec::from_iter((0..150_000).map(|at| splitmix(seed, at) as u8));
            let mut new = old.clone();
            new.splice(at..at + cut, (0..added).map(|at| splitmix(!seed, at) as u8));
            let halves = [old[..128_000].to_vec(), old[128_000..].to_vec()];
            proptest::prop_assert!(new_bytes(&halves, &new) <= added as usize + 3 * BLOCK_BYTES);
        }

        #[test]
        fn repetitive_data_gives_right_runs(seed: u64, period in 1..2_000u64, values in 1..4u64) {
            let old = Vec::from_iter((0..40_000).map(|at| (splitmix(seed, at % period / 300) % values) as u8));
            let mut new = old.clone();
            (0..20).for_each(|edit| new.insert(splitmix(!seed, edit) as usize % old.len(), 9));
            new_bytes(&[old], &new);
        }
    }
}
