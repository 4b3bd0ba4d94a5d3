//! Tests of retention plans.

use super::plan::{Selection, plan_selection};
use super::*;
use crate::crypto::MasterKey;
use crate::format::scope::Scope;
use crate::format::{SnapshotInfo, SnapshotStats};
use crate::snapshot_index::{Saved, SnapshotIndex};
use farshore_core::catalogue::{RepoLock, SnapshotKind, SnapshotMarks};
use farshore_core::host::real::OsEntropy;
use farshore_core::id::{ChunkId, RepoId};
use farshore_core::retention::Candidate;
use farshore_core::retention_planner::Planner;
use std::collections::BTreeSet;

const DAY: u64 = 86_400_000;

fn plan(
    keys: &RepoKeys,
    keep: &Keep,
    snapshots: Vec<Snapshot>,
    settings: &RepoSettings,
    now_ms: u64,
) -> Result<ForgetPlan> {
    let saved = snapshots.into_iter().map(|one| Saved::new(one, Default::default(), &Dates::default()));
    plan_selection(keys, keep, &SnapshotIndex::new(saved.collect()), &Selection::default(), settings, now_ms)
}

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
    let id = SnapshotId([n; 32]);
    let marks = SnapshotMarks::default();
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

/// The snapshots that `last=1` removes of streams with a command's hash and tags, by `forget` and by the leader.
/// A command of 0 stands for an earlier release.
fn removed_streams(path: &str, streams: &[(u64, &[&str])]) -> Vec<u8> {
    let keys = MasterKey::new(&OsEntropy).keys(RepoId([1; 16]));
    let mut saved = Vec::new();
    let mut labelled = Vec::new();
    for (n, (command, tags)) in (1..).zip(streams) {
        let mut one = snapshot(n, "h", tags);
        one.info.paths = vec![path.into()];
        let scope = Scope { command: (*command > 0).then_some(*command), ..Scope::default() };
        let mut tags = Vec::from_iter(tags.iter().map(|tag| keys.tag(tag)));
        if *command > 0 {
            tags = crate::backup::label_tags(&keys, &one.info, &scope, Default::default());
        }
        labelled.push(Candidate {
            id: one.id,
            group: one.group,
            committed_ms: one.committed_ms,
            utc_offset_min: None,
            label_ms: one.info.time_ms,
            bytes: 1,
            tags: tags.into_iter().map(TagHash).collect(),
            partial: false,
            verified: false,
            locked_until_ms: None,
        });
        saved.push(Saved::new(one, scope, &Dates::default()));
    }
    let index = SnapshotIndex::new(saved);
    let by = |group_by| {
        let keep = keep("last=1", group_by, &[]);
        let plan = plan_selection(
            &keys,
            &keep,
            &index,
            &Selection::default(),
            &RepoSettings::default(),
            1_100 * DAY,
        );
        BTreeSet::from_iter(plan.unwrap().removed())
    };
    assert_eq!(by("host").len(), streams.len() - 1);
    let by_leader = Planner::of_labels(labelled, &[]).plan(&"last=1".parse().unwrap(), 1_100 * DAY).leaving();
    assert_eq!(by("host,paths"), BTreeSet::from_iter(by_leader));
    by("host,paths").iter().map(|id| id.0[0]).collect()
}

#[test]
fn no_stream_displaces_another_of_its_name() {
    for path in ["/stdin", "/db.sql"] {
        assert_eq!(removed_streams(path, &[(7, &[]), (8, &[]), (7, &[]), (8, &[])]), [1, 2]);
    }
    let tagged: [(u64, &[&str]); 3] = [(7, &["shop"]), (7, &["wiki"]), (7, &["wiki"])];
    assert_eq!(removed_streams("/stdin", &tagged), [2]);
    assert_eq!(removed_streams("/db.sql", &tagged), [1, 2]);
    // The first command continues what an earlier release has saved with its name or its tags.
    assert_eq!(removed_streams("/db.sql", &[(0, &[]), (7, &[]), (8, &[])]), [1]);
    assert_eq!(removed_streams("/stdin", &[(0, &["shop"]), (0, &["wiki"]), (7, &["wiki"])]), [2]);
    assert_eq!(removed_streams("/stdin", &[(0, &[]), (0, &[]), (7, &[])]), [1]);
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
    let all = (0..).zip(paths.into_iter().zip([0, 0, 1, 2, 2, 2, 3, 3])).map(made);
    let index =
        SnapshotIndex::new(all.map(|one| Saved::new(one, Default::default(), &Dates::default())).collect());
    let keys = MasterKey::new(&OsEntropy).keys(RepoId([1; 16]));
    let keep = keep("last=2", "host,paths", &[]);
    let series = Selection { groups: vec![[1; 16], [2; 16], [3; 16]], ..Selection::default() };
    let plan = plan_selection(&keys, &keep, &index, &series, &RepoSettings::default(), 1_100 * DAY).unwrap();
    assert_eq!(plan.removed(), [SnapshotId([3; 32]), SnapshotId([2; 32])]);
    assert_eq!(plan.reasons(&plan.groups[0].rows[3].1), ["last to hold /b"]);
}

/// The fixture holds restic's results. tests/restic_forget.py generates it and documents its
/// format.
#[test]
fn what_stays_is_what_restic_keeps() {
    let keys = MasterKey::new(&OsEntropy).keys(RepoId([1; 16]));
    let mut all = Vec::new();
    let mut policies = 0;
    let mut oldest = 0;
    // Some snapshots are dated in the future.
    let now_ms = 1_800_000_000_000;
    let ms = |seconds: &str| seconds.parse::<u64>().unwrap() * 1_000;
    let list = |text: &str, sep: char| text.split(sep).map(String::from).collect::<Vec<_>>();
    for line in include_str!("../../fixtures/restic-forget.txt").lines() {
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
                let tags = tags.iter().map(|tag| list(tag["tag=".len()..].trim_matches('-'), '+')).collect();
                let group_by = by["by=".len()..].parse().unwrap();
                let keep = Keep { policy: rules.join(" ").parse().unwrap(), tags, group_by, bypass: false };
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
                        assert_eq!(verdict.kept(), expected.contains(&number), "snapshot {number}: {line}");
                    }
                }
                policies += 1;
            }
            _ => panic!("{line}"),
        }
    }
    assert!(all.len() > 70 && policies > 200 && oldest < 2 * policies, "{} {policies} {oldest}", all.len());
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
