//! What a job's runs have shown, and the findings that follow. The status and the notifications both take
//! them from here.

use super::gaps::Gaps;
use super::runs::KILLED;
use crate::agent::config::Job;
use crate::agent::masking::Secrets;
use crate::exit::{self, Exit};
use crate::output::text::{period, span};
use farshore_client::format::snapshot::COLLAPSED_TAG;
use farshore_core::limits::SUSPICION_HOLD_MS;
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
    /// When the source last looked newly encrypted, and in which snapshot.
    pub encrypted: Option<(u64, String)>,
    /// Since when the present run has made no progress, if that is long.
    pub stalled_ms: Option<u64>,
    /// When the source last collapsed, and in which snapshot.
    pub collapsed: Option<(u64, String)>,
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
        let encrypted =
            self.encrypted.as_ref().filter(|(at_ms, _)| now_ms.abs_diff(*at_ms) < SUSPICION_HOLD_MS);
        let encrypted = encrypted.map(|(_, snapshot)| {
            let what = format!("found that much of its source looks encrypted, since snapshot {snapshot}");
            subject.finding(
                Code::SourceEncrypted,
                &what,
                "check it for ransomware; see docs/one-machine/ransomware.md",
            )
        });
        let collapsed =
            self.collapsed.as_ref().filter(|(at_ms, _)| now_ms.abs_diff(*at_ms) < SUSPICION_HOLD_MS);
        let collapsed = collapsed.map(|(_, snapshot)| {
            let what = format!("found that its source has shrunk to less than half, in snapshot {snapshot}");
            let next = format!("look for deleted files or a missing disk; if the change is yours: farshore tag --remove {COLLAPSED_TAG} {snapshot}");
            subject.finding(Code::SourceCollapsed, &what, next)
        });
        let drill = if job.drill.is_some() { self.drill_failure.as_ref() } else { None };
        let all = [
            encrypted,
            collapsed,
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
        let decide = format!(
            "if that is not intended, undo it and run the job again; otherwise give that up with `farshore schedule \
             drop {name}`. Until then its last snapshot stays"
        );
        let gaps = self.gaps.groups().map(|group| {
            let mut finding = subject.finding(
                Code::JobIncomplete,
                &format!("made an incomplete backup: {}", group.text),
                if group.is_left_out { &decide } else { &next },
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
