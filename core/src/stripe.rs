//! Encodes a pack into shards. Each stripe is verified by decoding it once before it is uploaded.
//!
//! Each check follows the hashing of the shards. A bit that flips before that fails the check, and
//! one that flips later fails its shard's hash.

use crate::catalogue::{PackCommit, ShardRecord};
use crate::erasure::{Codec, Scheme};
use crate::id::{ClusterId, PackId, RepoId, SessionId};
use crate::pack::{Pack, PackBuilder, read_table};
use crate::peer::ShardPut;
use crate::shard::{PackInfo, hash_shard};
use bytes::{Bytes, BytesMut};

/// The owner and erasure scheme of the stripes of one run.
#[derive(Clone, Copy, Debug)]
pub struct Coding {
    /// The destination cluster.
    pub cluster: ClusterId,
    /// The owning repository.
    pub repo: RepoId,
    /// The session that commits the packs, or `None` for packs that the cluster writes.
    pub session: Option<SessionId>,
    /// k, m and spread.
    pub scheme: Scheme,
}

/// An encoded pack, ready for upload.
pub struct Stripe {
    /// The pack.
    pub pack: Pack,
    /// Its shards, in the order of their indexes.
    pub puts: Vec<ShardPut>,
}

impl Stripe {
    /// The commit record for this pack with the given shard locations.
    pub fn to_commit(&self, shards: Vec<ShardRecord>) -> PackCommit {
        let header = &self.puts.first().expect("a stripe has at least two shards").header;
        PackCommit {
            id: self.pack.id,
            kind: self.pack.kind,
            len: self.pack.bytes.len() as u64,
            chunks: self.pack.chunks.clone(),
            scheme: header.scheme,
            shard_len: header.payload_len,
            shards,
        }
    }
}

/// A stripe failed verification directly after encoding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("stripe of pack {id} is wrong right after coding: the memory or processor of this machine is failing", id = .0.short())]
pub struct Miscoded(pub PackId);

/// Closes and encodes a pack. This is CPU-heavy, so run it through `compute`. The caller must then
/// verify [`Pack::sealed_chunks`], which may have waited in memory for long.
pub fn encode(coding: Coding, pack: PackBuilder) -> Result<Stripe, Miscoded> {
    Ok(encode_in(coding, pack, BytesMut::new())?.0)
}

/// Like [`encode`], with the parity shards in a used buffer, which it also returns.
pub fn encode_in(coding: Coding, pack: PackBuilder, parity: BytesMut) -> Result<(Stripe, Bytes), Miscoded> {
    // With the padding in place, the last data shard needs no copy.
    let len = coding.scheme.shard_len(pack.len() as u64) as usize * coding.scheme.k();
    let (pack, padded) = pack.close_padded(len);
    let (puts, parity) = shards_of_padded(coding, pack.id, pack.bytes.len(), padded, parity)?;
    if !read_table(&pack.bytes, pack.bytes.len() as u64).is_ok_and(|table| table.chunks == pack.chunks) {
        return Err(Miscoded(pack.id));
    }
    Ok((Stripe { pack, puts }, parity))
}

/// Encodes arbitrary bytes like a pack. `id` is their hash. As expensive as [`encode`].
pub fn shards_of(coding: Coding, id: PackId, bytes: Bytes) -> Result<Vec<ShardPut>, Miscoded> {
    let mut left = bytes.len();
    let (puts, _) = shards_of_padded(coding, id, left, bytes, BytesMut::new())?;
    let data = Vec::from_iter(puts.iter().map(|put| {
        let len = left.min(put.payload.len());
        left -= len;
        put.payload.slice(..len)
    }));
    if PackId::of_parts(&data) == id { Ok(puts) } else { Err(Miscoded(id)) }
}

fn shards_of_padded(
    coding: Coding,
    id: PackId,
    len: usize,
    bytes: Bytes,
    parity: BytesMut,
) -> Result<(Vec<ShardPut>, Bytes), Miscoded> {
    let Coding { cluster, repo, session, scheme } = coding;
    let info = PackInfo { cluster, repo, pack: id, pack_len: len as u64, scheme };
    let codec = Codec::new(scheme);
    let (shards, parity) = codec.encode_pack_in(bytes, parity);
    let put = |(index, payload): (u8, Bytes)| {
        let (hash, _) = hash_shard(info.shard(index), &payload);
        ShardPut { header: info.header(index, hash), payload, session }
    };
    let puts = (0u8..).zip(shards.clone()).map(put).collect();
    if codec.verify_by_decoding(&shards, seed(&id)) { Ok((puts, parity)) } else { Err(Miscoded(id)) }
}

/// A deterministic per-pack seed that selects the shards used for verification.
fn seed(pack: &PackId) -> u64 {
    pack.0.first_chunk().copied().map_or(0, u64::from_le_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn coding() -> Coding {
        let scheme = Scheme::new(4, 2, 2).unwrap();
        Coding { cluster: ClusterId([1; 16]), repo: RepoId([2; 16]), session: None, scheme }
    }

    #[test]
    fn bytes_that_changed_since_they_were_hashed_are_not_encoded() {
        for len in [1, 256, 1_001] {
            let mut bytes = vec![7; len];
            let id = PackId::of(&bytes);
            assert!(shards_of(coding(), id, bytes.clone().into()).is_ok());
            bytes[len - 1] ^= 1;
            assert_eq!(shards_of(coding(), id, bytes.into()).err(), Some(Miscoded(id)));
        }
    }
}
