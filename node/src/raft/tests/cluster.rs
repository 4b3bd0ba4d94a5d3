//! Complete replicas over loopback TLS: elections, forwarding, leader failure, catching up by log
//! and by snapshot, and recovery.
#![expect(clippy::disallowed_methods, reason = "tests stand outside the seams")]

use crate::catalogue::{Catalogue, NoteKey};
use crate::identity::{Claim, Identity};
use crate::kv::memory::MemoryKv;
use crate::raft::force_new_cluster::{
    Seat as NewSeat, Unfinished, inspect, is_whole, reseat, reseat_rebuilt, unfinished,
};
use crate::raft::mark::MARK_FILE;
use crate::raft::membership::MembershipError;
use crate::raft::peer_identity::Passport;
use crate::raft::snapshot::{Frozen, Moved, seal_note};
use crate::raft::testkit::SlotDisk;
use crate::raft::types::{LogId, MESSAGE_VERSION, Types, Vote, seal_message};
use crate::raft::{Consensus, ConsensusError, RaftStoreError, RaftTuning};
use crate::rpc::raft::{HeartbeatSink, RaftService};
use async_trait::async_trait;
use farshore_core::catalogue::{Command, Reply, RepoRecord, SnapshotKind, SnapshotRecord};
use farshore_core::host::real::{NoStorage, OsEntropy, Processors, SystemClock, TcpNet};
use farshore_core::host::{ByteStream, Host, Kv, KvOp, Listener, Net, WallClock};
use farshore_core::id::{ClusterId, NodeId, RepoId, SessionId, SnapshotId};
use farshore_core::policy::Policy;
use farshore_core::topology::{NodeRecord, NodeState};
use farshore_proto::channel::{self, connect};
use farshore_proto::peers::Peers;
use farshore_proto::pki::{Authority, Validity};
use farshore_proto::serve;
use farshore_proto::status::ApiError;
use farshore_proto::tls::{Credentials, Expect, Tls};
use farshore_proto::wire::snapshot_part::Part;
use farshore_proto::wire::{GiveUpVoteReply, HeartbeatReply, HeartbeatRequest, RaftMessage, SnapshotPart};
use futures_util::future::join_all;
use futures_util::{Stream, StreamExt};
use openraft::raft::{AppendEntriesRequest, VoteRequest};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::oneshot;
use tonic::service::Routes;
use tonic::{Code, Status};

struct NoHeartbeats;
#[async_trait]
impl HeartbeatSink for NoHeartbeats {
    async fn beat(&self, _: NodeId, _: HeartbeatRequest) -> Result<HeartbeatReply, ApiError> {
        Ok(HeartbeatReply::default())
    }
    async fn give_up_vote(&self, _: NodeId) -> Result<GiveUpVoteReply, ApiError> {
        Err(ApiError::NoQuorum("nobody leads here".into()))
    }
}

fn tuning() -> RaftTuning {
    RaftTuning {
        heartbeat_ms: 100,
        election_min_ms: 500,
        election_max_ms: 1_000,
        snapshot_logs: 20,
        keep_logs: 5,
        call_ms: 5_000,
    }
}

/// The state that survives a node's restart: its key, stores and address.
struct Seat {
    id: NodeId,
    tls: Arc<Tls>,
    addr: String,
    kv: Arc<dyn Kv>,
    disk: SlotDisk,
    net: Arc<dyn Net>,
}

/// A running node.
struct Node {
    raft: Consensus,
    stop: Option<oneshot::Sender<()>>,
}

async fn seats(n: usize, net: Arc<dyn Net>) -> Vec<Seat> {
    let validity = Validity::days(SystemClock.now_ms(), 1);
    let authority = Authority::create(ClusterId([7; 16]), validity).unwrap();
    let mut seats = Vec::new();
    for _ in 0..n {
        let issued = authority.issue_node(validity).unwrap();
        let credentials = Credentials {
            cluster: authority.cluster(),
            ca_pem: authority.ca_cert_pem().into(),
            cert_pem: issued.cert_pem,
            key_pem: issued.key_pem,
        };
        let tls = Arc::new(Tls::new(&credentials, Arc::new(SystemClock)).unwrap());
        // The port is released here and bound again later. Another process is unlikely to take it
        // meanwhile.
        let addr = TcpNet.listen("127.0.0.1:0").await.unwrap().local_addr();
        let (kv, disk) = (Arc::new(MemoryKv::new()), SlotDisk::default());
        seats.push(Seat { id: issued.id, tls, addr, kv, disk, net: net.clone() });
    }
    seats
}

impl Seat {
    /// Opens the stores and starts the replica, without listening.
    async fn open(&self, all: &[Seat], tuning: RaftTuning) -> Result<Consensus, RaftStoreError> {
        let host = Host {
            disk: Arc::new(self.disk.clone()),
            kv: Arc::new(NoStorage),
            net: self.net.clone(),
            clock: Arc::new(SystemClock),
            entropy: Arc::new(OsEntropy),
            compute: Arc::new(Processors::new()),
        };
        let peers = Arc::new(Peers::new(self.net.clone(), self.tls.clone()));
        all.iter().for_each(|seat| peers.set(seat.id, &seat.addr));
        let catalogue = Catalogue::open(self.kv.clone()).unwrap();
        let owner = Identity { cluster: ClusterId([7; 16]), node: self.id };
        let claim = Claim { owner, incarnation: self.id.0, formation: 1 };
        let passport = Passport::new(claim, host.disk.clone());
        Consensus::start(&host, self.id, catalogue, self.kv.clone(), peers, passport, tuning).await
    }
    async fn start(&self, all: &[Seat], tuning: RaftTuning) -> Node {
        let raft = self.open(all, tuning).await.unwrap();
        // These tests send no node heartbeats, so supply the other clocks directly.
        all.iter().for_each(|seat| raft.heard_clock(seat.id, SystemClock.now_ms()));
        let service = Arc::new(RaftService::new(raft.clone(), Arc::new(NoHeartbeats)));
        let listener: Box<dyn Listener> = TcpNet.listen(&self.addr).await.unwrap();
        let (stop, stopped) = oneshot::channel::<()>();
        let serving = serve::serve(listener, self.tls.clone(), Routes::new(serve::raft(service)), async {
            let _ = stopped.await;
        });
        tokio::spawn(serving);
        Node { raft, stop: Some(stop) }
    }
    fn record(&self, n: usize) -> NodeRecord {
        NodeRecord {
            id: self.id,
            name: format!("n{n}").parse().unwrap(),
            region: format!("p/r{n}").parse().unwrap(),
            zone: None,
            addr: self.addr.clone(),
            capacity: 1,
            state: NodeState::Up,
        }
    }
}

impl Node {
    async fn kill(mut self) {
        drop(self.stop.take());
        self.raft.shutdown().await;
    }
    async fn put(&self, seat: &Seat, n: usize) -> Result<Reply, ConsensusError> {
        self.raft.propose(Command::PutNode { node: seat.record(n) }).await
    }
    fn picture(&self) -> (u64, String) {
        let view = self.raft.catalogue().view().unwrap();
        (view.applied(), view.state_hash().to_string())
    }
}

async fn eventually(what: &str, mut holds: impl FnMut() -> bool) {
    for _ in 0..200 {
        if holds() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    panic!("never came true: {what}");
}

fn follower<'a>(nodes: &[&'a Node]) -> &'a Node {
    nodes.iter().find(|node| !node.raft.is_leader()).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_outlives_its_leader_and_takes_back_the_laggard_by_image() {
    let seats = seats(4, Arc::new(TcpNet)).await;
    let mut nodes = Vec::new();
    for seat in &seats[..3] {
        nodes.push(seat.start(&seats, tuning()).await);
    }
    let voters: Vec<_> = seats[..3].iter().map(|seat| (seat.id, seat.addr.clone())).collect();
    assert!(nodes[0].raft.bootstrap(&voters).await.unwrap());
    assert!(!nodes[0].raft.bootstrap(&voters).await.unwrap(), "a cluster is formed once");

    // Every node accepts commands and reads what any node has acknowledged.
    let form = Command::FormCluster { cluster: ClusterId([7; 16]) };
    assert_eq!(nodes[2].raft.propose(form).await.unwrap(), Reply::Done);
    for (n, node) in nodes.iter().enumerate() {
        assert_eq!(node.put(&seats[n], n).await.unwrap(), Reply::Done);
    }
    for node in &nodes {
        let index = node.raft.read_index().await.unwrap();
        let view = node.raft.catalogue().view().unwrap();
        assert!(view.applied() >= index);
        assert_eq!(view.nodes().unwrap().len(), 3);
    }
    let refused = follower(&nodes.iter().collect::<Vec<_>>()).raft.admit(seats[3].id, &seats[3].addr).await;
    assert!(matches!(refused, Err(MembershipError::Later(_))), "{refused:?}");

    // The leader dies, and the others continue.
    let dead = nodes.iter().position(|node| node.raft.is_leader()).unwrap();
    nodes.remove(dead).kill().await;
    let rest: Vec<&Node> = nodes.iter().collect();
    for n in 10..60 {
        assert_eq!(follower(&rest).put(&seats[0], n).await.unwrap(), Reply::Done);
    }

    // The old leader returns with its stores, too far behind to catch up from the log.
    let back = seats[dead].start(&seats, tuning()).await;
    let target = rest[0].raft.read_index().await.unwrap();
    eventually("the old leader caught up", || back.raft.standing().applied >= target).await;
    back.raft.read_index().await.unwrap();
    assert_eq!(back.raft.catalogue().view().unwrap().nodes().unwrap(), {
        rest[0].raft.read_index().await.unwrap();
        rest[0].raft.catalogue().view().unwrap().nodes().unwrap()
    });
    let purged = back.raft.replica().metrics().borrow().purged.map_or(0, |id| id.index);
    assert!(purged > 10, "it caught up by image, so its log begins late: {purged}");

    // A new node becomes a learner as soon as the catalogue knows it.
    let fourth = seats[3].start(&seats, tuning()).await;
    assert_eq!(rest[0].put(&seats[3], 3).await.unwrap(), Reply::Done);
    let all = [rest[0], rest[1], &back];
    let leader = all.iter().find(|node| node.raft.is_leader()).unwrap();
    leader.raft.read_index().await.unwrap();
    let known = leader.raft.catalogue().view().unwrap().nodes().unwrap();
    assert!(leader.raft.reconcile(&known).await.unwrap());
    assert!(!leader.raft.reconcile(&known).await.unwrap());
    assert_eq!(fourth.put(&seats[1], 99).await.unwrap(), Reply::Done);
    fourth.raft.read_index().await.unwrap();
    assert!(fourth.raft.standing().learners.contains(&seats[3].id));
    eventually("all replicas agree", || all.iter().all(|node| node.picture() == fourth.picture())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_learner_that_gave_up_its_replica_learns_it_anew_from_the_same_leader() {
    let mut seats = seats(2, Arc::new(TcpNet)).await;
    let leader = seats[0].start(&seats, tuning()).await;
    leader.raft.bootstrap(&[(seats[0].id, seats[0].addr.clone())]).await.unwrap();
    leader.raft.propose(Command::FormCluster { cluster: ClusterId([7; 16]) }).await.unwrap();
    for (n, seat) in seats.iter().enumerate() {
        leader.put(seat, n).await.unwrap();
    }
    let learner = seats[1].start(&seats, tuning()).await;
    assert!(leader.raft.reconcile(&leader.raft.catalogue().view().unwrap().nodes().unwrap()).await.unwrap());
    eventually("the learner has all", || learner.picture() == leader.picture()).await;
    learner.kill().await;
    // The learner loses its stores, but the leader still remembers its match index.
    (seats[1].kv, seats[1].disk) = (Arc::new(MemoryKv::new()), SlotDisk::default());
    let anew = seats[1].start(&seats, tuning()).await;
    eventually("it has all again", || anew.picture() == leader.picture()).await;
    assert_eq!(leader.put(&seats[0], 7).await.unwrap(), Reply::Done, "and the leader is well");
    eventually("it goes on", || anew.picture() == leader.picture()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_voter_whose_replica_is_damaged_is_taken_out_and_comes_back() {
    let mut seats = seats(3, Arc::new(TcpNet)).await;
    let mut nodes = Vec::new();
    for seat in &seats {
        nodes.push(seat.start(&seats, tuning()).await);
    }
    let voters: Vec<_> = seats.iter().map(|seat| (seat.id, seat.addr.clone())).collect();
    nodes[0].raft.bootstrap(&voters).await.unwrap();
    nodes[0].raft.propose(Command::FormCluster { cluster: ClusterId([7; 16]) }).await.unwrap();
    for (n, seat) in seats.iter().enumerate() {
        nodes[0].put(seat, n).await.unwrap();
    }
    let damaged = nodes.iter().position(|node| !node.raft.is_leader()).unwrap();
    nodes.remove(damaged).kill().await;
    let leader = nodes.iter().find(|node| node.raft.is_leader()).unwrap();
    assert!(matches!(
        nodes.iter().find(|node| !node.raft.is_leader()).unwrap().raft.expel(seats[damaged].id).await,
        Err(MembershipError::Later(_))
    ));
    for _ in 0..2 {
        leader.raft.expel(seats[damaged].id).await.unwrap();
    }
    let standing = leader.raft.standing();
    assert!(standing.voters.len() == 2 && standing.learners.is_empty(), "{standing:?}");
    // The node is added as a learner. Both remaining voters keep their votes while it catches up.
    let known = leader.raft.catalogue().view().unwrap().nodes().unwrap();
    assert!(leader.raft.reconcile(&known).await.unwrap());
    assert!(!leader.raft.reconcile(&known).await.unwrap());
    assert_eq!(leader.raft.standing().voters.len(), 2);

    (seats[damaged].kv, seats[damaged].disk) = (Arc::new(MemoryKv::new()), SlotDisk::default());
    let anew = seats[damaged].start(&seats, tuning()).await;
    eventually("it has learnt", || anew.picture() == leader.picture()).await;
    while !leader.raft.reconcile(&known).await.unwrap() {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert_eq!(leader.raft.standing().voters.len(), 3);
}

/// Otherwise it would stay leader forever, and no node could send it a command.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_most_follow_and_nobody_can_call_makes_way() {
    another_leads_on(Arc::new(TcpNet)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn it_makes_way_also_where_answers_take_longer_than_a_heartbeat() {
    another_leads_on(Arc::new(SlowNet { bytes_per_ms: 100_000, answer_ms: 150 })).await;
}

async fn another_leads_on(net: Arc<dyn Net>) {
    let seats = seats(3, net).await;
    let mut nodes = Vec::new();
    for seat in &seats {
        nodes.push(seat.start(&seats, tuning()).await);
    }
    let voters: Vec<_> = seats.iter().map(|seat| (seat.id, seat.addr.clone())).collect();
    nodes[0].raft.bootstrap(&voters).await.unwrap();
    nodes[0].raft.propose(Command::FormCluster { cluster: ClusterId([7; 16]) }).await.unwrap();
    let first = nodes.iter().position(|node| node.raft.is_leader()).unwrap();
    let (leader, next) = (&nodes[first].raft, seats[(first + 1) % 3].id);
    let long = Duration::from_millis(500);
    tokio::time::sleep(2 * long).await;
    assert!(!leader.makes_way(long, |node| node != next).await, "one that cannot call has itself to blame");
    let another = async {
        while !(0..3).any(|at| at != first && nodes[at].raft.is_leader()) {
            leader.makes_way(long, |_| false).await;
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), another).await.expect("another leads");
}

/// The other voter cannot win an election alone, so yielding would only leave the cluster without a
/// leader.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn of_two_voters_the_leader_stays() {
    let seats = seats(2, Arc::new(TcpNet)).await;
    let nodes = [seats[0].start(&seats, tuning()).await, seats[1].start(&seats, tuning()).await];
    let voters: Vec<_> = seats.iter().map(|seat| (seat.id, seat.addr.clone())).collect();
    nodes[0].raft.bootstrap(&voters).await.unwrap();
    nodes[0].raft.propose(Command::FormCluster { cluster: ClusterId([7; 16]) }).await.unwrap();
    let leader = &nodes.iter().find(|node| node.raft.is_leader()).unwrap().raft;
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(!leader.makes_way(Duration::from_millis(500), |_| false).await);
}

/// openraft reads these rows at startup and reports a corrupt one as plain text. Unless that counts
/// as damage, the node restarts forever and never discards its replica.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bad_record_that_openraft_meets_as_it_starts_is_damage() {
    let seats = seats(1, Arc::new(TcpNet)).await;
    let node = seats[0].start(&seats, tuning()).await;
    node.raft.bootstrap(&[(seats[0].id, seats[0].addr.clone())]).await.unwrap();
    node.raft.propose(Command::FormCluster { cluster: ClusterId([7; 16]) }).await.unwrap();
    node.kill().await;
    for note in [2, 3] {
        let key = [0, 0, 0, 0, note];
        let good = seats[0].kv.get(1, &key).unwrap().expect("the glue's note");
        let mut bad = good.to_vec();
        *bad.last_mut().unwrap() ^= 1;
        seats[0].kv.write(vec![KvOp::Put(1, key.to_vec(), bad)]).unwrap();
        let error = seats[0].open(&seats, tuning()).await.err().expect("it does not start");
        assert!(error.is_damage(), "note {note}: {error}");
        seats[0].kv.write(vec![KvOp::Put(1, key.to_vec(), good.to_vec())]).unwrap();
    }
    seats[0].start(&seats, tuning()).await.kill().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_majority_the_silent_are_named_and_a_deposed_time_is_bounded() {
    let seats = seats(3, Arc::new(TcpNet)).await;
    let tuning = RaftTuning { call_ms: 3_000, ..tuning() };
    let mut nodes = Vec::new();
    for seat in &seats {
        nodes.push(seat.start(&seats, tuning.clone()).await);
    }
    let voters: Vec<_> = seats.iter().map(|seat| (seat.id, seat.addr.clone())).collect();
    nodes[0].raft.bootstrap(&voters).await.unwrap();
    let form = Command::FormCluster { cluster: ClusterId([7; 16]) };
    nodes[0].raft.propose(form.clone()).await.unwrap();
    nodes.pop().unwrap().kill().await;
    nodes.pop().unwrap().kill().await;
    tokio::time::sleep(Duration::from_millis(2_500)).await;
    let Err(ConsensusError::NoQuorum(why)) = nodes[0].raft.propose(form).await else {
        panic!("no quorum is left")
    };
    assert!(why.contains(&seats[1].id.to_string()) && why.contains(&seats[2].id.to_string()), "{why}");
    assert!(!why.contains(&seats[0].id.to_string()), "{why}");
    assert!(matches!(nodes[0].raft.read_index().await, Err(ConsensusError::NoQuorum(_))));
    nodes[0].raft.shutdown().await;
    let form = Command::FormCluster { cluster: ClusterId([8; 16]) };
    assert!(matches!(nodes[0].raft.propose(form).await, Err(ConsensusError::Stopped(_))));
}

/// Two of three voters are lost after committing entries that the third never received.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_of_three_goes_on_alone_and_the_others_cannot_undo_it() {
    let mut seats = seats(3, Arc::new(TcpNet)).await;
    let mut nodes = Vec::new();
    for seat in &seats {
        nodes.push(seat.start(&seats, tuning()).await);
    }
    let voters: Vec<_> = seats.iter().map(|seat| (seat.id, seat.addr.clone())).collect();
    nodes[0].raft.bootstrap(&voters).await.unwrap();
    nodes[0].raft.propose(Command::FormCluster { cluster: ClusterId([7; 16]) }).await.unwrap();
    for (n, seat) in seats.iter().enumerate() {
        nodes[0].put(seat, n).await.unwrap();
    }
    let repo = a_repo();
    nodes[0].raft.propose(Command::CreateRepository { repo: repo.clone() }).await.unwrap();
    let session = SessionId([5; 16]);
    nodes[0].raft.propose(Command::OpenSession { session, repo: repo.id, seen: 0 }).await.unwrap();
    nodes[2].raft.read_index().await.unwrap();
    nodes.pop().unwrap().kill().await;
    for n in 10..14 {
        nodes[1].put(&seats[0], n).await.unwrap();
    }
    for node in nodes {
        node.kill().await;
    }

    let last = &seats[2];
    let catalogue = Catalogue::open(last.kv.clone()).unwrap();
    let disk = || Arc::new(last.disk.clone());
    let found = inspect(last.kv.clone(), disk(), &catalogue).await.unwrap();
    assert_eq!((found.era, found.voters.len(), found.pristine), (0, 3, false));
    let members = voters.iter().cloned().collect();
    let seat = NewSeat { own: last.id, members, era: 9, now_ms: 0 };
    reseat(last.kv.clone(), disk(), &catalogue, &seat).await.unwrap();
    assert_eq!(inspect(last.kv.clone(), disk(), &catalogue).await.unwrap().era, 9);
    drop(catalogue);

    let alone = last.start(&seats, tuning()).await;
    alone.put(last, 2).await.unwrap();
    let view = alone.raft.catalogue().view().unwrap();
    assert_eq!(view.repo(repo.id).unwrap(), Some(repo), "what it knew is there");
    assert_eq!(view.session(session).unwrap(), None, "and every session has ended");
    assert_eq!(view.node(seats[0].id).unwrap().unwrap().name.as_str(), "n0", "what it never knew is not");
    assert_eq!(alone.raft.era(), Some(9));

    // A lost voter returns with its old state. It exchanges nothing with the new era and stops.
    let ghost = seats[0].start(&seats, tuning()).await;
    let before = ghost.picture();
    let why = tokio::time::timeout(Duration::from_secs(20), ghost.raft.stopped()).await.unwrap();
    assert!(why.contains("era 9"), "{why}");
    assert_eq!(ghost.picture(), before);
    ghost.kill().await;
    alone.put(last, 3).await.unwrap();

    // With an empty replica it joins as a learner.
    (seats[0].kv, seats[0].disk) = (Arc::new(MemoryKv::new()), SlotDisk::default());
    let taken_in = seats[0].start(&seats, tuning()).await;
    eventually("it has learnt the catalogue", || taken_in.picture() == alone.picture()).await;
    assert_eq!(taken_in.raft.era(), Some(9));
    assert!(alone.raft.standing().learners.contains(&seats[0].id));
    taken_in.put(&seats[0], 50).await.unwrap();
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
async fn an_interrupted_recovery_is_noticed_and_looking_leaves_no_trace() {
    let (kv, disk) = (Arc::new(MemoryKv::new()), SlotDisk::default());
    let catalogue = Catalogue::open(kv.clone()).unwrap();
    let found = inspect(kv.clone(), Arc::new(disk.clone()), &catalogue).await.unwrap();
    assert!(found.pristine && disk.file(MARK_FILE).is_none(), "a mark would make it look like an old node");
    let whole = || is_whole(kv.clone(), &disk, &catalogue);
    assert!(whole().await.unwrap());
    let seat = NewSeat { own: NodeId(1), members: Default::default(), era: 1, now_ms: 0 };
    // The disk fails after the marker file and the mark's two slots are written.
    disk.tear_after(3);
    reseat(kv.clone(), Arc::new(disk.clone()), &catalogue, &seat).await.unwrap_err();
    assert!(!whole().await.unwrap());
    disk.tear_after(usize::MAX);
    reseat(kv.clone(), Arc::new(disk.clone()), &catalogue, &seat).await.unwrap();
    assert!(whole().await.unwrap());
    let found = inspect(kv.clone(), Arc::new(disk.clone()), &catalogue).await.unwrap();
    assert_eq!((found.era, found.voters.len()), (1, 1));
}

#[tokio::test]
async fn a_recovery_that_stopped_short_of_its_last_step_is_finished_by_repeating_it() {
    let (kv, disk) = (Arc::new(MemoryKv::new()), SlotDisk::default());
    let catalogue = Catalogue::open(kv.clone()).unwrap();
    let seat = |era| NewSeat { own: NodeId(1), members: Default::default(), era, now_ms: 0 };
    let dyn_disk = || Arc::new(disk.clone());
    reseat(kv.clone(), dyn_disk(), &catalogue, &seat(5)).await.unwrap();
    // Everything is stored, but the marker file was not removed.
    disk.put("raft/unfinished", Some(b"farshore recovery under way\n".to_vec()));
    assert!(!is_whole(kv.clone(), &disk, &catalogue).await.unwrap());
    assert_eq!(unfinished(&disk).await.unwrap(), Some(Unfinished::Quorum));
    let found = inspect(kv.clone(), dyn_disk(), &catalogue).await.unwrap();
    assert_eq!((found.era, found.voters), (5, [NodeId(1)].into()));
    reseat(kv.clone(), dyn_disk(), &catalogue, &seat(6)).await.unwrap();
    assert!(is_whole(kv.clone(), &disk, &catalogue).await.unwrap());
    assert_eq!(unfinished(&disk).await.unwrap(), None);
    let found = inspect(kv, dyn_disk(), &catalogue).await.unwrap();
    assert_eq!((found.era, found.last_index), (6, 3));
}

#[tokio::test]
async fn a_rebuilt_catalogue_is_given_a_clean_log_wherever_the_attempt_before_was_cut_off() {
    for writes in 0.. {
        let (kv, disk) = (Arc::new(MemoryKv::new()), SlotDisk::default());
        let catalogue = Catalogue::open(kv.clone()).unwrap();
        let applied = LogId { index: 7, ..LogId::default() };
        let mut tx = catalogue.begin();
        tx.pass(7).unwrap();
        tx.note(NoteKey::Applied, seal_note(&Some(applied))).unwrap();
        tx.commit().unwrap();
        let seat = |era| NewSeat { own: NodeId(1), members: Default::default(), era, now_ms: 0 };
        let again = |era| {
            let seat = seat(era);
            let (kv, disk, catalogue) = (kv.clone(), Arc::new(disk.clone()), &catalogue);
            async move { reseat_rebuilt(kv, disk, catalogue, &seat).await }
        };
        disk.tear_after(writes);
        let cut = again(5).await.is_err();
        if cut && writes > 0 {
            assert_eq!(unfinished(&disk).await.unwrap(), Some(Unfinished::Rebuild));
            assert!(!is_whole(kv.clone(), &disk, &catalogue).await.unwrap());
        }
        disk.tear_after(usize::MAX);
        assert_eq!(again(6).await.unwrap(), 9, "right behind the catalogue, after {writes} writes");
        assert!(is_whole(kv.clone(), &disk, &catalogue).await.unwrap());
        let found = inspect(kv.clone(), Arc::new(disk.clone()), &catalogue).await.unwrap();
        assert_eq!((found.era, found.last_index), (6, 9));
        if !cut {
            assert!(writes > 4, "it was cut off at every write");
            return;
        }
    }
}

/// A snapshot stream that ends after `parts` messages.
fn image_of(node: &Node, vote: Vote, parts: usize) -> impl Stream<Item = SnapshotPart> + Send + 'static {
    let frozen = Frozen::of(node.raft.catalogue()).unwrap();
    let open = seal_message(MESSAGE_VERSION, &(vote, frozen.meta().unwrap()));
    frozen.parts(open, 0, Moved::default(), oneshot::channel().0).take(parts)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn strangers_liars_and_garbage_change_nothing() {
    let seats = seats(2, Arc::new(TcpNet)).await;
    let leader = seats[0].start(&seats, tuning()).await;
    let other = seats[1].start(&seats, tuning()).await;
    leader.raft.bootstrap(&[(seats[0].id, seats[0].addr.clone())]).await.unwrap();
    leader.raft.propose(Command::FormCluster { cluster: ClusterId([7; 16]) }).await.unwrap();
    for n in 0..3 {
        leader.put(&seats[n % 2], n).await.unwrap();
    }
    let dial = |from: &Seat, to: &Seat| {
        let channel = connect(from.net.clone(), from.tls.clone(), to.addr.clone(), Expect::Node(to.id));
        channel::raft(channel)
    };
    let code = |status: Status| status.code();

    // Forged and malformed messages are rejected.
    let vote = leader.raft.replica().metrics().borrow().vote;
    let forged =
        AppendEntriesRequest::<Types> { vote, prev_log_id: None, entries: vec![], leader_commit: None };
    let body = seal_message(MESSAGE_VERSION, &forged);
    let liar = dial(&seats[1], &seats[0]).append(RaftMessage { body, era_plus_one: 0 }).await;
    assert_eq!(liar.map_err(code).unwrap_err(), Code::PermissionDenied);
    let body = seal_message(MESSAGE_VERSION, &VoteRequest::new(Vote::new(99, seats[0].id.0), None));
    let liar = dial(&seats[1], &seats[0]).vote(RaftMessage { body, era_plus_one: 0 }).await;
    assert_eq!(liar.map_err(code).unwrap_err(), Code::PermissionDenied);
    for body in [vec![], vec![9], vec![1, 255, 255, 255], vec![1; 4096]] {
        let message = RaftMessage { body: body.into(), era_plus_one: 0 };
        let mut client = dial(&seats[1], &seats[0]);
        assert_eq!(client.append(message.clone()).await.map_err(code).unwrap_err(), Code::InvalidArgument);
        assert_eq!(client.vote(message.clone()).await.map_err(code).unwrap_err(), Code::InvalidArgument);
        assert_eq!(client.propose(message).await.map_err(code).unwrap_err(), Code::InvalidArgument);
    }

    // A snapshot that is truncated, has a wrong hash or is not sent by its leader is not installed.
    let mut client = dial(&seats[0], &seats[1]);
    for parts in 0..3 {
        let broken = client.install_snapshot(image_of(&leader, vote, parts)).await;
        assert_eq!(broken.map_err(code).unwrap_err(), Code::InvalidArgument, "{parts} parts");
    }
    let lie = |mut part: SnapshotPart| {
        if let Some(Part::Close(close)) = &mut part.part {
            close.state_hash = vec![0; 16].into();
        }
        part
    };
    let lying = client.install_snapshot(image_of(&leader, vote, 9).map(lie)).await;
    assert_eq!(lying.map_err(code).unwrap_err(), Code::InvalidArgument);
    let liar = dial(&seats[1], &seats[1]).install_snapshot(image_of(&leader, vote, 9)).await;
    assert_eq!(liar.map_err(code).unwrap_err(), Code::PermissionDenied);
    assert_eq!(other.picture().0, 0);
    assert_eq!(other.raft.standing().stopped, None);

    // The same snapshot is installed when it is complete and sent by its leader.
    client.install_snapshot(image_of(&leader, vote, 9)).await.unwrap();
    eventually("the image is live", || other.picture() == leader.picture()).await;
}

/// A network with limited bandwidth and extra latency on responses.
struct SlowNet {
    bytes_per_ms: usize,
    answer_ms: usize,
}

/// Copies a stream, delaying each read of `n` bytes by `ms(n)` milliseconds.
async fn carry(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    ms: impl Fn(usize) -> usize,
) {
    let mut buffer = vec![0; 16 << 10];
    while let Ok(n @ 1..) = from.read(&mut buffer).await {
        tokio::time::sleep(Duration::from_millis(ms(n) as u64)).await;
        if to.write_all(&buffer[..n]).await.is_err() {
            return;
        }
    }
}

#[async_trait]
impl Net for SlowNet {
    async fn dial(&self, addr: &str) -> io::Result<Box<dyn ByteStream>> {
        let (from_far, to_far) = tokio::io::split(TcpNet.dial(addr).await?);
        let (near, ours) = tokio::io::duplex(64 << 10);
        let (from_near, to_near) = tokio::io::split(ours);
        let (bytes_per_ms, answer_ms) = (self.bytes_per_ms, self.answer_ms);
        tokio::spawn(carry(from_near, to_far, move |bytes| bytes / bytes_per_ms));
        tokio::spawn(carry(from_far, to_near, move |_| answer_ms));
        Ok(Box::new(near))
    }
    async fn listen(&self, addr: &str) -> io::Result<Box<dyn Listener>> {
        TcpNet.listen(addr).await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_command_gets_through_a_slow_link_without_an_election() {
    // 3 MB at 2 MB/s takes 15 heartbeat intervals, which exceeds the election timeout.
    let seats = seats(3, Arc::new(SlowNet { bytes_per_ms: 2_000, answer_ms: 0 })).await;
    let mut nodes = Vec::new();
    for seat in &seats {
        nodes.push(seat.start(&seats, RaftTuning { call_ms: 20_000, ..tuning() }).await);
    }
    let voters: Vec<_> = seats.iter().map(|seat| (seat.id, seat.addr.clone())).collect();
    nodes[0].raft.bootstrap(&voters).await.unwrap();
    let form = Command::FormCluster { cluster: ClusterId([7; 16]) };
    nodes[0].raft.propose(form).await.unwrap();
    let leader = nodes.iter().find(|node| node.raft.is_leader()).unwrap();
    let term = leader.raft.standing().leadership.term;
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
    assert_eq!(leader.raft.standing().leadership.term, term, "nobody stood for election meanwhile");
}

/// Reads must work when the leader is behind a slow or congested link.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_answers_take_longer_than_a_heartbeat_is_read_from() {
    let seats = seats(3, Arc::new(SlowNet { bytes_per_ms: 100_000, answer_ms: 150 })).await;
    let mut nodes = Vec::new();
    for seat in &seats {
        nodes.push(seat.start(&seats, RaftTuning { call_ms: 20_000, ..tuning() }).await);
    }
    let voters: Vec<_> = seats.iter().map(|seat| (seat.id, seat.addr.clone())).collect();
    nodes[0].raft.bootstrap(&voters).await.unwrap();
    nodes[0].raft.propose(Command::FormCluster { cluster: ClusterId([7; 16]) }).await.unwrap();
    for node in &nodes {
        node.raft.read_index().await.unwrap();
    }
    let leader = &nodes.iter().find(|node| node.raft.is_leader()).unwrap().raft;
    let before = leader.standing().last_log;
    let reads = join_all((0..20).map(|_| leader.read_index())).await;
    assert!(reads.iter().all(Result::is_ok), "{reads:?}");
    let written = leader.standing().last_log - before;
    assert!(written < 5, "{written} entries, each a write on every replica");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_of_large_entries_is_cut_before_they_are_many() {
    let seats = seats(1, Arc::new(TcpNet)).await;
    let node = seats[0].start(&seats, RaftTuning { snapshot_logs: 1_000, ..tuning() }).await;
    node.raft.bootstrap(&[(seats[0].id, seats[0].addr.clone())]).await.unwrap();
    node.raft.propose(Command::FormCluster { cluster: ClusterId([7; 16]) }).await.unwrap();
    for n in 0..20 {
        node.put(&seats[0], n).await.unwrap();
    }
    node.raft.cut_log_beyond(1 << 20).await;
    node.put(&seats[0], 20).await.unwrap();
    assert!(node.raft.entries(1).unwrap().is_some(), "it is short");
    node.raft.cut_log_beyond(500).await;
    eventually("the log is cut", || node.raft.entries(1).unwrap().is_none()).await;
    assert!(node.raft.entries(node.raft.standing().last_log - 4).unwrap().is_some(), "the last ones stay");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn oversized_commands_never_reach_the_log() {
    let seats = seats(1, Arc::new(TcpNet)).await;
    let node = seats[0].start(&seats, tuning()).await;
    node.raft.bootstrap(&[(seats[0].id, seats[0].addr.clone())]).await.unwrap();
    node.raft.propose(Command::FormCluster { cluster: ClusterId([7; 16]) }).await.unwrap();
    let before = node.raft.standing().last_log;
    let many = vec![SessionId([3; 16]); farshore_core::limits::COMMAND_BYTES_MAX / 16];
    let refused = node.raft.propose(Command::EndSessions { sessions: many }).await;
    assert!(matches!(refused, Err(ConsensusError::Invalid(_))), "{refused:?}");
    assert!(matches!(node.raft.propose_for(NodeId(1), &[1, 200]).await, Err(ConsensusError::Invalid(_))));
    assert_eq!(node.raft.standing().last_log, before);
}
