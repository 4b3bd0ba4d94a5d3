//! Reports and lists agent jobs.

use super::rpc::rpc;
use super::topology::Operator;
use crate::error::{Error, Result};
use farshore_core::catalogue::{JobRecord, JobReport};
use farshore_core::id::RepoId;
use farshore_core::limits::JOBS_MAX;
use farshore_core::topology::Name;
use farshore_proto::channel::catalogue;
use farshore_proto::convert::list;
use farshore_proto::status::ApiError;
use farshore_proto::wire;

/// An agent job and its repository.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KnownJob {
    /// Repository id.
    pub repo: RepoId,
    /// Repository name.
    pub repo_name: String,
    /// The job's state.
    pub job: JobRecord,
    /// How long its backup is overdue, in milliseconds; 0 if it is not.
    pub late_ms: u64,
}

impl Operator {
    /// Reports a job's state. If the report starts a run and another agent holds the job, nothing
    /// changes and the catalogue time at which that claim expires is returned.
    pub async fn report_job(&self, repo: RepoId, job: &Name, report: JobReport) -> Result<Option<u64>> {
        let request = wire::ReportJobRequest {
            repo: bytes::Bytes::copy_from_slice(repo.as_bytes()),
            job: job.to_string(),
            report: Some(report.into()),
        };
        let reply = rpc!(self, Short, catalogue.report_job, request);
        Ok(Some(reply.await?.taken_until_ms).filter(|until| *until > 0))
    }

    /// Lists the jobs of all repositories or of one, sorted by repository and name.
    pub async fn jobs(&self, repo: Option<RepoId>) -> Result<Vec<KnownJob>> {
        let repo = repo.map(|repo| bytes::Bytes::copy_from_slice(repo.as_bytes())).unwrap_or_default();
        let request = wire::ListJobsRequest { repo };
        let reply = rpc!(self, Short, catalogue.list_jobs, request);
        jobs_of(reply.await?).map_err(|e| Error::Protocol(e.to_string()))
    }
}

/// Converts the reply of `ListJobs`.
pub fn jobs_of(reply: wire::ListJobsReply) -> Result<Vec<KnownJob>, ApiError> {
    let each = |known: wire::KnownJob| {
        let job = known.job.ok_or_else(|| ApiError::Invalid("a job is missing".into()))?.try_into()?;
        let repo = RepoId::from_slice(&known.repo)?;
        Ok(KnownJob { repo, repo_name: known.repo_name, job, late_ms: known.late_ms })
    };
    list(reply.jobs, JOBS_MAX, "jobs", each)
}
