//! Runs a job once: lease, hooks, backup, retention and the report to the cluster. The backup is a
//! `farshore backup` child process, so its memory is released and its crash cannot kill the agent.

use super::config::{Config, Hooks, Job, backup_args, drill_args, forget_args};
use super::sources::{self, BackupSummary};
use super::state::Store;
use crate::args::Global;
use crate::context::profile::{connect, repo_name};
use crate::exit::{self, Exit};
use crate::notify::{Notifier, job_subject};
use farshore_client::Client;
use farshore_core::catalogue::JobReport;
use farshore_core::host::random;
use farshore_core::id::{RepoId, SnapshotId};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::ffi::OsString;
use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;
use tokio::process::{Child, Command};
use tokio::sync::watch;

/// Duration of the lease on a job. When it expires, another agent may run the job.
const LEASE_MS: u64 = 300_000;
/// How often the lease is renewed.
const RENEW_INTERVAL: Duration = Duration::from_secs(60);
/// Grace period between SIGINT and SIGKILL.
const KILL_GRACE: Duration = Duration::from_secs(30);

/// The outcome of a run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// The backup is good, or the drill passed.
    Saved,
    /// The run failed with this exit code.
    Failed(u8),
    /// Another machine holds the job's lease.
    Elsewhere,
}

/// A connection to the cluster, with the job's repository.
struct Cluster {
    client: Client,
    repo: RepoId,
}

/// Runs the jobs of a configuration.
pub struct Runner {
    pub config: Config,
    pub global: Global,
    /// Path of the `farshore` executable.
    pub program: PathBuf,
    /// Becomes true when the agent is asked to stop.
    pub stop: watch::Receiver<bool>,
}

/// The agent's global flags, overridden by the configuration of a job.
pub fn job_global(config: &Config, typed: &Global, job: &Job) -> Global {
    let mut global = typed.clone();
    global.profile = config.profile.clone().or(global.profile);
    global.repo = job.repository.clone().or(config.repository.clone()).or(global.repo);
    if config.password_file.is_some() || config.key_file.is_some() {
        (global.password, global.password_command, global.recovery_key_file) = (None, None, None);
        (global.password_file, global.key_file) = (config.password_file.clone(), config.key_file.clone());
    }
    global
}

impl Runner {
    /// The global flags of a job.
    pub fn global(&self, job: &Job) -> Global {
        job_global(&self.config, &self.global, job)
    }

    /// The job, as notifications name it.
    pub fn subject(&self, job: &Job) -> String {
        job_subject(job.name.as_str(), &self.global(job).repo.unwrap_or_default())
    }

    async fn cluster(&self, job: &Job) -> Result<Cluster, Exit> {
        let global = self.global(job);
        let client = connect(&global).await?;
        let repo = client.find_repository(repo_name(&global)?).await?.id();
        Ok(Cluster { client, repo })
    }

    /// A `farshore` command with the job's global flags in its environment.
    fn command(&self, job: &Job, args: Vec<OsString>) -> Command {
        let global = self.global(job);
        let mut command = Command::new(&self.program);
        command.args(args).stdin(Stdio::null()).kill_on_drop(true);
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
            while let Err(error) = self.send_report(job, planned.clone()).await {
                tracing::warn!(job = %job.name, %error, "cannot register the job with the cluster");
                tokio::time::sleep(RENEW_INTERVAL).await;
            }
        };
        tokio::select! {
            () = reporting => {}
            _ = stop.wait_for(|stop| *stop) => {}
        }
    }

    async fn send_report(&self, job: &Job, what: JobReport) -> Result<(), String> {
        let cluster = self.cluster(job).await.map_err(|exit| exit.message)?;
        report(&cluster, job, what).await.map(drop).map_err(|error| error.to_string())
    }

    /// Runs a backup under the job's lease. The `failed` and `finally` hooks run even if the agent
    /// is asked to stop meanwhile.
    pub async fn back_up(&self, job: &Job, further: &[&str], store: &Store, notifier: &Notifier) -> Outcome {
        let name = &job.name;
        let cluster = match self.cluster(job).await {
            Ok(cluster) => cluster,
            // Run no hooks for a backup that cannot succeed.
            Err(exit) => {
                tracing::error!(job = %name, error = %exit.message, "no backup: cannot open the repository");
                return Outcome::Failed(exit.code);
            }
        };
        let run = random(cluster.client.host().entropy.as_ref());
        let begin = JobReport::Begin { run, for_ms: LEASE_MS, promised_ms: job.promised_ms() };
        match report(&cluster, job, begin.clone()).await {
            Ok(None) => {}
            Ok(Some(_)) => {
                tracing::info!(job = %name, "another machine runs this job now");
                return Outcome::Elsewhere;
            }
            Err(error) => tracing::warn!(job = %name, %error, "cannot acquire the job's lease"),
        }
        tracing::info!(job = %name, "backup started");
        let work = self.with_hooks(job, further, store, notifier);
        let renewed = async {
            loop {
                tokio::time::sleep(RENEW_INTERVAL).await;
                if let Err(error) = report(&cluster, job, begin.clone()).await {
                    tracing::warn!(job = %name, %error, "cannot renew the job's lease");
                }
            }
        };
        let result: Result<Option<SnapshotId>, u8> = tokio::select! {
            result = work => result,
            () = renewed => unreachable!("the renewal loop never ends"),
        };
        let (outcome, message) = match result {
            Ok(Some(snapshot)) => (Outcome::Saved, JobReport::Saved { run, snapshot }),
            Ok(None) => (Outcome::Failed(exit::FAILURE), JobReport::Failed { run, code: exit::FAILURE }),
            Err(code) => (Outcome::Failed(code), JobReport::Failed { run, code }),
        };
        tracing::info!(job = %name, ?outcome, "backup ended");
        if let Err(error) = report(&cluster, job, message).await {
            tracing::warn!(job = %name, %error, "cannot report the job's outcome");
        }
        outcome
    }

    /// Runs the `finally` hook of a run that was killed.
    pub async fn run_pending_finally(&self, job: &Job) {
        if job.hooks.finally.is_some() {
            tracing::warn!(job = %job.name, "the last run was killed; running its finally hook now");
            let code = [("FARSHORE_EXIT_CODE", exit::INTERRUPTED.to_string())];
            // `hook` logs its own failure.
            let _ = self.hook(job, "finally", &job.hooks.finally, &code).await;
        }
    }

    async fn with_hooks(
        &self,
        job: &Job,
        further: &[&str],
        store: &Store,
        notifier: &Notifier,
    ) -> Result<Option<SnapshotId>, u8> {
        let hooks = &job.hooks;
        let mut result = match self.hook(job, "before", &hooks.before, &[]).await {
            Ok(()) => self.backup(job, further, store, notifier).await,
            Err(code) => Err(code),
        };
        let code = [("FARSHORE_EXIT_CODE", result.err().unwrap_or(0).to_string())];
        // A failed `after` hook does not fail the run.
        let _ = match &result {
            Ok(snapshot) => {
                let snapshot = snapshot.map(|id| id.to_string()).unwrap_or_default();
                self.hook(job, "after", &hooks.after, &[("FARSHORE_SNAPSHOT", snapshot)]).await
            }
            Err(_) => self.hook(job, "failed", &hooks.failed, &code).await,
        };
        if result.is_ok() && !job.keep.is_empty() && self.keep(job).await.is_err() {
            tracing::error!(job = %job.name, "applying the job's retention failed");
        }
        if let (Err(code), Ok(_)) = (self.hook(job, "finally", &hooks.finally, &code).await, &result) {
            // A service may still be stopped or frozen, which needs an operator's attention.
            result = Err(code);
        }
        result
    }

    async fn backup(
        &self,
        job: &Job,
        further: &[&str],
        store: &Store,
        notifier: &Notifier,
    ) -> Result<Option<SnapshotId>, u8> {
        let command = self.command(job, backup_args(job, further));
        let (code, output) = self.run(job, command).await?;
        // With these codes a snapshot was saved, even if files were unreadable or packs are
        // degraded.
        if !matches!(code, exit::OK | exit::SOURCE_UNREADABLE | exit::UNDER_TARGET) {
            return Err(code);
        }
        let summary: BackupSummary = last_json_line(&output).ok_or(exit::FAILURE)?;
        if let Some(snapshot) = summary.snapshot().filter(|_| summary.looks_encrypted) {
            notifier.source_encrypted(&self.subject(job), snapshot);
        }
        if let Err(why) = sources::check(job, &summary, store).await {
            tracing::error!(job = %job.name, "not a good backup: {why}");
            return Err(exit::SOURCE_UNREADABLE);
        }
        Ok(summary.snapshot())
    }

    async fn keep(&self, job: &Job) -> Result<(), u8> {
        let command = self.command(job, forget_args(job));
        match self.run(job, command).await? {
            (exit::OK, _) => Ok(()),
            (code, _) => Err(code),
        }
    }

    /// Runs a restore drill and reports the result to the cluster.
    pub async fn drill(&self, job: &Job, flags: &[String]) -> Outcome {
        let command = self.command(job, drill_args(job, flags));
        let (code, output) = match self.run(job, command).await {
            Ok(ended) => ended,
            Err(code) => return Outcome::Failed(code),
        };
        let seconds = last_json_line::<DrillSummary>(&output).map_or(0.0, |drill| drill.rto_seconds);
        // A drill that was interrupted or never started proves nothing either way.
        if *self.stop.borrow() || !matches!(code, exit::OK | exit::CHECK_FAILED) {
            tracing::error!(job = %job.name, code, "the drill could not run");
            return Outcome::Failed(code);
        }
        let passed = code == exit::OK;
        tracing::info!(job = %job.name, passed, seconds, "restore drill");
        let drilled = JobReport::Drilled { passed, took_ms: (seconds * 1_000.0) as u64 };
        if let Err(error) = self.send_report(job, drilled).await {
            tracing::warn!(job = %job.name, %error, "cannot report the drill's result");
        }
        if passed { Outcome::Saved } else { Outcome::Failed(code) }
    }

    /// Runs a child process, interrupting it if the agent stops. Returns its exit code and output.
    async fn run(&self, job: &Job, mut command: Command) -> Result<(u8, String), u8> {
        command.stdout(Stdio::piped());
        let mut child = command.spawn().map_err(|error| {
            tracing::error!(job = %job.name, %error, "cannot start {}", self.program.display());
            exit::FAILURE
        })?;
        let mut stdout = child.stdout.take().expect("stdout is piped");
        let mut output = Vec::new();
        let mut stop = self.stop.clone();
        let ended = async {
            // Drain the pipe first, so that the child never blocks on it.
            let read = tokio::io::AsyncReadExt::read_to_end(&mut stdout, &mut output).await;
            read.map_err(|_| exit::FAILURE)
        };
        tokio::select! {
            read = ended => drop(read?),
            Ok(_) = stop.wait_for(|stop| *stop) => {}
        }
        let is_stopping = *self.stop.borrow();
        let status = if is_stopping { end(&mut child).await } else { child.wait().await.ok() };
        Ok((code_of(status), String::from_utf8_lossy(&output).into_owned()))
    }

    async fn hook(
        &self,
        job: &Job,
        which: &str,
        hook: &Option<String>,
        env: &[(&str, String)],
    ) -> Result<(), u8> {
        let Some(text) = hook else { return Ok(()) };
        let mut command = Command::new("/bin/sh");
        command.args(["-c", text]).stdin(Stdio::null()).process_group(0).kill_on_drop(true);
        command.env("FARSHORE_JOB", job.name.as_str()).envs(env.iter().map(|(name, value)| (name, value)));
        let failed = |why: &dyn std::fmt::Display| {
            tracing::error!(job = %job.name, hook = which, %why, "a hook failed");
        };
        let mut child = command.spawn().map_err(|error| {
            failed(&error);
            exit::FAILURE
        })?;
        let Hooks { timeout, .. } = job.hooks;
        // Stopping the agent interrupts `before` and `after`. The cleanup hooks run to completion.
        let mut stop = self.stop.clone();
        let stopped = async {
            match which {
                "before" | "after" => _ = stop.wait_for(|stop| *stop).await,
                _ => std::future::pending().await,
            }
        };
        let waited = tokio::select! {
            waited = tokio::time::timeout(timeout, child.wait()) => waited,
            () = stopped => {
                end(&mut child).await;
                return Err(exit::INTERRUPTED);
            }
        };
        let status = match waited {
            Ok(status) => status.ok(),
            Err(_) => {
                failed(&format!("timed out after {} s", timeout.as_secs()));
                end(&mut child).await;
                return Err(exit::FAILURE);
            }
        };
        match code_of(status) {
            exit::OK => Ok(()),
            code => {
                failed(&format!("exit code {code}"));
                Err(code)
            }
        }
    }
}

async fn report(cluster: &Cluster, job: &Job, report: JobReport) -> farshore_client::Result<Option<u64>> {
    cluster.client.operator()?.report_job(cluster.repo, &job.name, report).await
}

/// The exit code of a process. Death by a signal counts as an interruption.
fn code_of(status: Option<ExitStatus>) -> u8 {
    let code = status.and_then(|status| status.code()).and_then(|code| u8::try_from(code).ok());
    code.unwrap_or(exit::INTERRUPTED)
}

/// The part of a drill's JSON summary that the agent reports.
#[derive(Deserialize)]
struct DrillSummary {
    rto_seconds: f64,
}

/// Parses the last line of a command's output that has the shape of `T`.
fn last_json_line<T: DeserializeOwned>(output: &str) -> Option<T> {
    output.lines().rev().find_map(|line| serde_json::from_str(line).ok())
}

/// Sends SIGINT to a process and its group, then SIGKILL after the grace period.
async fn end(child: &mut Child) -> Option<ExitStatus> {
    let pid = child.id().and_then(|pid| rustix::process::Pid::from_raw(pid as i32))?;
    // A hook leads its own process group. A backup does not.
    if rustix::process::kill_process_group(pid, rustix::process::Signal::INT).is_err() {
        let _ = rustix::process::kill_process(pid, rustix::process::Signal::INT);
    }
    match tokio::time::timeout(KILL_GRACE, child.wait()).await {
        Ok(status) => status.ok(),
        Err(_) => {
            let _ = rustix::process::kill_process_group(pid, rustix::process::Signal::KILL);
            let _ = child.kill().await;
            child.wait().await.ok()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::Cli;
    use clap::Parser as _;
    use std::ffi::OsStr;

    fn config(job: &str) -> Config {
        let text = "state = \"/s\"\n[[job]]\nname = \"a\"\nschedule = \"daily\"\n";
        Config::parse(&format!("{text}{job}")).unwrap()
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
        let runner = Runner { config, global: cli.global, program: "farshore".into(), stop };
        let command = runner.command(&runner.config.jobs[0], vec![]);
        let limit = (OsStr::new("FARSHORE_LIMIT_UPLOAD"), Some(OsStr::new("00:00=2097152B")));
        assert!(command.as_std().get_envs().any(|set| set == limit), "{command:?}");
    }
}
