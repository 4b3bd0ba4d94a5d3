//! Finds the nodes' shard directories in a store, and the cluster that they belong to.

use crate::disk::is_shard_dir;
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

/// What a store's folders have turned out to be.
#[derive(Debug, Default)]
pub struct Survey {
    /// The prefixes of the nodes: the store itself if it is a node's, otherwise those of its
    /// subdirectories that are.
    pub nodes: Vec<String>,
    /// The subdirectories that cannot be listed, such as another user's trash.
    pub unreadable: Vec<(String, io::Error)>,
}

/// Looks for the nodes in a store, which may hold other folders too.
pub async fn survey(disk: &dyn Disk) -> io::Result<Survey> {
    let mut survey = Survey::default();
    match holds_shards(disk, "").await {
        Ok(true) => return Ok(Survey { nodes: vec![String::new()], ..survey }),
        Ok(false) => {}
        Err(why) if why.kind() == ErrorKind::PermissionDenied => {
            survey.unreadable.push((format!("{SHARDS_DIR}/"), why))
        }
        Err(why) => return Err(why),
    }
    let mut prefixes = disk.list("").await?;
    prefixes.retain(|name| name.ends_with('/') && name != "lost+found/");
    prefixes.sort_by_key(|prefix| !is_usual_name(prefix));
    for prefix in prefixes.into_iter().take(NODES_MAX) {
        match holds_shards(disk, &prefix).await {
            Ok(is_node) => survey.nodes.extend(is_node.then_some(prefix)),
            Err(why) => survey.unreadable.push((prefix, why)),
        }
    }
    Ok(survey)
}

/// The prefixes of all nodes in a store. Fails if an unreadable folder may be a node's.
pub async fn find_nodes(disk: &dyn Disk) -> io::Result<Vec<String>> {
    let Survey { nodes, unreadable } = survey(disk).await?;
    let has_usual_names = nodes.iter().any(|prefix| is_usual_name(prefix));
    let may_be_node = |(prefix, why): &(String, io::Error)| {
        let is_foreign =
            why.kind() == ErrorKind::PermissionDenied && prefix.trim_end_matches('/') != SHARDS_DIR;
        is_usual_name(prefix) || !(has_usual_names || is_foreign)
    };
    unreadable.into_iter().find(may_be_node).map_or(Ok(nodes), |(_, why)| Err(why))
}

/// Whether `setup` would name a node's directory so.
fn is_usual_name(prefix: &str) -> bool {
    prefix.strip_prefix("node").is_some_and(|rest| rest.trim_end_matches('/').parse::<u16>().is_ok())
}

async fn holds_shards(disk: &dyn Disk, prefix: &str) -> io::Result<bool> {
    let names = match disk.list(&format!("{prefix}{SHARDS_DIR}")).await {
        Err(why) if why.kind() == ErrorKind::NotADirectory => return Ok(false),
        names => names?,
    };
    if names.iter().any(|name| name == "here") || (is_usual_name(prefix) && !names.is_empty()) {
        return Ok(true);
    }
    // Some servers still list a directory whose objects all have delete markers.
    for dir in dirs_among(&names, prefix) {
        if !disk.list(&dir).await.is_ok_and(|names| names.iter().all(|name| id_of_name(name).is_none())) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The clusters that the first few readable shards below `prefix` belong to.
pub async fn clusters_in(disk: &dyn Disk, prefix: &str) -> io::Result<BTreeSet<ClusterId>> {
    let mut clusters = BTreeSet::new();
    let mut left = SAMPLED_SHARDS;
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
pub async fn shard_dirs(disk: &dyn Disk, prefix: &str) -> io::Result<Vec<String>> {
    Ok(dirs_among(&disk.list(&format!("{prefix}{SHARDS_DIR}")).await?, prefix))
}

fn dirs_among(names: &[String], prefix: &str) -> Vec<String> {
    let hex = names.iter().filter(|name| is_shard_dir(name)).map(|name| name.trim_end_matches('/'));
    hex.map(|name| format!("{prefix}{SHARDS_DIR}/{name}")).collect()
}

pub(super) fn path_of(prefix: &str, id: ShardId) -> String {
    format!("{prefix}{}", file_name(id))
}
