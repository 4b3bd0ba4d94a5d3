//! Tells the retention planner what only a reader of paths can know: which snapshots a restore needs.

use super::layer::Lost;
use super::stack::{last_with_a_path, open_gaps, split, witnesses};
use super::{Saved, SnapshotIndex};
use crate::format::scope::SourceKind;
use farshore_core::id::SnapshotId;
use farshore_core::limits::SUSPECT_BASELINE_MS;
use farshore_core::retention::BackupResult;
use farshore_core::retention::lineage::has_collapsed;
use farshore_core::retention_planner::Hold;
use std::collections::{BTreeMap, BTreeSet};

/// A recent snapshot that collapsed or looks encrypted, and the one before it.
pub(super) struct Suspect<'a> {
    pub first: &'a Saved,
    pub before: Option<&'a Saved>,
}

/// The earliest trouble that `head` may still show, among its machine's snapshots of the last 30 days.
pub(super) fn suspect<'a>(newest_first: &[&'a Saved], head: &'a Saved) -> Option<Suspect<'a>> {
    let is_related = |one: &&Saved| one.series() == head.series() || one.info().paths == head.info().paths;
    let earlier = newest_first.iter().copied().skip_while(|one| one.snapshot.id != head.snapshot.id);
    let earlier =
        Vec::from_iter(earlier.filter(is_related).filter(|one| one.info().result() != BackupResult::Failed));
    let since_ms = head
        .date_ms
        .saturating_sub(SUSPECT_BASELINE_MS)
        .max(head.scope.origin.recovered_ms.min(head.date_ms));
    let recent = earlier.iter().enumerate().filter(|(_, one)| one.date_ms >= since_ms);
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
    /// What the retention planner needs to know of each snapshot of a machine beyond its label: the hold that
    /// follows from paths, if any, and when the machine was last recovered or cloned.
    pub(crate) fn holds(&self, machine: &str, now_ms: u64) -> (BTreeMap<SnapshotId, Hold>, u64) {
        let all = self.of_machine(machine);
        let cloned_ms = forks(&all).last().map(|one| one.date_ms.saturating_add(1));
        let recovered_ms = all.iter().map(|one| one.scope.origin.recovered_ms).chain(cloned_ms).max();
        let mut holds = BTreeMap::new();
        for stack in split(&all) {
            holds.extend(around_collapses(&stack, now_ms));
            // A clone's snapshot closes no gap of the original.
            let mut owners = BTreeSet::from_iter(stack.iter().map(|one| one.owner));
            if owners.len() > 1 {
                owners.remove(&None);
            }
            for owner in owners {
                let own = stack.iter().copied().filter(|one| one.owner.is_none() || one.owner == owner);
                holds.extend(self.fillers(&Vec::from_iter(own)));
            }
        }
        (holds, recovered_ms.unwrap_or(0))
    }

    fn fillers(&self, stack: &[&Saved]) -> Vec<(SnapshotId, Hold)> {
        let layers = self.layers(stack, &Lost::new());
        let layers = Vec::from_iter(&layers);
        let hold = |path: &[u8]| {
            Vec::from_iter(
                witnesses(&layers, path).iter().map(|one| (one.id(), Hold::LastWith(Some(path.into())))),
            )
        };
        open_gaps(&layers).iter().rev().flat_map(|gap| hold(gap.path)).collect()
    }

    /// For each path that a series has dropped, the last snapshot with it. A job's list of paths drops none
    /// without an account.
    pub(crate) fn dropped(newest_first: &[&Saved]) -> Vec<(SnapshotId, Hold)> {
        let is_open = |(one, _): &(&Saved, &[u8])| !newest_first[0].has_listed_after(one);
        let last = |worst| {
            let good_enough = newest_first.iter().filter(move |one| one.info().result() <= worst);
            last_with_a_path(newest_first.iter().take(1).chain(good_enough).copied()).into_iter().skip(1)
        };
        // A torn file is no gap, so the last better snapshot stays too.
        BackupResult::ALL
            .into_iter()
            .flat_map(last)
            .filter(is_open)
            .map(|(one, path)| (one.snapshot.id, Hold::LastWith(Some(path.into()))))
            .collect()
    }
}

fn around_collapses<'a>(stack: &'a [&Saved], now_ms: u64) -> impl Iterator<Item = (SnapshotId, Hold)> + 'a {
    let suspects = super::stack::by_series(stack).into_iter().filter_map(|series| suspect(stack, series[0]));
    suspects.filter(|suspect| suspect.first.info().has_collapsed()).flat_map(
        move |Suspect { first, before }| {
            let end_ms = first.date_ms.saturating_add(SUSPECT_BASELINE_MS);
            before
                .into_iter()
                .chain([first])
                .filter(move |_| now_ms < end_ms)
                .map(move |one| (one.snapshot.id, Hold::Collapse(end_ms)))
        },
    )
}
