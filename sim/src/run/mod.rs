//! Runs a generated plan. Clients work, faults start and end on schedule, and the invariants are
//! checked throughout. Then the faults stop and the cluster must recover (`liveness.rs`).

pub mod liveness;

mod accidents;

mod retention;

mod moves;

mod operators;

mod status;

mod verdict;

mod work;

mod voters;

mod availability;

pub mod faults;

mod outcome;

mod undo;

use crate::agent::{Agent, Promise};
use crate::clock::now_secs;
use crate::cluster::{CAPACITY, COLLECT_EVERY, Cluster, Image, Settings, Violation, packs_of};
use crate::coverage::Tallies;
use crate::entropy::Rng;
use crate::event;
use crate::invariant::{self, Invariant, Moment, Scene};
use crate::oracle::Oracle;
use crate::plan::script::Script;
use crate::plan::{Plan, What, Work, repository_name};
use crate::tree::{self, Tree};
use crate::world::World;
use farshore_client::crypto::KdfParams;
use farshore_client::format::RepoConfig;
use farshore_client::transport::live_parts::PartSizes;
use farshore_core::catalogue::PackRecord;
use farshore_core::id::{NodeId, SnapshotId};
use farshore_core::policy::Policy;
use farshore_node::catalogue::View;
use farshore_node::config::Timing;
use farshore_node::raft::RaftTuning;
use faults::Faults;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use moves::Moves;
use operators::Operators;
use outcome::Ended;
use retention::Forgotten;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};
use work::ClientSlot;

/// Interval between checks of the cheap invariants.
const STEP: Duration = Duration::from_millis(250);
/// The other invariants are checked once in this many steps.
const STEPS_A_SECOND: u64 = 4;
/// Timeout for the cluster to bootstrap.
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(120);
/// Timeout for an operation while no fault is active.
pub const OPERATION: Duration = Duration::from_secs(400);
/// Period of the shard scrub and the catalogue scrub. It is short, so that a short run includes
/// both.
pub(crate) const SCRUB_PERIOD: Duration = Duration::from_secs(20);

/// The newest catalogue state seen on any replica.
pub(crate) struct Newest {
    pub view: View,
    pub packs: Vec<PackRecord>,
}

/// The state of one run.
pub struct Run<'a> {
    pub(crate) world: World,
    pub(crate) plan: &'a Plan,
    pub(crate) rng: Rng,
    pub(crate) cluster: Cluster,
    pub(crate) slots: Vec<ClientSlot>,
    pub(crate) faults: Faults,
    pub(crate) oracle: Oracle,
    pub(crate) newest: Option<Newest>,
    pub(crate) promises: Vec<Arc<Promise>>,
    forgotten: Vec<Forgotten>,
    /// Trees of forgotten snapshots. Backing one up again races with the collection of its chunks.
    forgotten_trees: VecDeque<Tree>,
    /// Lock expiry of each locked snapshot.
    locked: BTreeMap<SnapshotId, u64>,
    /// When a client last started to forget or prune.
    discarded_us: u64,
    operators: Operators,
    moves: Moves,
    pub(crate) tallies: Tallies,
    invariants: Vec<Box<dyn Invariant + Send>>,
    in_flight: FuturesUnordered<BoxFuture<'static, Ended>>,
    /// Since when every machine has been healthy.
    healthy_since: Option<u64>,
    /// Since when, in addition, every recorded shard has been intact.
    intact_since: Option<u64>,
    /// If set, every failed operation is a violation.
    pub(crate) strict: bool,
    /// Since when all packs have been readable from healthy machines.
    readable_since: Option<u64>,
    /// Since when, in addition, the healthy machines have met the write floor without losing one of
    /// them.
    writable_since: Option<u64>,
    /// Healthy nodes that accepted shards at the last check.
    writable_nodes: BTreeSet<NodeId>,
    /// Since when the leader's port has been closed while a quorum of voters is healthy.
    closed_since: Option<u64>,
    pub(crate) began_us: u64,
    steps: u64,
    script: &'a Script,
    /// What rollbacks return to, by machine.
    images: BTreeMap<usize, Image>,
    /// The log has continued from an earlier entry, so the clients' history is not one history.
    is_rewound: bool,
    status_call: Option<status::StatusCall>,
    /// The log index at which each promised snapshot was first seen.
    listed_since: BTreeMap<String, u64>,
    /// The snapshots that were looked up in the stores.
    found_in_stores: BTreeSet<String>,
}

/// Runs a plan from bootstrap to the last check. Returns the first violation, if any, and the
/// coverage counts.
pub async fn run(world: &World, plan: &Plan) -> (Option<Violation>, Tallies) {
    run_script(world, &plan.clone().into()).await
}

pub(crate) async fn run_script(world: &World, script: &Script) -> (Option<Violation>, Tallies) {
    let mut run = match Run::begin(world, script) {
        Ok(run) => run,
        Err(violation) => return (Some(violation), Tallies::default()),
    };
    let violation = run.execute().await.err();
    let corrupted = run.cluster.relays.told();
    if corrupted > 0 {
        run.tallies.upkeep.insert("wrong sums".into(), corrupted);
    }
    (violation, run.tallies)
}

impl<'a> Run<'a> {
    fn begin(world: &World, script: &'a Script) -> Result<Self, Violation> {
        let plan = &script.plan;
        let knobs = &plan.knobs;
        let timing = Timing {
            grace: Duration::from_millis(knobs.grace_ms),
            session_lease: Duration::from_millis(knobs.session_lease_ms),
            collect_every: COLLECT_EVERY,
            scrub_period: SCRUB_PERIOD,
            prove_every: SCRUB_PERIOD,
            export_every: Duration::from_millis(script.export_every_ms),
            wait_for_export: script.wait_for_export,
            compact_below: if knobs.compact { Timing::default().compact_below } else { 0 },
            ..Timing::default()
        };
        let raft = RaftTuning {
            snapshot_logs: knobs.snapshot_logs,
            keep_logs: knobs.snapshot_logs / 4,
            ..RaftTuning::default()
        };
        let mut cluster = Cluster::new(
            world.clone(),
            &plan.layout,
            Settings {
                timing,
                raft,
                near_us: Some(knobs.near_us),
                capacity: knobs.capacity_kib.map_or(CAPACITY, |kib| kib << 10),
            },
        )?;
        cluster.hub.set_latency(knobs.far_us, knobs.far_us * 2);
        cluster.hub.set_loss(knobs.loss_ppm);
        cluster.history.set_repeat(knobs.duplicate_one_in);
        cluster.bundle_bytes = knobs.bundle_bytes;
        cluster.indexes = script.patches.then(Default::default);
        if let Some(ordinals) = knobs.part_ordinals {
            cluster.part_sizes = PartSizes { whole_bytes_max: 0, ordinals };
        }
        for (machine, factor) in cluster.machines.iter_mut().zip(&script.disk_factors) {
            // The default capacity is half of a simulated disk.
            let unit = knobs.capacity_kib.map_or(CAPACITY / 4, |kib| kib << 10);
            machine.config.capacity = unit * factor;
        }
        (0..cluster.machines.len()).for_each(|at| cluster.start(at));
        let mut rng = Rng::new(plan.seed, 0x5255);
        world.taint().keep("a passphrase", crate::agent::PASSPHRASE.as_bytes());
        let common = tree::grow(&mut rng, knobs.entries, now_secs(world));
        let slot = |number| {
            // Clients with the same files exercise deduplication across clients.
            let mut tree = if number == 0 || rng.one_in(2) {
                common.clone()
            } else {
                tree::grow(&mut rng, knobs.entries, now_secs(world))
            };
            tree::plant(&mut rng, &mut tree, world.taint());
            ClientSlot::new(tree)
        };
        let slots = (0..knobs.clients).map(slot).collect();
        Ok(Run {
            world: world.clone(),
            plan,
            rng,
            cluster,
            slots,
            faults: Faults::default(),
            oracle: Oracle::default(),
            newest: None,
            promises: Vec::new(),
            forgotten: Vec::new(),
            forgotten_trees: VecDeque::new(),
            locked: BTreeMap::new(),
            discarded_us: 0,
            operators: Operators::default(),
            moves: Moves::default(),
            tallies: Tallies::default(),
            invariants: invariant::all(),
            in_flight: FuturesUnordered::new(),
            healthy_since: None,
            intact_since: None,
            strict: false,
            readable_since: None,
            writable_since: None,
            writable_nodes: BTreeSet::new(),
            closed_since: None,
            began_us: 0,
            steps: 0,
            script,
            images: BTreeMap::new(),
            is_rewound: false,
            status_call: None,
            listed_since: BTreeMap::new(),
            found_in_stores: BTreeSet::new(),
        })
    }

    async fn execute(&mut self) -> Result<(), Violation> {
        self.bootstrap().await?;
        self.began_us = self.world.now_us();
        event!(self.world, 0, "the cluster has formed");
        for slot in 0..self.slots.len() {
            self.start_client(slot)?;
        }
        let steps: VecDeque<_> = self.plan.steps.clone().into();
        self.run_steps(steps).await?;
        self.check_recovery().await
    }

    /// Waits until all nodes have joined, then creates the repositories.
    async fn bootstrap(&mut self) -> Result<(), Violation> {
        let nodes = self.plan.layout.nodes();
        let knobs = self.plan.knobs.clone();
        let budget = self.script.link_bytes_day.map(|bytes| self.cluster.daily_budget(Some(bytes)));
        let creating = Agent::begin(&mut self.cluster, "operator", move |client| async move {
            while client.status().await.map_or(0, |s| s.nodes.len()) < nodes {
                tokio::time::sleep(STEP).await;
            }
            for (number, policy) in knobs.policies.iter().enumerate() {
                let policy: Policy = policy.parse().map_err(|e| format!("plan: {e}"))?;
                let name = repository_name(number);
                let config = repository_config(&knobs, number);
                let pass = crate::agent::PASSPHRASE;
                let made =
                    client.create_repository_as(&name, policy, pass, KdfParams::CHEAPEST, config).await;
                made.map_err(|e| format!("live: no repository: {e}"))?;
            }
            if let Some(budget) = budget {
                let set = async { client.operator()?.set_upkeep(budget).await };
                set.await.map_err(|e| format!("live: no budget: {e}"))?;
            }
            Ok(Vec::new())
        })?;
        let operator = tokio::time::timeout(BOOTSTRAP_TIMEOUT, creating).await;
        let operator = operator.map_err(|_| "live: the cluster did not bootstrap in time".to_string())??;
        self.operators.begin(operator);
        Ok(())
    }

    /// Executes the plan's steps at their scheduled times.
    async fn run_steps(&mut self, mut steps: VecDeque<crate::plan::Step>) -> Result<(), Violation> {
        let mut tick = Instant::now();
        let mut accidents = self.script.accidents.iter().peekable();
        loop {
            let times = [steps.front().map(|step| step.at_ms), accidents.peek().map(|(at_ms, _)| *at_ms)];
            let Some(next_ms) = times.into_iter().flatten().min() else { break };
            let at = self.world.instant(self.began_us + next_ms * 1_000);
            if at <= Instant::now() {
                if let Some((_, accident)) = accidents.next_if(|(at_ms, _)| *at_ms == next_ms) {
                    self.inject_accident(*accident).await?;
                    continue;
                }
                let Some(step) = steps.pop_front() else { break };
                match step.what {
                    What::Work { client, work } => self.enqueue(client, work),
                    What::Fault(fault) => self.inject(fault)?,
                }
                continue;
            }
            self.process_until(at.min(tick)).await?;
            if Instant::now() >= tick {
                self.check_step().await?;
                tick = Instant::now() + STEP;
            }
        }
        Ok(())
    }

    /// Advances virtual time while handling finished operations and checking invariants.
    pub(crate) async fn advance(&mut self, time: Duration) -> Result<(), Violation> {
        let until = Instant::now() + time;
        while Instant::now() < until {
            self.process_until(until.min(Instant::now() + STEP)).await?;
            self.check_step().await?;
        }
        Ok(())
    }

    /// Starts queued operations and handles finished ones until the given time.
    async fn process_until(&mut self, until: Instant) -> Result<(), Violation> {
        loop {
            self.begin_waiting();
            tokio::select! {
                biased;
                Some(ended) = self.in_flight.next(), if !self.in_flight.is_empty() => self.finish_operation(ended)?,
                Some(ended) = self.operators.next(), if !self.operators.idle() => self.finish_command(ended)?,
                () = sleep_until(until) => return Ok(()),
            }
        }
    }

    /// Ends expired faults and checks the invariants.
    async fn check_step(&mut self) -> Result<(), Violation> {
        self.end_expired_faults()?;
        self.steps += 1;
        let moment = if self.steps.is_multiple_of(STEPS_A_SECOND) { Moment::Second } else { Moment::Step };
        self.check(moment)?;
        self.check_availability()?;
        self.check_reported_relays()?;
        self.check_node_exits()?;
        self.check_detached_volumes()?;
        self.poll_status().await?;
        for slot in &self.slots {
            if slot.away {
                continue;
            }
            let Some(busy) = slot.busy.as_ref() else { continue };
            let since =
                busy.since_us.max(self.healthy_since.unwrap_or(u64::MAX - OPERATION.as_micros() as u64));
            if self.world.now_us() > since + OPERATION.as_micros() as u64 {
                return Err(format!(
                    "live: {} hangs",
                    busy.work.map_or("opening a repository", Work::as_str)
                ));
            }
        }
        Ok(())
    }

    /// Loads the newest catalogue state, then checks every invariant.
    pub(crate) fn check(&mut self, moment: Moment) -> Result<(), Violation> {
        self.oracle.observe(&self.cluster)?;
        self.cluster.note_clock_skew();
        self.refresh()?;
        let Some(newest) = &self.newest else { return Ok(()) };
        let mut scene = Scene {
            moment,
            now_us: self.world.now_us(),
            cluster: &self.cluster,
            truth: &mut self.oracle,
            view: &newest.view,
            packs: &newest.packs,
            promises: &self.promises,
        };
        invariant::check_all(&mut self.invariants, &mut scene, &mut self.tallies)
    }

    /// Loads the catalogue of the most advanced replica, if it is newer than the one loaded.
    pub(crate) fn refresh(&mut self) -> Result<(), Violation> {
        let Some(view) = self.cluster.furthest() else { return Ok(()) };
        if self.newest.as_ref().is_some_and(|newest| newest.view.applied() >= view.applied()) {
            return Ok(());
        }
        let packs = packs_of(&view).map_err(|e| format!("agree: {e}"))?;
        self.switch_off_retired(&view)?;
        if self.moves.note(&view, &packs, self.world.now_us(), &mut self.tallies.upkeep)? {
            self.operators.note_cold();
        }
        self.newest = Some(Newest { view, packs });
        Ok(())
    }

    /// Powers off the machines of retired nodes, as operators would.
    fn switch_off_retired(&mut self, view: &View) -> Result<(), Violation> {
        let nodes = view.nodes().map_err(|e| format!("agree: {e}"))?;
        for node in nodes.iter().filter(|node| node.state == farshore_core::topology::NodeState::Retired) {
            if let Some(at) = self.cluster.machine_of(node.id) {
                self.cluster.decommission(at);
            }
        }
        Ok(())
    }

    /// Whether any client is backing up.
    pub(crate) fn backing_up(&self) -> bool {
        self.slots.iter().any(|s| s.busy.as_ref().and_then(|b| b.work).is_some_and(Work::backs_up))
    }
    /// The operations in progress, for coverage.
    pub(crate) fn operations_in_progress(&self) -> Vec<&'static str> {
        let clients = self.slots.iter().filter_map(|s| s.busy.as_ref()?.work).map(Work::as_str);
        clients.chain(self.node_operations()).collect()
    }

    /// The background operations in progress on nodes.
    fn node_operations(&self) -> BTreeSet<&'static str> {
        let mut doing = BTreeSet::new();
        for at in 0..self.cluster.machines.len() {
            let Some(node) = self.cluster.node(at) else { continue };
            if node.shared().repairs.get().running > 0 {
                doing.insert("repair");
            }
        }
        self.add_planner_operations(&mut doing);
        let Some(Newest { view, .. }) = &self.newest else { return doing };
        if view.counts().condemned > 0 {
            doing.insert("sweep");
        }
        let draining =
            |n: &farshore_core::topology::NodeRecord| n.state == farshore_core::topology::NodeState::Draining;
        if view.nodes().is_ok_and(|nodes| nodes.iter().any(draining)) {
            doing.insert("drain");
        }
        doing
    }
}

fn repository_config(knobs: &crate::plan::Knobs, number: usize) -> RepoConfig {
    let mut config = RepoConfig { pack_bytes: knobs.pack_bytes[number], ..RepoConfig::default() };
    config.bundle_bytes = knobs.bundle_bytes;
    for size in [&mut config.chunks.min, &mut config.chunks.mean, &mut config.chunks.max] {
        *size >>= knobs.chunk_halvings.min(2);
    }
    config
}
