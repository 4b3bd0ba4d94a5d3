//! Seals chunks and small blobs in place with AES-256-GCM. Every message has its own key, derived
//! from a random salt, so a nonce never repeats under one key.
//!
//! From the second key epoch on, the last four bytes of the salt hold a two-byte marker and the
//! epoch number. First-epoch salts are fully random and can look marked by chance, so the first
//! epoch is always tried too. Put-only runs use another marker and append their public key after
//! the tag.

use super::aead::{BrokenSeal, message_key, open, seal};
pub(crate) use super::aead::{SALT_BYTES, SEAL_BYTES};
use super::keys::{EpochKeys, RepoKeys, kind_byte};
use farshore_core::catalogue::PackKind;
use farshore_core::host::{Entropy, random};
use farshore_core::id::{ChunkId, sum_parts};

/// Extra overhead with a put-only key: the run's public key, at the end.
const RUN_BYTES: usize = 32;

/// Marker in bytes 13 and 14 of the salt, for epochs after the first.
const EPOCH_MARK: [u8; 2] = [0xe9, 0x0c];
/// Marker for put-only runs, in every epoch.
const RUN_MARK: [u8; 2] = [0xe9, 0x0d];

/// Writes a marker and an epoch into the salt. The remaining twelve random bytes are enough to keep
/// one chunk's or description's salts unique.
fn marked(mut salt: [u8; SALT_BYTES], mark: [u8; 2], epoch: u16) -> [u8; SALT_BYTES] {
    let (_, last) = salt.split_at_mut(SALT_BYTES - 4);
    last[..2].copy_from_slice(&mark);
    last[2..].copy_from_slice(&epoch.to_le_bytes());
    salt
}

/// Returns the epoch in a salt, if the salt has this marker.
fn epoch_of(salt: &[u8; SALT_BYTES], mark: [u8; 2]) -> Option<u16> {
    let [.., a, b, low, high] = *salt;
    ([a, b] == mark).then_some(u16::from_le_bytes([low, high]))
}

/// Derives a message's key from the keys of an epoch or run, and the salt.
type Message<'a> = &'a dyn Fn(&EpochKeys, &[u8; SALT_BYTES]) -> [u8; 32];

/// Seals in place with the newest epoch's keys, or with those of our put-only run.
fn seal_current(
    keys: &RepoKeys,
    salt: [u8; SALT_BYTES],
    mut aad: Vec<u8>,
    buffer: &mut Vec<u8>,
    message: Message<'_>,
) {
    let epoch = keys.epoch();
    if let Some(run) = &keys.run {
        let salt = marked(salt, RUN_MARK, epoch);
        aad.extend_from_slice(&run.public);
        seal(&message(&run.keys, &salt), &aad, salt, buffer);
        return buffer.extend_from_slice(&run.public);
    }
    let salt = if epoch > 0 { marked(salt, EPOCH_MARK, epoch) } else { salt };
    let key = keys.with(epoch, |keys| message(keys, &salt)).expect("epochs are never removed");
    seal(&key, &aad, salt, buffer);
}

/// Opens `sealed` into `buffer` with the epoch named in its salt, falling back to the first epoch.
fn open_any<'a>(
    keys: &RepoKeys,
    sealed: &[u8],
    buffer: &'a mut Vec<u8>,
    aad: &[u8],
    message: Message<'_>,
) -> Result<&'a mut [u8], BrokenSeal> {
    let salt = salt_of(sealed)?;
    let named = epoch_of(&salt, EPOCH_MARK).filter(|epoch| *epoch > 0);
    for epoch in named.into_iter().chain([0]) {
        let Some(key) = keys.with(epoch, |keys| message(keys, &salt)) else { continue };
        if let Some(len) = open_copy(&key, aad, sealed, buffer) {
            return buffer.get_mut(SALT_BYTES..SALT_BYTES + len).ok_or(BrokenSeal::Altered);
        }
    }
    Err(unopened(keys, named))
}

/// Like `open_any`, but also opens messages sealed by a put-only run.
fn open_any_or_run<'a>(
    keys: &RepoKeys,
    sealed: &[u8],
    buffer: &'a mut Vec<u8>,
    aad: &[u8],
    message: Message<'_>,
) -> Result<&'a mut [u8], BrokenSeal> {
    let salt = salt_of(sealed)?;
    let named = epoch_of(&salt, RUN_MARK);
    if let Some((epoch, (body, public))) = named.zip(sealed.split_last_chunk::<RUN_BYTES>())
        && let Some(run) = keys.run_keys(epoch, public)
        && let Some(len) = open_copy(&message(&run, &salt), &[aad, public].concat(), body, buffer)
    {
        keys.remember_run(public, run);
        return buffer.get_mut(SALT_BYTES..SALT_BYTES + len).ok_or(BrokenSeal::Altered);
    }
    let opened = open_any(keys, sealed, buffer, aad, message);
    opened.map_err(|broken| if broken == BrokenSeal::Altered { unopened(keys, named) } else { broken })
}

/// Copies and decrypts. Returns the length of the plaintext, which follows the salt in `buffer`.
fn open_copy(key: &[u8; 32], aad: &[u8], sealed: &[u8], buffer: &mut Vec<u8>) -> Option<usize> {
    buffer.clear();
    buffer.extend_from_slice(sealed);
    open(key, aad, buffer).ok().map(|plain| plain.len())
}

fn unopened(keys: &RepoKeys, named: Option<u16>) -> BrokenSeal {
    match named.filter(|epoch| *epoch > keys.epoch()) {
        Some(epoch) => BrokenSeal::Later(epoch),
        None => BrokenSeal::Altered,
    }
}

/// Seals in place. `buffer` holds [`SALT_BYTES`] reserved bytes, then the plaintext; the tag is
/// appended. `salt` must be freshly random.
pub fn seal_chunk(
    keys: &RepoKeys,
    id: &ChunkId,
    kind: PackKind,
    salt: [u8; SALT_BYTES],
    buffer: &mut Vec<u8>,
) {
    seal_current(keys, salt, chunk_aad(keys, id, kind), buffer, &|keys, salt| chunk_key(keys, id, salt));
}

/// Opens a sealed chunk into a reusable buffer and returns the plaintext.
pub(crate) fn open_chunk<'a>(
    keys: &RepoKeys,
    id: &ChunkId,
    kind: PackKind,
    sealed: &[u8],
    buffer: &'a mut Vec<u8>,
) -> Result<&'a mut [u8], BrokenSeal> {
    let message: Message<'_> = &|keys, salt| chunk_key(keys, id, salt);
    open_any_or_run(keys, sealed, buffer, &chunk_aad(keys, id, kind), message)
}

/// Seals a configuration or snapshot description. `what` is authenticated as its purpose.
pub fn seal_blob(keys: &RepoKeys, entropy: &dyn Entropy, what: &[u8], plain: &[u8]) -> Vec<u8> {
    let drawn: [u8; SALT_BYTES] = random(entropy);
    // Mix in the plaintext: a cloned virtual machine may generate the same random bytes for a
    // different message.
    let salt: [u8; SALT_BYTES] = sum_parts(&[b"farshore salt", &keys.id, &drawn, what, plain]);
    let mut buffer = Vec::with_capacity(plain.len() + SEAL_BYTES + RUN_BYTES);
    buffer.extend_from_slice(&salt);
    buffer.extend_from_slice(plain);
    seal_current(keys, salt, blob_aad(keys, what), &mut buffer, &blob_key);
    buffer
}

/// Opens a blob sealed by `seal_blob` with the same `what`, with any kind of key.
pub fn open_blob(keys: &RepoKeys, what: &[u8], sealed: &[u8]) -> Result<Vec<u8>, BrokenSeal> {
    let mut buffer = Vec::new();
    Ok(open_any_or_run(keys, sealed, &mut buffer, &blob_aad(keys, what), &blob_key)?.to_vec())
}

/// Like [`open_blob`], but rejects blobs sealed with a put-only key.
pub(crate) fn open_owners_blob(keys: &RepoKeys, what: &[u8], sealed: &[u8]) -> Result<Vec<u8>, BrokenSeal> {
    let mut buffer = Vec::new();
    Ok(open_any(keys, sealed, &mut buffer, &blob_aad(keys, what), &blob_key)?.to_vec())
}

fn chunk_key(keys: &EpochKeys, id: &ChunkId, salt: &[u8; SALT_BYTES]) -> [u8; 32] {
    message_key(&keys.seal, &[id.as_bytes(), salt])
}

fn blob_key(keys: &EpochKeys, salt: &[u8; SALT_BYTES]) -> [u8; 32] {
    message_key(&keys.meta, &[salt])
}

fn chunk_aad(keys: &RepoKeys, id: &ChunkId, kind: PackKind) -> Vec<u8> {
    [keys.repo.as_bytes(), id.as_bytes(), &[kind_byte(kind)]].concat()
}

fn blob_aad(keys: &RepoKeys, what: &[u8]) -> Vec<u8> {
    [keys.repo.as_bytes(), what].concat()
}

fn salt_of(sealed: &[u8]) -> Result<[u8; SALT_BYTES], BrokenSeal> {
    sealed.first_chunk().copied().ok_or(BrokenSeal::Altered)
}

#[cfg(test)]
mod tests {
    use super::super::{Epochs, MasterKey, PutKeys};
    use super::*;
    use farshore_core::host::real::OsEntropy;
    use farshore_core::id::RepoId;
    use proptest::prelude::*;

    fn sealed(keys: &RepoKeys, id: &ChunkId, plain: &[u8]) -> Vec<u8> {
        let mut buffer = vec![0; SALT_BYTES];
        buffer.extend_from_slice(plain);
        seal_chunk(keys, id, PackKind::Data, [7; 16], &mut buffer);
        buffer
    }

    fn opened(keys: &RepoKeys, id: &ChunkId, kind: PackKind, sealed: &[u8]) -> Result<Vec<u8>, BrokenSeal> {
        open_chunk(keys, id, kind, sealed, &mut Vec::new()).map(|plain| plain.to_vec())
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn opens_again_and_every_flipped_bit_is_refused(plain: Vec<u8>, at: usize, bit in 0u8..8) {
            let keys = MasterKey::new(&OsEntropy).keys(RepoId([1; 16]));
            let id = keys.chunk_id(PackKind::Data, &plain);
            let good = sealed(&keys, &id, &plain);
            prop_assert_eq!(good.len(), plain.len() + SEAL_BYTES);
            prop_assert_eq!(opened(&keys, &id, PackKind::Data, &good).unwrap(), plain);
            let mut bad = good;
            let at = at % bad.len();
            bad[at] ^= 1 << bit;
            prop_assert!(opened(&keys, &id, PackKind::Data, &bad).is_err());
        }
    }

    #[test]
    fn a_seal_is_bound_to_id_kind_repository_and_purpose() {
        let master = MasterKey::new(&OsEntropy);
        let keys = master.keys(RepoId([1; 16]));
        let id = keys.chunk_id(PackKind::Data, b"abc");
        let good = sealed(&keys, &id, b"abc");
        let elsewhere = master.keys(RepoId([2; 16]));
        assert!(opened(&keys, &ChunkId([0; 32]), PackKind::Data, &good).is_err());
        assert!(opened(&keys, &id, PackKind::Tree, &good).is_err());
        assert!(opened(&elsewhere, &id, PackKind::Data, &good).is_err());
        for len in 0..good.len() {
            assert!(opened(&keys, &id, PackKind::Data, &good[..len]).is_err());
        }
        let blob = seal_blob(&keys, &OsEntropy, b"config", b"abc");
        assert_eq!(open_blob(&keys, b"config", &blob).unwrap(), b"abc");
        assert!(open_blob(&keys, b"snapshot", &blob).is_err());
        assert!(open_blob(&keys, b"config", &blob[..9]).is_err());
    }

    /// A cloned machine can repeat random bytes. Reusing a key would leak the difference between
    /// two plaintexts and allow forgery.
    #[test]
    fn repeated_randomness_does_not_reuse_a_key() {
        struct Same;
        impl Entropy for Same {
            fn fill(&self, bytes: &mut [u8]) {
                bytes.fill(7);
            }
        }
        let keys = MasterKey::new(&OsEntropy).keys(RepoId([1; 16]));
        let [one, other] = [b"abc", b"abd"].map(|text| seal_blob(&keys, &Same, b"what", text));
        assert_ne!(salt_of(&one).unwrap(), salt_of(&other).unwrap());
    }

    #[test]
    fn what_is_sealed_says_in_which_epoch_and_older_ones_open_for_ever() {
        let repo = RepoId([1; 16]);
        let new = || MasterKey::new(&OsEntropy);
        let first = Epochs::first(new());
        let second = first.and_another(new()).unwrap();
        let third = second.and_another(new()).unwrap();
        let [old, middle, newest] = [&first, &second, &third].map(|epochs| RepoKeys::of(repo, epochs));
        let id = old.chunk_id(PackKind::Data, b"abc");
        assert_eq!(newest.chunk_id(PackKind::Data, b"abc"), id);
        assert_eq!([old.epoch(), middle.epoch(), newest.epoch()], [0, 1, 2]);
        let open = |keys: &RepoKeys, sealed: &[u8]| opened(keys, &id, PackKind::Data, sealed);
        for (epoch, by) in [(0, &old), (1, &middle), (2, &newest)] {
            let chunk = sealed(by, &id, b"abc");
            let blob = seal_blob(by, &OsEntropy, b"what", b"abc");
            assert_eq!(chunk.len(), 3 + SEAL_BYTES);
            assert_eq!(epoch_of(&salt_of(&chunk).unwrap(), EPOCH_MARK).unwrap_or(0), epoch);
            for (at, reader) in [(0, &old), (1, &middle), (2, &newest)] {
                let got = open(reader, &chunk);
                let blob = open_blob(reader, b"what", &blob);
                if at >= epoch {
                    assert_eq!((got.unwrap(), blob.unwrap()), (b"abc".to_vec(), b"abc".to_vec()));
                } else {
                    assert_eq!((got, blob), (Err(BrokenSeal::Later(epoch)), Err(BrokenSeal::Later(epoch))));
                }
            }
            // Changing the epoch number in the salt breaks the seal.
            for other in [0, 1, 2, 3, u16::MAX] {
                let mut moved = chunk.clone();
                let salt = match other {
                    0 => [7; SALT_BYTES],
                    other => marked([7; SALT_BYTES], EPOCH_MARK, other),
                };
                moved[..SALT_BYTES].copy_from_slice(&salt);
                assert_eq!(
                    open(&newest, &moved).is_ok(),
                    salt == salt_of(&chunk).unwrap(),
                    "{epoch} as {other}"
                );
            }
        }
        // A first-epoch salt can look like that of a known or unknown later epoch.
        for (mark, named) in [(EPOCH_MARK, 1), (EPOCH_MARK, 9), (RUN_MARK, 0), (RUN_MARK, 9)] {
            let mut chunk = vec![0; SALT_BYTES];
            chunk.extend_from_slice(b"abc");
            seal_chunk(&old, &id, PackKind::Data, marked([7; 16], mark, named), &mut chunk);
            assert_eq!(open(&newest, &chunk).unwrap(), b"abc");
        }
        // Clones share new epochs, and known epochs are never dropped.
        let clone = old.clone();
        old.learn(&third).unwrap();
        assert_eq!(open(&clone, &sealed(&newest, &id, b"abc")).unwrap(), b"abc");
        old.learn(&first).unwrap();
        assert_eq!(clone.epoch(), 2);
        assert!(old.learn(&Epochs::first(new())).is_err());
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn what_a_put_only_run_seals_opens_for_the_holders_of_the_root_key(plain: Vec<u8>, at: usize, bit in 0u8..8) {
            let keys = MasterKey::new(&OsEntropy).keys(RepoId([1; 16]));
            let run = PutKeys::of(&keys, vec![]).run(keys.repo(), &OsEntropy).unwrap();
            let id = run.chunk_id(PackKind::Data, &plain);
            prop_assert_eq!(id, keys.chunk_id(PackKind::Data, &plain));
            let good = sealed(&run, &id, &plain);
            prop_assert_eq!(good.len(), plain.len() + SEAL_BYTES + RUN_BYTES);
            for reader in [&keys, &keys, &run] {
                prop_assert_eq!(&opened(reader, &id, PackKind::Data, &good).unwrap(), &plain);
            }
            let mut bad = good;
            let at = at % bad.len();
            bad[at] ^= 1 << bit;
            prop_assert!(opened(&keys, &id, PackKind::Data, &bad).is_err());
            prop_assert!(opened(&run, &id, PackKind::Data, &bad).is_err());
        }
    }

    #[test]
    fn a_put_only_key_opens_nothing_but_what_its_run_has_sealed() {
        let repo = RepoId([1; 16]);
        let root = MasterKey::new(&OsEntropy);
        let epochs = Epochs::first(root).and_another(MasterKey::new(&OsEntropy)).unwrap();
        let before = RepoKeys::of(repo, &Epochs::first(epochs.secrets()[0].clone()));
        let now = RepoKeys::of(repo, &epochs);
        let put = PutKeys::of(&now, vec![]);
        let [yesterday, today] = [(); 2].map(|()| put.run(repo, &OsEntropy).unwrap());
        let id = now.chunk_id(PackKind::Tree, b"abc");
        let old = sealed(&yesterday, &id, b"abc");
        let owners = sealed(&now, &id, b"abc");
        let text = seal_blob(&yesterday, &OsEntropy, b"what", b"abc");
        for keys in [&today, &put.local(repo)] {
            for sealed in [&old, &owners] {
                assert!(opened(keys, &id, PackKind::Data, sealed).is_err());
            }
            assert!(open_blob(keys, b"what", &text).is_err());
        }
        assert_eq!(opened(&now, &id, PackKind::Data, &old).unwrap(), b"abc");
        assert_eq!(open_blob(&now, b"what", &text).unwrap(), b"abc");
        assert_eq!(
            open_owners_blob(&now, b"what", &text),
            Err(BrokenSeal::Altered),
            "it may say no such thing"
        );
        assert_eq!(opened(&before, &id, PackKind::Data, &old), Err(BrokenSeal::Later(1)));
        assert_eq!(open_blob(&before, b"what", &text), Err(BrokenSeal::Later(1)));
    }
}
