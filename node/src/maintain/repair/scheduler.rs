//! The leader's side of repair: reads the catalogue page by page, has the pure planner turn pages into tasks, and keeps
//! a few of them running. All it remembers may be forgotten: the next leader plans again from what is recorded.

use crate::catalogue::View;
use crate::maintain::Shared;
use crate::maintain::repair::budget::{Budgets, Held, Load as Moving};
use crate::maintain::repair::executor::{self, Moved};
use crate::maintain::repair::throughput::Speed;
use crate::plan::rebalance::{Fill, Fills, plan_rebalance};
use crate::plan::{Priority, Rebuild, RepairScan, Task, leaves, packs_of, plan_repair, take_turns};
use crate::worker::{Pace, WorkFailed, Worker};
use async_trait::async_trait;
use farshore_core::catalogue::Command;
use farshore_core::id::{NodeId, PackNo, StripeId};
use farshore_core::limits::{
    BUILDS_IN_FLIGHT_MAX, DISK_RESERVE_BYTES, NODES_PER_REBUILD, REBUILD_PAUSE_MAX_MS, REBUILD_PAUSE_MIN_MS,
    REBUILDS_IN_FLIGHT_MAX, REBUILDS_QUEUED_MAX, REPAIR_REPLAN_MS, REPAIRS_SHOWN_MAX, SWEEP_COPIES_MAX,
};
use farshore_core::mutant::{Mutant, mutant};
use farshore_core::topology::{NodeRecord, NodeState, Region};
use futures_util::future::{BoxFuture, FutureExt};
use futures_util::stream::{FuturesUnordered, StreamExt};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::panic::AssertUnwindSafe;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::time::Instant;

/// What repair has been doing since this node began to lead.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RepairState {
    /// Tasks planned and not begun.
    pub queued: u64,
    /// Tasks under way.
    pub running: u64,
    /// Shards rebuilt.
    pub rebuilt: u64,
    /// Of those, shards that their node still had.
    pub kept: u64,
    /// Tasks that failed; each is planned again.
    pub failed: u64,
    /// The last failure, kept after it has been overcome.
    pub last_error: String,
    /// Bytes moved from one region to another.
    pub links: BTreeMap<(Region, Region), u64>,
    /// What would have been moved between regions if each shard were sent as it is.
    pub singly: u64,
    /// Nodes that sent sums which are not those of their shards.
    pub liars: BTreeSet<NodeId>,
    /// When that was.
    pub failed_at: Option<Instant>,
    /// Bytes of the shards queued and under way.
    pub bytes: u64,
    /// More would be queued if there were room.
    pub queue_full: bool,
    /// The first of what is under way, then of what is queued.
    pub urgent: Vec<Urgent>,
    /// How fast it has been.
    pub speed: Speed,
    /// Why what is queued waits; empty if it does not.
    pub held: String,
    /// Millionths of the currency unit that the shards moved in this day have cost.
    pub spent_micros: u64,
}

impl RepairState {
    fn note(&mut self, moved: Moved) {
        self.singly += moved.singly;
        self.kept += u64::from(moved.kept);
        self.liars.extend(moved.liars);
        for (from, bytes) in moved.crossed {
            *self.links.entry((from, moved.to.clone())).or_default() += bytes;
        }
    }
}

/// A task, for people.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Urgent {
    /// Which stripe.
    pub stripe: StripeId,
    /// Of which pack.
    pub pack: PackNo,
    /// Which of its shards.
    pub index: u8,
    /// Who shall hold it.
    pub to: NodeId,
    /// How urgent it is.
    pub priority: Priority,
    /// Under way.
    pub running: bool,
}

impl Urgent {
    fn of(task: &Rebuild, running: bool) -> Self {
        let Rebuild { stripe, pack, index, to, priority, .. } = *task;
        Urgent { stripe, pack, index, to, priority, running }
    }
}

/// The state, for the status.
#[derive(Default)]
pub struct Repairs(Mutex<RepairState>);

impl Repairs {
    /// As of now.
    pub fn get(&self) -> RepairState {
        self.state().clone()
    }
    fn state(&self) -> MutexGuard<'_, RepairState> {
        self.0.lock().expect("no holder of this lock panics")
    }
}

/// Packs read at a time.
const PACKS_PER_LOOK: usize = 256;
/// Looking takes at most about a tenth of the leader's time.
const LOOK_PAUSE_FACTOR: u32 = 10;
/// Repair does not wait for a look that takes longer, as one over millions of packs does.
const LOOK_ALONE: Duration = Duration::from_secs(1);

/// With the bytes that were made.
type Outcome = (Rebuild, Result<Moved, WorkFailed>, u64);

/// Queued tasks that are asked whether their budgets allow them, each time that there is room for one.
const ASKED_MAX: usize = 64;
/// Shards that move to an emptier node before it is asked again how full they are.
const LEVELLED_AT_ONCE_MAX: usize = 64;
/// Pause while a rate is exceeded.
const RATE_PAUSE: Duration = Duration::from_millis(100);

/// The worker.
pub struct Repair {
    shared: Arc<Shared>,
    /// Term in which this node began to lead, while it does.
    leading: Option<u64>,
    /// Not before: a look over many packs that need repair and cannot have it is not repeated at once.
    next_look: Instant,
    /// Nodes whose shards needed another home when the last look began: those of others do not wait for the next.
    left: Vec<NodeId>,
    /// Then a look is taken although tasks are queued: what has become more urgent since must not wait behind them.
    replan_at: Instant,
    queue: VecDeque<Rebuild>,
    /// Tasks whose budget is used up for the day: the others do not wait behind them.
    aside: Vec<Rebuild>,
    /// Another day has begun for them, or other limits hold: they do not wait for the next look, which can be hours away.
    eased: bool,
    running: FuturesUnordered<BoxFuture<'static, Outcome>>,
    /// Running tasks by their pack: a second task of a pack would find another generation.
    busy: BTreeMap<PackNo, (Rebuild, Moving)>,
    budgets: Budgets,
    /// Why the first task that could not begin had to wait.
    held: Option<Held>,
    /// Why the last of those that were put aside was.
    used_up: Option<Held>,
    /// The last look has found more than the queue takes.
    queue_full: bool,
    /// Tasks that failed lately: not before, and how long the next pause is. Bounded by the queue.
    resting: BTreeMap<(PackNo, u8, NodeId), (Instant, u64)>,
    /// Where the nodes were when all packs were last compared with the list of those under target.
    compared: BTreeMap<NodeId, Region>,
}

impl Repair {
    /// A worker that knows of no term yet.
    pub fn new(shared: Arc<Shared>) -> Self {
        Repair {
            shared,
            leading: None,
            next_look: Instant::now(),
            left: Vec::new(),
            replan_at: Instant::now(),
            queue: VecDeque::new(),
            aside: Vec::new(),
            eased: false,
            running: FuturesUnordered::new(),
            busy: BTreeMap::new(),
            budgets: Budgets::new(Instant::now()),
            held: None,
            used_up: None,
            queue_full: false,
            resting: BTreeMap::new(),
            compared: BTreeMap::new(),
        }
    }

    /// Everything remembered belongs to one term of office.
    fn note_term(&mut self) -> bool {
        let term = self.shared.leading();
        if term != self.leading {
            *self = Repair { leading: term, ..Repair::new(self.shared.clone()) };
            *self.shared.repairs.state() = RepairState::default();
        }
        term.is_some()
    }

    /// Begins what there is room for and budgets allow, as it is queued.
    fn fill(&mut self) -> Result<(), WorkFailed> {
        let view = self.shared.view()?;
        self.eased |= self.budgets.limit(view.upkeep()?, Instant::now()) && !self.aside.is_empty();
        let able = view.nodes()?.iter().filter(|node| node.takes_shards()).count();
        let at_once = (able / NODES_PER_REBUILD).clamp(REBUILDS_IN_FLIGHT_MAX, BUILDS_IN_FLIGHT_MAX);
        self.held = None;
        while self.running.len() < at_once {
            let Some((task, load)) = self.next()? else { return Ok(()) };
            self.budgets.charge(&load);
            self.busy.insert(task.pack, (task.clone(), load));
            let shared = self.shared.clone();
            self.running.push(Box::pin(async move {
                let made = AtomicU64::new(0);
                let rebuilt = AssertUnwindSafe(executor::rebuild(&shared, &task, &made)).catch_unwind().await;
                let outcome =
                    rebuilt.unwrap_or_else(|_| Err(WorkFailed("it panicked; the log says where".into())));
                (task, outcome, made.into_inner())
            }));
        }
        Ok(())
    }

    /// Takes the first queued task that may begin off the queue, and says what it is expected to move.
    fn next(&mut self) -> Result<Option<(Rebuild, Moving)>, WorkFailed> {
        let (mut at, mut held_back) = (0, 0);
        while let Some(task) = self.queue.get(at).filter(|_| held_back < ASKED_MAX) {
            if self.busy.contains_key(&task.pack) {
                at += 1;
                continue;
            }
            let load = executor::expected(&self.shared, task)?;
            let held = self.budgets.may_begin(&load, Instant::now()).err();
            match &held {
                None => return Ok(self.queue.remove(at).map(|task| (task, load))),
                Some(held) if held.is_short() => (at, held_back) = (at + 1, held_back + 1),
                Some(held) => {
                    self.used_up = Some(held.clone());
                    self.aside.extend(self.queue.remove(at));
                }
            }
            self.held = self.held.take().or(held);
        }
        Ok(None)
    }

    /// Whether a task has to wait for another day.
    fn waits_for_a_day(&mut self, task: &Rebuild) -> Result<bool, WorkFailed> {
        let load = executor::expected(&self.shared, task)?;
        Ok(self.budgets.may_begin(&load, Instant::now()).is_err_and(|held| !held.is_short()))
    }

    fn settle(&mut self, (task, outcome, made): Outcome) {
        let begun = match outcome.is_ok() || !mutant(Mutant::RepairGivesUp) {
            true => self.busy.remove(&task.pack),
            false => None,
        };
        if let Some((_, expected)) = begun {
            let moved = outcome.as_ref().map(|moved| moved.load(&task));
            // Regions send side by side: for a shard that nobody keeps, each has sent so much.
            let links = expected.links.keys().map(|link| (link.clone(), made)).collect();
            self.budgets.correct(&expected, &moved.unwrap_or(Moving { to: task.to, bytes: made, links }));
        }
        let key = (task.pack, task.index, task.to);
        let mut state = self.shared.repairs.state();
        match outcome {
            Ok(moved) => {
                tracing::info!(pack = task.pack.0, index = task.index, to = %task.to, "shard rebuilt");
                state.rebuilt += 1;
                if !moved.kept {
                    state.speed.note(task.bytes, Instant::now());
                }
                state.note(moved);
                self.resting.remove(&key);
            }
            Err(error) => {
                tracing::warn!(pack = task.pack.0, index = task.index, to = %task.to, %error, "rebuild shard");
                state.failed += 1;
                state.last_error = error.to_string();
                state.failed_at = Some(Instant::now());
                let pause_ms = self.resting.get(&key).map_or(REBUILD_PAUSE_MIN_MS, |(_, pause)| *pause);
                let until = Instant::now() + Duration::from_millis(pause_ms);
                self.resting.insert(key, (until, (pause_ms * 2).min(REBUILD_PAUSE_MAX_MS)));
            }
        }
    }

    /// One round over all packs that may need repair; keeps the most urgent tasks, and some of every repository.
    async fn look(&mut self) -> Result<(), WorkFailed> {
        let began = Instant::now();
        // There was more than the queue takes, and it is done with.
        let goes_on = self.queue_full && self.queue.is_empty() && self.aside.is_empty();
        let left = self.leaving()?;
        if began < self.next_look && !goes_on && !self.eased && left == self.left {
            return Ok(());
        }
        // If this one fails, it is taken again.
        (self.next_look, self.eased) = (began, false);
        self.resting.retain(|_, (until, pause_ms)| *until + Duration::from_millis(*pause_ms) > began);
        let (mut scan, mut queue_full) = (RepairScan::new(), false);
        // If a day's budget is used up, what waits for it must not take the room of what does not.
        let is_used_up = !self.aside.is_empty();
        // All of it is found again.
        self.queue.clear();
        self.aside.clear();
        // Each page from the newest view: what the tasks before have done shows in it.
        let room = self.shared.room(began)?;
        while let Some(mut page) = scan.step(&self.shared.view()?, PACKS_PER_LOOK)? {
            page.room.clone_from(&room);
            let plan = plan_repair(&page, REBUILDS_QUEUED_MAX);
            if !plan.recheck.is_empty() {
                self.shared.propose_leading(Command::Recheck { packs: plan.recheck }).await?;
            }
            for Task::Rebuild(task) in plan.tasks {
                if !self.may_begin(&task, began) {
                    continue;
                }
                match is_used_up && self.waits_for_a_day(&task)? {
                    true if self.aside.len() < REBUILDS_QUEUED_MAX => self.aside.push(task),
                    true => {}
                    false => self.queue.push_back(task),
                }
            }
            self.queue.make_contiguous().sort_by_key(Rebuild::order);
            // A pack's tasks are alternatives: the first one recorded raises its generation, and any other would move
            // a shard for nothing.
            let mut packs = BTreeSet::new();
            self.queue.retain(|task| packs.insert(task.pack));
            take_turns(&mut self.queue);
            queue_full |= self.queue.len() > REBUILDS_QUEUED_MAX;
            self.queue.truncate(REBUILDS_QUEUED_MAX);
            self.aside.truncate(REBUILDS_QUEUED_MAX - self.queue.len());
            if began.elapsed() > LOOK_ALONE {
                self.go_on()?;
            }
            tokio::task::yield_now().await;
        }
        let mut took = began.elapsed();
        // What was begun meanwhile can have emptied the queue although more was found than it takes.
        if !queue_full && self.queue.is_empty() && self.aside.is_empty() && self.running.is_empty() {
            let wrong = self.compare_all(&left).await?;
            // That comes too rarely for a rest.
            let compared = Instant::now();
            match wrong {
                0 => self.queue = self.level_out(began, &left).await?.into(),
                _ => took = Duration::ZERO,
            }
            took += compared.elapsed();
        }
        (self.left, self.queue_full) = (left, queue_full);
        self.replan_at = Instant::now() + Duration::from_millis(REPAIR_REPLAN_MS);
        self.next_look = Instant::now() + took * LOOK_PAUSE_FACTOR;
        Ok(())
    }

    /// In the midst of a look: settles what has ended, and begins the first of what was found so far.
    fn go_on(&mut self) -> Result<(), WorkFailed> {
        if self.shared.leading() != self.leading {
            return Err(WorkFailed("this node no longer leads".into()));
        }
        while let Some(Some(outcome)) = self.running.next().now_or_never() {
            self.settle(outcome);
        }
        self.fill()?;
        self.publish();
        Ok(())
    }

    /// Nodes whose shards need another home.
    fn leaving(&self) -> Result<Vec<NodeId>, WorkFailed> {
        let nodes = self.shared.view()?.nodes()?;
        Ok(nodes.iter().filter(|node| leaves(node)).map(|node| node.id).collect())
    }

    /// A pack is weighed when something about it changes, and not when a node of it comes back in another region. So whenever
    /// nodes are elsewhere than they were, all packs are, unless others than `left` leave meanwhile. How many were listed
    /// wrongly.
    async fn compare_all(&mut self, left: &[NodeId]) -> Result<usize, WorkFailed> {
        let nodes = self.shared.view()?.nodes()?;
        let counting: BTreeMap<NodeId, Region> = nodes
            .iter()
            .filter(|node| node.state.counts())
            .map(|node| (node.id, node.region.clone()))
            .collect();
        let now = nodes.into_iter().map(|node| (node.id, node.region)).collect();
        if self.compared == now {
            return Ok(0);
        }
        let (mut wrong, mut from) = (0, Some(PackNo(0)));
        while let Some(start) = from {
            if self.leaving()? != left {
                return Ok(wrong);
            }
            let view = self.shared.view()?;
            let page = view.all_packs(start, PACKS_PER_LOOK)?;
            let mut packs = Vec::new();
            for pack in page.rows.iter().filter(|pack| !pack.stripe.at_target(|id| counting.get(&id))) {
                if !view.is_under_target(pack.no)? {
                    packs.push(pack.no);
                }
            }
            drop(view);
            if !packs.is_empty() {
                wrong += packs.len();
                self.shared.propose_leading(Command::Recheck { packs }).await?;
            }
            from = page.next;
            tokio::task::yield_now().await;
        }
        self.compared = now;
        Ok(wrong)
    }

    /// While nothing is to be repaired, and no others than `left` leave: moves from a full node to an empty one of its region.
    async fn level_out(&mut self, began: Instant, left: &[NodeId]) -> Result<Vec<Rebuild>, WorkFailed> {
        let view = self.shared.view()?;
        let nodes = view.nodes()?;
        // Copies that were given up still fill their nodes until they are swept.
        if owes_sweeps(&view, &nodes)? || nodes.iter().any(|node| node.state == NodeState::Draining) {
            return Ok(Vec::new());
        }
        // Who has not said anything to this leader yet is not empty.
        let fill = |node: &NodeRecord| {
            let load = self.shared.health.of(node.id, node.state, began).load?;
            let most = load.used.saturating_add(load.free.saturating_sub(DISK_RESERVE_BYTES));
            Some((node.id, Fill { used: load.used, most }))
        };
        let mut fills = Fills(nodes.iter().filter(|node| node.takes_shards()).filter_map(fill).collect());
        let mut tasks = Vec::new();
        // The steepest may be one that nothing can go down, since its stripes lie on both nodes.
        for slope in fills.slopes(&nodes) {
            let mut from = Some(PackNo(0));
            while let Some(start) = from.filter(|_| tasks.len() < LEVELLED_AT_ONCE_MAX) {
                if self.leaving()? != left {
                    return Ok(tasks);
                }
                let (page, next) = packs_of(&view, slope.from, start, PACKS_PER_LOOK)?;
                let room = LEVELLED_AT_ONCE_MAX - tasks.len();
                let steps = plan_rebalance(&page, &slope, &mut fills, room);
                tasks.extend(steps.into_iter().filter(|task| self.may_begin(task, began)));
                from = next;
                tokio::task::yield_now().await;
            }
            if !tasks.is_empty() {
                break;
            }
        }
        Ok(tasks)
    }

    fn may_begin(&self, task: &Rebuild, now: Instant) -> bool {
        let rests =
            self.resting.get(&(task.pack, task.index, task.to)).is_some_and(|(until, _)| *until > now);
        !rests && !self.busy.contains_key(&task.pack)
    }

    fn publish(&self) {
        let mut state = self.shared.repairs.state();
        state.queued = (self.queue.len() + self.aside.len()) as u64;
        state.running = self.running.len() as u64;
        state.bytes = self
            .busy
            .values()
            .map(|(task, _)| task)
            .chain(&self.queue)
            .chain(&self.aside)
            .map(|task| task.bytes)
            .sum();
        let used_up = self.used_up.as_ref().filter(|_| !self.aside.is_empty());
        state.held = self.held.as_ref().or(used_up).map(ToString::to_string).unwrap_or_default();
        state.spent_micros = self.budgets.spent_micros();
        state.queue_full = self.queue_full;
        let running = self.busy.values().map(|(task, _)| Urgent::of(task, true));
        let queued = self.queue.iter().chain(&self.aside).map(|task| Urgent::of(task, false));
        state.urgent = running.chain(queued).take(REPAIRS_SHOWN_MAX).collect();
        // Who waits for a budget is at work: other work would wait as long.
        match self.running.is_empty() && self.held.is_none() {
            true => state.speed.pause(Instant::now()),
            false => state.speed.begin(Instant::now()),
        }
    }
}

/// Whether some node that takes shards has copies to delete, beside those that may be the last of a pack and stay.
fn owes_sweeps(view: &View, nodes: &[NodeRecord]) -> Result<bool, WorkFailed> {
    if view.counts().condemned == 0 {
        return Ok(false);
    }
    let answers = |id| nodes.iter().any(|node| node.id == id && node.state.answers());
    for node in nodes.iter().filter(|node| node.takes_shards()) {
        for copy in view.condemned(node.id, None, SWEEP_COPIES_MAX)?.rows {
            let pack = view.pack_of_stripe(copy.shard.stripe)?;
            if !pack.is_some_and(|pack| pack.stripe.is_lost(answers)) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

#[async_trait]
impl Worker for Repair {
    fn name(&self) -> &'static str {
        "repair"
    }

    /// One unit: plan if nothing is queued, begin what there is room for, wait for one task to end. Tasks go on only
    /// while a unit waits for them or looks for long, and a stop in between drops them; a dropped task has recorded nothing.
    async fn work(&mut self) -> Result<Pace, WorkFailed> {
        if !self.note_term() {
            return Ok(Pace::Idle);
        }
        if self.queue.is_empty() || self.eased || Instant::now() >= self.replan_at {
            self.look().await?;
        }
        self.fill()?;
        self.publish();
        // A rate allows more in a moment; until then what runs goes on.
        let soon = self.held.as_ref().is_some_and(Held::is_short);
        let next = self.running.next();
        let outcome = match soon {
            true => tokio::time::timeout(RATE_PAUSE, next).await,
            false => Ok(next.await),
        };
        let outcome = match outcome {
            Ok(Some(outcome)) => outcome,
            Ok(None) if soon => return Ok(Pace::Throttled(RATE_PAUSE)),
            Ok(None) => return Ok(Pace::Idle),
            Err(_) => return Ok(Pace::Busy),
        };
        self.settle(outcome);
        self.publish();
        Ok(Pace::Busy)
    }

    async fn wait(&mut self) {
        tokio::time::sleep(self.shared.timing.maintain_every).await;
    }
}
