//! Finds what still holds removed data after an erasure.

use super::dirty::DirtyChunks;
use crate::api::GarbageReport;
use crate::client::Repository;
use crate::error::Result;
use crate::list::{Filter, Snapshot};
use crate::rewrite::TAG;
use crate::transport::erasure::find_remnants;
use crate::wording::name_some;
use farshore_core::id::{RepoId, SnapshotId};
use farshore_core::topology::{Name, NodeRecord, NodeState};
use farshore_proto::peers::Peers;
use farshore_proto::wire::Remnants;
use futures_util::future::join_all;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long a node may take to delete its next shard.
const SWEEP_WAIT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(500);

/// Something that may still hold removed data.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Holder {
    /// What it is, for a person.
    pub what: String,
    /// The node whose store has it, if it is in one store.
    pub node: Option<Name>,
    /// When it can go, in Unix milliseconds, if that is known.
    pub until_ms: Option<u64>,
}

impl Holder {
    pub(super) fn new(what: impl Into<String>, until_ms: Option<u64>) -> Self {
        Holder { what: what.into(), node: None, until_ms }
    }
}

/// The snapshots that were rewritten without `--forget`.
pub(super) fn kept_originals(snapshots: &[Snapshot]) -> Vec<Holder> {
    let rewrites: Vec<_> = snapshots.iter().filter(|s| s.info.tags.iter().any(|tag| tag == TAG)).collect();
    let holder = |original: &Snapshot| {
        let size = |s: &Snapshot| s.info.stats.total_files + s.info.stats.others;
        let new = rewrites
            .iter()
            .find(|new| new.info.has_same_origin(&original.info) && size(new) < size(original))?;
        let original = original.id.short();
        let new = new.id.short();
        Some(Holder::new(format!("snapshot {original}, the original of {new}, until you forget it"), None))
    };
    snapshots.iter().filter_map(holder).collect()
}

/// Snapshots in the trash that may hold the removed data, but may also be the last with other files.
pub(super) fn unreplaced(ids: &[SnapshotId]) -> Option<Holder> {
    let ids = name_some(ids.iter().map(|id| id.short()))?;
    let what = format!(
        "snapshots in the trash that no rewrite has replaced ({ids}), until they expire or you add --empty-trash"
    );
    Some(Holder::new(what, None))
}

pub(super) fn stronger(id: SnapshotId, domain: &str) -> Holder {
    Holder::new(
        format!(
            "snapshot {} in the trash, until its successor survives the loss of {domain} too",
            id.short()
        ),
        None,
    )
}

/// Asks the catalogue and every store. `known` are the snapshots that the erasure has dealt with, and
/// `known_trash` is how many it has left in the trash.
pub(super) async fn inspect(
    repository: &Repository,
    known: &[Snapshot],
    known_trash: u64,
    dirty: &mut DirtyChunks,
) -> Result<Vec<Holder>> {
    let mut left = repository.prune(true).await?;
    left.trash = left.trash.saturating_sub(known_trash);
    let mut holders = in_catalogue(repository, left).await;
    for snapshot in repository.list(&Filter::default()).await?.with_departures() {
        if known.iter().all(|known| known.id != snapshot.id) && dirty.is_used_by(&snapshot).await? {
            let what = format!(
                "a chunk with parts of removed files or versions in snapshot {}, which was saved meanwhile",
                snapshot.id.short()
            );
            holders.push(Holder::new(what, None));
        }
    }
    let mut nodes = repository.client().topology().await?.nodes;
    let peers = repository.client().peers()?;
    nodes.retain(|node| !node.is_witness() && node.state != NodeState::Retired);
    holders.extend(
        join_all(nodes.into_iter().map(|node| in_store(peers, node, repository.id()))).await.concat(),
    );
    Ok(holders)
}

async fn in_catalogue(repository: &Repository, left: GarbageReport) -> Vec<Holder> {
    let has_dead_packs = left.dead > 0 || left.condemned > left.waiting;
    // Only an administrator of the cluster can ask.
    let histories = if has_dead_packs {
        repository.client().histories().await.unwrap_or_default()
    } else {
        Default::default()
    };
    holders([
        (left.trash > 0, "snapshots that were forgotten meanwhile", None),
        (left.sessions > 0, "data that a backup may need, until it ends or its session expires", None),
        (
            left.sparse > 0,
            "data that is compacted once all stores work and have free space, and the budgets allow it",
            None,
        ),
        (left.recode > 0, "data that waits to be re-encoded", None),
        (
            histories.holds_packs(),
            "data that another history may need (see `farshore cluster history`)",
            histories.hold_until_ms,
        ),
        (has_dead_packs && !histories.holds_packs(), "data that is not deleted yet", None),
    ])
}

async fn in_store(peers: &Peers, node: NodeRecord, repo: RepoId) -> Vec<Holder> {
    let found = match wait_for_sweep(peers, &node, repo).await {
        Ok(Remnants { unswept, uncommitted, unexplained_until_ms, versions_until_ms, .. }) => holders([
            (
                unswept > 0,
                "files that are not deleted yet; deletion pauses while any data is unreadable or this store \
                 awaits repair, and for a day after a recovery",
                None,
            ),
            (uncommitted > 0, "files of an unfinished upload, until some minutes after its end", None),
            (unexplained_until_ms.is_some(), "files that the catalogue cannot explain", unexplained_until_ms),
            (versions_until_ms == Some(0), "old object versions, until they are deleted in the bucket", None),
            (versions_until_ms > Some(0), "deleted files under Object Lock", versions_until_ms),
        ]),
        Err(why) => vec![Holder::new(format!("anything, until the store answers: {why}"), None)],
    };
    found.into_iter().map(|holder| Holder { node: Some(node.name.clone()), ..holder }).collect()
}

async fn wait_for_sweep(peers: &Peers, node: &NodeRecord, repo: RepoId) -> Result<Remnants, String> {
    if !node.state.answers() {
        return Err(format!("it is {}", node.state.as_str()));
    }
    let mut fewest = u64::MAX;
    let mut since = Instant::now();
    loop {
        let found = find_remnants(peers, node.id, repo).await?;
        if found.unswept < fewest {
            (fewest, since) = (found.unswept, Instant::now());
        }
        if found.unswept == 0 || since.elapsed() >= SWEEP_WAIT {
            return Ok(found);
        }
        sleep(POLL).await;
    }
}

fn holders<const N: usize>(cases: [(bool, &str, Option<u64>); N]) -> Vec<Holder> {
    cases
        .into_iter()
        .filter(|(holds, ..)| *holds)
        .map(|(_, what, until_ms)| Holder::new(what, until_ms))
        .collect()
}
