//! Makes an earlier state of the stores the current one, so that a cluster can be recovered from it.
//! It deletes no data, so it can be repeated, also for another time.

use super::disk::AsOfDisk;
use super::{PastStore, shard_at, split_prefix};
use crate::offline::discover::path_of;
use crate::offline::shards::list_node;
use crate::offline::{NodeDir, Offline, clusters_in};
use crate::store::fence;
use crate::store::object_locks::{TOMBSTONE, is_tombstone};
use farshore_bucket::versioned::{Version, VersionedBucket};
use farshore_core::host::{Entropy, dir_of};
use farshore_core::id::{ShardId, StripeId};
use futures_util::future::try_join_all;
use futures_util::stream::{self, TryStreamExt};
use std::collections::BTreeSet;
use std::io;

/// In a store without versions, later shards are moved into this directory of their node.
pub const ROLLED_BACK_DIR: &str = "rolled-back";

/// Names that are handled concurrently in one store.
const NAMES_IN_FLIGHT: usize = 32;

/// A rollback that has been checked, and has not changed anything yet.
pub struct Rollback<'a> {
    stores: &'a [PastStore],
    offline: &'a Offline,
}

impl<'a> Rollback<'a> {
    /// Checks that the stores can be rolled back to `offline`, which was opened from them.
    pub async fn prepare(stores: &'a [PastStore], offline: &'a Offline) -> io::Result<Self> {
        let rollback = Rollback { stores, offline };
        let mut related = BTreeSet::new();
        let mut others = Vec::new();
        for store in stores {
            if let Some(past) = &store.past
                && !past.bucket.is_versioning_enabled().await?
            {
                return Err(refusal(store, "has versioning suspended; enable it again"));
            }
            let stripes = stripes_in(store).await?;
            if store.nodes.is_empty() && !stripes.is_empty() {
                return Err(refusal(
                    store,
                    "got its shards after that time; leave it out, or give an empty prefix",
                ));
            }
            if rollback.is_own(store, &stripes).await? {
                related.extend(stripes)
            } else {
                others.push((store, stripes))
            }
        }
        // A cluster that was planted in our buckets may have been planted in a directory too.
        match others.iter().find(|(_, stripes)| stripes.is_disjoint(&related)) {
            Some((store, _)) => {
                Err(refusal(store, "belongs to another cluster; leave it out, or give an empty place"))
            }
            None => Ok(rollback),
        }
    }

    async fn is_own(&self, store: &PastStore, stripes: &BTreeSet<StripeId>) -> io::Result<bool> {
        let mut clusters = BTreeSet::new();
        for node in &store.nodes {
            clusters.extend(clusters_in(node.disk.as_ref(), &node.prefix).await?);
        }
        let is_needed = |stripe: &StripeId| self.offline.needs(*stripe).unwrap_or(false);
        Ok(clusters.is_empty() || clusters.contains(&self.offline.cluster) || stripes.iter().any(is_needed))
    }

    /// Fences off the cluster that uses the stores, and rolls them back. Returns the names of the stores
    /// in which shards were moved to [`ROLLED_BACK_DIR`].
    pub async fn run(&self, entropy: &dyn Entropy) -> io::Result<Vec<&'a str>> {
        let nodes = self.stores.iter().flat_map(|store| store.nodes.iter().map(move |node| (store, node)));
        try_join_all(nodes.map(|(store, node)| fence(store.current.as_ref(), &node.prefix, entropy))).await?;
        let each = self.stores.iter().map(async |store| match &store.past {
            Some(past) => self.roll_back_bucket(store, past).await.map(|()| None),
            None => Ok(self.move_later_shards(store).await?.then_some(store.name.as_str())),
        });
        Ok(try_join_all(each).await?.into_iter().flatten().collect())
    }

    /// Lists the bucket again, because the fenced cluster may have written since.
    async fn roll_back_bucket(&self, store: &PastStore, past: &AsOfDisk) -> io::Result<()> {
        let is_node = |prefix: &str| store.nodes.iter().any(|node| node.prefix == prefix);
        let names = stream::iter(past.bucket.list("").collect().await?.into_iter().map(Ok));
        let each = names.try_for_each_concurrent(NAMES_IN_FLIGHT, async |(name, versions)| {
            // A store that is one node's prefix does not own its other subdirectories.
            let prefix = split_prefix(&name).filter(|(prefix, _)| prefix.is_empty() || !is_node(""));
            let is_in_node = store.nodes.iter().any(|node| name.starts_with(&node.prefix));
            match (prefix, shard_at(&name)) {
                (Some((prefix, _)), Some((_, id))) if is_node(prefix) => {
                    self.roll_back_shard(past, &name, id, &versions).await
                }
                // The shards and the marker of a planted node.
                (Some(_), Some(_)) => bury(&past.bucket, &name, &versions).await,
                (Some((prefix, _)), None) if !is_node(prefix) => hide(&past.bucket, &name, &versions).await,
                _ if is_in_node && breaks_listings(&name) => hide(&past.bucket, &name, &versions).await,
                _ => Ok(()),
            }
        });
        each.await
    }

    async fn roll_back_shard(
        &self,
        past: &AsOfDisk,
        name: &str,
        id: ShardId,
        versions: &[Version],
    ) -> io::Result<()> {
        let bucket = &past.bucket;
        let is_needed = self.offline.needs(id.stripe).map_err(io::Error::other)?;
        let wanted = past.resolve(name).await?.filter(|_| is_needed || !past.is_rolled_back(versions));
        let Some(wanted) = wanted else { return bury(bucket, name, versions).await };
        let was_current = past.earlier(versions).next_back().is_some_and(|version| version.size.is_some());
        if was_current || is_needed {
            make_current(bucket, name, &wanted, versions).await
        } else {
            hide(bucket, name, versions).await
        }
    }

    /// Moves away the shards that the earlier state does not have. Returns whether there were any.
    async fn move_later_shards(&self, store: &PastStore) -> io::Result<bool> {
        let disk = &store.current;
        let mut changed = BTreeSet::new();
        let earlier = super::written_stripes(self.stores);
        for node in &store.nodes {
            for id in shards_of(node).await? {
                if !earlier.contains_key(&id.stripe)
                    && !self.offline.needs(id.stripe).map_err(io::Error::other)?
                {
                    let [from, to] = [&node.prefix, &format!("{}{ROLLED_BACK_DIR}/", node.prefix)]
                        .map(|prefix| path_of(prefix, id));
                    disk.rename(&from, &to).await?;
                    changed.extend([&from, &to].map(|name| dir_of(name).to_owned()));
                }
            }
        }
        for dir in &changed {
            disk.sync_dir(dir).await?;
        }
        Ok(!changed.is_empty())
    }
}

/// Removes delete markers if that is enough, because a copy is billed beside its original.
async fn make_current(
    bucket: &VersionedBucket,
    name: &str,
    wanted: &Version,
    versions: &[Version],
) -> io::Result<()> {
    let top = versions.iter().rposition(|version| version.size.is_some());
    let Some(top) = top.filter(|at| versions[*at].has_bytes_of(wanted)) else {
        return bucket.copy(name, wanted).await;
    };
    for marker in &versions[top + 1..] {
        if !bucket.delete(name, &marker.id).await? {
            return bucket.copy(name, wanted).await;
        }
    }
    Ok(())
}

/// Hides a shard under a tombstone.
async fn bury(bucket: &VersionedBucket, name: &str, versions: &[Version]) -> io::Result<()> {
    if versions.iter().rfind(|version| version.size.is_some()).is_none_or(is_tombstone) {
        return hide(bucket, name, versions).await;
    }
    bucket.put(name, TOMBSTONE.into()).await?;
    bucket.hide(name).await
}

/// A node cannot list a directory that has such a name.
fn breaks_listings(name: &str) -> bool {
    name.contains("//")
        || name.contains(char::is_control)
        || name.split('/').any(|part| part == "." || part == "..")
}

async fn hide(bucket: &VersionedBucket, name: &str, versions: &[Version]) -> io::Result<()> {
    if versions.last().is_some_and(|current| current.size.is_some()) {
        bucket.hide(name).await
    } else {
        Ok(())
    }
}

/// The stripes that a store has, at any time.
async fn stripes_in(store: &PastStore) -> io::Result<BTreeSet<StripeId>> {
    Ok(match &store.past {
        Some(past) => past.versions.keys().filter_map(|name| Some(shard_at(name)?.1.stripe)).collect(),
        None => try_join_all(store.nodes.iter().map(shards_of))
            .await?
            .iter()
            .flatten()
            .map(|id| id.stripe)
            .collect(),
    })
}

async fn shards_of(node: &NodeDir) -> io::Result<Vec<ShardId>> {
    let (shards, listed) = list_node(node).await;
    listed.map(|()| shards.into_iter().map(|(id, _)| id).collect())
}

fn refusal(store: &PastStore, why: &str) -> io::Error {
    io::Error::other(format!("{} {why}. Nothing was changed", store.name))
}
