//! Absorbing Markov chains in continuous time.
//!
//! Mean times by state reduction without subtraction (Grassmann, Taksar and Heyman 1985), so that
//! rates twenty orders of magnitude apart keep all their digits; transients by uniformization
//! (Jensen 1953).

use super::{BadModel, rate, states};
use crate::limits::CHAIN_STEPS_MAX;

/// A Markov chain with transition rates between its states and into an absorbing loss state.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct Chain {
    rows: Vec<Vec<(usize, f64)>>,
    lost: Vec<f64>,
}

impl Chain {
    /// Creates a chain of `size` states without transitions.
    pub(crate) fn new(size: usize) -> Result<Self, BadModel> {
        let size = states(size)?;
        Ok(Chain { rows: vec![Vec::new(); size], lost: vec![0.0; size] })
    }

    /// Adds a state and returns its number.
    pub(crate) fn push(&mut self) -> Result<usize, BadModel> {
        states(self.rows.len() + 1)?;
        self.rows.push(Vec::new());
        self.lost.push(0.0);
        Ok(self.rows.len() - 1)
    }

    /// Number of states.
    pub(crate) fn len(&self) -> usize {
        self.rows.len()
    }

    /// Adds a transition. Self-transitions are ignored.
    pub(crate) fn step(&mut self, from: usize, to: usize, per_year: f64) -> Result<(), BadModel> {
        let per_year = rate("transition", per_year)?;
        if from.max(to) >= self.len() {
            return Err(BadModel::Shape("a transition joins two states of the chain"));
        }
        if from != to && per_year > 0.0 {
            self.rows[from].push((to, per_year));
        }
        Ok(())
    }

    /// Adds a transition into the loss state.
    pub(crate) fn lose(&mut self, from: usize, per_year: f64) -> Result<(), BadModel> {
        let per_year = rate("loss", per_year)?;
        let Some(lost) = self.lost.get_mut(from) else {
            return Err(BadModel::Shape("a loss begins at a state of the chain"));
        };
        *lost += per_year;
        Ok(())
    }

    /// Mean time to loss.
    pub(crate) fn mean_time(&self, start: usize) -> Result<f64, BadModel> {
        if start >= self.len() {
            return Err(BadModel::Shape("the chain has no such state"));
        }
        // Only what can be reached matters, and a state that is never left would divide by zero.
        let mut order = self.reached(start);
        order.retain(|state| *state != start);
        order.insert(0, start);
        let size = order.len();
        let mut place = vec![usize::MAX; self.len()];
        order.iter().enumerate().for_each(|(at, state)| place[*state] = at);
        let mut rates = vec![vec![0.0; size]; size];
        for (at, state) in order.iter().enumerate() {
            self.rows[*state].iter().for_each(|(to, r)| rates[at][place[*to]] += r);
        }
        let mut lost: Vec<f64> = order.iter().map(|state| self.lost[*state]).collect();
        // Each state i satisfies (Σ_j q_ij + a_i) m_i = w_i + Σ_j q_ij m_j. Leaving out the last
        // state x keeps this form: the diagonal is always the sum of the rest of its row and is
        // never stored.
        let mut weight = vec![1.0; size];
        for x in (1..size).rev() {
            let row = std::mem::take(&mut rates[x]);
            let out: f64 = row[..x].iter().sum::<f64>() + lost[x];
            if out == 0.0 {
                return Err(BadModel::NeverLost);
            }
            for i in (0..x).filter(|i| rates[*i][x] > 0.0).collect::<Vec<_>>() {
                let share = rates[i][x] / out;
                rates[i].iter_mut().zip(&row[..x]).for_each(|(q, through)| *q += share * through);
                rates[i][i] = 0.0;
                lost[i] += share * lost[x];
                weight[i] += share * weight[x];
            }
        }
        if lost[0] == 0.0 { Err(BadModel::NeverLost) } else { Ok(weight[0] / lost[0]) }
    }

    fn reached(&self, start: usize) -> Vec<usize> {
        let mut seen = vec![false; self.len()];
        let mut open = vec![start];
        seen[start] = true;
        while let Some(state) = open.pop() {
            for (to, _) in &self.rows[state] {
                if !std::mem::replace(&mut seen[*to], true) {
                    open.push(*to);
                }
            }
        }
        (0..self.len()).filter(|state| seen[*state]).collect()
    }

    /// The probability of loss within this many years.
    pub(crate) fn lost_by(&self, start: usize, years: f64) -> Result<f64, BadModel> {
        let years = rate("years", years)?;
        if start >= self.len() {
            return Err(BadModel::Shape("the chain has no such state"));
        }
        let out = |state: usize| self.rows[state].iter().map(|(_, r)| r).sum::<f64>() + self.lost[state];
        let pace = (0..self.len()).map(out).fold(0.0, f64::max);
        let mean = pace * years;
        if mean == 0.0 {
            return Ok(0.0);
        }
        let steps = mean + 12.0 * mean.sqrt() + 60.0;
        if steps > CHAIN_STEPS_MAX {
            return Err(BadModel::TooLarge { what: "steps of time", size: steps, most: CHAIN_STEPS_MAX });
        }
        let stay: Vec<f64> = (0..self.len()).map(|state| (pace - out(state)) / pace).collect();
        let mut here = vec![0.0; self.len()];
        here[start] = 1.0;
        let mut lost = 0.0;
        let mut total = 0.0;
        let mut log_weight = -mean;
        for step in 0..steps as u64 {
            // Probability that the clock ticks exactly `step` times, times that of being lost by
            // then.
            total += log_weight.exp() * lost;
            log_weight += mean.ln() - ((step + 1) as f64).ln();
            let mut next = vec![0.0; self.len()];
            for (state, p) in here.iter().enumerate().filter(|(_, p)| **p > 0.0) {
                lost += p * self.lost[state] / pace;
                next[state] += p * stay[state];
                self.rows[state].iter().for_each(|(to, r)| next[*to] += p * r / pace);
            }
            here = next;
        }
        Ok(total)
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::close;
    use super::*;
    use proptest::prelude::*;

    /// The serial repair chain: n pieces, each lost at rate `loss`. State e has e pieces lost, and
    /// `repairs[e]` is the repair rate with e + 1 lost. `survivors` is the decodable share of the
    /// patterns in the deepest state.
    fn serial(n: usize, loss: f64, repairs: &[f64], survivors: f64) -> Chain {
        let deepest = repairs.len();
        let mut chain = Chain::new(deepest + 1).unwrap();
        for (lost, repair) in repairs.iter().enumerate() {
            let next = (n - lost) as f64 * loss;
            // Only the step into the deepest state can meet a pattern that is lost.
            let share = if lost + 1 == deepest { survivors } else { 1.0 };
            chain.step(lost, lost + 1, next * share).unwrap();
            chain.lose(lost, next * (1.0 - share)).unwrap();
            chain.step(lost + 1, lost, *repair).unwrap();
        }
        chain.lose(deepest, (n - deepest) as f64 * loss).unwrap();
        chain
    }

    /// The serial repair chain in closed form (Ford et al. 2010, 8.2): the mean time until the last
    /// of `copies` chunks is lost.
    fn ford_mttf(copies: usize, loss: f64, repair: f64) -> f64 {
        let term = |depth: usize, i: usize| {
            let falling: f64 = (0..=i).map(|j| (copies - depth + i - j) as f64).product();
            (repair / loss).powi(i as i32) / falling
        };
        (0..copies).map(|depth| (0..=depth).map(|i| term(depth, i)).sum::<f64>()).sum::<f64>() / loss
    }

    #[test]
    fn ford_table_and_its_chain() {
        let loss = 8.1345e-3;
        let repair = 66.013;
        for (copies, expected) in [(2, 4.990e5), (3, 1.350e9), (4, 2.739e12), (5, 4.446e15)] {
            let closed = ford_mttf(copies, loss, repair);
            close(closed, expected, 1e-3);
            let chain = serial(copies, loss, &vec![repair; copies - 1], 1.0);
            close(chain.mean_time(0).unwrap(), closed, 1e-13);
        }
        close(ford_mttf(2, 2.0, 5.0), (3.0 * 2.0 + 5.0) / (2.0 * 4.0), 1e-15);
        close(ford_mttf(3, 2.0, 5.0), (11.0 * 4.0 + 4.0 * 10.0 + 25.0) / (6.0 * 8.0), 1e-15);
    }

    /// The cluster by which Azure's LRC paper compares codes (Huang et al. 2012, 3): 400 nodes of
    /// 16 TB that each last five years. A single loss is rebuilt by all others over a tenth of
    /// their 1 Gb/s; more than one waits half an hour to be noticed.
    #[test]
    fn azure_mttf_table() {
        const YEAR_SECONDS: f64 = 365.25 * 86_400.0;
        let one = 0.1 * 399.0 * 1e9 / 8.0 / (16.0 * 1024e9) * YEAR_SECONDS;
        let more = YEAR_SECONDS / 1_800.0;
        let mttf = |n, repairs: &[f64], survivors| serial(n, 0.2, repairs, survivors).mean_time(0).unwrap();
        close(mttf(3, &[one, more], 1.0), 3.51e9, 3e-3);
        close(mttf(9, &[one, more, more], 1.0), 6.10e11, 3e-3);
        close(mttf(10, &[one, more, more, more], 0.86), 2.61e12, 3e-3);
    }

    #[test]
    fn xorbas_three_copies() {
        let block = 256.0 * 1024.0 * 1000.0;
        let repair = 1e9 / 8.0 / block * 86_400.0;
        let days = serial(3, 1.0 / 1460.0, &[repair, repair], 1.0).mean_time(0).unwrap();
        let stripes = 30e15 / (3.0 * block);
        close(days / stripes, 2.3079e10, 1e-4);
    }

    #[test]
    fn transients_by_hand() {
        // One state: an exponential.
        let mut one = Chain::new(1).unwrap();
        one.lose(0, 2.0).unwrap();
        close(one.lost_by(0, 0.7).unwrap(), -(-1.4f64).exp_m1(), 1e-13);
        close(one.lost_by(0, 1e-15).unwrap(), 2e-15, 1e-12);
        // Two in a row without repair: an Erlang.
        let two = serial(2, 1.0, &[0.0], 1.0);
        let t = 0.3f64;
        close(two.lost_by(0, t).unwrap(), (-(-t).exp_m1()).powi(2), 1e-12);
        assert_eq!(two.lost_by(0, 0.0).unwrap(), 0.0);
    }

    #[test]
    fn bad_chains_are_refused() {
        assert!(Chain::new(1 << 30).is_err());
        let mut chain = Chain::new(2).unwrap();
        assert!(
            chain.step(0, 2, 1.0).is_err() && chain.step(0, 1, -1.0).is_err() && chain.lose(5, 1.0).is_err()
        );
        assert_eq!(chain.mean_time(0), Err(BadModel::NeverLost));
        chain.step(0, 1, 1.0).unwrap();
        assert_eq!(chain.mean_time(0), Err(BadModel::NeverLost), "a trap is not a loss");
        assert!(chain.mean_time(2).is_err() && chain.lost_by(0, f64::NAN).is_err());
        assert!(matches!(chain.lost_by(0, 1e12), Err(BadModel::TooLarge { .. })));
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        /// Mean time = ∫ (1 − lost_by) dt on random chains.
        #[test]
        fn both_methods_agree(rates in prop::collection::vec(0.05f64..3.0, 12), lost in prop::collection::vec(0.2f64..2.0, 4)) {
            let mut chain = Chain::new(4).unwrap();
            let mut rates = rates.into_iter();
            for (from, lost) in lost.into_iter().enumerate() {
                chain.lose(from, lost).unwrap();
                for to in (0..4).filter(|to| *to != from) {
                    chain.step(from, to, rates.next().unwrap()).unwrap();
                }
            }
            let slices = 400;
            let end = 60.0;
            let width = end / slices as f64;
            let kept = |i: usize| 1.0 - chain.lost_by(0, i as f64 * width).unwrap();
            // Simpson's rule.
            let simpson = |i: usize| if i == 0 || i == slices { 1.0 } else if i % 2 == 1 { 4.0 } else { 2.0 };
            let mean: f64 = (0..=slices).map(|i| simpson(i) * kept(i)).sum::<f64>() * width / 3.0;
            let exact = chain.mean_time(0).unwrap();
            prop_assert!((mean - exact).abs() < 1e-3 * exact, "{mean} {exact}");
        }
    }
}
