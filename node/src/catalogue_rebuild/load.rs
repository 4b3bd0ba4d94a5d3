//! Loads a chain of exports into a catalogue. The base is staged like a Raft snapshot, then the log
//! entries of the increments are replayed. After each export, the state hash must match the one it
//! records.

use super::chain::{Chain, Export};
use super::inventory::{Source, fetch_from};
use super::retry::with_retries;
use super::{FoundStripes, RecoveryContext};
use crate::catalogue::{Catalogue, CatalogueError, ImageReader, ImageRow, Part};
use crate::raft::machine::Machine;
use crate::raft::types::open_entry;
use farshore_core::host::KvError;
use farshore_core::id::{ExportId, StripeId};
use farshore_core::limits::{EXPORT_PART_BYTES, PAGE_ROWS_MAX};
use farshore_core::units::Bytes;
use futures_util::FutureExt;
use futures_util::future::join;
use std::sync::atomic::{AtomicU64, Ordering};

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
    let total = found.map(|found| found.info.pack_len).sum();
    let parts = Parts { source, stripes, total, read: AtomicU64::new(0) };
    for export in members {
        if export.base {
            if let Err(why) = stage(&parts, catalogue, export).await? {
                return Ok(Err((export.id, why)));
            }
            while catalogue.drop_old_generation(PAGE_ROWS_MAX)? > 0 {}
        } else if let Err(why) = replay(&parts, catalogue, export).await {
            // A full disk must not pass for an unusable export, or an older one would be loaded.
            if let Some(why) = catalogue.failed().now_or_never() {
                return Err(KvError::Io(why).into());
            }
            return Ok(Err((export.id, why)));
        }
    }
    Ok(Ok(()))
}

/// Reads export parts.
struct Parts<'a> {
    source: Source<'a>,
    stripes: &'a FoundStripes,
    /// Bytes to read, and those read so far.
    total: u64,
    read: AtomicU64,
}

impl Parts<'_> {
    async fn read(&self, export: &Export, stripe: &StripeId) -> Result<Part, String> {
        let seen = self.stripes.get(stripe).ok_or("a part is missing")?;
        let read = self.read.fetch_add(seen.info.pack_len, Ordering::Relaxed);
        if self.total > EXPORT_PART_BYTES as u64 {
            (self.source.report)(format!("loading the catalogue: {} of {}", Bytes(read), Bytes(self.total)));
        }
        // `fetch` verifies the pack's id, so a decoding error below is permanent.
        let bytes = with_retries(|| fetch_from(self.source, seen)).await?;
        let part = Part::decode(bytes).map_err(|why| why.to_string())?;
        let header = &part.header;
        let is = (header.export, header.era, header.to, header.state_hash);
        let same = is == (export.id, export.era, export.to, export.state_hash);
        if same { Ok(part) } else { Err("a part does not match the header that was read earlier".into()) }
    }
}

/// Installs a base export as the live catalogue.
async fn stage(
    parts: &Parts<'_>,
    catalogue: &Catalogue,
    base: &Export,
) -> Result<Result<(), String>, CatalogueError> {
    let mut reader = ImageReader::begin(catalogue)?;
    let mut count = 0;
    let mut rows = Vec::new();
    for next in base.parts.iter().map(Some).chain([None]) {
        // The next part arrives while this one is written.
        let read = async {
            let Some(stripe) = next else { return Ok(Vec::new()) };
            parts.read(base, stripe).await?.rows().map_err(|why| why.to_string())
        };
        count += rows.len() as u64;
        rows = match join(read, add_rows(&mut reader, rows)).await {
            (_, Err(CatalogueError::Kv(failed))) => return Err(failed.into()),
            (_, Err(bad)) => return Ok(Err(bad.to_string())),
            (Err(why), _) => return Ok(Err(why)),
            (Ok(rows), _) => rows,
        };
    }
    match reader.finish(count, base.state_hash) {
        Err(CatalogueError::Kv(failed)) => Err(failed.into()),
        Err(bad) => Ok(Err(bad.to_string())),
        Ok(()) if catalogue.applied() != base.to => Ok(Err("it ends at another log entry".into())),
        Ok(()) => Ok(Ok(())),
    }
}

async fn add_rows(reader: &mut ImageReader, rows: Vec<ImageRow>) -> Result<(), CatalogueError> {
    for page in rows.chunks(PAGE_ROWS_MAX) {
        reader.add_page(page)?;
        tokio::task::yield_now().await;
    }
    Ok(())
}

/// Applies the log entries of an increment that are not applied yet.
async fn replay(parts: &Parts<'_>, catalogue: &Catalogue, increment: &Export) -> Result<(), String> {
    for stripe in &increment.parts {
        let part = parts.read(increment, stripe).await?;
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
        Machine::replay(catalogue, &entries)?;
        tokio::task::yield_now().await;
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
