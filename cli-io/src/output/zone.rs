//! Parses and formats times in the local time zone.
//!
//! File times can lie outside the years -9999 to 9999 that jiff supports. The Gregorian calendar
//! repeats every 400 years, so such dates are shifted into its range by whole cycles.

pub use farshore_client::local::utc_offset_min;
use farshore_core::units::date_time;
use jiff::Timestamp;
use jiff::civil::{Date, Time};
use jiff::tz::TimeZone;

/// Years and seconds in one cycle of the Gregorian calendar.
const CYCLE_YEARS: i64 = 400;
const CYCLE_SECS: i64 = 146_097 * 86_400;

/// Like [`parse_signed_time`], but rejects times before 1970.
pub fn parse_time(text: &str) -> Result<u64, String> {
    u64::try_from(parse_signed_time(text)?).map_err(|_| format!("{text:?} is before 1970"))
}

/// Reads a date, or a date and a time of day, as Unix milliseconds. It takes every form that this
/// program prints, and restic's: `2026-11-20` or `20.11.2026`, then `15:59`, `15:59:59` or
/// `15:59:59.123`, then `Z`, `UTC`, `+01:00` or `+0100`. Without a zone it is local time.
pub fn parse_signed_time(text: &str) -> Result<i64, String> {
    let bad = || {
        format!(
            "{text:?} is not a valid time: use 2026-11-20, \"2026-11-20 15:59:59\" or 2026-11-20T15:59:59Z"
        )
    };
    parse_unix_ms(&text.trim().to_ascii_uppercase()).ok_or_else(bad)
}

fn parse_unix_ms(text: &str) -> Option<i64> {
    let (date, rest) = text.split_once([' ', 'T']).unwrap_or((text, ""));
    let rest = rest.trim_start();
    let (time, zone) =
        rest.split_at(rest.find(|c: char| !c.is_ascii_digit() && !":.".contains(c)).unwrap_or(rest.len()));
    let (date, cycles) = parse_date(date)?;
    let time = if time.is_empty() { Time::midnight() } else { parse_time_of_day(time)? };
    let as_utc = TimeZone::UTC.to_timestamp(date.to_datetime(time)).ok()?;
    let wall_ms = as_utc.as_millisecond() + cycles * CYCLE_SECS * 1_000;
    let offset_secs = match zone.trim() {
        "" => offset_at_wall_time(wall_ms.div_euclid(1_000)),
        zone => parse_offset(zone)?,
    };
    Some(wall_ms - 1_000 * offset_secs)
}

/// Parses an unsigned number with this many digits.
fn parse_digits(text: &str, digits: std::ops::RangeInclusive<usize>) -> Option<i64> {
    if digits.contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_digit()) {
        text.parse().ok()
    } else {
        None
    }
}

/// Returns the equivalent date in the years 2000 to 2399, and the cycles from there to the real
/// one.
fn parse_date(date: &str) -> Option<(Date, i64)> {
    let (sign, date) = date.strip_prefix('-').map_or((1, date), |date| (-1, date));
    let (year, month, day) = match date.split(['-', '.']).collect::<Vec<_>>()[..] {
        [day, month, year] if !date.contains('-') => (year, month, day),
        [year, month, day] => (year, month, day),
        _ => return None,
    };
    let year = sign * parse_digits(year, 4..=6)?;
    let month = parse_digits(month, 1..=2)?;
    let day = parse_digits(day, 1..=2)?;
    let date = Date::new(2000 + year.rem_euclid(CYCLE_YEARS) as i16, month as i8, day as i8).ok()?;
    Some((date, (year - 2000).div_euclid(CYCLE_YEARS)))
}

fn parse_time_of_day(text: &str) -> Option<Time> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, "0"));
    let nanos = parse_digits(fraction, 1..=9)? * 10i64.pow(9 - fraction.len() as u32);
    let fields = whole.split(':').map(|field| Some(parse_digits(field, 1..=2)? as i8));
    match fields.collect::<Option<Vec<_>>>()?[..] {
        [hours, minutes] if whole == text => Time::new(hours, minutes, 0, 0).ok(),
        [hours, minutes, seconds] => Time::new(hours, minutes, seconds, nanos as i32).ok(),
        _ => None,
    }
}

/// Parses a zone suffix into seconds ahead of UTC.
fn parse_offset(zone: &str) -> Option<i64> {
    let (sign, digits) = match zone.split_at_checked(1)? {
        _ if ["Z", "UTC", "GMT"].contains(&zone) => return Some(0),
        ("+", digits) => (1, digits),
        ("-", digits) => (-1, digits),
        _ => return None,
    };
    let both = parse_digits(&digits.replacen(':', "", 1), 4..=4)
        .or_else(|| Some(parse_digits(digits, 2..=2)? * 100))?;
    (both / 100 < 24 && both % 100 < 60).then_some(sign * (both / 100 * 3_600 + both % 100 * 60))
}

/// The offset at the moment when local clocks show this time. Near a daylight saving change the
/// first guess is wrong, so the offset is looked up twice.
fn offset_at_wall_time(wall_secs: i64) -> i64 {
    offset_at(wall_secs - offset_at(wall_secs))
}

/// Seconds that local time is ahead of UTC at a Unix time.
fn offset_at(unix_secs: i64) -> i64 {
    let last = Timestamp::MAX.as_second();
    let in_range =
        if unix_secs > last { last - (last - unix_secs).rem_euclid(CYCLE_SECS) } else { unix_secs };
    farshore_client::time_zone::time_zone()
        .to_offset(Timestamp::from_second(in_range).unwrap_or(Timestamp::MIN))
        .seconds()
        .into()
}

/// Formats Unix milliseconds as `2026-11-20 15:59:59` in local time.
pub fn time(unix_ms: u64) -> String {
    signed_time((unix_ms / 1_000) as i64)
}

/// Like [`time`] for Unix seconds, which may lie before 1970.
pub fn signed_time(unix_secs: i64) -> String {
    date_time(unix_secs.saturating_add(offset_at(unix_secs)), ' ')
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
    fn leap_days_are_checked_in_every_year() {
        for (year, is_leap) in
            [("2000", true), ("2100", false), ("1896", true), ("-0004", true), ("10100", false)]
        {
            assert_eq!(parse_signed_time(&format!("{year}-02-29")).is_ok(), is_leap, "{year}");
        }
        assert_eq!(parse_signed_time("1969-12-31 23:59:59.9999Z"), Ok(-1));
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
