//! Sealed chunks: compressed with zstd if that saves space, then encrypted.
//!
//! ```text
//! salt 16 | AES-256-GCM( flag 1 | body ) | tag 16
//! flag 0: body is the plaintext
//! flag 1: body is plaintext length u32 LE, then one zstd frame
//! flag + 128: the body's length u32 LE comes before it, and zeros after it
//! ```

use crate::crypto::chunk::SALT_BYTES;
use crate::crypto::{RepoKeys, open_chunk, seal_chunk};
use crate::error::{Error, Result};
use bytes::Bytes;
use farshore_core::catalogue::PackKind;
use farshore_core::id::ChunkId;
use farshore_core::limits::CHUNK_BYTES_MAX;
use zstd::bulk::{Compressor, Decompressor};

const FLAG_RAW: u8 = 0;
const FLAG_ZSTD: u8 = 1;
/// Added to the flag of a padded chunk.
const FLAG_PADDED: u8 = 128;
/// Significant bits that a padded length keeps after the leading one. Padding adds at most 0.8 %.
const PADDED_BITS: u32 = 7;
/// Header of a compressed chunk inside the seal: flag and length.
const ZSTD_HEAD: usize = 5;
/// Size of the prefix that is test-compressed before the whole chunk.
const SAMPLE_BYTES: usize = 16 << 10;
/// The fastest level is enough to detect incompressible data.
const SAMPLE_LEVEL: i32 = 1;

/// From this size on, an uncompressed chunk takes the decryption buffer instead of a copy.
const HAND_OVER_BYTES: usize = 16 << 10;

/// How chunks are compressed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Compression {
    /// zstd level 3, but chunks whose first 16 KiB do not shrink below 95 % are kept as they are.
    #[default]
    Auto,
    /// No compression.
    Off,
    /// zstd at this level (1 to 19), always tried.
    Level(u8),
}

/// Seals chunks, reusing its compressors and buffer. Creating a sealer costs more than sealing a
/// small chunk.
pub struct Sealer {
    mode: Compression,
    padded: bool,
    full: Compressor<'static>,
    sample: Compressor<'static>,
    scratch: Vec<u8>,
}

impl Sealer {
    /// Creates a sealer that does not pad.
    pub fn new(mode: Compression) -> Self {
        let level = match mode {
            Compression::Level(level) => i32::from(level.clamp(1, 19)),
            _ => 3,
        };
        let compressor = |level| Compressor::new(level).expect("every level from 1 to 19 exists");
        let full = compressor(level);
        let sample = compressor(SAMPLE_LEVEL);
        Sealer { mode, padded: false, full, sample, scratch: Vec::new() }
    }

    /// Turns padding on or off.
    pub fn padding(self, padded: bool) -> Self {
        Sealer { padded, ..self }
    }

    /// Seals one chunk. `salt` must be freshly random.
    pub fn seal(
        &mut self,
        keys: &RepoKeys,
        kind: PackKind,
        id: &ChunkId,
        plain: &[u8],
        salt: [u8; SALT_BYTES],
    ) -> Vec<u8> {
        let len = u32::try_from(plain.len()).expect("a chunk is at most CHUNK_BYTES_MAX long").to_le_bytes();
        let (flag, body) = if self.compress(plain) {
            (FLAG_ZSTD, [&len[..], &self.scratch])
        } else {
            (FLAG_RAW, [&[][..], plain])
        };
        let body_len = body[0].len() + body[1].len();
        let mut buffer = if self.padded {
            let whole = padded(1 + 4 + body_len);
            let mut buffer = front(flag | FLAG_PADDED, whole);
            buffer.extend_from_slice(&(body_len as u32).to_le_bytes());
            buffer
        } else {
            front(flag, 1 + body_len)
        };
        body.iter().for_each(|part| buffer.extend_from_slice(part));
        if self.padded {
            buffer.resize(SALT_BYTES + padded(1 + 4 + body_len), 0);
        }
        seal_chunk(keys, id, kind, salt, &mut buffer);
        buffer
    }

    /// Compresses into `scratch` and returns whether that saved space.
    fn compress(&mut self, plain: &[u8]) -> bool {
        if self.mode == Compression::Off || (self.mode == Compression::Auto && self.is_dense(plain)) {
            return false;
        }
        self.scratch.clear();
        self.scratch.reserve(zstd::zstd_safe::compress_bound(plain.len()));
        let len = self.full.compress_to_buffer(plain, &mut self.scratch);
        len.is_ok_and(|len| len + ZSTD_HEAD < plain.len() + 1)
    }

    fn is_dense(&mut self, plain: &[u8]) -> bool {
        let Some(sample) = plain.get(..SAMPLE_BYTES).filter(|sample| !has_few_values(sample)) else {
            return false;
        };
        self.scratch.clear();
        self.scratch.reserve(zstd::zstd_safe::compress_bound(sample.len()));
        let len = self.sample.compress_to_buffer(sample, &mut self.scratch);
        len.map_or(true, |len| len * 100 >= sample.len() * 95)
    }
}

/// Whether some bytes of a sample have so few values that it surely compresses, as text and code do.
/// 512 random bytes have about 221.
fn has_few_values(sample: &[u8]) -> bool {
    let mut seen = [false; 256];
    sample.iter().step_by(31).take(512).for_each(|byte| seen[usize::from(*byte)] = true);
    seen.iter().filter(|seen| **seen).count() < 176
}

/// Rounds a length up to `PADDED_BITS` significant bits after the leading one.
fn padded(len: usize) -> usize {
    len.next_multiple_of(1 << len.ilog2().saturating_sub(PADDED_BITS))
}

/// Starts a buffer with space for the salt, then the flag. Its capacity includes the tag.
fn front(flag: u8, body: usize) -> Vec<u8> {
    let mut buffer = Vec::with_capacity(crate::crypto::SEAL_BYTES + body);
    buffer.resize(SALT_BYTES, 0);
    buffer.push(flag);
    buffer
}

/// Opens sealed chunks, reusing its buffers and decompressor.
pub struct Opener {
    zstd: Decompressor<'static>,
    /// The current chunk, decrypted in place.
    scratch: Vec<u8>,
    /// Decompression buffer for chunks that are only verified.
    plain: Vec<u8>,
}

/// The decrypted body of a chunk.
enum Body<'a> {
    Raw(&'a [u8]),
    /// Plaintext length and zstd frame.
    Zstd(usize, &'a [u8]),
}

impl Opener {
    /// Creates an opener.
    pub fn new() -> Self {
        let zstd = Decompressor::new().expect("a decompressor without a dictionary can always be made");
        Opener { zstd, scratch: Vec::new(), plain: Vec::new() }
    }

    /// Opens a sealed chunk and verifies that its plaintext hashes to `id`.
    pub fn open(&mut self, keys: &RepoKeys, kind: PackKind, id: &ChunkId, sealed: &[u8]) -> Result<Bytes> {
        let plain = match decrypt(&mut self.scratch, keys, kind, id, sealed)? {
            Body::Raw(plain) if plain.len() < HAND_OVER_BYTES => Bytes::copy_from_slice(plain),
            Body::Raw(plain) => {
                let start = plain.as_ptr().addr();
                let len = plain.len();
                let from = start - self.scratch.as_ptr().addr();
                self.scratch.shrink_to_fit();
                Bytes::from(std::mem::take(&mut self.scratch)).slice(from..from + len)
            }
            Body::Zstd(len, frame) => {
                let plain = self.zstd.decompress(frame, len).ok().filter(|plain| plain.len() == len);
                plain.ok_or_else(|| corrupt(id, "it does not decompress"))?.into()
            }
        };
        check_name(keys, kind, id, &plain)?;
        Ok(plain)
    }

    /// Verifies a chunk like [`Self::open`], without allocating its plaintext.
    pub fn check(&mut self, keys: &RepoKeys, kind: PackKind, id: &ChunkId, sealed: &[u8]) -> Result<()> {
        self.measure(keys, kind, id, sealed).map(drop)
    }

    /// Like [`Self::check`], and returns the length of the plaintext.
    pub(crate) fn measure(
        &mut self,
        keys: &RepoKeys,
        kind: PackKind,
        id: &ChunkId,
        sealed: &[u8],
    ) -> Result<usize> {
        match decrypt(&mut self.scratch, keys, kind, id, sealed)? {
            Body::Raw(plain) => check_name(keys, kind, id, plain).map(|()| plain.len()),
            Body::Zstd(len, frame) => {
                self.plain.clear();
                self.plain.reserve(len);
                let done = self.zstd.decompress_to_buffer(frame, &mut self.plain);
                if !done.is_ok_and(|done| done == len) {
                    return Err(corrupt(id, "it does not decompress"));
                }
                check_name(keys, kind, id, &self.plain).map(|()| len)
            }
        }
    }
}

impl Default for Opener {
    fn default() -> Self {
        Self::new()
    }
}

/// [`Opener::open`] for a single chunk.
pub fn unseal(keys: &RepoKeys, kind: PackKind, id: &ChunkId, sealed: &[u8]) -> Result<Bytes> {
    Opener::new().open(keys, kind, id, sealed)
}

fn corrupt(id: &ChunkId, why: &str) -> Error {
    Error::corrupt(format!("chunk {}", id.short()), why)
}

/// Decrypts into the reusable `scratch`. Rejects a frame that claims more than the maximum chunk
/// size.
fn decrypt<'a>(
    scratch: &'a mut Vec<u8>,
    keys: &RepoKeys,
    kind: PackKind,
    id: &ChunkId,
    sealed: &[u8],
) -> Result<Body<'a>> {
    let opened = open_chunk(keys, id, kind, sealed, scratch);
    let opened = opened.map_err(|broken| broken.of(format!("chunk {}", id.short())))?;
    let unpadded = match opened.split_first() {
        Some((flag, body)) if flag & FLAG_PADDED != 0 => body.split_first_chunk().and_then(|(len, rest)| {
            Some((flag - FLAG_PADDED, rest.get(..u32::from_le_bytes(*len) as usize)?))
        }),
        unpadded => unpadded.map(|(flag, body)| (*flag, body)),
    };
    match unpadded {
        Some((FLAG_RAW, plain)) => Ok(Body::Raw(plain)),
        Some((FLAG_ZSTD, body)) => body
            .split_first_chunk()
            .map(|(len, frame)| (u32::from_le_bytes(*len) as usize, frame))
            .filter(|(len, _)| *len <= CHUNK_BYTES_MAX)
            .map(|(len, frame)| Body::Zstd(len, frame))
            .ok_or_else(|| corrupt(id, "its length is impossible")),
        _ => Err(corrupt(id, "its form is unknown; a newer program wrote it")),
    }
}

fn check_name(keys: &RepoKeys, kind: PackKind, id: &ChunkId, plain: &[u8]) -> Result<()> {
    if keys.chunk_id(kind, plain) == *id {
        Ok(())
    } else {
        Err(corrupt(id, "its contents do not match its id"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crypto::MasterKey;
    use farshore_core::host::real::OsEntropy;
    use farshore_core::id::RepoId;
    use proptest::prelude::*;

    fn keys() -> RepoKeys {
        MasterKey::new(&OsEntropy).keys(RepoId([1; 16]))
    }

    fn round_trip(keys: &RepoKeys, mode: Compression, plain: &[u8]) -> usize {
        let id = keys.chunk_id(PackKind::Tree, plain);
        let [as_it_is, padded] = [false, true].map(|padded| {
            let sealed = Sealer::new(mode).padding(padded).seal(keys, PackKind::Tree, &id, plain, [3; 16]);
            assert_eq!(unseal(keys, PackKind::Tree, &id, &sealed).unwrap(), plain);
            Opener::new().check(keys, PackKind::Tree, &id, &sealed).unwrap();
            sealed.len()
        });
        assert_eq!(padded, super::padded(as_it_is - 32 + 4) + 32);
        as_it_is
    }

    #[test]
    fn a_padded_length_tells_its_first_eight_bits_only() {
        for len in [5, 255, 256, 257, 1_000, 70_001, (1 << 20) + 1, (4 << 20) - 1] {
            let padded = padded(len);
            assert!(padded >= len && (padded - len) * 128 <= len, "{len}");
            assert!(padded.ilog2() - padded.trailing_zeros() <= PADDED_BITS, "{len}");
        }
        let lengths = ((1 << 20)..(2 << 20)).step_by(97).map(padded);
        assert_eq!(lengths.collect::<std::collections::BTreeSet<_>>().len(), 129);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(48))]
        #[test]
        fn opens_again_in_every_mode(seed: Vec<u8>, times in 1usize..300) {
            let keys = keys();
            let plain = seed.repeat(times);
            for mode in [Compression::Auto, Compression::Off, Compression::Level(1)] {
                prop_assert!(round_trip(&keys, mode, &plain) <= plain.len() + 33);
            }
        }
    }

    #[test]
    fn compresses_text_and_leaves_noise() {
        let keys = keys();
        assert!(round_trip(&keys, Compression::Auto, &b"all work and no play ".repeat(5_000)) < 2_000);
        let mut noise = vec![0; 100_000];
        farshore_core::host::Entropy::fill(&OsEntropy, &mut noise);
        assert_eq!(round_trip(&keys, Compression::Auto, &noise), noise.len() + 33);
        assert_eq!(round_trip(&keys, Compression::Level(3), &noise), noise.len() + 33);
        assert_eq!(round_trip(&keys, Compression::Auto, b""), 33);
    }

    #[test]
    fn a_chunk_under_a_false_name_is_refused() {
        let keys = keys();
        let wrong = ChunkId([5; 32]);
        let sealed = Sealer::new(Compression::Off).seal(&keys, PackKind::Data, &wrong, b"abc", [3; 16]);
        assert!(unseal(&keys, PackKind::Data, &wrong, &sealed).is_err(), "the seal is good, the name is not");
        assert!(Opener::new().check(&keys, PackKind::Data, &wrong, &sealed).is_err());
    }

    #[test]
    fn a_frame_longer_than_it_says_is_refused() {
        let keys = keys();
        let plain = [7u8; 100_000];
        let id = keys.chunk_id(PackKind::Data, &plain);
        let frame = zstd::bulk::compress(&plain, 1).unwrap();
        let mut opener = Opener::new();
        let mut outcome = |len: u32, frame: &[u8]| {
            let mut sealed = front(FLAG_ZSTD, 4 + frame.len());
            sealed.extend_from_slice(&len.to_le_bytes());
            sealed.extend_from_slice(frame);
            seal_chunk(&keys, &id, PackKind::Data, [3; 16], &mut sealed);
            let opened = opener.open(&keys, PackKind::Data, &id, &sealed).is_ok();
            assert_eq!(opened, opener.check(&keys, PackKind::Data, &id, &sealed).is_ok());
            opened
        };
        assert!(outcome(100_000, &frame));
        for len in [0, 5, 99_999, 100_001, u32::MAX] {
            assert!(!outcome(len, &frame), "{len}");
        }
        assert!(!outcome(100_000, b"abc"));
        assert!(outcome(100_000, &frame), "what was refused leaves no trace");
    }
}
