//! The retention planner, which `forget`, jobs, the console and the leader share. Pure.
//!
//! A snapshot leaves only if the rules drop it and no safeguard gives a [`Reason`] to keep it. The leader knows
//! only the labels of snapshots. A client adds what it learns from their paths, and may group them in another way.

use crate::catalogue::JobRecord;
use crate::catalogue::job_snapshots::{fallback_of, mark_unconfirmed};
use crate::id::SnapshotId;
use crate::limits::{RECOVERY_HOLD_MS, SNAPSHOT_TAGS_MAX};
use crate::retention::lineage::{Lineage, owners, split_by_owner, split_by_stream};
use crate::retention::{
    Answer, BackupResult, Candidate, Group, Policy, Reason, Verdict, evaluate_with_original_times,
};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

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
    /// A reason that only a reader of paths can find.
    pub reason: Option<Reason>,
    /// Its host and paths, however the rules group it.
    own_group: Group,
    /// Whether its label had no space for all the snapshots that it needs.
    needs_unknown: bool,
}

impl Member {
    /// A selected snapshot without an owner.
    pub fn new(candidate: Candidate, lineage: Lineage) -> Self {
        let own_group = candidate.group;
        Member {
            candidate,
            lineage,
            owner: None,
            is_selected: true,
            reason: None,
            own_group,
            needs_unknown: false,
        }
    }

    /// Its job on its installation, or else the manual backups of its paths.
    fn series(&self) -> Result<(u64, Option<u64>), Group> {
        self.lineage.job.map(|job| (job, self.owner)).ok_or(self.own_group)
    }

    fn is_backup(&self) -> bool {
        !self.candidate.partial && self.lineage.departed_from.is_none()
    }
}

/// The snapshots of a repository, ready to be planned.
pub struct Planner {
    /// Newest first.
    members: Vec<Member>,
    /// The last good snapshots that jobs have reported. Only this tells them for earlier releases.
    reported: BTreeSet<SnapshotId>,
}

/// The decisions for the selected snapshots. Departures get none.
pub struct Plan {
    /// Why each stays, if it does.
    pub verdicts: Vec<Verdict>,
    /// The groups of which the rules keep nothing. Only a user who has confirmed it may empty one.
    pub emptied: BTreeSet<Group>,
}

impl Plan {
    /// The snapshots that may be forgotten without a confirmation.
    pub fn leaving(&self) -> Vec<SnapshotId> {
        let leaving = self.verdicts.iter().filter(|v| !v.kept() && !self.emptied.contains(&v.group));
        leaving.map(|verdict| verdict.id).collect()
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
        members.sort_by_key(|one| Reverse(one.candidate.committed_ms));
        Planner { members, reported: jobs.iter().filter_map(fallback_of).collect() }
    }

    /// Applies a policy.
    pub fn plan(&self, policy: &Policy, now_ms: u64) -> Plan {
        let selected =
            self.members.iter().filter(|one| one.is_selected && one.lineage.departed_from.is_none());
        let selected = Vec::from_iter(selected.map(|one| one.candidate.clone()));
        let mut verdicts = evaluate_with_original_times(policy, now_ms, &selected);
        let emptied = emptied(&verdicts);
        let mut held = BTreeMap::new();
        let known = self.backups().filter_map(|one| Some((one.candidate.id, one.reason.clone()?)));
        let all = self.questioned().into_iter().chain(known).chain(self.uncompared());
        // The first is the one that is shown.
        all.chain(self.before_recoveries(now_ms))
            .for_each(|(id, reason)| _ = held.entry(id).or_insert(reason));
        let last = self.last_of_jobs();
        for verdict in &mut verdicts {
            verdict.reasons.extend(held.remove(&verdict.id));
            if !verdict.kept() && !emptied.contains(&verdict.group) {
                verdict.reasons.extend(last.get(&verdict.id).copied().map(Reason::LastOfJob));
            }
        }
        Plan { verdicts, emptied }
    }

    fn backups(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|one| one.is_backup())
    }

    /// The newest snapshot of each job, and each that is better than all newer ones.
    fn last_of_jobs(&self) -> BTreeMap<SnapshotId, BackupResult> {
        let mut last = BTreeMap::from_iter(self.reported.iter().map(|id| (*id, BackupResult::Good)));
        let mut best = BTreeMap::new();
        for one in self.backups().filter(|one| one.lineage.job.is_some()) {
            let key = (one.candidate.group, one.series());
            let result = one.candidate.worst_result();
            if best.get(&key).is_none_or(|newer| result < *newer) {
                best.insert(key, result);
                last.insert(one.candidate.id, result);
            }
        }
        last
    }

    /// The snapshots that `holder` needs.
    fn needed_by<'a>(&'a self, holder: &'a Member) -> impl Iterator<Item = SnapshotId> {
        let needs = BTreeSet::from_iter(holder.lineage.needs.iter().copied().map(Lineage::truncate));
        let needs_any = !needs.is_empty() || holder.needs_unknown;
        let is_needed = move |one: &&Member| {
            needs.contains(&Lineage::truncate(one.candidate.label_ms))
                || one.lineage.chain.is_some_and(|chain| needs.contains(&chain))
                || holder.needs_unknown && one.series() == holder.series()
        };
        self.backups().take_while(move |_| needs_any).filter(is_needed).map(|one| one.candidate.id)
    }

    /// The snapshots that questions hold. One that was dropped holds them until its departure expires.
    fn questioned(&self) -> Vec<(SnapshotId, Reason)> {
        let mut held = Vec::new();
        for one in &self.members {
            let answer = one.lineage.answer.map(|(answer, _)| answer);
            if let Some(question) = one.lineage.question
                && answer != Some(Answer::Returned)
            {
                let reason = Reason::Question { departure: one.candidate.id, question, answer };
                held.extend(self.needed_by(one).map(|id| (id, reason.clone())));
            }
        }
        held
    }

    /// The ends of chains that later backups have not compared, and what any such end needs. A job with the paths of
    /// a manual backup may displace that, but does not compare it.
    fn uncompared(&self) -> Vec<(SnapshotId, Reason)> {
        let mut newest = BTreeMap::new();
        let mut chains = BTreeSet::new();
        let mut held = Vec::new();
        for one in self.backups() {
            let Candidate { id, committed_ms, .. } = one.candidate;
            newest.entry(Err(one.own_group)).or_insert(committed_ms);
            let is_displaced = committed_ms < *newest.entry(one.series()).or_insert(committed_ms);
            if chains.insert((one.series(), one.lineage.chain)) && !one.lineage.is_compared {
                held.extend(self.needed_by(one).map(|id| (id, Reason::LastWith(None))));
                held.extend(is_displaced.then_some((id, Reason::Uncompared)));
            }
        }
        held
    }

    fn before_recoveries(&self, now_ms: u64) -> Vec<(SnapshotId, Reason)> {
        let mut recovered = BTreeMap::<Group, u64>::new();
        for one in self.backups() {
            let last_ms = recovered.entry(one.candidate.group).or_default();
            *last_ms = one.lineage.recovered_ms.max(*last_ms);
        }
        let hold = |Member { candidate, .. }: &Member| {
            let recovered_ms = recovered[&candidate.group];
            let until_ms = recovered_ms.saturating_add(RECOVERY_HOLD_MS);
            let is_held = candidate.committed_ms < recovered_ms && now_ms < until_ms;
            is_held.then_some((candidate.id, Reason::Recovery { until_ms }))
        };
        self.backups().filter_map(hold).collect()
    }
}

/// A snapshot that happens to be locked, verified or suspect must not hide a mistyped tag.
fn emptied(verdicts: &[Verdict]) -> BTreeSet<Group> {
    let by_rule = verdicts.iter().filter(|v| !v.partial && v.reasons.iter().any(Reason::is_rule));
    let by_rule = BTreeSet::from_iter(by_rule.map(|v| v.group));
    let leaving = verdicts.iter().filter(|v| !v.partial && !v.kept()).map(|v| v.group);
    leaving.filter(|group| !by_rule.contains(group)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::retention::{Question, TagHash, UNCONFIRMED};
    use crate::units::DAY_MS;

    fn by(job: u64) -> Lineage {
        Lineage { installation: Some(1), job: Some(job), ..Lineage::default() }
    }

    /// A backup of job 7 that starts a chain.
    fn chain(chain: u64, is_compared: bool) -> Lineage {
        Lineage { chain: Some(chain), is_compared, ..by(7) }
    }

    /// Takes the tags of a snapshot a day, and returns what safeguards keep under `last=1`, by day.
    fn holds(days: &[Vec<TagHash>], today: u64) -> Vec<(u8, Reason)> {
        let candidates = (0..).zip(days).map(|(day, tags)| Candidate::nightly(day, tags.clone()));
        let plan =
            Planner::of_labels(candidates.collect(), &[]).plan(&"last=1".parse().unwrap(), today * DAY_MS);
        let all =
            plan.verdicts.into_iter().rev().filter_map(|mut one| Some((one.id.0[0], one.reasons.pop()?)));
        all.filter(|(_, reason)| !reason.is_rule()).collect()
    }

    #[test]
    fn gaps_of_earlier_releases_and_recoveries_hold_snapshots() {
        let last = Lineage { needs: vec![2 * DAY_MS], recovered_ms: DAY_MS, ..by(7) };
        let days = [by(7), by(7), by(7), by(7), last].map(|made| made.tags().collect());
        let recovery = Reason::Recovery { until_ms: 31 * DAY_MS };
        assert_eq!(holds(&days, 30), [(0, recovery), (2, Reason::LastWith(None))]);
        assert_eq!(holds(&days, 31), [(2, Reason::LastWith(None))]);
    }

    #[test]
    fn another_job_displaces_neither_the_last_snapshot_nor_the_last_good_one() {
        let mut days = [by(7), by(7), by(7), by(7), by(8)].map(|made| Vec::from_iter(made.tags()));
        days[2].push(UNCONFIRMED);
        days[3].push(UNCONFIRMED);
        let expected =
            [(1, Reason::LastOfJob(BackupResult::Good)), (3, Reason::LastOfJob(BackupResult::Failed))];
        assert_eq!(holds(&days, 9), expected);
    }

    #[test]
    fn a_snapshot_stays_with_what_it_needs_until_it_is_compared() {
        let end = Lineage { needs: vec![DAY_MS], ..by(7) };
        let days = [by(7), by(7), by(7), end, chain(41, true), chain(42, false), chain(43, false)];
        let expected = [(1, Reason::LastWith(None)), (3, Reason::Uncompared), (5, Reason::Uncompared)];
        assert_eq!(holds(&days.map(|made| made.tags().collect()), 9), expected);
    }

    #[test]
    fn a_job_does_not_displace_the_last_manual_backup_of_its_paths() {
        let manual = |id, is_compared| Lineage { job: None, ..chain(id, is_compared) };
        let days = [manual(41, true), manual(42, false), chain(43, false)];
        assert_eq!(holds(&days.map(|made| made.tags().collect()), 9), [(1, Reason::Uncompared)]);
    }

    #[test]
    fn a_question_holds_its_snapshot_until_its_files_return() {
        let question = Question::Encrypted;
        for answer in [None, Some(Answer::Accepted), Some(Answer::Dropped), Some(Answer::Returned)] {
            let mut asks =
                Lineage { departed_from: Some(7), question: Some(question), needs: vec![41], ..by(7) };
            asks.answer = answer.map(|answer| (answer, DAY_MS));
            let days =
                [chain(41, true), asks, chain(42, true), chain(43, false)].map(|made| made.tags().collect());
            let reason = Reason::Question { departure: SnapshotId([1; 32]), question, answer };
            let expected = if answer == Some(Answer::Returned) { vec![] } else { vec![(0, reason)] };
            assert_eq!(holds(&days, 900), expected);
        }
    }

    #[test]
    fn a_label_without_space_for_its_needs_holds_its_whole_series() {
        let last = Lineage { needs: (100..200).collect(), ..by(7) };
        let days = [by(7), by(7), last].map(|made| made.tags().take(SNAPSHOT_TAGS_MAX).collect());
        assert_eq!(holds(&days, 9).len(), 3);
    }
}
