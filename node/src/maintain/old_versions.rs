//! Deletes the old versions that a bucket without the `lock` option has kept, as under a default retention
//! or a key that may not delete them. It lists them daily, if the bucket is versioned.
//!
//! A shard's versions go only once it is hidden and the catalogue has no use for it. Those of a shard that
//! somebody else has hidden may be its last copy.

use crate::catalogue::View;
use crate::disk::bucket::OWNER;
use crate::maintain::context::NodeContext;
use crate::store::old_versions::OldVersions;
use crate::store::{SHARDS_DIR, id_of_path};
use crate::worker::WorkFailed;
use farshore_bucket::versioned::{Version, VersionedBucket, Versions};
use farshore_core::id::ShardId;
use farshore_core::limits::STORE_LISTING_MS;

/// The oldest versions go first. After so many refusals, the rest of a page is not tried.
const REFUSALS_MAX: usize = 3;

/// Deletes what the bucket allows by now, and records the size of the rest.
pub(super) async fn delete_if_due(ctx: &NodeContext) -> Result<(), WorkFailed> {
    let bucket = ctx.store.object_locks.bucket.get();
    let Some(bucket) = bucket.filter(|bucket| bucket.has_versions() && bucket.period().is_none()) else {
        return Ok(());
    };
    let listed_ms = ctx.host.clock.now_ms();
    if listed_ms.abs_diff(ctx.store.old_versions().listed_ms) < STORE_LISTING_MS || ctx.is_deletion_paused() {
        return Ok(());
    }
    // A key that may not list versions is no failure. The count of refused deletions then stands.
    let left = delete_all(ctx, bucket).await.inspect_err(|why| tracing::info!(%why, "old versions stay"));
    let bytes = left.unwrap_or_else(|_| ctx.store.old_versions().bytes);
    Ok(ctx.store.set_old_versions(OldVersions { bytes, listed_ms })?)
}

/// Returns the bytes that are left.
async fn delete_all(ctx: &NodeContext, bucket: &VersionedBucket) -> Result<u64, WorkFailed> {
    let mut listing = bucket.list("");
    let mut left = 0;
    while let Some(names) = listing.next_page().await? {
        let mut garbage = find_garbage(ctx, &ctx.confirmed_view().await?, &names)?;
        garbage.sort_by_key(|(_, versions)| versions[0].created_ms);
        let mut refusals = 0;
        for (name, versions) in garbage {
            let deleted =
                if refusals < REFUSALS_MAX { delete(ctx, bucket, name, versions).await? } else { 0 };
            refusals += usize::from(deleted < versions.len());
            left += versions[deleted..].iter().filter_map(|version| version.size).sum::<u64>();
        }
    }
    Ok(left)
}

/// The versions and markers that may go, by name.
fn find_garbage<'a>(
    ctx: &NodeContext,
    view: &View,
    names: &'a Versions,
) -> Result<Vec<(&'a str, &'a [Version])>, WorkFailed> {
    let exported = view.exported_stripes()?;
    let is_needed = |shard: ShardId| -> Result<bool, WorkFailed> {
        let pack = view.pack_of_stripe(shard.stripe)?;
        let is_replaced = |node| node != ctx.own.id;
        let is_of_pack = pack.is_some_and(|pack| {
            !pack
                .stripe
                .shards
                .get(usize::from(shard.index))
                .and_then(|record| record.node)
                .is_some_and(is_replaced)
        });
        Ok(is_of_pack || exported.contains(&shard.stripe) || ctx.store.entry(shard)?.is_some())
    };
    let mut garbage = Vec::new();
    for (name, versions) in names {
        let Some((current, old)) = versions.split_last() else { continue };
        let is_marker = name == OWNER || name.split_once('/').is_some_and(|(dir, _)| dir == SHARDS_DIR);
        match id_of_path(name) {
            Some(shard) if current.size.is_none() && !is_needed(shard)? => {
                garbage.push((&**name, &versions[..]))
            }
            None if is_marker && current.size.is_some() && !old.is_empty() => garbage.push((&**name, old)),
            _ => {}
        }
    }
    Ok(garbage)
}

/// Deletes from the oldest up, so that no hidden version becomes current. Returns how many have gone.
async fn delete(
    ctx: &NodeContext,
    bucket: &VersionedBucket,
    name: &str,
    versions: &[Version],
) -> Result<usize, WorkFailed> {
    for (deleted, version) in versions.iter().enumerate() {
        ctx.store.check_may_delete().await?;
        if !bucket.delete(name, &version.id).await? {
            return Ok(deleted);
        }
    }
    Ok(versions.len())
}
