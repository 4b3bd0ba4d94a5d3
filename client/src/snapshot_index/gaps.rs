//! Finds what one snapshot lacks, or has only torn, in the part of it that is read.

use super::Saved;
use super::layer::{Cause, Layer, Lost, Role, View};
use super::remarks::{Remark, RemarkKind};
use crate::api::Dates;
use crate::error::Result;
use crate::files::RelPath;
use crate::files::source::join;
use crate::format::scope::Scope;
use crate::format::{ChunkSource, Node};
use crate::list::{Snapshot, Spot, find};
use crate::paths::is_within;
use crate::progress::{Event, Progress};
use crate::select::{Select, Selector};
use crate::walk::{Step, Walk};
use farshore_core::id::ChunkId;
use farshore_core::retention::BackupResult;
use farshore_core::retention::result::UNCONFIRMED_TAG;
use std::sync::Arc;

/// The remarks that are reported one by one.
const REPORTED_MAX: usize = 50;

/// Why the data read from a snapshot may not be the whole of its source.
#[derive(Clone, Debug, Default)]
pub(crate) struct Gaps(Vec<Remark>);

impl Gaps {
    /// Examines what `select` takes of the absolute path `top`.
    pub(crate) async fn find(
        trees: &Arc<dyn ChunkSource>,
        snapshot: &Snapshot,
        scope: Scope,
        top: &[u8],
        select: &Select,
    ) -> Result<Gaps> {
        let mut saved = Saved::new(snapshot.clone(), scope, &Dates::default());
        // A job's hook may read its snapshot, to decide whether the run succeeds.
        saved.snapshot.info.tags.retain(|tag| tag != UNCONFIRMED_TAG);
        let mut layer = Layer::new(&saved, 0, Role::Manual, &Lost::new()).with_questions();
        std::mem::take(&mut layer.presumed).iter().for_each(|path| layer.refute(path));
        let select = select.compile();
        let mut remarks = Vec::from_iter(suspect(&saved, top));
        match find(trees.as_ref(), snapshot, top).await? {
            Spot::Dir(root) => {
                remarks.extend(missing(&layer, top, &select, Cause::Unread));
                remarks.extend(torn(&layer, trees, top, root, &select).await);
            }
            Spot::Entry(entry) => {
                remarks.extend(missing(&layer, top, &select, Cause::Absent));
                remarks.extend(entry.inconsistent.then(|| torn_file(&layer, top)));
            }
        }
        remarks.sort_by_key(|remark| !remark.is_fault());
        Ok(Gaps(remarks))
    }

    /// The gaps that the user has not accepted.
    pub(crate) fn faults(&self) -> impl Iterator<Item = &Remark> {
        self.0.iter().filter(|remark| remark.is_fault())
    }

    /// Sends all as notices, and returns the number of faults.
    pub(crate) fn report(&self, progress: &dyn Progress) -> u64 {
        for remark in self.0.iter().take(REPORTED_MAX) {
            progress.event(Event::Notice { text: &remark.to_string() });
        }
        if let Some(more @ 1..) = self.0.len().checked_sub(REPORTED_MAX) {
            progress.event(Event::Notice { text: &format!("{more} more paths are missing or torn") });
        }
        self.faults().count() as u64
    }
}

fn suspect(saved: &Saved, top: &[u8]) -> Option<Remark> {
    let doubt = match saved.info() {
        info if info.result() == BackupResult::Failed => "is of a failed run",
        info if info.looks_encrypted() => "looks encrypted by ransomware",
        _ => return None,
    };
    let id = saved.snapshot.id;
    let text = format!("snapshot {} {doubt}; `farshore snapshots` lists earlier ones", id.short());
    Some(Remark::new(RemarkKind::Suspect, top, id, text))
}

/// The gaps at, above or below `top` whose cause is at least `least`.
fn missing(layer: &Layer<'_>, top: &[u8], select: &Selector, least: Cause) -> Vec<Remark> {
    let mut remarks = Vec::new();
    for (path, cause, why) in layer.listed_gaps() {
        let is_read = is_within(top, path) || below(top, path).is_some_and(|path| select.may_contain(&path));
        if is_read && cause >= least && matches!(layer.view(path), View::Gap(_) | View::Above) {
            let text = format!("a gap in snapshot {}: {why}", layer.id().short());
            let is_accepted = cause <= Cause::Absent && layer.accepts(path);
            remarks.push(Remark { is_accepted, ..Remark::new(RemarkKind::Missing, path, layer.id(), text) });
        }
    }
    remarks
}

fn below(top: &[u8], path: &[u8]) -> Option<RelPath> {
    if is_within(path, top) { RelPath::from_path(&path[top.len()..]).ok() } else { None }
}

/// The files below `root`, the directory at `top`, that changed while they were read. The restore reports what
/// cannot be read here.
pub(super) async fn torn(
    layer: &Layer<'_>,
    trees: &Arc<dyn ChunkSource>,
    top: &[u8],
    root: ChunkId,
    select: &Selector,
) -> Vec<Remark> {
    let mut walk = Walk::new(trees.clone(), root);
    let mut found = Vec::new();
    while layer.saved.info().stats.inconsistent > 0
        && let Some(step) = walk.next().await
    {
        let Step::Entry(path, entry) = step else { continue };
        match entry.node {
            Node::Dir { .. } if !select.may_contain(&path) => walk.skip(),
            Node::File { .. } if entry.inconsistent && select.admits(&path) && select.draws(&path) => {
                found.push(torn_file(layer, &join(top, path.as_bytes())));
            }
            _ => {}
        }
    }
    found
}

fn torn_file(layer: &Layer<'_>, path: &[u8]) -> Remark {
    let id = layer.id();
    let text =
        format!("it changed while snapshot {} read it; `farshore versions` lists earlier ones", id.short());
    Remark { is_accepted: layer.accepts(path), ..Remark::new(RemarkKind::Torn, path, id, text) }
}

#[cfg(test)]
mod tests;
