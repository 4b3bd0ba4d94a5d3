//! Operations: witnessed time, default policies, duplicates, and their authorisation and audit.

use super::commands::{ACTOR, install, new_catalogue, node, pack, prologue, recount, repo, rise, snapshot};
use crate::catalogue::{Catalogue, View};
use farshore_core::catalogue::*;
use farshore_core::id::*;
use farshore_core::policy::{DEFAULTS, Policy, compile};
use farshore_core::topology::{NodeRecord, NodeState};

const REPO: RepoId = RepoId([0; 16]);
const HOUR: u64 = 3_600_000;
const DAY: u64 = 24 * HOUR;
const START: u64 = 20_000 * DAY;

/// A catalogue and its leader's clock.
struct Bench {
    catalogue: Catalogue,
    now_ms: u64,
}

impl Bench {
    fn new(before_upgrade: Vec<Command>) -> Self {
        let bench = Bench { catalogue: new_catalogue(), now_ms: START };
        for command in [prologue(), before_upgrade, rise()].concat() {
            assert!(!matches!(bench.apply(command), Reply::Refused(_)));
        }
        bench
    }

    /// Snapshot 0 is in the trash, and snapshot 1 is locked for 30 days.
    fn with_lock_and_trash() -> Self {
        let bench = Bench::new(vec![]);
        bench.commit(0);
        bench.commit(1);
        assert!(bench.forgets(0));
        let lock = Some(RepoLock { mode: LockMode::Compliance, for_ms: 30 * DAY });
        bench.change(RepoChange::Lock { lock, bypass: false });
        bench
    }

    fn apply(&self, command: Command) -> Reply {
        let mut tx = self.catalogue.begin();
        let proposal = Proposal { time_ms: self.now_ms, actor: ACTOR, command };
        let reply = tx.apply(self.catalogue.applied() + 1, &proposal).unwrap();
        tx.commit().unwrap();
        reply
    }

    fn operate(&self, actor: &Actor, operation: Command) -> Reply {
        let mut tx = self.catalogue.begin();
        let reply = tx
            .apply(
                self.catalogue.applied() + 1,
                &Proposal { time_ms: self.now_ms, actor: actor.clone(), command: operation.clone() },
            )
            .unwrap();
        tx.commit().unwrap();
        recount(&self.catalogue);
        reply
    }

    fn view(&self) -> View {
        self.catalogue.view().unwrap()
    }

    fn change(&self, change: RepoChange) -> Reply {
        self.apply(Command::ChangeRepository { repo: REPO, change })
    }

    /// Commits a snapshot if it is new, and returns its date.
    fn commit(&self, which: u8) -> u64 {
        let session = SessionId([0; 16]);
        let snapshot = snapshot(which, 0, &[], 0);
        match self.apply(Command::CommitSnapshot { session, snapshot, replaces: None }) {
            Reply::SnapshotCommitted { committed_ms, .. } => committed_ms,
            other => panic!("{other:?}"),
        }
    }

    fn forgets(&self, which: u8) -> bool {
        let snapshots = vec![SnapshotId([which; 32])];
        self.change(RepoChange::Forget { snapshots, bypass: false }) == Reply::Changed { count: 1 }
    }

    fn purges(&self, which: u8) -> bool {
        let snapshots = vec![SnapshotId([which; 32])];
        self.change(RepoChange::Purge { snapshots, early: false }) == Reply::Changed { count: 1 }
    }

    /// Verifies the audit chain on a copy of the catalogue, and returns its operations.
    fn events(&self) -> Vec<(String, ActOutcome)> {
        let copy = new_catalogue();
        let mut check = AuditCheck::default();
        install(&self.catalogue, &copy);
        let mut rows = copy.view().unwrap().audit(1, 100).unwrap();
        rows.retain(|(seq, stored)| check.take(*seq, stored).unwrap().is_none());
        assert_eq!(check.head(), self.view().audit_head().unwrap());
        let records = rows.iter().map(|(_, stored)| EventRecord::open(stored).unwrap());
        records.map(|record| (record.event.name, record.outcome)).collect()
    }
}

#[test]
fn a_lock_lasts_its_real_time_although_the_clock_stays_wrong() {
    let mut bench = Bench::with_lock_and_trash();
    bench.now_ms += 60 * DAY;
    assert!(!bench.purges(0));
    while !bench.forgets(1) {
        bench.now_ms += HOUR;
    }
    assert_eq!((bench.now_ms - START) / DAY, 60 + 30);
}

#[test]
fn a_machine_that_is_mostly_off_dates_rightly_and_frees_its_trash() {
    for (every, freed_after) in [(1, 8), (7, 28)] {
        let mut bench = Bench::with_lock_and_trash();
        while !bench.purges(0) {
            bench.now_ms += every * DAY;
        }
        assert_eq!(bench.commit(2), START + freed_after * DAY);
    }
}

#[test]
fn a_corrected_clock_takes_its_dates_back_but_no_witnessed_time() {
    let mut bench = Bench::with_lock_and_trash();
    bench.now_ms += 60 * DAY + HOUR;
    bench.commit(2);
    bench.apply(Command::BeginEra { era: 9, node: NodeId(1) });
    bench.now_ms = START + HOUR;
    bench.operate(&ACTOR, Command::CorrectTime { to_ms: bench.now_ms });
    assert_eq!([1, 2].map(|which| bench.commit(which)), [START + 1, START + HOUR]);
    assert_eq!(bench.view().settings(REPO).unwrap().last_committed_ms, START + HOUR);
    assert_eq!(bench.view().recovered_ms(9).unwrap(), Some(START + HOUR));
    assert_eq!(bench.events(), [("correct-time".into(), ActOutcome::Done)]);
    bench.operate(&ACTOR, Command::CorrectTime { to_ms: 1 });
    assert_eq!((bench.view().time_ms(), bench.view().witnessed_ms().unwrap()), (START, START));
}

#[test]
fn only_an_administrator_who_knows_the_date_confirms_a_jump() {
    let mut bench = Bench::with_lock_and_trash();
    bench.apply(Command::Grant { client: "ops".parse().unwrap(), repo: None, role: Role::Admin });
    bench.now_ms += 60 * DAY;
    let confirm = |name: &str, now_ms| {
        bench.operate(&Actor::Client(name.parse().unwrap()), Command::ConfirmTime { now_ms })
    };
    assert!(matches!(confirm("laptop", bench.now_ms), Reply::Refused(Refusal::NotGranted { .. })));
    assert_eq!(confirm("ops", START), Reply::TimeDiffers { catalogue_ms: bench.now_ms });
    assert!(!bench.forgets(1) && !bench.purges(0));
    for _ in 0..2 {
        assert_eq!(confirm("ops", bench.now_ms), Reply::Done);
    }
    assert!(bench.forgets(1) && bench.purges(0));
    let outcomes: Vec<_> = bench.events().into_iter().map(|(_, outcome)| outcome).collect();
    assert_eq!(outcomes, [ActOutcome::NotGranted, ActOutcome::Done]);
}

fn of_another_provider(state: NodeState) -> NodeRecord {
    NodeRecord { region: "other/r".parse().unwrap(), state, ..node(9) }
}

#[test]
fn an_older_policy_is_a_default_if_init_would_have_picked_it() {
    let create = |id, policy| Command::CreateRepository { repo: RepoRecord { policy, ..repo(id, id, 1) } };
    let bench = Bench::new(vec![create(2, DEFAULTS[0]), create(3, "2 regions".parse().unwrap())]);
    bench.apply(create(4, DEFAULTS[1]));
    bench.apply(Command::PutNode { node: of_another_provider(NodeState::Up) });
    let chosen = [0, 2, 3, 4].map(|id| bench.view().is_policy_chosen(RepoId([id; 16])).unwrap());
    assert_eq!(chosen, [false, true, true, true]);
}

#[test]
fn a_default_weakens_only_by_removal_and_a_choice_ends_it() {
    let bench = Bench::new(vec![]);
    bench.operate(&ACTOR, Command::UseDefaultPolicy { repo: REPO, regions: [].into() });
    let with = |state| [bench.view().nodes().unwrap(), vec![of_another_provider(state)]].concat();
    let on = |nodes: &[NodeRecord]| bench.view().policies_on(nodes).unwrap()[&REPO];
    let policy = Policy::ONE_PROVIDER;
    let nodes = with(NodeState::Up);
    assert_eq!((on(&nodes), on(&with(NodeState::Lost))), (policy, DEFAULTS[1]));
    let scheme = compile(&policy, &nodes).unwrap();
    let adapt =
        || bench.operate(&ACTOR, Command::AdaptPolicy { repo: REPO, policy, scheme, regions: [].into() });
    adapt();
    let states = [NodeState::Down, NodeState::Lost, NodeState::Draining];
    assert_eq!(states.map(|state| on(&with(state))), [policy, policy, DEFAULTS[1]]);
    assert_eq!(on(&nodes[..1]), DEFAULTS[1], "never below the first");
    bench.change(RepoChange::SetPolicy { policy: DEFAULTS[0], scheme });
    adapt();
    assert_eq!(on(&nodes), DEFAULTS[0]);
}

fn revise(snapshot: SnapshotRecord, revision: Revision) -> Command {
    Command::CommitRevision {
        session: SessionId([0; 16]),
        snapshot: Box::new(snapshot),
        checkpoint: None,
        revision,
    }
}

fn dated(which: u8, forget: Option<u8>) -> Command {
    revise(
        snapshot(which, 0, &[], 0),
        Revision::Dated { date_ms: DAY, forget: forget.map(|n| SnapshotId([n; 32])) },
    )
}

#[test]
fn only_an_administrator_backdates_and_no_lock_gives_way() {
    let bench = Bench::with_lock_and_trash();
    for (client, role) in [("ops", Role::Admin), ("laptop", Role::Backup)] {
        bench.apply(Command::Grant { client: client.parse().unwrap(), repo: None, role });
    }
    let by = |name: &str, operation| bench.operate(&Actor::Client(name.parse().unwrap()), operation);
    assert!(matches!(by("laptop", dated(2, None)), Reply::Refused(Refusal::NotGranted { .. })));
    let locked = snapshot(1, 0, &[], 0);
    let in_place = Revision::InPlace { expected: locked.sealed_hash() };
    for operation in [dated(2, Some(1)), revise(SnapshotRecord { sealed: vec![9; 9], ..locked }, in_place)] {
        assert!(matches!(by("ops", operation), Reply::Refused(Refusal::Locked(..))));
    }
    assert!(bench.view().dates(REPO, None).unwrap().rows.is_empty());
    assert_eq!(by("ops", dated(2, None)), by("ops", dated(2, None)));
    assert_eq!(bench.view().dates(REPO, None).unwrap().rows, [(SnapshotId([2; 32]), DAY)]);
    assert!(!bench.forgets(2), "the repository's lock counts from the commit");
    assert_eq!(bench.events()[3..], [("date-snapshot".into(), ActOutcome::Done)]);
}

#[test]
fn an_original_is_replaced_once_and_a_date_goes_with_its_snapshot() {
    let mut bench = Bench::new(vec![]);
    bench.commit(0);
    assert!(!bench.operate(&ACTOR, dated(1, Some(0))).is_refusal());
    assert!(matches!(bench.operate(&ACTOR, dated(2, Some(0))), Reply::Refused(Refusal::NoSnapshot(_))));
    bench.change(RepoChange::Undelete { snapshots: vec![SnapshotId([0; 32])] });
    assert!(!bench.operate(&ACTOR, dated(1, Some(0))).is_refusal());
    assert_eq!(bench.view().counts().trash, 0, "a retry does not forget it again");
    bench.now_ms += HOUR;
    assert!(bench.forgets(1));
    bench.change(RepoChange::Purge { snapshots: vec![SnapshotId([1; 32])], early: true });
    assert!(bench.view().dates(REPO, None).unwrap().rows.is_empty());
}

/// The later upload may be an append-only client's garbage under a known id.
#[test]
fn a_later_upload_replaces_a_chunk_only_if_its_first_pack_is_lost() {
    use NodeState::*;
    for (end, holder) in [(vec![], None), (vec![Up], Some(0)), (vec![Lost], Some(1))] {
        let bench = Bench::new(vec![]);
        let commit =
            |pack| bench.apply(Command::CommitPacks { session: SessionId([0; 16]), packs: vec![pack] });
        let change = |states: &[NodeState]| {
            for (step, node) in states.windows(2).flat_map(|step| (1..=3).map(move |id| (step, NodeId(id)))) {
                assert_eq!(
                    bench.apply(Command::SetNodeState { node, from: step[0], to: step[1] }),
                    Reply::Done
                );
            }
        };
        let first = pack(0, &[1, 2, 3, 4, 5, 6].map(Some));
        commit(first.clone());
        change(&[Up, Suspect, Down]);
        (7..=9).for_each(|id| _ = bench.apply(Command::PutNode { node: node(id) }));
        commit(PackCommit { id: PackId([9; 32]), ..pack(0, &[4, 5, 6, 7, 8, 9].map(Some)) });
        change(&[vec![Down], end].concat());

        assert_eq!(
            bench.view().packs_with_surplus(REPO, 9).unwrap(),
            Vec::from_iter(holder.map(|no| PackNo(1 - no)))
        );
        (0..2).for_each(|no| _ = bench.operate(&ACTOR, Command::DropDuplicates { pack: PackNo(no) }));
        let found = bench.view().lookup(REPO, &[first.chunks[1].id]).unwrap()[0].unwrap();
        assert_eq!((found.pack, found.ordinal), (PackNo(holder.unwrap_or(0)), Ordinal(1)));
        assert_eq!(bench.view().has_duplicates(), holder.is_none());
    }
}

#[test]
fn of_two_changes_to_one_version_of_the_members_one_wins() {
    let bench = Bench::new(vec![]);
    let change = |versions, key: &str, value: &str| {
        bench.operate(
            &ACTOR,
            Command::ChangeMembers { versions, entries: [(key.into(), value.into())].into() },
        )
    };
    assert_eq!(change(Some((0, 1)), "ann", "1"), Reply::Done);
    assert_eq!(change(Some((0, 1)), "bob", "1"), Reply::Outdated);
    assert_eq!(change(None, "fact", "1"), Reply::Done);
    assert_eq!(change(Some((0, 1)), "ann", "1"), Reply::Done, "a retry is no conflict");
    assert_eq!(change(Some((1, 7)), "ann", ""), Reply::Done);
    let huge = "x".repeat(farshore_core::limits::MEMBER_LIST_BYTES_MAX);
    for refused in [change(Some((7, 7)), "a", "1"), change(None, "", "1"), change(Some((7, 8)), "a", &huge)] {
        assert!(matches!(refused, Reply::Refused(Refusal::Malformed(_))));
    }
    assert_eq!(bench.view().members().unwrap(), (7, [("fact".into(), "1".into())].into()));
}

#[test]
fn a_list_of_members_is_read_whole_however_long_it_is() {
    let bench = Bench::new(vec![]);
    let entries =
        std::collections::BTreeMap::from_iter((0..2_500).map(|at| (format!("clients/{at}"), "1".to_owned())));
    bench.operate(&ACTOR, Command::ChangeMembers { versions: None, entries: entries.clone() });
    assert!(bench.view().members().unwrap().1 == entries);
}
