//! The detailed figures of the recommended scheme, each with its model and its inputs.

use super::catalogue::Rows;
use super::profile::Profile;
use super::site::Site;
use crate::input::layout::describe;
use crate::output::text::span;
use farshore_client::format::RepoConfig;
use farshore_core::reliability::economy::{self, YEAR_DAYS};
use farshore_core::reliability::{BadModel, independent, nines};
use farshore_core::units::Bytes;

/// The identity of a figure.
#[derive(Clone, Copy)]
pub(crate) struct Kind {
    /// The model's id in the JSON output. Released, so it never changes.
    pub id: &'static str,
    /// The figure's name in the JSON output. Released, so it never changes.
    pub name: &'static str,
    /// The figure's name in the text output.
    pub label: &'static str,
}

const fn kind(id: &'static str, name: &'static str, label: &'static str) -> Kind {
    Kind { id, name, label }
}

const OVERHEAD: Kind = kind("D1", "space", "storage overhead");
const TOLERANCE: Kind = kind("D2", "survives", "node losses tolerated");
const LOSS_BINOMIAL: Kind = kind("D3", "loss of a pack a year, nodes independent", "loss/year, nodes only");
const LOSS_NODES: Kind = kind("D8", "the same as a chain, nodes alone", "loss/year, nodes only");
const LOSS_ALL: Kind = kind("D8", "with regions, providers and bursts", "loss/year, all failures");
const MAIN_CAUSE: Kind = kind("D8", "most of it comes from", "  largest cause");
const IF_FREQUENT: Kind = kind("D8", "if regions die ten times as often", "  regions fail 10× as often");
const IF_SLOW: Kind = kind("D8", "if their rebuild takes ten times as long", "  rebuilds take 10× as long");
const LOSS_BOUND: Kind = kind("D9", "no code does better in as many regions", "loss/year, best possible");
const UNAVAILABILITY: Kind = kind("D14", "time in which a pack cannot be read", "unavailability");
const REPAIR_TRAFFIC: Kind =
    kind("R1", "shards that cross a border to mend one", "cross-region shards/repair");
const NODE_REBUILD: Kind = kind("T5", "a lost node is made up for in", "rebuild of a lost node");
const ANNUAL_COST: Kind = kind("C1", "cost of a year", "cost per year");
const REGION_COST: Kind = kind("C3", "cost of losing a region for good", "cost of losing a region");
const RESTORE_TIME: Kind = kind("T1", "everything restored in", "full restore (RTO)");
const RECOVERY_POINT: Kind = kind("T2", "at most so much work is lost", "most work lost (RPO)");
const CATALOGUE_SIZE: Kind = kind("M1", "catalogue on every node", "catalogue size per node");

impl Kind {
    /// The name of the model that the id stands for.
    pub(crate) fn model(self) -> &'static str {
        match self.id {
            "D1" | "D2" | "R1" => "exact",
            "D3" => "binomial model",
            "D8" => "Markov model",
            "D9" => "region-loss bound",
            "D14" => "outage model",
            "C1" | "C3" => "cost model",
            "T1" | "T2" | "T5" => "bandwidth model",
            _ => "size model",
        }
    }

    fn figure(self, value: f64, text: String, inputs: impl Into<String>) -> Figure {
        Figure { kind: self, value, text, inputs: inputs.into() }
    }

    /// A probability of loss. The nines never appear without the probability itself.
    fn loss(self, probability: f64, inputs: impl Into<String>) -> Figure {
        self.figure(probability, loss(probability), inputs)
    }

    fn time(self, seconds: f64, inputs: String) -> Figure {
        self.figure(seconds, time(seconds), inputs)
    }

    fn money(self, amount: f64, inputs: impl Into<String>) -> Figure {
        self.figure(amount, format!("{amount:.2}"), inputs)
    }
}

pub(crate) struct Figure {
    pub kind: Kind,
    pub value: f64,
    /// The value, formatted.
    pub text: String,
    /// What the value was computed from.
    pub inputs: String,
}

/// Every figure of a profile. `rpo` is the recovery point, in seconds.
pub(crate) fn all(site: &Site, config: &RepoConfig, p: &Profile, rpo: f64) -> Result<Vec<Figure>, BadModel> {
    let mut figures = Vec::from(layout(p));
    figures.extend(durability(site, p)?);
    figures.extend(repair(site, p));
    figures.extend(cost(site, p));
    figures.extend(recovery(site, p, rpo));
    figures.push(catalogue(site, config, p));
    Ok(figures)
}

fn layout(p: &Profile) -> [Figure; 2] {
    let grid = p.grid;
    let overhead = p.grid.overhead();
    let domains = format!("{} {} × {} shards", grid.regions(), p.domain.plural(), grid.shards());
    [
        OVERHEAD.figure(
            overhead,
            format!("{overhead:.3}×"),
            format!("{} shards, any {} suffice", grid.n(), grid.k()),
        ),
        TOLERANCE.figure(p.guarantees.len() as f64 - 1.0, tolerance(&p.guarantees), domains),
    ]
}

fn durability(site: &Site, p: &Profile) -> Result<[Figure; 8], BadModel> {
    let f = &site.failures;
    let n = p.grid.n();
    let binomial =
        independent::repair_window(n, n - p.grid.k(), f.node, p.rebuild_s.0 / 86_400.0 / YEAR_DAYS)?;
    let nodes = format!("assumes {} failures per node and year, rebuilt in {}", f.node, time(p.rebuild_s.0));
    let regions = format!(
        "also assumes per year: {} per region, rebuilt in {}; {} per provider; \
         {} burst per region, which destroys {} of its nodes",
        f.region,
        time(p.rebuild_s.1),
        f.provider,
        f.burst,
        f.burst_kill
    );
    let outages = format!("assumes regions are down {} and nodes {} of the time", f.region_out, f.node_out);
    let (cause, share) = p.dominating(site)?;
    let scaled = |often, long| p.sensitivity(site, often, long);
    Ok([
        LOSS_BINOMIAL.loss(binomial.annual, &nodes),
        LOSS_NODES.loss(p.alone, &nodes),
        LOSS_ALL.loss(p.with_regions, regions),
        MAIN_CAUSE.figure(share, format!("{:.0} %", share * 100.0), cause),
        IF_FREQUENT.loss(scaled(10.0, 1.0)?, format!("a tenth as often: {}", loss(scaled(0.1, 1.0)?))),
        IF_SLOW.loss(scaled(1.0, 10.0)?, format!("a tenth of the time: {}", loss(scaled(1.0, 0.1)?))),
        LOSS_BOUND.loss(p.floor, "one region too many fails during a rebuild"),
        UNAVAILABILITY.figure(p.unavailable, format!("{:.1e}", p.unavailable), outages),
    ])
}

fn repair(site: &Site, p: &Profile) -> [Figure; 2] {
    let f = &site.failures;
    let reads = &p.reads;
    let traffic = format!("{} instead of {}", reads.summed, reads.singly);
    let rebuild = format!("assumes detection in {} and {}/s per node", time(f.noticed), bytes(f.node_line));
    [
        REPAIR_TRAFFIC.figure(reads.summed as f64, traffic, "each region sends one partial parity"),
        NODE_REBUILD.time(p.rebuild_s.0, rebuild),
    ]
}

fn cost(site: &Site, p: &Profile) -> [Figure; 2] {
    let cost = &p.cost;
    let parts = format!(
        "storage {:.2}, writes {:.2}, restores {:.2}, repair {:.2}",
        cost.store, cost.write, cost.restore, cost.repair
    );
    let region = economy::region_exit(site.prices()) * site.kept();
    [ANNUAL_COST.money(cost.total(), parts), REGION_COST.money(region, "egress of all data, once")]
}

fn recovery(site: &Site, p: &Profile, rpo: f64) -> [Figure; 2] {
    let restore = format!(
        "{} with a region down; assumes link {}/s and disk {}/s",
        time(p.restore_s.1),
        bytes(site.machine.line),
        bytes(site.machine.disk)
    );
    [
        RESTORE_TIME.time(p.restore_s.0, restore),
        RECOVERY_POINT.time(rpo, format!("assumes a backup every {}", time(site.backup.every))),
    ]
}

fn catalogue(site: &Site, config: &RepoConfig, p: &Profile) -> Figure {
    let rows = Rows::of(site, config);
    let inputs = format!(
        "{} stored, {} with parity; {:.1e} chunks and {:.1e} packs; assumes {}",
        bytes(site.kept()),
        bytes(site.kept() * p.grid.overhead()),
        rows.chunks,
        rows.packs,
        describe(config, false)
    );
    CATALOGUE_SIZE.figure(rows.bytes(), bytes(rows.bytes()).to_string(), inputs)
}

pub(crate) fn bytes(n: f64) -> Bytes {
    Bytes(n as u64)
}

pub(crate) fn time(seconds: f64) -> String {
    span((seconds * 1_000.0) as u64)
}

fn loss(probability: f64) -> String {
    if probability == 0.0 {
        "0".into()
    } else {
        format!("{probability:.1e} ({:.1} nines)", nines(probability))
    }
}

/// `4/2/0`: nodes that may be lost in addition to no region, one region and two regions.
pub(crate) fn tolerance(guarantees: &[usize]) -> String {
    guarantees.iter().map(usize::to_string).collect::<Vec<_>>().join("/")
}
