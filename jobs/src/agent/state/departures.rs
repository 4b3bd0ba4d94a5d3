//! What a job's backups have said of the files that left it. The repository has the questions and the files; this
//! adds their paths, so that the status needs no key.

use farshore_core::id::SnapshotId;
use farshore_core::limits::KEEP_DELETED_MS;
use farshore_core::retention::Question;
use farshore_sdk::health::{Finding, Subject, questions};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;

/// The departures of a job whose paths are remembered.
const NAMED_MAX: usize = 10;

/// A question without an answer, as the summary of a backup has it.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq)]
pub struct Asked {
    /// The id of its departure, in hexadecimal.
    pub id: String,
    pub kind: Question,
    pub text: String,
    /// Whether the gaps of the backup name the same paths.
    pub(crate) unreadable: bool,
}

impl Asked {
    pub fn short_id(&self) -> String {
        self.id.parse().as_ref().map(SnapshotId::short).unwrap_or_default()
    }

    pub(super) fn finding(&self, subject: &Subject) -> Finding {
        let how = if self.kind.is_damage() { "found that" } else { "made an incomplete backup:" };
        questions::finding(
            subject.clone(),
            format!("{subject} {how} {}", self.text),
            self.kind,
            &self.short_id(),
        )
    }
}

/// The largest path of a departure.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq)]
pub struct Largest {
    /// The id of the departure, in hexadecimal.
    pub id: String,
    pub path: String,
    /// Of the whole departure.
    #[serde(default)]
    pub(crate) bytes: u64,
    #[serde(default)]
    pub(crate) at_ms: u64,
}

impl Largest {
    /// Adds it to the largest departures of the last days.
    pub(crate) fn add_to(self, all: &mut Vec<Largest>) {
        all.retain(|old| old.at_ms.abs_diff(self.at_ms) < KEEP_DELETED_MS);
        all.push(self);
        all.sort_by_key(|one| Reverse(one.bytes));
        all.truncate(NAMED_MAX);
    }
}
