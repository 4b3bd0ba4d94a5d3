//! Lists snapshots by what their labels say, and finds the last good backup among them.

use super::error::CatalogueError;
use super::live::LiveSet;
use super::read::Read;
use super::stored_live;
use super::tables::{LiveSets, Trash};
use super::view::View;
use farshore_core::__private::{BACKUPS_GONE, BACKUPS_UNREADABLE, has_failed, is_of_job};
use farshore_core::catalogue::{JobFailed, JobRecord, JobSaved, SnapshotRecord};
use farshore_core::id::{RepoId, SnapshotId};
use farshore_core::limits::PAGE_ROWS_MAX;
use farshore_core::retention::{Candidate, TagHash};
use std::cmp::Reverse;

/// A snapshot without its given date, its locks and its verification.
pub(crate) fn unmarked_candidate(snapshot: &SnapshotRecord) -> Candidate {
    let label = &snapshot.label;
    Candidate {
        id: snapshot.id,
        group: snapshot.group,
        committed_ms: snapshot.committed_ms,
        utc_offset_min: label.utc_offset_min,
        label_ms: label.time_ms,
        bytes: label.bytes,
        tags: label.tags.iter().copied().map(TagHash).collect(),
        partial: label.partial,
        verified: false,
        locked_until_ms: None,
    }
}

impl View {
    /// The wanted snapshots of a repository or of its trash, with their dates and without checkpoints.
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
            for row in page.rows.iter().filter(|row| !row.label.partial && is_wanted(row)) {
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

    /// The newest wanted snapshot that has not failed, and needs only `readable` chunks if those are given.
    pub(crate) fn last_good(
        &self,
        repo: RepoId,
        readable: Option<&LiveSet>,
        is_wanted: impl Fn(&SnapshotRecord) -> bool,
    ) -> Result<Option<JobSaved>, CatalogueError> {
        let mut all = self.labels(repo, false, |row| !has_failed(&row.label.tags) && is_wanted(row))?;
        all.sort_by_key(|row| Reverse(row.committed_ms));
        for row in all {
            if self.needs_only(repo, row.id, readable)? {
                return Ok(Some(JobSaved { at_ms: row.committed_ms, snapshot: row.id }));
            }
        }
        Ok(None)
    }

    /// Replaces the backup that a job has reported with its [last good](Self::last_good) one.
    pub(crate) fn with_last_good(
        &self,
        repo: RepoId,
        job: JobRecord,
        readable: Option<&LiveSet>,
    ) -> Result<JobRecord, CatalogueError> {
        let Some(JobSaved { at_ms, snapshot }) = job.saved else { return Ok(job) };
        let reported = match self.snapshot_row(repo, snapshot)? {
            Some(row) if !has_failed(&row.label.tags) && self.needs_only(repo, snapshot, readable)? => {
                return Ok(job);
            }
            None => self.get::<Trash>(&(repo, snapshot))?,
            listed => listed,
        };
        let saved =
            self.last_good(repo, readable, |row| is_of_job(row, job.name.as_str(), reported.as_ref()))?;
        let code = if readable.is_some() { BACKUPS_UNREADABLE } else { BACKUPS_GONE };
        Ok(JobRecord {
            saved,
            failed: job.failed.or(saved.is_none().then_some(JobFailed { at_ms, code })),
            ..job
        })
    }
}
