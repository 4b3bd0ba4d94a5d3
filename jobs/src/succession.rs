//! Relates a new or changed job to the snapshots that the repository has of it: which id it may take, what its
//! new rules add, and which snapshots its retention does not reach.

use crate::agent::config::{ConfigFile, Job};
use crate::agent::lease;
use crate::args::{BackupArgs, Global};
use crate::exit::Exit;
use crate::input::profile;
use crate::output::terminal::display_path;
use crate::output::text::count;
use crate::preview;
use farshore_client::builders::Portion;
use farshore_client::snapshot_index::{Saved, SnapshotIndex, machine_of};
use farshore_core::os;
use farshore_core::units::Bytes;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::time::Duration;

/// The paths that a note names.
const NAMED_MAX: usize = 10;
/// How long a change may scan the source for what it starts to save.
const SCAN_MAX: Duration = Duration::from_secs(30);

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

/// Says what a job starts to save, and which rules of inclusion it has lost.
pub(crate) async fn describe_change(old: Option<&Job>, job: &Job, global: &Global) -> Vec<String> {
    let mut notes = Vec::new();
    if let Some(old) = old
        && let Some((was, now)) = old.backup().zip(job.backup())
    {
        let lifted = lifted_rules(&was, &now);
        if !lifted.is_empty() {
            notes.push(format!("With this change, this is no longer excluded: {}", lifted.join(", ")));
            let added = tokio::time::timeout(SCAN_MAX, Box::pin(added(old, job, global))).await;
            notes.extend(match added {
                Ok(Ok(added)) => describe_paths("The job starts to save these:", &added),
                _ => Some(format!(
                    "See what the job now saves: farshore schedule --name {} --dry-run",
                    job.name
                )),
            });
        }
        let lost = missing(inclusions(&was), &inclusions(&now));
        notes.extend((!lost.is_empty()).then(|| format!("The job no longer has: {}", lost.join(", "))));
    }
    notes
}

/// The rules whose removal or addition makes a job save more.
fn lifted_rules(was: &BackupArgs, now: &BackupArgs) -> Vec<String> {
    let mut lifted = missing(rules(was), &rules(now));
    lifted.retain(|rule| !is_exception(rule));
    let exceptions = missing(rules(now), &rules(was)).into_iter().filter(|rule| is_exception(rule));
    lifted.extend(exceptions.map(|rule| format!("what matches {rule}")));
    let limit = |args: &BackupArgs| args.exclusions.exclude_larger_than.as_ref()?.parse::<Bytes>().ok();
    if limit(was).is_some_and(|was| limit(now).is_none_or(|now| now.0 > was.0)) {
        lifted.extend(spell("--exclude-larger-than=", was.exclusions.exclude_larger_than.iter()));
    }
    if now.disks.disk.is_empty() && !was.disks.disk.is_empty() {
        lifted.push(format!("the disks other than {}", was.disks.disk.join(" and ")));
    }
    lifted
}

/// The rules of exclusion as they were typed, apart from the size.
fn rules(args: &BackupArgs) -> Vec<String> {
    let all = &args.exclusions;
    let switches = [
        ("--exclude-caches", all.exclude_caches),
        ("--git-ignore", all.git_ignore),
        ("--one-file-system", all.one_file_system),
    ];
    [
        spell("", &all.excludes.exclude),
        spell("--iexclude=", &all.excludes.iexclude),
        spell("--exclude-file=", &all.excludes.exclude_file),
        spell("--iexclude-file=", &all.excludes.iexclude_file),
        spell("--exclude-if-present=", &all.exclude_if_present),
        spell("--custom-ignorefile=", &all.custom_ignorefile),
        switches.into_iter().filter(|(_, is_on)| *is_on).map(|(flag, _)| flag.to_owned()).collect(),
    ]
    .concat()
}

/// The flags without which a job saves less.
fn inclusions(args: &BackupArgs) -> Vec<String> {
    [
        spell("--files-from=", &args.input.files_from),
        spell("--files-from-verbatim=", &args.input.files_from_verbatim),
        spell("--files-from-raw=", &args.input.files_from_raw),
        spell("--disk=", &args.disks.disk),
        rules(args).into_iter().filter(|rule| is_exception(rule)).collect(),
    ]
    .concat()
}

fn spell(flag: &str, values: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Vec<String> {
    values.into_iter().map(|value| format!("{flag}{}", value.as_ref().display())).collect()
}

fn is_exception(rule: &str) -> bool {
    rule.trim_start_matches("--iexclude=").starts_with('!')
}

fn missing(mut rules: Vec<String>, from: &[String]) -> Vec<String> {
    rules.retain(|rule| !from.contains(rule));
    rules
}

/// What the old rules would leave out of the job's paths, and the new ones do not. Largest first.
async fn added(old: &Job, job: &Job, global: &Global) -> Result<Vec<Portion>, Exit> {
    let mut added = preview::of(&Job { paths: job.paths.clone(), ..old.clone() }, global).await?.omitted;
    let omitted = preview::of(job, global).await?.omitted;
    let omitted = BTreeSet::from_iter(omitted.iter().map(|one| os::local_path(&one.path).into_owned()));
    added.retain(|one| !os::local_path(&one.path).ancestors().any(|path| omitted.contains(path)));
    added.sort_by_key(|one| Reverse(one.bytes));
    Ok(added)
}

/// Says so if the job's machine has imported or manual snapshots of its paths, which its rules do not reach.
pub(crate) fn describe_unreached(index: &SnapshotIndex, job: &Job) -> Option<String> {
    let is_own = |path: &Vec<u8>| job.paths.iter().any(|own| *os::stored_path(own) == **path);
    let is_unreached = |one: &&Saved| one.job().is_none() && one.snapshot.info.paths.iter().any(is_own);
    let all =
        Vec::from_iter(index.of_machine(machine_of(&lease::host(job))).into_iter().filter(is_unreached));
    // Any rule would keep a single one.
    (all.len() > 1).then(|| {
        let others = count(all.len() as u64, "other snapshot");
        format!("the job's retention does not reach {others} of its paths, imported or made by hand; see farshore forget")
    })
}

fn describe_paths(title: &str, all: &[Portion]) -> Option<String> {
    let line = |one: &Portion| match one.files {
        0 => format!("\n  {}", display_path(&one.path)),
        files => format!("\n  {} ({}, {})", display_path(&one.path), count(files, "file"), Bytes(one.bytes)),
    };
    let mut lines = String::from_iter(all.iter().take(NAMED_MAX).map(line));
    if all.len() > NAMED_MAX {
        lines += &format!("\n  and {}", count((all.len() - NAMED_MAX) as u64, "smaller path"));
    }
    (!all.is_empty()).then(|| format!("{title}{lines}"))
}
