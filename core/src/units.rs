//! Formatting and parsing of sizes, durations and dates.

use bytesize::ByteSize;
use jiff::SignedDuration;
use jiff::civil::{Date, DateTime, date};
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

/// A number of bytes, shown with binary units.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Bytes(pub u64);

/// Milliseconds of a day without leap seconds.
pub const DAY_MS: u64 = 86_400_000;

impl fmt::Display for Bytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.3}", ByteSize(self.0).display().iec())
    }
}

/// Saturating sum of untrusted numbers. With wrapping, one node's report could cancel the damage
/// that another reports.
pub fn total(numbers: impl IntoIterator<Item = u64>) -> u64 {
    numbers.into_iter().fold(0, u64::saturating_add)
}

/// Text that is not a size or a duration.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not {expected}")]
pub struct BadUnit {
    text: String,
    expected: &'static str,
}

impl FromStr for Bytes {
    type Err = BadUnit;
    /// Reads `4096`, `64K`, `32MiB`, `1.5G`; all units are powers of 1024.
    fn from_str(text: &str) -> Result<Self, BadUnit> {
        let lower = text.trim().to_ascii_lowercase();
        let bare = lower.trim_end_matches('b').trim_end_matches('i');
        let unit = if bare.ends_with(['k', 'm', 'g', 't', 'p', 'e']) { "ib" } else { "b" };
        // The library saturates.
        let size = format!("{bare}{unit}").parse().ok().filter(|size: &ByteSize| size.0 < u64::MAX);
        size.map(|size| Bytes(size.0))
            .ok_or_else(|| BadUnit { text: text.into(), expected: "a size such as 512M or 1.5GiB" })
    }
}

/// Reads a length of time in the syntax of [`crate::duration`], such as `90s`, `1h30m` or `2
/// weeks`.
pub fn parse_duration(text: &str) -> Result<Duration, BadUnit> {
    let expected = "a duration such as 90s, 15m, 1h30m, 30d, 2w, 6mo or 1y";
    crate::duration::parse(text).ok_or_else(|| BadUnit { text: text.into(), expected })
}

/// Reads how long a lock lasts. A bare `m` is refused: it means months in a retention span, and a lock of
/// minutes protects nothing, while one of months may be impossible to shorten.
pub fn parse_lock_duration(text: &str) -> Result<Duration, BadUnit> {
    if crate::duration::has_bare_m(text) {
        return Err(BadUnit {
            text: text.into(),
            expected: "clear: write mo for months, or min for minutes",
        });
    }
    parse_duration(text)
}

/// Writes seconds as `0:07` or `2:15:03`, as restic does.
pub fn clock(seconds: u64) -> String {
    let h = seconds / 3600;
    let m = seconds / 60 % 60;
    let s = seconds % 60;
    if h > 0 { format!("{h}:{m:02}:{s:02}") } else { format!("{m}:{s:02}") }
}

const DAY_SECS: i64 = 86_400;
const EPOCH: DateTime = date(1970, 1, 1).at(0, 0, 0, 0);

// The Gregorian calendar repeats every 400 years. `jiff` ends at the year 9999, but file times and
// lock expiries do not, so the functions below split off whole cycles before they call it.
const CYCLE_YEARS: i64 = 400;
const CYCLE_DAYS: i64 = 146_097;

/// The (year, month, day) of a day counted from 1970-01-01, in the proleptic Gregorian calendar.
pub fn civil(day: i64) -> (i64, i64, i64) {
    let cycles = day.div_euclid(CYCLE_DAYS);
    let day = day.rem_euclid(CYCLE_DAYS);
    let date = EPOCH.date() + SignedDuration::from_secs(day * DAY_SECS);
    (cycles * CYCLE_YEARS + i64::from(date.year()), date.month().into(), date.day().into())
}

/// The day, counted from 1970-01-01, of the first of a month: the inverse of [`civil`].
/// A month outside 1 to 12 carries into the year.
pub fn first_of_month(year: i64, month: i64) -> i64 {
    let year = year + (month - 1).div_euclid(12);
    let month = (month - 1).rem_euclid(12) + 1;
    let cycles = year.div_euclid(CYCLE_YEARS);
    let year = year.rem_euclid(CYCLE_YEARS);
    cycles * CYCLE_DAYS + days_since_epoch(date(year as i16, month as i8, 1))
}

fn days_since_epoch(date: Date) -> i64 {
    date.duration_since(EPOCH.date()).as_secs() / DAY_SECS
}

/// Parses a date such as `2027-01-31` into the Unix milliseconds of its start in UTC.
pub fn parse_date(text: &str) -> Result<u64, BadUnit> {
    // `jiff` also accepts `20270131` and ignores a time of day. Allow only the canonical form.
    let date = text.parse::<Date>().ok().filter(|date| date.to_string() == text);
    let days = date.and_then(|date| u64::try_from(days_since_epoch(date)).ok());
    days.map(|days| days * DAY_MS)
        .ok_or_else(|| BadUnit { text: text.into(), expected: "a date such as 2027-01-31" })
}

/// Writes a Unix time in milliseconds as RFC 3339 in UTC.
pub fn rfc3339(unix_ms: u64) -> String {
    format!("{}.{:03}Z", date_time((unix_ms / 1_000) as i64, 'T'), unix_ms % 1_000)
}

/// Writes Unix seconds as `2026-11-20 15:59:59` with this separator. A year after 9999 has more
/// digits, and one before 0 has a sign.
pub fn date_time(unix_secs: i64, separator: char) -> String {
    let (year, month, day) = civil(unix_secs.div_euclid(DAY_SECS));
    let sign = if year < 0 { "-" } else { "" };
    let year = year.abs();
    let time = EPOCH.time().wrapping_add(SignedDuration::from_secs(unix_secs.rem_euclid(DAY_SECS)));
    format!("{sign}{year:04}-{month:02}-{day:02}{separator}{time}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes() {
        assert_eq!(Bytes(1536).to_string(), "1.500 KiB");
        assert_eq!(Bytes(u64::MAX).to_string(), "16.000 EiB");
        assert_eq!("32MiB".parse(), Ok(Bytes(32 << 20)));
        assert_eq!("1.5G".parse(), Ok(Bytes(3 << 29)));
        assert_eq!("7".parse(), Ok(Bytes(7)));
        assert!("-1".parse::<Bytes>().is_err());
        assert!(["1X", "17E", "99999999P", "", "k"].iter().all(|bad| bad.parse::<Bytes>().is_err()));
        assert_eq!(["64K", "64 kB", " 64kib "].map(|text| text.parse().ok()), [Some(Bytes(64 << 10)); 3]);
    }

    #[test]
    fn times() {
        assert_eq!(rfc3339(0), "1970-01-01T00:00:00.000Z");
        assert_eq!(rfc3339(951_782_400_000), "2000-02-29T00:00:00.000Z");
        assert_eq!(rfc3339(1_795_190_399_999), "2026-11-20T15:59:59.999Z");
        assert_eq!(date_time(-1, ' '), "1969-12-31 23:59:59");
        assert_eq!(date_time(253_402_300_800, 'T'), "10000-01-01T00:00:00");
        assert_eq!(date_time(-62_167_219_201, ' '), "-0001-12-31 23:59:59");
        let mut dates = (-800_000..800_000).map(civil);
        let mut before = dates.next().unwrap();
        for (day, date) in (-799_999..).zip(dates) {
            let (year, month, day_of_month) = date;
            assert_eq!(first_of_month(year, month) + day_of_month - 1, day);
            assert!(date > before, "{date:?}");
            before = date;
        }
        assert_eq!(parse_date("2026-11-20").map(rfc3339).unwrap(), "2026-11-20T00:00:00.000Z");
        assert_eq!(parse_date("1970-01-01"), Ok(0));
        for bad in
            ["", "2026", "2026-13-01", "2026-02-30", "2026-2-3", "1969-12-31", "2026-01-+1", "2026-01-01T"]
        {
            assert!(parse_date(bad).is_err(), "{bad}");
        }
        assert_eq!(clock(8103), "2:15:03");
        assert_eq!(parse_duration("15m"), Ok(Duration::from_secs(900)));
        assert!(parse_duration("15").is_err());
    }

    #[test]
    fn times_beyond_the_range_of_jiff() {
        assert_eq!(rfc3339(u64::MAX), "584556019-04-03T14:25:51.615Z");
        assert_eq!(date_time(i64::MAX, 'T'), "292277026596-12-04T15:30:07");
        assert_eq!(date_time(i64::MIN, 'T'), "-292277022657-01-27T08:29:52");
        assert_eq!(parse_date("9999-12-31"), Ok(253_402_214_400_000));
        assert_eq!(first_of_month(2026, 13), first_of_month(2027, 1));
        for bad in ["20260101", "2026-01-01T00:00", "+002026-01-01", "-000001-01-01", "10000-01-01"] {
            assert!(parse_date(bad).is_err(), "{bad}");
        }
    }

    /// Hinnant's civil-from-days, as an independent reference.
    fn reference_date(day: i64) -> (i64, i64, i64) {
        let z = day + 719_468;
        let era = z.div_euclid(146_097);
        let doe = z.rem_euclid(146_097);
        let yoe = (doe - doe / 1_460 + doe / 36_524 - doe / 146_096) / 365;
        let doy = doe - (365 * yoe + yoe / 4 - yoe / 100);
        let mp = (5 * doy + 2) / 153;
        let month = if mp < 10 { mp + 3 } else { mp - 9 };
        (yoe + era * 400 + i64::from(month <= 2), month, doy - (153 * mp + 2) / 5 + 1)
    }

    #[test]
    fn dates_match_the_reference_over_whole_cycles() {
        for start in [i64::MIN / 2, -CYCLE_DAYS / 2, i64::MAX / 2] {
            for day in start..start + CYCLE_DAYS {
                let (year, month, day_of_month) = civil(day);
                assert_eq!((year, month, day_of_month), reference_date(day));
                assert_eq!(first_of_month(year, month) + day_of_month - 1, day);
            }
        }
    }
}
