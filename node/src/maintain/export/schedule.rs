//! Decides when the leader exports the catalogue: on a schedule (`plan/export.rs`), on request, and
//! before packs are dropped. One worker runs all exports, so a caller that disconnects cannot
//! interrupt one. Increments continue during a long full export, because unexported changes would
//! be lost with the replicas.

use crate::maintain::Shared;
use crate::maintain::export::make;
use crate::plan::export::{Export, ExportView, plan_export};
use crate::raft::types::{Entry, EntryPayload};
use crate::worker::{Pace, WorkFailed, Worker};
use async_trait::async_trait;
use farshore_core::catalogue::{Command, ExportRecord};
use farshore_core::host::task::Owned;
use farshore_core::limits::EXPORT_BASE_REST_MS;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

/// Requests to the export worker, and its status. Clones share both.
#[derive(Default)]
pub struct Exports {
    wanted: Mutex<Wanted>,
    wake: Notify,
}

#[derive(Default)]
struct Wanted {
    /// Export at least up to this log index, regardless of the schedule.
    up_to: u64,
    /// Callers that wait for a full export.
    base: Vec<oneshot::Sender<Result<ExportRecord, WorkFailed>>>,
    standing: ExportStanding,
}

/// How far the exports lag behind the catalogue.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ExportStanding {
    /// Since when there have been unexported changes; `None` if there are none.
    pub behind_since: Option<Instant>,
    /// The error of the last export, if it failed.
    pub failed: Option<String>,
    /// If several full exports have failed in a row: the time of the first failure and the last
    /// error.
    pub bases_fail: Option<(Instant, String)>,
}

impl ExportStanding {
    /// Records whether there are unexported changes.
    fn look(&mut self, news: bool, now: Instant) {
        self.behind_since = news.then(|| self.behind_since.unwrap_or(now));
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
    pub fn standing(&self) -> ExportStanding {
        self.wanted().standing.clone()
    }

    fn wanted(&self) -> MutexGuard<'_, Wanted> {
        self.wanted.lock().expect("no holder of this lock panics")
    }
}

/// Requests a full export and waits for it. The export continues if the caller disconnects.
pub async fn export_now(shared: &Shared) -> Result<ExportRecord, WorkFailed> {
    let (send, made) = oneshot::channel();
    {
        let mut wanted = shared.exports.wanted();
        // Drop disconnected callers, which would otherwise pile up during a long export.
        wanted.base.retain(|asker| !asker.is_closed());
        wanted.base.push(send);
    }
    shared.exports.wake.notify_one();
    made.await.map_err(|_| WorkFailed("this node no longer leads".into()))?
}

/// Waits until an export covers the log entry `index`, unless exports are disabled. Cancel-safe.
pub async fn reach(shared: &Shared, index: u64) -> Result<(), WorkFailed> {
    if shared.timing.export_every.is_zero() {
        return Ok(());
    }
    while shared.view()?.exports()?.last().is_none_or(|export| export.to < index) {
        {
            let mut wanted = shared.exports.wanted();
            wanted.up_to = wanted.up_to.max(index);
        }
        shared.exports.wake.notify_one();
        tokio::time::sleep(LOOK_AGAIN).await;
    }
    Ok(())
}

/// Polling interval while waiting for an export.
const LOOK_AGAIN: Duration = Duration::from_millis(50);

/// A full export in progress.
struct Base {
    made: oneshot::Receiver<Result<ExportRecord, WorkFailed>>,
    /// Callers that requested it before it started.
    askers: Vec<oneshot::Sender<Result<ExportRecord, WorkFailed>>>,
    _task: Owned,
}

/// The leader's worker that runs exports.
pub struct Exporter {
    shared: Arc<Shared>,
    /// The entries after `since`, up to this index, hold no change worth exporting.
    dull: u64,
    since: u64,
    base: Option<Base>,
    /// When the last full export failed. Only increments run for a while afterwards.
    base_failed: Option<Instant>,
}

impl Exporter {
    pub fn new(shared: Arc<Shared>) -> Self {
        Exporter { shared, dull: 0, since: 0, base: None, base_failed: None }
    }

    /// Whether the log has changes after entry `from`. The record of an export is not a change, or
    /// each export would trigger the next.
    fn news(&mut self, from: u64, to: u64) -> Result<bool, WorkFailed> {
        if from != self.since || self.dull < from {
            (self.since, self.dull) = (from, from);
        }
        while self.dull < to {
            // Purged entries cannot be inspected, so assume that they held changes.
            let Some(entries) = self.shared.consensus.entries(self.dull + 1)? else { return Ok(true) };
            for entry in &entries {
                if entry.log_id.index > to {
                    return Ok(false);
                }
                if is_news(entry) {
                    return Ok(true);
                }
                self.dull = entry.log_id.index;
            }
            if entries.is_empty() {
                return Ok(false);
            }
        }
        Ok(false)
    }

    fn plan(&mut self) -> Result<Option<Export>, WorkFailed> {
        let view = self.shared.view()?;
        if view.cluster().is_none() {
            return Ok(None);
        }
        let exports = view.exports()?;
        let news = match exports.last() {
            Some(newest) => self.news(newest.to, view.applied())?,
            None => true,
        };
        let rest = Duration::from_millis(EXPORT_BASE_REST_MS);
        let may_base = self.base.is_none() && self.base_failed.is_none_or(|at| at.elapsed() >= rest);
        let urgent = {
            let mut wanted = self.shared.exports.wanted();
            wanted.standing.look(news, Instant::now());
            if self.base.is_none() && !wanted.base.is_empty() {
                return Ok(Some(Export::Base));
            }
            exports.last().is_some_and(|newest| newest.to < wanted.up_to)
        };
        let planned = plan_export(&ExportView {
            exports: &exports,
            nodes: &view.nodes()?,
            news: news || urgent,
            entries: exports.last().map_or(0, |newest| view.applied().saturating_sub(newest.to)),
            may_base,
            base_failed: self.base_failed.is_some(),
            now_ms: self.shared.host.clock.now_ms(),
            every_ms: if urgent { 0 } else { self.shared.timing.export_every.as_millis() as u64 },
        });
        match planned {
            Some(Export::Increment { from }) if self.shared.consensus.entries(from + 1)?.is_none() => {
                Ok(may_base.then_some(Export::Base))
            }
            planned => Ok(planned),
        }
    }

    fn begin_base(&mut self) {
        let (send, made) = oneshot::channel();
        let shared = self.shared.clone();
        let askers = std::mem::take(&mut shared.exports.wanted().base);
        let task = Owned::spawn(async move {
            // The receiver is gone if this node has lost leadership.
            let _ = send.send(make(&shared, Export::Base).await);
            shared.exports.wake.notify_one();
        });
        self.base = Some(Base { made, askers, _task: task });
    }

    /// Handles the result of the running full export, if it has finished.
    fn end_base(&mut self) {
        let Some(base) = &mut self.base else { return };
        let result = match base.made.try_recv() {
            Err(oneshot::error::TryRecvError::Empty) => return,
            Err(oneshot::error::TryRecvError::Closed) => Err(WorkFailed("it was cut off".into())),
            Ok(result) => result,
        };
        let before = std::mem::replace(&mut self.base_failed, result.is_err().then(Instant::now));
        self.note(&result);
        let failed = result.as_ref().err().map(|why| format!("no whole export succeeds: {why}"));
        self.shared.exports.wanted().standing.end_base(before, failed);
        for asker in self.base.take().into_iter().flat_map(|base| base.askers) {
            let _ = asker.send(result.clone());
        }
    }

    fn note(&self, result: &Result<ExportRecord, WorkFailed>) {
        if let Err(why) = result {
            tracing::warn!(%why, "export of the catalogue failed");
        }
        self.shared.exports.wanted().standing.end(result.as_ref().err().map(ToString::to_string));
    }
}

fn is_news(entry: &Entry) -> bool {
    let EntryPayload::Normal(payload) = &entry.payload else { return false };
    match payload.open().map(|proposed| proposed.command) {
        Ok(Command::RecordExport { .. }) => false,
        // A linearizable read writes a `Recheck` without packs.
        Ok(Command::Recheck { packs }) => !packs.is_empty(),
        _ => true,
    }
}

#[async_trait]
impl Worker for Exporter {
    fn name(&self) -> &'static str {
        "export"
    }

    async fn work(&mut self) -> Result<Pace, WorkFailed> {
        let shared = self.shared.clone();
        if shared.leading().is_none() {
            // Pending requests are for the next leader to handle.
            (self.base, self.base_failed) = (None, None);
            *shared.exports.wanted() = Wanted::default();
            return Ok(Pace::Idle);
        }
        self.end_base();
        if shared.timing.export_every.is_zero() && shared.exports.wanted().base.is_empty() {
            return Ok(Pace::Idle);
        }
        match self.plan()? {
            None => {}
            Some(Export::Base) => self.begin_base(),
            Some(increment) => {
                let made = make(&shared, increment).await;
                self.note(&made);
                made?;
            }
        }
        Ok(Pace::Idle)
    }

    async fn wait(&mut self) {
        let look = self.shared.timing.export_every.clamp(LOOK_MIN, LOOK_MAX) / 4;
        tokio::select! {
            biased;
            () = self.shared.exports.wake.notified() => {}
            () = tokio::time::sleep(look) => {}
        }
    }
}

/// Bounds of the polling period. Polling is cheap, and also notices when this node becomes leader.
const LOOK_MIN: Duration = Duration::from_millis(400);
const LOOK_MAX: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::types::{LogId, Payload};
    use farshore_core::catalogue::{Actor, Proposal};
    use farshore_core::id::{NodeId, PackNo};

    #[test]
    fn what_a_read_leaves_in_the_log_is_no_reason_for_an_export() {
        let entry = |packs| {
            let (actor, command) = (Actor::Node(NodeId(1)), Command::Recheck { packs });
            let payload = Payload::seal(&Proposal { time_ms: 0, actor, command }).unwrap();
            Entry { log_id: LogId::default(), payload: EntryPayload::Normal(payload) }
        };
        assert!(is_news(&entry(vec![PackNo(1)])) && !is_news(&entry(vec![])));
    }

    /// Under constant writes every poll finds changes, however soon after an export it runs.
    #[test]
    fn a_busy_cluster_whose_exports_succeed_is_not_behind() {
        let (mut standing, start) = (ExportStanding::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        for second in (0..1_000).step_by(10) {
            standing.look(true, at(second));
            assert_eq!(standing.behind_since, Some(at(second)));
            standing.end(None);
        }
        standing.look(true, at(1_000));
        standing.end(Some("no room".into()));
        standing.look(true, at(1_010));
        assert_eq!((standing.behind_since, standing.failed.as_deref()), (Some(at(1_000)), Some("no room")));
        standing.look(false, at(1_020));
        assert_eq!(standing.behind_since, None);
    }

    /// A catalogue that is too large for a full export must show in the status.
    #[test]
    fn whole_exports_that_fail_are_not_forgotten_for_an_increment() {
        let (mut standing, start) = (ExportStanding::default(), Instant::now());
        let why = || Some("too large".to_owned());
        standing.end_base(None, why());
        assert_eq!(standing.bases_fail, None, "the next may succeed");
        standing.end_base(Some(start), why());
        standing.end(None);
        standing.end_base(Some(start + Duration::from_secs(9)), why());
        assert_eq!(standing.bases_fail, Some((start, "too large".to_owned())));
        standing.end_base(Some(start), None);
        assert_eq!(standing.bases_fail, None);
    }
}
