//! The file that `farshore agent run --config` reads, and the command lines of its jobs.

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

/// What is watched is looked at this often, too.
const LOOK_AGAIN: Duration = Duration::from_secs(3_600);

/// Everything an agent does.
#[derive(serde::Deserialize, Clone, Debug)]
#[serde(deny_unknown_fields)]
pub struct Config {
    /// As `--profile`, `--repo` and `--password-file`; without them the environment says it.
    pub profile: Option<PathBuf>,
    pub repository: Option<String>,
    pub password_file: Option<PathBuf>,
    pub key_file: Option<PathBuf>,
    /// Where it remembers what it has done.
    pub state: PathBuf,
    /// Jobs that run at the same time.
    #[serde(default = "one")]
    pub at_once: usize,
    #[serde(rename = "job")]
    pub jobs: Vec<Job>,
}

fn one() -> usize {
    1
}

/// A backup that is made again and again.
#[derive(serde::Deserialize, Clone, Debug)]
#[serde(deny_unknown_fields)]
pub struct Job {
    pub name: Name,
    /// Another repository than the others'.
    pub repository: Option<String>,
    #[serde(default)]
    pub paths: Vec<PathBuf>,
    /// A source that had data may be empty without failing the job, as a spool directory is.
    #[serde(default)]
    pub may_be_empty: bool,
    /// Further flags of `farshore backup`.
    #[serde(default)]
    pub flags: Vec<String>,
    pub schedule: Option<String>,
    #[serde(default, deserialize_with = "duration")]
    pub jitter: Duration,
    #[serde(default = "yes")]
    pub run_missed: bool,
    /// Backs up whenever something changes.
    pub watch: Option<Watch>,
    /// Reads everything again after so long.
    #[serde(default, deserialize_with = "some_duration")]
    pub full_every: Option<Duration>,
    /// Promised longest time between good backups; the cluster raises an alarm when it is over.
    #[serde(default, deserialize_with = "some_duration")]
    pub promised: Option<Duration>,
    /// Flags of `farshore forget`, after each good backup, for this job's snapshots.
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
    /// Nothing has changed for so long.
    #[serde(default = "quiet", deserialize_with = "duration")]
    pub quiet: Duration,
    /// Or it has been changing for so long.
    #[serde(default = "at_most", deserialize_with = "duration")]
    pub at_most: Duration,
}

fn quiet() -> Duration {
    Duration::from_secs(30)
}

fn at_most() -> Duration {
    Duration::from_secs(600)
}

/// Shell commands around a backup.
#[derive(serde::Deserialize, Clone, Debug)]
#[serde(deny_unknown_fields)]
pub struct Hooks {
    /// If it fails there is no backup.
    pub before: Option<String>,
    /// After a good one.
    pub after: Option<String>,
    /// After one that failed, or that `before` has prevented.
    pub failed: Option<String>,
    /// In any case, at the end.
    pub finally: Option<String>,
    /// Each is killed after so long.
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
    /// Flags of `farshore drill`.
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
    /// Reads and checks it. Every schedule is known to be one afterwards.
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
            // What the agent adds for a full backup and for one after changes is in the way of no flag.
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

    /// Longest time between two looks at what is watched: not everything that changes is told, and some must come to keep the
    /// promise.
    pub fn look_again(&self) -> Duration {
        self.promised.map_or(LOOK_AGAIN, |promised| LOOK_AGAIN.min(promised / 2))
    }

    /// When it runs, if it has a schedule.
    pub fn plan(&self) -> Result<Option<Plan>, String> {
        let Some(text) = &self.schedule else { return Ok(None) };
        let calendar = text.parse().map_err(|e| format!("job {}: {e}", self.name))?;
        let (jitter_ms, run_missed) = (self.jitter.as_millis() as u64, self.run_missed);
        Ok(Some(Plan { calendar, jitter_ms, run_missed, seed: self.seed("backup") }))
    }

    /// When its backups are tried, if they are.
    pub fn drill_plan(&self) -> Result<Option<Plan>, String> {
        let Some(drill) = &self.drill else { return Ok(None) };
        let calendar = drill.schedule.parse().map_err(|e| format!("drill of job {}: {e}", self.name))?;
        Ok(Some(Plan { calendar, jitter_ms: 0, run_missed: true, seed: self.seed("drill") }))
    }
}

/// The command that makes a backup of a job. What is said last counts, and that is `further`.
pub fn backup_args(job: &Job, further: &[&str]) -> Vec<OsString> {
    // Behind `--` stands a command whose output is backed up.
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

/// The command that forgets what a job is not to keep, of this machine alone: others with the same job keep what they want.
pub fn forget_args(job: &Job) -> Vec<OsString> {
    let host = backup_host(backup_args(job, &[])).unwrap_or_else(farshore_client::local::host_name);
    args(job, "forget", &["--host", &host], &job.keep)
}

/// The command that tries a restore of a job's backup. If it writes, then in the place of the one before: no drill begins where
/// anything stands.
pub fn drill_args(job: &Job, flags: &[String]) -> Vec<OsString> {
    args(job, "drill", &["--json", &format!("--name={}", job.name)], flags)
}

fn args(job: &Job, verb: &str, ours: &[&str], flags: &[String]) -> Vec<OsString> {
    let label = label(job);
    let ours = [&[verb, "--quiet", "--tag", &label], ours].concat();
    ours.into_iter().map(OsString::from).chain(flags.iter().map(OsString::from)).collect()
}

/// What tells the snapshots of a job from all others.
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
        // Said twice, a flag was refused: no backup ever came.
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
            // Each run passed for a good backup.
            "schedule = \"daily\"\nflags = [\"--dry-run\"]",
            "schedule = \"daily\"\nkeep = [\"--keep-last\"]",
            "schedule = \"daily\"\n[job.drill]\nschedule = \"daily\"\nflags = [\"--loose\"]",
        ] {
            assert!(job(bad).is_err(), "{bad}");
        }
    }
}
