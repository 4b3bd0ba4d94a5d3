//! Notices a source that has lost most of its data.

use super::Run;
use crate::files::source::join;
use crate::format::scope::{Scope, SourceKind};
use crate::format::{Entry, Node, SnapshotInfo};
use crate::paths::PathMap;
use crate::snapshot_index::excludes_below;
use crate::walk::{Step, Walk};
use farshore_core::retention::BackupResult;
use farshore_core::retention::lineage::has_collapsed;

/// Compares a snapshot with the `earlier` ones, which are newest first. Only what it has looked at can be lost.
pub(super) async fn is_collapsed(
    run: &Run<'_>,
    earlier: &[SnapshotInfo],
    now: &SnapshotInfo,
    scope: &Scope,
) -> bool {
    if scope.origin.may_be_empty || now.result() == BackupResult::Failed {
        return false;
    }
    let left_out = scope.exclusions.iter().flat_map(|all| &all.paths);
    let unseen = PathMap::of(now.unreadable.iter().map(|gap| &gap.path).chain(left_out));
    let is_large = |bytes| has_collapsed(bytes, now.stats.total_bytes);
    let Some(before) = baseline(earlier, &unseen).filter(|old| is_large(old.stats.total_bytes)) else {
        return false;
    };
    if scope.kind == SourceKind::Dump {
        return now.unreadable.is_empty();
    }
    let sources = PathMap::of(&run.options.paths);
    let excludes = run.options.rules.excludes();
    let is_seen = |path: &[u8]| {
        unseen.holder(path).is_none()
            && sources.holder(path).is_some_and(|source| !excludes_below(&excludes, source, path))
    };
    let mut walk = Walk::new(run.ctx.chunks.clone(), before.root);
    let mut bytes = 0u64;
    while !is_large(bytes) {
        match walk.next().await {
            Some(Step::Entry(path, Entry { node: Node::File { size, .. }, .. }))
                if is_seen(&join(b"/", path.as_bytes())) =>
            {
                bytes = bytes.saturating_add(size)
            }
            Some(Step::Broken(..)) => return now.unreadable.is_empty() && before.paths == now.paths,
            Some(_) => {}
            None => return false,
        }
    }
    true
}

/// The largest snapshot since the last that saw all that is seen now. A failed run or a gap hides no collapse.
fn baseline<'a>(earlier: &'a [SnapshotInfo], unseen: &PathMap) -> Option<&'a SnapshotInfo> {
    let saw_all = |old: &SnapshotInfo| {
        old.result() != BackupResult::Failed
            && (old.has_collapsed() || old.unreadable.iter().all(|gap| unseen.holder(&gap.path).is_some()))
    };
    let count = earlier.iter().position(saw_all).map_or(earlier.len(), |at| at + 1);
    earlier[..count].iter().max_by_key(|old| old.stats.total_bytes)
}
