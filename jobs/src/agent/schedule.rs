//! Recurring times: `OnCalendar` expressions of systemd.time(7) and the five fields of crontab(5).
//!
//! When daylight saving time ends, a repeated time of day counts once. When it begins, a skipped
//! time is delayed by the length of the gap. A schedule that fires every hour keeps doing so across
//! both changes.

use croner::Cron;
use croner::parser::CronParser;
use jiff::civil::{Date, date};
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};
use std::str::FromStr;

/// How far ahead to search. A schedule with no match by then is never due, such as 30 February.
const YEARS_AHEAD: i16 = 9;
/// A time that daylight saving has skipped is delayed by less than this.
const GAP_MAX: SignedDuration = SignedDuration::from_hours(3);
const WEEKDAYS: [&str; 7] = ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"];

/// A set of recurring times, to the minute.
#[derive(Clone, PartialEq, Debug)]
pub struct Schedule {
    times: Cron,
    /// Its days of the month count back from the end, the last being 1: systemd's `~`.
    from_end: Option<Cron>,
    /// `None` means local time.
    zone: Option<TimeZone>,
}

/// The error for text that is not a schedule.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} is not a schedule; write daily, Mon..Fri 02:30, *-*-01 04:00 or a crontab line such as \
     30 2 * * 1-5; a trailing time zone is written as Europe/Berlin, and must be installed"
)]
pub struct InvalidSchedule(String);

impl FromStr for Schedule {
    type Err = InvalidSchedule;
    fn from_str(text: &str) -> Result<Self, InvalidSchedule> {
        let mut words: Vec<&str> = text.split_whitespace().collect();
        let zone = words.last().and_then(|last| find_zone(last));
        words.truncate(words.len() - usize::from(zone.is_some()));
        let found = match words[..] {
            [word] => systemd(shorthand(word).unwrap_or(&words)),
            // If both the day and the weekday are given, one of them is enough.
            [_, _, day, _, weekday] => {
                cron(&words.join(" "), day.starts_with('*') || weekday.starts_with('*'))
                    .map(|times| Schedule { times, from_end: None, zone: None })
            }
            _ => systemd(&words),
        };
        found.map(|schedule| Schedule { zone, ..schedule }).ok_or_else(|| InvalidSchedule(text.into()))
    }
}

/// Expands a shorthand of systemd, or an `@` shorthand of cron.
fn shorthand(word: &str) -> Option<&'static [&'static str]> {
    Some(match word.to_ascii_lowercase().as_str() {
        "minutely" => &["*:*"],
        "hourly" | "@hourly" => &["*:00"],
        "daily" | "@daily" | "midnight" | "@midnight" => &["00:00"],
        "weekly" => &["Mon"],
        "@weekly" => &["Sun"],
        "monthly" | "@monthly" => &["*-*-01"],
        "quarterly" => &["*-01,04,07,10-01"],
        "semiannually" | "semi-annually" => &["*-01,07-01"],
        "yearly" | "@yearly" | "annually" | "@annually" => &["*-01-01"],
        _ => return None,
    })
}

/// Looks up `UTC`, or a zone of the system's database such as `Europe/Berlin`.
fn find_zone(word: &str) -> Option<TimeZone> {
    let is_name = word.starts_with(|c: char| c.is_ascii_uppercase()) && !word.contains('.');
    match word {
        "UTC" | "utc" => Some(TimeZone::UTC),
        _ if is_name => TimeZone::get(word).ok().filter(|zone| !zone.is_unknown()),
        _ => None,
    }
}

fn cron(pattern: &str, needs_both_days: bool) -> Option<Cron> {
    let pattern =
        WEEKDAYS.iter().fold(pattern.to_lowercase(), |pattern, day| pattern.replace(day, &day[..3]));
    CronParser::builder().sloppy_ranges(true).dom_and_dow(needs_both_days).build().parse(&pattern).ok()
}

/// Translates `[weekdays] [date] [time]`.
fn systemd(words: &[&str]) -> Option<Schedule> {
    let mut rest = words.iter().copied().peekable();
    let weekdays = rest.next_if(|word| word.starts_with(char::is_alphabetic)).unwrap_or("*");
    let date = rest.next_if(|word| !word.contains(':')).unwrap_or("*-*");
    let time = rest.next().unwrap_or("0:0");
    if words.is_empty() || rest.next().is_some() {
        return None;
    }
    let (years, months, days) = match Vec::from_iter(date.split(['-', '~']))[..] {
        [years, months, days] => (years, months, days),
        [months, days] => ("*", months, days),
        _ => return None,
    };
    // Schedules have a resolution of one minute.
    let ([hours, minutes] | [hours, minutes, "00" | "0"]) = Vec::from_iter(time.split(':'))[..] else {
        return None;
    };
    let from_end = if date.ends_with(&format!("~{days}")) { Some(days_from_end(days)?) } else { None };
    let days = if from_end.is_some() { "*" } else { days };
    let weekdays = weekdays.trim_end_matches(',');
    let years = Vec::from_iter(years.split("..").map(full_year)).join("-");
    let pattern = format!("0 {minutes} {hours} {days} {months} {weekdays} {years}");
    Some(Schedule { times: cron(&pattern.replace("..", "-"), true)?, from_end, zone: None })
}

/// A year of systemd may have two digits.
fn full_year(text: &str) -> String {
    match text.parse() {
        Ok(year @ 0..70u32) => (year + 2_000).to_string(),
        Ok(year @ 70..100) => (year + 1_900).to_string(),
        _ => text.into(),
    }
}

/// A step runs towards the end: `07/1` is the last week.
fn days_from_end(text: &str) -> Option<Cron> {
    let days = match text.split_once('/').and_then(|(first, step)| first.parse().ok().zip(step.parse().ok()))
    {
        Some((first @ 1..=31u32, step)) => format!("{}-{first}/{step}", 1 + (first - 1).checked_rem(step)?),
        _ => text.replace("..", "-"),
    };
    cron(&format!("0 0 {days} * *"), true)
}

impl Schedule {
    /// The first scheduled time after `ms`, both in Unix milliseconds. `None` if there is none for
    /// years.
    pub(crate) fn after(&self, ms: u64, local: &TimeZone) -> Option<u64> {
        let zone = self.zone.as_ref().unwrap_or(local);
        let now = Timestamp::from_second((ms / 1_000) as i64).ok()?.to_zoned_datetime(zone.clone());
        let is_hourly = (0..24).all(|hour| self.times.pattern.hour_match(hour) == Ok(true));
        let times: Box<dyn Iterator<Item = _>> = if is_hourly {
            Box::new(self.times.iter_after(now.clone()))
        } else {
            let shown = self.times.iter_after(now.datetime().saturating_sub(GAP_MAX));
            Box::new(shown.filter_map(|time| time.to_zoned_datetime(zone.clone()).ok()))
        };
        let mut times = times.take_while(|time| time.year() <= now.year() + YEARS_AHEAD);
        let next = times.find(|time| *time > now && self.has_day(time.date()))?;
        u64::try_from(next.timestamp().as_millisecond()).ok()
    }

    fn has_day(&self, day: Date) -> bool {
        let mirrored = date(2000, 1, day.days_in_month() + 1 - day.day()).at(0, 0, 0, 0);
        self.from_end.as_ref().is_none_or(|days| days.is_time_matching(&mirrored) == Ok(true))
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use farshore_core::units::{parse_date, rfc3339};

    /// In 2026, it has summer time from 29 March, 01:00 UTC, to 25 October, 01:00 UTC.
    pub(crate) fn berlin() -> TimeZone {
        TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap()
    }

    fn times(text: &str, from: &str, count: usize) -> Vec<String> {
        let schedule: Schedule = text.parse().unwrap();
        let mut at = parse_date(from).unwrap() - 1;
        let next = || {
            at = schedule.after(at, &berlin()).unwrap();
            rfc3339(at)[..16].replace('T', " ")
        };
        std::iter::repeat_with(next).take(count).collect()
    }

    #[test]
    fn systemd_and_cron_name_the_same_times() {
        for (systemd, cron, from, first) in [
            ("daily", "0 0 * * *", "2026-01-01", "2026-01-01 23:00"),
            ("Mon..Fri 02:30", "30 2 * * 1-5", "2026-01-03", "2026-01-05 01:30"),
            ("Sat,Sun *:0/15", "*/15 * * * 6,7", "2026-01-05", "2026-01-09 23:00"),
            ("*-*-01,15 04:00", "0 4 1,15 * *", "2026-01-02", "2026-01-15 03:00"),
            ("*-02-29 12:00", "0 12 29 feb *", "2026-01-01", "2028-02-29 11:00"),
            ("Sun,Mon..Thu 12:00", "0 12 * * Sun-Thu", "2026-01-02", "2026-01-04 11:00"),
            ("Monday 1..3:00", "0 1-3 * * mon", "2026-01-05", "2026-01-05 00:00"),
            ("Mon,Fri..Sun 12:00", "0 12 * * 1,fri-sun", "2026-01-05", "2026-01-05 11:00"),
        ] {
            let found = times(systemd, from, 5);
            assert_eq!(found[0], first, "{systemd}");
            assert_eq!(found, times(cron, from, 5), "{systemd} and {cron}");
        }
        // The 13th and every Friday.
        assert_eq!(times("0 12 13 * fri", "2026-01-10", 2), ["2026-01-13 11:00", "2026-01-16 11:00"]);
    }

    #[test]
    fn shorthands_zones_and_days_from_the_end() {
        for (text, first) in [
            ("minutely", "2026-02-02 00:00"),
            ("@daily", "2026-02-02 23:00"),
            ("Daily UTC", "2026-02-02 00:00"),
            ("@weekly", "2026-02-07 23:00"),
            ("weekly", "2026-02-08 23:00"),
            ("quarterly", "2026-03-31 22:00"),
            ("semiannually", "2026-06-30 22:00"),
            ("Tue-Fri 02:00", "2026-02-03 01:00"),
            ("*-*~01 12:00", "2026-02-28 11:00"),
            ("Mon *-12~07/1 12:00", "2026-12-28 11:00"),
            ("26-12-31 02:00", "2026-12-31 01:00"),
        ] {
            assert_eq!(times(text, "2026-02-02", 1), [first], "{text}");
        }
        if std::path::Path::new("/usr/share/zoneinfo/Asia/Tokyo").exists() {
            assert_eq!(times("02:00 Asia/Tokyo", "2026-02-02", 1), ["2026-02-02 17:00"]);
        }
        assert!(
            "02:00 Europe/Atlantis".parse::<Schedule>().is_err() && "@reboot".parse::<Schedule>().is_err()
        );
    }

    #[test]
    fn daylight_saving_neither_skips_nor_repeats_a_time() {
        // 02:30 does not exist on 29 March, and comes twice on 25 October.
        let spring = times("02:30", "2026-03-28", 3);
        assert_eq!(spring, ["2026-03-28 01:30", "2026-03-29 01:30", "2026-03-30 00:30"]);
        let autumn = times("02:30", "2026-10-24", 3);
        assert_eq!(autumn, ["2026-10-24 00:30", "2026-10-25 00:30", "2026-10-26 01:30"]);
        for day in ["2026-03-29", "2026-10-25"] {
            let hours = times("hourly", day, 25);
            let all = (0..25)
                .map(|hour| rfc3339(parse_date(day).unwrap() + hour * 3_600_000)[..16].replace('T', " "));
            assert_eq!(hours, all.collect::<Vec<_>>());
        }
    }

    #[test]
    fn invalid_schedules_are_refused() {
        for bad in [
            "",
            "now",
            "25:00",
            "* * * *",
            "60 * * * *",
            "Fri..Mon 1:00",
            "1:2:3",
            "12:00 Mon",
            "*/0 * * * *",
            "a b c d e",
        ] {
            assert!(bad.parse::<Schedule>().is_err(), "{bad}");
        }
        let never: Schedule = "*-02-30 00:00".parse().unwrap();
        assert_eq!(never.after(0, &berlin()), None);
    }
}
