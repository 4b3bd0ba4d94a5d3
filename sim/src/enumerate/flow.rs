//! Runs one flow: starts it, injects the crash, retries until it completes, and checks the result.

use super::stage::Stage;
use super::{Flow, Point, Span};
use crate::agent::{Agent, Failure, Promise};
use crate::calls::Label;
use crate::cluster::Violation;
use crate::event;
use crate::world::World;
use farshore_core::catalogue::{Command, RepoChange, Subject, Verification};
use farshore_core::erasure::Scheme;
use farshore_core::id::{NodeId, ShardId};
use farshore_core::policy::{self, Policy};
use farshore_core::topology::NodeState;
use farshore_node::store::file_name;
use futures_util::future::{BoxFuture, FutureExt as _, OptionFuture};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Delay before an interrupted flow is retried, as an operator or a scheduler would.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// The only machine of the migrating region, and the destination region.
const ALONE: usize = 2;
const NEW_REGION: usize = 3;
/// How long a crashed machine stays down.
const DOWNTIME: Duration = Duration::from_secs(1);
/// Timeout for the flow, including one crash of a machine or client.
const FLOW_TIMEOUT: Duration = Duration::from_secs(300);

/// Observations from a run.
pub(super) struct Seen {
    pub(super) spans: Vec<Span>,
    pub(super) reached: bool,
    pub(super) orphans: u64,
}

/// One attempt at the flow. It yields a snapshot if it is a backup that was acknowledged.
type Attempt = BoxFuture<'static, Result<Option<Promise>, Violation>>;

/// A running flow.
struct Run {
    stage: Stage,
    flow: Flow,
    /// Whether the crash is a power loss or only kills the process.
    power: bool,
    /// The machine that the flow acts on.
    target: usize,
    attempts: u64,
    acknowledged: bool,
    ended: Instant,
}

/// Runs a flow from bootstrap to the last check.
pub(super) async fn run(
    world: &World,
    flow: Flow,
    point: Option<Point>,
    seen: &mut Seen,
) -> Result<(), Violation> {
    let stage = Stage::set_up(world).await?;
    let mut run = Run::prepare(stage, flow, point.is_none_or(|point| point.power)).await?;
    let before = world.calls().counts();
    if let Some(Point { label, number, moment, .. }) = point {
        world.calls().crash_at(label, number, moment);
    }
    event!(world, 0, "{} begins", flow.as_str());
    let ended = run.run_to_completion(seen).await;
    event!(world, 0, "{} has ended", flow.as_str());
    if point.is_none() {
        seen.spans = spans(world, &before);
    }
    if let Some(point) = point {
        world.calls().call_off(point.label);
    }
    ended?;
    run.check_result(seen).await
}

fn spans(world: &World, before: &BTreeMap<Label, u64>) -> Vec<Span> {
    let of = |label| {
        let since = before.get(&label).copied().unwrap_or(0);
        let calls = world.calls().recorded(label).into_iter().filter(|(number, _)| *number > since).collect();
        Span { label, calls }
    };
    world.calls().counts().into_keys().map(of).filter(|span| !span.calls.is_empty()).collect()
}

impl Run {
    /// Sets up the flow's preconditions.
    async fn prepare(stage: Stage, flow: Flow, power: bool) -> Result<Self, Violation> {
        let target = if flow == Flow::Migrate { ALONE } else { stage.target()? };
        let id = stage.cluster.machines[target].id;
        let shard = stage.packs()?.iter().find_map(|pack| {
            let held = (0u8..).zip(&pack.stripe.shards).find(|(_, shard)| shard.node == Some(id));
            held.map(|(index, _)| ShardId { stripe: pack.stripe.id, index })
        });
        let shard = shard.ok_or("the machine holds nothing")?;
        let ended = Instant::now() + FLOW_TIMEOUT;
        let mut run = Run { stage, flow, power, target, attempts: 0, acknowledged: false, ended };
        run.stage.note_holders()?;
        match flow {
            Flow::EncodeAndCommit => run.stage.edit(),
            Flow::Repair => {
                let name = file_name(shard);
                let corrupted = run.stage.cluster.machines[target].disk.rot(|file| file == name);
                corrupted.ok_or_else(|| format!("p{target} has no file {name}"))?;
            }
            Flow::Drain | Flow::Recode => {}
            Flow::Migrate => run.stage.add(NEW_REGION).await?,
            Flow::Gc => run.lose_and_rebuild(id).await?,
        }
        Ok(run)
    }

    /// Stops the target machine until its shards are rebuilt elsewhere.
    async fn lose_and_rebuild(&mut self, id: NodeId) -> Result<(), Violation> {
        self.stage.cluster.crash(self.target, false);
        let deadline = Instant::now() + FLOW_TIMEOUT;
        while self.stage.packs()?.iter().any(|pack| pack.stripe.shards.iter().any(|s| s.node == Some(id))) {
            if Instant::now() > deadline {
                return Err("heals: the shards of a lost node are not rebuilt".into());
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Starts the flow and retries it until it completes.
    async fn run_to_completion(&mut self, seen: &mut Seen) -> Result<(), Violation> {
        self.ended = Instant::now() + FLOW_TIMEOUT;
        let world = self.stage.world.clone();
        let mut attempt: Option<Attempt> = None;
        let mut next = Instant::now();
        while !self.is_done()? {
            if Instant::now() > self.ended {
                return Err(format!("live: {} did not complete", self.flow.as_str()));
            }
            if attempt.is_none() && Instant::now() >= next {
                attempt = self.begin()?;
                next = Instant::now() + RETRY_DELAY;
            }
            tokio::select! {
                biased;
                label = world.calls().tripped() => {
                    seen.reached = true;
                    self.stop(label).await?;
                }
                Some(ended) = OptionFuture::from(attempt.as_mut()) => {
                    attempt = None;
                    next = Instant::now() + RETRY_DELAY;
                    if let Some(promise) = ended? {
                        self.acknowledged = true;
                        self.stage.promises.push(promise.into());
                        self.stage.check_durable()?;
                    }
                }
                () = sleep(POLL_INTERVAL) => {}
            }
        }
        Ok(())
    }

    /// Starts one attempt, if the flow needs one.
    fn begin(&mut self) -> Result<Option<Attempt>, Violation> {
        self.attempts += 1;
        match self.flow {
            Flow::EncodeAndCommit => {
                let backup = self.stage.agent.begin_back_up(&self.stage.tree).ended();
                Ok(Some(backup.map(|ended| ignore_refusal(ended.map(|(p, _)| Some(p)))).boxed()))
            }
            Flow::Repair => {
                let client = self.stage.agent.client().clone();
                let scrub = self.stage.agent.begin_call(async move { client.scrub().await });
                Ok(Some(scrub.map(|ended| ignore_refusal(ended.map(|_| None))).boxed()))
            }
            Flow::Drain => self.order_drain(),
            Flow::Recode => self.order_recode(),
            Flow::Migrate => self.order_migrate(),
            Flow::Gc => {
                if !self.stage.cluster.running(self.target) {
                    self.stage.cluster.start(self.target);
                }
                Ok(None)
            }
        }
    }

    fn order_drain(&mut self) -> Result<Option<Attempt>, Violation> {
        let target = self.stage.cluster.machines[self.target].id;
        let state = self.stage.view()?.node(target).map_err(|e| e.to_string())?.map(|node| node.state);
        let Some(from) = state.filter(|state| *state != NodeState::Draining) else { return Ok(None) };
        let command = Command::SetNodeState { node: target, from, to: NodeState::Draining };
        Ok(self.order(command))
    }

    /// Requests migration of the target's region into the new one. It is cold, because no client
    /// writes meanwhile.
    fn order_migrate(&mut self) -> Result<Option<Attempt>, Violation> {
        let view = self.stage.view()?;
        let target = self.stage.cluster.machines[self.target].id;
        let node = view.node(target).map_err(|e| e.to_string())?.ok_or("the machine is not known")?;
        if matches!(node.state, NodeState::Draining | NodeState::Retired) {
            return Ok(None);
        }
        let from = node.region;
        let to = self.stage.cluster.machines.last().ok_or("no machine")?.region.clone();
        let request = [self.attempts as u8; 16];
        let epoch = view.intent().map_err(|e| e.to_string())?.epoch;
        Ok(self.order(Command::Migrate { request, epoch, from, to, cold: true }))
    }

    /// Whether the migration is complete: the node is retired, and its verification record is
    /// closed and shows no missing shards.
    fn has_migrated(&mut self) -> Result<bool, Violation> {
        let view = self.stage.view()?;
        let target = self.stage.cluster.machines[self.target].id;
        let known = view.node(target).map_err(|e| e.to_string())?;
        if known.is_none_or(|node| node.state != NodeState::Retired) {
            return Ok(false);
        }
        self.stage.cluster.decommission(self.target);
        let rows = view.verifications().map_err(|e| e.to_string())?;
        let of_target = |row: &&Verification| row.subject == Subject::Node(target);
        let row = rows.iter().map(|(_, row)| row).find(of_target).ok_or("heals: retired without a record")?;
        if row.ended_ms.is_some() && (row.short > 0 || row.stripes == 0) {
            return Err(format!("heals: what was moved is recorded as {row:?}"));
        }
        let open = !view.migrations().map_err(|e| e.to_string())?.is_empty();
        Ok(!open && row.ended_ms.is_some() && self.at_rest()?)
    }

    /// Changes the repository's policy, so that its packs must be re-encoded.
    fn order_recode(&mut self) -> Result<Option<Attempt>, Violation> {
        let view = self.stage.view()?;
        let repos = view.repos(None, 1).map_err(|e| e.to_string())?.rows;
        let repo = repos.first().ok_or("there is no repository")?;
        let policy = new_policy();
        if repo.policy == policy {
            return Ok(None);
        }
        let scheme = self.wanted()?;
        let change = RepoChange::SetPolicy { policy, scheme };
        Ok(self.order(Command::ChangeRepository { repo: repo.id, change }))
    }

    /// The erasure scheme of the new policy on the current nodes.
    fn wanted(&self) -> Result<Scheme, Violation> {
        let nodes = self.stage.view()?.nodes().map_err(|e| e.to_string())?;
        policy::compile(&new_policy(), &nodes).map_err(|e| e.to_string())
    }

    /// Proposes a command, through a different node on each attempt.
    fn order(&self, command: Command) -> Option<Attempt> {
        let cluster = &self.stage.cluster;
        let count = cluster.machines.len();
        let running = (0..count).map(|n| (n + self.attempts as usize) % count);
        let found = running.filter_map(|at| Some((cluster.node(at)?, cluster.scope(at)?))).next();
        let (node, scope) = found?;
        let order = scope.spawn(self.attempts, async move { node.shared().propose(command).await.is_ok() });
        Some(order.map(|_| Ok(None)).boxed())
    }

    /// Whether the flow has completed.
    fn is_done(&mut self) -> Result<bool, Violation> {
        self.stage.note_holders()?;
        match self.flow {
            Flow::EncodeAndCommit => Ok(self.acknowledged),
            Flow::Repair => Ok(self.stage.all_whole()?.is_ok() && self.at_rest()?),
            // The old packs must be gone too.
            Flow::Recode => {
                let wanted = self.wanted()?;
                Ok(self.stage.packs()?.iter().all(|pack| pack.stripe.scheme == wanted) && self.at_rest()?)
            }
            Flow::Migrate => self.has_migrated(),
            // The target's old copies are deleted, and the catalogue has recorded that.
            Flow::Drain | Flow::Gc => {
                let running = self.stage.cluster.running(self.target);
                Ok(running && self.stage.unrecorded()?.0.is_empty() && self.at_rest()?)
            }
        }
    }

    fn at_rest(&self) -> Result<bool, Violation> {
        Ok(self.stage.pending_work(self.drained())?.is_ok())
    }

    fn drained(&self) -> Option<NodeId> {
        let emptied = matches!(self.flow, Flow::Drain | Flow::Migrate);
        emptied.then(|| self.stage.cluster.machines[self.target].id)
    }

    /// Crashes the process at the chosen call and restarts it shortly afterwards.
    async fn stop(&mut self, label: Label) -> Result<(), Violation> {
        let at = self.stage.cluster.machines.iter().position(|machine| machine.label == label);
        match at {
            Some(at) => self.stage.cluster.crash(at, self.power),
            None => self.stage.agent.die(&self.stage.cluster.hub, self.power),
        }
        // Only for a backup. In other flows a shard may be corrupt, or the sweeping node may be
        // ahead of all other replicas.
        if self.flow == Flow::EncodeAndCommit {
            self.stage.check_durable()?;
        }
        sleep(DOWNTIME).await;
        match at {
            Some(at) if self.stage.cluster.retired(at) => {}
            Some(at) => self.stage.cluster.start(at),
            None => self.stage.agent = Agent::open(&mut self.stage.cluster).await?,
        }
        Ok(())
    }

    /// Checks that every acknowledged snapshot is on the disks and restores, and that a new backup
    /// succeeds.
    async fn check_result(&mut self, seen: &mut Seen) -> Result<(), Violation> {
        let drained = self.drained();
        let stage = &mut self.stage;
        stage.at_rest(drained).await?;
        stage.all_whole()?.map_err(|bad| format!("heals: {bad}"))?;
        stage.verify_all().await?;
        stage.edit();
        stage.must_back_up().await?;
        stage.check_durable()?;
        stage.verify_all().await?;
        let (forgotten, orphans) = stage.unrecorded()?;
        seen.orphans = orphans;
        event!(stage.world, 0, "{} copies forgotten, {orphans} never recorded", forgotten.len());
        match forgotten.first() {
            // In other flows an interrupted rebuild may leave an orphan where a copy was before
            // (docs/guarantees.md).
            Some(file) if matches!(self.flow, Flow::Drain | Flow::Gc | Flow::Migrate) => {
                Err(format!("heals: {file} was condemned but not deleted"))
            }
            _ => Ok(()),
        }
    }
}

/// A policy that gives a different erasure scheme on the same machines.
fn new_policy() -> Policy {
    "1 node".parse().expect("a valid policy")
}

/// Ignores ordinary failures, because they promise nothing. Only a violation ends the run.
fn ignore_refusal(ended: Result<Option<Promise>, Failure>) -> Result<Option<Promise>, Violation> {
    match ended {
        Ok(promise) => Ok(promise),
        Err(Failure::Refused(_) | Failure::Died) => Ok(None),
        Err(Failure::Broken(violation)) => Err(violation),
    }
}
