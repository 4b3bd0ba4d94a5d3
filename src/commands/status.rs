//! `farshore status`: whether the data is safe, and when it was last backed up. It needs no passphrase.

use crate::args::Global;
use crate::exit::{self, Exit};
use crate::input::profile;
use crate::jobs::assessment::Assessment;
use crate::jobs::machines::{MachineBackup, MachineVersion};
use crate::jobs::view::{self, JobView};
use crate::monitor::report::json::severities;
use crate::monitor::report::text::{problem_lines, store_table};
use crate::output::json::{self, Time};
use crate::output::table::{Table, left, right};
use crate::output::text::ago;
use crate::output::zone;
use farshore_core::host::{WallClock, real::SystemClock};
use farshore_sdk::health::Finding;
use schemars::JsonSchema;
use serde::Serialize;
use std::collections::BTreeMap;

/// Runs `farshore status`.
pub async fn run(global: &Global) -> Result<u8, Exit> {
    let client = profile::connect(global).await?;
    let all = Assessment::load(&client, global).await?;
    if let Err(exit @ Exit { code: exit::NO_REPOSITORY, .. }) = all.last_backup_ms {
        return Err(exit);
    }
    if global.json {
        json::print(&Output::new(all));
    } else {
        print!("{}", text(&all, global));
    }
    Ok(exit::OK)
}

fn text(all: &Assessment, global: &Global) -> String {
    let report = &all.report;
    let now = SystemClock.now_ms();
    let last = match all.last_backup_ms.clone() {
        Ok(Some(at)) => format!("{}, at {}", ago(now.saturating_sub(at)), zone::time(at)),
        Ok(None) => "never; make the first with `farshore backup PATH`".into(),
        Err(exit) => format!("unknown ({})", exit.message),
    };
    let mut out = format!("{}\n", all.verdict);
    out.extend((!all.only_operates).then(|| format!("Last backup: {last}\n")));
    out.extend(report.protection().describe().map(|[verdict, _]| format!("Object Lock: {verdict}\n")));
    if !all.findings.is_empty() {
        out += "\nNeeds attention\n";
        out.extend(all.findings.iter().map(|problem| problem_lines("  - ", &problem.text, &problem.next)));
    }
    if !report.stores().is_empty() {
        out += &format!("\nStores\n{}", store_table(report));
    }
    if !all.own_jobs.is_empty() {
        out += &format!("\nJobs\n{}\n", view::table(&all.own_jobs, "  "));
        out += &match all.timer_called_ms {
            Some(at) => format!("  The timer last called {}.\n", ago(now.saturating_sub(at))),
            None => "  No timer has ever called.\n".into(),
        };
    } else if !all.only_operates || all.machines.is_empty() {
        out += "\nNo backup is scheduled here; `farshore schedule PATH` sets up a nightly one.\n";
    }
    let is_alone = all.versions.len() == 1 && !all.has_other_jobs();
    if all.has_other_machines(global) && is_alone {
        let mut table = Table::new([left("  NAME"), left("LAST GOOD"), right("SIZE")]);
        for backup in all.machines.iter().filter(|backup| backup.job.is_none()) {
            table.row([format!("  {}", backup.repository), backup.last_good(now), backup.size()]);
        }
        out += &format!("\nRepositories without a job\n{table}\n");
    } else if all.has_other_machines(global) {
        let titles = ["  MACHINE", "JOB", "REPOSITORY", "STATE", "LAST GOOD"].map(left);
        let mut table = Table::new(titles.into_iter().chain([right("SIZE")]));
        for backup in &all.machines {
            let machine = format!("  {}", backup.named_machine().unwrap_or("-"));
            let job = backup.job.as_deref().unwrap_or("-");
            table.row([
                &machine,
                job,
                &backup.repository,
                &backup.state,
                &backup.last_good(now),
                &backup.size(),
            ]);
        }
        out += &format!("\nMachines\n{table}\n");
    }
    out + &versions(&all.versions)
}

fn versions(all: &[MachineVersion]) -> String {
    let mut groups = BTreeMap::<&str, Vec<String>>::new();
    for MachineVersion { name, is_node, version, .. } in all {
        let kind = if *is_node { "node " } else { "" };
        groups.entry(version.as_deref().unwrap_or("unknown")).or_default().push(format!("{kind}{name}"));
    }
    let lines = groups
        .iter()
        .map(|(version, names)| problem_lines("  ", &format!("{version}: {}", names.join(", ")), ""));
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
    /// What needs attention.
    problems: Vec<Problem>,
    /// The stores, if the whole cluster is on this machine.
    stores: Vec<Store>,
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
    /// Bytes of its shards; null if it does not answer.
    used: Option<u64>,
}

impl Output {
    fn new(all: Assessment) -> Self {
        let stores = all.report.stores().into_iter().map(|store| Store {
            label: store.info.label.clone(),
            address: store.info.address.clone(),
            // The released schema has no other word for it.
            state: if store.state() == "refusing" { "down" } else { store.state() },
            used: store.used(),
        });
        Output {
            severity: all.severity.word(),
            verdict: all.verdict,
            last_backup: all.last_backup_ms.ok().flatten().map(Time::from_ms),
            timer_called: all.timer_called_ms.map(Time::from_ms),
            problems: all.findings.into_iter().map(Problem::from).collect(),
            stores: stores.collect(),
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
