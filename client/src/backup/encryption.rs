//! Notices that much of a source was replaced by encrypted files, as ransomware does.
//!
//! A file is *scrambled* if its start does not compress and has no known format. That sets it apart
//! from a photo or an archive. The alarm needs both a gain of scrambled files and a loss of others,
//! so that renamed files count, and additions alone do not.
//!
//! A backup examines the first 4 KiB of each file that it reads. Before it warns, it downloads the first
//! chunk of up to 24 replaced files, to see whether they looked the same. A put-only key cannot do that,
//! and stays quiet if its previous backup also added that much incompressible data. With patches it has not, but
//! then the block hashes show whether a file's start has changed.

use super::parent::{self, ParentSnapshot};
use super::{Context, Options, Run};
use crate::diff::compare_trees;
use crate::fetch::{ChunkReader, Patches};
use crate::format::{Content, ContentIter, Node, SnapshotInfo, SnapshotStats};
use crate::progress::Change;
use farshore_core::catalogue::SnapshotKind;
use farshore_core::id::{ChunkId, sum_parts};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The share of the previous snapshot, in files or in bytes, that raises the alarm.
const ALARM_SHARE: f64 = 0.2;
/// Fewer files, or bytes, never do.
const ALARM_MIN: Amount = [5.0, (4 << 20) as f64];
/// How much of a file's start is examined. A shorter file than the minimum says too little.
pub(super) const HEAD_BYTES: std::ops::RangeInclusive<usize> = 32..=4_096;
/// Random bytes have an index of coincidence of 1, Base64 of 4, and text of about 16.
const COINCIDENCE_MAX: f64 = 2.5;
/// Replaced files whose old start is downloaded, for each of the two measures.
const SAMPLED_FILES: usize = 12;
/// The time for that, after which the backup decides without them.
const SAMPLE_WAIT: Duration = Duration::from_secs(120);

/// Files and bytes. Either measure can raise the alarm.
type Amount = [f64; 2];

fn add(amount: &mut Amount, bytes: u64) {
    *amount = [amount[0] + 1.0, amount[1] + bytes as f64];
}

/// Counts the files of a running backup.
#[derive(Default)]
pub(super) struct Observer(Mutex<Observed>);

#[derive(Default)]
struct Observed {
    /// The scrambled files between the read stage and the tree stage.
    pending: BTreeSet<Vec<u8>>,
    /// New and changed files that are scrambled.
    scrambled: Amount,
    unmodified: Amount,
}

impl Observer {
    pub(crate) fn file_opened(&self, path: &[u8], head: &[u8]) {
        if is_scrambled(head) {
            self.0.lock().expect("lock poisoned").pending.insert(path.into());
        }
    }

    /// Notes that a file mostly starts as it did in its last backup, so it was scrambled then if it is now.
    pub(crate) fn start_kept(&self, path: &[u8]) {
        self.0.lock().expect("lock poisoned").pending.remove(path);
    }

    pub(crate) fn file_done(&self, path: &[u8], bytes: u64, change: Change) {
        let mut observed = self.0.lock().expect("lock poisoned");
        match (observed.pending.remove(path), change) {
            (_, Change::Unmodified) => add(&mut observed.unmodified, bytes),
            (true, _) => add(&mut observed.scrambled, bytes),
            (false, _) => {}
        }
    }
}

fn is_scrambled(start: &[u8]) -> bool {
    let head = &start[..start.len().min(*HEAD_BYTES.end())];
    // Git's loose objects are bare zlib streams.
    let is_zlib = matches!(head, [0x78, 0x01 | 0x5e | 0x9c | 0xda, ..]);
    HEAD_BYTES.contains(&head.len()) && looks_random(head) && !is_zlib && infer::get(head).is_none()
}

/// Whether two of the bytes are hardly more often equal than two random ones. For most files the
/// first part decides.
fn looks_random(bytes: &[u8]) -> bool {
    let pairs = |count: u32| count * count.saturating_sub(1);
    let mut counts = [0u32; 256];
    let limit = COINCIDENCE_MAX * f64::from(pairs(bytes.len() as u32)) / 256.0;
    bytes.chunks(512).all(|part| {
        part.iter().for_each(|byte| counts[usize::from(*byte)] += 1);
        f64::from(counts.into_iter().map(pairs).sum::<u32>()) < limit
    })
}

/// The files of the previous snapshot that are changed or gone.
struct Replaced {
    amount: Amount,
    /// The share of them that was scrambled already, as encrypted dumps are.
    scrambled_share: Amount,
}

impl Replaced {
    fn is_alarming(&self, scrambled: Amount, total: Amount) -> bool {
        [0, 1].into_iter().any(|by| {
            let before = self.amount[by] * self.scrambled_share[by];
            self.amount[by].min(scrambled[by]) - before >= ALARM_MIN[by].max(total[by] * ALARM_SHARE)
        })
    }
}

impl Run<'_> {
    /// Compares the new tree at `root` with the newest snapshot. An ordinary backup needs no request.
    /// Returns that snapshot if much looks newly encrypted.
    /// `added_bytes` is the new data of this backup, or `None` if it continues from a checkpoint.
    pub(super) async fn looks_encrypted(
        &self,
        group: [u8; 16],
        base: Option<ParentSnapshot>,
        root: ChunkId,
        added_bytes: Option<u64>,
    ) -> Option<SnapshotInfo> {
        let Observed { scrambled, unmodified, .. } = *self.report.encryption.0.lock().expect("lock poisoned");
        if self.ctx.source.is_snapshot() || (scrambled[0] < ALARM_MIN[0] && scrambled[1] < ALARM_MIN[1]) {
            return None;
        }
        let info = self.newest(group, base).await?.info;
        let total = [info.stats.total_files, info.stats.total_bytes].map(|total| total as f64);
        let at_worst =
            Replaced { amount: [0, 1].map(|by| total[by] - unmodified[by]), scrambled_share: [0.0; 2] };
        if !at_worst.is_alarming(scrambled, total) {
            return None;
        }
        let sampled = tokio::time::timeout(SAMPLE_WAIT, sample_replaced(self.ctx, info.root, root)).await;
        let suspect = match (sampled, added_bytes.map(|bytes| bytes as f64)) {
            (Ok(Ok(replaced)), _) => return replaced.is_alarming(scrambled, total).then_some(info),
            // Every file has counted as changed, but newly encrypted ones are new data.
            (Ok(Err(Unsampled::NoTrees)), Some(added)) => {
                [scrambled[0].min(added / *HEAD_BYTES.start() as f64), scrambled[1].min(added)]
            }
            _ => scrambled,
        };
        let is_alarming = self.options.kind != SnapshotKind::Full
            && !added_as_much(&info.stats, scrambled[1])
            && at_worst.is_alarming(suspect, total);
        is_alarming.then_some(info)
    }

    /// The parent that an incremental backup would have.
    pub(super) async fn newest(
        &self,
        group: [u8; 16],
        base: Option<ParentSnapshot>,
    ) -> Option<ParentSnapshot> {
        if self.options.kind == SnapshotKind::Incremental {
            return base;
        }
        let options = Options { kind: SnapshotKind::Incremental, ..self.options.clone() };
        parent::choose(self.ctx, &options, group).await.ok()?.base
    }
}

/// Whether the previous backup also added about this many bytes that did not compress.
fn added_as_much(previous: &SnapshotStats, bytes: f64) -> bool {
    previous.bytes_packed >= previous.data_added && previous.data_added as f64 * 2.0 >= bytes
}

/// The files with the lowest ranks, each with its weight.
type Sample = BTreeMap<(u64, [u8; 8]), (f64, Content)>;

/// Why the replaced files could not be examined.
enum Unsampled {
    /// The previous snapshot cannot even be listed.
    NoTrees,
    /// Its files cannot be read, as with a put-only key.
    NoData,
}

/// Reads some replaced files at random, and the largest.
async fn sample_replaced(ctx: &Context, old: ChunkId, new: ChunkId) -> Result<Replaced, Unsampled> {
    if ctx.own_list.is_some() {
        return Err(Unsampled::NoData);
    }
    let mut amount = [0.0; 2];
    let mut samples = [Sample::new(), Sample::new()];
    let compared = compare_trees(ctx.chunks.clone(), (old, new), false, &mut |difference, was| {
        let Some(Node::File { size, content }) = was.map(|was| &was.node) else { return };
        add(&mut amount, *size);
        for (sample, weight) in samples.iter_mut().zip([1, *size]) {
            sample.insert(
                (u64::MAX - weight, sum_parts(&[&difference.path])),
                (weight as f64, content.clone()),
            );
            if sample.len() > SAMPLED_FILES {
                sample.pop_last();
            }
        }
    })
    .await;
    compared.map_err(|_| Unsampled::NoTrees)?;
    let shares = tokio::join!(scrambled_share(ctx, &samples[0]), scrambled_share(ctx, &samples[1]));
    let (Some(of_files), Some(of_bytes)) = shares else { return Err(Unsampled::NoData) };
    Ok(Replaced { amount, scrambled_share: [of_files, of_bytes] })
}

async fn scrambled_share(ctx: &Context, sample: &Sample) -> Option<f64> {
    let Context { host, catalogue, shards, keys, health, .. } = ctx.clone();
    let reader = Arc::new(ChunkReader::new(host, catalogue, shards, keys, health));
    let mut scrambled = 0.0;
    let mut all = 0.0;
    for (weight, content) in sample.values() {
        all += weight;
        let mut chunks = ContentIter::new(ctx.chunks.clone(), content);
        let Some(first) = chunks.next().await.ok()? else { continue };
        let mut patches = Patches::default();
        patches.note(&chunks);
        let (_, stored) = reader.read_data(&[first.stored().id], &patches).await.ok()?.pop()?;
        scrambled += if is_scrambled(&first.extract(&stored.ok()?).ok()?) { *weight } else { 0.0 };
    }
    Some(scrambled / f64::max(all, 1.0))
}
