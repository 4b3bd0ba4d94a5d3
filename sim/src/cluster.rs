//! The simulated cluster: its machines, the state that survives a crash (disk, stores, keys), and
//! the means to start, crash and inspect nodes.

mod placement;
mod recovery;

pub(crate) use placement::cannot_catch_up;
pub use placement::{file_of, is_shard, packs_of, shard_file, too_wide, too_wide_for};
pub(crate) use recovery::Image;

use crate::clock::{EPOCH_MS, SKEW_MEMORY_US, SimClock};
use crate::disk::SimDisk;
use crate::entropy::{Inline, Rng, SimEntropy};
use crate::event;
use crate::kv::SimStores;
use crate::linear::History;
use crate::net::{Hub, Label};
use crate::plan::Layout;
use crate::relay::Relays;
pub use crate::world::Violation;
use crate::world::World;
use farshore_client::Client;
use farshore_client::client::Freshness;
use farshore_client::format::RepoConfig;
use farshore_client::transport::live_parts::PartSizes;
use farshore_core::catalogue::AuditCheck;
use farshore_core::catalogue::{LinkBudget, Upkeep};
use farshore_core::host::real::NoStorage;
use farshore_core::host::task::{Scope, splitmix};
use farshore_core::host::{Host, WallClock};
use farshore_core::id::{ClusterId, NodeId};
use farshore_core::limits::PAGE_ROWS_MAX;
use farshore_core::topology::{Name, Region};
use farshore_node::Node;
use farshore_node::catalogue::View;
use farshore_node::config::{Config, CredentialFiles, Seed, Timing};
use farshore_node::kv::KvCache;
use farshore_node::raft::RaftTuning;
use farshore_proto::pki::{Authority, Validity};
use farshore_proto::profile::Profile;
use farshore_proto::tls::Credentials;
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Notify;

/// Client labels start above this one. Nodes are numbered from 1.
const CLIENT_LABEL_BASE: Label = 100;
/// Default capacity of a node, in bytes.
pub const CAPACITY: u64 = 512 << 20;
/// Grace period before the shards of an unreachable node are rebuilt elsewhere.
const GRACE: Duration = Duration::from_secs(20);

/// Delay before a node that exited is restarted.
const RESTART_DELAY: Duration = Duration::from_secs(2);
/// Name of the timeline span during which a node runs.
const RUNS: &str = "runs";

/// A node's machine: the state that outlives the process.
pub struct Machine {
    /// Its label in the event log and on the network.
    pub label: Label,
    /// The id of its node.
    pub id: NodeId,
    /// Its failure domain.
    pub region: Region,
    /// The index of that region in the layout.
    pub region_no: usize,
    /// Its disk.
    pub disk: SimDisk,
    /// Its wall clock.
    pub clock: Arc<SimClock>,
    /// Its Raft log, catalogue and shard index. They share the disk's space and faults.
    pub stores: Arc<SimStores>,
    pub(crate) credentials: Credentials,
    pub(crate) config: Config,
    incarnation: u64,
    process: Option<Process>,
    /// The cluster has retired its node. It stays off unless a new node replaces it.
    retired: bool,
    /// How often its data directory was rolled back.
    pub(crate) rollbacks: u64,
    /// Shard files that an accident may have left unexplained. The node keeps those for weeks.
    pub(crate) strays: BTreeSet<String>,
    /// The sets of voters in its log when it last ran.
    voter_sets: Vec<BTreeSet<NodeId>>,
}

/// The service manager of a running machine, and the node's process.
struct Process {
    manager: Scope,
    run: Arc<Mutex<Run>>,
}

/// A node's process. `node` is set once start-up has finished.
#[derive(Default)]
struct Run {
    scope: Option<Scope>,
    node: Option<Arc<Node>>,
    /// Requests a graceful stop.
    stop: Arc<Notify>,
}

impl Machine {
    /// The service manager: runs the node and restarts it when it exits.
    fn service(
        &self,
        cluster: &Cluster,
        seed: u64,
        run: Arc<Mutex<Run>>,
    ) -> impl Future<Output = ()> + Send + 'static {
        let world = cluster.world.clone();
        let hub = cluster.hub.clone();
        let exits = cluster.exits.clone();
        let relays = cluster.relays.clone();
        let label = self.label;
        let disk = self.disk.clone();
        let stores = self.stores.clone();
        let clock = self.clock.clone();
        let config = self.config.clone();
        let credentials = self.credentials.clone();
        async move {
            for attempt in 0..=u64::MAX {
                let seed = splitmix(seed, attempt);
                let host = Host {
                    disk: Arc::new(disk.clone()),
                    kv: stores.clone(),
                    net: Arc::new(hub.of(label)),
                    clock: clock.clone() as Arc<dyn WallClock>,
                    entropy: Arc::new(SimEntropy::new(Rng::new(seed, 0x454e))),
                    compute: Arc::new(Inline),
                };
                let scope = Scope::default();
                let config = config.clone();
                let credentials = credentials.clone();
                let keep = run.clone();
                let relays = relays.clone();
                let stop = {
                    let mut run = run.lock().expect("lock poisoned");
                    run.scope = Some(scope.clone());
                    run.stop.clone()
                };
                let ended = scope.spawn(seed, async move {
                    let wrap = |sums| relays.wrap(sums);
                    match Node::start_through(host, config, credentials, &wrap).await {
                        Ok(node) => {
                            let node = Arc::new(node);
                            keep.lock().expect("lock poisoned").node = Some(node.clone());
                            tokio::select! {
                                biased;
                                why = node.failed() => why,
                                () = stop.notified() => {
                                    keep.lock().expect("lock poisoned").node = None;
                                    let node = Arc::into_inner(node);
                                    node.expect("no other reference to a node outlives a check").stop().await;
                                    STOPPED.into()
                                }
                            }
                        }
                        Err(e) => format!("does not start: {e}"),
                    }
                });
                let why = ended.await.unwrap_or_else(|e| format!("panicked: {e}"));
                event!(world, label, "ends: {why}");
                if why != STOPPED {
                    exits.lock().expect("lock poisoned").push((label, why.clone()));
                }
                world.mark(label, &format!("ends: {why}"));
                kill_process(&hub, label, &stores, &run, false);
                tokio::time::sleep(RESTART_DELAY).await;
            }
        }
    }
}

/// The exit reason after a graceful stop.
const STOPPED: &str = "was told to stop";

/// Nodes that exited on their own, with the reason.
type Exits = Arc<Mutex<Vec<(Label, String)>>>;

/// Kills a node's process and closes its connections and stores.
fn kill_process(hub: &Hub, label: Label, stores: &SimStores, run: &Mutex<Run>, power: bool) {
    hub.crash(label, power);
    let Run { scope, node, .. } = std::mem::take(&mut *run.lock().expect("lock poisoned"));
    if let Some(scope) = scope {
        scope.kill();
    }
    drop(node);
    stores.release();
}

/// All machines of a simulation.
pub struct Cluster {
    /// The simulation's clock and event log.
    pub world: World,
    /// The simulated network.
    pub hub: Hub,
    /// The machines, in a fixed order.
    pub machines: Vec<Machine>,
    /// The clients' catalogue calls, recorded for the linearizability check.
    pub history: History,
    /// Controls which relay nodes send corrupt partial parity.
    pub relays: Relays,
    /// How clients split live sets.
    pub(crate) part_sizes: PartSizes,
    /// The repositories bundle files up to this size.
    pub(crate) bundle_bytes: u32,
    /// The clients' cache of block hashes. Without it they store every chunk whole.
    pub(crate) indexes: Option<std::sync::Arc<crate::database::MemoryIndexes>>,
    /// The name in the clients' certificates.
    pub(crate) client_name: &'static str,
    authority: Authority,
    settings: Settings,
    layout: Layout,
    /// Gives a node its address.
    addr: fn(Label) -> String,
    clients: Label,
    exits: Exits,
    /// Enough clocks were wrong at once that catalogue time may be wrong.
    time_unreliable: bool,
    /// Replaced nodes whose clock was wrong, and until when a leader may remember its reading.
    remembered_skews: Vec<(NodeId, u64)>,
}

/// Interval between garbage collection passes. It is short, so that a short run includes many.
pub const COLLECT_EVERY: Duration = Duration::from_secs(3);

/// Settings shared by all nodes of a simulation.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Timing of health checks, repair, scrub and leases.
    pub timing: Timing,
    /// Raft settings.
    pub raft: RaftTuning,
    /// Minimum one-way latency within a region in microseconds, if it differs from that between
    /// regions.
    pub near_us: Option<u64>,
    /// Capacity of each node, in bytes.
    pub capacity: u64,
}

impl Default for Settings {
    fn default() -> Self {
        // Compaction is off, because the linearizability checker knows only packs that clients
        // created.
        let collect_every = COLLECT_EVERY;
        let compact_below = 0;
        let timing = Timing { grace: GRACE, collect_every, compact_below, ..Timing::default() };
        Settings { timing, raft: RaftTuning::default(), near_us: None, capacity: CAPACITY }
    }
}

impl Cluster {
    /// Creates the machines of a layout without starting them. The first of each region is an
    /// initial voter.
    pub fn new(world: World, layout: &Layout, settings: Settings) -> Result<Self, Violation> {
        Cluster::with_addresses(world, layout, settings, |label| format!("node{label}:7400"))
    }

    /// Like [`Cluster::new`]. The leader takes nodes with the same host name for one machine.
    pub(crate) fn with_addresses(
        world: World,
        layout: &Layout,
        settings: Settings,
        addr: fn(Label) -> String,
    ) -> Result<Self, Violation> {
        let mut rng = Rng::new(world.seed(), 0x434c);
        let mut id = [0u8; 16];
        rng.fill(&mut id);
        let authority = Authority::create(ClusterId(id), validity()).map_err(|e| e.to_string())?;
        let hub = Hub::new(world.clone());
        let history = History::new(world.clone());
        let machines = Vec::new();
        history.set_lease(settings.timing.session_lease);
        let clients = CLIENT_LABEL_BASE;
        let exits = Exits::default();
        let mut cluster = Cluster {
            world,
            hub,
            machines,
            history,
            relays: Relays::default(),
            part_sizes: PartSizes::default(),
            bundle_bytes: RepoConfig::default().bundle_bytes,
            indexes: None,
            client_name: "sim",
            authority,
            settings,
            layout: layout.clone(),
            addr,
            clients,
            exits,
            time_unreliable: false,
            remembered_skews: Vec::new(),
        };
        for region in layout.region_of() {
            cluster.add(region)?;
        }
        let first_of = |region| cluster.machines.iter().find(|m| m.region_no == region);
        let initial_voters = (0..layout.regions.len()).filter_map(first_of);
        let initial_voters = initial_voters.map(|m| Seed { id: m.id, addr: addr(m.label) }).collect();
        cluster.machines[0].config.bootstrap = Some(initial_voters);
        for at in 0..cluster.machines.len() {
            cluster.set_peers(at);
        }
        Ok(cluster)
    }

    /// The same daily budget for every link between two regions.
    pub(crate) fn daily_budget(&self, bytes_day: Option<u64>) -> Upkeep {
        let regions = BTreeSet::from_iter(self.machines.iter().map(|machine| &machine.config.region));
        let mut upkeep = Upkeep::default();
        for &from in &regions {
            for &to in regions.iter().filter(|to| **to != from) {
                let from = from.clone();
                let to = to.clone();
                upkeep.links.push(LinkBudget { from, to, bytes_s: None, bytes_day, micros_gib: 0 });
            }
        }
        upkeep
    }

    /// Adds a machine with a new key and empty disks. All existing machines are its peers.
    pub fn add(&mut self, region: usize) -> Result<usize, Violation> {
        let at = self.machines.len();
        let label = self.machines.len() as Label + 1;
        let name: Region = format!("cloud{}/r{region}", self.layout.provider_of(region))
            .parse()
            .map_err(|_| "region name")?;
        let (id, credentials) = self.issue()?;
        let disk = SimDisk::new(self.world.clone(), label);
        let machine = Machine {
            label,
            id,
            region: name.clone(),
            region_no: region,
            stores: Arc::new(SimStores::beside(&disk)),
            disk,
            clock: Arc::new(SimClock::new(self.world.clone(), 0)),
            credentials,
            config: config(self.authority.cluster(), label, (self.addr)(label), name, &self.settings)?,
            incarnation: 0,
            process: None,
            retired: false,
            rollbacks: 0,
            strays: BTreeSet::new(),
            voter_sets: Vec::new(),
        };
        self.machines.push(machine);
        self.set_peers(at);
        if self.settings.near_us.is_some() {
            for other in 1..label {
                self.reset_link(other, label);
                self.reset_link(label, other);
            }
        }
        Ok(at)
    }

    /// Wipes a machine's disks and configures a new node on it with a new key, as an operator
    /// would.
    pub fn replace(&mut self, at: usize) -> Result<(), Violation> {
        let (id, credentials) = self.issue()?;
        let machine = &mut self.machines[at];
        assert!(machine.process.is_none(), "a machine must be off before its disks are replaced");
        event!(self.world, machine.label, "disks are lost; {} becomes {id}", machine.id);
        if machine.clock.is_doubtful() {
            self.remembered_skews.push((machine.id, self.world.now_us() + SKEW_MEMORY_US));
        }
        machine.disk.wipe();
        machine.stores.wipe();
        (machine.id, machine.credentials, machine.config.bootstrap) = (id, credentials, None);
        machine.retired = false;
        machine.voter_sets.clear();
        self.set_peers(at);
        Ok(())
    }

    pub(crate) fn issue(&self) -> Result<(NodeId, Credentials), Violation> {
        let issued = self.authority.issue_node(validity()).map_err(|e| e.to_string())?;
        let credentials = Credentials {
            cluster: self.authority.cluster(),
            ca_pem: self.authority.ca_cert_pem().into(),
            cert_pem: issued.cert_pem,
            key_pem: issued.key_pem,
        };
        Ok((issued.id, credentials))
    }

    fn set_peers(&mut self, at: usize) {
        let seeds = self.machines.iter().filter(|m| m.label != self.machines[at].label);
        self.machines[at].config.peers =
            seeds.map(|m| Seed { id: m.id, addr: m.config.listen.clone() }).collect();
    }

    /// Starts a machine. Its node is restarted whenever it exits, as under a service manager.
    pub fn start(&mut self, at: usize) {
        let machine = &mut self.machines[at];
        if machine.retired {
            return;
        }
        assert!(machine.process.is_none(), "a machine runs one node at a time");
        event!(self.world, machine.label, "starts");
        self.world.name_lane(machine.label, &format!("node {} in {}", machine.label, machine.region));
        self.world.mark_begin(machine.label, RUNS);
        self.hub.boot(machine.label);
        let process = Process { manager: Scope::default(), run: Arc::default() };
        machine.incarnation += 1;
        let seed = splitmix(self.world.seed() ^ machine.label << 32, machine.incarnation);
        process.manager.spawn(seed, self.machines[at].service(self, seed, process.run.clone()));
        self.machines[at].process = Some(process);
    }

    /// Stops a node gracefully; its service manager restarts it. Returns false if it is not
    /// running.
    pub fn stop_in_order(&self, at: usize) -> bool {
        let process = self.machines[at].process.as_ref();
        let run = process.map(|process| process.run.lock().expect("lock poisoned"));
        let running = run.filter(|run| run.node.is_some());
        running.is_some_and(|run| {
            event!(self.world, self.machines[at].label, "is told to stop");
            run.stop.notify_one();
            true
        })
    }

    /// Returns the nodes that exited on their own since the last call, with the reason.
    pub fn take_ends(&self) -> Vec<(Label, String)> {
        std::mem::take(&mut *self.exits.lock().expect("lock poisoned"))
    }

    /// Kills a machine's node. If `power` is set, unsynced data is lost and peers see no connection
    /// reset.
    pub fn crash(&mut self, at: usize, power: bool) {
        self.machines[at].voter_sets = self.voter_sets(at);
        let machine = &mut self.machines[at];
        let Some(process) = machine.process.take() else { return };
        event!(self.world, machine.label, "crashes, power lost: {power}");
        self.world.mark_end(machine.label, RUNS);
        self.world.mark(machine.label, if power { "loses power" } else { "is killed" });
        process.manager.kill();
        kill_process(&self.hub, machine.label, &machine.stores, &process.run, power);
        if power {
            machine.stores.crash();
            machine.disk.crash();
        }
    }

    /// Powers off the machine of a retired node.
    pub fn decommission(&mut self, at: usize) {
        if !self.machines[at].retired {
            event!(self.world, self.machines[at].label, "is retired and switched off");
            self.crash(at, false);
            self.machines[at].retired = true;
        }
    }

    /// Whether the machine's node was retired.
    pub fn retired(&self, at: usize) -> bool {
        self.machines[at].retired
    }

    /// A machine in service whose node is not running, if any.
    pub fn one_not_running(&self) -> Option<usize> {
        self.in_service().find(|at| self.node(*at).is_none())
    }

    /// The machines that are not retired.
    pub fn in_service(&self) -> impl Iterator<Item = usize> + '_ {
        (0..self.machines.len()).filter(|at| !self.machines[*at].retired)
    }

    /// Cuts a machine's power, whether or not its node is running.
    pub fn lose_power(&mut self, at: usize) {
        if self.running(at) {
            return self.crash(at, true);
        }
        let machine = &mut self.machines[at];
        event!(self.world, machine.label, "loses power while it is off");
        machine.stores.crash();
        machine.disk.crash();
    }

    /// Whether a machine's node is running.
    pub fn running(&self, at: usize) -> bool {
        self.machines[at].process.is_some()
    }

    /// The task scope of a running node, to pause it or spawn tasks in it.
    pub fn scope(&self, at: usize) -> Option<Scope> {
        let process = self.machines[at].process.as_ref()?;
        process.run.lock().expect("lock poisoned").scope.clone()
    }

    /// The catalogue of the most advanced running replica.
    pub fn furthest(&self) -> Option<View> {
        let nodes = (0..self.machines.len()).filter_map(|at| self.node(at));
        nodes.filter_map(|node| node.view().ok()).max_by_key(View::applied)
    }

    /// Sets the skew of a machine's clock.
    pub fn set_clock(&mut self, at: usize, skew_ms: i64) {
        self.machines[at].clock.set_skew_ms(skew_ms);
        self.note_clock_skew();
    }

    /// Records whether clock skew may have affected catalogue time. Call it often, because the
    /// voters change.
    pub fn note_clock_skew(&mut self) {
        self.time_unreliable |= self.may_mislead(None);
    }

    /// Whether enough voters have wrong clocks to affect catalogue time, counting machine `also` as
    /// wrong.
    pub fn may_mislead(&self, also: Option<usize>) -> bool {
        let voters = self.voters();
        let wrong = |at: &usize| self.machines[*at].clock.is_doubtful() || also == Some(*at);
        let votes = |at: &usize| voters.contains(&self.machines[*at].id);
        let wrong = (0..self.machines.len()).filter(votes).filter(wrong).count();
        let remembered =
            |(id, until_us): &&(NodeId, u64)| voters.contains(id) && self.world.now_us() < *until_us;
        wrong + self.remembered_skews.iter().filter(remembered).count() > voters.len().saturating_sub(1) / 2
    }

    /// Whether catalogue time must be correct, because a majority of voters has always had correct
    /// clocks.
    pub fn time_is_right(&self) -> bool {
        !self.time_unreliable
    }

    /// Whether catalogue time must advance, because a majority of voters is in service with correct
    /// clocks.
    pub fn time_passes(&self) -> bool {
        let voters = self.voters();
        let right = |m: &&Machine| voters.contains(&m.id) && !m.retired && !m.clock.is_doubtful();
        self.machines.iter().filter(right).count() > voters.len() / 2
    }

    /// The voters according to the most advanced replica. During a membership change it includes
    /// both old and new voters.
    pub fn voters(&self) -> BTreeSet<NodeId> {
        let standing = (0..self.machines.len()).filter_map(|at| Some(self.node(at)?.consensus().status()));
        standing.max_by_key(|standing| standing.applied).map_or_else(BTreeSet::new, |s| s.voters)
    }

    fn voter_sets(&self, at: usize) -> Vec<BTreeSet<NodeId>> {
        self.node(at)
            .map_or_else(|| self.machines[at].voter_sets.clone(), |node| node.consensus().voter_sets())
    }

    /// Whether the machines that `counts` accepts are a majority of every set of voters that a
    /// voter has in its log. A majority of their union is not enough.
    pub(crate) fn has_majority(&self, counts: impl Fn(usize) -> bool) -> bool {
        let voters = self.voters();
        let mut sets = voters.iter().filter_map(|id| self.machine_of(*id)).flat_map(|at| self.voter_sets(at));
        let counts = |id: &&NodeId| self.machine_of(**id).is_some_and(|at| !self.retired(at) && counts(at));
        let is_majority = |set: &BTreeSet<NodeId>| set.iter().filter(counts).count() > set.len() / 2;
        is_majority(&voters) && sets.all(|set| is_majority(&set))
    }

    /// Resets a link to its default latency.
    pub fn reset_link(&self, from: Label, to: Label) {
        let region = |label| self.machines.iter().find(|m| m.label == label).map(|m| m.region_no);
        let near = region(from).is_some() && region(from) == region(to);
        let near = if near { self.settings.near_us } else { None };
        self.hub.set_link(from, to, near.map(|us| (us, us * 3)));
    }

    /// The machine that currently hosts a node.
    pub fn machine_of(&self, id: NodeId) -> Option<usize> {
        self.machines.iter().position(|m| m.id == id)
    }

    /// The node of a running machine, once it has started.
    pub fn node(&self, at: usize) -> Option<Arc<Node>> {
        let process = self.machines[at].process.as_ref()?;
        process.run.lock().expect("lock poisoned").node.clone()
    }

    /// Creates a client process: its scope, label, random seed and host interfaces.
    pub fn client_host(&mut self) -> (Scope, Label, u64, Host) {
        self.clients += 1;
        let label = self.clients;
        let seed = splitmix(self.world.seed() ^ label << 32, 1);
        let host = Host {
            disk: Arc::new(NoStorage),
            kv: Arc::new(NoStorage),
            net: Arc::new(self.hub.of(label)),
            clock: Arc::new(SimClock::new(self.world.clone(), 0)),
            entropy: Arc::new(SimEntropy::new(Rng::new(seed, 0x454e))),
            compute: Arc::new(Inline),
        };
        (Scope::default(), label, seed, host)
    }

    /// Issues a client's credential, with the endpoints of all machines.
    pub fn profile(&self, name: &str) -> Result<Profile, Violation> {
        let name: Name = name.parse().map_err(|_| "client name")?;
        let issued = self.authority.issue_client(&name, validity()).map_err(|e| e.to_string())?;
        Ok(Profile {
            cluster: self.authority.cluster(),
            endpoints: self.machines.iter().map(|m| m.config.listen.clone()).collect(),
            ca_cert: self.authority.ca_cert_pem().into(),
            cert: issued.cert_pem,
            key: issued.key_pem,
        })
    }

    /// Checks that replicas at the same applied index have the same state. Returns the number of
    /// distinct indexes.
    pub fn check_agreement(&self) -> Result<usize, Violation> {
        let mut seen = BTreeMap::new();
        for (at, machine) in self.machines.iter().enumerate() {
            let Some(node) = self.node(at) else { continue };
            let view =
                node.view().map_err(|e| format!("p{} cannot read its catalogue: {e}", machine.label))?;
            let applied = view.applied();
            let hash = view.state_hash();
            event!(self.world, machine.label, "at {applied} has state {hash}");
            if let Some((other, label)) = seen.insert(applied, (hash, machine.label))
                && other != hash
            {
                return Err(format!("agree: p{label} and p{} differ at index {applied}", machine.label));
            }
        }
        Ok(seen.len())
    }

    /// Verifies the whole audit chain on every replica.
    pub fn check_audit(&self) -> Result<(), Violation> {
        for (at, machine) in self.machines.iter().enumerate() {
            let Some(node) = self.node(at) else { continue };
            let of = |e: String| format!("audit: p{}: {e}", machine.label);
            let view = node.view().map_err(|e| of(e.to_string()))?;
            let mut check = AuditCheck::default();
            let mut more = true;
            while more {
                let rows = view.audit(check.head().seq + 1, PAGE_ROWS_MAX).map_err(|e| of(e.to_string()))?;
                more = !rows.is_empty();
                for (seq, row) in &rows {
                    check.take(*seq, row).map_err(|fault| of(fault.to_string()))?;
                }
            }
            let head = view.audit_head().map_err(|e| of(e.to_string()))?;
            check.end(head).map_err(|fault| of(fault.to_string()))?;
        }
        Ok(())
    }
}

/// Connects a client. Call it inside the client's scope.
pub async fn connect(host: Host, profile: Profile) -> Result<Client, Violation> {
    connect_with(host, profile, PartSizes::default()).await
}

pub(crate) async fn connect_with(
    host: Host,
    profile: Profile,
    part_sizes: PartSizes,
) -> Result<Client, Violation> {
    let connected = Client::connect_with_part_sizes(host, profile, Freshness::Confirmed, part_sizes).await;
    connected.map_err(|e| format!("client cannot connect: {e}"))
}

/// A certificate validity that covers any simulated clock skew.
fn validity() -> Validity {
    const TWENTY_YEARS_MS: u64 = 20 * 366 * 86_400_000;
    Validity { not_before_ms: EPOCH_MS - TWENTY_YEARS_MS, not_after_ms: EPOCH_MS + TWENTY_YEARS_MS }
}

fn config(
    cluster: ClusterId,
    label: Label,
    addr: String,
    region: Region,
    settings: &Settings,
) -> Result<Config, Violation> {
    Ok(Config {
        cluster,
        name: format!("node{label}").parse().map_err(|_| "node name")?,
        region,
        zone: None,
        listen: addr.clone(),
        advertise: Some(addr),
        data_dir: "data".into(),
        feature_level_max: farshore_core::level::FEATURE_LEVEL,
        capacity: settings.capacity,
        store: None,
        credentials: CredentialFiles { ca: "ca".into(), cert: "cert".into(), key: "key".into() },
        peers: Vec::new(),
        timing: settings.timing,
        raft: settings.raft.clone(),
        cache: KvCache::default(),
        admins: Vec::new(),
        http: None,
        bootstrap: None,
    })
}
