//! The audit log of administrative and destructive commands. A record is written atomically with
//! its command. Routine commands (packs, snapshots, sessions, repair, garbage collection) are not
//! audited.

use super::super::error::CatalogueError;
use super::super::read::{Read, last_audit};
use super::super::tables::*;
use super::super::tx::Tx;
use super::time;
use farshore_core::catalogue::{
    Act, ActOutcome, Actor, AuditEntry, AuditHead, AuditRecord, Command, Event, EventRecord, Refusal, Reply,
    RepoAct, RepoChange, RepoRecord, SomeSnapshots, sealed_hash, slots_hash,
};
use farshore_core::id::{AuditHash, RepoId};
use farshore_core::limits::CLOCK_JUMP_REPORTED_MS;
use farshore_core::topology::{Name, NodeRecord};

/// The audit event for a command, if it has one. Call it before applying the command, because some
/// events depend on the previous state.
pub(super) fn act_of(tx: &Tx, command: &Command) -> Result<Option<Act>, CatalogueError> {
    Ok(match command {
        Command::CreateRepository { repo } => {
            Some(Act::CreateRepository { repo: repo.id, name: repo.name.clone() })
        }
        Command::PutNode { node } | Command::AdmitNode { node, .. } => place_node(tx, node)?,
        Command::SetNodeState { node, from, to } => {
            Some(Act::SetNodeState { node: *node, from: *from, to: *to })
        }
        Command::StageTopology { epoch, changes, .. } => {
            Some(Act::StageTopology { epoch: *epoch, changes: changes.clone() })
        }
        Command::ChangeTopology { epoch, changes, .. } => {
            Some(Act::ChangeTopology { epoch: *epoch, changes: changes.clone() })
        }
        Command::ChangeRepository { repo, change } => {
            let known = tx.get::<Repos>(repo)?;
            let act = known.and_then(|known| Some((repo_act(change, &known)?, known.name)));
            act.map(|(act, name)| Act::ChangeRepository { repo: *repo, name, act })
        }
        Command::RaiseLevel { to } => {
            let from = tx.state.level;
            (from < *to).then_some(Act::RaiseLevel { from, to: *to })
        }
        Command::BeginEra { era, node } => Some(Act::BeginEra { era: *era, node: *node }),
        Command::Migrate { epoch, from, to, cold, .. } => {
            Some(Act::Migrate { epoch: *epoch, from: from.clone(), to: to.clone(), cold: *cold })
        }
        Command::EndMigration { epoch, from, keep, .. } => {
            Some(Act::EndMigration { epoch: *epoch, from: from.clone(), keep: *keep })
        }
        Command::SetUpkeep { upkeep } => {
            Some(Act::SetUpkeep { scrub_paused: upkeep.scrub_paused, links: upkeep.links.len() as u32 })
        }
        Command::Grant { client, repo, role } => {
            resolve_repo_name(tx, *repo)?.map(|repo| Act::Grant { client: client.clone(), repo, role: *role })
        }
        Command::Revoke { client, repo } => {
            resolve_repo_name(tx, *repo)?.map(|repo| Act::Revoke { client: client.clone(), repo })
        }
        // The others are routine, precede the chain, or have an `Event`.
        _ => None,
    })
}

/// Resolves an optional repository id to its name. The outer `None` means that the repository does
/// not exist.
fn resolve_repo_name(tx: &Tx, repo: Option<RepoId>) -> Result<Option<Option<Name>>, CatalogueError> {
    let Some(repo) = repo else { return Ok(Some(None)) };
    Ok(tx.get::<Repos>(&repo)?.map(|repo| Some(repo.name)))
}

/// Only changes that affect placement are audited. Address changes are routine.
fn place_node(tx: &Tx, new: &NodeRecord) -> Result<Option<Act>, CatalogueError> {
    let NodeRecord { id, name, region, zone, capacity, .. } = new;
    let same = |old: &NodeRecord| old.region == *region && old.zone == *zone && old.capacity == *capacity;
    if tx.get::<Nodes>(id)?.as_ref().is_some_and(same) {
        return Ok(None);
    }
    let name = name.clone();
    let region = region.clone();
    let zone = zone.clone();
    Ok(Some(Act::PlaceNode { node: *id, name, region, zone, capacity: *capacity }))
}

fn repo_act(change: &RepoChange, known: &RepoRecord) -> Option<RepoAct> {
    Some(match change {
        RepoChange::Forget { snapshots, bypass } => {
            RepoAct::Forget { snapshots: SomeSnapshots::of(snapshots), bypass: *bypass }
        }
        RepoChange::Undelete { snapshots } => RepoAct::Undelete { snapshots: SomeSnapshots::of(snapshots) },
        RepoChange::Purge { snapshots, early } => {
            RepoAct::Purge { snapshots: SomeSnapshots::of(snapshots), early: *early }
        }
        RepoChange::LockSnapshot { snapshot, lock, bypass } => {
            RepoAct::LockSnapshot { snapshot: *snapshot, lock: *lock, bypass: *bypass }
        }
        RepoChange::Lock { lock, bypass } => RepoAct::Lock { lock: *lock, bypass: *bypass },
        RepoChange::SetTrash { trash_ms } => RepoAct::SetTrash { trash_ms: *trash_ms },
        RepoChange::SetQuota { quota } => RepoAct::SetQuota { quota: *quota },
        RepoChange::SetRetention { policy } => RepoAct::SetRetention { policy: policy.clone() },
        RepoChange::SetPolicy { policy, scheme } => RepoAct::SetPolicy { policy: *policy, scheme: *scheme },
        RepoChange::Describe { snapshot, expected, sealed, .. } => RepoAct::Describe {
            snapshot: *snapshot,
            before: AuditHash(*expected),
            after: AuditHash(sealed_hash(sealed)),
        },
        RepoChange::SetKeySlots { slots, .. } => RepoAct::SetKeySlots {
            was: known.key_slots.len() as u32,
            now: slots.len() as u32,
            before: AuditHash(known.slots_hash()),
            after: AuditHash(slots_hash(slots)),
        },
        RepoChange::SetConfig { sealed_config } => RepoAct::SetConfig {
            before: AuditHash(sealed_hash(&known.sealed_config)),
            after: AuditHash(sealed_hash(sealed_config)),
        },
        RepoChange::Answer { snapshot, answer } => RepoAct::Answer { snapshot: *snapshot, answer: *answer },
        RepoChange::MarkVerified { .. } => return None,
    })
}

/// Appends an audit record if the command took effect, or was refused by a lock or a missing grant.
/// `changed` says whether any row changed.
pub(super) fn record_act(
    tx: &mut Tx,
    index: u64,
    actor: &Actor,
    act: Act,
    reply: &Reply,
    changed: bool,
) -> Result<(), CatalogueError> {
    let Some(outcome) = outcome_of(&act, reply, changed) else { return Ok(()) };
    let (head, time_ms) = next_link(tx)?;
    let seq = head.seq + 1;
    let actor = actor.clone();
    let entry = AuditEntry { seq, time_ms, index, actor, act, outcome };
    tx.put::<Audits>(&AuditKey(seq), &AuditRecord::behind(head.hash, entry))
}

/// Like [`record_act`], for a command with an event. Call it after a refusal has been rolled back.
pub(super) fn record_event(
    tx: &mut Tx,
    index: u64,
    actor: &Actor,
    event: Event,
    reply: &Reply,
) -> Result<(), CatalogueError> {
    let outcome = match reply {
        Reply::Refused(refusal) => outcome_of_refusal(refusal),
        _ => tx.step_changed_rows().then_some(ActOutcome::Done),
    };
    let Some(outcome) = outcome else { return Ok(()) };
    let (head, time_ms) = next_link(tx)?;
    let record = EventRecord::behind(head, time_ms, index, actor.clone(), event, outcome);
    tx.put::<Events>(&AuditKey(record.seq), &record)
}

/// The head of the chain, and the time of the next record. Times in the chain never decrease and
/// cannot be corrected, so they do not follow a long jump until it is accepted.
fn next_link(tx: &Tx) -> Result<(AuditHead, u64), CatalogueError> {
    let (head, last_ms) = last_audit(tx, &tx.state)?;
    let now_ms = tx.state.time_ms;
    let witnessed_ms = time::witnessed_ms(tx)?;
    let time_ms = if now_ms - witnessed_ms > CLOCK_JUMP_REPORTED_MS { witnessed_ms } else { now_ms };
    Ok((head, time_ms.max(last_ms)))
}

/// Refusals are recorded only if a lock or a missing grant caused them.
fn outcome_of_refusal(refusal: &Refusal) -> Option<ActOutcome> {
    match refusal {
        Refusal::Locked(snapshot, mode, until_ms) => {
            Some(ActOutcome::Locked { snapshot: *snapshot, mode: *mode, until_ms: *until_ms })
        }
        Refusal::LockShortened(mode) => Some(ActOutcome::LockKept { mode: *mode }),
        Refusal::NotGranted { .. } => Some(ActOutcome::NotGranted),
        _ => None,
    }
}

/// A retry of an idempotent command leaves no second record.
fn outcome_of(act: &Act, reply: &Reply, changed: bool) -> Option<ActOutcome> {
    match reply {
        Reply::Refused(refusal) => outcome_of_refusal(refusal),
        Reply::Changed { count: 0 } => None,
        Reply::Changed { count } => Some(ActOutcome::Changed { count: *count }),
        // These two take effect even if no row changes: a new era may end no session, and the level
        // is part of `State`.
        _ if changed || matches!(act, Act::BeginEra { .. } | Act::RaiseLevel { .. }) => {
            Some(ActOutcome::Done)
        }
        _ => None,
    }
}
