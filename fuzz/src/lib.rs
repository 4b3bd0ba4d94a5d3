//! Everything that decodes bytes from outside, fed with bytes that are almost right: from a client, a node, a disk, a file
//! that somebody typed. A target takes any bytes and panics if a decoder breaks a promise; what is refused is well.
//!
//! The same targets serve two runs (docs/development/fuzzing.md): a bounded one in `cargo test`, and one that is guided by
//! coverage and goes on for as long as it is let, `tests/libfuzzer.rs`.

pub mod cluster;

pub mod snapshot;

pub mod store;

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

/// Memory that any target may take whatever it is fed: serde reserves up to 1 MiB for a sequence before it has seen it, at
/// each depth.
const MEMORY: usize = 4 << 20;
/// Memory that it may take for each byte it is fed. An element of a list may come in one byte and be a struct of a hundred,
/// and a list that grows is there twice for a moment.
const MEMORY_PER_BYTE: usize = 512;

/// A decoder, or some that belong together, and what they promise.
#[derive(Clone, Copy)]
pub struct Target {
    /// How it is called from a shell.
    pub name: &'static str,
    /// Feeds it.
    pub run: fn(&[u8]),
    /// Real encodings, from which others are made.
    pub seeds: fn() -> Vec<Vec<u8>>,
    /// Memory that it may take besides, by a limit that is named where it decodes.
    pub memory: usize,
}

impl Target {
    /// Feeds it, and panics also if it takes more memory than it may.
    pub fn feed(&self, bytes: &[u8]) {
        let taken = meter::peak(|| (self.run)(bytes));
        let most = MEMORY + self.memory + MEMORY_PER_BYTE * bytes.len();
        assert!(
            taken <= most,
            "{} bytes made it take {taken} bytes of memory, more than {most}",
            bytes.len()
        );
    }
}

/// All of them, by their files.
pub const TARGETS: &[&[Target]] = &[
    model::TARGETS,
    wire::TARGETS,
    node::TARGETS,
    client::TARGETS,
    command::TARGETS,
    store::TARGETS,
    snapshot::TARGETS,
    cluster::TARGETS,
];

/// The one of this name among these. Chosen while compiling, it is the only one that is linked.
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

/// Decodes and encodes again; `None` if the bytes are refused.
pub type Recode = fn(&[u8]) -> Option<Vec<u8>>;

/// For formats with one form for each value: what is not refused is written again as it was.
pub fn exact(recode: impl Fn(&[u8]) -> Option<Vec<u8>>, bytes: &[u8]) {
    if let Some(again) = recode(bytes) {
        assert_eq!(again, bytes, "written again it is something else");
    }
}

/// For formats that can say a thing in several ways (numbers of postcard and protobuf): what was written again is read as
/// the same, so that nothing is lost or changed on the way.
pub fn settles(recode: impl Fn(&[u8]) -> Option<Vec<u8>>, bytes: &[u8]) {
    if let Some(again) = recode(bytes) {
        assert_eq!(recode(&again), Some(again), "what was written again is read as something else");
    }
}

/// The first byte chooses a codec, the others are fed to it.
pub fn one_of(codecs: &[Recode], check: fn(Recode, &[u8]), bytes: &[u8]) {
    if let Some((which, rest)) = bytes.split_first() {
        check(codecs[usize::from(*which) % codecs.len()], rest);
    }
}

/// Seeds for [`one_of`]: each sample for each codec that takes it.
pub fn seeds_for(codecs: &[Recode], samples: &[Vec<u8>]) -> Vec<Vec<u8>> {
    let taken = codecs.iter().enumerate().flat_map(|(which, codec)| {
        let taken = samples.iter().filter(|sample| codec(sample).is_some());
        taken.map(move |sample| [&[which as u8], sample.as_slice()].concat())
    });
    taken.collect()
}

/// Pieces of at most 65,535 bytes, each behind its length: how targets take several things at once. The last may be cut.
pub fn pieces(mut bytes: &[u8]) -> Vec<&[u8]> {
    let mut pieces = Vec::new();
    while let Some((len, rest)) = bytes.split_first_chunk() {
        let (piece, after) = rest.split_at(rest.len().min(u16::from_le_bytes(*len).into()));
        pieces.push(piece);
        bytes = after;
    }
    pieces
}

/// The bytes that [`pieces`] takes apart.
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
