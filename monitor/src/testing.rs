//! A fleet for tests.

use farshore_client::__private::fleet::Fleet;
use farshore_client::transport::jobs::KnownJob;
use farshore_core::catalogue::{JobRecord, JobSaved};
use farshore_core::id::{RepoId, SnapshotId};
use farshore_proto::wire;
use farshore_sdk::health::Code;

/// Its one job has a good backup, and its machine reports this code.
pub(crate) fn reporting(code: Code) -> Fleet {
    let repo = RepoId([1; 16]);
    let saved = Some(JobSaved { at_ms: 1, snapshot: SnapshotId([1; 32]) });
    let job = JobRecord { saved, ..JobRecord::new("web.etc".parse().unwrap(), 0) };
    let mut fleet = Fleet::of_jobs(vec![KnownJob { repo, repo_name: "web".into(), job, late_ms: 0 }]);
    let mut row = wire::JobFindings::default();
    row.repo = repo.0.to_vec().into();
    row.job = "web.etc".into();
    row.codes = vec![code.name().into()];
    let mut page = wire::ListMachinesReply::default();
    page.findings = vec![row];
    fleet.add_page(&Default::default(), page).unwrap();
    fleet
}
