//! Tests stores before a cluster relies on them.

use crate::error::Error;
use crate::process::warn;
use crate::provision::object_lock;
use crate::store::Store;
use crate::stores::nodes_of;
use farshore_core::host::real::OsEntropy;
use farshore_core::host::{Disk, DiskFull, publish, random};
use farshore_core::os;
use farshore_core::topology::Region;
use farshore_node::disk::RealDisk;
use farshore_node::disk::bucket::BucketDisk;
use farshore_node::offline::NodeDir;
use futures_util::future::join_all;
use std::io;
use std::path::Path;
use std::time::Duration;

/// A disk may have to spin up.
const DIRECTORY_WAIT: Duration = Duration::from_secs(60);

/// Lists each store and returns the node directories that it has. Writes nothing.
pub(crate) async fn inspect(stores: &[(Region, Store)]) -> Result<Vec<Vec<NodeDir>>, Error> {
    let inspected = stores.iter().map(|(_, store)| nodes_of_writable(store));
    all_or_every_failure(stores, join_all(inspected).await)
}

async fn nodes_of_writable(store: &Store) -> Result<Vec<NodeDir>, Error> {
    let nodes = nodes_of(store).await;
    let Some(Err(error)) = store.is_directory().then(|| check_writable(Path::new(&store.location))) else {
        return nodes;
    };
    let advice = match nodes.is_ok_and(|nodes| !nodes.is_empty()) {
        true => {
            ". Make it writable, or give a copy of it; `farshore restore --all --store` reads it as it is"
        }
        false => "",
    };
    Err(Error::failure(format!("{}{advice}", error.message)))
}

/// Tests one store for a user who is waiting. Returns whether it holds shards already.
pub async fn test(store: &Store) -> Result<bool, Error> {
    if !nodes_of_writable(store).await?.is_empty() {
        return Ok(true);
    }
    match store.is_directory() {
        true => try_directory(Path::new(&store.location)).await?,
        false => write_to(store, &[]).await?,
    }
    Ok(false)
}

/// Writes to each store, and refuses two that turn out to be one place.
pub async fn try_writing(stores: &[(Region, Store)]) -> Result<(), Error> {
    let tried = stores.iter().enumerate().map(async |(at, (_, store))| match store.is_directory() {
        true => try_directory(Path::new(&store.location)).await,
        false => write_to(store, &[&stores[..at], &stores[at + 1..]].concat()).await,
    });
    all_or_every_failure(stores, join_all(tried).await).map(drop)
}

/// Writes, reads and deletes a small object in a remote store. It must not appear in the `others`. Also
/// tests its locks, if it is to have any.
pub(crate) async fn write_to(store: &Store, others: &[(Region, Store)]) -> Result<(), Error> {
    let env = store.environment()?;
    let Some(remote) = store.remote(&env) else { return Ok(()) };
    let disk = BucketDisk::connect(&remote, &env).await.map_err(Error::failure)?;
    let name = probe_name();
    disk.put_like_data(&name, name.clone().into()).await.map_err(Error::failure)?;
    let read = disk.read(&name, 0, name.len()).await;
    let seen = join_all(others.iter().map(|(_, other)| sees(other, store, &name))).await;
    let rewritten = rewrite(&disk, &name).await;
    disk.remove(&name).await.map_err(Error::failure)?;
    if read.map_err(Error::failure)? != name {
        return Err(Error::failure("it returns other bytes than were written"));
    }
    rewritten?;
    if let Some(((other, _), _)) = others.iter().zip(seen).find(|(_, is_seen)| *is_seen) {
        return Err(Error::failure(format!(
            "{store} overlaps the store of {other}; give each a place of its own"
        )));
    }
    if let Some(bucket) = disk.versioned() {
        object_lock::prove(&bucket).await?.iter().for_each(|warning| warn(&format!("{store}: {warning}")));
    }
    Ok(())
}

/// Why a remote store, or a directory that is full, does not take even a small file.
pub(crate) async fn refusal(store: &Store) -> Option<io::Error> {
    let disk = store.open().await.ok().filter(|_| store.absence().is_none())?;
    let name = probe_name();
    let written = disk.replace_slot(&name, b"probe").await;
    let _ = disk.remove(&name).await;
    written.err().filter(|why| !store.is_directory() || DiskFull::is(why))
}

pub(super) fn probe_name() -> String {
    format!("probe-{:016x}", u64::from_le_bytes(random(&OsEntropy)))
}

/// Changes a file as a node changes its ownership marker.
async fn rewrite(disk: &dyn Disk, name: &str) -> Result<(), Error> {
    let failed = |why: io::Error| Error::failure(format!("cannot change a file in place: {why}"));
    disk.write_slot(name, 0, b"P").await.map_err(failed)?;
    match disk.read(name, 0, 5).await.map_err(failed)? == "Probe" {
        true => Ok(()),
        false => Err(failed(io::Error::other("it returns other bytes than were written"))),
    }
}

/// Does to a directory, or to the one that it would be created in, what a node will do.
pub(super) async fn try_directory(dir: &Path) -> Result<(), Error> {
    let root = nearest_existing(dir).join(probe_name());
    let disk = RealDisk::new(&root);
    let store = async {
        tokio::fs::create_dir(&root).await?;
        let mut file = disk.create("tmp/shard").await?;
        file.append("probe".into()).await?;
        publish(&disk, file, "tmp/shard", "00/shard").await
    };
    let tried = async {
        let used = match store.await {
            Ok(()) => rewrite(&disk, "00/shard").await.map_err(|error| {
                Error::failure(format!(
                    "{}; for a mount of rclone, give rclone:REMOTE:PATH instead",
                    error.message
                ))
            }),
            Err(why) => Err(Error::failure(format!("cannot store a file: {why}"))),
        };
        let removed = tokio::fs::remove_dir_all(&root).await;
        used.and(removed.map_err(|why| Error::failure(format!("cannot remove {}: {why}", root.display()))))
    };
    let hung = |_| Error::failure(format!("{} does not answer", dir.display()));
    tokio::time::timeout(DIRECTORY_WAIT, tried).await.map_err(hung)?
}

fn nearest_existing(dir: &Path) -> &Path {
    dir.ancestors().find(|path| path.symlink_metadata().is_ok()).unwrap_or(dir)
}

/// Whether `other` has a file that was written to `store`.
async fn sees(other: &Store, store: &Store, name: &str) -> bool {
    let between = Path::new(&store.location).strip_prefix(&other.location).unwrap_or(Path::new(""));
    let Ok(disk) = other.open().await else { return false };
    matches!(disk.len(&between.join(name).to_string_lossy()).await, Ok(Some(_)))
}

fn all_or_every_failure<T>(
    stores: &[(Region, Store)],
    results: Vec<Result<T, Error>>,
) -> Result<Vec<T>, Error> {
    let failed =
        stores.iter().zip(&results).filter_map(|((label, _), result)| Some((label, result.as_ref().err()?)));
    let failed: Vec<String> =
        failed.map(|(label, error)| format!("store {label}: {}", error.message)).collect();
    if failed.is_empty() {
        return Ok(results.into_iter().flatten().collect());
    }
    Err(Error::failure(format!("{}; nothing was changed", failed.join("; "))))
}

/// Checks the directory, or the one that it would be created in.
fn check_writable(dir: &Path) -> Result<(), Error> {
    let existing = nearest_existing(dir);
    if !existing.is_dir() {
        return Err(Error::failure(format!("{} is not a directory", existing.display())));
    }
    os::check_writable(existing)
        .map_err(|why| Error::failure(format!("cannot write to {}: {why}", existing.display())))
}
