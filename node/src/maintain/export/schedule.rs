//! Decides when the leader exports the catalogue: on a schedule (`plan/export.rs`), on request, and
//! before packs are dropped. One worker runs all exports, so a caller that disconnects cannot
//! interrupt one. Increments continue during a long full export, because unexported changes would
//! be lost with the replicas.

use crate::catalogue::View;
use crate::catalogue::history::Claim;
use crate::maintain::claim::Claims;
use crate::maintain::context::NodeContext;
use crate::maintain::export::awaited::{last_awaited, last_entry_where};
use crate::maintain::export::{targets, write_export, write_unrecorded};
use crate::plan::export::{
    Export, ExportView, Interim, LargeView, Step, chain_keeps, is_chain_durable, is_coded_for, plan_export,
    plan_large_export,
};
use crate::raft::types::{Entry, EntryPayload};
use crate::worker::{Pace, WorkFailed, Worker};
use async_trait::async_trait;
use farshore_core::catalogue::{Command, ExportRecord};
use farshore_core::host::task::Owned;
use farshore_core::id::NodeId;
use farshore_core::limits::{
    EXPORT_BASE_BACKOFF_MS, EXPORT_FLUSH_MS, EXPORT_WEAK_AGE_MS, WORKER_PAUSE_MAX_MS,
};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

/// Requests to the export worker, and its status. Clones share both.
#[derive(Clone, Default)]
pub struct Exports {
    state: Arc<Mutex<State>>,
    wake: Arc<Notify>,
}

#[derive(Default)]
struct State {
    /// Export at least up to this log index, regardless of the schedule.
    up_to: u64,
    /// The last entry of this leader's newest interim increment.
    interim_to: u64,
    /// Callers that wait for a full export.
    base: Vec<oneshot::Sender<Result<ExportRecord, WorkFailed>>>,
    /// The claims of the running full export, one for each part that it has begun.
    running_base: Weak<Claims>,
    forced: Option<ForcedBase>,
    status: ExportStatus,
}

/// How far the exports lag behind the catalogue.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct ExportStatus {
    /// Since when there have been unexported changes; `None` if there are none.
    pub behind_since: Option<Instant>,
    /// The error of the last export, if it failed.
    pub failed: Option<String>,
    /// If several full exports have failed in a row: the time of the first failure and the last
    /// error.
    pub bases_fail: Option<(Instant, String)>,
}

impl ExportStatus {
    /// Records whether there are unexported changes.
    fn poll(&mut self, changed: bool, now: Instant) {
        self.behind_since = changed.then(|| self.behind_since.unwrap_or(now));
    }
    /// Records the end of an export. The next poll sees changes made while it ran.
    fn end(&mut self, failed: Option<String>) {
        if failed.is_none() {
            self.behind_since = None;
        }
        self.failed = failed;
    }
    /// Records the end of a full export. `before` is when the previous one failed. These failures
    /// are tracked separately because successful increments would hide them.
    fn end_base(&mut self, before: Option<Instant>, failed: Option<String>) {
        let since = self.bases_fail.take().map(|(since, _)| since).or(before);
        self.bases_fail = since.zip(failed);
    }
}

impl Exports {
    /// Returns the export status. Meaningful only on the leader.
    pub(crate) fn status(&self) -> ExportStatus {
        self.state().status.clone()
    }

    /// Lets a weak chain be replaced at once, because the stores that refused it may be back.
    pub(crate) fn end_backoff(&self) {
        self.state().forced = None;
    }

    /// Whether a full export is worth waiting for. After repeated failures, it must have stored a part.
    pub(crate) fn is_base_advancing(&self) -> bool {
        let state = self.state();
        state
            .running_base
            .upgrade()
            .is_some_and(|claims| claims.count() > 1 || state.status.bases_fail.is_none())
    }

    /// Waits for the end of the running full export, but for no later one. Cancel-safe.
    pub(crate) async fn await_base(&self) {
        let running = self.state().running_base.clone();
        while running.strong_count() > 0 && self.is_base_advancing() {
            tokio::time::sleep(WAIT_POLL).await;
        }
    }

    /// Requests a full export and waits for it. The export continues if the caller disconnects.
    pub(crate) async fn export_now(&self) -> Result<ExportRecord, WorkFailed> {
        let (send, made) = oneshot::channel();
        {
            let mut state = self.state();
            // Drop disconnected callers, which would otherwise pile up during a long export.
            state.base.retain(|waiter| !waiter.is_closed());
            state.base.push(send);
        }
        self.wake.notify_one();
        made.await.map_err(|_| WorkFailed("this node no longer leads".into()))?
    }

    /// Waits until an export, recorded or interim, covers the log entry `index`, unless exports are
    /// disabled. Cancel-safe.
    pub(crate) async fn wait_for_index(&self, ctx: &NodeContext, index: u64) -> Result<(), WorkFailed> {
        while self.request(ctx, index)? < Some(index) {
            tokio::time::sleep(WAIT_POLL).await;
        }
        Ok(())
    }

    /// Asks for an export that covers the log entry `index`. Returns the last entry that needs no further one.
    pub(crate) fn request(&self, ctx: &NodeContext, index: u64) -> Result<Option<u64>, WorkFailed> {
        if ctx.timing.export_every.is_zero() {
            return Ok(Some(index));
        }
        let recorded = ctx.view()?.exports()?.last().map(|export| export.to);
        let mut state = self.state();
        let covered = recorded.map(|to| to.max(state.interim_to));
        if covered < Some(index) {
            state.up_to = state.up_to.max(index);
            self.wake.notify_one();
        }
        Ok(covered)
    }

    /// Exports the changes so far, if there are any, and waits for that. Cancel-safe.
    pub(crate) async fn flush(&self, ctx: &NodeContext) -> Result<(), WorkFailed> {
        ctx.leading().ok_or_else(|| WorkFailed("this node does not lead".into()))?;
        let view = ctx.view()?;
        let exported = view.exports()?.last().map_or(0, |newest| newest.to);
        let last = last_entry_where(ctx, exported, view.applied(), is_change)?;
        drop(view);
        let Some(last) = last else { return Ok(()) };
        tokio::time::timeout(Duration::from_millis(EXPORT_FLUSH_MS), self.wait_for_index(ctx, last)).await?
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("lock poisoned")
    }
}

/// Polling interval while waiting for an export.
const WAIT_POLL: Duration = Duration::from_millis(50);

/// Backoff after a failed full export if no increment can stand in: there is no base yet, or the log
/// is truncated.
const NO_INCREMENT_BACKOFF: Duration = Duration::from_secs(60);

/// A full export in progress.
struct FullExport {
    made: oneshot::Receiver<Result<ExportRecord, WorkFailed>>,
    /// Callers that requested it before it started.
    waiters: Vec<oneshot::Sender<Result<ExportRecord, WorkFailed>>>,
    _task: Owned,
}

/// The leader's worker that runs exports.
pub(crate) struct Exporter {
    ctx: Arc<NodeContext>,
    exports: Exports,
    /// Searches the log after the newest recorded export.
    unrecorded: ChangeCursor,
    /// Searches the log after the newest export, interim or recorded.
    unexported: ChangeCursor,
    /// The interim increments, and the end of the recorded export that they follow.
    interim: Option<(u64, Interim)>,
    base: Option<FullExport>,
    /// When the last full export failed. Only increments run for a while afterwards.
    base_failed: Option<Instant>,
    /// The log was searched for awaited entries up to this index.
    searched_to: u64,
    /// The last entry that a client waits for, or has waited for.
    awaited: u64,
    /// Until then, no export runs just because of its schedule.
    scheduled_from: Instant,
}

/// The last base that was made because the chain was too weak.
struct ForcedBase {
    /// The awaited entry and the writable nodes at that time.
    occasion: (u64, Vec<NodeId>),
    at: Instant,
    /// The time until another is tried for the same occasion.
    pause: Duration,
}

impl Exporter {
    pub(crate) fn new(ctx: Arc<NodeContext>, exports: Exports) -> Self {
        Exporter {
            ctx,
            exports,
            unrecorded: ChangeCursor::default(),
            unexported: ChangeCursor::default(),
            interim: None,
            base: None,
            base_failed: None,
            searched_to: 0,
            awaited: 0,
            scheduled_from: Instant::now(),
        }
    }

    /// Delays the scheduled exports.
    pub(crate) fn with_head_start(self, delay: Duration) -> Self {
        Exporter { scheduled_from: Instant::now() + delay, ..self }
    }

    /// Requests an export of the entries that clients wait for.
    fn request_awaited(&mut self, view: &View, exports: &[ExportRecord]) -> Result<(), WorkFailed> {
        let exported = exports.last().map_or(0, |newest| newest.to);
        if self.searched_to == 0 {
            self.searched_to = exported;
        }
        if let Some(index) = last_awaited(&self.ctx, self.searched_to, view.applied())? {
            self.awaited = index;
        }
        self.searched_to = view.applied();
        let mut state = self.exports.state();
        state.up_to = state.up_to.max(self.awaited);
        Ok(())
    }

    /// Whether a new base is needed now, because the chain is too weak or cannot be continued. For
    /// the same awaited entry and writable nodes the attempts back off, since a store may refuse them.
    fn must_force_base(&mut self, view: &View, exports: &[ExportRecord]) -> Result<bool, WorkFailed> {
        let exported = exports.last().map_or(0, |newest| newest.to);
        let nodes = targets(&self.ctx, view)?;
        let writable: Vec<NodeId> = nodes.iter().filter(|n| n.takes_shards()).map(|n| n.id).collect();
        let is_cut = exported < self.awaited && self.ctx.consensus.entries(exported + 1)?.is_none();
        // A new cluster writes its first bases while its nodes are still being admitted.
        let is_new = self.ctx.timing.wait_for_export && view.counts().packs == 0;
        let is_strong = is_chain_durable(exports, &nodes)
            && chain_keeps(&view.distinct_policies()?, exports, &nodes)
            && (!is_new || is_coded_for(exports, writable.len()));
        // Just after a start, the leader has yet to hear which stores refuse writes.
        let is_early = exported > 0 && self.awaited == 0 && Instant::now() < self.scheduled_from;
        if self.base.is_some() || is_early || writable.is_empty() || (!is_cut && is_strong) {
            return Ok(false);
        }
        let occasion = (self.awaited, writable);
        let mut state = self.exports.state();
        let pause = match state.forced.as_ref().filter(|last| last.occasion == occasion) {
            Some(last) if last.at.elapsed() < last.pause => return Ok(false),
            Some(last) => (last.pause * 2).min(Duration::from_millis(EXPORT_WEAK_AGE_MS)),
            None => FORCED_PAUSE_MIN,
        };
        state.forced = Some(ForcedBase { occasion, at: Instant::now(), pause });
        Ok(true)
    }

    /// The interim increments that follow the recorded export that ends at `recorded`.
    fn interim_after(&self, recorded: u64) -> Option<Interim> {
        self.interim.filter(|(after, _)| *after == recorded).map(|(_, interim)| interim)
    }

    /// The planner's further input, if the catalogue is large. `recorded` is the last entry in a
    /// recorded export.
    fn large_view(&mut self, view: &View, recorded: u64) -> Result<Option<LargeView>, WorkFailed> {
        let log_budget = self.ctx.consensus.log_budget(&view.counts());
        if log_budget == 0 {
            return Ok(None);
        }
        let interim = self.interim_after(recorded);
        let from = interim.map_or(recorded, |interim| interim.to);
        let is_requested = from < self.exports.state().up_to;
        let news = is_requested
            || self.unexported.has_changes(&self.ctx, from, view.applied(), is_interim_change)?;
        let record_period_ms = view.record_period_ms();
        let awaited = recorded < self.awaited;
        Ok(Some(LargeView { log_budget, record_period_ms, awaited, interim, news }))
    }

    /// Whether somebody waits for an export beyond the one recorded up to this entry. Clients may
    /// wait on any node, where they see only recorded exports.
    fn is_urgent(&self, recorded: u64) -> bool {
        let state = self.exports.state();
        recorded < self.awaited || recorded.max(state.interim_to) < state.up_to
    }

    fn plan(&mut self) -> Result<Option<Step>, WorkFailed> {
        const BASE: Step = Step::Recorded(Export::Base);
        let view = self.ctx.view()?;
        // A base would fail before the first node is admitted, and then back off for minutes.
        if view.cluster().is_none() || view.counts().nodes == 0 || !self.ctx.store.standing().permits_writes()
        {
            return Ok(None);
        }
        let exports = view.exports()?;
        let recorded = exports.last().map(|newest| newest.to);
        if self.ctx.timing.wait_for_export {
            self.request_awaited(&view, &exports)?;
        }
        let is_cheap = recorded.is_some() && self.ctx.consensus.log_budget(&view.counts()) == 0;
        if (self.ctx.timing.wait_for_export || is_cheap) && self.must_force_base(&view, &exports)? {
            return Ok(Some(BASE));
        }
        let large = self.large_view(&view, recorded.unwrap_or(0))?;
        let changed = match recorded {
            Some(to) => self.unrecorded.has_changes(&self.ctx, to, view.applied(), is_change)?,
            None => true,
        };
        let may_base = self.may_begin_base(if recorded.is_none() {
            NO_INCREMENT_BACKOFF
        } else {
            Duration::from_millis(EXPORT_BASE_BACKOFF_MS)
        });
        let urgent = recorded.is_some_and(|to| self.is_urgent(to));
        let is_scheduled = recorded.is_none() || Instant::now() >= self.scheduled_from;
        let input = ExportView {
            exports: &exports,
            nodes: &targets(&self.ctx, &view)?,
            news: (changed && is_scheduled) || urgent,
            entries: recorded.map_or(0, |to| view.applied().saturating_sub(to)),
            may_base: may_base && is_scheduled,
            base_failed: self.base_failed.is_some(),
            now_ms: self.ctx.host.clock.now_ms(),
            every_ms: if urgent { 0 } else { self.ctx.timing.export_every.as_millis() as u64 },
        };
        let planned = match &large {
            Some(large) => plan_large_export(&input, large),
            None => plan_export(&input).map(Step::Recorded),
        };
        {
            // Changes in interim increments count as exported until their record is due.
            let is_covered = large.is_some_and(|large| !large.news) && planned.is_none();
            let mut state = self.exports.state();
            state.status.poll(changed && !is_covered, Instant::now());
            if self.base.is_none() && !state.base.is_empty() {
                return Ok(Some(BASE));
            }
        }
        match planned {
            Some(Step::Recorded(Export::Increment { from }) | Step::Interim { from })
                if self.ctx.consensus.entries(from + 1)?.is_none() =>
            {
                Ok(self.may_begin_base(NO_INCREMENT_BACKOFF).then_some(BASE))
            }
            planned => Ok(planned),
        }
    }

    async fn write_interim(&mut self, from: u64) -> Result<(), WorkFailed> {
        // Packs are dropped on the strength of it, and no record of it remains to read it by later.
        let what = Export::Increment { from };
        let made = write_unrecorded(&self.ctx, &Claims::default(), what, true).await;
        self.note(&made);
        let ExportRecord { to, made_ms, bytes, .. } = made?;
        let after = self.unrecorded.since;
        let before = self.interim_after(after).map_or(0, |interim| interim.bytes);
        self.interim = Some((after, Interim { to, made_ms, bytes: before + bytes }));
        self.exports.state().interim_to = to;
        Ok(())
    }

    fn may_begin_base(&self, backoff: Duration) -> bool {
        self.base.is_none() && self.base_failed.is_none_or(|at| at.elapsed() >= backoff)
    }

    fn begin_base(&mut self) {
        let (send, made) = oneshot::channel();
        let ctx = self.ctx.clone();
        let exports = self.exports.clone();
        let waiters = std::mem::take(&mut exports.state().base);
        let claims = Arc::new(Claims::default());
        exports.state().running_base = Arc::downgrade(&claims);
        let task = Owned::spawn(async move {
            let made = write_export(&ctx, &claims, Export::Base, true).await;
            // The receiver is gone if this node has lost leadership.
            let _ = send.send(made);
            exports.wake.notify_one();
        });
        self.base = Some(FullExport { made, waiters, _task: task });
    }

    /// Handles the result of the running full export, if it has finished.
    fn end_base(&mut self) {
        let Some(base) = &mut self.base else { return };
        let result = match base.made.try_recv() {
            Err(oneshot::error::TryRecvError::Empty) => return,
            Err(oneshot::error::TryRecvError::Closed) => Err(WorkFailed("the export was interrupted".into())),
            Ok(result) => result,
        };
        let before = std::mem::replace(&mut self.base_failed, result.is_err().then(Instant::now));
        self.note(&result);
        let failed = result.as_ref().err().map(|why| format!("full exports keep failing: {why}"));
        self.exports.state().status.end_base(before, failed);
        for waiter in self.base.take().into_iter().flat_map(|base| base.waiters) {
            let _ = waiter.send(result.clone());
        }
    }

    fn note(&self, result: &Result<ExportRecord, WorkFailed>) {
        if let Err(why) = result {
            tracing::warn!(%why, "export of the catalogue failed");
        }
        self.exports.state().status.end(result.as_ref().err().map(ToString::to_string));
    }
}

/// Searches the log for changes, and reads no entry without one twice.
#[derive(Default)]
struct ChangeCursor {
    since: u64,
    /// The entries after `since`, up to this index, hold no change.
    unchanged_to: u64,
}

impl ChangeCursor {
    /// Whether the log has a change after entry `from`, up to `to`.
    fn has_changes(
        &mut self,
        ctx: &NodeContext,
        from: u64,
        to: u64,
        is_change: fn(&Entry) -> bool,
    ) -> Result<bool, WorkFailed> {
        if from != self.since || self.unchanged_to < from {
            (self.since, self.unchanged_to) = (from, from);
        }
        while self.unchanged_to < to {
            // Purged entries cannot be inspected, so assume that they held changes.
            let Some(entries) = ctx.consensus.entries(self.unchanged_to + 1)? else { return Ok(true) };
            for entry in &entries {
                if entry.log_id.index > to {
                    return Ok(false);
                }
                if is_change(entry) {
                    return Ok(true);
                }
                self.unchanged_to = entry.log_id.index;
            }
            if entries.is_empty() {
                return Ok(false);
            }
        }
        Ok(false)
    }
}

/// Whether an entry is worth an interim increment. Deleting orphans is not, or each interim
/// increment would trigger another when it expires.
fn is_interim_change(entry: &Entry) -> bool {
    let EntryPayload::Normal(payload) = &entry.payload else { return false };
    let command = payload.open().map(|proposed| proposed.command);
    !matches!(command, Ok(Command::CondemnOrphans { .. } | Command::Swept { .. })) && is_change(entry)
}

/// Whether an entry is worth exporting. The claim and the record of an export are not, or each
/// export would trigger the next.
fn is_change(entry: &Entry) -> bool {
    let EntryPayload::Normal(payload) = &entry.payload else { return false };
    match payload.open().map(|proposed| proposed.command) {
        Ok(Command::RecordExport { .. } | Command::Tick | Command::RecordGrace { .. }) => false,
        Ok(Command::EndSessions { sessions }) => !sessions.iter().all(Claim::is_id),
        // A linearizable read writes a `Recheck` without packs.
        Ok(Command::Recheck { packs }) => !packs.is_empty(),
        _ => true,
    }
}

/// The worker's name.
pub(crate) const NAME: &str = "export";

#[async_trait]
impl Worker for Exporter {
    fn name(&self) -> &'static str {
        NAME
    }

    async fn work(&mut self) -> Result<Pace, WorkFailed> {
        let ctx = self.ctx.clone();
        if ctx.leading().is_none() {
            // Pending requests are for the next leader to handle.
            (self.base, self.base_failed) = (None, None);
            self.interim = None;
            (self.searched_to, self.awaited) = (0, 0);
            *self.exports.state() = State::default();
            return Ok(Pace::Idle);
        }
        self.end_base();
        if ctx.timing.export_every.is_zero() && self.exports.state().base.is_empty() {
            return Ok(Pace::Idle);
        }
        match self.plan()? {
            None => {}
            Some(Step::Recorded(Export::Base)) => self.begin_base(),
            Some(Step::Interim { from }) => self.write_interim(from).await?,
            Some(Step::Recorded(increment)) => {
                let replaces = self.interim_after(self.unrecorded.since).is_some();
                let made = write_export(&ctx, &Claims::default(), increment, replaces).await;
                self.note(&made);
                made?;
            }
        }
        Ok(Pace::Idle)
    }

    /// A client may be waiting, and retries for only a minute.
    fn pause_max(&self) -> Duration {
        if self.ctx.timing.wait_for_export {
            AWAITED_PAUSE_MAX
        } else {
            Duration::from_millis(WORKER_PAUSE_MAX_MS)
        }
    }

    fn set_catching_up(&mut self, _: bool) {
        self.scheduled_from = Instant::now();
    }

    fn is_caught_up(&self, _: Pace) -> bool {
        self.base.is_none()
    }

    async fn wait(&mut self) {
        let poll = self.ctx.timing.export_every.clamp(POLL_PERIOD_MIN, POLL_PERIOD_MAX) / 4;
        let is_behind = self.base.is_some() && self.unrecorded.since < self.awaited;
        let poll = if is_behind { WAIT_POLL } else { poll };
        let news = async {
            let consensus = &self.ctx.consensus;
            if consensus.catalogue().applied() > self.searched_to {
                tokio::time::sleep(WAIT_POLL).await;
            }
            // An error means that the replica has stopped, and the node is about to.
            let _ = consensus.leadership().wait_for(|now| now.own).await;
            consensus.applied_beyond(self.searched_to).await;
        };
        tokio::select! {
            biased;
            () = self.exports.wake.notified() => {}
            () = tokio::time::sleep(poll) => {}
            () = news, if self.ctx.timing.wait_for_export => {}
        }
    }
}

/// The first pause between two forced bases for one occasion.
const FORCED_PAUSE_MIN: Duration = Duration::from_secs(10);

/// Longest pause after a failed export if clients wait for exports.
const AWAITED_PAUSE_MAX: Duration = Duration::from_secs(2);

/// Bounds of the polling period. Polling is cheap, and also notices when this node becomes leader.
const POLL_PERIOD_MIN: Duration = Duration::from_millis(400);
const POLL_PERIOD_MAX: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::encoding::Payload;
    use crate::raft::testkit::log_id;

    use farshore_core::catalogue::{Actor, Proposal};
    use farshore_core::id::{NodeId, PackNo};

    #[test]
    fn what_a_read_leaves_in_the_log_is_no_reason_for_an_export() {
        let entry = |packs| {
            let actor = Actor::Node(NodeId(1));
            let command = Command::Recheck { packs };
            let payload = Payload::seal(&Proposal { time_ms: 0, actor, command }).unwrap();
            Entry { log_id: log_id(0), payload: EntryPayload::Normal(payload) }
        };
        assert!(is_change(&entry(vec![PackNo(1)])) && !is_change(&entry(vec![])));
    }

    #[test]
    fn deleting_an_interim_increment_is_no_reason_for_another() {
        let entry = |command| {
            let payload = Payload::seal(&Proposal { time_ms: 0, actor: Actor::Node(NodeId(1)), command });
            Entry { log_id: log_id(0), payload: EntryPayload::Normal(payload.unwrap()) }
        };
        let swept = entry(Command::Swept { copies: vec![] });
        assert!(is_change(&swept) && !is_interim_change(&swept));
        assert!(is_interim_change(&entry(Command::Recheck { packs: vec![PackNo(1)] })));
    }

    /// Under constant writes every poll finds changes, however soon after an export it runs.
    #[test]
    fn a_busy_cluster_whose_exports_succeed_is_not_behind() {
        let mut status = ExportStatus::default();
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        for second in (0..1_000).step_by(10) {
            status.poll(true, at(second));
            assert_eq!(status.behind_since, Some(at(second)));
            status.end(None);
        }
        status.poll(true, at(1_000));
        status.end(Some("no space".into()));
        status.poll(true, at(1_010));
        assert_eq!((status.behind_since, status.failed.as_deref()), (Some(at(1_000)), Some("no space")));
        status.poll(false, at(1_020));
        assert_eq!(status.behind_since, None);
    }

    /// A catalogue that is too large for a full export must show in the status.
    #[test]
    fn an_increment_does_not_hide_failing_full_exports() {
        let mut status = ExportStatus::default();
        let start = Instant::now();
        let why = || Some("too large".to_owned());
        status.end_base(None, why());
        assert_eq!(status.bases_fail, None, "the next may succeed");
        status.end_base(Some(start), why());
        status.end(None);
        status.end_base(Some(start + Duration::from_secs(9)), why());
        assert_eq!(status.bases_fail, Some((start, "too large".to_owned())));
        status.end_base(Some(start), None);
        assert_eq!(status.bases_fail, None);
    }
}
