//! Fuzz targets for the formats of `farshore-core`: shards, packs, audit records and textual
//! values.

use super::sample::{fixtures, pack_info};
use super::{Recode, Target, exact, one_of, seeds_for, settles};
use farshore_core::catalogue::{AuditHead, AuditRecord, EventRecord, PackKind};
use farshore_core::id::{ChunkId, NodeId, ShardHash, SnapshotId};
use farshore_core::pack::{PackBuilder, ROW_BYTES, TRAILER_BYTES, read_table};
use farshore_core::policy::Policy;
use farshore_core::shard::{SHARD_HEADER_BYTES, ShardHeader, ShardRange, ShardSums, blocks_for};
use farshore_core::topology::{Name, Region};
use farshore_core::units::{self, Bytes};
use farshore_core::{catalogue, retention};
use std::fmt::Display;
use std::str::FromStr;

/// The targets of this module.
pub const TARGETS: &[Target] = &[
    Target { name: "shard", run: shard, seeds: shard_seeds, memory: 0 },
    Target { name: "pack-table", run: pack_table, seeds: pack_seeds, memory: 0 },
    Target { name: "audit", run: audit, seeds: audit_seeds, memory: 0 },
    Target { name: "text", run: text, seeds: text_seeds, memory: 0 },
];

/// Decodes the input as a shard header, both as it is and with a valid checksum. Also decodes it as
/// a payload length followed by block checksums or by a range.
fn shard(bytes: &[u8]) {
    let recode = |bytes: &[u8]| Some(ShardHeader::decode(bytes).ok()?.encode().to_vec());
    exact(recode, bytes);
    if let Some(header) = bytes.first_chunk::<SHARD_HEADER_BYTES>() {
        let (body, sum) = header.split_at(SHARD_HEADER_BYTES - 16);
        let right = blake3::Hasher::new_derive_key("farshore 2026 shard header").update(body).finalize();
        exact(recode, &[body, &right.as_bytes()[..sum.len()]].concat());
    }
    let Some((len, rest)) = bytes.split_first_chunk::<8>() else { return };
    let len = u64::from_le_bytes(*len);
    exact(|sums| Some(ShardSums::decode(sums, len).ok()?.encode()), rest);
    let Some((offset, rest)) = rest.split_first_chunk::<8>() else { return };
    let Some(wanted) = rest.first_chunk::<8>() else { return };
    let range = ShardRange { offset: u64::from_le_bytes(*offset), len: u64::from_le_bytes(*wanted) };
    if let Some(blocks) = blocks_for(len, range) {
        assert!(!blocks.is_empty() && range.fits(len));
    }
}

fn shard_seeds() -> Vec<Vec<u8>> {
    let header = pack_info().header(1, ShardHash([4; 32])).encode().to_vec();
    let sums = [&100_000u64.to_le_bytes()[..], &[7; 64]].concat();
    let range = [100_000u64, 1_000, 70_000].map(u64::to_le_bytes).concat();
    vec![header, sums, range]
}

/// Decodes the input as a pack's table and trailer, both as it is and with a valid checksum
/// appended.
fn pack_table(bytes: &[u8]) {
    let pack_len = |tail: &[u8]| {
        // The pack length that the table implies, computed without decoding it.
        let rows = tail.len().saturating_sub(TRAILER_BYTES) / ROW_BYTES * ROW_BYTES;
        let lens = tail[tail.len().saturating_sub(rows + TRAILER_BYTES)..].as_chunks::<ROW_BYTES>().0.iter();
        let lens = lens.take(rows / ROW_BYTES).filter_map(|row| row.last_chunk().copied());
        lens.map(|len| u64::from(u32::from_le_bytes(len))).sum::<u64>() + (rows + TRAILER_BYTES) as u64
    };
    let right = [bytes, &blake3::hash(bytes).as_bytes()[..16]].concat();
    for tail in [bytes, &right] {
        let len = pack_len(tail);
        let Ok(table) = read_table(tail, len) else { continue };
        let mut at = 0;
        for span in &table.chunks {
            assert_eq!(u64::from(span.offset), at, "chunks follow each other");
            at += u64::from(span.len);
        }
        assert!(at <= len, "chunks lie in the pack");
    }
}

fn pack_seeds() -> Vec<Vec<u8>> {
    let tail = |chunks: u8| {
        let mut pack = PackBuilder::new(PackKind::Tree, 1 << 10);
        (0..chunks).for_each(|n| pack.add(ChunkId([n; 32]), &[n; 10]));
        let bytes = pack.close().bytes;
        bytes[usize::from(chunks) * 10..bytes.len() - 16].to_vec()
    };
    vec![tail(0), tail(1), tail(5)]
}

fn audit(bytes: &[u8]) {
    exact(
        |bytes| {
            if let Some(record) = EventRecord::open(bytes) {
                assert!(AuditRecord::open(1, bytes).is_err(), "a record is of one kind");
                return postcard::to_vec(&(catalogue::audit::AUDIT_VERSION, &record)).ok();
            }
            let record = AuditRecord::open(1, bytes).ok()?;
            assert_eq!(record.head().seq, record.entry.seq);
            Some([&[catalogue::audit::AUDIT_VERSION], postcard::to_vec(&record).ok()?.as_slice()].concat())
        },
        bytes,
    );
}

fn audit_seeds() -> Vec<Vec<u8>> {
    let rows = fixtures(include_str!("../fixtures/node/rows-v1.txt"));
    rows.filter(|(name, _)| name.starts_with("42 ") && name.ends_with("value")).map(|(_, row)| row).collect()
}

/// Parses a value and formats it again.
fn shown<T: FromStr + Display>(bytes: &[u8]) -> Option<Vec<u8>> {
    let value: T = std::str::from_utf8(bytes).ok()?.parse().ok()?;
    Some(value.to_string().into())
}

/// Parses a value without formatting it again.
fn read<T>(read: impl Fn(&str) -> Option<T>, bytes: &[u8]) -> Option<Vec<u8>> {
    read(std::str::from_utf8(bytes).ok()?).map(|_| Vec::new())
}

const TEXTS: &[Recode] = &[
    shown::<Name>,
    shown::<Region>,
    shown::<NodeId>,
    shown::<SnapshotId>,
    shown::<AuditHead>,
    shown::<Policy>,
    shown::<retention::Policy>,
    shown::<retention::Span>,
    |bytes| read(|text| text.parse::<Bytes>().ok(), bytes),
    |bytes| read(|text| units::parse_duration(text).ok(), bytes),
    |bytes| {
        let day = |text: &str| units::parse_date(text).ok();
        let ms = day(std::str::from_utf8(bytes).ok()?)?;
        Some(units::rfc3339(ms).get(..10)?.into())
    },
];

fn text(bytes: &[u8]) {
    // Sizes and durations are only parsed.
    let check = |recode: Recode, bytes: &[u8]| {
        let read_only = recode(bytes).is_some_and(|again| again.is_empty());
        if !read_only {
            settles(recode, bytes);
        }
    };
    one_of(TEXTS, check, bytes);
}

fn text_seeds() -> Vec<Vec<u8>> {
    let words = [
        "docs",
        "aws/eu-west-1",
        "00000000000000ff",
        "1 region + 1 node",
        "1 provider",
        "last=3 daily=7 within-weekly=2y5m7d3h",
        "tag=0011223344556677+8899aabbccddeeff tag=none monthly=unlimited",
        "2y5m7d3h",
        "1.5GiB",
        "512M",
        "90s",
        "2027-01-31",
    ];
    let mut words: Vec<Vec<u8>> = words.iter().map(|word| word.as_bytes().to_vec()).collect();
    words.push("12:".bytes().chain([b'a'; 64]).collect());
    words.push(vec![b'b'; 64]);
    seeds_for(TEXTS, &words)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_text_has_a_seed() {
        let seeds = text_seeds();
        (0..TEXTS.len()).for_each(|which| {
            assert!(seeds.iter().any(|seed| usize::from(seed[0]) == which), "text {which}");
        });
    }
}
