//! Lists the last good backup of every job and repository, with its size.

use crate::catalogue::CatalogueError;
use crate::maintain::context::NodeContext;
use crate::maintain::gc::stronger::readable_chunks;
use farshore_core::limits::JOBS_MAX;
use farshore_proto::wire::{LastBackup, LastBackups};

pub(super) async fn list(ctx: &NodeContext) -> Result<LastBackups, CatalogueError> {
    let readable = readable_chunks(ctx).await?;
    let view = ctx.view()?;
    let jobs = view.jobs()?;
    let mut all = LastBackups::default();
    for id in view.policies()?.into_keys() {
        let Some(repo) = view.repo(id)? else { continue };
        let mut last = Vec::new();
        for (_, job) in jobs.iter().filter(|(of, _)| *of == id) {
            last.push((job.name.as_str(), view.with_last_good(id, job.clone(), readable.get(&id))?.saved));
        }
        if last.is_empty() {
            last.push(("", view.last_good(id, readable.get(&id), |_| true)?));
        }
        for (job, saved) in last {
            let snapshot = saved.map(|saved| view.snapshot_row(id, saved.snapshot)).transpose()?.flatten();
            let mut row = LastBackup::default();
            row.repo = repo.name.to_string();
            row.job = job.into();
            row.at_ms = saved.map(|saved| saved.at_ms);
            row.bytes = snapshot.map(|row| row.label.bytes);
            all.backups.push(row);
        }
        tokio::task::yield_now().await;
    }
    all.backups.truncate(JOBS_MAX);
    Ok(all)
}
