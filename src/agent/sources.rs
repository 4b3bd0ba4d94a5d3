//! Decides whether a run that saved a snapshot was a good backup. It was not if a path is missing,
//! or if a path that had data is empty, as a mount point is without its file system.

use super::config::Job;
use super::state::Store;
use farshore_client::files::real_source::list_names;
use serde_json::Value;
use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// Names the job's input as a whole, which also covers sources that are not paths.
const WHOLE_JOB: &str = "the job's source";

/// Checks a run by its backup summary. For a good run, records which sources had data.
pub async fn judge(job: &Job, summary: &Value, store: &Store) -> Result<(), String> {
    if let Some(missing @ 1..) = summary["sources_missing"].as_u64() {
        return Err(format!("{missing} of its sources are missing or gave no data"));
    }
    // A directory that cannot be listed is saved as an empty one.
    if summary["total_files_processed"] == 0 && summary["files_unreadable"] != 0 {
        return Err("no file could be read".into());
    }
    let mut with_data = paths_with_data(job.paths.clone()).await;
    with_data.extend((summary["total_bytes_processed"] != 0).then(|| WHOLE_JOB.to_owned()));
    let is_current =
        |source: &&String| *source == WHOLE_JOB || job.paths.iter().any(|path| path == Path::new(source));
    let had_data = store.sources_with_data(&job.name);
    if let Some(source) = had_data.difference(&with_data).find(is_current).filter(|_| !job.may_be_empty) {
        return Err(format!("{source} had data and is empty now; if that is right, set may_be_empty = true"));
    }
    store.set_sources_with_data(&job.name, with_data);
    Ok(())
}

async fn paths_with_data(paths: Vec<PathBuf>) -> BTreeSet<String> {
    let find =
        move || paths.iter().filter(|path| has_data(path)).map(|path| path.display().to_string()).collect();
    tokio::task::spawn_blocking(find).await.unwrap_or_default()
}

/// Whether a path is, or contains, anything but directories and empty files. A path that cannot be
/// read is not known to be empty, so it counts as having data.
fn has_data(root: &Path) -> bool {
    let mut open = vec![root.to_owned()];
    while let Some(path) = open.pop() {
        match path.symlink_metadata() {
            Ok(found) if found.is_dir() => {
                let names = list_names(&path).unwrap_or_default();
                open.extend(names.iter().map(|name| path.join(OsStr::from_bytes(name))));
            }
            Ok(found) if !found.is_file() || found.len() > 0 => return true,
            _ => {}
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::super::config::Config;
    use super::*;
    use serde_json::json;

    #[tokio::test]
    async fn a_path_that_had_data_fails_its_job_for_as_long_as_it_is_empty() {
        let dir = tempfile::tempdir().unwrap();
        let (share, state) = (dir.path().join("share"), dir.path().join("state"));
        std::fs::create_dir_all(share.join("sub")).unwrap();
        let text = format!("state = {state:?}\n[[job]]\nname = 'a'\nschedule = 'daily'\npaths = [{share:?}]");
        let mut job = Config::parse(&text).unwrap().jobs.remove(0);
        let summary = json!({"total_files_processed": 9, "total_bytes_processed": 9, "files_unreadable": 0});
        // Reopen the store each time, as a restarted agent would.
        let run = async |job: &Job| {
            judge(job, &summary, &Store::open(&state, [job.name.clone()].into_iter(), 0).unwrap()).await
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
