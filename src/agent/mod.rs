//! The agent: runs scheduled backups, backups on change and restore drills from one configuration. It
//! runs as a service, or for as long as something is due.

mod oversight;
mod scheduler;

pub(crate) mod check;
pub(crate) mod run;

#[doc(hidden)]
pub mod config;
pub mod due;
pub(crate) mod history;
mod power;
mod process;
pub(crate) mod requests;
pub(crate) mod schedule;
pub(crate) mod sources;
pub mod state;
mod watch;

pub(crate) use scheduler::Scope;

use crate::args::Global;
use crate::context::signals::stop_signal;
use crate::context::{files, spawn};
use crate::exit::Exit;
use crate::notify::Notifier;
use config::ConfigFile;
use farshore_core::host::{WallClock, real::SystemClock};
use futures_util::future::join_all;
use requests::Request;
use run::Runner;
use scheduler::{REQUEST_POLL, Scheduler};
use state::Store;
use std::path::Path;
use std::pin::pin;
use std::time::Duration;
use tokio::time::sleep;

/// How an agent has ended.
pub(crate) enum Ended {
    /// Another agent has the state directory.
    Busy,
    Stopped,
    /// Nothing more is due. With the last failure of a run or a notification.
    Finished(Option<Exit>),
}

/// Runs the jobs of a configuration file.
pub(crate) async fn serve(path: &Path, scope: Scope, global: &Global) -> Result<Ended, Exit> {
    let (mut stop, mut has_run) = (pin!(stop_signal()), false);
    loop {
        let text = files::read(path)?;
        let config = ConfigFile::parse_any(&text).map_err(|why| config::invalid(path, &why))?;
        let Some(store) = open_state(&config)? else {
            if !has_run || scope != Scope::Service {
                return Ok(Ended::Busy);
            }
            // A command has taken the directory during the reload.
            tokio::select! {
                stopped = &mut stop => return stopped.map(|()| Ended::Stopped),
                () = sleep(REQUEST_POLL) => continue,
            }
        };
        let (end, stopping) = tokio::sync::watch::channel(false);
        // A short run cannot wait to see whether a problem lasts.
        let hold = if scope == Scope::Service { config.notify_after } else { Duration::ZERO };
        let notifier = Notifier::open(config.notify.clone(), config.state.join(state::NOTIFY_FILE), hold);
        let echoes = scope == Scope::Service || !global.quiet && !global.json;
        let runner = Runner {
            config,
            store,
            notifier,
            echoes,
            global: global.clone(),
            program: spawn::program()?,
            stop: stopping,
        };
        let scheduler = Scheduler::new(runner, scope);
        let mut jobs = pin!(join_all(scheduler.runner.config.jobs.iter().map(|job| scheduler.run_job(job))));
        let ended = tokio::select! {
            biased;
            stopped = &mut stop => stopped.map(|()| Some(Ended::Stopped)),
            () = changed(path, &text, &scheduler) => Ok(None),
            _ = &mut jobs, if !scheduler.runner.config.jobs.is_empty() => return Err(Exit::failure("all jobs have ended")),
            failure = oversight::run(&scheduler) => Ok(Some(Ended::Finished(failure))),
        };
        // Wait for the cleanup hooks, which may have to unfreeze a service or a file system.
        end.send_replace(true);
        jobs.await;
        match ended? {
            Some(ended) => return Ok(ended),
            None => has_run = true,
        }
    }
}

/// Locks the state directory, and starts the clocks of new jobs. `None` if an agent has it.
pub(crate) fn open_state(config: &ConfigFile) -> Result<Option<Store>, Exit> {
    Store::open(&config.state, config.jobs.iter().map(|job| job.name.clone()), SystemClock.now_ms())
}

/// Resolves when no job runs, a reload is asked for, and the file has another valid text than `loaded`.
async fn changed(path: &Path, loaded: &str, scheduler: &Scheduler) {
    let request = Request::reload(&scheduler.runner.config.state);
    let is_new =
        || files::read(path).is_ok_and(|text| text != loaded && ConfigFile::parse_any(&text).is_ok());
    loop {
        if request.is_pending() && is_new() {
            scheduler.idle().await;
        }
        if request.take() && is_new() {
            return scheduler.idle().await;
        }
        sleep(REQUEST_POLL).await;
    }
}
