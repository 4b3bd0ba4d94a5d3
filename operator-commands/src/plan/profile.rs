//! The cost, durability and recovery times of one coding scheme. The formulas are in
//! `farshore_core::reliability`; this file chooses their inputs.

use super::site::Site;
use farshore_core::limits::REBUILDS_IN_FLIGHT_MAX;
use farshore_core::reliability::economy::{self, Cost, RepairReads, Restore, Use};
use farshore_core::reliability::region::{YEAR_HOURS, floor};
use farshore_core::reliability::{BadModel, Grid, Rates, RegionModel};

const YEAR_S: f64 = YEAR_HOURS * 3_600.0;

/// The failure domain that a row of the scheme's grid stands for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Domain {
    Region,
    /// The model takes all shards of a provider to be in one of its regions, which is the worst
    /// case.
    Provider,
}

impl Domain {
    pub(crate) fn plural(self) -> &'static str {
        match self {
            Domain::Region => "regions",
            Domain::Provider => "providers",
        }
    }
}

/// A coding scheme evaluated for a site.
#[derive(Clone, Debug)]
pub(crate) struct Profile {
    /// The goal that the scheme was chosen for.
    pub name: String,
    /// The scheme: `4+2`, or `×2` for replication.
    pub code: String,
    /// The layout of the shards over the failure domains.
    pub grid: Grid,
    /// The kind of failure domain.
    pub domain: Domain,
    /// The assumed failure rates and the derived repair rates.
    pub rates: Rates,
    /// At index `f`: how many nodes may be lost in addition to any `f` regions.
    pub guarantees: Vec<usize>,
    /// Annual loss probability of a stripe if only single nodes fail (Markov model).
    pub alone: f64,
    /// Annual loss probability with region, provider and burst failures too (Markov model).
    pub with_regions: f64,
    /// Lower bound on the annual loss probability of any scheme on this many regions.
    pub floor: f64,
    /// Fraction of the time in which a stripe is unreadable.
    pub unavailable: f64,
    /// Shards sent across regions to rebuild one shard.
    pub reads: RepairReads,
    /// Annual cost.
    pub cost: Cost,
    /// Seconds for a full restore: with all regions, and with one region down.
    pub restore_s: (f64, f64),
    /// Seconds to rebuild a node, and a region.
    pub rebuild_s: (f64, f64),
}

impl Profile {
    pub(crate) fn new(
        name: String,
        code: String,
        grid: Grid,
        domain: Domain,
        site: &Site,
    ) -> Result<Self, BadModel> {
        let reads = economy::repair_reads(grid);
        let f = &site.failures;
        let held = site.kept() * grid.overhead();
        let nodes = site.regions.iter().map(|region| region.nodes).sum::<usize>().max(1) as f64;
        let regions = site.regions.len().max(1) as f64;
        // The leader runs at least this many rebuilds in parallel, each limited by one node's link.
        let at_once = f.node_line * REBUILDS_IN_FLIGHT_MAX as f64;
        // All other nodes share the repair reads.
        let node_s = economy::rebuild_time(
            f.noticed,
            held / nodes,
            reads.summed.max(1) as f64,
            f.node_line * (nodes - 1.0).max(1.0),
        )
        .max(economy::rebuild_time(f.noticed, held / nodes, 1.0, at_once));
        let left = (nodes * (regions - 1.0) / regions).max(1.0);
        let region_s = economy::rebuild_time(f.noticed, site.kept(), 1.0, f.node_line * left)
            .max(economy::rebuild_time(f.noticed, held / regions, 1.0, at_once));
        let rates = Rates {
            node_loss: f.node,
            repair_local: YEAR_S / node_s,
            repair_cross: YEAR_S / node_s,
            region_loss: f.region,
            region_rebuild: YEAR_S / region_s,
            burst: f.burst,
            burst_kill: f.burst_kill,
            provider_loss: f.provider,
        };
        let only_nodes = Rates { region_loss: 0.0, burst: 0.0, provider_loss: 0.0, ..rates };
        let guarantees = grid.guarantees();
        let survived = guarantees.len().saturating_sub(1);
        let price = economy::cost(grid, site.prices(), site_use(site));
        let kept = site.kept();
        let cost = Cost {
            store: price.store * kept,
            write: price.write * site.data.size * site.data.stored,
            restore: price.restore * site.data.size * site.data.stored,
            repair: price.repair * kept,
        };
        Ok(Profile {
            name,
            code,
            grid,
            domain,
            rates,
            guarantees,
            alone: RegionModel::new(grid, &only_nodes)?.annual_loss()?,
            with_regions: loss(grid, domain, &rates, site)?,
            floor: floor(grid.regions(), survived, f.region, 1.0 / rates.region_rebuild)?,
            unavailable: grid.unavailability(f.region_out, f.node_out)?,
            reads,
            cost,
            restore_s: (restore(site, regions), restore(site, (regions - 1.0).max(1.0))),
            rebuild_s: (node_s, region_s),
        })
    }

    /// The annual loss probability if regions fail `often` times as often and take `long` times as
    /// long to rebuild.
    pub(crate) fn sensitivity(&self, site: &Site, often: f64, long: f64) -> Result<f64, BadModel> {
        let rates = Rates {
            region_loss: self.rates.region_loss * often,
            provider_loss: self.rates.provider_loss * often,
            region_rebuild: self.rates.region_rebuild / long,
            ..self.rates
        };
        loss(self.grid, self.domain, &rates, site)
    }

    /// The kind of failure that contributes most to the loss probability, and its share.
    pub(crate) fn dominating(&self, site: &Site) -> Result<(&'static str, f64), BadModel> {
        let rates = self.rates;
        let without = [
            ("the loss of whole regions", Rates { region_loss: 0.0, ..rates }),
            ("the loss of whole providers", Rates { provider_loss: 0.0, ..rates }),
            ("bursts that destroy several nodes of a region", Rates { burst: 0.0, ..rates }),
            ("single nodes", Rates { node_loss: 0.0, ..rates }),
        ];
        let mut most = ("nothing", 0.0);
        for (name, rates) in without {
            let share =
                1.0 - loss(self.grid, self.domain, &rates, site)? / self.with_regions.max(f64::MIN_POSITIVE);
            if share > most.1 {
                most = (name, share);
            }
        }
        Ok(most)
    }
}

/// The annual loss probability. Regions are grouped by provider if the scheme spans all of them,
/// and are independent otherwise.
fn loss(grid: Grid, domain: Domain, rates: &Rates, site: &Site) -> Result<f64, BadModel> {
    if domain == Domain::Region && site.regions.len() == grid.regions() {
        RegionModel::with_providers(grid, rates, &site.providers())?.annual_loss()
    } else {
        RegionModel::new(grid, rates)?.annual_loss()
    }
}

/// Annual traffic per stored byte: one initial write, plus the changes.
fn site_use(site: &Site) -> Use {
    let written = 1.0 + site.data.changed * economy::YEAR_DAYS;
    Use { written, restored: site.data.restored, churn: site.failures.node }
}

/// Seconds for a full restore from this many equal regions.
fn restore(site: &Site, regions: f64) -> f64 {
    let sealed = site.data.size * site.data.stored;
    let files = site.data.size;
    let nodes = site.regions.iter().map(|region| region.nodes).sum::<usize>().max(1) as f64;
    let of_region = site.failures.node_line * (nodes / site.regions.len().max(1) as f64);
    economy::recovery_time(&Restore {
        regions: vec![(sealed / regions, of_region.min(site.machine.line / regions))],
        decode: (0.0, 1.0),
        write: (files, site.machine.disk),
        asked: (4.0, site.machine.round_trip),
    })
}
