//! Statistics of a fleet run: failure counts, repair traffic and repair times.

use super::groups::GroupIx;
use super::spec::YEAR_SECONDS;
use std::collections::BTreeSet;

/// A data loss: a group fell below k shards.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Loss {
    /// The simulated time, in years.
    pub at: f64,
    /// The lost group.
    pub group: GroupIx,
    /// The number of dead regions at that time.
    pub dead_regions: usize,
}

/// The counters of one run.
#[derive(Clone, Debug, Default)]
pub struct Stats {
    /// Nodes lost to independent failures.
    pub node_losses: u64,
    /// Disks lost.
    pub disk_losses: u64,
    /// Outages of single nodes.
    pub outages: u64,
    /// Outages of whole regions.
    pub region_outages: u64,
    /// Regions lost.
    pub region_losses: u64,
    /// Providers lost.
    pub provider_losses: u64,
    /// Bursts of correlated node failures.
    pub bursts: u64,
    /// Nodes destroyed by bursts.
    pub burst_kills: u64,
    /// Nodes declared lost.
    pub declared: u64,
    /// Group shards rebuilt from other shards.
    pub rebuilt: u64,
    /// Group shards copied unchanged.
    pub moved: u64,
    /// Every data loss, in time order.
    pub losses: Vec<Loss>,
    /// Groups that were lost at least once.
    pub ever_lost: BTreeSet<GroupIx>,
    /// Bytes sent between regions, as a row-major matrix from source to target.
    pub bytes: Vec<f64>,
    regions: usize,
    waiting_years: f64,
    /// The peak number of waiting tasks.
    pub waiting_most: usize,
    /// A histogram of task times from planning to completion, in power-of-two buckets of seconds.
    histogram: Vec<u64>,
    repair_years: f64,
    repair_longest: f64,
}

/// Repair times from planning to completion, in hours.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub struct Waits {
    /// The mean.
    pub mean: f64,
    /// The median, accurate to a factor of two.
    pub half: f64,
    /// The 99th percentile, accurate to a factor of two.
    pub most: f64,
    /// The maximum.
    pub longest: f64,
}

impl Stats {
    /// Creates zeroed counters.
    pub fn new(regions: usize) -> Self {
        Stats { bytes: vec![0.0; regions * regions], regions, histogram: vec![0; 64], ..Stats::default() }
    }

    /// Records that `waiting` tasks waited for `years`.
    pub fn pass(&mut self, years: f64, waiting: usize) {
        self.waiting_years += years * waiting as f64;
        self.waiting_most = self.waiting_most.max(waiting);
    }

    /// The time-averaged number of waiting tasks.
    pub fn waiting_mean(&self, years: f64) -> f64 {
        self.waiting_years / years
    }

    /// Records a data loss.
    pub fn lose(&mut self, loss: Loss) {
        self.losses.push(loss);
        self.ever_lost.insert(loss.group);
    }

    /// Records a shard built from sources in these regions.
    pub fn count(&mut self, sources: Vec<usize>, to: usize, bytes: f64, moved: bool) {
        *(if moved { &mut self.moved } else { &mut self.rebuilt }) += 1;
        sources.into_iter().for_each(|from| self.bytes[from * self.regions + to] += bytes);
    }

    /// Bytes sent from one region to another.
    pub fn sent(&self, from: usize, to: usize) -> f64 {
        self.bytes[from * self.regions + to]
    }

    /// Records the time of a repair, from planning to completion.
    pub fn mended(&mut self, years: f64) {
        let seconds = years * YEAR_SECONDS;
        self.histogram[seconds.max(1.0).log2().clamp(0.0, 63.0) as usize] += 1;
        self.repair_years += years;
        self.repair_longest = self.repair_longest.max(years);
    }

    /// Summarises the repair times.
    pub fn waits(&self) -> Waits {
        const HOURS: f64 = farshore_core::reliability::region::YEAR_HOURS;
        let all: u64 = self.histogram.iter().sum();
        if all == 0 {
            return Waits::default();
        }
        let upto = |share: f64| {
            let mut left = (all as f64 * share).ceil() as u64;
            let class = self.histogram.iter().position(|count| {
                let within = left <= *count;
                left = left.saturating_sub(*count);
                within
            });
            (2f64.powi(class.unwrap_or(0) as i32 + 1) / 3_600.0).min(self.repair_longest * HOURS)
        };
        let mean = self.repair_years * HOURS / all as f64;
        Waits { mean, half: upto(0.5), most: upto(0.99), longest: self.repair_longest * HOURS }
    }
}
