//! `farshore plan`: compares the cost and durability of coding schemes, for a cluster or a site
//! file. The results are model estimates; the formulas are in `core/src/reliability`.

mod catalogue;
mod figures;
mod json;
mod monthly;
mod profile;
pub mod site;

use crate::args::{Global, SitePlanArgs};
use crate::exit::{self, Exit};
use crate::input::layout;
use crate::input::profile::connect;
use crate::output::json::to_value;
use crate::output::table::{Table, left, right, wrapped};
use farshore_client::format::RepoConfig;
use farshore_core::policy::{Policy, compile};
use farshore_sdk::files;
use figures::{Figure, bytes, time, tolerance};
use futures_util::future::LocalBoxFuture;
use json::{Candidate, Monthly, Output, Schedule};

use farshore_core::reliability::{Grid, economy};
use farshore_core::units::Bytes;
use profile::{Domain, Profile};

use site::Site;
use std::fmt::Write as _;

/// Goals to compare with the requested one.
const GOALS: [&str; 5] = ["1 node", "1 region", "1 region + 1 node", "1 provider", "2 regions"];

/// `farshore plan`.
pub fn run(args: SitePlanArgs, global: &Global) -> LocalBoxFuture<'_, Result<u8, Exit>> {
    Box::pin(async move {
        if args.example {
            print!("{}", site::EXAMPLE);
            return Ok(exit::OK);
        }
        let config = layout::config(&args.layout)?;
        let site = site(&args, global).await?;
        let asked: Policy = args.survive.parse().map_err(|e| Exit::failure(format!("--survive: {e}")))?;
        let profiles = profiles(&site, asked)?;
        let plan = Plan { best: best(&profiles, asked), site, config, asked, profiles };
        let text = if global.json {
            format!("{}\n", to_value(&plan.json()?))
        } else {
            plan.text(&origin(&args, global))?
        };
        print!("{text}");
        Ok(exit::OK)
    })
}

/// Says where the inputs come from, so that defaults are not mistaken for measurements.
fn origin(args: &SitePlanArgs, global: &Global) -> String {
    let source = match (&args.site, &global.profile) {
        (Some(file), _) => format!("from {}; anything that it omits is an assumed default", file.display()),
        (None, Some(_)) => "nodes from the cluster, as are the data size (once it stores over 1 GiB) and \
                            the egress price (if a link has one); the rest are assumed defaults"
            .into(),
        (None, None) => "assumed defaults for an example site; no cluster was queried".into(),
    };
    if args.size.is_some() { source + "; data size from --size" } else { source }
}

async fn site(args: &SitePlanArgs, global: &Global) -> Result<Site, Exit> {
    let given = match &args.site {
        Some(file) => files::read(file)?,
        None => String::new(),
    };
    let mut site = Site::parse(&given)
        .map_err(|e| Exit::failure(format!("invalid site file: {}", e.trim().replace('\n', " "))))?;
    if args.site.is_none() && global.profile.is_some() {
        let client = connect(global).await?;
        let topology = client.topology().await?;
        let status = client.status().await?;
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
    config: RepoConfig,
    asked: Policy,
    profiles: Vec<(Option<Policy>, Profile)>,
    best: usize,
}

impl Plan {
    fn chosen(&self) -> &Profile {
        &self.profiles[self.best].1
    }

    fn figures(&self) -> Result<Vec<Figure>, Exit> {
        figures::all(&self.site, &self.config, self.chosen(), self.rpo()).map_err(Exit::failure)
    }

    /// The traffic and the backup window of each kind of schedule.
    fn schedules(&self) -> Vec<Schedule> {
        let site = &self.site;
        let overhead = self.chosen().grid.overhead();
        let days = |seconds: f64| seconds / 86_400.0;
        let every = days(site.backup.every);
        let full = days(site.backup.full).max(days(site.backup.every));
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
        let schedule = |name, read: f64, longest_read| Schedule {
            name,
            bytes_read_month: read as u64,
            bytes_sent_month: sent as u64,
            window_seconds: window(longest_read),
        };
        let size = site.data.size;
        let with_fulls = |partial: f64| partial * (runs - fulls).max(0.0) + size * fulls;
        vec![
            schedule("full", size * runs, size),
            schedule("incremental", changed * runs, changed),
            schedule("incremental, some full", with_fulls(changed), size),
            schedule("differential, some full", with_fulls(since_full), size),
        ]
    }

    fn monthly(&self) -> Result<Vec<Monthly>, Exit> {
        monthly::bills(&self.site, self.chosen(), self.schedules()[1].window_seconds)
    }

    fn rpo(&self) -> f64 {
        economy::recovery_point(self.site.backup.every, self.schedules()[1].window_seconds)
    }

    fn why(&self) -> String {
        let p = self.chosen();
        let others = self.profiles.iter().map(|(_, p)| p);
        let mut why = format!("{} is the cheapest scheme that survives {}", p.code, self.asked);
        let as_strong = |other: &&Profile| {
            let mut pairs = p.guarantees.iter().enumerate();
            pairs.all(|(at, nodes)| other.guarantees.get(at).is_some_and(|theirs| theirs >= nodes))
        };
        let copies = others.filter(|other| other.code.starts_with('×')).filter(as_strong);
        if let Some(copies) = copies.min_by(|a, b| a.cost.total().total_cmp(&b.cost.total())) {
            let _ = write!(
                why,
                "; full copies ({}) would cost {:.1} times as much",
                copies.code,
                copies.cost.total() / p.cost.total()
            );
        }
        let spare = p.guarantees.last().copied().unwrap_or(0);
        if spare == 0 {
            why += ". After that loss it has no redundancy left. Adding \"+ 1 node\" to the goal \
                    costs little, and lets a restore continue if a disk fails";
        }
        why
    }

    fn text(&self, origin: &str) -> Result<String, Exit> {
        let sections = [
            self.inputs_table(origin).to_string(),
            self.comparison_table().to_string(),
            LEGEND.into(),
            paragraph(&format!("{}.", self.why())),
            self.figures_table()?.to_string(),
            self.schedules_table().to_string(),
            self.monthly_table()?.to_string(),
            MONTHLY_LEGEND.into(),
            FOOTER.into(),
        ];
        Ok(sections.join("\n\n") + "\n")
    }

    fn inputs_table(&self, origin: &str) -> Table {
        let Site { data, backup, prices, regions, .. } = &self.site;
        let nodes: usize = regions.iter().map(|region| region.nodes).sum();
        let size = bytes(data.size);
        let changed = bytes(data.size * data.changed);
        let keep = time(backup.keep);
        let mut table = Table::new([left(""), wrapped("")]);
        table.row(["Inputs", origin]);
        table.row(["Nodes", &format!("{nodes} in {} regions", regions.len())]);
        table.row(["Data", &format!("{size} of files, {changed} changed per day, kept for {keep}")]);
        table.row([
            "Prices",
            &format!("{:.3} per GB and month, {:.3} per GB of egress", prices.store, prices.egress),
        ]);
        table
    }

    fn comparison_table(&self) -> Table {
        let numbers = ["SPACE", "NODES", "LOSS/YEAR", "COST/YEAR", "RESTORE"].map(right);
        let mut table = Table::new([left(" SURVIVES"), left("SCHEME")].into_iter().chain(numbers));
        for (index, (_, p)) in self.profiles.iter().enumerate() {
            table.row([
                format!("{}{}", if index == self.best { '>' } else { ' ' }, p.name),
                p.code.clone(),
                format!("{:.2}×", p.grid.overhead()),
                tolerance(&p.guarantees),
                format!("{:.1e}", p.with_regions),
                format!("{:.2}", p.cost.total()),
                time(p.restore_s.0),
            ]);
        }
        table
    }

    fn figures_table(&self) -> Result<Table, Exit> {
        let mut table = Table::new([left("FIGURE"), left("VALUE"), wrapped("MODEL AND INPUTS")]);
        for Figure { kind, text, inputs, .. } in self.figures()? {
            table.row([kind.label, &text, &format!("{}: {inputs}", kind.model())]);
        }
        Ok(table)
    }

    fn schedules_table(&self) -> Table {
        let mut table =
            Table::new([left("BACKUPS"), right("READ/MONTH"), right("SENT/MONTH"), right("LONGEST RUN")]);
        for s in self.schedules() {
            let read = Bytes(s.bytes_read_month);
            let sent = Bytes(s.bytes_sent_month);
            table.row([s.name.into(), read.to_string(), sent.to_string(), time(s.window_seconds)]);
        }
        table
    }

    fn monthly_table(&self) -> Result<Table, Exit> {
        let amounts = ["STORAGE", "REQUESTS", "EGRESS", "PER MONTH"].map(right);
        let mut table = Table::new([left("NODES WITH BUCKETS")].into_iter().chain(amounts));
        for Monthly { label, storage, requests, egress, total, .. } in self.monthly()? {
            let amounts = [storage, requests, egress, total].map(|amount| format!("{amount:.2}"));
            table.row([label.to_owned()].into_iter().chain(amounts));
        }
        Ok(table)
    }

    fn json(&self) -> Result<Output, Exit> {
        let profiles = self.profiles.iter().enumerate();
        Ok(Output::Plan {
            asked: self.asked.to_string(),
            why: self.why(),
            profiles: profiles.map(|(index, (_, p))| Candidate::new(p, index == self.best)).collect(),
            figures: self.figures()?.into_iter().map(Into::into).collect(),
            schedules: self.schedules(),
            monthly: self.monthly()?,
        })
    }
}

const LEGEND: &str = "\
NODES: further nodes that may be lost along with no, one or two regions.
LOSS/YEAR: probability of losing a given pack, by the Markov model below.";

const MONTHLY_LEGEND: &str = "\
REQUESTS: at S3's list prices in US dollars.
EGRESS: a node outside its bucket's cloud also pays for scrub and compaction.";

const FOOTER: &str = "\
Every snapshot restores on its own; full backups only read more.
Losses, costs and times are model estimates, not measurements.
`farshore plan --example` lists the assumptions, and --site FILE overrides them.
The models are described in docs/design/durability.md.";

fn paragraph(text: &str) -> String {
    let mut table = Table::new([wrapped("")]);
    table.row([text]);
    table.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(site: &str, asked: &str) -> Plan {
        let site = Site::parse(site).unwrap();
        let asked = asked.parse().unwrap();
        let profiles = profiles(&site, asked).unwrap();
        Plan { best: best(&profiles, asked), site, config: RepoConfig::default(), asked, profiles }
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
        assert!(plan.why().contains("copies (×3)") && plan.text("").unwrap().contains(">1 region"));
        assert!(plan.figures().unwrap().len() > 10);
    }

    #[test]
    fn nodes_outside_their_clouds_pay_for_the_scrub() {
        let plan = plan("", "1 region");
        let [inside, outside, up] = &plan.monthly().unwrap()[..] else { panic!("three placements") };
        assert!((inside.storage * 12.0 / plan.chosen().cost.store - 1.0).abs() < 0.01);
        let one_scrub = plan.site.kept() * 1.5 * plan.site.prices().egress;
        assert!(outside.egress > 4.0 * one_scrub && inside.egress.max(up.egress) < one_scrub / 4.0);
        assert!(up.requests < outside.requests && plan.text("").unwrap().contains("PER MONTH"));
    }

    #[test]
    fn the_text_names_its_models_and_fits_the_terminal() {
        let text = plan("", "1 region").text("assumed defaults").unwrap();
        assert!(text.contains("Markov model") && text.contains("assumes") && !text.contains("D8"), "{text}");
        let width = usize::from(crate::output::table::WIDTH);
        assert!(text.lines().all(|line| line.chars().count() <= width), "{text}");
    }

    #[test]
    fn a_provider_with_three_regions_is_one_failure_domain() {
        let regions = [("a/1", 1), ("a/2", 1), ("a/3", 1), ("b/1", 2), ("c/1", 2)];
        let site = regions.map(|(name, nodes)| format!("[[region]]\nname = \"{name}\"\nnodes = {nodes}\n"));
        let plan = plan(&site.concat(), "1 provider");
        assert_eq!(plan.chosen().code, "4+2");
        assert!(plan.figures().unwrap().iter().any(|figure| figure.inputs == "3 providers × 2 shards"));
    }

    #[test]
    fn an_impossible_goal_is_an_error_that_names_the_nearest_possible() {
        let site = Site::parse("").unwrap();
        let asked = "3 regions".parse().unwrap();
        let error = profiles(&site, asked).err().unwrap();
        assert!(error.message.contains("nearest possible"), "{}", error.message);
    }

    /// The leader limits concurrent rebuilds, so repair does not scale with the number of nodes.
    #[test]
    fn rebuild_time_respects_the_limit_on_concurrent_rebuilds() {
        let regions =
            ["a/a", "b/b", "c/c"].map(|name| format!("[[region]]\nname = \"{name}\"\nnodes = 20\n"));
        let plan = plan(&format!("[data]\nsize = \"100T\"\n{}", regions.concat()), "1 region");
        let p = plan.chosen();
        let site = &plan.site;
        let at_once = site.failures.node_line * farshore_core::limits::REBUILDS_IN_FLIGHT_MAX as f64;
        assert!(
            p.rebuild_s.0 >= site.kept() / 60.0 / at_once && p.rebuild_s.1 >= site.kept() / 3.0 / at_once
        );
    }

    #[test]
    fn more_often_and_longer_is_worse() {
        let plan = plan("[data]\nsize = \"1T\"", "1 region");
        let p = plan.chosen();
        let site = &plan.site;
        assert!(p.sensitivity(site, 10.0, 1.0).unwrap() > p.with_regions);
        assert!(p.sensitivity(site, 1.0, 0.1).unwrap() < p.with_regions);
    }
}
