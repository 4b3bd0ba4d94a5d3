//! Splits a large live set into parts.
//!
//! Each part covers a fixed range of ordinals and is named by its hash. The cluster asks only for
//! the parts that it lacks, so a checkpoint or a later backup sends only the ranges that changed.

use crate::error::{Error, Result};
use bytes::Bytes;
use roaring::RoaringTreemap;

/// When a live set is split, and how. The simulator uses tiny values.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PartSizes {
    /// A live set of up to this many bytes is sent whole.
    pub whole_bytes_max: usize,
    /// Ordinals in the range of one part, which takes at most about one bit for each.
    pub ordinals: u64,
}

impl Default for PartSizes {
    fn default() -> Self {
        PartSizes { whole_bytes_max: 256 << 10, ordinals: 1 << 22 }
    }
}

/// Splits an encoded live set into one encoded part for each range that has a member.
pub(crate) fn split(live: &[u8], ordinals: u64) -> Result<Vec<Bytes>> {
    let invalid = |e| Error::Invalid(format!("the live set is not a bitmap: {e}"));
    let set = RoaringTreemap::deserialize_from(live).map_err(invalid)?;
    let mut members = set.iter();
    let mut parts = Vec::new();
    let ordinals = ordinals.max(1);
    while let Some(member) = members.next() {
        let first = member - member % ordinals;
        let end = first.saturating_add(ordinals);
        let mut part = RoaringTreemap::new();
        part.insert_range(first..end.max(member));
        part.insert(member);
        part &= &set;
        part.optimize();
        let mut bytes = Vec::with_capacity(part.serialized_size());
        part.serialize_into(&mut bytes).expect("writing to memory does not fail");
        parts.push(bytes.into());
        members.advance_to(end);
    }
    Ok(parts)
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_core::limits::SNAPSHOT_BITMAP_BYTES_MAX;

    fn encode(set: &mut RoaringTreemap) -> Vec<u8> {
        let mut bytes = Vec::new();
        set.optimize();
        set.serialize_into(&mut bytes).unwrap();
        bytes
    }

    fn unite(parts: &[Bytes]) -> RoaringTreemap {
        parts
            .iter()
            .map(|part| RoaringTreemap::deserialize_from(&part[..]).unwrap())
            .fold(RoaringTreemap::new(), |a, b| a | b)
    }

    #[test]
    fn only_the_part_of_a_changed_range_changes() {
        let mut set: RoaringTreemap = (0..70_000).chain([1 << 32, 1 << 40, u64::MAX]).collect();
        let before = split(&encode(&mut set), 1_000).unwrap();
        assert_eq!((before.len(), unite(&before)), (73, set.clone()));
        set.remove(65_536);
        let after = split(&encode(&mut set), 1_000).unwrap();
        assert_eq!((0..73).filter(|at| before[*at] != after[*at]).collect::<Vec<_>>(), [65]);
        assert!(
            split(&encode(&mut RoaringTreemap::new()), 1_000).unwrap().is_empty() && split(&[1], 1).is_err()
        );
    }

    /// Replaces a random 1 % of 30 million chunks in each run, with sizes and limit divided by
    /// `scale`. Returns the first run whose live set is too large to be recorded whole.
    fn age(scale: u64, runs: u64) -> u64 {
        let chunks = 30_000_000 / scale;
        let limit = SNAPSHOT_BITMAP_BYTES_MAX / scale as usize;
        let mut ordinals: Vec<u32> = (0..chunks as u32).collect();
        let mut set = RoaringTreemap::new();
        let mut next = chunks;
        let mut random = 1u64;
        let mut too_large = None;
        set.insert_range(0..chunks);
        for run in 1..=runs {
            for _ in 0..chunks / 100 {
                random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                set.remove(
                    std::mem::replace(&mut ordinals[((random >> 32) % chunks) as usize], next as u32).into(),
                );
                set.insert(next);
                next += 1;
            }
            let whole = encode(&mut set);
            too_large = too_large.or((whole.len() > limit).then_some(run));
            let parts = split(&whole, PartSizes::default().ordinals / scale).unwrap();
            let largest = parts.iter().map(Bytes::len).max().unwrap();
            assert!(largest < limit / 7 && unite(&parts) == set, "run {run}");
            if run == runs || too_large == Some(run) {
                println!("run {run}: {} bytes in {} parts of at most {largest}", whole.len(), parts.len());
            }
        }
        too_large.unwrap()
    }

    #[test]
    fn an_ageing_source_outgrows_one_record_within_weeks_but_never_a_part() {
        assert!((10..20).contains(&age(32, 30)));
    }

    #[test]
    #[ignore = "ages 30 million chunks for a year"]
    fn ci_long_thirty_million_chunks_age_for_a_year() {
        assert!((10..20).contains(&age(1, 365)));
    }
}
