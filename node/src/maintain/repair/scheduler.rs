//! The leader's repair scheduler. It scans the catalogue page by page, queues the tasks that the
//! pure planner returns, and keeps some of them running. Its state is disposable: the next leader
//! plans again from the catalogue.

use crate::maintain::budgets::{BudgetExceeded, Traffic};
use crate::maintain::context::NodeContext;
use crate::maintain::membership::failure_detector::FailureDetector;
use crate::maintain::repair::admission::BudgetGate;
use crate::maintain::repair::backoff::Backoff;
use crate::maintain::repair::executor::{Moved, execute, expected_traffic};
use crate::maintain::repair::rebalancer::{Rebalancer, leaving_nodes};
use crate::maintain::repair::status::{Repairs, Workload};
use crate::plan::concurrency::{MoveWindow, RebuildLoad, rebuilds_at_once};
use crate::plan::{Rebuild, RepairScan, Task, plan_repair, take_turns};
use crate::worker::{Pace, WorkFailed, Worker};
use async_trait::async_trait;
use farshore_core::catalogue::Command;
use farshore_core::id::{NodeId, PackNo};
use farshore_core::limits::{REBUILDS_QUEUED_MAX, REPAIR_REPLAN_MS};
use farshore_core::mutant::{Mutant, mutant};
use farshore_core::topology::Region;
use farshore_proto::shard_client::GrpcShards;
use futures_util::future::{BoxFuture, FutureExt};
use futures_util::stream::{FuturesUnordered, StreamExt};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;
use tokio::time::Instant;

/// Packs read between yields.
const PACKS_PER_PAGE: usize = 256;
/// The pause after a scan is this multiple of its duration, so scans take about a tenth of the
/// time.
const SCAN_PAUSE_FACTOR: u32 = 10;
/// A scan that lasts longer than this, as over millions of packs, runs tasks between its pages.
const SCAN_BLOCKING_MAX: Duration = Duration::from_secs(1);
/// Pause while a rate limit is exceeded.
const RATE_PAUSE: Duration = Duration::from_millis(100);

/// A finished task, its result, the bytes that it rebuilt, and its duration.
type Outcome = (Rebuild, Result<Moved, WorkFailed>, u64, Duration);

/// The leader's worker that schedules repair, drains and rebalancing.
pub(crate) struct RepairScheduler {
    ctx: Arc<NodeContext>,
    health: FailureDetector,
    orders: Arc<GrpcShards>,
    status: Repairs,
    /// The term in which this node leads, if it does.
    leading: Option<u64>,
    /// Earliest time of the next scan, so that many unrepairable packs do not cause a busy loop.
    next_scan_at: Instant,
    /// When to scan even if tasks are queued, so that more urgent ones do not wait behind them.
    replan_at: Instant,
    /// The leaving nodes when the last scan began. A change overrides `next_scan_at`.
    leaving: Vec<NodeId>,
    /// The region of each node at the last complete `recheck_all`.
    rechecked_regions: BTreeMap<NodeId, Region>,
    queue: VecDeque<Rebuild>,
    /// The last scan found more tasks than the queue holds.
    queue_full: bool,
    running: FuturesUnordered<BoxFuture<'static, Outcome>>,
    /// The running tasks and their expected traffic. One per pack: a second task would find that
    /// the stripe's generation has changed.
    busy: BTreeMap<PackNo, (Rebuild, Traffic)>,
    gate: BudgetGate,
    backoff: Backoff,
    moves: MoveWindow,
}

/// The worker's name.
pub(crate) const NAME: &str = "repair";

#[async_trait]
impl Worker for RepairScheduler {
    fn name(&self) -> &'static str {
        NAME
    }

    /// Scans if necessary, starts tasks, and waits for one to finish. Tasks make progress only
    /// inside this call. A shutdown drops them, which is safe: they record their result last.
    async fn work(&mut self) -> Result<Pace, WorkFailed> {
        if !self.track_term() {
            return Ok(Pace::Idle);
        }
        if self.queue.is_empty() || self.gate.needs_rescan || Instant::now() >= self.replan_at {
            self.scan().await?;
        }
        self.start_tasks()?;
        self.publish();
        // A rate limit clears soon, so then drive the running tasks only briefly.
        let rate_limited = self.gate.blocked().is_some_and(BudgetExceeded::is_short);
        let next = self.running.next();
        let outcome =
            if rate_limited { tokio::time::timeout(RATE_PAUSE, next).await } else { Ok(next.await) };
        let outcome = match outcome {
            Ok(Some(outcome)) => outcome,
            Ok(None) if rate_limited => return Ok(Pace::Throttled(RATE_PAUSE)),
            Ok(None) => return Ok(Pace::Idle),
            Err(_) => return Ok(Pace::Busy),
        };
        self.finish(outcome);
        self.publish();
        Ok(Pace::Busy)
    }

    fn may_sleep(&self) -> bool {
        true
    }

    fn set_catching_up(&mut self, is_catching_up: bool) {
        if is_catching_up {
            self.next_scan_at = Instant::now();
        }
    }

    fn is_caught_up(&self, pace: Pace) -> bool {
        pace == Pace::Idle
    }

    async fn wait(&mut self) {
        tokio::time::sleep(self.ctx.timing.maintain_every).await;
    }
}

impl RepairScheduler {
    pub(crate) fn new(
        ctx: Arc<NodeContext>,
        health: FailureDetector,
        orders: Arc<GrpcShards>,
        status: Repairs,
    ) -> Self {
        RepairScheduler {
            ctx,
            health,
            orders,
            gate: BudgetGate::new(status.budgets()),
            status,
            leading: None,
            next_scan_at: Instant::now(),
            replan_at: Instant::now(),
            leaving: Vec::new(),
            rechecked_regions: BTreeMap::new(),
            queue: VecDeque::new(),
            queue_full: false,
            running: FuturesUnordered::new(),
            busy: BTreeMap::new(),
            backoff: Backoff::default(),
            moves: MoveWindow::default(),
        }
    }

    /// Resets all state if the term has changed. Returns whether this node leads.
    fn track_term(&mut self) -> bool {
        let term = self.ctx.leading();
        if term != self.leading {
            let ctx = self.ctx.clone();
            let health = self.health.clone();
            *self = Self::new(ctx, health, self.orders.clone(), self.status.clone());
            self.leading = term;
            self.status.reset();
        }
        term.is_some()
    }

    /// Refills the queue, if a scan is due. Without repairs to do, it rebalances.
    async fn scan(&mut self) -> Result<(), WorkFailed> {
        let began = Instant::now();
        let has_more = self.queue_full && self.is_drained();
        let leaving = leaving_nodes(&self.ctx)?;
        if began < self.next_scan_at && !has_more && !self.gate.needs_rescan && leaving == self.leaving {
            return Ok(());
        }
        // If this scan fails, the next one is due at once.
        (self.next_scan_at, self.gate.needs_rescan) = (began, false);
        self.backoff.expire(began);
        let queue_full = self.plan_repairs(began).await?;
        let mut took = began.elapsed();
        // Tasks started during the scan can empty a queue that had overflowed.
        if !queue_full && self.is_drained() && self.running.is_empty() {
            let unlisted = self.recheck_all(&leaving).await?;
            // The recheck is too rare to count towards the pause.
            let rechecked = Instant::now();
            if unlisted == 0 {
                let rebalancer = Rebalancer { ctx: &self.ctx, health: &self.health, leaving: &leaving };
                let backoff = &self.backoff;
                let busy = &self.busy;
                let may_start =
                    |task: &Rebuild| !backoff.delays(task, began) && !busy.contains_key(&task.pack);
                self.queue = rebalancer.plan(began, may_start).await?.into();
            } else {
                took = Duration::ZERO;
            }
            took += rechecked.elapsed();
        }
        (self.leaving, self.queue_full) = (leaving, queue_full);
        self.replan_at = Instant::now() + Duration::from_millis(REPAIR_REPLAN_MS);
        self.next_scan_at = Instant::now() + took * SCAN_PAUSE_FACTOR;
        Ok(())
    }

    /// Replaces the queue with the tasks for all packs that may need repair. Returns whether there
    /// were more than it holds.
    async fn plan_repairs(&mut self, began: Instant) -> Result<bool, WorkFailed> {
        let mut scan = RepairScan::new();
        let mut queue_full = false;
        // Tasks that wait for a daily budget must not crowd out the others.
        let check_budget = !self.gate.deferred().is_empty();
        self.queue.clear();
        self.gate.truncate_deferred(0);
        let free_space = self.health.free_space(&self.ctx, began)?;
        // Each page comes from a new view, which shows the tasks that have finished meanwhile.
        while let Some(mut page) = scan.step(&self.ctx.view()?, PACKS_PER_PAGE)? {
            page.room.clone_from(&free_space);
            let plan = plan_repair(&page, REBUILDS_QUEUED_MAX);
            if !plan.recheck.is_empty() {
                self.ctx.propose_leading(Command::Recheck { packs: plan.recheck }).await?;
            }
            for Task::Rebuild(task) in plan.tasks {
                if self.backoff.delays(&task, began) || self.busy.contains_key(&task.pack) {
                    continue;
                }
                if check_budget
                    && !task.is_urgent()
                    && self.gate.exceeds_daily_limit(&expected_traffic(&self.ctx, &task)?)
                {
                    self.gate.defer(task);
                } else {
                    self.queue.push_back(task);
                }
            }
            queue_full |= self.prioritise();
            if began.elapsed() > SCAN_BLOCKING_MAX {
                self.poll_running()?;
            }
            tokio::task::yield_now().await;
        }
        Ok(queue_full)
    }

    /// Keeps the most urgent tasks, and some of every repository. Returns whether any were cut.
    fn prioritise(&mut self) -> bool {
        self.queue.make_contiguous().sort_by_key(Rebuild::order);
        // A pack's tasks are alternatives: the first one recorded raises the stripe's generation,
        // and any other would move a shard for nothing.
        let mut packs = BTreeSet::new();
        self.queue.retain(|task| packs.insert(task.pack));
        take_turns(&mut self.queue);
        let overflows = self.queue.len() > REBUILDS_QUEUED_MAX;
        self.queue.truncate(REBUILDS_QUEUED_MAX);
        self.gate.truncate_deferred(REBUILDS_QUEUED_MAX - self.queue.len());
        overflows
    }

    /// Finds degraded packs that the catalogue does not list as such, and returns their number.
    ///
    /// The catalogue re-evaluates a pack when the pack changes, but not when one of its nodes
    /// returns in another region. So all packs are checked whenever the nodes' regions have
    /// changed. The check stops early if the `leaving` nodes change.
    async fn recheck_all(&mut self, leaving: &[NodeId]) -> Result<usize, WorkFailed> {
        let nodes = self.ctx.view()?.nodes()?;
        let counting: BTreeMap<NodeId, Region> = nodes
            .iter()
            .filter(|node| node.state.counts())
            .map(|node| (node.id, node.region.clone()))
            .collect();
        let now = nodes.into_iter().map(|node| (node.id, node.region)).collect();
        if self.rechecked_regions == now {
            return Ok(0);
        }
        let mut wrong = 0;
        let mut from = Some(PackNo(0));
        while let Some(start) = from {
            if leaving_nodes(&self.ctx)? != leaving {
                return Ok(wrong);
            }
            let view = self.ctx.view()?;
            let page = view.all_packs(start, PACKS_PER_PAGE)?;
            let mut packs = Vec::new();
            for pack in page.rows.iter().filter(|pack| !pack.stripe.at_target(|id| counting.get(&id))) {
                if !view.is_under_target(pack.no)? {
                    packs.push(pack.no);
                }
            }
            drop(view);
            if !packs.is_empty() {
                wrong += packs.len();
                self.ctx.propose_leading(Command::Recheck { packs }).await?;
            }
            from = page.next;
            tokio::task::yield_now().await;
        }
        self.rechecked_regions = now;
        Ok(wrong)
    }

    /// Keeps repair going during a long scan: finishes completed tasks and starts new ones.
    fn poll_running(&mut self) -> Result<(), WorkFailed> {
        if self.ctx.leading() != self.leading {
            return Err(WorkFailed("this node no longer leads".into()));
        }
        while let Some(Some(outcome)) = self.running.next().now_or_never() {
            self.finish(outcome);
        }
        self.start_tasks()?;
        self.publish();
        Ok(())
    }

    /// Starts queued tasks in order, as far as the concurrency limits and the budgets allow.
    fn start_tasks(&mut self) -> Result<(), WorkFailed> {
        let view = self.ctx.view()?;
        self.gate.set_limits(view.upkeep()?);
        let targets = view.nodes()?.iter().filter(|node| node.takes_shards()).count();
        let concurrency = rebuilds_at_once(targets);
        let mut load = RebuildLoad::of(self.busy.values().map(|(task, _)| task));
        self.gate.begin_round();
        while self.running.len() < concurrency + self.moves.size() {
            let is_busy = |task: &Rebuild| {
                let extra = self.moves.extra_for(task);
                self.running.len() >= concurrency + extra
                    || self.busy.contains_key(&task.pack)
                    || !load.admits(task, extra)
            };
            // Further moves must not keep a more urgent rebuild from its turn.
            if self.running.len() >= concurrency
                && self.queue.front().is_some_and(|next| self.moves.extra_for(next) == 0)
            {
                break;
            }
            let estimate = |task: &Rebuild| expected_traffic(&self.ctx, task);
            let Some((task, traffic)) = self.gate.admit(&mut self.queue, is_busy, estimate)? else { break };
            load.add(&task);
            self.start(task, traffic);
        }
        Ok(())
    }

    fn start(&mut self, task: Rebuild, traffic: Traffic) {
        self.busy.insert(task.pack, (task.clone(), traffic));
        let ctx = self.ctx.clone();
        let orders = self.orders.clone();
        self.running.push(Box::pin(async move {
            let made = AtomicU64::new(0);
            let began = Instant::now();
            let result = AssertUnwindSafe(execute(&ctx, &orders, &task, &made)).catch_unwind().await;
            let result = result.unwrap_or_else(|_| Err(WorkFailed("panicked; see the node's log".into())));
            (task, result, made.into_inner(), began.elapsed())
        }));
    }

    fn finish(&mut self, (task, result, made, took): Outcome) {
        self.moves.record(&task, result.is_ok().then_some(took));
        if (result.is_ok() || !mutant(Mutant::RepairGivesUp))
            && let Some((_, expected)) = self.busy.remove(&task.pack)
        {
            self.gate.settle(&expected, result.as_ref().ok().map(|moved| moved.load(&task)), made);
        }
        match result {
            Ok(moved) => {
                tracing::info!(pack = task.pack.0, index = task.index, to = %task.to, "shard rebuilt");
                self.status.record_success(&task, moved);
                self.backoff.record_success(&task);
            }
            // Garbage collection has dropped the pack meanwhile.
            Err(_) if matches!(self.ctx.view().and_then(|view| view.pack(task.pack)), Ok(None)) => {
                self.backoff.record_success(&task);
            }
            Err(error) => {
                tracing::warn!(pack = task.pack.0, index = task.index, to = %task.to, %error, "rebuild shard");
                self.status.record_failure(&error);
                self.backoff.record_failure(&task, Instant::now());
            }
        }
    }

    /// Whether no task is queued or deferred.
    fn is_drained(&self) -> bool {
        self.queue.is_empty() && self.gate.deferred().is_empty()
    }

    fn publish(&self) {
        let started = self.busy.values().map(|(task, _)| task).collect();
        let running = self.running.len();
        let queue = &self.queue;
        let queue_full = self.queue_full;
        self.status.publish(Workload { running, started, queue, queue_full }, &self.gate);
    }
}
