//! How a snapshot is described. JSON fields follow restic.

use crate::output::progress::Meter;
use crate::output::terminal::display_path;
use crate::output::text;
use farshore_client::format::SnapshotStats;
use farshore_client::list::Snapshot;
use farshore_core::units::{rfc3339, total};
use serde_json::{Value, json};

/// `1 snapshot`, `2 snapshots`.
pub fn count_snapshots(number: u64) -> String {
    text::count(number, "snapshot")
}

/// A snapshot with restic's field names, and ours after them.
pub fn snapshot_json(s: &Snapshot) -> Value {
    let mut summary = stats_json(&s.info.stats);
    summary["backup_start"] = rfc3339(s.info.scan_start_ms).into();
    summary["backup_end"] = rfc3339(s.info.scan_end_ms).into();
    json!({
        "time": rfc3339(s.info.time_ms), "parent": s.info.parent.map(|p| p.to_string()),
        "base": s.info.base.map(|b| b.to_string()),
        "tree": s.info.root.to_string(), "paths": s.info.paths.iter().map(|p| display_path(p)).collect::<Vec<_>>(),
        "hostname": s.info.host, "username": s.info.user, "tags": s.info.tags, "program_version": s.info.program,
        "kind": s.info.kind.word(), "committed": rfc3339(s.committed_ms),
        "verified": s.marks.verified_ms.map(rfc3339),
        "lock": s.marks.lock.map(|lock| json!({"mode": lock.mode.word(), "until": rfc3339(lock.until_ms)})),
        "summary": summary,
        "unreadable": s.info.unreadable.iter().map(|u| json!({"path": display_path(&u.path), "error": u.why})).collect::<Vec<_>>(),
        "id": s.id.to_string(), "short_id": s.id.short(),
    })
}

/// What a backup has counted, with restic's field names, and ours after them.
pub fn stats_json(s: &SnapshotStats) -> Value {
    json!({
        "files_new": s.files_new, "files_changed": s.files_changed, "files_unmodified": s.files_unmodified,
        "dirs_new": s.dirs_new, "dirs_changed": s.dirs_changed, "dirs_unmodified": s.dirs_unmodified,
        "data_blobs": s.data_blobs, "tree_blobs": s.tree_blobs,
        "data_added": s.data_added + s.tree_added, "data_added_packed": s.bytes_packed,
        "total_files_processed": s.total_files, "total_bytes_processed": s.total_bytes,
        "bytes_read": s.bytes_read, "bytes_sent": s.bytes_sent,
        "files_unreadable": s.unreadable, "files_inconsistent": s.inconsistent,
    })
}

/// Of a whole snapshot it is known how much is to come.
pub fn set_snapshot_totals(meter: &Meter, snapshot: &Snapshot) {
    let s = &snapshot.info.stats;
    meter.expect(
        total([s.total_files, s.dirs_new, s.dirs_changed, s.dirs_unmodified, s.others]),
        s.total_bytes,
    );
}
