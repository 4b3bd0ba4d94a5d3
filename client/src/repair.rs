//! Repairs snapshots after a loss beyond the policy. Whatever the remaining shards of a lost pack still
//! give is stored again, and the other paths become the gaps of a new snapshot.

use crate::check::{DamagedPack, Report, Trouble};
use crate::client::Repository;
use crate::error::{Error, Result};
use crate::list::Snapshot;
use crate::progress::Progress;
use crate::rewrite::{Options, Rewrite, Rewritten};
use farshore_core::id::{NodeId, PackNo, SnapshotId};
use farshore_core::topology::{NodeRecord, NodeState};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long the nodes may take to report the next of the losses that a check has found.
const REPORT_WAIT: Duration = Duration::from_secs(90);
/// The same after a mere check, which loses nothing if it gives up.
const REPORT_WAIT_BRIEF: Duration = Duration::from_secs(15);
const POLL: Duration = Duration::from_secs(1);

/// A loss that no absent node can undo.
#[derive(Clone, Debug)]
pub struct Damage {
    snapshots: BTreeSet<SnapshotId>,
    packs: BTreeSet<PackNo>,
}

impl Repository {
    /// Returns the loss in a check's report, once the catalogue has recorded it, or `None` if all data
    /// is readable. Fails while an unreachable node may have a part of it.
    pub async fn confirm_damage(&self, report: &Report) -> Result<Option<Damage>> {
        let nodes = self.client().topology().await?.nodes;
        check_none_is_absent(report, &nodes)?;
        let awaited =
            BTreeSet::from_iter(report.damaged.iter().filter(|pack| !pack.readable).map(|pack| pack.no));
        if awaited.is_empty() && report.broken.is_empty() && report.unreadable == 0 {
            return Ok(None);
        }
        // Until then, deduplication would keep the salvaged chunks in their lost packs.
        let packs = self.await_lost(awaited, &nodes, REPORT_WAIT).await?;
        Ok(Some(Damage { snapshots: report.broken.iter().map(|broken| broken.id).collect(), packs }))
    }

    /// Waits briefly until the catalogue has recorded the losses that a check has found. Nodes recheck a shard
    /// before they report it, and until then a backup would build on the lost data instead of uploading it.
    pub async fn await_recorded_losses(&self, report: &Report) -> Result<()> {
        let is_lost = |pack: &&DamagedPack| {
            !pack.readable
                && !pack.shards.is_empty()
                && pack.shards.iter().all(|shard| shard.trouble != Trouble::Unreachable)
        };
        let awaited = BTreeSet::from_iter(report.damaged.iter().filter(is_lost).map(|pack| pack.no));
        if !awaited.is_empty() {
            let nodes = self.client().topology().await?.nodes;
            self.await_lost(awaited, &nodes, REPORT_WAIT_BRIEF).await?;
        }
        Ok(())
    }

    /// Returns the lost packs once they include the `awaited` ones, or none was added for `patience`.
    async fn await_lost(
        &self,
        mut awaited: BTreeSet<PackNo>,
        nodes: &[NodeRecord],
        patience: Duration,
    ) -> Result<BTreeSet<PackNo>> {
        let mut deadline = Instant::now() + patience;
        loop {
            let packs = self.lost_packs(nodes).await?;
            if !awaited.is_disjoint(&packs) {
                (awaited, deadline) = (&awaited - &packs, Instant::now() + patience);
            }
            if awaited.is_empty() || Instant::now() >= deadline {
                return Ok(packs);
            }
            sleep(POLL).await;
        }
    }

    /// Like [`Repository::rewrite`], but leaves out what is lost, and reports each such path as a
    /// problem. Call it for intact snapshots too: their trees may be in the readable part of a lost pack.
    pub async fn repair_snapshot(
        &self,
        snapshot: &Snapshot,
        damage: &Damage,
        options: &Options,
        progress: Arc<dyn Progress>,
    ) -> Result<Rewritten> {
        // An outage that began after the check must not cost an intact snapshot any path.
        let lost = damage.snapshots.contains(&snapshot.id).then_some(&damage.packs);
        Rewrite { repository: self, original: snapshot, options, lost }.run(progress).await
    }

    async fn lost_packs(&self, nodes: &[NodeRecord]) -> Result<BTreeSet<PackNo>> {
        let counts = |id: NodeId| nodes.iter().any(|node| node.id == id && node.state.counts());
        let mut lost = BTreeSet::new();
        let mut from = Some(PackNo(0));
        while let Some(first) = from {
            let page = self.catalogue().list_packs(self.id(), first).await?;
            lost.extend(page.packs.iter().filter(|pack| pack.stripe.is_lost(counts)).map(|pack| pack.no));
            from = page.next;
        }
        Ok(lost)
    }
}

/// A disk that is not mounted looks like a loss. Only the removal of its node gives its shards up.
fn check_none_is_absent(report: &Report, nodes: &[NodeRecord]) -> Result<()> {
    let shards = report.damaged.iter().filter(|pack| !pack.readable).flat_map(|pack| &pack.shards);
    let names: BTreeSet<&str> = shards
        .filter(|shard| shard.trouble == Trouble::Unreachable)
        .map(|shard| shard.node.as_str())
        .collect();
    let absent =
        nodes.iter().filter(|node| node.state != NodeState::Retired && names.contains(node.name.as_str()));
    let regions: BTreeSet<&str> = absent.map(|node| node.region.as_str()).collect();
    if regions.is_empty() {
        return Ok(());
    }
    Err(Error::Invalid(format!(
        "nothing was changed, because stores in {} do not answer and may still have the data; bring them back, \
         or if they are gone for good, give them up as docs/one-machine/trouble.md says",
        Vec::from_iter(regions).join(", ")
    )))
}
