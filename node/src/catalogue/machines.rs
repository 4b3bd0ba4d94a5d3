//! Queries about machines: the repositories in which the client of the same name has a role.

use super::error::CatalogueError;
use super::grants::role_of_machine;
use super::read::Read;
use super::tables::{
    Admissions, Clients, Findings, JobDetails, JobFindings, JobKey, LastEncrypted, Members, NameKey,
    Snapshots, Span,
};
use super::view::View;
use farshore_core::catalogue::command::FLEET_PREFIX;
use farshore_core::catalogue::{Grants, RepoRecord, Role};
use farshore_core::id::{RepoId, SnapshotId};
use farshore_core::limits::SUSPICION_HOLD_MS;
use farshore_core::retention::{ENCRYPTED_TAG_HASH, Question};
use std::collections::BTreeMap;

impl View {
    /// `None` unless the repository is a machine's.
    pub(crate) fn role_of_machine(&self, repo: &RepoRecord) -> Result<Option<Role>, CatalogueError> {
        role_of_machine(self, repo)
    }

    pub(crate) fn grants_of_machine(&self, repo: &RepoRecord) -> Result<Grants, CatalogueError> {
        Ok(self.get::<Clients>(&NameKey(repo.name.to_string()))?.unwrap_or_default())
    }

    /// `None` for a machine that was invited below feature level 15.
    pub(crate) fn admitted_ms(&self, repo: RepoId) -> Result<Option<u64>, CatalogueError> {
        self.get::<Admissions>(&repo)
    }

    pub(crate) fn fleet_settings(&self) -> Result<BTreeMap<String, String>, CatalogueError> {
        let rows = self.scan_all::<Members>(Span::within(&NameKey(FLEET_PREFIX.into())))?;
        Ok(rows.into_iter().map(|(key, value)| (key.0, value)).collect())
    }

    /// The findings of the jobs in the repositories from `first` to `last`.
    pub(crate) fn job_findings(
        &self,
        first: RepoId,
        last: RepoId,
    ) -> Result<Vec<(RepoId, String, JobFindings)>, CatalogueError> {
        let rows = self.scan_all::<Findings>(Span { to: Span::within(&last).to, ..Span::from(&first) })?;
        Ok(rows.into_iter().map(|(key, found)| (key.repo, key.name, found)).collect())
    }

    pub(crate) fn job_details(&self, repo: RepoId, name: String) -> Result<Option<Vec<u8>>, CatalogueError> {
        self.get::<JobDetails>(&JobKey { repo, name })
    }

    /// The last snapshot that has looked encrypted, while such a question is open. One that has raised no
    /// question counts for a few days.
    pub(crate) fn recently_encrypted(
        &self,
        repo: RepoId,
        now_ms: u64,
    ) -> Result<Option<SnapshotId>, CatalogueError> {
        let Some(id) = self.get::<LastEncrypted>(&repo)? else { return Ok(None) };
        let Some(row) = self.snapshot_row(repo, id)? else { return Ok(None) };
        let all = self.scan_all::<Snapshots>(Span::within(&repo))?;
        let mut asked = Vec::from_iter(all.iter().map(|(_, row)| row.label.lineage()));
        asked.retain(|own| own.question == Some(Question::Encrypted));
        let is_current = if asked.is_empty() {
            row.label.tags.contains(&ENCRYPTED_TAG_HASH.0)
                && now_ms.abs_diff(row.committed_ms) < SUSPICION_HOLD_MS
        } else {
            asked.iter().any(|own| own.answer.is_none())
        };
        Ok(is_current.then_some(id))
    }
}
