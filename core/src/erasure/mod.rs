//! Reed-Solomon over GF(2^8), polynomial 0x11D, with a systematic Vandermonde matrix. The output is
//! identical to that of `reed-solomon-erasure`, so shards can be decoded without Farshore.

mod codec;
mod kernel;

pub use codec::{Codec, ErasureError, mul_add};

use crate::limits::{PROVIDER_SPREAD_MAX, STRIPE_SHARDS_MAX};
use crate::mutant::{Mutant, mutant};
use serde::{Deserialize, Serialize};
use std::fmt;

/// Codec id in shard headers and stripe ids: plain Reed-Solomon as above.
pub const CODEC_RS: u8 = 1;

/// Stored spread bytes from this value on hold a region limit and a provider limit.
const TWO_LIMITS: u8 = 128;

/// k data and m parity shards, and the most shards that one region and one provider may hold.
/// A value of this type is always usable.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash, Serialize, Deserialize)]
#[serde(try_from = "[u8; 3]", into = "[u8; 3]")]
pub struct Scheme {
    k: u8,
    m: u8,
    spread: u8,
    provider_spread: Option<u8>,
}

/// Invalid scheme parameters.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "no code has k={k}, m={m}, spread={spread}: k, m and spread are at least 1 and k + m at most {STRIPE_SHARDS_MAX}; \
     a limit per provider is at least the spread and at most {PROVIDER_SPREAD_MAX}"
)]
pub struct BadScheme {
    k: u8,
    m: u8,
    spread: u8,
}

impl Scheme {
    /// Validates the parameters.
    pub fn new(k: u8, m: u8, spread: u8) -> Result<Self, BadScheme> {
        let n = usize::from(k) + usize::from(m);
        if k == 0 || m == 0 || spread == 0 || n > STRIPE_SHARDS_MAX {
            return Err(BadScheme { k, m, spread });
        }
        // Any spread above the stripe's width means the same, so the high values are free for
        // storage.
        Ok(Scheme { k, m, spread: spread.min(TWO_LIMITS - 1), provider_spread: None })
    }
    /// The same code with at most `limit` shards at one provider. Needs feature level 8.
    pub fn with_provider_spread(self, limit: u8) -> Result<Self, BadScheme> {
        if !(self.spread..=PROVIDER_SPREAD_MAX).contains(&limit) {
            return Err(BadScheme { k: self.k, m: self.m, spread: self.spread });
        }
        Ok(Scheme { provider_spread: Some(limit), ..self })
    }
    /// The same code without a limit per provider.
    #[must_use]
    pub fn without_provider_spread(self) -> Self {
        Scheme { provider_spread: None, ..self }
    }
    /// Data shards. Any k of the n shards recover the pack.
    pub fn k(self) -> usize {
        usize::from(self.k)
    }
    /// Parity shards.
    pub fn m(self) -> usize {
        usize::from(self.m)
    }
    /// All shards.
    pub fn n(self) -> usize {
        self.k() + self.m()
    }
    /// Most shards one region may hold.
    pub fn spread(self) -> u8 {
        self.spread
    }
    /// Most shards one provider may hold, if the scheme limits that.
    pub fn provider_spread(self) -> Option<u8> {
        self.provider_spread
    }
    /// Most shards that placement gives one provider: all of them, unless the scheme has a limit.
    pub fn per_provider(self) -> usize {
        self.provider_spread.filter(|_| !mutant(Mutant::IgnoreProviders)).map_or(self.n(), usize::from)
    }
    /// The limits in words, such as "at most 2 with one provider".
    pub fn limits(self) -> String {
        let spread = self.spread;
        match self.provider_spread {
            None => format!("at most {spread} in one region"),
            Some(limit) if limit == spread => format!("at most {limit} with one provider"),
            Some(limit) => format!("at most {limit} with one provider and {spread} in one region"),
        }
    }
    /// Payload length of each shard of a pack of `pack_len` bytes: an equal share, rounded up to 64
    /// bytes so that wide vectors stay aligned. The pack is padded with zeros to k times this.
    pub fn shard_len(self, pack_len: u64) -> u64 {
        pack_len.div_ceil(self.k() as u64).next_multiple_of(64)
    }
}

impl TryFrom<(u8, u8, u8)> for Scheme {
    type Error = BadScheme;
    fn try_from((k, m, spread): (u8, u8, u8)) -> Result<Self, BadScheme> {
        Scheme::new(k, m, spread)
    }
}
impl From<Scheme> for (u8, u8, u8) {
    fn from(s: Scheme) -> Self {
        (s.k, s.m, s.spread)
    }
}
/// The stored form, in shard headers and the catalogue (docs/reference/format/shard.md).
impl From<Scheme> for [u8; 3] {
    fn from(s: Scheme) -> Self {
        let both = |limit: u8| TWO_LIMITS + (limit - 1) * PROVIDER_SPREAD_MAX + (s.spread - 1);
        [s.k, s.m, s.provider_spread.map_or(s.spread, both)]
    }
}
impl TryFrom<[u8; 3]> for Scheme {
    type Error = BadScheme;
    fn try_from([k, m, spread]: [u8; 3]) -> Result<Self, BadScheme> {
        let Some(both) = spread.checked_sub(TWO_LIMITS) else { return Scheme::new(k, m, spread) };
        Scheme::new(k, m, both % PROVIDER_SPREAD_MAX + 1)?
            .with_provider_spread(both / PROVIDER_SPREAD_MAX + 1)
    }
}
impl fmt::Display for Scheme {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}+{}", self.k, self.m)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_stored_spread_is_one_scheme_or_refused() {
        let decoded = (0..=u8::MAX).filter_map(|byte| Some((byte, Scheme::try_from([4, 2, byte]).ok()?)));
        let decoded: Vec<_> = decoded.collect();
        assert!(decoded.iter().all(|(byte, scheme)| <[u8; 3]>::from(*scheme) == [4, 2, *byte]));
        assert_eq!(decoded.len(), 127 + 11 * 12 / 2);
    }

    #[test]
    fn the_stored_form_is_fixed() {
        let plain = Scheme::new(4, 2, 2).unwrap();
        assert_eq!(<[u8; 3]>::from(plain), [4, 2, 2]);
        assert_eq!(<[u8; 3]>::from(plain.with_provider_spread(2).unwrap()), [4, 2, 140]);
        assert!(plain.with_provider_spread(1).is_err() && plain.with_provider_spread(12).is_err());
    }
}
