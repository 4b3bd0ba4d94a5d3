//! Gives the retention planner a selection of snapshots, with what their descriptions tell. Pure.

use super::{ForgetPlan, GroupBy, GroupKey, GroupPlan, Keep, locked_until_ms, stored};
use crate::crypto::RepoKeys;
use crate::error::{Error, Result};
use crate::list::Filter;
use crate::snapshot_index::{Saved, SnapshotIndex};
use farshore_core::catalogue::{JobRecord, RepoSettings};
use farshore_core::id::SnapshotId;
use farshore_core::retention::{Candidate, Departure, End, Group, Policy, Reason, TagHash};
use farshore_core::retention_planner::{Member, Planner};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// The snapshots that rules apply to.
#[derive(Clone, Default)]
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
    /// The snapshots that count as one series, whatever the filter says. The newest comes first.
    fn series<'a>(&self, index: &'a SnapshotIndex) -> Result<Vec<&'a Saved>> {
        let mut all: Vec<&Saved> = match self.series_of {
            Some(id) => {
                index.series_of(index.get(id).ok_or_else(|| Error::SnapshotMissing(id.short()))?).collect()
            }
            None => index.saved.iter().filter(|one| self.groups.contains(&one.snapshot.group)).collect(),
        };
        all.sort_by_key(|one| (Reverse(one.date_ms), one.snapshot.id));
        Ok(all)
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
    let mut series = selection.series(index)?;
    let in_series = BTreeSet::from_iter(series.iter().map(|one| one.snapshot.id));
    series.retain(|one| selection.filter.admits(&one.snapshot.info));
    let is_selected = |one: &Saved| {
        selection.filter.admits(&one.snapshot.info)
            && (selection.series_of.is_none() || in_series.contains(&one.snapshot.id))
    };
    let mut members = members(keys, index, &is_selected, selection.recovered_ms, now_ms);
    let expired = expired(keys, index, selection, &policy, settings, now_ms)?;
    // If the requested policy is the stored one, its reasons would be listed twice.
    let is_requested =
        |own: &Policy| *own == policy && keep.group_by == GroupBy::default() && series.is_empty();
    let own = stored(settings)?.filter(|own| !is_requested(own));
    let kept = own.map(|own| kept_by(&own, members.clone(), &selection.jobs, now_ms)).unwrap_or_default();

    let newest = series.first().map(|newest| GroupKey::of(&newest.snapshot, keep.group_by));
    let dropped =
        BTreeMap::from_iter(if keep.group_by.paths { SnapshotIndex::dropped(&series) } else { Vec::new() });
    let mut groups = BTreeMap::<GroupKey, (Group, Vec<&Saved>)>::new();
    for (member, one) in members.iter_mut().zip(&index.saved) {
        let mut key = GroupKey::of(&one.snapshot, keep.group_by);
        // A series counts as having the paths of its newest snapshot, and that of a job its host too.
        if let Some(newest) = &newest
            && in_series.contains(&one.snapshot.id)
        {
            key.paths.clone_from(&newest.paths);
            key.host = if selection.series_of.is_some() { newest.host.clone() } else { key.host };
        }
        // The planner tells installations apart in the low half.
        let next = ((groups.len() as u128) << 64).to_be_bytes();
        let (group, selected) = groups.entry(key).or_insert((next, Vec::new()));
        selected.extend(member.is_selected.then_some(one));
        member.candidate.group = *group;
        // What tells streams apart is a part of their path.
        member.lineage.stream.take_if(|_| !keep.group_by.paths);
        member.candidate.locked_until_ms = locked_until_ms(&one.snapshot, settings, keep.bypass);
        member.reason = dropped.get(&one.snapshot.id).cloned().or(member.reason.take());
    }

    let planned = Planner::new(members, &selection.jobs, keep.group_by.host).plan(&policy, now_ms);
    let mut verdicts = BTreeMap::from_iter(planned.verdicts.into_iter().map(|verdict| (verdict.id, verdict)));
    let mut plans = Vec::new();
    for (key, (_, mut selected)) in groups.into_iter().filter(|(_, (_, selected))| !selected.is_empty()) {
        selected.sort_by_key(|one| (Reverse(one.date_ms), one.snapshot.id));
        let row = |one: &Saved| Some((one.snapshot.clone(), verdicts.remove(&one.snapshot.id)?));
        let mut rows = Vec::from_iter(selected.into_iter().filter_map(row));
        for (_, verdict) in &mut rows {
            verdict.reasons.extend(kept.get(&verdict.id).map(|end| Reason::OwnPolicy { end: *end }));
        }
        let is_spared = rows.iter().any(|(one, _)| kept.contains_key(&one.id));
        let emptied = !is_spared && rows.iter().any(|(_, verdict)| planned.emptied.contains(&verdict.group));
        plans.push(GroupPlan { key, rows, emptied });
    }
    let selected = index.saved.iter().filter(|one| is_selected(one));
    let tags = selected.flat_map(|one| &one.snapshot.info.tags).chain(keep.tags.iter().flatten());
    let names = tags.map(|tag| (TagHash(keys.tag(tag)), tag.clone())).collect();
    Ok(ForgetPlan { policy, now_ms, groups: plans, names, expired })
}

/// The selected departures that the rules drop before their time. The stored policy takes precedence.
fn expired(
    keys: &RepoKeys,
    index: &SnapshotIndex,
    selection: &Selection,
    policy: &Policy,
    settings: &RepoSettings,
    now_ms: u64,
) -> Result<Vec<Departure>> {
    let Some(keep_ms) = policy.keep_deleted_ms else { return Ok(Vec::new()) };
    let keep_ms = keep_ms.max(stored(settings)?.and_then(|own| own.keep_deleted_ms).unwrap_or(0));
    let member = selection.series_of.and_then(|id| index.get(id));
    let is_selected = |one: &&Saved| {
        selection.filter.admits(&one.snapshot.info) && member.is_none_or(|member| member.is_in_series_of(one))
    };
    let locked = |one: &Saved| Candidate {
        locked_until_ms: locked_until_ms(&one.snapshot, settings, false),
        ..candidate(keys, one)
    };
    let all = Departure::list(&Vec::from_iter(index.departures.iter().filter(is_selected).map(locked)), None);
    Ok(all
        .into_iter()
        .map(|one| Departure { keep_ms, ..one })
        .filter(|one| one.has_expired(now_ms))
        .collect())
}

/// All snapshots in the order of the index and then its departures, grouped by host and paths as the cluster does.
fn members(
    keys: &RepoKeys,
    index: &SnapshotIndex,
    is_selected: &dyn Fn(&Saved) -> bool,
    recovered_ms: u64,
    now_ms: u64,
) -> Vec<Member> {
    let machines =
        BTreeSet::from_iter(index.saved.iter().filter(|one| is_selected(one)).map(|one| &*one.machine));
    let known =
        BTreeMap::from_iter(machines.into_iter().map(|machine| (machine, index.holds(machine, now_ms))));
    let member = |one: &Saved| {
        let known = known.get(&*one.machine);
        let mut lineage = one.lineage.clone();
        lineage.job = one.job_key();
        lineage.recovered_ms = known.map_or(0, |(_, last_ms)| recovered_ms.max(*last_ms));
        lineage.stream = one.scope.stream(&one.snapshot.info.paths);
        let mut member = Member::new(candidate(keys, one), lineage);
        member.owner = one.owner;
        member.is_selected = is_selected(one) && !one.snapshot.info.is_departure();
        member.reason = known.and_then(|(holds, _)| holds.get(&one.snapshot.id).cloned());
        member
    };
    index.saved.iter().chain(&index.departures).map(member).collect()
}

/// The snapshots that the stored policy keeps, and when each expires. A filtered list can only keep more.
fn kept_by(own: &Policy, members: Vec<Member>, jobs: &[JobRecord], now_ms: u64) -> BTreeMap<SnapshotId, End> {
    let verdicts = Planner::new(members, jobs, true).plan(own, now_ms).verdicts;
    verdicts.iter().filter(|verdict| verdict.kept()).map(|verdict| (verdict.id, verdict.end())).collect()
}

fn candidate(keys: &RepoKeys, Saved { snapshot, date_ms, lineage, .. }: &Saved) -> Candidate {
    let info = &snapshot.info;
    let mut tags = Vec::from_iter(info.retention_tags().iter().map(|tag| TagHash(keys.tag(tag))));
    tags.extend(lineage.tags());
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
