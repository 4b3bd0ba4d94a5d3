//! What a machine tells its operator about a job: a few words that nodes can read, and sealed details.

use super::super::{Access, Client, Repository};
use super::{Reported, repo_bytes};
use crate::crypto::{open_blob, seal_blob};
use crate::error::{Error, Result};
use farshore_core::id::RepoId;
use farshore_core::limits::JOB_DETAILS_BYTES_MAX;
use farshore_core::topology::Name;
use farshore_proto::wire;

/// Details are padded with spaces to a multiple of this, so that their length tells little of a path's.
const PADDING_BYTES: usize = 1 << 10;
/// Longest details before they are sealed.
pub const DETAILS_BYTES_MAX: usize = JOB_DETAILS_BYTES_MAX - PADDING_BYTES;

fn context(job: &Name) -> Vec<u8> {
    [b"job details ", job.as_str().as_bytes()].concat()
}

/// Seals JSON with either kind of key.
pub fn seal_details(access: &Access, job: &Name, json: &str) -> Result<Vec<u8>> {
    let keys = match access {
        Access::Whole(repository) => repository.repo_keys(),
        Access::PutOnly(put) => put.sealing_keys()?,
    };
    let mut plain = json.as_bytes().to_vec();
    plain.resize(plain.len().next_multiple_of(PADDING_BYTES), b' ');
    Ok(seal_blob(&keys, access.client().host().entropy.as_ref(), &context(job), &plain))
}

/// Replaces what was reported of a job. Below feature level 15 it does nothing.
pub async fn report(
    client: &Client,
    repo: RepoId,
    job: &Name,
    reported: Reported,
    details: Vec<u8>,
) -> Result<()> {
    let mut request = wire::ReportFindingsRequest::default();
    let findings = request.findings.insert(Default::default());
    findings.repo = repo_bytes(repo);
    findings.job = job.to_string();
    findings.codes = reported.codes;
    findings.cause = reported.cause;
    request.details = details.into();
    client.operator()?.report_findings(request).await
}

/// The JSON that a job's machine has last sealed, if it has.
pub async fn read_details(repository: &Repository, job: &Name) -> Result<Option<Vec<u8>>> {
    let request = wire::GetJobDetailsRequest { repo: repo_bytes(repository.id()), job: job.to_string() };
    let sealed = repository.client().operator()?.job_details(request).await?;
    if sealed.is_empty() {
        return Ok(None);
    }
    let opened = open_blob(&repository.newest_keys().await?, &context(job), &sealed);
    opened.map(Some).map_err(|why| Error::corrupt(format!("the report of job {job}"), why))
}
