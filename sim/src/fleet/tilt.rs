//! Importance sampling: makes rare losses frequent, and corrects the bias with a likelihood ratio.
//!
//! One group is *tagged*. Failures that affect it (node, region, burst, provider) are *forced*
//! (Lewis and Böhm 1984), and their kinds are *balanced* (Shahabuddin 1994). While the group is
//! fully redundant, the run's first failure is made likely. While it is degraded, a failure before
//! the next repair is made likely.
//!
//! - With memoryless repair, failures and repairs race. The timing stays natural and only the
//!   winner is biased, so the likelihood ratio does not depend on time.
//! - With any other repair, time is cut into *windows* whose length is fixed when they open. Only
//!   the probability that a window contains a failure is biased; the failure's time keeps its
//!   conditional distribution. The ratio of a failure is therefore natural / forced whenever it
//!   occurs, and exponential factors do not accumulate. Only failures have to be Poisson.
//!
//! The choice of a kind or of a burst's victims is half natural (a defensive mixture, Hesterberg
//! 1995), so its weight is at most 2.
//!
//! Multilevel splitting does not fit: it needs intermediate levels that are reached often. Here a
//! loss takes a few steps, each with odds of one in thousands, with no level between them.

use super::dice::Dice;
use super::groups::GroupIx;

/// The kinds of event that importance sampling controls.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// Loss of the node or disk that holds one shard.
    Shard,
    /// Loss of a region.
    Region,
    /// Loss of several nodes of a region at once.
    Burst,
    /// Loss of all regions of a provider.
    Provider,
    /// Not a failure: memoryless repair of one shard.
    Mend,
    /// Not a failure: memoryless recovery of a dead region.
    RegionBack,
}

/// Events per year, by [`Kind`].
pub type Rates = [f64; 6];

/// The number of kinds that are failures. They come first in [`Rates`].
pub(super) const FAILURES: usize = 4;

impl Kind {
    /// All kinds, in the order of [`Rates`].
    pub const ALL: [Kind; 6] =
        [Kind::Shard, Kind::Region, Kind::Burst, Kind::Provider, Kind::Mend, Kind::RegionBack];
}

/// The forced probability that a degraded group has another failure before its next repair.
const DEGRADED: f64 = 0.8;
/// The same after the group has been degraded and repaired once. It is lower because bias spent on
/// one episode is missing from the others.
const DEGRADED_AGAIN: f64 = 0.5;
/// The forced probability that a burst destroys each node of the tagged group.
const BURST_KILL: f64 = 0.5;

/// The importance sampling state of one run.
#[derive(Clone, Debug)]
pub struct Tilt {
    /// The tagged group.
    pub group: GroupIx,
    /// The likelihood ratio so far: the run's natural probability over its forced probability.
    pub weight: f64,
    pub(super) window: Option<Window>,
    /// When the current race between failures and repairs ends.
    pub(super) race_at: f64,
    /// The number of windows opened while the group was fully redundant.
    pub(super) healthy_windows: u32,
    /// The number of windows of guessed length since the group last changed.
    pub(super) guesses: i32,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Window {
    pub(super) start: f64,
    pub(super) end: f64,
    pub(super) rate: f64,
    /// The natural probability of a failure in the window; `forced` is the biased one.
    pub(super) natural: f64,
    pub(super) forced: f64,
    pub(super) fires_at: f64,
}

impl Tilt {
    /// Tags a group, with a likelihood ratio of 1.
    pub fn new(group: GroupIx) -> Self {
        Tilt { group, weight: 1.0, window: None, race_at: f64::INFINITY, healthy_windows: 0, guesses: 0 }
    }

    /// When the forced failure occurs or the race ends; infinity if neither does.
    pub fn fires_at(&self) -> f64 {
        self.window.map_or(self.race_at, |window| window.fires_at)
    }

    /// When the current window ends; infinity if none is open.
    pub fn window_end(&self) -> f64 {
        self.window.map_or(f64::INFINITY, |window| window.end)
    }

    /// Closes the window without a failure and updates the likelihood ratio.
    pub fn close(&mut self, now: f64) {
        let Some(window) = self.window.take() else { return };
        let passed = (now.min(window.end) - window.start) * window.rate;
        let survived = if passed > 0.0 && window.natural > 0.0 {
            1.0 - window.forced * (-(-passed).exp_m1() / window.natural).min(1.0)
        } else {
            1.0
        };
        if survived > 0.0 {
            self.weight *= (-passed).exp() / survived;
        }
    }

    /// Closes the window because the tagged group or its failure rates changed.
    pub fn touch(&mut self, now: f64) {
        self.close(now);
        self.guesses = 0;
    }

    /// Picks the [`Kind`] of the forced failure, or the winner of the race. `force` biases the
    /// race.
    pub fn fire(&mut self, dice: &mut Dice, special: &Rates, force: bool) -> usize {
        let (failures, repairs) = special.split_at(FAILURES);
        let failure: f64 = failures.iter().sum();
        let repair: f64 = repairs.iter().sum();
        if let Some(window) = self.window.take() {
            self.weight *= window.natural / window.forced;
        } else {
            let natural = failure / (failure + repair);
            let desired = if self.healthy_windows <= 1 { DEGRADED } else { DEGRADED_AGAIN };
            let forced = if force && failure > 0.0 { natural.max(desired) } else { natural };
            if !dice.chance(forced) {
                self.weight *= (1.0 - natural) / (1.0 - forced);
                return FAILURES + dice.pick(repairs);
            }
            self.weight *= natural / forced;
        }
        let kinds = failures.iter().filter(|rate| **rate > 0.0).count() as f64;
        let mixed = |rate: &f64| if *rate > 0.0 { 0.5 * rate / failure + 0.5 / kinds } else { 0.0 };
        let mixed: Vec<f64> = failures.iter().map(mixed).collect();
        let kind = dice.pick(&mixed);
        self.weight *= failures[kind] / failure / mixed[kind];
        kind
    }

    /// Picks which of `count` tagged nodes a burst destroys, given that it destroys at least one.
    pub fn burst(&mut self, dice: &mut Dice, own: f64, count: usize) -> Vec<bool> {
        let worse = own.max(BURST_KILL);
        let used = if dice.chance(0.5) { worse } else { own };
        // Pick the first victim, then decide each later node independently.
        let none_before =
            |p: f64| (0..count).map(move |at| (1.0 - p).powi(at as i32) * p).collect::<Vec<_>>();
        let first = dice.pick(&none_before(used));
        let hit: Vec<bool> = (0..count).map(|at| at == first || at > first && dice.chance(used)).collect();
        let likelihood = |p: f64| {
            let any = -(count as f64 * (-p).ln_1p()).exp_m1();
            hit.iter().map(|hit| if *hit { p } else { 1.0 - p }).product::<f64>() / any
        };
        let natural = likelihood(own);
        let mixed = 0.5 * likelihood(own) + 0.5 * likelihood(worse);
        self.weight *= natural / mixed;
        hit
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        /// The expected weight over all outcomes of a window is 1 under the forced distribution.
        #[test]
        fn windows_lose_no_probability(rate in 1e-6f64..5.0, length in 0.01f64..3.0, desired in 0.0f64..0.95, cut in 0.0f64..1.0) {
            let natural = -(-rate * length).exp_m1();
            let forced = natural.max(desired);
            let open = Window { start: 0.0, end: length, rate, natural, forced, fires_at: f64::INFINITY };
            let tilt = || Tilt { window: Some(open), ..Tilt::new(0) };
            // The window may be closed before its end.
            let end = length * cut;
            let fired = forced * -(-rate * end).exp_m1() / natural;
            let mut closed = tilt();
            closed.close(end);
            let sum = fired * natural / forced + (1.0 - fired) * closed.weight;
            prop_assert!((sum - 1.0).abs() < 1e-9, "{sum}");
            prop_assert!((fired * natural / forced - -(-rate * end).exp_m1()).abs() < 1e-9);
        }

        #[test]
        fn choices_weigh_at_most_twice_and_one_on_average(
            rates in prop::array::uniform6(0.0f64..9.0), own in 0.001f64..0.4, count in 1usize..6, seed: u64
        ) {
            prop_assume!(rates[..FAILURES].iter().sum::<f64>() > 0.0);
            let mut dice = Dice::new(seed, 0);
            let mut kinds = 0.0;
            let mut bursts = 0.0;
            const TRIALS: u32 = 4_000;
            for _ in 0..TRIALS {
                let mut tilt = Tilt::new(0);
                tilt.fire(&mut dice, &rates, true);
                // A repair may weigh up to 1 / (1 − `DEGRADED`).
                prop_assert!(tilt.weight <= 5.0 + 1e-9);
                kinds += tilt.weight / f64::from(TRIALS);
                let mut tilt = Tilt::new(0);
                prop_assert!(tilt.burst(&mut dice, own, count).contains(&true));
                prop_assert!(tilt.weight <= 2.0 + 1e-9);
                bursts += tilt.weight / f64::from(TRIALS);
            }
            // The weights are bounded by 5 and by 2, so Hoeffding's inequality puts a deviation
            // this large at once in e^(2·4000·0.05²)/2 = 2e8 runs.
            prop_assert!((kinds - 1.0).abs() < 0.25 && (bursts - 1.0).abs() < 0.1, "{kinds} {bursts}");
        }
    }
}
