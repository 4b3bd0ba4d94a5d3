//! `farshore plan`: compares the cost and durability of coding schemes, for a cluster or a site
//! file. The results are model estimates; the formulas are in `core/src/reliability`.

mod profile;
#[doc(hidden)]
pub mod site;

use crate::args::{Global, SitePlanArgs};
use crate::context::files;
use crate::context::profile::connect;
use crate::exit::{self, Exit};
use crate::output::text::span;
use farshore_core::policy::{Policy, compile};
use farshore_core::reliability::economy::{self, YEAR_DAYS};
use farshore_core::reliability::{Grid, independent, nines};
use farshore_core::units::Bytes;
use profile::{Domain, Profile};
use serde_json::{Value, json};
use site::Site;
use std::fmt::Write as _;

/// Goals to compare with the requested one.
const GOALS: [&str; 5] = ["1 node", "1 region", "1 region + 1 node", "1 provider", "2 regions"];

/// `farshore plan`.
pub async fn run(args: SitePlanArgs, global: &Global) -> Result<u8, Exit> {
    if args.example {
        print!("{}", site::EXAMPLE);
        return Ok(exit::OK);
    }
    let site = site(&args, global).await?;
    let asked: Policy = args.survive.parse().map_err(|e| Exit::failure(format!("--survive: {e}")))?;
    let profiles = profiles(&site, asked)?;
    let plan = Plan { best: best(&profiles, asked), site, asked, profiles };
    let text = if global.json { format!("{}\n", plan.json()?) } else { plan.text()? };
    print!("{text}");
    Ok(exit::OK)
}

async fn site(args: &SitePlanArgs, global: &Global) -> Result<Site, Exit> {
    let given = match &args.site {
        Some(file) => files::read(file)?,
        None => String::new(),
    };
    let mut site = Site::parse(&given)
        .map_err(|e| Exit::failure(format!("what to reckon with: {}", e.trim().replace('\n', " "))))?;
    if args.site.is_none() && global.profile.is_some() {
        let client = connect(global).await?;
        let (topology, status) = (client.topology().await?, client.status().await?);
        let stored: u64 = status.nodes.iter().map(|node| node.used).sum();
        // Subtract the parity, roughly.
        site.of(&topology, stored * 2 / 3, &client.operator()?.upkeep().await?);
    }
    if let Some(size) = &args.size {
        site.data.size =
            size.parse::<Bytes>().map_err(|e| Exit::failure(format!("--size: {e}")))?.0.max(1) as f64;
    }
    Ok(site)
}

/// Evaluates each distinct scheme that a goal compiles to, and replication for comparison.
fn profiles(site: &Site, asked: Policy) -> Result<Vec<(Option<Policy>, Profile)>, Exit> {
    let nodes = site.nodes()?;
    let mut profiles: Vec<(Option<Policy>, Profile)> = Vec::new();
    let goals =
        GOALS.iter().map(|goal| goal.parse().map_err(Exit::failure)).collect::<Result<Vec<Policy>, _>>()?;
    for goal in std::iter::once(asked).chain(goals) {
        let scheme = match compile(&goal, &nodes) {
            Ok(scheme) => scheme,
            Err(error) if goal == asked => return Err(Exit::failure(error)),
            Err(_) => continue,
        };
        // An uneven scheme is modelled as if its last region were full. That is optimistic by less
        // than one shard.
        let spread = usize::from(scheme.spread()).min(scheme.n());
        let grid = Grid::of(scheme)
            .or_else(|_| Grid::reed_solomon(scheme.n().div_ceil(spread), spread, scheme.m()))
            .map_err(Exit::failure)?;
        let code = scheme.to_string();
        let domain =
            if scheme.provider_spread() == Some(scheme.spread()) { Domain::Provider } else { Domain::Region };
        // A provider with one region is the same domain as that region.
        let domain = if site.providers().len() == site.regions.len() { Domain::Region } else { domain };
        if profiles.iter().all(|(_, known)| (&known.code, known.domain) != (&code, domain)) {
            let profile = Profile::new(goal.to_string(), code, grid, domain, site).map_err(Exit::failure)?;
            profiles.push((Some(goal), profile));
        }
    }
    for copies in 2..=site.regions.len().min(3) {
        let grid = Grid::reed_solomon(copies, 1, copies - 1).map_err(Exit::failure)?;
        let name = format!("{} (copies)", Policy { regions: copies as u8 - 1, ..Policy::default() });
        profiles.push((
            None,
            Profile::new(name, format!("×{copies}"), grid, Domain::Region, site).map_err(Exit::failure)?,
        ));
    }
    Ok(profiles)
}

/// Index of the cheapest profile that meets the requested goal.
fn best(profiles: &[(Option<Policy>, Profile)], asked: Policy) -> usize {
    let gives = |goal: &Policy| {
        goal.regions >= asked.regions && goal.nodes >= asked.nodes && goal.providers >= asked.providers
    };
    let enough = profiles.iter().enumerate().filter(|(_, (goal, _))| goal.as_ref().is_some_and(gives));
    let cheapest = enough.min_by(|a, b| a.1.1.cost.total().total_cmp(&b.1.1.cost.total()));
    cheapest.map_or(0, |(at, _)| at)
}

struct Plan {
    site: Site,
    asked: Policy,
    profiles: Vec<(Option<Policy>, Profile)>,
    best: usize,
}

/// One figure: formula, name, value, and what it was computed from.
struct Figure {
    id: &'static str,
    name: &'static str,
    value: f64,
    text: String,
    from: String,
}

/// The traffic of one backup schedule.
struct Schedule {
    name: &'static str,
    /// Bytes of files read in a month.
    read: f64,
    /// Bytes sent in a month, parity included.
    sent: f64,
    /// Duration of the longest run, in seconds.
    window: f64,
}

fn bytes(n: f64) -> Bytes {
    Bytes(n as u64)
}

fn time(seconds: f64) -> String {
    span((seconds * 1_000.0) as u64)
}

/// Formats a probability. The nines never appear without the probability itself.
fn loss(a_year: f64) -> String {
    if a_year == 0.0 { "0".into() } else { format!("{a_year:.1e} ({:.1} nines)", nines(a_year)) }
}

impl Plan {
    fn chosen(&self) -> &Profile {
        &self.profiles[self.best].1
    }

    fn figures(&self) -> Result<Vec<Figure>, Exit> {
        let (site, p) = (&self.site, self.chosen());
        let (n, k, s) = (p.grid.n(), p.grid.k(), p.grid.shards());
        let f = &site.failures;
        let (cause, share) = p.dominating(site).map_err(Exit::failure)?;
        let sense = |often, long| p.sensitivity(site, often, long).map_err(Exit::failure);
        let window = independent::repair_window(n, n - k, f.node, p.rebuild_s.0 / 86_400.0 / YEAR_DAYS)
            .map_err(Exit::failure)?;
        let stored = site.kept() * p.grid.overhead();
        let figure = |id, name, value, text: String, from: String| Figure { id, name, value, text, from };
        let rates = format!("node {} a year, mended in {}", f.node, time(p.rebuild_s.0));
        Ok(vec![
            figure(
                "D1",
                "space",
                p.grid.overhead(),
                format!("{:.3}×", p.grid.overhead()),
                format!("{n} shards, {k} suffice"),
            ),
            figure(
                "D2",
                "survives",
                p.guarantees.len() as f64 - 1.0,
                survives(&p.guarantees),
                format!("{} {} × {s} shards", p.grid.regions(), p.domain.plural()),
            ),
            figure(
                "D3",
                "loss of a pack a year, nodes independent",
                window.annual,
                loss(window.annual),
                rates.clone(),
            ),
            figure("D8", "the same as a chain, nodes alone", p.alone, loss(p.alone), rates.clone()),
            figure(
                "D8",
                "with regions, providers and bursts",
                p.with_regions,
                loss(p.with_regions),
                format!(
                    "region {} a year, rebuilt in {}; provider {}; burst {} × {}",
                    f.region,
                    time(p.rebuild_s.1),
                    f.provider,
                    f.burst,
                    f.burst_kill
                ),
            ),
            figure("D8", "most of it comes from", share, format!("{:.0} %", share * 100.0), cause.into()),
            figure(
                "D8",
                "if regions die ten times as often",
                sense(10.0, 1.0)?,
                loss(sense(10.0, 1.0)?),
                format!("a tenth as often: {}", loss(sense(0.1, 1.0)?)),
            ),
            figure(
                "D8",
                "if their rebuild takes ten times as long",
                sense(1.0, 10.0)?,
                loss(sense(1.0, 10.0)?),
                format!("a tenth of the time: {}", loss(sense(1.0, 0.1)?)),
            ),
            figure(
                "D9",
                "no code does better in as many regions",
                p.floor,
                loss(p.floor),
                "one more region lost than is survived, within the rebuild".into(),
            ),
            figure(
                "D14",
                "time in which a pack cannot be read",
                p.unavailable,
                format!("{:.1e}", p.unavailable),
                format!("regions out {}, nodes out {}", f.region_out, f.node_out),
            ),
            figure(
                "R1",
                "shards that cross a border to mend one",
                p.reads.summed as f64,
                format!("{} instead of {}", p.reads.summed, p.reads.singly),
                "one sum a region".into(),
            ),
            figure(
                "T5",
                "a lost node is made up for in",
                p.rebuild_s.0,
                time(p.rebuild_s.0),
                format!("noticed in {}, {}/s a node", time(f.noticed), bytes(f.node_line)),
            ),
            figure(
                "C1",
                "cost of a year",
                p.cost.total(),
                format!("{:.2}", p.cost.total()),
                format!(
                    "stored {:.2}, written {:.2}, restored {:.2}, repaired {:.2}",
                    p.cost.store, p.cost.write, p.cost.restore, p.cost.repair
                ),
            ),
            figure(
                "C3",
                "cost of losing a region for good",
                economy::region_exit(site.prices()) * site.kept(),
                format!("{:.2}", economy::region_exit(site.prices()) * site.kept()),
                "everything once over the border".into(),
            ),
            figure(
                "T1",
                "everything restored in",
                p.restore_s.0,
                time(p.restore_s.0),
                format!(
                    "with a region dark {}; line {}/s, disk {}/s",
                    time(p.restore_s.1),
                    bytes(site.machine.line),
                    bytes(site.machine.disk)
                ),
            ),
            figure(
                "T2",
                "at most so much work is lost",
                self.rpo(),
                time(self.rpo()),
                format!("a run every {}", time(site.backup.every)),
            ),
            figure(
                "M1",
                "catalogue on every node",
                economy::index_bytes(site.kept(), CHUNK, ENTRY),
                bytes(economy::index_bytes(site.kept(), CHUNK, ENTRY)).to_string(),
                format!("{} stored, {} with parity", bytes(site.kept()), bytes(stored)),
            ),
        ])
    }

    /// The traffic and the backup window of each kind of schedule.
    fn schedules(&self) -> Vec<Schedule> {
        let (site, overhead) = (&self.site, self.chosen().grid.overhead());
        let days = |seconds: f64| seconds / 86_400.0;
        let (every, full) = (days(site.backup.every), days(site.backup.full).max(days(site.backup.every)));
        let runs = 30.0 / every;
        let changed = site.data.size * (site.data.changed * every).min(1.0);
        let fulls = 30.0 / full;
        // Half of what has changed since the last full run, on average.
        let since_full = (site.data.size * site.data.changed * full / 2.0).min(site.data.size);
        let sent = changed * site.data.stored * overhead * runs;
        let machine = &site.machine;
        let window = |read: f64| {
            economy::window(
                site.data.files,
                machine.files,
                read,
                machine.disk,
                changed * site.data.stored * overhead,
                machine.line,
            )
        };
        vec![
            Schedule { name: "full", read: site.data.size * runs, sent, window: window(site.data.size) },
            Schedule { name: "incremental", read: changed * runs, sent, window: window(changed) },
            Schedule {
                name: "incremental, some full",
                read: changed * (runs - fulls).max(0.0) + site.data.size * fulls,
                sent,
                window: window(site.data.size),
            },
            Schedule {
                name: "differential, some full",
                read: since_full * (runs - fulls).max(0.0) + site.data.size * fulls,
                sent,
                window: window(site.data.size),
            },
        ]
    }

    fn rpo(&self) -> f64 {
        economy::recovery_point(self.site.backup.every, self.schedules()[1].window)
    }

    fn why(&self) -> String {
        let (p, others) = (self.chosen(), self.profiles.iter().map(|(_, p)| p));
        let mut why = format!("{} is the cheapest here that survives {}", p.code, self.asked);
        let as_strong = |other: &&Profile| {
            let mut pairs = p.guarantees.iter().enumerate();
            pairs.all(|(at, nodes)| other.guarantees.get(at).is_some_and(|theirs| theirs >= nodes))
        };
        let copies = others.filter(|other| other.code.starts_with('×')).filter(as_strong);
        if let Some(copies) = copies.min_by(|a, b| a.cost.total().total_cmp(&b.cost.total())) {
            let _ = write!(
                why,
                "; whole copies ({}) would cost {:.1} times as much",
                copies.code,
                copies.cost.total() / p.cost.total()
            );
        }
        let spare = p.guarantees.last().copied().unwrap_or(0);
        if spare == 0 {
            why += ". After the last loss that it survives nothing is spare: one node more in the goal costs little and lets a restore go on while a disk dies";
        }
        why
    }

    fn text(&self) -> Result<String, Exit> {
        let site = &self.site;
        let nodes: usize = site.regions.iter().map(|region| region.nodes).sum();
        let mut text = format!(
            "{} in files, {} new a day, snapshots for {}; {nodes} nodes in {} regions\n\n\
             {:<24} {:<5} {:>6}  {:<9} {:>9} {:>10} {:>10} {:>8}\n",
            bytes(site.data.size),
            bytes(site.data.size * site.data.changed),
            time(site.backup.keep),
            site.regions.len(),
            "Survives",
            "Code",
            "Space",
            "Nodes",
            "Loss/year",
            "Nodes only",
            "Cost/year",
            "Restore",
        );
        for (at, (_, p)) in self.profiles.iter().enumerate() {
            let _ = writeln!(
                text,
                "{}{:<23} {:<5} {:>5.2}×  {:<9} {:>9.1e} {:>10.1e} {:>10.2} {:>8}",
                if at == self.best { '>' } else { ' ' },
                p.name,
                p.code,
                p.grid.overhead(),
                survives(&p.guarantees),
                p.with_regions,
                p.alone,
                p.cost.total(),
                time(p.restore_s.0),
            );
        }
        text +=
            "Nodes: how many may be lost for certain with no region, one region, two regions lost besides\n";
        let _ = writeln!(text, "\n{}.\n", self.why());
        for Figure { id, name, text: value, from, .. } in self.figures()? {
            let _ = writeln!(text, "{id:<4} {name:<42} {value:<24} {from}");
        }
        let _ = writeln!(
            text,
            "\n{:<26} {:>14} {:>14} {:>12}",
            "Runs", "Read/month", "Sent/month", "Longest run"
        );
        for s in self.schedules() {
            let _ = writeln!(
                text,
                "{:<26} {:>14} {:>14} {:>12}",
                s.name,
                bytes(s.read).to_string(),
                bytes(s.sent).to_string(),
                time(s.window)
            );
        }
        text += "\nEvery snapshot can be restored by itself, whichever way it was made: full runs only read more.\n\
                 Losses rest on assumptions: `farshore plan --example` shows all of them, `--site FILE` takes yours. Costs are in the\n\
                 currency of its prices. What D1 to M1 stand for: docs/operations.md, \"What it costs, before you decide\".\n";
        Ok(text)
    }

    fn json(&self) -> Result<Value, Exit> {
        let profile = |(at, (_, p)): (usize, &(Option<Policy>, Profile))| {
            json!({
                "recommended": at == self.best, "survives": p.name, "code": p.code, "overhead": p.grid.overhead(),
                "nodes_after_regions": p.guarantees, "loss_per_year": p.with_regions, "loss_per_year_nodes_only": p.alone,
                "unavailable": p.unavailable, "cost_per_year": p.cost.total(), "restore_seconds": p.restore_s.0,
                "restore_seconds_region_lost": p.restore_s.1,
            })
        };
        let figures = self.figures()?;
        let figure = |f: &Figure| json!({"id": f.id, "name": f.name, "value": f.value, "text": f.text, "from": f.from});
        let schedule = |s: &Schedule| {
            json!({
                "name": s.name, "bytes_read_month": s.read as u64, "bytes_sent_month": s.sent as u64, "window_seconds": s.window,
            })
        };
        Ok(json!({
            "message_type": "plan", "asked": self.asked.to_string(), "why": self.why(),
            "profiles": self.profiles.iter().enumerate().map(profile).collect::<Vec<_>>(),
            "figures": figures.iter().map(figure).collect::<Vec<_>>(),
            "schedules": self.schedules().iter().map(schedule).collect::<Vec<_>>(),
        }))
    }
}

/// Assumed mean bytes of a chunk, and of its row in the catalogue.
const CHUNK: f64 = 1_048_576.0;

const ENTRY: f64 = 120.0;

/// `4/2/0`: nodes that may be lost in addition to no region, one region and two regions.
fn survives(guarantees: &[usize]) -> String {
    guarantees.iter().map(usize::to_string).collect::<Vec<_>>().join("/")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(site: &str, asked: &str) -> Plan {
        let (site, asked) = (Site::parse(site).unwrap(), asked.parse().unwrap());
        let profiles = profiles(&site, asked).unwrap();
        Plan { best: best(&profiles, asked), site, asked, profiles }
    }

    #[test]
    fn the_cheapest_code_that_survives_what_was_asked_is_recommended() {
        let plan = plan("", "1 region");
        let p = plan.chosen();
        assert_eq!((p.code.as_str(), p.guarantees.as_slice()), ("4+2", &[2, 0][..]));
        // 1.5 bytes stored per byte × 12 months × 0.021 per GB and month.
        let gb = plan.site.kept() / 1e9;
        assert!((p.cost.store / gb - 0.378).abs() < 1e-9);
        assert!(p.alone < p.with_regions && p.floor <= p.with_regions);
        assert!(plan.why().contains("copies (×3)") && plan.text().unwrap().contains(">1 region"));
        assert!(plan.json().unwrap()["figures"].as_array().unwrap().len() > 10);
    }

    #[test]
    fn a_provider_with_three_regions_is_one_failure_domain() {
        let regions = [("a/1", 1), ("a/2", 1), ("a/3", 1), ("b/1", 2), ("c/1", 2)];
        let site = regions.map(|(name, nodes)| format!("[[region]]\nname = \"{name}\"\nnodes = {nodes}\n"));
        let plan = plan(&site.concat(), "1 provider");
        assert_eq!(plan.chosen().code, "4+2");
        assert!(plan.text().unwrap().contains("3 providers × 2 shards"));
    }

    #[test]
    fn what_the_nodes_cannot_give_is_an_error_that_names_what_they_can() {
        let (site, asked) = (Site::parse("").unwrap(), "3 regions".parse().unwrap());
        let error = profiles(&site, asked).err().unwrap();
        assert!(error.message.contains("nearest possible"), "{}", error.message);
    }

    /// The leader limits concurrent rebuilds, so repair does not scale with the number of nodes.
    #[test]
    fn nothing_is_mended_faster_than_the_leader_has_it_made() {
        let regions =
            ["a/a", "b/b", "c/c"].map(|name| format!("[[region]]\nname = \"{name}\"\nnodes = 20\n"));
        let plan = plan(&format!("[data]\nsize = \"100T\"\n{}", regions.concat()), "1 region");
        let (p, site) = (plan.chosen(), &plan.site);
        let at_once = site.failures.node_line * farshore_core::limits::REBUILDS_IN_FLIGHT_MAX as f64;
        assert!(
            p.rebuild_s.0 >= site.kept() / 60.0 / at_once && p.rebuild_s.1 >= site.kept() / 3.0 / at_once
        );
    }

    #[test]
    fn more_often_and_longer_is_worse() {
        let plan = plan("[data]\nsize = \"1T\"", "1 region");
        let (p, site) = (plan.chosen(), &plan.site);
        assert!(p.sensitivity(site, 10.0, 1.0).unwrap() > p.with_regions);
        assert!(p.sensitivity(site, 1.0, 0.1).unwrap() < p.with_regions);
    }
}
