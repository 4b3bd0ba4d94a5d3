//! Formats what is kept of the files that have left a job.

use super::json::{Id, Time};
use super::text::count;
use super::zone;
use farshore_core::retention::{Departure, Question};
use schemars::JsonSchema;
use serde::Serialize;

/// The files that one backup has found to have left.
#[derive(Serialize, JsonSchema)]
pub struct DepartureJson {
    /// The snapshot that has them, and nothing else.
    id: Id,
    /// Their size in bytes, without those that were only renamed.
    bytes: u64,
    /// When a backup first lacked them.
    left: Time,
    /// When they expire; null while a question holds them.
    expires: Option<Time>,
    /// What that backup has asked about them: `unsaved`, `missing`, `collapsed` or `encrypted`; otherwise null.
    question: Option<&'static str>,
}

impl From<&Departure> for DepartureJson {
    fn from(departure: &Departure) -> Self {
        DepartureJson {
            id: Id::new(departure.id),
            bytes: departure.bytes,
            left: Time::from_ms(departure.left_ms),
            expires: departure.expires_ms().map(Time::from_ms),
            question: departure.question.map(Question::as_str),
        }
    }
}

/// How long a departure stays.
pub fn kept_until(departure: &Departure) -> String {
    format!("until {}", departure.expires_ms().map_or("you give them up".into(), zone::time))
}

/// Says how many files have left since the last backup.
pub fn describe_departed(files: u64) -> String {
    format!(
        "{} left since the last backup; `farshore find --deleted` lists what is kept",
        count(files, "file")
    )
}
