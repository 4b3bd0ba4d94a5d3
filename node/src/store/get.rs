//! Reading a shard. Every byte is verified against the recorded hash before it is returned.

use super::index::Entry;
use super::refusals::Operation;
use super::{ShardStore, StoreError, file_name, is_damage};
use bytes::Bytes;
use farshore_core::id::{ExportId, RepoId, ShardHash, ShardId};
use farshore_core::limits::{FRAME_BYTES, SHARD_BLOCK_BYTES, SHARD_RANGES_MAX};
use farshore_core::mutant::{Mutant, mutant};
use farshore_core::os;
use farshore_core::shard::{
    SHARD_HEADER_BYTES, ShardHeader, ShardRange, ShardSums, block_count, block_span, blocks_for, file_len,
    sums_len, sums_offset,
};
use farshore_core::transfer::Tracker;
use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

/// Blocks read, verified and returned per call.
const BLOCKS_PER_PIECE: u64 = (FRAME_BYTES / SHARD_BLOCK_BYTES) as u64;
const _: () = assert!(BLOCKS_PER_PIECE > 0);

/// A shard with more whole strides than this is read stride by stride.
const WHOLE_READ_STRIDES_MAX: u64 = 2;

const VERIFIED_EXPORT_KEY: &[u8] = b"verified export";

/// Streams the verified blocks of one shard in ascending order, each block once.
pub(crate) struct Reader {
    store: Arc<ShardStore>,
    id: ShardId,
    hash: ShardHash,
    sums: ShardSums,
    /// Runs of blocks still to be read.
    runs: VecDeque<Range<u64>>,
    /// The read-ahead buffer and its offset in the file.
    read_ahead: (u64, Bytes),
    /// The permit to keep a read-ahead buffer.
    read_ahead_permit: Option<OwnedSemaphorePermit>,
    tracker: Arc<Tracker>,
}

impl ShardStore {
    /// Opens a shard to read the blocks that cover `ranges`. The header and the block checksums are
    /// verified against `hash` here; [`Reader::next`] verifies the blocks. A shard that is marked
    /// bad still serves its good blocks.
    pub(crate) async fn read(
        self: &Arc<Self>,
        id: ShardId,
        hash: ShardHash,
        ranges: &[ShardRange],
    ) -> Result<Reader, StoreError> {
        let entry = self.find_entry(id, hash).await?;
        let runs = runs_of(entry.payload_len, ranges)?;
        self.open_reader(id, hash, entry.payload_len, runs).await
    }

    /// The repository of a shard, or `None` if the shard is absent or its header is unreadable.
    pub(crate) fn repo_of(&self, id: ShardId) -> Result<Option<RepoId>, StoreError> {
        Ok(self.index.get(id)?.filter(|entry| entry.payload_len > 0).map(|entry| entry.repo))
    }

    /// Reads a shard's header from its file.
    pub async fn header(&self, id: ShardId) -> Result<ShardHeader, StoreError> {
        let bytes = self.host.disk.read(&file_name(id), 0, SHARD_HEADER_BYTES).await?;
        let header = ShardHeader::decode(&bytes).map_err(|e| StoreError::Corrupt(id, e.to_string()))?;
        if header.id == id && header.cluster == self.cluster {
            return Ok(header);
        }
        Err(StoreError::Corrupt(id, "its header describes another shard".into()))
    }

    /// Returns the block checksums and all blocks that cover `ranges`, in pieces of up to
    /// [`FRAME_BYTES`].
    pub async fn get_blocks(
        self: &Arc<Self>,
        id: ShardId,
        hash: ShardHash,
        ranges: &[ShardRange],
    ) -> Result<(ShardSums, Vec<(u64, Bytes)>), StoreError> {
        let mut reader = self.read(id, hash, ranges).await?;
        let mut pieces = vec![];
        while let Some(piece) = reader.next().await? {
            pieces.push(piece);
        }
        Ok((reader.sums().clone(), pieces))
    }

    /// Verifies a whole shard against `hash`, even one that is marked bad, and records the result
    /// in the index.
    pub async fn verify(self: &Arc<Self>, id: ShardId, hash: ShardHash) -> Result<(), StoreError> {
        let entry = self.find_entry(id, hash).await?;
        // The page cache would answer with what was sent, not with what the disk holds.
        if !self.is_in_bucket()
            && let Ok(Some(file)) = self.host.disk.descriptor(&file_name(id)).await
        {
            let _ = os::drop_cache(&file);
        }
        let whole = std::iter::once(0..block_count(entry.payload_len)).collect();
        let read = async {
            let mut reader = self.open_reader(id, hash, entry.payload_len, whole).await?;
            while reader.next().await?.is_some() {}
            Ok::<_, StoreError>(())
        };
        let read = read.await;
        if let Err(StoreError::Corrupt(..)) = read {
            self.suspect_garbling(&entry);
        }
        read?;
        self.mark(id, hash, false).await
    }

    /// The entry of a shard with this hash. Only the medium can say that there is none, because a
    /// file may have returned since it was last looked for.
    async fn find_entry(&self, id: ShardId, hash: ShardHash) -> Result<Entry, StoreError> {
        let entry = match self.index.get(id)?.filter(|entry| entry.is_complete(hash)) {
            Some(entry) => entry,
            None => self.reindex(id).await?.ok_or(StoreError::Missing(id))?,
        };
        if entry.hash != hash {
            return Err(StoreError::Corrupt(id, "its hash differs from the catalogue's".into()));
        }
        Ok(entry)
    }

    /// The shard after which the background scrub continues.
    pub(crate) fn scrub_cursor(&self) -> Result<Option<ShardId>, StoreError> {
        Ok(self.index.scrub_cursor()?)
    }

    /// Durably stores the scrub's cursor, along with the results of all verifications so far.
    pub(crate) async fn save_scrub_progress(&self, after: Option<ShardId>) -> Result<(), StoreError> {
        self.index.set_scrub_cursor(after)?;
        Ok(self.index.flush().await?)
    }

    /// The last export of its chain that this node has had read back as the leader.
    pub(crate) fn verified_export(&self) -> Result<Option<ExportId>, StoreError> {
        Ok(self.index.load(VERIFIED_EXPORT_KEY)?)
    }

    pub(crate) fn set_verified_export(&self, export: ExportId) -> Result<(), StoreError> {
        Ok(self.index.save(VERIFIED_EXPORT_KEY, &export)?)
    }

    async fn open_reader(
        self: &Arc<Self>,
        id: ShardId,
        hash: ShardHash,
        payload_len: u64,
        runs: VecDeque<Range<u64>>,
    ) -> Result<Reader, StoreError> {
        let read_ahead_permit = self.permit_whole_read(id, payload_len, &runs);
        let is_whole = read_ahead_permit.is_some() || (self.is_in_bucket() && block_count(payload_len) == 1);
        let first_bytes = if is_whole { file_len(payload_len) as usize } else { SHARD_HEADER_BYTES };
        let opened = self.watch_read(id, self.read_checksums(id, hash, payload_len, first_bytes)).await;
        let (sums, start) = self.record_damage(id, hash, opened).await?;
        Ok(Reader {
            store: self.clone(),
            id,
            hash,
            sums,
            runs,
            read_ahead: (0, start),
            read_ahead_permit,
            tracker: Tracker::current(),
        })
    }

    /// The memory to fetch header, blocks and checksums from a remote store in one request, if at most one
    /// block is not wanted.
    fn permit_whole_read(
        &self,
        id: ShardId,
        payload_len: u64,
        runs: &VecDeque<Range<u64>>,
    ) -> Option<OwnedSemaphorePermit> {
        let strides = payload_len.checked_div(self.host.disk.stride(&file_name(id)) as u64)?;
        let wanted: u64 = runs.iter().map(|run| run.end - run.start).sum();
        if !self.is_in_bucket() || strides > WHOLE_READ_STRIDES_MAX || wanted + 1 < block_count(payload_len) {
            return None;
        }
        self.read_ahead.clone().try_acquire_many_owned(strides.max(1) as u32).ok()
    }

    /// Reads and verifies a shard's block checksums. Also returns the first bytes of its file.
    async fn read_checksums(
        &self,
        id: ShardId,
        hash: ShardHash,
        payload_len: u64,
        first_bytes: usize,
    ) -> Result<(ShardSums, Bytes), StoreError> {
        let opened = {
            let _permit = self.permit_read().await;
            self.host.disk.open(&file_name(id), first_bytes).await
        };
        let (len, start) = opened.map_err(|e| classify_read_error(id, e))?.ok_or(StoreError::Missing(id))?;
        if len != file_len(payload_len) {
            let need = file_len(payload_len);
            return Err(StoreError::Corrupt(id, format!("its file has {len} bytes instead of {need}")));
        }
        let corrupt = |what: &dyn ToString| StoreError::Corrupt(id, what.to_string());
        let header =
            ShardHeader::decode(&start[..start.len().min(SHARD_HEADER_BYTES)]).map_err(|e| corrupt(&e))?;
        if (header.id, header.hash, header.payload_len, header.cluster)
            != (id, hash, payload_len, self.cluster)
        {
            return Err(corrupt(&"its header describes another shard"));
        }
        // Bounded: 32 bytes per 64 KiB of payload, and the payload length has a limit.
        let bytes = if start.len() as u64 == len {
            start.slice(sums_offset(payload_len) as usize..)
        } else {
            self.read_at(id, sums_offset(payload_len), sums_len(payload_len) as usize).await?
        };
        let sums = ShardSums::decode(&bytes, payload_len).map_err(|e| corrupt(&e))?;
        if sums.root(id) != hash {
            return Err(corrupt(&"its block checksums do not match its hash"));
        }
        Ok((sums, start))
    }

    /// A remote store has a queue of its own, in which clients go first.
    async fn permit_read(&self) -> Option<tokio::sync::SemaphorePermit<'_>> {
        if self.is_in_bucket() { None } else { self.reads.acquire().await.ok() }
    }

    /// Reads exactly `len` bytes of a shard's file.
    async fn read_at(&self, id: ShardId, offset: u64, len: usize) -> Result<Bytes, StoreError> {
        let _permit = self.permit_read().await;
        let begun = Instant::now();
        let read = self.host.disk.read(&file_name(id), offset, len).await;
        self.record_latency(len as u64, begun);
        match read {
            Ok(bytes) if bytes.len() == len => Ok(bytes),
            Ok(_) => Err(StoreError::Corrupt(id, "its file is too short".into())),
            Err(e) => Err(classify_read_error(id, e)),
        }
    }

    /// Records corruption or loss that a read found, so that the shard can be replaced. The next
    /// read tries the file again.
    async fn record_damage<T>(
        &self,
        id: ShardId,
        hash: ShardHash,
        outcome: Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        match &outcome {
            Err(StoreError::Corrupt(_, why)) => {
                tracing::warn!(shard = %id, why, "shard is damaged");
                self.mark(id, hash, true).await?;
            }
            Err(StoreError::Missing(_)) => {
                self.check_present().await?;
                let lock = self.lock_of(id);
                let _held = lock.lock().await;
                // A concurrent put may have restored it.
                if self.host.disk.len(&file_name(id)).await?.is_none() {
                    self.drop_entry(id)?;
                }
            }
            Err(StoreError::Io(why)) => _ = self.note_failure(Operation::Read(id), why).await?,
            _ => {}
        }
        outcome
    }
}

/// Classifies a failed read as a missing shard, a corrupt shard or an I/O error.
fn classify_read_error(id: ShardId, error: io::Error) -> StoreError {
    match error {
        e if e.kind() == io::ErrorKind::NotFound => StoreError::Missing(id),
        e if is_damage(&e) => StoreError::Corrupt(id, format!("its file cannot be read: {e}")),
        e => StoreError::Io(e),
    }
}

/// The blocks that cover the ranges, sorted and merged so that no block is read twice.
pub(crate) fn runs_of(payload_len: u64, ranges: &[ShardRange]) -> Result<VecDeque<Range<u64>>, StoreError> {
    if ranges.len() > SHARD_RANGES_MAX {
        return Err(StoreError::Refused(format!("more than {SHARD_RANGES_MAX} ranges")));
    }
    let outside =
        || StoreError::Refused(format!("a range is empty or exceeds the payload of {payload_len} bytes"));
    let blocks = ranges.iter().map(|range| blocks_for(payload_len, *range).ok_or_else(outside));
    let mut runs = blocks.collect::<Result<Vec<_>, _>>()?;
    runs.sort_by_key(|run| run.start);
    let mut merged = VecDeque::<Range<u64>>::new();
    for run in runs {
        match merged.back_mut() {
            Some(last) if run.start <= last.end => last.end = last.end.max(run.end),
            _ => merged.push_back(run),
        }
    }
    Ok(merged)
}

impl Reader {
    /// The checksums of all blocks of the shard. Their root is the requested hash.
    pub(crate) fn sums(&self) -> &ShardSums {
        &self.sums
    }

    /// The shard's file, for a caller that verifies it itself. Otherwise [`Self::next`] reads the
    /// blocks, or reports why it cannot.
    pub(crate) async fn descriptor(&self) -> Option<std::fs::File> {
        self.store.host.disk.descriptor(&file_name(self.id)).await.ok()?
    }

    /// The next verified blocks, up to [`FRAME_BYTES`], with the number of the first. `None` at the
    /// end.
    pub(crate) async fn next(&mut self) -> Result<Option<(u64, Bytes)>, StoreError> {
        let Some(run) = self.runs.front_mut() else { return Ok(None) };
        let first = run.start;
        let piece = first..run.end.min(first + BLOCKS_PER_PIECE);
        let rest = first..run.end;
        run.start = piece.end;
        if run.is_empty() {
            self.runs.pop_front();
        }
        let store = self.store.clone();
        let verified =
            store.watch_read(self.id, self.tracker.clone().follow(self.read_verified(piece, rest))).await;
        let bytes = self.store.record_damage(self.id, self.hash, verified).await?;
        Ok(Some((first, bytes)))
    }

    /// The file offset and length of these blocks.
    fn file_range(&self, blocks: Range<u64>) -> (u64, usize) {
        let offset = SHARD_HEADER_BYTES as u64 + blocks.start * SHARD_BLOCK_BYTES as u64;
        let spans = blocks.map_while(|block| block_span(self.sums.payload_len, block));
        (offset, spans.map(|span| span.len).sum::<u64>() as usize)
    }

    /// Reads the blocks of `piece`. If the disk prefers large reads, this reads ahead into `rest`.
    async fn blocks(&mut self, piece: Range<u64>, rest: Range<u64>) -> Result<Bytes, StoreError> {
        let (offset, len) = self.file_range(piece);
        let skip = offset.wrapping_sub(self.read_ahead.0);
        if skip.checked_add(len as u64).is_some_and(|end| end <= self.read_ahead.1.len() as u64) {
            return Ok(self.read_ahead.1.slice(skip as usize..skip as usize + len));
        }
        let stride = self.store.host.disk.stride(&file_name(self.id));
        if self.read_ahead_permit.is_none() && stride > len {
            self.read_ahead_permit = self.store.read_ahead.clone().try_acquire_owned().ok();
        }
        if self.read_ahead_permit.is_none() {
            return self.store.read_at(self.id, offset, len).await;
        }
        let long = self.store.read_at(self.id, offset, stride.min(self.file_range(rest).1)).await?;
        let bytes = long.slice(..len);
        self.read_ahead = (offset, long);
        Ok(bytes)
    }

    async fn read_verified(&mut self, piece: Range<u64>, rest: Range<u64>) -> Result<Bytes, StoreError> {
        let bytes = self.blocks(piece.clone(), rest).await?;
        // Hashing a frame takes less time than handing it to another thread.
        let mut blocks = piece.zip(bytes.chunks(SHARD_BLOCK_BYTES));
        match blocks.find(|(no, block)| !self.sums.verify_block(*no as usize, block)).map(|(no, _)| no) {
            None => Ok(bytes),
            Some(_) if mutant(Mutant::CorruptIsGood) || mutant(Mutant::UnverifiedRead) => Ok(bytes),
            Some(no) => Err(StoreError::Corrupt(self.id, format!("block {no} does not match its checksum"))),
        }
    }
}
