//! Startup reconciliation: brings the index in line with the shard files and cleans up after a
//! crash. It reads only headers; the scrubber verifies payloads. It removes temp files, but never a
//! shard.

use super::expected::{Expected, SAMPLED_HEADERS};
use super::index::{self, Entry, Index, Note};
use super::summary::Summary;
use super::{
    SHARDS_DIR, StoreError, TEMP_DIR, check_not_vanished, id_of_name, is_damage, run_to_completion, shard_dir,
};
use farshore_core::host::Host;
use farshore_core::id::{ClusterId, ShardId};
use farshore_core::limits::PAGE_ROWS_MAX;
use farshore_core::shard::{SHARD_HEADER_BYTES, ShardHeader, file_len};
use futures_util::future::join_all;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use std::collections::BTreeMap;
use std::convert::identity;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The outcome of startup reconciliation.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ReconcileReport {
    /// Shards now in the index, bad ones included.
    pub shards: u64,
    /// Total size of their files in bytes.
    pub used: u64,
    /// Files that had no index entry and were indexed from their header, bad ones included.
    pub adopted: u64,
    /// Unfinished uploads removed.
    pub temps_removed: u64,
    /// Files below `shards/` that are not shards. They are left in place.
    pub strangers: u64,
    /// Indexed shards whose file is gone. The caller should report them to the catalogue.
    pub missing: Vec<ShardId>,
    /// Shards whose file is damaged, newly or not. The caller should report them to the catalogue.
    pub bad: Vec<ShardId>,
    /// The index was rebuilt, because it was unreadable or was empty although shard files exist. In
    /// that case `missing` cannot list lost shards, and the shards' session ids are lost.
    pub rebuilt: bool,
}

/// Directories reconciled in parallel, so that listing one overlaps with index reads for another.
/// This also bounds memory use.
const DIRS_IN_FLIGHT: usize = 4;
/// Index entries per write batch. Larger batches slow the engine down many times over and take
/// gigabytes of memory for a million shards.
const ENTRIES_PER_BATCH: usize = 256;
/// Concurrent header reads per directory.
const HEADERS_IN_FLIGHT: usize = 16;

tokio::task_local! {
    static PROGRESS: IndexProgress;
}

/// Counts the reconciled directories of several nodes. Clones share the count.
#[derive(Clone, Default)]
pub struct IndexProgress(Arc<AtomicUsize>);

impl IndexProgress {
    /// Counts those of the node that `start` starts.
    pub fn observe<F: Future>(self, start: F) -> impl Future<Output = F::Output> {
        PROGRESS.scope(self, start)
    }

    /// How far so many observed nodes are.
    pub fn percent(&self, nodes: usize) -> usize {
        (100 * self.0.load(Ordering::Relaxed) / (nodes.max(1) << u8::BITS)).min(100)
    }
}

impl ReconcileReport {
    fn add(&mut self, part: ReconcileReport) {
        self.shards += part.shards;
        self.used += part.used;
        self.adopted += part.adopted;
        self.strangers += part.strangers;
        self.missing.extend(part.missing);
        self.bad.extend(part.bad);
    }
    fn count(&mut self, id: ShardId, entry: &Entry) {
        self.shards += 1;
        self.used += entry.file_len;
        if entry.bad {
            self.bad.push(id);
        }
    }
}

/// Reconciles the index with the files, a few directories at a time to bound memory use.
pub(super) async fn reconcile(
    host: &Host,
    cluster: ClusterId,
    index: &Index,
    expected: &Expected,
) -> Result<ReconcileReport, StoreError> {
    let mut report = ReconcileReport::default();
    remove_temps(host, &mut report).await?;
    let began_ms = host.clock.now_ms();
    let mut listed = list_at_once(host).await?;
    let filled = if listed.is_some() { None } else { host.disk.filled(SHARDS_DIR).await? };
    let is_empty = |first: u8| filled.as_ref().is_some_and(|dirs| !dirs.contains(&format!("{first:02x}/")));
    let names_of = |first| {
        let names = listed.as_mut().map(|dirs| dirs.remove(&shard_dir(first)).unwrap_or_default());
        names.or(is_empty(first).then(Vec::new))
    };
    let mut dirs = Vec::from_iter((0..=u8::MAX).map(names_of));
    let is_confirmed = confirm(host, cluster, expected, &mut dirs).await?;
    let expected = if is_confirmed { expected.clone() } else { Expected::default() };
    let dirs = (0..=u8::MAX).zip(dirs).map(|(first, names)| {
        let host = host.clone();
        let index = index.clone();
        let expected = expected.clone();
        run_to_completion(async move { reconcile_dir(&host, cluster, &index, &expected, first, names).await })
    });
    let mut parts = stream::iter(dirs).buffered(DIRS_IN_FLIGHT);
    let mut failed = Ok(());
    // Drain the stream even after an error: the index cannot be discarded while a task uses it.
    while let Some(part) = parts.next().await {
        let _unobserved = PROGRESS.try_with(|progress| progress.0.fetch_add(1, Ordering::Relaxed));
        match part {
            Ok(part) => report.add(part),
            Err(error) => failed = failed.and(Err(error)),
        }
    }
    failed?;
    report.rebuilt = !index.is_formed()? && report.adopted > 0;
    index.set_formed()?;
    index.set_note(Note::ListedMs, began_ms)?;
    index.flush().await?;
    Ok(report)
}

/// Whether a sample of headers agrees with the export, which it does not if the files were overwritten in place.
/// Lists as many of the `dirs` as that takes.
async fn confirm(
    host: &Host,
    cluster: ClusterId,
    expected: &Expected,
    dirs: &mut [Option<Names>],
) -> Result<bool, StoreError> {
    let mut sample = Vec::new();
    for (first, names) in (0..=u8::MAX).zip(dirs) {
        if expected.is_empty() || sample.len() == SAMPLED_HEADERS {
            break;
        }
        if names.is_none() {
            *names = Some(host.disk.list_sized(&shard_dir(first)).await?);
        }
        let ids = names.iter().flatten().filter_map(|(name, _)| id_of_name(name));
        let known = ids.filter_map(|id| Some((id, expected.entry(id)?)));
        sample.extend(known.take(SAMPLED_HEADERS - sample.len()));
    }
    let agrees = async |(id, entry): (ShardId, Entry)| {
        adopt(host, cluster, id, entry.file_len).await.is_ok_and(|found| found == entry)
    };
    Ok(join_all(sample.into_iter().map(agrees)).await.into_iter().all(identity))
}

/// Starts from an index that is known to be complete.
pub(super) async fn resume(host: &Host, summary: &Summary) -> Result<ReconcileReport, StoreError> {
    let Summary { shards, used, bad, .. } = summary.clone();
    let mut report = ReconcileReport { shards, used, bad, ..ReconcileReport::default() };
    remove_temps(host, &mut report).await?;
    Ok(report)
}

/// The entries of a directory, as [`Disk::list_sized`](farshore_core::host::Disk::list_sized) gives them.
type Names = Vec<(String, Option<u64>)>;

/// The files by directory, if the disk lists them all at once. That takes about 150 bytes for each.
async fn list_at_once(host: &Host) -> Result<Option<BTreeMap<String, Names>>, StoreError> {
    let Some(files) = host.disk.list_recursive(SHARDS_DIR).await? else { return Ok(None) };
    let mut dirs = BTreeMap::<String, Names>::new();
    for (path, len) in files {
        if let Some((dir, name)) = path.rsplit_once('/') {
            dirs.entry(dir.into()).or_default().push((name.into(), Some(len)));
        }
    }
    Ok(Some(dirs))
}

/// Reconciles one directory with its part of the index.
async fn reconcile_dir(
    host: &Host,
    cluster: ClusterId,
    index: &Index,
    expected: &Expected,
    first: u8,
    listed: Option<Names>,
) -> Result<ReconcileReport, StoreError> {
    let mut report = ReconcileReport::default();
    let names = match listed {
        Some(names) => names,
        None => host.disk.list_sized(&shard_dir(first)).await?,
    };
    let mut entries = entries_under(index, first)?;
    let mut to_read = vec![];
    for (name, len) in names {
        let Some(id) = id_of_name(&name).filter(|id| id.stripe.0[0] == first) else {
            report.strangers += 1;
            continue;
        };
        let len = if len.is_some() { len } else { host.disk.len(&super::file_name(id)).await? };
        // A name without a file, such as a dangling link, must not keep the whole store away.
        let Some(len) = len else { continue };
        match entries.remove(&id) {
            Some(entry) if entry.file_len == len && entry.payload_len > 0 => report.count(id, &entry),
            // Truncated, grown, previously unreadable, or replaced just before a crash: re-read the
            // header.
            Some(old) => to_read.push((id, len, old.session)),
            None => {
                report.adopted += 1;
                to_read.push((id, len, None));
            }
        }
    }
    let adopting = to_read.into_iter().map(async |(id, len, session)| {
        let entry = match expected.entry(id) {
            Some(entry) if entry.file_len == len => entry,
            _ => adopt(host, cluster, id, len).await?,
        };
        Ok::<_, StoreError>((id, Entry { session, ..entry }))
    });
    let mut adopted = stream::iter(adopting).buffered(HEADERS_IN_FLIGHT);
    let mut changes = vec![];
    while let Some((id, entry)) = adopted.try_next().await? {
        report.count(id, &entry);
        changes.push(index::set(id, &entry));
    }
    if !changes.is_empty() {
        // The process that wrote these files may have died before it synced the directory. A
        // repeated put will acknowledge them without writing, so sync now.
        host.disk.sync_dir(&shard_dir(first)).await?;
    }
    if !entries.is_empty() {
        // The disk may have been unmounted since reconciliation began.
        check_not_vanished(host, index).await?;
    }
    changes.extend(entries.keys().map(|id| index::forget(*id)));
    report.missing.extend(entries.into_keys());
    while !changes.is_empty() {
        let rest = changes.split_off(changes.len().min(ENTRIES_PER_BATCH));
        index.write(std::mem::replace(&mut changes, rest))?;
    }
    Ok(report)
}

async fn remove_temps(host: &Host, report: &mut ReconcileReport) -> Result<(), StoreError> {
    for name in host.disk.list(TEMP_DIR).await?.into_iter().filter(|name| is_own_temp(name)) {
        host.disk.remove(&format!("{TEMP_DIR}/{name}")).await?;
        report.temps_removed += 1;
    }
    Ok(host.disk.sync_dir(TEMP_DIR).await?)
}

/// Whether a put or a probe has given a file this name. Other programs add files and folders of their own.
fn is_own_temp(name: &str) -> bool {
    let is_of_put = |(id, number): (&str, &str)| {
        number.parse::<u64>().is_ok() && id_of_name(&format!("{id}.shard")).is_some()
    };
    name == "probe" || name.rsplit_once('-').is_some_and(is_of_put)
}

pub(super) fn entries_under(index: &Index, first: u8) -> Result<BTreeMap<ShardId, Entry>, StoreError> {
    let mut entries = BTreeMap::new();
    loop {
        let after = entries.last_key_value().map(|(id, _)| *id);
        let page = index.list_under(first, after, PAGE_ROWS_MAX)?;
        if page.is_empty() {
            return Ok(entries);
        }
        entries.extend(page);
    }
}

/// Builds an index entry from a shard file's header. The payload is verified when it is read.
pub(super) async fn adopt(
    host: &Host,
    cluster: ClusterId,
    id: ShardId,
    len: u64,
) -> Result<Entry, StoreError> {
    let bytes = match host.disk.read(&super::file_name(id), 0, SHARD_HEADER_BYTES).await {
        // One bad sector must not keep a node with a million good shards from starting.
        Err(e) if is_damage(&e) => return Ok(Entry::unreadable(len)),
        read => read?,
    };
    let header =
        ShardHeader::decode(&bytes).ok().filter(|header| header.id == id && header.cluster == cluster);
    let Some(header) = header else { return Ok(Entry::unreadable(len)) };
    Ok(Entry { file_len: len, bad: len != file_len(header.payload_len), ..Entry::of(&header, None, 0) })
}
