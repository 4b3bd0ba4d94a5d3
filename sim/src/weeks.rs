//! The scripted `weeks` scenario: the cluster applies a retention policy over weeks of virtual
//! time. One machine has a wrong clock, and machines lose power at random. The expected snapshots
//! are computed here with a correct clock.

use crate::agent::{Agent, Failure, Promise};
use crate::clock::{now_ms, now_secs};
use crate::cluster::{COLLECT_EVERY, Cluster, Settings, Violation};
use crate::entropy::Rng;
use crate::event;
use crate::plan::Layout;
use crate::tree::{self, Tree};
use crate::world::World;
use farshore_client::Error;
use farshore_client::api::ClusterStatus;
use farshore_client::list::Filter;
use farshore_core::catalogue::{Lock, LockMode};
use farshore_core::retention::{Candidate, Policy, evaluate};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Nodes in each region.
const REGIONS: [usize; 3] = [2; 3];
/// Number of backups, and the most hours between two of them.
const BACKUPS: u64 = 14;
const HOURS_MAX: u64 = 48;
const HOUR_MS: u64 = 3_600_000;
/// Longest lock. It outlasts some runs.
const LOCKED_HOURS_MAX: u64 = 400;
/// Most time between the commit of a small backup and the client's check of its commit time.
const COMMITTED_MS: u64 = 30_000;
/// Largest skew of the one wrong clock.
const YEAR_MS: u64 = 366 * 24 * HOUR_MS;
/// Timeout for a healthy cluster to become ready or to apply retention.
const READY_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The retention policies to choose from.
const POLICIES: [&str; 5] =
    ["last=3", "daily=4", "last=1 weekly=3", "hourly=2 within=4d", "daily=2 within-weekly=1m"];

/// The state of the scenario.
struct Weeks {
    world: World,
    rng: Rng,
    cluster: Cluster,
    agent: Agent,
    tree: Tree,
    policy: Policy,
    /// Snapshots that must still exist.
    left: Vec<(Arc<Promise>, Candidate)>,
}

/// Runs the scenario from bootstrap to the last check.
pub async fn weeks(world: &World) -> Result<(), Violation> {
    let mut weeks = Weeks::begin(world).await?;
    for backup in 0..BACKUPS {
        weeks.wait_healthy().await?;
        if backup % (BACKUPS / 2) == 1 {
            weeks.set_policy().await?;
        }
        weeks.advance_time().await?;
        weeks.back_up().await?;
        weeks.maybe_cut_power().await;
        weeks.wait_for_retention().await?;
    }
    weeks.wait_healthy().await?;
    for (promise, _) in &weeks.left {
        weeks.agent.verify(promise).await?;
    }
    weeks.world.taint().leak().map_or(Ok(()), Err)
}

impl Weeks {
    async fn begin(world: &World) -> Result<Self, Violation> {
        let mut rng = Rng::new(world.seed(), 0x5745);
        let layout = Layout::of(REGIONS.to_vec());
        let mut cluster = Cluster::new(world.clone(), &layout, Settings::default())?;
        cluster.hub.set_latency(300, 2_000);
        (0..cluster.machines.len()).for_each(|at| cluster.start(at));
        let agent = Agent::create(&mut cluster, layout.nodes(), READY_TIMEOUT).await?;
        let skewed = rng.below(layout.nodes() as u64) as usize;
        cluster.set_clock(skewed, rng.range(0, 2 * YEAR_MS) as i64 - YEAR_MS as i64);
        let tree = tree::grow(&mut rng, 0, now_secs(world));
        let world = world.clone();
        let policy = Policy::default();
        let left = Vec::new();
        Ok(Weeks { world, rng, cluster, agent, tree, policy, left })
    }

    /// Waits until every node is up.
    async fn wait_healthy(&self) -> Result<(), Violation> {
        let deadline = Instant::now() + READY_TIMEOUT;
        // The cluster may not notice a short outage, so its status alone is not enough.
        while self.cluster.one_not_running().is_some() {
            if Instant::now() > deadline {
                return Err("live: a node does not start".into());
            }
            sleep(POLL_INTERVAL).await;
        }
        let up = |s: &ClusterStatus| !s.stale && s.nodes.iter().all(|n| n.node.state.takes_shards());
        self.agent.until(READY_TIMEOUT, "live: the cluster does not come back", up).await
    }

    /// Makes a call that must succeed, because no fault is active.
    async fn must_call<T: Send + 'static>(
        &self,
        call: impl Future<Output = Result<T, Error>> + Send + 'static,
    ) -> Result<T, Violation> {
        self.agent.begin_call(call).await.map_err(|failure| match failure {
            Failure::Broken(violation) => violation,
            failure => format!("live: no fault was active, but a call failed: {failure:?}"),
        })
    }

    /// Sets a random retention policy.
    async fn set_policy(&mut self) -> Result<(), Violation> {
        let text = POLICIES[self.rng.below(POLICIES.len() as u64) as usize];
        event!(self.world, 0, "act: the policy is {text}");
        self.policy = text.parse().map_err(|e| format!("setup: {e}"))?;
        let repository = self.agent.repository(0);
        self.must_call(async move { repository.set_retention(Some(text.into())).await }).await
    }

    /// Advances time by up to two days, to half past an hour. No hour, day or lock ends near that
    /// time.
    async fn advance_time(&mut self) -> Result<(), Violation> {
        let now = now_ms(&self.world);
        let then = (now / HOUR_MS + self.rng.range(1, HOURS_MAX)) * HOUR_MS + HOUR_MS / 2;
        self.world.sleep_through(then - now);
        event!(self.world, 0, "act: {} hours later", (then - now) / HOUR_MS);
        let deadline = Instant::now() + READY_TIMEOUT;
        loop {
            let repository = self.agent.repository(0);
            let (_, catalogue_ms) = self.must_call(async move { repository.settings().await }).await?;
            if catalogue_ms >= then {
                let client = self.agent.client().clone();
                return self.must_call(async move { client.operator()?.confirm_time(then).await }).await;
            }
            if Instant::now() > deadline {
                return Err(
                    "locked: catalogue time does not advance, although only one clock is wrong".into()
                );
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Makes a backup, and sometimes locks it.
    async fn back_up(&mut self) -> Result<(), Violation> {
        // Add only a few kilobytes, so that no snapshot is flagged as suspect.
        tree::plant(&mut self.rng, &mut self.tree, self.world.taint());
        let promise = self.agent.begin_back_up(&self.tree).acknowledged().await?;
        let promise = promise.map_err(|e| format!("live: a backup was refused: {e}"))?;
        let repository = self.agent.repository(0);
        let listed = self.must_call(async move { repository.snapshots(&Filter::default()).await }).await?;
        let Some(newest) = listed.last().filter(|newest| newest.id.to_string() == promise.id) else {
            return Err(format!("agree: snapshot {} is not the newest that is listed", promise.id));
        };
        let id = newest.id;
        let committed_ms = newest.committed_ms;
        let now = now_ms(&self.world);
        if !(now - COMMITTED_MS..=now).contains(&committed_ms) {
            return Err(format!("locked: catalogue time was {committed_ms}, and it is {now} now"));
        }
        let locked_hours = self.rng.range(HOURS_MAX, LOCKED_HOURS_MAX);
        let locked_until_ms = self.rng.one_in(3).then_some((now / HOUR_MS + locked_hours) * HOUR_MS);
        if let Some(until_ms) = locked_until_ms {
            let repository = self.agent.repository(0);
            let lock = Lock { mode: LockMode::Governance, until_ms };
            self.must_call(async move { repository.lock_snapshot(id, lock, false).await }).await?;
        }
        let candidate = Candidate {
            id,
            group: [0; 16],
            committed_ms,
            utc_offset_min: None,
            label_ms: committed_ms,
            bytes: 1,
            tags: Vec::new(),
            partial: false,
            verified: false,
            locked_until_ms,
        };
        self.left.push((Arc::new(promise), candidate));
        Ok(())
    }

    /// Half of the time, briefly cuts power to a machine. It may be the one about to apply
    /// retention.
    async fn maybe_cut_power(&mut self) {
        if self.rng.one_in(2) {
            let at = self.rng.below(self.cluster.machines.len() as u64) as usize;
            sleep(Duration::from_millis(self.rng.range(1, 4_000))).await;
            self.cluster.crash(at, true);
            sleep(Duration::from_millis(self.rng.range(1, 12_000))).await;
            self.cluster.start(at);
        }
    }

    /// Waits until the snapshots that the policy drops are gone. Kept and locked snapshots must be
    /// listed throughout.
    async fn wait_for_retention(&mut self) -> Result<(), Violation> {
        // Give the leader time to evaluate the new snapshot, so that excess deletion is detected.
        sleep(COLLECT_EVERY * 2).await;
        let policy = &self.policy;
        let all: Vec<Candidate> = self.left.iter().map(|(_, candidate)| candidate.clone()).collect();
        let verdicts = evaluate(policy, now_ms(&self.world), &all);
        let stay: BTreeSet<String> =
            verdicts.iter().filter(|verdict| verdict.kept()).map(|verdict| verdict.id.to_string()).collect();
        let deadline = Instant::now() + READY_TIMEOUT;
        loop {
            match self.agent.begin_list(0).await {
                Ok(there) => {
                    if let Some(id) = stay.iter().find(|id| !there.contains(id)) {
                        return Err(format!("locked: \"{policy}\" keeps snapshot {id}, and it is gone"));
                    }
                    if there.len() == stay.len() {
                        break;
                    }
                }
                Err(Failure::Broken(violation)) => return Err(violation),
                // There may briefly be no leader.
                Err(_) => {}
            }
            if Instant::now() > deadline {
                let kept = stay.len();
                return Err(format!("heals: \"{policy}\" keeps {kept} snapshots, and more are still there"));
            }
            sleep(POLL_INTERVAL).await;
        }
        event!(self.world, 0, "{} of {} snapshots are left", stay.len(), all.len());
        self.left.retain(|(promise, _)| stay.contains(&promise.id));
        Ok(())
    }
}
