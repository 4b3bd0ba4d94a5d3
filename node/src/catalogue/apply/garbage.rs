//! Garbage collection commands: condemn, revive and drop packs. They delete no shard; they
//! only record which copies the nodes must delete.
//!
//! A dropped pack is never needed, for three reasons:
//!
//! - A client that deduplicated against the pack has a session older than the condemnation. The
//!   pack stays while such a session is open.
//! - A snapshot committed after the condemnation revives the packs it references.
//! - A snapshot committed before it is seen by the second scan, which runs after the condemnation.
//!
//! A part of a live set counts as a snapshot here, from its own commit on.

use super::super::error::CatalogueError;
use super::super::live::LiveSet;
use super::super::read::Read;
use super::super::tables::*;
use super::super::tx::Tx;
use super::{Outcome, Stop, exports, locations, ordinals, quota, shards};
use farshore_core::catalogue::{CondemnedPack, Orphan, PackRecord, Refusal, Reply};
use farshore_core::id::{NodeId, PackNo, RepoId};
use farshore_core::limits::{GARBAGE_CHUNKS_MAX, GARBAGE_PACKS_MAX, ORPHANS_MAX, SESSIONS_OPEN_MAX};
use farshore_core::mutant::{Mutant, mutant};
use std::collections::BTreeMap;

/// Lower bounds over a repository's open sessions.
#[derive(Clone, Copy, Default)]
struct Oldest {
    /// Lowest pack number that may belong to an open session.
    first_pack: Option<PackNo>,
    /// Log index at which the oldest session was opened.
    opened: Option<u64>,
}

fn oldest_sessions(tx: &Tx) -> Result<BTreeMap<RepoId, Oldest>, CatalogueError> {
    let mut oldest = BTreeMap::<RepoId, Oldest>::new();
    for (_, session) in tx.scan::<Sessions>(&Span::all(), SESSIONS_OPEN_MAX as usize)? {
        let of = oldest.entry(session.repo).or_default();
        of.first_pack = Some(of.first_pack.map_or(session.first_pack, |p| p.min(session.first_pack)));
        of.opened = Some(of.opened.map_or(session.opened, |o| o.min(session.opened)));
    }
    Ok(oldest)
}

pub(super) fn check_len(len: usize, most: usize, what: &str) -> Result<(), Stop> {
    if len <= most {
        return Ok(());
    }
    Err(Refusal::Malformed(format!("a command names at most {most} {what}")).into())
}

pub(super) fn condemn(tx: &mut Tx, index: u64, which: &[PackNo]) -> Outcome {
    check_len(which.len(), GARBAGE_PACKS_MAX, "packs")?;
    let oldest = oldest_sessions(tx)?;
    let mut count = 0;
    for no in which {
        let Some(pack) = tx.get::<Packs>(no)? else { continue };
        let first_own = oldest.get(&pack.repo).and_then(|of| of.first_pack);
        let may_be_own = first_own.is_some_and(|first| *no >= first);
        if may_be_own || tx.has::<CondemnedPacks>(&(pack.repo, *no))? {
            continue;
        }
        tx.put::<CondemnedPacks>(&(pack.repo, *no), &index)?;
        quota::remove(tx, &pack)?;
        let set = ordinals::of_pack(tx, &pack)?;
        ordinals::set_condemned(tx, pack.repo, set.iter())?;
        count += 1;
    }
    Ok(Reply::Changed { count })
}

pub(super) fn revive(tx: &mut Tx, which: &[PackNo]) -> Outcome {
    check_len(which.len(), GARBAGE_PACKS_MAX, "packs")?;
    let mut count = 0;
    for no in which {
        let Some(pack) = tx.get::<Packs>(no)? else { continue };
        count += u32::from(revive_pack(tx, &pack)?);
    }
    Ok(Reply::Changed { count })
}

/// Clears a pack's condemnation. Returns whether it was condemned.
pub(super) fn revive_pack(tx: &mut Tx, pack: &PackRecord) -> Result<bool, CatalogueError> {
    let key = (pack.repo, pack.no);
    if !tx.has::<CondemnedPacks>(&key)? {
        return Ok(false);
    }
    tx.remove::<CondemnedPacks>(&key)?;
    quota::add(tx, pack)?;
    let set = ordinals::of_pack(tx, pack)?;
    ordinals::set_present(tx, pack.repo, set.iter())?;
    Ok(true)
}

/// Revives every condemned pack that holds a chunk of `live`.
pub(super) fn revive_referenced(tx: &mut Tx, repo: RepoId, live: &LiveSet) -> Result<(), CatalogueError> {
    let mut span = Span::within(&repo);
    loop {
        let rows = tx.scan::<CondemnedPacks>(&span, GARBAGE_PACKS_MAX)?;
        let Some((last, _)) = rows.last() else { return Ok(()) };
        span = Span::within(&repo).beyond(last);
        for ((_, no), _) in rows {
            let pack = tx.get::<Packs>(&no)?;
            let pack = pack.ok_or(CatalogueError::Torn("a condemned pack has no record"))?;
            if live.needs_any(&ordinals::of_pack(tx, &pack)?) {
                revive_pack(tx, &pack)?;
            }
        }
    }
}

pub(super) fn drop_dead(tx: &mut Tx, which: &[CondemnedPack], looked: u64) -> Outcome {
    check_len(which.len(), GARBAGE_PACKS_MAX, "packs")?;
    let oldest = oldest_sessions(tx)?;
    let mut count = 0;
    let mut chunks = 0;
    for CondemnedPack { no, at } in which {
        let Some(pack) = tx.get::<Packs>(no)? else { continue };
        let key = (pack.repo, *no);
        let opened = oldest.get(&pack.repo).and_then(|of| of.opened);
        let fence_off = mutant(Mutant::DropUnderSession) || mutant(Mutant::TakeGone);
        let waited = opened.is_none_or(|opened| opened > *at) || fence_off;
        if tx.get::<CondemnedPacks>(&key)? != Some(*at) || looked < *at || !waited {
            continue;
        }
        chunks += pack.chunks as usize;
        // The first pack is exempt from the limit, so that even the largest pack can be dropped.
        if count > 0 && chunks > GARBAGE_CHUNKS_MAX {
            break;
        }
        drop_pack(tx, &pack)?;
        count += 1;
    }
    Ok(Reply::Changed { count })
}

fn drop_pack(tx: &mut Tx, pack: &PackRecord) -> Result<(), CatalogueError> {
    let repo = pack.repo;
    let no = pack.no;
    let ids = tx.get::<PackChunks>(&no)?.unwrap_or_default();
    // These stay marked as condemned, because their other packs may be.
    let elsewhere = locations::remove(tx, pack, &ids)?;
    let set = ordinals::of_pack(tx, pack)?.without(&elsewhere);
    ordinals::set_absent(tx, repo, set.iter())?;
    tx.remove::<CondemnedPacks>(&(repo, no))?;
    tx.remove::<PackOrdinals>(&no)?;
    tx.remove::<PackChunks>(&no)?;
    tx.remove::<PackIds>(&(repo, pack.id))?;
    tx.remove::<Stripes>(&pack.stripe.id)?;
    tx.remove::<OrdinalPacks>(&(repo, pack.first_ordinal))?;
    tx.state.pack_bytes = tx.state.pack_bytes.saturating_sub(pack.len);
    shards::drop_pack(tx, pack)
}

pub(super) fn condemn_orphans(tx: &mut Tx, node: NodeId, copies: &[Orphan]) -> Outcome {
    check_len(copies.len(), ORPHANS_MAX, "orphans")?;
    if !tx.has::<Nodes>(&node)? {
        return Err(Refusal::NoNode(node).into());
    }
    let opened = oldest_sessions(tx)?.into_values().filter_map(|of| of.opened).min();
    let exported = exports::stripes(tx)?;
    let mut count = 0;
    for orphan in copies {
        let awaited = match orphan.session {
            Some(session) => tx.has::<Sessions>(&session)?,
            // Any client that may still commit this shard had a session open when the shard was
            // noticed.
            None => opened.is_some_and(|opened| opened <= orphan.seen),
        };
        // No pack references the parts of an export, but disaster recovery depends on them.
        if awaited || exported.contains(&orphan.shard.stripe) || is_referenced(tx, node, orphan)? {
            continue;
        }
        shards::condemn(tx, node, orphan.shard)?;
        count += 1;
    }
    Ok(Reply::Changed { count })
}

/// Whether a committed stripe names this node for this shard.
fn is_referenced(tx: &Tx, node: NodeId, orphan: &Orphan) -> Result<bool, CatalogueError> {
    let Some(no) = tx.get::<Stripes>(&orphan.shard.stripe)? else { return Ok(false) };
    let pack = tx.get::<Packs>(&no)?.ok_or(CatalogueError::Torn("a stripe refers to a missing pack"))?;
    let shard = pack.stripe.shards.get(usize::from(orphan.shard.index));
    Ok(shard.is_some_and(|shard| shard.node == Some(node)))
}
