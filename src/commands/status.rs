//! `farshore status`: whether the data is safe, and when it was last backed up. It needs no passphrase.

use crate::args::{Global, MachineFilter};
use crate::exit::{self, Exit};
use crate::input::profile;
use crate::jobs::assessment::Assessment;
use crate::jobs::machines::{Filter, MachineBackup, MachineVersion, Totals};
use crate::jobs::view::{self, JobView};
use crate::monitor::report::json::{self as report_json, severities};
use crate::monitor::report::text::{problem_lines, store_table};
use crate::output::departure::{DepartureJson, kept_until};
use crate::output::json::{self, Time};
use crate::output::table::{Table, left, right};
use crate::output::text::ago;
use crate::output::zone;
use farshore_core::host::{WallClock, real::SystemClock};
use farshore_core::retention::Departure;
use farshore_core::units::{Bytes, total};
use farshore_sdk::health::Finding;
use farshore_sdk::health::capacity::Capacity;
use farshore_sdk::health::groups::some_names;
use schemars::JsonSchema;
use serde::Serialize;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// With more rows than this, the machines are listed only on request.
const ROWS_MAX: usize = 20;
/// The machines that are named for their size or their version, and the departures for their size.
const NAMED_MAX: usize = 5;

/// Runs `farshore status`.
pub async fn run(args: &MachineFilter, global: &Global) -> Result<u8, Exit> {
    let filter = Filter::parse(&args.state, &args.name)?;
    let client = profile::connect(global).await?;
    let mut all = Assessment::load(&client, global).await?;
    if let Err(exit @ Exit { code: exit::NO_REPOSITORY, .. }) = all.last_backup_ms {
        return Err(exit);
    }
    if global.json {
        json::print(&Output::new(all, &filter));
    } else if filter.is_empty() {
        all.set_first_backups_aside();
        print!("{}", text(&all, global));
    } else {
        all.known_jobs.as_ref().map_err(Exit::clone)?;
        print!("{}", selection(&all, &filter));
    }
    Ok(exit::OK)
}

/// Only the machines that were asked for, each with its problems.
fn selection(all: &Assessment, filter: &Filter) -> String {
    let rows = Vec::from_iter(all.rows(filter));
    let head = format!("{}\n{}", all.verdict, totals(&Totals::of(all.rows(&Filter::default()))));
    if rows.is_empty() {
        return head + "\nNo machine matches.\n";
    }
    format!(
        "{head}{}\nSelected: {}\n{}\n",
        attention(all, filter),
        Totals::of(rows.clone()).heading(),
        machine_table(&rows)
    )
}

fn totals(totals: &Totals) -> String {
    let labels = Vec::from_iter(totals.labels.iter().map(|(label, rows)| format!("{rows} {label}")));
    format!("{}: {}\n", totals.heading(), labels.join(", "))
}

fn attention(all: &Assessment, filter: &Filter) -> String {
    let findings = all.shown_findings(filter);
    let lines = findings.iter().map(|problem| problem_lines("  - ", &problem.text, &problem.next));
    if findings.is_empty() {
        String::new()
    } else {
        format!("\nNeeds attention\n{}", String::from_iter(lines))
    }
}

fn machine_table(rows: &[&MachineBackup]) -> Table {
    let now = SystemClock.now_ms();
    let has_stored = rows.iter().any(|row| row.stored_bytes.is_some());
    let has_differences = rows.iter().any(|row| !row.differs.is_empty());
    let titles =
        ["  MACHINE", "JOB", "REPOSITORY", "STATE", "LAST GOOD"].map(left).into_iter().chain([right("SIZE")]);
    let mut table = Table::new(
        titles.chain(has_stored.then(|| right("STORED"))).chain(has_differences.then(|| left("DIFFERS IN"))),
    );
    for row in rows {
        let cells = [
            format!("  {}", row.named_machine().unwrap_or("-")),
            row.job.clone().unwrap_or("-".into()),
            row.repository.clone(),
            row.label().into(),
            row.last_good(now),
            row.size(),
        ];
        let stored =
            has_stored.then(|| row.stored_bytes.map_or("-".into(), |bytes| Bytes(bytes).to_string()));
        table.row(cells.into_iter().chain(stored).chain(has_differences.then(|| row.differs.join(", "))));
    }
    table
}

/// Stands for a table that would be too long.
fn overview(totals: &Totals) -> String {
    let mut out = String::new();
    if !totals.stored.is_empty() {
        let largest =
            totals.stored.iter().take(NAMED_MAX).map(|(name, bytes)| format!("{name} {}", Bytes(*bytes)));
        let text = format!(
            "{} stored; the largest: {}",
            Bytes(totals.stored_bytes()),
            Vec::from_iter(largest).join(", ")
        );
        out += &problem_lines("  ", &text, "");
    }
    if totals.differing > 0 {
        out += &format!("  With settings of their own: {}; see farshore fleet\n", totals.differing);
    }
    out + "  To list some, add --state problem or --name PATTERN.\n"
}

/// When the newest of the jobs' last runs ended well.
fn last_good_run_ms(all: &Assessment) -> Option<u64> {
    let runs = all.own_jobs.iter().filter_map(|job| job.last_run.as_ref());
    let good = runs.filter(|run| run.snapshot_id.is_some() && !run.has_failed());
    good.map(|run| run.started_ms.saturating_add(run.duration_ms)).max()
}

fn largest_departures(all: &Assessment) -> Vec<&Departure> {
    let mut largest = Vec::from_iter(all.departures.iter().filter(|one| one.bytes > 0));
    largest.sort_by_key(|one| Reverse(one.bytes));
    largest.truncate(NAMED_MAX);
    largest
}

/// Only this machine's jobs know paths without a key.
fn deleted_files(all: &Assessment) -> String {
    let bytes = total(all.departures.iter().map(|one| one.bytes));
    if bytes == 0 {
        return String::new();
    }
    let mut table = Table::new([left("  SNAPSHOT"), right("SIZE"), left("KEPT"), left("LARGEST")]);
    for one in largest_departures(all) {
        let mut named = all.own_jobs.iter().flat_map(|job| &job.departures);
        let path = named.find(|named| named.id == one.id.to_string()).map_or("-", |named| &named.path);
        table.row([
            format!("  {}", one.id.short()),
            Bytes(one.bytes).to_string(),
            kept_until(one),
            path.into(),
        ]);
    }
    format!("\nDeleted files\n  {} are kept; `farshore find --deleted` lists them.\n{table}\n", Bytes(bytes))
}

fn text(all: &Assessment, global: &Global) -> String {
    let report = &all.report;
    let now = SystemClock.now_ms();
    let last = match all.last_backup_ms.clone() {
        Ok(Some(at)) => format!("{}, at {}", ago(now.saturating_sub(at)), zone::time(at)),
        Ok(None) if all.own_jobs.iter().flat_map(|job| &job.last_run).any(|run| run.exit_code.is_none()) => {
            "none yet".into()
        }
        Ok(None) => "never; make the first with `farshore backup PATH`".into(),
        Err(exit) => match last_good_run_ms(all) {
            Some(at) => format!(
                "{}, by this machine's jobs; unconfirmed ({})",
                ago(now.saturating_sub(at)),
                exit.message
            ),
            None => format!("unknown ({})", exit.message),
        },
    };
    let mut out = format!("{}\n", all.verdict);
    let everything = Filter::default();
    let rows = Vec::from_iter(all.rows(&everything));
    let is_alone = all.versions.len() == 1 && !all.has_other_jobs();
    if all.has_other_machines(global) && !is_alone {
        out += &totals(&Totals::of(rows.clone()));
    }
    out.extend((!all.only_operates).then(|| format!("Last backup: {last}\n")));
    out.extend(report.protection().describe().map(|[verdict, _]| format!("Object Lock: {verdict}\n")));
    out += &attention(all, &everything);
    if !report.stores().is_empty() {
        out += &format!("\nStores\n{}", store_table(report));
    }
    if let Some(capacity) = Capacity::of(report) {
        out += &format!("\nSpace\n  {}\n{}", capacity.amount(), problem_lines("  ", &capacity.limit(), ""));
    }
    out += &deleted_files(all);
    if !all.own_jobs.is_empty() {
        out += &format!("\nJobs\n{}\n", view::table(&all.own_jobs, "  "));
        out += &match all.timer_called_ms {
            Some(at) => format!("  The timer last called {}.\n", ago(now.saturating_sub(at))),
            None => "  No timer has ever called.\n".into(),
        };
    } else if !all.only_operates || all.machines.is_empty() {
        out += "\nNo backup is scheduled here; `farshore schedule PATH` sets up a nightly one.\n";
    }
    if all.has_other_machines(global) && is_alone {
        let mut table = Table::new([left("  NAME"), left("LAST GOOD"), right("SIZE")]);
        for backup in all.machines.iter().filter(|backup| backup.job.is_none()) {
            table.row([format!("  {}", backup.repository), backup.last_good(now), backup.size()]);
        }
        out += &format!("\nRepositories without a job\n{table}\n");
    } else if rows.len() > ROWS_MAX {
        out += &format!("\nMachines\n{}", overview(&Totals::of(rows)));
    } else if all.has_other_machines(global) {
        out += &format!("\nMachines\n{}\n", machine_table(&rows));
    }
    out + &versions(&all.versions)
}

fn versions(all: &[MachineVersion]) -> String {
    let mut groups = BTreeMap::<&str, Vec<String>>::new();
    for MachineVersion { name, is_node, version, .. } in all {
        let kind = if *is_node { "node " } else { "" };
        groups.entry(version.as_deref().unwrap_or("unknown")).or_default().push(format!("{kind}{name}"));
    }
    let named = if all.len() > ROWS_MAX { NAMED_MAX } else { ROWS_MAX };
    let lines = groups
        .iter()
        .map(|(version, names)| problem_lines("  ", &format!("{version}: {}", some_names(names, named)), ""));
    if all.len() > 1 { format!("\nVersions\n{}", String::from_iter(lines)) } else { String::new() }
}

/// The output of `farshore status --json`.
#[derive(Serialize, JsonSchema)]
struct Output {
    /// The severity of the worst problem.
    #[schemars(extend("enum" = severities()))]
    severity: &'static str,
    /// Whether the data is safe, in one sentence.
    verdict: String,
    /// When the newest snapshot was saved that has not failed and can be read; null if there is none, or that is unknown.
    last_backup: Option<Time>,
    /// What needs attention; with --state or --name, only of the selected machines.
    problems: Vec<Problem>,
    /// The stores, if the whole cluster is on this machine.
    stores: Vec<Store>,
    /// How much fits; null while a store has not reported its space, or if none has a limit.
    capacity: Option<report_json::Capacity>,
    /// The largest sets of files that have left a job of the repository, and are kept.
    #[schemars(default)]
    deleted: Vec<DepartureJson>,
    /// This user's jobs.
    jobs: Vec<JobView>,
    /// The jobs of all machines, as far as this client may list them.
    machines: Vec<MachineBackup>,
    /// The program on each node and, for an operator, on each client.
    versions: Vec<MachineVersion>,
    /// When a timer, cron or a service last looked for due jobs; null if none ever has.
    timer_called: Option<Time>,
}

#[derive(Serialize, JsonSchema)]
struct Problem {
    /// Its health code.
    code: &'static str,
    /// The job, store, node or part of this machine; empty for the whole cluster.
    subject: String,
    /// What is wrong, and its cause.
    text: String,
    /// The next step; empty if that of an earlier problem covers it.
    next: String,
}

impl From<Finding> for Problem {
    fn from(Finding { code, subject, text, next, .. }: Finding) -> Self {
        Problem { code: code.about().name, subject: subject.into(), text, next }
    }
}

#[derive(Serialize, JsonSchema)]
struct Store {
    /// Its provider and region.
    label: String,
    /// Its URL or directory.
    address: String,
    /// Its state. One that refuses requests is `down`, and `problems` has `STORE_REFUSING`.
    #[schemars(extend("enum" = ["ok", "slow", "full", "leaving", "damaged", "unknown", "down", "lost"]))]
    state: &'static str,
    /// Whether it is `down` only because it is away, within the time that its `away` option allows.
    #[schemars(default)]
    away: bool,
    /// Bytes of its shards; null if it does not answer.
    used: Option<u64>,
    /// Bytes of deleted data that its bucket is known to keep as old versions, and to bill.
    #[schemars(default)]
    old_version_bytes: u64,
}

impl Output {
    fn new(mut all: Assessment, filter: &Filter) -> Self {
        if !filter.is_empty() {
            all.findings = all.selected_findings(filter);
            all.machines = all.rows(filter).cloned().collect();
        }
        let stores = all.report.stores().into_iter().map(|store| Store {
            label: store.info.label.clone(),
            address: store.info.address.clone(),
            // The released schema has no other word for it.
            state: if store.state() == "refusing" { "down" } else { store.state() },
            away: store.is_away(),
            used: store.used(),
            old_version_bytes: store.old_version_bytes(),
        });
        Output {
            deleted: largest_departures(&all).into_iter().map(Into::into).collect(),
            severity: all.severity.word(),
            verdict: all.verdict,
            last_backup: all.last_backup_ms.ok().flatten().map(Time::from_ms),
            timer_called: all.timer_called_ms.map(Time::from_ms),
            problems: all.findings.into_iter().map(Problem::from).collect(),
            stores: stores.collect(),
            capacity: report_json::Capacity::of(&all.report),
            jobs: all.own_jobs,
            machines: all.machines,
            versions: all.versions,
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn schema_is_current() {
        crate::output::json::testing::assert_schema::<super::Output>("status");
    }
}
