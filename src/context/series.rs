//! Sorts snapshots into series: one for each job of a machine, and one for each other set of paths.

use super::prompt;
use crate::exit::Exit;
use crate::output::terminal::display_paths;
use farshore_client::Snapshot;
use farshore_client::format::SnapshotInfo;
use farshore_client::local::host_name;
use std::collections::{BTreeMap, BTreeSet};

/// Paths that the name of a series shows.
const PATHS_SHOWN_MAX: usize = 3;

/// The snapshots of one job or one set of paths, oldest first. It is never empty.
pub(crate) struct Series<'a>(Vec<&'a Snapshot>);

/// The job that made a snapshot. The agent gives this tag before any other.
pub(crate) fn job_of(info: &SnapshotInfo) -> Option<&str> {
    info.tags.iter().find_map(|tag| tag.strip_prefix("job-"))
}

/// The machine of a snapshot's host. That of a virtual machine is `MACHINE:SOCKET`.
pub(crate) fn machine_of(host: &str) -> &str {
    host.split_once(':').map_or(host, |(machine, _)| machine)
}

/// The job that made a snapshot, or else its first paths.
pub(crate) fn source_of(info: &SnapshotInfo) -> String {
    let paths = || display_paths(&info.paths[..info.paths.len().min(PATHS_SHOWN_MAX)]).join(" ");
    job_of(info).map_or_else(paths, |job| format!("job {job}"))
}

/// Splits a listing. The series come in the order of their [best](Series::best) snapshots, oldest first.
pub(crate) fn split(snapshots: &[Snapshot]) -> Vec<Series<'_>> {
    let mut all = BTreeMap::<_, Vec<&Snapshot>>::new();
    for snapshot in snapshots {
        let job = job_of(&snapshot.info);
        all.entry((&snapshot.info.host, job, job.is_none().then_some(snapshot.group)))
            .or_default()
            .push(snapshot);
    }
    let mut all = Vec::from_iter(all.into_values().map(Series));
    all.sort_by_cached_key(|series| snapshots.element_offset(series.best()));
    all
}

impl<'a> Series<'a> {
    /// The newest good snapshot. Without one, the newest incomplete one, or else the newest.
    pub fn best(&self) -> &'a Snapshot {
        self.0.iter().rev().min_by_key(|snapshot| snapshot.info.result()).expect("a series has a snapshot")
    }

    /// The newest snapshot, if it is not the best.
    pub fn newer(&self) -> Option<&'a Snapshot> {
        self.0.last().copied().filter(|last| last.id != self.best().id)
    }

    /// A path that a job no longer backs up, with the last snapshot that has it.
    pub fn dropped(&self) -> Option<(&'a [u8], &'a Snapshot)> {
        let best = self.best();
        let is_dropped = |path: &&Vec<u8>| !best.info.paths.iter().any(|kept| is_within(path, kept));
        let earlier = self.0.iter().rev().skip_while(|snapshot| snapshot.id != best.id);
        let mut others = earlier.filter(|snapshot| snapshot.group != best.group);
        others.find_map(|snapshot| Some((&snapshot.info.paths.iter().find(is_dropped)?[..], *snapshot)))
    }
}

/// Whether an absolute path is `dir` or lies below it.
pub(crate) fn is_within(path: &[u8], dir: &[u8]) -> bool {
    let rest = path.strip_prefix(dir.strip_suffix(b"/").unwrap_or(dir));
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(b"/"))
}

/// The only one of these machines, or the one that the user chooses. `None` if there is none.
pub(crate) async fn choose_host(hosts: BTreeSet<&str>) -> Result<Option<String>, Exit> {
    let mut hosts = Vec::from_iter(hosts.into_iter().map(String::from));
    if hosts.len() < 2 {
        return Ok(hosts.pop());
    } else if !prompt::is_possible() {
        return Err(Exit::failure(format!(
            "several machines have backups here; choose one with --host: {}",
            hosts.join(", ")
        )));
    }
    let own = hosts.iter().position(|host| *host == host_name()).unwrap_or(0);
    let chosen = prompt::select("Several machines have backups here. Which one?", hosts.clone(), own).await?;
    Ok(Some(hosts.swap_remove(chosen)))
}
