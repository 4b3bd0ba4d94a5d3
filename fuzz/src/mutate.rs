//! Seeded mutations of valid encodings, like those caused by disks, networks and malicious peers.

use super::{joined, pieces};
use std::collections::BTreeSet;

/// A seeded random number generator (SplitMix64).
pub struct Draw(pub u64);

impl Draw {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ self.0 >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ mixed >> 31
    }

    /// A number below `bound`; 0 if that is 0.
    pub fn below(&mut self, bound: usize) -> usize {
        (self.next() % bound.max(1) as u64) as usize
    }

    fn range(&mut self, len: usize) -> std::ops::Range<usize> {
        let from = self.below(len + 1);
        from..from + self.below((len - from).min(64) + 1)
    }
}

/// Boundary values in the widths that the formats use. The last three are varints.
const EDGES: [&[u8]; 12] = [
    &[0],
    &[0xff],
    &[0x7f],
    &[0x80],
    &[0, 0, 0, 0],
    &[0xff, 0xff, 0xff, 0xff],
    &[0xff, 0xff, 0xff, 0x7f],
    &[0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff],
    &[0, 0, 0, 0, 0, 0, 0, 0x80],
    &[0xff, 0xff, 0x03],
    &[0xff, 0xff, 0xff, 0xff, 0x0f],
    &[0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01],
];

/// Mutates a random seed, possibly splicing in part of another.
pub fn damaged(seeds: &[Vec<u8>], draw: &mut Draw) -> Vec<u8> {
    let pick = |draw: &mut Draw| seeds.get(draw.below(seeds.len())).cloned().unwrap_or_default();
    let mut bytes = pick(draw);
    for _ in 0..=draw.below(4) {
        let at = draw.below(bytes.len());
        match draw.below(8) {
            0 if !bytes.is_empty() => bytes[at] ^= 1 << draw.below(8),
            1 if !bytes.is_empty() => bytes[at] = draw.next() as u8,
            2 => bytes.truncate(at),
            3 => drop(bytes.drain(draw.range(bytes.len()))),
            4 => {
                let again = bytes[draw.range(bytes.len())].repeat(1 + draw.below(8));
                drop(bytes.splice(at..at, again));
            }
            5 => {
                let edge = EDGES[draw.below(EDGES.len())];
                let end = bytes.len().min(at + edge.len());
                drop(bytes.splice(at..end, edge.iter().copied()));
            }
            6 => {
                let edge = EDGES[draw.below(EDGES.len())];
                drop(bytes.splice(at..at, edge.iter().copied()));
            }
            _ => {
                let other = pick(draw);
                drop(bytes.splice(at.., other[draw.below(other.len())..].iter().copied()));
            }
        }
    }
    bytes
}

/// Boundary values that provoke arithmetic errors.
pub const NUMBERS: [u64; 12] = [
    u64::MAX,
    0,
    1,
    255,
    256,
    (1 << 31) - 1,
    1 << 31,
    (1 << 32) - 1,
    1 << 40,
    (1 << 63) - 1,
    1 << 63,
    u64::MAX - 1,
];

/// A structure-aware mutation that replaces one number and keeps the rest decodable. In postcard,
/// protobuf and text, a large number is longer than a small one, so overwriting in place would
/// corrupt what follows.
///
/// If the input consists of [`pieces`], one piece is changed, duplicated or removed.
pub fn reshaped(bytes: &[u8], draw: &mut Draw) -> Vec<u8> {
    let number = *NUMBERS.get(draw.below(2 * NUMBERS.len())).unwrap_or(&u64::MAX);
    let Some(mut all) = whole_pieces(bytes) else {
        return renumbered(bytes, draw.below(bytes.len()), number);
    };
    let at = draw.below(all.len());
    match draw.below(8) {
        0 => drop(all.remove(at)),
        1 => all.insert(draw.below(all.len() + 1), all[at].clone()),
        2 | 3 => all[at] = damaged(&all[at..=at], draw),
        _ => all[at] = renumbered(&all[at], draw.below(all[at].len()), number),
    }
    joined(all.iter().filter(|piece| piece.len() <= u16::MAX.into()))
}

/// Calls `feed` with `number` substituted at each position of each seed. A piece that several seeds
/// share is swept once.
pub fn sweep(seeds: &[Vec<u8>], number: u64, mut feed: impl FnMut(&[u8])) {
    let mut seen = BTreeSet::new();
    for seed in seeds {
        let Some(all) = whole_pieces(seed) else {
            (0..seed.len()).for_each(|at| feed(&renumbered(seed, at, number)));
            continue;
        };
        for (which, piece) in all.iter().enumerate().filter(|(_, piece)| seen.insert(piece.to_vec())) {
            for changed in (0..piece.len()).map(|at| renumbered(piece, at, number)) {
                feed(&joined(all[..which].iter().chain([&changed]).chain(&all[which + 1..])));
            }
        }
    }
}

/// Splits the input into pieces; `None` unless it consists exactly of complete pieces.
fn whole_pieces(bytes: &[u8]) -> Option<Vec<Vec<u8>>> {
    let all = pieces(bytes);
    (!all.is_empty() && joined(&all) == bytes).then(|| all.into_iter().map(Vec::from).collect())
}

/// Replaces the decimal digits or the varint at `at` with `number`.
fn renumbered(bytes: &[u8], at: usize, number: u64) -> Vec<u8> {
    let (before, rest) = bytes.split_at(at);
    let (old, new) = match rest.iter().take_while(|byte| byte.is_ascii_digit()).count() {
        0 => {
            let last = rest.iter().position(|byte| *byte < 0x80);
            (last.map_or(0, |last| last + 1), postcard::to_vec(&number).expect("a number"))
        }
        digits => (digits, number.to_string().into()),
    };
    [before, &new, &rest[old..]].concat()
}
