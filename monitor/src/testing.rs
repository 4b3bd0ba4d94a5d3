//! A fleet for tests.

use farshore_client::client::fleet::Fleet;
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
    let row = wire::JobFindings {
        repo: repo.0.to_vec().into(),
        job: "web.etc".into(),
        codes: vec![code.name().into()],
        ..Default::default()
    };
    let page = wire::ListMachinesReply { findings: vec![row], ..Default::default() };
    fleet.add_page(&Default::default(), page).unwrap();
    fleet
}
