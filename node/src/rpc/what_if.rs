//! Predicts the effect of losing some nodes, by feeding the planner page by page from one view. It
//! changes nothing. The computation runs on the compute pool, so that millions of packs do not
//! stall the node.

use super::internal;
use super::progress::ProgressSender;
use crate::catalogue::{GarbageFilter, View};
use crate::maintain::context::NodeContext;
use crate::maintain::membership::failure_detector::FailureDetector;
use crate::maintain::repair::status::Repairs;
use crate::plan::what_if::{
    Count, LostSnapshot, PackFate as Fate, RebuildFate as Rebuild, RepoFate, WhatIf, WhatIfScan,
    WriteFate as Write,
};
use bytes::Bytes;
use farshore_core::catalogue::RepoRecord;
use farshore_core::host::compute;
use farshore_core::id::{NodeId, PackNo};
use farshore_core::limits::{NODES_MAX, PAGE_ROWS_MAX, QUERY_BATCH_PACKS, STATUS_CONFIRM_MS};
use farshore_core::topology::{NodeRecord, NodeState};
use farshore_proto::convert::{common, list};
use farshore_proto::status::ApiError;
use farshore_proto::wire::{
    self, NodeRoom, PackFate, RebuildFate, RepositoryFate, SpareCount, WhatIfProgress, WhatIfReply,
    WhatIfRequest, WriteFate,
};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// Runs the analysis, reporting progress.
pub(crate) async fn analyse(
    ctx: &NodeContext,
    health: &FailureDetector,
    repairs: &Repairs,
    request: WhatIfRequest,
    sender: ProgressSender<WhatIfProgress>,
) -> Result<WhatIfProgress, ApiError> {
    let gone = list(request.nodes, NODES_MAX, "nodes", common::node_id)?;
    let gone: BTreeSet<NodeId> = gone.into_iter().collect();
    let confirmed = confirm(ctx).await;
    let view = ctx.view().map_err(internal)?;
    let nodes = health.observed_nodes(ctx, &view).map_err(internal)?;
    if let Some(unknown) = gone.iter().find(|id| nodes.iter().all(|node| node.id != **id)) {
        return Err(ApiError::Invalid(format!("there is no node {unknown}")));
    }
    let total = view.counts().packs;
    let mut scan = WhatIfScan::begin(&nodes, &gone).with_policies(view.policies().map_err(internal)?);
    let mut looked = 0;
    let mut after = None;
    loop {
        let page = view.repos(after, PAGE_ROWS_MAX).map_err(internal)?;
        for repo in page.rows {
            let mut on_progress = |packs: usize| {
                looked += packs as u64;
                sender.progress(WhatIfProgress { looked, total, reply: None });
            };
            let left = nodes
                .iter()
                .filter(|node| node.state.answers() && !gone.contains(&node.id))
                .map(|node| node.id);
            let readable = view
                .has_duplicates()
                .then(|| view.readable_chunks(repo.id, &left.collect()))
                .transpose()
                .map_err(internal)?;
            scan = scan_packs(ctx, &view, &repo, scan, &mut on_progress).await?;
            scan.discount(&readable.unwrap_or_default());
            scan_snapshots(&view, &repo, &mut scan).await?;
            scan.end_repo(repo);
        }
        after = page.next;
        if after.is_none() {
            break;
        }
    }
    let free = free_of(health, &nodes);
    let found = compute(ctx.host.compute.as_ref(), move || scan.end(&free)).await;
    let reply = reply_of(ctx, repairs, &view, &nodes, &gone, found, confirmed);
    Ok(WhatIfProgress { looked, total, reply: Some(reply) })
}

/// Whether a quorum confirms this node as leader in time, so that the next view is up to date.
/// Callers reply even without that, because these calls matter most during an outage.
pub(crate) async fn confirm(ctx: &NodeContext) -> bool {
    let limit = Duration::from_millis(STATUS_CONFIRM_MS);
    let confirm = tokio::time::timeout(limit, ctx.consensus.read_index_leading());
    ctx.consensus.is_leader() && matches!(confirm.await, Ok(Ok(_)))
}

async fn scan_packs(
    ctx: &NodeContext,
    view: &View,
    repo: &RepoRecord,
    mut scan: WhatIfScan,
    on_progress: &mut (impl FnMut(usize) + Send),
) -> Result<WhatIfScan, ApiError> {
    let mut garbage = GarbageFilter::default();
    let mut from = Some(PackNo(0));
    while let Some(start) = from {
        let page = view.packs(repo.id, start, QUERY_BATCH_PACKS).map_err(internal)?;
        let mut packs = Vec::with_capacity(page.rows.len());
        on_progress(page.rows.len());
        for pack in page.rows {
            if !scan.is_unreadable(&pack) {
                packs.push((pack, None));
            } else if !garbage.is_garbage(view, &pack).map_err(internal)? {
                let ordinals = view.ordinals_of(&pack).map_err(internal)?;
                packs.push((pack, Some(ordinals)));
            }
        }
        scan = compute(ctx.host.compute.as_ref(), move || {
            packs.iter().for_each(|(pack, ordinals)| scan.feed(pack, ordinals.as_ref()));
            scan
        })
        .await;
        from = page.next;
    }
    Ok(scan)
}

/// Feeds the snapshots to the scan. Live sets are read only if some chunks would be unreadable.
async fn scan_snapshots(view: &View, repo: &RepoRecord, scan: &mut WhatIfScan) -> Result<(), ApiError> {
    let with_live = scan.has_holes();
    let mut after = None;
    let mut more = true;
    while more {
        let page = view.snapshots(repo.id, after, QUERY_BATCH_PACKS, with_live).map_err(internal)?;
        for snapshot in &page.rows {
            let live = with_live.then(|| view.live_set(snapshot)).transpose().map_err(internal)?;
            scan.feed_snapshot(&repo.name, snapshot, live.as_ref());
        }
        (more, after) = (page.next.is_some(), page.next);
        tokio::task::yield_now().await;
    }
    Ok(())
}

/// The free disk space that each node has reported to this leader.
fn free_of(health: &FailureDetector, nodes: &[NodeRecord]) -> BTreeMap<NodeId, u64> {
    let now = Instant::now();
    let free = |node: &NodeRecord| Some((node.id, health.of(node.id, node.state, now).load?.free));
    nodes.iter().filter_map(free).collect()
}

fn reply_of(
    ctx: &NodeContext,
    repairs: &Repairs,
    view: &View,
    nodes: &[NodeRecord],
    gone: &BTreeSet<NodeId>,
    found: WhatIf,
    confirmed: bool,
) -> WhatIfReply {
    let voters = ctx.consensus.status().voters;
    let left = |id: &&NodeId| {
        let state = nodes.iter().find(|node| node.id == **id).map_or(NodeState::Up, |node| node.state);
        !gone.contains(id) && state.answers()
    };
    WhatIfReply {
        applied: view.applied(),
        stale: !confirmed,
        nodes: nodes.iter().filter(|node| gone.contains(&node.id)).cloned().map(Into::into).collect(),
        packs: Some(fate(&found.packs)),
        repositories: found.worst.iter().map(repository).collect(),
        repositories_total: found.repositories,
        snapshots: found.snapshots.all,
        incomplete: found.snapshots.incomplete,
        incomplete_for_good: found.snapshots.for_good,
        lost: found.lost.into_iter().map(snapshot).collect(),
        voters: voters.len() as u32,
        voters_left: voters.iter().filter(left).count() as u32,
        voters_needed: voters.len() as u32 / 2 + 1,
        writes: found.writes.into_iter().map(write).collect(),
        rebuild: Some(rebuild(repairs, found.rebuild, nodes)),
    }
}

/// Converts pack counts by redundancy margin to their wire form, in ascending order.
pub(crate) fn spare(counts: &BTreeMap<i64, Count>) -> Vec<SpareCount> {
    let row = |(spare, count): (&i64, &Count)| SpareCount {
        spare: *spare as i32,
        packs: count.packs,
        bytes: count.bytes,
    };
    counts.iter().map(row).collect()
}

fn fate(fate: &Fate) -> PackFate {
    PackFate {
        packs: fate.all.packs,
        bytes: fate.all.bytes,
        unreadable: fate.unreadable.packs,
        unreadable_bytes: fate.unreadable.bytes,
        gone: fate.gone.packs,
        gone_bytes: fate.gone.bytes,
        spare: spare(&fate.spare),
    }
}

fn repository(of: &RepoFate) -> RepositoryFate {
    RepositoryFate {
        repo: Bytes::copy_from_slice(of.repo.id.as_bytes()),
        name: of.repo.name.to_string(),
        packs: Some(fate(&of.packs)),
        snapshots: of.snapshots.all,
        incomplete: of.snapshots.incomplete,
        incomplete_for_good: of.snapshots.for_good,
    }
}

fn snapshot(lost: LostSnapshot) -> wire::LostSnapshot {
    wire::LostSnapshot {
        repository: lost.repository.to_string(),
        id: Bytes::copy_from_slice(lost.id.as_bytes()),
        committed_ms: lost.committed_ms,
        kind: lost.kind.into(),
        for_good: lost.for_good,
    }
}

fn write(of: Write) -> WriteFate {
    let split = |fate: Result<bool, String>| match fate {
        Ok(full) => (full, String::new()),
        Err(why) => (false, why),
    };
    let (away_full, away_why) = split(of.away);
    let (lost_full, lost_why) = split(of.lost);
    let survive = of.policy.to_string();
    let repositories = of.repositories;
    WriteFate { survive, repositories, away_why, away_full, lost_why, lost_full }
}

fn rebuild(repairs: &Repairs, of: Rebuild, nodes: &[NodeRecord]) -> RebuildFate {
    let speed = repairs.get().speed;
    let room = |(id, (added, room)): (NodeId, (u64, u64))| {
        let node = nodes.iter().find(|node| node.id == id)?;
        Some(NodeRoom { node: Some(node.clone().into()), added, room })
    };
    RebuildFate {
        shards: of.shards,
        bytes: of.bytes,
        moved_bytes: of.moved_bytes,
        owed_shards: of.owed,
        homeless_shards: of.homeless,
        homeless_bytes: of.homeless_bytes,
        doubled_packs: of.crowded,
        nodes: of.nodes.into_iter().filter_map(room).collect(),
        busy_bytes: speed.bytes,
        busy_ms: speed.busy(Instant::now()).as_millis() as u64,
    }
}
