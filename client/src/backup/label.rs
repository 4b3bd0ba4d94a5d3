//! Builds the record of a snapshot, with the label that nodes can read.

use super::Context;
use crate::crypto::RepoKeys;
use crate::error::Result;
use crate::format::SnapshotInfo;
use crate::format::scope::Scope;
use crate::format::snapshot::COLLAPSED_TAG;
use farshore_core::catalogue::{SnapshotLabel, SnapshotRecord};
use farshore_core::id::SnapshotId;
use farshore_core::limits::SNAPSHOT_TAGS_MAX;
use std::collections::BTreeSet;

/// A snapshot's record, without its live set.
pub(crate) fn record(
    ctx: &Context,
    id: SnapshotId,
    info: &SnapshotInfo,
    attachment: Option<&[u8]>,
    scope: &Scope,
) -> Result<SnapshotRecord> {
    Ok(SnapshotRecord {
        id,
        repo: ctx.repo.id,
        kind: info.kind,
        parent: info.parent,
        group: ctx.keys.group(&info.host, &info.paths),
        committed_ms: 0,
        label: SnapshotLabel {
            time_ms: info.time_ms,
            utc_offset_min: info.utc_offset_min,
            bytes: info.stats.total_bytes,
            tags: label_tags(&ctx.keys, info, scope),
            partial: false,
        },
        sealed: info.seal_with(attachment, scope, &ctx.keys, &id, &*ctx.host.entropy)?,
        live: Vec::new(),
    })
}

/// Keyed hashes of the tags, which nodes can compare but not read, and the lineage.
pub(crate) fn label_tags(keys: &RepoKeys, info: &SnapshotInfo, scope: &Scope) -> Vec<[u8; 8]> {
    let tags = info.retention_tags();
    let hashes =
        BTreeSet::from_iter(tags.iter().filter(|tag| *tag != COLLAPSED_TAG).map(|tag| keys.tag(tag)));
    let mut lineage = scope.lineage();
    lineage.stream = scope.stream(&info.paths);
    let lineage = lineage.tags().map(|tag| tag.0);
    BTreeSet::from_iter(hashes.into_iter().chain(lineage).take(SNAPSHOT_TAGS_MAX)).into_iter().collect()
}
