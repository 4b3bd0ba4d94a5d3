//! One round of garbage collection in one repository, run by the leader. The pure planner decides
//! which packs to condemn, revive, drop or compact, and this module proposes the commands. A
//! condemned pack is dropped in a later round, once no session can need it. Collection never blocks
//! a backup and keeps no state that must survive a change of leader.

use crate::catalogue::{PackUse, RepoUse, View};
use crate::maintain::context::NodeContext;
use crate::maintain::export::schedule::Exports;
use crate::maintain::gc::compact::{Compactor, drop_at_once};
use crate::maintain::gc::dispatch::Running;
use crate::maintain::gc::duplicates::drop_duplicates;
use crate::maintain::gc::exported::ExportGate;
use crate::maintain::gc::hold::is_held;
use crate::maintain::gc::merge::{RemoteStores, is_small, worth_merging};
use crate::maintain::gc::report::GcReport;
use crate::maintain::gc::requests::{GcRequests, work_time};
use crate::maintain::gc::widen::{describe_shortage, is_whole, narrow_packs};
use crate::maintain::membership::failure_detector::FailureDetector;
use crate::maintain::repair::status::Repairs;
use std::collections::BTreeSet;

use crate::maintain::gc::retention::forget_stale;
use crate::maintain::gc::stronger::snapshots_to_keep;
use crate::plan::{GarbagePlan, Totals, plan_garbage};
use crate::store::compactions::Purpose;
use crate::worker::WorkFailed;
use farshore_core::catalogue::{Command, CondemnedPack, Reply, RepoChange};
use farshore_core::id::{PackNo, RepoId, SnapshotId};
use farshore_core::limits::{
    COLLECT_CALL_MS, GARBAGE_CHUNKS_MAX, GARBAGE_PACKS_MAX, PAGE_ROWS_MAX, SNAPSHOTS_PER_COMMAND_MAX,
};
use farshore_core::mutant::{Mutant, mutant};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Packs scanned between yields.
const PACKS_PER_PAGE: usize = 256;

/// Reports the garbage in a repository without changing anything.
pub(crate) async fn dry_run(view: &View, repo: RepoId, sparse_percent: u64) -> Result<GcReport, WorkFailed> {
    let of = view.repo_use(repo)?;
    let (_, totals, _) = plan(view, &of, sparse_percent, true).await?;
    let trash = trash_of(view, repo)?.len() as u64;
    Ok(GcReport { totals, sessions: of.sessions, trash, ..GcReport::default() })
}

/// Requests collection of one repository and waits for a bounded time. If work remains, the report
/// is `busy` and the caller should call again.
pub(crate) async fn request_collection(
    ctx: &NodeContext,
    requests: &GcRequests,
    repo: RepoId,
    sparse_percent: u64,
) -> Result<GcReport, WorkFailed> {
    if let Some(done) = requests.submit(repo, sparse_percent, Duration::from_millis(COLLECT_CALL_MS)).await {
        return done;
    }
    // The request is still queued behind others.
    let found = dry_run(&ctx.view()?, repo, sparse_percent).await?;
    Ok(GcReport { busy: true, ..found })
}

/// What one round leaves to the next.
#[derive(Default)]
pub(super) struct Pending {
    /// Since when failing exports have held up all drops.
    exports_failing: Option<Instant>,
    pub compactions: Running,
    remote_stores: RemoteStores,
}

/// Runs rounds of garbage collection.
#[derive(Clone)]
pub(crate) struct Collector {
    pub ctx: Arc<NodeContext>,
    pub health: FailureDetector,
    pub requests: GcRequests,
    pub repairs: Repairs,
    pub exports: Exports,
}

impl Collector {
    /// Runs one round over one repository, planned from a single consistent view.
    ///
    /// Work that has not started within [`work_time`] after the scan is left to the next round, so
    /// that requests do not wait long. Only compaction may continue, for its `allowance` and while
    /// no request is queued. `on_progress` receives interim reports.
    pub(super) async fn run_round(
        &self,
        repo: RepoId,
        sparse_percent: u64,
        is_requested: bool,
        pending: &mut Pending,
        allowance: impl Fn(&Totals) -> Duration,
        on_progress: impl Fn(GcReport),
    ) -> Result<GcReport, WorkFailed> {
        let ctx = self.ctx.as_ref();
        let was_copying = pending.compactions.has_any_of(repo);
        let view = ctx.view()?;
        // While deletion is paused, a round only re-encodes packs, and condemns those that this replaces.
        let may_delete = is_requested || !ctx.is_deletion_paused();
        let mut purged = false;
        if may_delete {
            forget_stale(ctx, &view, repo).await?;
            purged = purge_due(ctx, &view, repo).await? | drop_duplicates(ctx, repo, is_requested).await?;
        }
        let view = if purged { ctx.view()? } else { view };
        let began = Instant::now();
        let of = view.repo_use(repo)?;
        let (mut plan, mut totals, small) = plan(&view, &of, sparse_percent, may_delete).await?;
        let due = [plan.sparse, plan.recode_weak].concat();
        let mut narrow = self.plan_widening(&view, &of, &due, &mut totals).await?;
        let looking = began.elapsed();
        if may_delete {
            narrow.extend(self.plan_merging(&view, repo, small, &[&due, &narrow], pending).await?);
        }
        drop(view);
        if let Some(condemned) = plan.drop.iter().filter_map(|pack| pack.condemned).max()
            && (!may_delete || is_held(ctx).await?)
        {
            // The status counts these packs as data until an export records their replacements.
            self.exports.request(ctx, condemned)?;
            plan.drop.clear();
        }
        let until = Instant::now() + work_time(looking).max(Duration::from_millis(COLLECT_CALL_MS));
        // A wait would idle the nodes whose compactions end meanwhile, and each condemns a newer pack.
        let gate = ExportGate { ctx, exports: &self.exports, may_wait: !was_copying, is_requested };
        let droppable = plan.drop.len();
        let stuck = gate.retain(&of, &mut plan.drop, &mut pending.exports_failing).await?;
        let awaits_export = plan.drop.len() < droppable;
        let in_time = || Instant::now() < until;
        let mut done = GcReport { totals, sessions: of.sessions, looking, ..GcReport::default() };
        on_progress(GcReport { busy: true, ..done });
        if mutant(Mutant::DropFirstLook) {
            tokio::time::sleep(Duration::from_secs(2)).await;
        }
        for packs in plan.revive.chunks(GARBAGE_PACKS_MAX).take_while(|_| in_time()) {
            ctx.propose_leading(Command::RevivePacks { packs: packs.to_vec() }).await?;
        }
        for packs in plan.condemn.chunks(GARBAGE_PACKS_MAX).take_while(|_| in_time()) {
            let reply = ctx.propose_leading(Command::CondemnPacks { packs: packs.to_vec() }).await?;
            done.condemned += changed_count(&reply);
            if mutant(Mutant::DropFirstLook) {
                drop_at_once(ctx, repo, packs).await?;
            }
        }
        for packs in batches(&plan.drop).into_iter().take_while(|_| in_time()) {
            let reply = ctx.propose_leading(Command::DropPacks { packs, looked: of.looked }).await?;
            done.dropped += changed_count(&reply);
        }
        if done.dropped > 0 {
            let after = ctx.view()?;
            for pack in &plan.drop {
                done.dropped_bytes += if after.pack(pack.no)?.is_none() { pack.len } else { 0 };
            }
        }
        done.trash = trash_of(&ctx.view()?, repo)?.len() as u64;
        on_progress(GcReport { busy: true, ..done });
        if in_time() {
            let began = Instant::now();
            let extended_until = began + allowance(&totals);
            let compactor = Compactor {
                ctx: &self.ctx,
                health: &self.health,
                requests: &self.requests,
                repairs: &self.repairs,
                is_widening: false,
                is_requested,
            };
            done.compacted =
                compactor.run(&mut pending.compactions, &of, &due, extended_until, until).await?;
            let widener = Compactor { is_widening: true, ..compactor };
            done.compacted +=
                widener.run(&mut pending.compactions, &of, &narrow, extended_until, until).await?;
            done.copying = began.elapsed();
        }
        done.busy =
            purged || awaits_export || !in_time() || done.condemned + done.dropped + done.compacted > 0;
        // The scan has not seen the packs of those compactions.
        done.busy |= was_copying || pending.compactions.has_any_of(repo);
        if done.busy {
            tracing::info!(%repo, ?done, "garbage collected");
        }
        stuck.map_or(Ok(done), Err)
    }

    /// The narrow packs that are not `due` for compaction anyway.
    async fn plan_widening(
        &self,
        view: &View,
        of: &RepoUse,
        due: &[PackUse],
        totals: &mut Totals,
    ) -> Result<Vec<PackUse>, WorkFailed> {
        if self.ctx.timing.compact_below == 0 {
            return Ok(Vec::new());
        }
        let free = self.health.free_space(&self.ctx, Instant::now())?;
        let mut narrow = narrow_packs(view, of, &free).await?;
        if !narrow.is_empty() && !is_whole(view, of.repo, &free, &narrow)? {
            let why = describe_shortage(view, &free, &narrow)?;
            self.ctx.store.compactions.held().insert((of.repo, Purpose::Widening), why);
            return Ok(Vec::new());
        }
        let due = BTreeSet::from_iter(due.iter().map(|pack| pack.no));
        narrow.retain(|pack| !due.contains(&pack.no));
        totals.recode += narrow.len() as u64;
        totals.recode_bytes += narrow.iter().map(|pack| pack.len).sum::<u64>();
        Ok(narrow)
    }

    /// The small packs to merge, of those that are not `planned` anyway. Like widening, that can wait until
    /// all nodes take shards.
    async fn plan_merging(
        &self,
        view: &View,
        repo: RepoId,
        mut small: Vec<PackUse>,
        planned: &[&Vec<PackUse>],
        pending: &mut Pending,
    ) -> Result<Vec<PackUse>, WorkFailed> {
        let planned = BTreeSet::from_iter(planned.iter().copied().flatten().map(|pack| pack.no));
        small.retain(|pack| !planned.contains(&pack.no) && !pending.compactions.is_copying(pack.no));
        let small = worth_merging(small);
        let is_due = !small.is_empty()
            && self.ctx.timing.compact_below > 0
            && is_whole(view, repo, &self.health.free_space(&self.ctx, Instant::now())?, &small)?
            && pending.remote_stores.exist(&self.ctx, view).await?;
        Ok(if is_due { small } else { Vec::new() })
    }
}

/// Also returns the small packs that could be copied now.
async fn plan(
    view: &View,
    of: &RepoUse,
    sparse_percent: u64,
    may_delete: bool,
) -> Result<(GarbagePlan, Totals, Vec<PackUse>), WorkFailed> {
    let is_settled = |pack: &PackUse| {
        pack.live > 0
            && pack.condemned.is_none()
            && !pack.weak
            && of.first_own.is_none_or(|own| pack.no < own)
    };
    let mut small = Vec::new();
    let mut whole = GarbagePlan::default();
    let mut totals = Totals::default();
    let mut from = PackNo(0);
    loop {
        let page = view.pack_uses(of, from, PACKS_PER_PAGE)?;
        let mut part = plan_garbage(of, &page.rows, sparse_percent, &mut totals);
        if !may_delete {
            part.retain_recoding(&page.rows);
        }
        whole.condemn.extend(part.condemn);
        whole.revive.extend(part.revive);
        whole.drop.extend(part.drop);
        whole.sparse.extend(part.sparse);
        whole.recode_weak.extend(part.recode_weak);
        small.extend(page.rows.iter().filter(|pack| is_small(pack) && is_settled(pack)));
        match page.next {
            Some(next) => from = next,
            None => return Ok((whole, totals, small)),
        }
        tokio::task::yield_now().await;
    }
}

/// Splits drops into small commands, because a long command delays all those after it.
fn batches(due: &[PackUse]) -> Vec<Vec<CondemnedPack>> {
    let mut batches = Vec::<Vec<CondemnedPack>>::new();
    let mut chunks = u64::MAX;
    for pack in due {
        let Some(condemned) = pack.as_condemned() else { continue };
        chunks = chunks.saturating_add(pack.chunks);
        match batches.last_mut() {
            Some(batch) if chunks <= GARBAGE_CHUNKS_MAX as u64 && batch.len() < GARBAGE_PACKS_MAX => {
                batch.push(condemned);
            }
            _ => {
                batches.push(vec![condemned]);
                chunks = pack.chunks;
            }
        }
    }
    batches
}

fn changed_count(reply: &Reply) -> u64 {
    match reply {
        Reply::Changed { count } => u64::from(*count),
        _ => 0,
    }
}

/// Lists the snapshots in the trash, with the time when each was forgotten.
fn trash_of(view: &View, repo: RepoId) -> Result<Vec<(SnapshotId, u64)>, WorkFailed> {
    let mut all = Vec::new();
    let mut after = None;
    loop {
        let page = view.trash(repo, after, PAGE_ROWS_MAX)?;
        for row in &page.rows {
            all.push((row.id, view.marks(repo, row.id)?.forgotten_ms.unwrap_or_default()));
        }
        match page.next {
            Some(next) => after = Some(next),
            None => return Ok(all),
        }
    }
}

/// Purges snapshots whose time in the trash is over. Returns whether there were any.
async fn purge_due(ctx: &NodeContext, view: &View, repo: RepoId) -> Result<bool, WorkFailed> {
    if view.counts().trash == 0 {
        return Ok(false);
    }
    let trash_ms = view.settings(repo)?.trash_ms();
    let now_ms = ctx.consensus.time_ms().unwrap_or(0).saturating_sub(view.unconfirmed_ms()?);
    let due = trash_of(view, repo)?.into_iter().filter(|(_, since)| now_ms >= since.saturating_add(trash_ms));
    let mut due: Vec<SnapshotId> = due.map(|(id, _)| id).collect();
    let kept = snapshots_to_keep(ctx, repo, &due).await?;
    due.retain(|id| !kept.contains_key(id));
    let mut purged = 0;
    for snapshots in due.chunks(SNAPSHOTS_PER_COMMAND_MAX) {
        let change = RepoChange::Purge { snapshots: snapshots.to_vec(), early: false };
        purged += changed_count(&ctx.propose_leading(Command::ChangeRepository { repo, change }).await?);
    }
    Ok(purged > 0)
}
