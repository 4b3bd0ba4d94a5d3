//! Key management: unlocking a repository and listing, adding, removing and rotating its keys.
//!
//! Every change is a compare-and-set on the whole slot list. A new slot is test-opened before and
//! after the write, so that a bad slot cannot lock the owner out. The write that retires a secret
//! also starts a new epoch, because older exports keep its slot.

use super::put_only::PutOnly;
use super::repository::Repository;
use super::{Client, SealedRepository};
use crate::api::await_confirmation;
use crate::backup;
use crate::crypto::{
    Epochs, KdfParams, MasterKey, PutKeys, RepoKeys, Secret, SlotContent, SlotInfo, SlotNote, Unlocked,
    WrongSecret, describe, is_rewrappable, is_ring, open_slots_of, reopen, rewrap, slot_id, wrap,
};
use crate::error::{Error, Result};
use crate::files::Source;
use crate::format::RepoConfig;
use crate::keyring::epochs_of;
use crate::progress::Progress;
use farshore_core::catalogue::{RepoChange, RepoRecord};
use farshore_core::host::compute;
use farshore_core::id::{RepoId, hex};
use farshore_core::limits::KEY_SLOTS_MAX;
use farshore_core::policy::Policy;
use std::path::Path;
use std::sync::Arc;

/// The inputs for a new key slot.
#[derive(Clone, Debug)]
pub struct NewKey {
    /// The secret that will unlock the repository.
    pub secret: Secret,
    /// Key derivation costs; used only for passphrases.
    pub kdf: KdfParams,
    /// User, host and creation time.
    pub note: SlotNote,
}

/// A key of a repository.
#[derive(Clone, Debug)]
pub struct Key {
    /// The key's slot.
    pub slot: SlotInfo,
    /// Whether the repository was opened with it.
    pub current: bool,
}

/// An unlocked repository, with the access that the key allows.
#[derive(Clone)]
pub enum Access {
    /// Full access.
    Whole(Repository),
    /// Put-only (append-only) access: adding snapshots and nothing else.
    PutOnly(PutOnly),
}

impl From<&Repository> for Access {
    fn from(repository: &Repository) -> Self {
        Access::Whole(repository.clone())
    }
}

impl Access {
    /// The client that the repository was opened with.
    pub fn client(&self) -> &Client {
        match self {
            Access::Whole(repository) => repository.client(),
            Access::PutOnly(put) => put.client(),
        }
    }

    /// The repository's durability policy.
    pub fn policy(&self) -> Policy {
        match self {
            Access::Whole(repository) => repository.policy(),
            Access::PutOnly(put) => put.policy(),
        }
    }

    /// The repository, unless the key is put-only.
    pub fn whole(&self) -> Result<&Repository> {
        match self {
            Access::Whole(repository) => Ok(repository),
            Access::PutOnly(put) => Err(Error::PutOnly(put.name().to_string())),
        }
    }

    /// A keyed hash that stands for `name` where nodes can read it. All keys give the same.
    pub fn pseudonym(&self, name: &str) -> Result<String> {
        let keys = match self {
            Access::Whole(repository) => repository.repo_keys(),
            Access::PutOnly(put) => put.sealing_keys()?,
        };
        Ok(hex(&keys.tag(&format!("\0pseudonym {name}"))[..4]))
    }

    /// A key file that stands for the passphrase in use, in this repository alone and until that is
    /// changed. It needs no slot of its own, and does not reveal the passphrase.
    pub fn derived_key_file(&self) -> [u8; 32] {
        match self {
            Access::Whole(repository) => repository.0.ring.unlocked().slot_key(),
            Access::PutOnly(put) => put.unlocked.slot_key(),
        }
    }

    /// Makes a backup with either kind of key. A put-only key remembers its last run in `cache`.
    pub async fn backup(
        &self,
        options: &backup::Options,
        source: Arc<dyn Source>,
        cache: Option<&Path>,
        progress: Arc<dyn Progress>,
    ) -> Result<backup::Summary> {
        match self {
            Access::Whole(repository) => repository.backup(options, source, progress).await,
            Access::PutOnly(put) => put.backup(options, source, cache, progress).await,
        }
    }
}

impl Client {
    /// Unlocks a repository with any kind of secret. Fails for a put-only key.
    pub async fn unlock_with(&self, sealed: SealedRepository, secret: Secret) -> Result<Repository> {
        self.unlock_as_allowed(sealed, secret).await?.whole().cloned()
    }

    /// Like [`Client::unlock_with`], but also accepts a put-only key.
    pub async fn unlock_as_allowed(&self, sealed: SealedRepository, secret: Secret) -> Result<Access> {
        let SealedRepository(record) = sealed;
        let unlocked = match self.open_with::<MasterKey>(&record, secret.clone()).await {
            Ok(unlocked) => unlocked,
            Err(wrong) => {
                let put = self.open_with::<PutKeys>(&record, secret).await.map_err(|_| wrong)?;
                return Ok(Access::PutOnly(PutOnly::new(self.clone(), record, put)));
            }
        };
        let keys = RepoKeys::of(record.id, &epochs_of(&record, &unlocked)?);
        let config = RepoConfig::open(&keys, &record.sealed_config)?;
        Ok(Access::Whole(Repository::new(self, record, unlocked, keys, config)))
    }

    /// Tries the record's slots on the compute pool, because key derivation is slow.
    async fn open_with<K: SlotContent + Send + 'static>(
        &self,
        record: &RepoRecord,
        secret: Secret,
    ) -> Result<Unlocked<K>> {
        let repo = record.id;
        let slots = record.key_slots.clone();
        let opened = move || open_slots_of(repo, &slots, &secret);
        let opened = compute(self.0.host.compute.as_ref(), opened).await;
        opened.map_err(|WrongSecret| Error::WrongPassword(record.name.to_string()))
    }

    /// Builds and test-opens a slot that wraps `held`. `root` is the repository's root key.
    pub(super) async fn new_slot<K: SlotContent + PartialEq + Send + 'static>(
        &self,
        repo: RepoId,
        root: &MasterKey,
        held: &K,
        new: &NewKey,
    ) -> Result<(Vec<u8>, Unlocked<K>)> {
        let root = root.clone();
        let held = held.clone();
        let new = new.clone();
        let entropy = self.0.host.entropy.clone();
        let made = move || {
            let slot = wrap(repo, &root, &held, &new.secret, new.kdf, &new.note, entropy.as_ref());
            test_open(repo, slot, &held, &new.secret)
        };
        compute(self.0.host.compute.as_ref(), made).await
    }
}

fn test_open<K: SlotContent + PartialEq>(
    repo: RepoId,
    slot: Option<Vec<u8>>,
    held: &K,
    secret: &Secret,
) -> Result<(Vec<u8>, Unlocked<K>)> {
    let out_of_bounds = || {
        Error::Invalid(
            "this key's derivation costs are out of bounds, or its user or host name is too long".into(),
        )
    };
    let slot = slot.ok_or_else(out_of_bounds)?;
    let opened = open_slots_of(repo, std::slice::from_ref(&slot), secret);
    match opened.ok().filter(|opened: &Unlocked<K>| opened.root == *held) {
        Some(opened) => Ok((slot, opened)),
        None => Err(slot_error("right after creation")),
    }
}

/// The error for a new slot that fails its test open.
fn slot_error(when: &str) -> Error {
    Error::corrupt(
        "the new key slot",
        format!("it does not open {when}: this machine or the cluster is failing"),
    )
}

impl Repository {
    /// Lists the repository's keys.
    pub async fn keys(&self) -> Result<Vec<Key>> {
        let (record, unlocked) = self.0.ring.reload().await?;
        let slots = describe(record.id, &unlocked.root, &record.key_slots);
        Ok(slots.into_iter().map(|slot| Key { current: slot.id == unlocked.slot, slot }).collect())
    }

    /// Adds a key.
    pub async fn add_key(&self, new: &NewKey) -> Result<SlotInfo> {
        let (record, unlocked) = self.0.ring.reload().await?;
        self.add(&record, &unlocked.root, &unlocked.root, new).await
    }

    /// Adds a put-only key, which can add snapshots but cannot read or change anything.
    pub async fn add_put_only_key(&self, new: &NewKey) -> Result<SlotInfo> {
        let (record, unlocked) = self.0.ring.reload().await?;
        let put = PutKeys::of(self.keys_of(), self.settings_in(&record)?.plain());
        self.add(&record, &unlocked.root, &put, new).await
    }

    async fn add<K: SlotContent + PartialEq + Send + 'static>(
        &self,
        record: &RepoRecord,
        root: &MasterKey,
        held: &K,
        new: &NewKey,
    ) -> Result<SlotInfo> {
        if record.key_slots.len() >= KEY_SLOTS_MAX {
            let why =
                format!("the repository has {} keys already; remove one first", self.keys().await?.len());
            return Err(Error::Invalid(why));
        }
        let (slot, _) = self.client().new_slot(record.id, root, held, new).await?;
        let slots = [record.key_slots.as_slice(), &[slot]].concat();
        let (info, _) = self.write_slots(record, slots, root, held, new).await?;
        Ok(info)
    }

    /// Atomically replaces the key in use with a new one, and switches this handle to it. It also
    /// [rotates](Self::rotate_keys), so the old secret opens no later backup. Given the same secret,
    /// it only renews the slot.
    pub async fn change_key(&self, new: &NewKey) -> Result<SlotInfo> {
        let (record, unlocked) = self.0.ring.reload().await?;
        let root = &unlocked.root;
        let (slot, opened) = self.client().new_slot(record.id, root, root, new).await?;
        let mut changed = record.clone();
        let own = changed.key_slots.iter_mut().find(|bytes| slot_id(bytes) == unlocked.slot);
        *own.expect("it was opened just now") = slot;
        if new.secret == unlocked.secret {
            let (info, opened) = self.write_slots(&record, changed.key_slots, root, root, new).await?;
            self.0.ring.use_slot(opened);
            return Ok(info);
        }
        // The old secret may have been added twice.
        while let Ok(twin) = self.client().open_with::<MasterKey>(&changed, unlocked.secret.clone()).await {
            changed.key_slots.retain(|bytes| slot_id(bytes) != twin.slot);
        }
        let (_, keys) = self.rotate(&record, &changed.key_slots, &opened, &new.note).await?;
        keys.into_iter().find(|slot| slot.id == opened.slot).ok_or_else(|| slot_error("after it was stored"))
    }

    /// Atomically removes the key with this id prefix and [rotates](Self::rotate_keys), so it opens
    /// no later backup. The key in use cannot be removed, so one always remains.
    pub async fn remove_key(&self, id: &str) -> Result<SlotInfo> {
        let (record, unlocked) = self.0.ring.reload().await?;
        let known = describe(record.id, &unlocked.root, &record.key_slots);
        let fits: Vec<&SlotInfo> = known.iter().filter(|slot| slot.id.to_string().starts_with(id)).collect();
        let gone = match fits.as_slice() {
            [one] if !id.is_empty() => (*one).clone(),
            [] => {
                return Err(Error::Invalid(format!(
                    "no key has the id {id:?}; list them with `farshore key list`"
                )));
            }
            _ => return Err(Error::Invalid(format!("key id {id:?} matches several keys; give more digits"))),
        };
        if gone.id == unlocked.slot {
            return Err(Error::Invalid(format!(
                "key {} is the one in use: open the repository with another one to remove it",
                gone.id
            )));
        }
        let mut slots = record.key_slots.clone();
        slots.retain(|bytes| slot_id(bytes) != gone.id);
        let blocks = |bytes: &&Vec<u8>| {
            !is_ring(bytes)
                && slot_id(bytes) != unlocked.slot
                && !is_rewrappable(record.id, &unlocked.root, bytes)
        };
        let blocking = Vec::from_iter(record.key_slots.iter().filter(blocks).map(|bytes| slot_id(bytes)));
        // Otherwise each of two such keys would block the removal of the other.
        if blocking.contains(&gone.id)
            && let Some(other) = blocking.into_iter().find(|id| *id != gone.id)
        {
            self.set_slots(&record, slots).await?;
            return Err(Error::Invalid(format!(
                "key {} is removed, but its holder can read new backups, because key {other} prevents a rotation: \
                 remove that too, or have its holder run `farshore key passwd`",
                gone.id
            )));
        }
        let note =
            SlotNote { user: String::new(), host: String::new(), created_ms: self.host().clock.now_ms() };
        self.rotate(&record, &slots, &unlocked, &note).await.map(|_| gone)
    }

    /// Starts a new key epoch. New data is sealed with keys that only holders of a current key can
    /// derive, even if a former holder saved old secrets. Stored data is not rewritten and stays
    /// readable.
    ///
    /// Returns the epoch number, counted from 0, and the keys that open it, which are the same as
    /// before.
    pub async fn rotate_keys(&self, note: &SlotNote) -> Result<(u16, Vec<SlotInfo>)> {
        let (record, unlocked) = self.0.ring.reload().await?;
        self.rotate(&record, &record.key_slots, &unlocked, note).await
    }

    /// Replaces the record's slots by `kept`, rewrapped for a new epoch, and switches this handle to
    /// the one of them that is `unlocked`.
    async fn rotate(
        &self,
        record: &RepoRecord,
        kept: &[Vec<u8>],
        unlocked: &Unlocked,
        note: &SlotNote,
    ) -> Result<(u16, Vec<SlotInfo>)> {
        let repo = record.id;
        let entropy = self.host().entropy.as_ref();
        let root = MasterKey::new(entropy);
        let secret = MasterKey::new(entropy);
        let epochs = epochs_of(record, unlocked)?.and_another(secret);
        let epochs = epochs.ok_or_else(|| {
            Error::Invalid(
                "this repository has reached the maximum number of key rotations; `farshore copy` its snapshots into a new one"
                    .into(),
            )
        })?;
        let old: Vec<_> = kept.iter().filter(|bytes| !is_ring(bytes)).cloned().collect();
        if old.len() >= KEY_SLOTS_MAX {
            return Err(Error::Invalid(format!("the repository has {KEY_SLOTS_MAX} keys; remove one first")));
        }
        let put = PutKeys::of(&RepoKeys::of(repo, &epochs), self.settings_in(record)?.plain());
        let slots = rewrap(repo, &old, unlocked, (&root, &put), note, entropy);
        let mut slots = slots.map_err(|why| Error::Invalid(why.to_string()))?;
        slots.push(epochs.seal(repo, &root, entropy));
        let opens = |slots: &[Vec<u8>]| {
            let again = reopen(repo, slots, unlocked).ok().filter(|again| again.root == root);
            again.filter(|again| Epochs::open(repo, &again.root, slots).as_ref() == Ok(&epochs))
        };
        let opened = opens(&slots).ok_or_else(|| slot_error("right after creation"))?;
        self.set_slots(record, slots).await?;
        self.0.ring.use_slot(opened);
        let (written, _) = self.0.ring.reload().await?;
        opens(&written.key_slots).ok_or_else(|| slot_error("after it was stored"))?;
        Ok((epochs.newest(), describe(repo, &root, &written.key_slots)))
    }

    async fn set_slots(&self, seen: &RepoRecord, slots: Vec<Vec<u8>>) -> Result<()> {
        let change = RepoChange::SetKeySlots { expected: seen.slots_hash(), slots };
        self.change(change.clone()).await?;
        // A compromised node could acknowledge a key removal without committing it, so repeat the
        // change through another node. The change is idempotent.
        if let Some(others) = self.client().0.api.elsewhere() {
            await_confirmation(others.change_repository(self.id(), change)).await?;
        }
        Ok(())
    }

    /// Writes `slots`, which include one for `new`, then reads that slot back and opens it.
    async fn write_slots<K: SlotContent + PartialEq + Send + 'static>(
        &self,
        seen: &RepoRecord,
        slots: Vec<Vec<u8>>,
        root: &MasterKey,
        held: &K,
        new: &NewKey,
    ) -> Result<(SlotInfo, Unlocked<K>)> {
        self.set_slots(seen, slots).await?;
        let written = self.client().0.api.get_repository(self.name()).await?;
        let opened = self.client().open_with::<K>(&written, new.secret.clone()).await;
        let opened = opened
            .ok()
            .filter(|opened| opened.root == *held)
            .ok_or_else(|| slot_error("after it was stored"))?;
        let known = describe(written.id, root, &written.key_slots);
        let info = known.into_iter().find(|slot| slot.id == opened.slot);
        Ok((info.ok_or_else(|| slot_error("after it was stored"))?, opened))
    }
}

#[cfg(test)]
mod tests;
