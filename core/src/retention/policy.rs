//! Retention policies in restic's terms, and their text form: `last=3 daily=7 within=1y6m`. The
//! same text is stored, sent and shown.

use crate::duration::{Term, Unit, terms};
use crate::id::{hex, unhex};
use crate::limits::RETENTION_BYTES_MAX;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// The bucket size of a rule, which keeps one snapshot per bucket.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Rule {
    /// Every snapshot is its own bucket.
    Last,
    /// The newest of an hour.
    Hourly,
    /// The newest of a day.
    Daily,
    /// The newest of an ISO week.
    Weekly,
    /// The newest of a month.
    Monthly,
    /// The newest of a year.
    Yearly,
}

impl Rule {
    /// All, in the order in which restic looks at them.
    pub(crate) const ALL: [Rule; 6] =
        [Rule::Last, Rule::Hourly, Rule::Daily, Rule::Weekly, Rule::Monthly, Rule::Yearly];

    /// The rule's name: `last`, `hourly` and so on.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Rule::Last => "last",
            Rule::Hourly => "hourly",
            Rule::Daily => "daily",
            Rule::Weekly => "weekly",
            Rule::Monthly => "monthly",
            Rule::Yearly => "yearly",
        }
    }
    /// `hour`, `day`, …
    pub(crate) fn period(self) -> &'static str {
        match self {
            Rule::Last => "moment",
            Rule::Hourly => "hour",
            Rule::Daily => "day",
            Rule::Weekly => "week",
            Rule::Monthly => "month",
            Rule::Yearly => "year",
        }
    }
}

/// How many a rule keeps: none, a number, or all of them.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Count(u32);

impl Count {
    /// The rule is not used.
    pub(crate) const NONE: Count = Count(0);
    /// All of them; restic's -1.
    pub(crate) const UNLIMITED: Count = Count(u32::MAX);

    /// The number; `None` if there is no limit.
    pub(crate) fn limit(self) -> Option<u32> {
        (self != Count::UNLIMITED).then_some(self.0)
    }
}

impl From<u32> for Count {
    fn from(count: u32) -> Self {
        Count(count)
    }
}

impl fmt::Display for Count {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.limit() {
            None => f.write_str("unlimited"),
            Some(count) => write!(f, "{count}"),
        }
    }
}

impl FromStr for Count {
    type Err = BadPolicy;
    fn from_str(text: &str) -> Result<Self, BadPolicy> {
        match text {
            "unlimited" => Ok(Count::UNLIMITED),
            _ => number(text).map(Count).ok_or_else(|| BadPolicy::Count(text.into())),
        }
    }
}

/// Parses plain digits below `u32::MAX`, which is reserved for "unlimited".
fn number(text: &str) -> Option<u32> {
    let digits = !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
    text.parse().ok().filter(|n| digits && *n < u32::MAX)
}

/// A length of time by the calendar, such as `2y5m7d3h`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[expect(missing_docs, reason = "the names say it")]
pub struct Span {
    pub years: u32,
    pub months: u32,
    pub days: u32,
    pub hours: u32,
}

impl Span {
    /// No time at all: the rule is not used.
    pub(crate) const ZERO: Span = Span { years: 0, months: 0, days: 0, hours: 0 };

    fn of_hours(hours: u64) -> Span {
        Span { days: (hours / 24).try_into().unwrap_or(u32::MAX), hours: (hours % 24) as u32, ..Span::ZERO }
    }
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if *self == Span::ZERO {
            return f.write_str("0h");
        }
        let parts = [(self.years, 'y'), (self.months, 'm'), (self.days, 'd'), (self.hours, 'h')];
        parts.into_iter().filter(|(n, _)| *n > 0).try_for_each(|(n, unit)| write!(f, "{n}{unit}"))
    }
}

impl FromStr for Span {
    type Err = BadPolicy;
    fn from_str(text: &str) -> Result<Self, BadPolicy> {
        let span = terms(text).and_then(|terms| terms.into_iter().try_fold(Span::ZERO, Span::plus));
        span.ok_or_else(|| BadPolicy::Span(text.into()))
    }
}

impl Span {
    /// Adds a term; `None` if it overflows, or is not a whole number of months or hours.
    fn plus(self, term: Term) -> Option<Span> {
        let hour_ms = Unit::Hours.millis();
        let mut span = self;
        let (field, amount) = match term.unit {
            Unit::Years if term.times(1).is_some() => (&mut span.years, term.times(1)?),
            Unit::Years => (&mut span.months, term.times(12)?),
            Unit::M | Unit::Months => (&mut span.months, term.times(1)?),
            Unit::Weeks if term.times(7).is_some() => (&mut span.days, term.times(7)?),
            Unit::Days if term.times(1).is_some() => (&mut span.days, term.times(1)?),
            unit => (&mut span.hours, term.times(unit.millis()).filter(|ms| ms % hour_ms == 0)? / hour_ms),
        };
        *field = field.checked_add(amount.try_into().ok()?).filter(|sum| *sum < u32::MAX)?;
        Some(span)
    }
}

/// A tag as nodes know it: a hash under a key they do not have.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash)]
pub struct TagHash(pub [u8; 8]);

impl fmt::Display for TagHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex(&self.0))
    }
}

impl FromStr for TagHash {
    type Err = BadPolicy;
    fn from_str(text: &str) -> Result<Self, BadPolicy> {
        unhex(text).map(TagHash).ok_or_else(|| BadPolicy::Tag(text.into()))
    }
}

/// Stands for a list without tags in the text of a policy.
const UNTAGGED: &str = "-";

/// What is to be kept. A snapshot stays if any of these keeps it.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Policy {
    /// Keeps this many of the newest snapshots.
    pub keep_last: Count,
    /// Keeps the newest snapshot in each of the last n hours that have one.
    pub keep_hourly: Count,
    /// The same for days.
    pub keep_daily: Count,
    /// The same for ISO weeks.
    pub keep_weekly: Count,
    /// The same for months.
    pub keep_monthly: Count,
    /// The same for years.
    pub keep_yearly: Count,
    /// Keeps all snapshots within this span of the newest.
    pub keep_within: Span,
    /// Keeps the newest snapshot of each hour within this span.
    pub keep_within_hourly: Span,
    /// Keeps the newest snapshot of each day within this span.
    pub keep_within_daily: Span,
    /// Keeps the newest snapshot of each ISO week within this span.
    pub keep_within_weekly: Span,
    /// Keeps the newest snapshot of each month within this span.
    pub keep_within_monthly: Span,
    /// Keeps the newest snapshot of each year within this span.
    pub keep_within_yearly: Span,
    /// All that have every tag of one of these lists; an empty list means those that have no tag.
    pub keep_tags: Vec<Vec<TagHash>>,
    /// How long the files that have left a job stay, in milliseconds. It keeps no snapshot.
    pub keep_deleted_ms: Option<u64>,
}

/// An invalid or oversized retention policy.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages say it")]
pub enum BadPolicy {
    #[error("{0:?} is not a count: give a number, or `unlimited`")]
    Count(String),
    #[error(
        "{0:?} is not a retention span: give years, months, weeks, days and whole hours, such as 2y5mo7d3h"
    )]
    Span(String),
    #[error("{0:?} is not a stored tag hash: expected 16 hexadecimal digits")]
    Tag(String),
    #[error("{0:?} is not a retention rule: write rules as in `last=3 daily=7 within=1y6m`, each once")]
    Word(String),
    #[error("a stored policy is at most {RETENTION_BYTES_MAX} bytes of text; name fewer tags")]
    TooLong,
}

impl Policy {
    /// The counting rules.
    pub(crate) fn counts(&self) -> [(Rule, Count); 6] {
        let of = |rule| match rule {
            Rule::Last => self.keep_last,
            Rule::Hourly => self.keep_hourly,
            Rule::Daily => self.keep_daily,
            Rule::Weekly => self.keep_weekly,
            Rule::Monthly => self.keep_monthly,
            Rule::Yearly => self.keep_yearly,
        };
        Rule::ALL.map(|rule| (rule, of(rule)))
    }
    /// The rules that look back from the newest; [`Rule::Last`] is the one that keeps everything in
    /// its span.
    pub(crate) fn spans(&self) -> [(Rule, Span); 6] {
        let of = |rule| match rule {
            Rule::Last => self.keep_within,
            Rule::Hourly => self.keep_within_hourly,
            Rule::Daily => self.keep_within_daily,
            Rule::Weekly => self.keep_within_weekly,
            Rule::Monthly => self.keep_within_monthly,
            Rule::Yearly => self.keep_within_yearly,
        };
        Rule::ALL.map(|rule| (rule, of(rule)))
    }
    fn count_mut(&mut self, rule: Rule) -> &mut Count {
        match rule {
            Rule::Last => &mut self.keep_last,
            Rule::Hourly => &mut self.keep_hourly,
            Rule::Daily => &mut self.keep_daily,
            Rule::Weekly => &mut self.keep_weekly,
            Rule::Monthly => &mut self.keep_monthly,
            Rule::Yearly => &mut self.keep_yearly,
        }
    }
    fn span_mut(&mut self, rule: Rule) -> &mut Span {
        match rule {
            Rule::Last => &mut self.keep_within,
            Rule::Hourly => &mut self.keep_within_hourly,
            Rule::Daily => &mut self.keep_within_daily,
            Rule::Weekly => &mut self.keep_within_weekly,
            Rule::Monthly => &mut self.keep_within_monthly,
            Rule::Yearly => &mut self.keep_within_yearly,
        }
    }

    /// Whether the policy has no rules. An empty policy removes nothing.
    pub fn is_empty(&self) -> bool {
        *self == Policy { keep_deleted_ms: self.keep_deleted_ms, ..Policy::default() }
    }

    /// Checks that the policy's text is short enough to store.
    pub fn check(&self) -> Result<(), BadPolicy> {
        if self.to_string().len() > RETENTION_BYTES_MAX { Err(BadPolicy::TooLong) } else { Ok(()) }
    }

    /// The policy as a sentence, in restic's words. `tag` gives a tag's name.
    pub fn describe(&self, tag: &dyn Fn(TagHash) -> String) -> String {
        let mut counted = Vec::new();
        for (rule, count) in self.counts().into_iter().filter(|(_, count)| *count != Count::NONE) {
            let word = if rule == Rule::Last { "latest" } else { rule.as_str() };
            let count = count.limit().map_or("all".into(), |n| n.to_string());
            counted.push(format!("{count} {word}"));
        }
        let mut parts = Vec::new();
        if !counted.is_empty() {
            parts.push(format!("{} snapshots", counted.join(", ")));
        }
        let spans = self.spans().into_iter().filter(|(_, span)| *span != Span::ZERO);
        for (rule, span) in spans {
            parts.push(match rule {
                Rule::Last => format!("all snapshots within {span} of the newest"),
                _ => format!("{} snapshots within {span}", rule.as_str()),
            });
        }
        if !self.keep_tags.is_empty() {
            let lists: Vec<String> = self.keep_tags.iter().map(|list| tag_list(list, tag)).collect();
            parts.push(format!("all snapshots with tags {}", lists.join(" or ")));
        }
        if let Some(ms) = self.keep_deleted_ms {
            parts.extend(parts.is_empty().then(|| "all snapshots".into()));
            parts.push(format!("deleted files for {}", Span::of_hours(ms.div_ceil(Unit::Hours.millis()))));
        }
        if parts.is_empty() { "keep everything".into() } else { format!("keep {}", parts.join(" and ")) }
    }
}

/// A list of tags as restic writes it.
pub(super) fn tag_list(list: &[TagHash], tag: &dyn Fn(TagHash) -> String) -> String {
    format!("[{}]", list.iter().map(|t| tag(*t)).collect::<Vec<_>>().join(", "))
}

impl fmt::Display for Policy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut words = Vec::new();
        for (rule, count) in self.counts().into_iter().filter(|(_, count)| *count != Count::NONE) {
            words.push(format!("{}={count}", rule.as_str()));
        }
        for (rule, span) in self.spans().into_iter().filter(|(_, span)| *span != Span::ZERO) {
            words.push(match rule {
                Rule::Last => format!("within={span}"),
                _ => format!("within-{}={span}", rule.as_str()),
            });
        }
        for list in &self.keep_tags {
            let tags: Vec<String> = list.iter().map(TagHash::to_string).collect();
            words.push(format!("tag={}", if tags.is_empty() { UNTAGGED.into() } else { tags.join("+") }));
        }
        words.extend(self.keep_deleted_ms.map(|ms| format!("deleted-ms={ms}")));
        f.write_str(&words.join(" "))
    }
}

impl FromStr for Policy {
    type Err = BadPolicy;
    fn from_str(text: &str) -> Result<Self, BadPolicy> {
        if text.len() > RETENTION_BYTES_MAX {
            return Err(BadPolicy::TooLong);
        }
        let mut policy = Policy::default();
        let mut seen = Vec::new();
        for part in text.split_whitespace() {
            let bad = || BadPolicy::Word(part.into());
            let (word, value) = part.split_once('=').ok_or_else(bad)?;
            let rule_of = |word: &str| Rule::ALL.into_iter().find(|rule| rule.as_str() == word);
            if word == "tag" {
                let tags = value.split('+').filter(|_| value != UNTAGGED);
                policy.keep_tags.push(tags.map(str::parse).collect::<Result<_, _>>()?);
                continue;
            }
            if seen.contains(&word) {
                return Err(bad());
            }
            seen.push(word);
            if word == "deleted-ms" {
                policy.keep_deleted_ms = Some(value.parse().map_err(|_| bad())?);
                continue;
            }
            if let Some(rule) = rule_of(word) {
                *policy.count_mut(rule) = value.parse()?;
                continue;
            }
            let rule = match word.strip_prefix("within") {
                Some("") => Rule::Last,
                Some(period) => period
                    .strip_prefix('-')
                    .and_then(rule_of)
                    .filter(|rule| *rule != Rule::Last)
                    .ok_or_else(bad)?,
                None => return Err(bad()),
            };
            *policy.span_mut(rule) = value.parse()?;
        }
        Ok(policy)
    }
}

impl TryFrom<String> for Policy {
    type Error = BadPolicy;
    fn try_from(text: String) -> Result<Self, BadPolicy> {
        text.parse()
    }
}

impl From<Policy> for String {
    fn from(policy: Policy) -> Self {
        policy.to_string()
    }
}
