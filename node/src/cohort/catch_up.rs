//! Does the due maintenance now. The workers otherwise spread it over hours or months of running.
//!
//! | Occasion | Time for maintenance |
//! |---|---|
//! | After any command | Up to 35 seconds, or longer once if a store begins to fail |
//! | After the timer has run a job | Up to 30 minutes |
//! | Every 26 hours, if the timer has run no job and a job's conditions hold | Up to 30 minutes |
//! | At the timer's first call after a store has returned | Up to 30 minutes |
//! | `farshore maintain` | Until nothing is due |

use super::{Cohort, Member};
use crate::catalogue::Counts;
use crate::maintain::membership::heartbeat;
use crate::maintain::{Shared, export, gc, object_lock, repair, scrub};
use crate::store::StoreError;
use crate::worker::WorkFailed;
use farshore_core::topology::{NodeRecord, NodeState};
use futures_util::future::{BoxFuture, join, join_all};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// The workers whose results are each other's input, in that order.
const ROUND: [&str; 9] = [
    scrub::listing::NAME,
    scrub::reporter::NAME,
    scrub::exports::NAME,
    repair::scheduler::NAME,
    repair::verify::NAME,
    gc::schedule::NAME,
    gc::orphans::NAME,
    gc::sweep::NAME,
    export::schedule::NAME,
];
/// The workers that do not use their own node's store.
const OF_LEADER: [&str; 4] =
    [repair::scheduler::NAME, repair::verify::NAME, gc::schedule::NAME, export::schedule::NAME];

/// Rounds without a change that end the work. An orphan is condemned only when it is seen again.
const QUIET_ROUNDS: u32 = 2;
/// The pause between rounds, in which the followers apply the last one.
const POLL: Duration = Duration::from_millis(100);
/// A mount that takes longer to answer has not simply left.
const MOUNT_WAIT: Duration = Duration::from_millis(500);

/// What maintenance has done since these nodes started, and what it has yet to do.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Maintenance {
    /// Shards that the scrub has read.
    pub scrubbed: u64,
    /// Shards found missing or corrupt.
    pub found_bad: u64,
    /// Shards rebuilt or moved.
    pub rebuilt: u64,
    /// Packs that are degraded.
    pub degraded: u64,
    /// Bytes of the shards that these nodes hold, and of the deleted ones that their buckets keep.
    pub stored_bytes: u64,
    /// Bytes written minus bytes freed. A store that comes or goes does not change it.
    pub growth_bytes: i64,
}

/// Has refusing stores tested without a pause, because the user may have removed the cause.
pub fn retry_stores(cohort: &Cohort) {
    for node in cohort.members().nodes() {
        node.store.request_retry();
        node.store.retry_old_versions();
    }
}

/// Ends the pause of the compactions that a short run has cut off, because this run waits for them.
pub fn resume_compactions(cohort: &Cohort) {
    cohort.members().nodes().for_each(|node| node.store.compactions.resume(node.host.clock.now_ms()));
}

impl Cohort {
    /// Lists, scrubs, repairs, collects garbage and extends locks until nothing more is due. Returns
    /// the errors that remain. Cancel-safe.
    pub(crate) fn catch_up(&self) -> BoxFuture<'_, BTreeSet<String>> {
        Box::pin(async move {
            for member in self.members().0.values().filter(|member| member.node.has_long_scans()) {
                member.pacer.hurry(scrub::catalogue::NAME);
            }
            // The long passes run beside the rounds, so that each gets a share of a short run.
            let scrubbed = async {
                // The first pass continues from the stored cursor.
                self.run_worker(scrub::shards::NAME).await;
                self.run_worker(scrub::shards::NAME).await
            };
            let ((scrub, locks), _) =
                join(join(scrubbed, self.run_worker(object_lock::NAME)), self.run_rounds()).await;
            self.wait_for_failure_detector().await;
            self.wait_for_writable_stores().await;
            self.end_backoffs();
            [scrub, locks, self.run_rounds().await, self.failed_compactions()].concat().into_iter().collect()
        })
    }

    fn failed_compactions(&self) -> Vec<String> {
        let Some(Member { node, .. }) = self.leader() else { return Vec::new() };
        let describe = |why: &String| {
            format!("compaction has failed, and is retried later or by `farshore prune`: {why}")
        };
        node.store.compactions.unfinished().values().map(describe).collect()
    }

    /// Waits until the leader knows which stores take writes again. Repair and widening depend on that.
    async fn wait_for_writable_stores(&self) {
        let Some(Member { node: leader, .. }) = self.leader() else { return };
        let is_unheard =
            |node: &Shared| leader.health.is_unwritable(node.own.id) && node.store.refused().writes.is_none();
        let until = Instant::now() + 2 * leader.timing.heartbeat;
        while self.members().nodes().any(is_unheard) && Instant::now() < until {
            sleep(POLL).await;
        }
    }

    /// A node whose disk has just returned is otherwise avoided for a while, and compaction and exports
    /// wait for it.
    fn end_backoffs(&self) {
        let Some(Member { node: leader, .. }) = self.leader() else { return };
        leader.exports.end_backoff();
        for node in self.members().nodes().filter(|node| leader.health.is_fresh(node.own.id, Instant::now()))
        {
            leader.peer_health.record_reply(node.own.id);
        }
    }

    /// The counters of maintenance.
    pub fn maintenance(&self) -> Maintenance {
        let members = self.members();
        let sum = |of: fn(&Shared) -> u64| members.nodes().map(of).sum();
        Maintenance {
            scrubbed: sum(|node| node.reports.scrubbed()),
            found_bad: sum(|node| node.reports.bad_found()),
            rebuilt: sum(|node| node.repairs.get().rebuilt),
            degraded: members
                .leader()
                .and_then(|leader| leader.view().ok())
                .map_or(0, |view| view.count_degraded().unwrap_or(view.counts().under_target)),
            stored_bytes: sum(|node| node.store.stats().used + node.store.old_versions().bytes),
            growth_bytes: members.nodes().map(|node| node.store.growth()).sum(),
        }
    }

    /// Returns the errors of the last round.
    async fn run_rounds(&self) -> Vec<String> {
        let mut errors = Vec::new();
        let mut quiet = 0;
        while quiet < QUIET_ROUNDS {
            let Some(before) = self.progress() else {
                return vec!["no node on this machine is the leader".into()];
            };
            errors.clear();
            for worker in ROUND {
                errors.extend(self.run_worker(worker).await);
            }
            sleep(POLL).await;
            quiet = if self.progress() == Some(before) { quiet + 1 } else { 0 };
        }
        errors
    }

    /// Changes with any work that a round does.
    fn progress(&self) -> Option<(Counts, u64)> {
        let leader = self.leader()?.node;
        Some((leader.view().ok()?.counts(), leader.repairs.get().rebuilt))
    }

    /// Has this worker catch up on every node, and returns the errors.
    async fn run_worker(&self, worker: &'static str) -> Vec<String> {
        let mut members: Vec<Member> = self.members().0.values().cloned().collect();
        let needs_store = |node: &Shared| !(node.consensus.is_leader() && OF_LEADER.contains(&worker));
        members.retain(|Member { node, .. }| node.store.is_attached() || !needs_store(node));
        let run = |Member { node, pacer }| async move {
            let region = &node.own.region;
            let error = tokio::select! {
                biased;
                done = pacer.catch_up(worker) => format!("{worker} in {region}: {}", done.err()?),
                why = self.failure_of(&node) => format!("{region}: {why}"),
            };
            // The status reports a disk that has left, as it does one that was absent from the start.
            let mounted = timeout(MOUNT_WAIT, node.store.check_mounted()).await;
            (!(needs_store(&node) && matches!(mounted, Ok(Err(StoreError::Vanished))))).then_some(error)
        };
        join_all(members.into_iter().map(run)).await.into_iter().flatten().collect()
    }

    /// Resolves once a node has ended, or its store has failed. A worker may hang in that store. The
    /// leader is waited for in any case, since it repairs the loss.
    async fn failure_of(&self, node: &Shared) -> WorkFailed {
        while self.members().nodes().any(|member| std::ptr::eq(member, node)) {
            let leader = self.leader().filter(|leader| leader.node.own.id != node.own.id);
            if let Some(why) =
                leader.and_then(|leader| leader.node.health.store_error(node.own.id, Instant::now()))
            {
                return WorkFailed(why);
            }
            sleep(POLL).await;
        }
        WorkFailed("the node has stopped".into())
    }

    /// Waits until the leader has recorded each node as up, as down, or as lost if its grace is used up.
    async fn wait_for_failure_detector(&self) {
        let Some(Member { node: leader, pacer }) = self.leader() else { return };
        let timing = leader.timing;
        let is_undecided = |node: &NodeRecord| {
            let health = leader.health.of(node.id, node.state, Instant::now());
            let is_fresh = leader.health.is_fresh(node.id, Instant::now());
            match node.state {
                NodeState::Up => !is_fresh,
                NodeState::Suspect => true,
                NodeState::Down => is_fresh || health.grace_left <= timing.down_after,
                NodeState::Draining => health.load.is_none() && health.silent < timing.down_after,
                NodeState::Lost | NodeState::Retired => false,
            }
        };
        let decided = async {
            while leader
                .view()
                .and_then(|view| view.nodes())
                .is_ok_and(|nodes| nodes.iter().any(is_undecided))
            {
                sleep(POLL).await;
            }
            // This step records the grace that is used.
            pacer.catch_up(heartbeat::NAME).await
        };
        let _ = timeout(2 * timing.down_after, decided).await;
    }
}
