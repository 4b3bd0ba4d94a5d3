//! Points in local time that come again and again: `OnCalendar` of systemd.time(7), and the five fields of crontab(5).
//!
//! When clocks are put back, a time of day comes twice and counts once; when they are put forward, one that is left out comes at the end
//! of the gap. What happens every hour goes on every hour.

use farshore_core::units::{civil, first_of_month};
use std::str::FromStr;

/// Says how many minutes local time is ahead of UTC at a moment, given in Unix milliseconds.
pub type Offset<'a> = &'a dyn Fn(u64) -> i64;

const DAY_MIN: i64 = 24 * 60;
/// A calendar without any day within so many is empty, such as the 30th of February.
const DAYS_AHEAD: i64 = 9 * 366;

/// Points in time, to the minute. Sets are bits.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Calendar {
    /// First and last year; both inclusive.
    years: (i64, i64),
    months: u64,
    days: u64,
    /// Monday is bit 0.
    weekdays: u64,
    /// As cron has it: a day of the month or a day of the week is enough, if both are given.
    either: bool,
    hours: u64,
    minutes: u64,
}

/// Text that names no points in time.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is no schedule: write daily, Mon..Fri 02:30, *-*-01 04:00, or as in a crontab 30 2 * * 1-5")]
pub struct BadCalendar(String);

const WEEKDAYS: [&str; 7] = ["mon", "tue", "wed", "thu", "fri", "sat", "sun"];
const MONTHS: [&str; 12] =
    ["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"];

fn all(from: u32, to: u32) -> u64 {
    (from..=to).fold(0, |set, n| set | 1 << n)
}

/// One field: a list of numbers, ranges and steps. `between` is what stands in a range.
fn set(text: &str, (from, to): (u32, u32), between: &str, names: &[&str]) -> Option<u64> {
    let number = |text: &str| {
        let text = text.trim().to_lowercase();
        let named =
            names.iter().position(|name| text.len() >= 3 && (text == *name || is_long_name(&text, name)));
        let number = named.map(|at| at as u32 + from).or_else(|| text.parse().ok())?;
        (from..=to).contains(&number).then_some(number)
    };
    let mut set = 0;
    for part in text.split(',') {
        let (range, step) = match part.split_once('/') {
            Some((range, step)) => (range, step.parse::<u32>().ok().filter(|step| *step > 0)?),
            None => (part, 1),
        };
        let (first, last) = match range.split_once(between) {
            _ if range == "*" => (from, to),
            Some((first, last)) => (number(first)?, number(last)?),
            // A step alone goes on to the end.
            None if part.contains('/') => (number(range)?, to),
            None => (number(range)?, number(range)?),
        };
        if first > last {
            return None;
        }
        set |= (first..=last).step_by(step as usize).fold(0, |set, n| set | 1 << n);
    }
    Some(set)
}

/// `monday` for `mon`.
fn is_long_name(text: &str, short: &str) -> bool {
    const LONG: [&str; 7] = ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"];
    text.starts_with(short) && LONG.contains(&text)
}

impl FromStr for Calendar {
    type Err = BadCalendar;
    fn from_str(text: &str) -> Result<Self, BadCalendar> {
        let words: Vec<&str> = text.split_whitespace().collect();
        let found = match words[..] {
            ["hourly"] => systemd(&["*:00"]),
            ["daily"] => systemd(&["00:00"]),
            ["weekly"] => systemd(&["Mon", "00:00"]),
            ["monthly"] => systemd(&["*-*-01", "00:00"]),
            ["yearly" | "annually"] => systemd(&["*-01-01", "00:00"]),
            [minute, hour, day, month, weekday] => cron([minute, hour, day, month, weekday]),
            _ => systemd(&words),
        };
        found.ok_or_else(|| BadCalendar(text.into()))
    }
}

fn cron([minute, hour, day, month, weekday]: [&str; 5]) -> Option<Calendar> {
    // 0 and 7 are Sunday; its name is 7, unless it begins a range.
    let names = [&["0"][..], &WEEKDAYS].concat();
    let from_sunday = set(&weekday.to_lowercase().replace("sun-", "0-"), (0, 7), "-", &names)?;
    Some(Calendar {
        years: (0, i64::MAX),
        months: set(month, (1, 12), "-", &MONTHS)?,
        days: set(day, (1, 31), "-", &[])?,
        weekdays: (from_sunday >> 1 | from_sunday << 6) & all(0, 6),
        either: !day.starts_with('*') && !weekday.starts_with('*'),
        hours: set(hour, (0, 23), "-", &[])?,
        minutes: set(minute, (0, 59), "-", &[])?,
    })
}

/// `[weekdays] [date] [time]`, each of them once.
fn systemd(words: &[&str]) -> Option<Calendar> {
    let mut calendar = Calendar {
        years: (0, i64::MAX),
        months: all(1, 12),
        days: all(1, 31),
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
        } else if word.contains('-') {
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
                calendar.weekdays =
                    set(word, (0, 6), "..", &WEEKDAYS).filter(|_| word.starts_with(char::is_alphabetic))?
            }
            2 => {
                let parts: Vec<&str> = word.split('-').collect();
                let (year, month, day) = match parts[..] {
                    [year, month, day] => (year, month, day),
                    [month, day] => ("*", month, day),
                    _ => return None,
                };
                if year != "*" {
                    let (from, to) = year.split_once("..").unwrap_or((year, year));
                    calendar.years = (from.parse().ok()?, to.parse().ok()?);
                }
                calendar.months = set(month, (1, 12), "..", &[])?;
                calendar.days = set(day, (1, 31), "..", &[])?;
            }
            _ => {
                let parts: Vec<&str> = word.split(':').collect();
                let (hour, minute) = match parts[..] {
                    // Nobody needs a backup to the second.
                    [hour, minute] | [hour, minute, "00" | "0"] => (hour, minute),
                    _ => return None,
                };
                calendar.hours = set(hour, (0, 23), "..", &[])?;
                calendar.minutes = set(minute, (0, 59), "..", &[])?;
            }
        }
    }
    Some(calendar)
}

impl Calendar {
    /// The first point after a moment, both in Unix milliseconds; nothing if there is none for years.
    pub fn after(&self, ms: u64, offset: Offset<'_>) -> Option<u64> {
        let today = (ms as i64 / 60_000 + offset(ms)).div_euclid(DAY_MIN);
        let mut found: Option<(i64, u64)> = None;
        // A day later than the first one found, since clocks that are put back can change the order.
        for day in today - 1..today + DAYS_AHEAD {
            if found.is_some_and(|(at, _)| day > at + 1) {
                break;
            }
            let of_day = self.of_day(day, offset).into_iter().filter(|at| *at > ms).min();
            if let Some(at) = of_day {
                found = Some(found.map_or((day, at), |(first, best)| (first, best.min(at))));
            }
        }
        found.map(|(_, at)| at)
    }

    fn has_day(&self, day: i64) -> bool {
        let (year, month, date) = civil(day);
        debug_assert!(first_of_month(year, month) <= day);
        // 1970-01-01 was a Thursday.
        let (on_date, on_weekday) =
            (self.days >> date & 1 == 1, self.weekdays >> (day + 3).rem_euclid(7) & 1 == 1);
        let on_day = if self.either { on_date || on_weekday } else { on_date && on_weekday };
        (self.years.0..=self.years.1).contains(&year) && self.months >> month & 1 == 1 && on_day
    }

    /// All points of a day, counted from 1970-01-01 in local time.
    fn of_day(&self, day: i64, offset: Offset<'_>) -> Vec<u64> {
        if !self.has_day(day) {
            return Vec::new();
        }
        let minutes =
            (0..DAY_MIN).filter(|m| self.hours >> (m / 60) & 1 == 1 && self.minutes >> (m % 60) & 1 == 1);
        minutes.flat_map(|minute| self.moments(day * DAY_MIN + minute, offset)).collect()
    }

    /// When clocks show this minute of local time: once, twice or never.
    fn moments(&self, local: i64, offset: Offset<'_>) -> Vec<u64> {
        let ms = |minute: i64| u64::try_from(minute.saturating_mul(60_000)).unwrap_or(0);
        // Offsets a day before and after are those on both sides of a change.
        let (before, after) = (offset(ms(local - DAY_MIN)), offset(ms(local + DAY_MIN)));
        let mut shown: Vec<u64> = [before, after]
            .into_iter()
            .filter(|known| offset(ms(local - known)) == *known)
            .map(|known| ms(local - known))
            .collect();
        shown.sort_unstable();
        shown.dedup();
        let hourly = self.hours == all(0, 23);
        match shown.len() {
            // Left out by the clocks: it comes as much later as they were put forward.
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
    pub fn berlin(ms: u64) -> i64 {
        let at = |date| parse_date(date).unwrap() + 3_600_000;
        if (at("2026-03-29")..at("2026-10-25")).contains(&ms) { 120 } else { 60 }
    }

    fn times(text: &str, from: &str, count: usize) -> Vec<String> {
        let calendar: Calendar = text.parse().unwrap();
        let mut at = parse_date(from).unwrap() - 1;
        let next = || {
            at = calendar.after(at, &berlin).unwrap();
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
    fn clocks_that_change_neither_lose_nor_double_a_time() {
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
    fn what_names_no_time_is_refused() {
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
            assert!(bad.parse::<Calendar>().is_err(), "{bad}");
        }
        let never: Calendar = "*-02-30 00:00".parse().unwrap();
        assert_eq!(never.after(0, &berlin), None);
    }
}
