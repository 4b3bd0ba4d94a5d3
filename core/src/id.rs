//! Typed identifiers, so that a stripe id cannot be passed as a pack id, and the hashes that derive
//! them.

use data_encoding::HEXLOWER_PERMISSIVE;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// Text that is not a valid identifier.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("not a valid {kind}: expected {digits} hexadecimal digits")]
pub struct BadId {
    /// The expected kind of identifier.
    pub kind: &'static str,
    /// The expected number of digits.
    pub digits: usize,
}

/// Writes bytes as lower-case hexadecimal.
pub fn hex(bytes: &[u8]) -> String {
    HEXLOWER_PERMISSIVE.encode(bytes)
}

/// Reads exactly `N` bytes of hexadecimal.
pub fn unhex<const N: usize>(text: &str) -> Option<[u8; N]> {
    HEXLOWER_PERMISSIVE.decode(text.as_bytes()).ok()?.try_into().ok()
}

/// BLAKE3 over length-prefixed parts, so that moving bytes between parts changes the hash. Callers
/// pass a label as the first part, for domain separation.
pub fn hash_parts(parts: &[&[u8]]) -> [u8; 32] {
    // Most inputs are rows of the catalogue, for which the calls of a hasher cost more than the hashing.
    let mut joined = [0; 512];
    if parts.iter().map(|part| 8 + part.len()).sum::<usize>() <= joined.len() {
        let mut len = 0;
        for part in parts {
            joined[len..][..8].copy_from_slice(&(part.len() as u64).to_le_bytes());
            joined[len + 8..][..part.len()].copy_from_slice(part);
            len += 8 + part.len();
        }
        return *blake3::hash(&joined[..len]).as_bytes();
    }
    let mut hasher = blake3::Hasher::new();
    for part in parts {
        hasher.update(&(part.len() as u64).to_le_bytes()).update(part);
    }
    *hasher.finalize().as_bytes()
}

/// The first `N` bytes of [`hash_parts`].
pub fn sum_parts<const N: usize>(parts: &[&[u8]]) -> [u8; N] {
    let hash = hash_parts(parts);
    std::array::from_fn(|at| hash[at])
}

macro_rules! byte_id {
    ($(#[$doc:meta])* $name:ident, $len:literal, $kind:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub struct $name(pub [u8; $len]);

        impl $name {
            /// Length in bytes.
            pub const LEN: usize = $len;
            /// The raw bytes.
            pub fn as_bytes(&self) -> &[u8] {
                &self.0
            }
            /// Takes exactly `LEN` bytes.
            pub fn from_slice(bytes: &[u8]) -> Result<Self, BadId> {
                bytes.try_into().map(Self).map_err(|_| BadId { kind: $kind, digits: $len * 2 })
            }
            /// The first eight hex digits, for display.
            pub fn short(&self) -> String {
                hex(&self.0[..4])
            }
        }
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&hex(&self.0))
            }
        }
        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.short())
            }
        }
        impl FromStr for $name {
            type Err = BadId;
            fn from_str(text: &str) -> Result<Self, BadId> {
                unhex(text).map(Self).ok_or(BadId { kind: $kind, digits: $len * 2 })
            }
        }
    };
}

byte_id!(
    /// A chunk: keyed BLAKE3 of its plaintext, made by the client; nodes cannot recompute it.
    ChunkId,
    32,
    "chunk id"
);
byte_id!(
    /// A pack: BLAKE3 of its bytes.
    PackId,
    32,
    "pack id"
);
byte_id!(
    /// A stripe: one coding of one pack, see [`StripeId::of`].
    StripeId,
    16,
    "stripe id"
);
byte_id!(
    /// Root hash over the payload of one shard, see `shard.rs`.
    ShardHash,
    32,
    "shard hash"
);
byte_id!(
    /// A repository.
    RepoId,
    16,
    "repository id"
);
byte_id!(
    /// A client's fenced write lease.
    SessionId,
    16,
    "session id"
);
byte_id!(
    /// A snapshot.
    SnapshotId,
    32,
    "snapshot id"
);
byte_id!(
    /// A cluster, generated at random during bootstrap.
    ClusterId,
    16,
    "cluster id"
);

byte_id!(
    /// A record of the audit chain, see `catalogue/audit.rs`.
    AuditHash,
    32,
    "audit hash"
);
byte_id!(
    /// An export of the catalogue.
    ExportId,
    16,
    "export id"
);
byte_id!(
    /// A part of a live set: the hash of its bytes.
    LivePartId,
    32,
    "live part id"
);

/// A node: the first eight bytes of the BLAKE3 hash of its public key, so that a new key is a new
/// node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct NodeId(pub u64);

impl NodeId {
    /// The id that belongs to a public key (its SubjectPublicKeyInfo, DER).
    pub fn of_public_key(spki_der: &[u8]) -> Self {
        let hash = blake3::hash(spki_der);
        let mut first = [0u8; 8];
        first.copy_from_slice(&hash.as_bytes()[..8]);
        NodeId(u64::from_be_bytes(first))
    }
}
impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}
impl fmt::Debug for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", self.0 >> 32)
    }
}
impl FromStr for NodeId {
    type Err = BadId;
    fn from_str(text: &str) -> Result<Self, BadId> {
        unhex::<8>(text).map(|b| NodeId(u64::from_be_bytes(b))).ok_or(BadId { kind: "node id", digits: 16 })
    }
}

/// One shard of one stripe. `index < k` is a data shard, the rest is parity.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct ShardId {
    /// The stripe that the shard belongs to.
    pub stripe: StripeId,
    /// Position in the stripe, below n.
    pub index: u8,
}
impl fmt::Display for ShardId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.stripe, self.index)
    }
}

/// Dense, cluster-wide pack number that the catalogue assigns at commit. Never reused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct PackNo(pub u64);

/// Dense number the catalogue gives each chunk of a repository; never reused, never changed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Ordinal(pub u64);

impl PackId {
    /// The id of these pack bytes.
    pub fn of(pack: &[u8]) -> Self {
        PackId(*blake3::hash(pack).as_bytes())
    }
    /// The id of a pack that is given in consecutive parts.
    pub fn of_parts(parts: &[bytes::Bytes]) -> Self {
        let mut hasher = blake3::Hasher::new();
        parts.iter().for_each(|part| _ = hasher.update(part));
        PackId(*hasher.finalize().as_bytes())
    }
}

impl StripeId {
    /// The id of the stripe that encodes `pack` as k + m with `codec`. It is deterministic, so
    /// uploads are idempotent. Each k + m has its own id, so two stripes can coexist during
    /// re-encoding.
    pub fn of(repo: RepoId, pack: PackId, k: u8, m: u8, codec: u8) -> Self {
        let mut hasher = blake3::Hasher::new_derive_key("farshore 2026 stripe id");
        hasher.update(repo.as_bytes()).update(pack.as_bytes()).update(&[k, m, codec]);
        let mut id = [0u8; 16];
        id.copy_from_slice(&hasher.finalize().as_bytes()[..16]);
        StripeId(id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_round_trips_and_rubbish_is_refused() {
        let id = StripeId([0xa5; 16]);
        assert_eq!(id.to_string().parse(), Ok(id));
        assert!("a5".parse::<StripeId>().is_err());
        assert!("zz".repeat(16).parse::<StripeId>().is_err());
        let node = NodeId(0x0123_4567_89ab_cdef);
        assert_eq!(node.to_string().parse(), Ok(node));
    }

    #[test]
    fn parts_do_not_run_together() {
        assert_ne!(hash_parts(&[b"ab", b"c"]), hash_parts(&[b"a", b"bc"]));
        assert_ne!(hash_parts(&[b"a", b""]), hash_parts(&[b"a"]));
    }

    #[test]
    fn another_scheme_is_another_stripe() {
        let repo = RepoId([1; 16]);
        let pack = PackId([2; 32]);
        assert_ne!(StripeId::of(repo, pack, 4, 2, 1), StripeId::of(repo, pack, 8, 4, 1));
    }
}
