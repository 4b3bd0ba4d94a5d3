//! Loads a chain of exports into a catalogue. The base is staged like a Raft snapshot, then the log
//! entries of the increments are replayed. After each export, the state hash must match the one it
//! records.

use super::FoundStripes;
use super::chain::{Chain, Export};
use super::inventory::{FoundStripe, SMALL_READS_IN_FLIGHT, Source, fetch_from};
use super::retry::with_retries;
use crate::catalogue::{Catalogue, CatalogueError, ImageReader, ImageWriter, Part, View};
use crate::raft::machine::Machine;
use crate::raft::types::open_entry;
use farshore_core::host::KvError;
use farshore_core::id::ExportId;
use farshore_core::limits::{EXPORT_PART_BYTES, PAGE_ROWS_MAX};
use farshore_core::units::Bytes;
use futures_util::future::{FutureExt, join_all};
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

/// A shorter load reports no progress.
const REPORTED_BYTES_MIN: u64 = 1 << 20;
const READ_AHEAD_BYTES: usize = 3 * EXPORT_PART_BYTES;
/// A part up to this size costs more in round trips than in bytes.
const SMALL_PART_BYTES: u64 = 128 << 10;
/// The download advances only between two batches.
const ENTRIES_PER_BATCH: usize = 16;

/// An export that cannot be used, and the reason.
pub(crate) type Unusable = (ExportId, String);

/// Loads a chain into a catalogue that is empty or holds an earlier attempt. The inner error names
/// an export to exclude. The outer error means that the store failed.
pub(crate) async fn load_from(
    source: Source<'_>,
    catalogue: &Catalogue,
    exports: &[Export],
    stripes: &FoundStripes,
    chain: &Chain,
) -> Result<Result<(), Unusable>, CatalogueError> {
    let members = Vec::from_iter(chain.members().map(|at| &exports[at]));
    let mut rest = &members[..];
    if let Some(view) = source.preloaded
        && let Some(count) = members_in(view, &members)
    {
        match copy(view, catalogue).await {
            Ok(()) => rest = &members[count..],
            Err(error) => tracing::warn!(%error, "the catalogue is downloaded again"),
        }
    }
    load_members(source, catalogue, stripes, rest).await
}

/// How many of the first `members` of a chain result in this view, if any do.
pub(crate) fn members_in(view: &View, members: &[&Export]) -> Option<usize> {
    let end = (view.applied(), view.state_hash());
    Some(members.iter().position(|export| (export.to, export.state_hash) == end)? + 1)
}

/// Installs a view as the live catalogue, and verifies its state hash.
async fn copy(view: &View, catalogue: &Catalogue) -> Result<(), CatalogueError> {
    let mut writer = ImageWriter::of(view);
    let mut reader = ImageReader::begin(catalogue)?;
    while let Some(rows) = writer.next_page()? {
        rows.chunks(PAGE_ROWS_MAX).try_for_each(|page| reader.add_page(page))?;
        tokio::task::yield_now().await;
    }
    reader.finish(writer.rows(), view.state_hash())?;
    while catalogue.drop_old_generation(PAGE_ROWS_MAX)? > 0 {}
    Ok(())
}

/// Loads a chain, or the rest of one whose beginning the catalogue has.
pub(crate) async fn load_members(
    source: Source<'_>,
    catalogue: &Catalogue,
    stripes: &FoundStripes,
    members: &[&Export],
) -> Result<Result<(), Unusable>, CatalogueError> {
    // Parts arrive while earlier ones are applied.
    let (send, mut parts) = mpsc::unbounded_channel();
    tokio::select! {
        biased;
        never = download(source, stripes, members, send).then(|()| std::future::pending()) => never,
        applied = apply(&mut parts, catalogue, members) => applied,
    }
}

/// Sends the parts in order. A large one has the link to itself, and consecutive small ones share it.
async fn download(
    source: Source<'_>,
    stripes: &FoundStripes,
    members: &[&Export],
    out: mpsc::UnboundedSender<Downloaded>,
) {
    let mut parts = Vec::new();
    for export in members {
        parts.extend(export.parts.iter().map(|stripe| (*export, stripes.get(stripe))));
    }
    let total: u64 = parts.iter().map(|part| len_of(part.1)).sum();
    let runs =
        Vec::from_iter(parts.chunk_by(|one, next| len_of(one.1).max(len_of(next.1)) <= SMALL_PART_BYTES));
    let budget = Arc::new(Semaphore::new(READ_AHEAD_BYTES));
    let mut read = 0;
    for run in runs {
        for batch in run.chunks(SMALL_READS_IN_FLIGHT) {
            let len: u64 = batch.iter().map(|part| len_of(part.1)).sum();
            let permit = budget.clone().acquire_many_owned(len.min(READ_AHEAD_BYTES as u64) as u32).await;
            let permit = permit.ok().map(Arc::new);
            if total >= REPORTED_BYTES_MIN {
                (source.report)(format!("loading the catalogue: {} of {}", Bytes(read), Bytes(total)));
            }
            let reads = Vec::from_iter(batch.iter().map(|(export, seen)| read_part(source, export, *seen)));
            for part in join_all(reads).await {
                // The receiver outlives this future.
                let _ = out.send((part, permit.clone()));
            }
            read += len;
        }
    }
}

fn len_of(part: Option<&FoundStripe>) -> u64 {
    part.map_or(0, |found| found.info.pack_len)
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

/// A part, with its share of [`READ_AHEAD_BYTES`].
type Downloaded = (Result<Part, String>, Option<Arc<OwnedSemaphorePermit>>);
type Parts = mpsc::UnboundedReceiver<Downloaded>;

async fn next_part(parts: &mut Parts) -> Result<Part, String> {
    parts.recv().await.ok_or("a part is missing")?.0
}

pub(crate) async fn read_part(
    source: Source<'_>,
    export: &Export,
    seen: Option<&FoundStripe>,
) -> Result<Part, String> {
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
    if catalogue.is_outline() {
        let counts = view.counts();
        let found = (view.applied(), counts.snapshots, counts.packs);
        if found != (increment.to, increment.snapshots, increment.packs) {
            return Err(format!("after log entry {} the counts differ", view.applied()));
        }
    } else if view.applied() != increment.to || view.state_hash() != increment.state_hash {
        return Err(format!(
            "after log entry {} the state hashes to {}, not to {}",
            view.applied(),
            view.state_hash(),
            increment.state_hash
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::inventory::assemble_from;
    use super::super::testkit::{CLUSTER, DistantStore, ROUND_TRIP};
    use super::*;
    use crate::catalogue::{PartBuilder, PartHeader, StateHash};
    use farshore_core::health::NodeHealth;
    use tokio::time::Instant;

    impl DistantStore {
        fn add_increment(&mut self, to: u8) {
            let header = PartHeader {
                cluster: CLUSTER,
                export: ExportId([to; 16]),
                base: false,
                last: true,
                number: 0,
                from: u64::from(to) - 1,
                to: to.into(),
                time_ms: 0,
                state_hash: StateHash([0; 16]),
                snapshots: 0,
                packs: 0,
                era: 0,
                after: Default::default(),
            };
            self.add(PartBuilder::default().close(&header));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn many_small_increments_arrive_in_order_after_few_round_trips() {
        let mut store = DistantStore::default();
        (1..=200).for_each(|to| store.add_increment(to));
        let source = Source {
            cluster: CLUSTER,
            io: &store,
            health: &NodeHealth::new(),
            report: &drop,
            preloaded: None,
        };
        let began = Instant::now();
        let mut exports = assemble_from(source, &store.stripes, 0).await.exports;
        exports.sort_by_key(|export| export.to);
        let (send, mut parts) = mpsc::unbounded_channel();
        download(source, &store.stripes, &Vec::from_iter(&exports), send).await;
        assert!(began.elapsed() <= 60 * ROUND_TRIP, "{:?}", began.elapsed());
        for to in 1..=200 {
            assert_eq!(next_part(&mut parts).await.unwrap().header.to, to);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_preloaded_catalogue_is_copied_only_if_it_is_in_the_chain() {
        let empty = || Catalogue::open(Arc::new(crate::kv::memory::MemoryKv::new())).unwrap();
        let loaded = empty();
        let mut tx = loaded.begin();
        tx.pass(7).unwrap();
        tx.commit().unwrap();
        let view = loaded.view().unwrap();
        let mut store = DistantStore::default();
        store.add_increment(7);
        let source = Source {
            cluster: CLUSTER,
            io: &store,
            health: &NodeHealth::new(),
            report: &drop,
            preloaded: Some(&view),
        };
        let found = assemble_from(source, &store.stripes, 0).await.exports.remove(0);
        let chain = Chain { base: 0, increments: Vec::new() };
        for (state_hash, is_copied) in [(view.state_hash(), true), (StateHash([9; 16]), false)] {
            let exports = [Export { base: true, state_hash, ..found.clone() }];
            let into = empty();
            let result = load_from(source, &into, &exports, &FoundStripes::new(), &chain).await.unwrap();
            assert_eq!((result.is_ok(), into.applied() == 7), (is_copied, is_copied));
        }
    }
}
