//! Loads an [outline](crate::catalogue::outline), and looks its chunks up in the base export itself.
//!
//! A base is sorted, so a part whose first row and whose successor's are in one table has no other. Chunk ids
//! are uniform hashes, so an id gives its place in such a part to within a few blocks. A chunk is verified
//! against its id when it is read, so a wrong answer cannot give wrong data.

use crate::catalogue::outline::{CHUNKS, chunk_key, chunk_of, find_chunk, is_omitted};
use crate::catalogue::part::{PART_HEADER_BYTES, peek_row};
use crate::catalogue::{Catalogue, ImageReader, ImageRow, View};
use crate::catalogue_rebuild::branches::Found;
use crate::catalogue_rebuild::chain::{Chain, Export};
use crate::catalogue_rebuild::inventory::{FoundStripe, SMALL_READS_IN_FLIGHT, Source, read_range};
use crate::catalogue_rebuild::load::{load_members, read_part};
use crate::kv::scratch;
use crate::worker::WorkFailed;
use farshore_core::catalogue::ChunkRecord;
use farshore_core::id::{ChunkId, RepoId};
use farshore_core::limits::PAGE_ROWS_MAX;
use futures_util::stream::{self, StreamExt};
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};

/// Enough for the key of a chunk's row.
const FIRST_ROW_BYTES: u64 = 64;
/// One part is downloaded while another is applied.
const PARTS_IN_FLIGHT: usize = 2;
/// Lookups may read the skipped bytes divided by this. After that, loading all is likely to cost less.
const BUDGET_DIVISOR: u64 = 4;
/// A part of n bytes has its rows within this many times √n bytes of their expected places. That is five
/// standard deviations.
const SPREAD: u64 = 20;
/// Added to the spread, for the length of the row itself.
const SPREAD_BYTES_MIN: u64 = 256;

/// The chunks of a base.
#[derive(Default)]
pub(crate) struct ChunkIndex {
    /// The keys and values in the parts that were read, in order.
    near: Vec<(Vec<u8>, ChunkRecord)>,
    far: Vec<Skipped>,
    /// The bytes that lookups may still read.
    budget: AtomicU64,
}

/// A part that has only chunks.
struct Skipped {
    part: FoundStripe,
    keys: Range<Vec<u8>>,
}

/// The parts of a base, divided by what an outline needs.
#[derive(Default)]
pub(super) struct Division<'a> {
    pub needed: Vec<&'a FoundStripe>,
    far: Vec<Skipped>,
    skipped_bytes: u64,
}

/// A part whose first row cannot be read is needed, and so is the one before it.
pub(super) async fn divide<'a>(source: Source<'_>, parts: &[&'a FoundStripe]) -> Division<'a> {
    let reads = Vec::from_iter(parts.iter().map(|part| first_row(source, part)));
    let firsts: Vec<_> = stream::iter(reads).buffered(2 * SMALL_READS_IN_FLIGHT).collect().await;
    let mut division = Division::default();
    for (at, part) in parts.iter().enumerate() {
        match firsts.get(at..at + 2) {
            Some([Some(own), Some(next)]) if own.table == next.table && is_omitted(own.table) => {
                division.skipped_bytes += part.info.pack_len;
                if own.table == CHUNKS {
                    division
                        .far
                        .push(Skipped { part: (*part).clone(), keys: own.key.clone()..next.key.clone() });
                }
            }
            _ => division.needed.push(part),
        }
    }
    division
}

async fn first_row(source: Source<'_>, part: &FoundStripe) -> Option<ImageRow> {
    let start = PART_HEADER_BYTES as u64;
    peek_row(&read_range(source, part, start..start + FIRST_ROW_BYTES).await.ok()?)
}

/// Loads the outline of a chain. Fails if that would save nothing, or cannot be trusted.
pub(crate) async fn load_outline(found: Found<'_>, chain: &Chain) -> Result<(View, ChunkIndex), WorkFailed> {
    let members = Vec::from_iter(chain.members().map(|at| &found.exports[at]));
    let parts = Option::<Vec<_>>::from_iter(members[0].parts.iter().map(|stripe| found.stripes.get(stripe)));
    // The first part and the last are always needed.
    let parts = parts.filter(|parts| parts.len() > 2).ok_or_else(|| WorkFailed("it is small".into()))?;
    let Division { needed, far, skipped_bytes } = divide(found.source, &parts).await;
    if skipped_bytes == 0 {
        return Err(WorkFailed("no part can be skipped".into()));
    }
    let catalogue = Catalogue::open_outline(scratch::open(found.bytes_of(chain) - skipped_bytes)?)?;
    let near = stage(found.source, &catalogue, members[0], &needed).await?;
    let replayed = load_members(found.source, &catalogue, found.stripes, &members[1..]).await?;
    replayed.map_err(|(_, why)| WorkFailed(why))?;
    Ok((catalogue.view()?, ChunkIndex { near, far, budget: (skipped_bytes / BUDGET_DIVISOR).into() }))
}

/// Installs these parts of a base. Returns their chunks.
async fn stage(
    source: Source<'_>,
    catalogue: &Catalogue,
    base: &Export,
    parts: &[&FoundStripe],
) -> Result<Vec<(Vec<u8>, ChunkRecord)>, WorkFailed> {
    let mut reader = ImageReader::begin(catalogue)?;
    let mut near = Vec::new();
    let reads = Vec::from_iter(parts.iter().map(|part| read_part(source, base, Some(part))));
    let mut reads = stream::iter(reads).buffered(PARTS_IN_FLIGHT);
    for done in 0..parts.len() {
        (source.report)(format!("loading the catalogue: {done} of {} parts", parts.len()));
        let Some(part) = reads.next().await else { break };
        let mut rows = part.map_err(WorkFailed)?.rows().map_err(|why| WorkFailed(why.to_string()))?;
        let chunks = rows.extract_if(.., |row| is_omitted(row.table)).filter(|row| row.table == CHUNKS);
        near.extend(chunks.filter_map(|row| chunk_of(&row).map(|chunk| (row.key, chunk))));
        for page in rows.chunks(PAGE_ROWS_MAX) {
            reader.add_page(page)?;
            tokio::task::yield_now().await;
        }
    }
    reader.finish(0, base.state_hash)?;
    Ok(near)
}

impl ChunkIndex {
    /// The places of all these chunks. `None` if only the whole catalogue can tell, or would cost less.
    pub(crate) async fn locate(
        &self,
        source: Source<'_>,
        outline: &View,
        repo: RepoId,
        ids: &[ChunkId],
    ) -> Option<Vec<ChunkRecord>> {
        // The increments have the later word.
        let mut chunks = outline.lookup(repo, ids).ok()?;
        let mut wanted = Vec::new();
        for (chunk, id) in chunks.iter_mut().zip(ids).filter(|(chunk, _)| chunk.is_none()) {
            let key = chunk_key(repo, *id);
            match self.near.binary_search_by(|(other, _)| other.cmp(&key)) {
                Ok(at) => *chunk = Some(self.near[at].1),
                Err(_) => {
                    let skipped = self.far.iter().find(|skipped| skipped.keys.contains(&key))?;
                    wanted.push((chunk, &skipped.part, skipped.range_of(&key), key));
                }
            }
        }
        let cost: u64 = wanted.iter().map(|(_, _, range, _)| range.end - range.start).sum();
        self.budget.try_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(cost)).ok()?;
        let reads = Vec::from_iter(wanted.into_iter().map(|(chunk, part, range, key)| async move {
            *chunk = read_range(source, part, range).await.ok().and_then(|bytes| find_chunk(&bytes, &key));
        }));
        stream::iter(reads).buffer_unordered(SMALL_READS_IN_FLIGHT).count().await;
        chunks.into_iter().collect()
    }
}

impl Skipped {
    /// Where the row with this key is to be expected. That is anywhere if the part has several repositories.
    fn range_of(&self, key: &[u8]) -> Range<u64> {
        let len = self.part.info.pack_len;
        match [&self.keys.start[..], key, &self.keys.end[..]].map(split_key) {
            [Some((repo, first)), Some((_, own)), Some((next_repo, next))]
                if repo == next_repo && first < next =>
            {
                let middle = (u128::from(own - first) * u128::from(len) / u128::from(next - first)) as u64;
                let spread = SPREAD * len.isqrt() + SPREAD_BYTES_MIN;
                middle.saturating_sub(spread)..len.min(middle + spread)
            }
            _ => 0..len,
        }
    }
}

/// The repository in a chunk's key, and the start of its id.
fn split_key(key: &[u8]) -> Option<(&[u8; 16], u64)> {
    let (repo, id) = key.split_first_chunk()?;
    Some((repo, u64::from_be_bytes(*id.first_chunk()?)))
}
