//! The leader's garbage collection: looks at one repository after the other, has the pure planner say what is due, and
//! proposes it. It condemns, waits for sessions by looking again, and drops; the nodes then sweep. It never stands in a
//! backup's way, keeps nothing that must not be forgotten, and rests between looks, so that looking takes at most a part
//! of the leader's time however large the catalogue is.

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

/// Looking takes at most about a tenth of the leader's time.
const LOOK_PAUSE_FACTOR: u32 = 10;
/// Packs looked at before others get a turn.
const PACKS_PER_LOOK: usize = 256;
/// Rounds that one call of an operator makes at most: condemn, look again, drop, copy, and the same for what copying
/// emptied.
const ROUNDS_MAX: usize = 8;

/// What operators want collected. The worker does it between its own rounds, so that nobody's impatience cuts a copy off
/// half way.
#[derive(Default)]
pub struct Collecting {
    /// Each with whom to tell; what is told last before that goes is how it ended.
    asked: Mutex<VecDeque<(RepoId, watch::Sender<Told>)>>,
    wake: Notify,
}

/// What was done so far, or why it failed; nothing before it has looked.
type Told = Option<Result<Collected, WorkFailed>>;

impl Collecting {
    /// The next one asked for whose operator still waits: one repository after the other, however often each is asked for.
    /// Nothing if it is the turn of the pass over all of them, and that is due.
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

    /// Whether an operator waits for his turn.
    pub fn is_asked(&self) -> bool {
        !self.asked().is_empty()
    }

    fn asked(&self) -> MutexGuard<'_, VecDeque<(RepoId, watch::Sender<Told>)>> {
        self.asked.lock().expect("no holder of this lock panics")
    }
}

/// Whoever asks without end does not keep the garbage and the policies of others waiting.
#[derive(Default)]
struct Turns {
    /// The repository that an operator had collected last.
    asked: Option<RepoId>,
    /// That was the last thing done.
    passes: bool,
}

/// What a round found and did in one repository.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Collected {
    /// What was there before.
    pub totals: Totals,
    /// Packs condemned.
    pub condemned: u64,
    /// Packs dropped.
    pub dropped: u64,
    /// Their bytes before coding.
    pub dropped_bytes: u64,
    /// Packs emptied into others.
    pub compacted: u64,
    /// Open sessions.
    pub sessions: u64,
    /// Snapshots in the trash.
    pub trash: u64,
    /// Something was done, so that another round may find more.
    pub busy: bool,
    /// How long the look took.
    pub looking: Duration,
    /// How long emptying packs took.
    pub copying: Duration,
}

impl Collected {
    /// Together with the rounds before: what there was is what the first of them found.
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

/// What is garbage in a repository; nothing is changed.
pub async fn look(view: &View, repo: RepoId, sparse_percent: u64) -> Result<Collected, WorkFailed> {
    let of = view.repo_use(repo)?;
    let (_, totals) = plan(view, &of, sparse_percent).await?;
    let trash = trash_of(view, repo)?.len() as u64;
    Ok(Collected { totals, sessions: of.sessions, trash, ..Collected::default() })
}

/// Collects what can be collected at once in one repository. Whoever waits is answered in time: if there is more, or it
/// has not ended, the answer says so, and wants to be called again.
pub async fn collect_now(shared: &Shared, repo: RepoId) -> Result<Collected, WorkFailed> {
    let (teller, told) = watch::channel(None);
    shared.collecting.asked().push_back((repo, teller));
    shared.collecting.wake.notify_one();
    if let Some(done) = hear(told, Duration::from_millis(COLLECT_CALL_MS)).await {
        return done;
    }
    // Others have their turn first.
    let found = look(&shared.view()?, repo, shared.timing.compact_below.into()).await?;
    Ok(Collected { busy: true, ..found })
}

/// The last word, or what was done so far when the time is over; nothing if it has not begun by then.
async fn hear(mut told: watch::Receiver<Told>, within: Duration) -> Told {
    if timeout(within, told.changed()).await.is_err() {
        return None;
    }
    // It has begun, and may look for minutes before there is anything to tell.
    let _ = told.wait_for(Option::is_some).await;
    let is_over = timeout(within, end_of(&mut told)).await.is_ok();
    let done = told.borrow().clone();
    done.or_else(|| is_over.then(|| Err(WorkFailed("this node no longer leads".into()))))
}

async fn end_of(told: &mut watch::Receiver<Told>) {
    while told.changed().await.is_ok() {}
}

/// As many rounds over one repository as it takes, for as long as a call may.
async fn collect_all(
    shared: &Shared,
    repo: RepoId,
    waiting: &mut Option<Instant>,
    teller: &watch::Sender<Told>,
) -> Result<Collected, WorkFailed> {
    let mut sum = None;
    let until = Instant::now() + Duration::from_millis(COLLECT_CALL_MS);
    for _ in 0..ROUNDS_MAX {
        // Confirmed: an operator must not be told what an earlier state knew.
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

/// One round over one repository: from one view, so that what is seen fits together.
/// What is not begun in time after the look is left to the next round, so that nobody waits long for his turn. Only copying
/// may go on, for what the pass before (`last`) has earned and while no operator waits. `waiting`: since when packs wait for
/// an export. `tell` hears on the way what was done so far.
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
    // What was copied out of them was so before they were condemned.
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

/// What was copied out of a pack must be known to an export before the pack goes: a catalogue rebuilt from an older one
/// would look for its snapshots' chunks where they were. Waits for half the time of a call. `false` while there is none, but
/// for no longer than making an increment may take: dropping may be what makes room for it.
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

/// Commands are applied one after the other, so that each is kept short.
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

/// Every snapshot in the trash, and when it was put there.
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

/// Forgets checkpoints that no later run of their group has replaced for long.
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
    // A client may have locked one, which must not keep everything else from being collected.
    if let Err(error) = forget(shared, repo, &stale).await {
        tracing::warn!(%repo, %error, "old checkpoints not forgotten");
    }
    Ok(())
}

/// Removes what has been in the trash for its time.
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

/// What a pass over all repositories has come to.
#[derive(Clone, Copy, Default)]
struct Pass {
    looking: Duration,
    copying: Duration,
    /// Packs were coded anew, and somebody waits for that.
    recoding: bool,
    /// Repositories in which packs were emptied; if some were coded anew, only those where that is so.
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

    /// How long packs of such a repository may be copied in the next pass: a few each time would take years where there are
    /// many, so copying fills the time for which looking rests.
    fn share(&self, totals: &Totals) -> Duration {
        if self.recoding && totals.recode == 0 {
            return Duration::ZERO;
        }
        self.looking * LOOK_PAUSE_FACTOR / self.copiers.max(1)
    }

    /// The rest after a pass that took so long; half of the time if somebody waits.
    fn rest(&self, took: Duration, every: Duration) -> Duration {
        if self.recoding {
            return took.min(every);
        }
        let filled = self.copying.min(self.looking * LOOK_PAUSE_FACTOR);
        every.max((took.saturating_sub(filled) * LOOK_PAUSE_FACTOR).saturating_sub(filled))
    }
}

/// The leader's worker.
pub struct Collect {
    shared: Arc<Shared>,
    after: Option<RepoId>,
    began: Instant,
    /// The next pass does not begin before.
    rests_until: Instant,
    /// This pass, and the one before.
    pass: Pass,
    last: Pass,
    /// Since when packs wait for an export before they are dropped.
    waiting: Option<Instant>,
    retain: Retain,
    turns: Turns,
}

impl Collect {
    /// A worker that begins with the first repository.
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

    /// A node that has retired sweeps nothing any more; what was condemned on it is forgotten, and may be very much.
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

/// A node that does not lead looks this often whether it does, at least.
const LOOK_MAX: Duration = Duration::from_secs(10);

#[async_trait]
impl Worker for Collect {
    fn name(&self) -> &'static str {
        "collect"
    }

    /// One repository a unit, in turn one that an operator waits for and the next of all; after the last a rest in proportion.
    async fn work(&mut self) -> Result<Pace, WorkFailed> {
        let shared = self.shared.clone();
        if shared.leading().is_none() {
            // What was asked of a leader is for its successor to do, and whoever led meanwhile may have seen other settings.
            shared.collecting.asked().clear();
            let rests_until = Instant::now() + shared.timing.collect_every.min(LOOK_MAX);
            *self = Collect { rests_until, ..Collect::new(shared) };
            return Ok(Pace::Idle);
        }
        let rests = Instant::now() < self.rests_until;
        if let Some((repo, teller)) = shared.collecting.next(&mut self.turns, !rests) {
            // That it has begun.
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
            // Whoever asked before it was his turn wakes nobody any more.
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

    /// Copies over an ordinary line took longer than a call may: the operator read that the cluster was out of reach, and
    /// each call that was given up took its half-made copy along.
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

    /// One customer who pruned without end kept the garbage of all others where it was, and their policies from running.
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

    /// A repository of 5 TB would have been coded anew in three years, four packs at a time.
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
