//! Whether a snapshot's backup was good, and the tags by which nodes know that without a key.

use super::suspect::{ENCRYPTED_TAG, ENCRYPTED_TAG_HASH};
use super::{Candidate, TagHash};

/// The result of the backup that made a snapshot, from best to worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum BackupResult {
    /// It holds all that was asked for, apart from paths that the user has accepted.
    Good,
    /// Some paths could not be read, or changed while they were read.
    Incomplete,
    /// Its job has failed, for example because a disk was not mounted.
    Failed,
}

impl BackupResult {
    /// All results, from best to worst.
    pub const ALL: [BackupResult; 3] = [BackupResult::Good, BackupResult::Incomplete, BackupResult::Failed];

    /// The lower-case name.
    pub fn as_str(self) -> &'static str {
        match self {
            BackupResult::Good => "good",
            BackupResult::Incomplete => "incomplete",
            BackupResult::Failed => "failed",
        }
    }

    /// The tag that gives a snapshot this result.
    pub fn tag(self) -> Option<&'static str> {
        match self {
            BackupResult::Good => None,
            BackupResult::Incomplete => Some(INCOMPLETE.0),
            BackupResult::Failed => Some(FAILED.0),
        }
    }
}

const INCOMPLETE: (&str, TagHash) = ("farshore:incomplete", TagHash(*b"\0\0incomp"));
const FAILED: (&str, TagHash) = ("farshore:failed", TagHash(*b"\0\0failed"));
/// The tag of a snapshot whose job still runs. Only its label has it, until the job reports a success.
pub const UNCONFIRMED_TAG: &str = "farshore:unconfirmed";
pub(crate) const UNCONFIRMED: TagHash = TagHash(*b"\0\0unconf");
/// The tags that have the same hash in every repository.
const RESERVED: [(&str, TagHash); 4] =
    [(ENCRYPTED_TAG, ENCRYPTED_TAG_HASH), INCOMPLETE, FAILED, (UNCONFIRMED_TAG, UNCONFIRMED)];

impl TagHash {
    /// The hash of a tag that nodes understand; `None` for a user's tag.
    pub fn reserved(tag: &str) -> Option<TagHash> {
        RESERVED.iter().find(|(name, _)| *name == tag).map(|(_, hash)| *hash)
    }

    pub(crate) fn is_reserved(&self) -> bool {
        RESERVED.iter().any(|(_, hash)| hash == self) || super::is_lineage(self)
    }
}

impl Candidate {
    pub(super) fn result(&self) -> BackupResult {
        match (self.tags.contains(&FAILED.1), self.tags.contains(&INCOMPLETE.1)) {
            (true, _) => BackupResult::Failed,
            (_, true) => BackupResult::Incomplete,
            _ => BackupResult::Good,
        }
    }

    /// The worst that its result can turn out to be.
    pub(crate) fn worst_result(&self) -> BackupResult {
        if self.tags.contains(&UNCONFIRMED) { BackupResult::Failed } else { self.result() }
    }
}

#[cfg(test)]
mod tests {
    use super::super::evaluate_with_original_times;
    use super::BackupResult::{Failed, Good, Incomplete};
    use super::*;
    use crate::id::SnapshotId;

    const DAY: u64 = 86_400_000;

    /// Takes the result and the size of a backup a day, and returns the days whose snapshots stay.
    fn kept(policy: &str, days: &[(BackupResult, u64)]) -> Vec<u8> {
        let candidate = |(day, &(result, mib)): (u8, &(BackupResult, u64))| Candidate {
            id: SnapshotId([day; 32]),
            group: [0; 16],
            committed_ms: (100 + u64::from(day)) * DAY,
            utc_offset_min: None,
            label_ms: (100 + u64::from(day)) * DAY,
            bytes: mib << 20,
            tags: Vec::from_iter(result.tag().and_then(TagHash::reserved)),
            partial: false,
            verified: false,
            locked_until_ms: None,
        };
        let all: Vec<Candidate> = (0..).zip(days).map(candidate).collect();
        let verdicts = evaluate_with_original_times(&policy.parse().unwrap(), 1_000 * DAY, &all);
        verdicts.iter().rev().filter(|verdict| verdict.kept()).map(|verdict| verdict.id.0[0]).collect()
    }

    #[test]
    fn a_worse_backup_displaces_no_better_one_and_is_itself_bounded() {
        let days = [[(Good, 9); 50], [(Incomplete, 9); 50], [(Failed, 9); 50]].concat();
        for policy in ["last=2", "daily=2"] {
            assert_eq!(kept(policy, &days), [48, 49, 98, 99, 148, 149], "{policy}");
        }
        assert_eq!(kept("last=2", &[&days[..], &[(Good, 9); 2]].concat()), [150, 151]);
    }

    /// After a month without a disk, the size of a good backup is suspect.
    #[test]
    fn a_suspect_good_backup_outlasts_failed_ones() {
        let days = [&[(Failed, 9); 40][..], &[(Good, 900); 3], &[(Failed, 9); 3]].concat();
        assert_eq!(kept("last=2", &days), [41, 42, 44, 45]);
    }
}
