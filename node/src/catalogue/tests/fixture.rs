//! Version 1 fixtures of every row, command and reply: each is decoded, compared and encoded again.

use super::audit::records;
use crate::catalogue::migrate::{check_row, decode, decode_key, encode};
use crate::catalogue::ordinals::{Bits, Segment};
use crate::catalogue::*;
use crate::raft::encoding::{
    MESSAGE_VERSION, Payload, PayloadError, SECOND_VERSION_FROM, open_asked, open_message, open_reply,
    seal_asked, seal_message, seal_reply,
};
use crate::raft::types::LeaderId;
use crate::raft::types::{Entry, EntryPayload, LogId, open_entry, seal_entry};
use crate::testkit::{Fixtures, variants};
use farshore_core::catalogue::command::PackCommitted;
use farshore_core::catalogue::*;
use farshore_core::erasure::Scheme;
use farshore_core::id::*;
use farshore_core::policy::Policy;
use farshore_core::retention::Answer;
use farshore_core::shard::{PackInfo, ShardHeader};
use farshore_core::topology::{Change, Intent, Name, NodeRecord, NodeState};
use serde::{Serialize, de::DeserializeOwned};
use std::collections::BTreeSet;
use std::fmt::Debug;

const REPO: RepoId = RepoId([0x11; 16]);
const SNAPSHOT: SnapshotId = SnapshotId([0x22; 32]);
const SESSION: SessionId = SessionId([0x33; 16]);
const PACK: PackId = PackId([0x44; 32]);
const CHUNK: ChunkId = ChunkId([0x55; 32]);
const STRIPE: StripeId = StripeId([0x66; 16]);
const NODE: NodeId = NodeId(0x0102_0304_0506_0708);

fn name() -> Name {
    "docs".parse().unwrap()
}
fn scheme() -> Scheme {
    Scheme::new(1, 1, 1).unwrap()
}
fn shards() -> Vec<ShardRecord> {
    let shard = |node, hash| ShardRecord { node, hash: ShardHash([hash; 32]) };
    vec![shard(Some(NODE), 0x77), shard(None, 0x78)]
}
fn node() -> NodeRecord {
    NodeRecord {
        id: NODE,
        name: "n1".parse().unwrap(),
        region: "aws/eu-west-1".parse().unwrap(),
        zone: Some("z1".parse().unwrap()),
        addr: "n1.example.org:7400".into(),
        capacity: 1 << 40,
        state: NodeState::Draining,
    }
}
fn repo() -> RepoRecord {
    RepoRecord {
        id: REPO,
        name: name(),
        policy: Policy { regions: 1, nodes: 2, providers: 3, floor_nodes: 4 },
        sealed_config: vec![1, 2],
        key_slots: vec![vec![3], vec![]],
    }
}
fn pack() -> PackRecord {
    PackRecord {
        no: PackNo(300),
        id: PACK,
        repo: REPO,
        kind: PackKind::Tree,
        len: 1_000,
        chunks: 2,
        first_ordinal: Ordinal(70_000),
        stripe: StripeRecord {
            id: STRIPE,
            scheme: scheme(),
            shard_len: 1_024,
            generation: 5,
            shards: shards(),
        },
    }
}
fn offered() -> PackCommit {
    let chunks = vec![ChunkSpan { id: CHUNK, offset: 1, len: 999 }];
    PackCommit {
        id: PACK,
        kind: PackKind::Data,
        len: 1_000,
        chunks,
        scheme: scheme(),
        shard_len: 1_024,
        shards: shards(),
    }
}
fn snapshot() -> SnapshotRecord {
    SnapshotRecord {
        id: SNAPSHOT,
        repo: REPO,
        kind: SnapshotKind::Differential,
        parent: Some(SnapshotId([0x23; 32])),
        group: [0x24; 16],
        committed_ms: 1_700_000_000_000,
        label: SnapshotLabel {
            time_ms: 9,
            utc_offset_min: Some(-90),
            bytes: 10,
            tags: vec![[1; 8]],
            partial: true,
        },
        sealed: vec![4, 5],
        live: vec![6],
    }
}
fn export() -> ExportRecord {
    let part = ExportPart { pack: PACK, len: 100, scheme: scheme(), shards: shards() };
    let id = ExportId([0x99; 16]);
    ExportRecord { id, base: true, from: 0, to: 7, time_ms: 8, made_ms: 9, bytes: 100, parts: vec![part] }
}
fn lock() -> Lock {
    Lock { mode: LockMode::Compliance, until_ms: 4_000_000_000_000 }
}
fn changes() -> Vec<Change> {
    vec![Change::Drain(NODE), Change::Keep(NodeId(2)), Change::Remove(NodeId(3))]
}
fn migration() -> Migration {
    let from = "aws/eu-west-1".parse().unwrap();
    let to = "gcp/eu".parse().unwrap();
    Migration { from, to, cold: true, since_ms: 1_700_000_000_000, nodes: [NODE, NodeId(2)].into() }
}
fn upkeep() -> Upkeep {
    let Migration { from, to, .. } = migration();
    let link = LinkBudget { from, to, bytes_s: Some(300), bytes_day: Some(1 << 40), micros_gib: 20_000 };
    Upkeep {
        scrub_paused: true,
        scrub_every_ms: Some(2_592_000_000),
        node_bytes_s: Some(1 << 24),
        links: vec![link],
        spend_micros_day: Some(5_000_000),
    }
}
fn laptop() -> Name {
    "laptop".parse().unwrap()
}
fn client() -> Actor {
    Actor::Client("ops".parse().unwrap())
}

/// Fixtures of rows, and which tables have one.
struct Book {
    fixtures: Fixtures,
    tables: BTreeSet<u8>,
}

impl Book {
    fn row<R: Rows<Value: PartialEq + Debug>>(&mut self, name: &str, key: &R::Key, value: &R::Value) {
        let table = R::TABLE;
        self.tables.insert(table);
        let key = self.fixtures.kept(&format!("{table} {name} key"), &key_bytes(key));
        let today = [&[R::VERSION], encode::<R>(value).unwrap().as_slice()].concat();
        let row = self.fixtures.kept(&format!("{table} {name} value"), &today);
        let (version, payload) = row.split_first().unwrap();
        assert_eq!(key_bytes(&decode_key::<R>(&key).unwrap()), key, "{name}");
        assert_eq!(decode::<R>(*version, payload).unwrap(), *value, "{name}");
        // The root row lies outside the catalogue it names.
        if !key.is_empty() {
            check_row(table, &key, *version, payload).unwrap();
        }
        for unknown in [0, R::VERSION + 1] {
            let error = decode::<R>(unknown, payload).unwrap_err();
            assert!(matches!(error, CatalogueError::UnknownVersion { .. }), "{name}: {error}");
        }
    }
}

#[test]
fn every_table_has_a_fixture_of_its_rows() {
    let mut book = Book { fixtures: Fixtures::of("rows-v1"), tables: BTreeSet::new() };
    let shard = ShardId { stripe: STRIPE, index: 3 };
    book.row::<Root>("root", &RootKey, &300);
    book.row::<Heads>("head", &HeadKey, &Head { hash: StateHash([1; 16]), applied: 300 });
    let state = State {
        cluster: Some(ClusterId([2; 16])),
        level: 2,
        time_ms: 1_700_000_000_000,
        next_pack: PackNo(3),
        pack_bytes: 4,
        ended_forgotten: 5,
        rows: [(2, 6), (45, 7)].into(),
    };
    book.row::<States>("state", &StateKey, &state);
    book.row::<Notes>("note applied", &NoteKey::Applied, &vec![1, 2]);
    book.row::<Notes>("note membership", &NoteKey::Membership, &vec![3]);
    book.row::<Nodes>("node", &NODE, &node());
    book.row::<Repos>("repository", &REPO, &repo());
    book.row::<RepoNames>("repository name", &NameKey("docs".into()), &REPO);
    let session = SessionRecord { id: SESSION, repo: REPO, opened: 1, opened_ms: 2, first_pack: PackNo(3) };
    book.row::<Sessions>("session", &SESSION, &session);
    book.row::<Packs>("pack", &PackNo(300), &pack());
    book.row::<PackIds>("pack id", &(REPO, PACK), &PackNo(300));
    book.row::<Stripes>("stripe", &STRIPE, &PackNo(300));
    let chunk = ChunkRecord { ordinal: Ordinal(70_001), pack: PackNo(300), offset: 5, len: 6 };
    book.row::<Chunks>("chunk", &(REPO, CHUNK), &chunk);
    book.row::<Duplicates>("duplicates", &(REPO, CHUNK), &vec![chunk]);
    book.row::<NextOrdinals>("next ordinal", &REPO, &Ordinal(70_002));
    book.row::<OrdinalPacks>("first ordinal", &(REPO, Ordinal(70_000)), &PackNo(300));
    book.row::<Snapshots>("snapshot", &(REPO, SNAPSHOT), &snapshot());
    book.row::<Holders>("holder", &(NODE, PackNo(300)), &0b101);
    let weak = UnderTarget { repo: REPO, first_ordinal: Ordinal(70_000), chunks: 2 };
    book.row::<UnderTargets>("under target", &PackNo(300), &weak);
    book.row::<Condemneds>("condemned copy", &(NODE, shard), &());
    book.row::<LiveSets>("live set", &(REPO, SNAPSHOT), &vec![1, 2, 3]);
    book.row::<PackChunks>("pack chunks", &PackNo(300), &vec![CHUNK]);
    let ordinals = Ordinals::range(Ordinal(9), 3).with(&[Ordinal(20)]);
    book.row::<PackOrdinals>("pack ordinals", &PackNo(300), &ordinals);
    book.row::<CondemnedPacks>("condemned pack", &(REPO, PackNo(300)), &301);
    let mut segment = Segment { absent: Bits::default(), condemned: Bits::default() };
    (10..20).for_each(|bit| segment.absent.set(bit));
    [0, 300, 65_535].into_iter().for_each(|bit| segment.condemned.set(bit));
    book.row::<Segments>("segment", &(REPO, Ordinal(1)), &segment);
    book.row::<Trash>("trash", &(REPO, SNAPSHOT), &snapshot());
    let marks = SnapshotMarks { lock: Some(lock()), verified_ms: Some(2), forgotten_ms: Some(3) };
    book.row::<Marks>("marks", &(REPO, SNAPSHOT), &marks);
    let settings = RepoSettings {
        lock: Some(RepoLock { mode: LockMode::Governance, for_ms: 1 }),
        trash_ms: Some(2),
        retention: Some("last=3".into()),
        last_committed_ms: 4,
    };
    book.row::<Settings>("settings", &REPO, &settings);
    let recoding = Recoding { former: repo().policy, scheme: scheme(), before: PackNo(300) };
    book.row::<Recodings>("recoding", &REPO, &recoding);
    let migration = migration();
    book.row::<Migrations>("migration", &NameKey(migration.from.to_string()), &migration);
    book.row::<Moveds>("moved of a node", &(Subject::Node(NODE), PackNo(300)), &());
    book.row::<Moveds>("moved of a repository", &(Subject::Repository(REPO), PackNo(300)), &());
    let verification = Verification {
        subject: Subject::Repository(REPO),
        begun_ms: 1_700_000_000_000,
        ended_ms: Some(1_700_000_000_300),
        stripes: 300,
        good: 900,
        short: 1,
        weakest: Some(-1),
    };
    book.row::<Verifications>("verification", &VerificationKey(7), &verification);
    let verified = VerifiedStripe { stripe: STRIPE, generation: 300, good: 0b101, at_ms: 1_700_000_000_001 };
    book.row::<VerifiedStripes>("verified stripe", &(VerificationKey(7), PackNo(300)), &verified);
    book.row::<Upkeeps>("upkeep", &IntentKey, &upkeep());
    let grants = Grants { cluster: Some(Role::Put), repos: [(REPO, Role::Restore)].into() };
    book.row::<Clients>("grants", &NameKey("laptop".into()), &grants);
    let job = JobRecord {
        name: laptop(),
        since_ms: 1_700_000_000_000,
        promised_ms: Some(86_400_000),
        run: Some(JobRun { id: [5; 16], until_ms: 1_700_000_000_300 }),
        saved: Some(JobSaved { at_ms: 1_700_000_000_001, snapshot: SNAPSHOT }),
        failed: Some(JobFailed { at_ms: 1_700_000_000_002, code: 13 }),
        drill: Some(JobDrill { at_ms: 1_700_000_000_003, passed: true, took_ms: 300 }),
    };
    book.row::<Jobs>("job", &JobKey { repo: REPO, name: job.name.to_string() }, &job);
    let of = QuotaUse { quota: quota(), bytes: 300, day: 20_000, day_bytes: 200 };
    book.row::<Quotas>("quota", &REPO, &of);
    let part = LivePartId([0x88; 32]);
    book.row::<LiveParts>("live part", &(REPO, part), &vec![1, 2, 3]);
    book.row::<LivePartRefs>("live part references", &(REPO, part), &300);
    book.row::<SessionParts>("part of a session", &(SESSION, part), &REPO);
    let manifest = live_parts::encode_manifest([part, live_parts::part_id(&[1, 2, 3])]);
    book.row::<LiveSets>("manifest", &(REPO, SNAPSHOT), &manifest);
    book.row::<Ended>("ended session", &SESSION, &301);
    book.row::<Exports>("export", &ExportKey { to: 7, id: ExportId([0x99; 16]) }, &export());
    for (record, what) in audit_records() {
        book.row::<Audits>(&format!("audit {what}"), &AuditKey(record.entry.seq), &record);
    }
    book.row::<NodeLevels>("node level", &NODE, &2);
    let intent = Intent { epoch: 1, staged: changes(), leaving: [NODE].into(), request: [2; 16] };
    book.row::<Intents>("intent", &IntentKey, &intent);
    book.row::<Incarnations>("incarnation", &NODE, &u64::MAX);
    let mut clock = crate::catalogue::clock::Clock::default();
    clock.advance(1 << 40);
    clock.recovered = Some((7, 300));
    book.row::<Members>("member", &NameKey("clients/a".into()), &"b".into());
    book.row::<MemberHeads>(
        "member head",
        &IntentKey,
        &MemberHead { version: 300, last_change: [1; 16], bytes: 2 },
    );
    let job = JobKey { repo: REPO, name: "web.etc".into() };
    let findings = JobFindings { codes: vec!["JOB_FAILED".into()], cause: "source".into() };
    book.row::<Findings>("findings of a job", &job, &findings);
    book.row::<JobDetails>("details of a job", &job, &vec![1, 2]);
    book.row::<LastEncrypted>("last encrypted snapshot", &REPO, &SNAPSHOT);
    book.row::<Admissions>("admission", &REPO, &300);
    book.row::<Clocks>("clock", &IntentKey, &clock);
    book.row::<Graces>("used grace", &IntentKey, &[(NODE, 300)].into());
    book.row::<PolicySources>("chosen policy", &REPO, &PolicySource::Chosen);
    let default = PolicySource::Default { initial: Policy::default(), regions: [node().region].into() };
    book.row::<PolicySources>("default policy", &REPO, &default);
    book.row::<Dates>("date", &(REPO, SNAPSHOT), &300);
    for event in operations().iter().filter_map(Command::event) {
        let record = EventRecord::behind(AuditHead::default(), 300, 7, client(), event, ActOutcome::Done);
        book.row::<Events>(&format!("event {}", record.event.name), &AuditKey(1), &record);
    }
    let missing: Vec<_> = TABLES.iter().filter(|table| !book.tables.contains(table)).collect();
    assert!(missing.is_empty(), "tables without a fixture: {missing:?}");
    for unknown in (0..=255).filter(|table| !TABLES.contains(table)) {
        assert!(check_row(unknown, &[0], 1, &[]).is_err(), "table {unknown} is not in TABLES");
    }
    book.fixtures.end();
}

fn quota() -> Quota {
    Quota { bytes: Some(300), daily_bytes: None, sessions: Some(4) }
}

/// A record of every act, outcome and kind of actor, in one chain.
fn audit_records() -> Vec<(AuditRecord, String)> {
    let some = || SomeSnapshots::of(&[SNAPSHOT; 20]);
    let repo_acts = [
        RepoAct::Forget { snapshots: some(), bypass: true },
        RepoAct::Undelete { snapshots: some() },
        RepoAct::Purge { snapshots: some(), early: true },
        RepoAct::LockSnapshot { snapshot: SNAPSHOT, lock: lock(), bypass: false },
        RepoAct::Lock { lock: Some(RepoLock { mode: LockMode::Governance, for_ms: 9 }), bypass: true },
        RepoAct::SetTrash { trash_ms: Some(300) },
        RepoAct::SetRetention { policy: Some("last=3".into()) },
        RepoAct::SetPolicy { policy: repo().policy, scheme: scheme() },
    ];
    let (of_repo, all_repo) = variants!(RepoAct: Forget, Undelete, Purge, LockSnapshot, Lock, SetTrash, SetRetention, SetPolicy, SetKeySlots, Describe, SetQuota, SetConfig, Answer);
    let before = AuditHash([7; 32]);
    let after = AuditHash([8; 32]);
    let set_slots = RepoAct::SetKeySlots { was: 300, now: 2, before, after };
    let describe = RepoAct::Describe { snapshot: SNAPSHOT, before, after };
    let set_config = RepoAct::SetConfig { before, after };
    let answer = RepoAct::Answer { snapshot: SNAPSHOT, answer: Answer::Dropped };
    let set_quota = RepoAct::SetQuota { quota: quota() };
    assert_eq!(
        repo_acts
            .iter()
            .chain([&set_slots, &describe, &set_quota, &set_config, &answer])
            .map(of_repo)
            .collect::<Vec<_>>(),
        all_repo
    );
    let NodeRecord { name: node_name, region, zone, capacity, .. } = node();
    let mut acts = vec![
        Act::RaiseLevel { from: 1, to: 2 },
        Act::CreateRepository { repo: REPO, name: name() },
        Act::PlaceNode { node: NODE, name: node_name, region, zone, capacity },
        Act::SetNodeState { node: NODE, from: NodeState::Up, to: NodeState::Suspect },
        Act::StageTopology { epoch: 3, changes: changes() },
        Act::ChangeTopology { epoch: 4, changes: changes() },
        Act::BeginEra { era: 1_700_000_000, node: NODE },
    ];
    let of_repo = repo_acts.into_iter().map(|act| Act::ChangeRepository { repo: REPO, name: name(), act });
    acts.extend(of_repo);
    // Appended after the events of earlier levels, because each record hashes its predecessor.
    acts.extend([
        Act::Migrate { epoch: 5, from: migration().from, to: migration().to, cold: true },
        Act::EndMigration { epoch: 6, from: migration().from, keep: true },
        Act::SetUpkeep { scrub_paused: true, links: 300 },
        Act::ChangeRepository { repo: REPO, name: name(), act: set_slots },
        Act::ChangeRepository { repo: REPO, name: name(), act: describe },
        Act::Grant { client: laptop(), repo: Some(name()), role: Role::AppendOnly },
        Act::Revoke { client: laptop(), repo: None },
        Act::ChangeRepository { repo: REPO, name: name(), act: set_config },
    ]);
    let (of_act, all_acts) = variants!(
        Act: RaiseLevel, CreateRepository, PlaceNode, SetNodeState, StageTopology, ChangeTopology, ChangeRepository,
        BeginEra, Migrate, EndMigration, SetUpkeep, Grant, Revoke
    );
    let seen: BTreeSet<_> = acts.iter().map(of_act).collect();
    assert_eq!(seen, all_acts.iter().copied().collect());
    let outcomes = [
        ActOutcome::Done,
        ActOutcome::Changed { count: 300 },
        ActOutcome::Locked { snapshot: SNAPSHOT, mode: LockMode::Compliance, until_ms: 8 },
        ActOutcome::LockKept { mode: LockMode::Governance },
        ActOutcome::NotGranted,
    ];
    let (of_outcome, all_outcomes) = variants!(ActOutcome: Done, Changed, Locked, LockKept, NotGranted);
    assert_eq!(outcomes.iter().map(of_outcome).collect::<Vec<_>>(), all_outcomes);
    let mut previous = AuditHash([0; 32]);
    let mut made = Vec::new();
    for (act, seq) in acts.into_iter().zip(1u64..) {
        let outcome = match act {
            Act::Revoke { .. } => ActOutcome::NotGranted,
            _ => outcomes[seq as usize % 4].clone(),
        };
        let word = act.as_str().to_string();
        let actor = if seq % 2 == 0 { client() } else { Actor::Node(NODE) };
        let entry = AuditEntry { seq, time_ms: 1_000 + seq, index: seq * 100, actor, act, outcome };
        let record = AuditRecord::behind(previous, entry);
        previous = record.hash;
        made.push((record, word));
    }
    made
}

/// Fixtures of one closed enum: a variant without one fails.
fn every<T: Serialize + DeserializeOwned + PartialEq + Debug>(
    format: &str,
    version: u8,
    (name, all): (fn(&T) -> &'static str, &[&'static str]),
    samples: Vec<T>,
) {
    let mut fixtures = Fixtures::of(format);
    let seen: BTreeSet<_> = samples.iter().map(name).collect();
    let missing: Vec<_> = all.iter().filter(|name| !seen.contains(**name)).collect();
    assert!(missing.is_empty(), "{format}: variants without a sample: {missing:?}");
    for sample in samples {
        let kept = fixtures.kept(name(&sample), &seal_message(version, &sample));
        assert_eq!(open_message::<T>(version, &kept), Ok(sample));
        let newer = [&[version + 1], &kept[1..]].concat();
        assert_eq!(open_message::<T>(version, &newer), Err(PayloadError::Newer(version + 1)));
    }
    fixtures.end();
}

#[test]
fn every_command_has_a_fixture() {
    let variants = variants!(
        Command: FormCluster, PutNode, SetNodeState, CreateRepository, OpenSession, EndSessions, CommitPacks,
        CommitSnapshot, PlaceShard, ShardBad, Recheck, Swept, CondemnPacks, RevivePacks, DropPacks, CondemnOrphans,
        ChangeRepository, CompactPacks, AdmitNode, StageTopology, ChangeTopology, RecordExport, BeginEra, RaiseLevel,
        Migrate, EndMigration, RecordVerified, SetUpkeep, Grant, Revoke, ReportJob, CommitLivePart;
        Tick, CorrectTime, ConfirmTime, RecordGrace, UseDefaultPolicy, ClassifyPolicy, AdaptPolicy, CommitRevision,
        DropDuplicates, ChangeMembers, ReportFindings
    );
    let shard = ShardId { stripe: STRIPE, index: 3 };
    let packs = vec![PackNo(300)];
    let request = [7; 16];
    let change = RepoChange::Forget { snapshots: vec![SNAPSHOT], bypass: true };
    let samples = vec![
        Command::FormCluster { cluster: ClusterId([2; 16]) },
        Command::PutNode { node: node() },
        Command::SetNodeState { node: NODE, from: NodeState::Up, to: NodeState::Suspect },
        Command::CreateRepository { repo: repo() },
        Command::OpenSession { session: SESSION, repo: REPO, seen: 300 },
        Command::EndSessions { sessions: vec![SESSION] },
        Command::CommitPacks { session: SESSION, packs: vec![offered()] },
        Command::CommitSnapshot { session: SESSION, snapshot: snapshot(), replaces: Some(SNAPSHOT) },
        Command::PlaceShard { pack: PackNo(300), generation: 2, index: 3, node: NODE },
        Command::ShardBad { pack: PackNo(300), index: 3, node: NODE },
        Command::Recheck { packs: packs.clone() },
        Command::Swept { copies: vec![Condemned { node: NODE, shard }] },
        Command::CondemnPacks { packs: packs.clone() },
        Command::RevivePacks { packs: packs.clone() },
        Command::DropPacks { packs: vec![CondemnedPack { no: PackNo(300), at: 4 }], looked: 5 },
        Command::CondemnOrphans {
            node: NODE,
            copies: vec![Orphan { shard, session: Some(SESSION), seen: 6 }],
        },
        Command::ChangeRepository { repo: REPO, change },
        Command::CompactPacks { repo: REPO, pack: Box::new(offered()), from: packs },
        Command::AdmitNode { node: node(), incarnation: u64::MAX, level: 2 },
        Command::StageTopology { request, epoch: 1, changes: changes() },
        Command::ChangeTopology { request, epoch: 2, changes: changes() },
        Command::RecordExport { export: export() },
        Command::BeginEra { era: 1_700_000_000, node: NODE },
        Command::RaiseLevel { to: 2 },
        Command::Migrate { request, epoch: 3, from: migration().from, to: migration().to, cold: true },
        Command::EndMigration { request, epoch: 4, from: migration().from, keep: true },
        Command::RecordVerified {
            subject: Subject::Node(NODE),
            stripes: vec![StripeRead { pack: PackNo(300), generation: 2, good: 0b111 }],
            end: true,
        },
        Command::SetUpkeep { upkeep: upkeep() },
        Command::Grant { client: laptop(), repo: Some(REPO), role: Role::Backup },
        Command::Revoke { client: laptop(), repo: None },
        Command::ReportJob {
            repo: REPO,
            job: laptop(),
            report: JobReport::Begin { run: [5; 16], for_ms: 300, promised_ms: Some(86_400_000) },
        },
        Command::CommitLivePart { session: SESSION, repo: REPO, part: vec![1, 2, 3] },
    ];
    every("commands-v1", MESSAGE_VERSION, variants, samples);
}

#[test]
fn every_change_of_a_repository_has_a_fixture() {
    let variants = variants!(
        RepoChange: Forget, Undelete, Purge, LockSnapshot, Lock, SetTrash, SetRetention, MarkVerified, SetPolicy,
        SetKeySlots, Describe, SetQuota, SetConfig, Answer
    );
    let snapshots = vec![SNAPSHOT];
    let samples = vec![
        RepoChange::Forget { snapshots: snapshots.clone(), bypass: true },
        RepoChange::Undelete { snapshots: snapshots.clone() },
        RepoChange::Purge { snapshots, early: true },
        RepoChange::LockSnapshot { snapshot: SNAPSHOT, lock: lock(), bypass: true },
        RepoChange::Lock { lock: Some(RepoLock { mode: LockMode::Governance, for_ms: 1 }), bypass: false },
        RepoChange::SetTrash { trash_ms: Some(300) },
        RepoChange::SetPolicy { policy: repo().policy, scheme: scheme() },
        RepoChange::SetRetention { policy: Some("last=3".into()) },
        RepoChange::MarkVerified { snapshot: SNAPSHOT },
        RepoChange::SetKeySlots { expected: [7; 32], slots: vec![vec![3], vec![4, 5]] },
        RepoChange::Describe {
            snapshot: SNAPSHOT,
            expected: [7; 32],
            sealed: vec![3; 4],
            tags: vec![[5; 8]],
        },
        RepoChange::SetQuota { quota: quota() },
        RepoChange::SetConfig { sealed_config: vec![1, 2] },
        RepoChange::Answer { snapshot: SNAPSHOT, answer: Answer::Dropped },
    ];
    every("changes-v1", MESSAGE_VERSION, variants, samples);
}

#[test]
fn every_reply_and_refusal_has_a_fixture() {
    let replies = variants!(Reply: Done, SessionOpen, PacksCommitted, SnapshotCommitted, Refused, Changed, PartsMissing; TimeDiffers, Outdated);
    let committed = PackCommitted { id: PACK, no: PackNo(300), ordinals: vec![Ordinal(1), Ordinal(300)] };
    let samples = vec![
        Reply::Done,
        Reply::SessionOpen { opened: 300 },
        Reply::PacksCommitted { packs: vec![committed] },
        Reply::SnapshotCommitted { committed_ms: 300, under_target: 2 },
        Reply::Refused(Refusal::NoRepo),
        Reply::Changed { count: 300 },
        Reply::PartsMissing { parts: vec![0, 300] },
    ];
    every("replies-v1", MESSAGE_VERSION, replies, samples);
    let refusals = variants!(
        Refusal: AlreadyFormed, NoNode, BadTransition, NotEmpty, RepoExists, NoRepo, NoSession, ChunksGone, Malformed,
        BelowFloor, Stale, NoPack, StillCondemned, SnapshotExists, Locked, LockShortened, NoSnapshot, NoChunk, Emptied,
        StaleTopology, LevelBehind, LevelHeld, LevelNeeded, Frozen, StaleKeys, StaleSnapshot,
        NotGranted, LastAdmin, JobRuns, OverQuota
    );
    let samples = vec![
        Refusal::AlreadyFormed,
        Refusal::NoNode(NODE),
        Refusal::BadTransition(NODE, NodeState::Lost),
        Refusal::NotEmpty(NODE),
        Refusal::RepoExists("docs".into()),
        Refusal::NoRepo,
        Refusal::NoSession(SESSION),
        Refusal::ChunksGone(vec![Ordinal(300)]),
        Refusal::Malformed("why".into()),
        Refusal::BelowFloor(PACK, "why".into()),
        Refusal::Stale(300),
        Refusal::NoPack,
        Refusal::StillCondemned,
        Refusal::SnapshotExists(SNAPSHOT),
        Refusal::Locked(SNAPSHOT, LockMode::Compliance, 300),
        Refusal::LockShortened(LockMode::Governance),
        Refusal::NoSnapshot(SNAPSHOT),
        Refusal::NoChunk(CHUNK),
        Refusal::Emptied(NODE),
        Refusal::StaleTopology(300),
        Refusal::LevelBehind { node: NODE, level: 1, cluster: 2 },
        Refusal::LevelHeld(NODE, 1),
        Refusal::LevelNeeded(3, 2),
        Refusal::Frozen(migration().from, migration().to),
        Refusal::StaleKeys,
        Refusal::StaleSnapshot(SNAPSHOT),
        Refusal::NotGranted { client: laptop(), right: Right::Forget, repo: Some(name()) },
        Refusal::LastAdmin,
        Refusal::JobRuns(laptop(), 1_700_000_000_300),
        Refusal::OverQuota(name(), OverQuota::DailyBytes(300)),
    ];
    every("refusals-v1", MESSAGE_VERSION, refusals, samples);
}

/// One of each, in the order of their declaration, and one for each further audit event.
fn operations() -> Vec<Command> {
    let regions = || BTreeSet::from([node().region]);
    let revise = |revision| Command::CommitRevision {
        session: SessionId([4; 16]),
        snapshot: Box::new(snapshot()),
        checkpoint: None,
        revision,
    };
    vec![
        Command::Tick,
        Command::CorrectTime { to_ms: 300 },
        Command::ConfirmTime { now_ms: 301 },
        Command::RecordGrace { used_ms: [(NODE, 300)].into() },
        Command::UseDefaultPolicy { repo: REPO, regions: regions() },
        Command::ClassifyPolicy { repo: REPO, default_for: Some(regions()) },
        Command::AdaptPolicy {
            repo: REPO,
            policy: Policy::ONE_PROVIDER,
            scheme: scheme(),
            regions: regions(),
        },
        revise(Revision::Dated { date_ms: 300, forget: None }),
        revise(Revision::Dated { date_ms: 300, forget: Some(SNAPSHOT) }),
        revise(Revision::InPlace { expected: [7; 32] }),
        Command::DropDuplicates { pack: PackNo(300) },
        Command::ChangeMembers { versions: Some((0, 300)), entries: [("a".into(), "b".into())].into() },
        Command::ReportFindings {
            repo: REPO,
            job: "web.etc".parse().unwrap(),
            codes: vec!["JOB_FAILED".into()],
            cause: "source".into(),
            details: vec![1, 2],
        },
    ]
}

/// Whether an enum that cannot be matched exhaustively has no more than `count` variants.
fn has_only<T: DeserializeOwned>(count: usize) -> bool {
    matches!(postcard::from_bytes::<T>(&[count as u8]), Err(postcard::DeserializerError::Custom(_)))
}

#[test]
fn every_operation_has_a_fixture_and_a_handler() {
    let mut fixtures = Fixtures::of("operations-v2");
    let mut tx = super::commands::new_catalogue().begin();
    tx.state.level = farshore_core::level::FEATURE_LEVEL;
    for (number, operation) in (0..).zip(operations()) {
        let proposal = |actor| Proposal { time_ms: 300, actor, command: operation.clone() };
        tx.apply(number + 1, &proposal(Actor::Node(NODE))).unwrap();
        let kept = fixtures.kept(&format!("entry {number}"), &Payload::seal(&proposal(client())).unwrap().0);
        assert_eq!(Payload(kept.into()).open(), Ok(proposal(client())));
    }
    let asked = Asked { actor: client(), command: operations().remove(2) };
    let forwarded = fixtures.kept("forwarded", &seal_asked(&asked));
    assert_eq!(open_asked(&forwarded), Ok(asked));
    let replies = [
        Reply::Done,
        Reply::Refused(Refusal::NoRepo),
        Reply::TimeDiffers { catalogue_ms: 300 },
        Reply::SnapshotCommitted { committed_ms: 300, under_target: 2 },
        Reply::PartsMissing { parts: vec![1] },
        Reply::Outdated,
    ];
    let mut variants = operations();
    variants.dedup_by_key(|operation| std::mem::discriminant(operation));
    assert!(
        has_only::<Command>(usize::from(SECOND_VERSION_FROM) + variants.len())
            && has_only::<Revision>(2)
            && has_only::<Reply>(9)
    );
    for (number, reply) in replies.into_iter().enumerate() {
        let kept = fixtures.kept(&format!("reply {number}"), &seal_reply(&forwarded, &reply));
        assert_eq!(open_reply(&forwarded, &kept), Ok(reply));
    }
    fixtures.end();
}

#[test]
fn framing_formats_have_fixtures() {
    let mut fixtures = Fixtures::of("frames-v1");
    let command = Command::SetNodeState { node: NODE, from: NodeState::Up, to: NodeState::Suspect };
    let by_client = Proposal { time_ms: 300, actor: client(), command: command.clone() };
    let payload = Payload::seal(&by_client).unwrap();
    let kept = fixtures.kept("proposal of a client", &payload.0);
    assert_eq!(Payload(kept.into()).open(), Ok(by_client));
    let asked = Asked { actor: Actor::Node(NODE), command };
    let kept = fixtures.kept("command passed on", &seal_asked(&asked));
    assert_eq!(open_asked(&kept), Ok(asked));

    let log_id = LogId::new(LeaderId { term: 1 << 32 | 1, node_id: NODE.0 }, 300);
    let members = openraft::Membership::new(
        vec![BTreeSet::from([1])],
        std::collections::BTreeMap::from([(1, openraft::BasicNode::new("h:1"))]),
    )
    .unwrap();
    for (name, payload) in [
        ("log entry blank", EntryPayload::Blank),
        ("log entry command", EntryPayload::Normal(payload)),
        ("log entry membership", EntryPayload::Membership(members)),
    ] {
        let entry = Entry { log_id, payload };
        let kept = fixtures.kept(name, &seal_entry(&entry));
        assert_eq!(open_entry(&kept), Ok(entry));
        assert!(matches!(open_entry(&[&[9], &kept[1..]].concat()), Err(PayloadError::Newer(9))));
    }

    let sealed = crate::kv::record::seal_record(2, b"key", 1, b"payload");
    let kept = fixtures.kept("stored record", &sealed);
    let opened = crate::kv::record::open_record(2, b"key", &kept).unwrap();
    assert_eq!(opened, (1, b"payload".to_vec()));

    let header = PartHeader {
        cluster: ClusterId([2; 16]),
        export: ExportId([3; 16]),
        base: true,
        last: true,
        number: 4,
        from: 0,
        to: 300,
        time_ms: 5,
        state_hash: StateHash([6; 16]),
        snapshots: 7,
        packs: 8,
        era: 0,
        after: Default::default(),
    };
    let later = PartHeader { base: false, from: 200, era: 9, after: [4; 12], ..header };
    for (name, header) in [("export part", header), ("export part of a later era", later)] {
        let mut part = PartBuilder::default();
        part.push_row(&ImageRow { table: 10, key: vec![0x11; 16], value: vec![1, 5] });
        let kept = fixtures.kept(name, &part.close(&header));
        let opened = Part::decode(kept.clone().into()).unwrap();
        assert_eq!(PartHeader::peek(&kept).unwrap().0, header);
        assert_eq!(opened.rows().unwrap(), [ImageRow { table: 10, key: vec![0x11; 16], value: vec![1, 5] }]);
    }

    let info =
        PackInfo { cluster: ClusterId([2; 16]), repo: REPO, pack: PACK, pack_len: 1_000, scheme: scheme() };
    let header = info.header(1, ShardHash([0x77; 32]));
    let kept = fixtures.kept("shard header", &header.encode());
    assert_eq!(ShardHeader::decode(&kept), Ok(header));
    fixtures.end();
}

/// A stored audit chain still verifies with the current code.
#[test]
fn the_kept_audit_chain_verifies() {
    let mut check = AuditCheck::default();
    for (record, _) in audit_records() {
        let row = [&[Audits::VERSION], encode::<Audits>(&record).unwrap().as_slice()].concat();
        check.take(record.entry.seq, &row).unwrap();
    }
    assert!(check.head().seq > 10);
    assert!(records(&super::commands::new_catalogue().view().unwrap()).is_empty());
}

/// Replicas of two releases apply the same log. Changing one of these limits changes a command's
/// result, and needs a feature level.
#[test]
fn command_limits_are_stable() {
    use farshore_core::limits::*;
    macro_rules! stay {
        ($($limit:ident = $value:expr),* $(,)?) => {
            $(assert_eq!($limit, $value, "{} needs a feature level to change", stringify!($limit));)*
        };
    }
    stay! {
        STRIPE_SHARDS_MAX = 32, NAME_BYTES_MAX = 128, PACK_BYTES_MAX = 64 << 20, PACK_CHUNKS_MAX = 32_768,
        SHARD_BYTES_MAX = 64 << 20, COMMIT_PACKS_MAX = 64, NODES_MAX = 1_024, NODE_ADDR_BYTES_MAX = 280,
        REPO_CONFIG_BYTES_MAX = 64 << 10, KEY_SLOTS_MAX = 32, KEY_SLOT_BYTES_MAX = 4 << 10,
        SNAPSHOT_SEALED_BYTES_MAX = 1 << 20, SNAPSHOT_BITMAP_BYTES_MAX = 4 << 20, SNAPSHOT_TAGS_MAX = 64,
        SNAPSHOTS_PER_COMMAND_MAX = 1_024, RETENTION_BYTES_MAX = 1_024, TRASH_MS_DEFAULT = 604_800_000,
        SESSIONS_OPEN_MAX = 4_096, SESSIONS_ENDED_MAX = 8_192, GARBAGE_PACKS_MAX = 256,
        GARBAGE_CHUNKS_MAX = 2_048, ORPHANS_MAX = 256, RECHECK_PACKS_MAX = 1_024, TOPOLOGY_CHANGES_MAX = 64,
        EXPORT_PARTS_MAX = 2_048, EXPORTS_MAX = 1_024, EXPORT_BASES_KEPT = 2, AUDIT_SNAPSHOTS_MAX = 16,
        MIGRATIONS_MAX = 8, VERIFICATIONS_MAX = 64, VERIFIED_STRIPES_MAX = 256, LINK_BUDGETS_MAX = 1_024,
        CLIENTS_FORMER_MAX = 1_000, CLIENT_REPOS_MAX = 1_000, JOBS_FORMER_MAX = 10_000, JOBS_PER_REPO_MAX = 1_000,
        CLIENTS_MAX = 11_000, CLIENTS_RESERVED = 500, JOBS_MAX = 20_000, JOB_CODES_MAX = 16, JOB_WORD_BYTES_MAX = 32,
        JOB_DETAILS_BYTES_MAX = 16 << 10, MEMBER_LIST_BYTES_MAX = 5 << 20,
        JOB_RUN_MS_MAX = 3_600_000,
    }
}

/// Rows, commands and replies store these enums by variant index.
#[test]
fn variant_indices_are_stable() {
    fn stay<T: Serialize + Debug>(all: impl IntoIterator<Item = T>) {
        for (value, place) in all.into_iter().zip(0u8..) {
            assert_eq!(postcard::to_vec(&value).unwrap()[0], place, "{value:?}");
        }
    }
    use NodeState::{Down, Draining, Lost, Retired, Suspect, Up};
    stay([Up, Suspect, Down, Lost, Draining, Retired]);
    stay([PackKind::Data, PackKind::Tree]);
    stay([SnapshotKind::Full, SnapshotKind::Incremental, SnapshotKind::Differential]);
    stay([LockMode::Governance, LockMode::Compliance]);
    stay([Role::Admin, Role::Backup, Role::AppendOnly, Role::Restore, Role::Audit, Role::Put]);
    use Right::{Add, Forget, Govern, Inspect, Know, List, Operate, Read};
    stay([Know, Add, List, Read, Forget, Govern, Inspect, Operate]);
    stay([OverQuota::Bytes(1), OverQuota::DailyBytes(1), OverQuota::Sessions(1)]);
    let run = [5; 16];
    let promised_ms = None;
    stay([
        JobReport::Begin { run, for_ms: 1, promised_ms },
        JobReport::Saved { run, snapshot: SNAPSHOT },
        JobReport::Failed { run, code: 1 },
        JobReport::Drilled { passed: true, took_ms: 1 },
        JobReport::Gone,
        JobReport::Planned { promised_ms },
    ]);
}
