//! One round of garbage collection in one repository, run by the leader. The pure planner decides
//! which packs to condemn, revive, drop or compact, and this module proposes the commands. A
//! condemned pack is dropped in a later round, once no session can need it. Collection never blocks
//! a backup and keeps no state that must survive a change of leader.

use crate::catalogue::{PackUse, RepoUse, View};
use crate::maintain::Shared;
use crate::maintain::export::schedule::reach;
use crate::maintain::gc::compact::{compact, drop_at_once};
use crate::maintain::gc::retention::{Retain, forget};
use crate::plan::{GarbagePlan, Totals, plan_garbage};
use crate::worker::{Pace, WorkFailed, Worker};
use async_trait::async_trait;
use farshore_core::catalogue::{Command, CondemnedPack, Reply, RepoChange, SnapshotRecord};
use farshore_core::id::{PackNo, RepoId, SnapshotId};
use farshore_core::limits::{
    CHECKPOINT_KEEP_MS, COLLECT_CALL_MS, EXPORT_MAKE_MS, GARBAGE_CHUNKS_MAX, GARBAGE_PACKS_MAX,
    PAGE_ROWS_MAX, SNAPSHOTS_PER_COMMAND_MAX, SWEEP_COPIES_MAX,
};
use farshore_core::mutant::{Mutant, mutant};
use farshore_core::topology::NodeState;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};

/// The pause after a pass is this multiple of its scan time, so scans take about a tenth of the
/// time.
const LOOK_PAUSE_FACTOR: u32 = 10;
/// Packs scanned between yields.
const PACKS_PER_LOOK: usize = 256;
/// Maximum rounds per request: condemn, rescan, drop, compact, and again for the compacted packs.
const ROUNDS_MAX: usize = 8;

/// The queue of operators' requests for garbage collection. Clones share the queue. The worker runs
/// the requests, so a caller that disconnects cannot interrupt a compaction.
#[derive(Default)]
pub struct Collecting {
    /// Each repository with its progress channel. The last value sent is the final result.
    asked: Mutex<VecDeque<(RepoId, watch::Sender<Told>)>>,
    wake: Notify,
}

/// The progress so far or the error; `None` until the first scan has finished.
type Told = Option<Result<Collected, WorkFailed>>;

impl Collecting {
    /// Takes the next request whose caller still waits, round-robin by repository. Returns `None`
    /// if the background pass is due and has its turn.
    fn next(&self, turns: &mut Turns, is_due: bool) -> Option<(RepoId, watch::Sender<Told>)> {
        if std::mem::take(&mut turns.passes) && is_due {
            return None;
        }
        let mut asked = self.asked();
        asked.retain(|(_, teller)| !teller.is_closed());
        let turn = |at: &usize| (Some(asked[*at].0) <= turns.asked, asked[*at].0);
        let at = (0..asked.len()).min_by_key(turn)?;
        let next = asked.remove(at)?;
        *turns = Turns { asked: Some(next.0), passes: true };
        Some(next)
    }

    /// Whether a request is queued.
    pub fn is_asked(&self) -> bool {
        !self.asked().is_empty()
    }

    fn asked(&self) -> MutexGuard<'_, VecDeque<(RepoId, watch::Sender<Told>)>> {
        self.asked.lock().expect("no holder of this lock panics")
    }
}

/// Round-robin state. It keeps a flood of requests from starving other repositories and the
/// background pass.
#[derive(Default)]
struct Turns {
    /// The repository of the last request.
    asked: Option<RepoId>,
    /// The last step served a request, so the background pass goes next.
    passes: bool,
}

/// What garbage collection found and did in one repository.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Collected {
    /// Pack statistics before collection.
    pub totals: Totals,
    /// Packs condemned.
    pub condemned: u64,
    /// Packs dropped.
    pub dropped: u64,
    /// Size of the dropped packs before erasure coding.
    pub dropped_bytes: u64,
    /// Packs whose live chunks were copied into new packs.
    pub compacted: u64,
    /// Open sessions.
    pub sessions: u64,
    /// Snapshots in the trash.
    pub trash: u64,
    /// Whether another round may find more to do.
    pub busy: bool,
    /// Duration of the scan.
    pub looking: Duration,
    /// Duration of compaction.
    pub copying: Duration,
}

impl Collected {
    /// Adds the counts of earlier rounds. The totals remain those of the first round.
    fn after(self, before: Option<Collected>) -> Self {
        let Some(before) = before else { return self };
        Collected {
            totals: before.totals,
            condemned: before.condemned + self.condemned,
            dropped: before.dropped + self.dropped,
            dropped_bytes: before.dropped_bytes + self.dropped_bytes,
            compacted: before.compacted + self.compacted,
            ..self
        }
    }
}

/// Reports the garbage in a repository without changing anything.
pub async fn look(view: &View, repo: RepoId, sparse_percent: u64) -> Result<Collected, WorkFailed> {
    let of = view.repo_use(repo)?;
    let (_, totals) = plan(view, &of, sparse_percent).await?;
    let trash = trash_of(view, repo)?.len() as u64;
    Ok(Collected { totals, sessions: of.sessions, trash, ..Collected::default() })
}

/// Requests collection of one repository and waits for a bounded time. If work remains, the report
/// is `busy` and the caller should call again.
pub async fn collect_now(shared: &Shared, repo: RepoId) -> Result<Collected, WorkFailed> {
    let (teller, told) = watch::channel(None);
    shared.collecting.asked().push_back((repo, teller));
    shared.collecting.wake.notify_one();
    if let Some(done) = hear(told, Duration::from_millis(COLLECT_CALL_MS)).await {
        return done;
    }
    // The request is still queued behind others.
    let found = look(&shared.view()?, repo, shared.timing.compact_below.into()).await?;
    Ok(Collected { busy: true, ..found })
}

/// Waits for the final result, or returns the progress so far on timeout. Returns `None` if the
/// request has not started in time.
async fn hear(mut told: watch::Receiver<Told>, within: Duration) -> Told {
    if timeout(within, told.changed()).await.is_err() {
        return None;
    }
    // The request has started, but its first scan may take minutes.
    let _ = told.wait_for(Option::is_some).await;
    let is_over = timeout(within, end_of(&mut told)).await.is_ok();
    let done = told.borrow().clone();
    done.or_else(|| is_over.then(|| Err(WorkFailed("this node no longer leads".into()))))
}

async fn end_of(told: &mut watch::Receiver<Told>) {
    while told.changed().await.is_ok() {}
}

/// Runs rounds over one repository until nothing is left or the call's time is up.
async fn collect_all(
    shared: &Shared,
    repo: RepoId,
    waiting: &mut Option<Instant>,
    teller: &watch::Sender<Told>,
) -> Result<Collected, WorkFailed> {
    let mut sum = None;
    let until = Instant::now() + Duration::from_millis(COLLECT_CALL_MS);
    for _ in 0..ROUNDS_MAX {
        // A linearizable read, so that the operator gets no stale report.
        shared.consensus.read_index_leading().await?;
        let before = sum;
        let tell = |so_far: Collected| {
            teller.send_replace(Some(Ok(so_far.after(before))));
        };
        let done = collect_once(shared, repo, waiting, Pass::default(), tell).await?.after(before);
        sum = Some(done);
        if !done.busy || Instant::now() >= until {
            break;
        }
    }
    Ok(sum.unwrap_or_default())
}

/// Runs one round over one repository, planned from a single consistent view.
///
/// Work that has not started within a call's time after the scan is left to the next round, so that
/// requests do not wait long. Only compaction may continue, for its `allowance` and while no
/// request is queued. `waiting` is since when drops have waited for an export. `on_progress`
/// receives interim reports.
async fn collect_once(
    shared: &Shared,
    repo: RepoId,
    waiting: &mut Option<Instant>,
    last: Pass,
    tell: impl Fn(Collected),
) -> Result<Collected, WorkFailed> {
    let view = shared.view()?;
    forget_stale(shared, &view, repo).await?;
    let purged = purge_due(shared, &view, repo).await?;
    let view = if purged { shared.view()? } else { view };
    let began = Instant::now();
    let of = view.repo_use(repo)?;
    let (plan, totals) = plan(&view, &of, shared.timing.compact_below.into()).await?;
    drop(view);
    let looking = began.elapsed();
    let until = Instant::now() + Duration::from_millis(COLLECT_CALL_MS);
    // Live chunks were copied out of these packs before the packs were condemned.
    let may_drop = match plan.drop.iter().filter_map(|pack| pack.condemned).max() {
        Some(condemned) => export_before_drop(shared, condemned, waiting).await,
        None => true,
    };
    let in_time = || Instant::now() < until;
    let mut done = Collected { totals, sessions: of.sessions, looking, ..Collected::default() };
    tell(Collected { busy: true, ..done });
    if mutant(Mutant::DropFirstLook) {
        tokio::time::sleep(Duration::from_secs(2)).await;
    }
    for packs in plan.revive.chunks(GARBAGE_PACKS_MAX).take_while(|_| in_time()) {
        shared.propose_leading(Command::RevivePacks { packs: packs.to_vec() }).await?;
    }
    for packs in plan.condemn.chunks(GARBAGE_PACKS_MAX).take_while(|_| in_time()) {
        let reply = shared.propose_leading(Command::CondemnPacks { packs: packs.to_vec() }).await?;
        done.condemned += counted(&reply);
        if mutant(Mutant::DropFirstLook) {
            drop_at_once(shared, repo, packs).await?;
        }
    }
    for packs in batches(&plan.drop).into_iter().take_while(|_| may_drop && in_time()) {
        let reply = shared.propose_leading(Command::DropPacks { packs, looked: of.looked }).await?;
        done.dropped += counted(&reply);
    }
    if done.dropped > 0 {
        let after = shared.view()?;
        for pack in &plan.drop {
            done.dropped_bytes += if after.pack(pack.no)?.is_none() { pack.len } else { 0 };
        }
    }
    done.trash = trash_of(&shared.view()?, repo)?.len() as u64;
    tell(Collected { busy: true, ..done });
    if in_time() {
        let (due, began) = ([plan.sparse, plan.recode_weak].concat(), Instant::now());
        let earned = began + last.share(&totals);
        done.compacted = compact(shared, &of, &due, earned, until).await?;
        done.copying = began.elapsed();
    }
    done.busy = purged || !may_drop || !in_time() || done.condemned + done.dropped + done.compacted > 0;
    if done.busy {
        tracing::info!(%repo, ?done, "garbage collected");
    }
    Ok(done)
}

/// Whether packs condemned up to `index` may be dropped. An export must first record where
/// compaction moved their chunks, or a recovered catalogue would point to deleted packs.
///
/// Waits for half of a call's time. Once drops have waited as long as an increment may take, they
/// proceed without it: the export may need the space that they free.
async fn export_before_drop(shared: &Shared, index: u64, waiting: &mut Option<Instant>) -> bool {
    let reached = timeout(Duration::from_millis(COLLECT_CALL_MS / 2), reach(shared, index)).await;
    if matches!(reached, Ok(Ok(()))) {
        *waiting = None;
        return true;
    }
    let since = *waiting.get_or_insert_with(Instant::now);
    let waited = since.elapsed() >= Duration::from_millis(EXPORT_MAKE_MS);
    if waited {
        tracing::warn!("packs are dropped although no export knows yet what took their place");
    }
    waited
}

async fn plan(view: &View, of: &RepoUse, sparse_percent: u64) -> Result<(GarbagePlan, Totals), WorkFailed> {
    let (mut whole, mut totals) = (GarbagePlan::default(), Totals::default());
    let mut from = PackNo(0);
    loop {
        let page = view.pack_uses(of, from, PACKS_PER_LOOK)?;
        let part = plan_garbage(of, &page.rows, sparse_percent, &mut totals);
        whole.condemn.extend(part.condemn);
        whole.revive.extend(part.revive);
        whole.drop.extend(part.drop);
        whole.sparse.extend(part.sparse);
        whole.recode_weak.extend(part.recode_weak);
        match page.next {
            Some(next) => from = next,
            None => return Ok((whole, totals)),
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

fn counted(reply: &Reply) -> u64 {
    match reply {
        Reply::Changed { count } => u64::from(*count),
        _ => 0,
    }
}

/// Lists the snapshots in the trash, with the time when each was forgotten.
fn trash_of(view: &View, repo: RepoId) -> Result<Vec<(SnapshotId, u64)>, WorkFailed> {
    let (mut all, mut after) = (Vec::new(), None);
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

/// Forgets old checkpoints that no later backup of their group has replaced.
async fn forget_stale(shared: &Shared, view: &View, repo: RepoId) -> Result<(), WorkFailed> {
    let (mut stale, mut after) = (Vec::new(), None);
    loop {
        let page = view.snapshots(repo, after, PAGE_ROWS_MAX, false)?;
        let is_stale = |s: &&SnapshotRecord| {
            s.label.partial && view.time_ms() >= s.committed_ms.saturating_add(CHECKPOINT_KEEP_MS)
        };
        stale.extend(page.rows.iter().filter(is_stale).map(|snapshot| snapshot.id));
        after = page.next;
        if after.is_none() {
            break;
        }
    }
    // A client may have locked a checkpoint. That must not block the rest of the collection.
    if let Err(error) = forget(shared, repo, &stale).await {
        tracing::warn!(%repo, %error, "old checkpoints not forgotten");
    }
    Ok(())
}

/// Purges snapshots whose time in the trash is over. Returns whether there were any.
async fn purge_due(shared: &Shared, view: &View, repo: RepoId) -> Result<bool, WorkFailed> {
    if view.counts().trash == 0 {
        return Ok(false);
    }
    let (trash_ms, now_ms) = (view.settings(repo)?.trash_ms(), shared.consensus.time_ms().unwrap_or(0));
    let due = trash_of(view, repo)?.into_iter().filter(|(_, since)| now_ms >= since.saturating_add(trash_ms));
    let due: Vec<SnapshotId> = due.map(|(id, _)| id).collect();
    let mut purged = 0;
    for snapshots in due.chunks(SNAPSHOTS_PER_COMMAND_MAX) {
        let change = RepoChange::Purge { snapshots: snapshots.to_vec(), early: false };
        purged += counted(&shared.propose_leading(Command::ChangeRepository { repo, change }).await?);
    }
    Ok(purged > 0)
}

/// Statistics of one pass over all repositories.
#[derive(Clone, Copy, Default)]
struct Pass {
    looking: Duration,
    copying: Duration,
    /// Packs were re-encoded, which an operator is waiting for.
    recoding: bool,
    /// Number of repositories that compacted packs. While `recoding`, only those that re-encode
    /// count.
    copiers: u32,
}

impl Pass {
    fn note(&mut self, done: &Collected) {
        self.looking += done.looking;
        self.copying += done.copying;
        let recodes = done.totals.recode > 0 && done.compacted > 0;
        if recodes && !self.recoding {
            (self.recoding, self.copiers) = (true, 0);
        }
        self.copiers += u32::from(if self.recoding { recodes } else { done.compacted > 0 });
    }

    /// A repository's time allowance for compaction in the next pass. A few packs per pass would
    /// take years in a large repository, so compaction may use the pause between scans.
    fn share(&self, totals: &Totals) -> Duration {
        if self.recoding && totals.recode == 0 {
            return Duration::ZERO;
        }
        self.looking * LOOK_PAUSE_FACTOR / self.copiers.max(1)
    }

    /// The pause after a pass that lasted `took`. During re-encoding it is at most as long as the
    /// pass.
    fn rest(&self, took: Duration, every: Duration) -> Duration {
        if self.recoding {
            return took.min(every);
        }
        let filled = self.copying.min(self.looking * LOOK_PAUSE_FACTOR);
        every.max((took.saturating_sub(filled) * LOOK_PAUSE_FACTOR).saturating_sub(filled))
    }
}

/// The leader's garbage collection worker.
pub struct Collect {
    shared: Arc<Shared>,
    after: Option<RepoId>,
    began: Instant,
    /// Earliest start of the next pass.
    rests_until: Instant,
    /// The current pass; `last` is the previous one.
    pass: Pass,
    last: Pass,
    /// Since when drops have waited for an export.
    waiting: Option<Instant>,
    retain: Retain,
    turns: Turns,
}

impl Collect {
    pub fn new(shared: Arc<Shared>) -> Self {
        Collect {
            shared,
            after: None,
            began: Instant::now(),
            rests_until: Instant::now(),
            pass: Pass::default(),
            last: Pass::default(),
            waiting: None,
            retain: Retain::default(),
            turns: Turns::default(),
        }
    }

    /// Marks the condemned copies of retired nodes as swept, because those nodes no longer sweep.
    /// There may be very many, so the time is bounded.
    async fn forget_retired(&self, view: &View) -> Result<(), WorkFailed> {
        let until = Instant::now() + Duration::from_millis(COLLECT_CALL_MS);
        for node in view.nodes()?.into_iter().filter(|node| node.state == NodeState::Retired) {
            let mut after = None;
            while Instant::now() < until {
                let page = view.condemned(node.id, after, SWEEP_COPIES_MAX)?;
                if !page.rows.is_empty() {
                    self.shared.propose_leading(Command::Swept { copies: page.rows }).await?;
                }
                after = page.next;
                if after.is_none() {
                    break;
                }
            }
        }
        Ok(())
    }
}

/// A follower checks at least this often whether it has become leader.
const LOOK_MAX: Duration = Duration::from_secs(10);

#[async_trait]
impl Worker for Collect {
    fn name(&self) -> &'static str {
        "collect"
    }

    /// Collects one repository per step, alternating between requests and the background pass.
    async fn work(&mut self) -> Result<Pace, WorkFailed> {
        let shared = self.shared.clone();
        if shared.leading().is_none() {
            // Pending requests are for the next leader. Reset all state: settings may change
            // meanwhile.
            shared.collecting.asked().clear();
            let rests_until = Instant::now() + shared.timing.collect_every.min(LOOK_MAX);
            *self = Collect { rests_until, ..Collect::new(shared) };
            return Ok(Pace::Idle);
        }
        let rests = Instant::now() < self.rests_until;
        if let Some((repo, teller)) = shared.collecting.next(&mut self.turns, !rests) {
            // Signals that the request has started.
            teller.send_replace(None);
            let done = collect_all(&shared, repo, &mut self.waiting, &teller).await;
            teller.send_replace(Some(done));
            return Ok(Pace::Busy);
        }
        if rests {
            return Ok(Pace::Idle);
        }
        let view = shared.view()?;
        if self.after.is_none() {
            self.began = Instant::now();
            self.last = std::mem::take(&mut self.pass);
            self.forget_retired(&view).await?;
        }
        let Some(repo) = view.repos(self.after, 1)?.rows.pop() else {
            self.after = None;
            let rest = self.pass.rest(self.began.elapsed(), shared.timing.collect_every);
            self.rests_until = Instant::now() + rest;
            // The wake-up of a request that is already queued may have been consumed.
            return Ok(if shared.collecting.is_asked() { Pace::Busy } else { Pace::Idle });
        };
        drop(view);
        self.after = Some(repo.id);
        self.retain.forget_due(&shared, repo.id).await?;
        if !shared.rests_after_recovery() {
            let done = collect_once(&shared, repo.id, &mut self.waiting, self.last, |_| {}).await?;
            self.pass.note(&done);
        }
        Ok(Pace::Busy)
    }

    async fn wait(&mut self) {
        tokio::select! {
            biased;
            () = self.shared.collecting.wake.notified() => {}
            () = tokio::time::sleep_until(self.rests_until) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Compaction can outlast a call's timeout. The operator must get a report, not a timeout, and
    /// the compaction must continue.
    #[tokio::test(start_paused = true)]
    async fn an_operator_is_answered_in_time_and_what_was_begun_goes_on() {
        let within = Duration::from_secs(3);
        let some = Collected { dropped: 2, busy: true, ..Collected::default() };
        let (teller, told) = watch::channel(None);
        assert!(hear(told, within).await.is_none() && teller.is_closed(), "others had their turn");
        let (teller, told) = watch::channel(None);
        teller.send_replace(None);
        let long_look = async {
            tokio::time::sleep(within * 9).await;
            teller.send_replace(Some(Ok(some)));
        };
        assert_eq!(tokio::join!(hear(told, within), long_look).0.unwrap().unwrap(), some);
        let (teller, told) = watch::channel(None);
        teller.send_replace(Some(Ok(some)));
        teller.send_replace(Some(Ok(Collected::default())));
        drop(teller);
        let asked = Instant::now();
        assert_eq!(hear(told, within).await.unwrap().unwrap(), Collected::default());
        assert!(asked.elapsed() < within, "the last word is not waited for when it was said");
        let (teller, told) = watch::channel(None);
        drop(teller);
        assert!(hear(told, within).await.unwrap().is_err());
    }

    /// One client that prunes constantly must not block collection and retention for the others.
    #[test]
    fn whoever_asks_without_end_leaves_turns_to_others_and_to_the_pass() {
        let (collecting, [one, two]) = (Collecting::default(), [1, 2].map(|n| RepoId([n; 16])));
        let _waiting = [one, one, one, two].map(|repo| {
            let (teller, told) = watch::channel(None);
            collecting.asked().push_back((repo, teller));
            told
        });
        let mut turns = Turns::default();
        let mut next = |is_due| collecting.next(&mut turns, is_due).map(|(repo, _)| repo);
        assert_eq!([true; 4].map(&mut next), [Some(one), None, Some(two), None]);
        assert_eq!([false; 3].map(next), [Some(one), Some(one), None], "the pass rests");
    }

    /// At four packs per pass, re-encoding a 5 TB repository would take three years.
    #[test]
    fn copying_fills_the_rest_from_looking() {
        let seconds = Duration::from_secs;
        let done = |looking, copying, recode| Collected {
            totals: Totals { recode, ..Totals::default() },
            compacted: 4,
            looking: seconds(looking),
            copying: seconds(copying),
            ..Collected::default()
        };
        let (none, some) = (Totals::default(), Totals { recode: 1, ..Totals::default() });
        let (mut pass, minute) = (Pass::default(), seconds(60));
        pass.note(&done(0, 20, 0));
        assert_eq!((pass.share(&none), pass.rest(seconds(20), minute)), (seconds(0), seconds(200)), "small");
        pass.note(&done(300, 1_480, 0));
        assert_eq!((pass.share(&none), pass.rest(seconds(1_800), minute)), (seconds(1_500), seconds(1_500)));
        pass.note(&done(0, 0, 9));
        assert_eq!((pass.share(&none), pass.share(&some)), (seconds(0), seconds(3_000)), "somebody waits");
    }

    #[test]
    fn rounds_add_up_to_what_was_done_since_the_first_look() {
        let round = |packs, dropped, trash| Collected {
            totals: Totals { packs, ..Totals::default() },
            dropped,
            trash,
            ..Collected::default()
        };
        assert_eq!(round(9, 1, 5).after(None), round(9, 1, 5));
        assert_eq!(round(8, 2, 4).after(Some(round(9, 1, 5))), round(9, 3, 4));
    }
}
