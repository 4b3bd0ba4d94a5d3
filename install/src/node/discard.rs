//! Takes back a node that was installed, but has never become part of a working cluster.

use super::bucket;
use super::installed::{self, Installed};
use super::systemd::Unit;
use crate::exit::Exit;
use farshore_core::catalogue::EXPORT_REPO;
use farshore_core::host::Disk;
use farshore_core::shard::{SHARD_HEADER_BYTES, ShardHeader};
use farshore_node::disk::{RealDisk, SHARDS_DIR};
use farshore_sdk::store::Store;
use farshore_sdk::up::{note, rescue};
use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

/// What a node writes into its data directory. Other files are the user's.
const DATA: &[&str] = &[
    "catalogue",
    "raft",
    "index",
    "identity",
    "place",
    "lock-proven",
    "notify.json",
    SHARDS_DIR,
    note::FILE,
    rescue::FILES[0].0,
    rescue::FILES[1].0,
];

/// Deletes the node that is configured in `dir`, and returns true. One with a shard of a backup is only
/// uninstalled.
pub(crate) async fn discard(dir: &Path) -> Result<bool, Exit> {
    let node = Installed::read(dir.into())?;
    let data_dir = node.parsed()?.data_dir;
    Unit::of(dir).control("stop")?;
    let local = disposable_files(&RealDisk::new(&data_dir)).await.map_err(Exit::failure)?;
    let bucket = claimed_bucket(&node).await;
    let remote = match &bucket {
        Some(bucket) => disposable_files(&**bucket).await.map_err(Exit::failure)?,
        None => Some(Vec::new()),
    };
    let Some(names) = local.and(remote) else { return installed::uninstall(dir).map(|()| false) };
    for (bucket, name) in bucket.iter().cycle().zip(names.iter().map(String::as_str).chain(["owner"])) {
        bucket.remove(name).await.map_err(Exit::failure)?;
    }
    remove_all(&data_dir, DATA.iter().copied())?;
    Unit::of(dir).remove()?;
    let keys = node.keys.unwrap_or_default().to_files(dir);
    let names = ["node.toml", "node.key", "node.pem", "ca.pem", "bootstrap.json", "bootstrap.done"];
    remove_all(dir, names.into_iter().chain(keys.iter().map(|(name, _)| &**name))).map(|()| true)
}

/// A bucket that cannot be read may be why the node has failed. It is left as it is.
async fn claimed_bucket(node: &Installed) -> Option<Arc<dyn Disk>> {
    let store = bucket::of_config(&node.config).ok()??;
    let disk = Store { variables: bucket::environment(&node.dir).ok()?.0, ..store }.open().await.ok()?;
    bucket::is_owned_by(&*disk, &[node.id().ok()?]).await.ok()?.then_some(disk)
}

/// The files in the directory of the shards, unless one may be part of a backup.
async fn disposable_files(disk: &dyn Disk) -> io::Result<Option<Vec<String>>> {
    let mut pending = vec![format!("{SHARDS_DIR}/")];
    let mut files = Vec::new();
    while let Some(path) = pending.pop() {
        match path.strip_suffix('/') {
            Some(dir) => pending.extend(disk.list(dir).await?.iter().map(|name| format!("{path}{name}"))),
            None if path.ends_with(".shard") && !is_of_export(disk, &path).await? => return Ok(None),
            None => files.push(path),
        }
    }
    Ok(Some(files))
}

/// Even a cluster without a repository exports its catalogue.
async fn is_of_export(disk: &dyn Disk, path: &str) -> io::Result<bool> {
    let (_, head) = disk.open(path, SHARD_HEADER_BYTES).await?.unwrap_or_default();
    Ok(ShardHeader::decode(&head).is_ok_and(|header| header.repo == EXPORT_REPO))
}

/// Also removes the directory, if that leaves it empty and it is no mount point.
pub(crate) fn remove_all<'a>(dir: &Path, names: impl Iterator<Item = &'a str>) -> Result<(), Exit> {
    for path in names.map(|name| dir.join(name)).filter(|path| path.exists()) {
        let removed = if path.is_dir() { fs_err::remove_dir_all(&path) } else { fs_err::remove_file(&path) };
        removed.map_err(Exit::failure)?;
    }
    let _ = fs::remove_dir(dir);
    Ok(())
}

#[cfg(test)]
#[tokio::test]
async fn one_shard_saves_a_node() {
    let dir = tempfile::tempdir().unwrap();
    let disk = RealDisk::new(dir.path());
    assert_eq!(disposable_files(&disk).await.unwrap(), Some(Vec::new()));
    fs::create_dir_all(dir.path().join("shards/00")).unwrap();
    fs::write(dir.path().join("shards/00/x.shard"), "").unwrap();
    assert_eq!(disposable_files(&disk).await.unwrap(), None);
}
