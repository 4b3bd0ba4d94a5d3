//! Decides from the fleet's state when importance sampling forces the next failure. `tilt.rs`
//! describes the method.

use super::spec::YEAR_SECONDS;
use super::state::Fleet;
use super::tilt::{FAILURES, Rates, Tilt, Window};

/// The forced probability of a run's first failure.
const FIRST: f64 = 0.9;
/// The forced probability of a failure in a window whose length is a guess.
const GUESSED: f64 = 0.6;

impl Tilt {
    /// Opens a window, or starts a race, unless a window is still open.
    pub fn look(&mut self, fleet: &mut Fleet, special: &Rates, until: f64) {
        if self.window.is_some_and(|window| window.end <= fleet.now) {
            self.close(fleet.now);
        }
        self.race_at = f64::INFINITY;
        if self.window.is_some() {
            return;
        }
        if special[FAILURES..].iter().any(|repair| *repair > 0.0) {
            self.race_at = fleet.now + fleet.dice.wait(special.iter().sum());
            return;
        }
        let now = fleet.now;
        let rate = special.iter().sum::<f64>();
        let (end, desired) = self.next_window(fleet, until);
        let natural = -(-rate * (end - now)).exp_m1();
        let forced = if natural > 0.0 { natural.max(desired) } else { 0.0 };
        // Sample the first arrival of a Poisson process, conditional on one in the window.
        let fires_at = if fleet.dice.chance(forced) {
            now - (-natural * fleet.dice.uniform()).ln_1p() / rate
        } else {
            f64::INFINITY
        };
        self.window = Some(Window { start: now, end, rate, natural, forced, fires_at });
    }

    /// Returns the end of the next window and the desired probability of a failure in it.
    fn next_window(&mut self, fleet: &Fleet, until: f64) -> (f64, f64) {
        let intact = usize::from(fleet.groups.intact[self.group as usize]);
        if fleet.stats.ever_lost.contains(&self.group) {
            return (until, 0.0);
        }
        let dead = (0..fleet.spec.places.len()).filter_map(|region| fleet.back_at(region));
        let dead = dead.fold(f64::INFINITY, f64::min);
        if intact == fleet.spec.scheme.n() {
            self.healthy_windows += 1;
            // The return of a dead region changes the rates, so it ends the window even if the
            // group no longer needs that region.
            return (until.min(dead), if self.healthy_windows == 1 { FIRST } else { 0.0 });
        }
        let known = dead.min(fleet.crew.next_done(self.group)).min(until);
        // Memoryless repair gets here only if there is no repair to race against, so nothing is
        // forced.
        let Some(shared) = fleet.shared() else { return (known, 0.0) };
        // The start of a waiting task is unknown. Guess it, and double the guess each time.
        let task = fleet.shard_bytes / shared.node_bytes_s / YEAR_SECONDS;
        let guess = fleet.now + (shared.patience() + task) * 2f64.powi(self.guesses.min(60));
        self.guesses += 1;
        (known.min(guess), GUESSED)
    }
}
