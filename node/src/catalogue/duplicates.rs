//! Chunks that several packs hold. A backup uploads a chunk again if its pack cannot be read, and the old
//! pack keeps it too, because its stores may return. It has one ordinal, and is live in all of its packs.
//! A location is added only while all others are unreadable, so there is at most one for each set of stores.
//!
//! Nodes cannot verify a chunk. So the first upload is preferred, and a later one replaces it only if its
//! pack is lost. Otherwise an append-only client could overwrite data during an outage.

use super::error::CatalogueError;
use super::read::Read;
use super::tables::*;
use farshore_core::catalogue::{ChunkRecord, PackRecord};
use farshore_core::id::{ChunkId, NodeId, PackNo, RepoId};
use farshore_core::topology::{NodeRecord, NodeState};
use std::collections::btree_map::{BTreeMap, Entry};

/// The locations of a chunk, in the order of their upload.
pub(super) fn locations(
    rows: &impl Read,
    state: &State,
    key: (RepoId, ChunkId),
) -> Result<Vec<ChunkRecord>, CatalogueError> {
    let mut all = Vec::from_iter(rows.get::<Chunks>(&key)?);
    if !all.is_empty() && state.rows_of(Duplicates::TABLE) > 0 {
        all.extend(rows.get::<Duplicates>(&key)?.unwrap_or_default());
    }
    Ok(all)
}

/// The chunks that a pack need not hold, each with the complete pack that does.
pub(super) fn surplus(
    rows: &impl Read,
    state: &State,
    pack: &PackRecord,
) -> Result<Vec<(ChunkId, PackNo)>, CatalogueError> {
    let is_lost = !has_enough_shards(rows, pack, NodeState::counts)?;
    let mut is_complete = by_pack(rows, |other| is_complete(rows, other));
    let mut surplus = Vec::new();
    for id in rows.get::<PackChunks>(&pack.no)?.unwrap_or_default() {
        let all = locations(rows, state, (pack.repo, id))?;
        let Some(own) = all.iter().position(|chunk| chunk.pack == pack.no) else { continue };
        if let Some(keeper) = position(if is_lost { &all } else { &all[..own] }, &mut is_complete)? {
            surplus.push((id, all[keeper].pack));
        }
    }
    Ok(surplus)
}

/// Whether a pack is not condemned, and is fully redundant under the policy on nodes that are up.
pub(super) fn is_complete(rows: &impl Read, pack: &PackRecord) -> Result<bool, CatalogueError> {
    let up = holders(rows, pack, |state| state == NodeState::Up)?;
    let region = |id: NodeId| up.get(&id).map(|node| &node.region);
    let policy = rows.get::<Repos>(&pack.repo)?.map(|repo| repo.policy).unwrap_or_default();
    Ok(pack.stripe.at_target(region)
        && policy.is_kept(up.values().map(|node| &node.region), pack.stripe.scheme.k())
        && !rows.has::<CondemnedPacks>(&(pack.repo, pack.no))?)
}

/// Whether k shards of a pack are on nodes whose state `counts`.
pub(super) fn has_enough_shards(
    rows: &impl Read,
    pack: &PackRecord,
    counts: fn(NodeState) -> bool,
) -> Result<bool, CatalogueError> {
    let nodes = holders(rows, pack, counts)?;
    Ok(!pack.stripe.is_lost(|id| nodes.contains_key(&id)))
}

fn holders(
    rows: &impl Read,
    pack: &PackRecord,
    counts: fn(NodeState) -> bool,
) -> Result<BTreeMap<NodeId, NodeRecord>, CatalogueError> {
    let mut nodes = BTreeMap::new();
    for id in pack.stripe.shards.iter().filter_map(|shard| shard.node) {
        nodes.extend(rows.get::<Nodes>(&id)?.filter(|node| counts(node.state)).map(|node| (id, node)));
    }
    Ok(nodes)
}

/// Turns a question about a pack into one about a chunk's location. Each pack is asked once.
pub(super) fn by_pack<T: Copy>(
    rows: &impl Read,
    ask: impl Fn(&PackRecord) -> Result<T, CatalogueError>,
) -> impl FnMut(&ChunkRecord) -> Result<T, CatalogueError> {
    let mut answers = BTreeMap::new();
    move |chunk| match answers.entry(chunk.pack) {
        Entry::Occupied(known) => Ok(*known.get()),
        Entry::Vacant(new) => Ok(*new.insert(ask(&pack_of(rows, chunk)?)?)),
    }
}

pub(super) fn pack_of(rows: &impl Read, chunk: &ChunkRecord) -> Result<PackRecord, CatalogueError> {
    rows.get::<Packs>(&chunk.pack)?.ok_or(CatalogueError::Torn("a chunk refers to a missing pack"))
}

/// The position of the first location that `is_wanted`.
pub(super) fn position(
    locations: &[ChunkRecord],
    mut is_wanted: impl FnMut(&ChunkRecord) -> Result<bool, CatalogueError>,
) -> Result<Option<usize>, CatalogueError> {
    locations
        .iter()
        .enumerate()
        .find_map(|(at, chunk)| is_wanted(chunk).map(|is| is.then_some(at)).transpose())
        .transpose()
}
