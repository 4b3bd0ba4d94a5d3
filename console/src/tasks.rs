//! Restores, drills and commands that run in the background, independent of the page that started them.

use crate::failure::{Failure, Result};
use crate::monitor::drill::Drill;
use crate::transcript::Line;
use axum::http::StatusCode;
use farshore_client::progress::{Event, Progress};
use farshore_client::restore::Summary;
use farshore_core::host::{WallClock, real::SystemClock};
use maud::Html;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use tokio::sync::Notify;

/// Tasks that may run at the same time.
const RUNNING_MAX: usize = 4;
/// Tasks that are remembered. The oldest finished one makes way.
const REMEMBERED_MAX: usize = 50;
/// Failed paths, and notices, that a task lists.
const MESSAGES_MAX: usize = 100;
/// Lines of a command that are kept.
const LINES_MAX: usize = 1_000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Restore,
    Drill,
    /// A run of `farshore setup`, which restarts the cluster.
    Setup,
    /// Any other command.
    Command,
}

pub(crate) enum Outcome {
    Restored(Summary),
    Drilled(Box<Drill>),
    /// The end of a command, with the buttons that lead on.
    Exited {
        is_ok: bool,
        heading: Option<&'static str>,
        next: Html,
    },
    Failed(String),
    Cancelled,
}

/// The progress of a task.
#[derive(Clone, Default)]
pub(crate) struct Counts {
    pub entries: u64,
    pub bytes: u64,
    /// The first failed paths, each with its cause.
    pub problems: Vec<(Vec<u8>, String)>,
    pub notices: Vec<String>,
    /// The last lines that a command has printed.
    pub lines: VecDeque<Line>,
    /// How far a command says it has come.
    pub progress: Option<String>,
}

pub(crate) struct Task {
    pub id: u64,
    pub kind: Kind,
    /// What it does, in one line.
    pub subject: String,
    pub began_ms: u64,
    /// The bytes that it is expected to process; 0 if unknown.
    pub bytes_total: u64,
    counts: Mutex<Counts>,
    outcome: OnceLock<Outcome>,
    cancelled: Notify,
}

impl Task {
    pub(crate) fn counts(&self) -> Counts {
        lock(&self.counts).clone()
    }

    /// `None` while it runs.
    pub(crate) fn outcome(&self) -> Option<&Outcome> {
        self.outcome.get()
    }

    pub(crate) fn print(&self, line: Line) {
        let lines = &mut lock(&self.counts).lines;
        let rest = match lines.back_mut() {
            Some(last) => last.absorb(line),
            None => Some(line),
        };
        lines.extend(rest);
        if lines.len() > LINES_MAX {
            lines.pop_front();
        }
    }

    pub(crate) fn set_progress(&self, text: String) {
        lock(&self.counts).progress = Some(text);
    }

    pub(crate) fn cancel(&self) {
        self.cancelled.notify_one();
    }
}

impl Progress for Task {
    fn event(&self, event: Event<'_>) {
        let mut counts = lock(&self.counts);
        match event {
            Event::Bytes { bytes } => counts.bytes = counts.bytes.saturating_add(bytes),
            Event::Restored { .. } => counts.entries += 1,
            Event::Kept { bytes, .. } => {
                counts.entries += 1;
                counts.bytes = counts.bytes.saturating_add(bytes);
            }
            Event::Problem { path, why } if counts.problems.len() < MESSAGES_MAX => {
                counts.problems.push((path.into(), why.into()));
            }
            Event::Notice { text } if counts.notices.len() < MESSAGES_MAX => counts.notices.push(text.into()),
            _ => {}
        }
    }
}

#[derive(Default)]
pub(crate) struct Tasks {
    /// Newest first.
    remembered: Mutex<VecDeque<Arc<Task>>>,
    /// Each running download holds a clone.
    pub downloads: Arc<()>,
}

impl Tasks {
    /// Starts `work`, which reports its progress to the task. Returns the task's id.
    pub(crate) fn start<F>(
        &self,
        kind: Kind,
        subject: String,
        bytes_total: u64,
        work: impl FnOnce(Arc<Task>) -> F,
    ) -> Result<u64>
    where
        F: Future<Output = farshore_client::Result<Outcome>> + Send + 'static,
    {
        let mut tasks = lock(&self.remembered);
        let running = Vec::from_iter(tasks.iter().filter(|task| task.outcome().is_none()));
        if let Some(other) = running.first()
            && (running.len() >= RUNNING_MAX || kind == Kind::Setup)
        {
            let why = format!(
                "other work is running ({}): wait for it, or cancel it on the overview",
                other.subject
            );
            return Err(Failure::new(StatusCode::TOO_MANY_REQUESTS, why));
        }
        let id = tasks.front().map_or(1, |task| task.id + 1);
        let began_ms = SystemClock.now_ms();
        let (counts, outcome, cancelled) = Default::default();
        let task = Arc::new(Task { id, kind, subject, began_ms, bytes_total, counts, outcome, cancelled });
        tasks.push_front(task.clone());
        if let Some(oldest) = tasks.iter().rposition(|task| task.outcome().is_some())
            && tasks.len() > REMEMBERED_MAX
        {
            tasks.remove(oldest);
        }
        let work = Box::pin(work(task.clone()));
        tokio::spawn(async move {
            let outcome = tokio::select! {
                biased;
                done = work => done.unwrap_or_else(|error| Outcome::Failed(error.to_string())),
                () = task.cancelled.notified() => Outcome::Cancelled,
            };
            task.outcome.get_or_init(|| outcome);
        });
        Ok(id)
    }

    pub(crate) fn get(&self, id: u64) -> Result<Arc<Task>> {
        let found = lock(&self.remembered).iter().find(|task| task.id == id).cloned();
        found.ok_or_else(|| Failure::new(StatusCode::NOT_FOUND, "the console remembers no such task"))
    }

    pub(crate) fn running(&self) -> Vec<Arc<Task>> {
        lock(&self.remembered).iter().filter(|task| task.outcome().is_none()).cloned().collect()
    }

    pub(crate) fn is_busy(&self) -> bool {
        Arc::strong_count(&self.downloads) > 1 || !self.running().is_empty()
    }

    pub(crate) fn last_ended_setup(&self) -> Option<u64> {
        self.of_kind(Kind::Setup).iter().find(|task| task.outcome().is_some()).map(|task| task.id)
    }

    pub(crate) fn of_kind(&self, kind: Kind) -> Vec<Arc<Task>> {
        lock(&self.remembered).iter().filter(|task| task.kind == kind).cloned().collect()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("lock poisoned")
}
