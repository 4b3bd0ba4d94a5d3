//! One way to store everything: what it costs, what it survives, and how long things take. All arithmetic is
//! `farshore_core::reliability`; this file chooses its inputs.

use super::site::Site;
use farshore_core::limits::REBUILDS_IN_FLIGHT_MAX;
use farshore_core::reliability::economy::{self, Cost, RepairReads, Restore, Use};
use farshore_core::reliability::region::{YEAR_HOURS, floor};
use farshore_core::reliability::{BadModel, Grid, Rates, RegionModel};

const YEAR_S: f64 = YEAR_HOURS * 3_600.0;

/// What a row of a code's grid stands for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Domain {
    Region,
    /// The model takes all shards of a provider to be in one of its regions, which is the worst case.
    Provider,
}

impl Domain {
    pub fn plural(self) -> &'static str {
        match self {
            Domain::Region => "regions",
            Domain::Provider => "providers",
        }
    }
}

/// A code on the nodes of a site.
#[derive(Clone, Debug)]
pub struct Profile {
    /// In words: a goal, or copies.
    pub name: String,
    /// `4+2`, or `×2`.
    pub code: String,
    /// Its shape.
    pub grid: Grid,
    /// What its shards are spread over.
    pub domain: Domain,
    /// What was assumed to fail, and how fast it is mended here.
    pub rates: Rates,
    /// D2.
    pub guarantees: Vec<usize>,
    /// D8, nothing but single nodes failing: losses of a stripe in a year.
    pub alone: f64,
    /// D8, with regions and providers.
    pub with_regions: f64,
    /// D9.
    pub floor: f64,
    /// D14.
    pub unavailable: f64,
    /// R1.
    pub reads: RepairReads,
    /// C1, a year.
    pub cost: Cost,
    /// T1 with everything there, and with one region dark.
    pub restore_s: (f64, f64),
    /// T5 for a node, and for a region.
    pub rebuild_s: (f64, f64),
}

impl Profile {
    pub fn new(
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
        // The leader has at least so many shards made at a time, each over one node's line.
        let at_once = f.node_line * REBUILDS_IN_FLIGHT_MAX as f64;
        // Every other node sends its part of what repair reads.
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

    /// Losses of a stripe in a year if regions die so many times as often, and are rebuilt in so many times the time.
    pub fn sensitivity(&self, site: &Site, often: f64, long: f64) -> Result<f64, BadModel> {
        let rates = Rates {
            region_loss: self.rates.region_loss * often,
            provider_loss: self.rates.provider_loss * often,
            region_rebuild: self.rates.region_rebuild / long,
            ..self.rates
        };
        loss(self.grid, self.domain, &rates, site)
    }

    /// Without which kind of failure there would be the fewest losses, and the share that it makes.
    pub fn dominating(&self, site: &Site) -> Result<(&'static str, f64), BadModel> {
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

/// By how the site's regions belong to providers, if the code is in all of them; else each for itself.
fn loss(grid: Grid, domain: Domain, rates: &Rates, site: &Site) -> Result<f64, BadModel> {
    if domain == Domain::Region && site.regions.len() == grid.regions() {
        RegionModel::with_providers(grid, rates, &site.providers())?.annual_loss()
    } else {
        RegionModel::new(grid, rates)?.annual_loss()
    }
}

/// What happens to a stored byte in a year. Everything is written once, and then whatever changes.
fn site_use(site: &Site) -> Use {
    let written = 1.0 + site.data.changed * economy::YEAR_DAYS;
    Use { written, restored: site.data.restored, churn: site.failures.node }
}

/// T1 of everything, from so many regions alike.
fn restore(site: &Site, regions: f64) -> f64 {
    let (sealed, files) = (site.data.size * site.data.stored, site.data.size);
    let nodes = site.regions.iter().map(|region| region.nodes).sum::<usize>().max(1) as f64;
    let of_region = site.failures.node_line * (nodes / site.regions.len().max(1) as f64);
    economy::recovery_time(&Restore {
        regions: vec![(sealed / regions, of_region.min(site.machine.line / regions))],
        decode: (0.0, 1.0),
        write: (files, site.machine.disk),
        asked: (4.0, site.machine.round_trip),
    })
}
