//! Loads a chain of exports into a catalogue. The base is staged like a Raft snapshot, then the log
//! entries of the increments are replayed. After each export, the state hash must match the one it
//! records.

use super::chain::{Chain, Export};
use super::inventory::{Source, fetch_from};
use super::retry::with_retries;
use super::{FoundStripes, RecoveryContext};
use crate::catalogue::{Catalogue, CatalogueError, ImageReader, Part};
use crate::raft::machine::Machine;
use crate::raft::types::open_entry;
use farshore_core::host::KvError;
use farshore_core::id::{ExportId, StripeId};
use farshore_core::limits::PAGE_ROWS_MAX;
use futures_util::FutureExt;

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
    let parts = Parts { source, stripes };
    let base = &exports[chain.base];
    if let Err(why) = stage(&parts, catalogue, base).await? {
        return Ok(Err((base.id, why)));
    }
    while catalogue.drop_old_generation(PAGE_ROWS_MAX)? > 0 {}
    for at in &chain.increments {
        let increment = &exports[*at];
        if let Err(why) = replay(&parts, catalogue, increment).await {
            // A full disk must not pass for an unusable export, or an older one would be loaded.
            if let Some(why) = catalogue.failed().now_or_never() {
                return Err(KvError::Io(why).into());
            }
            return Ok(Err((increment.id, why)));
        }
    }
    Ok(Ok(()))
}

/// Reads export parts.
struct Parts<'a> {
    source: Source<'a>,
    stripes: &'a FoundStripes,
}

impl Parts<'_> {
    async fn read(&self, export: &Export, stripe: &StripeId) -> Result<Part, String> {
        let seen = self.stripes.get(stripe).ok_or("a part is missing")?;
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
    for stripe in &base.parts {
        let rows = match parts.read(base, stripe).await {
            Ok(part) => part.rows().map_err(|why| why.to_string()),
            Err(why) => Err(why),
        };
        let rows = match rows {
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
