//! Builds the record of a snapshot, with the label that nodes can read.

use super::Context;
use crate::crypto::RepoKeys;
use crate::error::Result;
use crate::format::SnapshotInfo;
use crate::format::scope::Scope;
use farshore_core::catalogue::{SnapshotLabel, SnapshotRecord};
use farshore_core::id::SnapshotId;
use farshore_core::limits::SNAPSHOT_TAGS_MAX;
use farshore_core::retention::BackupResult;
use farshore_core::retention::lineage::Lineage;
use std::collections::BTreeSet;

/// A snapshot's record, without its live set. `lineage` adds what the scope does not tell.
pub(crate) fn record(
    ctx: &Context,
    id: SnapshotId,
    info: &SnapshotInfo,
    attachment: Option<&[u8]>,
    scope: &Scope,
    lineage: Lineage,
) -> Result<SnapshotRecord> {
    Ok(SnapshotRecord {
        id,
        repo: ctx.repo.id,
        kind: info.kind,
        parent: info.parent,
        // An earlier release keeps the last snapshot of each group.
        group: match lineage.departed_from {
            Some(_) => ctx.keys.group(&info.host, &[id.0.into()]),
            None => ctx.keys.group(&info.host, &info.paths),
        },
        committed_ms: 0,
        label: SnapshotLabel {
            time_ms: info.time_ms,
            utc_offset_min: info.utc_offset_min,
            bytes: info.stats.total_bytes,
            tags: label_tags(&ctx.keys, info, scope, lineage),
            partial: false,
        },
        sealed: info.seal_with(attachment, scope, &ctx.keys, &id, &*ctx.host.entropy)?,
        live: Vec::new(),
    })
}

/// Keyed hashes of the tags, which nodes can compare but not read, and the lineage.
pub(crate) fn label_tags(
    keys: &RepoKeys,
    info: &SnapshotInfo,
    scope: &Scope,
    lineage: Lineage,
) -> Vec<[u8; 8]> {
    let tags = match lineage.departed_from {
        // Whatever looks for a good backup then passes over it, also in an earlier release.
        Some(_) => Vec::from_iter(BackupResult::Failed.tag().map(String::from)),
        None => info.retention_tags(),
    };
    let hashes = BTreeSet::from_iter(tags.iter().map(|tag| keys.tag(tag)));
    let lineage = Lineage { stream: scope.stream(&info.paths), ..scope.lineage_with(lineage) };
    let lineage = lineage.tags().map(|tag| tag.0);
    BTreeSet::from_iter(hashes.into_iter().chain(lineage).take(SNAPSHOT_TAGS_MAX)).into_iter().collect()
}
