//! Example-based tests on a small catalogue: images, views, transactions, restarts and redundancy
//! statistics.

use super::commands::{ACTOR, image_of, install, new_catalogue, pack, prologue, recount, snapshot};
use crate::catalogue::*;
use crate::kv::memory::MemoryKv;
use farshore_core::catalogue::*;
use farshore_core::erasure::Scheme;
use farshore_core::id::*;
use farshore_core::level::LEVEL_ADMIN_LOCKS;
use farshore_core::topology::{Name, NodeState};

/// A catalogue with a few packs and snapshots.
fn populated() -> Catalogue {
    let catalogue = new_catalogue();
    let mut commands = prologue();
    let holders = (1..=6).map(Some).collect::<Vec<_>>();
    let packs = (0..4).map(|which| pack(which, &holders)).collect();
    commands.push(Command::CommitPacks { session: SessionId([0; 16]), packs });
    let snapshot = snapshot(1, 0, &[0, 1, 5], 0);
    commands.push(Command::CommitSnapshot { session: SessionId([0; 16]), snapshot, replaces: None });
    let mut tx = catalogue.begin();
    for (command, index) in commands.into_iter().zip(1..) {
        let reply = tx.apply(index, &Proposal { time_ms: 77, actor: ACTOR, command }).unwrap();
        assert!(!matches!(reply, Reply::Refused(_)), "{reply:?}");
    }
    tx.note(NoteKey::Applied, vec![1]).unwrap();
    tx.note(NoteKey::Membership, vec![2]).unwrap();
    tx.commit().unwrap();
    catalogue
}

#[test]
fn a_catalogue_survives_its_process() {
    let kv = Arc::new(MemoryKv::new());
    let first = Catalogue::open(kv.clone()).unwrap();
    install(&populated(), &first);
    while first.drop_old_generation(3).unwrap() > 0 {}
    let before = first.view().unwrap();
    let again = Catalogue::open(kv).unwrap();
    let after = again.view().unwrap();
    assert_eq!((after.state_hash(), after.applied()), (before.state_hash(), before.applied()));
    assert_eq!(again.note(NoteKey::Membership).unwrap(), Some(vec![2]));
    recount(&again);
}

#[test]
fn an_entry_is_never_applied_twice() {
    let catalogue = populated();
    let applied = catalogue.applied();
    assert!(matches!(catalogue.begin().pass(applied), Err(CatalogueError::OutOfOrder { .. })));
    let mut tx = catalogue.begin();
    tx.pass(applied + 3).unwrap();
    tx.commit().unwrap();
    assert_eq!(catalogue.applied(), applied + 3);
}

#[test]
fn a_commit_is_repeated_although_its_snapshot_was_tagged_and_forgotten_since() {
    let catalogue = populated();
    let mut tx = catalogue.begin();
    tx.state.level = FEATURE_LEVEL;
    let mut index = catalogue.applied();
    let mut apply = |command| {
        index += 1;
        tx.apply(index, &Proposal { time_ms: 99, actor: ACTOR, command }).unwrap()
    };
    let first = snapshot(1, 0, &[0, 1, 5], 0);
    let repo = first.repo;
    let id = first.id;
    let session = SessionId([0; 16]);
    let commit = |snapshot: &SnapshotRecord| Command::CommitSnapshot {
        session,
        snapshot: snapshot.clone(),
        replaces: None,
    };
    let answer = apply(commit(&first));
    assert!(matches!(answer, Reply::SnapshotCommitted { .. }), "{answer:?}");
    let tagged = RepoChange::Describe {
        snapshot: id,
        expected: first.sealed_hash(),
        sealed: vec![7],
        tags: vec![[7; 8]],
    };
    assert_eq!(apply(Command::ChangeRepository { repo, change: tagged }), Reply::Done);
    assert_eq!(apply(commit(&first)), answer);
    let forget = RepoChange::Forget { snapshots: vec![id], bypass: false };
    assert_eq!(apply(Command::ChangeRepository { repo, change: forget }), Reply::Changed { count: 1 });
    assert_eq!(apply(commit(&first)), answer);
    // A different snapshot with the same id is not a retry.
    let other = snapshot(1, 0, &[0, 1], 0);
    assert_eq!(apply(commit(&other)), Reply::Refused(Refusal::SnapshotExists(id)));
}

/// The rule depends on the feature level. Otherwise replicas of two releases would reply
/// differently and diverge.
#[test]
fn a_compliance_lock_needs_an_administrator_from_its_level_on() {
    let catalogue = populated();
    let mut tx = catalogue.begin();
    tx.state.level = LEVEL_ADMIN_LOCKS - 1;
    let cleaner: Name = "cleaner".parse().unwrap();
    let grants = Grants { cluster: Some(Role::Backup), ..Grants::default() };
    tx.put::<Clients>(&NameKey(cleaner.to_string()), &grants).unwrap();
    let lock = Lock { mode: LockMode::Compliance, until_ms: 1_000 };
    let change = RepoChange::LockSnapshot { snapshot: SnapshotId([1; 32]), lock, bypass: false };
    for (level, index) in [LEVEL_ADMIN_LOCKS - 1, LEVEL_ADMIN_LOCKS].into_iter().zip(100..) {
        tx.state.level = level;
        let actor = Actor::Client(cleaner.clone());
        let repo = RepoId([0; 16]);
        let command = Command::ChangeRepository { repo, change: change.clone() };
        let reply = tx.apply(index, &Proposal { time_ms: 99, actor, command }).unwrap();
        let refused = matches!(reply, Reply::Refused(Refusal::NotGranted { .. }));
        assert_eq!(refused, level == LEVEL_ADMIN_LOCKS, "{reply:?}");
    }
}

/// A compromised client must not block other clients' jobs or cancel their deadlines, which would
/// hide missed backups.
#[test]
fn a_job_named_after_a_client_is_that_clients() {
    let catalogue = populated();
    let mut tx = catalogue.begin();
    tx.state.level = LEVEL_ADMIN_LOCKS;
    let everywhere = |role| Grants { cluster: Some(role), ..Grants::default() };
    let elsewhere = Grants { repos: [(RepoId([1; 16]), Role::Admin)].into(), ..Grants::default() };
    for (client, grants) in [
        ("ops", everywhere(Role::Admin)),
        ("thief", everywhere(Role::Backup)),
        ("web", everywhere(Role::Backup)),
        ("web.17", everywhere(Role::Put)),
        ("home", elsewhere),
    ] {
        tx.put::<Clients>(&NameKey(client.into()), &grants).unwrap();
    }
    // Otherwise the first refusal would roll them back.
    tx.note(NoteKey::Applied, vec![1]).unwrap();
    let mut index = catalogue.applied();
    let mut may = |client: &str, job: &str| {
        index += 1;
        let job = job.parse().unwrap();
        let report = JobReport::Planned { promised_ms: None };
        let actor = Actor::Client(client.parse().unwrap());
        let repo = RepoId([0; 16]);
        let command = Command::ReportJob { repo, job, report };
        tx.apply(index, &Proposal { time_ms: 99, actor, command }).unwrap() == Reply::Done
    };
    for job in ["web", "web.db", "web.17", "web.17.db"] {
        assert!(!may("thief", job) && may("ops", job), "{job}");
    }
    assert!(may("web", "web.db") && may("web.17", "web.17.db") && !may("web", "web.17.db"));
    assert!(may("thief", "website"), "a job without an owner");
    assert!(may("thief", "home"), "a tenant elsewhere takes no name from this repository");
}

/// A tenant must not exceed its quota by letting packs be condemned, refilling the quota and then
/// reviving them.
#[test]
fn revived_packs_count_against_the_quota() {
    let catalogue = populated();
    let mut tx = catalogue.begin();
    tx.state.level = FEATURE_LEVEL;
    let repo = RepoId([0; 16]);
    let session = SessionId([50; 16]);
    let mut index = catalogue.applied();
    let mut apply = |command| {
        index += 1;
        tx.apply(index, &Proposal { time_ms: 99, actor: ACTOR, command }).unwrap()
    };
    let limit = |bytes| {
        let quota = Quota { bytes: Some(bytes), ..Quota::default() };
        Command::ChangeRepository { repo, change: RepoChange::SetQuota { quota } }
    };
    let commit =
        |live: &[u64]| Command::CommitSnapshot { session, snapshot: snapshot(5, 0, live, 0), replaces: None };
    let holders = (1..=6).map(Some).collect::<Vec<_>>();
    let taken = |which| pack(which, &holders).shard_len * 6;
    assert_eq!(apply(limit((0..4).map(taken).sum())), Reply::Done);
    apply(Command::EndSessions { sessions: vec![SessionId([0; 16])] });
    apply(Command::OpenSession { session, repo, seen: 0 });
    let packs = (0..4).map(PackNo).collect();
    assert_eq!(apply(Command::CondemnPacks { packs }), Reply::Changed { count: 4 });
    let packs = vec![pack(20, &holders)];
    assert!(matches!(apply(Command::CommitPacks { session, packs }), Reply::PacksCommitted { .. }));

    let both = apply(commit(&[0, 3, 8, 11, 12]));
    assert!(matches!(both, Reply::Refused(Refusal::OverQuota(..))), "{both:?}");
    // Existing data is always accepted, even under a lowered quota.
    assert_eq!(apply(limit(1)), Reply::Done);
    assert!(matches!(apply(commit(&[12])), Reply::SnapshotCommitted { .. }));
}

#[test]
fn a_transaction_that_was_overtaken_does_not_commit() {
    let catalogue = populated();
    let mut first = catalogue.begin();
    let second = catalogue.begin();
    first.pass(100).unwrap();
    first.commit().unwrap();
    assert!(matches!(second.commit(), Err(CatalogueError::Conflict)));
    let overtaken = catalogue.begin();
    install(&populated(), &catalogue);
    assert!(matches!(overtaken.commit(), Err(CatalogueError::Conflict)));
}

#[test]
fn a_view_does_not_change() {
    let catalogue = populated();
    let view = catalogue.view().unwrap();
    install(&new_catalogue(), &catalogue);
    while catalogue.drop_old_generation(9).unwrap() > 0 {}
    assert_eq!(view.all_packs(PackNo(0), 9).unwrap().rows.len(), 4);
    assert_eq!(catalogue.view().unwrap().all_packs(PackNo(0), 9).unwrap().rows.len(), 0);
}

#[test]
fn a_damaged_image_is_refused_and_the_old_state_stays() {
    let source = populated();
    let catalogue = populated();
    let mut tx = catalogue.begin();
    tx.apply(
        200,
        &Proposal {
            time_ms: 99,
            actor: ACTOR,
            command: Command::EndSessions { sessions: vec![SessionId([1; 16])] },
        },
    )
    .unwrap();
    tx.commit().unwrap();
    let before = catalogue.view().unwrap().state_hash();
    let (pages, rows, hash) = image_of(&source);
    let all = pages.concat();
    for at in 0..all.len() {
        let mut flipped = all.clone();
        let last = flipped[at].value.len() - 1;
        // The head row is not hashed, but it stores the hash. Raft metadata is treated separately.
        flipped[at].value[last] ^= 1;
        let mut missing = all.clone();
        missing.remove(at);
        let mut doubled = all.clone();
        doubled.insert(at, all[at].clone());
        let note = all[at].table == 1 && !is_hashed(1, &all[at].key);
        for (damaged, harmless) in [(flipped, note), (missing, false), (doubled, false)] {
            let mut reader = ImageReader::begin(&catalogue).unwrap();
            let staged = reader.add_page(&damaged);
            let installed = staged.is_ok() && !harmless && reader.finish(rows, hash).is_ok();
            assert!(!installed, "row {at}");
            assert_eq!(catalogue.view().unwrap().state_hash(), before);
        }
    }
    recount(&catalogue);
    install(&source, &catalogue);
    assert_eq!(catalogue.view().unwrap().state_hash(), hash);
}

#[test]
fn an_interrupted_image_leaves_nothing_behind() {
    let source = populated();
    let catalogue = new_catalogue();
    let (pages, rows, hash) = image_of(&source);
    let mut reader = ImageReader::begin(&catalogue).unwrap();
    reader.add_page(&pages[0]).unwrap();
    assert!(matches!(ImageReader::begin(&catalogue), Err(CatalogueError::Staging)));
    assert_eq!(catalogue.drop_old_generation(9).unwrap(), 0, "what is being staged is not dropped");
    drop(reader);
    assert!(catalogue.drop_old_generation(9).unwrap() > 0);
    // A second interrupted image uses the key range that was just cleaned.
    while catalogue.drop_old_generation(9).unwrap() > 0 {}
    ImageReader::begin(&catalogue).unwrap().add_page(&pages[0]).unwrap();
    assert!(catalogue.drop_old_generation(9).unwrap() > 0);
    let mut reader = ImageReader::begin(&catalogue).unwrap();
    pages.iter().for_each(|page| reader.add_page(page).unwrap());
    reader.finish(rows, hash).unwrap();
    assert_eq!(catalogue.drop_old_generation(9).unwrap(), 0);
}

#[test]
fn a_row_of_a_newer_version_is_a_typed_error() {
    let row = ImageRow { table: 2, key: vec![0; 8], value: vec![2, 0] };
    let mut reader = ImageReader::begin(&new_catalogue()).unwrap();
    let error = reader.add_page(&[row]).unwrap_err();
    assert!(matches!(error, CatalogueError::UnknownVersion { table: 2, version: 2 }), "{error}");
}

#[test]
fn safety_names_what_must_not_be_lost() {
    let catalogue = populated();
    let look = || {
        let view = catalogue.view().unwrap();
        let mut scan = SafetyScan::begin(&view).unwrap();
        loop {
            if let Some(safety) = scan.step(&view, 3).unwrap() {
                return safety;
            }
        }
    };
    assert_eq!(look(), Safety { packs: 4, fatal_providers: ["test".into()].into(), ..Safety::default() });
    assert!(look().survives_region());
    let mut tx = catalogue.begin();
    let bad = |index, node| Command::ShardBad { pack: PackNo(2), index, node: NodeId(node) };
    // Nodes 1 and 4 are in region r1; shard i is on node i + 1.
    tx.apply(50, &Proposal { time_ms: 0, actor: ACTOR, command: bad(0, 1) }).unwrap();
    tx.commit().unwrap();
    let safety = look();
    assert_eq!((safety.under_target, safety.endangered, safety.unreadable), (1, 0, 0));
    let fatal = safety.fatal_regions.iter().map(|region| region.as_str()).collect::<Vec<_>>();
    assert_eq!(fatal, ["test/r0", "test/r2"]);
    let mut tx = catalogue.begin();
    tx.apply(51, &Proposal { time_ms: 0, actor: ACTOR, command: bad(3, 4) }).unwrap();
    tx.apply(52, &Proposal { time_ms: 0, actor: ACTOR, command: bad(1, 2) }).unwrap();
    tx.commit().unwrap();
    assert_eq!((look().endangered, look().unreadable), (0, 1));
}

/// A re-encoding leaves that much garbage behind while deletions are held.
#[test]
fn more_than_a_page_of_degraded_garbage_is_not_counted() {
    const PACKS: u64 = farshore_core::limits::PAGE_ROWS_MAX as u64 + 1;
    let catalogue = populated();
    let apply = |command| {
        let index = catalogue.applied() + 1;
        let mut tx = catalogue.begin();
        let reply = tx.apply(index, &Proposal { time_ms: 99, actor: ACTOR, command }).unwrap();
        assert!(!matches!(reply, Reply::Refused(_)), "{reply:?}");
        tx.commit().unwrap();
    };
    let session = SessionId([0; 16]);
    let numbers = (4..4 + PACKS).map(PackNo);
    for no in numbers.clone() {
        let mut id = PackId([0xff; 32]);
        id.0[..8].copy_from_slice(&no.0.to_le_bytes());
        let chunks = vec![ChunkSpan { id: ChunkId(id.0), offset: 0, len: 300 }];
        let packs = vec![PackCommit { id, chunks, ..pack(0, &[1, 2, 3, 4, 5, 6].map(Some)) }];
        apply(Command::CommitPacks { session, packs });
        apply(Command::ShardBad { pack: no, index: 0, node: NodeId(1) });
    }
    assert_eq!(catalogue.view().unwrap().count_degraded().unwrap(), PACKS);
    apply(Command::EndSessions { sessions: vec![session] });
    numbers.for_each(|no| apply(Command::CondemnPacks { packs: vec![no] }));
    assert_eq!(catalogue.view().unwrap().count_degraded().unwrap(), 0);
}

#[test]
fn lost_garbage_raises_no_alarm_unless_a_snapshot_or_the_newest_export_needs_it() {
    let catalogue = populated();
    let apply = |command| {
        let index = catalogue.applied() + 1;
        let mut tx = catalogue.begin();
        tx.apply(index, &Proposal { time_ms: 99, actor: ACTOR, command }).unwrap();
        tx.commit().unwrap();
    };
    let count = || {
        let view = catalogue.view().unwrap();
        let safety = SafetyScan::begin(&view).unwrap().step(&view, 10).unwrap().unwrap();
        assert_eq!((safety.packs, safety.under_target), (4, view.count_degraded().unwrap()));
        (safety.under_target, safety.unreadable)
    };
    // The snapshot needs only the first of them.
    let packs = vec![PackNo(0), PackNo(3)];
    for &pack in &packs {
        (0..3).for_each(|index| apply(Command::ShardBad { pack, index, node: NodeId(u64::from(index) + 1) }));
    }
    assert_eq!(count(), (2, 2));
    apply(Command::EndSessions { sessions: vec![SessionId([0; 16])] });
    let before = catalogue.applied();
    apply(Command::CondemnPacks { packs });
    assert_eq!(catalogue.view().unwrap().counts().condemned_packs, 2);
    assert_eq!(count(), (1, 1));
    apply(Command::RecordExport { export: base_export(1, before) });
    assert_eq!(count(), (2, 2));
    apply(Command::RecordExport { export: base_export(2, before + 1) });
    assert_eq!(count(), (1, 1));
}

#[test]
fn safety_names_a_stronger_policy_that_old_packs_do_not_meet() {
    let catalogue = populated();
    let repo = catalogue.view().unwrap().pack(PackNo(2)).unwrap().unwrap().repo;
    let policy = "1 region + 1 node".parse().unwrap();
    let scheme = Scheme::new(3, 3, 2).unwrap();
    let command = Command::ChangeRepository { repo, change: RepoChange::SetPolicy { policy, scheme } };
    let mut tx = catalogue.begin();
    tx.state.level = farshore_core::level::FEATURE_LEVEL;
    assert_eq!(tx.apply(50, &Proposal { time_ms: 0, actor: ACTOR, command }).unwrap(), Reply::Done);
    tx.commit().unwrap();
    let view = catalogue.view().unwrap();
    let safety = SafetyScan::begin(&view).unwrap().step(&view, 10).unwrap().unwrap();
    assert_eq!(safety.promised, [policy.to_string()].into());
}

#[test]
fn rows_of_an_image_must_ascend() {
    let pages = image_of(&populated()).0.concat();
    let mut reader = ImageReader::begin(&new_catalogue()).unwrap();
    reader.add_page(&pages[3..5]).unwrap();
    for at in [4, 3, 0] {
        assert!(matches!(reader.add_page(&pages[at..=at]), Err(CatalogueError::BadImage(_))));
    }
}

#[test]
fn a_scan_sees_what_its_transaction_removed_and_added() {
    let catalogue = populated();
    let mut tx = catalogue.begin();
    let numbers = |tx: &Tx, limit| -> Vec<u64> {
        tx.scan::<Packs>(&Span::from(&PackNo(0)), limit).unwrap().into_iter().map(|(no, _)| no.0).collect()
    };
    let row = tx.get::<Packs>(&PackNo(3)).unwrap().unwrap();
    tx.remove::<Packs>(&PackNo(0)).unwrap();
    tx.remove::<Packs>(&PackNo(1)).unwrap();
    tx.put::<Packs>(&PackNo(9), &row).unwrap();
    assert_eq!(numbers(&tx, 1), [2]);
    assert_eq!(numbers(&tx, 2), [2, 3]);
    assert_eq!(numbers(&tx, 9), [2, 3, 9]);
}

#[test]
fn a_retired_node_is_asked_to_delete_nothing() {
    let catalogue = populated();
    let mut tx = catalogue.begin();
    let life = [NodeState::Up, NodeState::Suspect, NodeState::Down, NodeState::Lost, NodeState::Retired];
    let step = |step: &[NodeState]| Command::SetNodeState { node: NodeId(1), from: step[0], to: step[1] };
    let place = Command::PlaceShard { pack: PackNo(0), generation: 0, index: 0, node: NodeId(2) };
    for (command, index) in life.windows(2).map(step).chain([place]).zip(100..) {
        assert_eq!(tx.apply(index, &Proposal { time_ms: 0, actor: ACTOR, command }).unwrap(), Reply::Done);
    }
    tx.commit().unwrap();
    assert_eq!(catalogue.view().unwrap().counts().condemned, 0);
}

#[test]
fn a_page_of_large_snapshots_ends_early() {
    let catalogue = new_catalogue();
    let mut tx = catalogue.begin();
    for which in 0..6 {
        let row = SnapshotRecord { sealed: vec![0; 1 << 20], live: Vec::new(), ..snapshot(which, 0, &[], 0) };
        tx.put::<Snapshots>(&(row.repo, row.id), &row).unwrap();
    }
    tx.commit().unwrap();
    let view = catalogue.view().unwrap();
    let first = view.snapshots(RepoId([0; 16]), None, 100, false).unwrap();
    assert_eq!((first.rows.len(), first.next), (4, Some(SnapshotId([3; 32]))));
    let second = view.snapshots(RepoId([0; 16]), first.next, 100, false).unwrap();
    assert_eq!((second.rows.len(), second.next), (2, None));
}

/// A client must not commit packs that cannot survive a region loss and yet count as fully
/// redundant.
#[test]
fn a_scheme_weaker_than_the_policy_is_refused() {
    let catalogue = populated();
    let mut tx = catalogue.begin();
    let weak = |k, m, spread| {
        let scheme = farshore_core::erasure::Scheme::new(k, m, spread).unwrap();
        let mut weak = pack(9, &(1..=6).map(Some).collect::<Vec<_>>());
        weak.shards.truncate(scheme.n());
        PackCommit { scheme, shard_len: scheme.shard_len(weak.len), ..weak }
    };
    let mut commit = |index, pack| {
        let command = Command::CommitPacks { session: SessionId([0; 16]), packs: vec![pack] };
        tx.apply(index, &Proposal { time_ms: 77, actor: ACTOR, command }).unwrap()
    };
    assert!(matches!(commit(101, weak(4, 1, 2)), Reply::Refused(Refusal::Malformed(_))));
    assert!(matches!(commit(102, weak(4, 2, 3)), Reply::Refused(Refusal::Malformed(_))));
    assert!(matches!(commit(103, weak(4, 2, 2)), Reply::PacksCommitted { .. }));
}

/// Sessions are bounded, because the leader scans all of them every second.
#[test]
fn sessions_are_not_opened_without_end() {
    let catalogue = new_catalogue();
    let create = prologue().into_iter().find(|c| matches!(c, Command::CreateRepository { .. })).unwrap();
    let mut tx = catalogue.begin();
    tx.apply(1, &Proposal { time_ms: 1, actor: ACTOR, command: create }).unwrap();
    let mut open = |index: u64, id: u64| {
        let mut session = [0; 16];
        session[..8].copy_from_slice(&id.to_le_bytes());
        let command = Command::OpenSession { session: SessionId(session), repo: RepoId([0; 16]), seen: 0 };
        tx.apply(index, &Proposal { time_ms: 1, actor: ACTOR, command }).unwrap()
    };
    let most = farshore_core::limits::SESSIONS_OPEN_MAX;
    for id in 0..most {
        assert!(matches!(open(id + 2, id), Reply::SessionOpen { .. }));
    }
    assert!(matches!(open(most + 2, most), Reply::Refused(Refusal::Malformed(_))));
    assert!(matches!(open(most + 3, 7), Reply::SessionOpen { opened: 9 }), "opening is idempotent");
}

/// One repository's clients must not take every session slot and block all other backups.
#[test]
fn no_repository_takes_the_places_of_all_others() {
    let catalogue = populated();
    let mut tx = catalogue.begin();
    let mut index = 1_000;
    let mut open = |repo: u8| {
        index += 1;
        let mut session = [7; 16];
        session[..8].copy_from_slice(&u64::to_le_bytes(index));
        let session = SessionId(session);
        let repo = RepoId([repo; 16]);
        let command = Command::OpenSession { session, repo, seen: 0 };
        tx.apply(index, &Proposal { time_ms: 77, actor: ACTOR, command }).unwrap()
    };
    let refused = loop {
        match open(0) {
            Reply::SessionOpen { .. } => {}
            reply => break reply,
        }
    };
    let held = OverQuota::Sessions(farshore_core::limits::SESSIONS_OPEN_MAX as u32 * 3 / 4);
    assert_eq!(refused, Reply::Refused(Refusal::OverQuota("repo0".parse().unwrap(), held)));
    for _ in 0..100 {
        assert!(matches!(open(1), Reply::SessionOpen { .. }));
    }
}

/// After a policy change, plain compaction must not queue verifications. Their records would evict
/// the record of a region migration.
#[test]
fn only_re_encoded_packs_are_queued_for_verification() {
    let catalogue = populated();
    let mut tx = catalogue.begin();
    tx.state.level = FEATURE_LEVEL;
    let repo = RepoId([0; 16]);
    let policy = tx.get::<Repos>(&repo).unwrap().unwrap().policy;
    let mut waits = |index: u64, source: u8, (k, m, spread)| {
        let scheme = farshore_core::erasure::Scheme::new(k, m, spread).unwrap();
        let set = Command::ChangeRepository { repo, change: RepoChange::SetPolicy { policy, scheme } };
        // The last chunk of a pack is in no pack before it.
        let chunks = vec![ChunkSpan { id: ChunkId([source + 4; 32]), offset: 0, len: 300 }];
        let new = PackCommit { chunks, ..pack(source + 40, &(1..=6).map(Some).collect::<Vec<_>>()) };
        let from = vec![PackNo(source.into())];
        let compact = Command::CompactPacks { repo, pack: Box::new(new), from };
        for (command, index) in [set, compact].into_iter().zip(index..) {
            let reply = tx.apply(index, &Proposal { time_ms: 77, actor: ACTOR, command }).unwrap();
            assert!(!matches!(reply, Reply::Refused(_)), "{reply:?}");
        }
        !tx.scan::<Moveds>(&Span::all(), 1).unwrap().is_empty()
    };
    assert!(!waits(100, 2, (4, 2, 2)), "it was only compacted");
    assert!(waits(102, 3, (2, 1, 1)), "it was re-encoded");
}

fn base_export(which: u8, to: u64) -> ExportRecord {
    let shard = |node| ShardRecord { node: Some(NodeId(node)), hash: ShardHash([which; 32]) };
    let scheme = Scheme::new(1, 1, 1).unwrap();
    let part = ExportPart { pack: PackId([which; 32]), len: 9, scheme, shards: vec![shard(1), shard(2)] };
    let id = ExportId([which; 16]);
    ExportRecord { id, base: true, from: 0, to, time_ms: 0, made_ms: 0, bytes: 9, parts: vec![part] }
}

/// No pack references an export's shards. Deleting them as orphans would go unnoticed until
/// disaster recovery needs them.
#[test]
fn shards_of_a_recorded_export_are_not_orphans() {
    let catalogue = populated();
    let mut tx = catalogue.begin();
    let mut index = 100;
    let mut apply = |command| {
        index += 1;
        tx.apply(index, &Proposal { time_ms: 77, actor: ACTOR, command }).unwrap()
    };
    let export = |which: u8| base_export(which, which.into());
    let orphan = |which: u8, index| {
        let shard = ShardId { stripe: export(which).parts[0].stripe(), index };
        let copies = vec![Orphan { shard, session: None, seen: 0 }];
        Command::CondemnOrphans { node: NodeId(1), copies }
    };
    let ended = (0..40).map(|id| SessionId([id; 16])).collect();
    apply(Command::EndSessions { sessions: ended });
    for which in 1..=2 {
        assert_eq!(apply(Command::RecordExport { export: export(which) }), Reply::Done);
    }
    for which in 1..=2 {
        assert_eq!(apply(orphan(which, 0)), Reply::Changed { count: 0 }, "export {which} is kept");
        assert_eq!(
            apply(orphan(which, 1)),
            Reply::Changed { count: 0 },
            "nor is another copy of its stripe an orphan"
        );
    }
    assert_eq!(apply(orphan(4, 0)), Reply::Changed { count: 1 }, "export 4 is not recorded");
    let late = apply(Command::RecordExport { export: export(4) });
    assert_eq!(late, Reply::Refused(Refusal::StillCondemned), "and it cannot be recorded any more");
    assert_eq!(apply(Command::RecordExport { export: export(3) }), Reply::Done);
    assert_eq!(apply(orphan(1, 1)), Reply::Changed { count: 1 }, "1 was superseded");
    assert_eq!(apply(orphan(2, 0)), Reply::Changed { count: 0 });
}
