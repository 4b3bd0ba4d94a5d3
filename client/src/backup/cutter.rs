//! Cuts the blocks of one file into chunks. A hole gives the same chunks as its zeros would, but only
//! the first all-zero chunk is hashed.

use super::blocks::{BLOCK_BYTES, Block};
use super::chunker::{Candidate, Chunker};
use crate::crypto::RepoKeys;
use bytes::Bytes;
use farshore_core::catalogue::PackKind;
use farshore_core::id::ChunkId;

/// The next chunks of a file. A chunk is a `T`.
pub(crate) enum Cut<T = (ChunkId, Bytes)> {
    Chunk(T),
    /// The chunk that a run of zeros is cut into.
    Zeros(T),
    /// That chunk again, this many times.
    Repeat(u64),
}

/// A chunk as slices of blocks.
pub(crate) type Parts = Vec<Bytes>;

/// Joins and hashes chunks. One within a single block is not copied.
pub(crate) fn hash(keys: &RepoKeys, cuts: Vec<Cut<Parts>>) -> Vec<Cut> {
    let hashed = |parts: Parts| {
        let plain = match &parts[..] {
            [whole] => whole.clone(),
            parts => parts.concat().into(),
        };
        (keys.chunk_id(PackKind::Data, &plain), plain)
    };
    let hash = |cut| match cut {
        Cut::Chunk(parts) => Cut::Chunk(hashed(parts)),
        Cut::Zeros(parts) => Cut::Zeros(hashed(parts)),
        Cut::Repeat(count) => Cut::Repeat(count),
    };
    cuts.into_iter().map(hash).collect()
}

/// Chunking state of one file.
pub(crate) struct Cutter {
    chunker: Chunker,
    /// The start of the current chunk.
    pending: Parts,
    /// The length of [`Cut::Zeros`], once it has been emitted.
    zeros_len: Option<u64>,
    cuts: Vec<Cut<Parts>>,
}

impl Cutter {
    pub(crate) fn new(chunker: Chunker) -> Self {
        Cutter { chunker, pending: Vec::new(), zeros_len: None, cuts: Vec::new() }
    }

    /// The chunks that this block completes. Without its `candidates`, the block is scanned.
    pub(crate) fn cut(
        &mut self,
        block: Block,
        candidates: Option<&[Candidate]>,
        is_last: bool,
    ) -> Vec<Cut<Parts>> {
        match block {
            Block::Data(mut bytes) => {
                while !bytes.is_empty() {
                    let chunk = self.push(&mut bytes, candidates);
                    self.cuts.extend(chunk.map(Cut::Chunk));
                }
            }
            Block::Hole(len) => self.cut_hole(len),
        }
        if is_last && !self.pending.is_empty() {
            self.cuts.push(Cut::Chunk(std::mem::take(&mut self.pending)));
        }
        std::mem::take(&mut self.cuts)
    }

    /// Takes bytes up to the end of the current chunk. Returns that chunk if it is complete.
    fn push(&mut self, bytes: &mut Bytes, candidates: Option<&[Candidate]>) -> Option<Parts> {
        let end = self.chunker.feed(bytes, candidates);
        self.pending.push(bytes.split_to(end.unwrap_or(bytes.len())));
        end.map(|_| std::mem::take(&mut self.pending))
    }

    fn cut_hole(&mut self, len: u64) {
        let mut done = 0;
        while done < len {
            // Zeros from the start of the current chunk to the end of the hole, if it starts in the
            // hole.
            let zeros = done.checked_sub(len_of(&self.pending)).map_or(0, |start| len - start);
            match self.zeros_len {
                Some(chunk_len) if zeros >= chunk_len => {
                    self.cuts.push(Cut::Repeat(zeros / chunk_len));
                    done = len - zeros % chunk_len;
                    self.pending.clear();
                    self.chunker.restart();
                }
                _ => {
                    let step = (len - done).min(BLOCK_BYTES as u64);
                    done += step;
                    self.push_zeros(step as usize, done);
                }
            }
        }
    }

    /// Appends zeros, after which the last `in_hole` bytes of the file are known to be zero.
    fn push_zeros(&mut self, count: usize, in_hole: u64) {
        let mut zeros = Bytes::from(vec![0; count]);
        while let Some(chunk) = (!zeros.is_empty()).then(|| self.push(&mut zeros, None)).flatten() {
            if len_of(&chunk) + zeros.len() as u64 <= in_hole {
                self.zeros_len = Some(len_of(&chunk));
                self.cuts.push(Cut::Zeros(chunk));
            } else {
                self.cuts.push(Cut::Chunk(chunk));
            }
        }
    }
}

fn len_of(parts: &[Bytes]) -> u64 {
    parts.iter().map(|part| part.len() as u64).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crypto::MasterKey;
    use crate::format::config::ChunkSizes;
    use farshore_core::host::real::OsEntropy;
    use farshore_core::host::task::splitmix;
    use farshore_core::id::RepoId;

    fn chunker(keys: &RepoKeys) -> Chunker {
        Chunker::new(keys.gear_table().into(), ChunkSizes { min: 256, mean: 1024, max: 4096 })
    }

    /// The ids of the chunks, and how many of them were hashed.
    fn chunks(keys: &RepoKeys, blocks: Vec<Block>) -> (Vec<ChunkId>, usize) {
        let mut cutter = Cutter::new(chunker(keys));
        let mut cuts = Vec::from_iter(blocks.into_iter().flat_map(|block| cutter.cut(block, None, false)));
        cuts.extend(cutter.cut(Block::Data(Bytes::new()), None, true));
        let cuts = hash(keys, cuts);
        let mut zeros = None;
        let ids = cuts.iter().flat_map(|cut| match cut {
            Cut::Chunk((id, _)) => vec![*id],
            Cut::Zeros((id, _)) => vec![*zeros.insert(*id)],
            Cut::Repeat(count) => vec![zeros.unwrap(); *count as usize],
        });
        (ids.collect(), cuts.iter().filter(|cut| !matches!(cut, Cut::Repeat(..))).count())
    }

    proptest::proptest! {
        /// With few values, many positions match, or none does.
        #[test]
        fn candidates_give_the_cuts_of_a_scan(seed: u64, values in 1..=16u64, block_len in 1..9_000usize) {
            let table = Box::new(std::array::from_fn(|at| splitmix(seed, at as u64)));
            let chunker = Chunker::new(table.into(), ChunkSizes { min: 64, mean: 256, max: 1024 });
            let file = Bytes::from_iter((0..30_000).map(|at| (splitmix(!seed, at) % values) as u8));
            let lengths = |is_searched: bool| {
                let mut cutter = Cutter::new(chunker.clone());
                let mut lengths = Vec::new();
                for block in file.chunks(block_len) {
                    let candidates = is_searched.then(|| chunker.candidates(block).unwrap());
                    for cut in cutter.cut(Block::Data(file.slice_ref(block)), candidates.as_deref(), false) {
                        let Cut::Chunk(parts) = cut else { panic!("there is no hole") };
                        lengths.push(len_of(&parts));
                    }
                }
                lengths
            };
            proptest::prop_assert_eq!(lengths(true), lengths(false));
        }
    }

    #[test]
    fn a_hole_is_cut_like_its_zeros_and_not_hashed() {
        let keys = MasterKey::new(&OsEntropy).keys(RepoId([0; 16]));
        let data = |seed: u64| Block::Data((0..3_000 * seed).map(|at| splitmix(seed, at) as u8).collect());
        let file = |hole: &dyn Fn(usize) -> Block| {
            vec![
                data(1),
                hole(100),
                data(2),
                hole(9 << 20),
                hole(5_000),
                data(3),
                hole(8_192),
                data(1),
                hole(70_001),
            ]
        };
        let (read, all) = chunks(&keys, file(&|len| Block::Data(vec![0; len].into())));
        let (skipped, hashed) = chunks(&keys, file(&|len| Block::Hole(len as u64)));
        assert!(read == skipped);
        assert!(hashed < all / 3, "{hashed} of {all}");
    }
}
