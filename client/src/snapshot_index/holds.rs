//! The snapshots that retention must keep whatever its rules say, because a restore needs them.

use super::layer::{Lost, Role};
use super::stack::{last_with_a_path, open_gaps, split, witnesses};
use super::{Saved, SnapshotIndex};
use crate::format::scope::SourceKind;
use farshore_core::__private::{has_collapsed, recovery_hold};
use farshore_core::id::SnapshotId;
use farshore_core::limits::SUSPECT_BASELINE_MS;
use farshore_core::retention::BackupResult;
use farshore_core::units::rfc3339;
use std::collections::{BTreeMap, BTreeSet};

/// Why a snapshot stays.
#[derive(Clone, Debug)]
pub(crate) enum Hold {
    /// Its successors would not survive the loss of this failure domain.
    Stronger(String),
    /// It is the last to have looked at this path.
    LastWith(Vec<u8>),
    /// It is the last of a job that still exists. Newer snapshots of its paths may exclude more.
    LastOfJob,
    /// It is the last good one of a job that fails or runs.
    LastGood,
    /// The retention policy keeps it whatever its rules say, as the last of a removed job or for its gaps.
    Policy,
    /// It is from before a recovery, and stays until this time.
    Recovery(u64),
    /// It is the last before a collapse or the first after it, and stays until this time.
    Collapse(u64),
}

impl Hold {
    pub fn describe(&self) -> String {
        match self {
            Hold::Stronger(domain) => format!("last to survive the loss of {domain}"),
            Hold::LastWith(path) => format!("last to hold {}", String::from_utf8_lossy(path)),
            Hold::LastOfJob => "last of its job".into(),
            Hold::LastGood => "last good one of its job".into(),
            Hold::Policy => "last of a job, or needed by that one".into(),
            Hold::Recovery(_) => "from before a recovery or a clone".into(),
            Hold::Collapse(_) => "around a collapse of its source".into(),
        }
    }

    pub fn end_ms(&self) -> Option<u64> {
        if let Hold::Recovery(ms) | Hold::Collapse(ms) = self { Some(*ms) } else { None }
    }

    pub fn until(&self) -> String {
        match self {
            Hold::LastOfJob => "the job runs again or is removed".into(),
            Hold::LastGood => "the job succeeds or is removed".into(),
            Hold::Policy => "it is forgotten by its id".into(),
            _ => self.end_ms().map_or("a newer one does too".into(), rfc3339),
        }
    }
}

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
    /// The holds on the snapshots of these machines. `recovered_ms` is a recovery that no snapshot records yet.
    pub(crate) fn holds(
        &self,
        machines: BTreeSet<&str>,
        recovered_ms: u64,
        now_ms: u64,
    ) -> BTreeMap<SnapshotId, Hold> {
        let mut holds = BTreeMap::new();
        for all in machines.into_iter().map(|machine| self.of_machine(machine)) {
            let recovered_ms = all
                .iter()
                .map(|one| one.scope.origin.recovered_ms)
                .chain(forks(&all).last().map(|one| one.date_ms.saturating_add(1)))
                .fold(recovered_ms, u64::max);
            let recovery = |one: &&Saved| {
                Some((one.snapshot.id, Hold::Recovery(recovery_hold(recovered_ms, one.date_ms, now_ms)?)))
            };
            holds.extend(all.iter().filter_map(recovery));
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
        }
        holds
    }

    /// The holds on those of the `leaving` snapshots that are the last of their jobs.
    pub(crate) fn last_of_jobs(&self, leaving: &[SnapshotId]) -> BTreeMap<SnapshotId, Hold> {
        let is_held = |one: &&Saved| leaving.contains(&one.snapshot.id) && self.role(one) == Role::Job;
        self.heads().into_iter().filter(is_held).map(|one| (one.snapshot.id, Hold::LastOfJob)).collect()
    }

    fn fillers(&self, stack: &[&Saved]) -> Vec<(SnapshotId, Hold)> {
        let layers = self.layers(stack, &Lost::new());
        let layers = Vec::from_iter(&layers);
        let hold = |path: &[u8]| {
            Vec::from_iter(witnesses(&layers, path).iter().map(|one| (one.id(), Hold::LastWith(path.into()))))
        };
        open_gaps(&layers).iter().rev().flat_map(|gap| hold(gap.path)).collect()
    }

    /// For each path that a series has dropped, the last snapshot with it.
    pub(crate) fn dropped(newest_first: &[&Saved]) -> Vec<(SnapshotId, Hold)> {
        let last = |worst| {
            let good_enough = newest_first.iter().filter(move |one| one.info().result() <= worst);
            last_with_a_path(newest_first.iter().take(1).chain(good_enough).copied()).into_iter().skip(1)
        };
        // A torn file is no gap, so the last better snapshot stays too.
        BackupResult::ALL
            .into_iter()
            .flat_map(last)
            .map(|(one, path)| (one.snapshot.id, Hold::LastWith(path.into())))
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
