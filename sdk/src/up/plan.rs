//! Works out what the given stores change, and tests them before anything is written.

use super::description::store_options;
use super::state::{Member, State};
use super::{layout, probe, update};
use crate::error::Error;
use crate::process::warn;
use crate::provision::object_lock::DEFAULT_RETENTION;
use crate::store::Store;
use crate::stores::as_of;
use farshore_core::topology::Region;
use std::collections::BTreeMap;
use std::path::Path;

/// Adds, updates and removes stores in `state`. Returns whether there are new stores or new locks.
pub async fn apply(
    dir: &Path,
    state: &mut State,
    given: Vec<(Region, Store)>,
    removed: &[Region],
) -> Result<bool, Error> {
    let is_new = state.stores.is_empty();
    update::follow_moves(dir, state, &given).await?;
    let before = state.stores.clone();
    let replaced = update::find_replaced(dir, state, &given, removed).await;
    let named = Vec::from_iter(given.iter().map(|(label, _)| label.clone()));
    let added = state.merge_replacing(given, removed, &replaced)?;
    update::confirm(dir, &before, state).await?;
    for (old, member) in before.iter().zip(&state.stores).filter(|(old, _)| named.contains(&old.label)) {
        // A store that has changed was just tested.
        if member.store.is_reached_like(&old.store) {
            warn_of_default_retention(member).await;
        }
        if member.store == old.store {
            warn_of_absence(member);
        }
    }
    refuse_used(&added, is_new, state.machine.as_deref()).await?;
    let is_only = is_new && added.len() == 1;
    for (label, store) in added.iter().cloned() {
        state.add(label, store, Vec::new(), is_only)?;
    }
    state.add_witness_if_needed()?;
    layout::check(dir, state)?;
    probe::try_writing(&added).await?;
    warn_of_missing_options(state, &added).await;
    if !added.is_empty()
        || before.iter().zip(&state.stores).any(|(old, new)| old.store.away() != new.store.away())
    {
        super::local::taking_turns(state).inspect(|warning| warn(warning));
    }
    let has_new_lock = before.iter().zip(&state.stores).any(|(old, new)| old.store.lock != new.store.lock);
    Ok(has_new_lock || !added.is_empty())
}

/// An empty directory may be a new disk or a mount point, so giving it again never replaces the store.
fn warn_of_absence(Member { label, store, leaving, .. }: &Member) {
    let Some(why) = store.absence() else { return };
    if *leaving {
        return;
    }
    if store.away().is_some() {
        warn(&format!(
            "store {label} is away, so it stays as it is. Only if its disk is lost for good, add --remove {label}"
        ));
    } else {
        warn(&format!(
            "store {label} was not found ({why}). To replace it by a new disk at {store}, add --remove {label}"
        ));
    }
}

/// The setting may have been turned on since the store was added.
async fn warn_of_default_retention(Member { label, store, .. }: &Member) {
    if let Ok(Some(bucket)) = store.versioned().await
        && bucket.active_period().is_none()
        && bucket.has_default_retention().await
    {
        warn(&format!("store {label}: {DEFAULT_RETENTION}"));
    }
}

/// A new store inherits no option, and one that replaces another may be expected to.
async fn warn_of_missing_options(state: &State, added: &[(Region, Store)]) {
    let leaving = state.stores.iter().filter(|member| member.leaving);
    let lock = state.stores.iter().find_map(|member| member.store.lock.filter(|lock| !lock.is_off()));
    for (label, store) in added {
        let mut missing =
            BTreeMap::from_iter(leaving.clone().flat_map(|member| store_options(&member.store)));
        if let Some(lock) = lock
            && let Ok(Some(bucket)) = store.versioned().await
            && bucket.offers_locks().await
        {
            missing.insert("lock".into(), lock.into());
        }
        missing
            .retain(|key, _| ["lock", "away"].contains(&&**key) && !store_options(store).contains_key(key));
        for (key, value) in missing {
            warn(&format!(
                "store {label} lacks the {key}={value} of another store; to add that, give it again with this option"
            ));
        }
    }
}

async fn refuse_used(added: &[(Region, Store)], is_new: bool, machine: Option<&str>) -> Result<(), Error> {
    let found = probe::inspect(added).await?;
    as_of::suggest(&Vec::from_iter(added.iter().map(|(_, store)| store.clone()))).await;
    let Some((_, (_, store))) = found.iter().zip(added).find(|(nodes, _)| !nodes.is_empty()) else {
        return Ok(());
    };
    if let Some(name) = machine
        && is_new
    {
        return Err(Error::failure(format!(
            "the name {name} is taken: {store} holds that machine's backups. Give this machine a name of its own \
             with --machine. If it replaces {name}, add --recover"
        )));
    }
    let advice = if is_new {
        "To back up this machine beside it, add --machine NAME with a name of its own. If that cluster is \
         lost, take its stores over with --recover"
    } else {
        "If it was a store of this cluster, take it back with --recover and without --remove"
    };
    Err(Error::failure(format!(
        "{store} holds backups already. {advice}; otherwise give another prefix or directory"
    )))
}

/// Refuses a directory whose CA a new cluster would overwrite.
pub fn check_unused(dir: &Path, has_no_stores: bool) -> Result<(), Error> {
    if layout::CLUSTER_FILES.iter().any(|name| dir.join(name).exists()) {
        return Err(Error::failure(format!(
            "{} holds a cluster that `up` did not create; give a new --dir",
            dir.display()
        )));
    }
    if has_no_stores {
        return Err(Error::failure(format!(
            "{} holds no cluster; to create one, name its stores, as in aws/eu=s3://bucket/x home/nas=/mnt/nas/x",
            dir.display()
        )));
    }
    Ok(())
}
