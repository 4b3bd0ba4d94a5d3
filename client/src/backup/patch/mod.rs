//! The patch stage, after the read stage: locate → propose → look up → accept. Of a changed chunk it stores only
//! the blocks that the file's last backup lacked. It finds those by hashes in the local cache, and downloads nothing.
//!
//! - **A file gets an index once it changes,** so first backups and files that never change pay nothing. A virtual
//!   machine's disk gets one at once, because its bitmap will hide the unchanged chunks later.
//! - **The cache is trusted for no stored data.** A source is used only if the catalogue still offers it, and
//!   then joins the live set like any chunk. Otherwise the chunk is stored whole.
//! - **No patch builds on what a full or forced backup has replaced.** Such a backup renews the indexes, and
//!   one that it has missed is not used again.
//! - **A chunk keeps its id** however it is stored. Files therefore compare as before, and a reader verifies
//!   what it has put together.
//! - **Reading stays cheap.** No part of a file needs much more than its size in sources, and `layers` bounds
//!   the packs that hold them.
//!
//! Each chunk has a patch of its own. Sharing one between chunks would compress a tenth better, but a read of one
//! block would fetch the changes of many.

mod cache;
mod index;
mod layers;
mod matcher;
mod record;

pub(super) use cache::IndexCache;

use super::Run;
use super::announcer::Announcer;
use super::read::{BudgetedChunk, Piece};
use super::report::Report;
use super::tracker::{ChunkTracker, find};
use crate::cache::IndexName;
use crate::crypto::BlockKeys;
use crate::error::Result;
use crate::format::content::is_source;
use crate::format::{ContentChunk, NewChunk};
use farshore_core::host::compute;
use farshore_core::id::{ChunkId, Ordinal};
use farshore_core::mutant::{Mutant, mutant};
use futures_util::future::{BoxFuture, ready};
use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};
use index::{Cursor, Index, Row, SealedRecord};
use layers::{History, Plan, READ_PERCENT_MAX, Totals};
use record::{Proposal, Record};
use std::sync::Arc;
use tokio::sync::mpsc::{self, Receiver, Sender, UnboundedReceiver};

/// Pieces that are compared and looked up at once. The memory budget bounds their bytes.
const PIECES_IN_FLIGHT: usize = 64;

/// The patch stage.
pub(super) struct Patch<'a> {
    run: &'a Run<'a>,
    cache: &'a IndexCache<'a>,
    tracker: &'a ChunkTracker,
    files: UnboundedReceiver<Option<Vec<u8>>>,
    pieces: Receiver<Piece>,
    /// Receives the patches.
    chunks: Sender<BudgetedChunk>,
    out: Sender<Piece>,
}

impl<'a> Patch<'a> {
    /// Puts the stage before `out`, if there is a cache. Returns where the read stage must send instead.
    pub fn before(
        out: Sender<Piece>,
        run: &'a Run<'a>,
        tracker: &'a ChunkTracker,
        chunks: &Sender<BudgetedChunk>,
    ) -> (Sender<Piece>, Option<Announcer>, BoxFuture<'a, Result<()>>) {
        let Some(cache) = &run.indexes else { return (out, None, ready(Ok(())).boxed()) };
        let (announced, files) = mpsc::unbounded_channel();
        let (pieces_in, pieces) = mpsc::channel(super::STEPS_WAITING);
        let bytes_min = u64::from(run.ctx.config.chunks.mean / 2);
        let announcer = Announcer { files: announced, bytes_min, renews: cache.renews };
        let stage = Patch { run, cache, tracker, files, pieces, chunks: chunks.clone(), out };
        (pieces_in, Some(announcer), stage.run().boxed())
    }

    async fn run(self) -> Result<()> {
        let Patch { run, cache, tracker, files, pieces, chunks, out } = self;
        let locate = Locate { run, cache, tracker, files, pieces, file: None };
        let mut items = stream::unfold(locate, Locate::next).boxed().buffered(PIECES_IN_FLIGHT).boxed();
        let credit_max = 2 * u64::from(run.ctx.config.chunks.max);
        let mut accept = Accept { report: &run.report, cache, tracker, chunks, out, credit_max, file: None };
        while let Some(item) = items.try_next().await? {
            accept.take(item).await;
        }
        Ok(())
    }
}

/// A piece, with what is known of it.
#[expect(clippy::large_enum_variant, reason = "few are in flight")]
enum Item {
    /// [`Piece::Begin`] of a file that gets an index: its name, the length of the old one, and the plan.
    Begin(IndexName, u64, Arc<Plan>),
    Chunk(Box<Examined>),
    /// With the records of chunks that were not read.
    Other(Piece, Vec<SealedRecord>),
}

struct Examined {
    held: BudgetedChunk,
    offset: u64,
    proposal: Proposal,
    sealed: Option<SealedRecord>,
    /// The sources that are not in the live set yet. `None` if the chunk must be stored whole.
    found: Option<Vec<(ChunkId, Ordinal)>>,
}

/// Finds the old chunks that each new one is compared with.
struct Locate<'a> {
    run: &'a Run<'a>,
    cache: &'a IndexCache<'a>,
    tracker: &'a ChunkTracker,
    files: UnboundedReceiver<Option<Vec<u8>>>,
    pieces: Receiver<Piece>,
    file: Option<Position>,
}

struct Position {
    plan: Arc<Plan>,
    cursor: Option<Cursor>,
    offset: u64,
}

type Pending<'a> = BoxFuture<'a, Result<Item>>;

impl<'a> Locate<'a> {
    async fn next(mut self) -> Option<(Pending<'a>, Self)> {
        let pending = match (self.pieces.recv().await?, self.file.take()) {
            (Piece::Begin, _) => ready(Ok(self.begin().await)).boxed(),
            (Piece::Chunk(held), Some(file)) => self.chunk(file, held),
            (Piece::Known(items), Some(file)) => self.known(file, items),
            (piece, _) => ready(Ok(Item::Other(piece, Vec::new()))).boxed(),
        };
        Some((pending, self))
    }

    async fn begin(&mut self) -> Item {
        let path = self.files.try_recv().expect("a file is announced before it begins");
        let Some(path) = path else { return Item::Other(Piece::Begin, Vec::new()) };
        let name = self.cache.name_of(path);
        let (index, old_bytes) = self.cache.open(name).await;
        if self.cache.renews && old_bytes == 0 && !self.run.options.image {
            return Item::Other(Piece::Begin, Vec::new());
        }
        let plan =
            Arc::new(index.as_ref().map_or_else(|| History::default().plan(), |old| old.history.plan()));
        self.file = Some(Position { plan: plan.clone(), cursor: index.map(Cursor::new), offset: 0 });
        Item::Begin(name, old_bytes, plan)
    }

    fn chunk(&mut self, mut file: Position, held: BudgetedChunk) -> Pending<'a> {
        let NewChunk { id, plain, .. } = &held.chunk;
        let offset = file.offset;
        let first = plain.first_chunk().map(|block| matcher::hash_block(&self.cache.keys, block));
        let rows =
            file.cursor.as_mut().map(|cursor| cursor.candidates(offset, id, plain.len() as u32, first));
        let old = file.cursor.as_ref().map(|cursor| cursor.index.clone()).zip(rows);
        let plan = file.plan.clone();
        self.file = Some(Position { offset: offset + plain.len() as u64, ..file });
        let keys = self.run.ctx.keys.clone();
        let block_keys = self.cache.keys.clone();
        let examine = move || {
            let old = old.map(|(index, rows)| read_all(&index, &block_keys, &rows)).unwrap_or_default();
            let proposal = record::propose(&keys, &block_keys, &plan, &held.chunk, &old);
            let sealed = SealedRecord::of(&block_keys, offset, &proposal.record);
            Box::new(Examined { held, offset, proposal, sealed, found: None })
        };
        let Locate { run, tracker, .. } = *self;
        Box::pin(async move {
            let mut examined = compute(&*run.ctx.host.compute, examine).await;
            examined.found = look_up(run, tracker, &examined.proposal).await?;
            Ok(Item::Chunk(examined))
        })
    }

    /// Carries the records of unread chunks over.
    fn known(&mut self, mut file: Position, items: Vec<ContentChunk>) -> Pending<'a> {
        let mut rows = Vec::new();
        for chunk in items.iter().filter(|item| !is_source(item)) {
            if let Some(Cursor { index, .. }) = &file.cursor {
                rows.extend(
                    index.with_id(&chunk.id, file.offset).map(|row| (index.clone(), file.offset, row)),
                );
            }
            file.offset += u64::from(chunk.len);
        }
        self.file = Some(file);
        let piece = Piece::Known(items);
        if rows.is_empty() {
            return ready(Ok(Item::Other(piece, Vec::new()))).boxed();
        }
        let keys = self.cache.keys.clone();
        let carry = move || {
            let carry = |(index, offset, row): (Arc<Index>, _, _)| {
                SealedRecord::of(&keys, offset, &index.read(&keys, &row)?)
            };
            Ok(Item::Other(piece, rows.into_iter().filter_map(carry).collect()))
        };
        let run = self.run;
        Box::pin(async move { compute(&*run.ctx.host.compute, carry).await })
    }
}

fn read_all(index: &Index, keys: &BlockKeys, rows: &[Row]) -> Vec<Record> {
    rows.iter().filter_map(|row| index.read(keys, row)).collect()
}

/// `None` if the chunk is stored whole already, or a source is gone.
async fn look_up(
    run: &Run<'_>,
    tracker: &ChunkTracker,
    proposal: &Proposal,
) -> Result<Option<Vec<(ChunkId, Ordinal)>>> {
    let Record { id, layout: Some(layout), .. } = &proposal.record else { return Ok(None) };
    if tracker.is_covered(id) {
        return Ok(None);
    }
    let old = layout.sources.iter().skip(proposal.patch.iter().len()).map(|source| source.chunk.id);
    let ids = Vec::from_iter([*id].into_iter().chain(old.filter(|id| !tracker.is_covered(id))));
    let found = find(&*run.ctx.catalogue, run.session, run.ctx.repo.id, tracker, &ids).await?;
    if found[0].is_some() {
        return Ok(None);
    }
    Ok(ids.into_iter().zip(found).skip(1).map(|(id, ordinal)| Some((id, ordinal?))).collect())
}

/// Accepts a proposal if reading the file stays cheap, and writes the new index.
struct Accept<'a> {
    report: &'a Report,
    cache: &'a IndexCache<'a>,
    tracker: &'a ChunkTracker,
    chunks: Sender<BudgetedChunk>,
    out: Sender<Piece>,
    credit_max: u64,
    file: Option<Account>,
}

struct Account {
    plan: Arc<Plan>,
    draft: cache::Draft,
    totals: Totals,
    /// What the chunks so far have left of the bytes that a reader may fetch for them.
    credit: u64,
    /// The stored chunks of the previous chunk, which a reader has already.
    fetched: Vec<ChunkId>,
    keeps_start: bool,
}

impl Accept<'_> {
    async fn take(&mut self, item: Item) {
        let piece = match item {
            Item::Begin(name, old_bytes, plan) => {
                let draft = self.cache.begin(name, old_bytes).await;
                self.file = Some(Account {
                    plan,
                    draft,
                    totals: Totals::default(),
                    credit: 0,
                    fetched: Vec::new(),
                    keeps_start: false,
                });
                Piece::Begin
            }
            Item::Chunk(examined) => self.chunk(*examined).await,
            Item::Other(piece, records) => {
                match (&piece, self.file.take()) {
                    (Piece::End { path, .. }, Some(file)) => {
                        if file.keeps_start {
                            self.report.encryption.start_kept(path);
                        }
                        self.cache.finish(file.draft, file.plan.conclude(file.totals)).await;
                    }
                    (Piece::Known(_), Some(mut file)) => {
                        for record in records {
                            self.cache.push(&mut file.draft, record).await;
                        }
                        self.file = Some(file);
                    }
                    _ => {}
                }
                piece
            }
        };
        // A closed channel means that a later stage failed. Its error ends this stage too.
        let _ = self.out.send(piece).await;
    }

    async fn chunk(
        &mut self,
        Examined { mut held, offset, mut proposal, mut sealed, found }: Examined,
    ) -> Piece {
        let file = self.file.as_mut().expect("only the chunks of an indexed file are examined");
        file.keeps_start |= offset == 0 && proposal.keeps_start;
        let is_patched = file.admit(&proposal, found.is_some(), self.credit_max);
        if !is_patched && proposal.record.layout.take().is_some() {
            sealed = SealedRecord::of(&self.cache.keys, offset, &proposal.record);
        }
        if let Some(sealed) = sealed {
            self.cache.push(&mut file.draft, sealed).await;
        }
        let Some(patched) = proposal.record.patched() else { return Piece::Chunk(held) };
        for (id, ordinal) in found.into_iter().flatten() {
            let is_base = patched.sources.iter().any(|source| source.id == id && !source.is_patch);
            if !(is_base && mutant(Mutant::BaseNotLive)) {
                self.tracker.present(id, ordinal);
            }
        }
        if let Some(chunk) = proposal.patch {
            let room = held.room.split(chunk.plain.len()).expect("a patch is shorter than its chunk");
            drop(held);
            let _ = self.chunks.send(BudgetedChunk { chunk, room }).await;
        }
        Piece::Known(patched.items())
    }
}

impl Account {
    /// Counts a chunk, and returns whether it is patched.
    fn admit(
        &mut self,
        Proposal { record, patch, changed, .. }: &Proposal,
        has_sources: bool,
        credit_max: u64,
    ) -> bool {
        let weight = u64::from(record.weight());
        self.totals.file += weight;
        let credit = self.credit + weight * READ_PERCENT_MAX / 100;
        if let Some(layout) = &record.layout
            && has_sources
            && let unfetched = layout.sources.iter().filter(|source| !self.fetched.contains(&source.chunk.id))
            && let Some(left) = credit.checked_sub(unfetched.map(|source| u64::from(source.weight)).sum())
        {
            self.credit = left.min(credit_max);
            self.fetched = layout.sources.iter().map(|source| source.chunk.id).collect();
            self.totals.weight += weight;
            self.totals.spent += layout.spent;
            self.totals.held += record.patched().map_or(0, |patched| patched.patch_bytes());
            self.totals.changed += changed;
            self.totals.written += patch.as_ref().map_or(0, |patch| patch.plain.len() as u64);
            return true;
        }
        self.credit = (credit - weight).min(credit_max);
        self.fetched = vec![record.id];
        false
    }
}
