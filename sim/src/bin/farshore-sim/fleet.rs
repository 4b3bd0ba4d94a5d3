//! The `fleet` subcommand: arguments and output of the statistical fleet model.

use clap::Args;
use farshore_core::erasure::Scheme;
use farshore_core::id::NodeId;
use farshore_core::policy::{Policy, compile};
use farshore_core::topology::{NodeRecord, NodeState};
use farshore_core::units::{Bytes, parse_duration};
use farshore_sim::fleet::agree::{self, Row};
use farshore_sim::fleet::report::{Prices, figure, report};
use farshore_sim::fleet::spec::{Failures, GROUPS_MAX, Mend, Shared, Spec};
use std::time::Duration;

/// Arguments of `fleet`.
#[derive(Args, Debug)]
pub struct FleetArgs {
    /// Nodes, spread evenly over the regions
    #[arg(long, default_value_t = 300)]
    nodes: usize,
    /// Years to simulate
    #[arg(long, default_value_t = 1.0)]
    years: f64,
    /// Regions: a number, or labels such as aws/eu-1,aws/us-1,ovh/fra
    #[arg(long, default_value = "3")]
    regions: String,
    /// Erasure scheme: k+m, or auto to derive it from the policy
    #[arg(long, default_value = "auto")]
    scheme: String,
    /// Redundancy policy for --scheme auto
    #[arg(long, default_value = "1 region + 1 node")]
    policy: Policy,
    /// Trials for estimating rare losses; with --agree, for each inexpensive case
    #[arg(long, default_value_t = 2_000)]
    trials: u64,
    /// Seed for all random choices
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Compare the model with the closed-form results instead
    #[arg(long)]
    agree: bool,
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
    /// Most placement groups to simulate; fewer than the number of copysets gives a sample
    #[arg(long, default_value_t = GROUPS_MAX, value_name = "N")]
    groups: usize,
    /// Bytes of shards on each node
    #[arg(long, default_value = "4T", value_name = "SIZE")]
    node_bytes: Bytes,
    #[command(flatten)]
    failures: FailureArgs,
    #[command(flatten)]
    repair: RepairArgs,
    #[command(flatten)]
    prices: PriceArgs,
}

#[derive(Args, Debug)]
#[command(next_help_heading = "Failures, in events a year (assumptions: give your own)")]
struct FailureArgs {
    /// Permanent loss of a node
    #[arg(long, default_value_t = Failures::default().node_loss, value_name = "RATE")]
    node_loss: f64,
    /// Disks per node
    #[arg(long, default_value_t = Failures::default().disks, value_name = "N")]
    disks: u32,
    /// Permanent loss of a disk
    #[arg(long, default_value_t = Failures::default().disk_loss, value_name = "RATE")]
    disk_loss: f64,
    /// Temporary outage of a node
    #[arg(long, default_value_t = Failures::default().outage, value_name = "RATE")]
    outage: f64,
    /// Mean duration of a node outage
    #[arg(long, default_value = "10m", value_name = "TIME", value_parser = parse_duration)]
    outage_time: Duration,
    /// Temporary outage of a region
    #[arg(long, default_value_t = Failures::default().region_outage, value_name = "RATE")]
    region_outage: f64,
    /// Mean duration of a region outage
    #[arg(long, default_value = "2h", value_name = "TIME", value_parser = parse_duration)]
    region_outage_time: Duration,
    /// Permanent loss of a region
    #[arg(long, default_value_t = Failures::default().region_loss, value_name = "RATE")]
    region_loss: f64,
    /// Mean time until new nodes replace a lost region
    #[arg(long, default_value = "30d", value_name = "TIME", value_parser = parse_duration)]
    region_rebuild: Duration,
    /// Correlated failure bursts in a region
    #[arg(long, default_value_t = Failures::default().burst, value_name = "RATE")]
    burst: f64,
    /// Share of the region's nodes that a burst destroys
    #[arg(long, default_value_t = Failures::default().burst_kill, value_name = "SHARE")]
    burst_kill: f64,
    /// Permanent loss of a provider
    #[arg(long, default_value_t = Failures::default().provider_loss, value_name = "RATE")]
    provider_loss: f64,
}

#[derive(Args, Debug)]
#[command(next_help_heading = "Repair")]
struct RepairArgs {
    /// Time until an unreachable node is marked down
    #[arg(long, default_value = "30s", value_name = "TIME", value_parser = parse_duration)]
    detect: Duration,
    /// Grace period for a down node to return
    #[arg(long, default_value = "15m", value_name = "TIME", value_parser = parse_duration)]
    grace: Duration,
    /// Time until a new machine replaces a dead one
    #[arg(long, default_value = "24h", value_name = "TIME", value_parser = parse_duration)]
    replace: Duration,
    /// Inbound repair traffic per node, per second
    #[arg(long, default_value = "96M", value_name = "SIZE")]
    node_rate: Bytes,
    /// Inbound cross-region repair traffic per region, per second
    #[arg(long, default_value = "10G", value_name = "SIZE")]
    link_rate: Bytes,
    /// Concurrent rebuilds in the whole fleet, 0 for no limit
    #[arg(long, default_value_t = 0, value_name = "N")]
    in_flight: usize,
}

#[derive(Args, Debug)]
#[command(next_help_heading = "Prices, in dollars")]
struct PriceArgs {
    /// Storage, per GB and month
    #[arg(long, default_value_t = Prices::default().storage, value_name = "PRICE")]
    price_storage: f64,
    /// Traffic that leaves a provider, per GB
    #[arg(long, default_value_t = Prices::default().egress, value_name = "PRICE")]
    price_egress: f64,
    /// Traffic between regions of one provider, per GB
    #[arg(long, default_value_t = Prices::default().inter_region, value_name = "PRICE")]
    price_inter_region: f64,
}

/// Executes `fleet`. Returns false on an error, or if the model disagrees with a closed form.
pub fn fleet(args: &FleetArgs) -> bool {
    let done = if args.agree { table(args) } else { estimate(args) };
    done.unwrap_or_else(|e| {
        eprintln!("{e}");
        false
    })
}

fn estimate(args: &FleetArgs) -> Result<bool, String> {
    let prices = Prices {
        storage: args.prices.price_storage,
        egress: args.prices.price_egress,
        inter_region: args.prices.price_inter_region,
    };
    if !(args.years > 0.0 && args.years <= 10_000.0) {
        return Err(format!("--years must be above 0 and at most 10000, not {}", args.years));
    }
    let found =
        report(spec(args)?, args.years, args.trials.max(2), args.seed, prices).map_err(|e| e.to_string())?;
    if args.json {
        println!("{}", found.json());
    } else {
        print!("{}", found.text());
    }
    Ok(true)
}

fn spec(args: &FleetArgs) -> Result<Spec, String> {
    let labels = labels(&args.regions)?;
    let labels: Vec<&str> = labels.iter().map(String::as_str).collect();
    let scheme = scheme(args, &labels)?;
    let mut spec = Spec::even(args.nodes, &labels, scheme).map_err(|e| e.to_string())?;
    let f = &args.failures;
    let r = &args.repair;
    let hours = |time: Duration| time.as_secs_f64() / 3_600.0;
    spec.groups_max = args.groups;
    spec.node_bytes = args.node_bytes.0 as f64;
    spec.failures = Failures {
        node_loss: f.node_loss,
        disks: f.disks,
        disk_loss: f.disk_loss,
        outage: f.outage,
        outage_hours: hours(f.outage_time),
        region_outage: f.region_outage,
        region_outage_hours: hours(f.region_outage_time),
        region_loss: f.region_loss,
        region_rebuild: hours(f.region_rebuild) / farshore_core::reliability::region::YEAR_HOURS,
        burst: f.burst,
        burst_kill: f.burst_kill,
        provider_loss: f.provider_loss,
    };
    spec.mend = Mend::Shared(Shared {
        detect_hours: hours(r.detect),
        grace_hours: hours(r.grace),
        replace_hours: hours(r.replace),
        node_bytes_s: r.node_rate.0 as f64,
        link_bytes_s: r.link_rate.0 as f64,
        in_flight: r.in_flight,
    });
    spec.check().map_err(|e| e.to_string())?;
    Ok(spec)
}

fn labels(regions: &str) -> Result<Vec<String>, String> {
    match regions.parse::<usize>() {
        Ok(count) if (1..=64).contains(&count) => {
            Ok((0..count).map(|i| format!("cloud{i}/region{i}")).collect())
        }
        Ok(count) => Err(format!("--regions must be 1 to 64, not {count}")),
        Err(_) => Ok(regions.split(',').map(|label| label.trim().to_string()).collect()),
    }
}

/// The scheme compiled from the policy, or the requested one spread as evenly as possible over the
/// regions.
fn scheme(args: &FleetArgs, labels: &[&str]) -> Result<Scheme, String> {
    if args.scheme != "auto" {
        let bad = || format!("{:?} is not a scheme: write k+m, for example 5+4, or auto", args.scheme);
        let (k, m) = args.scheme.split_once('+').ok_or_else(bad)?;
        let k: u8 = k.parse().map_err(|_| bad())?;
        let m: u8 = m.parse().map_err(|_| bad())?;
        let spread = u16::from(k) + u16::from(m);
        let spread = u8::try_from(usize::from(spread).div_ceil(labels.len())).map_err(|_| bad())?;
        return Scheme::new(k, m, spread).map_err(|e| e.to_string());
    }
    // The policy compiler ignores nodes beyond the widest stripe that it would use.
    let nodes = args.nodes.min(labels.len() * 64);
    let record = |i: usize| {
        Ok(NodeRecord {
            id: NodeId(i as u64 + 1),
            name: format!("n{i}").parse().map_err(|e| format!("{e}"))?,
            region: labels[i % labels.len()].parse().map_err(|e| format!("{e}"))?,
            zone: None,
            addr: String::new(),
            capacity: args.node_bytes.0,
            state: NodeState::Up,
        })
    };
    let nodes: Vec<NodeRecord> = (0..nodes).map(record).collect::<Result<_, String>>()?;
    compile(&args.policy, &nodes).map_err(|e| e.to_string())
}

fn table(args: &FleetArgs) -> Result<bool, String> {
    let cases = agree::cases().map_err(|e| e.to_string())?;
    let mut ok = true;
    if !args.json {
        println!(
            "{:<58} {:<13} {:<7} {:>5}  {:>10} {:>10} {:>23}  {:>7} {:>6}",
            "code", "rates", "method", "years", "exact", "found", "95 % interval", "ratio", "z"
        );
    }
    for case in cases {
        let row = agree::run(case, args.trials, args.seed).map_err(|e| e.to_string())?;
        ok &= row.ok();
        print_row(&row, args.json);
    }
    if !args.json {
        println!("{}", if ok { "all required cases agree" } else { "some required cases disagree" });
    }
    Ok(ok)
}

fn print_row(row: &Row, json: bool) {
    let case = &row.case;
    let found = &row.found;
    let method = if case.rare { "tilted" } else { "plain" };
    let ratio = found.mean / case.exact;
    let z = found.z(case.exact);
    if json {
        let line = serde_json::json!({
            "message_type": "agreement", "code": case.name, "rates": case.rates, "method": method, "years": case.years,
            "exact": case.exact, "found": figure(found), "ratio": ratio, "z": z, "must_agree": case.holds, "ok": row.ok(),
        });
        println!("{line}");
        return;
    }
    let (least, most) = found.interval();
    let verdict = match (case.holds, row.ok()) {
        (true, true) => format!("{z:>6.1}"),
        (true, false) => format!("{z:>6.1} DISAGREES"),
        (false, _) => "does not hold".into(),
    };
    println!(
        "{:<58} {:<13} {method:<7} {:>5}  {:>10.3e} {:>10.3e} {least:>10.2e} … {most:>10.2e}  {ratio:>7.3} {verdict}",
        case.name, case.rates, case.years, case.exact, found.mean
    );
}
