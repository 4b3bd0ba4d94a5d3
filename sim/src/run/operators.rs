//! Operator commands during a run: migrations, repair budgets and scrub pauses. They go through the
//! client library from a separate machine and are retried on failure. The cluster may refuse them.

use super::Run;
use super::status::StatusCall;
use super::undo::{Injected, Limit, Undo};
use crate::agent::{Agent, Failure};
use crate::cluster::Violation;
use crate::coverage::Tallies;
use crate::event;
use crate::plan::{Fault, NODES_MAX};
use farshore_client::{Client, Error};
use farshore_core::catalogue::{LinkBudget, Upkeep};
use farshore_core::topology::{Change, NodeState, Region};
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::sleep;

/// Attempts for each command.
const ATTEMPTS: u32 = 10;
/// Pause between attempts.
const RETRY_DELAY: Duration = Duration::from_secs(3);

/// The results of a command, as coverage keys.
pub(super) type CoverageKeys = Vec<&'static str>;
/// A finished command.
pub(super) type CommandResult = Result<CoverageKeys, Failure>;

/// The operators' client and their commands in flight.
#[derive(Default)]
pub(crate) struct Operators {
    agent: Option<Arc<Agent>>,
    in_flight: FuturesUnordered<BoxFuture<'static, CommandResult>>,
    /// If set, migrations that have not started are abandoned.
    stopped: Arc<AtomicBool>,
    /// A cold migration was requested and is not visible in the catalogue yet.
    cold: Arc<AtomicBool>,
}

impl Operators {
    /// Sets the client that operators use.
    pub(super) fn begin(&mut self, agent: Agent) {
        self.agent = Some(Arc::new(agent));
    }
    /// Kills the client with its commands.
    pub(super) fn kill(&mut self, hub: &crate::net::Hub) {
        self.agent.take().into_iter().for_each(|agent| agent.die(hub, true));
    }
    pub(super) fn ask_status(&self) -> Option<StatusCall> {
        let client = self.client()?;
        Some(self.agent.as_ref()?.begin_call(async move { client.detailed_status().await }))
    }
    /// Abandons the migrations that have not started.
    pub(super) fn stop(&self) {
        self.stopped.store(true, Ordering::Relaxed);
    }
    /// Whether writes may be refused by a migration that no replica shows yet.
    pub(super) fn has_asked_cold(&self) -> bool {
        self.cold.load(Ordering::Relaxed)
    }
    /// Records that a cold migration is now visible in the catalogue.
    pub(super) fn note_cold(&self) {
        self.cold.store(false, Ordering::Relaxed);
    }
    /// Whether no command is in flight.
    pub(super) fn idle(&self) -> bool {
        self.in_flight.is_empty()
    }
    /// Waits for the next command to finish.
    pub(super) async fn next(&mut self) -> Option<CommandResult> {
        self.in_flight.next().await
    }
    pub(super) fn label(&self) -> Option<crate::net::Label> {
        self.agent.as_ref().map(|agent| agent.label())
    }
    fn client(&self) -> Option<Client> {
        self.agent.as_ref().map(|agent| agent.client().clone())
    }
    fn submit(&mut self, command: impl Future<Output = CoverageKeys> + Send + 'static) {
        let Some(agent) = &self.agent else { return };
        let ended = agent.begin_call(async move { Ok(command.await) });
        self.in_flight.push(ended);
    }
}

/// A request to migrate one region into another.
#[derive(Clone)]
struct MigrationRequest {
    from: Region,
    to: Region,
    /// Nodes that the destination region must have first.
    nodes_needed: usize,
    cold: bool,
    cancel_after: Option<Duration>,
}

impl Run<'_> {
    /// Records the outcome of a command.
    pub(super) fn finish_command(&mut self, ended: CommandResult) -> Result<(), Violation> {
        match ended {
            Ok(outcome) => {
                for what in outcome {
                    event!(self.world, 0, "order: {what}");
                    Tallies::add(&mut self.tallies.upkeep, what);
                }
                Ok(())
            }
            Err(Failure::Broken(violation)) => Err(violation),
            Err(Failure::Refused(_) | Failure::Died) => Ok(()),
        }
    }

    /// Adds machines for the destination region if it is new, and requests the migration once they
    /// have joined.
    pub(super) fn migrate(&mut self, fault: &Fault) -> Result<Option<Injected>, Violation> {
        let Fault::Migrate { region, into, cold, cancel, for_ms } = *fault else { return Ok(None) };
        let count = self.plan.layout.regions.len();
        let machines = &self.cluster.machines;
        let number = region % count;
        let inside = self.cluster.in_service().filter(|at| machines[*at].region_no == number).count();
        let newest = machines.iter().map(|machine| machine.region_no).max().unwrap_or(0);
        let to = into.map_or(newest + 1, |other| other % count);
        let Some(client) = self.operators.client() else { return Ok(None) };
        if inside == 0 || to == number || (into.is_none() && machines.len() + inside > NODES_MAX) {
            return Ok(None);
        }
        let fresh = if into.is_none() { inside } else { 0 };
        for _ in 0..fresh {
            let at = self.cluster.add(to)?;
            self.cluster.start(at);
        }
        let name = |number| {
            let mut here = self.cluster.machines.iter().filter(|machine| machine.region_no == number);
            here.next().map(|machine| machine.region.clone())
        };
        let (Some(from), Some(to)) = (name(number), name(to)) else { return Ok(None) };
        let cancel_after = cancel.then(|| Duration::from_millis(for_ms));
        let request = MigrationRequest { from, to, nodes_needed: fresh.max(1), cold, cancel_after };
        let stopped = self.operators.stopped.clone();
        let asked = self.operators.cold.clone();
        self.operators.submit(async move { request.execute(&client, &stopped, &asked).await });
        Ok(Some(Injected::default().undo([Undo::Nothing])))
    }

    pub(super) fn budget(&mut self, node_bytes_s: u64, link_bytes_s: u64) -> Option<Injected> {
        let regions: BTreeSet<Region> =
            self.cluster.machines.iter().map(|machine| machine.region.clone()).collect();
        let link = |from: &Region, to: &Region| LinkBudget {
            from: from.clone(),
            to: to.clone(),
            bytes_s: Some(link_bytes_s),
            bytes_day: None,
            micros_gib: 20_000,
        };
        let others = |from| regions.iter().filter(move |to| *to != from);
        let links: Vec<_> =
            regions.iter().flat_map(|from| others(from).map(move |to| link(from, to))).collect();
        let client = self.operators.client()?;
        self.operators.submit(async move {
            let set = |upkeep: &mut Upkeep| {
                upkeep.node_bytes_s = Some(node_bytes_s);
                upkeep.links = links.clone();
            };
            if change_upkeep(&client, set).await { vec!["budget set"] } else { Vec::new() }
        });
        Some(Injected::default().undo([Undo::Lift(Limit::Budget)]))
    }

    pub(super) fn pause_scrub(&mut self) -> Option<Injected> {
        let client = self.operators.client()?;
        self.operators.submit(async move {
            let paused = change_upkeep(&client, |upkeep| upkeep.scrub_paused = true).await;
            if paused { vec!["scrub paused"] } else { Vec::new() }
        });
        Some(Injected::default().undo([Undo::Lift(Limit::ScrubPaused)]))
    }

    pub(super) fn scrub_rarely(&mut self) -> Option<Injected> {
        const YEAR_MS: u64 = 365 * 86_400_000;
        let client = self.operators.client()?;
        self.operators.submit(async move {
            change_upkeep(&client, |upkeep| upkeep.scrub_every_ms = Some(YEAR_MS)).await;
            Vec::new()
        });
        Some(Injected::default())
    }

    pub(super) fn lift(&mut self, which: Limit) {
        let Some(client) = self.operators.client() else { return };
        self.operators.submit(async move {
            let lift = |upkeep: &mut Upkeep| match which {
                Limit::Budget => (upkeep.node_bytes_s, upkeep.links) = (None, Vec::new()),
                Limit::ScrubPaused => upkeep.scrub_paused = false,
            };
            match (change_upkeep(&client, lift).await, which) {
                (false, _) => Vec::new(),
                (true, Limit::Budget) => vec!["budget lifted"],
                (true, Limit::ScrubPaused) => vec!["scrub resumed"],
            }
        });
    }
}

impl MigrationRequest {
    async fn execute(&self, client: &Client, stopped: &AtomicBool, asked: &AtomicBool) -> CoverageKeys {
        let mut begun = false;
        for _ in 0..ATTEMPTS {
            if begun || stopped.load(Ordering::Relaxed) {
                break;
            }
            begun = self.begin(client, asked).await.unwrap_or(false);
            if !begun {
                sleep(RETRY_DELAY).await;
            }
        }
        if !begun {
            return vec!["migrations not begun"];
        }
        let mut outcome = vec![if self.cold { "cold migrations ordered" } else { "migrations ordered" }];
        if let Some(after) = self.cancel_after {
            sleep(after).await;
            if cancel(client, &self.from).await {
                outcome.push("migrations called off");
            }
        }
        outcome
    }

    /// Starts the migration. Returns false if the cluster is not ready for it.
    async fn begin(&self, client: &Client, asked: &AtomicBool) -> Result<bool, Error> {
        let operator = client.operator()?;
        let nodes = client.topology().await?.nodes;
        let available = nodes.iter().filter(|node| node.region == self.to && node.takes_shards()).count();
        if available < self.nodes_needed {
            return Ok(false);
        }
        let plan = operator.plan_migration(&self.from, &self.to).await?;
        if !plan.refused.is_empty() {
            return Ok(false);
        }
        asked.fetch_or(self.cold, Ordering::Relaxed);
        operator.migrate(plan.epoch, &self.from, &self.to, self.cold).await.map(|_| true)
    }
}

/// Cancels a migration. Returns false if there is none or the cluster does not respond.
pub(super) async fn cancel(client: &Client, from: &Region) -> bool {
    for _ in 0..ATTEMPTS {
        let Ok(operator) = client.operator() else { return false };
        if let Ok(plan) = operator.plan(&[], &[]).await {
            match operator.cancel_migration(plan.epoch, from).await {
                Ok(_) => return true,
                Err(Error::Invalid(_)) => return false,
                Err(_) => {}
            }
        }
        sleep(RETRY_DELAY).await;
    }
    false
}

/// Changes the maintenance settings. Returns false if the cluster does not respond.
async fn change_upkeep(client: &Client, change: impl Fn(&mut Upkeep)) -> bool {
    for _ in 0..ATTEMPTS {
        let Ok(operator) = client.operator() else { return false };
        if let Ok(mut upkeep) = operator.upkeep().await {
            change(&mut upkeep);
            if operator.set_upkeep(upkeep).await.is_ok() {
                return true;
            }
        }
        sleep(RETRY_DELAY).await;
    }
    false
}

/// Resets the maintenance settings, and removes the nodes in `gone` that the cluster has declared
/// lost.
pub(super) async fn reset_and_remove_lost(
    client: Client,
    gone: BTreeSet<farshore_core::id::NodeId>,
) -> Result<(), String> {
    let to_text = |error: Error| error.to_string();
    let operator = client.operator().map_err(to_text)?;
    if operator.upkeep().await.map_err(to_text)? != Upkeep::default() {
        operator.set_upkeep(Upkeep::default()).await.map_err(to_text)?;
    }
    let nodes = client.topology().await.map_err(to_text)?.nodes;
    let lost = nodes.iter().filter(|node| node.state == NodeState::Lost && gone.contains(&node.id));
    let remove: Vec<Change> = lost.map(|node| Change::Remove(node.id)).collect();
    if remove.is_empty() {
        return Ok(());
    }
    let epoch = operator.plan(&[], &[]).await.map_err(to_text)?.epoch;
    operator.apply(epoch, &remove, true, false).await.map_err(to_text).map(drop)
}
