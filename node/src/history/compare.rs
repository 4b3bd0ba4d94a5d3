//! Reads unknown exports from the running nodes, and judges the catalogue by them.

use crate::catalogue::history::Claim;
use crate::catalogue_rebuild::branches::{Branch, Description, Found};
use crate::catalogue_rebuild::inventory::{Source, assemble_from, exports_in};
use crate::maintain::context::NodeContext;
use crate::maintain::gc::orphans::first_seen_ms;
use crate::rpc::running_nodes::RunningNodes;
use crate::store::orphans::{Origin, OrphanNote};
use crate::store::standing::{Fork, Standing};
use crate::worker::WorkFailed;
use farshore_core::health::NodeHealth;
use farshore_core::id::ShardId;
use std::collections::BTreeSet;

/// Compares the catalogue with the exports of the `unknown` local shards. Claims those that hold
/// nothing new. If `is_late`, exports that stay unreadable although every node answers are given up.
pub(super) async fn compare(
    ctx: &NodeContext,
    unknown: &BTreeSet<ShardId>,
    is_late: bool,
) -> Result<Standing, WorkFailed> {
    let listing = RunningNodes(ctx);
    let (answering, silent) = listing.roll_call().await?;
    let inventory = exports_in(&listing, ctx.cluster, &answering, &Default::default()).await;
    let source = Source {
        cluster: ctx.cluster,
        io: ctx.shards.as_ref(),
        health: &NodeHealth::new(),
        report: &drop,
        preloaded: None,
    };
    let assembled = assemble_from(source, &inventory.sightings, 0).await;
    // Taken after the listing, so that no export of our own history is ahead of it.
    let ours = ctx.confirmed_view().await?;
    let end = (ctx.consensus.era().unwrap_or(0), ours.applied());
    let found = Found { source, exports: &assembled.exports, stripes: &inventory.sightings };

    let mut left = unknown.clone();
    let mut forks = Vec::new();
    let mut harmless = Vec::new();
    for branch in found.branches(&ours, None).await? {
        let stripes = branch.stripes();
        let before = left.len();
        left.retain(|shard| !stripes.contains(&shard.stripe));
        let Description { summary, snapshots } = branch.describe();
        match judge(&branch, end) {
            _ if left.len() == before => {}
            Verdict::Ahead => return Ok(Standing::Outdated(summary)),
            Verdict::Fork => {
                let extra = branch.compared.map(|compared| compared.theirs.snapshots);
                forks.push(Fork { id: branch.tip.id.short(), summary, snapshots, extra, stripes });
            }
            Verdict::Harmless => harmless.extend(stripes),
            Verdict::Unknown => left.extend(unknown.iter().filter(|shard| stripes.contains(&shard.stripe))),
        }
    }
    // An unreadable export may continue one that is harmless by itself.
    if left.is_empty() && !harmless.is_empty() {
        ctx.propose(Claim::command(harmless.into_iter().map(Claim::Stripe))).await?;
    }
    let is_complete = silent == 0 && (is_late || (assembled.unread == 0 && inventory.doubts.is_empty()));
    if is_complete {
        let note = OrphanNote { since_ms: first_seen_ms(ctx, &ours), origin: Origin::UnusableExport };
        std::mem::take(&mut left).into_iter().try_for_each(|shard| ctx.store.orphans.set(shard, note))?;
    }
    Ok(match (forks.is_empty(), left.is_empty()) {
        (false, _) => Standing::Forked(forks),
        (true, false) => Standing::Undecided,
        (true, true) => Standing::Current,
    })
}

enum Verdict {
    /// The branch continues our history. Even its maintenance counts, since that moves data.
    Ahead,
    Fork,
    /// An earlier state of the catalogue, or an abandoned one that promised nothing.
    Harmless,
    /// It is too large to compare, and may be an earlier state.
    Unknown,
}

/// `end` is our era and applied index.
fn judge(branch: &Branch, end: (u32, u64)) -> Verdict {
    let is_further = branch.tip.end() > end;
    let is_same_era = branch.tip.era == end.0;
    match &branch.compared {
        None if is_further => Verdict::Ahead,
        None if is_same_era => Verdict::Unknown,
        Some(compared)
            if (is_further || (is_same_era && compared.theirs.activity)) && branch.includes_ours() =>
        {
            Verdict::Ahead
        }
        _ if branch.is_fork() => Verdict::Fork,
        _ => Verdict::Harmless,
    }
}
