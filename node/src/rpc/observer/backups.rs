//! Lists the last good backup of every job and repository, with its size.

use crate::catalogue::{CatalogueError, View};
use farshore_core::id::RepoId;
use farshore_core::limits::{JOBS_MAX, PAGE_ROWS_MAX};
use farshore_proto::wire::{LastBackup, LastBackups};

pub(super) async fn list(view: &View) -> Result<LastBackups, CatalogueError> {
    let (jobs, mut all) = (view.jobs()?, LastBackups::default());
    for id in view.policies()?.into_keys() {
        let Some(repo) = view.repo(id)? else { continue };
        let row = |job: &str, at_ms, bytes| {
            let mut row = LastBackup::default();
            (row.repo, row.job, row.at_ms, row.bytes) = (repo.name.to_string(), job.into(), at_ms, bytes);
            row
        };
        let listed = all.backups.len();
        for (_, job) in jobs.iter().filter(|(of, _)| *of == id) {
            let snapshot =
                job.saved.map(|saved| view.snapshot_row(id, saved.snapshot)).transpose()?.flatten();
            let (at_ms, bytes) = (job.saved.map(|saved| saved.at_ms), snapshot.map(|row| row.label.bytes));
            all.backups.push(row(job.name.as_str(), at_ms, bytes));
        }
        if all.backups.len() == listed {
            let (at_ms, bytes) = newest(view, id)?.unzip();
            all.backups.push(row("", at_ms, bytes));
        }
        tokio::task::yield_now().await;
    }
    all.backups.truncate(JOBS_MAX);
    Ok(all)
}

/// The date and the size of a repository's newest complete snapshot.
fn newest(view: &View, repo: RepoId) -> Result<Option<(u64, u64)>, CatalogueError> {
    let (mut newest, mut after) = (None, None);
    loop {
        let page = view.snapshots(repo, after, PAGE_ROWS_MAX, false)?;
        for row in page.rows.iter().filter(|row| !row.label.partial) {
            newest = newest.max(Some((view.date_of(row)?, row.label.bytes)));
        }
        after = page.next;
        if after.is_none() {
            return Ok(newest);
        }
    }
}
