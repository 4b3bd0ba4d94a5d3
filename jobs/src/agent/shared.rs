//! What the jobs of one agent share.

use super::config::{ConfigFile, Job};
use super::masking::Secrets;
use super::state::Store;
use super::turns::Turns;
use crate::args::Global;
use crate::exit::Exit;
use crate::install::identity::Identity;
use crate::monitor::notify::{Notifier, STATE_FILE, Target, undelivered};
use farshore_core::host::WallClock;
use farshore_sdk::health::{Code, Finding, Subject};
use farshore_sdk::local_cluster;
use std::cell::{Cell, RefCell};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// How long findings wait after the cluster has not answered.
const PUBLISH_RETRY: Duration = Duration::from_secs(300);

/// What an agent runs, and for how long.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// Everything, until it is stopped.
    Service,
    /// What is due or asked for.
    Due,
    /// Only what is asked for.
    Requested,
}

pub(super) struct Agent {
    pub scope: Scope,
    /// The absolute path of the configuration.
    pub file: PathBuf,
    /// The newest valid configuration. A run keeps the one that it began with.
    pub config: watch::Sender<Arc<ConfigFile>>,
    /// Why the file cannot be used as it is now.
    pub config_error: RefCell<Option<Exit>>,
    pub store: Store,
    pub notifier: Notifier,
    pub turns: Turns,
    pub clock: Arc<dyn WallClock>,
    pub global: Global,
    /// Path of the `farshore` executable.
    pub program: PathBuf,
    /// Becomes true when the agent is asked to stop.
    pub stop: watch::Sender<bool>,
    /// Until then, no findings are sent to the cluster.
    pub publish_at: Cell<Instant>,
}

/// The finding of a file of jobs that cannot be read.
pub(crate) fn invalid_config(error: &Exit) -> Finding {
    let next = "correct that file; until then a timer runs the jobs as they last were, and forgets nothing";
    Finding::new(Code::ConfigInvalid, &error.message, next).about(config_subject())
}

/// The findings of the file's targets that have not taken a message.
pub(crate) fn undelivered_by(config: &ConfigFile, next: &str) -> Vec<Finding> {
    let targets = Target::recipients(config.notify.clone());
    let mut refused = undelivered(&config.state.join(STATE_FILE), next);
    refused.retain(|found| targets.iter().any(|target| found.subject == Subject::Local(target.to_string())));
    refused
}

fn config_subject() -> Subject {
    Subject::Local("the file of jobs".into())
}

/// A job, as findings name it.
pub(crate) fn subject(job: &Job, global: &Global) -> Subject {
    Subject::job(job.name.as_str(), global.repo.as_deref().unwrap_or_default())
}

/// Whether other machines may run the same job. Only the cluster then knows whether it is late.
pub(crate) fn is_shared(job: &Job, global: &Global) -> bool {
    !job.per_machine && local_cluster::on_demand(global.profile()).is_none()
}

/// Whether the agent stays connected. A cluster that runs on demand must stop before a `finally` hook.
pub(super) fn is_resident(scope: Scope, config: &ConfigFile, typed: &Global) -> bool {
    let releases = |job: &Job| {
        job.hooks.finally.is_some() && local_cluster::on_demand(config.global(typed, job).profile()).is_some()
    };
    scope == Scope::Service && !config.jobs.iter().any(releases)
}

/// How long a problem must last before it is reported. An agent that does not stay connected cannot tell.
pub(super) fn hold(scope: Scope, config: &ConfigFile, typed: &Global) -> Duration {
    if is_resident(scope, config, typed) { config.notify_after } else { Duration::ZERO }
}

impl Agent {
    pub(crate) fn config(&self) -> Arc<ConfigFile> {
        self.config.borrow().clone()
    }

    pub(crate) fn is_stopping(&self) -> bool {
        *self.stop.borrow()
    }

    pub(crate) async fn stopped(&self) {
        let _ = self.stop.subscribe().wait_for(|stop| *stop).await;
    }

    pub(crate) fn postpone_publishing(&self) {
        self.publish_at.set(Instant::now() + PUBLISH_RETRY);
    }

    /// Masks the causes that an earlier release has left for the notifications.
    pub(crate) fn mask_earlier_causes(&self) {
        let config = self.config();
        let all = Vec::from_iter(config.jobs.iter().map(Secrets::of));
        let mask = |text: &str| all.iter().fold(text.to_owned(), |text, secrets| secrets.mask_cause(&text));
        self.notifier.mask(mask);
        if let Some(job) = config.jobs.first() {
            local_cluster::remove_earlier_causes(config.global(&self.global, job).profile());
        }
    }

    pub(crate) fn config_findings(&self) -> Vec<Finding> {
        Vec::from_iter(self.config_error.borrow().as_ref().map(invalid_config))
    }

    /// Passes the findings of the jobs to the notifier. A missed promise is new only if `is_late` holds for
    /// its job, since a backup may be about to meet it.
    pub(crate) fn observe_jobs(&self, is_late: impl Fn(&Job) -> bool) {
        let config = self.config();
        let now = self.clock.now_ms();
        let mut found = self.config_findings();
        found.extend(Identity::question(&config.state));
        // These stay as they are, whether they are open or not.
        let mut undecided = Vec::new();
        for job in &config.jobs {
            let stalled_ms =
                self.turns.stalled(&job.name).map(|idle| now.saturating_sub(idle.as_millis() as u64));
            self.store.update_results(&job.name, |results| {
                results.stalled_ms = stalled_ms.and(results.stalled_ms.or(stalled_ms))
            });
            let global = config.global(&self.global, job);
            let results = self.store.results(&job.name);
            let subject = subject(job, &global);
            let asked = config.state_of(job).question_findings(&results, &subject);
            for finding in asked.into_iter().chain(results.findings(job, &subject, now)) {
                let is_undecided = match finding.code {
                    Code::RpoMissed => is_shared(job, &global) || !is_late(job),
                    Code::JobFailed => results.failure.as_ref().is_some_and(|failure| failure.was_stopped),
                    _ => false,
                };
                if is_undecided {
                    undecided.push((finding.code, finding.subject))
                } else {
                    found.push(finding)
                }
            }
            // The cluster may know of an earlier promise than this agent does.
            if results.saved_ms.is_none() && job.promised.is_some() {
                undecided.push((Code::RpoMissed, subject));
            }
        }
        self.notifier.observe(found, |old| {
            (old.is_of_job() || old.subject == config_subject() || old.code == Code::MachineUnconfirmed)
                && !undecided.contains(&(old.code, old.subject.clone()))
        });
    }
}
