//! Loads a chain of exports into a catalogue. The base is staged like a Raft snapshot, then the log
//! entries of the increments are replayed. After each export, the state hash must match the one it
//! records.

use super::chain::{Chain, Export};
use super::inventory::{FoundStripe, Source, fetch_from};
use super::retry::with_retries;
use super::{FoundStripes, RecoveryContext};
use crate::catalogue::{Catalogue, CatalogueError, ImageReader, Part};
use crate::raft::machine::Machine;
use crate::raft::types::open_entry;
use farshore_core::host::KvError;
use farshore_core::id::ExportId;
use farshore_core::limits::{EXPORT_PART_BYTES, PAGE_ROWS_MAX};
use farshore_core::units::Bytes;
use futures_util::FutureExt;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

/// A shorter load reports no progress.
const REPORTED_BYTES_MIN: u64 = 1 << 20;
const READ_AHEAD_BYTES: usize = 3 * EXPORT_PART_BYTES;
/// The download advances only between two batches.
const ENTRIES_PER_BATCH: usize = 16;

/// An export that cannot be used, and the reason.
pub type Unusable = (ExportId, String);

/// Loads a chain into a catalogue that is empty or holds an earlier attempt. The inner error names
/// an export to exclude. The outer error means that the store failed.
pub async fn load(
    context: &RecoveryContext,
    catalogue: &Catalogue,
    exports: &[Export],
    stripes: &FoundStripes,
    chain: &Chain,
) -> Result<Result<(), Unusable>, CatalogueError> {
    load_from(context.into(), catalogue, exports, stripes, chain).await
}

/// Like [`load`], from any source.
pub(crate) async fn load_from(
    source: Source<'_>,
    catalogue: &Catalogue,
    exports: &[Export],
    stripes: &FoundStripes,
    chain: &Chain,
) -> Result<Result<(), Unusable>, CatalogueError> {
    load_members(source, catalogue, stripes, &Vec::from_iter(chain.members().map(|at| &exports[at]))).await
}

/// Loads a chain, or the rest of one whose beginning the catalogue has.
pub(crate) async fn load_members(
    source: Source<'_>,
    catalogue: &Catalogue,
    stripes: &FoundStripes,
    members: &[&Export],
) -> Result<Result<(), Unusable>, CatalogueError> {
    let found = members.iter().flat_map(|export| &export.parts).filter_map(|stripe| stripes.get(stripe));
    let total: u64 = found.map(|found| found.info.pack_len).sum();
    // Parts arrive while earlier ones are applied.
    let (send, mut parts) = mpsc::unbounded_channel();
    let download = async {
        let budget = Arc::new(Semaphore::new(READ_AHEAD_BYTES));
        let mut read = 0;
        for export in members {
            for stripe in &export.parts {
                let len = stripes.get(stripe).map_or(0, |found| found.info.pack_len);
                let permit = budget.clone().acquire_many_owned(len.min(READ_AHEAD_BYTES as u64) as u32).await;
                if total >= REPORTED_BYTES_MIN {
                    (source.report)(format!("loading the catalogue: {} of {}", Bytes(read), Bytes(total)));
                }
                // The receiver outlives this future.
                let _ = send.send((read_part(source, export, stripes.get(stripe)).await, permit.ok()));
                read += len;
            }
        }
        std::future::pending().await
    };
    tokio::select! {
        biased;
        never = download => never,
        applied = apply(&mut parts, catalogue, members) => applied,
    }
}

async fn apply(
    parts: &mut Parts,
    catalogue: &Catalogue,
    members: &[&Export],
) -> Result<Result<(), Unusable>, CatalogueError> {
    for export in members {
        if export.base {
            if let Err(why) = stage(parts, catalogue, export).await? {
                return Ok(Err((export.id, why)));
            }
            while catalogue.drop_old_generation(PAGE_ROWS_MAX)? > 0 {}
        } else if let Err(why) = replay(parts, catalogue, export).await {
            // A full disk must not pass for an unusable export, or an older one would be loaded.
            if let Some(why) = catalogue.failed().now_or_never() {
                return Err(KvError::Io(why).into());
            }
            return Ok(Err((export.id, why)));
        }
    }
    Ok(Ok(()))
}

/// The parts of a chain in order, each with its share of [`READ_AHEAD_BYTES`].
type Parts = mpsc::UnboundedReceiver<(Result<Part, String>, Option<OwnedSemaphorePermit>)>;

async fn next_part(parts: &mut Parts) -> Result<Part, String> {
    parts.recv().await.ok_or("a part is missing")?.0
}

async fn read_part(source: Source<'_>, export: &Export, seen: Option<&FoundStripe>) -> Result<Part, String> {
    let seen = seen.ok_or("a part is missing")?;
    // `fetch` verifies the pack's id, so a decoding error below is permanent.
    let bytes = with_retries(|| fetch_from(source, seen)).await?;
    let part = Part::decode(bytes).map_err(|why| why.to_string())?;
    let header = &part.header;
    let is = (header.export, header.era, header.to, header.state_hash);
    let same = is == (export.id, export.era, export.to, export.state_hash);
    if same { Ok(part) } else { Err("a part does not match the header that was read earlier".into()) }
}

/// Installs a base export as the live catalogue.
async fn stage(
    parts: &mut Parts,
    catalogue: &Catalogue,
    base: &Export,
) -> Result<Result<(), String>, CatalogueError> {
    let mut reader = ImageReader::begin(catalogue)?;
    let mut count = 0;
    for _ in &base.parts {
        let rows = match next_part(parts).await.and_then(|part| part.rows().map_err(|why| why.to_string())) {
            Ok(rows) => rows,
            Err(why) => return Ok(Err(why)),
        };
        count += rows.len() as u64;
        for page in rows.chunks(PAGE_ROWS_MAX) {
            match reader.add_page(page) {
                Err(CatalogueError::Kv(failed)) => return Err(failed.into()),
                Err(bad) => return Ok(Err(bad.to_string())),
                Ok(()) => {}
            }
            tokio::task::yield_now().await;
        }
    }
    match reader.finish(count, base.state_hash) {
        Err(CatalogueError::Kv(failed)) => Err(failed.into()),
        Err(bad) => Ok(Err(bad.to_string())),
        Ok(()) if catalogue.applied() != base.to => Ok(Err("it ends at another log entry".into())),
        Ok(()) => Ok(Ok(())),
    }
}

/// Applies the log entries of an increment that are not applied yet.
async fn replay(parts: &mut Parts, catalogue: &Catalogue, increment: &Export) -> Result<(), String> {
    for _ in &increment.parts {
        let part = next_part(parts).await?;
        let mut entries = Vec::new();
        for record in part.records() {
            let record = record.ok_or("a record is truncated")?;
            let entry = open_entry(&record).map_err(|why| why.to_string())?;
            if entry.log_id.index > catalogue.applied() {
                entries.push(entry);
            }
        }
        let first = catalogue.applied() + 1;
        if entries.iter().zip(first..).any(|(entry, index)| entry.log_id.index != index) {
            return Err("its log entries are not consecutive".into());
        }
        for batch in entries.chunks(ENTRIES_PER_BATCH) {
            Machine::replay(catalogue, batch)?;
            tokio::task::yield_now().await;
        }
    }
    let view = catalogue.view().map_err(|why| why.to_string())?;
    if view.applied() != increment.to || view.state_hash() != increment.state_hash {
        return Err(format!(
            "after log entry {} the state hashes to {}, not to {}",
            view.applied(),
            view.state_hash(),
            increment.state_hash
        ));
    }
    Ok(())
}
