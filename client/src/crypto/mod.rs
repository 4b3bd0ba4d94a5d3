//! Keys, chunk ids and encryption. The only user of ring, argon2, x25519-dalek and keyed BLAKE3 in
//! this crate. A key never leaves the process unless it is wrapped in a key slot.
//!
//! Modules are listed top-down: each uses only those after it.

pub mod slot;

pub mod secret;

pub mod recovery;

pub mod put;

mod blocks;

pub mod chunk;

pub mod keys;

pub mod ring;

mod exchange;

mod master;

mod aead;

pub use aead::BrokenSeal;
pub(crate) use blocks::BlockKeys;
pub(crate) use chunk::{SEAL_BYTES, open_chunk, open_owners_blob};
pub use chunk::{open_blob, seal_blob, seal_chunk};
pub use keys::{GearTable, MasterKey, RepoKeys};
pub use put::PutKeys;
pub use recovery::BadRecoveryKey;
pub use ring::Epochs;
pub(crate) use ring::is_ring;
pub use secret::{KdfParams, Secret, SlotKind};
pub(crate) use slot::is_rewrappable;
pub use slot::{
    SlotContent, SlotId, SlotInfo, SlotNote, Unlocked, Unwrappable, WrongSecret, describe, open_slots,
    open_slots_of, reopen, rewrap, slot_id, wrap, wrap_1,
};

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
