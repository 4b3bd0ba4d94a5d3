//! The repair status that the scheduler publishes for the status call and for metrics.

use crate::maintain::budgets::{SharedBudgets, Traffic};
use crate::maintain::repair::admission::BudgetGate;
use crate::maintain::repair::executor::Moved;
use crate::maintain::repair::throughput::Throughput;
use crate::plan::{Priority, Rebuild};
use crate::worker::WorkFailed;
use farshore_core::id::{NodeId, PackNo, StripeId};
use farshore_core::limits::REPAIRS_SHOWN_MAX;
use farshore_core::topology::Region;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::time::Instant;

/// Repair activity since this node became leader.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RepairState {
    /// Tasks that are planned but not started.
    pub queued: u64,
    /// Tasks in progress.
    pub running: u64,
    /// Shards rebuilt.
    pub rebuilt: u64,
    /// Rebuilt shards that the target node turned out to have already.
    pub kept: u64,
    /// Tasks that failed. Each is planned again.
    pub failed: u64,
    /// The last error. A later success does not clear it.
    pub last_error: String,
    /// Bytes sent over each link between regions.
    pub links: BTreeMap<(Region, Region), u64>,
    /// Cross-region bytes that naive repair, which sends whole shards, would have needed.
    pub singly: u64,
    /// Relays that sent corrupt partial sums.
    pub liars: BTreeSet<NodeId>,
    /// When the last task failed.
    pub failed_at: Option<Instant>,
    /// Total size of the shards of queued and running tasks.
    pub bytes: u64,
    /// Whether the last scan found more tasks than the queue holds.
    pub queue_full: bool,
    /// The first few tasks: the running ones, then the queued ones.
    pub urgent: Vec<TaskSummary>,
    /// Repair throughput.
    pub speed: Throughput,
    /// The budget that queued tasks wait for; empty if there is none.
    pub held: String,
    /// The cost of the current day's traffic, in millionths of the currency unit.
    pub spent_micros: u64,
}

/// A repair task as the status shows it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TaskSummary {
    /// The stripe under repair.
    pub stripe: StripeId,
    /// The pack that the stripe encodes.
    pub pack: PackNo,
    /// The index of the shard in the stripe.
    pub index: u8,
    /// The target node.
    pub to: NodeId,
    /// The urgency of the task.
    pub priority: Priority,
    /// Whether the task is in progress.
    pub running: bool,
}

impl TaskSummary {
    fn of(task: &Rebuild, running: bool) -> Self {
        let Rebuild { stripe, pack, index, to, priority, .. } = *task;
        TaskSummary { stripe, pack, index, to, priority, running }
    }
}

/// The scheduler's tasks at one moment.
pub(super) struct Workload<'a> {
    /// The number of futures in progress.
    pub running: usize,
    pub started: Vec<&'a Rebuild>,
    pub queue: &'a VecDeque<Rebuild>,
    pub queue_full: bool,
}

/// The published [`RepairState`]. Clones share it.
#[derive(Clone, Default)]
pub struct Repairs(Arc<Mutex<RepairState>>, SharedBudgets);

impl Repairs {
    pub(crate) fn budgets(&self) -> SharedBudgets {
        self.1.clone()
    }

    /// Returns a copy of the current state.
    pub fn get(&self) -> RepairState {
        self.state().clone()
    }

    pub(super) fn reset(&self) {
        *self.state() = RepairState::default();
    }

    pub(super) fn record_success(&self, task: &Rebuild, moved: Moved) {
        let mut state = self.state();
        state.rebuilt += 1;
        if !moved.kept {
            state.speed.note(task.bytes, Instant::now());
        }
        state.singly += moved.singly;
        state.kept += u64::from(moved.kept);
        state.liars.extend(moved.liars);
        for (from, bytes) in moved.crossed {
            *state.links.entry((from, moved.to.clone())).or_default() += bytes;
        }
    }

    /// Replaces the charge for a compaction by its `traffic`. It sends whole shards, so it saves nothing
    /// over naive repair.
    pub(crate) fn record_compaction(&self, expected: &Traffic, traffic: Traffic) {
        self.1.lock().correct(expected, &traffic);
        let spent_micros = self.1.lock().spent_micros();
        let mut state = self.state();
        state.spent_micros = spent_micros;
        for (link, bytes) in traffic.links {
            *state.links.entry(link).or_default() += bytes;
            state.singly += bytes;
        }
    }

    pub(super) fn record_failure(&self, error: &WorkFailed) {
        let mut state = self.state();
        state.failed += 1;
        state.last_error = error.to_string();
        state.failed_at = Some(Instant::now());
    }

    pub(super) fn publish(&self, work: Workload<'_>, gate: &BudgetGate) {
        let mut state = self.state();
        let started = work.started.iter().copied();
        let waiting = work.queue.iter().chain(gate.deferred());
        state.queued = waiting.clone().count() as u64;
        state.running = work.running as u64;
        state.bytes = started.clone().chain(waiting.clone()).map(|task| task.bytes).sum();
        state.held = gate.reason().map(ToString::to_string).unwrap_or_default();
        state.spent_micros = gate.spent_micros();
        state.queue_full = work.queue_full;
        let started = started.map(|task| TaskSummary::of(task, true));
        let waiting = waiting.map(|task| TaskSummary::of(task, false));
        state.urgent = started.chain(waiting).take(REPAIRS_SHOWN_MAX).collect();
        // Waiting for a budget counts as busy time, because other work would wait just as long.
        if work.running == 0 && gate.blocked().is_none() {
            state.speed.pause(Instant::now());
        } else {
            state.speed.begin(Instant::now());
        }
    }

    fn state(&self) -> MutexGuard<'_, RepairState> {
        self.0.lock().expect("lock poisoned")
    }
}
