//! The dates by which snapshots are ordered and retained. Locks count from the commit instead.

use super::error::CatalogueError;
use super::read::Read;
use super::tables::{Dates, Span};
use super::view::{Page, View};
use farshore_core::catalogue::SnapshotRecord;
use farshore_core::id::{RepoId, SnapshotId};
use farshore_core::limits::PAGE_ROWS_MAX;

impl View {
    /// A snapshot's date. It is never after its commit, which the correction of a clock can move back.
    pub(crate) fn date_of(&self, snapshot: &SnapshotRecord) -> Result<u64, CatalogueError> {
        let given = self.get::<Dates>(&(snapshot.repo, snapshot.id))?;
        Ok(given.unwrap_or(u64::MAX).min(snapshot.committed_ms))
    }

    /// A page of the dates that administrators gave to snapshots.
    pub fn dates(
        &self,
        repo: RepoId,
        after: Option<SnapshotId>,
    ) -> Result<Page<(SnapshotId, u64), SnapshotId>, CatalogueError> {
        let span = after.into_iter().fold(Span::within(&repo), |span, after| span.beyond(&(repo, after)));
        let rows = self.scan::<Dates>(&span, PAGE_ROWS_MAX)?;
        let rows: Vec<_> = rows.into_iter().map(|((_, id), date_ms)| (id, date_ms)).collect();
        Ok(Page { next: rows.get(PAGE_ROWS_MAX - 1).map(|(id, _)| *id), rows })
    }
}
