//! The key ring: the secret of every key epoch, oldest first.
//!
//! After the first rotation the ring is stored as one entry in the key slot list, sealed under the
//! root key. One compare-and-set therefore updates the slots and the ring together.

use super::aead::{BrokenSeal, SALT_BYTES, SEAL_BYTES, message_key, open, seal};
use super::master::MasterKey;
use farshore_core::host::{Entropy, random};
use farshore_core::id::RepoId;
use farshore_core::limits::KEY_SLOT_BYTES_MAX;
use zeroize::Zeroize;

/// Prefix of the entry: the slot version, and a kind that no slot uses.
const HEAD: [u8; 2] = [2, 0];
/// Version byte inside the seal.
const RING_VERSION: u8 = 1;
/// Maximum epochs per repository: five years of monthly rotations.
const EPOCHS_MAX: usize = 64;

const _: () = assert!(HEAD.len() + SEAL_BYTES + 1 + 32 * EPOCHS_MAX <= KEY_SLOT_BYTES_MAX);

/// The secrets of all epochs. Never empty; the first also yields the keys that never change.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Epochs(Vec<MasterKey>);

impl Epochs {
    /// Returns the epochs of a repository that was never rotated: only the root key.
    pub fn first(root: MasterKey) -> Self {
        Epochs(vec![root])
    }
    /// Oldest first.
    pub(super) fn secrets(&self) -> &[MasterKey] {
        &self.0
    }
    /// Number of the newest, from 0.
    pub(crate) fn newest(&self) -> u16 {
        (self.0.len() - 1) as u16
    }
    /// Returns a copy with one more epoch, or `None` at [`EPOCHS_MAX`].
    pub fn and_another(&self, secret: MasterKey) -> Option<Self> {
        (self.0.len() < EPOCHS_MAX).then(|| Epochs([self.0.as_slice(), &[secret]].concat()))
    }

    /// Seals the ring as an entry of the key slot list.
    pub fn seal(&self, repo: RepoId, root: &MasterKey, entropy: &dyn Entropy) -> Vec<u8> {
        let mut sealed = vec![0; SALT_BYTES];
        // Reserve up front: a reallocation would leave copies of the secrets in freed memory.
        sealed.reserve_exact(1 + 32 * self.0.len() + 16);
        sealed.push(RING_VERSION);
        self.0.iter().for_each(|secret| sealed.extend_from_slice(&secret.0));
        let salt: [u8; SALT_BYTES] = random(entropy);
        seal(&message_key(&ring_key(root), &[&salt]), &ring_aad(repo), salt, &mut sealed);
        [HEAD.as_slice(), &sealed].concat()
    }

    /// Opens the ring in a key slot list. Without a ring entry, the root key is the only secret.
    pub fn open(repo: RepoId, root: &MasterKey, slots: &[Vec<u8>]) -> Result<Self, BrokenSeal> {
        let mut entries = slots.iter().filter(|bytes| is_ring(bytes)).peekable();
        if entries.peek().is_none() {
            return Ok(Epochs::first(root.clone()));
        }
        entries.find_map(|bytes| open_entry(repo, root, bytes)).ok_or(BrokenSeal::Altered)
    }
}

/// Returns whether an entry of the key slot list is the key ring rather than a slot.
pub(crate) fn is_ring(bytes: &[u8]) -> bool {
    bytes.starts_with(&HEAD)
}

fn open_entry(repo: RepoId, root: &MasterKey, bytes: &[u8]) -> Option<Epochs> {
    let mut sealed = bytes.get(HEAD.len()..)?.to_vec();
    let message = message_key(&ring_key(root), &[sealed.get(..SALT_BYTES)?]);
    let plain = open(&message, &ring_aad(repo), &mut sealed).ok()?;
    let (&RING_VERSION, secrets) = plain.split_first()? else { return None };
    let (secrets, rest) = secrets.as_chunks();
    let whole = rest.is_empty() && (1..=EPOCHS_MAX).contains(&secrets.len());
    let epochs = Epochs(secrets.iter().copied().map(MasterKey).collect());
    sealed.zeroize();
    whole.then_some(epochs)
}

fn ring_key(root: &MasterKey) -> [u8; 32] {
    blake3::derive_key("farshore 2026 key ring", &root.0)
}

fn ring_aad(repo: RepoId) -> Vec<u8> {
    [repo.as_bytes(), b"key ring".as_slice(), &HEAD].concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_core::host::real::OsEntropy;

    const REPO: RepoId = RepoId([9; 16]);

    #[test]
    fn epochs_open_again_and_every_flipped_bit_is_refused() {
        let root = MasterKey::new(&OsEntropy);
        let first = MasterKey::new(&OsEntropy);
        let mut epochs = Epochs::first(first.clone());
        assert!(Epochs::open(REPO, &first, &[vec![1, 1]]).unwrap() == epochs);
        while let Some(more) = epochs.and_another(MasterKey::new(&OsEntropy)) {
            epochs = more;
            let entry = epochs.seal(REPO, &root, &OsEntropy);
            assert!(is_ring(&entry) && entry.len() <= KEY_SLOT_BYTES_MAX);
            assert!(Epochs::open(REPO, &root, &[vec![1, 1], entry]).unwrap() == epochs);
        }
        assert_eq!(usize::from(epochs.newest()) + 1, EPOCHS_MAX);
        let entry = epochs.seal(REPO, &root, &OsEntropy);
        for at in HEAD.len()..entry.len() {
            let mut bad = entry.clone();
            bad[at] ^= 1 << (at % 8);
            assert!(Epochs::open(REPO, &root, &[bad]).is_err(), "byte {at}");
            assert!(Epochs::open(REPO, &root, &[entry[..at].to_vec()]).is_err(), "length {at}");
        }
        assert!(Epochs::open(RepoId([8; 16]), &root, std::slice::from_ref(&entry)).is_err());
        assert!(Epochs::open(REPO, &first, &[entry]).is_err());
    }
}
