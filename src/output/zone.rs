//! Local time: how far it is from UTC, since retention counts the days of the place where a snapshot was made, and times as
//! people type and read them.

pub use farshore_client::local::utc_offset_min;
use farshore_client::local::utc_offset_secs;
use farshore_core::units::{civil, date_time, first_of_month};

/// Like [`parse_signed_time`], for a moment that cannot lie before 1970.
pub fn parse_time(text: &str) -> Result<u64, String> {
    u64::try_from(parse_signed_time(text)?).map_err(|_| format!("{text:?} is before 1970"))
}

/// Reads a date, or a date and a time of day, as Unix milliseconds. It takes every form that this
/// program prints, and restic's: `2026-11-20` or `20.11.2026`, then `15:59`, `15:59:59` or
/// `15:59:59.123`, then `Z`, `UTC`, `+01:00` or `+0100`. Without a zone it is local time.
pub fn parse_signed_time(text: &str) -> Result<i64, String> {
    let bad =
        || format!("{text:?} is no time: give 2026-11-20, \"2026-11-20 15:59:59\" or 2026-11-20T15:59:59Z");
    moment(&text.trim().to_ascii_uppercase()).ok_or_else(bad)
}

fn moment(text: &str) -> Option<i64> {
    let (date, rest) = text.split_once([' ', 'T']).unwrap_or((text, ""));
    let rest = rest.trim_start();
    let (time, zone) =
        rest.split_at(rest.find(|c: char| !c.is_ascii_digit() && !":.".contains(c)).unwrap_or(rest.len()));
    let shown_ms = day(date)? * 86_400_000 + if time.is_empty() { 0 } else { time_of_day_ms(time)? };
    let offset_secs = match zone.trim() {
        "" => local_offset(shown_ms.div_euclid(1_000)),
        zone => zone_offset(zone)?,
    };
    Some(shown_ms - 1_000 * offset_secs)
}

/// A number of so many digits.
fn number(text: &str, digits: std::ops::RangeInclusive<usize>) -> Option<i64> {
    text.parse()
        .ok()
        .filter(|_| digits.contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_digit()))
}

/// Days since 1970-01-01.
fn day(date: &str) -> Option<i64> {
    let (sign, date) = date.strip_prefix('-').map_or((1, date), |date| (-1, date));
    let (year, month, day) = match date.split(['-', '.']).collect::<Vec<_>>()[..] {
        [day, month, year] if !date.contains('-') => (year, month, day),
        [year, month, day] => (year, month, day),
        _ => return None,
    };
    let (year, month, day) = (sign * number(year, 4..=6)?, number(month, 1..=2)?, number(day, 1..=2)?);
    Some(first_of_month(year, month) + day - 1).filter(|days| civil(*days) == (year, month, day))
}

fn time_of_day_ms(text: &str) -> Option<i64> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, "0"));
    let fields: Vec<i64> = whole.split(':').map(|field| number(field, 1..=2)).collect::<Option<_>>()?;
    let seconds = match fields[..] {
        [hours @ 0..24, minutes @ 0..60] if whole == text => hours * 3_600 + minutes * 60,
        [hours @ 0..24, minutes @ 0..60, seconds @ 0..60] => hours * 3_600 + minutes * 60 + seconds,
        _ => return None,
    };
    Some(seconds * 1_000 + number(fraction, 1..=9)? * 1_000 / 10i64.pow(fraction.len() as u32))
}

/// Seconds that a zone is ahead of UTC.
fn zone_offset(zone: &str) -> Option<i64> {
    let (sign, digits) = match zone.split_at_checked(1)? {
        _ if ["Z", "UTC", "GMT"].contains(&zone) => return Some(0),
        ("+", digits) => (1, digits),
        ("-", digits) => (-1, digits),
        _ => return None,
    };
    let both = number(&digits.replacen(':', "", 1), 4..=4).or_else(|| Some(number(digits, 2..=2)? * 100))?;
    (both / 100 < 24 && both % 100 < 60).then_some(sign * (both / 100 * 3_600 + both % 100 * 60))
}

/// The offset at the moment when local clocks show this time. Near a change of the clocks that is
/// not the offset of the first guess.
fn local_offset(shown_secs: i64) -> i64 {
    let offset = |at: i64| utc_offset_secs(at).unwrap_or(0);
    offset(shown_secs - offset(shown_secs))
}

/// `2026-11-20 15:59:59` in local time.
pub fn time(unix_ms: u64) -> String {
    signed_time((unix_ms / 1_000) as i64)
}

/// The same for Unix seconds, which may lie before 1970.
pub fn signed_time(unix_secs: i64) -> String {
    date_time(unix_secs.saturating_add(utc_offset_secs(unix_secs).unwrap_or(0)), ' ')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_printed_time_is_read_back() {
        for text in [
            "2026-11-20T15:59:59.999Z",
            "2026-11-20T15:59:59.999000000Z",
            "2026-11-20 15:59:59.999 UTC",
            "2026-11-20T16:59:59.999+01:00",
            "2026-11-20 10:29:59.999 -0530",
        ] {
            assert_eq!(parse_time(text), Ok(1_795_190_399_999), "{text}");
        }
        for secs in [-152_391_233, 253_402_387_200, -62_200_000_000] {
            assert_eq!(parse_signed_time(&signed_time(secs)), Ok(secs * 1_000));
        }
    }

    #[test]
    fn times_are_read_in_restics_forms_and_shown_again() {
        for (text, shown) in [
            ("2026-11-20", "2026-11-20 00:00:00"),
            ("20.11.2026", "2026-11-20 00:00:00"),
            ("2026-11-20 15:59", "2026-11-20 15:59:00"),
            (" 2026-11-20T15:59:58 ", "2026-11-20 15:59:58"),
            ("20.11.2026 15:59:58", "2026-11-20 15:59:58"),
        ] {
            assert_eq!(parse_time(text).map(time).as_deref(), Ok(shown), "{text}");
        }
        for bad in [
            "",
            "now",
            "2026-11-31",
            "2026-11-20 24:00",
            "2026-11-20 15:59 CET",
            "1969-12-30",
            "2026-11-20 15",
            "2026-11-20 1:2:3:4",
            "1.2",
        ] {
            assert!(parse_time(bad).is_err(), "{bad}");
        }
    }
}
