//! The pack pass of a check: counts degraded packs, then reads and verifies the selected ones.

use super::lengths::Lengths;
use super::report::{BadShard, DamagedPack, Report, Trouble};
use super::stores::Listings;
use super::subset::{PackSelector, Subset, sample_key};
use super::{Context, Options};
use crate::api::{ChunkPlace, Topology};
use crate::crypto::RepoKeys;
use crate::error::{Error, Result};
use crate::fetch::unknown;
use crate::format::content::Patched;
use crate::format::content::check_chunk_len;
use crate::format::{ContentChunk, Opener};
use crate::progress::{Event, Progress};
use bytes::Bytes;
use farshore_core::catalogue::{ChunkSpan, PackRecord};
use farshore_core::gather::gather_pack;
use farshore_core::health::{NodeHealth, ReadPenalty};
use farshore_core::host::{compute, random};
use farshore_core::id::{NodeId, PackId, PackNo};
use farshore_core::limits::{CHECK_PACKS_IN_FLIGHT, LOOKUP_CHUNKS_MAX};
use farshore_core::pack::{read_table, tail_len};
use farshore_core::peer::{ShardError, ShardIo};
use farshore_core::shard::ShardRange;
use futures_util::StreamExt;
use std::collections::BTreeMap;
use std::ops::Range;

/// Maximum re-reads of a pack that seems damaged while its record keeps changing.
const READ_AGAIN_MAX: usize = 3;

/// Results of the pack pass that the snapshot walk needs.
#[derive(Default)]
pub(super) struct PackFacts {
    /// Packs that cannot be read.
    pub lost: BTreeMap<PackNo, PackId>,
    /// Patched chunks that cannot be put together, each with the cause.
    pub failed_patches: BTreeMap<Patched, String>,
    lengths: Lengths,
}

impl PackFacts {
    /// Returns why a restore could not use this chunk, if a reason is known.
    pub(super) fn problem(&self, used: &ContentChunk, place: Option<ChunkPlace>) -> Result<Option<String>> {
        let Some(place) = place else { return Ok(Some(unknown(&used.id).to_string())) };
        if let Some(pack) = self.lost.get(&place.pack) {
            return Ok(Some(format!("its stored data {} cannot be read", pack.short())));
        }
        let len = self
            .lengths
            .get(place.pack, place.offset)
            .map_err(|why| Error::local("read chunk lengths", why))?;
        Ok(len.and_then(|len| check_chunk_len(used.len, len as usize).err()).map(|error| error.to_string()))
    }
}

/// Counts all packs page by page, then reads the selected ones.
pub(super) async fn check(
    context: &Context,
    options: Options,
    report: &mut Report,
    progress: &dyn Progress,
) -> Result<PackFacts> {
    let salt = random::<16>(context.host.entropy.as_ref());
    let mut facts = PackFacts::default();
    let mut lowest = u64::MAX;
    let listings = Listings::take(context, progress).await?;
    let mut incomplete = BTreeMap::new();
    let mut from = Some(PackNo(0));
    while let Some(next) = from {
        let page = context.api.list_packs(context.ring.keys().repo(), next).await?;
        from = page.next;
        for pack in &page.packs {
            let shards = listings.unseen(pack);
            let held = pack.stripe.shards.iter().filter(|s| s.node.is_some()).count() - shards.len();
            report.packs += 1;
            report.pack_bytes += pack.len;
            lowest = lowest.min(sample_key(&salt, pack));
            report.under_target += u64::from(held < pack.stripe.scheme.n());
            let readable = held >= pack.stripe.scheme.k();
            if !readable {
                report.unreadable += 1;
                facts.lost.insert(pack.no, pack.id);
            }
            // A store that does not answer only degrades a pack, as long as the others suffice.
            if shards.iter().any(|shard| !readable || shard.trouble == Trouble::Missing) {
                let damage = DamagedPack { no: pack.no, id: pack.id, shards, readable, problems: Vec::new() };
                incomplete.insert(pack.no, damage);
            }
        }
    }
    let mut selector = PackSelector::new(options.read, report.pack_bytes, salt, lowest);
    match options.read {
        Subset::Nothing => {}
        // Read to the end, then wrap around, until the share is used up or every pack was read.
        Subset::From(start, _) => {
            let (end, next) =
                read(context, &mut selector, (start, None), &mut facts, report, progress).await?;
            report.next = next;
            if end && selector.left > 0 && start > PackNo(0) {
                let range = (PackNo(0), Some(start));
                report.next = read(context, &mut selector, range, &mut facts, report, progress).await?.1;
            }
            report.next = Some(report.next.unwrap_or(PackNo(0)));
        }
        _ => drop(read(context, &mut selector, (PackNo(0), None), &mut facts, report, progress).await?),
    }
    // Reading a pack tells more than the listing.
    for pack in &report.damaged {
        incomplete.remove(&pack.no);
    }
    report.damaged.extend(incomplete.into_values());
    facts.lost.extend(report.damaged.iter().filter(|pack| !pack.readable).map(|pack| (pack.no, pack.id)));
    Ok(facts)
}

/// Reads the selected packs in a range. Returns whether the end was reached and, if not, the first
/// pack that was not visited.
async fn read(
    context: &Context,
    selector: &mut PackSelector,
    (start, end): (PackNo, Option<PackNo>),
    facts: &mut PackFacts,
    report: &mut Report,
    progress: &dyn Progress,
) -> Result<(bool, Option<PackNo>)> {
    // A fresh tracker: node failures from before the check must not count as findings.
    let health = NodeHealth::new();
    let mut from = Some(start);
    while let Some(next) = from {
        let page = context.api.list_packs(context.ring.keys().repo(), next).await?;
        from = page.next;
        // Fetched after the packs, so that it has the address of every node they refer to.
        let topology = context.api.topology().await?;
        let mut chosen = Vec::new();
        for pack in page.packs {
            if end.is_some_and(|end| pack.no >= end) {
                read_packs(context, &health, &topology, chosen, facts, report, progress).await?;
                return Ok((true, None));
            }
            let stop = matches!(selector.subset, Subset::From(..)) && selector.left == 0;
            if stop {
                let no = pack.no;
                read_packs(context, &health, &topology, chosen, facts, report, progress).await?;
                return Ok((false, Some(no)));
            }
            if selector.takes(&pack) {
                chosen.push(pack);
            }
        }
        read_packs(context, &health, &topology, chosen, facts, report, progress).await?;
    }
    Ok((true, None))
}

async fn read_packs(
    context: &Context,
    health: &NodeHealth,
    topology: &Topology,
    chosen: Vec<PackRecord>,
    facts: &mut PackFacts,
    report: &mut Report,
    progress: &dyn Progress,
) -> Result<()> {
    report.packs_read += chosen.len() as u64;
    // By value: a closure over a reference would make the whole future `!Send`.
    let mut reads = futures_util::stream::iter(chosen)
        .map(|pack| check_current(context, health, topology, pack))
        .buffered(CHECK_PACKS_IN_FLIGHT);
    while let Some(result) = reads.next().await {
        let PackResult { no, shards, chunks, bytes, lengths, damage } = result?;
        facts.lengths.insert(no, lengths).map_err(|why| Error::local("save chunk lengths", why))?;
        report.shards += shards;
        report.chunks += chunks;
        report.bytes += bytes;
        progress.event(Event::Bytes { bytes });
        report.damaged.extend(damage);
    }
    Ok(())
}

/// Checks one pack. Shards can move during the read, so damage only counts if the pack's record is
/// still current.
async fn check_current(
    context: &Context,
    health: &NodeHealth,
    topology: &Topology,
    mut pack: PackRecord,
) -> Result<PackResult> {
    let mut result = check_pack(context, health, topology, &pack).await?;
    for _ in 0..READ_AGAIN_MAX {
        // Corruption was really observed, even if the shard has been repaired since.
        let is_corrupt =
            |damage: &DamagedPack| damage.shards.iter().any(|shard| shard.trouble == Trouble::Corrupt);
        if result.damage.as_ref().is_none_or(is_corrupt) {
            break;
        }
        let page = context.api.list_packs(context.ring.keys().repo(), pack.no).await?;
        match page.packs.into_iter().next().filter(|now| now.no == pack.no) {
            Some(now) if now == pack => break,
            Some(now) => pack = now,
            // The pack was garbage-collected after it was listed.
            None => return Ok(PackResult { damage: None, ..result }),
        }
        let topology = context.api.topology().await?;
        result = check_pack(context, health, &topology, &pack).await?;
    }
    Ok(result)
}

/// The result of checking one pack.
struct PackResult {
    no: PackNo,
    lengths: Vec<(u32, u32)>,
    shards: u64,
    chunks: u64,
    bytes: u64,
    damage: Option<DamagedPack>,
}

/// Reads a pack's data shards, has the nodes verify its parity shards, and decrypts every chunk.
async fn check_pack(
    context: &Context,
    health: &NodeHealth,
    topology: &Topology,
    pack: &PackRecord,
) -> Result<PackResult> {
    let mut data = Vec::new();
    let mut bad = Vec::new();
    let io = context.shards.as_ref();
    let reads = (0..pack.stripe.shards.len() as u8).map(|index| check_shard(io, health, pack, index));
    for (index, read) in futures_util::future::join_all(reads).await.into_iter().enumerate() {
        match read {
            Ok(payload) => data.extend(payload),
            Err((node, error)) => bad.push(describe(topology, index as u8, node, &error)),
        }
    }
    let whole = if data.len() == pack.stripe.scheme.k() {
        Ok(pieces(&data, 0..pack.len as usize))
    } else {
        reconstruct(context, health, pack).await.map(|whole| vec![whole])
    };
    drop(data);
    let mut chunks = 0;
    let mut problems = Vec::new();
    let mut lengths = Vec::new();
    match whole {
        Ok(bytes) => {
            let mut opened = open_on_pool(context, pack, bytes.clone()).await;
            if let Some(error) = opened.later.take()
                && context.ring.learn_for(&error).await
            {
                opened = open_on_pool(context, pack, bytes).await;
            }
            chunks = opened.spans.len() as u64;
            (problems, lengths) = (opened.problems, opened.lengths);
            compare_with_catalogue(context, pack, &opened.spans, &mut problems).await?;
        }
        Err(why) => problems.push(why),
    }
    let damage = (!bad.is_empty() || !problems.is_empty()).then_some(DamagedPack {
        no: pack.no,
        id: pack.id,
        readable: problems.is_empty(),
        shards: bad,
        problems,
    });
    Ok(PackResult {
        no: pack.no,
        lengths,
        shards: pack.stripe.shards.len() as u64,
        chunks,
        bytes: pack.len,
        damage,
    })
}

/// Reads a data shard and returns its payload, or verifies a parity shard and returns `None`.
pub(super) async fn check_shard(
    io: &dyn ShardIo,
    health: &NodeHealth,
    pack: &PackRecord,
    index: u8,
) -> Result<Option<Bytes>, (Option<NodeId>, Option<ShardError>)> {
    let record = pack.stripe.shards.get(usize::from(index));
    let (Some(node), Some(reference)) = (record.and_then(|r| r.node), pack.stripe.shard(pack.repo, index))
    else {
        return Err((None, None));
    };
    let failed = |error: ShardError| {
        health.record_failure(node, &error);
        (Some(node), Some(error))
    };
    // Skip nodes known to be unreachable, to avoid one timeout per pack. Slow nodes are still
    // checked.
    if health.read_penalty(node) == ReadPenalty::Unreachable {
        return Err((
            Some(node),
            Some(ShardError::Unreachable(node, "skipped because it did not answer a recent request".into())),
        ));
    }
    if usize::from(index) >= pack.stripe.scheme.k() {
        return io.verify(node, reference).await.map(|()| None).map_err(failed);
    }
    let all = [ShardRange { offset: 0, len: pack.stripe.shard_len }];
    let mut parts = io.get(node, reference, &all).await.map_err(failed)?;
    Ok(parts.pop())
}

fn describe(topology: &Topology, index: u8, node: Option<NodeId>, error: &Option<ShardError>) -> BadShard {
    BadShard {
        index,
        node: node.map(|node| topology.name_of(node)).unwrap_or_default(),
        why: error.as_ref().map_or_else(|| "it is pending repair".into(), ToString::to_string),
        trouble: match error {
            None | Some(ShardError::Missing(..)) => Trouble::Missing,
            Some(ShardError::Corrupt(..)) => Trouble::Corrupt,
            Some(_) => Trouble::Unreachable,
        },
    }
}

/// Reconstructs a pack from parity when a data shard is bad.
async fn reconstruct(context: &Context, health: &NodeHealth, pack: &PackRecord) -> Result<Bytes, String> {
    let io = context.shards.as_ref();
    gather_pack(io, &pack.stripe, pack.repo, pack.len, None, &|_| 0, health)
        .await
        .map(|gathered| gathered.bytes)
        .map_err(|e| e.to_string())
}

/// The bytes of a range, in each of the consecutive `parts` that it touches.
fn pieces(parts: &[Bytes], mut range: Range<usize>) -> Vec<Bytes> {
    let piece = |part: &Bytes| {
        let piece = part.slice(range.start.min(part.len())..range.end.min(part.len()));
        range = range.start.saturating_sub(part.len())..range.end.saturating_sub(part.len());
        piece
    };
    parts.iter().map(piece).filter(|piece| !piece.is_empty()).collect()
}

/// The bytes of a range. They are copied only if they span several parts.
fn slice(parts: &[Bytes], range: Range<usize>) -> Bytes {
    match &pieces(parts, range)[..] {
        [whole] => whole.clone(),
        pieces => pieces.concat().into(),
    }
}

/// The result of parsing and decrypting a pack.
struct Opened {
    spans: Vec<ChunkSpan>,
    /// Offset and plaintext length of each chunk that decrypts.
    lengths: Vec<(u32, u32)>,
    problems: Vec<String>,
    /// Set if a chunk needs keys of a newer epoch.
    later: Option<Error>,
}

async fn open_on_pool(context: &Context, pack: &PackRecord, parts: Vec<Bytes>) -> Opened {
    let keys = context.ring.keys().clone();
    let record = pack.clone();
    compute(context.host.compute.as_ref(), move || open_pack(&keys, &record, &parts)).await
}

/// Verifies the pack's id and chunk table and decrypts every chunk.
fn open_pack(keys: &RepoKeys, pack: &PackRecord, parts: &[Bytes]) -> Opened {
    let mut problems = Vec::new();
    if PackId::of_parts(parts) != pack.id {
        problems.push("its hash does not match its id, although its shards match the catalogue".into());
    }
    let tail = pack.len.saturating_sub(tail_len(pack.chunks)) as usize..pack.len as usize;
    let table = match read_table(&slice(parts, tail), pack.len) {
        Ok(table) => table,
        Err(error) => {
            problems.push(error.to_string());
            return Opened { spans: Vec::new(), lengths: Vec::new(), problems, later: None };
        }
    };
    if table.kind != pack.kind || table.chunks.len() != pack.chunks as usize {
        problems.push("its chunk table is not the one in the catalogue".into());
    }
    let mut opener = Opener::new();
    let mut later = None;
    let mut lengths = Vec::with_capacity(table.chunks.len());
    for span in &table.chunks {
        let sealed = slice(parts, span.offset as usize..span.offset as usize + span.len as usize);
        let opened = opener.measure(keys, table.kind, &span.id, &sealed);
        let Err(error) = opened.map(|len| lengths.push((span.offset, len as u32))) else { continue };
        problems.push(error.to_string());
        if matches!(error, Error::LaterKeys { .. }) {
            later = Some(error);
        }
    }
    Opened { spans: table.chunks, lengths, problems, later }
}

/// Checks that each chunk that the catalogue places in this pack is where the pack's table says.
async fn compare_with_catalogue(
    context: &Context,
    pack: &PackRecord,
    spans: &[ChunkSpan],
    problems: &mut Vec<String>,
) -> Result<()> {
    for batch in spans.chunks(LOOKUP_CHUNKS_MAX) {
        let ids: Vec<_> = batch.iter().map(|span| span.id).collect();
        let located = context.api.locate(pack.repo, &ids).await?;
        for (span, place) in batch.iter().zip(&located.places) {
            match place {
                // Dead chunks leave the catalogue before their pack is compacted.
                None => {}
                Some(place) if place.pack != pack.no => {}
                Some(place) if (place.offset, place.len) == (span.offset, span.len) => {}
                Some(_) => {
                    problems.push(format!("chunk {} is not where the catalogue says", span.id.short()))
                }
            }
        }
    }
    Ok(())
}
