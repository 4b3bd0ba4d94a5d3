//! Recurring times: `OnCalendar` expressions of systemd.time(7) and the five fields of crontab(5).
//!
//! When daylight saving time ends, a repeated time of day counts once. When it begins, a skipped
//! time is delayed by the length of the gap. A schedule that fires every hour keeps doing so across
//! both changes.

use farshore_core::units::{civil, first_of_month};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use std::str::FromStr;

/// Returns the UTC offset of local time, in minutes, at a Unix time in milliseconds.
pub type Offset<'a> = &'a dyn Fn(u64) -> i64;

const DAY_MIN: i64 = 24 * 60;
/// How far ahead to search. A schedule with no match by then is never due, such as 30 February.
const DAYS_AHEAD: i64 = 9 * 366;

/// A set of recurring times, to the minute. The sets of months, days and so on are bit masks.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Schedule {
    /// First and last year; both inclusive.
    years: (i64, i64),
    months: u64,
    days: u64,
    /// Whether days count back from the end of the month, the last being 1: systemd's `~`.
    from_end: bool,
    /// `None` means local time.
    zone: Option<TimeZone>,
    /// Monday is bit 0.
    weekdays: u64,
    /// Whether matching the day of the month or the weekday is enough. That is cron's rule when
    /// both are given.
    either: bool,
    hours: u64,
    minutes: u64,
}

/// The error for text that is not a schedule.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} is not a schedule; write daily, Mon..Fri 02:30, *-*-01 04:00 or a crontab line such as \
     30 2 * * 1-5; a trailing time zone is written as Europe/Berlin, and must be installed"
)]
pub struct InvalidSchedule(String);

const WEEKDAYS: [&str; 7] = ["mon", "tue", "wed", "thu", "fri", "sat", "sun"];
const MONTHS: [&str; 12] =
    ["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"];

fn all(from: u32, to: u32) -> u64 {
    (from..=to).fold(0, |mask, n| mask | 1 << n)
}

/// Parses one field, a list of numbers, ranges and steps, into a bit mask. `between` separates the
/// ends of a range.
fn parse_field(text: &str, (from, to): (u32, u32), between: &str, names: &[&str]) -> Option<u64> {
    let number = |text: &str| {
        let text = text.trim().to_lowercase();
        let named =
            names.iter().position(|name| text.len() >= 3 && (text == *name || is_long_name(&text, name)));
        let number = named.map(|at| at as u32 + from).or_else(|| text.parse().ok())?;
        (from..=to).contains(&number).then_some(number)
    };
    let mut mask = 0;
    for part in text.split(',') {
        let (range, step) = match part.split_once('/') {
            Some((range, step)) => (range, step.parse::<u32>().ok().filter(|step| *step > 0)?),
            None => (part, 1),
        };
        let (first, last) = match range.split_once(between) {
            _ if range == "*" => (from, to),
            Some((first, last)) => (number(first)?, number(last)?),
            // A step without a range runs to the end.
            None if part.contains('/') => (number(range)?, to),
            None => (number(range)?, number(range)?),
        };
        if first > last {
            return None;
        }
        mask |= (first..=last).step_by(step as usize).fold(0, |mask, n| mask | 1 << n);
    }
    Some(mask)
}

/// Whether `text` is the full weekday name for `short`, such as `monday` for `mon`.
fn is_long_name(text: &str, short: &str) -> bool {
    const LONG: [&str; 7] = ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"];
    text.starts_with(short) && LONG.contains(&text)
}

impl FromStr for Schedule {
    type Err = InvalidSchedule;
    fn from_str(text: &str) -> Result<Self, InvalidSchedule> {
        let mut words: Vec<&str> = text.split_whitespace().collect();
        let zone = words.last().and_then(|last| find_zone(last));
        words.truncate(words.len() - usize::from(zone.is_some()));
        let found = match words[..] {
            [word] => systemd(shorthand(word).unwrap_or(&words)),
            [minute, hour, day, month, weekday] => cron([minute, hour, day, month, weekday]),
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

/// Parses a year of systemd, which may have two digits.
fn year(text: &str) -> Option<i64> {
    Some(match text.parse().ok()? {
        year @ 0..70 => year + 2_000,
        year @ 70..100 => year + 1_900,
        year => year,
    })
}

/// Parses days counted from the end of the month. A step runs towards the end: `07/1` is the last
/// week.
fn parse_days_from_end(text: &str) -> Option<u64> {
    match text.split_once('/').filter(|(first, _)| !first.contains(['.', ','])) {
        Some((first, step)) => {
            let first: u32 = first.parse().ok().filter(|first| (1..=31).contains(first))?;
            let step = step.parse().ok().filter(|step| *step > 0)?;
            Some((1..=first).rev().step_by(step).fold(0, |mask, n| mask | 1 << n))
        }
        None => parse_field(text, (1, 31), "..", &[]),
    }
}

fn cron([minute, hour, day, month, weekday]: [&str; 5]) -> Option<Schedule> {
    // Both 0 and 7 are Sunday. The name means 7, unless it starts a range.
    let names = [&["0"][..], &WEEKDAYS].concat();
    let from_sunday = parse_field(&weekday.to_lowercase().replace("sun-", "0-"), (0, 7), "-", &names)?;
    Some(Schedule {
        years: (0, i64::MAX),
        months: parse_field(month, (1, 12), "-", &MONTHS)?,
        days: parse_field(day, (1, 31), "-", &[])?,
        from_end: false,
        zone: None,
        weekdays: (from_sunday >> 1 | from_sunday << 6) & all(0, 6),
        either: !day.starts_with('*') && !weekday.starts_with('*'),
        hours: parse_field(hour, (0, 23), "-", &[])?,
        minutes: parse_field(minute, (0, 59), "-", &[])?,
    })
}

/// Parses `[weekdays] [date] [time]`, each at most once and in this order.
fn systemd(words: &[&str]) -> Option<Schedule> {
    let mut schedule = Schedule {
        years: (0, i64::MAX),
        months: all(1, 12),
        days: all(1, 31),
        from_end: false,
        zone: None,
        weekdays: all(0, 6),
        either: false,
        hours: 1,
        minutes: 1,
    };
    if words.is_empty() || words.len() > 3 {
        return None;
    }
    let mut last = 0;
    for word in words {
        let place = if word.contains(':') {
            3
        } else if !word.starts_with(char::is_alphabetic) {
            2
        } else {
            1
        };
        if place <= last {
            return None;
        }
        last = place;
        match place {
            1 => {
                schedule.weekdays =
                    parse_field(&word.trim_end_matches(',').replace('-', ".."), (0, 6), "..", &WEEKDAYS)?;
            }
            2 => {
                let parts: Vec<&str> = word.split(['-', '~']).collect();
                let (years, month, day) = match parts[..] {
                    [year, month, day] => (year, month, day),
                    [month, day] => ("*", month, day),
                    _ => return None,
                };
                if years != "*" {
                    let (from, to) = years.split_once("..").unwrap_or((years, years));
                    schedule.years = (year(from)?, year(to)?);
                }
                schedule.months = parse_field(month, (1, 12), "..", &[])?;
                schedule.from_end = word.ends_with(&format!("~{day}"));
                schedule.days = if schedule.from_end {
                    parse_days_from_end(day)?
                } else {
                    parse_field(day, (1, 31), "..", &[])?
                };
            }
            _ => {
                let parts: Vec<&str> = word.split(':').collect();
                let (hour, minute) = match parts[..] {
                    // Schedules have a resolution of one minute.
                    [hour, minute] | [hour, minute, "00" | "0"] => (hour, minute),
                    _ => return None,
                };
                schedule.hours = parse_field(hour, (0, 23), "..", &[])?;
                schedule.minutes = parse_field(minute, (0, 59), "..", &[])?;
            }
        }
    }
    Some(schedule)
}

/// The UTC offset of the local time zone, in minutes, at a Unix time in milliseconds.
pub(crate) fn local_offset_minutes(ms: u64) -> i64 {
    farshore_client::local::utc_offset_min(ms).unwrap_or(0).into()
}

fn zone_offset_minutes(zone: &TimeZone, ms: u64) -> i64 {
    let instant = Timestamp::from_second((ms / 1_000) as i64).unwrap_or(Timestamp::MAX);
    i64::from(zone.to_offset(instant).seconds() / 60)
}

impl Schedule {
    /// The first scheduled time after `ms`, both in Unix milliseconds. `None` if there is none for
    /// years.
    pub(crate) fn after(&self, ms: u64, offset: Offset<'_>) -> Option<u64> {
        let in_zone = |ms: u64| match &self.zone {
            Some(zone) => zone_offset_minutes(zone, ms),
            None => offset(ms),
        };
        let offset: Offset<'_> = &in_zone;
        let today = (ms as i64 / 60_000 + offset(ms)).div_euclid(DAY_MIN);
        let mut found: Option<(i64, u64)> = None;
        // Search one day past the first match: the end of daylight saving time can reorder times.
        for day in today - 1..today + DAYS_AHEAD {
            if found.is_some_and(|(at, _)| day > at + 1) {
                break;
            }
            let times_of_day = self.times_of_day(day, offset).into_iter().filter(|at| *at > ms).min();
            if let Some(at) = times_of_day {
                found = Some(found.map_or((day, at), |(first, best)| (first, best.min(at))));
            }
        }
        found.map(|(_, at)| at)
    }

    fn has_day(&self, day: i64) -> bool {
        let (year, month, date) = civil(day);
        assert!(first_of_month(year, month) <= day);
        let date = if self.from_end { first_of_month(year + month / 12, month % 12 + 1) - day } else { date };
        // 1970-01-01 was a Thursday.
        let on_date = self.days >> date & 1 == 1;
        let on_weekday = self.weekdays >> (day + 3).rem_euclid(7) & 1 == 1;
        let on_day = if self.either { on_date || on_weekday } else { on_date && on_weekday };
        (self.years.0..=self.years.1).contains(&year) && self.months >> month & 1 == 1 && on_day
    }

    /// All scheduled times of a day. Days count from 1970-01-01 in local time.
    fn times_of_day(&self, day: i64, offset: Offset<'_>) -> Vec<u64> {
        if !self.has_day(day) {
            return Vec::new();
        }
        let of_hour = Vec::from_iter((0..60).filter(|minute| self.minutes >> minute & 1 == 1));
        let hours = (0..24).filter(|hour| self.hours >> hour & 1 == 1);
        let minutes = hours.flat_map(|hour: i64| of_hour.iter().map(move |minute: &i64| hour * 60 + minute));
        // Looking up the local zone is slow, and most days are far from a change of offset.
        let [first, others @ ..] =
            [-1, 0, 1, 2].map(|days| offset(((day + days).max(0) * DAY_MIN * 60_000) as u64));
        let offset: Offset<'_> = if others == [first; 3] { &move |_| first } else { offset };
        minutes.flat_map(|minute| self.instants(day * DAY_MIN + minute, offset)).collect()
    }

    /// The instants at which to fire for this minute of local time: one, two or none.
    fn instants(&self, local: i64, offset: Offset<'_>) -> Vec<u64> {
        let ms = |minute: i64| u64::try_from(minute.saturating_mul(60_000)).unwrap_or(0);
        // The offsets a day earlier and a day later cover both sides of a transition.
        let before = offset(ms(local - DAY_MIN));
        let after = offset(ms(local + DAY_MIN));
        let mut shown: Vec<u64> = [before, after]
            .into_iter()
            .filter(|known| offset(ms(local - known)) == *known)
            .map(|known| ms(local - known))
            .collect();
        shown.sort_unstable();
        shown.dedup();
        let hourly = self.hours == all(0, 23);
        match shown.len() {
            // The time was skipped, so it is delayed by the length of the gap.
            0 if !hourly => vec![ms(local - before)],
            2 if !hourly => vec![shown[0]],
            _ => shown,
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use farshore_core::units::{parse_date, rfc3339};

    /// Central Europe in 2026: summer time from 29 March, 01:00 UTC, to 25 October, 01:00 UTC.
    pub(crate) fn berlin(ms: u64) -> i64 {
        let at = |date| parse_date(date).unwrap() + 3_600_000;
        if (at("2026-03-29")..at("2026-10-25")).contains(&ms) { 120 } else { 60 }
    }

    fn times(text: &str, from: &str, count: usize) -> Vec<String> {
        let schedule: Schedule = text.parse().unwrap();
        let mut at = parse_date(from).unwrap() - 1;
        let next = || {
            at = schedule.after(at, &berlin).unwrap();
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
        assert_eq!(never.after(0, &berlin), None);
    }
}
