//! Runs a job once: lease, hooks, backup, retention and the report to the cluster. The backup is a
//! `farshore backup` child process, so its memory is released and its crash cannot kill the agent.

use super::config::{ConfigFile, Job, backup_args, drill_args, forget_args};
use super::history::{History, Kind, Recorder};
use super::power;
use super::process::{self, Ended};
use super::requests::Request;
use super::sources::{self, BackupSummary};
use super::state::Store;
use crate::args::Global;
use crate::context::local_cluster::note_cause;
use crate::context::profile::{connect, repo_name};
use crate::exit::{self, Exit};
use crate::notify::{Notifier, job_subject};
use crate::output::text::count;
use farshore_client::Client;
use farshore_core::catalogue::JobReport;
use farshore_core::host::random;
use farshore_core::id::{RepoId, SnapshotId};
use serde::Deserialize;
use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;
use tokio::process::Command;
use tokio::sync::watch;

/// Duration of the lease on a job. When it expires, another agent may run the job.
const LEASE_MS: u64 = 300_000;
/// How often the lease is renewed.
const RENEW_INTERVAL: Duration = Duration::from_secs(60);

const ELSEWHERE: &str = "another machine runs this job now, or a run was killed within the last five minutes";

/// The outcome of a run.
#[derive(Debug)]
pub enum Outcome {
    /// The backup is good, or the drill passed.
    Saved,
    /// The backup is good, but `keep` has failed. Another backup would not help.
    RetentionFailed(Exit),
    Failed(Exit),
    /// Another machine holds the job's lease.
    Elsewhere,
}

impl Outcome {
    pub fn failure(&self) -> Option<&Exit> {
        if let Outcome::RetentionFailed(exit) | Outcome::Failed(exit) = self { Some(exit) } else { None }
    }
}

/// A good backup.
struct Saved {
    snapshot: SnapshotId,
    retention: Result<(), Exit>,
}

/// A connection to the cluster, with the job's repository.
struct Cluster {
    client: Client,
    repo: RepoId,
}

/// Runs the jobs of a configuration.
pub struct Runner {
    pub config: ConfigFile,
    pub store: Store,
    pub notifier: Notifier,
    /// Whether the output of hooks and commands goes to standard error too.
    pub echoes: bool,
    pub global: Global,
    /// Path of the `farshore` executable.
    pub program: PathBuf,
    /// Becomes true when the agent is asked to stop.
    pub stop: watch::Receiver<bool>,
}

impl Runner {
    /// The global flags of a job.
    pub fn global(&self, job: &Job) -> Global {
        self.config.global(&self.global, job)
    }

    /// The job, as notifications name it.
    pub fn subject(&self, job: &Job) -> String {
        job_subject(job.name.as_str(), &self.global(job).repo.unwrap_or_default())
    }

    /// A `farshore` command with the job's global flags in its environment.
    fn command(&self, job: &Job, args: Vec<OsString>) -> Command {
        let global = self.global(job);
        let mut command = Command::new(&self.program);
        command.args(args);
        for (name, value) in [
            ("FARSHORE_PROFILE", global.profile.map(PathBuf::into_os_string)),
            ("FARSHORE_REPOSITORY", global.repo.map(OsString::from)),
            ("FARSHORE_PASSWORD_FILE", global.password_file.map(PathBuf::into_os_string)),
            ("FARSHORE_KEY_FILE", global.key_file.map(PathBuf::into_os_string)),
            ("FARSHORE_PASSWORD", global.password.map(OsString::from)),
            ("FARSHORE_PASSWORD_COMMAND", global.password_command.map(OsString::from)),
            ("FARSHORE_RECOVERY_KEY_FILE", global.recovery_key_file.map(PathBuf::into_os_string)),
            ("FARSHORE_CACHE_DIR", global.cache_dir.map(PathBuf::into_os_string)),
            ("FARSHORE_CACHE_SIZE", global.cache_size.map(|size| size.0.to_string().into())),
            ("FARSHORE_NO_CACHE", global.no_cache.then(|| "1".into())),
            ("FARSHORE_NEAR", global.near.map(|near| near.to_string().into())),
            ("FARSHORE_LIMIT_UPLOAD", global.limit_upload.map(|rate| rate.to_string().into())),
            ("FARSHORE_LIMIT_DOWNLOAD", global.limit_download.map(|rate| rate.to_string().into())),
        ] {
            match value {
                Some(value) => command.env(name, value),
                None => command.env_remove(name),
            };
        }
        command
    }

    /// Registers the job and its promised interval, so that the cluster notices a job that never
    /// runs. Retries until it succeeds.
    pub async fn register(&self, job: &Job) {
        let planned = JobReport::Planned { promised_ms: job.promised_ms() };
        let mut stop = self.stop.clone();
        let reporting = async {
            while let Err(exit) = send_report(&self.global(job), job, planned.clone()).await {
                tracing::warn!(job = %job.name, error = %exit.message, "cannot register the job with the cluster");
                tokio::time::sleep(RENEW_INTERVAL).await;
            }
        };
        tokio::select! {
            () = reporting => {}
            _ = stop.wait_for(|stop| *stop) => {}
        }
    }

    /// What a due run must wait for, if anything. A condition that cannot be run is an error.
    pub async fn waits_for(&self, job: &Job) -> Result<Option<&'static str>, Exit> {
        if job.on_ac_power && power::is_on_battery() {
            return Ok(Some("mains power"));
        }
        match self.hook(job, "condition", &job.hooks.condition, &[], None).await {
            Err(exit) if matches!(exit.code, 126 | 127) => Err(exit),
            tested => Ok(tested.err().map(|_| "its condition")),
        }
    }

    fn record(&self, job: &Job, kind: Kind) -> Recorder {
        History::of(&self.config.state, &job.name).begin(kind, self.echoes)
    }

    /// Runs a backup, or only reports a broken `condition`. The `failed` and `finally` hooks run even if
    /// the agent is asked to stop meanwhile.
    pub async fn back_up(&self, job: &Job, further: &[&str], condition: Result<(), Exit>) -> Outcome {
        let log = self.record(job, Kind::Backup);
        // Only now, so that a reader sees either the request or its run.
        Request::run(&self.config.state, &job.name).take();
        let work = async {
            condition?;
            self.with_hooks(job, further, &log).await
        };
        // Run no hooks for a backup that cannot succeed.
        let outcome = match cluster(&self.global(job)).await {
            Ok(cluster) => self.with_lease(&cluster, job, work).await,
            Err(exit) => Outcome::Failed(exit),
        };
        tracing::info!(job = %job.name, ?outcome, "backup ended");
        let elsewhere = matches!(outcome, Outcome::Elsewhere).then(|| Exit::failure(ELSEWHERE));
        log.finish(outcome.failure().or(elsewhere.as_ref()));
        outcome
    }

    /// Runs `work` under the job's lease, and reports its outcome to the cluster.
    async fn with_lease(
        &self,
        cluster: &Cluster,
        job: &Job,
        work: impl Future<Output = Result<Saved, Exit>>,
    ) -> Outcome {
        let (name, run) = (&job.name, random(cluster.client.host().entropy.as_ref()));
        let begin = JobReport::Begin { run, for_ms: LEASE_MS, promised_ms: job.promised_ms() };
        match report(cluster, job, begin.clone()).await {
            Ok(None) => {}
            Ok(Some(_)) => {
                tracing::info!(job = %name, "{ELSEWHERE}");
                return Outcome::Elsewhere;
            }
            Err(error) => tracing::warn!(job = %name, %error, "cannot acquire the job's lease"),
        }
        tracing::info!(job = %name, "backup started");
        let renewed = async {
            loop {
                tokio::time::sleep(RENEW_INTERVAL).await;
                if let Err(error) = report(cluster, job, begin.clone()).await {
                    tracing::warn!(job = %name, %error, "cannot renew the job's lease");
                }
            }
        };
        let result = tokio::select! {
            result = work => result,
            () = renewed => unreachable!("the renewal loop never ends"),
        };
        let saved = result.as_ref().ok().map(|saved| JobReport::Saved { run, snapshot: saved.snapshot });
        let outcome = match result {
            Ok(saved) => saved.retention.map_or_else(Outcome::RetentionFailed, |()| Outcome::Saved),
            Err(exit) => Outcome::Failed(exit),
        };
        note_cause(&self.global(job), name, outcome.failure());
        for message in
            saved.into_iter().chain(outcome.failure().map(|exit| JobReport::Failed { run, code: exit.code }))
        {
            if let Err(error) = report(cluster, job, message).await {
                tracing::warn!(job = %name, %error, "cannot report the job's outcome");
            }
        }
        outcome
    }

    /// Runs the `finally` hook of a run that was killed.
    pub async fn run_pending_finally(&self, job: &Job) {
        if job.hooks.finally.is_some() {
            tracing::warn!(job = %job.name, "the last run was killed; running its finally hook now");
            let code = [("FARSHORE_EXIT_CODE", exit::INTERRUPTED.to_string())];
            if let Err(exit) = self.hook(job, "finally", &job.hooks.finally, &code, None).await {
                tracing::error!(job = %job.name, "{}", exit.message);
            }
        }
    }

    async fn with_hooks(&self, job: &Job, further: &[&str], log: &Recorder) -> Result<Saved, Exit> {
        let hooks = &job.hooks;
        let result = match self.hook(job, "before", &hooks.before, &[], Some(log)).await {
            Ok(()) => self.backup(job, further, log).await,
            Err(exit) => Err(exit),
        };
        let code =
            [("FARSHORE_EXIT_CODE", result.as_ref().map_or_else(|exit| exit.code, |_| exit::OK).to_string())];
        let told = match &result {
            Ok(id) => {
                self.hook(job, "after", &hooks.after, &[("FARSHORE_SNAPSHOT", id.to_string())], Some(log))
                    .await
            }
            Err(_) => self.hook(job, "failed", &hooks.failed, &code, Some(log)).await,
        };
        // A failed `after` hook does not fail the run.
        told.unwrap_or_else(|exit| log.update(|run| run.cause = Some(exit.message)));
        let retention =
            if result.is_ok() && !job.keep.is_empty() { self.keep(job, log).await } else { Ok(()) };
        let cleaned = self.hook(job, "finally", &hooks.finally, &code, Some(log)).await;
        let snapshot = result?;
        // A service may still be stopped or frozen, which needs an operator's attention.
        cleaned.map(|()| Saved { snapshot, retention })
    }

    async fn backup(&self, job: &Job, further: &[&str], log: &Recorder) -> Result<SnapshotId, Exit> {
        log.note("backing up");
        let mut summary = None;
        let mut on_line = |line: String| match serde_json::from_str(&line) {
            Ok(BackupLine::Summary(found)) => summary = Some(found),
            Ok(BackupLine::Status { files_done, bytes_done, total_bytes }) => {
                log.update(|run| {
                    (run.files, run.bytes, run.bytes_total) = (files_done, bytes_done, total_bytes)
                });
            }
            Err(_) => {}
        };
        let ended = self.run(job, backup_args(job, further), log, &mut on_line).await?;
        // With these codes a snapshot was saved, even if files were unreadable or packs are
        // degraded.
        let summary =
            summary.filter(|_| matches!(ended.code, exit::OK | exit::SOURCE_UNREADABLE | exit::UNDER_TARGET));
        let Some((snapshot, summary)) = summary.and_then(|summary| Some((summary.snapshot()?, summary)))
        else {
            return Err(Exit { code: ended.code.max(exit::FAILURE), ..ended.because("the backup failed") });
        };
        log.note(&format!("saved snapshot {}", snapshot.short()));
        log.update(|run| {
            (run.snapshot_id, run.files) = (Some(snapshot.to_string()), summary.total_files_processed);
            (run.bytes, run.bytes_total) = (summary.total_bytes_processed, summary.total_bytes_processed);
            run.bytes_added = summary.data_added_packed;
            run.cause = match ended.code {
                exit::OK => None,
                exit::UNDER_TARGET => Some("its snapshot was left for repair to make fully redundant".into()),
                _ if summary.freeze_error.is_some() => summary.freeze_error.clone(),
                _ => Some(format!("{} could not be read", count(summary.files_unreadable, "path"))),
            };
        });
        if summary.looks_encrypted {
            self.notifier.source_encrypted(&self.subject(job), snapshot);
        }
        let checked = sources::check(job, &summary, &self.store).await;
        checked
            .map(|()| snapshot)
            .map_err(|why| Exit::code(exit::SOURCE_UNREADABLE, format!("not a good backup: {why}")))
    }

    async fn keep(&self, job: &Job, log: &Recorder) -> Result<(), Exit> {
        log.note("applying retention");
        let ended = self.run(job, forget_args(job), log, &mut drop).await?;
        let has_failed = ended.code != exit::OK && !ended.was_stopped;
        if has_failed { Err(ended.because("the backup is saved, but its retention failed")) } else { Ok(()) }
    }

    /// Runs a restore drill and reports the result to the cluster. One that cannot run has not passed.
    pub async fn drill(&self, job: &Job, flags: &[String]) -> Outcome {
        let (log, mut seconds) = (self.record(job, Kind::Drill), 0.0);
        let mut on_line = |line: String| {
            seconds = serde_json::from_str(&line).map_or(seconds, |drill: DrillSummary| drill.rto_seconds)
        };
        let outcome = match self.run(job, drill_args(job, flags), &log, &mut on_line).await {
            Ok(ended) if ended.code == exit::OK => Outcome::Saved,
            Ok(ended) => Outcome::Failed(ended.because("no restore was proven")),
            Err(exit) => Outcome::Failed(exit),
        };
        tracing::info!(job = %job.name, ?outcome, seconds, "restore drill");
        log.finish(outcome.failure());
        let drilled =
            JobReport::Drilled { passed: outcome.failure().is_none(), took_ms: (seconds * 1_000.0) as u64 };
        let was_stopped = *self.stop.borrow();
        if !was_stopped && let Err(exit) = send_report(&self.global(job), job, drilled).await {
            tracing::warn!(job = %job.name, error = %exit.message, "cannot report the drill's result");
        }
        outcome
    }

    async fn stopped(&self) {
        let _ = self.stop.clone().wait_for(|stop| *stop).await;
    }

    /// Runs a `farshore` command, and interrupts it if the agent stops.
    async fn run(
        &self,
        job: &Job,
        args: Vec<OsString>,
        log: &Recorder,
        on_line: &mut dyn FnMut(String),
    ) -> Result<Ended, Exit> {
        process::run(self.command(job, args), self.stopped(), &|line| log.output(line), Some(on_line)).await
    }

    async fn hook(
        &self,
        job: &Job,
        which: &str,
        hook: &Option<String>,
        env: &[(&str, String)],
        log: Option<&Recorder>,
    ) -> Result<(), Exit> {
        let Some(text) = hook else { return Ok(()) };
        log.inspect(|log| log.note(&format!("running the {which} hook")));
        let mut command = Command::new("/bin/sh");
        command.args(["-c", text]).process_group(0);
        command.env("FARSHORE_JOB", job.name.as_str()).envs(env.iter().map(|(name, value)| (name, value)));
        // The cleanup hooks run to completion, also when the agent stops.
        let (timeout, is_cleanup) = (job.hooks.timeout, matches!(which, "failed" | "finally"));
        let stop = async {
            tokio::select! {
                () = tokio::time::sleep(timeout) => {}
                () = self.stopped(), if !is_cleanup => {}
            }
        };
        let ended =
            process::run(command, stop, &|line| _ = log.inspect(|log| log.output(line)), None).await?;
        let (code, what) = match (ended.was_stopped, ended.code) {
            (false, exit::OK) => return Ok(()),
            (false, code) => (code, "failed".into()),
            _ if *self.stop.borrow() && !is_cleanup => (exit::INTERRUPTED, "was interrupted".into()),
            _ => (exit::FAILURE, format!("timed out after {} s", timeout.as_secs())),
        };
        log.inspect(|_| tracing::error!(job = %job.name, hook = which, code, "a hook {what}"));
        Err(Exit { code, ..ended.because(&format!("the {which} hook {what}")) })
    }
}

async fn cluster(global: &Global) -> Result<Cluster, Exit> {
    let client = connect(global).await?;
    let repo = client.find_repository(repo_name(global)?).await?.id();
    Ok(Cluster { client, repo })
}

/// Connects with a job's global flags, and tells the cluster about the job.
pub(crate) async fn send_report(global: &Global, job: &Job, what: JobReport) -> Result<(), Exit> {
    Ok(report(&cluster(global).await?, job, what).await.map(drop)?)
}

async fn report(cluster: &Cluster, job: &Job, report: JobReport) -> farshore_client::Result<Option<u64>> {
    cluster.client.operator()?.report_job(cluster.repo, &job.name, report).await
}

/// The lines of `backup --json` that the agent reads.
#[derive(Deserialize)]
#[serde(tag = "message_type", rename_all = "lowercase")]
enum BackupLine {
    Status { files_done: u64, bytes_done: u64, total_bytes: u64 },
    Summary(BackupSummary),
}

/// The part of a drill's JSON summary that the agent reports.
#[derive(Deserialize)]
struct DrillSummary {
    rto_seconds: f64,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::Cli;
    use clap::Parser as _;
    use std::ffi::OsStr;

    fn config(job: &str) -> ConfigFile {
        let text = "state = \"/s\"\n[[job]]\nname = \"a\"\nschedule = \"daily\"\n";
        ConfigFile::parse_any(&format!("{text}{job}")).unwrap()
    }

    /// Retention must select the host name that the backup recorded, or it would keep everything.
    #[test]
    fn retention_selects_the_host_of_the_backup() {
        let named = config("paths = [\"/x\"]\nflags = [\"--host\", \"web\"]");
        let args = forget_args(&named.jobs[0]);
        assert!(args.windows(2).any(|pair| pair == ["--host", "web"]), "{args:?}");
        // An empty `--host` means this machine for a backup, but every host for `forget`.
        let unnamed = config("paths = [\"/x\"]\nflags = [\"--host\", \"\"]");
        let args = forget_args(&unnamed.jobs[0]);
        assert!(args.windows(2).all(|pair| pair != ["--host", ""]), "{args:?}");
    }

    /// The agent's own flags must go before `--`.
    #[test]
    fn a_command_that_is_backed_up_gets_no_flags_of_the_backup() {
        let config = config("flags = [\"--stdin-from-command\", \"--\", \"pg_dump\", \"-a\"]");
        let args = backup_args(&config.jobs[0], &["--kind", "full"]);
        let end = ["--kind", "full", "--", "pg_dump", "-a"].map(OsString::from);
        assert!(args.ends_with(&end), "{args:?}");
    }

    #[test]
    fn limits_of_an_agent_hold_for_its_backups() {
        let cli = Cli::try_parse_from(["farshore", "--limit-upload", "2M", "agent", "status"]).unwrap();
        let (_end, stop) = watch::channel(false);
        let config = config("paths = [\"/x\"]");
        let state = tempfile::tempdir().unwrap();
        let store = Store::open(state.path(), std::iter::empty(), 0).unwrap().unwrap();
        let notifier = Notifier::open(Vec::new(), state.path().join("notify"), Duration::ZERO);
        let runner = Runner {
            config,
            store,
            notifier,
            echoes: false,
            global: cli.global,
            program: "farshore".into(),
            stop,
        };
        let command = runner.command(&runner.config.jobs[0], vec![]);
        let limit = (OsStr::new("FARSHORE_LIMIT_UPLOAD"), Some(OsStr::new("00:00=2097152B")));
        assert!(command.as_std().get_envs().any(|set| set == limit), "{command:?}");
    }
}
