//! Decides what to send and when. It does no I/O; times are Unix milliseconds.
//!
//! There is no queue of messages. A target is owed the latest change of each problem, so changes
//! merge while it is down or at its rate limit.

use super::message::{Entry, Message, Phase};
use super::target::{Format, Target};
use farshore_sdk::health::fleet::NO_BACKUP;
use farshore_sdk::health::groups::SINGLE_MAX;
use farshore_sdk::health::{Code, Finding, Severity};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A problem that returns within this time after its end is flapping.
const FLAP_WINDOW_MS: u64 = 3_600_000;
/// A flapping problem ends only when it has been gone for this long.
const FLAP_HOLD_MS: u64 = 1_800_000;
/// Both of those times for an incomplete backup, which busy files cause on some nights only.
const INTERMITTENT_MS: u64 = 30 * 86_400_000;

/// Once a cause has struck many machines, its further changes wait this long for a message of their own.
const STORM_PAUSE_MS: u64 = 6 * 3_600_000;
/// The same for an error.
const STORM_ERROR_PAUSE_MS: u64 = 3_600_000;

/// The rate limit of a format: a burst of messages, and the interval between further ones.
fn rate_limit(format: Format) -> (u64, u64) {
    match format {
        // Pings alert nobody unless they change the check's state.
        Format::Healthchecks => (5, 15_000),
        _ => (10, 300_000),
    }
}

/// The known problems, and what each target has not been told yet.
#[derive(Serialize, Deserialize, Default)]
#[serde(default)]
pub(crate) struct State {
    problems: BTreeMap<String, Tracked>,
    /// When problems ended, within the flap window.
    ended_ms: BTreeMap<String, u64>,
    /// By target id.
    outboxes: BTreeMap<String, Outbox>,
    /// Catalogue time of the newest good backup that was counted.
    saved_ms: u64,
    /// When the last summary was due.
    summarized_ms: Option<u64>,
    #[serde(skip)]
    pub targets: Vec<Target>,
    #[serde(skip)]
    pub hold_ms: u64,
    /// Whether something has changed that a restart must not forget.
    #[serde(skip)]
    dirty: bool,
}

#[derive(Serialize, Deserialize)]
struct Tracked {
    problem: Finding,
    since_ms: u64,
    /// Since when it has not been observed.
    gone_ms: Option<u64>,
    /// Whether it has lasted long enough to be reported.
    is_open: bool,
    is_flapping: bool,
}

#[derive(Serialize, Deserialize, Default)]
#[serde(default)]
struct Outbox {
    changes: BTreeMap<String, Entry>,
    /// Good backups since the last message. Only a dead man's switch is told of them.
    good_backups: u64,
    /// When the whole burst is available again.
    refilled_ms: u64,
    /// The lines of a summary that is due.
    summary: Option<Vec<String>>,
    /// The target without its secrets, and why the last attempt failed.
    refusal: Option<(String, String)>,
    /// By cause, how many changes it was sent without a pause between, and when last.
    storms: BTreeMap<String, (usize, u64)>,
}

/// What the problems of many machines may have in common.
fn storm_of(problem: &Finding) -> Option<(String, u64)> {
    let pause_ms = if problem.severity() == Severity::Error { STORM_ERROR_PAUSE_MS } else { STORM_PAUSE_MS };
    (!problem.cause.is_empty()).then(|| (format!("{} {}", problem.code.name(), problem.cause), pause_ms))
}

impl Outbox {
    /// How long this change waits for others of its cause. The end of the last one does not wait.
    fn delay_ms(&self, entry: &Entry, open_storms: &BTreeSet<String>, now: u64) -> u64 {
        let Some((storm, pause_ms)) = storm_of(&entry.problem) else { return 0 };
        match self.storms.get(&storm) {
            Some((sent, at_ms)) if *sent > SINGLE_MAX && open_storms.contains(&storm) => {
                pause_ms.saturating_sub(now.abs_diff(*at_ms))
            }
            _ => 0,
        }
    }

    fn count_sent(&mut self, entries: &[Entry], now: u64) {
        for entry in entries.iter().filter(|entry| entry.phase != Phase::Open) {
            let Some((storm, pause_ms)) = storm_of(&entry.problem) else { continue };
            let (sent, at_ms) = self.storms.entry(storm).or_default();
            *sent = if now.abs_diff(*at_ms) < pause_ms { *sent + 1 } else { 1 };
            *at_ms = now;
        }
    }
}

/// What to do for a target.
pub(crate) enum Next {
    Idle,
    Wait(Duration),
    Send(Message),
}

impl Tracked {
    fn entry(&self, phase: Phase) -> Entry {
        Entry { problem: self.problem.clone(), phase, since_ms: self.since_ms }
    }

    fn is_over(&self, hold_ms: u64, now: u64) -> bool {
        let hold_ms = match &self.problem {
            found if found.code == Code::JobIncomplete && (found.is_intermittent || self.is_flapping) => {
                INTERMITTENT_MS
            }
            _ if self.is_flapping => hold_ms.max(FLAP_HOLD_MS),
            found if found.is_of_job() => 0,
            _ => hold_ms,
        };
        // The distance is absolute because the clock may have stepped back.
        self.gone_ms.is_some_and(|gone| now.abs_diff(gone) >= hold_ms)
    }
}

impl State {
    /// Prepares a loaded state for these targets. A new target is owed the open problems.
    pub(crate) fn resume(&mut self, targets: &[Target], hold: Duration) {
        self.hold_ms = u64::try_from(hold.as_millis()).unwrap_or(u64::MAX);
        // Downtime does not count towards the hold time.
        self.problems.retain(|_, tracked| tracked.is_open);
        let mut old = std::mem::take(&mut self.outboxes);
        for id in targets.iter().map(Target::id) {
            let open = self.problems.iter().map(|(key, tracked)| (key.clone(), tracked.entry(Phase::New)));
            let outbox = old.remove(&id).unwrap_or(Outbox { changes: open.collect(), ..Outbox::default() });
            self.outboxes.insert(id, outbox);
        }
        for entry in old.values().flat_map(|outbox| outbox.changes.values()) {
            tracing::warn!(text = ?entry.line(), "a notification was not sent, and its target is removed");
        }
        (self.targets, self.dirty) = (targets.to_vec(), !old.is_empty());
    }

    /// Rewrites the texts that it has of jobs.
    pub(crate) fn mask(&mut self, mask: impl Fn(&str) -> String) {
        let mut problems = Vec::from_iter(self.problems.values_mut().map(|tracked| &mut tracked.problem));
        let mut texts = Vec::new();
        for Outbox { changes, summary, .. } in self.outboxes.values_mut() {
            problems.extend(changes.values_mut().map(|entry| &mut entry.problem));
            texts.extend(summary.iter_mut().flatten());
        }
        texts.extend(problems.into_iter().filter(|found| found.is_of_job()).map(|found| &mut found.text));
        for text in texts {
            let masked = mask(text);
            self.dirty |= masked != *text;
            *text = masked;
        }
    }

    /// Records the problems that were found. Any other for which `was_checked` holds is gone.
    pub(crate) fn observe(
        &mut self,
        found: impl IntoIterator<Item = Finding>,
        was_checked: impl Fn(&Finding) -> bool,
        now: u64,
    ) {
        self.ended_ms.retain(|_, ended| now.abs_diff(*ended) < INTERMITTENT_MS);
        // A job's own user has just caused these, and is told once a promised backup is overdue.
        let found = found.into_iter().filter(|problem| match problem.code {
            Code::JobNew => problem.cause == NO_BACKUP,
            Code::JobPaused => !problem.cause.is_empty(),
            _ => true,
        });
        let found: BTreeMap<_, _> = found.map(|problem| (problem.key(), problem)).collect();
        for (key, tracked) in &mut self.problems {
            if tracked.gone_ms.is_none() && !found.contains_key(key) && was_checked(&tracked.problem) {
                tracked.gone_ms = Some(now);
                self.dirty |= tracked.is_open;
            }
        }
        found.into_iter().for_each(|(key, problem)| self.track(key, problem, now));
        self.end_problems(now);
    }

    fn track(&mut self, key: String, problem: Finding, now: u64) {
        let is_late = problem.code == Code::RpoMissed;
        // The result of a run does not pass by itself.
        let may_pass = is_late || matches!(problem.code, Code::JobNew | Code::JobPaused);
        let hold_ms = if problem.is_of_job() && !may_pass { 0 } else { self.hold_ms };
        let window_ms = if problem.code == Code::JobIncomplete { INTERMITTENT_MS } else { FLAP_WINDOW_MS };
        let is_news = !is_late || !self.has_reported_failure(&problem, now);
        let new = Tracked { problem, since_ms: now, gone_ms: None, is_open: false, is_flapping: false };
        let mut tracked = match self.problems.remove(&key) {
            Some(old) => Tracked { problem: new.problem, ..old },
            None => new,
        };
        self.dirty |= tracked.gone_ms.take().is_some() && tracked.is_open;
        if !tracked.is_open && now.abs_diff(tracked.since_ms) >= hold_ms {
            tracked.is_flapping =
                self.ended_ms.get(&key).is_some_and(|ended| now.abs_diff(*ended) < window_ms);
            (tracked.is_open, self.dirty) = (true, true);
            if is_news {
                self.announce(tracked.entry(Phase::New));
            }
        }
        self.problems.insert(key, tracked);
    }

    /// Whether an earlier message has said why a job is late.
    fn has_reported_failure(&self, late: &Finding, now: u64) -> bool {
        let known = |code| self.problems.get(&Finding::new(code, "", "").about(late.subject.clone()).key());
        let mut reasons = [Code::JobFailed, Code::JobStalled].into_iter().filter_map(known);
        reasons.any(|old| old.is_open && old.gone_ms.is_none() && old.since_ms < now)
    }

    fn end_problems(&mut self, now: u64) {
        let over = self.problems.extract_if(.., |_, tracked| tracked.is_over(self.hold_ms, now));
        for (key, tracked) in over.filter(|(_, tracked)| tracked.is_open).collect::<Vec<_>>() {
            self.ended_ms.insert(key, now);
            self.announce(tracked.entry(Phase::Resolved));
        }
    }

    fn announce(&mut self, entry: Entry) {
        for outbox in self.outboxes.values_mut() {
            outbox.changes.insert(entry.problem.key(), entry.clone());
        }
        self.dirty = true;
    }

    /// Forgets these problems without a message, because another node reports them now.
    pub(crate) fn hand_over(&mut self, is_theirs: impl Fn(&Finding) -> bool) {
        let forgotten = self.problems.extract_if(.., |_, tracked| is_theirs(&tracked.problem));
        self.dirty |= forgotten.count() > 0;
    }

    /// Records a good backup.
    pub(crate) fn count_good_backup(&mut self) {
        self.outboxes.values_mut().for_each(|outbox| outbox.good_backups += 1);
        self.dirty = true;
    }

    /// Records the newest good backup in the catalogue, unless it was counted before.
    pub(crate) fn observe_good_backup(&mut self, saved_ms: u64) {
        if saved_ms > self.saved_ms {
            self.saved_ms = saved_ms;
            self.count_good_backup();
        }
    }

    /// Owes every target these lines if `is_due` holds for the time of the last summary.
    pub(crate) fn summarize(
        &mut self,
        is_due: impl FnOnce(u64) -> bool,
        lines: impl FnOnce() -> Vec<String>,
        now: u64,
    ) {
        match self.summarized_ms.filter(|last| *last <= now) {
            Some(last) if !is_due(last) => return,
            Some(_) => {
                let lines = lines();
                self.outboxes.values_mut().for_each(|outbox| outbox.summary = Some(lines.clone()));
            }
            None => {}
        }
        (self.summarized_ms, self.dirty) = (Some(now), true);
    }

    /// Decides whether a target gets a message now.
    pub(crate) fn next(&mut self, target: &Target, now: u64) -> Next {
        let outbox = self.outboxes.entry(target.id()).or_default();
        let good_backups = if target.format == Format::Healthchecks { outbox.good_backups } else { 0 };
        // To a dead man's switch, a summary would stand for a backup.
        let summary = if target.format != Format::Healthchecks { outbox.summary.clone() } else { None };
        if outbox.changes.is_empty() && good_backups == 0 && summary.is_none() {
            return Next::Idle;
        }
        let open = self.problems.values().filter(|old| old.is_open);
        let open_storms = BTreeSet::from_iter(open.filter_map(|old| Some(storm_of(&old.problem)?.0)));
        let delays = outbox.changes.values().map(|entry| outbox.delay_ms(entry, &open_storms, now));
        if let (Some(wait_ms @ 1..), 0, None) = (delays.min(), good_backups, &summary) {
            return Next::Wait(Duration::from_millis(wait_ms));
        }
        let (burst, interval_ms) = rate_limit(target.format);
        // A clock that stepped back must not silence the target.
        outbox.refilled_ms = outbox.refilled_ms.min(now + burst * interval_ms);
        if let wait_ms @ 1.. = outbox.refilled_ms.saturating_sub(now + (burst - 1) * interval_ms) {
            return Next::Wait(Duration::from_millis(wait_ms));
        }
        let is_over = |old: &Tracked| old.problem.code == Code::JobIncomplete && old.gone_ms.is_some();
        let open = self
            .problems
            .iter()
            .filter(|(key, old)| old.is_open && !is_over(old) && !outbox.changes.contains_key(*key));
        let entries = outbox.changes.values().cloned().chain(open.map(|(_, old)| old.entry(Phase::Open)));
        Next::Send(Message::new(entries.collect(), good_backups, summary, now))
    }

    /// Records that a target accepted a message. It is still owed what has changed since.
    pub(crate) fn delivered(&mut self, target: &Target, message: &Message, now: u64) {
        let outbox = self.outboxes.entry(target.id()).or_default();
        for entry in &message.entries {
            let key = entry.problem.key();
            if outbox.changes.get(&key) == Some(entry) {
                outbox.changes.remove(&key);
            }
        }
        outbox.count_sent(&message.entries, now);
        outbox.good_backups -= message.good_backups;
        outbox.summary.take_if(|lines| Some(&*lines) == message.summary.as_ref());
        outbox.refusal = None;
        outbox.refilled_ms = outbox.refilled_ms.max(now) + rate_limit(target.format).1;
        self.dirty = true;
    }

    /// Records why a target did not take a message.
    pub(crate) fn refused(&mut self, target: &Target, why: &str) {
        let refusal = Some((target.to_string(), why.to_owned()));
        let outbox = self.outboxes.entry(target.id()).or_default();
        self.dirty |= outbox.refusal != refusal;
        outbox.refusal = refusal;
    }

    /// Each target whose last attempt failed, with the reason.
    pub(crate) fn refusals(&self) -> impl Iterator<Item = (&str, &str)> {
        let refusals = self.outboxes.values().filter_map(|outbox| outbox.refusal.as_ref());
        refusals.map(|(target, why)| (target.as_str(), why.as_str()))
    }

    /// Whether the state must be saved.
    pub(crate) fn take_dirty(&mut self) -> bool {
        std::mem::take(&mut self.dirty)
    }
}

#[cfg(test)]
mod tests;
