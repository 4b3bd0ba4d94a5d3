//! Retention policies and locks.
//!
//! A plan says what a policy would forget. Snapshots are grouped, and then go to the same planner that the
//! cluster uses for a stored policy. This module removes nothing.

pub mod plan;

pub use {
    crate::api::{Dates, GarbageReport},
    farshore_core::catalogue::{Lock, LockMode, RepoLock},
    farshore_core::retention::{
        Answer, BadPolicy, Departure, End, Policy, Question, Reason, TagHash, Verdict,
    },
};

use crate::api::CatalogueApi;
use crate::crypto::RepoKeys;
use crate::error::{Error, Result};
use crate::list::{Listed, Snapshot};
use farshore_core::catalogue::RepoSettings;
use farshore_core::id::{RepoId, SnapshotId};
use farshore_core::retention::Candidate;
use std::collections::BTreeMap;
use std::fmt;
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
        if !text.trim().is_empty() {
            for word in text.split(',').map(str::trim) {
                match word {
                    "host" | "hosts" => by.host = true,
                    "path" | "paths" => by.paths = true,
                    "tag" | "tags" => by.tags = true,
                    _ => return Err(BadGroupBy(word.into())),
                }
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
    /// No rule keeps any snapshot. The caller must refuse the plan unless the user overrides that.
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
    /// The departures that are older than [`Policy::keep_deleted_ms`], if the rules have that.
    pub expired: Vec<Departure>,
}

impl ForgetPlan {
    /// Returns the snapshots to forget. Call [`Self::check`] first, or use `Repository::apply_retention`.
    pub fn removed(&self) -> Vec<SnapshotId> {
        let rows = self.groups.iter().flat_map(|group| &group.rows);
        let leaving = rows.filter(|(_, verdict)| !verdict.kept()).map(|(snapshot, _)| snapshot.id);
        leaving.chain(self.expired.iter().map(|departure| departure.id)).collect()
    }
    /// Fails if a group is [emptied](GroupPlan::emptied).
    pub fn check(&self) -> Result<()> {
        let Some(GroupPlan { key, .. }) = self.groups.iter().find(|group| group.emptied) else {
            return Ok(());
        };
        Err(Error::Invalid(format!(
            "refusing to delete the last snapshot of the group {key}; nothing was removed"
        )))
    }
    /// Describes the policy.
    pub fn describe(&self) -> String {
        self.policy.describe(&|tag| self.tag(tag))
    }
    /// Returns the reasons for keeping a snapshot, worded as in restic.
    pub fn reasons(&self, verdict: &Verdict) -> Vec<String> {
        verdict.reasons.iter().map(|reason| reason.describe(&self.policy, &|tag| self.tag(tag))).collect()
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
    pub(crate) fn hashed(&self, keys: &RepoKeys) -> Policy {
        let mut policy = self.policy.clone();
        let named = |list: &Vec<String>| {
            list.iter().filter(|tag| !tag.is_empty()).map(|tag| TagHash(keys.tag(tag))).collect()
        };
        policy.keep_tags.extend(self.tags.iter().map(named));
        policy
    }
}

/// Returns the repository's stored policy, which the cluster applies automatically.
pub fn stored(settings: &RepoSettings) -> Result<Option<Policy>> {
    let parse = |text: &str| text.parse().map_err(|e| Error::corrupt("stored retention policy", e));
    settings.retention.as_deref().map(parse).transpose()
}

/// A snapshot's own lock and its repository's.
fn locks(snapshot: &Snapshot, settings: &RepoSettings) -> impl Iterator<Item = Lock> {
    let from_repository = settings.lock.map(|lock| lock.of(snapshot.committed_ms));
    [snapshot.marks.lock, from_repository].into_iter().flatten()
}

/// Returns the strictest active lock of a snapshot or its repository; on a tie, the longer one.
pub fn lock_of(snapshot: &Snapshot, settings: &RepoSettings, now_ms: u64) -> Option<Lock> {
    let holding = locks(snapshot, settings).filter(|lock| lock.holds(now_ms));
    holding.max_by_key(|lock| (lock.mode, lock.until_ms))
}

/// Returns when the last lock of a snapshot or its repository expires. `bypass` ignores governance
/// locks.
pub(crate) fn locked_until_ms(snapshot: &Snapshot, settings: &RepoSettings, bypass: bool) -> Option<u64> {
    let binding = locks(snapshot, settings).filter(|lock| !(bypass && lock.mode == LockMode::Governance));
    binding.map(|lock| lock.until_ms).max()
}

/// The departures among the `listed` snapshots of a repository, oldest first.
pub(crate) async fn departures_of(
    api: &dyn CatalogueApi,
    repo: RepoId,
    listed: &[Listed],
) -> Result<Vec<Departure>> {
    if listed.iter().all(|(record, _)| record.label.lineage().departed_from.is_none()) {
        return Ok(Vec::new());
    }
    let ((settings, _), dates) = tokio::try_join!(api.settings(repo), api.dates(repo))?;
    let candidate = |(record, marks): &Listed| Candidate {
        committed_ms: dates.of(record.id, record.committed_ms),
        ..Candidate::of_record(record, marks, &settings)
    };
    let policy = stored(&settings).ok().flatten().unwrap_or_default();
    Ok(Departure::list(&Vec::from_iter(listed.iter().map(candidate)), policy.keep_deleted_ms))
}

#[cfg(test)]
mod tests;
