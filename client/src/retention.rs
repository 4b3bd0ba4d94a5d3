//! Retention policies and locks.
//!
//! A plan says what a policy would forget. Snapshots are grouped, then evaluated by
//! `farshore_core::retention` by their dates. This module removes nothing.

#[doc(inline)]
pub use {
    crate::api::{Dates, GarbageReport},
    farshore_core::catalogue::{Lock, LockMode, RepoLock},
};

use crate::crypto::RepoKeys;
use crate::error::{Error, Result};
use crate::list::Snapshot;
use farshore_core::catalogue::RepoSettings;
use farshore_core::id::SnapshotId;
use farshore_core::retention::{self, BackupResult, Candidate, End, Group, Policy, Reason, TagHash, Verdict};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fmt;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::str::FromStr;

/// The fields by which snapshots are grouped. Each group is evaluated separately.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct GroupBy {
    /// The host they were made on.
    pub host: bool,
    /// The paths they hold.
    pub paths: bool,
    /// Their tags.
    pub tags: bool,
}

impl Default for GroupBy {
    fn default() -> Self {
        GroupBy { host: true, paths: true, tags: false }
    }
}

/// The text is not a valid [`GroupBy`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a field to group by: give any of host, paths, tags, separated by commas, or nothing")]
pub struct BadGroupBy(String);

impl FromStr for GroupBy {
    type Err = BadGroupBy;
    fn from_str(text: &str) -> Result<Self, BadGroupBy> {
        let mut by = GroupBy { host: false, paths: false, tags: false };
        for word in text.split(',').map(str::trim).filter(|_| !text.trim().is_empty()) {
            match word {
                "host" | "hosts" => by.host = true,
                "path" | "paths" => by.paths = true,
                "tag" | "tags" => by.tags = true,
                _ => return Err(BadGroupBy(word.into())),
            }
        }
        Ok(by)
    }
}

/// The values of the grouping fields for one group.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct GroupKey {
    /// Host name.
    pub host: Option<String>,
    /// Absolute paths, sorted.
    pub paths: Option<Vec<Vec<u8>>>,
    /// Tags, sorted.
    pub tags: Option<Vec<String>>,
}

impl GroupKey {
    /// Returns a snapshot's group key.
    pub fn of(snapshot: &Snapshot, by: GroupBy) -> Self {
        fn sorted<T: Ord + Clone>(list: &[T]) -> Vec<T> {
            let mut list = list.to_vec();
            list.sort();
            list
        }
        let info = &snapshot.info;
        GroupKey {
            host: by.host.then(|| info.host.clone()),
            paths: by.paths.then(|| sorted(&info.paths)),
            tags: by.tags.then(|| sorted(&info.group_tags())),
        }
    }
}

impl fmt::Display for GroupKey {
    /// As restic does: `host [a], paths [/b, /c]`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let paths = self.paths.as_ref();
        let paths = paths.map(|all| all.iter().map(|p| String::from_utf8_lossy(p).into_owned()).collect());
        let lists = [
            ("host", self.host.clone().map(|host| vec![host])),
            ("tags", self.tags.clone()),
            ("paths", paths),
        ];
        let parts = lists.into_iter().filter_map(|(word, list)| Some((word, list?.join(", "))));
        let parts: Vec<String> = parts.map(|(word, list)| format!("{word} [{list}]")).collect();
        f.write_str(if parts.is_empty() { "all snapshots".into() } else { parts.join(", ") }.as_str())
    }
}

/// A group and the verdict for each of its snapshots.
#[derive(Clone, Debug)]
pub struct GroupPlan {
    /// The group's key.
    pub key: GroupKey,
    /// Snapshots and their verdicts, newest first.
    pub rows: Vec<(Snapshot, Verdict)>,
    /// No snapshot would remain. The caller must refuse the plan unless the user overrides that.
    pub emptied: bool,
}

/// The snapshots to forget, and the reasons for keeping the others.
#[derive(Clone, Debug)]
pub struct ForgetPlan {
    /// The policy, its tags as hashes.
    pub policy: Policy,
    /// Catalogue time of the evaluation.
    pub now_ms: u64,
    /// The groups, sorted by key.
    pub groups: Vec<GroupPlan>,
    names: BTreeMap<TagHash, String>,
    /// The snapshots that stay for a reason that [`Reason`] cannot name.
    held: BTreeMap<SnapshotId, Hold>,
}

#[derive(Clone, Debug)]
enum Hold {
    /// Its successors would not survive the loss of this failure domain.
    Stronger(String),
    /// It is the last of its series to hold this path.
    DroppedPath(String),
}

impl ForgetPlan {
    /// Returns the snapshots to forget.
    pub fn removed(&self) -> Vec<SnapshotId> {
        let rows = self.groups.iter().flat_map(|group| &group.rows);
        rows.filter(|(_, verdict)| !verdict.kept()).map(|(snapshot, _)| snapshot.id).collect()
    }
    /// Describes the policy.
    pub fn describe(&self) -> String {
        self.policy.describe(&|tag| self.tag(tag))
    }
    /// Returns the reasons for keeping a snapshot, worded as in restic.
    pub fn reasons(&self, verdict: &Verdict) -> Vec<String> {
        match self.held.get(&verdict.id).filter(|_| verdict.kept()) {
            Some(Hold::Stronger(domain)) => return vec![format!("last to survive the loss of {domain}")],
            Some(Hold::DroppedPath(path)) => return vec![format!("last to hold {path}")],
            None => {}
        }
        let describe = |reason: &Reason| match reason {
            Reason::Suspect { .. } if verdict.suspicion.is_none() => "around a suspected encryption".into(),
            reason => reason.describe(&self.policy, &|tag| self.tag(tag)),
        };
        verdict.reasons.iter().map(describe).collect()
    }
    /// Describes until when one of a verdict's reasons applies.
    pub fn until(&self, verdict: &Verdict, reason: &Reason) -> String {
        if self.held.contains_key(&verdict.id) { "a newer one does too".into() } else { reason.until() }
    }
    pub(crate) fn keep_stronger(&mut self, stronger: BTreeMap<SnapshotId, String>) {
        self.hold(stronger.into_iter().map(|(id, domain)| (id, Hold::Stronger(domain))).collect());
    }
    /// [`Reason`] cannot grow, so these snapshots count as kept by the repository.
    fn hold(&mut self, mut holds: BTreeMap<SnapshotId, Hold>) {
        let end = End { ends: true, by_newer: true, not_before_ms: None };
        for (_, verdict) in self.groups.iter_mut().flat_map(|group| &mut group.rows) {
            if let Some(hold) = holds.remove(&verdict.id).filter(|_| !verdict.kept()) {
                verdict.reasons.push(Reason::OwnPolicy { end });
                self.held.insert(verdict.id, hold);
            }
        }
    }
    /// A tag's name if some snapshot or the caller has it, else its hash.
    fn tag(&self, tag: TagHash) -> String {
        self.names.get(&tag).cloned().unwrap_or_else(|| tag.to_string())
    }
}

/// A policy and how to apply it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Keep {
    /// The rules; tags by hash, as a stored policy has them.
    pub policy: Policy,
    /// Additional tag lists to keep, by name. A list with only the empty name matches untagged
    /// snapshots.
    pub tags: Vec<Vec<String>>,
    /// How snapshots are grouped.
    pub group_by: GroupBy,
    /// Ignores governance locks.
    pub bypass: bool,
}

impl Keep {
    /// Returns the policy with all tags hashed.
    #[doc(hidden)]
    pub fn hashed(&self, keys: &RepoKeys) -> Policy {
        let mut policy = self.policy.clone();
        let named = |list: &Vec<String>| {
            list.iter().filter(|tag| !tag.is_empty()).map(|tag| TagHash(keys.tag(tag))).collect()
        };
        policy.keep_tags.extend(self.tags.iter().map(named));
        policy
    }
}

/// Returns the repository's stored policy, which the cluster applies automatically.
#[doc(hidden)]
pub fn stored(settings: &RepoSettings) -> Result<Option<Policy>> {
    let parse = |text: &str| text.parse().map_err(|e| Error::corrupt("stored retention policy", e));
    settings.retention.as_deref().map(parse).transpose()
}

/// Evaluates a policy. Snapshots kept by the repository's stored policy are always kept, so that a
/// job's short retention cannot undercut a longer one. It knows no dates that administrators gave, so
/// prefer `Repository::plan_forget`.
#[doc(hidden)]
pub fn plan(
    keys: &RepoKeys,
    keep: &Keep,
    snapshots: Vec<Snapshot>,
    settings: &RepoSettings,
    now_ms: u64,
) -> Result<ForgetPlan> {
    plan_dated(keys, keep, &[], snapshots, &Dates::default(), settings, now_ms)
}

/// Like [`plan`], by these dates. The groups of `series` count as having the paths of their newest snapshot.
pub(crate) fn plan_dated(
    keys: &RepoKeys,
    keep: &Keep,
    series: &[Group],
    snapshots: Vec<Snapshot>,
    dates: &Dates,
    settings: &RepoSettings,
    now_ms: u64,
) -> Result<ForgetPlan> {
    let (policy, series) = (keep.hashed(keys), if keep.group_by.paths { series } else { &[] });
    // If the requested policy is the stored one, its reasons would be listed twice.
    let is_own = |own: &Policy| *own == policy && keep.group_by == GroupBy::default() && series.is_empty();
    let kept = match stored(settings)?.filter(|own| !is_own(own)) {
        Some(own) => kept_by(&own, keys, &snapshots, dates, now_ms),
        None => BTreeMap::new(),
    };
    let own_tags = snapshots.iter().flat_map(|s| &s.info.tags).chain(keep.tags.iter().flatten());
    let names = own_tags.map(|tag| (TagHash(keys.tag(tag)), tag.clone())).collect();
    let mut by_key = BTreeMap::<GroupKey, Vec<Snapshot>>::new();
    let is_in_series = |snapshot: &Snapshot| series.contains(&snapshot.group);
    let mut newest_first: Vec<&Snapshot> = snapshots.iter().filter(|s| is_in_series(s)).collect();
    newest_first.sort_by_key(|s| Reverse(dates.of(s.id, s.committed_ms)));
    let dropped = last_of_dropped_paths(&newest_first);
    let paths = newest_first.first().and_then(|newest| GroupKey::of(newest, keep.group_by).paths);
    for snapshot in snapshots {
        let key = GroupKey::of(&snapshot, keep.group_by);
        let key = if is_in_series(&snapshot) { GroupKey { paths: paths.clone(), ..key } } else { key };
        by_key.entry(key).or_default().push(snapshot);
    }
    let mut groups = Vec::new();
    for (key, mut snapshots) in by_key {
        let candidate = |s: &Snapshot| candidate(keys, s, dates, locked_until_ms(s, settings, keep.bypass));
        let candidates: Vec<Candidate> = snapshots.iter().map(candidate).collect();
        let mut verdicts = retention::evaluate_history(&policy, now_ms, &candidates);
        for verdict in &mut verdicts {
            verdict.reasons.extend(kept.get(&verdict.id).map(|end| Reason::OwnPolicy { end: *end }));
        }
        let emptied = !retention::emptied_groups(&verdicts).is_empty();
        // Sort in the order of the verdicts.
        snapshots.sort_by_key(|s| (Reverse(dates.of(s.id, s.committed_ms)), s.id));
        groups.push(GroupPlan { key, rows: snapshots.into_iter().zip(verdicts).collect(), emptied });
    }
    let mut plan = ForgetPlan { policy, now_ms, groups, names, held: BTreeMap::new() };
    plan.hold(dropped);
    Ok(plan)
}

/// For each path that the newest snapshot lacks, the last one with it. If that is not good, also the last
/// better one.
fn last_of_dropped_paths(newest_first: &[&Snapshot]) -> BTreeMap<SnapshotId, Hold> {
    fn paths(snapshot: &Snapshot) -> impl Iterator<Item = &Path> {
        snapshot.info.paths.iter().map(|path| Path::new(OsStr::from_bytes(path)))
    }
    let mut holds = BTreeMap::new();
    for worst in BackupResult::ALL {
        let mut saved: BTreeSet<&Path> =
            newest_first.iter().take(1).flat_map(|newest| paths(newest)).collect();
        for snapshot in newest_first.iter().filter(|snapshot| snapshot.info.result() <= worst) {
            if let Some(path) = paths(snapshot).find(|path| !path.ancestors().any(|dir| saved.contains(dir)))
            {
                holds.insert(snapshot.id, Hold::DroppedPath(path.display().to_string()));
                saved.extend(paths(snapshot));
            }
        }
    }
    holds
}

/// Returns the snapshots that the stored policy keeps, and when each expires. Evaluating a filtered
/// list can only keep more.
fn kept_by(
    own: &Policy,
    keys: &RepoKeys,
    snapshots: &[Snapshot],
    dates: &Dates,
    now_ms: u64,
) -> BTreeMap<SnapshotId, End> {
    let candidate = |s: &Snapshot| Candidate { group: s.group, ..candidate(keys, s, dates, None) };
    let all: Vec<Candidate> = snapshots.iter().map(candidate).collect();
    let verdicts = retention::evaluate_history(own, now_ms, &all);
    verdicts.iter().filter(|verdict| verdict.kept()).map(|verdict| (verdict.id, verdict.end())).collect()
}

/// The caller has already grouped the candidates.
const ONE_GROUP: Group = [0; 16];

fn candidate(keys: &RepoKeys, snapshot: &Snapshot, dates: &Dates, locked_until_ms: Option<u64>) -> Candidate {
    let info = &snapshot.info;
    Candidate {
        id: snapshot.id,
        group: ONE_GROUP,
        committed_ms: dates.of(snapshot.id, snapshot.committed_ms),
        utc_offset_min: info.utc_offset_min,
        label_ms: info.time_ms,
        bytes: info.stats.total_bytes,
        tags: info.retention_tags().iter().map(|tag| TagHash(keys.tag(tag))).collect(),
        partial: false,
        verified: snapshot.marks.verified_ms.is_some(),
        locked_until_ms,
    }
}

/// A snapshot's own lock and its repository's.
fn locks(snapshot: &Snapshot, settings: &RepoSettings) -> impl Iterator<Item = Lock> {
    let from_repository = settings.lock.map(|lock| lock.of(snapshot.committed_ms));
    [snapshot.marks.lock, from_repository].into_iter().flatten()
}

/// Returns the strictest active lock of a snapshot or its repository; on a tie, the longer one.
#[doc(hidden)]
pub fn lock_of(snapshot: &Snapshot, settings: &RepoSettings, now_ms: u64) -> Option<Lock> {
    let holding = locks(snapshot, settings).filter(|lock| lock.holds(now_ms));
    holding.max_by_key(|lock| (lock.mode, lock.until_ms))
}

/// Returns when the last lock of a snapshot or its repository expires. `bypass` ignores governance
/// locks.
#[doc(hidden)]
pub fn locked_until_ms(snapshot: &Snapshot, settings: &RepoSettings, bypass: bool) -> Option<u64> {
    let binding = locks(snapshot, settings).filter(|lock| !(bypass && lock.mode == LockMode::Governance));
    binding.map(|lock| lock.until_ms).max()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crypto::MasterKey;
    use crate::format::{SnapshotInfo, SnapshotStats};
    use farshore_core::catalogue::{RepoLock, SnapshotKind, SnapshotMarks};
    use farshore_core::host::real::OsEntropy;
    use farshore_core::id::{ChunkId, RepoId};

    const DAY: u64 = 86_400_000;

    fn snapshot(n: u8, host: &str, tags: &[&str]) -> Snapshot {
        let committed_ms = 1_000 * DAY + u64::from(n) * DAY;
        let info = SnapshotInfo {
            time_ms: committed_ms,
            utc_offset_min: None,
            host: host.into(),
            user: "u".into(),
            paths: vec![b"/b".to_vec(), b"/a".to_vec()],
            tags: tags.iter().map(|t| t.to_string()).collect(),
            root: ChunkId([0; 32]),
            kind: SnapshotKind::Full,
            parent: None,
            base: None,
            program: "t".into(),
            scan_start_ms: 0,
            scan_end_ms: 0,
            stats: SnapshotStats { total_bytes: 1 << 30, ..SnapshotStats::default() },
            unreadable: vec![],
        };
        let (id, marks) = (SnapshotId([n; 32]), SnapshotMarks::default());
        Snapshot { id, committed_ms, group: [0; 16], marks, info }
    }

    fn planned(keep: &Keep, all: &[Snapshot], settings: &RepoSettings) -> ForgetPlan {
        let keys = MasterKey::new(&OsEntropy).keys(RepoId([1; 16]));
        plan(&keys, keep, all.to_vec(), settings, 1_100 * DAY).unwrap()
    }

    fn removed(keep: &Keep, all: &[Snapshot]) -> Vec<u8> {
        planned(keep, all, &RepoSettings::default()).removed().iter().map(|id| id.0[0]).collect()
    }

    fn keep(policy: &str, group_by: &str, tags: &[&str]) -> Keep {
        let tags = tags.iter().map(|list| list.split(',').map(String::from).collect()).collect();
        Keep { policy: policy.parse().unwrap(), tags, group_by: group_by.parse().unwrap(), bypass: false }
    }

    #[test]
    fn groups_are_what_was_asked_for() {
        let all = [snapshot(1, "a", &["x"]), snapshot(2, "b", &["y"]), snapshot(3, "a", &["y"])];
        assert_eq!(removed(&keep("last=1", "host,paths", &[]), &all), [1]);
        assert_eq!(removed(&keep("last=1", "", &[]), &all), [2, 1]);
        assert_eq!(removed(&keep("last=1", "tags", &[]), &all), [2]);
        assert_eq!(removed(&keep("last=1", "host,tag", &[]), &all), Vec::<u8>::new());
        let plan = planned(&keep("last=1", "host,path,tags", &[]), &all, &RepoSettings::default());
        assert_eq!(plan.groups[0].key.to_string(), "host [a], tags [x], paths [/a, /b]");
        assert!("host,user".parse::<GroupBy>().is_err());
        assert_eq!("host,paths".parse(), Ok(GroupBy::default()));
    }

    #[test]
    fn unreadable_paths_make_a_snapshot_incomplete_unless_they_were_accepted() {
        let mut all = [snapshot(1, "a", &[]), snapshot(2, "a", &[]), snapshot(3, "a", &[])];
        (all[1].info.stats.unreadable, all[2].info.stats.inconsistent) = (1, 1);
        assert_eq!(removed(&keep("last=1", "tags", &[]), &all), [2]);
        all[2].info.tags.push(crate::format::snapshot::ACCEPTED_TAG.into());
        assert_eq!(removed(&keep("last=1", "tags", &[]), &all), [2, 1]);
        assert_eq!(removed(&keep("", "", &[""]), &all), [0; 0], "all are untagged");
    }

    #[test]
    fn a_series_keeps_the_last_snapshot_of_a_dropped_path_and_leaves_other_groups_alone() {
        let paths = ["/old", "/old", "/a/x", "/a /b", "/a /b", "/a /b", "/a", "/a"];
        let made = |(n, (paths, group)): (u8, (&str, u8))| {
            let mut made = snapshot(n, "a", &[]);
            (made.info.paths, made.group) = (paths.split(' ').map(Into::into).collect(), [group; 16]);
            made.info.stats.unreadable = u64::from(n == 5);
            made
        };
        let all = (0..).zip(paths.into_iter().zip([0, 0, 1, 2, 2, 2, 3, 3])).map(made).collect();
        let (keys, keep) =
            (MasterKey::new(&OsEntropy).keys(RepoId([1; 16])), keep("last=2", "host,paths", &[]));
        let (series, settings) = ([[1; 16], [2; 16], [3; 16]], RepoSettings::default());
        let plan = plan_dated(&keys, &keep, &series, all, &Dates::default(), &settings, 1_100 * DAY).unwrap();
        assert_eq!(plan.removed(), [SnapshotId([3; 32]), SnapshotId([2; 32])]);
        assert_eq!(plan.reasons(&plan.groups[0].rows[3].1), ["last to hold /b"]);
    }

    /// The fixture holds restic's results. tests/restic_forget.py generates it and documents its
    /// format.
    #[test]
    fn what_stays_is_what_restic_keeps() {
        let keys = MasterKey::new(&OsEntropy).keys(RepoId([1; 16]));
        let (mut all, mut policies, mut oldest) = (Vec::new(), 0, 0);
        // Some snapshots are dated in the future.
        let now_ms = 1_800_000_000_000;
        let ms = |seconds: &str| seconds.parse::<u64>().unwrap() * 1_000;
        let list = |text: &str, sep: char| text.split(sep).map(String::from).collect::<Vec<_>>();
        for line in include_str!("../fixtures/restic-forget.txt").lines() {
            match line.split(' ').collect::<Vec<_>>()[..] {
                ["#", ..] => {}
                ["snapshot", seconds, offset, host, path, tags] => {
                    let mut made = snapshot(all.len() as u8, host, &[]);
                    (made.committed_ms, made.info.time_ms) = (ms(seconds), ms(seconds));
                    made.info.utc_offset_min = Some(offset.parse().unwrap());
                    made.info.paths = vec![path.into()];
                    made.info.tags = if tags == "-" { vec![] } else { list(tags, '+') };
                    all.push(made);
                }
                ["policy", by, ref rules @ .., "keeps", numbers] => {
                    let (tags, rules): (Vec<&str>, Vec<&str>) =
                        rules.iter().copied().partition(|r| r.starts_with("tag="));
                    let tags =
                        tags.iter().map(|tag| list(tag["tag=".len()..].trim_matches('-'), '+')).collect();
                    let group_by = by["by=".len()..].parse().unwrap();
                    let keep =
                        Keep { policy: rules.join(" ").parse().unwrap(), tags, group_by, bypass: false };
                    let plan = plan(&keys, &keep, all.clone(), &RepoSettings::default(), now_ms).unwrap();
                    let expected: Vec<u8> = list(numbers, ',').iter().map(|n| n.parse().unwrap()).collect();
                    for group in &plan.groups {
                        for (at, (snapshot, verdict)) in group.rows.iter().enumerate() {
                            let number = snapshot.id.0[0];
                            // Like restic 0.17 and later, we keep a group's oldest snapshot while a
                            // count is not used up.
                            if verdict.kept() && !expected.contains(&number) && at + 1 == group.rows.len() {
                                oldest += 1;
                                continue;
                            }
                            assert_eq!(
                                verdict.kept(),
                                expected.contains(&number),
                                "snapshot {number}: {line}"
                            );
                        }
                    }
                    policies += 1;
                }
                _ => panic!("{line}"),
            }
        }
        assert!(
            all.len() > 70 && policies > 200 && oldest < 2 * policies,
            "{} {policies} {oldest}",
            all.len()
        );
    }

    #[test]
    fn tags_are_kept_by_name_and_shown_by_name() {
        let all = [snapshot(1, "a", &["x", "y"]), snapshot(2, "a", &["x"]), snapshot(3, "a", &[])];
        assert_eq!(removed(&keep("", "", &["x,y"]), &all), [3, 2]);
        assert_eq!(removed(&keep("", "", &["y", ""]), &all), [2]);
        let plan = planned(&keep("last=1", "", &["y,x"]), &all, &RepoSettings::default());
        assert_eq!(plan.reasons(&plan.groups[0].rows[2].1), ["has tags [y, x]"]);
        assert_eq!(plan.describe(), "keep 1 latest snapshots and all snapshots with tags [y, x]");
        let unmatched = planned(&keep("", "", &["z"]), &all, &RepoSettings::default());
        assert!(unmatched.groups[0].emptied && !plan.groups[0].emptied);
    }

    #[test]
    fn locks_hold_their_snapshots_and_only_governance_is_bypassed() {
        let mut all = [snapshot(1, "a", &[]), snapshot(2, "a", &[]), snapshot(3, "a", &[])];
        all[0].marks.lock = Some(Lock { mode: LockMode::Governance, until_ms: 1_101 * DAY });
        all[1].marks.lock = Some(Lock { mode: LockMode::Compliance, until_ms: 1_101 * DAY });
        let mut keep = keep("last=1", "", &[]);
        assert_eq!(removed(&keep, &all), Vec::<u8>::new());
        keep.bypass = true;
        assert_eq!(removed(&keep, &all), [1]);
        let for_days = |days| RepoSettings {
            lock: Some(RepoLock { mode: LockMode::Compliance, for_ms: days * DAY }),
            ..RepoSettings::default()
        };
        assert!(planned(&keep, &all, &for_days(200)).removed().is_empty());
        assert_eq!(planned(&keep, &all, &for_days(10)).removed().len(), 1);
    }

    /// An agent that keeps one week must not remove what the repository keeps for years.
    #[test]
    fn what_the_repositorys_own_policy_keeps_stays() {
        let mut all = [snapshot(1, "a", &[]), snapshot(2, "a", &[]), snapshot(3, "a", &[])];
        let settings = |own: &str| RepoSettings { retention: Some(own.into()), ..RepoSettings::default() };
        let plan = planned(&keep("last=1", "host", &[]), &all, &settings("last=2"));
        assert_eq!(plan.removed(), [SnapshotId([1; 32])]);
        assert_eq!(plan.reasons(&plan.groups[0].rows[1].1), ["repository's own policy"]);
        let plan = planned(&keep("last=1", "", &[]), &all, &settings("last=unlimited"));
        assert!(plan.removed().is_empty() && !plan.groups[0].rows[2].1.end().ends);
        all[0].group = [1; 16];
        let plan = planned(&keep("last=1", "", &[]), &all, &settings("last=1"));
        assert_eq!(plan.removed(), [SnapshotId([2; 32])], "the last of each of its own groups stays");
        let by_hand = planned(&keep("last=2", "host,paths", &[]), &all, &settings("last=2"));
        assert_eq!(by_hand.reasons(&by_hand.groups[0].rows[0].1), ["last snapshot"]);
        assert!(stored(&settings("last=x")).is_err(), "nothing goes by a guess");
    }

    /// A longer governance lock must not hide a compliance lock.
    #[test]
    fn the_strictest_active_lock_is_shown() {
        let mut held = snapshot(1, "a", &[]);
        let own = Lock { mode: LockMode::Governance, until_ms: 2_000 * DAY };
        held.marks.lock = Some(own);
        let lock = Some(RepoLock { mode: LockMode::Compliance, for_ms: 100 * DAY });
        let settings = RepoSettings { lock, ..RepoSettings::default() };
        assert_eq!(lock_of(&held, &settings, 1_100 * DAY).unwrap().mode, LockMode::Compliance);
        assert_eq!(lock_of(&held, &settings, 1_101 * DAY), Some(own));
        assert_eq!(lock_of(&held, &settings, 2_000 * DAY), None);
    }
}
