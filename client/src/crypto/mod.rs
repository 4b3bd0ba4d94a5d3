//! Keys, chunk ids and encryption. The only user of ring, argon2, x25519-dalek and keyed BLAKE3 in
//! this crate. A key never leaves the process unless it is wrapped in a key slot.
//!
//! Modules are listed top-down: each uses only those after it.

pub mod chunk;
mod exchange;
pub mod keys;
pub mod put;
pub mod recovery;
pub mod ring;
pub mod secret;
pub mod slot;

use crate::error::Error;

pub use chunk::{SEAL_BYTES, open_blob, open_chunk, open_owners_blob, seal_blob, seal_chunk};
pub use keys::{GearTable, MasterKey, RepoKeys};
pub use put::PutKeys;
pub use recovery::BadRecoveryKey;
pub use ring::{Epochs, is_ring};
pub use secret::{KdfParams, Secret, SlotKind};
pub use slot::{
    SlotContent, SlotId, SlotInfo, SlotNote, Unlocked, Unwrappable, WrongSecret, describe, open_slots,
    open_slots_of, reopen, rewrap, slot_id, wrap, wrap_1,
};

#[doc(hidden)]
pub use crate::aliases::repository::crypto::*;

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

/// Computes an unkeyed checksum that nodes can verify too: the first 16 bytes of the BLAKE3 hash.
pub fn checksum(parts: &[&[u8]]) -> [u8; 16] {
    let mut hasher = blake3::Hasher::new();
    parts.iter().for_each(|part| {
        hasher.update(part);
    });
    let mut sum = [0u8; 16];
    sum.copy_from_slice(&hasher.finalize().as_bytes()[..16]);
    sum
}
