//! The part of the recovery sheet that only the cluster knows: its backups, and how many stores they need.

use crate::args::Global;
use crate::exit::Exit;
use crate::identity::Identity;
use farshore_client::Client;
use farshore_client::local::host_name;
use farshore_sdk::health::report::Report;
use farshore_sdk::{home, local_cluster};
use std::collections::{BTreeMap, BTreeSet};

const TITLE: &str = "Repositories, with their machines and jobs:\n";

/// The inventory of a sheet.
pub(super) fn in_sheet(sheet: &str) -> String {
    let found = sheet.split("\n\n").find(|paragraph| paragraph.starts_with(TITLE));
    found.map(|paragraph| format!("{paragraph}\n\n")).unwrap_or_default()
}

/// The name under which this user's jobs back up.
fn own_name() -> String {
    home::state_dir().map_or_else(|_| host_name(), |dir| Identity::machine(&dir.join("agent")))
}

pub(super) async fn describe(client: &Client, global: &Global) -> Result<String, Exit> {
    let operator = client.operator()?;
    let report = local_cluster::report(client, global.profile()).await?;
    let jobs = operator.jobs(None).await?;
    let mut text = TITLE.to_owned();
    let mut spare = usize::MAX;
    for repository in operator.repositories().await? {
        let mut machines = BTreeMap::<String, Vec<&str>>::new();
        for name in
            jobs.iter().filter(|known| known.repo == repository.id).map(|known| known.job.name.as_str())
        {
            let name = report.machine().job_name(name);
            // The jobs of the machine that has the cluster do not name it.
            let (machine, job) =
                name.rsplit_once('.').map_or((own_name(), name), |(machine, job)| (machine.into(), job));
            machines.entry(machine).or_default().push(job);
        }
        machines.values_mut().for_each(|jobs| jobs.sort_unstable());
        text += &format!("  {}\n", repository.name);
        text.extend(machines.iter().map(|(machine, jobs)| format!("      {machine}: {}\n", jobs.join(", "))));
        let policy = client.find_repository(&repository.name).await?.policy();
        spare = spare.min(policy.regions.max(policy.providers).into());
    }
    Ok(format!("{text}{}\n\n", needed(&report, spare)))
}

/// `spare` stores may be lost by the policies, which holds only while all data is fully redundant.
fn needed(report: &Report, spare: usize) -> String {
    let labels =
        BTreeSet::from_iter(report.members().filter(|n| !n.node.is_witness()).map(|n| &n.node.region));
    let status = report.status();
    let (all, noun) = match report.stores().len() {
        0 => (labels.len(), "regions"),
        stores => (stores, "stores"),
    };
    let is_whole = report.whole_packs() == (status.packs, "") && status.unreadable == 0;
    match all.saturating_sub(spare).max(1) {
        _ if all == 1 => "A restore needs the one below.".into(),
        needed if is_whole && needed < all => format!("A restore needs any {needed} of the {all} {noun}."),
        _ => format!("A restore may need all {all} {noun}; see `farshore status`."),
    }
}
