//! Live sets in parts: what counts as live, and when a part goes.

use super::commands::{ACTOR, new_catalogue, pack, prologue, recount, rise, snapshot};
use crate::catalogue::tables::*;
use crate::catalogue::{Catalogue, LiveSet};
use farshore_core::catalogue::live_parts::{encode_manifest, part_id};
use farshore_core::catalogue::*;
use farshore_core::id::*;

const SESSION: SessionId = SessionId([0; 16]);
const REPO: RepoId = RepoId([0; 16]);
/// The snapshot number that the helpers make a checkpoint.
const CHECKPOINT: u8 = 3;

/// Has the ordinals 0 to 5 in two packs, and an open session.
struct Bench(Catalogue);

impl Bench {
    fn new(level: Vec<Command>) -> Self {
        let bench = Bench(new_catalogue());
        let packs = (0..2).map(|which| pack(which, &[1, 2, 3, 4, 5, 6].map(Some))).collect();
        for command in
            prologue().into_iter().chain(level).chain([Command::CommitPacks { session: SESSION, packs }])
        {
            assert!(!matches!(bench.apply(command), Reply::Refused(_)));
        }
        bench
    }

    fn apply(&self, command: Command) -> Reply {
        let mut tx = self.0.begin();
        let reply = tx.apply(self.0.applied() + 1, &Proposal { time_ms: 77, actor: ACTOR, command }).unwrap();
        tx.commit().unwrap();
        recount(&self.0);
        reply
    }

    fn send(&self, ordinals: &[u64]) -> Reply {
        self.apply(Command::CommitLivePart { session: SESSION, repo: REPO, part: set(ordinals).encode() })
    }

    fn commit(&self, which: u8, parts: &[&[u64]], replaces: Option<u8>) -> Reply {
        let live = encode_manifest(parts.iter().map(|part| part_id(&set(part).encode())));
        let snapshot = SnapshotRecord { live, ..snapshot(which, 0, &[], 0) };
        self.apply(Command::CommitSnapshot {
            session: SESSION,
            snapshot,
            replaces: replaces.map(|n| SnapshotId([n; 32])),
        })
    }

    fn remove(&self, which: u8) {
        let snapshots = vec![SnapshotId([which; 32])];
        let forget = RepoChange::Forget { snapshots: snapshots.clone(), bypass: false };
        for change in [forget, RepoChange::Purge { snapshots, early: true }] {
            assert_eq!(
                self.apply(Command::ChangeRepository { repo: REPO, change }),
                Reply::Changed { count: 1 }
            );
        }
    }

    fn live(&self) -> LiveSet {
        self.0.view().unwrap().repo_use(REPO).unwrap().live
    }
}

fn set(ordinals: &[u64]) -> LiveSet {
    ordinals.iter().copied().map(Ordinal).collect()
}

fn is_committed(reply: &Reply) -> bool {
    matches!(reply, Reply::SnapshotCommitted { .. })
}

#[test]
fn a_part_is_live_until_its_last_snapshot_or_session_goes() {
    let bench = Bench::new(rise());
    assert_eq!(bench.commit(CHECKPOINT, &[&[0], &[2]], None), Reply::PartsMissing { parts: vec![0, 1] });
    for part in [&[0], &[0], &[2], &[5]] {
        assert_eq!(bench.send(part), Reply::Done);
    }
    assert_eq!(bench.live(), set(&[0, 2, 5]));
    assert!(is_committed(&bench.commit(CHECKPOINT, &[&[0], &[2]], None)));

    // Only the part that differs from the checkpoint's is asked for.
    assert_eq!(bench.commit(1, &[&[0], &[3]], Some(CHECKPOINT)), Reply::PartsMissing { parts: vec![1] });
    bench.send(&[3]);
    let first = bench.commit(1, &[&[0], &[3]], Some(CHECKPOINT));
    assert!(is_committed(&first) && is_committed(&bench.commit(2, &[&[0], &[0]], None)));
    assert_eq!(bench.live(), set(&[0, 3, 5]));
    let view = bench.0.view().unwrap();
    assert_eq!(
        view.live_set(&view.snapshot(REPO, SnapshotId([1; 32])).unwrap().unwrap()).unwrap(),
        set(&[0, 3])
    );

    bench.apply(Command::EndSessions { sessions: vec![SESSION] });
    assert_eq!(bench.live(), set(&[0, 3]));
    assert_eq!(bench.commit(1, &[&[0], &[3]], Some(CHECKPOINT)), first);
    assert_eq!(bench.send(&[4]), Reply::Refused(Refusal::NoSession(SESSION)));
    bench.remove(1);
    assert_eq!(bench.live(), set(&[0]));
    bench.remove(2);
    let rows = [LiveParts::TABLE, LivePartRefs::TABLE, SessionParts::TABLE];
    assert_eq!(rows.map(|table| bench.0.begin().state.rows_of(table)), [0; 3]);
}

#[test]
fn a_part_is_checked_like_a_whole_live_set() {
    let bench = Bench::new(rise());
    assert_eq!(bench.send(&[1, 6]), Reply::Refused(Refusal::ChunksGone(vec![Ordinal(6)])));
    let malformed =
        bench.apply(Command::CommitLivePart { session: SESSION, repo: REPO, part: encode_manifest([]) });
    assert!(matches!(malformed, Reply::Refused(Refusal::Malformed(_))));

    let later = SessionId([9; 16]);
    bench.apply(Command::EndSessions { sessions: vec![SESSION] });
    assert_eq!(bench.apply(Command::CondemnPacks { packs: vec![PackNo(0)] }), Reply::Changed { count: 1 });
    bench.apply(Command::OpenSession { session: later, repo: REPO, seen: bench.0.applied() });
    bench.apply(Command::CommitLivePart { session: later, repo: REPO, part: set(&[1]).encode() });
    assert_eq!(bench.0.begin().state.rows_of(CondemnedPacks::TABLE), 0, "the part has revived its pack");
}

#[test]
fn parts_wait_for_their_feature_level_and_a_retry_may_straddle_it() {
    let bench = Bench::new(Vec::new());
    let needed = Reply::Refused(Refusal::LevelNeeded(9, 1));
    assert_eq!((bench.send(&[1]), bench.commit(1, &[&[1]], None)), (needed.clone(), needed));
    let first = bench.apply(Command::CommitSnapshot {
        session: SESSION,
        snapshot: snapshot(1, 0, &[1], 0),
        replaces: None,
    });
    rise().into_iter().for_each(|command| drop(bench.apply(command)));
    assert!(is_committed(&first));
    assert_eq!(bench.commit(1, &[&[1]], None), first);
}

#[test]
fn the_configuration_is_replaced_but_never_emptied() {
    let bench = Bench::new(rise());
    let change = |sealed_config| {
        bench.apply(Command::ChangeRepository { repo: REPO, change: RepoChange::SetConfig { sealed_config } })
    };
    assert_eq!(change(vec![7]), Reply::Done);
    assert!(matches!(change(Vec::new()), Reply::Refused(Refusal::Malformed(_))));
    assert_eq!(bench.0.view().unwrap().repo(REPO).unwrap().unwrap().sealed_config, [7]);
}

#[test]
fn a_replacement_in_place_is_atomic_and_releases_the_former_parts() {
    let bench = Bench::new(rise());
    bench.send(&[0]);
    bench.send(&[1]);
    let Reply::SnapshotCommitted { committed_ms, under_target } = bench.commit(0, &[&[0], &[1]], None) else {
        panic!()
    };
    let replace = |sealed| {
        let former = snapshot(0, 0, &[], 0);
        let live = encode_manifest([1, 2].map(|n| part_id(&set(&[n]).encode())));
        let revision = Revision::InPlace { expected: former.sealed_hash() };
        let snapshot = Box::new(SnapshotRecord { live, sealed: vec![sealed; 9], ..former });
        let mut tx = bench.0.begin();
        let operation = Command::CommitRevision { session: SESSION, snapshot, checkpoint: None, revision };
        let reply = tx
            .apply(
                bench.0.applied() + 1,
                &Proposal { time_ms: 99, actor: ACTOR.clone(), command: operation.clone() },
            )
            .unwrap();
        tx.commit().unwrap();
        recount(&bench.0);
        reply
    };
    assert_eq!((replace(8), bench.live()), (Reply::PartsMissing { parts: vec![1] }, set(&[0, 1])));
    bench.send(&[2]);
    for _ in 0..2 {
        assert_eq!(
            (replace(8), bench.live()),
            (Reply::SnapshotCommitted { committed_ms, under_target }, set(&[1, 2]))
        );
    }
    assert!(matches!(replace(9), Reply::Refused(Refusal::StaleSnapshot(_))));
    bench.remove(0);
    assert!(bench.live().is_empty());
}
