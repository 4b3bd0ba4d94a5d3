//! Changes of a repository's durability policy: by an operator's choice, or as a default that
//! follows the topology.

use super::super::error::CatalogueError;
use super::super::read::Read;
use super::super::tables::*;
use super::super::tx::Tx;
use super::{Outcome, Stop};
use farshore_core::catalogue::{Recoding, Refusal, Reply, RepoRecord};
use farshore_core::erasure::Scheme;
use farshore_core::id::RepoId;
use farshore_core::policy::{DEFAULTS, Policy};
use farshore_core::topology::Region;
use std::collections::BTreeSet;

pub(super) fn choose(tx: &mut Tx, repo: RepoId, policy: Policy, scheme: Scheme) -> Outcome {
    let known = tx.get::<Repos>(&repo)?.ok_or(Refusal::NoRepo)?;
    let former = match tx.get::<Recodings>(&repo)? {
        // Same policy again: sessions opened under the former policy may still be running.
        Some(open) if known.policy == policy => open.former,
        _ => known.policy,
    };
    recode(tx, &RepoRecord { policy, ..known }, former, scheme)?;
    mark_chosen(tx, repo)?;
    Ok(Reply::Done)
}

pub(super) fn mark_chosen(tx: &mut Tx, repo: RepoId) -> Result<(), CatalogueError> {
    if tx.state.level < PolicySources::LEVEL {
        return Ok(());
    }
    tx.put::<PolicySources>(&repo, &PolicySource::Chosen)
}

pub(super) fn use_default(tx: &mut Tx, repo: RepoId, regions: &BTreeSet<Region>) -> Result<(), Stop> {
    let initial = tx.get::<Repos>(&repo)?.ok_or(Refusal::NoRepo)?.policy;
    if !DEFAULTS.contains(&initial) {
        return Err(Refusal::Malformed(format!("\"{initial}\" is not a default policy")).into());
    }
    if !matches!(tx.get::<PolicySources>(&repo)?, Some(PolicySource::Default { .. })) {
        tx.put::<PolicySources>(&repo, &PolicySource::Default { initial, regions: regions.clone() })?;
    }
    Ok(())
}

pub(super) fn classify(
    tx: &mut Tx,
    repo: RepoId,
    default_for: Option<&BTreeSet<Region>>,
) -> Result<(), Stop> {
    match default_for {
        _ if !tx.has::<Repos>(&repo)? => Err(Refusal::NoRepo.into()),
        _ if tx.has::<PolicySources>(&repo)? => Ok(()),
        Some(regions) => use_default(tx, repo, regions),
        None => Ok(mark_chosen(tx, repo)?),
    }
}

pub(super) fn adapt(
    tx: &mut Tx,
    repo: RepoId,
    policy: Policy,
    scheme: Scheme,
    regions: &BTreeSet<Region>,
) -> Result<(), Stop> {
    let known = tx.get::<Repos>(&repo)?.ok_or(Refusal::NoRepo)?;
    let Some(PolicySource::Default { initial, .. }) = tx.get::<PolicySources>(&repo)? else { return Ok(()) };
    // A backup may outlast several adaptations, and none of its policies is weaker than the first.
    recode(tx, &RepoRecord { policy, ..known }, initial, scheme)?;
    Ok(tx.put::<PolicySources>(&repo, &PolicySource::Default { initial, regions: regions.clone() })?)
}

/// Stores the repository with its new policy, and marks its packs of other schemes for re-encoding.
fn recode(tx: &mut Tx, repo: &RepoRecord, former: Policy, scheme: Scheme) -> Result<(), Stop> {
    let policy = repo.policy;
    let before = tx.state.next_pack;
    if !policy.admits(scheme) {
        let what = format!("{scheme} with {} in a region does not survive \"{policy}\"", scheme.spread());
        return Err(Refusal::Malformed(what).into());
    }
    tx.put::<Repos>(&repo.id, repo)?;
    Ok(tx.put::<Recodings>(&repo.id, &Recoding { former, scheme, before })?)
}
