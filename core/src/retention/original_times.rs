//! Protects imported and rewritten snapshots. The policy is applied to two more views of the snapshots,
//! and whatever one of them keeps stays.

use super::{Candidate, Group, Policy, Reason, Verdict, evaluate};
use crate::id::SnapshotId;
use std::collections::{BTreeMap, BTreeSet};

/// A snapshot whose own time is further before its date may have been imported without a date.
const UNDATED_MS: u64 = 24 * 3_600_000;

/// Like [`evaluate`], with two more safeguards. Snapshots with the same date count as one, as an
/// original and its rewrite do. A group with undated imports is also evaluated by its clients' times.
pub(crate) fn evaluate_with_original_times(
    policy: &Policy,
    now_ms: u64,
    candidates: &[Candidate],
) -> Vec<Verdict> {
    let mut verdicts = evaluate(policy, now_ms, candidates);
    for view in [candidates, &by_own_time(candidates)] {
        let mut kept = kept_by_date(policy, now_ms, view);
        for verdict in verdicts.iter_mut().filter(|verdict| !verdict.kept()) {
            verdict.reasons = kept.remove(&verdict.id).unwrap_or_default();
        }
    }
    verdicts
}

/// The groups with undated imports, dated by their clients' times.
fn by_own_time(candidates: &[Candidate]) -> Vec<Candidate> {
    let is_undated = |c: &&Candidate| !c.partial && c.committed_ms.saturating_sub(c.label_ms) > UNDATED_MS;
    let groups: BTreeSet<Group> = candidates.iter().filter(is_undated).map(|c| c.group).collect();
    let redate = |c: &Candidate| Candidate { committed_ms: c.label_ms.min(c.committed_ms), ..c.clone() };
    candidates.iter().filter(|c| groups.contains(&c.group)).map(redate).collect()
}

/// Evaluates the largest snapshot of each date, and gives its reasons to all of that date.
fn kept_by_date(policy: &Policy, now_ms: u64, candidates: &[Candidate]) -> BTreeMap<SnapshotId, Vec<Reason>> {
    let mut by_date = BTreeMap::<(Group, u64), Vec<&Candidate>>::new();
    for candidate in candidates.iter().filter(|c| !c.partial) {
        by_date.entry((candidate.group, candidate.committed_ms)).or_default().push(candidate);
    }
    let largest = by_date.values().filter_map(|same| same.iter().copied().max_by_key(|c| (c.bytes, c.id)));
    let mut kept = BTreeMap::new();
    for Verdict { group, committed_ms, mut reasons, .. } in
        evaluate(policy, now_ms, &Vec::from_iter(largest.cloned()))
    {
        // A lock, a tag or a verification belongs to one snapshot.
        reasons.retain(|reason| matches!(reason, Reason::Counted { .. } | Reason::Within { .. }));
        kept.extend(by_date[&(group, committed_ms)].iter().map(|c| (c.id, reasons.clone())));
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: u64 = 86_400_000;
    const NOW: u64 = 20_000 * DAY;

    /// Takes each snapshot's date and own time, and returns the positions of those that stay.
    fn kept(policy: &str, times: &[(u64, u64)]) -> BTreeSet<u8> {
        let candidate = |(n, &(committed_ms, label_ms))| Candidate {
            id: SnapshotId([n; 32]),
            group: [0; 16],
            committed_ms,
            utc_offset_min: None,
            label_ms,
            bytes: 1,
            tags: Vec::new(),
            partial: false,
            verified: false,
            locked_until_ms: None,
        };
        let all: Vec<Candidate> = (0..).zip(times).map(candidate).collect();
        let verdicts = evaluate_with_original_times(&policy.parse().unwrap(), NOW, &all);
        verdicts.iter().filter(|verdict| verdict.kept()).map(|verdict| verdict.id.0[0]).collect()
    }

    #[test]
    fn rewrites_displace_neither_their_originals_nor_older_snapshots() {
        let times = [3, 3, 2, 2, 1, 1].map(|days| (NOW - days * DAY, NOW - days * DAY));
        assert_eq!(kept("last=2", &times), [2, 3, 4, 5].into());
        assert_eq!(kept("daily=2", &times), [2, 3, 4, 5].into());
    }

    #[test]
    fn undated_snapshots_are_kept_by_their_own_times() {
        let times = [5, 4, 3, 2, 1].map(|n| (NOW - n, NOW - n * 2 * DAY));
        assert_eq!(kept("daily=3", &times), [0, 2, 3, 4].into());
    }

    #[test]
    fn a_forged_time_displaces_nothing() {
        let honest = [3, 2].map(|days| (NOW - days * DAY, NOW - days * DAY));
        let forged = honest.map(|(date, _)| (NOW - 1, date + 1));
        assert!(kept("daily=3", &[honest, forged].concat()).is_superset(&[0, 1].into()));
    }
}
