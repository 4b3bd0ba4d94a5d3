//! The retention planner, which `forget`, jobs, the console and the leader share. Pure.
//!
//! A snapshot leaves only if the rules drop it and nothing [holds](Hold) it. The leader knows only the labels
//! of snapshots. A client adds what it learns from their paths, and may group them in another way.

use crate::catalogue::JobRecord;
use crate::catalogue::job_snapshots::{fallback_of, mark_unconfirmed};
use crate::id::SnapshotId;
use crate::limits::{RECOVERY_HOLD_MS, SNAPSHOT_TAGS_MAX};
use crate::retention::lineage::{Lineage, owners, split_by_owner, split_by_stream};
use crate::retention::{
    BackupResult, Candidate, Group, Policy, Reason, Verdict, evaluate_with_original_times,
};
use crate::units::rfc3339;
use std::collections::{BTreeMap, BTreeSet};

/// Why a snapshot stays, whatever the rules say.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Hold {
    /// It has data that newer snapshots lack, and that was neither deleted nor given up. A label does not
    /// tell the path.
    LastWith(Option<Vec<u8>>),
    /// It is the last of its job, or the last with a better result than the newer ones.
    LastOfJob(BackupResult),
    /// It is from before a recovery, and stays until this time.
    Recovery(u64),
    /// It is the last before a collapse or the first after it, and stays until this time.
    Collapse(u64),
    /// Its successors would not survive the loss of this failure domain.
    Stronger(String),
}

impl Hold {
    /// The reason in a few words.
    pub fn describe(&self) -> String {
        match self {
            Hold::LastWith(Some(path)) => format!("last to hold {}", String::from_utf8_lossy(path)),
            Hold::LastWith(None) => "last to hold what a newer one lacks".into(),
            Hold::LastOfJob(BackupResult::Good) => "last good one of its job".into(),
            Hold::LastOfJob(_) => "last of its job".into(),
            Hold::Recovery(_) => "from before a recovery or a clone".into(),
            Hold::Collapse(_) => "around a collapse of its source".into(),
            Hold::Stronger(domain) => format!("last to survive the loss of {domain}"),
        }
    }

    /// When it ends, if time alone ends it.
    pub fn end_ms(&self) -> Option<u64> {
        if let Hold::Recovery(ms) | Hold::Collapse(ms) = self { Some(*ms) } else { None }
    }

    /// Describes what ends it.
    pub fn until(&self) -> String {
        match self {
            Hold::LastWith(_) => "a newer one does too, or you give that up".into(),
            Hold::LastOfJob(_) => "the job succeeds again, or it is forgotten by its id".into(),
            _ => self.end_ms().map_or("a newer one does too".into(), rfc3339),
        }
    }
}

/// What the planner knows of one snapshot.
#[derive(Clone)]
pub struct Member {
    /// What the rules go by.
    pub candidate: Candidate,
    /// Its relations to other snapshots.
    pub lineage: Lineage,
    /// The installation that owns it today.
    pub owner: Option<u64>,
    /// Whether the rules apply to it. Otherwise it stays, and only holds others.
    pub is_selected: bool,
    /// A hold that only a reader of paths can find.
    pub hold: Option<Hold>,
    /// Whether its label had no space for all the snapshots that it needs.
    needs_unknown: bool,
}

impl Member {
    /// A selected snapshot without an owner.
    pub fn new(candidate: Candidate, lineage: Lineage) -> Self {
        Member { candidate, lineage, owner: None, is_selected: true, hold: None, needs_unknown: false }
    }

    /// Manual backups have no job, and form one series in each group.
    fn series(&self) -> (Group, [Option<u64>; 3]) {
        (self.candidate.group, [self.lineage.job, self.owner, self.lineage.chain])
    }
}

/// The snapshots of a repository, ready to be planned.
pub struct Planner {
    members: Vec<Member>,
    /// The last good snapshots that jobs have reported. Only this tells them for earlier releases.
    reported: BTreeSet<SnapshotId>,
}

/// The decisions for the selected snapshots.
pub struct Plan {
    /// What the rules say.
    pub verdicts: Vec<Verdict>,
    /// Why snapshots stay in any case.
    pub holds: BTreeMap<SnapshotId, Hold>,
    /// The groups of which the rules keep nothing. Only a user who has confirmed it may empty one.
    pub emptied: BTreeSet<Group>,
}

impl Plan {
    /// The snapshots that may be forgotten without a question.
    pub fn leaving(&self) -> Vec<SnapshotId> {
        let stays =
            |v: &Verdict| v.kept() || self.holds.contains_key(&v.id) || self.emptied.contains(&v.group);
        self.verdicts.iter().filter(|verdict| !stays(verdict)).map(|verdict| verdict.id).collect()
    }
}

impl Planner {
    /// Takes snapshots as nodes know them.
    pub fn of_labels(candidates: Vec<Candidate>, jobs: &[JobRecord]) -> Self {
        let member = |candidate: Candidate| Member {
            needs_unknown: candidate.tags.len() >= SNAPSHOT_TAGS_MAX,
            ..Member::new(candidate.clone(), Lineage::of(&candidate.tags))
        };
        let mut members = Vec::from_iter(candidates.into_iter().map(member));
        let owners = owners(members.iter().map(|one| (one.candidate.own_time_ms(), &one.lineage)));
        members.iter_mut().zip(owners).for_each(|(one, owner)| one.owner = owner);
        Planner::new(members, jobs, true)
    }

    /// No stream displaces another of its name. With `is_by_owner`, the same holds for installations.
    pub fn new(mut members: Vec<Member>, jobs: &[JobRecord], is_by_owner: bool) -> Self {
        let mut candidates = Vec::from_iter(members.iter().map(|one| one.candidate.clone()));
        mark_unconfirmed(&mut candidates, jobs);
        split_by_stream(&mut candidates, &Vec::from_iter(members.iter().map(|one| one.lineage.clone())));
        if is_by_owner {
            split_by_owner(&mut candidates, &Vec::from_iter(members.iter().map(|one| one.owner)));
        }
        members.iter_mut().zip(candidates).for_each(|(one, candidate)| one.candidate = candidate);
        Planner { members, reported: jobs.iter().filter_map(fallback_of).collect() }
    }

    /// Applies a policy.
    pub fn plan(&self, policy: &Policy, now_ms: u64) -> Plan {
        let selected = self.members.iter().filter(|one| one.is_selected).map(|one| one.candidate.clone());
        let verdicts = evaluate_with_original_times(policy, now_ms, &Vec::from_iter(selected));
        let mut plan = Plan { emptied: emptied(&verdicts), verdicts, holds: BTreeMap::new() };
        let last = self.last_of_series();
        // The first hold on a snapshot is the one that is shown.
        let known = self.members.iter().filter_map(|one| Some((one.candidate.id, one.hold.clone()?)));
        for (id, hold) in known.chain(self.needed_by(&last)).chain(self.before_recoveries(now_ms)) {
            plan.holds.entry(id).or_insert(hold);
        }
        let leaving = BTreeSet::from_iter(plan.leaving());
        let of_jobs = last.iter().filter(|(one, _)| one.lineage.job.is_some());
        let of_jobs = of_jobs.map(|(one, result)| (one.candidate.id, *result));
        let reported = self.reported.iter().map(|id| (*id, BackupResult::Good));
        for (id, result) in of_jobs.chain(reported).filter(|(id, _)| leaving.contains(id)) {
            plan.holds.entry(id).or_insert(Hold::LastOfJob(result));
        }
        plan
    }

    fn complete(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|one| !one.candidate.partial)
    }

    /// The newest snapshot of each series, and each that is better than all newer ones.
    fn last_of_series(&self) -> Vec<(&Member, BackupResult)> {
        let mut oldest_first = Vec::from_iter(self.complete());
        oldest_first.sort_by_key(|one| one.candidate.committed_ms);
        let mut best = BTreeMap::new();
        let mut last = Vec::new();
        for one in oldest_first.into_iter().rev() {
            let result = one.candidate.worst_result();
            if best.get(&one.series()).is_none_or(|newer| result < *newer) {
                best.insert(one.series(), result);
                last.push((one, result));
            }
        }
        last
    }

    /// The snapshots with data that the `last` ones lack.
    fn needed_by(&self, last: &[(&Member, BackupResult)]) -> Vec<(SnapshotId, Hold)> {
        let mut series = BTreeSet::new();
        let newest =
            Vec::from_iter(last.iter().map(|(one, _)| *one).filter(|one| series.insert(one.series())));
        let times = BTreeSet::from_iter(
            newest.iter().flat_map(|one| &one.lineage.needs).map(|ms| Lineage::truncate(*ms)),
        );
        let unknown =
            BTreeSet::from_iter(newest.iter().filter(|one| one.needs_unknown).map(|one| one.series()));
        let is_needed = |one: &&Member| {
            times.contains(&Lineage::truncate(one.candidate.label_ms)) || unknown.contains(&one.series())
        };
        self.complete().filter(is_needed).map(|one| (one.candidate.id, Hold::LastWith(None))).collect()
    }

    fn before_recoveries(&self, now_ms: u64) -> Vec<(SnapshotId, Hold)> {
        let mut recovered = BTreeMap::<Group, u64>::new();
        for one in self.complete() {
            let last_ms = recovered.entry(one.candidate.group).or_default();
            *last_ms = one.lineage.recovered_ms.max(*last_ms);
        }
        let hold = |Member { candidate, .. }: &Member| {
            let recovered_ms = recovered[&candidate.group];
            let end_ms = recovered_ms.saturating_add(RECOVERY_HOLD_MS);
            let is_held = candidate.committed_ms < recovered_ms && now_ms < end_ms;
            is_held.then_some((candidate.id, Hold::Recovery(end_ms)))
        };
        self.complete().filter_map(hold).collect()
    }
}

/// A snapshot that happens to be locked, verified or suspect must not hide a mistyped tag.
fn emptied(verdicts: &[Verdict]) -> BTreeSet<Group> {
    let is_rule = |reason: &Reason| {
        !matches!(reason, Reason::Locked { .. } | Reason::LastVerified | Reason::Suspect { .. })
    };
    let by_rule = verdicts.iter().filter(|v| !v.partial && v.reasons.iter().any(is_rule));
    let by_rule = BTreeSet::from_iter(by_rule.map(|v| v.group));
    let leaving = verdicts.iter().filter(|v| !v.partial && !v.kept()).map(|v| v.group);
    leaving.filter(|group| !by_rule.contains(group)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::retention::{TagHash, UNCONFIRMED};
    use crate::units::DAY_MS;

    fn by(job: u64) -> Lineage {
        Lineage { installation: Some(1), job: Some(job), ..Lineage::default() }
    }

    /// Takes the tags of a snapshot a day, and returns the holds under `last=1` by day.
    fn holds(days: &[Vec<TagHash>], today: u64) -> Vec<(u8, Hold)> {
        let candidate = |(day, tags): (u8, &Vec<TagHash>)| Candidate {
            id: SnapshotId([day; 32]),
            group: [0; 16],
            committed_ms: u64::from(day) * DAY_MS,
            utc_offset_min: None,
            label_ms: u64::from(day) * DAY_MS,
            bytes: 9,
            tags: tags.clone(),
            partial: false,
            verified: false,
            locked_until_ms: None,
        };
        let planner = Planner::of_labels((0..).zip(days).map(candidate).collect(), &[]);
        let plan = planner.plan(&"last=1".parse().unwrap(), today * DAY_MS);
        plan.holds.into_iter().map(|(id, hold)| (id.0[0], hold)).collect()
    }

    #[test]
    fn gaps_and_recoveries_hold_snapshots() {
        let last = Lineage { needs: vec![2 * DAY_MS], recovered_ms: DAY_MS, ..by(7) };
        let days = [by(7), by(7), by(7), by(7), last].map(|made| made.tags().collect());
        assert_eq!(holds(&days, 30), [(0, Hold::Recovery(31 * DAY_MS)), (2, Hold::LastWith(None))]);
        assert_eq!(holds(&days, 31), [(2, Hold::LastWith(None))]);
    }

    #[test]
    fn another_job_displaces_neither_the_last_snapshot_nor_the_last_good_one() {
        let mut days = [by(7), by(7), by(7), by(7), by(8)].map(|made| Vec::from_iter(made.tags()));
        days[2].push(UNCONFIRMED);
        days[3].push(UNCONFIRMED);
        let expected = [(1, Hold::LastOfJob(BackupResult::Good)), (3, Hold::LastOfJob(BackupResult::Failed))];
        assert_eq!(holds(&days, 9), expected);
    }

    #[test]
    fn a_new_chain_holds_the_end_of_the_old_one_and_what_that_needs() {
        let end = Lineage { needs: vec![DAY_MS], ..by(7) };
        let new = || Lineage { chain: Some(1), ..by(7) };
        let days = [by(7), by(7), by(7), end, new(), new()].map(|made| made.tags().collect());
        assert_eq!(holds(&days, 9), [(1, Hold::LastWith(None)), (3, Hold::LastOfJob(BackupResult::Good))]);
    }

    #[test]
    fn a_label_without_space_for_its_needs_holds_its_whole_series() {
        let last = Lineage { needs: (100..200).collect(), ..by(7) };
        let days = [by(7), by(7), last].map(|made| made.tags().take(SNAPSHOT_TAGS_MAX).collect());
        assert_eq!(holds(&days, 9).len(), 3);
    }
}
