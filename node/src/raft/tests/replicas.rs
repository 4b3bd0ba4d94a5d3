//! Complete replicas that talk TLS over the network that a test chooses.
#![expect(clippy::disallowed_methods, reason = "tests own their tasks")]

use crate::catalogue::Catalogue;
use crate::identity::{Claim, Identity};
use crate::kv::memory::MemoryKv;
use crate::raft::peer_identity::PeerIdentity;
use crate::raft::testkit::SlotDisk;
use crate::raft::{Consensus, ConsensusError, RaftStoreError, RaftTuning};
use crate::rpc::raft::{HeartbeatSink, RaftService};
use async_trait::async_trait;
use farshore_core::catalogue::{Command, Reply};
use farshore_core::host::real::{NoStorage, OsEntropy, Processors};
use farshore_core::host::{ByteStream, Host, Kv, Listener, Net, WallClock};
use farshore_core::id::{ClusterId, NodeId};
use farshore_core::testing::{MemoryNet, VirtualClock};
use farshore_core::topology::{NodeRecord, NodeState};
use farshore_proto::peers::Peers;
use farshore_proto::pki::{Authority, Validity};
use farshore_proto::serve;
use farshore_proto::status::ApiError;
use farshore_proto::tls::{Credentials, Tls};
use farshore_proto::wire::{GiveUpVoteReply, HeartbeatReply, HeartbeatRequest};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tonic::service::Routes;

struct NoHeartbeats;
#[async_trait]
impl HeartbeatSink for NoHeartbeats {
    async fn beat(&self, _: NodeId, _: HeartbeatRequest) -> Result<HeartbeatReply, ApiError> {
        Ok(HeartbeatReply::default())
    }
    async fn give_up_vote(&self, _: NodeId) -> Result<GiveUpVoteReply, ApiError> {
        Err(ApiError::NoQuorum("no leader in this test".into()))
    }
}

pub(crate) fn tuning() -> RaftTuning {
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
pub(crate) struct TestMachine {
    pub id: NodeId,
    pub tls: Arc<Tls>,
    pub addr: String,
    pub kv: Arc<dyn Kv>,
    pub disk: SlotDisk,
    pub net: Arc<dyn Net>,
    clock: VirtualClock,
}

/// A running node.
pub(crate) struct Node {
    pub raft: Consensus,
    stop: oneshot::Sender<()>,
    serving: JoinHandle<()>,
}

pub(crate) fn memory() -> Arc<dyn Net> {
    Arc::new(MemoryNet::default())
}

pub(crate) fn machines(n: usize, net: Arc<dyn Net>) -> Vec<TestMachine> {
    let clock = VirtualClock::default();
    let validity = Validity::days(clock.now_ms(), 1);
    let authority = Authority::create(ClusterId([7; 16]), validity).unwrap();
    let mut machines = Vec::new();
    for at in 0..n {
        let issued = authority.issue_node(validity).unwrap();
        let credentials = Credentials {
            cluster: authority.cluster(),
            ca_pem: authority.ca_cert_pem().into(),
            cert_pem: issued.cert_pem,
            key_pem: issued.key_pem,
        };
        let tls = Arc::new(Tls::new(&credentials, Arc::new(clock)).unwrap());
        let addr = format!("n{at}:7400");
        let kv = Arc::new(MemoryKv::new());
        let disk = SlotDisk::default();
        machines.push(TestMachine { id: issued.id, tls, addr, kv, disk, net: net.clone(), clock });
    }
    machines
}

impl TestMachine {
    /// Opens the stores and starts the replica, without listening.
    pub(crate) async fn open(
        &self,
        all: &[TestMachine],
        tuning: RaftTuning,
    ) -> Result<Consensus, RaftStoreError> {
        let host = Host {
            disk: Arc::new(self.disk.clone()),
            kv: Arc::new(NoStorage),
            net: self.net.clone(),
            clock: Arc::new(self.clock),
            entropy: Arc::new(OsEntropy),
            compute: Arc::new(Processors::new()),
        };
        let peers = Arc::new(Peers::new(self.net.clone(), self.tls.clone()));
        all.iter().for_each(|machine| peers.set(machine.id, &machine.addr));
        let catalogue = Catalogue::open(self.kv.clone()).unwrap();
        let owner = Identity { cluster: ClusterId([7; 16]), node: self.id };
        let claim = Claim { owner, incarnation: self.id.0, formation: 1 };
        let identity = PeerIdentity::new(claim, host.disk.clone());
        Consensus::start(&host, self.id, catalogue, self.kv.clone(), peers, identity, tuning).await
    }
    pub(crate) async fn start(&self, all: &[TestMachine], tuning: RaftTuning) -> Node {
        let raft = self.open(all, tuning).await.unwrap();
        // These tests send no node heartbeats, so supply the other clocks directly.
        all.iter().for_each(|machine| raft.note_clock(machine.id, self.clock.now_ms()));
        let service = Arc::new(RaftService::new(raft.clone(), Arc::new(NoHeartbeats)));
        let listener: Box<dyn Listener> = self.net.listen(&self.addr).await.unwrap();
        let (stop, stopped) = oneshot::channel::<()>();
        let serving = serve::serve(listener, self.tls.clone(), Routes::new(serve::raft(service)), async {
            let _ = stopped.await;
        });
        Node { raft, stop, serving: tokio::spawn(serving) }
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
    /// Returns once the listener is closed, so that the machine can start again at once.
    pub(crate) async fn kill(self) {
        drop(self.stop);
        self.raft.shutdown().await;
        self.serving.await.unwrap();
    }
    pub(crate) async fn put(&self, machine: &TestMachine, n: usize) -> Result<Reply, ConsensusError> {
        self.raft.propose(Command::PutNode { node: machine.record(n) }).await
    }
    pub(crate) fn state(&self) -> (u64, String) {
        let view = self.raft.catalogue().view().unwrap();
        (view.applied(), view.state_hash().to_string())
    }
}

/// Polls for ten seconds of virtual time.
pub(crate) async fn eventually(what: &str, mut holds: impl FnMut() -> bool) {
    for _ in 0..200 {
        if holds() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    panic!("never came true: {what}");
}

/// A network with limited bandwidth and extra latency on responses.
#[derive(Default)]
pub(crate) struct SlowNet {
    pub bytes_per_ms: usize,
    pub answer_ms: usize,
    pub inner: MemoryNet,
}

/// Copies a stream, delaying each read of `n` bytes by `ms(n)` milliseconds.
async fn copy_delayed(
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
        let (from_far, to_far) = tokio::io::split(self.inner.dial(addr).await?);
        let (near, ours) = tokio::io::duplex(64 << 10);
        let (from_near, to_near) = tokio::io::split(ours);
        let bytes_per_ms = self.bytes_per_ms;
        let answer_ms = self.answer_ms;
        tokio::spawn(copy_delayed(from_near, to_far, move |bytes| bytes / bytes_per_ms));
        tokio::spawn(copy_delayed(from_far, to_near, move |_| answer_ms));
        Ok(Box::new(near))
    }
    async fn listen(&self, addr: &str) -> io::Result<Box<dyn Listener>> {
        self.inner.listen(addr).await
    }
}
