//! The bytes of a shared chunk that snapshots use.

use crate::format::Slice;
use std::ops::Range;

/// The used bytes of a chunk, as ascending ranges with gaps between them.
#[derive(Default)]
pub(super) struct Used {
    whole_len: u32,
    ranges: Vec<Range<u32>>,
}

impl Used {
    pub(crate) fn add(&mut self, slice: &Slice) {
        self.add_range(range_of(slice), slice.bundle.len);
    }

    pub(crate) fn add_range(&mut self, Range { mut start, mut end }: Range<u32>, whole_len: u32) {
        let touched =
            self.ranges.partition_point(|r| r.end < start)..self.ranges.partition_point(|r| r.start <= end);
        for range in &self.ranges[touched.clone()] {
            (start, end) = (start.min(range.start), end.max(range.end));
        }
        self.ranges.splice(touched, Some(start..end));
        self.whole_len = whole_len;
    }

    pub(crate) fn is_partial(&self) -> bool {
        self.len() < self.whole_len
    }

    /// The chunk with zeros for its unused bytes, so that all offsets hold. `None` if it is too short.
    pub(crate) fn blank(&self, chunk: &[u8]) -> Option<Vec<u8>> {
        let mut blanked = vec![0; chunk.len()];
        for range in self.ranges.iter().map(|range| range.start as usize..range.end as usize) {
            blanked.get_mut(range.clone())?.copy_from_slice(&chunk[range]);
        }
        Some(blanked)
    }

    pub fn len(&self) -> u32 {
        self.ranges.iter().map(|range| range.end - range.start).sum()
    }

    /// The bundle without its unused bytes, or `None` if it is too short.
    pub(crate) fn extract(&self, bundle: &[u8]) -> Option<Vec<u8>> {
        let parts = self.ranges.iter().map(|range| bundle.get(range.start as usize..range.end as usize));
        Some(parts.collect::<Option<Vec<_>>>()?.concat())
    }

    /// Where a slice begins in the result of [`Self::extract`].
    pub(crate) fn offset_of(&self, slice: &Slice) -> Option<u32> {
        let Range { start, end } = range_of(slice);
        let at = self.ranges.iter().position(|range| range.start <= start && end <= range.end)?;
        Some(
            self.ranges[..at].iter().map(|range| range.end - range.start).sum::<u32>()
                + (start - self.ranges[at].start),
        )
    }
}

fn range_of(slice: &Slice) -> Range<u32> {
    slice.bundle.offset..slice.bundle.offset.saturating_add(slice.chunk.len)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::{ContentChunk, InBundle};
    use farshore_core::host::task::splitmix;
    use farshore_core::id::ChunkId;
    use std::collections::BTreeSet;

    #[test]
    fn exactly_the_used_bytes_stay_and_every_slice_finds_its_own() {
        let bundle = Vec::from_iter(0..100u8);
        let id = ChunkId([0; 32]);
        for seed in 0..500 {
            let slice = |n| {
                let [offset, len] = [splitmix(seed, 2 * n) % 90, 1 + splitmix(seed, 2 * n + 1) % 10];
                Slice {
                    chunk: ContentChunk { id, len: len as u32 },
                    bundle: InBundle { id, len: 100, offset: offset as u32 },
                }
            };
            let slices = Vec::from_iter((0..seed % 30).map(slice));
            let mut used = Used::default();
            slices.iter().for_each(|slice| used.add(slice));
            let new = Vec::from_iter(used.extract(&bundle).unwrap().into_iter().map(u32::from));
            assert_eq!(new, Vec::from_iter(BTreeSet::from_iter(slices.iter().flat_map(range_of))));
            assert_eq!(used.len() as usize, new.len());
            for slice in &slices {
                assert!(
                    new[used.offset_of(slice).unwrap() as usize..]
                        .starts_with(&Vec::from_iter(range_of(slice)))
                );
            }
        }
    }
}
