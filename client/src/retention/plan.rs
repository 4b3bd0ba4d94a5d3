//! Applies retention rules to a selection of snapshots. Pure.

use super::{ForgetPlan, GroupBy, GroupKey, GroupPlan, Keep, locked_until_ms, stored};
use crate::crypto::RepoKeys;
use crate::error::{Error, Result};
use crate::list::Filter;
use crate::snapshot_index::{Hold, Saved, SnapshotIndex};
use farshore_core::__private::{Succession, fallback_of, mark_unconfirmed, split_by_owner};
use farshore_core::catalogue::{JobRecord, RepoSettings};
use farshore_core::id::SnapshotId;
use farshore_core::retention::{
    Candidate, End, Group, Policy, Reason, TagHash, Verdict, emptied_groups, evaluate_with_original_times,
};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// The snapshots that rules apply to.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct Selection {
    /// Only those that pass this.
    pub filter: Filter,
    /// Only the series of this snapshot, whatever its hosts and paths were.
    pub series_of: Option<SnapshotId>,
    /// These groups count as one series.
    pub groups: Vec<Group>,
    /// When the caller's machine was recovered, in Unix milliseconds, or 0.
    pub recovered_ms: u64,
    /// The cluster's jobs, whose unconfirmed snapshots must displace no good one.
    pub(crate) jobs: Vec<JobRecord>,
}

impl Selection {
    fn newest_first<'a>(&self, index: &'a SnapshotIndex) -> Result<Vec<&'a Saved>> {
        let mut all: Vec<&Saved> = match self.series_of {
            Some(id) => {
                index.series_of(index.get(id).ok_or_else(|| Error::SnapshotMissing(id.short()))?).collect()
            }
            None => index.saved.iter().collect(),
        };
        all.retain(|one| self.filter.admits(&one.snapshot.info));
        all.sort_by_key(|one| (Reverse(one.date_ms), one.snapshot.id));
        Ok(all)
    }

    fn is_in_series(&self, saved: &Saved) -> bool {
        self.series_of.is_some() || self.groups.contains(&saved.snapshot.group)
    }
}

/// Plans retention. What the stored policy keeps, or a restore of the machine needs, always stays.
pub fn plan_selection(
    keys: &RepoKeys,
    keep: &Keep,
    index: &SnapshotIndex,
    selection: &Selection,
    settings: &RepoSettings,
    now_ms: u64,
) -> Result<ForgetPlan> {
    let policy = keep.hashed(keys);
    let all = selection.newest_first(index)?;
    let series = Vec::from_iter(all.iter().copied().filter(|one| selection.is_in_series(one)));
    // If the requested policy is the stored one, its reasons would be listed twice.
    let is_own = |own: &Policy| *own == policy && keep.group_by == GroupBy::default() && series.is_empty();
    let own = stored(settings)?;
    let is_stored = own.as_ref().is_some_and(is_own);
    let own = if is_stored { None } else { own };
    let kept = own.map(|own| kept_by(&own, keys, &all, &selection.jobs, now_ms)).unwrap_or_default();
    let mut groups = Vec::new();
    for (key, members) in group(&all, &series, keep.group_by, selection) {
        let candidate = |one: &&Saved| Candidate {
            group: Group::default(),
            locked_until_ms: locked_until_ms(&one.snapshot, settings, keep.bypass),
            ..candidate(keys, one)
        };
        let mut candidates = Vec::from_iter(members.iter().map(candidate));
        mark_unconfirmed(&mut candidates, &selection.jobs);
        split_by_owner(
            &mut candidates,
            &Vec::from_iter(members.iter().map(|one| one.owner.filter(|_| keep.group_by.host))),
        );
        let mut verdicts = evaluate_with_original_times(&policy, now_ms, &candidates);
        verdicts.sort_by_key(|verdict| (Reverse(verdict.committed_ms), verdict.id));
        for verdict in &mut verdicts {
            verdict.reasons.extend(kept.get(&verdict.id).map(|end| Reason::OwnPolicy { end: *end }));
        }
        let emptied = is_emptied(&verdicts);
        groups.push(GroupPlan {
            key,
            rows: members.iter().map(|one| one.snapshot.clone()).zip(verdicts).collect(),
            emptied,
        });
    }
    let tags = all.iter().flat_map(|one| &one.snapshot.info.tags).chain(keep.tags.iter().flatten());
    let names = tags.map(|tag| (TagHash(keys.tag(tag)), tag.clone())).collect();
    let mut plan = ForgetPlan { policy, now_ms, groups, names, held: BTreeMap::new() };
    if keep.group_by.paths {
        plan.hold(SnapshotIndex::dropped(&series).into_iter().collect());
    }
    plan.hold(index.holds(all.iter().map(|one| &*one.machine).collect(), selection.recovered_ms, now_ms));
    // Only a user who has confirmed it can empty a group.
    if plan.check().is_ok() {
        plan.hold(index.last_of_jobs(&plan.removed()));
        plan.hold_leaving(selection.jobs.iter().filter_map(fallback_of), &Hold::LastGood);
        if is_stored {
            let succession = Succession::new(all.iter().map(|one| candidate(keys, one)).collect());
            plan.hold_leaving(succession.held(now_ms), &Hold::Policy);
        }
    }
    Ok(plan)
}

/// A series counts as having the paths of its newest snapshot, and that of a job its host too.
fn group<'a>(
    all: &[&'a Saved],
    series: &[&Saved],
    by: GroupBy,
    selection: &Selection,
) -> BTreeMap<GroupKey, Vec<&'a Saved>> {
    let newest = series.first().map(|newest| GroupKey::of(&newest.snapshot, by)).unwrap_or_default();
    let mut groups = BTreeMap::<GroupKey, Vec<&Saved>>::new();
    for one in all {
        let mut key = GroupKey::of(&one.snapshot, by);
        if selection.is_in_series(one) {
            key.paths.clone_from(&newest.paths);
        }
        if selection.series_of.is_some() {
            key.host.clone_from(&newest.host);
        }
        groups.entry(key).or_default().push(one);
    }
    groups
}

/// A snapshot that happens to be locked, verified or suspect must not hide a mistyped tag.
fn is_emptied(verdicts: &[Verdict]) -> bool {
    let is_safeguard = |reason: &Reason| {
        matches!(reason, Reason::Locked { .. } | Reason::LastVerified | Reason::Suspect { .. })
    };
    !emptied_groups(verdicts).is_empty()
        || verdicts.iter().flat_map(|verdict| &verdict.reasons).all(is_safeguard)
            && !verdicts.iter().all(Verdict::kept)
}

/// The snapshots that the stored policy keeps, and when each expires. A filtered list can only keep more.
fn kept_by(
    own: &Policy,
    keys: &RepoKeys,
    all: &[&Saved],
    jobs: &[JobRecord],
    now_ms: u64,
) -> BTreeMap<SnapshotId, End> {
    let mut candidates = Vec::from_iter(all.iter().map(|one| candidate(keys, one)));
    mark_unconfirmed(&mut candidates, jobs);
    split_by_owner(&mut candidates, &Vec::from_iter(all.iter().map(|one| one.owner)));
    let verdicts = evaluate_with_original_times(own, now_ms, &candidates);
    verdicts.iter().filter(|verdict| verdict.kept()).map(|verdict| (verdict.id, verdict.end())).collect()
}

fn candidate(keys: &RepoKeys, Saved { snapshot, date_ms, scope, .. }: &Saved) -> Candidate {
    let info = &snapshot.info;
    let mut tags = Vec::from_iter(info.retention_tags().iter().map(|tag| TagHash(keys.tag(tag))));
    tags.extend(scope.lineage().tags());
    Candidate {
        id: snapshot.id,
        group: snapshot.group,
        committed_ms: *date_ms,
        utc_offset_min: info.utc_offset_min,
        label_ms: info.time_ms,
        bytes: info.stats.total_bytes,
        tags,
        partial: false,
        verified: snapshot.marks.verified_ms.is_some(),
        locked_until_ms: None,
    }
}
