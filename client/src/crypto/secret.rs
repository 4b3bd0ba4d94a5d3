//! User secrets (passphrase, key file, recovery key) and the derivation of a slot's key from them.
//!
//! Slots come from nodes and are untrusted. Their cost parameters are checked before any work is
//! done, so that a hostile slot cannot exhaust a client's memory or time.

use super::recovery::{self, BadRecoveryKey};
use argon2::{Algorithm, Argon2, Block, Params, Version};
use farshore_core::host::{Entropy, random};
use farshore_core::os;
use std::fmt;
use zeroize::Zeroize;

/// Maximum argon2 memory of a slot, in KiB.
pub(crate) const KDF_MEMORY_KIB_MAX: u32 = 1 << 20;
/// Maximum argon2 passes of a slot.
pub(crate) const KDF_PASSES_MAX: u32 = 16;
/// Maximum argon2 lanes of a slot.
pub(crate) const KDF_LANES_MAX: u32 = 16;
/// Maximum memory times passes, in KiB: a few seconds per slot at about 1 GiB/s.
const KDF_WORK_KIB_MAX: u64 = 4 << 20;
/// Length of a key file.
const KEY_FILE_BYTES: usize = 32;

/// Cost parameters of argon2id.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct KdfParams {
    /// Memory in KiB.
    pub memory_kib: u32,
    /// Number of passes over the memory.
    pub passes: u32,
    /// Number of lanes.
    pub lanes: u32,
}

impl Default for KdfParams {
    /// 64 MiB and three passes: the second recommendation of RFC 9106 with one lane, since it runs
    /// on one thread.
    fn default() -> Self {
        KdfParams { memory_kib: 64 << 10, passes: 3, lanes: 1 }
    }
}

impl KdfParams {
    /// The minimum that argon2 allows. Only for tests and simulated clients.
    pub const CHEAPEST: KdfParams = KdfParams { memory_kib: 8, passes: 1, lanes: 1 };
    /// For slots that need no key stretching.
    pub(super) const NONE: KdfParams = KdfParams { memory_kib: 0, passes: 0, lanes: 0 };

    pub(super) fn work_kib(self) -> u64 {
        u64::from(self.memory_kib) * u64::from(self.passes)
    }
    /// Converts to argon2 parameters; `None` if the costs are out of bounds.
    pub(super) fn checked(self) -> Option<Params> {
        let bounded = self.memory_kib <= KDF_MEMORY_KIB_MAX
            && self.passes <= KDF_PASSES_MAX
            && self.lanes <= KDF_LANES_MAX
            && self.work_kib() <= KDF_WORK_KIB_MAX;
        if !bounded {
            return None;
        }
        Params::new(self.memory_kib, self.passes, self.lanes, Some(32)).ok()
    }
}

/// What kind of secret opens a slot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SlotKind {
    /// A passphrase, stretched by argon2id.
    Passphrase,
    /// A file of 32 random bytes.
    KeyFile,
    /// 32 random bytes on paper.
    Recovery,
}

impl SlotKind {
    /// Returns the name used in tables and JSON.
    pub fn as_str(self) -> &'static str {
        match self {
            SlotKind::Passphrase => "passphrase",
            SlotKind::KeyFile => "key-file",
            SlotKind::Recovery => "recovery",
        }
    }
    pub(super) fn byte(self) -> u8 {
        match self {
            SlotKind::Passphrase => 1,
            SlotKind::KeyFile => 2,
            SlotKind::Recovery => 3,
        }
    }
    pub(super) fn of(byte: u8) -> Option<Self> {
        [SlotKind::Passphrase, SlotKind::KeyFile, SlotKind::Recovery]
            .into_iter()
            .find(|kind| kind.byte() == byte)
    }
}

/// A secret that opens a slot. Zeroized on drop.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret {
    kind: SlotKind,
    bytes: Vec<u8>,
}

/// A passphrase.
impl From<&str> for Secret {
    fn from(passphrase: &str) -> Self {
        Secret::passphrase(passphrase)
    }
}

/// A passphrase.
impl From<String> for Secret {
    fn from(passphrase: String) -> Self {
        Secret::passphrase(passphrase)
    }
}

impl Secret {
    /// Wraps a passphrase.
    pub fn passphrase(text: impl Into<Vec<u8>>) -> Self {
        Secret { kind: SlotKind::Passphrase, bytes: text.into() }
    }
    /// Wraps the contents of a key file; `None` if the length is wrong.
    pub fn key_file(bytes: &[u8]) -> Option<Self> {
        (bytes.len() == KEY_FILE_BYTES).then(|| Secret { kind: SlotKind::KeyFile, bytes: bytes.to_vec() })
    }
    /// Parses a typed recovery key.
    pub fn recovery_key(typed: &str) -> Result<Self, BadRecoveryKey> {
        Ok(Secret { kind: SlotKind::Recovery, bytes: recovery::decode(typed)?.to_vec() })
    }
    /// Generates a key file secret and the file's contents.
    pub fn new_key_file(entropy: &dyn Entropy) -> (Self, [u8; KEY_FILE_BYTES]) {
        let bytes: [u8; KEY_FILE_BYTES] = random(entropy);
        (Secret { kind: SlotKind::KeyFile, bytes: bytes.to_vec() }, bytes)
    }
    /// Generates a recovery key and its printable groups.
    pub fn new_recovery_key(entropy: &dyn Entropy) -> (Self, Vec<String>) {
        let bytes: [u8; 32] = random(entropy);
        (Secret { kind: SlotKind::Recovery, bytes: bytes.to_vec() }, recovery::encode(&bytes))
    }
    /// Returns the kind of secret.
    pub fn kind(&self) -> SlotKind {
        self.kind
    }
    pub(crate) fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Takes its bytes as the key of a slot.
    pub(super) fn as_slot_key(&self) -> Option<SlotKey> {
        self.bytes.as_slice().try_into().ok().map(SlotKey)
    }

    /// Derives the key of the slot with this salt; `None` if the costs are out of bounds. Only
    /// passphrases are stretched: 256 random bits cannot be guessed, and a recovery may run on a
    /// small machine.
    pub(super) fn slot_key(&self, kdf: KdfParams, salt: &[u8; 16]) -> Option<SlotKey> {
        let mut key = SlotKey([0; 32]);
        match self.kind {
            SlotKind::Passphrase => {
                let argon = Argon2::new(Algorithm::Argon2id, Version::V0x13, kdf.checked()?);
                let memory = blocks(argon.params().block_count())?;
                argon.hash_password_into_with_memory(&self.bytes, salt, &mut key.0, memory).ok()?;
            }
            SlotKind::KeyFile => key.0 = derive("farshore 2026 key file", &self.bytes, salt),
            SlotKind::Recovery => key.0 = derive("farshore 2026 recovery key", &self.bytes, salt),
        }
        Some(key)
    }
}

/// The memory of argon2, which reads it at random. `None` if it cannot be allocated.
fn blocks(count: usize) -> Option<Vec<Block>> {
    let mut blocks = Vec::new();
    blocks.try_reserve_exact(count).ok()?;
    let mut blocks = os::with_huge_pages(blocks);
    blocks.resize(count, Block::default());
    Some(blocks)
}

fn derive(context: &str, secret: &[u8], salt: &[u8; 16]) -> [u8; 32] {
    let mut hasher = blake3::Hasher::new_derive_key(context);
    hasher.update(secret).update(salt);
    *hasher.finalize().as_bytes()
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Secret({})", self.kind.as_str())
    }
}
impl Drop for Secret {
    fn drop(&mut self) {
        self.bytes.zeroize();
    }
}

/// The key derived from a secret and a slot's salt. It opens that slot only.
#[derive(Clone)]
pub(super) struct SlotKey(pub(super) [u8; 32]);

impl Drop for SlotKey {
    fn drop(&mut self) {
        self.0.zeroize();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_core::host::real::OsEntropy;

    #[test]
    fn each_kind_makes_another_key_of_the_same_bytes_and_each_salt_as_well() {
        let bytes = [7u8; 32];
        let secrets = [
            Secret::passphrase(bytes.to_vec()),
            Secret::key_file(&bytes).unwrap(),
            Secret::recovery_key(&recovery::encode(&bytes).join(" ")).unwrap(),
        ];
        let mut keys = Vec::new();
        for secret in &secrets {
            for salt in [[1; 16], [2; 16]] {
                keys.push(secret.slot_key(KdfParams::CHEAPEST, &salt).unwrap().0);
            }
            assert!(!format!("{secret:?}").contains('7'));
        }
        keys.sort_unstable();
        keys.dedup();
        assert_eq!(keys.len(), 6);
    }

    #[test]
    fn a_key_file_has_32_bytes() {
        let (secret, bytes) = Secret::new_key_file(&OsEntropy);
        assert!(Secret::key_file(&bytes) == Some(secret));
        for wrong in [&[][..], &[1; 31], &[1; 33]] {
            assert!(Secret::key_file(wrong).is_none());
        }
    }
}
