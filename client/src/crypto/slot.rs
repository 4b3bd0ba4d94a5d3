//! Key slots: the root key, or a put-only key set, wrapped once per user secret. A slot's note
//! (user, host, time) is sealed under the root key, so nodes can neither read nor forge it.
//! docs/reference/format/repository.md shows the layout.
//!
//! Each slot also has a public key derived from its secret. A holder of the root key uses it to
//! wrap a new root key for the slot without knowing the secret. Nodes see the public key, so the
//! wrapping also includes a vouch value, derived from the secret and stored in the sealed note.
//! Without it, a node could insert a key of its own.

use super::aead::{SALT_BYTES, SEAL_BYTES, message_key, open, seal};
use super::exchange::{Private, agree};
use super::master::MasterKey;
pub use super::master::SlotContent;
use super::put::{PUT_KEYS_BYTES_MAX, PutKeys};
use super::ring::is_ring;
use super::secret::{KdfParams, Secret, SlotKey, SlotKind};
use farshore_core::host::{Entropy, random};
use farshore_core::id::{RepoId, hex};
use farshore_core::limits::{KEY_SLOT_BYTES_MAX, KEY_SLOTS_MAX};
use serde::{Deserialize, Serialize};
use std::fmt;
use zeroize::Zeroize;

/// Slot version written before feature level 5. It stays readable.
const VERSION_1: u8 = 1;
/// Current slot version.
const VERSION: u8 = 2;
/// Version, kind, costs and salt: the whole header in version 1.
const HEAD_1_BYTES: usize = 2 + 12 + 16;
/// In version 2 the public key follows.
const HEAD_BYTES: usize = HEAD_1_BYTES + 32;
/// Length of a sealed root key.
const WRAPPED_BYTES: usize = SEAL_BYTES + 32;
/// Added to the kind byte of a put-only slot.
const PUT_ONLY: u8 = 16;
/// Version of a note that includes the vouch value.
const NOTE_VERSION: u8 = 2;
/// Version of a note without the vouch value.
const NOTE_VERSION_1: u8 = 1;
/// Maximum length of the user or host in a note, in bytes, so that both fit in a slot.
const NOTE_NAME_BYTES_MAX: usize = 512;
/// Maximum key derivation work across all slots, as memory times passes in KiB. It stops a hostile
/// cluster from stalling a client with 32 expensive slots.
const KDF_WORK_ALL_KIB_MAX: u64 = 16 << 20;

/// Maximum length of a sealed note.
const NOTE_BYTES_MAX: usize = SEAL_BYTES + 1 + 32 + 32 + 2 * NOTE_NAME_BYTES_MAX;

const _: () =
    assert!(HEAD_BYTES + 1 + 32 + 2 + SEAL_BYTES + PUT_KEYS_BYTES_MAX + NOTE_BYTES_MAX <= KEY_SLOT_BYTES_MAX);

/// No slot opens with this secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("no key slot opens with it")]
pub struct WrongSecret;

/// A slot's id. It stays the same when the slot is rewrapped.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct SlotId([u8; 4]);

impl fmt::Display for SlotId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex(&self.0))
    }
}

/// The metadata sealed in a slot.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SlotNote {
    /// The user who created the key, or for whom it was created.
    pub user: String,
    /// The host on which, or for which, it was created.
    pub host: String,
    /// Creation time by the client's clock, Unix milliseconds.
    pub created_ms: u64,
}

/// A description of a slot.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SlotInfo {
    /// Slot id.
    pub id: SlotId,
    /// The kind of secret that opens it; `None` if a later release wrote it.
    pub kind: Option<SlotKind>,
    /// Whether the key can only add snapshots.
    pub put_only: bool,
    /// The slot's metadata. Version 1 slots have none.
    pub note: Option<SlotNote>,
    /// Whether the root key authenticates the slot; `None` unless it has version 2. `false` means
    /// that no holder of the root key wrote it.
    pub vouched: Option<bool>,
}

/// An opened slot.
#[derive(Clone)]
pub struct Unlocked<K = MasterKey> {
    /// The slot's content: the root key or a put-only key set.
    pub root: K,
    /// Id of the slot.
    pub slot: SlotId,
    pub(super) key: SlotKey,
    /// The secret that has opened it.
    pub(crate) secret: Secret,
}

impl<K> Unlocked<K> {
    /// The slot's key. If a passphrase has opened the slot, a key file with these bytes opens it too.
    pub(crate) fn slot_key(&self) -> [u8; 32] {
        self.key.0
    }
}

impl<K> fmt::Debug for Unlocked<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Unlocked({})", self.slot)
    }
}

/// A parsed slot.
#[derive(Clone, Copy)]
pub(super) struct Slot<'a> {
    version: u8,
    pub(super) kind: SlotKind,
    put_only: bool,
    kdf: KdfParams,
    salt: &'a [u8; 16],
    /// Version 2 only.
    public: Option<&'a [u8; 32]>,
    /// The header, authenticated with the wrapped key.
    head: &'a [u8],
    wrapped: Wrapped<'a>,
    /// The bytes before the note, and the sealed note.
    note: (&'a [u8], &'a [u8]),
}

/// How a slot's content is wrapped.
#[derive(Clone, Copy)]
enum Wrapped<'a> {
    /// Under the slot's own key.
    Own(&'a [u8]),
    /// To the slot's public key: the sender's ephemeral public key and the sealed content.
    For(&'a [u8; 32], &'a [u8]),
    /// To the public key without a vouch value. Any node could forge this form, so it is never
    /// opened.
    Unauthenticated,
}

const FORM_OWN: u8 = 1;
const FORM_UNAUTHENTICATED: u8 = 2;
const FORM_FOR: u8 = 3;

impl SlotKey {
    fn private(&self) -> Private {
        Private::of("farshore 2026 key slot exchange", &self.0)
    }
    /// Derives the vouch value, which only the slot's owner and holders of the root key know.
    fn vouch(&self) -> [u8; 32] {
        blake3::derive_key("farshore 2026 key slot vouch", &self.0)
    }
}

/// Builds a slot that wraps `held` under `secret`. Deliberately slow for a passphrase, so run it
/// through `compute`. Returns `None` if the costs are out of bounds or a name in the note is too
/// long.
pub fn wrap<K: SlotContent>(
    repo: RepoId,
    root: &MasterKey,
    held: &K,
    secret: &Secret,
    kdf: KdfParams,
    note: &SlotNote,
    entropy: &dyn Entropy,
) -> Option<Vec<u8>> {
    let kdf = if secret.kind() == SlotKind::Passphrase { kdf } else { KdfParams::NONE };
    let salt: [u8; 16] = random(entropy);
    let key = secret.slot_key(kdf, &salt)?;
    let kind = secret.kind().byte() + if K::PUT_ONLY { PUT_ONLY } else { 0 };
    wrap_own(repo, root, held, &key, head_of(kind, kdf, &salt, &key), note, entropy)
}

fn head_of(kind: u8, kdf: KdfParams, salt: &[u8; 16], key: &SlotKey) -> Vec<u8> {
    let mut head = vec![VERSION, kind];
    [kdf.memory_kib, kdf.passes, kdf.lanes].iter().for_each(|n| head.extend_from_slice(&n.to_le_bytes()));
    head.extend_from_slice(salt);
    head.extend_from_slice(&key.private().public());
    head
}

fn wrap_own<K: SlotContent>(
    repo: RepoId,
    root: &MasterKey,
    held: &K,
    key: &SlotKey,
    mut slot: Vec<u8>,
    note: &SlotNote,
    entropy: &dyn Entropy,
) -> Option<Vec<u8>> {
    let mut own = blake3::derive_key("farshore 2026 key slot wrap", &key.0);
    let wrapped = seal_held(&own, &head_aad(repo, &slot), held, entropy);
    own.zeroize();
    slot.push(FORM_OWN);
    slot.extend_from_slice(&wrapped);
    seal_note(repo, root, slot, note, &key.vouch(), entropy)
}

/// Wraps `held` to a slot's public key, authenticated by the slot's `vouch` value.
fn wrap_for<K: SlotContent>(
    repo: RepoId,
    slot: &Slot<'_>,
    held: &K,
    vouch: &[u8; 32],
    entropy: &dyn Entropy,
) -> Option<Vec<u8>> {
    let (mut key, ours) = agree(random(entropy), slot.public?, vouch)?;
    let wrapped = seal_held(&key, &head_aad(repo, slot.head), held, entropy);
    key.zeroize();
    Some([slot.head, &[FORM_FOR], ours.as_slice(), &wrapped].concat())
}

fn head_aad(repo: RepoId, head: &[u8]) -> Vec<u8> {
    [repo.as_bytes(), b"key slot".as_slice(), head].concat()
}

/// Seals a slot's content. A root key has a fixed length; put-only content gets a length prefix.
fn seal_held<K: SlotContent>(key: &[u8; 32], aad: &[u8], held: &K, entropy: &dyn Entropy) -> Vec<u8> {
    let salt = random(entropy);
    let mut wrapped = vec![0; SALT_BYTES];
    held.write(&mut wrapped);
    seal(&message_key(key, &[&salt]), aad, salt, &mut wrapped);
    if K::PUT_ONLY {
        let len = u16::try_from(wrapped.len()).expect("the wrapped content fits in a slot");
        wrapped.splice(..0, len.to_le_bytes());
    }
    wrapped
}

fn seal_note(
    repo: RepoId,
    root: &MasterKey,
    mut slot: Vec<u8>,
    note: &SlotNote,
    vouch: &[u8; 32],
    entropy: &dyn Entropy,
) -> Option<Vec<u8>> {
    if note.user.len() > NOTE_NAME_BYTES_MAX || note.host.len() > NOTE_NAME_BYTES_MAX {
        return None;
    }
    let mut sealed = vec![0; SALT_BYTES];
    sealed.push(NOTE_VERSION);
    sealed.extend_from_slice(vouch);
    sealed.extend(postcard::to_vec(note).expect("plain data always encodes"));
    let salt: [u8; SALT_BYTES] = random(entropy);
    seal(&message_key(&note_key(root), &[&salt]), &note_aad(repo, &slot), salt, &mut sealed);
    slot.extend_from_slice(&sealed);
    Some(slot)
}

fn note_key(root: &MasterKey) -> [u8; 32] {
    blake3::derive_key("farshore 2026 key slot note", &root.0)
}

fn note_aad(repo: RepoId, front: &[u8]) -> Vec<u8> {
    [repo.as_bytes(), b"key slot note".as_slice(), front].concat()
}

/// Opens a slot's note and its vouch value, if it has one.
fn open_note(repo: RepoId, root: &MasterKey, slot: &Slot<'_>) -> Option<(SlotNote, Option<[u8; 32]>)> {
    let (front, sealed) = slot.note;
    let mut buffer = sealed.to_vec();
    let message = message_key(&note_key(root), &[sealed.get(..SALT_BYTES)?]);
    let plain = open(&message, &note_aad(repo, front), &mut buffer).ok()?;
    let (note, vouch) = match plain.split_first()? {
        (&NOTE_VERSION_1, note) => (note, None),
        (&NOTE_VERSION, rest) => rest.split_first_chunk().map(|(vouch, note)| (note, Some(*vouch)))?,
        _ => return None,
    };
    Some((postcard::from_bytes(note).ok()?, vouch))
}

/// Describes each slot, using the root key to open the notes.
pub fn describe(repo: RepoId, root: &MasterKey, slots: &[Vec<u8>]) -> Vec<SlotInfo> {
    let info = |bytes: &Vec<u8>| {
        let slot = decode(bytes);
        let note = slot.as_ref().and_then(|slot| open_note(repo, root, slot)).map(|(note, _)| note);
        let vouched = slot.as_ref().filter(|slot| slot.version == VERSION).map(|_| note.is_some());
        let (kind, put_only) = slot.map_or((None, false), |slot| (Some(slot.kind), slot.put_only));
        SlotInfo { id: slot_id(bytes), kind, put_only, note, vouched }
    };
    slots.iter().take(KEY_SLOTS_MAX).filter(|bytes| !is_ring(bytes)).map(info).collect()
}

/// Derives a slot's id from its immutable fields: kind, costs and salt, which both versions store
/// at the same offset.
pub fn slot_id(bytes: &[u8]) -> SlotId {
    let named = if decode(bytes).is_some() { bytes.get(1..HEAD_1_BYTES) } else { None };
    let hash = blake3::derive_key("farshore 2026 key slot id", named.unwrap_or(bytes));
    let [a, b, c, d, ..] = hash;
    SlotId([a, b, c, d])
}

/// Opens a slot that holds the root key.
pub fn open_slots(repo: RepoId, slots: &[Vec<u8>], secret: &Secret) -> Result<Unlocked, WrongSecret> {
    open_slots_of(repo, slots, secret)
}

/// Tries each slot that matches the content type and the kind of secret. Skips malformed and too
/// expensive slots. Deliberately slow, so run it through `compute`.
pub fn open_slots_of<K: SlotContent>(
    repo: RepoId,
    slots: &[Vec<u8>],
    secret: &Secret,
) -> Result<Unlocked<K>, WrongSecret> {
    let mut work = 0;
    for bytes in slots.iter().take(KEY_SLOTS_MAX) {
        let Some(slot) = decode(bytes).filter(|slot| slot.put_only == K::PUT_ONLY) else { continue };
        let key = match (secret.kind(), slot.kind) {
            (SlotKind::KeyFile, SlotKind::Passphrase) => secret.as_slot_key(),
            (given, wanted) if given != wanted => continue,
            _ => {
                work += slot.kdf.work_kib();
                if work > KDF_WORK_ALL_KIB_MAX {
                    break;
                }
                secret.slot_key(slot.kdf, slot.salt)
            }
        };
        let Some(key) = key else { continue };
        if let Some(root) = open_slot(repo, &slot, &key) {
            return Ok(Unlocked { root, slot: slot_id(bytes), key, secret: secret.clone() });
        }
    }
    Err(WrongSecret)
}

fn open_slot<K: SlotContent>(repo: RepoId, slot: &Slot<'_>, key: &SlotKey) -> Option<K> {
    let (mut key, aad, sealed) = match (slot.version, slot.wrapped) {
        _ if slot.put_only != K::PUT_ONLY => return None,
        (VERSION_1, Wrapped::Own(sealed)) => (key.0, slot.head.to_vec(), sealed),
        (_, Wrapped::Own(sealed)) => {
            (blake3::derive_key("farshore 2026 key slot wrap", &key.0), head_aad(repo, slot.head), sealed)
        }
        (_, Wrapped::For(theirs, sealed)) => {
            (key.private().agreed(theirs, &key.vouch())?, head_aad(repo, slot.head), sealed)
        }
        (_, Wrapped::Unauthenticated) => return None,
    };
    let mut wrapped = sealed.to_vec();
    let message = message_key(&key, &[sealed.get(..SALT_BYTES)?]);
    let held = open(&message, &aad, &mut wrapped).ok().and_then(|plain| K::read(plain));
    key.zeroize();
    wrapped.zeroize();
    held
}

/// Why a repository's slots cannot be rewrapped with a new root key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Unwrappable {
    /// A slot of version 1 has no public key.
    #[error(
        "key {0} uses the format of an earlier release and can only be upgraded with its own secret: have its holder run `farshore key \
         passwd` and repeat their present passphrase, or remove it"
    )]
    Old(SlotId),
    /// No holder of the root key wrote this slot, or it was altered.
    #[error("key {0} was not created by a key holder of this repository, or was altered: remove it")]
    Foreign(SlotId),
    /// A later release wrote this slot.
    #[error("key {0} was written by a later release: upgrade this client")]
    Newer(SlotId),
    /// The slot in use has been removed.
    #[error("the key in use is not a key of the repository any more")]
    Gone,
}

/// Whether a holder of `root` can rewrap this slot without its secret.
pub(crate) fn is_rewrappable(repo: RepoId, root: &MasterKey, bytes: &[u8]) -> bool {
    decode(bytes).and_then(|slot| open_note(repo, root, &slot)?.1).is_some()
}

/// Rewraps every slot with a new root key, or with `put` for put-only slots. The slot of `by` is
/// wrapped under its own key and the others to their public keys. `note` is used if that slot has
/// none.
pub fn rewrap(
    repo: RepoId,
    slots: &[Vec<u8>],
    by: &Unlocked,
    (root, put): (&MasterKey, &PutKeys),
    note: &SlotNote,
    entropy: &dyn Entropy,
) -> Result<Vec<Vec<u8>>, Unwrappable> {
    if !slots.iter().any(|bytes| slot_id(bytes) == by.slot) {
        return Err(Unwrappable::Gone);
    }
    let again = |bytes: &Vec<u8>| {
        let id = slot_id(bytes);
        let slot = decode(bytes).ok_or(Unwrappable::Newer(id))?;
        let known = open_note(repo, &by.root, &slot);
        if slot.version == VERSION && known.is_none() {
            return Err(Unwrappable::Foreign(id));
        }
        let foreign = Unwrappable::Foreign(id);
        if id == by.slot {
            let head = head_of(slot.kind.byte(), slot.kdf, slot.salt, &by.key);
            let note = known.as_ref().map_or(note, |(note, _)| note);
            return wrap_own(repo, root, root, &by.key, head, note, entropy).ok_or(foreign);
        }
        let Some((note, Some(vouch))) = known else { return Err(Unwrappable::Old(id)) };
        let front = if slot.put_only {
            wrap_for(repo, &slot, put, &vouch, entropy)
        } else {
            wrap_for(repo, &slot, root, &vouch, entropy)
        };
        seal_note(repo, root, front.ok_or(foreign)?, &note, &vouch, entropy).ok_or(foreign)
    };
    slots.iter().map(again).collect()
}

/// Opens a previously opened slot again and returns its current content.
pub fn reopen<K: SlotContent>(
    repo: RepoId,
    slots: &[Vec<u8>],
    before: &Unlocked<K>,
) -> Result<Unlocked<K>, WrongSecret> {
    let own = slots.iter().take(KEY_SLOTS_MAX).filter(|bytes| slot_id(bytes) == before.slot);
    let mut opened = own.filter_map(|bytes| open_slot(repo, &decode(bytes)?, &before.key));
    let root = opened.next().ok_or(WrongSecret)?;
    Ok(Unlocked { root, ..before.clone() })
}

/// Parses a slot; `None` if it is malformed or its costs are out of bounds.
pub(super) fn decode(bytes: &[u8]) -> Option<Slot<'_>> {
    let version = *bytes.first()?;
    let kind = *bytes.get(1)?;
    let put_only = version == VERSION && kind > PUT_ONLY;
    let kind = SlotKind::of(if put_only { kind - PUT_ONLY } else { kind })?;
    let number = |at: usize| bytes.get(at..)?.first_chunk().copied().map(u32::from_le_bytes);
    let kdf = KdfParams { memory_kib: number(2)?, passes: number(6)?, lanes: number(10)? };
    match kind {
        SlotKind::Passphrase if kdf.checked().is_some() => {}
        SlotKind::KeyFile | SlotKind::Recovery if kdf == KdfParams::NONE => {}
        _ => return None,
    }
    let salt = bytes.get(HEAD_1_BYTES - 16..)?.first_chunk()?;
    if version == VERSION_1 && kind == SlotKind::Passphrase {
        let (head, sealed) = bytes.split_at_checked(HEAD_1_BYTES)?;
        let whole = sealed.len() == WRAPPED_BYTES;
        let wrapped = Wrapped::Own(sealed);
        let note = (head, &[][..]);
        return whole.then_some(Slot {
            version,
            kind,
            put_only,
            kdf,
            salt,
            public: None,
            head,
            wrapped,
            note,
        });
    }
    let (head, rest) = bytes.split_at_checked(HEAD_BYTES)?;
    if version != VERSION {
        return None;
    }
    let (form, rest) = rest.split_first()?;
    let (theirs, rest) = match *form {
        FORM_OWN => (None, rest),
        FORM_FOR | FORM_UNAUTHENTICATED => {
            rest.split_first_chunk().map(|(theirs, rest)| (Some(theirs), rest))?
        }
        _ => return None,
    };
    let (len, rest) = if put_only {
        rest.split_first_chunk().map(|(len, rest)| (usize::from(u16::from_le_bytes(*len)), rest))?
    } else {
        (WRAPPED_BYTES, rest)
    };
    let (sealed, note) = rest.split_at_checked(len)?;
    let wrapped = match theirs {
        None => Wrapped::Own(sealed),
        Some(_) if *form == FORM_UNAUTHENTICATED => Wrapped::Unauthenticated,
        Some(theirs) => Wrapped::For(theirs, sealed),
    };
    let note = (bytes.get(..bytes.len() - note.len())?, note);
    let public = head.get(HEAD_1_BYTES..)?.first_chunk();
    Some(Slot { version, kind, put_only, kdf, salt, public, head, wrapped, note })
}

/// Like [`wrap`], but builds a version 1 slot for clients before feature level 5. That version
/// supports only passphrases, so other secrets yield `None`.
pub fn wrap_1(root: &MasterKey, secret: &Secret, kdf: KdfParams, entropy: &dyn Entropy) -> Option<Vec<u8>> {
    if secret.kind() != SlotKind::Passphrase {
        return None;
    }
    let salt: [u8; 16] = random(entropy);
    let mut slot = vec![VERSION_1, SlotKind::Passphrase.byte()];
    [kdf.memory_kib, kdf.passes, kdf.lanes].iter().for_each(|n| slot.extend_from_slice(&n.to_le_bytes()));
    slot.extend_from_slice(&salt);
    let key = secret.slot_key(kdf, &salt)?;
    let wrapped = seal_held(&key.0, &slot, root, entropy);
    slot.extend_from_slice(&wrapped);
    Some(slot)
}

#[cfg(test)]
mod tests;
