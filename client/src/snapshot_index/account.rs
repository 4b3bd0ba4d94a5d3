//! Lists the saved files that a restore of the machine does not give, and that no departure has.
//!
//! Such a file is in a snapshot that no backup has compared, such as a manual one. It counts as deleted only if a
//! later backup has looked at its place. This is independent of how the restored state was chosen, so a wrong
//! choice cannot lose a file in silence.

use super::layer::{Cause, Layer, View, overlaps_in_time};
use super::overlay::list;
use super::remarks::{Remark, RemarkKind};
use super::{Saved, source_of};
use crate::error::Result;
use crate::files::source::join;
use crate::format::{ChunkSource, Entry};
use crate::walk::{Amount, differences, entry_at};
use crate::wording::shell_quoted;
use farshore_core::id::ChunkId;
use farshore_core::os;
use farshore_core::units::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The files and the bytes that are not accounted for, by the outermost path that is not restored.
type Unaccounted = BTreeMap<Vec<u8>, Amount>;

pub(super) struct Account<'a> {
    /// Snapshots that share paths, newest first, with those that no layer stands for.
    pub stack: &'a [&'a Saved],
    pub trees: &'a Arc<dyn ChunkSource>,
    /// The top node of what is restored.
    pub restored: Option<ChunkId>,
    /// A file is listed once, with its newest snapshot.
    pub listed: BTreeSet<Vec<u8>>,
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
            for (path, Amount { files, bytes }) in found {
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
            let Some(root) = saved.node.dir() else {
                let amount = Amount::of(&saved.node);
                if amount.files > 0
                    && is_unaccounted(layer, newer, &path, &saved, restored.as_ref())
                    && self.listed.insert(path.clone())
                {
                    *found.entry(outermost.unwrap_or(path)).or_default() += amount;
                }
                continue;
            };
            let new = restored.and_then(|entry| entry.node.dir());
            if new == Some(root)
                || is_superseded(layer, newer, &path)
                || new.is_none() && self.is_deleted(layer, newer, &path).await
            {
                continue;
            }
            let is_outermost = new.is_none() && !layer.sources.has_below(&path) && path != b"/";
            let outermost = outermost.or(is_outermost.then(|| path.clone()));
            let inner = match new {
                Some(new) => differences((trees, root), (trees, new)).await?,
                None => {
                    list(trees, Some(root)).await?.into_values().map(|entry| (Some(entry), None)).collect()
                }
            };
            for (saved, restored) in inner {
                open.extend(
                    saved.map(|saved| (join(&path, &saved.name), saved, restored, outermost.clone())),
                );
            }
        }
        Ok(())
    }

    /// Whether a later backup has found a directory gone, and with it whatever its rules would have left out.
    async fn is_deleted(&self, layer: &Layer<'_>, newer: &[&Layer<'_>], dir: &[u8]) -> bool {
        for later in newer.iter().filter(|later| has_seen(later, dir)) {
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

fn is_unaccounted(
    layer: &Layer,
    newer: &[&Layer],
    path: &[u8],
    saved: &Entry,
    restored: Option<&Entry>,
) -> bool {
    // A backup that began before the entry was written cannot speak for it.
    let is_too_early = |later: &Layer| {
        overlaps_in_time(later, layer) && saved.meta.ctime.as_ms() >= later.saved.info().scan_start_ms as i64
    };
    match restored {
        Some(restored) => {
            restored.meta.ctime < saved.meta.ctime && newer.iter().any(|later| is_too_early(later))
        }
        None => !newer.iter().any(|later| has_seen(later, path) && !is_too_early(later)),
    }
}

/// Whether a backup has looked at a path, and would have saved it.
fn has_seen(later: &Layer, path: &[u8]) -> bool {
    later.view(path) == View::Seen && later.unlisted.holder(path).is_none()
}

/// Whether one later backup has seen all that a snapshot has in a directory. This only spares reading it.
fn is_superseded(layer: &Layer, newer: &[&Layer], dir: &[u8]) -> bool {
    let sees_all = |later: &Layer, dir: &[u8]| {
        let has_same_patterns =
            later.patterns == layer.patterns && later.sources.holder(dir) == layer.sources.holder(dir);
        has_seen(later, dir)
            && !overlaps_in_time(later, layer)
            && !later.gaps.has_below(dir)
            && !later.unlisted.has_below(dir)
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
