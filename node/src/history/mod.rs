//! Compares the catalogue with the exports in this node's store, because the stores outrank a
//! replica. A cluster that starts from an old copy would otherwise take newer backups for garbage.
//!
//! The leader claims each export in the catalogue before it writes it. So the comparison is local
//! and free until the store has an export that the catalogue neither records nor claims. The node
//! then catches up with the cluster, and if that does not explain the export, reads it.
//!
//! A starting node takes no shards until then, so that an old copy cannot add a backup of its own.
//!
//! | The export is | The node |
//! |---|---|
//! | An earlier state, or an abandoned one without changes by clients | Claims it, which makes it garbage |
//! | Ahead, and the catalogue has no changes by clients of its own | Stops, and names the recovery |
//! | On another history, with snapshots or changes by clients | Reports a fork and deletes nothing |
//! | Not loadable, although every node answers | Keeps it as unexplained |
//!
//! A machine that is resumed from a memory snapshot skips the check at startup. Each store therefore has
//! a counter that its node raises, and a node exits if the store is ahead of its own copy by two or more.

mod compare;

use crate::catalogue::View;
use crate::maintain::context::NodeContext;
use crate::maintain::gc::hold::{ask_peers, recovery_hold};
use crate::maintain::gc::orphans::Classifier;
use crate::store::ShardStore;
use crate::store::orphans::Origin;
use crate::store::standing::Standing;
use crate::worker::{Pace, WorkFailed, Worker};
use async_trait::async_trait;
use farshore_core::host::Disk;
use farshore_core::id::{NodeId, ShardId};
use farshore_core::limits::{HISTORY_PEERS_WAIT_MS, HISTORY_RETRY_MAX_MS};
use farshore_core::mutant::{Mutant, mutant};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// A file in the data directory of a node that stopped because the stores are ahead of it. It holds
/// the reason, and every start removes it.
pub const OUTDATED_FILE: &str = "outdated";

/// How long an outdated node keeps running, so that its peers learn the result.
const LINGER: Duration = Duration::from_secs(3);
/// The shortest pause between two comparisons.
const RETRY_MIN: Duration = Duration::from_secs(1);
/// How often an idle worker looks for the claim of its era.
const IDLE_POLL: Duration = Duration::from_secs(60);

/// Closes the store if it has exports that the replica cannot explain. Runs before the node serves.
pub(crate) fn check_at_start(
    store: &ShardStore,
    view: &View,
    own: NodeId,
    exports: &[ShardId],
) -> Result<(), WorkFailed> {
    if mutant(Mutant::TrustReplica) {
        return Ok(());
    }
    let classifier = Classifier::new(store, view, own);
    for shard in exports {
        // Most are recorded, which takes no lookup in the index to tell.
        if !classifier.is_exported(shard.stripe)?
            && let Some(entry) = store.entry(*shard)?
            && classifier.origin(*shard, &entry)? == Some(Origin::Unknown)
        {
            store.history.report_unknown(*shard);
        }
    }
    if !store.history.unknown.borrow().is_empty() {
        let standing = if view.applied() == 0 { Standing::Unconfirmed } else { Standing::Comparing };
        store.history.standing.send_replace(standing);
    }
    Ok(())
}

/// Writes [`OUTDATED_FILE`]. The node stops with or without it.
pub(crate) async fn note_outdated(disk: &dyn Disk, why: &str) {
    if let Err(error) = disk.write_slot(OUTDATED_FILE, 0, why.as_bytes()).await {
        tracing::warn!(%error, "note that the data directory is outdated");
    }
}

/// The worker that resolves unknown exports.
pub(crate) struct HistoryChecker {
    ctx: Arc<NodeContext>,
    /// When the first of the comparisons without a result began.
    undecided_since: Option<Instant>,
}

impl HistoryChecker {
    pub(crate) fn new(ctx: Arc<NodeContext>) -> Self {
        HistoryChecker { ctx, undecided_since: None }
    }

    fn set(&self, standing: Standing) {
        self.ctx.store.history.standing.send_replace(standing);
    }

    /// Drops the reported shards that are explained by now, and returns the others.
    fn still_unknown(&self) -> Result<BTreeSet<ShardId>, WorkFailed> {
        let store = &self.ctx.store;
        let view = self.ctx.view()?;
        let classifier = Classifier::new(store, &view, self.ctx.own.id);
        let reported = store.history.unknown.borrow().clone();
        let mut unknown = BTreeSet::new();
        for shard in &reported {
            if let Some(entry) = store.entry(*shard)?
                && classifier.origin(*shard, &entry)? == Some(Origin::Unknown)
            {
                unknown.insert(*shard);
            }
        }
        let stays = |shard: &ShardId| unknown.contains(shard) || !reported.contains(shard);
        store.history.unknown.send_modify(|all| all.retain(stays));
        Ok(unknown)
    }

    /// Whether the standing already accounts for all of these shards.
    fn is_settled(&mut self, unknown: &BTreeSet<ShardId>) -> bool {
        let mut forks = self.ctx.store.standing().forks().to_vec();
        forks.retain(|fork| unknown.iter().any(|shard| fork.stripes.contains(&shard.stripe)));
        let is_settled =
            unknown.iter().all(|shard| forks.iter().any(|fork| fork.stripes.contains(&shard.stripe)));
        if is_settled {
            self.undecided_since = None;
            self.set(if forks.is_empty() { Standing::Current } else { Standing::Forked(forks) });
        }
        is_settled
    }

    async fn compare(&mut self, unknown: &BTreeSet<ShardId>) -> Result<Pace, WorkFailed> {
        match self.ctx.store.standing() {
            Standing::Unconfirmed => self.set(Standing::Comparing),
            Standing::Current => self.set(Standing::Undecided),
            _ => {}
        }
        let waited = self.undecided_since.get_or_insert_with(Instant::now).elapsed();
        let is_late = waited >= Duration::from_millis(HISTORY_PEERS_WAIT_MS);
        let found = tokio::select! {
            biased;
            found = compare::compare(&self.ctx, unknown, is_late) => found?,
            why = outdated_peer(&self.ctx) => Standing::Outdated(why),
        };
        match found {
            Standing::Outdated(why) => self.stop(why).await,
            Standing::Undecided if !is_late || !self.ctx.store.standing().forks().is_empty() => {}
            found => self.set(found),
        }
        let pause_max = Duration::from_millis(HISTORY_RETRY_MAX_MS);
        Ok(Pace::Throttled((waited / 4).clamp(RETRY_MIN, pause_max)))
    }

    async fn stop(&self, why: String) {
        tracing::error!(why, "the stores are ahead of the catalogue");
        self.set(Standing::Outdated(why.clone()));
        note_outdated(self.ctx.host.disk.as_ref(), &why).await;
        tokio::time::sleep(LINGER).await;
        self.ctx.store.history.stop.send_replace(Some(format!(
            "the stores are ahead of this cluster's catalogue, as after a rollback: {why}. To continue from the \
             stores, run `farshore node recover` on every node (docs/cluster/outages.md)"
        )));
    }
}

/// Resolves once another node has found the catalogue outdated. That node stops, and takes the
/// shards with it that this one would need to find the same.
async fn outdated_peer(ctx: &NodeContext) -> String {
    loop {
        let replies = ask_peers(ctx).await.unwrap_or_default();
        if let Some(reply) = replies.into_iter().find(|reply| !reply.outdated.is_empty()) {
            return reply.outdated;
        }
        tokio::time::sleep(RETRY_MIN).await;
    }
}

#[async_trait]
impl Worker for HistoryChecker {
    fn name(&self) -> &'static str {
        "history"
    }

    async fn work(&mut self) -> Result<Pace, WorkFailed> {
        // This notes the era's claim before the catalogue forgets it.
        recovery_hold(&self.ctx)?;
        let is_over =
            matches!(self.ctx.store.standing(), Standing::Outdated(_)) || mutant(Mutant::TrustReplica);
        if is_over || self.is_settled(&self.still_unknown()?) {
            return Ok(Pace::Idle);
        }
        if let Err(error) = self.ctx.consensus.read_index().await {
            tracing::debug!(%error, "the replica has yet to catch up with its store");
            if self.ctx.store.standing() == Standing::Comparing {
                self.set(Standing::Unconfirmed);
            }
            return Ok(Pace::Throttled(RETRY_MIN / 4));
        }
        let unknown = self.still_unknown()?;
        if self.is_settled(&unknown) { Ok(Pace::Idle) } else { self.compare(&unknown).await }
    }

    async fn wait(&mut self) {
        let mut unknown = self.ctx.store.history.unknown.subscribe();
        let pause = if unknown.borrow().is_empty() { IDLE_POLL } else { RETRY_MIN };
        let _ = tokio::time::timeout(pause, unknown.changed()).await;
    }
}
