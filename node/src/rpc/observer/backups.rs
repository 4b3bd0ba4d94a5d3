//! Lists the last good backup of every job and repository, with its size.

use crate::catalogue::{CatalogueError, View};
use crate::maintain::context::NodeContext;
use crate::maintain::gc::stronger::readable_chunks;
use farshore_core::catalogue::{Reach, Right};
use farshore_core::limits::{JOBS_MAX, MACHINES_MAX};
use farshore_proto::wire::{ForgottenBackup, LastBackup, LastBackups};
use std::collections::BTreeSet;

pub(super) async fn list(ctx: &NodeContext) -> Result<LastBackups, CatalogueError> {
    let readable = readable_chunks(ctx).await?;
    let view = ctx.view()?;
    let mut all = LastBackups::default();
    for id in view.policies()?.into_keys() {
        let Some(repo) = view.repo(id)? else { continue };
        let mut last = Vec::new();
        let jobs = view.jobs_of(id)?;
        for job in &jobs {
            last.push((job.name.as_str(), view.with_last_good(id, job.clone(), readable.get(&id))?.saved));
        }
        if last.is_empty() {
            last.push(("", view.last_good(id, readable.get(&id), u64::MAX, |_| true)?));
        }
        for (job, saved) in last {
            let snapshot = saved.map(|saved| view.snapshot_row(id, saved.snapshot)).transpose()?.flatten();
            let mut row = LastBackup {
                repo: repo.name.to_string(),
                job: job.into(),
                at_ms: saved.map(|saved| saved.at_ms),
                ..Default::default()
            };
            row.bytes = snapshot.map(|row| row.label.bytes);
            all.backups.push(row);
        }
        tokio::task::yield_now().await;
    }
    all.backups.truncate(JOBS_MAX + MACHINES_MAX);
    Ok(all)
}

/// The newest backups that are in the trash, in the repositories that a client may forget in but does not govern.
pub(super) async fn forgotten(view: &View) -> Result<Vec<ForgottenBackup>, CatalogueError> {
    let mut watched = BTreeSet::new();
    for (_, grants) in
        view.clients()?.iter().filter(|(_, grants)| !grants.allow(Right::Govern, Reach::Cluster))
    {
        let mut repos = Vec::from_iter(grants.repos.keys().copied());
        if grants.allow(Right::Forget, Reach::Cluster) {
            repos.extend(view.policies()?.into_keys());
        }
        let may = |right, repo| grants.allow(right, Reach::Repo(repo));
        watched
            .extend(repos.into_iter().filter(|repo| may(Right::Forget, *repo) && !may(Right::Govern, *repo)));
    }
    let mut all = Vec::new();
    for id in watched {
        if let Some((snapshot, repo)) = view.newest_forgotten(id)?.zip(view.repo(id)?) {
            let row = ForgottenBackup { repo: repo.name.into(), snapshot: snapshot.short() };
            all.push(row);
        }
        tokio::task::yield_now().await;
    }
    Ok(all)
}
