//! Tests of adding, changing, removing and rotating keys, including concurrent changes.

use super::*;
use crate::check;
use crate::crypto::open_slots;
use crate::crypto::wrap_1;
use crate::format::ChunkSource;
use crate::progress::Silent;
use crate::testing::{Planter, host};
use farshore_core::catalogue::PackKind;
use farshore_core::host::real::OsEntropy;

fn new_key(secret: Secret) -> NewKey {
    let note = SlotNote { user: "ann".into(), host: "office".into(), created_ms: 7 };
    NewKey { secret, kdf: KdfParams::CHEAPEST, note }
}

async fn open(repository: &Repository, secret: Secret) -> Result<Repository> {
    let client = repository.client();
    client.unlock_with(client.find_repository("r").await?, secret).await
}

#[tokio::test]
async fn keys_come_and_go() {
    let planter = Planter::new(1 << 20).await;
    let repository = planter.repository().await;
    let secrets = [
        Secret::passphrase("two"),
        Secret::new_key_file(&OsEntropy).0,
        Secret::new_recovery_key(&OsEntropy).0,
    ];
    let mut ids = Vec::new();
    for secret in &secrets {
        let added = repository.add_key(&new_key(secret.clone())).await.unwrap();
        assert_eq!((added.kind, added.vouched), (Some(secret.kind()), Some(true)));
        ids.push(added.id.to_string());
    }
    for secret in &secrets {
        let again = open(&repository, secret.clone()).await.unwrap();
        let current: Vec<_> = again.keys().await.unwrap().into_iter().filter(|key| key.current).collect();
        assert_eq!(current.len(), 1);
        assert_eq!(
            (current[0].slot.kind, current[0].slot.note.as_ref().unwrap().user.as_str()),
            (Some(secret.kind()), "ann")
        );
    }
    // The key in use, an unknown id and an ambiguous id are refused.
    let all = repository.keys().await.unwrap();
    let own = all.iter().find(|key| key.current).unwrap().slot.id.to_string();
    for (id, says) in [(own.as_str(), "in use"), ("zz", "no key"), ("", "several")] {
        let why = repository.remove_key(id).await.unwrap_err().to_string();
        assert!(why.contains(says), "{id}: {why}");
    }
    assert_eq!(repository.keys().await.unwrap().len(), 4);
    repository.remove_key(&ids[1][..7]).await.unwrap();
    assert_eq!(open(&repository, secrets[1].clone()).await.err().unwrap().exit_code(), 12);
    assert_eq!(repository.keys().await.unwrap().len(), 3);

    // After replacing the key in use, the handle keeps working.
    let changed = repository.change_key(&new_key(Secret::passphrase("new"))).await.unwrap();
    assert!(open(&repository, Secret::passphrase("secret")).await.is_err());
    assert!(open(&repository, Secret::passphrase("new")).await.is_ok());
    let current = repository.keys().await.unwrap().into_iter().find(|key| key.current).unwrap();
    assert_eq!((current.slot.id, repository.keys().await.unwrap().len()), (changed.id, 3));
    repository.remove_key(&ids[0]).await.unwrap();
}

#[tokio::test]
async fn a_change_based_on_stale_slots_is_refused() {
    let planter = Planter::new(1 << 20).await;
    let one = planter.repository().await;
    let two = planter.repository().await;
    let (seen, _) = one.0.ring.reload().await.unwrap();
    let added = two.add_key(&new_key(Secret::passphrase("two"))).await.unwrap();
    let why = one.set_slots(&seen, seen.key_slots.clone()).await.unwrap_err();
    assert!(why.to_string().contains("have changed"), "{why}");
    assert_eq!(one.keys().await.unwrap().len(), 2, "what the other added is there");
    // A handle opened with a removed key fails with a wrong-password error.
    let by_two = open(&one, Secret::passphrase("two")).await.unwrap();
    one.remove_key(&added.id.to_string()).await.unwrap();
    assert_eq!(by_two.add_key(&new_key(Secret::passphrase("three"))).await.unwrap_err().exit_code(), 12);
}

#[tokio::test]
async fn a_key_removed_by_way_of_a_node_that_lies_is_gone() {
    let planter = Planter::new(1 << 20).await;
    let honest = planter.repository().await;
    let thief = honest.add_key(&new_key(Secret::passphrase("thief"))).await.unwrap();
    let client = Client::from_parts(host(), planter.cluster.compromised(), planter.cluster.clone());
    let fooled = client.open_repository("r", "secret").await.unwrap();
    fooled.remove_key(&thief.id.to_string()).await.unwrap();
    assert_eq!(honest.keys().await.unwrap().len(), 1);
    // A rotation that the compromised node hides is not undone.
    honest.rotate_keys(&note()).await.unwrap();
    assert_eq!(fooled.newest_keys().await.unwrap().epoch(), 2);
    assert!(fooled.rotate_keys(&note()).await.is_err());
}

/// The second node may be the compromised one, so its record must not win by default.
#[tokio::test]
async fn the_newest_keys_count_whichever_node_shows_them() {
    let planter = Planter::new(1 << 20).await;
    let early = planter.repository().await;
    let new = planter.repository().await;
    let hostile = planter.cluster.compromised();
    new.rotate_keys(&note()).await.unwrap();
    planter.cluster.state().elsewhere = Some(hostile);
    let (record, unlocked) = early.0.ring.reload().await.unwrap();
    assert_eq!(epochs_of(&record, &unlocked).unwrap().newest(), 1);
}

#[tokio::test]
async fn a_repository_has_no_more_keys_than_fit() {
    let repository = Planter::new(1 << 20).await.repository().await;
    for _ in 1..KEY_SLOTS_MAX {
        repository.add_key(&new_key(Secret::new_key_file(&OsEntropy).0)).await.unwrap();
    }
    let why = repository.add_key(&new_key(Secret::passphrase("more"))).await.unwrap_err();
    assert!(why.to_string().contains("32 keys already"), "{why}");
}

fn note() -> SlotNote {
    SlotNote { user: "ann".into(), host: "office".into(), created_ms: 9 }
}

#[tokio::test]
async fn a_new_epoch_is_opened_by_every_key_and_by_nothing_that_was_kept() {
    let planter = Planter::new(1 << 20).await;
    let repository = planter.repository().await;
    let secrets = [Secret::passphrase("two"), Secret::new_key_file(&OsEntropy).0];
    for secret in &secrets {
        repository.add_key(&new_key(secret.clone())).await.unwrap();
    }
    let thief = open(&repository, secrets[0].clone()).await.unwrap();
    let (_, kept) = thief.0.ring.reload().await.unwrap();
    let before = repository.keys().await.unwrap();
    assert_eq!(repository.keys_of().epoch(), 0);

    let (epoch, keys) = repository.rotate_keys(&note()).await.unwrap();
    assert_eq!((epoch, keys.len(), repository.keys_of().epoch()), (1, 3, 1));
    let after = repository.keys().await.unwrap();
    let slots = |keys: &[Key]| keys.iter().map(|key| (key.slot.clone(), key.current)).collect::<Vec<_>>();
    assert_eq!(slots(&after), slots(&before), "rotation changes no name and no label");
    for secret in &secrets {
        let other = open(&repository, secret.clone()).await.unwrap();
        assert_eq!(other.keys_of().epoch(), 1);
    }
    // After a removal, saved old secrets open nothing of the new epoch.
    let gone = before[1].slot.id.to_string();
    repository.remove_key(&gone).await.unwrap();
    assert_eq!(repository.keys_of().epoch(), 2);
    let (record, now) = repository.0.ring.reload().await.unwrap();
    let slots = &record.key_slots;
    assert!(open_slots(record.id, slots, &secrets[0]).is_err() && reopen(record.id, slots, &kept).is_err());
    let thief = thief.0.ring.reload().await.unwrap_err();
    assert_eq!(thief.exit_code(), 12);
    assert!(Epochs::open(record.id, &kept.root, slots).is_err());
    assert!(Epochs::open(record.id, &now.root, slots).is_ok());
    // Any remaining key can rotate too, and other handles keep working.
    let other = open(&repository, secrets[1].clone()).await.unwrap();
    assert_eq!(other.rotate_keys(&note()).await.unwrap().0, 3);
    repository.change_key(&new_key(Secret::passphrase("new"))).await.unwrap();
    assert_eq!(repository.rotate_keys(&note()).await.unwrap().0, 5);
    assert_eq!(other.keys().await.unwrap().len(), 2);
}

/// An export keeps the slots from before the change.
#[tokio::test]
async fn a_changed_passphrase_opens_no_later_epoch_and_all_other_keys_do() {
    let repository = Planter::new(1 << 20).await.repository().await;
    let old = Secret::passphrase("secret");
    let others = [Secret::new_key_file(&OsEntropy).0, Secret::new_recovery_key(&OsEntropy).0];
    for secret in others.iter().chain([&old]) {
        repository.add_key(&new_key(secret.clone())).await.unwrap();
    }
    let put = Secret::passphrase("put");
    repository.add_put_only_key(&new_key(put.clone())).await.unwrap();
    let (exported, _) = repository.0.ring.reload().await.unwrap();

    repository.change_key(&new_key(Secret::passphrase("new"))).await.unwrap();
    let (record, _) = repository.0.ring.reload().await.unwrap();
    let kept = open_slots(record.id, &exported.key_slots, &old).unwrap();
    assert!(epochs_of(&record, &kept).is_err());
    assert!(open(&repository, old).await.is_err(), "its second slot is gone too");
    assert_eq!(repository.keys_of().epoch(), 1);
    for secret in others {
        assert_eq!(open(&repository, secret).await.unwrap().keys_of().epoch(), 1);
    }
    assert_eq!(open_slots_of::<PutKeys>(record.id, &record.key_slots, &put).unwrap().root.epoch(), 1);
}

/// Adds a slot in the first format for each passphrase, and returns their ids.
async fn add_old_slots(repository: &Repository, passphrases: &[&str]) -> Vec<String> {
    let (record, unlocked) = repository.0.ring.reload().await.unwrap();
    let old = |text: &&str| wrap_1(&unlocked.root, &(*text).into(), KdfParams::CHEAPEST, &OsEntropy).unwrap();
    let slots = Vec::from_iter(passphrases.iter().map(old));
    repository.set_slots(&record, [record.key_slots.clone(), slots.clone()].concat()).await.unwrap();
    slots.iter().map(|bytes| slot_id(bytes).to_string()).collect()
}

#[tokio::test]
async fn a_slot_of_an_earlier_release_is_neither_locked_out_nor_in_the_way_for_good() {
    let repository = Planter::new(1 << 20).await.repository().await;
    let leaving = repository.add_key(&new_key("leaving".into())).await.unwrap().id.to_string();
    let ids = add_old_slots(&repository, &["ann", "bob", "eve"]).await;
    let (before, _) = repository.0.ring.reload().await.unwrap();
    let changed = repository.change_key(&new_key("new".into())).await.unwrap_err();
    for refused in [changed, repository.remove_key(&leaving).await.unwrap_err()] {
        assert!(refused.to_string().contains(&ids[0]), "{refused}");
    }
    assert_eq!(repository.0.ring.reload().await.unwrap().0.key_slots, before.key_slots);

    open(&repository, "ann".into()).await.unwrap().change_key(&new_key("ann".into())).await.unwrap();
    let why = repository.remove_key(&ids[2]).await.unwrap_err().to_string();
    assert!(why.contains("is removed, but") && why.contains(&ids[1]), "{why}");
    // The last of them can rotate with its own secret.
    open(&repository, "bob".into()).await.unwrap().remove_key(&leaving).await.unwrap();
    for secret in ["secret", "ann", "bob"] {
        assert_eq!(open(&repository, secret.into()).await.unwrap().keys_of().epoch(), 1);
    }
    assert!(open(&repository, "eve".into()).await.is_err());
}

#[tokio::test]
async fn a_derived_key_file_lasts_as_long_as_its_passphrase() {
    let repository = Planter::new(1 << 20).await.repository().await;
    let derived = Secret::key_file(&Access::from(&repository).derived_key_file()).unwrap();
    repository.rotate_keys(&note()).await.unwrap();
    assert_eq!(open(&repository, derived.clone()).await.unwrap().keys_of().epoch(), 1);
    repository.change_key(&new_key("new".into())).await.unwrap();
    assert!(open(&repository, derived).await.is_err());
}

#[tokio::test]
async fn an_unauthenticated_slot_or_a_full_list_blocks_rotation() {
    let repository = Planter::new(1 << 20).await.repository().await;
    let (record, _) = repository.0.ring.reload().await.unwrap();
    let foreign = new_key(Secret::passphrase("thief"));
    let root = MasterKey::new(&OsEntropy);
    let (slot, _) = repository.client().new_slot(record.id, &root, &root, &foreign).await.unwrap();
    repository.set_slots(&record, [record.key_slots.as_slice(), &[slot]].concat()).await.unwrap();
    let why = repository.rotate_keys(&note()).await.unwrap_err().to_string();
    let thief = repository.keys().await.unwrap()[1].slot.clone();
    assert_eq!(thief.vouched, Some(false));
    assert!(why.contains(&thief.id.to_string()) && why.contains("remove it"), "{why}");
    repository.remove_key(&thief.id.to_string()).await.unwrap();
    assert_eq!(repository.keys_of().epoch(), 1);
    let repository = Planter::new(1 << 20).await.repository().await;
    while repository.keys().await.unwrap().len() < KEY_SLOTS_MAX {
        repository.add_key(&new_key(Secret::new_key_file(&OsEntropy).0)).await.unwrap();
    }
    let why = repository.rotate_keys(&note()).await.unwrap_err().to_string();
    assert!(why.contains("remove one first"), "{why}");
}

#[tokio::test]
async fn a_handle_opened_before_a_rotation_reads_newer_data() {
    let mut planter = Planter::new(1 << 20).await;
    let old = planter.repository().await;
    let new = planter.repository().await;
    let before = planter.chunk(PackKind::Data, b"before").await;
    new.rotate_keys(&note()).await.unwrap();
    planter.keys = new.keys_of().clone();
    let data = planter.chunk(PackKind::Data, b"after").await;
    let tree = planter.chunk(PackKind::Tree, b"after").await;
    planter.flush_all().await;
    assert_eq!(old.keys_of().epoch(), 0);
    let read = old.0.reader.read(PackKind::Data, &[before, data]).await.unwrap();
    assert!(read.iter().all(|(_, read)| read.is_ok()), "{read:?}");
    assert_eq!(old.keys_of().epoch(), 1);

    // Tree reads also load newer keys. An epoch that does not exist is never loaded.
    let again = planter.repository().await;
    new.rotate_keys(&note()).await.unwrap();
    planter.keys = new.keys_of().clone();
    let newer = planter.chunk(PackKind::Tree, b"newer").await;
    planter.flush_all().await;
    assert_eq!(again.0.trees.chunk(&tree).await.unwrap(), "after");
    assert_eq!(again.0.trees.chunk(&newer).await.unwrap(), "newer");
    let unheard_of = Error::LaterKeys { what: "x".into(), epoch: 9 };
    assert!(!again.0.ring.learn_for(&unheard_of).await && !again.0.ring.learn_for(&unheard_of).await);

    // Snapshot descriptions are sealed in the new epoch too.
    let listing = planter.repository().await;
    new.rotate_keys(&note()).await.unwrap();
    planter.keys = new.keys_of().clone();
    planter.snapshot(1, "h", newer).await;
    let seen = listing.snapshots(&crate::list::Filter::default()).await.unwrap();
    assert_eq!((seen.len(), listing.keys_of().epoch()), (1, 3));
}

/// One failed reload must not stop later attempts to load newer keys.
#[tokio::test]
async fn later_keys_are_learnt_once_the_cluster_answers_again() {
    let mut planter = Planter::new(1 << 20).await;
    let old = planter.repository().await;
    let new = planter.repository().await;
    new.rotate_keys(&note()).await.unwrap();
    planter.keys = new.keys_of().clone();
    let later = planter.chunk(PackKind::Tree, b"later").await;
    planter.flush_all().await;
    let hidden = std::mem::take(&mut planter.cluster.state().repos);
    assert!(old.0.trees.chunk(&later).await.is_err());
    planter.cluster.state().repos = hidden;
    assert_eq!(old.0.trees.chunk(&later).await.unwrap(), "later");
}

/// A check that starts before a rotation must still open the snapshot list.
#[tokio::test]
async fn a_check_goes_on_when_the_keys_are_rotated_meanwhile() {
    let mut planter = Planter::new(1 << 20).await;
    let checking = planter.repository().await;
    let new = planter.repository().await;
    new.rotate_keys(&note()).await.unwrap();
    planter.keys = new.keys_of().clone();
    let root = planter.dir(vec![]).await;
    planter.snapshot(1, "h", root).await;
    let context = check::Context {
        host: checking.host().clone(),
        api: checking.client().0.api.clone(),
        shards: checking.0.watch.clone(),
        ring: checking.0.ring.clone(),
        trees: checking.0.trees.clone(),
        reader: checking.reader(),
    };
    let report = check::run(&context, check::Options::default(), &Silent).await.unwrap();
    assert_eq!((report.snapshots, report.verdict().is_ok()), (1, true));
}
