//! Selects the packs whose data a check reads.

use crate::crypto::checksum;
use farshore_core::catalogue::PackRecord;
use farshore_core::id::PackNo;

/// A selection of a repository's packs.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub enum Subset {
    /// No packs.
    #[default]
    Nothing,
    /// All packs.
    All,
    /// Part `n` of `m`, counted from 1. The `m` parts together cover every pack.
    Part(u64, u64),
    /// A new random sample of about this size on each run; at least one pack.
    Sample(Share),
    /// This much data starting at the given pack, wrapping around at the end. Pass the previous
    /// run's [`Report::next`](super::Report::next).
    From(PackNo, Share),
}

/// An amount of pack data.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Share {
    /// Percentage of all pack bytes.
    Percent(f64),
    /// Bytes of packs.
    Bytes(u64),
}

/// The text is not a valid [`Subset`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} is not a valid subset: give N/PARTS such as 1/10, a percentage such as 2.5%, or a size such as 50G"
)]
pub struct BadSubset(String);

impl std::str::FromStr for Subset {
    type Err = BadSubset;
    fn from_str(text: &str) -> Result<Self, BadSubset> {
        let bad = || BadSubset(text.into());
        if let Some((part, parts)) = text.split_once('/') {
            let number = |text: &str| text.trim().parse::<u64>().map_err(|_| bad());
            let part = number(part)?;
            let parts = number(parts)?;
            return if (1..=parts).contains(&part) { Ok(Subset::Part(part, parts)) } else { Err(bad()) };
        }
        if let Some(percent) = text.strip_suffix('%') {
            let percent: f64 = percent.trim().parse().map_err(|_| bad())?;
            return if percent > 0.0 && percent <= 100.0 {
                Ok(Subset::Sample(Share::Percent(percent)))
            } else {
                Err(bad())
            };
        }
        let size: farshore_core::units::Bytes = text.parse().map_err(|_| bad())?;
        Ok(Subset::Sample(Share::Bytes(size.0)))
    }
}

/// Selects the packs to read, one at a time in pack order.
pub(super) struct PackSelector {
    pub(super) subset: Subset,
    /// Bytes of all packs.
    total: u64,
    /// Bytes left to read, for [`Subset::From`].
    pub(super) left: u64,
    salt: [u8; 16],
    /// The lowest sample key of any pack. That pack is always selected, so a sample is never empty.
    lowest: u64,
}

impl PackSelector {
    pub(super) fn new(subset: Subset, total: u64, salt: [u8; 16], lowest: u64) -> Self {
        let left = match subset {
            Subset::From(_, Share::Bytes(bytes)) => bytes,
            Subset::From(_, Share::Percent(percent)) => (total as f64 * percent / 100.0).ceil() as u64,
            _ => 0,
        };
        PackSelector { subset, total, left, salt, lowest }
    }

    pub(super) fn takes(&mut self, pack: &PackRecord) -> bool {
        match self.subset {
            Subset::Nothing => false,
            Subset::All => true,
            // Pack ids are hashes, so the parts have similar sizes regardless of write order.
            Subset::Part(part, parts) => first_bytes(pack.id.as_bytes()) % parts == part - 1,
            Subset::Sample(share) => {
                let wanted = match share {
                    Share::Percent(percent) => percent / 100.0,
                    Share::Bytes(bytes) => bytes as f64 / self.total.max(1) as f64,
                };
                let key = sample_key(&self.salt, pack);
                key == self.lowest || (key as f64) < wanted * u64::MAX as f64
            }
            Subset::From(..) => {
                let takes = self.left > 0;
                self.left = self.left.saturating_sub(pack.len);
                takes
            }
        }
    }
}

/// Returns a pack's pseudo-random sample key for this salt.
pub(super) fn sample_key(salt: &[u8; 16], pack: &PackRecord) -> u64 {
    first_bytes(&checksum(&[salt, pack.id.as_bytes()]))
}

fn first_bytes(bytes: &[u8]) -> u64 {
    bytes.first_chunk().copied().map_or(0, u64::from_le_bytes)
}
