//! Reads stores as they were at an earlier time, from the object versions of their buckets.
//!
//! Only the servers' timestamps decide what is seen, because anyone with the keys can write an export
//! that claims any era. A store without versions supplies shards, but no export of its own.

mod rollback;

mod timeline;

mod disk;

pub use rollback::{ROLLED_BACK_DIR, Rollback};
pub use timeline::{Event, EventKind, timeline};

use super::loader::Loader;
use super::{Forks, NodeDir, Offline, OfflineError, find_nodes, open_among};
use crate::catalogue_rebuild::FoundStripes;
use crate::store::object_locks::is_tombstone;
use crate::store::{SHARDS_DIR, id_of_path};
use disk::AsOfDisk;
use farshore_bucket::versioned::VersionedBucket;
use farshore_core::host::Disk;
use farshore_core::id::{ShardId, StripeId};
use futures_util::future::BoxFuture;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::sync::Arc;

/// How many pages of versions [`has_older_shards`] reads.
const SEARCHED_PAGES: usize = 10;

/// A store as of some time.
pub struct PastStore {
    /// Its node directories at that time.
    pub nodes: Vec<NodeDir>,
    name: String,
    current: Arc<dyn Disk>,
    /// `None` if it has no versions.
    past: Option<Arc<AsOfDisk>>,
}

impl PastStore {
    /// Lists a store. `bucket` is its client if it is in S3. Without a time, every version is seen.
    pub async fn open(
        name: String,
        current: Arc<dyn Disk>,
        bucket: Option<Arc<VersionedBucket>>,
        at_ms: Option<u64>,
    ) -> io::Result<Self> {
        let past = match bucket {
            Some(bucket) => list_versions(bucket, at_ms).await?.map(Arc::new),
            None => None,
        };
        let disk = past.clone().map_or(current.clone(), |past| past as Arc<dyn Disk>);
        let node = |prefix| NodeDir { store: name.clone(), disk: disk.clone(), prefix };
        let prefixes = match &past {
            Some(past) => past.prefixes(),
            None => find_nodes(disk.as_ref()).await?,
        };
        let nodes = prefixes.into_iter().map(node).collect();
        Ok(PastStore { nodes, name, current, past })
    }

    /// Its server's time in Unix milliseconds, if it has versions.
    pub fn now_ms(&self) -> Option<u64> {
        self.past.as_ref()?.bucket.now_ms().ok()
    }

    /// Whether it was rolled back after this time.
    pub fn has_rollback_after(&self, at_ms: u64) -> bool {
        let names =
            self.past.iter().flat_map(|past| &past.versions).filter(|(name, _)| shard_at(name).is_some());
        names
            .flat_map(|(_, versions)| versions)
            .any(|version| is_tombstone(version) && version.created_ms > at_ms)
    }

    /// Whether it has versions. Otherwise it is read as it is now.
    pub fn is_versioned(&self) -> bool {
        self.past.is_some()
    }
}

async fn list_versions(bucket: Arc<VersionedBucket>, at_ms: Option<u64>) -> io::Result<Option<AsOfDisk>> {
    let versions = match bucket.list("").collect().await {
        Err(why) if why.kind() == ErrorKind::Unsupported => return Ok(None),
        listed => listed?,
    };
    let is_versioned = versions.values().flatten().any(|version| !version.is_null())
        || bucket.is_versioning_enabled().await.unwrap_or(false);
    Ok(is_versioned.then(|| AsOfDisk::new(bucket, versions, at_ms)))
}

/// Whether the bucket has versions of shards that are hidden or overwritten.
pub async fn has_older_shards(bucket: &VersionedBucket) -> bool {
    let mut listing = bucket.list("");
    for _ in 0..SEARCHED_PAGES {
        let Ok(Some(page)) = listing.next_page().await else { break };
        let mut shards = page.iter().filter(|(name, _)| shard_at(name).is_some());
        if shards.any(|(_, versions)| versions.iter().rev().skip(1).any(|old| old.size.is_some())) {
            return true;
        }
    }
    false
}

impl Loader {
    /// See [`open`].
    pub fn open_as_of(
        self,
        stores: &[PastStore],
        history: Option<String>,
    ) -> BoxFuture<'static, Result<(Offline, Forks), OfflineError>> {
        let written = written_stripes(stores);
        let select = Box::new(move |stripes: &mut FoundStripes| keep_last_cluster(stripes, &written));
        Box::pin(open_among(all_nodes(stores), history, select, self))
    }
}

fn all_nodes(stores: &[PastStore]) -> Vec<NodeDir> {
    stores.iter().flat_map(|store| store.nodes.clone()).collect()
}

/// The stripes in the versioned stores, and when the first shard of each was written.
fn written_stripes(stores: &[PastStore]) -> BTreeMap<StripeId, u64> {
    let mut written = BTreeMap::new();
    for (_, id, at_ms) in stores.iter().flat_map(|store| &store.past).flat_map(|past| past.shards()) {
        written.entry(id.stripe).and_modify(|first: &mut u64| *first = at_ms.min(*first)).or_insert(at_ms);
    }
    written
}

/// A prefix may have had another cluster before, whose versions remain. Returns a warning if so.
fn keep_last_cluster(stripes: &mut FoundStripes, written: &BTreeMap<StripeId, u64>) -> Option<String> {
    stripes.retain(|stripe, _| written.contains_key(stripe));
    let last = stripes.iter().max_by_key(|(stripe, _)| written[*stripe])?.1.info.cluster;
    let other = stripes.values().map(|found| found.info.cluster).find(|cluster| *cluster != last)?;
    stripes.retain(|_, found| found.info.cluster == last);
    Some(format!("reading cluster {last}; these stores also hold cluster {other}, at an earlier time"))
}

/// Splits a name below a node's `shards` directory into the node's prefix and the rest.
fn split_prefix(name: &str) -> Option<(&str, &str)> {
    let is_in_shards = |rest: &str| rest.split_once('/').is_some_and(|(dir, _)| dir == SHARDS_DIR);
    [0, name.find('/')? + 1].map(|at| name.split_at(at)).into_iter().find(|(_, rest)| is_in_shards(rest))
}

/// The node's prefix and the shard that a name in a store stands for.
fn shard_at(name: &str) -> Option<(&str, ShardId)> {
    split_prefix(name).and_then(|(prefix, rest)| Some((prefix, id_of_path(rest)?)))
}
