//! Turns a disk into the pieces of one file, a page of chunks at a time.

use super::plan::Plan;
use super::{Disk, DiskReport};
use crate::backup::Run;
use crate::backup::announcer::Announcer;
use crate::backup::parent::ParentSnapshot;
use crate::backup::read::{BudgetedChunk, Piece};
use crate::backup::scan::Reread;
use crate::backup::tracker::{ChunkTracker, lookup};
use crate::error::Result;
use crate::files::{FileKind, FileTime, Meta, Stat};
use crate::format::content::stored_ids;
use crate::format::{ContentChunk, ContentIter, NewChunk, tree};
use crate::progress::Event;
use crate::spawn::spawned;
use bytes::Bytes;
use farshore_core::catalogue::{PackKind, SnapshotKind};
use farshore_core::host::compute;
use farshore_core::id::ChunkId;
use farshore_core::limits::LOOKUP_CHUNKS_MAX;
use futures_util::future::BoxFuture;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::Semaphore;
use tokio::sync::mpsc::{self, Receiver, Sender};

/// Chunks that are requested at once.
const READS_IN_FLIGHT: usize = 4;

/// The stage that reads disks.
pub(super) struct DiskReader<'a> {
    pub run: &'a Run<'a>,
    pub tracker: &'a ChunkTracker,
    pub room: Arc<Semaphore>,
    pub out: Sender<Piece>,
    pub announcer: Option<Announcer>,
}

/// One chunk of a disk.
struct Slot {
    offset: u64,
    len: u32,
    /// The items of the parent's chunk, if the bitmap calls it clean.
    clean: Option<Vec<ContentChunk>>,
}

enum Contents {
    /// The chunk, once it is hashed.
    Read(BoxFuture<'static, NewChunk>),
    Zeros,
    Unchanged(Vec<ContentChunk>),
}

impl DiskReader<'_> {
    pub(crate) async fn send(&self, piece: Piece) {
        // A closed channel means that a later stage failed. Its error ends this stage too.
        let _ = self.out.send(piece).await;
    }

    pub async fn read(&self, disk: &Disk, base: Option<&ParentSnapshot>) -> Result<DiskReport> {
        let Run { ctx, options, report, .. } = self.run;
        let path = disk.path();
        // An unreadable parent costs only a full read.
        let was =
            async { tree::lookup(&*ctx.chunks, base?.info.root, disk.name.as_bytes()).await.ok()? }.await;
        let plan = Plan::make(ctx, disk, was.as_ref(), options.kind == SnapshotKind::Full).await;
        let mut plan = plan.map_err(|error| disk.failed(error))?;
        if let Some(why) = plan.full_read {
            report.event(Event::Notice { text: &format!("reading all data of {path}: {why}") });
        }
        let size = plan.nbd.size;
        let time = FileTime::from_ms(ctx.host.clock.now_ms() as i64);
        let meta = Meta {
            mode: 0o600,
            mtime: time,
            ctime: time,
            nlink: 1,
            ino: disk.next_bitmap,
            ..Meta::default()
        };
        let file = Box::new(Reread {
            name: disk.name.clone().into(),
            stat: Stat { kind: FileKind::File { size }, meta },
            was,
        });
        report.found(&file.stat);
        report.event(Event::Reading { path: path.as_bytes() });
        self.announcer.iter().for_each(|announcer| announcer.disk(path.as_bytes()));
        self.send(Piece::Begin).await;
        let (fetched_in, fetched) = mpsc::channel(1);
        let ((), missed) = tokio::try_join!(self.fetch(disk, &mut plan, fetched_in), self.hash(fetched))?;
        self.send(Piece::End { path: path.clone().into(), file, inconsistent: false }).await;
        plan.nbd.close().await;
        report.count(|stats| stats.bytes_read += plan.bytes_read);
        Ok(DiskReport { path, size, bytes_read: plan.bytes_read, full_read: plan.full_read, missed })
    }

    async fn fetch(&self, disk: &Disk, plan: &mut Plan, out: Sender<(Slot, Contents)>) -> Result<()> {
        let chunk_bytes = self.run.ctx.config.chunks.max;
        let trees = &self.run.ctx.chunks;
        let mut parent =
            plan.changes.as_ref().map(|changes| ContentIter::new(trees.clone(), &changes.parent));
        for start in (0..plan.nbd.size).step_by(chunk_bytes as usize * LOOKUP_CHUNKS_MAX) {
            let slots = page(plan, parent.as_mut(), start, chunk_bytes).await?;
            let reusable =
                if plan.full_read.is_none() { self.present(&slots).await? } else { BTreeSet::new() };
            let mut slots = slots.into_iter().peekable();
            while slots.peek().is_some() {
                // The slots up to the last of the next reads. Those to read have no contents yet.
                let mut group = Vec::new();
                let mut ranges = Vec::new();
                while let Some(slot) = slots.next_if(|_| ranges.len() < READS_IN_FLIGHT) {
                    let known = match plan.data.contains((slot.offset / u64::from(chunk_bytes)) as u32) {
                        true => (slot.clean.clone())
                            .filter(|items| stored_ids(items).all(|id| reusable.contains(&id)))
                            .map(Contents::Unchanged),
                        false => Some(Contents::Zeros),
                    };
                    ranges.extend(known.is_none().then_some((slot.offset, slot.len)));
                    group.push((slot, known));
                }
                let read = plan.nbd.read_all(&ranges).await.map_err(|error| disk.failed(error))?;
                plan.bytes_read += read.iter().map(|bytes| bytes.len() as u64).sum::<u64>();
                let mut read =
                    Vec::from_iter(read.into_iter().map(|bytes| self.start_hash(bytes))).into_iter();
                for (slot, known) in group {
                    let contents = known.or_else(|| read.next().map(Contents::Read));
                    let _ = out.send((slot, contents.expect("each range was read"))).await;
                }
            }
        }
        Ok(())
    }

    /// The clean chunks that still exist. The lookup protects them from garbage collection.
    async fn present(&self, slots: &[Slot]) -> Result<BTreeSet<ChunkId>> {
        let mut clean = BTreeSet::from_iter(
            slots.iter().flat_map(|slot| &slot.clean).flat_map(|items| stored_ids(items)),
        );
        let ids: Vec<ChunkId> = clean.iter().copied().filter(|id| !self.tracker.is_covered(id)).collect();
        for ids in ids.chunks(LOOKUP_CHUNKS_MAX) {
            let Run { ctx, session, .. } = self.run;
            let found = lookup(&*ctx.catalogue, *session, ctx.repo.id, self.tracker, ids).await?;
            ids.iter()
                .zip(found)
                .filter(|(_, found)| found.is_none())
                .for_each(|(id, _)| _ = clean.remove(id));
        }
        Ok(clean)
    }

    /// Sends the chunks on, and returns the ranges that the bitmap has missed.
    async fn hash(&self, mut fetched: Receiver<(Slot, Contents)>) -> Result<Vec<Range<u64>>> {
        let mut zeros = BTreeMap::<u32, ChunkId>::new();
        let mut missed = Vec::<Range<u64>>::new();
        while let Some((Slot { offset, len, clean }, contents)) = fetched.recv().await {
            let clean = clean.and_then(|items| Some(items.last()?.id));
            let id = match (contents, zeros.get(&len).copied()) {
                (Contents::Read(chunk), _) => self.send_new(chunk.await).await,
                (Contents::Zeros, None) => *zeros
                    .entry(len)
                    .or_insert(self.send_new(self.start_hash(vec![0; len as usize].into()).await).await),
                (Contents::Unchanged(items), _) => {
                    self.send(Piece::Known(items)).await;
                    clean.expect("only a clean chunk is unchanged")
                }
                (Contents::Zeros, Some(id)) => {
                    self.send(Piece::Known(vec![ContentChunk { id, len }])).await;
                    id
                }
            };
            self.run.report.event(Event::Bytes { bytes: len.into() });
            if clean.is_some_and(|clean| clean != id) {
                let start = missed.pop_if(|last| last.end == offset).map_or(offset, |last| last.start);
                missed.push(start..offset + u64::from(len));
            }
        }
        Ok(missed)
    }

    fn start_hash(&self, plain: Bytes) -> BoxFuture<'static, NewChunk> {
        let keys = self.run.ctx.keys.clone();
        let on = self.run.ctx.host.compute.clone();
        let kind = PackKind::Data;
        spawned(async move {
            compute(&*on, move || NewChunk { id: keys.chunk_id(kind, &plain), kind, plain }).await
        })
    }

    async fn send_new(&self, chunk: NewChunk) -> ChunkId {
        let id = chunk.id;
        self.send(Piece::Chunk(BudgetedChunk::new(chunk, &self.room).await)).await;
        id
    }
}

/// The chunks from `start` on that fit into one lookup.
async fn page(
    plan: &mut Plan,
    mut parent: Option<&mut ContentIter>,
    start: u64,
    chunk_bytes: u32,
) -> Result<Vec<Slot>> {
    let mut slots = Vec::new();
    for offset in (start..plan.nbd.size).step_by(chunk_bytes as usize).take(LOOKUP_CHUNKS_MAX) {
        let mut clean = None;
        if let Some((parent, changes)) = parent.as_mut().zip(plan.changes.as_ref()) {
            let is_clean = !changes.dirty.contains((offset / u64::from(chunk_bytes)) as u32);
            clean =
                parent.next().await?.filter(|was| is_clean && was.offset == offset).map(|_| parent.items());
        }
        slots.push(Slot { offset, len: (plan.nbd.size - offset).min(chunk_bytes.into()) as u32, clean });
    }
    Ok(slots)
}
