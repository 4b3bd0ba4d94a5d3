//! A temporary file of bounded size, divided into pages so that freed space can be reused. It has no
//! name, so a killed process leaves nothing behind.

use farshore_core::os::FileExt;
use std::fs::File;
use std::io;
use std::ops::Range;

const PAGE_BYTES: usize = 1_024;

pub struct PageFile {
    file: File,
    freed: Vec<u32>,
    /// The pages beyond the end of the file.
    unused: Range<u32>,
}

/// The place of one value in the file.
pub struct Allocation {
    pages: Vec<u32>,
    length: usize,
}

impl Allocation {
    /// For each run of adjacent pages, its offset in the file and its part of the value.
    fn extents(&self) -> impl Iterator<Item = (u64, Range<usize>)> {
        self.pages.chunk_by(|a, b| a + 1 == *b).scan(0, |end, run| {
            let start = *end;
            *end = self.length.min(start + run.len() * PAGE_BYTES);
            Some((u64::from(run[0]) * PAGE_BYTES as u64, start..*end))
        })
    }
}

impl PageFile {
    pub fn new(bytes_max: u64) -> io::Result<Self> {
        let pages = u32::try_from(bytes_max / PAGE_BYTES as u64).unwrap_or(u32::MAX);
        Ok(PageFile { file: tempfile::tempfile()?, freed: Vec::new(), unused: 0..pages })
    }

    pub fn fits(&self, length: usize) -> bool {
        length.div_ceil(PAGE_BYTES) <= self.freed.len() + self.unused.len()
    }

    /// Stores a value, which must [fit](Self::fits).
    pub fn write(&mut self, value: &[u8]) -> io::Result<Allocation> {
        assert!(self.fits(value.len()));
        let count = value.len().div_ceil(PAGE_BYTES);
        let reused = self.freed.drain(self.freed.len().saturating_sub(count)..);
        let mut pages: Vec<u32> = reused.chain(&mut self.unused).take(count).collect();
        pages.sort_unstable();
        let place = Allocation { pages, length: value.len() };
        place.extents().try_for_each(|(offset, part)| self.file.write_all_at(&value[part], offset))?;
        Ok(place)
    }

    pub fn read(&self, place: &Allocation) -> io::Result<Vec<u8>> {
        let mut value = vec![0; place.length];
        place.extents().try_for_each(|(offset, part)| self.file.read_exact_at(&mut value[part], offset))?;
        Ok(value)
    }

    pub fn free(&mut self, place: Allocation) {
        self.freed.extend(place.pages);
    }
}
