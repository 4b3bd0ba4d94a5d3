//! Finds the last good backup without a key. Unlike the catalogue, it can ask the stores for the shards.

use super::Client;
use crate::error::Result;
use crate::list::records;
use crate::retention::departures_of;
use farshore_core::catalogue::job_snapshots::is_of_job;
use farshore_core::catalogue::{JobRecord, JobSaved, SnapshotRecord};
use farshore_core::id::RepoId;
use farshore_core::retention::Departure;
use farshore_core::retention::lineage::has_failed;
use std::cmp::Reverse;

/// How many snapshots are probed before the search gives up.
const PROBED_MAX: usize = 100;

/// The snapshots of a repository that are not of failed runs.
pub struct GoodBackups<'a> {
    client: &'a Client,
    newest_first: Vec<(JobSaved, SnapshotRecord)>,
    /// The repository's departures, which the same listing has shown.
    pub departures: Vec<Departure>,
}

impl<'a> GoodBackups<'a> {
    /// Lists them.
    pub async fn load(client: &'a Client, repo: RepoId) -> Result<Self> {
        let mut listed = records(&*client.0.api, repo, false).await?;
        let dates = client.0.api.dates(repo).await?;
        let departures = departures_of(&*client.0.api, repo, &listed).await?;
        listed.retain(|(row, _)| row.label.is_backup() && !has_failed(&row.label.tags));
        let saved =
            |row: &SnapshotRecord| JobSaved { at_ms: dates.of(row.id, row.committed_ms), snapshot: row.id };
        let mut newest_first = Vec::from_iter(listed.into_iter().map(|(row, _)| (saved(&row), row)));
        newest_first.sort_by_key(|(saved, _)| Reverse(saved.at_ms));
        Ok(GoodBackups { client, newest_first, departures })
    }

    /// The newest, whether it can be read or not.
    pub fn newest(&self) -> Option<JobSaved> {
        self.newest_first.first().map(|(saved, _)| *saved)
    }

    /// The newest that the stores can supply now, with its size in bytes. That of a `job` is no newer than
    /// the one that the catalogue names.
    pub async fn newest_readable(&self, job: Option<&JobRecord>) -> Result<Option<(JobSaved, u64)>> {
        let named = job.and_then(|job| job.saved).map(|saved| saved.snapshot);
        let all = self.newest_first.iter().skip_while(|(_, row)| job.is_some() && Some(row.id) != named);
        let reported = all.clone().next().map(|(_, row)| row);
        let is_own = |row: &SnapshotRecord| job.is_none_or(|job| is_of_job(row, job.name.as_str(), reported));
        let own = Vec::from_iter(all.filter(|(_, row)| is_own(row)).take(PROBED_MAX));
        for (saved, row) in own {
            if self
                .client
                .0
                .api
                .probe_snapshot(row.repo, row.id)
                .await?
                .is_none_or(|probe| probe.unreadable == 0)
            {
                return Ok(Some((*saved, row.label.bytes)));
            }
        }
        Ok(None)
    }
}
