//! Models of repair traffic, cost, recovery time and index size.
//!
//! Money is in the unit of the given prices, sizes are in bytes, and times are in seconds unless a
//! name says otherwise.

use super::Grid;

/// Days of a year.
pub const YEAR_DAYS: f64 = 365.25;
const MONTHS: f64 = 12.0;

/// Shard-sized cross-region transfers needed to repair one shard.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct RepairReads {
    /// With naive repair, which sends each shard.
    pub singly: usize,
    /// With one partial sum per region.
    pub summed: usize,
}

/// The repair traffic model: k shards are needed and s − 1 are local. With a local parity, the
/// local ones suffice. Dimakis et al. 2010 give the lower bound for any code.
pub fn repair_reads(grid: Grid) -> RepairReads {
    let missing = if grid.local() > 0 { 0 } else { grid.k().saturating_sub(grid.shards() - 1) };
    RepairReads { singly: missing, summed: missing.div_ceil(grid.shards()) }
}

/// Prices per byte.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Prices {
    /// Storage for one month.
    pub store: f64,
    /// Egress from a region.
    pub egress: f64,
}

/// Yearly activity per backed-up byte.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Use {
    /// How often it is written; 1 for what is stored once.
    pub written: f64,
    /// The share that is restored.
    pub restored: f64,
    /// The share of nodes that is replaced.
    pub churn: f64,
}

/// The yearly cost per backed-up byte.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub struct Cost {
    /// Storage, parity included.
    pub store: f64,
    /// Egress from the writer's region.
    pub write: f64,
    /// Shards that a restore fetches from other regions.
    pub restore: f64,
    /// Repair egress, with partial sums.
    pub repair: f64,
}

impl Cost {
    /// The sum of all parts.
    pub fn total(self) -> f64 {
        self.store + self.write + self.restore + self.repair
    }
}

/// The yearly cost model.
pub fn cost(grid: Grid, prices: Prices, used: Use) -> Cost {
    let overhead = grid.overhead();
    let regions = grid.regions() as f64;
    let fetched = grid.k().saturating_sub(grid.shards()) as f64 / grid.k() as f64;
    Cost {
        store: overhead * prices.store * MONTHS,
        write: used.written * overhead * (regions - 1.0) / regions * prices.egress,
        restore: used.restored * fetched * prices.egress,
        repair: used.churn * overhead * repair_reads(grid).summed as f64 * prices.egress,
    }
}

/// The egress cost, per backed-up byte, of rebuilding a lost region elsewhere.
pub fn region_exit(prices: Prices) -> f64 {
    prices.egress
}

/// The stages of a restore, in bytes and bytes per second.
#[derive(Clone, Debug, PartialEq)]
pub struct Restore {
    /// Bytes read from each region, and its bandwidth.
    pub regions: Vec<(f64, f64)>,
    /// Bytes to decode, and how fast.
    pub decode: (f64, f64),
    /// Bytes to write, and how fast.
    pub write: (f64, f64),
    /// The number of sequential round trips, and the latency of each.
    pub asked: (f64, f64),
}

/// Recovery time (RTO): the slowest parallel stage plus the sequential round trips.
pub fn recovery_time(restore: &Restore) -> f64 {
    let time = |(bytes, rate): (f64, f64)| if bytes > 0.0 { bytes / rate } else { 0.0 };
    let transfers = restore.regions.iter().copied().map(time);
    let slowest = transfers.chain([time(restore.decode), time(restore.write)]).fold(0.0, f64::max);
    slowest + restore.asked.0 * restore.asked.1
}

/// Recovery point (RPO): the worst-case age of the newest backup when the source is lost.
pub fn recovery_point(every: f64, run: f64) -> f64 {
    every + run
}

/// The backup window: the slowest of scanning files, processing new data and uploading shards.
pub fn window(files: f64, files_a_second: f64, new: f64, pipeline: f64, sent: f64, bandwidth: f64) -> f64 {
    (files / files_a_second).max(new / pipeline).max(sent / bandwidth)
}

/// Rebuild time: the detection delay plus the transfer time of the repair traffic.
pub fn rebuild_time(noticed: f64, lost: f64, reads: f64, rate: f64) -> f64 {
    noticed + lost * reads / rate
}

/// Index size for `stored` bytes in chunks of the given size.
pub fn index_bytes(stored: f64, chunk: f64, entry: f64) -> f64 {
    stored / chunk * entry
}

#[cfg(test)]
mod tests {
    use super::super::tests::close;
    use super::*;

    const GIB: f64 = 1.0;
    const PRICES: Prices = Prices { store: 0.021 / GIB, egress: 0.087 / GIB };
    const ONCE: Use = Use { written: 1.0, restored: 1.0, churn: 0.02 };

    fn grid(regions: usize, shards: usize, local: usize, global: usize) -> Grid {
        Grid::new(regions, shards, local, global).unwrap()
    }

    /// The table of costs for each GB: storage, writing, restoring, repair at 2 % churn.
    #[test]
    fn cost_and_repair_traffic_match_the_table() {
        for (grid, store, write, restore, repair, singly) in [
            (grid(3, 5, 0, 6), 0.420, 0.097, 0.039, 0.0029, 5),
            (grid(3, 5, 1, 4), 0.473, 0.109, 0.033, 0.0, 0),
            (grid(4, 4, 0, 6), 0.403, 0.104, 0.052, 0.0056, 7),
            (grid(4, 5, 1, 4), 0.420, 0.109, 0.051, 0.0, 0),
            (grid(5, 4, 0, 6), 0.360, 0.099, 0.062, 0.0075, 11),
            (grid(3, 1, 0, 1), 0.378, 0.087, 0.0435, 0.0052, 2),
            (grid(3, 1, 0, 2), 0.756, 0.174, 0.0, 0.0052, 1),
        ] {
            let found = cost(grid, PRICES, ONCE);
            let near = |a: f64, b: f64| assert!((a - b).abs() < 6e-4, "{grid:?}: {found:?}, not {b}");
            near(found.store, store);
            near(found.write, write);
            near(found.restore, restore);
            assert!((found.repair - repair).abs() < 6e-5, "{grid:?}: {found:?}");
            assert_eq!(repair_reads(grid).singly, singly, "{grid:?}");
        }
    }

    #[test]
    fn times_are_bound_by_the_slowest_stage() {
        let mut restore = Restore {
            regions: vec![(100.0, 10.0), (300.0, 10.0)],
            decode: (400.0, 1_000.0),
            write: (400.0, 100.0),
            asked: (3.0, 0.1),
        };
        close(recovery_time(&restore), 30.3, 1e-12);
        restore.regions = vec![(0.0, 0.0)];
        close(recovery_time(&restore), 4.3, 1e-12);
        close(recovery_point(86_400.0, 600.0), 87_000.0, 1e-12);
        close(window(1e6, 1e4, 1e9, 1e8, 1.5e9, 1e7), 150.0, 1e-12);
        close(rebuild_time(900.0, 1e12, 1.0, 1e8), 10_900.0, 1e-12);
    }

    #[test]
    fn an_index_of_80_tb_in_8_kib() {
        close(index_bytes(80e12, 8_192.0, 20.0), 195.3e9, 1e-3);
    }
}
