//! Tests of the checks before a rebuild, and of the state that a rebuild leaves.

use super::local::{HALF_REBUILT, free};
use super::*;
use crate::catalogue::StateHash;
use crate::catalogue::part::ExportTag;
use crate::disk::RealDisk;
use crate::identity::{Claim, Identity};
use crate::kv::RealKv;
use crate::kv::memory::MemoryKv;
use crate::kv::record::seal_record;
use crate::raft::peer_identity::PeerIdentity;
use crate::raft::testkit::log_id;
use crate::raft::{Consensus, RaftTuning};
use crate::replica_reset;
use crate::store::StoreOptions;
use farshore_core::catalogue::{Actor, Command, Proposal, Reply};
use farshore_core::host::real::{OsEntropy, Processors, SystemClock, TcpNet};
use farshore_core::host::{KvRole, WallClock};
use farshore_core::id::StripeId;
use farshore_core::level::FEATURE_LEVEL;
use farshore_proto::pki::{Authority, Validity};
use farshore_proto::shard_client::GrpcShards;
use farshore_proto::tls::{Credentials, Tls};

const CLUSTER: ClusterId = ClusterId([7; 16]);

fn export(id: u8, era: u32, to: u64, complete: Result<(), String>) -> Export {
    Export {
        id: ExportId([id; 16]),
        base: true,
        from: 0,
        to,
        time_ms: 0,
        state_hash: StateHash([0; 16]),
        snapshots: 0,
        packs: 0,
        era,
        after: ExportTag::default(),
        parts: vec![StripeId([id; 16])],
        complete,
    }
}

#[test]
fn exports_beyond_the_chain_are_reported() {
    let exports = [
        export(1, 5, 10, Ok(())),
        export(2, 5, 12, Err("only 2 of its parts can be read".into())),
        export(3, 5, 14, Ok(())),
        export(4, 0, 90, Ok(())),
        export(5, 5, 9, Ok(())),
    ];
    let unusable = [3, 5].map(|id| (ExportId([id; 16]), "rotten".to_owned())).into();
    let chain = choose(&exports, &unusable).unwrap();
    assert_eq!(chain.base, 0);
    let (further, others) = skipped_exports(&exports, &chain, &unusable);
    assert_eq!((further.len(), others.len()), (2, 1), "{further:?} {others:?}");
    assert!(further[0].contains("up to log entry 12 of era 5: only 2"), "{further:?}");
    assert!(further[1].contains("up to log entry 14 of era 5: rotten"), "{further:?}");
}

#[test]
fn a_replica_elsewhere_is_found_before_anything_is_loaded() {
    let node = |occupied, replica_applied| wire::StandingReply {
        name: "b1".into(),
        occupied,
        replica_applied,
        ..wire::StandingReply::default()
    };
    let refused = |found: &[wire::StandingReply]| refuse_if_occupied(found.iter(), None);
    assert!(refused(&[node(false, 0), node(false, 0)]).is_ok());
    assert!(matches!(refused(&[node(false, 0), node(true, 9)]), Err(RecoverError::Alive(..))));
    let elsewhere = |node| wire::StandingReply { node, rebuilding: true, ..wire::StandingReply::default() };
    assert!(refuse_if_elsewhere(NodeId(1), [elsewhere(1)].iter()).is_ok(), "that is this one");
    assert!(matches!(refuse_if_elsewhere(NodeId(1), [elsewhere(2)].iter()), Err(RecoverError::Elsewhere(_))));
    let damaged = refused(&[node(false, 0), node(true, 0)]).unwrap_err();
    assert!(matches!(damaged, RecoverError::Damaged(..)));
    assert!(damaged.to_string().contains("start `farshore node recover` again"), "{damaged}");
    assert!(
        RecoverError::Occupied(String::new()).to_string().contains("start `farshore node recover` again")
    );
}

/// The operator must not be told to continue from a replica that is older than the exports.
#[test]
fn a_stale_replica_is_distinguished_from_a_current_one() {
    let node = |name: &str, era, replica_applied| wire::StandingReply {
        name: name.into(),
        era,
        replica_applied,
        occupied: true,
        ..wire::StandingReply::default()
    };
    let refused = |left: &[wire::StandingReply], end| refuse_if_occupied(left.iter(), Some(end)).unwrap_err();
    let old = node("old", 0, 90);
    let new = node("new", 5, 12);
    let stale = refused(std::slice::from_ref(&old), (5, 9)).to_string();
    assert!(
        stale.contains("up to log entry 90 of era 0") && stale.contains("reach log entry 9 of era 5"),
        "{stale}"
    );
    for end in [(5, 12), (5, 11), (0, 100)] {
        let alive = refused(&[old.clone(), new.clone()], end);
        assert!(matches!(&alive, RecoverError::Alive(name, _) if name == "new"), "{alive}");
        // That command holds the store that the next one has to open.
        assert!(alive.to_string().contains("end `farshore node recover` on every node"), "{alive}");
    }
    assert!(matches!(refused(&[node("bad", 9, 0), old], (5, 9)), RecoverError::Stale(..)));
}

fn host(dir: &std::path::Path) -> Host {
    Host {
        disk: Arc::new(RealDisk::new(dir)),
        kv: Arc::new(RealKv::new(dir)),
        net: Arc::new(TcpNet),
        clock: Arc::new(SystemClock),
        entropy: Arc::new(OsEntropy),
        compute: Arc::new(Processors::new()),
    }
}

/// An empty address book.
fn peers(host: &Host) -> Arc<Peers> {
    let validity = Validity::days(SystemClock.now_ms(), 1);
    let authority = Authority::create(CLUSTER, validity).unwrap();
    let issued = authority.issue_node(validity).unwrap();
    let credentials = Credentials {
        cluster: CLUSTER,
        ca_pem: authority.ca_cert_pem().into(),
        cert_pem: issued.cert_pem,
        key_pem: issued.key_pem,
    };
    let tls = Tls::new(&credentials, Arc::new(SystemClock)).unwrap();
    Arc::new(Peers::new(host.net.clone(), Arc::new(tls)))
}

/// A catalogue at entry 7 without a log.
async fn half_built(host: &Host) -> Replica {
    let kv = host.kv.open(KvRole::Catalogue).await.unwrap();
    let catalogue = Catalogue::open(kv.clone()).unwrap();
    let applied = log_id(7);
    let mut tx = catalogue.begin();
    tx.pass(7).unwrap();
    tx.note(NoteKey::Applied, seal_note(&Some(applied))).unwrap();
    tx.commit().unwrap();
    Replica { kv, catalogue, preloaded: None }
}

#[tokio::test]
async fn a_rebuild_that_was_cut_off_is_no_replica_and_is_repeated_however_far_it_came() {
    let dir = tempfile::tempdir().unwrap();
    let host = host(dir.path());
    let Replica { kv, catalogue, .. } = half_built(&host).await;
    let new_era = NewEra { own: NodeId(1), members: BTreeMap::new(), era: 5, now_ms: 0 };
    force_new_cluster::begin_era_after_rebuild(kv.clone(), host.disk.clone(), &catalogue, &new_era)
        .await
        .unwrap();
    drop((kv, catalogue));
    let (whole, replica) = inspect_local_replica(&host).await;
    assert!(!whole.free && whole.last == 9, "{whole:?}");
    drop(replica);

    // The log is complete, but the marker file was not removed.
    host.disk.write_slot("raft/unfinished", 0, b"farshore rebuild under way\n").await.unwrap();
    let (half, replica) = inspect_local_replica(&host).await;
    assert!(half.free && half.last == 0 && half.words == HALF_REBUILT, "{half:?}");
    let Replica { kv, catalogue, .. } = replica.unwrap();
    let new_era = NewEra { era: 6, ..new_era };
    force_new_cluster::begin_era_after_rebuild(kv.clone(), host.disk.clone(), &catalogue, &new_era)
        .await
        .unwrap();
    drop((kv, catalogue));
    let (whole, replica) = inspect_local_replica(&host).await;
    assert_eq!((whole.free, whole.era, whole.last), (false, 6, 9), "{whole:?}");
    drop(replica);

    // A quorum recovery leaves a usable replica even if it was interrupted.
    host.disk.write_slot("raft/unfinished", 0, b"farshore recovery under way\n").await.unwrap();
    assert!(!inspect_local_replica(&host).await.0.free);
}

/// If the corruption marker survived, the only voter would wait forever for a leader to remove it.
#[tokio::test]
async fn a_rebuilt_replica_is_not_the_damaged_one_that_it_replaces() {
    let dir = tempfile::tempdir().unwrap();
    let host = host(dir.path());
    let new_era = NewEra { own: NodeId(1), members: BTreeMap::new(), era: 5, now_ms: 0 };
    let Replica { kv, catalogue, .. } = half_built(&host).await;
    damage::note_damage(host.disk.as_ref(), "a bad page").await.unwrap();
    force_new_cluster::begin_era_after_rebuild(kv.clone(), host.disk.clone(), &catalogue, &new_era)
        .await
        .unwrap();
    drop((kv, catalogue));
    assert!(!damage::is_damaged(host.disk.as_ref()).await.unwrap());
    assert_eq!(inspect_local_replica(&host).await.0.last, 9);
    // A replica that is marked as corrupt is unusable even if it can be read.
    damage::note_damage(host.disk.as_ref(), "a bad page").await.unwrap();
    let damaged = LocalReplica { era: 5, last: 0, free: false, words: "damaged".into() };
    assert_eq!(inspect_local_replica(&host).await.0, damaged);
}

/// An operator who is told of damage would discard an intact replica.
#[tokio::test]
async fn a_replica_of_a_later_release_is_to_be_updated_and_is_not_called_damaged() {
    let dir = tempfile::tempdir().unwrap();
    let host = host(dir.path());
    let mark = seal_record(255, &[0], 2, &[0; 49]);
    host.disk.write_slot("raft/mark", 0, &mark).await.unwrap();
    let (later, _) = inspect_local_replica(&host).await;
    assert!(!later.free && later.words.ends_with("update it"), "{later:?}");
    assert!(!later.words.contains("damaged"), "{later:?}");
}

/// With its old bootstrap id, the node would reject the leader of a rebuilt cluster that has none.
#[tokio::test]
async fn a_replica_that_is_discarded_has_no_bootstrap_id() {
    let dir = tempfile::tempdir().unwrap();
    let host = host(dir.path());
    let owner = Identity { cluster: CLUSTER, node: NodeId(1) };
    let (claim, _) = owner.claim(host.disk.as_ref(), host.entropy.as_ref()).await.unwrap();
    let founded = claim.join(4, host.disk.as_ref()).await.unwrap();
    drop(half_built(&host).await);
    damage::note_damage(host.disk.as_ref(), "a bad page").await.unwrap();
    assert_eq!(replica_reset::put_away(&host, founded).await.unwrap(), claim);
    assert_eq!(owner.claim(host.disk.as_ref(), host.entropy.as_ref()).await.unwrap().0, claim);
    let (left, _) = inspect_local_replica(&host).await;
    assert!(left.free && !damage::is_damaged(host.disk.as_ref()).await.unwrap(), "{left:?}");
}

fn node(id: u64) -> NodeRecord {
    NodeRecord {
        id: NodeId(id),
        name: format!("n{id}").parse().unwrap(),
        region: "x/y".parse().unwrap(),
        zone: None,
        addr: "127.0.0.1:1".into(),
        capacity: 1,
        state: NodeState::Up,
    }
}

/// Applies commands as entries from 1 on.
fn applied(commands: impl IntoIterator<Item = Command>, time_ms: u64) -> Catalogue {
    let catalogue = Catalogue::open(Arc::new(MemoryKv::new())).unwrap();
    let mut tx = catalogue.begin();
    let mut last = log_id(0);
    for command in commands {
        last.index += 1;
        let reply = tx.apply(last.index, &Proposal { time_ms, actor: Actor::Node(NodeId(1)), command });
        assert_eq!(reply.unwrap(), Reply::Done);
    }
    tx.note(NoteKey::Applied, seal_note(&Some(last))).unwrap();
    tx.commit().unwrap();
    catalogue
}

/// Nodes may have lost their `identity` file with the replica, and return with a new incarnation.
#[test]
fn a_rebuilt_catalogue_admits_nodes_with_a_new_incarnation() {
    let admit = |incarnation| Command::AdmitNode { node: node(1), incarnation, level: FEATURE_LEVEL };
    let catalogue = applied([admit(5)], 0);
    let again = |index| {
        let proposal = Proposal { time_ms: 0, actor: Actor::Node(NodeId(1)), command: admit(6) };
        catalogue.begin().apply(index, &proposal).unwrap()
    };
    assert!(matches!(again(2), Reply::Refused(_)), "normally this means a wiped directory");
    clear_incarnations(&catalogue).unwrap();
    assert_eq!(catalogue.applied(), 2, "no log leads there from the last export");
    assert_eq!(again(3), Reply::Done);
}

/// Garbage collection pauses for a day after a recovery. A slow clock must not shorten that pause.
#[test]
fn a_clock_that_runs_behind_does_not_date_a_recovery_back() {
    let behind_ms = 1_600_000_000_000;
    let now_ms = 1_700_000_000_000;
    let catalogue = applied([Command::FormCluster { cluster: CLUSTER }], now_ms);
    let new_era = NewEra::after(5, behind_ms, &catalogue, NodeId(1), BTreeMap::new());
    assert_eq!((new_era.era, new_era.now_ms), (1_700_000_000, now_ms));
    let ahead = NewEra::after(5, now_ms + 9_000, &catalogue, NodeId(1), BTreeMap::new());
    assert_eq!(ahead.era, 1_700_000_009);
}

/// A fast clock must not end the pause either, or its node would delete shards that a better
/// replica may list.
#[tokio::test]
async fn a_clock_that_runs_ahead_does_not_end_the_gc_pause_after_a_recovery() {
    const DAY_MS: u64 = 24 * 3_600_000;
    struct Ahead;
    impl WallClock for Ahead {
        fn now_ms(&self) -> u64 {
            SystemClock.now_ms() + 2 * DAY_MS
        }
    }
    let dir = tempfile::tempdir().unwrap();
    let host = Host { clock: Arc::new(Ahead), ..host(dir.path()) };
    let kv = Arc::new(MemoryKv::new());
    let now_ms = SystemClock.now_ms();
    let catalogue = applied([Command::FormCluster { cluster: CLUSTER }], now_ms);
    // The first node becomes the only voter, and the second its learner.
    let members = [1, 2].map(|id| (NodeId(id), node(id).addr)).into();
    let new_era = NewEra::after(0, now_ms, &catalogue, NodeId(1), members);
    force_new_cluster::begin_era_after_rebuild(kv.clone(), host.disk.clone(), &catalogue, &new_era)
        .await
        .unwrap();
    let owner = Identity { cluster: CLUSTER, node: NodeId(2) };
    let identity = PeerIdentity::new(Claim { owner, incarnation: 2, formation: 1 }, host.disk.clone());
    let peers = peers(&host);
    let tuning = RaftTuning::default();
    let follower = Consensus::start(&host, NodeId(2), catalogue, kv, peers, identity, tuning).await.unwrap();
    assert!(follower.was_recovered_within(DAY_MS) && !follower.was_recovered_within(0));
}

/// A retired node stops at startup, so as the only voter it would leave the cluster without a
/// leader.
#[test]
fn a_retired_node_is_known_before_it_is_given_the_only_vote() {
    let admit = |id| Command::AdmitNode { node: node(id), incarnation: id, level: FEATURE_LEVEL };
    let leave = |(from, to)| Command::SetNodeState { node: NodeId(2), from, to };
    let states = [(NodeState::Up, NodeState::Draining), (NodeState::Draining, NodeState::Retired)];
    let catalogue = applied([admit(1), admit(2)].into_iter().chain(states.map(leave)), 0);
    let view = catalogue.view().unwrap();
    let retired = |id| is_retired(&view, NodeId(id)).unwrap();
    assert_eq!([retired(1), retired(2), retired(3)], [false, true, false]);
}

#[tokio::test]
async fn a_finished_rebuild_returns_its_result_again() {
    let dir = tempfile::tempdir().unwrap();
    let host = host(dir.path());
    let peers = peers(&host);
    let options = StoreOptions { capacity: 1 << 20, reserve: 0 };
    let (store, _) = ShardStore::open(&host, CLUSTER, options).await.unwrap();
    let replica = half_built(&host).await;
    let context = RecoveryContext {
        cluster: CLUSTER,
        own: node(1),
        store,
        shards: Arc::new(GrpcShards::new(peers.clone())),
        peers,
        reached: NodeHealth::new(),
        remains: free(0, "none"),
        replica: Mutex::new((Some(replica), None)),
        running: std::sync::Mutex::default(),
        finished: watch::Sender::new(false),
        host,
    };
    let order = RebuildOptions { confirm: true, accept_less: true };
    let refused = rebuild_history(&context, &[], order, None, |_| {}).await;
    assert!(matches!(refused, Err(RecoverError::NoExport(0, _))), "{refused:?}");
    let was = Rebuilt { done: true, to: 7, era: 5, ..Rebuilt::default() };
    context.replica.lock().await.1 = Some(was.clone());
    assert_eq!(rebuild_history(&context, &[], order, None, |_| {}).await.unwrap(), was);
    let _held = context.replica.lock().await;
    assert!(matches!(rebuild_history(&context, &[], order, None, |_| {}).await, Err(RecoverError::Busy)));
}
