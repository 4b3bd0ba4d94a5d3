//! `CommitPacks`: validates packs and records them with their chunks and shards.

use super::super::duplicates;
use super::super::error::CatalogueError;
use super::super::read::{Read, key_order};
use super::super::tables::*;
use super::super::tx::Tx;
use super::{Outcome, Stop, garbage, locations, ordinals, quota, shards, upkeep};
use farshore_core::catalogue::command::PackCommitted;
use farshore_core::catalogue::{
    ChunkRecord, ChunkSpan, PackCommit, PackRecord, Recoding, Refusal, Reply, RepoRecord, ShardRecord,
    StripeRecord,
};
use farshore_core::erasure::CODEC_RS;
use farshore_core::id::{ChunkId, NodeId, Ordinal, PackNo, RepoId, SessionId, ShardId, StripeId};
use farshore_core::limits::{COMMIT_PACKS_MAX, NODES_MAX, PACK_BYTES_MAX, PACK_CHUNKS_MAX, SHARD_BYTES_MAX};
use farshore_core::mutant::{Mutant, mutant};
use farshore_core::scatter::shards_left;
use farshore_core::topology::{NodeRecord, NodeState};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

/// Most nodes named in a refusal.
const NAMED_NODES_MAX: usize = 8;

pub(super) fn commit(tx: &mut Tx, session: SessionId, packs: &[PackCommit]) -> Outcome {
    if packs.len() > COMMIT_PACKS_MAX {
        return Err(malformed(format!("more than {COMMIT_PACKS_MAX} packs at once")));
    }
    let session = tx.get::<Sessions>(&session)?.ok_or(Refusal::NoSession(session))?;
    upkeep::check_not_frozen(tx)?;
    let repo = tx.get::<Repos>(&session.repo)?.ok_or(Refusal::NoRepo)?;
    let before = quota::usage(tx, repo.id)?;
    let mut committed = Vec::with_capacity(packs.len());
    for pack in packs {
        // Neighbouring chunks tend to share their packs.
        let mut positions = BTreeMap::<Vec<PackNo>, Option<usize>>::new();
        committed.push(commit_one(tx, &repo, pack, |tx, _, known| {
            Ok(match positions.entry(known.iter().map(|chunk| chunk.pack).collect()) {
                Entry::Occupied(cached) => *cached.get(),
                Entry::Vacant(new) => *new.insert(locations::position_of_upload(tx, repo.id, known)?),
            })
        })?);
    }
    quota::check_added(tx, &repo, before)?;
    Ok(Reply::PacksCommitted { packs: committed })
}

/// Records one pack, idempotently. For a known chunk, `position` says which of its locations this pack
/// replaces. The position after the last adds one.
pub(super) fn commit_one(
    tx: &mut Tx,
    repo: &RepoRecord,
    pack: &PackCommit,
    position: impl FnMut(&Tx, &ChunkSpan, &[ChunkRecord]) -> Result<Option<usize>, Stop>,
) -> Result<PackCommitted, Stop> {
    check_shape(pack)?;
    if let Some(no) = tx.get::<PackIds>(&(repo.id, pack.id))? {
        return recommit(tx, repo.id, pack, no);
    }
    let former = |recoding: Recoding| recoding.former.admits(pack.scheme);
    if !repo.policy.admits(pack.scheme) && !tx.get::<Recodings>(&repo.id)?.is_some_and(former) {
        let scheme = pack.scheme;
        let spread = pack.scheme.spread();
        let policy = repo.policy;
        return Err(malformed(format!(
            "pack {}: no {scheme} with {spread} in a region survives the policy's \"{policy}\"",
            pack.id
        )));
    }
    check_shards(tx, repo.id, pack, repo.policy.floor_nodes)?;
    record(tx, repo.id, pack, position)
}

fn malformed(what: String) -> Stop {
    Refusal::Malformed(format!("pack commit is malformed: {what}")).into()
}

/// Validation that needs no catalogue reads.
fn check_shape(pack: &PackCommit) -> Result<(), Stop> {
    if pack.len == 0 || pack.len > PACK_BYTES_MAX as u64 {
        return Err(malformed(format!("pack {} has {} bytes", pack.id, pack.len)));
    }
    if pack.chunks.is_empty() || pack.chunks.len() > PACK_CHUNKS_MAX {
        return Err(malformed(format!("pack {} has {} chunks", pack.id, pack.chunks.len())));
    }
    check_table(pack.len, &pack.chunks).map_err(|what| malformed(format!("pack {}: {what}", pack.id)))?;
    if pack.shards.len() != pack.scheme.n() {
        return Err(malformed(format!("pack {} has {} shards", pack.id, pack.shards.len())));
    }
    if pack.shard_len != pack.scheme.shard_len(pack.len) || pack.shard_len > SHARD_BYTES_MAX as u64 {
        return Err(malformed(format!("pack {} has shards of {} bytes", pack.id, pack.shard_len)));
    }
    if pack.shards.iter().any(|shard| shard.hash.0 == [0; 32]) {
        return Err(malformed(format!("pack {} lacks the hash of a shard", pack.id)));
    }
    Ok(())
}

/// Checks that chunks ascend, do not overlap, end within the pack and have distinct ids.
fn check_table(pack_len: u64, chunks: &[ChunkSpan]) -> Result<(), &'static str> {
    let mut free_from = 0;
    let mut ids = BTreeSet::<ChunkId>::new();
    for chunk in chunks {
        let end = u64::from(chunk.offset) + u64::from(chunk.len);
        if chunk.len == 0 || u64::from(chunk.offset) < free_from || end > pack_len {
            return Err("chunks are empty, overlap, or end beyond the pack");
        }
        if !ids.insert(chunk.id) {
            return Err("a chunk comes twice");
        }
        free_from = end;
    }
    Ok(())
}

/// Checks that the holders exist, that none has yet to sweep an older copy, and that the write
/// floor is met.
fn check_shards(tx: &Tx, repo: RepoId, pack: &PackCommit, floor_nodes: u8) -> Result<(), Stop> {
    let nodes = shards::holders(tx, &pack.shards)?;
    let stripe = stripe_id(repo, pack);
    for (index, shard) in (0u8..).zip(&pack.shards) {
        let Some(node) = shard.node else { continue };
        if !nodes.contains_key(&node) {
            return Err(Refusal::NoNode(node).into());
        }
        if tx.has::<Condemneds>(&(node, ShardId { stripe, index }))? {
            return Err(Refusal::StillCondemned.into());
        }
    }
    let left = left_after_worst_nodes(&pack.shards, &nodes, floor_nodes);
    if left < pack.scheme.k() && !mutant(Mutant::BelowFloor) {
        return Err(Refusal::BelowFloor(pack.id, explain_floor(tx, pack, left, floor_nodes)?).into());
    }
    Ok(())
}

/// Shards that would remain after losing the `worst` nodes that hold the most. Shards on lost or
/// retired nodes are excluded.
fn left_after_worst_nodes(shards: &[ShardRecord], nodes: &BTreeMap<NodeId, NodeRecord>, worst: u8) -> usize {
    let counts = |id: NodeId| nodes.get(&id).is_some_and(|node| node.state.counts());
    let held = shards.iter().filter(|shard| shard.node.is_some_and(counts)).copied().collect::<Vec<_>>();
    shards_left(&held, worst)
}

fn explain_floor(tx: &Tx, pack: &PackCommit, left: usize, floor_nodes: u8) -> Result<String, CatalogueError> {
    let held = pack.shards.iter().filter(|shard| shard.node.is_some()).count();
    let nodes = tx.scan::<Nodes>(&Span::all(), NODES_MAX)?;
    let away = nodes.into_iter().filter(|(_, node)| node.state != NodeState::Up);
    let mut away =
        away.map(|(_, node)| format!("{} ({})", node.name, node.state.as_str())).collect::<Vec<_>>();
    let more = away.len().saturating_sub(NAMED_NODES_MAX);
    away.truncate(NAMED_NODES_MAX);
    let away = match (away.is_empty(), more) {
        (true, _) => "all nodes are up".into(),
        (false, 0) => format!("not up: {}", away.join(", ")),
        (false, more) => format!("not up: {} and {more} more", away.join(", ")),
    };
    let n = pack.scheme.n();
    let k = pack.scheme.k();
    Ok(format!(
        "{held} of {n} shards are held, {left} would be left after losing nodes: {floor_nodes}, needed are {k}; {away}"
    ))
}

fn stripe_id(repo: RepoId, pack: &PackCommit) -> StripeId {
    let (k, m, _) = pack.scheme.into();
    StripeId::of(repo, pack.id, k, m, CODEC_RS)
}

/// Answers a repeated commit like the first one. The caller needs the pack, so it is revived if it
/// was condemned.
fn recommit(tx: &mut Tx, repo: RepoId, pack: &PackCommit, no: PackNo) -> Result<PackCommitted, Stop> {
    let known = tx.get::<Packs>(&no)?.ok_or(CatalogueError::Torn("a pack id refers to a missing pack"))?;
    let other = || malformed(format!("pack {} is known with other contents", pack.id));
    if known.len != pack.len || known.kind != pack.kind || known.chunks as usize != pack.chunks.len() {
        return Err(other());
    }
    let mut ordinals = Vec::with_capacity(pack.chunks.len());
    for span in &pack.chunks {
        ordinals.push(tx.get::<Chunks>(&(repo, span.id))?.ok_or_else(other)?.ordinal);
    }
    garbage::revive_pack(tx, &known)?;
    Ok(PackCommitted { id: pack.id, no, ordinals })
}

fn record(
    tx: &mut Tx,
    repo: RepoId,
    pack: &PackCommit,
    position: impl FnMut(&Tx, &ChunkSpan, &[ChunkRecord]) -> Result<Option<usize>, Stop>,
) -> Result<PackCommitted, Stop> {
    let no = tx.state.next_pack;
    let first_ordinal = tx.get::<NextOrdinals>(&repo)?.unwrap_or_default();
    let chunks = pack.chunks.len() as u32;
    let stripe = StripeRecord {
        id: stripe_id(repo, pack),
        scheme: pack.scheme,
        shard_len: pack.shard_len,
        generation: 0,
        shards: pack.shards.clone(),
    };
    let row =
        PackRecord { no, id: pack.id, repo, kind: pack.kind, len: pack.len, chunks, first_ordinal, stripe };
    tx.state.next_pack = PackNo(no.0 + 1);
    tx.state.pack_bytes += row.len;
    quota::add(tx, &row)?;
    tx.put::<NextOrdinals>(&repo, &Ordinal(first_ordinal.0 + u64::from(chunks)))?;
    tx.put::<PackIds>(&(repo, pack.id), &no)?;
    tx.put::<Stripes>(&row.stripe.id, &no)?;
    tx.put::<OrdinalPacks>(&(repo, first_ordinal), &no)?;
    tx.put::<PackChunks>(&no, &pack.chunks.iter().map(|span| span.id).collect())?;
    let ordinals = record_chunks(tx, &row, &pack.chunks, position)?;
    shards::put_pack(tx, None, &row)?;
    Ok(PackCommitted { id: pack.id, no, ordinals })
}

/// Records the pack's chunks and returns their ordinals. Every table entry consumes one ordinal, so
/// each pack gets a contiguous range. An existing chunk keeps its old ordinal, even if it moves
/// here, and the new one is never used.
fn record_chunks(
    tx: &mut Tx,
    pack: &PackRecord,
    chunks: &[ChunkSpan],
    mut position: impl FnMut(&Tx, &ChunkSpan, &[ChunkRecord]) -> Result<Option<usize>, Stop>,
) -> Result<Vec<Ordinal>, Stop> {
    let repo = pack.repo;
    let mut given = vec![Ordinal(0); chunks.len()];
    let mut unused = Vec::new();
    let mut arrived = Vec::new();
    let mut moved = BTreeMap::<PackNo, Vec<Ordinal>>::new();
    for index in key_order(chunks.iter().map(|span| &span.id)) {
        let at = Ordinal(pack.first_ordinal.0 + index as u64);
        let span = &chunks[index];
        let mut known = duplicates::locations(tx, &tx.state, (repo, span.id))?;
        let ordinal = known.first().map_or(at, |chunk| chunk.ordinal);
        let here = ChunkRecord { ordinal, pack: pack.no, offset: span.offset, len: span.len };
        given[index] = ordinal;
        if known.is_empty() {
            tx.put_new::<Chunks>(&(repo, span.id), &here)?;
            continue;
        }
        unused.push(at);
        let Some(position) = position(tx, span, &known)? else { continue };
        match known.get_mut(position) {
            Some(old) => moved.entry(std::mem::replace(old, here).pack).or_default().push(ordinal),
            None => known.push(here),
        }
        locations::set(tx, (repo, span.id), &known)?;
        arrived.push(ordinal);
    }
    unused.sort_unstable();
    if !unused.is_empty() {
        ordinals::set_absent(tx, repo, unused.iter().copied())?;
        ordinals::set_present(tx, repo, arrived.iter().copied())?;
        let own = ordinals::of_pack(tx, pack)?.without(&unused).with(&arrived);
        ordinals::set_of_pack(tx, pack, &own)?;
    }
    for (no, left) in moved {
        let source = tx.get::<Packs>(&no)?.ok_or(CatalogueError::Torn("a chunk refers to a missing pack"))?;
        let rest = ordinals::of_pack(tx, &source)?.without(&left);
        ordinals::set_of_pack(tx, &source, &rest)?;
    }
    Ok(given)
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_core::id::ShardHash;

    fn span(id: u8, offset: u32, len: u32) -> ChunkSpan {
        ChunkSpan { id: ChunkId([id; 32]), offset, len }
    }

    #[test]
    fn chunk_tables() {
        assert!(check_table(10, &[span(1, 0, 4), span(2, 4, 6)]).is_ok());
        assert!(check_table(12, &[span(1, 1, 4), span(2, 6, 6)]).is_ok(), "gaps are allowed");
        assert!(check_table(10, &[span(1, 0, 4), span(2, 3, 6)]).is_err());
        assert!(check_table(10, &[span(1, 4, 4), span(2, 0, 4)]).is_err());
        assert!(check_table(10, &[span(1, 0, 0)]).is_err());
        assert!(check_table(10, &[span(1, 0, 11)]).is_err());
        assert!(check_table(10, &[span(1, u32::MAX, u32::MAX)]).is_err());
        assert!(check_table(10, &[span(1, 0, 4), span(1, 4, 4)]).is_err());
    }

    #[test]
    fn the_floor_takes_the_fullest_nodes_first_and_counts_no_lost_ones() {
        let node = |id: u64, state| NodeRecord {
            id: NodeId(id),
            name: "n".parse().unwrap(),
            region: "a/b".parse().unwrap(),
            zone: None,
            addr: "host:1".into(),
            capacity: 1,
            state,
        };
        let states = [NodeState::Up, NodeState::Down, NodeState::Lost, NodeState::Draining];
        let nodes = (0..).zip(states).map(|(id, state)| (NodeId(id), node(id, state))).collect();
        let held = [Some(0), Some(1), Some(1), Some(2), None, Some(3), Some(3), Some(3)];
        let shard = |id: Option<u64>| ShardRecord { node: id.map(NodeId), hash: ShardHash([1; 32]) };
        let left = |worst| left_after_worst_nodes(&held.map(shard), &nodes, worst);
        assert_eq!([left(0), left(1), left(2), left(3), left(9)], [6, 3, 1, 0, 0]);
    }
}
