//! Counts the packs and exports that the locked stores alone could not restore.

use crate::catalogue::{CatalogueError, GarbageFilter, View};
use farshore_core::catalogue::ShardRecord;
use farshore_core::host::task::Owned;
use farshore_core::id::{NodeId, PackNo};
use farshore_core::limits::{PAGE_ROWS_MAX, STATUS_PACKS_AT_ONCE_MAX};
use std::collections::BTreeSet;
use std::sync::Mutex;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// A large catalogue is counted again after this long.
const RECOUNT_AFTER: Duration = Duration::from_secs(300);
/// How long a status waits for the first count of a large catalogue.
const COUNT_WAIT: Duration = Duration::from_secs(1);

/// The latest count of a large catalogue, which runs in the background.
#[derive(Default)]
pub(super) struct Coverage(Mutex<Option<Count>>);

struct Count {
    locked: BTreeSet<NodeId>,
    began: Instant,
    result: watch::Receiver<Option<u64>>,
    _task: Owned,
}

impl Coverage {
    /// The stripes with fewer than k shards on the `locked` nodes. `None` until they are counted.
    pub(crate) async fn unprotected(&self, view: View, locked: BTreeSet<NodeId>) -> Option<u64> {
        if view.counts().packs <= STATUS_PACKS_AT_ONCE_MAX {
            return count(&view, &locked).await.ok();
        }
        let mut result = self.count_in_background(view, locked);
        *tokio::time::timeout(COUNT_WAIT, result.wait_for(Option::is_some)).await.ok()?.ok()?
    }

    fn count_in_background(&self, view: View, locked: BTreeSet<NodeId>) -> watch::Receiver<Option<u64>> {
        let mut latest = self.0.lock().expect("lock poisoned");
        let previous = match latest.as_ref().filter(|latest| latest.locked == locked) {
            Some(latest) if latest.began.elapsed() < RECOUNT_AFTER => return latest.result.clone(),
            Some(latest) if latest.began.elapsed() < 2 * RECOUNT_AFTER => *latest.result.borrow(),
            _ => None,
        };
        let (send, result) = watch::channel(previous);
        let nodes = locked.clone();
        let _task = Owned::spawn(async move { _ = send.send(count(&view, &nodes).await.ok()) });
        latest.insert(Count { locked, began: Instant::now(), result, _task }).result.clone()
    }
}

async fn count(view: &View, locked: &BTreeSet<NodeId>) -> Result<u64, CatalogueError> {
    let is_short = |shards: &[ShardRecord], k: usize| {
        shards.iter().filter(|shard| shard.node.is_some_and(|node| locked.contains(&node))).count() < k
    };
    let exports = view.exports()?;
    let base = exports.iter().rposition(|export| export.base);
    let parts = exports[base.unwrap_or(0)..].iter().flat_map(|export| &export.parts);
    let mut short = parts.filter(|part| is_short(&part.shards, part.scheme.k())).count();
    let mut garbage = GarbageFilter::default();
    let mut next = Some(PackNo(0));
    while let Some(from) = next {
        let page = view.all_packs(from, PAGE_ROWS_MAX)?;
        for pack in &page.rows {
            // Without an export, the stores alone restore nothing.
            let is_lacking = base.is_none() || is_short(&pack.stripe.shards, pack.stripe.scheme.k());
            short += usize::from(is_lacking && !garbage.is_garbage(view, pack)?);
        }
        next = page.next;
        tokio::task::yield_now().await;
    }
    Ok(short as u64)
}
