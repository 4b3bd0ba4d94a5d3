//! The agent's configuration file, and the command lines of its jobs.
//!
//! The doc comments of the fields become `docs/reference/agent-config.md`.

use super::due::Plan;
use crate::args::backup_host;
use crate::args::{is_dry_run, understood};
use crate::context::files;
use crate::exit::Exit;
use farshore_core::id::hash_parts;
use farshore_core::topology::Name;
use farshore_core::units::parse_duration;
use serde::de::{Deserialize, Deserializer, Error};
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Default interval between scans of watched paths that report no change.
const LOOK_AGAIN: Duration = Duration::from_secs(3_600);

/// The whole configuration of an agent.
#[derive(serde::Deserialize, Clone, Debug)]
#[serde(deny_unknown_fields)]
pub struct Config {
    /// The client profile, as `--profile`. Default: the agent's own flag or environment.
    pub profile: Option<PathBuf>,
    pub repository: Option<String>,
    pub password_file: Option<PathBuf>,
    pub key_file: Option<PathBuf>,
    /// Directory in which the agent records its runs, so that it can catch up after downtime.
    pub state: PathBuf,
    /// How many jobs may run at the same time. With 1, a long job delays all others.
    #[serde(default = "one")]
    pub at_once: usize,
    #[serde(rename = "job")]
    pub jobs: Vec<Job>,
}

fn one() -> usize {
    1
}

/// A recurring backup. It needs a `schedule`, a `watch` or both.
#[derive(serde::Deserialize, Clone, Debug)]
#[serde(deny_unknown_fields)]
pub struct Job {
    pub name: Name,
    /// The repository of this job. Default: the top-level `repository`.
    pub repository: Option<String>,
    #[serde(default)]
    pub paths: Vec<PathBuf>,
    /// Whether a source that had data may be empty, as a spool directory can be. Otherwise that
    /// fails the run, because it looks like a missing mount.
    #[serde(default)]
    pub may_be_empty: bool,
    /// Extra flags for `farshore backup`: any except `--dry-run`.
    #[serde(default)]
    pub flags: Vec<String>,
    pub schedule: Option<String>,
    #[serde(default, deserialize_with = "duration")]
    pub jitter: Duration,
    #[serde(default = "yes")]
    pub run_missed: bool,
    /// Back up whenever something below `paths` changes. Not every change is reported, so the paths
    /// are also scanned every hour, or twice per `promised` if that is shorter.
    pub watch: Option<Watch>,
    /// Interval between full backups, which read every file. Other runs read only changed files.
    #[serde(default, deserialize_with = "some_duration")]
    pub full_every: Option<Duration>,
    /// The recovery point objective: the longest acceptable time between good backups. The cluster
    /// raises `RPO_MISSED` when it is exceeded.
    #[serde(default, deserialize_with = "some_duration")]
    pub promised: Option<Duration>,
    /// Flags for `farshore forget`, applied after each good backup to this host's snapshots of the
    /// job. Without them every snapshot stays, unless the repository has a retention policy.
    /// Snapshots that the policy keeps stay in any case.
    #[serde(default)]
    pub keep: Vec<String>,
    #[serde(default)]
    pub hooks: Hooks,
    pub drill: Option<Drill>,
}

fn yes() -> bool {
    true
}

#[derive(serde::Deserialize, Clone, Debug)]
#[serde(deny_unknown_fields)]
pub struct Watch {
    /// Back up once nothing has changed for this long.
    #[serde(default = "quiet", deserialize_with = "duration")]
    pub quiet: Duration,
    /// Back up after this long even if changes continue.
    #[serde(default = "at_most", deserialize_with = "duration")]
    pub at_most: Duration,
}

fn quiet() -> Duration {
    Duration::from_secs(30)
}

fn at_most() -> Duration {
    Duration::from_secs(600)
}

/// Commands that `/bin/sh` runs around a backup. `FARSHORE_JOB` holds the job's name.
#[derive(serde::Deserialize, Clone, Debug)]
#[serde(deny_unknown_fields)]
pub struct Hooks {
    /// Runs before the backup. If it fails, no backup is made.
    pub before: Option<String>,
    /// Runs after a good backup. `FARSHORE_SNAPSHOT` holds the snapshot id.
    pub after: Option<String>,
    /// Runs after a failed backup or a failed `before`. `FARSHORE_EXIT_CODE` holds the exit code.
    pub failed: Option<String>,
    /// Runs last in every case, with `FARSHORE_EXIT_CODE`, even if the agent is stopped meanwhile.
    /// After a crash it runs when the agent restarts. If it fails, the run has failed.
    pub finally: Option<String>,
    /// Time limit for each hook.
    #[serde(default = "at_most", deserialize_with = "duration")]
    pub timeout: Duration,
}

impl Default for Hooks {
    fn default() -> Self {
        Hooks { before: None, after: None, failed: None, finally: None, timeout: at_most() }
    }
}

#[derive(serde::Deserialize, Clone, Debug)]
#[serde(deny_unknown_fields)]
pub struct Drill {
    pub schedule: String,
    /// Flags for `farshore drill`. A drill writes nothing unless they include `--target DIR`. It
    /// then restores into `DIR/farshore-drill-JOB`, replacing the previous drill's files.
    #[serde(default)]
    pub flags: Vec<String>,
}

fn duration<'de, D: Deserializer<'de>>(from: D) -> Result<Duration, D::Error> {
    parse_duration(&String::deserialize(from)?).map_err(D::Error::custom)
}

fn some_duration<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Duration>, D::Error> {
    duration(from).map(Some)
}

impl Config {
    /// Reads and validates a configuration file.
    pub fn read(path: &Path) -> Result<Self, Exit> {
        Self::parse(&files::read(path)?)
            .map_err(|e| Exit::failure(format!("{}: {}", path.display(), e.trim().replace('\n', " "))))
    }

    pub fn parse(text: &str) -> Result<Self, String> {
        let config: Config = toml::from_str(text).map_err(|e| e.to_string())?;
        let mut names = BTreeSet::new();
        for job in &config.jobs {
            let name = &job.name;
            if !names.insert(name) {
                return Err(format!("there are two jobs {name}"));
            }
            if job.schedule.is_none() && job.watch.is_none() {
                return Err(format!("job {name} has neither schedule nor watch, so it would never run"));
            }
            if job.paths.is_empty()
                && (job.watch.is_some() || !job.flags.iter().any(|flag| flag.starts_with("--")))
            {
                return Err(format!("job {name} has no paths"));
            }
            if job.paths.iter().any(|path| path.is_relative()) {
                return Err(format!(
                    "job {name}: paths begin with /, since nobody knows where an agent is started"
                ));
            }
            job.plan()?;
            job.drill_plan()?;
            // The job's flags must not conflict with those that the agent adds.
            for further in [&["--kind", "full"][..], &["--skip-if-unchanged"]] {
                understood(backup_args(job, further)).map_err(|e| format!("flags of job {name}: {e}"))?;
            }
            if is_dry_run(backup_args(job, &[])) {
                return Err(format!("job {name} has --dry-run, so it would never save anything"));
            }
            if !job.keep.is_empty() {
                understood(forget_args(job)).map_err(|e| format!("keep of job {name}: {e}"))?;
            }
            if let Some(drill) = &job.drill {
                understood(drill_args(job, &drill.flags)).map_err(|e| format!("drill of job {name}: {e}"))?;
            }
        }
        if config.jobs.is_empty() {
            return Err("there is no [[job]]".into());
        }
        Ok(Config { at_once: config.at_once.max(1), ..config })
    }
}

impl Job {
    pub fn promised_ms(&self) -> Option<u64> {
        self.promised.map(|promised| promised.as_millis() as u64)
    }

    fn seed(&self, what: &str) -> [u8; 32] {
        hash_parts(&[
            farshore_client::local::host_name().as_bytes(),
            self.name.as_str().as_bytes(),
            what.as_bytes(),
        ])
    }

    /// Longest time between two scans of watched paths. Change notifications can be missed, and the
    /// promised interval needs a backup even without changes.
    pub fn look_again(&self) -> Duration {
        self.promised.map_or(LOOK_AGAIN, |promised| LOOK_AGAIN.min(promised / 2))
    }

    /// The timing of the job's backups, if it has a schedule.
    pub fn plan(&self) -> Result<Option<Plan>, String> {
        let Some(text) = &self.schedule else { return Ok(None) };
        let calendar = text.parse().map_err(|e| format!("job {}: {e}", self.name))?;
        let (jitter_ms, run_missed) = (self.jitter.as_millis() as u64, self.run_missed);
        Ok(Some(Plan { calendar, jitter_ms, run_missed, seed: self.seed("backup") }))
    }

    /// The timing of the job's restore drills, if it has any.
    pub fn drill_plan(&self) -> Result<Option<Plan>, String> {
        let Some(drill) = &self.drill else { return Ok(None) };
        let calendar = drill.schedule.parse().map_err(|e| format!("drill of job {}: {e}", self.name))?;
        Ok(Some(Plan { calendar, jitter_ms: 0, run_missed: true, seed: self.seed("drill") }))
    }
}

/// The arguments of a job's backup. `further` comes last, so it overrides the job's flags.
pub fn backup_args(job: &Job, further: &[&str]) -> Vec<OsString> {
    // After `--` comes a command whose output is backed up.
    let end = job.flags.iter().position(|flag| flag == "--").unwrap_or(job.flags.len());
    let (flags, command) = job.flags.split_at(end);
    let mut args = args(job, "backup", &["--json"], flags);
    args.extend(further.iter().map(OsString::from));
    args.extend(command.iter().map(OsString::from));
    if !job.paths.is_empty() {
        args.push("--".into());
        args.extend(job.paths.iter().map(OsString::from));
    }
    args
}

/// The arguments that apply a job's retention. They select this host only: other hosts with the
/// same job apply their own.
pub fn forget_args(job: &Job) -> Vec<OsString> {
    let host = backup_host(backup_args(job, &[])).unwrap_or_else(farshore_client::local::host_name);
    args(job, "forget", &["--host", &host], &job.keep)
}

/// The arguments of a job's restore drill. `--name` makes a drill replace the previous one's files,
/// because a drill refuses a target that is not empty.
pub fn drill_args(job: &Job, flags: &[String]) -> Vec<OsString> {
    args(job, "drill", &["--json", &format!("--name={}", job.name)], flags)
}

fn args(job: &Job, verb: &str, ours: &[&str], flags: &[String]) -> Vec<OsString> {
    let label = label(job);
    let ours = [&[verb, "--quiet", "--tag", &label], ours].concat();
    ours.into_iter().map(OsString::from).chain(flags.iter().map(OsString::from)).collect()
}

/// The tag that marks the snapshots of a job.
fn label(job: &Job) -> String {
    format!("job-{}", job.name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_documented_file_is_read() {
        let docs = include_str!("../../docs/operations.md");
        let example =
            docs.split("```toml\n# agent.toml\n").nth(1).and_then(|rest| rest.split("```").next()).unwrap();
        let config = Config::parse(example).unwrap();
        assert!(config.jobs.len() >= 2 && config.jobs.iter().any(|job| job.watch.is_some()));
        assert!(config.jobs.iter().any(|job| job.hooks.before.is_some() && job.drill.is_some()));
    }

    #[test]
    fn what_would_never_run_is_refused() {
        let job = |rest: &str| {
            Config::parse(&format!("state = \"/s\"\n[[job]]\nname = \"a\"\npaths = [\"/x\"]\n{rest}"))
        };
        assert!(job("schedule = \"daily\"").is_ok());
        // A flag that the agent also adds is allowed.
        assert!(
            job("schedule = \"daily\"\nflags = [\"--kind\", \"differential\", \"--skip-if-unchanged\"]")
                .is_ok()
        );
        for bad in [
            "",
            "schedule = \"some day\"",
            "schedule = \"daily\"\nevery = \"1d\"",
            "schedule = \"daily\"\n[[job]]\nname = \"a\"\npaths = [\"/y\"]\nschedule = \"daily\"",
            "schedule = \"daily\"\n[[job]]\nname = \"b\"\npaths = [\"y\"]\nschedule = \"daily\"",
            "schedule = \"daily\"\n[job.drill]\nschedule = \"never\"",
            "schedule = \"daily\"\nflags = [\"--kindly\"]",
            // A dry run would count as a good backup.
            "schedule = \"daily\"\nflags = [\"--dry-run\"]",
            "schedule = \"daily\"\nkeep = [\"--keep-last\"]",
            "schedule = \"daily\"\n[job.drill]\nschedule = \"daily\"\nflags = [\"--loose\"]",
        ] {
            assert!(job(bad).is_err(), "{bad}");
        }
    }
}
