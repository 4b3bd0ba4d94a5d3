//! Catalogue time: the leader stamps each command with the time that a majority of the voters'
//! clocks has reached. One wrong clock, even the leader's, can neither expire a retention lock
//! early nor hold time back. While too few clocks are known, time advances with this process's
//! monotonic clock.
//!
//! Nodes report their clocks in heartbeats. Network delay makes a timestamp slightly late, never
//! early.

use farshore_core::id::NodeId;
use farshore_core::limits::NODES_MAX;
use farshore_core::mutant::{Mutant, mutant};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Duration;
use tokio::time::Instant;

/// How long a reported clock counts. Heartbeats come every second, and the wrong clock of a node
/// that has since gone down must not help form a majority.
const CLOCK_KEPT: Duration = Duration::from_secs(10);
/// A wall clock that departs this far from the monotonic clock was set, or its machine was suspended.
const JUMP_MS: u64 = 10_000;

/// A wall-clock time and the monotonic instant at which it was read.
#[derive(Clone, Copy, Debug)]
struct Reading {
    ms: u64,
    at: Instant,
}

impl Reading {
    /// Extrapolates the reading to `now`.
    fn by(self, now: Instant) -> u64 {
        let passed = now.saturating_duration_since(self.at).as_millis();
        self.ms.saturating_add(u64::try_from(passed).unwrap_or(u64::MAX))
    }
}

#[derive(Default)]
struct Known {
    /// The last clock that each node reported.
    clocks: BTreeMap<NodeId, Reading>,
    /// Catalogue time when it last ran ahead of the extrapolation.
    anchor: Option<Reading>,
    /// The first reading of this node's own clock since it last jumped.
    steady: Option<Reading>,
}

impl Known {
    /// The recent clocks of the voters, the latest first.
    fn voters_clocks(&self, inputs: &StampInputs, age_max: Duration) -> Vec<u64> {
        let recent = |clock: &&Reading| inputs.now.saturating_duration_since(clock.at) <= age_max;
        let clock = |voter: &NodeId| {
            if *voter == inputs.own.0 {
                Some(inputs.own.1)
            } else {
                self.clocks.get(voter).filter(recent).map(|clock| clock.by(inputs.now))
            }
        };
        let mut clocks: Vec<u64> = inputs.voters.iter().filter_map(clock).collect();
        clocks.sort_unstable_by(|a, b| b.cmp(a));
        clocks
    }

    /// The reading to extrapolate catalogue time from. It moves to `reached` if that is later,
    /// or was corrected.
    fn anchor(&mut self, reached: Reading) -> Reading {
        let kept = self.anchor.filter(|anchor| (anchor.ms..=anchor.by(reached.at)).contains(&reached.ms));
        *self.anchor.insert(kept.unwrap_or(reached))
    }
}

/// The voters' clocks, as the leader knows them.
#[derive(Default)]
pub(crate) struct TimeKeeper(Mutex<Known>);

/// The inputs for a timestamp.
pub(crate) struct StampInputs<'a> {
    /// This node and its wall clock, in Unix milliseconds.
    pub own: (NodeId, u64),
    /// Replicas that vote.
    pub voters: &'a BTreeSet<NodeId>,
    /// Catalogue time so far; 0 if no command was stamped yet.
    pub reached_ms: u64,
    /// The current monotonic time.
    pub now: Instant,
}

impl TimeKeeper {
    /// Records a node's wall clock.
    pub(crate) fn record(&self, node: NodeId, clock_ms: u64, now: Instant) {
        let mut known = self.0.lock().expect("lock poisoned");
        if known.clocks.len() < NODES_MAX || known.clocks.contains_key(&node) {
            known.clocks.insert(node, Reading { ms: clock_ms, at: now });
        }
    }

    /// How far a node's wall clock is ahead of catalogue time, in milliseconds, going by its last
    /// report. Negative if it is behind.
    pub(crate) fn offset_ms(&self, node: NodeId, reached_ms: u64, now: Instant) -> Option<i64> {
        let known = self.0.lock().expect("lock poisoned");
        let clock = known.clocks.get(&node)?.by(now);
        Some(i64::try_from(clock).ok()?.saturating_sub_unsigned(reached_ms))
    }

    /// Catalogue time, extrapolated with the monotonic clock. After a recovery on a machine whose
    /// clock was far ahead, catalogue time itself stands still until the other clocks catch up.
    pub(crate) fn extrapolate(&self, reached_ms: u64, now: Instant) -> u64 {
        let mut known = self.0.lock().expect("lock poisoned");
        known.anchor(Reading { ms: reached_ms, at: now }).by(now)
    }

    /// The time that a majority of the voters' clocks has not passed. A minority of slow clocks
    /// cannot lower it, so catalogue time may be corrected to it.
    pub(super) fn ceiling(&self, inputs: &StampInputs) -> Option<u64> {
        let mut known = self.0.lock().expect("lock poisoned");
        // The monotonic clock stands still in a suspend, so a report from before looks like a slow clock.
        let own = Reading { ms: inputs.own.1, at: inputs.now };
        let steady =
            known.steady.filter(|steady| steady.by(own.at).abs_diff(own.ms) < JUMP_MS).unwrap_or(own);
        known.steady = Some(steady);
        let clocks = known.voters_clocks(inputs, CLOCK_KEPT.min(own.at.saturating_duration_since(steady.at)));
        clocks.into_iter().nth_back(inputs.voters.len() / 2)
    }

    /// The timestamp for a command. The catalogue keeps the later of this and its own time. `None`
    /// if no command was ever stamped and too few clocks are known.
    pub(crate) fn stamp(&self, inputs: &StampInputs) -> Option<u64> {
        let mut known = self.0.lock().expect("lock poisoned");
        let anchor = known.anchor(Reading { ms: inputs.reached_ms, at: inputs.now });
        if mutant(Mutant::OwnClock) {
            return Some(inputs.own.1);
        }
        let clocks = known.voters_clocks(inputs, CLOCK_KEPT);
        let majority = inputs.voters.len() / 2 + 1;
        match clocks.get(majority - 1) {
            Some(agreed) => Some(*agreed),
            None if inputs.reached_ms == 0 => None,
            None => Some(anchor.by(inputs.now).min(inputs.own.1)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::era::is_recent;
    use proptest::prelude::*;

    const DAY: u64 = 86_400_000;

    fn voters(n: u64) -> BTreeSet<NodeId> {
        (1..=n).map(NodeId).collect()
    }

    fn ask(voters: &BTreeSet<NodeId>, own_ms: u64, reached_ms: u64, now: Instant) -> StampInputs<'_> {
        StampInputs { own: (NodeId(1), own_ms), voters, reached_ms, now }
    }

    #[test]
    fn a_single_clock_that_jumps_moves_nothing() {
        let three = voters(3);
        let keeper = TimeKeeper::default();
        let t0 = Instant::now();
        for node in [2, 3] {
            keeper.record(NodeId(node), 100 * DAY, t0);
        }
        let later = t0 + Duration::from_millis(7);
        assert_eq!(keeper.stamp(&ask(&three, 9_000 * DAY, 100 * DAY, later)), Some(100 * DAY + 7));
        assert_eq!(keeper.stamp(&ask(&three, 3, 100 * DAY, later)), Some(100 * DAY + 7), "a jump backwards");
        keeper.record(NodeId(2), 9_000 * DAY, later);
        assert_eq!(keeper.stamp(&ask(&three, 9_000 * DAY, 100 * DAY, later)), Some(9_000 * DAY), "two agree");
        let much_later = later + CLOCK_KEPT + Duration::from_millis(1);
        let alone = keeper.stamp(&ask(&three, 9_000 * DAY, 100 * DAY, much_later));
        assert_eq!(
            alone,
            Some(100 * DAY + 1 + CLOCK_KEPT.as_millis() as u64),
            "an expired report does not count"
        );
    }

    #[test]
    fn a_report_from_before_a_suspend_does_not_back_a_slow_clock() {
        let three = voters(3);
        let keeper = TimeKeeper::default();
        let t0 = Instant::now();
        keeper.record(NodeId(2), 100 * DAY, t0);
        assert_eq!(keeper.ceiling(&ask(&three, 99 * DAY, 100 * DAY, t0)), Some(100 * DAY));
        let resumed = t0 + Duration::from_millis(5);
        let ceiling = || keeper.ceiling(&ask(&three, 109 * DAY, 110 * DAY, resumed));
        assert_eq!(ceiling(), None);
        keeper.record(NodeId(2), 110 * DAY, resumed);
        assert_eq!(ceiling(), Some(110 * DAY));
    }

    #[test]
    fn without_other_clocks_time_follows_the_monotonic_clock() {
        let three = voters(3);
        let keeper = TimeKeeper::default();
        let t0 = Instant::now();
        assert_eq!(keeper.stamp(&ask(&three, 9 * DAY, 0, t0)), None, "there is no time yet");
        assert_eq!(keeper.stamp(&ask(&three, 9 * DAY, DAY, t0)), Some(DAY));
        // Feeding its own timestamps back must not make time drift.
        let mut reached = DAY;
        for step in 1..=10_000u64 {
            let now = t0 + Duration::from_millis(step / 10);
            reached = reached.max(keeper.stamp(&ask(&three, 9 * DAY, reached, now)).unwrap());
        }
        assert_eq!(reached, DAY + 1_000);
        assert_eq!(keeper.stamp(&ask(&voters(1), 9 * DAY, reached, t0)), Some(9 * DAY), "it is the majority");
    }

    /// Catalogue time stands still after such a recovery. That must not block garbage collection
    /// until the other clocks catch up.
    #[test]
    fn a_recovery_by_a_clock_far_ahead_is_recent_for_as_long_as_any_other() {
        let keeper = TimeKeeper::default();
        let t0 = Instant::now();
        let reached = 9_000 * DAY;
        let is_paused = |after: u64| {
            let now_ms = keeper.extrapolate(reached, t0 + Duration::from_millis(after));
            is_recent((reached / 1_000) as u32, now_ms, DAY)
        };
        assert_eq!([is_paused(0), is_paused(DAY - 1), is_paused(DAY)], [true, true, false]);
        assert!(
            is_recent(1_700_000_000, TimeKeeper::default().extrapolate(0, t0), DAY),
            "time is not known yet"
        );
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(512))]
        /// No sequence of reports from a minority moves time beyond the correct clocks.
        #[test]
        fn a_minority_of_wrong_clocks_is_never_believed(
            n in 1u64..8, wrong in proptest::collection::vec((any::<u64>(), 0u64..5_000), 1..40), pick: u64,
        ) {
            let voters = voters(n);
            let keeper = TimeKeeper::default();
            let t0 = Instant::now();
            let faulty: BTreeSet<u64> = (0..(n - 1) / 2).map(|i| (pick.wrapping_add(i)) % n + 1).collect();
            let mut reached = DAY;
            let mut at = 0;
            for (value, pause) in wrong {
                at += pause;
                let now = t0 + Duration::from_millis(at);
                let right = DAY + at;
                let reported = |id: u64| if faulty.contains(&id) { value } else { right };
                for id in 2..=n {
                    if value % (id + 1) != 0 {
                        keeper.record(NodeId(id), reported(id), now);
                    }
                }
                let stamp = keeper.stamp(&ask(&voters, reported(1), reached, now));
                reached = reached.max(stamp.unwrap());
                let ceiling = keeper.ceiling(&ask(&voters, reported(1), reached, now));
                prop_assert!(ceiling.is_none_or(|ceiling| ceiling >= right), "corrected to {ceiling:?}");
                prop_assert!(reached <= right, "{reached} after {right}");
            }
        }
    }
}
