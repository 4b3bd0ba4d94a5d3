//! The keys of the local cache of block hashes. They never change, and a put-only key has them too.

use super::aead::{self, SALT_BYTES, message_key};
use super::keys::RepoKeys;
use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use zeroize::Zeroizing;

pub(crate) struct BlockKeys {
    hash: LessSafeKey,
    seal: Zeroizing<[u8; 32]>,
}

impl BlockKeys {
    pub fn of(keys: &RepoKeys) -> Self {
        let derive = |context| Zeroizing::new(blake3::derive_key(context, &keys.id));
        let hash = UnboundKey::new(&AES_256_GCM, &*derive("farshore 2027 block hash key"));
        let hash = LessSafeKey::new(hash.expect("the key is 32 bytes long"));
        BlockKeys { hash, seal: derive("farshore 2027 block cache seal key") }
    }

    /// Half of the block's GCM tag, which is several times faster than BLAKE3 on so few bytes.
    ///
    /// With a fixed nonce that is a universal hash: two blocks collide by chance alone, even if an attacker chose them.
    /// But its values would reveal its key, so they must be stored only inside [`Self::seal`].
    pub(crate) fn hash<const N: usize>(&self, block: &[u8; N]) -> [u8; 8] {
        let nonce = Nonce::assume_unique_for_key([0; 12]);
        let tag = self.hash.seal_in_place_separate_tag(nonce, Aad::empty(), &mut block.clone());
        *tag.expect("a block is short").as_ref().first_chunk().expect("a tag has 16 bytes")
    }

    /// The salt is a keyed hash of the plaintext, so this needs no randomness.
    pub(crate) fn seal(&self, purpose: &[u8], plain: &[u8]) -> Vec<u8> {
        let hash = message_key(&self.seal, &[b"salt", purpose, plain]);
        let salt = *hash.first_chunk::<SALT_BYTES>().expect("a hash is longer");
        let mut sealed = [&salt[..], plain].concat();
        aead::seal(&message_key(&self.seal, &[b"key ", &salt]), purpose, salt, &mut sealed);
        sealed
    }

    pub fn open<'a>(&self, purpose: &[u8], sealed: &'a mut [u8]) -> Option<&'a [u8]> {
        let key = message_key(&self.seal, &[b"key ", sealed.get(..SALT_BYTES)?]);
        Some(aead::open(&key, purpose, sealed).ok()?)
    }
}
