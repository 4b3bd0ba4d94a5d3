//! The plaintext lengths of the chunks that a check has read. Those of a large repository are kept in a
//! temporary file.

use crate::spool::{Cursor, Spool};
use farshore_core::id::PackNo;
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;

/// A chunk's offset in its pack, and its length.
type Chunk = (u32, u32);

pub(super) struct Lengths {
    chunks: Spool<Chunk>,
    packs: BTreeMap<PackNo, Range<usize>>,
}

impl Default for Lengths {
    fn default() -> Self {
        Lengths { chunks: Spool::new(), packs: BTreeMap::new() }
    }
}

impl Lengths {
    /// Adds the chunks of a pack, which are sorted by offset.
    pub(crate) fn insert(&mut self, pack: PackNo, chunks: Vec<Chunk>) -> io::Result<()> {
        let start = self.chunks.len();
        chunks.into_iter().try_for_each(|chunk| self.chunks.push(chunk))?;
        self.packs.insert(pack, start..self.chunks.len());
        Ok(())
    }

    /// `None` if no chunk was read there.
    pub(crate) fn get(&self, pack: PackNo, offset: u32) -> io::Result<Option<u32>> {
        let mut left = self.packs.get(&pack).cloned().unwrap_or_default();
        let mut cursor = Cursor::new();
        while !left.is_empty() {
            let middle = left.start.midpoint(left.end);
            let (found, len) = *cursor.get(&self.chunks, middle)?;
            match found.cmp(&offset) {
                Ordering::Less => left.start = middle + 1,
                Ordering::Greater => left.end = middle,
                Ordering::Equal => return Ok(Some(len)),
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// In tests, a spool moves to its file after a few records.
    #[test]
    fn lengths_are_found_in_the_file_and_in_memory() {
        let mut lengths = Lengths::default();
        for pack in [9, 1] {
            lengths.insert(PackNo(pack.into()), (0..300).map(|at| (2 * at, pack + at)).collect()).unwrap();
        }
        for (pack, offset) in
            [1, 2, 9].into_iter().flat_map(|pack| (0..602).map(move |offset| (pack, offset)))
        {
            let expected = (pack != 2 && offset % 2 == 0 && offset < 600).then_some(pack + offset / 2);
            assert_eq!(lengths.get(PackNo(pack.into()), offset).unwrap(), expected);
        }
    }
}
