//! Decides whether a run that saved a snapshot has failed all the same. It has if a path is missing or
//! only points to the data, if nothing was saved, or if a path that had data is empty, as a mount point
//! is without its file system.

use super::config::Job;
use super::state::{Asked, Gap, Largest, Store};
use crate::input::path_lists::named_dirs;
use farshore_client::backup::Options;
use farshore_client::builders::{describe_gap, paths_without_data};
use farshore_client::files::mounts::MountTable;
use farshore_client::files::real_source::list_names;
use farshore_core::id::SnapshotId;
use farshore_core::os;
use serde::Deserialize;
use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

/// Names the job's input as a whole, which also covers sources that are not paths.
const WHOLE_JOB: &str = "the job's source";

const MAY_BE_EMPTY: &str = "if that is expected, give the job --may-be-empty, or may_be_empty = true";

/// The part of a backup's JSON summary that the agent needs.
#[derive(Deserialize, Default, Clone)]
#[serde(default)]
pub(crate) struct BackupSummary {
    pub snapshot_id: Option<String>,
    pub(super) snapshot_time_ms: Option<u64>,
    pub(super) files_left: u64,
    pub(super) bytes_left: u64,
    pub(super) largest_left: Option<Largest>,
    pub(super) questions: Vec<Asked>,
    pub(super) durability: Durability,
    pub(super) incomplete_paths: Vec<Gap>,
    pub unconfirmed: bool,
    pub(super) unaudited: bool,
    pub files_inconsistent: u64,
    parent: Option<String>,
    sources_missing: u64,
    pub total_files_processed: u64,
    pub total_bytes_processed: u64,
    pub data_added_packed: u64,
    pub files_unreadable: u64,
    pub freeze_error: Option<String>,
}

#[derive(Deserialize, Default, Clone)]
pub(super) struct Durability {
    pub packs_under_target: u32,
}

impl BackupSummary {
    /// The snapshot that the backup saved or, if nothing had changed, its parent.
    pub(crate) fn snapshot(&self) -> Option<SnapshotId> {
        self.snapshot_id.as_ref().or(self.parent.as_ref())?.parse().ok()
    }
}

/// Checks the sources before a backup, so that its snapshot can be marked as failed from the start.
pub(super) async fn check_before(job: &Job, store: &Store) -> Result<(), String> {
    let had_data = store.sources_with_data(&job.name);
    let job = job.clone();
    let scan = move || match missing_path(&job) {
        Some(why) if job.dump_command().is_empty() => Err(why),
        _ => check_paths(&job, false, &had_data).map(drop),
    };
    // A hung mount must not stop the agent.
    tokio::task::spawn_blocking(scan).await.map_err(|error| error.to_string())?
}

/// Checks a run by its backup summary. Unless it has failed, records which sources had data.
pub(crate) async fn check(job: &Job, summary: &BackupSummary, store: &Store) -> Result<(), String> {
    let all = (job.clone(), summary.clone(), store.sources_with_data(&job.name));
    let scan = tokio::task::spawn_blocking(move || check_saved(&all.0, &all.1, &all.2));
    store.set_sources_with_data(&job.name, scan.await.map_err(|error| error.to_string())??);
    Ok(())
}

fn check_saved(
    job: &Job,
    summary: &BackupSummary,
    had_data: &BTreeSet<String>,
) -> Result<BTreeSet<String>, String> {
    if summary.sources_missing > 0 {
        let counted = format!("{} of its sources are missing or gave no data", summary.sources_missing);
        return Err(missing_path(job).unwrap_or(counted));
    }
    if summary.total_files_processed == 0 && summary.files_unreadable > 0 {
        return Err("no file could be read".into());
    }
    let mut with_data = check_paths(job, summary.files_unreadable > 0, had_data)?;
    match (summary.total_bytes_processed, summary.total_files_processed) {
        (1.., _) => _ = with_data.insert(WHOLE_JOB.into()),
        _ if job.may_be_empty => {}
        _ if had_data.contains(WHOLE_JOB) => return Err(emptied(WHOLE_JOB)),
        (_, 0) => return Err(format!("its paths hold no file; {MAY_BE_EMPTY}")),
        _ => {}
    }
    Ok(with_data)
}

fn missing_path(job: &Job) -> Option<String> {
    let missing = job.paths.iter().find(|path| path.is_absolute() && matches!(path.try_exists(), Ok(false)));
    missing.map(|path| format!("{} does not exist", path.display()))
}

fn emptied(source: &str) -> String {
    format!("{source} had data and is empty now; {MAY_BE_EMPTY}")
}

/// Returns the paths that have data.
fn check_paths(job: &Job, had_errors: bool, had_data: &BTreeSet<String>) -> Result<BTreeSet<String>, String> {
    check_kinds(job)?;
    let listed = job.backup().map(|args| named_dirs(&args)).unwrap_or_default();
    let mut with_data = paths_with_data(&job.paths, had_errors, list_names)?;
    // The backup records an unreadable one as a gap.
    let may_have_data = listed.iter().filter(|dir| has_data(dir, list_names) != Ok(false));
    with_data.extend(may_have_data.map(|dir| dir.display().to_string()));
    let is_current = |source: &&String| job.paths.iter().chain(&listed).any(|path| path == Path::new(source));
    match had_data.difference(&with_data).find(is_current) {
        Some(source) if !job.may_be_empty => Err(emptied(source)),
        _ => Ok(with_data),
    }
}

/// Refuses a path of which a backup saves only the name.
pub(crate) fn check_kinds(job: &Job) -> Result<(), String> {
    let Some(args) = job.backup().filter(|args| !args.input.stdin_from_command) else {
        return Ok(());
    };
    let paths = job.paths.iter().filter_map(|path| os::absolute(path).ok()).collect();
    let options = Options { paths, image: args.image, ..Options::default() };
    let gaps = paths_without_data(&options, usize::MAX).map_err(|error| error.to_string())?;
    gaps.first().map_or(Ok(()), |gap| Err(describe_gap(gap)))
}

/// Returns the names in a directory.
type List = fn(&Path) -> io::Result<Vec<Vec<u8>>>;

/// The paths that have data. A path that shows none and is partly unreadable is an error, unless
/// the backup had no read errors: then it excludes the unreadable part, such as `lost+found`.
fn paths_with_data(
    paths: &[PathBuf],
    backup_had_errors: bool,
    list: List,
) -> Result<BTreeSet<String>, String> {
    let mut with_data = BTreeSet::new();
    for path in paths {
        match has_data(path, list) {
            Ok(true) => _ = with_data.insert(path.display().to_string()),
            Err(why) if backup_had_errors => return Err(format!("{} gave no data: {why}", path.display())),
            Ok(false) | Err(_) => {}
        }
    }
    Ok(with_data)
}

/// Whether a path is, or contains, anything but directories and empty files. Fails if it finds no
/// data and could not read everything.
fn has_data(root: &Path, list: List) -> Result<bool, String> {
    let mut pending = vec![root.to_owned()];
    let mut result = Ok(false);
    let mounts = LazyCell::new(|| MountTable::read().unwrap_or_default());
    let resolved = LazyCell::new(|| root.canonicalize().unwrap_or(root.into()));
    while let Some(path) = pending.pop() {
        // The backup may exclude a share because it hangs, so that it is mounted must be enough.
        let inner = path.strip_prefix(root).ok().filter(|_| path != root).map(|rest| resolved.join(rest));
        if inner.is_some_and(|path| mounts.is_mount_point(&path) && mounts.may_hang(&path)) {
            return Ok(true);
        }
        let names = match path.symlink_metadata() {
            Ok(found) if found.is_dir() => list(&path),
            Ok(found) if !found.is_file() || found.len() > 0 => return Ok(true),
            other => other.map(|_| Vec::new()),
        };
        match names {
            Ok(names) => pending.extend(names.iter().map(|name| path.join(os::from_bytes(name)))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => result = Err(format!("cannot read {}: {error}", path.display())),
        }
    }
    result
}

#[cfg(test)]
mod tests {
    use super::super::config::ConfigFile;
    use super::*;

    #[test]
    fn a_directory_that_cannot_be_listed_is_not_empty() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("locked")).unwrap();
        // Permissions would not stop root, so the failure is injected.
        let list: List = |path| {
            if path.ends_with("locked") {
                Err(io::ErrorKind::PermissionDenied.into())
            } else {
                list_names(path)
            }
        };
        let scan = |backup_had_errors| paths_with_data(&[dir.path().into()], backup_had_errors, list);
        assert!(scan(true).unwrap_err().contains("locked: permission denied"));
        assert_eq!(scan(false), Ok(BTreeSet::new()), "the backup excludes it");
        std::fs::write(dir.path().join("file"), "x").unwrap();
        assert_eq!(scan(true).unwrap().len(), 1, "the readable part has data");
    }

    #[test]
    fn a_link_or_a_device_is_no_source() {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().canonicalize().unwrap().join("data");
        let link = dir.path().join("link");
        std::fs::create_dir(&data).unwrap();
        std::os::unix::fs::symlink(&data, &link).unwrap();
        let check = |paths: &[&Path]| {
            let text = format!("state = '/s'\n[[job]]\nname = 'a'\nschedule = 'daily'\npaths = {paths:?}");
            check_kinds(&ConfigFile::parse(&text).unwrap().jobs[0])
        };
        assert!(check(&[&link]).unwrap_err().contains("symbolic link"));
        assert!(check(&[&link.join("")]).unwrap_err().contains("symbolic link"));
        assert!(check(&[&data, Path::new("/dev/null")]).unwrap_err().contains("no data"));
        assert_eq!(check(&[&link, &data]), Ok(()));
    }

    #[tokio::test]
    async fn a_path_that_had_data_fails_its_job_for_as_long_as_it_is_empty() {
        let dir = tempfile::tempdir().unwrap();
        let share = dir.path().join("share");
        let state = dir.path().join("state");
        std::fs::create_dir_all(share.join("sub")).unwrap();
        let text = format!("state = {state:?}\n[[job]]\nname = 'a'\nschedule = 'daily'\npaths = [{share:?}]");
        let mut job = ConfigFile::parse(&text).unwrap().jobs.remove(0);
        let summary =
            BackupSummary { total_files_processed: 9, total_bytes_processed: 9, ..Default::default() };
        // Reopen the store each time, as a restarted agent would.
        let run = async |job: &Job| {
            check(job, &summary, &Store::open(&state, [job.name.clone()].into_iter(), 0).unwrap().unwrap())
                .await
        };
        assert_eq!(run(&job).await, Ok(()), "it never had data");
        std::fs::write(share.join("sub/file"), "x").unwrap();
        assert_eq!(run(&job).await, Ok(()));
        std::fs::remove_file(share.join("sub/file")).unwrap();
        for _ in 0..2 {
            assert!(run(&job).await.unwrap_err().contains("share had data"));
        }
        job.may_be_empty = true;
        assert_eq!(run(&job).await, Ok(()));
    }
}
