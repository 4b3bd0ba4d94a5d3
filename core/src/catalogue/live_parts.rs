//! Live sets in parts. A snapshot whose live set is large stores a manifest in its place:
//!
//! ```text
//! manifest: magic 7 | version 1 | part ids, 32 bytes each
//! ```
//!
//! Each part is a live set of its own, and the snapshot needs their union. A bitmap cannot start
//! with the magic, so a node that knows no manifests refuses one.
//!
//! A live set must fit one Raft entry of 4 MiB, and a full backup does not shrink it, because known
//! chunks keep their ordinals. So a client splits one above 256 KiB into ranges of 4,194,304 ordinals, of
//! at most about 512 KiB each. It commits a manifest of their hashes, with up to 131,071 parts, and then
//! sends those that the cluster lacks. The client thus keeps no state, and snapshots share equal parts.
//!
//! A part is checked and counts as live from its own commit on, like a checkpoint, so the safety argument
//! of garbage collection is unchanged. Parts are reference-counted, and a session holds one until a
//! snapshot adopts it.

use crate::id::{LivePartId, hash_parts};

const HEAD: &[u8; 8] = b"fsparts\x01";

/// Returns the id of a part with these bytes.
pub fn part_id(bytes: &[u8]) -> LivePartId {
    LivePartId(hash_parts(&[b"farshore live part", bytes]))
}

/// Encodes a manifest.
pub fn encode_manifest(parts: impl IntoIterator<Item = LivePartId>) -> Vec<u8> {
    HEAD.iter().copied().chain(parts.into_iter().flat_map(|part| part.0)).collect()
}

/// Decodes the live set of a snapshot record as a manifest. Returns `None` if it is not one.
pub fn decode_manifest(live: &[u8]) -> Option<Vec<LivePartId>> {
    let (ids, rest) = live.strip_prefix(HEAD)?.as_chunks();
    rest.is_empty().then(|| ids.iter().copied().map(LivePartId).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_is_stable_and_truncation_is_noticed() {
        let parts = [LivePartId([7; 32]), part_id(b"x")];
        let bytes = encode_manifest(parts);
        assert_eq!(bytes[..40], [&b"fsparts\x01"[..], &[7; 32]].concat());
        assert_eq!(decode_manifest(&bytes).unwrap(), parts);
        assert_eq!(decode_manifest(&bytes[..bytes.len() - 1]), None);
        assert_eq!(decode_manifest(&[0; 8]), None);
    }
}
