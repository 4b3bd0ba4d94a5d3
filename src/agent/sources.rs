//! Decides whether a run that saved a snapshot was a good backup. It was not if a path is missing or
//! only points to the data, if nothing was saved, or if a path that had data is empty, as a mount point
//! is without its file system.

use super::config::{Job, backup_args};
use super::state::Store;
use crate::args::parse_backup;
use farshore_client::files::real_source::list_names;
use farshore_core::id::SnapshotId;
use serde::Deserialize;
use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};

/// Names the job's input as a whole, which also covers sources that are not paths.
const WHOLE_JOB: &str = "the job's source";

/// The part of a backup's JSON summary that the agent needs.
#[derive(Deserialize, Default)]
#[serde(default)]
pub struct BackupSummary {
    snapshot_id: Option<String>,
    parent: Option<String>,
    sources_missing: u64,
    pub total_files_processed: u64,
    pub total_bytes_processed: u64,
    pub data_added_packed: u64,
    pub files_unreadable: u64,
    pub looks_encrypted: bool,
    pub freeze_error: Option<String>,
}

impl BackupSummary {
    /// The snapshot that the backup saved or, if nothing had changed, its parent.
    pub fn snapshot(&self) -> Option<SnapshotId> {
        self.snapshot_id.as_ref().or(self.parent.as_ref())?.parse().ok()
    }
}

/// Checks a run by its backup summary. For a good run, records which sources had data.
pub async fn check(job: &Job, summary: &BackupSummary, store: &Store) -> Result<(), String> {
    if summary.sources_missing > 0 {
        let missing =
            job.paths.iter().find(|path| path.is_absolute() && matches!(path.try_exists(), Ok(false)));
        let counted = format!("{} of its sources are missing or gave no data", summary.sources_missing);
        return Err(missing.map_or(counted, |path| format!("{} does not exist", path.display())));
    }
    check_kinds(job)?;
    if summary.total_files_processed == 0 && summary.files_unreadable > 0 {
        return Err("no file could be read".into());
    }
    let (paths, had_errors) = (job.paths.clone(), summary.files_unreadable > 0);
    let scan = tokio::task::spawn_blocking(move || paths_with_data(&paths, had_errors, list_names));
    let mut with_data = scan.await.map_err(|error| error.to_string())??;
    with_data.extend((summary.total_bytes_processed > 0).then(|| WHOLE_JOB.to_owned()));
    let is_current =
        |source: &&String| *source == WHOLE_JOB || job.paths.iter().any(|path| path == Path::new(source));
    let had_data = store.sources_with_data(&job.name);
    if let Some(source) = had_data.difference(&with_data).find(is_current).filter(|_| !job.may_be_empty) {
        return Err(format!(
            "{source} had data and is empty now; if that is expected, set may_be_empty = true in agent.toml"
        ));
    }
    if summary.total_files_processed == 0 && !job.may_be_empty {
        return Err(
            "its paths hold no file; if that is expected, set may_be_empty = true in agent.toml".into()
        );
    }
    store.set_sources_with_data(&job.name, with_data);
    Ok(())
}

/// Refuses a path of which a backup saves only the name.
pub(crate) fn check_kinds(job: &Job) -> Result<(), String> {
    let Some(args) = parse_backup(backup_args(job, &[])).filter(|args| !args.input.stdin_from_command) else {
        return Ok(());
    };
    for path in &job.paths {
        // A backup drops a trailing slash, which would follow a link here.
        let path = &PathBuf::from_iter(path.components());
        let (Ok(own), target, name) = (path.symlink_metadata(), path.canonicalize(), path.display()) else {
            continue;
        };
        // Another path may cover the target, as /usr does for /bin, or lead through the link.
        let is_covered = |other: &PathBuf| {
            other != path
                && (other.starts_with(path) || target.as_ref().is_ok_and(|to| to.starts_with(other)))
        };
        match (path.metadata().map(|file| file.file_type()), &target) {
            (Ok(kind), _) if args.image && !kind.is_dir() => {}
            (Ok(kind), _) if kind.is_block_device() => {
                return Err(format!("{name} is a block device, whose contents need --image"));
            }
            _ if own.is_file() || own.is_dir() || own.is_symlink() && job.paths.iter().any(is_covered) => {}
            (_, Ok(target)) if own.is_symlink() => {
                return Err(format!("{name} is a symbolic link; give its target, {}", target.display()));
            }
            _ => return Err(format!("{name} is neither a file nor a directory, so it has no data")),
        }
    }
    Ok(())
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
    let (mut pending, mut result) = (vec![root.to_owned()], Ok(false));
    while let Some(path) = pending.pop() {
        let names = match path.symlink_metadata() {
            Ok(found) if found.is_dir() => list(&path),
            Ok(found) if !found.is_file() || found.len() > 0 => return Ok(true),
            other => other.map(|_| Vec::new()),
        };
        match names {
            Ok(names) => pending.extend(names.iter().map(|name| path.join(OsStr::from_bytes(name)))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => result = Err(format!("cannot read {}: {error}", path.display())),
        }
    }
    result
}

#[cfg(test)]
mod tests {
    use super::super::config::Config;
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
        let (data, link) = (dir.path().canonicalize().unwrap().join("data"), dir.path().join("link"));
        std::fs::create_dir(&data).unwrap();
        std::os::unix::fs::symlink(&data, &link).unwrap();
        let check = |paths: &[&Path]| {
            let text = format!("state = '/s'\n[[job]]\nname = 'a'\nschedule = 'daily'\npaths = {paths:?}");
            check_kinds(&Config::parse(&text).unwrap().jobs[0])
        };
        assert!(check(&[&link]).unwrap_err().contains("symbolic link"));
        assert!(check(&[&link.join("")]).unwrap_err().contains("symbolic link"));
        assert!(check(&[&data, Path::new("/dev/null")]).unwrap_err().contains("no data"));
        assert_eq!(check(&[&link, &data]), Ok(()));
    }

    #[tokio::test]
    async fn a_path_that_had_data_fails_its_job_for_as_long_as_it_is_empty() {
        let dir = tempfile::tempdir().unwrap();
        let (share, state) = (dir.path().join("share"), dir.path().join("state"));
        std::fs::create_dir_all(share.join("sub")).unwrap();
        let text = format!("state = {state:?}\n[[job]]\nname = 'a'\nschedule = 'daily'\npaths = [{share:?}]");
        let mut job = Config::parse(&text).unwrap().jobs.remove(0);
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
