//! The agent's configuration file, and the command lines of its jobs.
//!
//! The doc comments of the fields become `docs/reference/agent-config.md`.

use super::due::Plan;
use super::schedule::Schedule;
use crate::args::{BackupArgs, ForgetArgs, Global, has_drill_target, parse_backup, parse_forget, validate};
use crate::exit::Exit;
use crate::monitor::notify::{DEFAULT_HOLD, Target};
use farshore_client::bucket::ObjectUrl;
use farshore_client::nbd::NbdUrl;
use farshore_core::id::{SnapshotId, hash_parts, hex};
use farshore_core::topology::Name;
use farshore_core::units::parse_duration;
use farshore_sdk::files;
use farshore_sdk::files::parse_toml;
use serde::de::{Deserialize, Deserializer, Error};
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Default interval between scans of watched paths that report no change.
const RESCAN_INTERVAL: Duration = Duration::from_secs(3_600);

/// The first line of a file that `schedule` has created.
pub(crate) const HEADER: &str = "# Jobs of `farshore schedule`, which keeps your changes and comments.\n";
/// Longest name that a job gets from its paths.
pub(crate) const DERIVED_NAME_BYTES_MAX: usize = 40;

/// The whole configuration of an agent.
#[derive(serde::Deserialize, Clone, Debug)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ConfigFile {
    /// The client profile, as `--profile`. Default: the agent's own flag or environment.
    pub profile: Option<PathBuf>,
    /// The repository, as `--repo`. Default: the agent's own flag or environment.
    pub repository: Option<String>,
    /// File with the repository's password, as `--password-file`. This or `key_file` replaces any
    /// credential in the agent's flags or environment.
    pub password_file: Option<PathBuf>,
    /// A key file to use instead of a password, as `--key-file`.
    pub key_file: Option<PathBuf>,
    /// A shell command that prints the password, as `--password-command`.
    pub password_command: Option<String>,
    /// Directory in which the agent records its runs, so that it can catch up after downtime.
    pub state: PathBuf,
    /// How many jobs may run at the same time. With 1, a long job delays all others. One that makes no
    /// progress stops counting after 30 seconds, or after an hour if it and the next job both have hooks.
    #[serde(default = "one")]
    pub at_once: usize,
    /// Who is told of failed backups and drills, missed promises and the cluster's health, each as
    /// `mailto:ADDRESS` or `[FORMAT=]URL`. See [Get notifications](../one-machine/watch.md).
    #[serde(default)]
    #[cfg_attr(test, schemars(with = "Vec<String>"))]
    pub notify: Vec<Target>,
    /// How long a health problem or a missed promise must last before `notify` is told of it.
    #[serde(default = "notify_after", deserialize_with = "duration")]
    #[cfg_attr(test, schemars(with = "String", extend("default" = "1m")))]
    pub notify_after: Duration,
    /// When to send `notify` a summary, in the syntax of a job's `schedule`. Each job without a drill then
    /// gets a small restore test.
    pub summary: Option<String>,
    /// A recurring backup. It needs a `schedule`, a `watch` or both.
    #[serde(rename = "job", default)]
    pub jobs: Vec<Job>,
}

fn notify_after() -> Duration {
    DEFAULT_HOLD
}

fn one() -> usize {
    1
}

/// A recurring backup. It needs a `schedule`, a `watch` or both.
#[derive(serde::Deserialize, Clone, Debug)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Job {
    /// The job's name. Its snapshots get the tag `job-NAME`, by which `keep` and drills select
    /// them. From feature level 7, a job named `CLIENT` or `CLIENT.SUFFIX` belongs to that client,
    /// if the client may write to the repository. Only it or an administrator can then lease the
    /// job, report on it or forget it; another client's agent still makes the backups, and logs
    /// that its reports were refused. Any other name is open to every client that may write,
    /// including a stolen one.
    #[cfg_attr(test, schemars(with = "String"))]
    pub name: Name,
    /// What its snapshots and the cluster know the job by, so that `name` can change. Default: the name.
    #[cfg_attr(test, schemars(with = "Option<String>"))]
    pub id: Option<Name>,
    /// What the cluster gets in place of the id, because nodes and stores can read it. Default: a hash if
    /// `schedule` may have taken the id from a path, and otherwise the id.
    #[cfg_attr(test, schemars(with = "Option<String>"))]
    pub(crate) alias: Option<Name>,
    /// Whether `schedule` may have taken its id from a path.
    #[serde(skip)]
    pub(crate) is_named_after_source: bool,
    /// The state directory of its file.
    #[serde(skip)]
    pub state: PathBuf,
    /// Whether the job belongs to this machine alone. The cluster then knows it as `CLIENT.HOST.NAME`, or as
    /// `CLIENT.NAME` if the client is named after its host. A `--host` among the `flags` replaces the host name.
    #[serde(default)]
    pub(crate) per_machine: bool,
    /// Whether the job runs only on request. `promised` still applies.
    #[serde(default)]
    pub paused: bool,
    /// The working directory of its hooks and commands. Default: `/` with an `environment_file`, and
    /// otherwise the agent's own.
    pub directory: Option<PathBuf>,
    /// A file of `NAME=VALUE` lines. Its hooks and commands get these variables in place of the agent's own.
    pub(crate) environment_file: Option<PathBuf>,
    /// The repository of this job. Default: the top-level `repository`.
    pub repository: Option<String>,
    /// Absolute paths to back up, or buckets such as `s3://bucket/prefix`. May be empty if `flags` name the source.
    #[serde(default)]
    pub paths: Vec<PathBuf>,
    /// Whether the source, or a path that had data, may be empty, as a spool directory can be.
    /// Otherwise that fails the run, because it looks like a missing mount.
    #[serde(default)]
    pub may_be_empty: bool,
    /// Extra flags for `farshore backup`: any except `--dry-run`. A bandwidth limit can go here, or
    /// on `farshore agent run` for all jobs.
    #[serde(default)]
    pub flags: Vec<String>,
    /// When to back up: a systemd calendar event (`Mon..Fri 02:30`, `*:0/15`), a crontab line
    /// (`30 2 * * 1-5`) or a shorthand of either (`hourly`, `quarterly`, `@daily`). Times are local
    /// unless a zone follows: `02:30 Europe/Berlin`. A time that daylight saving skips runs an hour
    /// later, and one that it repeats runs once. Correcting a wrong clock loses no run.
    pub schedule: Option<String>,
    /// Delays each scheduled run by a random time up to this, so that machines do not start
    /// together. Try `15m` for a hundred machines and `1h` for more.
    #[serde(default, deserialize_with = "duration")]
    #[cfg_attr(test, schemars(with = "String", extend("default" = "0s")))]
    pub jitter: Duration,
    /// Whether to catch up, with one run, on scheduled times that were missed.
    #[serde(default = "yes")]
    pub run_missed: bool,
    /// Whether a due backup or drill waits while this machine runs on its battery.
    #[serde(default)]
    pub on_ac_power: bool,
    /// Back up whenever something below `paths` changes. Not every change is reported, so the paths
    /// are also scanned every hour, or twice per `promised` if that is shorter.
    pub watch: Option<Watch>,
    /// Interval between full backups, which read every file. Other runs read only changed files.
    #[serde(default, deserialize_with = "some_duration")]
    #[cfg_attr(test, schemars(with = "Option<String>"))]
    pub full_every: Option<Duration>,
    /// The recovery point objective: the longest acceptable time between good backups. The cluster
    /// raises `RPO_MISSED` when it is exceeded.
    #[serde(default, deserialize_with = "some_duration")]
    #[cfg_attr(test, schemars(with = "Option<String>"))]
    pub promised: Option<Duration>,
    /// Flags for `farshore forget`, applied after each backup to this machine's snapshots of the
    /// job. Without them every snapshot stays, unless the repository has a retention policy.
    /// Snapshots that the policy keeps stay in any case.
    #[serde(default)]
    pub keep: Vec<String>,
    /// Commands that `/bin/sh` runs around a backup. `FARSHORE_JOB` holds the job's name.
    #[serde(default)]
    pub hooks: Hooks,
    /// Restore drills, which restore part of the job's latest backup and verify every byte of it.
    pub drill: Option<Drill>,
}

fn yes() -> bool {
    true
}

#[derive(serde::Deserialize, Clone, Debug)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Watch {
    /// Back up once nothing has changed for this long.
    #[serde(default = "quiet", deserialize_with = "duration")]
    #[cfg_attr(test, schemars(with = "String", extend("default" = "30s")))]
    pub quiet: Duration,
    /// Back up after this long even if changes continue.
    #[serde(default = "at_most", deserialize_with = "duration")]
    #[cfg_attr(test, schemars(with = "String", extend("default" = "10m")))]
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
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Hooks {
    /// A due backup or drill waits until this succeeds. A command that cannot be run, with exit code 126
    /// or 127, fails the backup instead.
    pub condition: Option<String>,
    /// Runs first, before any store is needed. If it fails, no backup is made.
    pub before: Option<String>,
    /// Runs right after a good or incomplete backup. `FARSHORE_SNAPSHOT` holds the snapshot id.
    pub after: Option<String>,
    /// Runs after a failed backup or a failed `before`. `FARSHORE_EXIT_CODE` holds the exit code.
    pub failed: Option<String>,
    /// Runs last in every case, with `FARSHORE_EXIT_CODE`, even if the agent is stopped meanwhile.
    /// After a crash it runs when the agent restarts. If it fails, the run has failed. A cluster that runs
    /// on demand has released its stores by then.
    pub finally: Option<String>,
    /// The hooks in which any failing command fails the run, also within a pipe. `bash` runs them. In other
    /// hooks only the last command counts, and a failed `after` is only a warning.
    #[serde(default)]
    #[cfg_attr(test, schemars(with = "Vec<String>", extend("default" = [])))]
    pub(crate) strict: BTreeSet<Hook>,
    /// Time limit for each hook. Above an hour, it is also how long the backup may make no progress.
    #[serde(default = "at_most", deserialize_with = "duration")]
    #[cfg_attr(test, schemars(with = "String", extend("default" = "10m")))]
    pub timeout: Duration,
}

impl Default for Hooks {
    fn default() -> Self {
        Hooks {
            condition: None,
            before: None,
            after: None,
            failed: None,
            finally: None,
            strict: BTreeSet::new(),
            timeout: at_most(),
        }
    }
}

/// One of a job's hooks.
#[derive(serde::Deserialize, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[serde(rename_all = "lowercase")]
pub enum Hook {
    Condition,
    Before,
    After,
    Failed,
    Finally,
}

impl Hook {
    pub const ALL: [Hook; 5] = [Hook::Condition, Hook::Before, Hook::After, Hook::Failed, Hook::Finally];

    pub(crate) fn key(self) -> &'static str {
        ["condition", "before", "after", "failed", "finally"][self as usize]
    }

    /// Whether it runs to its end in any case.
    pub(crate) fn is_cleanup(self) -> bool {
        matches!(self, Hook::Failed | Hook::Finally)
    }
}

impl Hooks {
    pub fn get(&self, hook: Hook) -> Option<&str> {
        [&self.condition, &self.before, &self.after, &self.failed, &self.finally][hook as usize].as_deref()
    }

    /// Whether they may take something for the time of a run, such as a mount.
    pub(crate) fn surround_runs(&self) -> bool {
        self.before.is_some() || self.finally.is_some()
    }
}

#[derive(serde::Deserialize, Clone, Debug)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Drill {
    /// When to run a drill, in the syntax of the job's `schedule`.
    pub schedule: String,
    /// Flags for `farshore drill`. A drill writes nothing unless they include `--target DIR`. It
    /// then restores into `DIR/farshore-drill-JOB`, replacing the previous drill's files.
    #[serde(default)]
    pub flags: Vec<String>,
    /// Whether it is the restore test of the summary.
    #[serde(skip)]
    pub(crate) is_small: bool,
}

fn duration<'de, D: Deserializer<'de>>(from: D) -> Result<Duration, D::Error> {
    parse_duration(&String::deserialize(from)?).map_err(D::Error::custom)
}

fn some_duration<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Duration>, D::Error> {
    duration(from).map(Some)
}

/// The error for a configuration file that does not parse.
pub(crate) fn invalid(path: &Path, why: &str) -> Exit {
    Exit::failure(format!("{}: {}", path.display(), why.trim().replace('\n', " ")))
}

impl ConfigFile {
    /// Reads and validates a configuration file.
    pub fn read(path: &Path) -> Result<Self, Exit> {
        Self::parse(&files::read(path)?).map_err(|why| invalid(path, &why))
    }

    /// The `typed` global flags, overridden by the configuration of a job.
    pub fn global(&self, typed: &Global, job: &Job) -> Global {
        let mut global = typed.clone();
        global.is_default_profile &= self.profile.is_none() || self.profile == typed.profile;
        global.profile = self.profile.clone().or(global.profile);
        global.repo = job.repository.clone().or(self.repository.clone()).or(global.repo);
        if self.has_secret() {
            (global.password, global.recovery_key_file) = (None, None);
            (global.password_file, global.key_file) = (self.password_file.clone(), self.key_file.clone());
            global.password_command = self.password_command.clone();
        }
        global
    }

    pub(crate) fn summary_schedule(&self) -> Result<Option<Schedule>, String> {
        self.summary.as_deref().map(str::parse).transpose().map_err(|why| format!("summary: {why}"))
    }

    pub fn has_secret(&self) -> bool {
        self.password_file.is_some() || self.key_file.is_some() || self.password_command.is_some()
    }

    pub fn job(&self, name: &str) -> Result<&Job, Exit> {
        let found = self.jobs.iter().find(|job| job.name.as_str() == name);
        found.ok_or_else(|| {
            Exit::failure(format!("there is no job {name:?}; `farshore schedule` lists the jobs"))
        })
    }

    pub fn parse(text: &str) -> Result<Self, String> {
        Some(Self::parse_any(text)?)
            .filter(|config| !config.jobs.is_empty())
            .ok_or_else(|| "there is no [[job]]".into())
    }

    /// Also accepts a file whose last job was removed.
    pub(crate) fn parse_any(text: &str) -> Result<Self, String> {
        let mut config: ConfigFile = parse_toml(text)?;
        config.summary_schedule()?;
        let test =
            config.summary.clone().map(|schedule| Drill { schedule, flags: Vec::new(), is_small: true });
        let mut names = BTreeSet::new();
        // A table that was copied with its id must not share the original's snapshots.
        let mut ids = BTreeSet::from_iter(
            config.jobs.iter().filter(|job| *job.id() == job.name).map(|job| job.name.clone()),
        );
        let mut aliases = BTreeSet::new();
        for job in &mut config.jobs {
            job.state.clone_from(&config.state);
            job.alias = job.alias.take().filter(|alias| aliases.insert(alias.clone()));
            // Its first releases wrote no id.
            let is_of_schedule = job.id.is_some() || text.starts_with(HEADER);
            if *job.id() != job.name && !ids.insert(job.id().clone()) {
                job.id = None;
                ids.insert(job.name.clone())
                    .then_some(())
                    .ok_or(format!("job {} needs an id of its own", job.name))?;
            }
            job.is_named_after_source = is_of_schedule && job.has_id_in_source();
            job.drill = job.drill.take().or(test.clone());
            if !names.insert(job.name.clone()) {
                return Err(format!("two jobs are named {}", job.name));
            }
            job.validate()?;
        }
        Ok(ConfigFile { at_once: config.at_once.max(1), ..config })
    }
}

impl Job {
    pub fn id(&self) -> &Name {
        self.id.as_ref().unwrap_or(&self.name)
    }

    /// What stands for its id in the cluster.
    pub(crate) fn cluster_id(&self) -> Name {
        let default = || if self.is_named_after_source { self.hashed_id() } else { self.id().clone() };
        self.alias.clone().unwrap_or_else(default)
    }

    /// The alias of a job that an earlier release has created. The labels of its snapshots have an unkeyed
    /// hash of its name already.
    pub(crate) fn hashed_id(&self) -> Name {
        let hash = hash_parts(&[b"job alias".as_slice(), self.id().as_str().as_bytes()]);
        format!("id-{}", hex(&hash[..4])).parse().expect("it is a valid name")
    }

    /// Whether each word of its id is a number, or occurs in a path of its source.
    fn has_id_in_source(&self) -> bool {
        let mut paths = self.paths.clone();
        if let Some(backup) = if paths.is_empty() { self.backup() } else { None } {
            paths.extend(backup.input_files());
            paths.extend(backup.disks.qmp);
            paths.extend(self.dump_command().first().map(PathBuf::from));
        }
        let text =
            Vec::from_iter(paths.iter().map(|path| path.to_string_lossy())).join("/").to_ascii_lowercase();
        let words = Vec::from_iter(text.split(|c: char| !c.is_ascii_alphanumeric()));
        let id = self.id().as_str();
        let may_be_cut = id.len() >= DERIVED_NAME_BYTES_MAX;
        id.split('-').all(|part| {
            part.bytes().all(|byte| byte.is_ascii_digit())
                || words.iter().any(|word| *word == part || may_be_cut && word.starts_with(part))
        })
    }

    fn validate(&self) -> Result<(), String> {
        let name = &self.name;
        if self.schedule.is_none() && self.watch.is_none() {
            return Err(format!("job {name} has neither schedule nor watch, so it would never run"));
        }
        let flags_may_name_source = self.flags.iter().any(|flag| flag.starts_with("--"));
        if self.paths.is_empty() && (self.watch.is_some() || !flags_may_name_source) {
            return Err(format!("job {name} has no paths"));
        }
        let urls = ObjectUrl::parse_all(&self.paths).map_err(|why| format!("job {name}: {why}"))?;
        if !urls.is_empty() && self.watch.is_some() {
            return Err(format!("job {name}: a bucket cannot be watched; give it a schedule"));
        }
        if urls.is_empty() && self.paths.iter().any(|path| path.is_relative() && !NbdUrl::is_url(path)) {
            return Err(format!("job {name}: paths must be absolute"));
        }
        self.plan()?;
        self.drill_plan()?;
        self.validate_flags()
    }

    fn validate_flags(&self) -> Result<(), String> {
        let name = &self.name;
        // The job's flags must not conflict with those that the agent adds.
        for further in [&["--kind", "full"][..], &["--skip-if-unchanged"]] {
            validate(backup_args(self, further)).map_err(|e| format!("flags of job {name}: {e}"))?;
        }
        if self.backup().is_some_and(|backup| backup.dry_run) {
            return Err(format!("job {name} has --dry-run, so it would never save anything"));
        }
        if !self.keep.is_empty() {
            validate(forget_args(self, SnapshotId([0; 32])))
                .map_err(|e| format!("keep of job {name}: {e}"))?;
        }
        // There it could only shorten the time.
        if self.forget(SnapshotId([0; 32])).is_some_and(|forget| forget.rules.keep_deleted.is_some()) {
            return Err(format!("keep of job {name}: --keep-deleted belongs in its flags"));
        }
        if let Some(drill) = &self.drill {
            validate(drill_args(self, name, &drill.flags))
                .map_err(|e| format!("drill of job {name}: {e}"))?;
        }
        Ok(())
    }

    /// The parsed arguments of its backup.
    pub fn backup(&self) -> Option<BackupArgs> {
        parse_backup(backup_args(self, &[]))
    }

    /// The command whose output it backs up; empty for other sources.
    pub(crate) fn dump_command(&self) -> Vec<String> {
        let words = self.backup().filter(|backup| backup.input.stdin_from_command).map(|backup| backup.paths);
        words.iter().flatten().map(|word| word.to_string_lossy().into()).collect()
    }

    /// Whether its source is files of this machine, which a restore in place brings back.
    pub fn has_files(&self) -> bool {
        let is_files =
            |args: BackupArgs| !args.input.stdin_from_command && args.disks.qmp.is_none() && !args.image;
        self.paths.iter().all(|path| path.is_absolute()) && self.backup().is_some_and(is_files)
    }

    /// The flags with which it applies its retention after making this snapshot.
    pub fn forget(&self, snapshot: SnapshotId) -> Option<ForgetArgs> {
        if self.keep.is_empty() { None } else { parse_forget(forget_args(self, snapshot)) }
    }

    pub(crate) fn promised_ms(&self) -> Option<u64> {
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
    pub(crate) fn rescan_interval(&self) -> Duration {
        self.promised.map_or(RESCAN_INTERVAL, |promised| RESCAN_INTERVAL.min(promised / 2))
    }

    /// The timing of the job's backups, if it has a schedule.
    pub(crate) fn plan(&self) -> Result<Option<Plan>, String> {
        let Some(text) = &self.schedule else { return Ok(None) };
        let calendar = text.parse().map_err(|e| format!("job {}: {e}", self.name))?;
        let jitter_ms = self.jitter.as_millis() as u64;
        let run_missed = self.run_missed;
        Ok(Some(Plan { calendar, jitter_ms, run_missed, seed: self.seed("backup") }))
    }

    /// The timing of the job's restore drills, if it has any.
    pub(crate) fn drill_plan(&self) -> Result<Option<Plan>, String> {
        let Some(drill) = &self.drill else { return Ok(None) };
        let calendar = drill.schedule.parse().map_err(|e| format!("drill of job {}: {e}", self.name))?;
        Ok(Some(Plan { calendar, jitter_ms: 0, run_missed: true, seed: self.seed("drill") }))
    }
}

/// The arguments of a job's backup. `further` comes last, so it overrides the job's flags.
pub(crate) fn backup_args(job: &Job, further: &[&str]) -> Vec<OsString> {
    // After `--` comes a command whose output is backed up.
    let end = job.flags.iter().position(|flag| flag == "--").unwrap_or(job.flags.len());
    let (flags, command) = job.flags.split_at(end);
    let mut args = args(&tag(&job.name), "backup", &["--json"], flags);
    args.extend(further.iter().map(OsString::from));
    args.extend(command.iter().map(OsString::from));
    if !job.paths.is_empty() {
        args.push("--".into());
        args.extend(job.paths.iter().map(OsString::from));
    }
    args
}

/// The arguments that apply a job's retention after it has made this snapshot.
pub(super) fn forget_args(job: &Job, snapshot: SnapshotId) -> Vec<OsString> {
    let ours = ["forget", "--quiet", &format!("--series-of={snapshot}")].map(OsString::from);
    ours.into_iter().chain(job.keep.iter().map(OsString::from)).collect()
}

/// The arguments of a job's restore drill. `--name` makes a drill replace the previous one's files,
/// because a drill refuses a target that is not empty.
pub(super) fn drill_args(job: &Job, cluster_name: &Name, flags: &[String]) -> Vec<OsString> {
    let mut args = args(&tag(cluster_name), "drill", &["--json"], flags);
    if has_drill_target(args.clone()) {
        args.insert(1, format!("--name={}", job.name).into());
    }
    args
}

fn args(tags: &str, verb: &str, ours: &[&str], flags: &[String]) -> Vec<OsString> {
    let ours = [&[verb, "--tag", tags], ours].concat();
    ours.into_iter().map(OsString::from).chain(flags.iter().map(OsString::from)).collect()
}

/// The tag that marks the snapshots of a job.
pub(super) fn tag(job: &Name) -> String {
    format!("job-{job}")
}

#[cfg(test)]
mod tests;
