//! The model's jobs: the same rules, by name and without rows.

use super::{Model, no};
use farshore_core::catalogue::*;
use farshore_core::id::RepoId;
use farshore_core::topology::Name;

impl Model {
    pub(super) fn report_job(&mut self, repo: RepoId, name: &Name, report: JobReport) -> Reply {
        if !self.repos.contains_key(&repo) {
            return no(Refusal::NoRepo);
        }
        let now = self.time_ms;
        let key = (repo, name.to_string());
        let runs = self.jobs.get(&key).and_then(|job| job.run).filter(|run| run.until_ms > now);
        let left_to = |run: [u8; 16]| runs.filter(|other| other.id != run);
        let new = || JobRecord::new(name.clone(), now);
        match report {
            JobReport::Gone => drop(self.jobs.remove(&key)),
            JobReport::Begin { run, for_ms, promised_ms } => match left_to(run) {
                Some(other) => return no(Refusal::JobRuns(name.clone(), other.until_ms)),
                None => {
                    let job = self.jobs.entry(key).or_insert_with(new);
                    job.run = Some(JobRun { id: run, until_ms: now + for_ms });
                    job.promised_ms = promised_ms;
                }
            },
            JobReport::Saved { run, snapshot } => {
                let job = self.jobs.entry(key).or_insert_with(new);
                job.run = left_to(run);
                job.failed = None;
                job.saved = Some(JobSaved { at_ms: now, snapshot });
            }
            JobReport::Failed { run, code } => {
                let job = self.jobs.entry(key).or_insert_with(new);
                job.run = left_to(run);
                job.failed = Some(JobFailed { at_ms: now, code });
            }
            JobReport::Planned { promised_ms } => {
                self.jobs.entry(key).or_insert_with(new).promised_ms = promised_ms;
            }
            JobReport::Drilled { passed, took_ms } => {
                self.jobs.entry(key).or_insert_with(new).drill =
                    Some(JobDrill { at_ms: now, passed, took_ms });
            }
        }
        Reply::Done
    }
}
