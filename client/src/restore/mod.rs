//! Restore: resolve → plan → fetch → open → write, window by window, so that memory stays the same whatever the size.
//! A file is written whole or not at all, every chunk's id is checked, and names are checked before any file system
//! sees them. It never touches the cluster's state.

pub mod against;
pub mod plan;
mod prune;
pub mod reuse;
pub mod verify;
mod write;

#[cfg(test)]
mod looking_test;
#[cfg(test)]
mod restore_test;
#[cfg(test)]
mod standing_test;

pub use crate::select::Select;
pub use against::Compared;
pub use plan::{Window, WindowLimits};
pub use reuse::Overwrite;
pub use verify::Verified;

use crate::error::{Error, Result};
use crate::fetch::{ChunkReader, FetchPlan};
use crate::files::{Meta, RelPath, Target};
use crate::format::path_list::summary_root;
use crate::format::tree::lookup;
use crate::format::{ChunkSource, Node};
use crate::list::{Snapshot, Spot, find};
use crate::progress::Progress;
use crate::walk::Walk;
use farshore_core::catalogue::PackKind;
use farshore_core::id::{ChunkId, NodeId, PackNo};
use plan::{After, Planner};
use prune::{Prune, saved_paths};
use reuse::Reuse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use write::Writer;

/// What to restore.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Options {
    /// Directory or file in the snapshot that becomes the root; `None` for the whole, with absolute paths.
    pub root: Option<Vec<u8>>,
    /// Which paths below it.
    pub select: Select,
    /// What becomes of what stands in the target already.
    pub overwrite: Overwrite,
    /// Take away what stands in restored directories and is not in the snapshot, or is of another kind there.
    pub delete: bool,
    /// Plan and count, read nothing of the cluster's but trees, and write nothing.
    pub dry_run: bool,
    /// Size of the windows.
    pub limits: WindowLimits,
}

/// What a restore did, or would do.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Summary {
    /// Files, further names included.
    pub files: u64,
    /// Directories.
    pub dirs: u64,
    /// Links, devices, pipes, sockets.
    pub others: u64,
    /// Bytes of the files.
    pub bytes: u64,
    /// Sealed bytes the plans asked packs for; what crossed the wire may be more when shards were missing.
    pub bytes_planned: u64,
    /// Packs that were needed.
    pub packs: u64,
    /// Windows it took.
    pub windows: u64,
    /// Entries that were left alone because they were there already.
    pub kept: u64,
    /// Bytes of the files among them.
    pub bytes_kept: u64,
    /// Entries that were taken away because the snapshot has none of that name, or one of another kind.
    pub removed: u64,
    /// Of a dry run: sealed bytes that would be read from each node.
    pub by_node: BTreeMap<NodeId, u64>,
    /// Of a dry run: packs of which too few shards can be asked for.
    pub unreadable_packs: u64,
    /// Paths that could not be restored.
    pub problems: u64,
    /// Attributes that the target would not take.
    pub attributes_lost: u64,
}

/// Where a restore reads.
#[derive(Clone)]
pub struct Context {
    /// Contents of files.
    pub reader: Arc<ChunkReader>,
    /// The tree.
    pub trees: Arc<dyn ChunkSource>,
}

/// Restores a snapshot into a target. Problems with single paths are reported and counted; an error means that it could
/// not begin or not go on at all. Cancelling it leaves whole files and no others.
pub async fn run(
    context: &Context,
    snapshot: &Snapshot,
    options: &Options,
    target: &dyn Target,
    progress: &dyn Progress,
) -> Result<Summary> {
    let (mut planner, top) = begin(context, snapshot, options).await?;
    let mut writer = Writer::new(target, progress);
    let (mut packs, mut unreadable) = (BTreeSet::new(), BTreeSet::new());
    let Options { overwrite, dry_run, .. } = *options;
    let reuse = Reuse { target, reader: &context.reader, trees: &context.trees, overwrite, dry_run };
    let root = options.root.as_deref().unwrap_or_default();
    let (select, saved) = (&*planner.selector(), saved_paths(snapshot));
    let prune = Prune { target, trees: &context.trees, select, saved, snapshot, root, dry_run };
    if options.delete && snapshot.info.paths.iter().any(|path| summary_root(path).is_some()) {
        writer.notice("nothing is removed: the snapshot's list of paths was too long to record");
    }
    if options.delete && snapshot.info.has_unlisted_gaps() {
        writer.notice("nothing is removed: the backup could not read more paths than its snapshot lists");
    }
    if snapshot.info.stats.unreadable > 0 {
        writer.notice(&format!(
            "the snapshot lacks {} paths that could not be read when it was made; `farshore snapshots --json {}` names them",
            snapshot.info.stats.unreadable,
            snapshot.id.short()
        ));
    }
    let own = if dry_run { None } else { own_attributes(context, snapshot, root, target).await? };
    if let Some(meta) = &own {
        // From the first file on: it may have been closed to others, and whoever goes on after a crash finds something in it.
        // What the target does not take is told at the end.
        let _ = target.set_dir_meta(&RelPath::root(), meta).await;
    }
    while let Some(mut plan) = planner.next().await {
        for (path, error) in std::mem::take(&mut plan.problems) {
            writer.problem(&path, &error.to_string());
        }
        if options.delete && !matches!(overwrite, Overwrite::IfNewer | Overwrite::Never) {
            prune.make_way(&plan, &mut writer).await;
        }
        let files = std::mem::take(&mut plan.files);
        if !options.dry_run {
            writer.before(std::mem::take(&mut plan.before), options.overwrite).await;
        }
        let files = writer.prepare(files, &reuse).await;
        let wanted: Vec<ChunkId> = files.iter().flat_map(|p| &p.file.uses).map(|used| used.id).collect();
        let fetch = context.reader.plan(&wanted).await?;
        count(&mut writer.summary, &mut packs, &fetch);
        if options.dry_run {
            unreadable.extend(context.reader.estimate(&fetch, &mut writer.summary.by_node));
            writer.summary.unreadable_packs = unreadable.len() as u64;
            writer.pretend(&plan, &files, &fetch.missing);
            plan.after.retain(|step| matches!(step, After::Prune(..)));
        } else {
            let mut reading = context.reader.start(PackKind::Data, fetch);
            writer.files(files, &mut reading).await;
        }
        writer.after(plan.after, options.overwrite, options.delete.then_some(&prune)).await;
        target.take_notices().iter().for_each(|text| writer.notice(text));
        // What is taken away may make room.
        if writer.is_full() && !options.delete {
            let why = "the target is full: free some space or use --in-place, and restore again; what is there is not fetched twice";
            return Err(Error::local(why, std::io::ErrorKind::StorageFull.into()));
        }
    }
    if let (true, Some(top)) = (options.delete, top) {
        prune.dir(&RelPath::root(), top, &mut writer).await;
    }
    if let Some(meta) = own {
        writer.after(vec![After::DirMeta(RelPath::root(), meta)], overwrite, None).await;
    }
    Ok(writer.summary)
}

/// What the target itself gets if nothing stands in it: the attributes of the directory that it becomes. The root of a
/// snapshot has none.
async fn own_attributes(
    context: &Context,
    snapshot: &Snapshot,
    root: &[u8],
    target: &dyn Target,
) -> Result<Option<Meta>> {
    let path = RelPath::from_path(root).unwrap_or_default();
    let Some((dir, name)) = path.split() else { return Ok(None) };
    if !target.is_empty().await.unwrap_or(false) {
        return Ok(None);
    }
    let trees = context.trees.as_ref();
    let Spot::Dir(dir) = find(trees, snapshot, dir.as_bytes()).await? else { return Ok(None) };
    let entry = lookup(trees, dir, name).await?;
    Ok(entry.filter(|entry| matches!(entry.node, Node::Dir { .. })).map(|entry| entry.meta))
}

/// Windows of what the options choose of a snapshot, and the top node of the directory that is walked if it is one.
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

fn count(summary: &mut Summary, packs: &mut BTreeSet<PackNo>, fetch: &FetchPlan) {
    packs.extend(fetch.fetches.iter().map(|f| f.pack));
    summary.packs = packs.len() as u64;
    summary.bytes_planned += fetch.bytes();
    summary.windows += 1;
}
