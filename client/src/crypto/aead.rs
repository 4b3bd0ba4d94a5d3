//! The AES-256-GCM primitives. A sealed message is `salt | ciphertext | tag`, and its key is
//! derived from the salt and used only once.

use crate::error::Error;
use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};

/// Length of the random salt that precedes every sealed message.
pub(crate) const SALT_BYTES: usize = 16;
/// Sealing overhead: the leading salt and the trailing tag.
pub(crate) const SEAL_BYTES: usize = SALT_BYTES + 16;

/// Why sealed bytes could not be opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BrokenSeal {
    /// They were altered or truncated, belong to another repository, or were sealed with another
    /// key.
    #[error("seal is broken: the bytes were altered or belong elsewhere")]
    Altered,
    /// They were sealed in an epoch newer than the known ones.
    #[error("it is sealed with keys of epoch {0}, which are not known here")]
    Later(u16),
}

impl BrokenSeal {
    /// Converts this to a client error about `what`.
    pub fn of(self, what: impl Into<String>) -> Error {
        match self {
            BrokenSeal::Altered => Error::corrupt(what, self),
            BrokenSeal::Later(epoch) => Error::LaterKeys { what: what.into(), epoch },
        }
    }
}

/// Derives a single-use key from the parts that make a message unique.
pub(super) fn message_key(key: &[u8; 32], parts: &[&[u8]]) -> [u8; 32] {
    let mut hasher = blake3::Hasher::new_keyed(key);
    parts.iter().for_each(|part| {
        hasher.update(part);
    });
    *hasher.finalize().as_bytes()
}

/// The nonce is zero because each key is used for one message only.
fn cipher(key: &[u8; 32]) -> (LessSafeKey, Nonce) {
    let key = UnboundKey::new(&AES_256_GCM, key).expect("the key is 32 bytes long");
    (LessSafeKey::new(key), Nonce::assume_unique_for_key([0; 12]))
}

/// Encrypts in place: writes `salt` over the first bytes of `buffer` and appends the tag.
pub(super) fn seal(key: &[u8; 32], aad: &[u8], salt: [u8; SALT_BYTES], buffer: &mut Vec<u8>) {
    let (cipher, nonce) = cipher(key);
    let (front, plain) = buffer.split_at_mut(SALT_BYTES);
    front.copy_from_slice(&salt);
    let tag = cipher
        .seal_in_place_separate_tag(nonce, Aad::from(aad), plain)
        .expect("a chunk is far below the length limit of the cipher");
    buffer.extend_from_slice(tag.as_ref());
}

/// Decrypts in place and returns the plaintext.
pub(super) fn open<'a>(key: &[u8; 32], aad: &[u8], sealed: &'a mut [u8]) -> Result<&'a mut [u8], BrokenSeal> {
    let (cipher, nonce) = cipher(key);
    let body = sealed.get_mut(SALT_BYTES..).ok_or(BrokenSeal::Altered)?;
    cipher.open_in_place(nonce, Aad::from(aad), body).map_err(|_| BrokenSeal::Altered)
}
