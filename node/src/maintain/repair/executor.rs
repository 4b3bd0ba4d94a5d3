//! Executes repair tasks. The target node rebuilds the shard, stores it and reads it back; only then
//! does the leader record the new placement. Shard data passes through the leader only if the target
//! runs a release that cannot rebuild.
//!
//! The old placement stays valid until the record changes, so a failure at any step loses nothing.

use crate::maintain::budgets::Traffic;
use crate::maintain::context::NodeContext;
use crate::maintain::read_back::read_back_all;
use crate::plan::Rebuild;
use crate::worker::WorkFailed;
use farshore_core::catalogue::{Command, Condemned, Orphan, PackRecord, StripeRecord, Upkeep};
use farshore_core::gather::{BuildOrder, plan_sums};
use farshore_core::id::{NodeId, ShardId};
use farshore_core::mutant::{Mutant, mutant};
use farshore_core::peer::ShardError;
use farshore_core::shard::ShardRange;
use farshore_core::topology::Region;
use farshore_proto::shard_client::GrpcShards;
use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;

/// The cross-region traffic and outcome of a finished task.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Moved {
    /// The region of the target node.
    pub to: Region,
    /// Bytes received from each other region.
    pub crossed: BTreeMap<Region, u64>,
    /// Cross-region bytes that naive repair, which sends whole shards, would have needed.
    pub singly: u64,
    /// Relays that sent corrupt partial sums.
    pub liars: Vec<NodeId>,
    /// Whether the target node already had the shard.
    pub kept: bool,
}

impl Moved {
    /// The traffic to charge to the budgets.
    pub(crate) fn load(&self, task: &Rebuild) -> Traffic {
        let link = |(from, bytes): (&Region, &u64)| ((from.clone(), self.to.clone()), *bytes);
        let bytes = if self.kept { 0 } else { task.bytes };
        Traffic { to: task.to, bytes, links: self.crossed.iter().map(link).collect() }
    }
}

/// Estimates a task's traffic: one shard's size from each remote region that it reads.
pub(crate) fn expected_traffic(ctx: &NodeContext, task: &Rebuild) -> Result<Traffic, WorkFailed> {
    let nothing = || Traffic { to: task.to, bytes: task.bytes, links: BTreeMap::new() };
    // The task is obsolete. Running it will report the error.
    let Some(pack) = ctx.view()?.pack(task.pack)? else { return Ok(nothing()) };
    // A suspect copy probably has to be rebuilt.
    if task.reclaims && !is_suspect(&pack, task) {
        return Ok(Traffic { bytes: 0, ..nothing() });
    }
    let Ok((order, home, _)) = order(ctx, &pack, task) else { return Ok(nothing()) };
    let far = order.sums.into_iter().map(|sum| sum.region).filter(|region| *region != home);
    Ok(Traffic { links: far.map(|region| ((region, home.clone()), task.bytes)).collect(), ..nothing() })
}

/// Runs one task. An error changes nothing, except that it may leave an orphan. `made` receives the
/// number of bytes rebuilt, even on failure.
pub(crate) async fn execute(
    ctx: &NodeContext,
    orders: &GrpcShards,
    task: &Rebuild,
    made: &AtomicU64,
) -> Result<Moved, WorkFailed> {
    let pack = ctx.view()?.pack(task.pack)?;
    let pack = pack.filter(|pack| pack.stripe.generation == task.generation);
    let pack = pack.ok_or_else(|| WorkFailed("the stripe has changed since this was planned".into()))?;
    let generation = task.generation;
    let index = task.index;
    let node = task.to;
    let place = Command::PlaceShard { pack: task.pack, generation, index, node };
    if mutant(Mutant::RecordFirst) {
        ctx.propose_leading(place.clone()).await?;
    }
    let build_and_place = async {
        let moved = build(ctx, orders, &pack, task, made).await?;
        // The target has just read a copy that it has kept.
        if !moved.kept {
            read_back_all(ctx, pack.repo, &rebuilt_part(&pack, task)).await?;
        }
        ctx.propose_leading(place).await.map(|_| moved)
    };
    if !task.reclaims {
        return build_and_place.await;
    }
    // A suspect copy is verified or replaced while it is still condemned, because that is how
    // readers find it.
    let mut first = None;
    if is_suspect(&pack, task) {
        check_recoverable(ctx, &pack, task).await?;
        first = Some(build(ctx, orders, &pack, task, made).await?);
    }
    // Clear the condemnation so that the node keeps the copy. The build order finds out whether it
    // still exists.
    let shard = ShardId { stripe: pack.stripe.id, index };
    let placed = async {
        ctx.propose_leading(Command::Swept { copies: vec![Condemned { node, shard }] }).await?;
        build_and_place.await.map(|moved| first.unwrap_or(moved))
    };
    let placed = placed.await;
    if placed.is_err() {
        // Restore the condemnation. If that fails too, the node's orphan scan does it.
        let copies = vec![Orphan { shard, session: None, seen: 0 }];
        ctx.propose_leading(Command::CondemnOrphans { node, copies }).await?;
    }
    placed
}

/// The pack's stripe, with only the task's shard placed.
fn rebuilt_part(pack: &PackRecord, task: &Rebuild) -> StripeRecord {
    let mut stripe = pack.stripe.clone();
    for (index, shard) in (0u8..).zip(&mut stripe.shards) {
        shard.node = (index == task.index).then_some(task.to);
    }
    stripe
}

/// Whether the task's shard has no holder, as after it was reported bad.
fn is_suspect(pack: &PackRecord, task: &Rebuild) -> bool {
    pack.stripe.shards.get(usize::from(task.index)).is_some_and(|shard| shard.node.is_none())
}

/// Fails if the target's copy is gone and too few files are left to rebuild it. Otherwise every
/// attempt on a lost pack would download its remaining shards.
async fn check_recoverable(ctx: &NodeContext, pack: &PackRecord, task: &Rebuild) -> Result<(), WorkFailed> {
    let mut files = task.from_holders.len();
    let k = pack.stripe.scheme.k();
    let suspects = ctx.view()?.with_suspects(pack.clone())?.stripe.shards;
    for ((index, suspect), record) in (0u8..).zip(suspects).zip(&pack.stripe.shards) {
        let node = if index == task.index { Some(task.to) } else { suspect.node };
        let node = if record.node.is_none() && files < k { node } else { None };
        let Some((node, shard)) = node.zip(pack.stripe.shard(pack.repo, index)) else { continue };
        match ctx.shards.get(node, shard, &[ShardRange { offset: 0, len: 1 }]).await {
            Ok(_) if index == task.index => return Ok(()),
            Ok(_) | Err(ShardError::Corrupt(..)) => files += 1,
            Err(_) => {}
        }
    }
    if files >= k { Ok(()) } else { Err(WorkFailed(format!("{files} shards are left, and {k} are needed"))) }
}

/// Orders the target node to rebuild the shard.
async fn build(
    ctx: &NodeContext,
    orders: &GrpcShards,
    pack: &PackRecord,
    task: &Rebuild,
    made: &AtomicU64,
) -> Result<Moved, WorkFailed> {
    let (order, to, singly) = order(ctx, pack, task)?;
    let built = orders.build(task.to, order, made).await?;
    let singly = if built.kept { 0 } else { singly };
    Ok(Moved { to, crossed: built.crossed, singly, liars: built.liars, kept: built.kept })
}

/// Returns the build order, the target's region, and the cross-region bytes of naive repair. Nodes
/// that are unreachable or failed recently are avoided if possible, because a partial sum waits for
/// all of its shards.
fn order(
    ctx: &NodeContext,
    pack: &PackRecord,
    task: &Rebuild,
) -> Result<(BuildOrder, Region, u64), WorkFailed> {
    let view = ctx.view()?;
    let mut holders = Vec::new();
    let mut healthy = Vec::new();
    for (index, node) in &task.from_holders {
        if let Some(record) = view.node(*node)? {
            let holder = (*index, *node, record.region);
            if record.state.answers() && ctx.peer_health.readable(*node) {
                healthy.push(holder.clone());
            }
            holders.push(holder);
        }
    }
    let home =
        view.node(task.to)?.ok_or_else(|| WorkFailed(format!("node {} is not known", task.to)))?.region;
    let upkeep = view.upkeep()?;
    let k = pack.stripe.scheme.k();
    let plan = |holders: &[_]| {
        plan_sums(&pack.stripe, pack.repo, task.index, &cheapest(holders, task.index, k, &upkeep), &home)
    };
    let sums = plan(&healthy).or_else(|| plan(&holders));
    // A reclaimed copy needs no sources.
    let sums = sums.or_else(|| task.reclaims.then(Vec::new));
    let sums = sums.ok_or_else(|| WorkFailed("too few shards are left, or the record is wrong".into()))?;
    let far = sums.iter().filter(|sum| sum.region != home).map(|sum| sum.terms.len() as u64).sum::<u64>();
    let singly = far * pack.stripe.shard_len;
    Ok((BuildOrder { pack: view.with_suspects(pack.clone())?, index: task.index, sums }, home, singly))
}

/// A shard's index, node and region.
type Holder = (u8, NodeId, Region);

/// The `k` holders that cost least to read. All of them if they cost the same, or if shard `want`
/// can simply be copied.
fn cheapest(holders: &[Holder], want: u8, k: usize, upkeep: &Upkeep) -> Vec<Holder> {
    let price = |holder: &Holder| upkeep.read_price(&holder.2);
    let mut holders = holders.to_vec();
    holders.sort_by_key(price);
    if holders.first().map(price) != holders.last().map(price)
        && holders.iter().all(|holder| holder.0 != want)
    {
        holders.truncate(k);
    }
    holders
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_core::catalogue::LinkBudget;

    #[test]
    fn a_shard_is_rebuilt_from_the_stores_that_cost_least() {
        let regions =
            ["paid/x", "paid/x", "free/x", "free/x", "dir/x"].map(|name| name.parse::<Region>().unwrap());
        let holders: Vec<Holder> =
            (0..).zip(regions).map(|(index, region)| (index, NodeId(1), region)).collect();
        let link = |(from, micros_gib): (&str, u64)| {
            let from = from.parse().unwrap();
            let to = Upkeep::ANY_READER.parse().unwrap();
            LinkBudget { from, to, bytes_s: None, bytes_day: None, micros_gib }
        };
        let upkeep =
            Upkeep { links: [("paid/x", 90_000), ("free/x", 1)].map(link).into(), ..Upkeep::default() };
        assert_eq!(
            Vec::from_iter(cheapest(&holders, 5, 4, &upkeep).iter().map(|holder| holder.0)),
            [4, 2, 3, 0]
        );
        assert_eq!(cheapest(&holders, 1, 4, &upkeep).len(), 5);
        assert_eq!(cheapest(&holders, 5, 4, &Upkeep::default()), holders);
    }
}
