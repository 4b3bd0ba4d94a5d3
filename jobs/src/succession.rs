//! Relates a new or changed job to the snapshots that the repository has of it: which id it may take, and what
//! its new rules drop.

use crate::agent::config::{ConfigFile, Job};
use crate::agent::lease;
use crate::args::Global;
use crate::edit::EXCLUDE;
use crate::exit::Exit;
use crate::input::{backup_options, profile};
use crate::output::terminal::display_path;
use crate::output::text::count;
use farshore_client::__private::{Dropped, Saved, SnapshotIndex, dropped_by, machine_of, stricter_rules};
use farshore_client::backup::Rules;
use farshore_client::files::RealSource;
use farshore_core::__private::os;
use farshore_core::units::Bytes;
use std::collections::BTreeSet;

/// The dropped paths that a note names.
const NAMED_MAX: usize = 10;

/// The ids of this machine's earlier jobs that had other paths than a new one. Its retention must not reach their
/// snapshots. If the repository cannot be read, only the runs on this machine tell.
pub(crate) async fn ids_of_others(config: &ConfigFile, job: &Job, global: &Global) -> BTreeSet<String> {
    let listed =
        async { Ok::<_, Exit>(profile::open_any_key(global).await?.whole()?.snapshot_index().await?) };
    let Ok(index) = Box::pin(listed).await else {
        let has_run = config.state_of(job).run_records().runs().next().is_some();
        return has_run.then(|| job.name.to_string()).into_iter().collect();
    };
    let paths = Vec::from_iter(job.paths.iter().map(|path| path.to_string_lossy().into_owned()));
    let mut seen = BTreeSet::new();
    let all = index.of_machine(machine_of(&lease::host(job)));
    let last = all.into_iter().filter(|one| one.job().is_some_and(|id| seen.insert(id)));
    last.filter(|one| !one.is_of_job_with(&paths)).filter_map(|one| one.job().map(String::from)).collect()
}

/// Says what a job no longer excludes, and what it now leaves out of its last snapshot.
pub(crate) async fn describe_change(old: Option<&Job>, job: &Job, global: &Global) -> Vec<String> {
    let excludes = EXCLUDE.values(&job.flags);
    let mut lifted = old.map(|old| EXCLUDE.values(&old.flags)).unwrap_or_default();
    lifted.retain(|pattern| !excludes.contains(pattern));
    let mut notes = Vec::from_iter((!lifted.is_empty()).then(|| {
        format!(
            "the new excludes replace the job's whole list, so this is no longer excluded: {}",
            lifted.join(", ")
        )
    }));
    let rules_of = |job: &Job| Some(backup_options::options(&job.backup()?, true, global).ok()?.rules);
    let added = |rules| stricter_rules(&old.and_then(rules_of).unwrap_or_default(), rules);
    if old.is_none_or(|old| old.flags != job.flags)
        && job.dump_command().is_empty()
        && let Some(rules) = rules_of(job).map(added).filter(|rules| *rules != Rules::default())
    {
        match Box::pin(dropped(job, &rules, global)).await {
            Ok(dropped) => notes.extend(describe_dropped(&dropped)),
            Err(exit) if old.is_some() => notes.push(format!(
                "The job gives up whatever its new rules leave out. That cannot be listed: {}",
                exit.message
            )),
            Err(_) => {}
        }
    }
    notes
}

fn last_snapshot<'a>(index: &'a SnapshotIndex, job: &Job) -> Option<&'a Saved> {
    let machine = lease::host(job);
    index
        .heads()
        .into_iter()
        .find(|one| one.machine == machine_of(&machine) && one.job() == Some(job.id().as_str()))
}

async fn dropped(job: &Job, rules: &Rules, global: &Global) -> Result<Vec<Dropped>, Exit> {
    let access = profile::open_any_key(global).await?;
    let repository = access.whole()?;
    let index = repository.snapshot_index().await?;
    let Some(Saved { snapshot, .. }) = last_snapshot(&index, job) else { return Ok(Vec::new()) };
    let mut paths = snapshot.info.paths.clone();
    paths.extend(job.paths.iter().map(|path| os::stored_path(path).to_vec()));
    let source = RealSource::new(repository.client().host().compute.clone());
    Ok(dropped_by(repository, snapshot, &paths, rules, &source).await?)
}

fn describe_dropped(all: &[Dropped]) -> Option<String> {
    let line = |one: &Dropped| match one.files {
        0 => format!("\n  {}", display_path(&one.path)),
        files => format!("\n  {} ({}, {})", display_path(&one.path), count(files, "file"), Bytes(one.bytes)),
    };
    let mut lines = String::from_iter(all.iter().take(NAMED_MAX).map(line));
    if all.len() > NAMED_MAX {
        lines += &format!("\n  and {}", count((all.len() - NAMED_MAX) as u64, "smaller path"));
    }
    (!all.is_empty()).then(|| {
        format!("The job no longer saves these. They stay only until their snapshots expire:{lines}")
    })
}
