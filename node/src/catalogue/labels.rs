//! Lists snapshots by what their labels say, and finds the last good backup among them.

use super::error::CatalogueError;
use super::live::LiveSet;
use super::read::{Read, clock_of};
use super::stored_live;
use super::tables::{Jobs, LiveSets, Span, Trash};
use super::view::View;
use farshore_core::catalogue::job::{BACKUPS_GONE, BACKUPS_UNREADABLE};
use farshore_core::catalogue::job_snapshots::{is_of_job, is_unconfirmed, settle, unconfirmed_since};
use farshore_core::catalogue::{JobFailed, JobRecord, JobSaved, SnapshotRecord};
use farshore_core::id::{RepoId, SnapshotId};
use farshore_core::limits::PAGE_ROWS_MAX;
use farshore_core::retention::lineage::{Lineage, has_failed};
use farshore_core::retention::{BackupResult, Candidate, TagHash};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// A snapshot without its given date, its locks and its verification.
fn unmarked_candidate(snapshot: &SnapshotRecord) -> Candidate {
    Candidate::of_record(snapshot, &Default::default(), &Default::default())
}

impl View {
    /// Shows the unconfirmed snapshots of runs that have ended as failed. They are of one repository.
    pub(super) fn settle(&self, rows: &mut [SnapshotRecord]) -> Result<(), CatalogueError> {
        let Some(first) = rows.iter().find(|row| is_unconfirmed(row)) else { return Ok(()) };
        let jobs = self.jobs_of(first.repo)?;
        rows.iter_mut().for_each(|row| settle(row, &jobs, self.time_ms()));
        Ok(())
    }

    pub(crate) fn jobs_of(&self, repo: RepoId) -> Result<Vec<JobRecord>, CatalogueError> {
        Ok(self.scan_all::<Jobs>(Span::within(&repo))?.into_iter().map(|(_, job)| job).collect())
    }

    /// The wanted snapshots of a repository or of its trash, with their dates and without checkpoints and departures.
    pub(super) fn labels(
        &self,
        repo: RepoId,
        is_trash: bool,
        is_wanted: impl Fn(&SnapshotRecord) -> bool,
    ) -> Result<Vec<Candidate>, CatalogueError> {
        let mut all = Vec::new();
        let mut next = Some(None);
        while let Some(after) = next {
            let page = match is_trash {
                true => self.trash(repo, after, PAGE_ROWS_MAX)?,
                false => self.snapshots(repo, after, PAGE_ROWS_MAX, false)?,
            };
            for row in page.rows.iter().filter(|row| row.label.is_backup() && is_wanted(row)) {
                all.push(Candidate { committed_ms: self.date_of(row)?, ..unmarked_candidate(row) });
            }
            next = page.next.map(Some);
        }
        Ok(all)
    }

    pub(super) fn live_of(&self, repo: RepoId, id: SnapshotId) -> Result<LiveSet, CatalogueError> {
        stored_live::of_snapshot(self, repo, &self.get::<LiveSets>(&(repo, id))?.unwrap_or_default())
    }

    fn needs_only(
        &self,
        repo: RepoId,
        id: SnapshotId,
        readable: Option<&LiveSet>,
    ) -> Result<bool, CatalogueError> {
        readable.map_or(Ok(true), |readable| Ok(self.live_of(repo, id)?.without(readable).is_empty()))
    }

    /// The newest wanted snapshot up to `until_ms` that has not failed, and needs only `readable` chunks if
    /// those are given.
    pub(crate) fn last_good(
        &self,
        repo: RepoId,
        readable: Option<&LiveSet>,
        until_ms: u64,
        is_wanted: impl Fn(&SnapshotRecord) -> bool,
    ) -> Result<Option<JobSaved>, CatalogueError> {
        let mut all = self.labels(repo, false, |row| !has_failed(&row.label.tags) && is_wanted(row))?;
        all.retain(|row| row.committed_ms <= until_ms);
        all.sort_by_key(|row| Reverse(row.committed_ms));
        for row in all {
            if self.needs_only(repo, row.id, readable)? {
                return Ok(Some(JobSaved { at_ms: row.committed_ms, snapshot: row.id }));
            }
        }
        Ok(None)
    }

    /// The newest good snapshot in the trash that has no successor of its job, or else of its group.
    pub(crate) fn newest_forgotten(&self, repo: RepoId) -> Result<Option<SnapshotId>, CatalogueError> {
        let good = |is_trash| self.labels(repo, is_trash, |row| !has_failed(&row.label.tags));
        let series = |row: &Candidate| Lineage::of(&row.tags).job.ok_or(row.group);
        let mut trash = good(true)?;
        let jobs = if trash.is_empty() { Vec::new() } else { self.jobs_of(repo)? };
        // Most were forgotten by retention, and their job's last snapshot shows that without a listing.
        for job in &jobs {
            let last = job.saved.map(|saved| self.snapshot_row(repo, saved.snapshot)).transpose()?.flatten();
            if let Some(last) = last.filter(|last| !has_failed(&last.label.tags) && !is_unconfirmed(last)) {
                let own = series(&unmarked_candidate(&last));
                let date_ms = self.date_of(&last)?;
                trash.retain(|row| series(row) != own || row.committed_ms > date_ms);
            }
        }
        if trash.is_empty() {
            return Ok(None);
        }
        let mut left = good(false)?;
        left.sort_by_key(|row| row.committed_ms);
        let keys = |row: &Candidate| [series(row), Err(row.group)].map(|key| (key, row.committed_ms));
        let mut newest = BTreeMap::new();
        newest.extend(left.iter().flat_map(keys));
        trash.retain(|row| newest.get(&series(row)) < Some(&row.committed_ms));
        // A job that the cluster no longer knows may go on under an alias.
        let is_known =
            |row: Result<u64, _>| jobs.iter().any(|job| row == Ok(Lineage::job_key(job.name.as_str())));
        trash.retain(|row| is_known(series(row)) || newest.get(&Err(row.group)) < Some(&row.committed_ms));
        Ok(trash.iter().max_by_key(|row| row.committed_ms).map(|row| row.id))
    }

    /// Replaces the backup that a job has reported with its [last good](Self::last_good) one.
    pub(crate) fn with_last_good(
        &self,
        repo: RepoId,
        job: JobRecord,
        readable: Option<&LiveSet>,
    ) -> Result<JobRecord, CatalogueError> {
        let Some(JobSaved { at_ms, snapshot }) = job.saved else {
            // A recovered catalogue may end between a job's first snapshot and its report. Any other run
            // that has not ended can still fail.
            let recovered_ms = clock_of(self, &self.state)?.recovered.map_or(0, |(_, at_ms)| at_ms);
            let until_ms = if job.run.is_some() { recovered_ms } else { u64::MAX };
            let incomplete = BackupResult::Incomplete.tag().and_then(TagHash::reserved);
            let is_whole =
                |row: &SnapshotRecord| incomplete.is_none_or(|tag| !row.label.tags.contains(&tag.0));
            let is_unreported = |row: &SnapshotRecord| {
                job.failed.is_none()
                    && row.committed_ms >= job.since_ms
                    && is_whole(row)
                    && is_of_job(row, job.name.as_str(), None)
            };
            return Ok(JobRecord { saved: self.last_good(repo, readable, until_ms, is_unreported)?, ..job });
        };
        let reported = match self.snapshot_row(repo, snapshot)? {
            Some(row) if !has_failed(&row.label.tags) && self.needs_only(repo, snapshot, readable)? => {
                return Ok(job);
            }
            None => self.get::<Trash>(&(repo, snapshot))?,
            listed => listed,
        };
        let is_own = |row: &SnapshotRecord| is_of_job(row, job.name.as_str(), reported.as_ref());
        let saved = self.last_good(repo, readable, unconfirmed_since(&job).unwrap_or(u64::MAX), is_own)?;
        let code = if readable.is_some() { BACKUPS_UNREADABLE } else { BACKUPS_GONE };
        Ok(JobRecord {
            saved,
            failed: job.failed.or(saved.is_none().then_some(JobFailed { at_ms, code })),
            ..job
        })
    }
}
