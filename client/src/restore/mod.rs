//! The options and the results of a [`Restore`](crate::Restore).

// Restore: resolve → plan → fetch → decrypt → write. It works window by window, so memory use does
// not depend on the snapshot's size.
//
// Each file is replaced atomically unless it is written in place. Every chunk is verified against
// its id, and every name is validated before it reaches the file system. A restore never modifies
// the cluster.

mod ahead;
pub mod compare;
mod context;
pub(crate) mod delete;
mod guard;
mod history;
pub mod plan;
pub mod reuse;
pub mod verify;
mod write;

#[cfg(test)]
mod tests;

pub use crate::select::{Sample, Select};
pub use crate::snapshot_index::{Remark, RemarkKind};
pub use compare::Compared;
pub use plan::Window;
pub use plan::WindowLimits;
pub use reuse::Overwrite;
pub use verify::Verified;

use crate::budget::Budget;
use crate::error::{Error, Result};
use crate::fetch::FetchPlan;
use crate::files::{Meta, RelPath, Target};
use crate::format::Node;
use crate::format::path_list::summary_root;
use crate::format::tree::lookup;
use crate::list::{Snapshot, Spot, find};
use crate::progress::{Event, Progress};
use crate::snapshot_index::SnapshotIndex;
use crate::walk::Walk;
use ahead::Ahead;
pub use context::Context;
use delete::{Deleter, saved_paths};
use farshore_core::id::{ChunkId, NodeId, PackNo};
use futures_util::future::BoxFuture;
use guard::Guard;
use history::History;
use plan::{After, Planner};
use reuse::Reuse;
use std::collections::{BTreeMap, BTreeSet};
use write::Writer;

/// What to restore, and how.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Options {
    /// The directory or file of the snapshot to restore. `None` restores everything, with absolute
    /// paths recreated below the target.
    pub root: Option<Vec<u8>>,
    /// Which paths below `root` to restore.
    pub select: Select,
    /// How to treat files that already exist in the target.
    pub overwrite: Overwrite,
    /// Delete entries of restored directories that the snapshot lacks, or has with another type. What
    /// its backup left out or could not read stays.
    pub delete: bool,
    /// Destroy what is replaced or deleted, and give existing entries their saved modes. By default, what
    /// is newer than the snapshot or in none goes to `.farshore-newer` beside it, and no entry becomes less private.
    pub discard_unsaved: bool,
    /// Plan and count only. Reads only tree chunks from the cluster and writes nothing.
    pub dry_run: bool,
    /// Size limits of the windows.
    pub limits: WindowLimits,
}

/// The result of a restore or its dry run.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Summary {
    /// Files, including hard links.
    pub files: u64,
    /// Directories.
    pub dirs: u64,
    /// Symbolic links, devices, pipes and sockets.
    pub others: u64,
    /// Total size of the files in bytes.
    pub bytes: u64,
    /// Sealed bytes requested from packs. Network traffic may be higher if shards were missing.
    pub bytes_planned: u64,
    /// Number of distinct packs needed.
    pub packs: u64,
    /// Number of windows.
    pub windows: u64,
    /// Existing entries that were not rewritten.
    pub kept: u64,
    /// Total size of the files among them, in bytes.
    pub bytes_kept: u64,
    /// Entries deleted because the snapshot lacks them, or has them with another type.
    pub removed: u64,
    /// The entries that were replaced or deleted but kept, each with its new path.
    pub set_aside: BTreeMap<RelPath, RelPath>,
    /// Dry run only: sealed bytes that would be read from each node.
    pub by_node: BTreeMap<NodeId, u64>,
    /// Dry run only: packs with too few available shards.
    pub unreadable_packs: u64,
    /// Paths that could not be restored. A directory that could not be made counts once, with all in it.
    pub problems: u64,
    /// Selected parts that are missing or torn in the snapshot, apart from accepted ones. Each was reported as a notice.
    pub gaps: u64,
    /// Attributes that could not be set in the target.
    pub attributes_lost: u64,
}

/// Restores a snapshot into a target. Problems with single paths are reported and counted. An error
/// means that the restore could not start or continue. Cancelling it leaves only complete files,
/// except those written in place. It is boxed, so that the restore is compiled once, and with this
/// crate's optimisation.
#[inline(never)]
pub fn run<'a>(
    context: &'a Context,
    snapshot: &'a Snapshot,
    options: &'a Options,
    target: &'a dyn Target,
    progress: &'a dyn Progress,
) -> BoxFuture<'a, Result<Summary>> {
    Box::pin(restore(context, snapshot, options, target, progress))
}

async fn restore(
    context: &Context,
    snapshot: &Snapshot,
    options: &Options,
    target: &dyn Target,
    progress: &dyn Progress,
) -> Result<Summary> {
    let _outages = context.reader.api.outlast_outages();
    let guard = &Guard::new(target);
    guard.check_root().await?;
    let (mut planner, top) = begin(context, snapshot, options).await?;
    let root = options.root.as_deref().unwrap_or_default();
    let was_empty = target.is_empty().await.unwrap_or(false);
    let index = &if was_empty { SnapshotIndex::default() } else { load_index(context, options).await? };
    let history = History { context, target, snapshot, index, base: base_dir(root, top.is_some()) };
    let mut writer = Writer::new(history, options, progress, was_empty);
    let budget = Budget::of(context.reader.processors());
    let mut packs = BTreeSet::new();
    let mut unreadable = BTreeSet::new();
    let Options { overwrite, dry_run, .. } = *options;
    let reuse = Reuse { target, context, overwrite, dry_run };
    let select = &*planner.selector();
    let saved = saved_paths(snapshot);
    let is_unseen = &index.unseen_by(snapshot.id);
    let deleter =
        Deleter { target, guard, trees: &context.trees, select, saved, is_unseen, snapshot, root, dry_run };
    if options.delete && snapshot.info.paths.iter().any(|path| summary_root(path).is_some()) {
        writer.notice("nothing is removed: the snapshot's list of paths was too long to record");
    }
    if options.delete && snapshot.info.has_unlisted_gaps() {
        writer.notice("nothing is removed: the backup could not read more paths than its snapshot lists");
    }
    let mut own = if was_empty { own_attributes(context, snapshot, root).await? } else { None };
    if let Some(meta) = &mut own {
        writer.keep_target_private(meta).await;
    }
    if dry_run && own.take().is_some() {
        target.check_writes(vec![RelPath::root()]).await;
    }
    if let Some(meta) = &own {
        // Set the attributes before the first file. The directory may be private, and a restore
        // resumed after a crash no longer finds it empty. Failures are reported at the end.
        let _ = target.set_dir_meta(&RelPath::root(), meta).await;
    }
    let mut next = planner.next_with_patches(guard).await.map(Ahead::nothing);
    while let Some((mut plan, ahead)) = next {
        for (path, error) in std::mem::take(&mut plan.problems) {
            if !matches!(error, Error::Local { .. }) {
                progress.event(Event::Unavailable { path: path.as_bytes() });
            }
            writer.problem(&path, &error.to_string());
        }
        let deletes = options.delete && writer.is_first_pass();
        if deletes && !matches!(overwrite, Overwrite::IfNewer | Overwrite::Never) {
            deleter.remove_conflicts(&plan, &mut writer).await;
        }
        let uses: usize = plan.files.iter().map(|file| file.uses.len()).sum();
        writer.make_dirs(&mut plan, dry_run).await;
        let files = std::mem::take(&mut plan.files);
        if dry_run {
            writer.preview_others(&plan).await;
        } else {
            writer.before(std::mem::take(&mut plan.before), options.overwrite).await;
        }
        let files = writer.prepare(files, &reuse).await;
        let wanted: Vec<ChunkId> =
            files.iter().flat_map(|p| &p.file.uses).map(|used| used.stored().id).collect();
        let reused = wanted.len() < uses;
        let (data, started) = ahead.resolve(&context.reader, &wanted).await?;
        count(&mut writer.summary, &mut packs, &data.fetch);
        if options.dry_run {
            unreadable.extend(context.reader.estimate(&data.fetch, &mut writer.summary.by_node));
            writer.summary.unreadable_packs = unreadable.len() as u64;
            writer.count_dry_run(&plan, &files, &data.fetch.missing, overwrite).await;
            plan.after.retain(|step| !matches!(step, After::Link(..)));
            next = planner.next_with_patches(guard).await.map(Ahead::nothing);
        } else {
            let mut reading = started.unwrap_or_else(|| context.reader.start_data(data, None));
            let turn = reading.turn();
            let look_ahead = async {
                let window = planner.next_with_patches(guard).await?;
                // Work ahead is wasted on files that are in place already.
                Some(if reused {
                    Ahead::nothing(window)
                } else {
                    Ahead::start(&context.reader, window, turn).await
                })
            };
            ((), next) = tokio::join!(writer.files(files, &mut reading, budget), look_ahead);
        }
        let mut dirs = Vec::new();
        for step in plan.after {
            match step {
                After::Prune(dir, node) if deletes => deleter.dir(&dir, node, &mut writer).await,
                After::DirMeta(dir, meta) => dirs.push((dir, meta)),
                step => writer.after(step, overwrite).await,
            }
        }
        writer.set_journals_aside(&|path| top.is_some() && select.admits(path)).await;
        writer.finish_dirs(dirs).await;
        target.take_notices().iter().for_each(|text| writer.notice(text));
        // With --delete, later deletions may free space.
        if writer.is_full() && !options.delete {
            let why = "the target is full: free some space or use --in-place, and restore again; restored data is not fetched again";
            return Err(Error::local(why, std::io::ErrorKind::StorageFull.into()));
        }
        if next.is_none()
            && let Some(select) = writer.next_pass()
        {
            planner = begin(context, snapshot, &Options { select, ..options.clone() }).await?.0;
            next = planner.next_with_patches(guard).await.map(Ahead::nothing);
        }
    }
    if let (true, Some(top)) = (options.delete, top) {
        deleter.dir(&RelPath::root(), top, &mut writer).await;
    }
    if let Some(meta) = own {
        writer.finish_dirs(vec![(RelPath::root(), meta)]).await;
    }
    writer.report_kept();
    guard.notice().iter().for_each(|text| writer.notice(text));
    Ok(writer.summary)
}

/// Without the other snapshots, a restore only sets more aside. But it cannot delete without its snapshot's rules.
pub(crate) async fn load_index(context: &Context, options: &Options) -> Result<SnapshotIndex> {
    match SnapshotIndex::load(&*context.reader.api, context.reader.keys()).await {
        Err(_) if !options.delete => Ok(SnapshotIndex::default()),
        loaded => loaded,
    }
}

/// The directory of the snapshot that the target stands for.
fn base_dir(root: &[u8], is_dir: bool) -> RelPath {
    let root = RelPath::from_path(root).unwrap_or_default();
    if is_dir { root } else { root.split().unwrap_or_default().0 }
}

/// The attributes for an empty target directory: those of the restored directory. The root of a
/// snapshot has none.
async fn own_attributes(context: &Context, snapshot: &Snapshot, root: &[u8]) -> Result<Option<Meta>> {
    let path = RelPath::from_path(root).unwrap_or_default();
    let Some((dir, name)) = path.split() else { return Ok(None) };
    let trees = context.trees.as_ref();
    let Spot::Dir(dir) = find(trees, snapshot, dir.as_bytes()).await? else { return Ok(None) };
    let entry = lookup(trees, dir, name).await?;
    Ok(entry.filter(|entry| matches!(entry.node, Node::Dir { .. })).map(|entry| entry.meta))
}

/// Creates the planner for the selected part of a snapshot. Also returns the top tree node of the
/// restore root, if that is a directory.
async fn begin(
    context: &Context,
    snapshot: &Snapshot,
    options: &Options,
) -> Result<(Planner, Option<ChunkId>)> {
    let trees = context.trees.clone();
    let root = options.root.as_deref().unwrap_or_default();
    let (walk, top) = match find(trees.as_ref(), snapshot, root).await? {
        Spot::Dir(root) => (Walk::new(trees.clone(), root), Some(root)),
        Spot::Entry(entry) => (Walk::single(trees.clone(), *entry)?, None),
    };
    Ok((Planner::new(trees, walk, options.select.clone(), options.limits), top))
}

pub(crate) fn count(summary: &mut Summary, packs: &mut BTreeSet<PackNo>, fetch: &FetchPlan) {
    packs.extend(fetch.fetches.iter().map(|f| f.pack));
    summary.packs = packs.len() as u64;
    summary.bytes_planned += fetch.bytes();
    summary.windows += 1;
}
