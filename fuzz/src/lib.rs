//! Fuzz targets for every decoder of untrusted bytes: from clients, nodes, disks and user-written
//! files. A target accepts any input and panics if a decoder violates a property. Rejecting an
//! input is always allowed.
//!
//! The same targets serve two runs (docs/development/testing.md): a bounded one in `cargo test`,
//! and one that is guided by coverage and goes on for as long as it is let, `tests/libfuzzer.rs`.

pub mod cluster;

pub mod snapshot;

pub mod store;

mod nbd;

pub mod command;

pub mod client;

pub mod node;

pub mod wire;

pub mod model;

pub mod runtime;

pub mod sample;

pub mod mutate;

pub mod meter;

#[cfg(test)]
mod bounded_test;

/// The memory that any target may use for any input. Serde preallocates up to 1 MiB per sequence,
/// at each nesting level.
const MEMORY: usize = 4 << 20;
/// The additional memory allowed per input byte. One byte may decode to a list element of a hundred
/// bytes, and a growing list briefly exists twice.
const MEMORY_PER_BYTE: usize = 512;

/// A fuzz target: one or more related decoders and their properties.
#[derive(Clone, Copy)]
pub struct Target {
    /// The name by which `fuzz/run` selects it.
    pub name: &'static str,
    /// Runs the target on one input.
    pub run: fn(&[u8]),
    /// Returns valid encodings to mutate.
    pub seeds: fn() -> Vec<Vec<u8>>,
    /// The additional memory that it may use, justified by a named limit in the decoder.
    pub memory: usize,
}

impl Target {
    /// Runs the target on one input, and panics if it exceeds its memory limit.
    pub fn feed(&self, bytes: &[u8]) {
        let taken = meter::peak(|| (self.run)(bytes));
        let most = MEMORY + self.memory + MEMORY_PER_BYTE * bytes.len();
        assert!(
            taken <= most,
            "an input of {} bytes used {taken} bytes of memory; the limit is {most}",
            bytes.len()
        );
    }
}

/// All targets, by module.
pub const TARGETS: &[&[Target]] = &[
    model::TARGETS,
    wire::TARGETS,
    node::TARGETS,
    client::TARGETS,
    command::TARGETS,
    store::TARGETS,
    nbd::TARGETS,
    snapshot::TARGETS,
    cluster::TARGETS,
];

/// Finds a target by name. If this is evaluated at compile time, only that target is linked.
pub const fn named(mut files: &[&[Target]], name: &str) -> Option<Target> {
    while let [file, others @ ..] = files {
        let mut targets = *file;
        while let [target, rest @ ..] = targets {
            if target.name.eq_ignore_ascii_case(name) {
                return Some(*target);
            }
            targets = rest;
        }
        files = others;
    }
    None
}

/// Decodes and re-encodes; returns `None` if the input is rejected.
pub type Recode = fn(&[u8]) -> Option<Vec<u8>>;

/// Asserts that accepted input re-encodes to the same bytes. Use it for canonical formats.
pub fn exact(recode: impl Fn(&[u8]) -> Option<Vec<u8>>, bytes: &[u8]) {
    if let Some(again) = recode(bytes) {
        assert_eq!(again, bytes, "re-encoding changed the bytes");
    }
}

/// Asserts that a second round trip changes nothing. Use it for formats with several encodings of
/// one value, such as the varints of postcard and protobuf.
pub fn settles(recode: impl Fn(&[u8]) -> Option<Vec<u8>>, bytes: &[u8]) {
    if let Some(again) = recode(bytes) {
        assert_eq!(recode(&again), Some(again), "a second round trip changed the bytes");
    }
}

/// Selects a codec by the first byte and checks it on the remaining bytes.
pub fn one_of(codecs: &[Recode], check: fn(Recode, &[u8]), bytes: &[u8]) {
    if let Some((which, rest)) = bytes.split_first() {
        check(codecs[usize::from(*which) % codecs.len()], rest);
    }
}

/// Builds seeds for [`one_of`]: each sample, for each codec that accepts it.
pub fn seeds_for(codecs: &[Recode], samples: &[Vec<u8>]) -> Vec<Vec<u8>> {
    let taken = codecs.iter().enumerate().flat_map(|(which, codec)| {
        let taken = samples.iter().filter(|sample| codec(sample).is_some());
        taken.map(move |sample| [&[which as u8], sample.as_slice()].concat())
    });
    taken.collect()
}

/// Splits an input into length-prefixed pieces of at most 65,535 bytes, so that a target can take
/// several values. The last piece may be truncated.
pub fn pieces(mut bytes: &[u8]) -> Vec<&[u8]> {
    let mut pieces = Vec::new();
    while let Some((len, rest)) = bytes.split_first_chunk() {
        let (piece, after) = rest.split_at(rest.len().min(u16::from_le_bytes(*len).into()));
        pieces.push(piece);
        bytes = after;
    }
    pieces
}

/// The inverse of [`pieces`].
pub fn joined(pieces: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Vec<u8> {
    let mut bytes = Vec::new();
    for piece in pieces {
        let piece = piece.as_ref();
        let len = u16::try_from(piece.len()).expect("seeds are short");
        bytes.extend_from_slice(&len.to_le_bytes());
        bytes.extend_from_slice(piece);
    }
    bytes
}
