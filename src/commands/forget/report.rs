//! The JSON output of `forget`. Fields follow restic, with additions.

use crate::output::json::{Id, Time};
use crate::output::snapshot::SnapshotJson;
use crate::output::terminal::display_paths;
use farshore_client::list::Snapshot;
use farshore_client::retention::{ForgetPlan, GroupPlan};
use farshore_core::retention::{Reason, Verdict};
use schemars::JsonSchema;
use serde::Serialize;

/// A group of snapshots, and which of them are kept.
#[derive(Default, Serialize, JsonSchema)]
pub struct Group {
    /// The group's tags; null if not grouped by tags.
    tags: Option<Vec<String>>,
    /// The group's host; empty if not grouped by host.
    host: String,
    /// The group's paths; null if not grouped by paths.
    paths: Option<Vec<String>>,
    /// The snapshots that are kept, newest first.
    keep: Vec<SnapshotJson>,
    /// The snapshots that are removed, newest first.
    remove: Vec<SnapshotJson>,
    /// Why each kept snapshot is kept.
    reasons: Vec<KeepReason>,
    /// Suspect snapshots, which do not count towards the rules.
    suspects: Vec<Suspect>,
}

/// Why a snapshot is kept, and for how long.
#[derive(Serialize, JsonSchema)]
struct KeepReason {
    /// The snapshot.
    snapshot: SnapshotJson,
    /// The rules that keep it, in restic's wording.
    matches: Vec<String>,
    /// For each rule, the condition under which it stops keeping the snapshot.
    until: Vec<String>,
    /// Whether this policy will eventually remove the snapshot.
    ends: bool,
    /// Whether newer snapshots are needed before it is removed.
    by_newer: bool,
    /// The earliest time of removal; null if no rule depends on time.
    not_before: Option<Time>,
    /// Why the snapshot is suspect; null if it is not.
    suspicion: Option<String>,
}

/// A snapshot that does not count towards the rules.
#[derive(Serialize, JsonSchema)]
struct Suspect {
    /// The snapshot's id.
    id: Id,
    /// The first eight digits of the id.
    short_id: String,
    /// Why the snapshot is suspect.
    why: String,
}

/// The stored policy, with --show-policy or --set-policy.
#[derive(Serialize, JsonSchema)]
#[serde(tag = "message_type", rename = "retention_policy")]
pub struct StoredPolicy {
    /// The stored policy, with tags as hashes; null if there is none.
    pub policy: Option<String>,
    /// The policy in words.
    pub text: String,
}

impl Group {
    /// Describes one group of a plan.
    pub fn new(plan: &ForgetPlan, group: &GroupPlan) -> Self {
        let rows = |kept: bool| group.rows.iter().filter(move |(_, verdict)| verdict.kept() == kept);
        let snapshots = |kept: bool| rows(kept).map(|(snapshot, _)| snapshot.into()).collect();
        Group {
            tags: group.key.tags.clone(),
            host: group.key.host.clone().unwrap_or_default(),
            paths: group.key.paths.as_deref().map(display_paths),
            keep: snapshots(true),
            remove: snapshots(false),
            reasons: rows(true).map(|(snapshot, verdict)| KeepReason::new(plan, snapshot, verdict)).collect(),
            suspects: group
                .rows
                .iter()
                .filter_map(|(snapshot, verdict)| Suspect::new(snapshot, verdict))
                .collect(),
        }
    }

    /// Describes snapshots that are removed without a policy.
    pub fn removed<'a>(snapshots: impl IntoIterator<Item = &'a Snapshot>) -> Self {
        Group { remove: snapshots.into_iter().map(SnapshotJson::from).collect(), ..Group::default() }
    }
}

impl KeepReason {
    fn new(plan: &ForgetPlan, snapshot: &Snapshot, verdict: &Verdict) -> Self {
        let end = verdict.end();
        KeepReason {
            snapshot: snapshot.into(),
            matches: plan.reasons(verdict),
            until: verdict.reasons.iter().map(Reason::until).collect(),
            ends: end.ends,
            by_newer: end.by_newer,
            not_before: end.not_before_ms.map(Time::from_ms),
            suspicion: suspicion(snapshot, verdict),
        }
    }
}

/// Why a snapshot is suspect, if it is.
pub(super) fn suspicion(snapshot: &Snapshot, verdict: &Verdict) -> Option<String> {
    let encrypted =
        snapshot.info.looks_encrypted().then(|| "much of its source looks newly encrypted".into());
    encrypted.or(verdict.suspicion.map(|suspicion| suspicion.to_string()))
}

impl Suspect {
    fn new(snapshot: &Snapshot, verdict: &Verdict) -> Option<Self> {
        Some(Suspect {
            id: Id::new(snapshot.id),
            short_id: snapshot.id.short(),
            why: suspicion(snapshot, verdict)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::json::testing::{assert_lines, tagged, untagged};

    #[test]
    fn schema_is_current() {
        let prune = serde_json::json!({"$ref": "prune.schema.json", "description": "The result of --prune."});
        let lines = [untagged::<Vec<Group>>(), prune, tagged::<StoredPolicy>()];
        assert_lines(
            "forget",
            "One array of groups, then the result of --prune; or the stored policy.",
            &lines,
        );
    }
}
