//! Finds the nodes' shard directories in a store, and the cluster that they belong to.

use crate::store::{SHARDS_DIR, file_name, id_of_name};
use farshore_core::host::Disk;
use farshore_core::id::{ClusterId, ShardId};
use farshore_core::limits::NODES_MAX;
use farshore_core::shard::{SHARD_HEADER_BYTES, ShardHeader};
use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::sync::Arc;

/// How many shards [`clusters_in`] looks at. One foreign or corrupt shard must not decide.
const SAMPLED_SHARDS: usize = 8;

/// The place of one node's `shards` directory.
#[derive(Clone)]
pub struct NodeDir {
    /// The store, as messages name it.
    pub store: String,
    /// The files of the store.
    pub disk: Arc<dyn Disk>,
    /// The node's directory in the store with a trailing `/`, or empty for the store itself.
    pub prefix: String,
}

/// The prefixes of the nodes in a store: the store itself if it is a node's, otherwise those of its
/// subdirectories that are.
pub async fn find_nodes(disk: &dyn Disk) -> io::Result<Vec<String>> {
    for name in disk.list(SHARDS_DIR).await? {
        // Some servers still list a directory whose objects all have delete markers.
        let is_file_or_filled = match name.strip_suffix('/') {
            Some(dir) => !disk.list(&format!("{SHARDS_DIR}/{dir}")).await.is_ok_and(|names| names.is_empty()),
            None => true,
        };
        if is_file_or_filled {
            return Ok(vec![String::new()]);
        }
    }
    let mut found = Vec::new();
    for prefix in disk.list("").await?.into_iter().filter(|name| name.ends_with('/')).take(NODES_MAX) {
        match disk.list(&format!("{prefix}{SHARDS_DIR}")).await {
            Ok(names) if names.is_empty() => {}
            Ok(_) => found.push(prefix),
            // A file system's `lost+found` is closed to users.
            Err(why) if why.kind() == ErrorKind::PermissionDenied && prefix == "lost+found/" => {}
            Err(why) => return Err(why),
        }
    }
    Ok(found)
}

/// The clusters that the first few readable shards below `prefix` belong to.
pub async fn clusters_in(disk: &dyn Disk, prefix: &str) -> io::Result<BTreeSet<ClusterId>> {
    let (mut clusters, mut left) = (BTreeSet::new(), SAMPLED_SHARDS);
    for dir in shard_dirs(disk, prefix).await? {
        for id in disk.list(&dir).await?.iter().filter_map(|name| id_of_name(name)).take(left) {
            left -= 1;
            let bytes = disk.read(&path_of(prefix, id), 0, SHARD_HEADER_BYTES).await.unwrap_or_default();
            clusters.extend(ShardHeader::decode(&bytes).ok().map(|header| header.cluster));
        }
        if left == 0 {
            break;
        }
    }
    Ok(clusters)
}

/// The directories that hold a node's shards.
pub(super) async fn shard_dirs(disk: &dyn Disk, prefix: &str) -> io::Result<Vec<String>> {
    let names = disk.list(&format!("{prefix}{SHARDS_DIR}")).await?;
    let names = names.iter().filter_map(|name| name.strip_suffix('/'));
    let hex = names.filter(|name| name.len() == 2 && u8::from_str_radix(name, 16).is_ok());
    Ok(hex.map(|name| format!("{prefix}{SHARDS_DIR}/{name}")).collect())
}

pub(super) fn path_of(prefix: &str, id: ShardId) -> String {
    format!("{prefix}{}", file_name(id))
}
