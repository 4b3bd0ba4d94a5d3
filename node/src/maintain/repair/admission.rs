//! Admission control for repair: decides which queued task the traffic budgets allow to start.
//!
//! A task that hits a rate limit stays in the queue. One that hits a daily limit is deferred, so
//! that the tasks behind it can run. An urgent task ignores the daily limits.

use crate::maintain::budgets::{BudgetExceeded, Budgets, SharedBudgets, Traffic};
use crate::plan::Rebuild;
use crate::worker::WorkFailed;
use farshore_core::catalogue::Upkeep;
use farshore_core::limits::REBUILDS_QUEUED_MAX;
use std::collections::VecDeque;
use tokio::time::Instant;

/// Maximum number of rate-limited tasks skipped in one search of the queue.
const SKIPPED_MAX: usize = 64;

/// The budgets, and the tasks that wait for them.
pub(super) struct BudgetGate {
    budgets: SharedBudgets,
    /// Tasks whose daily budget is used up.
    deferred: Vec<Rebuild>,
    /// The limit that deferred the last of them.
    deferred_by: Option<BudgetExceeded>,
    /// The limit that blocked the first task in the current round.
    blocked: Option<BudgetExceeded>,
    /// The day or the limits changed while tasks were deferred. They must not wait for the next
    /// regular scan, which can be hours away.
    pub needs_rescan: bool,
}

impl BudgetGate {
    pub(crate) fn new(budgets: SharedBudgets) -> Self {
        *budgets.lock() = Budgets::new(Instant::now());
        BudgetGate { budgets, deferred: Vec::new(), deferred_by: None, blocked: None, needs_rescan: false }
    }

    /// Applies the current limits.
    pub(crate) fn set_limits(&mut self, limits: Upkeep) {
        self.needs_rescan |= self.budgets.lock().limit(limits, Instant::now()) && !self.deferred.is_empty();
    }

    /// Starts a round of calls to [`BudgetGate::admit`].
    pub(crate) fn begin_round(&mut self) {
        self.blocked = None;
    }

    /// Takes the first task that may start off the queue, and charges its `estimate`d traffic.
    /// Tasks for which `is_busy` holds are skipped.
    pub(crate) fn admit(
        &mut self,
        queue: &mut VecDeque<Rebuild>,
        is_busy: impl Fn(&Rebuild) -> bool,
        estimate: impl Fn(&Rebuild) -> Result<Traffic, WorkFailed>,
    ) -> Result<Option<(Rebuild, Traffic)>, WorkFailed> {
        let mut at = 0;
        let mut skipped = 0;
        while let Some(task) = queue.get(at)
            && skipped < SKIPPED_MAX
        {
            if is_busy(task) {
                at += 1;
                continue;
            }
            let traffic = estimate(task)?;
            let allowed = if task.is_urgent() {
                self.budgets.lock().check_rates(&traffic, Instant::now())
            } else {
                self.budgets.lock().may_begin(&traffic, Instant::now())
            };
            let Err(exceeded) = allowed else {
                self.budgets.lock().charge(&traffic);
                return Ok(queue.remove(at).map(|task| (task, traffic)));
            };
            if exceeded.is_short() {
                (at, skipped) = (at + 1, skipped + 1);
            } else {
                self.deferred_by = Some(exceeded.clone());
                self.deferred.extend(queue.remove(at));
            }
            self.blocked.get_or_insert(exceeded);
        }
        Ok(None)
    }

    /// Replaces the charge for a finished task by its `actual` traffic. A failed task has none and
    /// is charged the `made` bytes that it got to, on every link: regions send in lockstep.
    pub(crate) fn settle(&mut self, expected: &Traffic, actual: Option<Traffic>, made: u64) {
        let actual = actual.unwrap_or_else(|| {
            let links = expected.links.keys().map(|link| (link.clone(), made)).collect();
            Traffic { to: expected.to, bytes: made, links }
        });
        self.budgets.lock().correct(expected, &actual);
    }

    /// Whether this traffic has to wait for the next day.
    pub(crate) fn exceeds_daily_limit(&mut self, traffic: &Traffic) -> bool {
        self.budgets.lock().check_day(traffic).is_err()
    }

    /// Defers a task, or drops it if too many are deferred. A later scan finds it again.
    pub(crate) fn defer(&mut self, task: Rebuild) {
        if self.deferred.len() < REBUILDS_QUEUED_MAX {
            self.deferred.push(task);
        }
    }

    pub(crate) fn truncate_deferred(&mut self, len: usize) {
        self.deferred.truncate(len);
    }

    pub(crate) fn deferred(&self) -> &[Rebuild] {
        &self.deferred
    }

    /// The limit that blocked a task in the current round.
    pub(crate) fn blocked(&self) -> Option<&BudgetExceeded> {
        self.blocked.as_ref()
    }

    /// The limit that queued or deferred tasks are waiting for.
    pub(crate) fn reason(&self) -> Option<&BudgetExceeded> {
        self.blocked().or(self.deferred_by.as_ref().filter(|_| !self.deferred.is_empty()))
    }

    pub(crate) fn spent_micros(&self) -> u64 {
        self.budgets.lock().spent_micros()
    }
}
