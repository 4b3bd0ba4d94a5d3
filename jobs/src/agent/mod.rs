//! The agent: runs scheduled backups, backups on change and restore drills from one configuration. It
//! runs as a service, or for as long as something is due.

pub mod origin;
mod oversight;
mod scheduler;

pub mod check;
mod drill;
mod run;
mod steps;
mod summary;
mod upkeep;

pub mod publish;

pub mod lease;
pub(crate) mod runner;
pub mod shared;

pub mod config;
pub mod config_source;
pub mod due;
mod masking;
mod process;
pub mod schedule;
#[cfg_attr(windows, path = "../windows/shell.rs")]
pub mod shell;
pub mod sources;
mod speed;
pub mod state;
mod turns;
pub(crate) mod variables;
mod watch;

pub use shared::Scope;

use crate::args::Global;
use crate::exit::Exit;
use crate::input::signals::stop_signal;
use crate::install::identity::Identity;
use crate::monitor::notify::{Notifier, STATE_FILE};
use config::ConfigFile;
use config_source::{Loaded, keep_copy};
use farshore_core::host::{WallClock, real::SystemClock};
use farshore_core::id::{hash_parts, hex};
use farshore_core::os;
use farshore_sdk::health::{Code, Finding, Subject};
use farshore_sdk::{files, spawn};
use futures_util::future::LocalBoxFuture;
use scheduler::{REQUEST_POLL, Scheduler};
use shared::{Agent, hold};
use state::{Heartbeat, Request, Store};
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch::Sender;
use tokio::time::sleep;

/// How an agent has ended.
pub enum Ended {
    /// Another agent has the state directory.
    Busy,
    Stopped,
    /// Nothing more is due. With the last failure of a run or a notification.
    Finished(Option<Exit>),
}

/// Runs the jobs of a configuration file.
pub fn serve<'a>(
    path: &'a Path,
    scope: Scope,
    global: &'a Global,
) -> LocalBoxFuture<'a, Result<Ended, Exit>> {
    Box::pin(async move {
        let Loaded { config, text, error } = Loaded::read(path)?;
        keep_copy(path, &text, scope == Scope::Due);
        let store = open_state(&config);
        let state = config.state.clone();
        let beat = || _ = (scope != Scope::Requested).then(|| Heartbeat::beat(&state));
        beat();
        if scope != Scope::Requested {
            report_state(&config, store.as_ref().err()).await;
        }
        let Some(store) = store? else { return Ok(Ended::Busy) };
        // It notes this boot, after which a new host name is a rename. Each backup tries again.
        let _ = Identity::update(&state, |_| {});
        let agent = Agent {
            scope,
            file: std::path::absolute(path).map_err(Exit::failure)?,
            notifier: Notifier::open(
                config.notify.clone(),
                state.join(STATE_FILE),
                hold(scope, &config, global),
            ),
            config: Sender::new(Arc::new(config)),
            config_error: error.into(),
            store,
            turns: Default::default(),
            clock: Arc::new(SystemClock),
            global: global.clone(),
            program: spawn::program()?,
            stop: Sender::new(false),
            publish_at: tokio::time::Instant::now().into(),
        };
        agent.mask_earlier_causes();
        let scheduler = Scheduler { agent, activity: Sender::default() };
        let mut jobs = pin!(scheduler.run());
        let ended = tokio::select! {
            biased;
            stopped = stop_signal() => stopped.map(|()| Ended::Stopped),
            () = reload(path, text, &scheduler.agent) => unreachable!("reloading never ends"),
            () = &mut jobs => unreachable!("the jobs end only when they are told to"),
            failure = oversight::run(&scheduler) => Ok(Ended::Finished(failure)),
        };
        scheduler.agent.stop.send_replace(true);
        jobs.await;
        // No timer could call during a long run.
        beat();
        ended
    })
}

/// Locks the state directory, and starts the clocks of new jobs. `None` if an agent has it.
pub(crate) fn open_state(config: &ConfigFile) -> Result<Option<Store>, Exit> {
    Store::open(&config.state, config.jobs.iter().map(|job| job.name.clone()), SystemClock.now_ms())
}

/// Tells the targets that the state directory cannot be used, or can be again. What they were told is
/// kept in the directory for temporary files.
async fn report_state(config: &ConfigFile, error: Option<&Exit>) {
    let name = hex(&hash_parts(&[config.state.as_os_str().as_encoded_bytes()])[..8]);
    let dir = std::env::temp_dir().join(format!("farshore-{}-{name}", os::user_id()));
    if config.notify.is_empty() || error.is_none() && !dir.exists() || files::own_dir(&dir).is_err() {
        return;
    }
    let finding = |exit: &Exit| {
        let finding = Finding::new(
            Code::ConfigInvalid,
            format!("no job can run: {}", exit.message),
            "make that directory writable",
        );
        finding.about(Subject::Local("the state of the jobs".into()))
    };
    let notifier = Notifier::open(config.notify.clone(), dir.join(STATE_FILE), Duration::ZERO);
    notifier.observe(Vec::from_iter(error.map(finding)), |_| true);
    if notifier.flush().await.is_empty() && error.is_none() {
        let _ = std::fs::remove_dir_all(dir);
    }
}

/// Takes up changes to the file: a service on request, and a timer's call by itself, since it may last days.
async fn reload(path: &Path, text: String, agent: &Agent) {
    let state = agent.config().state.clone();
    let mut seen = if agent.config_error.borrow().is_none() { Some(text) } else { None };
    loop {
        let is_requested = Request::reload(&state).take();
        if is_requested && agent.scope != Scope::Requested {
            Heartbeat::beat(&state);
        }
        if (is_requested || agent.scope == Scope::Due)
            && let now = files::read(path).ok()
            && now != seen
        {
            seen = now;
            agent.config_error.replace(Loaded::parse(path).map(|new| take_up(path, new, agent)).err());
        }
        sleep(REQUEST_POLL).await;
    }
}

fn take_up(path: &Path, Loaded { mut config, text, .. }: Loaded, agent: &Agent) {
    if config.state != agent.config().state {
        tracing::warn!("the new state directory is used from the next start on");
        config.state = agent.config().state.clone();
        config.jobs.iter_mut().for_each(|job| job.state.clone_from(&config.state));
    }
    keep_copy(path, &text, false);
    agent.store.set_jobs(config.jobs.iter().map(|job| job.name.clone()), SystemClock.now_ms());
    agent.notifier.configure(config.notify.clone(), hold(agent.scope, &config, &agent.global));
    agent.config.send_replace(Arc::new(config));
}
