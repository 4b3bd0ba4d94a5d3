//! Applies a repository's stored retention policy. Pure. Nodes never see hosts, paths or tags in
//! the clear: groups and tags are keyed hashes, and times are catalogue time.

use crate::catalogue::unmarked_candidate;
use farshore_core::catalogue::{RepoSettings, SnapshotMarks, SnapshotRecord};
use farshore_core::retention::Candidate;

/// Builds the retention input for one snapshot.
pub(crate) fn candidate(
    settings: &RepoSettings,
    snapshot: &SnapshotRecord,
    marks: &SnapshotMarks,
) -> Candidate {
    let label = &snapshot.label;
    // Repository locks exclude checkpoints.
    let from_repository = settings.lock.filter(|_| !label.partial).map(|lock| lock.of(snapshot.committed_ms));
    let locks = [marks.lock, from_repository].into_iter().flatten();
    Candidate {
        verified: marks.verified_ms.is_some(),
        locked_until_ms: locks.map(|lock| lock.until_ms).max(),
        ..unmarked_candidate(snapshot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_core::catalogue::{Lock, LockMode, RepoLock, SnapshotKind, SnapshotLabel};
    use farshore_core::id::{RepoId, SnapshotId};
    use farshore_core::retention_planner::Planner;

    const DAY: u64 = 86_400_000;

    fn record(n: u8, group: u8) -> SnapshotRecord {
        let committed_ms = u64::from(n) * DAY;
        let label = SnapshotLabel { time_ms: committed_ms, bytes: 1, ..SnapshotLabel::default() };
        SnapshotRecord {
            id: SnapshotId([n; 32]),
            repo: RepoId([0; 16]),
            kind: SnapshotKind::Full,
            parent: None,
            group: [group; 16],
            committed_ms,
            label,
            sealed: vec![],
            live: vec![],
        }
    }

    fn due(policy: &str, settings: &RepoSettings, rows: &[(SnapshotRecord, SnapshotMarks)]) -> Vec<u8> {
        let all: Vec<Candidate> = rows.iter().map(|(s, marks)| candidate(settings, s, marks)).collect();
        let mut due = Planner::of_labels(all, &[]).plan(&policy.parse().unwrap(), 100 * DAY).leaving();
        due.sort();
        due.iter().map(|id| id.0[0]).collect()
    }

    #[test]
    fn it_drops_what_the_policy_drops_and_nothing_that_is_locked_or_last_of_its_group() {
        let none = SnapshotMarks::default();
        let mut rows: Vec<_> = (1..=4).map(|n| (record(n, n % 2), none)).collect();
        let plain = RepoSettings::default();
        assert_eq!(due("last=1", &plain, &rows), [1, 2], "each group for itself");
        assert_eq!(due("", &plain, &rows), [0; 0], "an empty policy drops nothing");
        rows[3].0.label.tags = vec![[7; 8]];
        assert_eq!(due("tag=0707070707070707", &plain, &rows), [2], "the other group would be emptied");
        let locked = |days| {
            let lock = Some(RepoLock { mode: LockMode::Governance, for_ms: days * DAY });
            due("last=1", &RepoSettings { lock, ..RepoSettings::default() }, &rows)
        };
        assert_eq!((locked(98), locked(99)), (vec![1, 2], vec![1]));
        let lock = Some(Lock { mode: LockMode::Governance, until_ms: 101 * DAY });
        rows[1].1.lock = lock;
        assert_eq!(due("last=1", &plain, &rows), [1]);
        rows[0].1.verified_ms = Some(5);
        assert_eq!(due("last=1", &plain, &rows), [0; 0]);
        // A superseded checkpoint is dropped despite the repository's lock.
        let mut old = record(2, 0);
        (old.label.partial, old.id) = (true, SnapshotId([9; 32]));
        rows.push((old, none));
        let lock = Some(RepoLock { mode: LockMode::Compliance, for_ms: 500 * DAY });
        assert_eq!(due("last=9", &RepoSettings { lock, ..RepoSettings::default() }, &rows), [9]);
    }
}
