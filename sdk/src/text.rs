//! Formats counts and durations for messages.

/// `1 pack`, `2 packs`, `3 repositories`.
pub fn count(number: u64, word: &str) -> String {
    match (number, word.strip_suffix('y')) {
        (1, _) => format!("1 {word}"),
        (_, Some(stem)) => format!("{number} {stem}ies"),
        _ => format!("{number} {word}s"),
    }
}

/// Formats a duration in a single unit, switching to the next at two minutes, hours or days.
pub fn span(ms: u64) -> String {
    match ms / 1_000 {
        seconds @ 0..120 => format!("{seconds} s"),
        seconds @ 120..7_200 => format!("{} min", seconds / 60),
        seconds @ 7_200..172_800 => format!("{} h", seconds / 3_600),
        seconds => format!("{} days", seconds / 86_400),
    }
}

/// Like [`span`] for a period or a deadline, which is rounded: a second less than a week is `7 days`.
pub fn period(ms: u64) -> String {
    let unit_ms = [86_400_000, 3_600_000, 60_000].into_iter().find(|unit| ms >= 2 * unit).unwrap_or(1_000);
    span(ms.saturating_add(unit_ms / 2))
}

/// Formats an age, such as `5 min ago`.
pub fn ago(ms: u64) -> String {
    format!("{} ago", span(ms))
}
