//! Stores that are given again, with other keys, options or another location. A change is saved only
//! if it leads to the same store.

use super::state::{Member, State};
use super::{layout, probe};
use crate::error::Error;
use crate::process::warn;
use crate::store::Store;
use crate::stores::nodes_of;
use crate::text::count;
use farshore_core::topology::Region;
use farshore_node::disk::{RealDisk, SHARDS_DIR};
use farshore_node::offline::discover::shard_dirs;
use farshore_node::store::is_store_of;
use std::collections::BTreeSet;
use std::path::Path;

/// Updates the location of each store that is found at the place given for its label.
pub(crate) async fn follow_moves(
    dir: &Path,
    state: &mut State,
    given: &[(Region, Store)],
) -> Result<(), Error> {
    let is_given = |member: &Member| given.iter().any(|(_, store)| store.location == member.store.location);
    for member in state.stores.iter_mut().filter(|member| !is_given(member)) {
        for (label, store) in given.iter().filter(|(label, _)| *label == member.label) {
            // A bucket has an `owner` object, which a directory lacks.
            let is_alike = store.is_directory() == member.store.is_directory();
            let moved = member.store.updated(store.clone());
            if is_alike && matches!(has_markers(dir, member, &moved).await, Ok(Some(true))) {
                check_complete(member, &moved).await?;
                probe::write_to(&moved, &[]).await?;
                warn(&format!("store {label} has moved from {} to {moved}", member.store));
                member.store = moved;
                // Each start links the shards to the saved location, if there is no link.
                let links =
                    member.nodes.iter().map(|node| layout::data_dir(dir, &node.name).join(SHARDS_DIR));
                links.filter(|link| link.is_symlink()).for_each(|link| drop(std::fs::remove_file(link)));
                break;
            }
        }
    }
    Ok(())
}

/// The positions of the stores to `remove` whose place is given again, but no longer has their markers.
pub(crate) async fn find_replaced(
    dir: &Path,
    state: &State,
    given: &[(Region, Store)],
    remove: &[Region],
) -> Vec<usize> {
    let mut replaced = Vec::new();
    for (at, member) in state.stores.iter().enumerate().filter(|(_, member)| remove.contains(&member.label)) {
        if let Some((_, store)) = given.iter().find(|(_, store)| store.is_same(&member.store))
            && matches!(has_markers(dir, member, &member.store.updated(store.clone())).await, Ok(Some(false)))
        {
            replaced.push(at);
        }
    }
    replaced
}

/// A store in whose place there are shards, but not under its markers.
pub async fn find_foreign<'a>(dir: &Path, state: &'a State) -> Option<&'a Member> {
    for member in
        state.staying().filter(|member| member.store.is_directory() && member.store.absence().is_none())
    {
        if is_foreign(dir, member).await {
            return Some(member);
        }
    }
    None
}

pub(crate) async fn is_foreign(dir: &Path, member: &Member) -> bool {
    matches!(has_markers(dir, member, &member.store).await, Ok(Some(false)))
        && nodes_of(&member.store).await.is_ok_and(|nodes| !nodes.is_empty())
}

/// Refuses an old or unfinished copy, if the original is still there to compare it with.
async fn check_complete(member: &Member, moved: &Store) -> Result<(), Error> {
    let uncompared = |why: &Error| {
        warn(&format!(
            "cannot compare {moved} with the original: {}; run `farshore check` before you delete that",
            why.message
        ))
    };
    let old = shards_in(member, &member.store).await.inspect_err(uncompared).unwrap_or_default();
    let new = shards_in(member, moved).await?;
    match old.difference(&new).count() {
        0 => Ok(()),
        missing => Err(Error::failure(format!(
            "{moved} lacks {} of {}; finish the copy first. Nothing was changed",
            count(missing as u64, "file"),
            member.store
        ))),
    }
}

/// The names and lengths of the shard files.
async fn shards_in(member: &Member, store: &Store) -> Result<BTreeSet<(String, Option<u64>)>, Error> {
    let disk = store.open().await?;
    let mut shards = BTreeSet::new();
    for node in &member.nodes {
        for dir in shard_dirs(disk.as_ref(), &node.prefix).await.map_err(Error::failure)? {
            let names = disk.list_sized(&dir).await.map_err(Error::failure)?;
            // macOS adds a `._NAME` to each file on a share.
            shards.extend(
                names.into_iter().filter(|(name, _)| name.ends_with(".shard") && !name.starts_with('.')),
            );
        }
    }
    Ok(shards)
}

/// Tests each store that is now reached differently than in `saved`. The variables of this shell may
/// be meant for another store, so the saved ones stay if they fail.
pub(crate) async fn confirm(dir: &Path, saved: &[Member], state: &mut State) -> Result<(), Error> {
    for (Member { store: old, label, .. }, member) in saved.iter().zip(&mut state.stores) {
        let new = member.store.clone();
        if new.is_reached_like(old) {
            continue;
        }
        let Err(why) = test(dir, member, &new).await else { continue };
        let credentials = new.credentials.clone().or(old.credentials.clone());
        let kept = Store { variables: old.variables.clone(), credentials, ..new.clone() };
        if !kept.is_reached_like(old) && (kept == new || test(dir, member, &kept).await.is_err()) {
            return Err(Error::failure(format!("store {label}: {}; nothing was changed", why.message)));
        }
        warn(&format!(
            "store {label} keeps its saved keys, because this shell's variables fail: {}",
            why.message
        ));
        member.store = kept;
    }
    Ok(())
}

async fn test(dir: &Path, member: &Member, store: &Store) -> Result<(), Error> {
    if has_markers(dir, member, store).await? == Some(false) {
        return Err(Error::failure(format!("{store} does not have this store's files there")));
    }
    probe::write_to(store, &[]).await
}

/// Whether `store` has the ownership markers of the member's nodes. `None` if they have never run.
pub(super) async fn has_markers(dir: &Path, member: &Member, store: &Store) -> Result<Option<bool>, Error> {
    let disk = store.open().await?;
    let mut found = Vec::new();
    for node in &member.nodes {
        let data_dir = RealDisk::new(layout::data_dir(dir, &node.name));
        found.extend(is_store_of(&data_dir, disk.as_ref(), &node.prefix).await.map_err(Error::failure)?);
    }
    Ok(found.into_iter().min())
}
