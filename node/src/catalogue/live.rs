//! Live sets of snapshots: compressed bitmaps of ordinals. This is the node's only use of the
//! `roaring` crate. The bytes come from clients and are validated before use.

use super::ordinals::{Bits, Ordinals, SEGMENT};
use farshore_core::id::Ordinal;
use farshore_core::limits::SNAPSHOT_BITMAP_BYTES_MAX;
use roaring::RoaringTreemap;

/// Bytes that are not a valid live set.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("live set {0}")]
pub struct BadLiveSet(&'static str);

/// Ordinals of every chunk that a snapshot references.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct LiveSet(RoaringTreemap);

impl LiveSet {
    /// Decodes a serialised `RoaringTreemap`. Only the canonical form is accepted: no repeated or
    /// empty parts and no trailing bytes. This keeps memory proportional to the input, and equal
    /// sets have equal encodings.
    pub fn decode(bytes: &[u8]) -> Result<Self, BadLiveSet> {
        if bytes.len() > SNAPSHOT_BITMAP_BYTES_MAX {
            return Err(BadLiveSet("is too large"));
        }
        let set = RoaringTreemap::deserialize_from(bytes).map_err(|_| BadLiveSet("is not a bitmap"))?;
        if set.bitmaps().any(|(_, bitmap)| bitmap.is_empty()) {
            return Err(BadLiveSet("has an empty part"));
        }
        let set = LiveSet(set);
        if set.encode() != bytes {
            return Err(BadLiveSet("is not in canonical form"));
        }
        Ok(set)
    }

    /// Serialises the set for [`LiveSet::decode`].
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.0.serialized_size());
        self.0.serialize_into(&mut bytes).expect("writing to memory cannot fail");
        bytes
    }

    /// Number of ordinals in the set.
    pub fn len(&self) -> u64 {
        self.0.len()
    }

    /// Whether the set is empty.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Up to `limit` ordinals that are not below `next`.
    pub fn from_on(&self, next: Ordinal, limit: usize) -> Vec<Ordinal> {
        let mut ordinals = self.0.iter();
        ordinals.advance_to(next.0);
        ordinals.take(limit).map(Ordinal).collect()
    }

    /// Numbers of the segments that contain a member, ascending.
    pub(crate) fn segments(&self) -> impl Iterator<Item = Ordinal> + '_ {
        let mut ordinals = self.0.iter();
        std::iter::from_fn(move || {
            let segment = ordinals.next()? / SEGMENT;
            ordinals.advance_to((segment + 1).saturating_mul(SEGMENT));
            Some(Ordinal(segment))
        })
    }

    /// Whether the set contains any of these ordinals.
    pub(crate) fn needs_any(&self, of: &Ordinals) -> bool {
        of.runs().any(|(from, to)| {
            let mut ordinals = self.0.iter();
            ordinals.advance_to(from);
            ordinals.next().is_some_and(|ordinal| ordinal < to)
        })
    }

    /// Whether the set contains this ordinal.
    pub(crate) fn contains(&self, ordinal: Ordinal) -> bool {
        self.0.contains(ordinal.0)
    }

    /// How many of these ordinals the set contains.
    pub(crate) fn count(&self, of: &Ordinals) -> u64 {
        of.runs().map(|(from, to)| self.0.range_cardinality(from..to)).sum()
    }

    /// Whether the two sets intersect.
    pub(crate) fn intersects(&self, other: &LiveSet) -> bool {
        !self.0.is_disjoint(&other.0)
    }

    /// Inserts these ordinals. Adjacent runs take almost no extra memory.
    pub(crate) fn put(&mut self, of: &Ordinals) {
        of.runs().for_each(|(from, to)| {
            self.0.insert_range(from..to);
        });
    }

    /// The members within one segment, as a bitmap.
    pub(crate) fn bits_of(&self, segment: Ordinal) -> Bits {
        let mut bits = Bits::default();
        let first = segment.0.saturating_mul(SEGMENT);
        let mut ordinals = self.0.iter();
        ordinals.advance_to(first);
        ordinals.take_while(|o| *o - first < SEGMENT).for_each(|o| bits.set((o - first) as u16));
        bits
    }

    /// Returns the set without the members of `other`.
    pub(crate) fn without(&self, other: &LiveSet) -> LiveSet {
        LiveSet(&self.0 - &other.0)
    }

    /// Inserts every member of `other`.
    pub(crate) fn add(&mut self, other: &LiveSet) {
        self.0 |= &other.0;
    }
}

impl FromIterator<Ordinal> for LiveSet {
    fn from_iter<I: IntoIterator<Item = Ordinal>>(ordinals: I) -> Self {
        LiveSet(ordinals.into_iter().map(|ordinal| ordinal.0).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn sets_round_trip(ordinals in prop::collection::vec(0..200_000u64, 0..300), far: u64) {
            let set: LiveSet = ordinals.into_iter().chain([far]).map(Ordinal).collect();
            prop_assert_eq!(LiveSet::decode(&set.encode()).unwrap(), set);
        }

        #[test]
        fn corrupt_bytes_are_refused_or_canonical(
            ordinals in prop::collection::vec(0..200_000u64, 0..100),
            flips in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 0..4),
            cut: prop::sample::Index,
        ) {
            let mut bytes = ordinals.into_iter().map(Ordinal).collect::<LiveSet>().encode();
            for (at, byte) in flips {
                let at = at.index(bytes.len());
                bytes[at] ^= byte;
            }
            bytes.truncate(cut.index(bytes.len() + 1));
            if let Ok(set) = LiveSet::decode(&bytes) {
                prop_assert_eq!(set.encode(), bytes);
                prop_assert!(set.from_on(Ordinal(0), 10).len() as u64 <= set.len());
            }
        }
    }

    #[test]
    fn set_queries() {
        let range = |first, len| Ordinals::range(Ordinal(first), len);
        let set: LiveSet = [3, 4, 1 << 40].into_iter().map(Ordinal).collect();
        assert_eq!(set.from_on(Ordinal(4), 9), [Ordinal(4), Ordinal(1 << 40)]);
        assert_eq!(set.from_on(Ordinal(4), 1), [Ordinal(4)]);
        assert_eq!(set.segments().collect::<Vec<_>>(), [Ordinal(0), Ordinal(1 << 24)]);
        assert!(
            set.needs_any(&range(0, 4)) && !set.needs_any(&range(0, 3)) && !set.needs_any(&range(5, 100))
        );
        assert_eq!([set.count(&range(0, 4)), set.count(&range(3, 2)), set.count(&range(5, 9))], [1, 2, 0]);
        assert_eq!(set.bits_of(Ordinal(0)).common(&set.bits_of(Ordinal(0))).collect::<Vec<_>>(), [3, 4]);
        assert!(set.bits_of(Ordinal(1)).is_empty() && !set.bits_of(Ordinal(1 << 24)).is_empty());
        let runs: LiveSet = (0..100_000).map(Ordinal).collect();
        assert_eq!(LiveSet::decode(&runs.encode()).unwrap(), runs);
    }

    #[test]
    fn only_the_canonical_form_is_taken() {
        let mut bytes = [7].into_iter().map(Ordinal).collect::<LiveSet>().encode();
        bytes.push(0);
        assert!(LiveSet::decode(&bytes).is_err());
        let mut optimised = RoaringTreemap::from_iter(0..100_000u64);
        optimised.optimize();
        let mut bytes = Vec::new();
        optimised.serialize_into(&mut bytes).unwrap();
        assert!(LiveSet::decode(&bytes).is_ok(), "runs are canonical too");
        assert!(LiveSet::decode(&u64::MAX.to_le_bytes()).is_err());
    }
}
