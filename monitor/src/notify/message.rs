//! The contents of a notification, as plain text and as JSON.

use crate::output::json::{self, Time};
use crate::output::text::count;
use farshore_client::local::host_name;
use farshore_core::host::{WallClock, real::SystemClock};
use farshore_sdk::health::Finding;
use farshore_sdk::health::groups::grouped;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;

/// Longest text. ntfy turns 4,096 bytes into an attachment, and some chats that accept Slack's
/// format allow only 2,000 characters.
const TEXT_BYTES_MAX: usize = 1_800;
/// Longest line, so that one long error does not displace the other problems.
const LINE_BYTES_MAX: usize = 400;
/// Advice has commands with paths, which are useless if they are cut.
const ADVICE_BYTES_MAX: usize = 900;
/// Most problems listed in JSON.
const JSON_PROBLEMS_MAX: usize = 100;

/// What a message says about a problem, in the order of the list.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Phase {
    New,
    Resolved,
    /// It was reported before and continues.
    Open,
}

/// A problem in a message.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub(crate) struct Entry {
    pub problem: Finding,
    pub phase: Phase,
    pub since_ms: u64,
}

impl Entry {
    /// The entry as a line of text, and another for the next step of a new problem.
    pub(crate) fn line(&self) -> String {
        let phase = match self.phase {
            Phase::New => "New",
            Phase::Resolved => "Resolved",
            Phase::Open => "Still open",
        };
        let Finding { code, text, next, .. } = &self.problem;
        let line = one_line(&format!("{phase}: {}: {text}", code.about().name));
        if self.phase == Phase::New && !next.is_empty() {
            format!("{line}\n  Next: {}", one_line_within(next, ADVICE_BYTES_MAX))
        } else {
            line
        }
    }
}

/// One notification: what has changed, and what is still wrong.
pub struct Message {
    pub(super) entries: Vec<Entry>,
    pub(super) good_backups: u64,
    /// The lines of a summary, if it is one.
    pub(super) summary: Option<Vec<String>>,
    host: String,
    time_ms: u64,
    is_test: bool,
}

/// The body of a `json` request.
#[derive(Serialize)]
struct Json<'a> {
    status: &'static str,
    host: &'a str,
    time: Time,
    text: String,
    /// With `message`, what Gotify and similar services ask for.
    title: String,
    message: String,
    summary: bool,
    problems: Vec<JsonProblem<'a>>,
    /// How many there are, of which `problems` may list only the first.
    problems_total: usize,
}

#[derive(Serialize)]
struct JsonProblem<'a> {
    code: &'static str,
    subject: String,
    severity: &'static str,
    message: &'a str,
    next: &'a str,
    state: Phase,
    since: Time,
}

impl Message {
    pub(super) fn new(
        mut entries: Vec<Entry>,
        good_backups: u64,
        summary: Option<Vec<String>>,
        time_ms: u64,
    ) -> Self {
        // The errors of a few machines must not be cut off behind the warnings of many.
        let is_routine = |entry: &Entry| !entry.problem.cause.is_empty();
        let urgency = |entry: &Entry| is_routine(entry).then(|| Reverse(entry.problem.severity()));
        entries.sort_by_key(|entry| (entry.phase, urgency(entry)));
        Message { entries, good_backups, summary, host: host_name(), time_ms, is_test: false }
    }

    /// A message that only shows that a target works.
    pub fn test() -> Self {
        Message { is_test: true, ..Message::new(Vec::new(), 0, None, SystemClock.now_ms()) }
    }

    /// The number of problems that have not ended.
    pub(super) fn unresolved(&self) -> usize {
        self.entries.iter().filter(|entry| entry.phase != Phase::Resolved).count()
    }

    fn heading(&self) -> String {
        match (self.unresolved(), &self.summary) {
            _ if self.is_test => "test notification".into(),
            (0, None) => "all is well".into(),
            (0, Some(_)) => "summary".into(),
            (some, None) => count(some as u64, "problem"),
            (some, Some(_)) => format!("summary, {}", count(some as u64, "problem")),
        }
    }

    /// What has happened: the first change, described by `words`, and the number of other problems.
    fn news(&self, words: impl Fn(&Finding) -> String) -> String {
        let Some(first) =
            self.entries.first().filter(|first| self.summary.is_none() || first.phase == Phase::New)
        else {
            return self.heading();
        };
        let words = words(&first.problem);
        let unresolved = self.unresolved() as u64;
        match (first.phase, unresolved) {
            (Phase::Resolved, 0) => format!("all is well again; resolved: {words}"),
            (Phase::Resolved, left) => format!("resolved: {words}; {} left", count(left, "problem")),
            (_, 1) => words,
            (_, all) => format!("{words}, and {}", count(all - 1, "other problem")),
        }
    }

    /// ASCII words without any name, which are safe in a header.
    pub(super) fn title(&self) -> String {
        format!("Farshore: {}", self.news(|problem| problem.code.headline().into()))
    }

    pub(super) fn subject(&self) -> String {
        one_line(&format!("Farshore on {}: {}", self.host, self.news(Finding::headline)))
    }

    /// A heading, and as many problems and lines of a summary as fit.
    pub(super) fn text(&self) -> String {
        let mut text = one_line(&format!("Farshore on {}: {}", self.host, self.heading()));
        let summary = self.summary.iter().flatten().map(|line| one_line(line));
        let problems = self.entries.chunk_by(|a, b| a.phase == b.phase).flat_map(|entries| {
            let shown = grouped(entries.iter().map(|entry| &entry.problem));
            shown.into_iter().map(|problem| Entry { problem, ..entries[0] }.line())
        });
        let lines: Vec<String> = problems.chain(summary).collect();
        for (shown, line) in lines.iter().enumerate() {
            if text.len() + line.len() > TEXT_BYTES_MAX {
                return format!("{text}\nand {} more", lines.len() - shown);
            }
            text = format!("{text}\n{line}");
        }
        text
    }

    pub(super) fn json(&self) -> String {
        let status = match self.unresolved() {
            _ if self.is_test => "test",
            0 => "ok",
            _ => "problem",
        };
        let problems = self.entries.iter().take(JSON_PROBLEMS_MAX).map(|entry| JsonProblem {
            code: entry.problem.code.about().name,
            subject: entry.problem.subject.to_string(),
            severity: entry.problem.severity().word(),
            message: &entry.problem.text,
            next: &entry.problem.next,
            state: entry.phase,
            since: Time::from_ms(entry.since_ms),
        });
        let json = Json {
            status,
            host: &self.host,
            time: Time::from_ms(self.time_ms),
            text: self.text(),
            title: self.subject(),
            message: self.text(),
            summary: self.summary.is_some(),
            problems: problems.collect(),
            problems_total: self.entries.len(),
        };
        json::to_value(&json).to_string()
    }
}

fn one_line(text: &str) -> String {
    one_line_within(text, LINE_BYTES_MAX)
}

/// Shortens a line, and replaces the characters with which a name could forge or reorder lines.
fn one_line_within(text: &str, bytes_max: usize) -> String {
    let is_layout =
        |c: char| c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    let line = text.replace(is_layout, " ");
    match line.floor_char_boundary(bytes_max) {
        end if end < line.len() => format!("{}...", &line[..end]),
        _ => line,
    }
}
