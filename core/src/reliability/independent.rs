//! The independent-failure (binomial) model.
//!
//! It ignores region loss and queued repairs, so it is optimistic. Many published figures use it,
//! which makes them good test vectors.

use super::{BadModel, binomial, positive, probability, rate};

/// Most shards these sums run over.
const SHARDS_MAX: usize = 10_000;

/// Loss probabilities in the independent-failure model.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Window {
    /// Probability that one shard is lost within the window.
    pub shard: f64,
    /// Probability that more than m of the n shards are lost within the window.
    pub stripe: f64,
    /// Probability that this happens in any window of a year.
    pub annual: f64,
}

/// The independent-failure model: n shards, of which m may be missing, each lost at `shard_rate`
/// per year. Lost shards are replaced at the end of each window (Backblaze,
/// erasure-coding-durability, 2018).
pub fn repair_window(n: usize, m: usize, shard_rate: f64, window: f64) -> Result<Window, BadModel> {
    let shard_rate = rate("shard loss rate", shard_rate)?;
    let window = positive("window", window)?;
    let shard = -(-shard_rate * window).exp_m1();
    let stripe = more_than(n, m, shard)?;
    Ok(Window { shard, stripe, annual: -((-stripe).ln_1p() / window).exp_m1() })
}

/// Probability that more than m of n are lost, each with probability p.
fn more_than(n: usize, m: usize, p: f64) -> Result<f64, BadModel> {
    let p = probability("shard loss", p)?;
    if n > SHARDS_MAX {
        return Err(BadModel::TooLarge { what: "shards", size: n as f64, most: SHARDS_MAX as f64 });
    }
    Ok((m + 1..=n).rev().map(|j| binomial(n, j, p)).sum::<f64>().min(1.0))
}

#[cfg(test)]
mod tests {
    use super::super::nines;
    use super::super::tests::close;
    use super::*;

    #[test]
    fn backblaze_17_and_3() {
        let found = repair_window(20, 3, 0.00405, 6.5 / 365.0).unwrap();
        close(found.shard, 7.21207e-5, 1e-5);
        close(found.stripe, 1.30958e-13, 1e-5);
        close(found.annual, 7.3538e-12, 1e-4);
        assert_eq!(nines(found.annual).floor(), 11.0);
        let threshold = repair_window(20, 2, 0.00405, 6.5 / 365.0).unwrap();
        close(threshold.stripe, 4.273e-10, 1e-3);
        close(threshold.annual, 2.399e-8, 1e-3);
    }

    #[test]
    fn bad_numbers_are_refused() {
        assert!(repair_window(20, 3, -1.0, 0.1).is_err());
        assert!(repair_window(20, 3, 0.1, 0.0).is_err());
        assert!(repair_window(1 << 40, 3, 0.1, 0.1).is_err());
        assert_eq!(more_than(3, 3, 0.5).unwrap(), 0.0);
        assert_eq!(more_than(3, 0, 1.0).unwrap(), 1.0);
    }
}
