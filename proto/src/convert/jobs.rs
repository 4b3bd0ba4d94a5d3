//! Conversions of the agents' job reports.

use super::{exactly, required};
use crate::status::ApiError;
use crate::wire;
use farshore_core::catalogue::{JobDrill, JobFailed, JobRecord, JobReport, JobRun, JobSaved};
use farshore_core::id::SnapshotId;
use wire::report_job_request::Report;

fn run_id(bytes: &[u8]) -> Result<[u8; 16], ApiError> {
    exactly(bytes, "a run's id")
}

fn code(code: u32) -> Result<u8, ApiError> {
    u8::try_from(code).map_err(|_| ApiError::Invalid("the exit code is out of range".into()))
}

impl From<JobReport> for Report {
    fn from(report: JobReport) -> Self {
        let id = |run: [u8; 16]| bytes::Bytes::copy_from_slice(&run);
        match report {
            JobReport::Begin { run, for_ms, promised_ms } => {
                Report::Begin(wire::JobBegin { run: id(run), for_ms, promised_ms })
            }
            JobReport::Saved { run, snapshot } => Report::Saved(wire::JobSaved {
                run: id(run),
                snapshot: bytes::Bytes::copy_from_slice(snapshot.as_bytes()),
            }),
            JobReport::Failed { run, code } => {
                Report::Failed(wire::JobFailed { run: id(run), code: code.into() })
            }
            JobReport::Drilled { passed, took_ms } => {
                Report::Drilled(wire::JobDrill { passed, took_ms, at_ms: 0 })
            }
            JobReport::Gone => Report::Gone(true),
            JobReport::Planned { promised_ms } => Report::Planned(wire::JobPlanned { promised_ms }),
        }
    }
}

impl TryFrom<Report> for JobReport {
    type Error = ApiError;
    fn try_from(report: Report) -> Result<Self, ApiError> {
        Ok(match report {
            Report::Begin(begin) => JobReport::Begin {
                run: run_id(&begin.run)?,
                for_ms: begin.for_ms,
                promised_ms: begin.promised_ms,
            },
            Report::Saved(saved) => JobReport::Saved {
                run: run_id(&saved.run)?,
                snapshot: SnapshotId::from_slice(&saved.snapshot)?,
            },
            Report::Failed(failed) => {
                JobReport::Failed { run: run_id(&failed.run)?, code: code(failed.code)? }
            }
            Report::Drilled(drill) => JobReport::Drilled { passed: drill.passed, took_ms: drill.took_ms },
            Report::Gone(true) => JobReport::Gone,
            Report::Planned(planned) => JobReport::Planned { promised_ms: planned.promised_ms },
            Report::Gone(false) => {
                return Err(ApiError::Invalid("`gone` must be true if it is set".into()));
            }
        })
    }
}

impl From<JobRecord> for wire::Job {
    fn from(job: JobRecord) -> Self {
        let saved = |saved: JobSaved| bytes::Bytes::copy_from_slice(saved.snapshot.as_bytes());
        wire::Job {
            name: job.name.into(),
            since_ms: job.since_ms,
            promised_ms: job.promised_ms,
            run: job.run.map(|run| bytes::Bytes::copy_from_slice(&run.id)).unwrap_or_default(),
            run_until_ms: job.run.map_or(0, |run| run.until_ms),
            saved_ms: job.saved.map_or(0, |saved| saved.at_ms),
            snapshot: job.saved.map(saved).unwrap_or_default(),
            failed_ms: job.failed.map_or(0, |failed| failed.at_ms),
            failed_code: job.failed.map_or(0, |failed| failed.code.into()),
            drill: job.drill.map(|drill| wire::JobDrill {
                passed: drill.passed,
                took_ms: drill.took_ms,
                at_ms: drill.at_ms,
            }),
        }
    }
}

impl TryFrom<wire::Job> for JobRecord {
    type Error = ApiError;
    fn try_from(job: wire::Job) -> Result<Self, ApiError> {
        let run = if job.run.is_empty() {
            None
        } else {
            Some(JobRun { id: run_id(&job.run)?, until_ms: job.run_until_ms })
        };
        let saved = if job.snapshot.is_empty() {
            None
        } else {
            Some(JobSaved { at_ms: job.saved_ms, snapshot: SnapshotId::from_slice(&job.snapshot)? })
        };
        let failed = match code(job.failed_code)? {
            0 => None,
            code => Some(JobFailed { at_ms: job.failed_ms, code }),
        };
        let drill = job.drill.map(|drill| JobDrill {
            at_ms: drill.at_ms,
            passed: drill.passed,
            took_ms: drill.took_ms,
        });
        Ok(JobRecord {
            name: job.name.parse()?,
            since_ms: job.since_ms,
            promised_ms: job.promised_ms,
            run,
            saved,
            failed,
            drill,
        })
    }
}

/// Splits a request into its repository id, job name and report.
pub fn from_report_request(
    request: wire::ReportJobRequest,
) -> Result<(bytes::Bytes, farshore_core::topology::Name, JobReport), ApiError> {
    let report = required(request.report, "report")?.try_into()?;
    Ok((request.repo, request.job.parse()?, report))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jobs_and_reports_come_back() {
        let run = [3; 16];
        let snapshot = SnapshotId([4; 32]);
        for report in [
            JobReport::Begin { run, for_ms: 5, promised_ms: None },
            JobReport::Saved { run, snapshot },
            JobReport::Failed { run, code: 13 },
            JobReport::Drilled { passed: true, took_ms: 7 },
            JobReport::Gone,
            JobReport::Planned { promised_ms: Some(8) },
        ] {
            assert_eq!(JobReport::try_from(Report::from(report.clone())).unwrap(), report);
        }
        let mut job = JobRecord::new("home".parse().unwrap(), 9);
        assert_eq!(JobRecord::try_from(wire::Job::from(job.clone())).unwrap(), job);
        job.promised_ms = Some(10);
        job.run = Some(JobRun { id: run, until_ms: 11 });
        job.saved = Some(JobSaved { at_ms: 12, snapshot });
        job.failed = Some(JobFailed { at_ms: 13, code: 1 });
        job.drill = Some(JobDrill { at_ms: 14, passed: false, took_ms: 15 });
        assert_eq!(JobRecord::try_from(wire::Job::from(job.clone())).unwrap(), job);
        let odd = wire::Job { failed_code: 300, ..job.into() };
        assert!(JobRecord::try_from(odd).is_err());
    }
}
