//! What a job's runs have shown, and the findings that follow. The status and the notifications both take
//! them from here.

use super::departures::{Asked, Largest};
use super::gaps::{Gaps, NAMED_MAX};
use super::runs::KILLED;
use crate::agent::config::Job;
use crate::agent::masking::Secrets;
use crate::exit::{self, Exit};
use crate::output::text::{period, span};
use farshore_sdk::health::cause::Cause;
use farshore_sdk::health::{Code, Finding, Subject};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Times are Unix milliseconds by this machine's clock.
#[derive(Serialize, Deserialize, Clone, Default, PartialEq, Eq)]
#[serde(default)]
pub(crate) struct Results {
    /// When the job was first seen.
    pub since_ms: u64,
    /// When the last good or incomplete backup ended.
    pub saved_ms: Option<u64>,
    /// The own time of the last snapshot, whatever its result.
    pub snapshot_ms: Option<u64>,
    pub failure: Option<Failure>,
    pub drill_failure: Option<Failure>,
    pub gaps: Gaps,
    /// The questions that its last backup has left without an answer.
    pub questions: Vec<Asked>,
    pub departures: Vec<Largest>,
    /// Since when the present run has made no progress, if that is long.
    pub stalled_ms: Option<u64>,
    /// The snapshots that still need the tag of their run's result, with that tag. Only a migration adds any.
    pub untagged: BTreeMap<String, String>,
    /// Whether its hooks were seen to attach or detach a store.
    pub attaches_stores: bool,
}

/// Why the last run of its kind has failed.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq)]
pub(crate) struct Failure {
    /// The number of the run, if it is known.
    run: Option<u64>,
    code: u8,
    cause: String,
    /// Whether the user or a shutdown has ended the run, which nobody needs to be told.
    pub was_stopped: bool,
    /// The word of its [`Cause`], if it has one of those.
    #[serde(default)]
    pub(crate) kind: String,
}

impl Failure {
    pub(crate) fn new(run: u64, exit: &Exit, was_stopped: bool) -> Self {
        Failure {
            run: Some(run),
            code: exit.code,
            cause: exit.message.clone(),
            was_stopped,
            kind: String::new(),
        }
    }

    pub(crate) fn because(self, cause: Option<Cause>) -> Self {
        Failure { kind: cause.map_or("", Cause::word).into(), ..self }
    }

    fn describe(&self, job: &Job) -> (String, String) {
        let run = self.run.map(|run| format!(" {run}")).unwrap_or_default();
        let next = format!("read its log: farshore schedule log {}{run}", job.name);
        (format!("with exit code {}: {}", self.code, Secrets::of(job).mask_cause(&self.cause)), next)
    }
}

impl Results {
    pub(crate) fn new(now_ms: u64) -> Self {
        Results { since_ms: now_ms, ..Results::default() }
    }

    /// Records that the agent ended during a backup.
    pub(crate) fn note_killed(&mut self) {
        let failure = Failure::new(0, &Exit::code(exit::INTERRUPTED, KILLED), false);
        self.failure = Some(Failure { run: None, ..failure.because(Some(Cause::Interrupted)) });
        self.stalled_ms = None;
    }

    /// Why the last backup is incomplete, if it is.
    pub(crate) fn describe_gaps(&self) -> Option<String> {
        let asked = self.questions.iter().filter(|asked| !asked.unreadable).map(|asked| asked.text.clone());
        let texts = Vec::from_iter(asked.chain(self.gaps.groups().map(|group| group.text)));
        let more = if texts.len() > NAMED_MAX { "; and more" } else { "" };
        (!texts.is_empty()).then(|| texts[..texts.len().min(NAMED_MAX)].join("; ") + more)
    }

    pub(crate) fn findings(&self, job: &Job, subject: &Subject, now_ms: u64) -> Vec<Finding> {
        let name = &job.name;
        let of_failure = |failure: &Failure, code, what: &str| {
            let (how, next) = failure.describe(job);
            let again = if code == Code::JobFailed { "fix the cause and run it again; " } else { "" };
            subject.finding(code, &format!("{what} {how}"), format!("{again}{next}"))
        };
        let stalled = self.stalled_ms.map(|since| {
            let what = format!("has made no progress for {}", span(now_ms.saturating_sub(since)));
            subject.finding(
                Code::JobStalled,
                &what,
                format!("look for a hung mount or command, then: farshore schedule cancel {name}"),
            )
        });
        let drill = if job.drill.is_some() { self.drill_failure.as_ref() } else { None };
        let all = [
            self.failure.as_ref().map(|failure| of_failure(failure, Code::JobFailed, "failed")),
            stalled,
            self.late(job, subject, now_ms),
            drill.map(|failure| {
                of_failure(failure, Code::DrillFailed, "did not pass its restore drill, which ended")
            }),
            job.paused.then(|| {
                subject.finding(Code::JobPaused, "is paused", format!("farshore schedule resume {name}"))
            }),
        ];
        let next = format!(
            "fix that, or count it as normal with `farshore schedule accept {name}`; then run it again: \
             farshore schedule run {name}"
        );
        let gaps = self.gaps.groups().map(|group| {
            let mut finding = subject.finding(
                Code::JobIncomplete,
                &format!("made an incomplete backup: {}", group.text),
                &next,
            );
            (finding.instance, finding.is_intermittent) = (group.name, group.is_intermittent);
            finding
        });
        let mut all: Vec<Finding> = all.into_iter().flatten().chain(gaps).collect();
        if all.is_empty() && self.saved_ms.is_none() {
            all.push(subject.finding(
                Code::JobNew,
                "has no backup yet from this installation",
                format!("wait for its time, or run it now: farshore schedule run {name}"),
            ));
        }
        all
    }

    fn late(&self, job: &Job, subject: &Subject, now_ms: u64) -> Option<Finding> {
        let due_ms = self.saved_ms.unwrap_or(self.since_ms).saturating_add(job.promised_ms()?);
        let late = period(now_ms.checked_sub(due_ms).filter(|late| *late > 0)?);
        let (why, next) = match job.paused {
            true => (", because it is paused", format!("farshore schedule resume {}", job.name)),
            false => ("", "see what it runs or waits for: farshore schedule list".into()),
        };
        Some(subject.finding(Code::RpoMissed, &format!("is overdue by {late}{why}"), next))
    }
}
