//! Traffic budgets for all shards that the cluster moves: bytes per second per node and per link, bytes
//! per day per link, and cost per day. The leader keeps them in memory, so a new leader starts a new
//! day. Catalogue exports are charged but never wait, and urgent repair waits only for the rates.
//!
//! A task is charged its expected traffic when it starts and corrected when it ends. A limit is
//! therefore exceeded by at most one second's allowance plus one task.

use farshore_core::catalogue::Upkeep;
use farshore_core::id::NodeId;
use farshore_core::topology::Region;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::time::Instant;

const DAY: Duration = Duration::from_secs(86_400);

/// The traffic of one task.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Traffic {
    /// The target node.
    pub to: NodeId,
    /// Bytes written on the target node.
    pub bytes: u64,
    /// Bytes sent over each link between regions.
    pub links: BTreeMap<(Region, Region), u64>,
}

/// The budget that a task has to wait for.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum BudgetExceeded {
    /// The target node's rate limit is reached.
    #[error("node {0} has reached its rate budget")]
    Node(NodeId),
    /// The link's rate limit is reached.
    #[error("the link from {0} to {1} has reached its rate budget")]
    Rate(Region, Region),
    /// The link's daily volume is used up.
    #[error("the link from {0} to {1} has too little left of its budget for the day")]
    Day(Region, Region),
    /// The daily spending limit is reached.
    #[error("too little is left of the spending limit for the day")]
    Spent,
}

impl BudgetExceeded {
    /// Whether this is a rate limit, which clears within moments.
    pub(crate) fn is_short(&self) -> bool {
        matches!(self, BudgetExceeded::Node(_) | BudgetExceeded::Rate(..))
    }
}

/// The limits and their current usage.
#[derive(Debug)]
pub(crate) struct Budgets {
    limits: Upkeep,
    /// Token buckets. A balance is negative after a task larger than it.
    nodes: BTreeMap<NodeId, Bucket>,
    links: BTreeMap<(Region, Region), Bucket>,
    day: Instant,
    carried: BTreeMap<(Region, Region), u64>,
    spent_micros: u64,
}

/// The budgets that repair, compaction and exports share.
#[derive(Clone)]
pub(crate) struct SharedBudgets(Arc<Mutex<Budgets>>);

impl Default for SharedBudgets {
    fn default() -> Self {
        SharedBudgets(Arc::new(Mutex::new(Budgets::new(Instant::now()))))
    }
}

impl SharedBudgets {
    pub(crate) fn lock(&self) -> MutexGuard<'_, Budgets> {
        self.0.lock().expect("lock poisoned")
    }

    /// Charges the traffic if it may start now. The repair scheduler applies new `limits` shortly, and
    /// until then nothing starts.
    pub(crate) fn admit(&self, limits: &Upkeep, traffic: &Traffic) -> Result<(), BudgetExceeded> {
        let mut budgets = self.lock();
        if budgets.limits != *limits {
            return Err(BudgetExceeded::Node(traffic.to));
        }
        budgets.may_begin(traffic, Instant::now()).map(|()| budgets.charge(traffic))
    }
}

/// A token bucket that holds at most one second's allowance.
#[derive(Clone, Copy, Debug)]
struct Bucket {
    bytes: i128,
    at: Instant,
}

impl Bucket {
    fn filled(&mut self, rate: u64, now: Instant) -> i128 {
        let gained = i128::from(rate) * (now - self.at).as_millis() as i128 / 1_000;
        // Keep the old timestamp if the gain rounds to zero, so that it is not lost.
        if gained > 0 {
            self.bytes = (self.bytes + gained).min(rate.into());
            self.at = now;
        }
        self.bytes
    }
}

impl Budgets {
    /// Creates unlimited budgets whose day starts at `now`.
    pub(crate) fn new(now: Instant) -> Self {
        Budgets {
            limits: Upkeep::default(),
            nodes: BTreeMap::new(),
            links: BTreeMap::new(),
            day: now,
            carried: BTreeMap::new(),
            spent_micros: 0,
        }
    }

    /// Applies these limits, and starts a new day if the last one is over. Returns true if the
    /// limits or the day changed, in which case deferred tasks may be able to start.
    pub(crate) fn limit(&mut self, limits: Upkeep, now: Instant) -> bool {
        let is_over = now - self.day >= DAY;
        let are_others = limits != self.limits;
        if is_over {
            (self.day, self.spent_micros) = (now, 0);
            self.carried.clear();
        }
        self.limits = limits;
        is_over || are_others
    }

    /// Spending in the current day, in millionths of the currency unit.
    pub(crate) fn spent_micros(&self) -> u64 {
        self.spent_micros
    }

    /// Checks whether a task with this traffic may start.
    pub(crate) fn may_begin(&mut self, load: &Traffic, now: Instant) -> Result<(), BudgetExceeded> {
        self.check_day(load)?;
        self.check_rates(load, now)
    }

    /// Checks only the limits that clear within moments.
    pub(crate) fn check_rates(&mut self, load: &Traffic, now: Instant) -> Result<(), BudgetExceeded> {
        if let Some(rate) = self.limits.node_bytes_s {
            let bucket = self.nodes.entry(load.to).or_insert(Bucket { bytes: rate.into(), at: now });
            if bucket.filled(rate, now) <= 0 {
                return Err(BudgetExceeded::Node(load.to));
            }
        }
        for link in load.links.keys() {
            let Some(rate) = self.limits.link(&link.0, &link.1).and_then(|limit| limit.bytes_s) else {
                continue;
            };
            let bucket = self.links.entry(link.clone()).or_insert(Bucket { bytes: rate.into(), at: now });
            if bucket.filled(rate, now) <= 0 {
                return Err(BudgetExceeded::Rate(link.0.clone(), link.1.clone()));
            }
        }
        Ok(())
    }

    /// Checks only the daily limits.
    pub(crate) fn check_day(&self, load: &Traffic) -> Result<(), BudgetExceeded> {
        let mut price = 0u64;
        for (link, bytes) in &load.links {
            price = price.saturating_add(self.limits.price_micros(&link.0, &link.1, *bytes));
            let most = self.limits.link(&link.0, &link.1).and_then(|limit| limit.bytes_day);
            let carried = self.carried.get(link).copied().unwrap_or(0);
            if most.is_some_and(|most| carried.saturating_add(*bytes) > most) {
                return Err(BudgetExceeded::Day(link.0.clone(), link.1.clone()));
            }
        }
        // The spending limit never blocks free traffic.
        let most = if price > 0 { self.limits.spend_micros_day } else { None };
        if most.is_some_and(|most| self.spent_micros.saturating_add(price) > most) {
            Err(BudgetExceeded::Spent)
        } else {
            Ok(())
        }
    }

    /// Charges a starting task.
    pub(crate) fn charge(&mut self, load: &Traffic) {
        self.book(load, 1);
    }
    /// Replaces a task's expected traffic by its actual traffic.
    pub(crate) fn correct(&mut self, expected: &Traffic, moved: &Traffic) {
        self.book(expected, -1);
        self.book(moved, 1);
    }

    fn book(&mut self, load: &Traffic, sign: i128) {
        let change = |bytes: u64| i128::from(bytes) * sign;
        if let Some(bucket) = self.nodes.get_mut(&load.to) {
            bucket.bytes -= change(load.bytes);
        }
        for (link, bytes) in &load.links {
            if let Some(bucket) = self.links.get_mut(link) {
                bucket.bytes -= change(*bytes);
            }
            let carried = self.carried.entry(link.clone()).or_default();
            *carried = clamped(i128::from(*carried) + change(*bytes));
            let price = self.limits.price_micros(&link.0, &link.1, *bytes);
            self.spent_micros = clamped(i128::from(self.spent_micros) + change(price));
        }
    }
}

fn clamped(value: i128) -> u64 {
    u64::try_from(value.max(0)).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_core::catalogue::LinkBudget;
    use proptest::prelude::*;

    fn region(no: u8) -> Region {
        format!("p/r{no}").parse().unwrap()
    }
    fn load(to: u64, bytes: u64, from: &[u8]) -> Traffic {
        let links = from.iter().map(|no| ((region(*no), region(9)), bytes)).collect();
        Traffic { to: NodeId(to), bytes, links }
    }
    fn limits(bytes_s: Option<u64>, bytes_day: Option<u64>, spend: Option<u64>) -> Upkeep {
        let from = region(1);
        let to = region(9);
        Upkeep {
            links: vec![LinkBudget { from, to, bytes_s, bytes_day, micros_gib: 1 << 20 }],
            spend_micros_day: spend,
            ..Upkeep::default()
        }
    }

    #[test]
    fn a_day_ends_and_only_what_costs_something_waits_for_money() {
        let begun = Instant::now();
        let mut budgets = Budgets::new(begun);
        let few = limits(None, Some(2_500), Some(2));
        assert!(budgets.limit(few.clone(), begun) && !budgets.limit(few.clone(), begun));
        let task = load(1, 1_024, &[1]);
        for _ in 0..2 {
            budgets.may_begin(&task, begun).unwrap();
            budgets.charge(&task);
        }
        assert_eq!(budgets.may_begin(&task, begun), Err(BudgetExceeded::Day(region(1), region(9))));
        let cheap = load(1, 400, &[1]);
        assert_eq!(budgets.may_begin(&cheap, begun), Err(BudgetExceeded::Spent));
        budgets.may_begin(&load(1, 1 << 40, &[2]), begun).unwrap();
        budgets.correct(&task, &load(1, 0, &[]));
        budgets.may_begin(&cheap, begun).unwrap();
        budgets.charge(&task);
        assert!(!budgets.limit(few.clone(), begun + DAY - Duration::from_secs(1)));
        assert!(budgets.may_begin(&task, begun + DAY - Duration::from_secs(1)).is_err());
        assert!(budgets.limit(few, begun + DAY));
        budgets.may_begin(&task, begun + DAY).unwrap();
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        /// Over any period, the traffic on a link or to a node stays within its rate, plus the
        /// initial second's allowance and one task.
        #[test]
        fn rates_hold(rate in 1u64..10_000, sizes in prop::collection::vec(1u64..5_000, 1..60), step_ms in 1u64..700) {
            let begun = Instant::now();
            let mut link = Budgets::new(begun);
            let mut node = Budgets::new(begun);
            link.limit(limits(Some(rate), None, None), begun);
            node.limit(Upkeep { node_bytes_s: Some(rate), ..Upkeep::default() }, begun);
            let mut now = begun;
            let mut largest = 0;
            let mut given = [0, 0];
            for (at, size) in sizes.iter().enumerate() {
                now += Duration::from_millis(step_ms);
                largest = largest.max(*size);
                for (budgets, given) in [&mut link, &mut node].into_iter().zip(&mut given) {
                    let task = load(1, *size, &[1]);
                    if budgets.may_begin(&task, now).is_ok() {
                        budgets.charge(&task);
                        *given += size;
                    }
                }
                let allowed = rate * (at as u64 + 1) * step_ms / 1_000 + rate + largest;
                prop_assert!(given.iter().all(|given| *given <= allowed), "{given:?} of {allowed}");
            }
            // No task is throttled forever.
            now += Duration::from_secs(1 + sizes.iter().sum::<u64>() / rate);
            prop_assert!(link.may_begin(&load(1, 1, &[1]), now).is_ok() && node.may_begin(&load(1, 1, &[1]), now).is_ok());
        }
    }
}
