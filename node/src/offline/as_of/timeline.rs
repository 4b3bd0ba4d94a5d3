//! Finds the times at which snapshots disappeared from the stores, or shards were tampered with.

use super::{PastStore, all_nodes, shard_at, written_stripes};
use crate::catalogue_rebuild::FoundStripes;
use crate::catalogue_rebuild::branches::Found;
use crate::catalogue_rebuild::chain::Export;
use crate::catalogue_rebuild::newest::Loaded;
use crate::offline::OfflineError;
use crate::offline::search::Search;
use crate::store::object_locks::is_tombstone;
use farshore_core::id::{ClusterId, ShardId, StripeId};
use futures_util::future::BoxFuture;
use std::collections::{BTreeMap, BTreeSet};

/// Changes to shards that follow each other within this time are one event.
const BURST_GAP_MS: u64 = 600_000;

/// Something that happened to the stores.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Event {
    /// When it began by the servers' clocks, in Unix milliseconds.
    pub at_ms: u64,
    /// What happened.
    pub kind: EventKind,
    /// The number of snapshots or shards that it concerns.
    pub count: u64,
    /// The snapshots that the catalogue had afterwards, if the event is an export.
    pub snapshots: Option<u64>,
}

/// The kinds of [`Event`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum EventKind {
    /// The catalogue has fewer snapshots than before.
    SnapshotsRemoved,
    /// A recovery began a new era.
    Recovered,
    /// Another cluster began to use the stores.
    OtherCluster,
    /// Shards got a version with other bytes.
    ShardsOverwritten,
    /// Shards that the catalogue still needed got a delete marker.
    ShardsDeleted,
}

type Timeline = (Vec<Event>, Vec<String>);
type Written = BTreeMap<StripeId, u64>;

/// The events in stores that were opened without a time, the oldest first. Also returns the reasons
/// why some may be missing.
pub fn timeline(stores: &[PastStore]) -> BoxFuture<'_, Result<Timeline, OfflineError>> {
    Box::pin(async move {
        let (mut search, mut doubts) = Search::begin(all_nodes(stores), Default::default()).await;
        // No catalogue is trusted to say which stripes are packs: it may be the attacker's.
        search.inspect_unexplained(None).await?;
        let written = written_stripes(stores);
        let deleted = deleted_shards(stores);
        let mut exports = Vec::new();
        let mut deletions = Vec::new();
        let mut unread = 0;
        for (cluster, stripes) in by_cluster(search.found.clone(), &written) {
            let source = search.source(cluster);
            let assembled = search.assemble(cluster, &stripes).await;
            let found = Found { source, exports: &assembled.exports, stripes: &stripes };
            deletions.extend(needed_deletions(found, &deleted).await?);
            unread += assembled.unread + assembled.gone;
            exports.extend(
                assembled.exports.into_iter().map(|export| (written[&export.parts[0]], cluster, export)),
            );
        }
        if exports.is_empty() {
            return Err(OfflineError::NoExport);
        }
        doubts.extend(
            (unread > 0).then(|| format!("{unread} parts of exports cannot be read from these stores")),
        );
        let mut events = catalogue_events(exports);
        events.extend(bursts(EventKind::ShardsOverwritten, overwrites(stores)));
        events.extend(bursts(EventKind::ShardsDeleted, deletions));
        events.sort();
        Ok((events, doubts))
    })
}

fn by_cluster(stripes: FoundStripes, written: &Written) -> BTreeMap<ClusterId, FoundStripes> {
    let mut clusters = BTreeMap::<ClusterId, FoundStripes>::new();
    for (stripe, found) in stripes.into_iter().filter(|(stripe, _)| written.contains_key(stripe)) {
        clusters.entry(found.info.cluster).or_default().insert(stripe, found);
    }
    clusters
}

/// Compares each export with the one before it in its cluster and era.
fn catalogue_events(mut exports: Vec<(u64, ClusterId, Export)>) -> Vec<Event> {
    exports.sort_by_key(|(at_ms, _, export)| (*at_ms, export.end()));
    let mut events = Vec::new();
    let mut counts = BTreeMap::<(ClusterId, u32), u64>::new();
    for (at_ms, cluster, Export { era, snapshots, .. }) in exports {
        let is_first = counts.is_empty();
        let is_known = counts.keys().any(|(other, _)| *other == cluster);
        let (kind, count) = match counts.insert((cluster, era), snapshots) {
            Some(before) if before > snapshots => (EventKind::SnapshotsRemoved, before - snapshots),
            None if is_known => (EventKind::Recovered, snapshots),
            None if !is_first => (EventKind::OtherCluster, snapshots),
            _ => continue,
        };
        events.push(Event { at_ms, kind, count, snapshots: Some(snapshots) });
    }
    events
}

fn overwrites(stores: &[PastStore]) -> Vec<u64> {
    let mut times = Vec::new();
    for past in stores.iter().flat_map(|store| &store.past) {
        for (_, versions) in past.versions.iter().filter(|(name, _)| shard_at(name).is_some()) {
            // A real tombstone has a marker on top.
            let forged = versions.last().filter(|current| is_tombstone(current));
            times.extend(
                past.candidates(versions).get(1).copied().or(forged).map(|version| version.created_ms),
            );
        }
    }
    times
}

/// The shards that are current in no store, and when each got its last delete marker.
fn deleted_shards(stores: &[PastStore]) -> BTreeMap<ShardId, u64> {
    let mut deleted = BTreeMap::new();
    let mut present = BTreeSet::new();
    for (name, versions) in stores.iter().flat_map(|store| &store.past).flat_map(|past| &past.versions) {
        match shard_at(name).zip(versions.last()) {
            Some(((_, id), marker)) if marker.size.is_none() => _ = deleted.insert(id, marker.created_ms),
            Some(((_, id), _)) => _ = present.insert(id),
            None => {}
        }
    }
    deleted.retain(|id, _| !present.contains(id));
    deleted
}

/// The times of those deletions that were not the garbage collection of this cluster.
async fn needed_deletions(
    found: Found<'_>,
    deleted: &BTreeMap<ShardId, u64>,
) -> Result<Vec<u64>, OfflineError> {
    let Ok(Some(Loaded { view, chain })) = found.load_newest(None, &mut BTreeMap::new(), |_| ()).await else {
        return Ok(Vec::new());
    };
    let mut times = Vec::new();
    for (id, at_ms) in deleted {
        let is_needed = match view.pack_of_stripe(id.stripe)? {
            Some(pack) => !view.is_condemned_pack(pack.repo, pack.no)?,
            None => chain.last(found.exports).parts.contains(&id.stripe),
        };
        times.extend(is_needed.then_some(*at_ms));
    }
    Ok(times)
}

fn bursts(kind: EventKind, mut times: Vec<u64>) -> Vec<Event> {
    times.sort_unstable();
    let bursts = times.chunk_by(|before, next| next - before <= BURST_GAP_MS);
    bursts.map(|burst| Event { at_ms: burst[0], kind, count: burst.len() as u64, snapshots: None }).collect()
}
