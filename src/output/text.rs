//! Formats counts, durations, file modes and prices.

use farshore_core::units::date_time;

/// Formats a time as `2026-11-20 15:59:59` in UTC.
pub fn time(unix_ms: u64) -> String {
    date_time((unix_ms / 1_000) as i64, ' ')
}

/// Formats a file type and mode as `ls -l` does.
pub fn permissions(kind: char, mode: u32) -> String {
    let mut text = String::from(kind);
    for (shift, special, letter) in [(6, 0o4000, 's'), (3, 0o2000, 's'), (0, 0o1000, 't')] {
        let bits = mode >> shift;
        text.push(if bits & 4 != 0 { 'r' } else { '-' });
        text.push(if bits & 2 != 0 { 'w' } else { '-' });
        text.push(match (bits & 1 != 0, mode & special != 0) {
            (true, true) => letter,
            (false, true) => letter.to_ascii_uppercase(),
            (true, false) => 'x',
            (false, false) => '-',
        });
    }
    text
}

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
pub(crate) fn period(ms: u64) -> String {
    let unit_ms = [86_400_000, 3_600_000, 60_000].into_iter().find(|unit| ms >= 2 * unit).unwrap_or(1_000);
    span(ms.saturating_add(unit_ms / 2))
}

/// Formats an age, such as `5 min ago`.
pub fn ago(ms: u64) -> String {
    format!("{} ago", span(ms))
}

/// Converts millionths of a currency unit to the number that JSON output has.
pub fn price(micros: u64) -> f64 {
    micros as f64 / 1e6
}

/// Formats millionths of a currency unit as a decimal amount.
pub fn money(micros: u64) -> String {
    let text = format!("{}.{:06}", micros / 1_000_000, micros % 1_000_000);
    let cut = text.trim_end_matches('0');
    // Keeps at least two decimal places.
    let places = cut.len().max(text.len() - 4);
    text[..places].into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn permissions_read_like_ls() {
        assert_eq!(permissions('d', 0o755), "drwxr-xr-x");
        assert_eq!(permissions('-', 0o4711), "-rws--x--x");
        assert_eq!(permissions('-', 0o1640), "-rw-r----T");
    }
}
