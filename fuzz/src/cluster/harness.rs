//! The test cluster: four nodes in two regions, and a client that has backed up a tree. Each node
//! advertises the address of its [`Proxy`].

use super::proxy::Proxy;
use crate::runtime::{Machine, save, tree};
use farshore_client::client::Freshness;
use farshore_client::crypto::KdfParams;
use farshore_client::transport::live_parts::PartSizes;
use farshore_client::{Client, Repository, Snapshot};
use farshore_core::host::task::Scope;
use farshore_core::id::{ClusterId, NodeId, unhex};
use farshore_core::policy::Policy;
use farshore_node::config::{Config, Seed};
use farshore_node::recovery::RecoveryNode;
use farshore_node::{Node, rpc};
use farshore_proto::pki::{Authority, Validity};
use farshore_proto::profile::Profile;
use farshore_proto::serve::serve;
use farshore_proto::tls::{Caller, Credentials, Tls};
use farshore_sim::clock::EPOCH_MS;
use farshore_sim::net::Hub;
use farshore_sim::world::World;
use futures_util::FutureExt;
use std::sync::{Arc, LazyLock, OnceLock};
use std::time::Duration;

/// The client's name, the repository's name and the passphrase.
pub const OWNER: &str = "owner";
/// Gives 3 + 1 stripes, whose repair needs a partial parity sum from the other region.
pub const POLICY: Policy = Policy { regions: 0, nodes: 1, providers: 0, floor_nodes: 0 };
/// The number of log entries after which a lagging node needs a Raft snapshot.
pub const LOG_ENTRIES: u64 = 24;

const CLUSTER: ClusterId = ClusterId([7; 16]);

/// The P-256 generator times 1 to 4, as fixed public keys. Keys determine node ids, and ids
/// determine placement, so random keys would make findings irreproducible.
const POINTS: [&str; 4] = [
    "6b17d1f2e12c4247f8bce6e563a440f277037d812deb33a0f4a13945d898c2964fe342e2fe1a7f9b8ee7eb4a7c0f9e162bce33576b315ececbb6406837bf51f5",
    "7cf27b188d034f7e8a52380304b51ac3c08969e277f21b35a60b48fc4766997807775510db8ed040293d9ac69f7430dbba7dade63ce982299e04b79d227873d1",
    "5ecbe4d1a6330a44c8f7ef951d4bf165e6c6b721efada985fb41661bc6e7fd6c8734640c4998ff7e374b06ce1a64a2ecd82ab036384fb83d9a79b127a27d5032",
    "e2534a3532d08fbba02dde659ee62bd0031fe2db785596ef509302446b030852e0f1575a4c633cc719dfee5fda862d764efc96c3f30ee0055c42c23f184ed8c6",
];

/// The credentials of the client and the nodes.
pub struct Identities {
    pub profile: Profile,
    nodes: Vec<(Seed, Credentials)>,
}

pub static IDENTITIES: LazyLock<Identities> = LazyLock::new(|| {
    let validity = Validity::ten_years(EPOCH_MS);
    let authority = Authority::create(CLUSTER, validity).expect("an authority");
    let client = authority.issue_client(&OWNER.parse().expect("a name"), validity).expect("a certificate");
    let profile = Profile {
        cluster: CLUSTER,
        // The bootstrap node leads. The client starts at another node, which forwards its calls.
        endpoints: [1, 2, 3, 0].map(addr).into(),
        ca_cert: authority.ca_cert_pem().into(),
        cert: client.cert_pem,
        key: client.key_pem,
    };
    let node = |at| {
        let key = node_key(at);
        let Ok((Caller::Node(id), cert_pem)) = authority.certify_node(key.public_key_raw().into(), validity)
        else {
            panic!("a node's key is certified");
        };
        (
            Seed { id, addr: addr(at) },
            Credentials { cert_pem, key_pem: key.serialize_pem(), ..profile.credentials() },
        )
    };
    Identities { nodes: (0..POINTS.len()).map(node).collect(), profile }
});

/// The key with the private scalar `at + 1`, built as PKCS #8 (RFC 5208, RFC 5915).
fn node_key(at: usize) -> rcgen::KeyPair {
    let head = "308187020100301306072a8648ce3d020106082a8648ce3d030107046d306b0201010420";
    let der = unhex::<138>(&format!("{head}{:064x}a14403420004{}", at + 1, POINTS[at])).expect("digits");
    der.as_slice().try_into().expect("a key")
}

fn addr(at: usize) -> String {
    format!("node{at}:1")
}

/// The cluster and its client.
pub struct Harness {
    pub proxy: Proxy,
    pub members: Vec<Member>,
    pub client: Client,
    pub repository: Repository,
    /// The snapshot of version 0 of [`tree`].
    pub snapshot: Snapshot,
    /// The number of actions so far, used to make names and ids unique.
    pub actions: u8,
}

impl Harness {
    /// Starts a healthy cluster and makes the first backup.
    pub async fn start() -> Self {
        let world = World::new(1, None);
        let proxy = Proxy::default();
        let hub = Hub::new(world.clone());
        let member = |at| Member {
            at,
            machine: Machine::new(&world, &hub, at as u64 + 1),
            proxy: proxy.clone(),
            scope: Scope::default(),
            node: Arc::default(),
        };
        let members: Vec<Member> = (0..POINTS.len()).map(member).collect();
        members.iter().for_each(Member::start);
        while !members.iter().all(Member::is_ready) {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        let host = Machine::new(&world, &hub, 100).host;
        let profile = IDENTITIES.profile.clone();
        let parts = PartSizes { whole_bytes_max: 0, ordinals: 64 };
        let client = Client::connect_with_part_sizes(host, profile, Freshness::Confirmed, parts).await;
        let client = client.expect("the cluster answers");
        let repository = client.create_repository(OWNER, POLICY, OWNER, KdfParams::CHEAPEST).await;
        let repository = repository.expect("a repository is created");
        save(&repository, tree(0)).await.expect("a tree is saved");
        let snapshot = repository.latest().await.expect("its snapshot is there");
        Harness { proxy, members, client, repository, snapshot, actions: 0 }
    }

    /// Panics if a node that is not retired has stopped.
    pub fn check_nodes(&self) {
        for node in self.members.iter().filter_map(Member::node).filter(|node| !node.is_retired()) {
            assert_eq!(node.failed().now_or_never(), None, "a node has stopped");
        }
    }
}

/// A machine of the cluster.
pub struct Member {
    at: usize,
    pub machine: Machine,
    proxy: Proxy,
    scope: Scope,
    node: Arc<OnceLock<Node>>,
}

impl Member {
    pub fn id(&self) -> NodeId {
        IDENTITIES.nodes[self.at].0.id
    }

    /// The node, once it has started.
    pub fn node(&self) -> Option<&Node> {
        self.node.get()
    }

    /// Starts the node.
    pub fn start(&self) {
        let host = self.machine.host.clone();
        let config = self.config();
        let kept = self.node.clone();
        let credentials = IDENTITIES.nodes[self.at].1.clone();
        self.serve(async move {
            let node = Node::start(host, config, credentials).await.ok()?;
            Some(rpc::routes(kept.get_or_init(|| node).shared()))
        });
    }

    /// Starts the node in recovery mode, serving only its shards.
    pub fn rescue(&self) {
        let host = self.machine.host.clone();
        let config = self.config();
        let credentials = IDENTITIES.nodes[self.at].1.clone();
        let admins = config.admins.clone();
        self.serve(async move {
            let node = RecoveryNode::start(host, config, credentials).await.ok()?;
            Some(rpc::recovery_routes(node.context(), Arc::default(), &admins))
        });
    }

    /// Kills the machine's process.
    pub fn kill(&mut self) {
        std::mem::take(&mut self.scope).kill();
        self.node = Arc::default();
        self.machine.reboot();
    }

    fn serve(&self, routes: impl Future<Output = Option<rpc::Routes>> + Send + 'static) {
        let at = self.at;
        let host = self.machine.host.clone();
        let proxy = self.proxy.clone();
        self.scope.spawn(at as u64, async move {
            let Some(routes) = routes.await else { return };
            let tls = Tls::new(&IDENTITIES.nodes[at].1, host.clock).expect("our own credentials");
            let listener = host.net.listen(&addr(at)).await.expect("the address is free");
            serve(listener, Arc::new(tls), proxy.before(routes), std::future::pending()).await;
        });
    }

    fn is_ready(&self) -> bool {
        self.node().and_then(|node| node.view().ok()).is_some_and(|view| {
            view.level() == farshore_core::level::FEATURE_LEVEL
                && view.nodes().is_ok_and(|nodes| nodes.len() == POINTS.len())
        })
    }

    fn config(&self) -> Config {
        let at = self.at;
        let region = self.at / 2;
        let text = format!(
            r#"cluster = "{CLUSTER}"
            name = "n{at}"
            region = "a/{region}"
            listen = "node{at}:2"
            data_dir = "/data"
            capacity = "512M"
            credentials = {{ ca = "ca", cert = "cert", key = "key" }}"#
        );
        let mut config = Config::parse(&text).expect("a configuration");
        let seeds = IDENTITIES.nodes.iter().map(|(seed, _)| seed.clone());
        config.advertise = Some(addr(at));
        config.admins = vec![OWNER.parse().expect("a name")];
        config.peers = seeds.clone().filter(|seed| seed.id != self.id()).collect();
        config.bootstrap = (at == 0).then(|| seeds.take(3).collect());
        config.timing.maintain_every = Duration::from_millis(500);
        config.timing.collect_every = Duration::from_secs(2);
        (config.raft.snapshot_logs, config.raft.keep_logs) = (LOG_ENTRIES - 4, 2);
        config
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.kill();
    }
}
