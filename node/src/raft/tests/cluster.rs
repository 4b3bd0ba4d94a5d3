//! Complete replicas on virtual time: elections, forwarding, leader failure, catching up by log and by
//! snapshot, and recovery.

use super::replicas::{Node, SlowNet, TestMachine, eventually, machines, memory, tuning};
use crate::catalogue::{Catalogue, NoteKey};
use crate::kv::memory::MemoryKv;
use crate::raft::encoding::{MESSAGE_VERSION, seal_message};
use crate::raft::force_new_cluster::{
    NewEra, Unfinished, begin_era, begin_era_after_rebuild, inspect, may_start, unfinished,
};
use crate::raft::mark::MARK_FILE;
use crate::raft::membership::MembershipError;
use crate::raft::messages::seal_vote_request;
use crate::raft::snapshot::{Frozen, StreamProgress, seal_note};
use crate::raft::testkit::SlotDisk;
use crate::raft::testkit::log_id;
use crate::raft::types::{Types, Vote};
use crate::raft::{ConsensusError, RaftTuning};
use farshore_core::catalogue::{Command, Reply, RepoRecord, SnapshotKind, SnapshotRecord};
use farshore_core::host::{KvOp, Net};
use farshore_core::id::{ClusterId, NodeId, RepoId, SessionId, SnapshotId};
use farshore_core::policy::Policy;
use farshore_proto::channel::{self, connect};
use farshore_proto::tls::Expect;
use farshore_proto::wire::snapshot_part::Part;
use farshore_proto::wire::{RaftMessage, SnapshotPart};
use futures_util::future::join_all;
use futures_util::{Stream, StreamExt};
use openraft::async_runtime::WatchReceiver;
use openraft::raft::{AppendEntriesRequest, VoteRequest};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tonic::{Code, Status};

fn follower<'a>(nodes: &[&'a Node]) -> &'a Node {
    nodes.iter().find(|node| !node.raft.is_leader()).unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_cluster_outlives_its_leader_and_a_lagging_replica_catches_up_by_snapshot() {
    let machines = machines(4, memory());
    let mut nodes = Vec::new();
    for machine in &machines[..3] {
        nodes.push(machine.start(&machines, tuning()).await);
    }
    let voters: Vec<_> = machines[..3].iter().map(|machine| (machine.id, machine.addr.clone())).collect();
    assert!(nodes[0].raft.bootstrap(&voters).await.unwrap());
    assert!(!nodes[0].raft.bootstrap(&voters).await.unwrap(), "a cluster is formed once");

    // Every node accepts commands and reads what any node has acknowledged.
    let form = Command::FormCluster { cluster: ClusterId([7; 16]) };
    assert_eq!(nodes[2].raft.propose(form).await.unwrap(), Reply::Done);
    for (n, node) in nodes.iter().enumerate() {
        assert_eq!(node.put(&machines[n], n).await.unwrap(), Reply::Done);
    }
    for node in &nodes {
        let index = node.raft.read_index().await.unwrap();
        let view = node.raft.catalogue().view().unwrap();
        assert!(view.applied() >= index);
        assert_eq!(view.nodes().unwrap().len(), 3);
    }
    let refused =
        follower(&nodes.iter().collect::<Vec<_>>()).raft.admit(machines[3].id, &machines[3].addr).await;
    assert!(matches!(refused, Err(MembershipError::Later(_))), "{refused:?}");

    // The leader dies, and the others continue.
    let dead = nodes.iter().position(|node| node.raft.is_leader()).unwrap();
    nodes.remove(dead).kill().await;
    let rest: Vec<&Node> = nodes.iter().collect();
    for n in 10..60 {
        assert_eq!(follower(&rest).put(&machines[0], n).await.unwrap(), Reply::Done);
    }

    // The old leader returns with its stores, too far behind to catch up from the log.
    let back = machines[dead].start(&machines, tuning()).await;
    let target = rest[0].raft.read_index().await.unwrap();
    eventually("the old leader caught up", || back.raft.status().applied >= target).await;
    back.raft.read_index().await.unwrap();
    assert_eq!(back.raft.catalogue().view().unwrap().nodes().unwrap(), {
        rest[0].raft.read_index().await.unwrap();
        rest[0].raft.catalogue().view().unwrap().nodes().unwrap()
    });
    let purged = back.raft.replica().metrics().borrow_watched().purged.map_or(0, |id| id.index);
    assert!(purged > 10, "it caught up by snapshot, so its log begins late: {purged}");

    // A new node becomes a learner as soon as the catalogue knows it.
    let fourth = machines[3].start(&machines, tuning()).await;
    assert_eq!(rest[0].put(&machines[3], 3).await.unwrap(), Reply::Done);
    let all = [rest[0], rest[1], &back];
    let leader = all.iter().find(|node| node.raft.is_leader()).unwrap();
    leader.raft.read_index().await.unwrap();
    let known = leader.raft.catalogue().view().unwrap().nodes().unwrap();
    assert!(leader.raft.reconcile(&known).await.unwrap());
    assert!(!leader.raft.reconcile(&known).await.unwrap());
    assert_eq!(fourth.put(&machines[1], 99).await.unwrap(), Reply::Done);
    fourth.raft.read_index().await.unwrap();
    assert!(fourth.raft.status().learners.contains(&machines[3].id));
    eventually("all replicas agree", || all.iter().all(|node| node.state() == fourth.state())).await;
}

#[tokio::test(start_paused = true)]
async fn a_candidate_that_reaches_no_quorum_does_not_raise_its_term() {
    let machines = machines(3, memory());
    let alone = machines[0].start(&machines, tuning()).await;
    let voters: Vec<_> = machines.iter().map(|machine| (machine.id, machine.addr.clone())).collect();
    alone.raft.bootstrap(&voters).await.unwrap();
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(alone.raft.status().leadership.term, 1, "only the bootstrap asks for no pre-vote");
    let _other = machines[1].start(&machines, tuning()).await;
    eventually("it is elected once it has a quorum", || alone.raft.is_leader()).await;
}

#[tokio::test(start_paused = true)]
async fn a_learner_stops_and_keeps_its_state_if_its_leader_has_lost_entries() {
    meet_rolled_back_leader(false).await;
}

#[tokio::test(start_paused = true)]
async fn a_learner_refuses_the_snapshot_of_a_leader_that_has_lost_entries() {
    meet_rolled_back_leader(true).await;
}

async fn meet_rolled_back_leader(has_purged: bool) {
    let mut machines = machines(2, memory());
    let lead = async |machines: &[TestMachine], first_name: usize| {
        let leader = machines[0].start(machines, tuning()).await;
        leader.raft.bootstrap(&[(machines[0].id, machines[0].addr.clone())]).await.unwrap();
        leader.raft.propose(Command::FormCluster { cluster: ClusterId([7; 16]) }).await.unwrap();
        for (n, machine) in machines.iter().enumerate() {
            leader.put(machine, first_name + n).await.unwrap();
        }
        assert!(
            leader.raft.reconcile(&leader.raft.catalogue().view().unwrap().nodes().unwrap()).await.unwrap()
        );
        leader
    };
    let learner = machines[1].start(&machines, tuning()).await;
    let leader = lead(&machines, 0).await;
    if has_purged {
        // A snapshot is compared by sessions and the audit chain, and this feature level has no chain.
        let repo = a_repo();
        let backup = Command::OpenSession { session: SessionId([5; 16]), repo: repo.id, seen: 0 };
        leader.raft.propose(Command::CreateRepository { repo }).await.unwrap();
        leader.raft.propose(backup).await.unwrap();
    }
    eventually("the learner has all", || learner.state() == leader.state()).await;
    leader.kill().await;
    let state = learner.state();
    learner.kill().await;
    // The same leader writes other entries under the same ids.
    machines[0].kv = Arc::new(MemoryKv::new());
    machines[0].disk = SlotDisk::default();
    let leader = lead(&machines, 5).await;
    leader.put(&machines[0], 9).await.unwrap();
    while has_purged && leader.raft.entries(state.0 + 1).unwrap().is_some() {
        leader.put(&machines[0], 9).await.unwrap();
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let learner = machines[1].start(&machines, tuning()).await;
    let why = tokio::time::timeout(Duration::from_secs(20), learner.raft.stopped()).await.unwrap();
    assert!(why.contains("was rolled back"), "{why}");
    assert_eq!(learner.state(), state);
}

#[tokio::test(start_paused = true)]
async fn a_learner_that_discarded_its_replica_resyncs_from_the_same_leader() {
    let mut machines = machines(2, memory());
    let leader = machines[0].start(&machines, tuning()).await;
    leader.raft.bootstrap(&[(machines[0].id, machines[0].addr.clone())]).await.unwrap();
    leader.raft.propose(Command::FormCluster { cluster: ClusterId([7; 16]) }).await.unwrap();
    for (n, machine) in machines.iter().enumerate() {
        leader.put(machine, n).await.unwrap();
    }
    let learner = machines[1].start(&machines, tuning()).await;
    assert!(leader.raft.reconcile(&leader.raft.catalogue().view().unwrap().nodes().unwrap()).await.unwrap());
    eventually("the learner has all", || learner.state() == leader.state()).await;
    learner.kill().await;
    // The learner loses its stores, but the leader still remembers its match index.
    (machines[1].kv, machines[1].disk) = (Arc::new(MemoryKv::new()), SlotDisk::default());
    let resynced = machines[1].start(&machines, tuning()).await;
    eventually("it has all again", || resynced.state() == leader.state()).await;
    assert_eq!(leader.put(&machines[0], 7).await.unwrap(), Reply::Done, "and the leader is well");
    eventually("it goes on", || resynced.state() == leader.state()).await;
}

#[tokio::test(start_paused = true)]
async fn a_voter_whose_replica_is_damaged_is_taken_out_and_comes_back() {
    let mut machines = machines(3, memory());
    let mut nodes = Vec::new();
    for machine in &machines {
        nodes.push(machine.start(&machines, tuning()).await);
    }
    let voters: Vec<_> = machines.iter().map(|machine| (machine.id, machine.addr.clone())).collect();
    nodes[0].raft.bootstrap(&voters).await.unwrap();
    nodes[0].raft.propose(Command::FormCluster { cluster: ClusterId([7; 16]) }).await.unwrap();
    for (n, machine) in machines.iter().enumerate() {
        nodes[0].put(machine, n).await.unwrap();
    }
    let damaged = nodes.iter().position(|node| !node.raft.is_leader()).unwrap();
    nodes.remove(damaged).kill().await;
    let leader = nodes.iter().find(|node| node.raft.is_leader()).unwrap();
    assert!(matches!(
        nodes.iter().find(|node| !node.raft.is_leader()).unwrap().raft.expel(machines[damaged].id).await,
        Err(MembershipError::Later(_))
    ));
    for _ in 0..2 {
        leader.raft.expel(machines[damaged].id).await.unwrap();
    }
    let standing = leader.raft.status();
    assert!(standing.voters.len() == 2 && standing.learners.is_empty(), "{standing:?}");
    // The node is added as a learner. Both remaining voters keep their votes while it catches up.
    let known = leader.raft.catalogue().view().unwrap().nodes().unwrap();
    assert!(leader.raft.reconcile(&known).await.unwrap());
    assert!(!leader.raft.reconcile(&known).await.unwrap());
    assert_eq!(leader.raft.status().voters.len(), 2);

    (machines[damaged].kv, machines[damaged].disk) = (Arc::new(MemoryKv::new()), SlotDisk::default());
    let resynced = machines[damaged].start(&machines, tuning()).await;
    eventually("it has learnt", || resynced.state() == leader.state()).await;
    while !leader.raft.reconcile(&known).await.unwrap() {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert_eq!(leader.raft.status().voters.len(), 3);
}

/// Otherwise it would stay leader forever, and no node could send it a command.
#[tokio::test(start_paused = true)]
async fn a_leader_that_most_voters_cannot_reach_yields() {
    assert_leader_yields(memory()).await;
}

#[tokio::test(start_paused = true)]
async fn an_unreachable_leader_also_yields_when_answers_take_longer_than_a_heartbeat() {
    assert_leader_yields(Arc::new(SlowNet { bytes_per_ms: 100_000, answer_ms: 150, ..SlowNet::default() }))
        .await;
}

async fn assert_leader_yields(net: Arc<dyn Net>) {
    let machines = machines(3, net);
    let mut nodes = Vec::new();
    for machine in &machines {
        nodes.push(machine.start(&machines, tuning()).await);
    }
    let voters: Vec<_> = machines.iter().map(|machine| (machine.id, machine.addr.clone())).collect();
    nodes[0].raft.bootstrap(&voters).await.unwrap();
    nodes[0].raft.propose(Command::FormCluster { cluster: ClusterId([7; 16]) }).await.unwrap();
    let first = nodes.iter().position(|node| node.raft.is_leader()).unwrap();
    let leader = &nodes[first].raft;
    let next = machines[(first + 1) % 3].id;
    let long = Duration::from_millis(500);
    tokio::time::sleep(2 * long).await;
    assert!(
        !leader.yield_if_unreachable(long, |node| node != next).await,
        "one voter that does not call is no reason to yield"
    );
    let another = async {
        while !(0..3).any(|at| at != first && nodes[at].raft.is_leader()) {
            leader.yield_if_unreachable(long, |_| false).await;
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), another).await.expect("another leads");
}

/// The other voter cannot win an election alone, so yielding would only leave the cluster without a
/// leader.
#[tokio::test(start_paused = true)]
async fn of_two_voters_the_leader_stays() {
    let machines = machines(2, memory());
    let nodes = [machines[0].start(&machines, tuning()).await, machines[1].start(&machines, tuning()).await];
    let voters: Vec<_> = machines.iter().map(|machine| (machine.id, machine.addr.clone())).collect();
    nodes[0].raft.bootstrap(&voters).await.unwrap();
    nodes[0].raft.propose(Command::FormCluster { cluster: ClusterId([7; 16]) }).await.unwrap();
    let leader = &nodes.iter().find(|node| node.raft.is_leader()).unwrap().raft;
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(!leader.yield_if_unreachable(Duration::from_millis(500), |_| false).await);
}

/// openraft reads these rows at startup and reports a corrupt one as plain text. Unless that counts
/// as damage, the node restarts forever and never discards its replica.
#[tokio::test(start_paused = true)]
async fn a_bad_record_that_openraft_meets_as_it_starts_is_damage() {
    let machines = machines(1, memory());
    let node = machines[0].start(&machines, tuning()).await;
    node.raft.bootstrap(&[(machines[0].id, machines[0].addr.clone())]).await.unwrap();
    node.raft.propose(Command::FormCluster { cluster: ClusterId([7; 16]) }).await.unwrap();
    node.kill().await;
    for note in [2, 3] {
        let key = [0, 0, 0, 0, note];
        let good = machines[0].kv.get(1, &key).unwrap().expect("a Raft note");
        let mut bad = good.to_vec();
        *bad.last_mut().unwrap() ^= 1;
        machines[0].kv.write(vec![KvOp::Put(1, key.to_vec(), bad)]).unwrap();
        let error = machines[0].open(&machines, tuning()).await.err().expect("it does not start");
        assert!(error.is_damage(), "note {note}: {error}");
        machines[0].kv.write(vec![KvOp::Put(1, key.to_vec(), good.to_vec())]).unwrap();
    }
    machines[0].start(&machines, tuning()).await.kill().await;
}

#[tokio::test(start_paused = true)]
async fn without_a_majority_calls_time_out_and_name_the_unreachable_voters() {
    let machines = machines(3, memory());
    let tuning = RaftTuning { call_ms: 3_000, ..tuning() };
    let mut nodes = Vec::new();
    for machine in &machines {
        nodes.push(machine.start(&machines, tuning.clone()).await);
    }
    let voters: Vec<_> = machines.iter().map(|machine| (machine.id, machine.addr.clone())).collect();
    nodes[0].raft.bootstrap(&voters).await.unwrap();
    let form = Command::FormCluster { cluster: ClusterId([7; 16]) };
    nodes[0].raft.propose(form.clone()).await.unwrap();
    nodes.pop().unwrap().kill().await;
    nodes.pop().unwrap().kill().await;
    tokio::time::sleep(Duration::from_millis(2_500)).await;
    let Err(ConsensusError::NoQuorum(why)) = nodes[0].raft.propose(form).await else {
        panic!("no quorum is left")
    };
    assert!(why.contains(&machines[1].id.to_string()) && why.contains(&machines[2].id.to_string()), "{why}");
    assert!(!why.contains(&machines[0].id.to_string()), "{why}");
    assert!(matches!(nodes[0].raft.read_index().await, Err(ConsensusError::NoQuorum(_))));
    nodes[0].raft.shutdown().await;
    let form = Command::FormCluster { cluster: ClusterId([8; 16]) };
    assert!(matches!(nodes[0].raft.propose(form).await, Err(ConsensusError::Stopped(_))));
}

/// Two of three voters are lost after committing entries that the third never received.
#[tokio::test(start_paused = true)]
async fn the_last_of_three_forces_a_new_cluster_and_the_others_cannot_undo_it() {
    let mut machines = machines(3, memory());
    let mut nodes = Vec::new();
    for machine in &machines {
        nodes.push(machine.start(&machines, tuning()).await);
    }
    let voters: Vec<_> = machines.iter().map(|machine| (machine.id, machine.addr.clone())).collect();
    nodes[0].raft.bootstrap(&voters).await.unwrap();
    nodes[0].raft.propose(Command::FormCluster { cluster: ClusterId([7; 16]) }).await.unwrap();
    for (n, machine) in machines.iter().enumerate() {
        nodes[0].put(machine, n).await.unwrap();
    }
    let repo = a_repo();
    nodes[0].raft.propose(Command::CreateRepository { repo: repo.clone() }).await.unwrap();
    let session = SessionId([5; 16]);
    nodes[0].raft.propose(Command::OpenSession { session, repo: repo.id, seen: 0 }).await.unwrap();
    nodes[2].raft.read_index().await.unwrap();
    nodes.pop().unwrap().kill().await;
    for n in 10..14 {
        nodes[1].put(&machines[0], n).await.unwrap();
    }
    for node in nodes {
        node.kill().await;
    }

    let last = &machines[2];
    let catalogue = Catalogue::open(last.kv.clone()).unwrap();
    let disk = || Arc::new(last.disk.clone());
    let found = inspect(last.kv.clone(), disk(), &catalogue).await.unwrap();
    assert_eq!((found.era, found.voters.len(), found.pristine), (0, 3, false));
    let members = voters.iter().cloned().collect();
    let new_era = NewEra { own: last.id, members, era: 9, now_ms: 0 };
    begin_era(last.kv.clone(), disk(), &catalogue, &new_era).await.unwrap();
    assert_eq!(inspect(last.kv.clone(), disk(), &catalogue).await.unwrap().era, 9);
    drop(catalogue);

    let alone = last.start(&machines, tuning()).await;
    alone.put(last, 2).await.unwrap();
    let view = alone.raft.catalogue().view().unwrap();
    assert_eq!(view.repo(repo.id).unwrap(), Some(repo), "what it knew is there");
    assert_eq!(view.session(session).unwrap(), None, "and every session has ended");
    assert_eq!(view.node(machines[0].id).unwrap().unwrap().name.as_str(), "n0", "what it never knew is not");
    assert_eq!(alone.raft.era(), Some(9));

    // A lost voter returns with its old state. It exchanges nothing with the new era and stops.
    let lost_voter = machines[0].start(&machines, tuning()).await;
    let before = lost_voter.state();
    let why = tokio::time::timeout(Duration::from_secs(20), lost_voter.raft.stopped()).await.unwrap();
    assert!(why.contains("era 9"), "{why}");
    assert_eq!(lost_voter.state(), before);
    lost_voter.kill().await;
    alone.put(last, 3).await.unwrap();

    // With an empty replica it joins as a learner.
    (machines[0].kv, machines[0].disk) = (Arc::new(MemoryKv::new()), SlotDisk::default());
    let rejoined = machines[0].start(&machines, tuning()).await;
    eventually("it has learnt the catalogue", || rejoined.state() == alone.state()).await;
    assert_eq!(rejoined.raft.era(), Some(9));
    assert!(alone.raft.status().learners.contains(&machines[0].id));
    rejoined.put(&machines[0], 50).await.unwrap();
}

fn a_repo() -> RepoRecord {
    RepoRecord {
        id: RepoId([4; 16]),
        name: "repo".parse().unwrap(),
        policy: Policy { regions: 1, nodes: 0, providers: 0, floor_nodes: 1 },
        sealed_config: vec![1],
        key_slots: vec![],
    }
}

#[tokio::test]
async fn an_interrupted_recovery_is_noticed_and_inspection_changes_nothing() {
    let kv = Arc::new(MemoryKv::new());
    let disk = SlotDisk::default();
    let catalogue = Catalogue::open(kv.clone()).unwrap();
    let found = inspect(kv.clone(), Arc::new(disk.clone()), &catalogue).await.unwrap();
    assert!(found.pristine && disk.file(MARK_FILE).is_none(), "a mark would make it look like an old node");
    let whole = || may_start(kv.clone(), &disk, &catalogue);
    assert!(whole().await.unwrap());
    let new_era = NewEra { own: NodeId(1), members: Default::default(), era: 1, now_ms: 0 };
    // The disk fails after the marker file and the mark's two slots are written.
    disk.tear_after(3);
    begin_era(kv.clone(), Arc::new(disk.clone()), &catalogue, &new_era).await.unwrap_err();
    assert!(!whole().await.unwrap());
    disk.tear_after(usize::MAX);
    begin_era(kv.clone(), Arc::new(disk.clone()), &catalogue, &new_era).await.unwrap();
    assert!(whole().await.unwrap());
    let found = inspect(kv.clone(), Arc::new(disk.clone()), &catalogue).await.unwrap();
    assert_eq!((found.era, found.voters.len()), (1, 1));
}

#[tokio::test]
async fn a_recovery_that_stopped_short_of_its_last_step_is_finished_by_repeating_it() {
    let kv = Arc::new(MemoryKv::new());
    let disk = SlotDisk::default();
    let catalogue = Catalogue::open(kv.clone()).unwrap();
    let new_era = |era| NewEra { own: NodeId(1), members: Default::default(), era, now_ms: 0 };
    let dyn_disk = || Arc::new(disk.clone());
    begin_era(kv.clone(), dyn_disk(), &catalogue, &new_era(5)).await.unwrap();
    // Everything is stored, but the marker file was not removed.
    disk.put("raft/unfinished", Some(b"farshore recovery under way\n".to_vec()));
    assert!(!may_start(kv.clone(), &disk, &catalogue).await.unwrap());
    assert_eq!(unfinished(&disk).await.unwrap(), Some(Unfinished::Quorum));
    let found = inspect(kv.clone(), dyn_disk(), &catalogue).await.unwrap();
    assert_eq!((found.era, found.voters), (5, [NodeId(1)].into()));
    begin_era(kv.clone(), dyn_disk(), &catalogue, &new_era(6)).await.unwrap();
    assert!(may_start(kv.clone(), &disk, &catalogue).await.unwrap());
    assert_eq!(unfinished(&disk).await.unwrap(), None);
    let found = inspect(kv, dyn_disk(), &catalogue).await.unwrap();
    assert_eq!((found.era, found.last_index), (6, 3));
}

#[tokio::test]
async fn a_rebuilt_catalogue_is_given_a_clean_log_wherever_the_attempt_before_was_cut_off() {
    for writes in 0.. {
        let kv = Arc::new(MemoryKv::new());
        let disk = SlotDisk::default();
        let catalogue = Catalogue::open(kv.clone()).unwrap();
        let applied = log_id(7);
        let mut tx = catalogue.begin();
        tx.pass(7).unwrap();
        tx.note(NoteKey::Applied, seal_note(&Some(applied))).unwrap();
        tx.commit().unwrap();
        let new_era = |era| NewEra { own: NodeId(1), members: Default::default(), era, now_ms: 0 };
        let again = |era| {
            let new_era = new_era(era);
            let kv = kv.clone();
            let disk = Arc::new(disk.clone());
            let catalogue = &catalogue;
            async move { begin_era_after_rebuild(kv, disk, catalogue, &new_era).await }
        };
        disk.tear_after(writes);
        let cut = again(5).await.is_err();
        if cut && writes > 0 {
            assert_eq!(unfinished(&disk).await.unwrap(), Some(Unfinished::Rebuild));
            assert!(!may_start(kv.clone(), &disk, &catalogue).await.unwrap());
        }
        disk.tear_after(usize::MAX);
        assert_eq!(again(6).await.unwrap(), 9, "right behind the catalogue, after {writes} writes");
        assert!(may_start(kv.clone(), &disk, &catalogue).await.unwrap());
        let found = inspect(kv.clone(), Arc::new(disk.clone()), &catalogue).await.unwrap();
        assert_eq!((found.era, found.last_index), (6, 9));
        if !cut {
            assert!(writes > 4, "it was cut off at every write");
            return;
        }
    }
}

/// A snapshot stream that ends after `parts` messages.
fn snapshot_stream(
    node: &Node,
    vote: Vote,
    parts: usize,
) -> impl Stream<Item = SnapshotPart> + Send + 'static {
    let frozen = Frozen::of(node.raft.catalogue()).unwrap();
    let open = seal_message(MESSAGE_VERSION, &(vote, frozen.meta().unwrap()));
    frozen.parts(open, 0, StreamProgress::default(), oneshot::channel().0).take(parts)
}

#[tokio::test(start_paused = true)]
async fn forged_and_malformed_messages_change_nothing() {
    let machines = machines(2, memory());
    let leader = machines[0].start(&machines, tuning()).await;
    let other = machines[1].start(&machines, tuning()).await;
    leader.raft.bootstrap(&[(machines[0].id, machines[0].addr.clone())]).await.unwrap();
    leader.raft.propose(Command::FormCluster { cluster: ClusterId([7; 16]) }).await.unwrap();
    for n in 0..3 {
        leader.put(&machines[n % 2], n).await.unwrap();
    }
    let dial = |from: &TestMachine, to: &TestMachine| {
        let channel = connect(from.net.clone(), from.tls.clone(), to.addr.clone(), Expect::Node(to.id));
        channel::raft(channel)
    };
    let code = |status: Status| status.code();

    // Forged and malformed messages are rejected.
    let vote = leader.raft.replica().metrics().borrow_watched().vote;
    let forged =
        AppendEntriesRequest::<Types> { vote, prev_log_id: None, entries: vec![], leader_commit: None };
    let body = seal_message(MESSAGE_VERSION, &forged);
    let forged_call = dial(&machines[1], &machines[0]).append(RaftMessage { body, era_plus_one: 0 }).await;
    assert_eq!(forged_call.map_err(code).unwrap_err(), Code::PermissionDenied);
    let body = seal_vote_request(&VoteRequest::new(Vote::new(99, machines[0].id.0), None));
    let forged_call = dial(&machines[1], &machines[0]).vote(RaftMessage { body, era_plus_one: 0 }).await;
    assert_eq!(forged_call.map_err(code).unwrap_err(), Code::PermissionDenied);
    for body in [vec![], vec![9], vec![1, 255, 255, 255], vec![1; 4096]] {
        let message = RaftMessage { body: body.into(), era_plus_one: 0 };
        let mut client = dial(&machines[1], &machines[0]);
        assert_eq!(client.append(message.clone()).await.map_err(code).unwrap_err(), Code::InvalidArgument);
        assert_eq!(client.vote(message.clone()).await.map_err(code).unwrap_err(), Code::InvalidArgument);
        assert_eq!(client.propose(message).await.map_err(code).unwrap_err(), Code::InvalidArgument);
    }

    // A snapshot that is truncated, has a wrong hash or is not sent by its leader is not installed.
    let mut client = dial(&machines[0], &machines[1]);
    for parts in 0..3 {
        let broken = client.install_snapshot(snapshot_stream(&leader, vote, parts)).await;
        assert_eq!(broken.map_err(code).unwrap_err(), Code::InvalidArgument, "{parts} parts");
    }
    let corrupt_hash = |mut part: SnapshotPart| {
        if let Some(Part::Close(close)) = &mut part.part {
            close.state_hash = vec![0; 16].into();
        }
        part
    };
    let corrupted = client.install_snapshot(snapshot_stream(&leader, vote, 9).map(corrupt_hash)).await;
    assert_eq!(corrupted.map_err(code).unwrap_err(), Code::InvalidArgument);
    let forged_call =
        dial(&machines[1], &machines[1]).install_snapshot(snapshot_stream(&leader, vote, 9)).await;
    assert_eq!(forged_call.map_err(code).unwrap_err(), Code::PermissionDenied);
    assert_eq!(other.state().0, 0);
    assert_eq!(other.raft.status().stopped, None);

    // The same snapshot is installed when it is complete and sent by its leader.
    client.install_snapshot(snapshot_stream(&leader, vote, 9)).await.unwrap();
    eventually("the snapshot is installed", || other.state() == leader.state()).await;
}

#[tokio::test(start_paused = true)]
async fn a_large_command_gets_through_a_slow_link_without_an_election() {
    // 3 MB at 2 MB/s takes 15 heartbeat intervals, which exceeds the election timeout.
    let machines = machines(3, Arc::new(SlowNet { bytes_per_ms: 2_000, answer_ms: 0, ..SlowNet::default() }));
    let mut nodes = Vec::new();
    for machine in &machines {
        nodes.push(machine.start(&machines, RaftTuning { call_ms: 20_000, ..tuning() }).await);
    }
    let voters: Vec<_> = machines.iter().map(|machine| (machine.id, machine.addr.clone())).collect();
    nodes[0].raft.bootstrap(&voters).await.unwrap();
    let form = Command::FormCluster { cluster: ClusterId([7; 16]) };
    nodes[0].raft.propose(form).await.unwrap();
    let leader = nodes.iter().find(|node| node.raft.is_leader()).unwrap();
    let term = leader.raft.status().leadership.term;
    let snapshot = SnapshotRecord {
        id: SnapshotId([1; 32]),
        repo: RepoId([1; 16]),
        kind: SnapshotKind::Full,
        parent: None,
        group: [0; 16],
        committed_ms: 0,
        label: Default::default(),
        sealed: Vec::new(),
        live: vec![0x5a; 3 << 20],
    };
    let large = Command::CommitSnapshot { session: SessionId([1; 16]), snapshot, replaces: None };
    let reply = leader.raft.propose(large).await.unwrap();
    assert!(matches!(reply, Reply::Refused(_)), "{reply:?}");
    assert_eq!(leader.raft.status().leadership.term, term, "there was no election");
}

/// Reads must work when the leader is behind a slow or congested link.
#[tokio::test(start_paused = true)]
async fn a_leader_whose_answers_take_longer_than_a_heartbeat_is_read_from() {
    let machines =
        machines(3, Arc::new(SlowNet { bytes_per_ms: 100_000, answer_ms: 150, ..SlowNet::default() }));
    let mut nodes = Vec::new();
    for machine in &machines {
        nodes.push(machine.start(&machines, RaftTuning { call_ms: 20_000, ..tuning() }).await);
    }
    let voters: Vec<_> = machines.iter().map(|machine| (machine.id, machine.addr.clone())).collect();
    nodes[0].raft.bootstrap(&voters).await.unwrap();
    nodes[0].raft.propose(Command::FormCluster { cluster: ClusterId([7; 16]) }).await.unwrap();
    for node in &nodes {
        node.raft.read_index().await.unwrap();
    }
    let leader = &nodes.iter().find(|node| node.raft.is_leader()).unwrap().raft;
    let before = leader.status().last_log;
    let reads = join_all((0..20).map(|_| leader.read_index())).await;
    assert!(reads.iter().all(Result::is_ok), "{reads:?}");
    let written = leader.status().last_log - before;
    assert!(written < 5, "{written} entries, each a write on every replica");
}

#[tokio::test(start_paused = true)]
async fn a_log_of_large_entries_is_cut_before_they_are_many() {
    let machines = machines(1, memory());
    let node = machines[0].start(&machines, RaftTuning { snapshot_logs: 1_000, ..tuning() }).await;
    node.raft.bootstrap(&[(machines[0].id, machines[0].addr.clone())]).await.unwrap();
    node.raft.propose(Command::FormCluster { cluster: ClusterId([7; 16]) }).await.unwrap();
    for n in 0..20 {
        node.put(&machines[0], n).await.unwrap();
    }
    node.raft.compact_log_beyond(1 << 20).await;
    node.put(&machines[0], 20).await.unwrap();
    assert!(node.raft.entries(1).unwrap().is_some(), "it is short");
    node.raft.compact_log_beyond(500).await;
    eventually("the log is cut", || node.raft.entries(1).unwrap().is_none()).await;
    assert!(node.raft.entries(node.raft.status().last_log - 4).unwrap().is_some(), "the last ones stay");
}

#[tokio::test(start_paused = true)]
async fn oversized_commands_never_reach_the_log() {
    let machines = machines(1, memory());
    let node = machines[0].start(&machines, tuning()).await;
    node.raft.bootstrap(&[(machines[0].id, machines[0].addr.clone())]).await.unwrap();
    node.raft.propose(Command::FormCluster { cluster: ClusterId([7; 16]) }).await.unwrap();
    let before = node.raft.status().last_log;
    let many = vec![SessionId([3; 16]); farshore_core::limits::COMMAND_BYTES_MAX / 16];
    let refused = node.raft.propose(Command::EndSessions { sessions: many }).await;
    assert!(matches!(refused, Err(ConsensusError::Invalid(_))), "{refused:?}");
    assert!(matches!(node.raft.propose_for(NodeId(1), &[1, 200]).await, Err(ConsensusError::Invalid(_))));
    assert_eq!(node.raft.status().last_log, before);
}

/// A cluster of one node.
async fn single(machines: &[TestMachine]) -> Node {
    let node = machines[0].start(machines, tuning()).await;
    node.raft.bootstrap(&[(machines[0].id, machines[0].addr.clone())]).await.unwrap();
    node.raft.propose(Command::FormCluster { cluster: ClusterId([7; 16]) }).await.unwrap();
    node
}

#[tokio::test(start_paused = true)]
async fn light_commands_and_reads_pass_a_heavy_command_that_waits_for_its_turn() {
    use crate::raft::admission::Load;
    use farshore_core::catalogue::{ChunkSpan, PackCommit, PackKind};
    use farshore_core::id::{ChunkId, PackId};
    use farshore_core::limits::{COMMIT_CHUNKS, LIGHT_COMMAND_CHUNKS_MAX};
    let commit = |chunks| {
        let pack = PackCommit {
            id: PackId([1; 32]),
            kind: PackKind::Data,
            len: 1,
            scheme: farshore_core::erasure::Scheme::new(1, 1, 2).unwrap(),
            shard_len: 64,
            shards: Vec::new(),
            chunks: vec![ChunkSpan { id: ChunkId([1; 32]), offset: 0, len: 1 }; chunks],
        };
        Command::CommitPacks { session: SessionId([3; 16]), packs: vec![pack] }
    };
    let node = single(&machines(1, memory())).await;
    let raft = &node.raft;
    let load = Load::of(&commit(COMMIT_CHUNKS), raft.catalogue()).unwrap();
    let turn = raft.inner.admission.turn(load).await;
    let before = raft.read_index().await.unwrap();
    let mut heavy = std::pin::pin!(raft.propose(commit(LIGHT_COMMAND_CHUNKS_MAX + 1)));
    assert!(futures_util::FutureExt::now_or_never(&mut heavy).is_none());
    raft.propose(commit(LIGHT_COMMAND_CHUNKS_MAX)).await.unwrap();
    assert_eq!(raft.read_index().await.unwrap(), before + 1);
    drop(turn);
    heavy.await.unwrap();
    assert_eq!(raft.read_index().await.unwrap(), before + 2);
}

#[tokio::test(start_paused = true)]
async fn a_replica_of_a_large_catalogue_catches_up_from_the_log_within_its_budget() {
    let machines = machines(2, memory());
    let leader = single(&machines).await;
    leader.raft.raise_log_budget(200_000);
    let learner = machines[1].start(&machines, tuning()).await;
    leader.raft.admit(machines[1].id, &machines[1].addr).await.unwrap();
    eventually("it joins", || learner.state() == leader.state()).await;
    learner.kill().await;
    for n in 0..10 * tuning().snapshot_logs as usize {
        leader.put(&machines[0], n).await.unwrap();
    }
    let learner = machines[1].start(&machines, RaftTuning { snapshot_logs: 1_000, ..tuning() }).await;
    eventually("it catches up", || learner.state() == leader.state()).await;
    assert!(learner.raft.entries(1).unwrap().is_some(), "a snapshot would have replaced its log");
    let sessions = vec![SessionId([3; 16]); 200_000 / 16];
    leader.raft.propose(Command::EndSessions { sessions }).await.unwrap();
    eventually("the log is cut", || leader.raft.entries(1).unwrap().is_none()).await;
}
