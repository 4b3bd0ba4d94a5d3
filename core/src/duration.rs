//! The duration syntax: a sum of terms such as `90s`, `1h30m`, `2 weeks` or `1y 6mo`.
//!
//! A bare `m` means minutes in a length of time and months in a retention span, as in restic.
//! `jiff`'s parser cannot replace this one: it always reads `m` as minutes, needs units in
//! descending order, and refuses fractions of days or years.

use std::time::Duration;

const HOUR_MS: u64 = 3_600_000;
const DAY_MS: u64 = 24 * HOUR_MS;
/// Most decimal places of a number.
const DECIMALS_MAX: usize = 9;

/// The unit of a term.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Unit {
    Millis,
    Seconds,
    /// The ambiguous `m`.
    M,
    Minutes,
    Hours,
    Days,
    Weeks,
    Months,
    Years,
}

impl Unit {
    fn named(word: &str) -> Option<Unit> {
        Some(match word.to_ascii_lowercase().as_str() {
            // systemd reads a capital M as months, and people type it for minutes.
            "m" if word == "m" => Unit::M,
            "ms" | "msec" | "millisecond" | "milliseconds" => Unit::Millis,
            "s" | "sec" | "secs" | "second" | "seconds" => Unit::Seconds,
            "min" | "mins" | "minute" | "minutes" => Unit::Minutes,
            "h" | "hr" | "hrs" | "hour" | "hours" => Unit::Hours,
            "d" | "day" | "days" => Unit::Days,
            "w" | "wk" | "wks" | "week" | "weeks" => Unit::Weeks,
            "mo" | "mon" | "mos" | "month" | "months" => Unit::Months,
            "y" | "yr" | "yrs" | "year" | "years" => Unit::Years,
            _ => return None,
        })
    }

    /// The unit's fixed length, for use without a calendar.
    pub(crate) fn millis(self) -> u64 {
        match self {
            Unit::Millis => 1,
            Unit::Seconds => 1_000,
            Unit::M | Unit::Minutes => 60_000,
            Unit::Hours => HOUR_MS,
            Unit::Days => DAY_MS,
            Unit::Weeks => 7 * DAY_MS,
            Unit::Months => 30 * DAY_MS,
            Unit::Years => 365 * DAY_MS,
        }
    }
}

/// A decimal number with its unit.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Term {
    digits: u64,
    decimals: u32,
    pub unit: Unit,
}

impl Term {
    /// The number times `factor`; `None` unless that is a whole number and fits.
    pub(crate) fn times(self, factor: u64) -> Option<u64> {
        let product = u128::from(self.digits) * u128::from(factor);
        let scale = 10u128.pow(self.decimals);
        if product % scale == 0 { u64::try_from(product / scale).ok() } else { None }
    }
}

/// Splits a duration into its terms. A repeated unit is refused: it is most likely a typo.
pub(crate) fn terms(text: &str) -> Option<Vec<Term>> {
    let mut terms = Vec::<Term>::new();
    let mut rest = text.trim();
    if rest == "0" {
        return Some(vec![Term { digits: 0, decimals: 0, unit: Unit::Hours }]);
    }
    while !rest.is_empty() {
        let (term, after) = next_term(if terms.is_empty() { rest } else { skip_separator(rest) })?;
        if terms.iter().any(|earlier| earlier.unit == term.unit) {
            return None;
        }
        terms.push(term);
        rest = after;
    }
    Some(terms)
}

fn skip_separator(text: &str) -> &str {
    let text = text.trim_start_matches(|c: char| c.is_whitespace() || c == ',' || c == '+');
    text.strip_prefix("and ").unwrap_or(text).trim_start()
}

fn next_term(text: &str) -> Option<(Term, &str)> {
    let (number, rest) = split_while(text, |c| c.is_ascii_digit() || c == '.');
    let (word, rest) = split_while(rest.trim_start(), |c| c.is_ascii_alphabetic());
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    if fraction.len() > DECIMALS_MAX {
        return None;
    }
    let digits = format!("{whole}{fraction}").parse().ok()?;
    Some((Term { digits, decimals: fraction.len() as u32, unit: Unit::named(word)? }, rest))
}

fn split_while(text: &str, belongs: impl Fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(|c| !belongs(c)).unwrap_or(text.len()))
}

/// Reads a length of time. A month has 30 days and a year 365.
pub(crate) fn parse(text: &str) -> Option<Duration> {
    let terms = terms(text).filter(|terms| !terms.is_empty())?;
    let add = |sum: u64, term: &Term| sum.checked_add(term.times(term.unit.millis())?);
    terms.iter().try_fold(0, add).map(Duration::from_millis)
}

/// Whether a duration uses the bare `m`, which its author may have meant as months.
pub(crate) fn has_bare_m(text: &str) -> bool {
    terms(text).is_some_and(|terms| terms.iter().any(|term| term.unit == Unit::M))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn units_words_and_sums() {
        for (text, seconds) in [
            ("6m", 360),
            ("6mo", 180 * 86_400),
            (" 2 Weeks ", 14 * 86_400),
            ("1h30m", 5_400),
            ("1.5H", 5_400),
            ("1 hour and 30 minutes", 5_400),
            ("1y, 1d + 1s", 366 * 86_400 + 1),
            ("0", 0),
        ] {
            assert_eq!(parse(text), Some(Duration::from_secs(seconds)), "{text}");
        }
        for bad in ["", "15", "h", "6M", "1h1h", "1,5h", "-1h", "1.2.3h", "1h and", "0.1ms", "99999999999y"] {
            assert_eq!(parse(bad), None, "{bad}");
        }
        assert!(has_bare_m("1y6m") && !has_bare_m("6mo") && !has_bare_m("6min"));
    }
}
