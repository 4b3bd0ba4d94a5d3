//! Starts the hooks and the `farshore` commands of one job, in the job's directory and environment.

use super::config::{ConfigFile, Hook, Job};
use super::due::{Due, Plan};
use super::masking::Secrets;
use super::process::{self, Ended};
use super::shared::{Agent, Scope};
use super::state::{Kind, Recorder};
use super::turns::{STALLED, Turn};
use super::variables::saved_environment;
use super::{lease, origin, shell};
use crate::args::Global;
use crate::exit::{self, Exit};
use crate::output::text::period;
use farshore_client::time_zone::time_zone;
use farshore_core::os;
use farshore_sdk::local_cluster;
use std::cell::Cell;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::process::Command;

/// Gives a job's backup the path of the file of jobs, which it keeps with its snapshot.
pub(crate) const JOBS_FILE_VARIABLE: &str = "FARSHORE_JOBS_FILE";

const CANCEL_POLL: Duration = Duration::from_millis(250);

pub(super) struct Runner<'a> {
    pub agent: &'a Agent,
    pub config: &'a ConfigFile,
    pub job: &'a Job,
    /// The global flags of the job.
    pub global: Global,
    /// Why the job's saved environment cannot be read.
    environment_error: Option<Exit>,
}

/// A run in progress.
pub(super) struct Active<'a> {
    pub log: Recorder,
    pub turn: Turn<'a>,
    /// Whether its result will be reported to the cluster.
    pub will_report: Cell<bool>,
    was_cancelled: Cell<bool>,
}

impl<'a> Runner<'a> {
    pub(crate) fn new(agent: &'a Agent, config: &'a ConfigFile, job: &'a Job) -> Self {
        let mut global = config.global(&agent.global, job);
        let environment = saved_environment(job);
        if job.environment_file.is_some() && agent.scope == Scope::Requested {
            global.ignore_variables();
        }
        global.job_environment = environment.clone().ok().flatten().map(Arc::new);
        Runner { agent, config, job, global, environment_error: environment.err() }
    }

    pub(crate) fn begin(&self, kind: Kind, turn: Turn<'a>) -> Active<'a> {
        let echoes = self.agent.scope == Scope::Service || !self.global.quiet && !self.global.json;
        self.config.state_of(self.job).cancel_request().take();
        let log = self.config.state_of(self.job).run_records().begin(kind, echoes);
        Active { log, turn, will_report: Cell::new(false), was_cancelled: Cell::new(false) }
    }

    /// Resolves when the agent stops, or the run is cancelled.
    pub(crate) async fn stopped(&self, run: Option<&Active<'_>>) {
        let cancelled = async {
            let run = run?;
            let request = self.config.state_of(self.job).cancel_request();
            while !run.was_cancelled.get() && !request.take() {
                tokio::time::sleep(CANCEL_POLL).await;
            }
            run.was_cancelled.set(true);
            Some(())
        };
        tokio::select! {
            () = self.agent.stopped() => {}
            Some(()) = cancelled => {}
        }
    }

    /// Resolves with the failure of a run that makes no progress, once its job is due again. A dump may be
    /// silent for as long as a hook may take.
    pub(crate) async fn hung(&self, run: &Active<'_>) -> Exit {
        let is_due = |mut since_ms: u64, now_ms: u64| {
            let config = self.agent.config();
            let plan = config.job(self.job.name.as_str()).unwrap_or(self.job).plan().ok().flatten();
            let next =
                plan.map(|plan| Plan { run_missed: true, ..plan }.next(&mut since_ms, now_ms, &time_zone()));
            !matches!(next, Some(Due::At(_)))
                || self.job.watch.is_some()
                || self.config.state_of(self.job).run_request().is_pending()
        };
        let idle = run.turn.hung(STALLED.max(self.job.hooks.timeout), &*self.agent.clock, is_due).await;
        let idle = period(idle.as_millis() as u64);
        Exit::failure(format!(
            "it made no progress for {idle} and was ended; look for a hung mount or command"
        ))
    }

    pub(crate) fn was_stopped(&self, run: &Active) -> bool {
        self.agent.is_stopping() || run.was_cancelled()
    }

    /// Gives a command the job's directory and environment.
    fn enter(&self, mut command: Command) -> Result<Command, Exit> {
        self.config.state_of(self.job).refuse_if_held()?;
        self.environment_error.clone().map_or(Ok(()), Err)?;
        if let Some(environment) = &self.global.job_environment {
            let of_system =
                os::SYSTEM_VARIABLES.iter().filter_map(|name| Some((name, std::env::var_os(name)?)));
            command.env_clear().envs(of_system).envs(&environment.0).current_dir("/");
        }
        if let Some(dir) = &self.job.directory {
            command.current_dir(dir);
        }
        Ok(command)
    }

    /// A `farshore` command with the job's global flags in its environment.
    fn command(&self, args: Vec<OsString>, run: &Active<'_>) -> Result<Command, Exit> {
        let mut command = self.enter(Command::new(&self.agent.program))?;
        if args.first().is_some_and(|verb| verb == "backup") {
            let origin = origin::of_job(self.config, self.job, &lease::cluster_name(self.job, &self.global));
            command.env(origin::VARIABLE, serde_json::to_string(&origin).map_err(Exit::failure)?);
            let own = origin::RunFacts {
                will_report: run.will_report.get(),
                last_snapshot_ms: self.agent.store.results(&self.job.name).snapshot_ms,
                state_dir: std::path::absolute(&self.config.state).map_err(Exit::failure)?.into(),
            };
            command.env(origin::RUN_VARIABLE, serde_json::to_string(&own).map_err(Exit::failure)?);
        }
        command.args(args).env(JOBS_FILE_VARIABLE, &self.agent.file);
        // So its dump command ends with it, and has no terminal to wait for.
        os::detach(command.as_std_mut());
        for (name, value) in variables(&self.global) {
            match value {
                Some(value) => command.env(name, value),
                None => command.env_remove(name),
            };
        }
        Ok(command)
    }

    /// Names a missing directory, which would read as a missing program.
    fn explain(&self, exit: Exit) -> Exit {
        match self.job.directory.as_ref().filter(|dir| !dir.is_dir()) {
            Some(dir) => Exit::failure(format!(
                "the job's directory {} is gone; set another with --directory",
                dir.display()
            )),
            None => exit,
        }
    }

    /// Runs a `farshore` command until it ends, the run is stopped, or `enough` resolves.
    pub(crate) async fn farshore(
        &self,
        args: Vec<OsString>,
        run: &Active<'_>,
        enough: impl Future<Output = ()>,
        on_line: &mut dyn FnMut(String),
    ) -> Result<Ended, Exit> {
        let stop = async {
            tokio::select! {
                () = self.stopped(Some(run)) => {}
                () = enough => {}
            }
        };
        self.farshore_until(args, run, stop, on_line).await
    }

    /// Like [`Self::farshore`], but only `stop` or a hang ends the command.
    pub(crate) async fn farshore_until(
        &self,
        args: Vec<OsString>,
        run: &Active<'_>,
        stop: impl Future<Output = ()>,
        on_line: &mut dyn FnMut(String),
    ) -> Result<Ended, Exit> {
        run.turn.progress(false);
        let on_output = |line: process::Line<'_>| self.log(run, &line);
        let mut hung = None;
        let stop = async {
            tokio::select! {
                () = stop => {}
                exit = self.hung(run) => hung = Some(exit),
            }
        };
        let command = self.command(args, run)?;
        let ended = process::run(command, &Secrets::of(self.job), stop, &on_output, Some(on_line)).await;
        hung.map_or(ended.map_err(|exit| self.explain(exit)), Err)
    }

    /// `schedule run` prints the cause of a failure or a gap at its end, so it echoes only warnings.
    fn log(&self, run: &Active<'_>, line: &process::Line<'_>) {
        match line.is_warning || self.agent.scope != Scope::Requested {
            true => run.log.output(line.text),
            false => run.log.output_without_echo(line.text),
        }
    }

    /// What a due run must wait for, if anything. A condition that cannot be run is an error.
    pub(crate) async fn waits_for(&self) -> Result<Option<&'static str>, Exit> {
        if self.job.on_ac_power && os::is_on_battery() {
            return Ok(Some("mains power"));
        }
        match self.start_hook(Hook::Condition, &[], None).await? {
            Err(exit) if matches!(exit.code, 126 | 127) => Err(exit),
            tested => Ok(tested.err().map(|_| "its condition")),
        }
    }

    pub(crate) async fn hook(
        &self,
        hook: Hook,
        env: &[(&str, String)],
        run: Option<&Active<'_>>,
    ) -> Result<(), Exit> {
        let absent = || self.job.hooks.get(hook).map(|_| local_cluster::absent_stores(self.global.profile()));
        let before = absent();
        let result = self.start_hook(hook, env, run).await?;
        if before != absent() {
            self.agent.store.update_results(&self.job.name, |results| results.attaches_stores = true);
        }
        result
    }

    /// Whether the stores are there only between the job's hooks.
    pub(crate) fn attaches_stores(&self) -> bool {
        self.job.hooks.before.is_some() && self.agent.store.results(&self.job.name).attaches_stores
    }

    /// The outer error is that of a hook that could not be started.
    async fn start_hook(
        &self,
        hook: Hook,
        env: &[(&str, String)],
        run: Option<&Active<'_>>,
    ) -> Result<Result<(), Exit>, Exit> {
        let (Some(text), which) = (self.job.hooks.get(hook), hook.key()) else { return Ok(Ok(())) };
        if let Some(run) = run {
            run.log.note(&format!("running the {which} hook"));
            run.turn.progress(true);
        }
        self.job.directory.as_deref().map_or(Ok(()), shell::check_directory)?;
        let mut command = self.enter(shell::command(text, hook, self.job.hooks.strict.contains(&hook)))?;
        os::lead_group(command.as_std_mut());
        command.env("FARSHORE_JOB", self.job.name.as_str());
        command.envs(env.iter().map(|(name, value)| (name, value)));
        let timeout = self.job.hooks.timeout;
        let was_interrupted = Cell::new(false);
        let stop = async {
            tokio::select! {
                () = tokio::time::sleep(timeout) => {}
                () = self.stopped(run), if !hook.is_cleanup() => was_interrupted.set(true),
            }
        };
        let on_output = |line: process::Line<'_>| _ = run.inspect(|run| self.log(run, &line));
        let ended = process::run(command, &Secrets::of(self.job), stop, &on_output, None).await;
        let ended = ended.map_err(|exit| self.explain(exit))?;
        let (code, what) = match (ended.was_stopped, ended.code) {
            (false, exit::OK) => return Ok(Ok(())),
            (false, code) => (code, "failed".into()),
            _ if was_interrupted.get() => (exit::INTERRUPTED, "was interrupted".into()),
            _ => (exit::FAILURE, format!("timed out after {} s", timeout.as_secs())),
        };
        run.inspect(|_| tracing::error!(job = %self.job.name, hook = which, code, "a hook {what}"));
        let which = if hook == Hook::Failed { "on-failure" } else { which };
        Ok(Err(Exit::code(code, ended.because(&format!("the {which} hook {what}")))))
    }
}

impl Active<'_> {
    pub(crate) fn was_cancelled(&self) -> bool {
        self.was_cancelled.get()
    }
}

/// The global flags as variables. Paths become absolute, because a job may have a directory of its own.
fn variables(global: &Global) -> [(&'static str, Option<OsString>); 13] {
    let path = |path: &Option<PathBuf>| {
        let absolute = |path: &Path| std::path::absolute(path).unwrap_or(path.into());
        path.as_deref().map(|path| absolute(path).into_os_string())
    };
    let text = |value: Option<String>| value.map(OsString::from);
    [
        ("FARSHORE_PROFILE", path(&global.profile)),
        ("FARSHORE_REPOSITORY", text(global.repo.clone())),
        ("FARSHORE_PASSWORD_FILE", path(&global.password_file)),
        ("FARSHORE_KEY_FILE", path(&global.key_file)),
        ("FARSHORE_PASSWORD", text(global.password.clone())),
        ("FARSHORE_PASSWORD_COMMAND", text(global.password_command.clone())),
        ("FARSHORE_RECOVERY_KEY_FILE", path(&global.recovery_key_file)),
        ("FARSHORE_CACHE_DIR", path(&global.cache_dir)),
        ("FARSHORE_CACHE_SIZE", text(global.cache_size.map(|size| size.0.to_string()))),
        ("FARSHORE_NO_CACHE", global.no_cache.then(|| "1".into())),
        ("FARSHORE_NEAR", text(global.near.as_ref().map(ToString::to_string))),
        ("FARSHORE_LIMIT_UPLOAD", text(global.limit_upload.as_ref().map(ToString::to_string))),
        ("FARSHORE_LIMIT_DOWNLOAD", text(global.limit_download.as_ref().map(ToString::to_string))),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::Cli;
    use clap::Parser as _;

    #[test]
    fn limits_of_an_agent_hold_for_its_backups() {
        let cli = Cli::try_parse_from(["farshore", "--limit-upload", "2M", "agent", "status"]).unwrap();
        assert!(variables(&cli.global).contains(&("FARSHORE_LIMIT_UPLOAD", Some("2M".into()))));
    }
}
