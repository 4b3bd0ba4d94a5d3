//! The contents of a notification, as plain text and as JSON.

use super::problem::Problem;
use crate::output::json::{self, Time};
use crate::output::text::count;
use farshore_client::local::host_name;
use farshore_core::host::{WallClock, real::SystemClock};
use serde::{Deserialize, Serialize};

/// Longest text. ntfy turns 4,096 bytes into an attachment, and some chats that accept Slack's
/// format allow only 2,000 characters.
const TEXT_BYTES_MAX: usize = 1_800;
/// Longest line, so that one long error does not displace the other problems.
const LINE_BYTES_MAX: usize = 400;
/// Most problems listed in JSON.
const JSON_PROBLEMS_MAX: usize = 100;

/// What a message says about a problem, in the order of the list.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[serde(rename_all = "lowercase")]
pub enum Phase {
    New,
    Resolved,
    /// It was reported before and continues.
    Open,
}

/// A problem in a message.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct Entry {
    pub problem: Problem,
    pub phase: Phase,
    pub since_ms: u64,
}

impl Entry {
    /// The entry as one line of text.
    pub fn line(&self) -> String {
        let phase = match self.phase {
            Phase::New => "New",
            Phase::Resolved => "Resolved",
            Phase::Open => "Still open",
        };
        one_line(&format!("{phase}: {}: {}", self.problem.code, self.problem.message))
    }
}

/// One notification: what has changed, and what is still wrong.
pub struct Message {
    pub(super) entries: Vec<Entry>,
    pub(super) good_backups: u64,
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
    problems: Vec<JsonProblem<'a>>,
}

#[derive(Serialize)]
struct JsonProblem<'a> {
    #[serde(flatten)]
    problem: &'a Problem,
    state: Phase,
    since: Time,
}

impl Message {
    pub(super) fn new(mut entries: Vec<Entry>, good_backups: u64, time_ms: u64) -> Self {
        entries.sort_by_key(|entry| entry.phase);
        Message { entries, good_backups, host: host_name(), time_ms, is_test: false }
    }

    /// A message that only shows that a target works.
    pub fn test() -> Self {
        Message { is_test: true, ..Message::new(Vec::new(), 0, SystemClock.now_ms()) }
    }

    /// The number of problems that have not ended.
    pub(super) fn unresolved(&self) -> usize {
        self.entries.iter().filter(|entry| entry.phase != Phase::Resolved).count()
    }

    /// A few ASCII words without any name, which are safe in a header.
    pub(super) fn summary(&self) -> String {
        match self.unresolved() {
            _ if self.is_test => "test notification".into(),
            0 => "all is well".into(),
            some => count(some as u64, "problem"),
        }
    }

    /// One line that names the first open problem.
    pub(super) fn subject(&self) -> String {
        let open = self.entries.iter().find(|entry| entry.phase != Phase::Resolved);
        let code = open.map(|entry| format!(" ({})", entry.problem.code)).unwrap_or_default();
        one_line(&format!("Farshore on {}: {}{code}", self.host, self.summary()))
    }

    /// A heading, and a line for each problem that fits.
    pub(super) fn text(&self) -> String {
        let mut text = one_line(&format!("Farshore on {}: {}", self.host, self.summary()));
        for (shown, line) in self.entries.iter().map(Entry::line).enumerate() {
            if text.len() + line.len() > TEXT_BYTES_MAX {
                return format!("{text}\nand {} more", self.entries.len() - shown);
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
            problem: &entry.problem,
            state: entry.phase,
            since: Time::from_ms(entry.since_ms),
        });
        let (time, text) = (Time::from_ms(self.time_ms), self.text());
        json::to_value(&Json { status, host: &self.host, time, text, problems: problems.collect() })
            .to_string()
    }
}

/// Shortens a line, and replaces the characters with which a name could forge or reorder lines.
fn one_line(text: &str) -> String {
    let is_layout =
        |c: char| c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    let line = text.replace(is_layout, " ");
    match line.floor_char_boundary(LINE_BYTES_MAX) {
        end if end < line.len() => format!("{}...", &line[..end]),
        _ => line,
    }
}
