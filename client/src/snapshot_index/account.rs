//! Accounts for the saved files that a restore of the machine does not give.
//!
//! Each must have been deleted, by the evidence of a later backup, or given up by the user. Any other is listed.
//! This is independent of how the restored state was chosen, so a wrong choice cannot lose a file in silence.

use super::layer::{Cause, Layer, View, overlaps_in_time};
use super::remarks::{Remark, RemarkKind};
use super::{Saved, source_of};
use crate::error::Result;
use crate::files::source::join;
use crate::format::tree::is_same_node;
use crate::format::{ChunkSource, Entry, Node};
use crate::walk::{differences, entry_at};
use crate::wording::shell_quoted;
use farshore_core::id::ChunkId;
use farshore_core::os;
use farshore_core::units::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The files and the bytes that are not accounted for, by the outermost path that is not restored.
type Unaccounted = BTreeMap<Vec<u8>, [u64; 2]>;

pub(super) struct Account<'a> {
    /// Snapshots that share paths, newest first, with those that no layer stands for.
    pub stack: &'a [&'a Saved],
    pub trees: &'a Arc<dyn ChunkSource>,
    /// The top node of what is restored.
    pub restored: Option<ChunkId>,
    /// A file is listed once, with its newest snapshot. Its file system tells it from its namesakes.
    pub listed: BTreeSet<(Vec<u8>, Option<u64>)>,
}

impl Account<'_> {
    pub async fn run(mut self, layers: &[&Layer<'_>]) -> Result<Vec<Remark>> {
        let mut remarks = Vec::new();
        let mut tags = BTreeSet::new();
        for (at, layer) in layers.iter().enumerate() {
            if layer.saved.stream_tags().is_some_and(|own| tags.insert(own)) && at > 0 {
                let paths = layer.sources.0.keys();
                remarks.extend(
                    paths.map(|path| remark(layer, path, "has other tags than the stream that is restored")),
                );
                continue;
            }
            let mut found = Unaccounted::new();
            for path in self.open_paths(layer.saved) {
                match self.examine(layer, &layers[..at], path, &mut found).await {
                    Err(error) if error.is_of_data() => remarks.push(remark(
                        layer,
                        path,
                        "may have files that are not restored, but cannot be read now (`farshore status` says what it needs first)",
                    )),
                    other => other?,
                }
            }
            for (path, [files, bytes]) in found {
                let plural = if files == 1 { "" } else { "s" };
                let what =
                    format!("has {files} file{plural} there ({}) that no later backup saw", Bytes(bytes));
                remarks.push(remark(layer, &path, &what));
            }
        }
        Ok(remarks)
    }

    /// The paths of a snapshot that no later run of its job has accounted for.
    fn open_paths<'s>(&self, saved: &Saved) -> Vec<&'s [u8]>
    where
        Self: 's,
    {
        let mut newer = self.stack.iter().take_while(|one| one.snapshot.id != saved.snapshot.id);
        match newer.find(|one| one.has_audited(saved)) {
            Some(last) => {
                let own = last.scope.fillers.iter().filter(|(_, time_ms)| *time_ms == saved.info().time_ms);
                own.map(|(path, _)| &path[..]).collect()
            }
            None => vec![b"/"],
        }
    }

    async fn examine(
        &mut self,
        layer: &Layer<'_>,
        newer: &[&Layer<'_>],
        top: &[u8],
        found: &mut Unaccounted,
    ) -> Result<()> {
        let trees = self.trees;
        if layer.is_void(top) || is_superseded(layer, newer, top) {
            return Ok(());
        }
        let saved = entry_at(&**trees, layer.saved.info().root, top).await?;
        let restored = match self.restored {
            Some(root) => entry_at(&**trees, root, top).await?,
            None => None,
        };
        let mut open = Vec::from_iter(saved.map(|saved| (top.to_vec(), saved, restored, None)));
        while let Some((path, saved, restored, outermost)) = open.pop() {
            // Stray files in the place of a disk count only once a job has missed them.
            let is_stray = layer.cause(&path) == Some(Cause::Absent) && top == b"/";
            if is_stray || layer.is_void(&path) || is_given_up(layer, newer, &path) {
                continue;
            }
            let Node::Dir { root } = saved.node else {
                if self.is_unaccounted(layer, newer, &path, &saved, restored.as_ref()).await?
                    && self.listed.insert((path.clone(), layer.saved.scope.evidence.volume_at(&path)))
                {
                    let size = if let Node::File { size, .. } = saved.node { size } else { 0 };
                    let amount = found.entry(outermost.unwrap_or(path)).or_default();
                    *amount = [amount[0] + 1, amount[1].saturating_add(size)];
                }
                continue;
            };
            let new = restored
                .and_then(|entry| if let Node::Dir { root } = entry.node { Some(root) } else { None });
            if new == Some(root)
                || is_superseded(layer, newer, &path)
                || new.is_none() && self.is_deleted(layer, newer, &path).await
            {
                continue;
            }
            let is_outermost = new.is_none() && !layer.sources.has_below(&path) && path != b"/";
            let outermost = outermost.or(is_outermost.then(|| path.clone()));
            let inner = differences((trees, root), (trees, new), false).await?;
            open.extend(
                inner
                    .into_iter()
                    .map(|(saved, restored)| (join(&path, &saved.name), saved, restored, outermost.clone())),
            );
        }
        Ok(())
    }

    async fn is_unaccounted(
        &self,
        layer: &Layer<'_>,
        newer: &[&Layer<'_>],
        path: &[u8],
        saved: &Entry,
        restored: Option<&Entry>,
    ) -> Result<bool> {
        if !matches!(saved.node, Node::File { .. } | Node::Symlink { .. }) {
            return Ok(false);
        }
        // A backup that began before the entry was written cannot speak for it.
        let is_too_early = |later: &Layer| {
            let start_ms = later.saved.info().scan_start_ms as i64;
            overlaps_in_time(later, layer) && saved.meta.ctime.as_ms() >= start_ms
        };
        let has_witness = newer.iter().any(|later| is_witness(later, layer, path) && !is_too_early(later));
        let Some(restored) = restored else { return Ok(!has_witness) };
        // A namesake on another file system is no new version.
        if !has_witness && newer.iter().any(|later| !later.saved.is_on_same_volume(layer.saved, path)) {
            return Ok(!is_same_node((&**self.trees, &saved.node), (&**self.trees, &restored.node)).await?);
        }
        Ok(restored.meta.ctime < saved.meta.ctime && newer.iter().any(|later| is_too_early(later)))
    }

    /// Whether a later backup has found a directory gone, and with it whatever its rules would have left out.
    async fn is_deleted(&self, layer: &Layer<'_>, newer: &[&Layer<'_>], dir: &[u8]) -> bool {
        for later in newer.iter().filter(|later| is_witness(later, layer, dir)) {
            let is_whole = !later.gaps.has_below(dir)
                && !later.left_out.has_below(dir)
                && !overlaps_in_time(later, layer);
            if is_whole && matches!(entry_at(&**self.trees, later.saved.info().root, dir).await, Ok(None)) {
                return true;
            }
        }
        false
    }
}

/// Whether a later backup has looked at a path, on the same file system, and would have saved it.
fn is_witness(later: &Layer, layer: &Layer, path: &[u8]) -> bool {
    later.view(path) == View::Seen
        && later.unlisted.holder(path).is_none()
        && later.saved.is_on_same_volume(layer.saved, path)
}

/// Whether one later backup is a witness for all that a snapshot has in a directory. This only spares reading it.
fn is_superseded(layer: &Layer, newer: &[&Layer], dir: &[u8]) -> bool {
    let sees_all = |later: &Layer, dir: &[u8]| {
        let has_same_patterns =
            later.patterns == layer.patterns && later.sources.holder(dir) == layer.sources.holder(dir);
        is_witness(later, layer, dir)
            && !overlaps_in_time(later, layer)
            && !later.gaps.has_below(dir)
            && !later.unlisted.has_below(dir)
            && later.saved.has_same_volumes_below(layer.saved, dir)
            && (has_same_patterns && layer.sources.below(dir).eq(later.sources.below(dir))
                || !later.may_match_below(dir))
            && later.left_out.below(dir).all(|path| layer.view(path) == View::Excluded)
    };
    newer.iter().rev().any(|later| sees_all(later, dir))
}

/// Whether the user has since excluded a path from the job, or has rewritten the snapshot without it.
fn is_given_up(layer: &Layer, newer: &[&Layer], path: &[u8]) -> bool {
    let own = layer.saved;
    let is_successor = |later: &Layer| own.job().is_some() && later.saved.series() == own.series();
    newer.iter().any(|later| {
        (later.saved.is_rewrite_of(own) || is_successor(later) && later.excludes_by_pattern(path))
            && later.view(path) == View::Excluded
    })
}

fn remark(layer: &Layer, path: &[u8], what: &str) -> Remark {
    let saved = layer.saved;
    let id = layer.id().short();
    let source = saved.job().map_or("a manual backup".into(), |_| source_of(saved.info()));
    let spec = match saved.is_moved || path == b"/" {
        true => id.clone(),
        false => shell_quoted(&os::from_bytes(&[id.as_bytes(), b":", path].concat())),
    };
    let text =
        format!("snapshot {id} ({source}) {what}; to get that: farshore restore {spec} --target DIRECTORY");
    Remark::new(RemarkKind::LeftOut, path, layer.id(), text)
}
