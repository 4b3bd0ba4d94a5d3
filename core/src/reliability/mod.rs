//! Analytical durability and cost models: closed forms and small Markov chains. Pure.
//!
//! - [`region`]: the region Markov chain and the region-loss floor.
//! - [`chain`]: the solver for absorbing Markov chains.
//! - [`independent`]: the independent-failure (binomial) model.
//! - [`economy`]: repair traffic, cost, recovery time and index size.
//! - [`grid`]: storage overhead, guaranteed fault tolerance and unavailability.
//!
//! The tests reproduce published figures. Rates are per year and times are in years unless a name
//! says otherwise. Small probabilities use only `exp_m1`, `ln_1p` and sums of positive terms, so
//! 1e-30 is as precise as 0.3. Failure rates are assumptions, so always show a result with its
//! inputs.
//!
//! | Model | Id | Figure and method |
//! |---|---|---|
//! | Exact | D1 | Storage overhead, n/k |
//! | | D2 | Nodes that may fail besides the worst choice of regions |
//! | | R1 | Repair traffic, at one partial sum per region |
//! | Binomial model | D3 | More than m independent losses within one repair window |
//! | Markov model | D8 | Loss from node, burst, region and provider failures. A state lists each region's losses; solved after Grassmann, Taksar and Heyman (1985) |
//! | Region-loss bound | D9 | One region too many is lost before the first is rebuilt. No scheme on as many regions with that tolerance does better |
//! | Outage model | D14 | Unavailability, summed over region and node outages |
//! | Bandwidth model | T1 | Restore time: the slowest of links and disks, plus round trips |
//! | | T2 | Recovery point: the backup interval plus one run |
//! | | T5 | Rebuild time: detection time plus bytes over rate |
//! | Cost model | C1 | Annual bytes stored, written, restored and repaired, times prices |
//! | | C3 | Losing a region: egress for all data once |
//! | Size model | M1 | Catalogue size: chunks times row size |
//!
//! Loss probabilities are per stripe and year. The binomial model ignores region loss, so it is
//! optimistic. The Markov model assumes that repair never queues behind other stripes and never relocates
//! a dead region's shards. Near the region-loss bound, more parity barely helps: rebuild regions faster,
//! or survive one more.

pub mod region;

pub mod chain;

pub mod independent;

pub mod economy;

pub mod grid;

pub(crate) use chain::Chain;
pub use grid::Grid;
pub use region::{Rates, RegionModel};

use crate::limits::CHAIN_STATES_MAX;

/// Invalid model parameters.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum BadModel {
    /// Outside 0 to 1, or not a number.
    #[error("{name} = {value} is not a probability")]
    Probability {
        /// The parameter's name.
        name: &'static str,
        /// Its value.
        value: f64,
    },
    /// Negative, infinite or not a number, or zero where a positive value is required.
    #[error("{name} = {value} is not a usable rate or time")]
    Rate {
        /// The parameter's name.
        name: &'static str,
        /// Its value.
        value: f64,
    },
    /// Counts that contradict each other.
    #[error("{0}")]
    Shape(&'static str),
    /// The model has too many states or time steps to solve quickly.
    #[error("the model has {size} {what}, more than {most}")]
    TooLarge {
        /// The quantity that is too large.
        what: &'static str,
        /// Its value.
        size: f64,
        /// Its limit.
        most: f64,
    },
    /// The question has no finite answer.
    #[error("the model never loses anything, so it has no mean time to loss")]
    NeverLost,
}

fn probability(name: &'static str, value: f64) -> Result<f64, BadModel> {
    if (0.0..=1.0).contains(&value) { Ok(value) } else { Err(BadModel::Probability { name, value }) }
}

fn rate(name: &'static str, value: f64) -> Result<f64, BadModel> {
    if value.is_finite() && value >= 0.0 { Ok(value) } else { Err(BadModel::Rate { name, value }) }
}

fn positive(name: &'static str, value: f64) -> Result<f64, BadModel> {
    if value.is_finite() && value > 0.0 { Ok(value) } else { Err(BadModel::Rate { name, value }) }
}

fn states(size: usize) -> Result<usize, BadModel> {
    let most = CHAIN_STATES_MAX;
    if size <= most {
        Ok(size)
    } else {
        Err(BadModel::TooLarge { what: "states", size: size as f64, most: most as f64 })
    }
}

/// The binomial coefficient, as a product of quotients. Exact while the result is below 2^53.
fn choose(n: usize, j: usize) -> f64 {
    if j > n {
        return 0.0;
    }
    (0..j.min(n - j)).fold(1.0, |product, i| product * (n - i) as f64 / (i + 1) as f64)
}

/// Probability of exactly j successes of n, each with probability p.
fn binomial(n: usize, j: usize, p: f64) -> f64 {
    let rest = if n == j { 1.0 } else { ((n - j) as f64 * (-p).ln_1p()).exp() };
    choose(n, j) * p.powi(j as i32) * rest
}

/// −log10 of a probability, the "number of nines"; never to be shown without its inputs.
pub fn nines(loss: f64) -> f64 {
    -loss.log10()
}

#[cfg(test)]
mod tests {
    /// Asserts that the relative error is at most `parts`.
    pub(crate) fn close(found: f64, expected: f64, parts: f64) {
        let off = (found - expected).abs() / expected.abs();
        assert!(off <= parts, "{found:e} is not {expected:e}: off by {off:e}");
    }

    #[test]
    fn binomials() {
        assert_eq!(super::choose(20, 4), 4845.0);
        assert_eq!(super::choose(3, 4), 0.0);
        let sum: f64 = (0..=12).map(|j| super::binomial(12, j, 0.3)).sum();
        close(sum, 1.0, 1e-14);
        assert_eq!(super::binomial(3, 3, 1.0), 1.0);
        assert_eq!(super::nines(1e-3), 3.0);
    }
}
