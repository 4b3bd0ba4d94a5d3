//! Changes the packs that hold a known chunk: `DropDuplicates`, and the parts of other commands that do so.

use super::super::duplicates::{has_enough_shards, locations, pack_of, position, surplus};
use super::super::error::CatalogueError;
use super::super::read::Read;
use super::super::tables::*;
use super::super::tx::Tx;
use super::ordinals;
use farshore_core::catalogue::{ChunkRecord, PackRecord};
use farshore_core::id::{ChunkId, Ordinal, PackNo, RepoId};
use farshore_core::level::LEVEL_DUPLICATES;
use farshore_core::topology::NodeState;

/// The position among a chunk's `known` locations that a client's upload of it takes, if it is of any use.
/// It replaces a condemned one, and is appended to those that are unreadable.
pub(super) fn position_of_upload(
    tx: &Tx,
    repo: RepoId,
    known: &[ChunkRecord],
) -> Result<Option<usize>, CatalogueError> {
    let is_condemned = |chunk: &ChunkRecord| tx.has::<CondemnedPacks>(&(repo, chunk.pack));
    if tx.state.level < LEVEL_DUPLICATES {
        return position(known, |chunk| {
            let is_lost = tx.has::<UnderTargets>(&chunk.pack)?
                && !has_enough_shards(tx, &pack_of(tx, chunk)?, NodeState::counts)?;
            Ok(is_lost || is_condemned(chunk)?)
        });
    }
    // The record of a draining node does not show whether it answers.
    let readable = position(known, |chunk| {
        Ok(!is_condemned(chunk)?
            && has_enough_shards(tx, &pack_of(tx, chunk)?, |state| state == NodeState::Up)?)
    })?;
    Ok(readable.is_none().then_some(position(known, is_condemned)?.unwrap_or(known.len())))
}

pub(super) fn drop_duplicates(tx: &mut Tx, no: PackNo) -> Result<(), CatalogueError> {
    let Some(pack) = tx.get::<Packs>(&no)? else { return Ok(()) };
    let ids = Vec::from_iter(surplus(tx, &tx.state, &pack)?.into_iter().map(|(id, _)| id));
    let elsewhere = remove(tx, &pack, &ids)?;
    let rest = ordinals::of_pack(tx, &pack)?.without(&elsewhere);
    ordinals::set_of_pack(tx, &pack, &rest)
}

/// Removes a pack from the locations of these chunks. Returns the ordinals of those that are still elsewhere.
pub(super) fn remove(
    tx: &mut Tx,
    pack: &PackRecord,
    ids: &[ChunkId],
) -> Result<Vec<Ordinal>, CatalogueError> {
    let mut elsewhere = Vec::new();
    for id in ids {
        let mut all = locations(tx, &tx.state, (pack.repo, *id))?;
        if let Some(at) = all.iter().position(|chunk| chunk.pack == pack.no) {
            all.remove(at);
            set(tx, (pack.repo, *id), &all)?;
            elsewhere.extend(all.first().map(|chunk| chunk.ordinal));
        }
    }
    Ok(elsewhere)
}

pub(super) fn set(
    tx: &mut Tx,
    key: (RepoId, ChunkId),
    locations: &[ChunkRecord],
) -> Result<(), CatalogueError> {
    let Some((first, others)) = locations.split_first() else { return tx.remove::<Chunks>(&key) };
    tx.put::<Chunks>(&key, first)?;
    match others {
        [] if tx.state.rows_of(Duplicates::TABLE) == 0 => Ok(()),
        [] => tx.remove::<Duplicates>(&key),
        _ => tx.put::<Duplicates>(&key, &others.to_vec()),
    }
}
