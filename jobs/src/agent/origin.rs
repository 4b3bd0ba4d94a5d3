//! The machine and the job that a backup records. The agent passes them to its backups in a variable.

use super::config::{ConfigFile, Job};
use super::state::Hold;
use crate::install::identity::Identity;
use farshore_client::backup::options::JobRun;
use farshore_client::format::scope::Origin;
use farshore_core::os;
use farshore_core::topology::Name;
use serde::{Deserialize, Serialize};
use std::ffi::OsString;

pub(super) const VARIABLE: &str = "FARSHORE_ORIGIN";
pub(super) const RUN_VARIABLE: &str = "FARSHORE_RUN";

/// The part of a [`JobRun`] that only the agent knows.
#[derive(Serialize, Deserialize)]
pub(super) struct RunFacts {
    pub will_report: bool,
    pub last_snapshot_ms: Option<u64>,
    /// Not a `PathBuf`, which JSON holds only if it is UTF-8.
    pub state_dir: OsString,
}

/// What the agent has told this process of its run.
pub fn inherited_run() -> JobRun {
    let mut run = JobRun::default();
    if let Some(facts) =
        std::env::var(RUN_VARIABLE).ok().and_then(|text| serde_json::from_str::<RunFacts>(&text).ok())
    {
        run.will_report = facts.will_report;
        run.last_snapshot_ms = facts.last_snapshot_ms;
        run.state_dir = Some(facts.state_dir.into());
    }
    run
}

/// What the agent has passed to this process.
pub fn inherited() -> Option<Origin> {
    serde_json::from_str(&std::env::var(VARIABLE).ok()?).ok()
}

/// The origin of a manual backup. It creates no state on a machine without jobs.
pub fn of_machine(config: &ConfigFile) -> Origin {
    let mut origin = Origin::default();
    if let Some(known) = Identity::read(&config.state) {
        let own = Identity::update(&config.state, |_| {}).unwrap_or(known);
        origin.recovered_ms = own.recovered_ms;
        origin.installation = Some(own.installation);
    }
    let waiting = config.jobs.iter().filter(|job| config.state_of(job).has(Hold::Source));
    origin.unrestored = waiting.flat_map(|job| &job.paths).map(|path| os::stored_path(path).into()).collect();
    origin
}

pub(super) fn of_job(config: &ConfigFile, job: &Job, cluster_name: &Name) -> Origin {
    // A full disk must not stop a backup.
    let sequence = Identity::update(&config.state, |own| own.sequence += 1).map_or(0, |own| own.sequence);
    let mut origin = of_machine(config);
    origin.sequence = sequence;
    origin.job = Some((job.id().to_string(), cluster_name.to_string()));
    origin.may_be_empty = job.may_be_empty;
    origin
}
