//! Finds the shards of a repository that this node's store still holds although no pack names them.

use crate::catalogue::View;
use crate::maintain::context::NodeContext;
use crate::maintain::gc::orphans::{Classifier, first_seen_ms};
use crate::store::id_of_path;
use crate::store::orphans::Origin;
use crate::worker::WorkFailed;
use farshore_bucket::versioned::{Version, VersionedBucket};
use farshore_core::catalogue::Condemned;
use farshore_core::id::{RepoId, ShardId};
use farshore_core::limits::{PAGE_ROWS_MAX, UNEXPLAINED_KEEP_MS};
use farshore_core::shard::{SHARD_HEADER_BYTES, ShardHeader};
use farshore_proto::wire::Remnants;

/// Lists the store, and the old versions in an S3 bucket.
pub(super) async fn find(ctx: &NodeContext, repo: RepoId) -> Result<Remnants, WorkFailed> {
    let view = ctx.confirmed_view().await?;
    // The caller polls until the sweep is done, and a listing costs requests.
    let indexed = count(ctx, &view, repo).await?;
    if indexed.unswept > 0 {
        return Ok(indexed);
    }
    ctx.store.list_files().await?;
    let mut found = count(ctx, &view, repo).await?;
    if let Some(bucket) = ctx.store.object_locks.bucket.get() {
        // A server without versioning may reject the question.
        if bucket.period().is_some() || bucket.is_versioning_enabled().await.unwrap_or(false) {
            found.versions_until_ms = versions_until_ms(bucket, &view, repo).await?;
        }
    }
    Ok(found)
}

/// Counts the remnants in the store's index.
async fn count(ctx: &NodeContext, view: &View, repo: RepoId) -> Result<Remnants, WorkFailed> {
    let mut found = Remnants::default();
    let mut after = None;
    while let Some(last) = count_page(ctx, view, repo, after, &mut found)? {
        after = Some(last);
        tokio::task::yield_now().await;
    }
    Ok(found)
}

/// Returns the last shard of the page.
fn count_page(
    ctx: &NodeContext,
    view: &View,
    repo: RepoId,
    after: Option<ShardId>,
    found: &mut Remnants,
) -> Result<Option<ShardId>, WorkFailed> {
    let page = ctx.store.list(after, PAGE_ROWS_MAX)?;
    let classifier = Classifier::new(&ctx.store, view, ctx.own.id);
    for (shard, entry) in page.iter().filter(|(_, entry)| entry.repo == repo) {
        if view.pack_of_stripe(shard.stripe)?.is_some() {
            continue;
        }
        if view.is_condemned(Condemned { node: ctx.own.id, shard: *shard })? {
            found.unswept += 1;
        } else if classifier.origin(*shard, entry)?.is_none_or(|origin| origin == Origin::Ours) {
            found.uncommitted += 1;
        } else {
            let since_ms =
                ctx.store.orphans.get(*shard)?.map_or_else(|| first_seen_ms(ctx, view), |note| note.since_ms);
            found.unexplained_until_ms = found.unexplained_until_ms.max(Some(since_ms + UNEXPLAINED_KEEP_MS));
        }
    }
    Ok(page.last().map(|(shard, _)| *shard))
}

/// When the lock of the last old version of a deleted shard ends, or 0 in a store without locks.
async fn versions_until_ms(
    bucket: &VersionedBucket,
    view: &View,
    repo: RepoId,
) -> Result<Option<u64>, WorkFailed> {
    let mut listing = bucket.list("");
    let mut latest = None;
    while let Some(names) = listing.next_page().await? {
        for (name, versions) in names {
            let (Some(shard), [old @ .., current]) = (id_of_path(&name), &versions[..]) else { continue };
            let until_ms =
                Some(bucket.active_period().map_or(0, |period| period.until_ms(current.created_ms)));
            if until_ms > latest
                && view.pack_of_stripe(shard.stripe)?.is_none()
                && belongs_to(bucket, &name, old, repo).await?
            {
                latest = until_ms;
            }
        }
    }
    Ok(latest)
}

/// Only its header tells a repository's shard from that of another, or of a catalogue export.
async fn belongs_to(
    bucket: &VersionedBucket,
    name: &str,
    versions: &[Version],
    repo: RepoId,
) -> Result<bool, WorkFailed> {
    for version in versions.iter().filter(|version| version.size >= Some(SHARD_HEADER_BYTES as u64)) {
        match bucket.read(name, &version.id, 0..SHARD_HEADER_BYTES as u64).await {
            Ok(bytes) if ShardHeader::decode(&bytes).is_ok_and(|header| header.repo == repo) => {
                return Ok(true);
            }
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(error.into()),
            _ => {}
        }
    }
    Ok(false)
}
