//! Departures: small snapshots of the files that have left a job, as their labels describe them.
//!
//! A backup compares its tree with the snapshot before it, and saves what has left as a departure. No listing
//! shows that, and no retention rule counts it. It expires by time, unless it has an open [`Question`].

use super::lineage::Lineage;
use super::{Candidate, Group};
use crate::id::SnapshotId;
use crate::limits::KEEP_DELETED_MS;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Why a departure waits for its user. Stored by position: only append variants.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Question {
    /// The files still exist, but are no longer saved.
    Unsaved,
    /// A mount or a source is missing or empty.
    Missing,
    /// Much has left or shrunk at once.
    Collapsed,
    /// Much looks encrypted at once.
    Encrypted,
}

impl Question {
    /// All, in their stored order.
    pub const ALL: [Self; 4] = [Self::Unsaved, Self::Missing, Self::Collapsed, Self::Encrypted];

    /// The name in JSON.
    pub fn as_str(self) -> &'static str {
        ["unsaved", "missing", "collapsed", "encrypted"][self as usize]
    }

    /// What a backup has found, without any path.
    pub fn describe(self) -> &'static str {
        match self {
            Self::Unsaved => "files that it had are no longer saved",
            Self::Missing => "a mount or a source is missing or empty",
            Self::Collapsed => "its source has shrunk to less than half",
            Self::Encrypted => "much of its source looks encrypted",
        }
    }

    /// Whether the snapshot that has raised it may have damaged files, and not only lack some.
    pub fn is_damage(self) -> bool {
        self >= Self::Collapsed
    }
}

/// What has become of a question. Stored by position: only append variants.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Answer {
    /// The user wants no more warnings. The files and the snapshot before them stay.
    Accepted,
    /// The user has given the files up.
    Dropped,
    /// A backup has saved the files again.
    Returned,
}

impl Answer {
    /// All, in their stored order.
    pub const ALL: [Self; 3] = [Self::Accepted, Self::Dropped, Self::Returned];

    /// The name in JSON.
    pub fn as_str(self) -> &'static str {
        ["accepted", "dropped", "returned"][self as usize]
    }

    /// Whether it starts the time for which the files stay. Nothing replaces such an answer.
    pub fn is_final(self) -> bool {
        self != Self::Accepted
    }
}

/// A departure, and how long it stays.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Departure {
    /// The id of its snapshot.
    pub id: SnapshotId,
    /// The [key](series_key) of the series that its files have left.
    pub series: u64,
    /// The catalogue time of the first backup that lacked them.
    pub left_ms: u64,
    /// Their size, without the files that were only renamed.
    pub bytes: u64,
    /// Its question, if it has one.
    pub question: Option<Question>,
    /// The last answer to that.
    pub answer: Option<Answer>,
    /// From when its time runs; `None` while a question holds it.
    pub since_ms: Option<u64>,
    /// How long that time is.
    pub keep_ms: u64,
    /// A lock keeps it at least until then.
    pub locked_until_ms: Option<u64>,
}

impl Departure {
    /// The departures among all snapshots of a repository, oldest first. The repository's policy and the newest
    /// backup of a series can lengthen their time. Shortening it would give files up without the right to forget.
    pub fn list(all: &[Candidate], policy_keep_ms: Option<u64>) -> Vec<Departure> {
        let mut all =
            Vec::from_iter(all.iter().filter(|one| !one.partial).map(|one| (one, Lineage::of(&one.tags))));
        all.sort_by_key(|(one, _)| one.committed_ms);
        let backups = all.iter().filter(|(_, own)| own.departed_from.is_none());
        let newest = BTreeMap::from_iter(
            backups.map(|(one, own)| (series_key(one.group, own.job), own.keep_deleted_ms)),
        );
        let mut departures = Vec::new();
        for (one, own) in &all {
            let Some(series) = own.departed_from else { continue };
            let asked_ms = own.keep_deleted_ms.or(policy_keep_ms).unwrap_or(KEEP_DELETED_MS);
            let least_ms = newest.get(&series).copied().flatten().max(policy_keep_ms);
            departures.push(Departure {
                id: one.id,
                series,
                left_ms: one.committed_ms,
                bytes: one.bytes,
                question: own.question,
                answer: own.answer.map(|(answer, _)| answer),
                since_ms: if own.is_unsettled() {
                    None
                } else {
                    Some(own.answer.map_or(one.committed_ms, |at| at.1))
                },
                keep_ms: asked_ms.max(least_ms.unwrap_or(0)),
                locked_until_ms: one.locked_until_ms,
            });
        }
        departures
    }

    /// When it expires, by the clock of locks; `None` while a question holds it.
    pub fn expires_ms(&self) -> Option<u64> {
        Some(self.since_ms?.saturating_add(self.keep_ms).max(self.locked_until_ms.unwrap_or(0)))
    }

    /// Whether it may be forgotten.
    pub fn has_expired(&self, now_ms: u64) -> bool {
        self.expires_ms().is_some_and(|end_ms| end_ms <= now_ms)
    }

    /// Its question, unless that has an answer.
    pub fn open_question(&self) -> Option<Question> {
        if self.answer.is_none() { self.question } else { None }
    }
}

/// Stands for a job, or else for the manual backups of a group.
pub fn series_key(group: Group, job: Option<u64>) -> u64 {
    job.unwrap_or(Lineage::key_of(&group))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::units::DAY_MS;

    /// The day on which the first of these snapshots, one a day, expires.
    fn expiry(days: &[Lineage], policy_days: Option<u64>) -> Option<u64> {
        let all = Vec::from_iter((0..).zip(days).map(|(day, own)| Candidate::nightly(day, own.tags())));
        Some(Departure::list(&all, policy_days.map(|days| days * DAY_MS))[0].expires_ms()? / DAY_MS)
    }

    fn backup(keep_days: Option<u64>) -> Lineage {
        Lineage { job: Some(7), keep_deleted_ms: keep_days.map(|days| days * DAY_MS), ..Lineage::default() }
    }

    fn departure(keep_days: Option<u64>) -> Lineage {
        Lineage { departed_from: Some(7), ..backup(keep_days) }
    }

    #[test]
    fn a_later_backup_can_only_lengthen_the_time() {
        assert_eq!(expiry(&[departure(None), backup(Some(1))], None), Some(30));
        assert_eq!(expiry(&[departure(None), backup(Some(90))], None), Some(90));
        assert_eq!(expiry(&[departure(Some(0)), backup(None)], None), Some(0));
        assert_eq!(expiry(&[departure(None)], Some(7)), Some(7));
        assert_eq!(expiry(&[departure(Some(1))], Some(7)), Some(7));
    }

    #[test]
    fn only_a_final_answer_starts_the_time_of_a_question() {
        let answered = |answer: Option<Answer>| {
            let answer = answer.map(|answer| (answer, 100 * DAY_MS));
            expiry(&[Lineage { question: Some(Question::Encrypted), answer, ..departure(None) }], Some(1))
        };
        let answers = [None, Some(Answer::Accepted), Some(Answer::Dropped), Some(Answer::Returned)];
        assert_eq!(answers.map(answered), [None, None, Some(101), Some(101)]);
    }
}
