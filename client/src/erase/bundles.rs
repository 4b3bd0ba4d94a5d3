//! Finds the dirty bundles: those with bytes that no snapshot uses. Nodes cannot see inside a chunk.
//!
//! It holds an id for each directory and the used ranges of each bundle in memory.

use crate::error::{Error, Result};
use crate::format::{ChunkSource, Content, Node, Slice};
use crate::list::Snapshot;
use crate::walk::{Step, Walk};
use farshore_core::id::ChunkId;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

/// The used bytes of a bundle, as ascending ranges with gaps between them.
#[derive(Default)]
pub(super) struct Used {
    bundle_len: u32,
    ranges: Vec<Range<u32>>,
}

impl Used {
    fn add(&mut self, slice: &Slice) {
        let Range { mut start, mut end } = range_of(slice);
        let touched =
            self.ranges.partition_point(|r| r.end < start)..self.ranges.partition_point(|r| r.start <= end);
        for range in &self.ranges[touched.clone()] {
            (start, end) = (start.min(range.start), end.max(range.end));
        }
        self.ranges.splice(touched, Some(start..end));
        self.bundle_len = slice.bundle.len;
    }

    pub fn len(&self) -> u32 {
        self.ranges.iter().map(|range| range.end - range.start).sum()
    }

    /// The bundle without its unused bytes, or `None` if it is too short.
    pub fn extract(&self, bundle: &[u8]) -> Option<Vec<u8>> {
        let parts = self.ranges.iter().map(|range| bundle.get(range.start as usize..range.end as usize));
        Some(parts.collect::<Option<Vec<_>>>()?.concat())
    }

    /// Where a slice begins in the result of [`Self::extract`].
    pub fn offset_of(&self, slice: &Slice) -> Option<u32> {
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

/// The dirty bundles of a repository.
pub(super) struct DirtyBundles {
    pub used: BTreeMap<ChunkId, Used>,
    trees: Arc<dyn ChunkSource>,
    /// Directories known to use none of them.
    clean: BTreeSet<ChunkId>,
}

impl DirtyBundles {
    pub async fn find(trees: Arc<dyn ChunkSource>, snapshots: &[Snapshot]) -> Result<Self> {
        let mut used = BTreeMap::<ChunkId, Used>::new();
        let mut seen = BTreeSet::new();
        for snapshot in snapshots {
            let mut walk = Walk::new(trees.clone(), snapshot.info.root);
            while let Some(slice) = next_slice(&mut walk, snapshot, |dir| seen.insert(dir)).await? {
                used.entry(slice.bundle.id).or_default().add(&slice);
            }
        }
        used.retain(|_, used| used.len() < used.bundle_len);
        Ok(DirtyBundles { used, trees, clean: BTreeSet::new() })
    }

    pub async fn is_used_by(&mut self, snapshot: &Snapshot) -> Result<bool> {
        let mut walk = Walk::new(self.trees.clone(), snapshot.info.root);
        let mut seen = BTreeSet::new();
        while !self.used.is_empty()
            && let Some(slice) =
                next_slice(&mut walk, snapshot, |dir| !self.clean.contains(&dir) && seen.insert(dir)).await?
        {
            if self.used.contains_key(&slice.bundle.id) {
                return Ok(true);
            }
        }
        self.clean.extend(seen);
        Ok(false)
    }
}

/// The next bundled file, in the directories for which `enters` holds.
async fn next_slice(
    walk: &mut Walk,
    snapshot: &Snapshot,
    mut enters: impl FnMut(ChunkId) -> bool,
) -> Result<Option<Slice>> {
    while let Some(step) = walk.next().await {
        match step {
            Step::Entry(_, entry) => match entry.node {
                Node::File { content: Content::Slice(slice), .. } => return Ok(Some(slice)),
                Node::Dir { root } if !enters(root) => walk.skip(),
                _ => {}
            },
            Step::Broken(path, why) => {
                return Err(Error::at(&format!("{}:/{path}", snapshot.id.short()), why.into()));
            }
            Step::Leave(_) => {}
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::{ContentChunk, InBundle};
    use farshore_core::host::task::splitmix;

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
