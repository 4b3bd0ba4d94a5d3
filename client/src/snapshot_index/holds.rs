//! Tells the retention planner what labels do not: when a machine was cloned, and which snapshots of earlier
//! releases a restore needs.

use super::stack::{by_series, last_with_a_path};
use super::{Saved, SnapshotIndex};
use crate::format::scope::SourceKind;
use farshore_core::id::SnapshotId;
use farshore_core::limits::SUSPECT_BASELINE_MS;
use farshore_core::retention::lineage::has_collapsed;
use farshore_core::retention::{BackupResult, Reason};
use std::collections::BTreeMap;

/// A recent snapshot that collapsed or looks encrypted, and the one before it.
pub(super) struct Suspect<'a> {
    pub first: &'a Saved,
    pub before: Option<&'a Saved>,
}

/// The earliest trouble that `head` may still show, among the last 30 days' snapshots of earlier releases. Later
/// ones raise a question instead.
pub(super) fn suspect<'a>(newest_first: &[&'a Saved], head: &'a Saved) -> Option<Suspect<'a>> {
    let is_related = |one: &&Saved| one.series() == head.series() || one.info().paths == head.info().paths;
    let earlier = newest_first.iter().copied().skip_while(|one| one.snapshot.id != head.snapshot.id);
    let earlier =
        Vec::from_iter(earlier.filter(is_related).filter(|one| one.info().result() != BackupResult::Failed));
    let since_ms = head
        .date_ms
        .saturating_sub(SUSPECT_BASELINE_MS)
        .max(head.scope.origin.recovered_ms.min(head.date_ms));
    let recent = earlier.iter().enumerate().filter(|(_, one)| one.date_ms >= since_ms && !one.is_tracked());
    let mut all = recent.map(|(at, first)| {
        let older = &earlier[at + 1..];
        // The snapshot just before a collapse may have had a gap there.
        let is_large =
            |old: &&&Saved| has_collapsed(old.info().stats.total_bytes, first.info().stats.total_bytes);
        let large = older.iter().take_while(|_| first.info().has_collapsed()).find(is_large);
        Suspect { first, before: large.or(older.first()).copied() }
    });
    all.rfind(|Suspect { first, before }| {
        let is_small = |one: &Saved| {
            before
                .is_some_and(|old| has_collapsed(old.info().stats.total_bytes, one.info().stats.total_bytes))
        };
        // Earlier releases gave no tag.
        let is_untagged = first.scope.kind == SourceKind::Unknown
            && first.info().stats.unreadable == 0
            && before
                .is_some_and(|old| old.info().paths == first.info().paths && old.date_ms < first.date_ms)
            && is_small(first);
        first.info().looks_encrypted() || (first.info().has_collapsed() || is_untagged) && is_small(head)
    })
}

/// The snapshots whose installation had counted further before, oldest first. An exact clone or an old image of
/// the machine has made them.
fn forks<'a>(newest_first: &[&'a Saved]) -> Vec<&'a Saved> {
    let mut last = BTreeMap::new();
    let is_behind = |one: &&'a Saved| {
        let now = (one.scope.origin.sequence, one.info().scan_start_ms);
        let key = (one.installation().map(|own| own.id), one.series());
        now.0 > 0 && last.insert(key, now).is_some_and(|before| now.0 <= before.0 && now.1 > before.1)
    };
    newest_first.iter().rev().copied().filter(is_behind).collect()
}

/// The last such snapshot in the series of `head`, within 30 days and since the last recovery or answer of the user.
pub(super) fn fork<'a>(newest_first: &[&'a Saved], head: &Saved) -> Option<&'a Saved> {
    let since_ms = head.date_ms.saturating_sub(SUSPECT_BASELINE_MS).max(head.scope.origin.recovered_ms);
    let since_ms = since_ms.max(head.installation().map_or(0, |own| own.since_ms));
    forks(newest_first)
        .into_iter()
        .rfind(|one| one.series() == head.series() && (since_ms..=head.date_ms).contains(&one.date_ms))
}

impl SnapshotIndex {
    /// The reasons to keep a machine's snapshots that their labels do not tell, and when it was last recovered or
    /// cloned.
    pub(crate) fn holds(&self, machine: &str, now_ms: u64) -> (BTreeMap<SnapshotId, Reason>, u64) {
        let all = self.of_machine(machine);
        let cloned_ms = forks(&all).last().map(|one| one.date_ms.saturating_add(1));
        let recovered_ms = all.iter().map(|one| one.scope.origin.recovered_ms).chain(cloned_ms).max();
        let mut holds = BTreeMap::new();
        for series in by_series(&all) {
            if let Some(Suspect { first, before: Some(before) }) = suspect(&all, series[0])
                && let until_ms = first.date_ms.saturating_add(SUSPECT_BASELINE_MS)
                && first.info().has_collapsed()
                && now_ms < until_ms
            {
                holds.insert(first.snapshot.id, Reason::FirstSuspect { until_ms });
                holds.insert(before.snapshot.id, Reason::BeforeJump { until_ms });
            }
            let last = series.iter().find(|one| !one.is_tracked()).filter(|one| !one.lineage.is_compared);
            for (path, time_ms) in last.map(|one| one.fillers(&all)).unwrap_or_default() {
                let fillers = all.iter().filter(|one| one.info().time_ms == time_ms);
                holds.extend(fillers.map(|one| (one.snapshot.id, Reason::LastWith(Some(path.clone())))));
            }
        }
        (holds, recovered_ms.unwrap_or(0))
    }

    /// For each path that a series has dropped under an earlier release, the last snapshot that has read it.
    pub(crate) fn dropped(newest_first: &[&Saved]) -> Vec<(SnapshotId, Reason)> {
        let is_open = |(one, path): &(&Saved, &[u8])| {
            let is_listed = one.scope.origin.is_listed && newest_first[0].has_audited(one);
            !one.is_tracked() && !is_listed && one.info().unreadable.iter().all(|gap| gap.path != *path)
        };
        let last = |worst| {
            let good_enough = newest_first.iter().filter(move |one| one.info().result() <= worst);
            last_with_a_path(newest_first.iter().take(1).chain(good_enough).copied()).into_iter().skip(1)
        };
        // A torn file is no gap, so the last better snapshot stays too.
        let all = BackupResult::ALL.into_iter().flat_map(last).filter(is_open);
        all.map(|(one, path)| (one.snapshot.id, Reason::LastWith(Some(path.into())))).collect()
    }
}
