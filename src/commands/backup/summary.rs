//! The summary of a backup, as JSON and as text. JSON fields follow restic, with additions.

use super::disks::DiskJson;
use crate::output::departure::describe_departed;
use crate::output::json::{Id, Time};
use crate::output::snapshot::{BackupStatsJson, results};
use crate::output::terminal::display_path;
use crate::output::text::describe_losses;
use farshore_client::api::ClusterStatus;
use farshore_client::backup;
use farshore_client::backup::incomplete::IncompletePath;
use farshore_client::vm::DiskReport;
use farshore_core::id::hex;
use farshore_core::policy::Policy;
use farshore_core::retention::Question;
use farshore_core::units::{Bytes, clock};
use farshore_sdk::health::status::is_away;
use schemars::JsonSchema;
use serde::Serialize;
use std::time::Duration;

/// The result of a backup.
pub struct Outcome<'a> {
    pub summary: &'a backup::Summary,
    pub disks: &'a [DiskReport],
    pub incomplete: &'a [IncompletePath],
    pub is_unconfirmed: bool,
    pub group: Option<[u8; 16]>,
    pub freeze_error: Option<&'a str>,
    pub policy: Policy,
    /// The result of [`survives`].
    pub survives: String,
    pub elapsed: Duration,
    pub dry_run: bool,
}

/// The last line of a backup.
#[derive(Serialize, JsonSchema)]
#[serde(tag = "message_type", rename = "summary")]
pub struct Summary {
    #[serde(flatten)]
    stats: BackupStatsJson,
    /// Seconds that the backup took.
    total_duration: f64,
    /// When the backup started.
    backup_start: Time,
    /// When the backup ended.
    backup_end: Time,
    /// The new snapshot; null if none was saved.
    snapshot_id: Option<Id>,
    /// The time that the new snapshot records, in Unix milliseconds; null if none was saved.
    snapshot_time_ms: Option<u64>,
    /// The snapshot's result, as `snapshots` shows it.
    #[schemars(extend("enum" = results()))]
    result: &'static str,
    /// Whether a job has started this backup, and the result holds only if its run succeeds.
    unconfirmed: bool,
    /// Whether a put-only key has lacked the list of its job's last snapshot, and cannot tell what has left the job.
    unaudited: bool,
    /// The first thousand of the paths that make it incomplete.
    incomplete_paths: Vec<IncompleteJson>,
    /// The host name that it records.
    hostname: String,
    /// Stands for its host and paths; null with a put-only key.
    group: Option<String>,
    /// Whether this was a dry run, which stores nothing.
    dry_run: bool,
    /// Number of requested paths that are missing or unreadable. An empty input stream counts as
    /// one.
    sources_missing: u64,
    /// Whether much of the source was replaced by files that look encrypted.
    looks_encrypted: bool,
    /// Whether the source has shrunk to less than half since its last backup.
    collapsed: bool,
    /// Number of files that have left since the last backup, and are kept. Renamed ones do not count.
    files_left: u64,
    /// Their size in bytes.
    bytes_left: u64,
    /// The largest file or directory that has left without a question; null if there is none.
    largest_left: Option<LargestJson>,
    /// The questions that have no answer. They make the snapshot incomplete.
    questions: Vec<QuestionJson>,
    /// The disks of a machine or an NBD export; empty for other sources.
    disks: Vec<DiskJson>,
    /// Why the guest agent did not freeze or thaw the guest; null if it did, or was not asked.
    freeze_error: Option<String>,
    /// The kind of backup.
    #[schemars(extend("enum" = ["full", "incremental", "differential"]))]
    kind: &'static str,
    /// The parent snapshot; null if there was none.
    parent: Option<Id>,
    /// The newest full snapshot among its ancestors; null for a full snapshot.
    base: Option<Id>,
    /// The redundancy of the snapshot.
    durability: Durability,
}

#[derive(Serialize, JsonSchema)]
struct IncompleteJson {
    /// Absolute path.
    path: String,
    /// Why it could not be read; null if it changed while it was read.
    error: Option<String>,
    /// Whether an earlier backup has saved it, and this one has left it out. `error` then says why.
    left_out: bool,
}

#[derive(Serialize, JsonSchema)]
struct LargestJson {
    /// Absolute path.
    path: String,
    /// The departure that has it.
    id: Id,
}

#[derive(Serialize, JsonSchema)]
struct QuestionJson {
    /// The departure that has its files. `schedule accept` and `schedule drop` take it.
    id: Id,
    /// What it asks about.
    #[schemars(extend("enum" = Question::ALL.map(Question::as_str)))]
    kind: &'static str,
    /// Number of its files that have not returned.
    files: u64,
    /// The question in words, with the largest paths.
    text: String,
    /// Whether it is only about paths that could not be read.
    unreadable: bool,
}

impl From<&backup::OpenQuestion> for QuestionJson {
    fn from(one: &backup::OpenQuestion) -> Self {
        let kind = one.question.as_str();
        QuestionJson {
            id: Id::new(one.id),
            kind,
            files: one.files,
            text: one.to_string(),
            unreadable: one.is_unreadable,
        }
    }
}

/// The redundancy of a new snapshot.
#[derive(Serialize, JsonSchema)]
struct Durability {
    /// The erasure scheme of new packs: data and parity shards, such as `4+2`.
    scheme: String,
    /// The failures that the repository must survive, such as `1 region + 1 node`.
    policy: String,
    /// Whether every pack of the snapshot is fully redundant.
    full_strength: bool,
    /// Number of packs that the snapshot needs and that await repair.
    packs_under_target: u32,
    /// Number of new packs with a shard that could not be placed.
    packs_degraded: u64,
    /// The failures that the snapshot survives now, in words.
    survives: String,
}

impl Outcome<'_> {
    /// The summary as JSON. The times are Unix milliseconds.
    pub fn json(&self, (start_ms, end_ms): (u64, u64), sources_missing: u64) -> Summary {
        let summary = self.summary;
        let info = &summary.info;
        let departed = &summary.departed;
        Summary {
            stats: (&info.stats).into(),
            total_duration: self.elapsed.as_secs_f64(),
            backup_start: Time::from_ms(start_ms),
            backup_end: Time::from_ms(end_ms),
            snapshot_id: summary.snapshot.map(Id::new),
            snapshot_time_ms: summary.snapshot.map(|_| info.time_ms),
            result: info.result().as_str(),
            unconfirmed: self.is_unconfirmed,
            unaudited: departed.is_unaudited,
            incomplete_paths: self
                .incomplete
                .iter()
                .map(|gap| IncompleteJson {
                    path: display_path(&gap.path),
                    error: gap.error.clone(),
                    left_out: gap.is_left_out,
                })
                .collect(),
            hostname: info.host.clone(),
            group: self.group.map(|group| hex(&group)),
            dry_run: self.dry_run,
            sources_missing,
            looks_encrypted: info.looks_encrypted(),
            collapsed: info.has_collapsed(),
            files_left: departed.amount.files,
            bytes_left: departed.amount.bytes,
            largest_left: departed
                .largest
                .as_ref()
                .map(|(path, id)| LargestJson { path: display_path(path), id: Id::new(*id) }),
            questions: departed.questions.iter().map(Into::into).collect(),
            disks: self.disks.iter().map(DiskJson::from).collect(),
            freeze_error: self.freeze_error.map(Into::into),
            kind: info.kind.as_str(),
            parent: info.parent.map(Id::new),
            base: info.base.map(Id::new),
            durability: Durability {
                scheme: summary.scheme.to_string(),
                policy: self.policy.to_string(),
                full_strength: summary.under_target == 0,
                packs_under_target: summary.under_target,
                packs_degraded: summary.degraded_packs,
                survives: self.survives.clone(),
            },
        }
    }

    /// The summary as text.
    pub fn text(&self, is_plain: bool) -> String {
        let Outcome { summary, ref survives, dry_run, .. } = *self;
        let s = &summary.info.stats;
        let seconds = self.elapsed.as_secs_f64();
        let rate = Bytes((s.total_bytes as f64 / seconds.max(0.001)) as u64);
        let kind = summary.info.kind.as_str();
        let parent = summary.info.parent.map_or(String::new(), |p| format!(", parent {}", p.short()));
        let skipped = match (summary.info.parent, s.total_bytes.saturating_sub(s.bytes_read)) {
            (Some(parent), bytes @ 1..) => {
                let bytes = Bytes(bytes);
                let all = Bytes(s.total_bytes);
                let parent = parent.short();
                let other = if self.disks.is_empty() { "hard links" } else { "unallocated" };
                format!("{bytes} of {all} were not read: unchanged since {parent}, or {other}\n")
            }
            _ => String::new(),
        };
        let left = match summary.departed.amount.files {
            0 => String::new(),
            files => describe_departed(files) + "\n",
        };
        let scheme = if is_plain { String::new() } else { format!(" as {} shards", summary.scheme) };
        let end = match (summary.snapshot, dry_run) {
            (Some(id), _) => format!("{kind} snapshot {} saved{parent}; it survives {survives}", id.short()),
            (None, true) => format!("dry run ({kind}{parent}): nothing was stored"),
            (None, false) => format!("no snapshot was saved{parent}: nothing has changed"),
        };
        format!(
            "Files:   {:>8} new, {:>8} changed, {:>8} unmodified\nDirs:    {:>8} new, {:>8} changed, {:>8} unmodified\n\
             Read {}, new {} in {} chunks, packed {}, sent {}{scheme}\n{skipped}\
             processed {} files, {} in {} ({rate}/s)\n{left}{end}\n",
            s.files_new,
            s.files_changed,
            s.files_unmodified,
            s.dirs_new,
            s.dirs_changed,
            s.dirs_unmodified,
            Bytes(s.bytes_read),
            Bytes(s.data_added + s.tree_added),
            s.data_blobs + s.tree_blobs,
            Bytes(s.bytes_packed),
            Bytes(s.bytes_sent),
            s.total_files,
            Bytes(s.total_bytes),
            clock(seconds as u64),
        )
    }
}

/// Describes the failures that the snapshot survives right now.
pub fn survives(under_target: u32, new_degraded: u64, policy: Policy, now: Option<&ClusterStatus>) -> String {
    let unreachable: Vec<&str> = now
        .iter()
        .flat_map(|s| &s.nodes)
        .filter(|n| is_away(n.node.state, n.silent_ms))
        .map(|n| n.node.name.as_str())
        .collect();
    match (under_target, now) {
        (0, Some(status)) if !status.survives_region && !unreachable.is_empty() => {
            format!(
                "the loss of {policy} once these nodes are back, if they hold any of its data: {}",
                unreachable.join(", ")
            )
        }
        (0, _) => format!("the loss of {policy}"),
        // The write floor holds only for the packs that this backup wrote.
        _ if u64::from(under_target) > new_degraded => {
            "fewer losses than it should, until its missing shards are back".into()
        }
        _ if policy.floor_nodes == 1 => "the loss of one more node, until repair has caught up".into(),
        _ => format!("the loss of any {} more nodes, until repair has caught up", policy.floor_nodes),
    }
}

/// Like [`survives`], on one machine, where a region is a store.
pub(super) fn survives_plainly(under_target: u32, policy: Policy, now: Option<&ClusterStatus>) -> String {
    let is_waiting = now.is_some_and(|status| {
        !status.survives_region && status.nodes.iter().any(|n| is_away(n.node.state, n.silent_ms))
    });
    let condition = if is_waiting { " once all stores are back" } else { "" };
    match describe_losses(policy) {
        _ if under_target > 0 => "fewer losses than it should".into(),
        Some(losses) => format!("the loss of {losses}{condition}"),
        None => "damage within a store, but is not protected from the loss of one".into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::json::testing::{assert_lines, tagged};
    use crate::output::progress::lines::{BackupItem, BackupStatus};
    use farshore_core::topology::NodeState;
    use farshore_sdk::health::report;

    /// An unreachable node counts as missing even while it is draining.
    #[test]
    fn an_unreachable_draining_node_is_named() {
        let mut status = report::sample();
        status.nodes.truncate(1);
        (status.nodes[0].node.state, status.nodes[0].silent_ms) = (NodeState::Draining, 90_000);
        assert!(survives(0, 0, Policy::default(), Some(&status)).ends_with("of its data: n1"));
    }

    #[test]
    fn schema_is_current() {
        let lines = [tagged::<BackupStatus>(), tagged::<BackupItem<'_>>(), tagged::<Summary>()];
        assert_lines("backup", "Progress lines, then a summary.", &lines);
    }
}
