//! Machines that share a store. Each has a folder and a cluster of its own, and one may have the top level.

use super::survey::{nodes_of, unreadable};
use crate::error::Error;
use crate::store::Store;
use farshore_core::topology::Name;
use farshore_node::disk::SHARDS_DIR;
use farshore_node::offline::{clusters_in, survey};
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};

/// The name of the machine that has no folder.
pub const TOP: &str = ".";
/// Further folders of a store are not searched. A machine in one of them can still be named.
const FOLDERS_MAX: usize = 256;

/// Checks the name of a machine's folder.
pub fn parse_name(text: &str) -> Result<String, String> {
    let is_of_node = text.strip_prefix("node").is_some_and(|number| number.parse::<u16>().is_ok());
    match text {
        TOP => Ok(text.into()),
        _ if is_of_node || text == SHARDS_DIR || text.starts_with('.') => {
            Err("stores reserve that name; choose another".into())
        }
        _ => text.parse::<Name>().map(Into::into).map_err(|why| why.to_string()),
    }
}

/// A machine's part of a store. An address that ends with its name is that part already.
pub fn part_of(store: &Store, machine: &str) -> Store {
    let path = store.location.split_once("://").map_or(&*store.location, |(_, path)| path);
    let is_part = path.rsplit_once(['/', ':']).is_some_and(|(_, last)| last == machine);
    if machine == TOP || is_part { store.clone() } else { store.below(machine) }
}

/// The machines that have backups in a store.
pub async fn list(store: &Store) -> Result<BTreeSet<String>, Error> {
    let disk = store.open().await?;
    let nodes = survey(&*disk).await.map_err(|why| unreadable(store, &why))?.nodes;
    let entries = disk.list("").await.map_err(|why| unreadable(store, &why))?;
    let folders = entries
        .iter()
        .filter(|entry| !nodes.contains(entry))
        .filter_map(|entry| parse_name(entry.strip_suffix('/')?).ok());
    let found = join_all(folders.take(FOLDERS_MAX).map(async |name| {
        let entries = disk.list(&name).await.ok()?;
        let node = entries.iter().find(|entry| entry.starts_with("node") && entry.ends_with('/'))?;
        disk.list(&format!("{name}/{node}{SHARDS_DIR}")).await.ok()?.first().map(|_| name)
    }))
    .await;
    Ok(found.into_iter().flatten().chain((!nodes.is_empty()).then(|| TOP.into())).collect())
}

/// The machines in those of the stores that can be read.
pub async fn list_all(stores: &[Store]) -> BTreeSet<String> {
    join_all(stores.iter().map(list)).await.into_iter().flatten().flatten().collect()
}

/// Refuses a machine whose `parts` of the stores are empty, if those hold other machines.
pub async fn check_exists(stores: &[Store], parts: &[Store]) -> Result<(), String> {
    let found = list_all(stores).await;
    match found.is_empty() || list_all(parts).await.contains(TOP) {
        true => Ok(()),
        false => Err(format!("no backups of that machine were found; {}", describe_choice(&found))),
    }
}

/// Refuses an address without backups, and the parent of several stores, whose folders belong to one cluster.
pub async fn check_is_store(store: &Store) -> Result<(), Error> {
    let folders = list(store).await?;
    if folders.is_empty() {
        return Err(Error::failure("it holds no backups"));
    }
    let mut seen = BTreeMap::new();
    if !folders.contains(TOP) {
        for folder in folders.iter() {
            // An unreadable folder may be another machine's.
            let Some(node) = nodes_of(&store.below(folder)).await.unwrap_or_default().pop() else { continue };
            for cluster in clusters_in(&*node.disk, &node.prefix).await.unwrap_or_default() {
                if let Some(other) = seen.insert(cluster, folder) {
                    return Err(Error::failure(format!(
                        "its folders {other} and {folder} are stores; give the address of each"
                    )));
                }
            }
        }
    }
    Ok(())
}

/// A machine's name for a list.
pub fn describe(machine: &str) -> &str {
    if machine == TOP { ". (the first, which has no folder)" } else { machine }
}

/// The advice to name one of these machines.
pub(super) fn describe_choice(machines: &BTreeSet<String>) -> String {
    format!(
        "choose one with --machine: {}",
        Vec::from_iter(machines.iter().map(|name| describe(name))).join(", ")
    )
}

/// The advice for addresses with backups in these folders. The parent of several stores looks like one store of
/// several machines.
pub fn describe_folders(folders: &BTreeSet<String>) -> String {
    format!(
        "the backups are in folders. If several machines share the stores, {}. If each folder is a store, give \
         the address of each",
        describe_choice(folders)
    )
}

#[test]
fn a_folder_is_added_once_and_is_never_that_of_a_node() {
    let part =
        |location: &str| part_of(&Store { location: location.into(), ..Store::default() }, "pc").location;
    assert_eq!(
        ["/x", "/x/pc", "s3://pc", "rclone:a:", "rclone:a:pc"].map(part),
        ["/x/pc", "/x/pc", "s3://pc/pc", "rclone:a:pc", "rclone:a:pc"]
    );
    assert!(["node1", "shards", "..", "a/b", ""].iter().all(|name| parse_name(name).is_err()));
}
