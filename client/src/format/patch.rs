//! Patched chunks, which are put together from ranges of other data chunks, their *sources*.
//!
//! In a file's list, the sources come right before the patched chunk, which is not stored itself. The first
//! source is its *patch*, an ordinary data chunk:
//!
//! ```text
//! new bytes | postcard of the table | length of that, u32 LE
//! ```
//!
//! Sources are always stored whole, so there is no recursion, and the list alone tells what a file needs.

use super::content::{Patched, SOURCES_MAX, SourceChunk, check_chunk_len};
use super::nodes::encode;
use crate::crypto::RepoKeys;
use crate::error::{Error, Result};
use bytes::Bytes;
use farshore_core::catalogue::PackKind;
use farshore_core::id::ChunkId;
use farshore_core::limits::CHUNK_BYTES_MAX;
use serde::{Deserialize, Serialize};

/// The next bytes of a patched chunk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Extent {
    /// The number of the source, from 1. With 0 the bytes are zeros, and the offset is 0.
    pub source: u8,
    pub offset: u32,
    pub len: u32,
}

/// Extents as columns, which compress well.
#[derive(Default, Serialize, Deserialize)]
struct Table {
    sources: Vec<u8>,
    lens: Vec<u32>,
    /// From the end of the previous extent of the same source.
    skips: Vec<i32>,
}

fn encode_table(extents: &[Extent]) -> Vec<u8> {
    let mut table = Table::default();
    let mut ends = [0; SOURCES_MAX + 1];
    for &Extent { source, offset, len } in extents {
        let end = &mut ends[usize::from(source)];
        table.sources.push(source);
        table.lens.push(len);
        table.skips.push(offset as i32 - *end as i32);
        *end = if source == 0 { 0 } else { offset + len };
    }
    encode(&table)
}

/// `None` unless the extents lie within sources of these lengths, and add up to `len`.
fn decode_table(bytes: &[u8], source_lens: &[u32], len: u32) -> Option<Vec<Extent>> {
    let Table { sources, lens, skips } = postcard::from_bytes_exact(bytes).ok()?;
    if sources.len() != lens.len() || sources.len() != skips.len() || len as usize > CHUNK_BYTES_MAX {
        return None;
    }
    let mut ends = [0u32; SOURCES_MAX + 1];
    let mut left = len;
    let mut extents = Vec::with_capacity(sources.len());
    for ((source, len), skip) in sources.into_iter().zip(lens).zip(skips) {
        left = left.checked_sub(len)?;
        let mut offset = 0;
        if let Some(at) = usize::from(source).checked_sub(1) {
            offset = ends.get(at)?.checked_add_signed(skip)?;
            ends[at] =
                offset.checked_add(len).filter(|end| source_lens.get(at).is_some_and(|len| end <= len))?;
        }
        extents.push(Extent { source, offset, len });
    }
    (left == 0).then_some(extents)
}

/// The table as the local cache keeps it.
pub(crate) fn compress_table(extents: &[Extent]) -> Vec<u8> {
    zstd::bulk::compress(&encode_table(extents), 1).expect("bytes always compress")
}

/// Like [`decode_table`], for the result of [`compress_table`].
pub(crate) fn decompress_table(bytes: &[u8], source_lens: &[u32], len: u32) -> Option<Vec<Extent>> {
    decode_table(&zstd::bulk::decompress(bytes, len as usize).ok()?, source_lens, len)
}

/// Completes a patch that has its new bytes.
pub(crate) fn append_table(patch: &mut Vec<u8>, extents: &[Extent]) {
    let table = encode_table(extents);
    patch.extend_from_slice(&table);
    patch.extend_from_slice(&(table.len() as u32).to_le_bytes());
}

impl Patched {
    /// Reads the table from the plaintext of the patch.
    pub(crate) fn extents(&self, patch: &[u8]) -> Result<Vec<Extent>> {
        let decode = || {
            let (rest, len) = patch.split_last_chunk()?;
            let table = rest.get(rest.len().checked_sub(u32::from_le_bytes(*len) as usize)?..)?;
            decode_table(table, &Vec::from_iter(self.sources.iter().map(|source| source.len)), self.len)
        };
        decode().ok_or_else(|| Error::corrupt("file", "a patch does not fit its sources"))
    }

    /// Puts the chunk together from the plaintext of each source, and verifies it.
    pub(crate) fn assemble(&self, keys: &RepoKeys, sources: &[Bytes]) -> Result<Bytes> {
        assert_eq!(sources.len(), self.sources.len(), "each source was fetched");
        self.sources
            .iter()
            .zip(sources)
            .try_for_each(|(source, bytes)| check_chunk_len(source.len, bytes.len()))?;
        let extents = self.extents(&sources[0])?;
        let mut plain = Vec::with_capacity(self.len as usize);
        for Extent { source, offset, len } in extents {
            match usize::from(source).checked_sub(1) {
                Some(at) => plain.extend_from_slice(&sources[at][offset as usize..][..len as usize]),
                None => plain.resize(plain.len() + len as usize, 0),
            }
        }
        if keys.chunk_id(PackKind::Data, &plain) != self.id {
            return Err(Error::corrupt("file", "a patched chunk does not match its id"));
        }
        Ok(plain.into())
    }
}

/// For the fuzzer: assembles a chunk from a patch and one base. Returns whether its table was sound.
pub fn try_patch(keys: &RepoKeys, patch: &[u8], base: &[u8], len: u32) -> bool {
    let bytes = [patch, base].map(Bytes::copy_from_slice);
    let id = ChunkId([0; 32]);
    let sources =
        bytes.iter().map(|bytes| SourceChunk { id, len: bytes.len() as u32, is_patch: true }).collect();
    let patched = Patched { id, len, sources };
    assert!(patched.assemble(keys, &bytes).is_err(), "no chunk has that id");
    patched.extents(patch).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crypto::MasterKey;
    use farshore_core::host::real::OsEntropy;
    use farshore_core::id::RepoId;

    #[test]
    fn the_encoding_is_stable_and_no_altered_patch_gives_other_bytes() {
        let keys = MasterKey::new(&OsEntropy).keys(RepoId([1; 16]));
        let extents = [(2, 4, 3), (1, 0, 2), (0, 0, 1), (2, 1, 2)];
        let mut patch = b"XY".to_vec();
        append_table(&mut patch, &extents.map(|(source, offset, len)| Extent { source, offset, len }));
        assert_eq!(patch, b"XY\x04\x02\x01\x00\x02\x04\x03\x02\x01\x02\x04\x08\x00\x00\x0b\x0f\0\0\0");
        let id = keys.chunk_id(PackKind::Data, b"efgXY\0bc");
        let sources = [(21, true), (8, false)].map(|(len, is_patch)| SourceChunk { id, len, is_patch });
        let patched = Patched { id, len: 8, sources: sources.into() };
        let assemble = |patch: Vec<u8>| patched.assemble(&keys, &[patch.into(), "abcdefgh".into()]).ok();
        assert_eq!(assemble(patch.clone()).unwrap(), "efgXY\0bc");
        assert_eq!(
            Vec::from_iter(patched.items().iter().map(|item| item.len)),
            [0xc000_0015, 0x8000_0008, 8]
        );
        for bit in 0..8 * patch.len() {
            let mut altered = patch.clone();
            altered[bit / 8] ^= 1 << (bit % 8);
            assert!(assemble(altered).is_none_or(|plain| plain == "efgXY\0bc"), "bit {bit}");
        }
    }
}
