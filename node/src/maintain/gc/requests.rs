//! Operators' requests for garbage collection: their queue, its fair ordering, and waiting for
//! results.

use crate::maintain::gc::report::GcReport;
use crate::worker::WorkFailed;
use farshore_core::id::RepoId;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

/// The queue of operators' requests for garbage collection. Clones share the queue. The worker runs
/// the requests, so a caller that disconnects cannot interrupt a compaction.
#[derive(Clone, Default)]
pub struct GcRequests {
    /// Each repository with its progress channel and its threshold for compaction in percent. The last
    /// value sent is the final result.
    queue: Arc<Mutex<VecDeque<Request>>>,
    wake: Arc<Notify>,
}

/// The progress so far or the error; `None` until the first scan has finished.
pub(super) type Progress = Option<Result<GcReport, WorkFailed>>;

type Request = (RepoId, watch::Sender<Progress>, u64);

impl GcRequests {
    /// Queues a request and waits up to `within` for it to start. After its scan, waits that long
    /// again, plus its [`work_time`].
    pub(super) async fn submit(&self, repo: RepoId, sparse_percent: u64, within: Duration) -> Progress {
        let (sender, receiver) = watch::channel(None);
        self.queue().push_back((repo, sender, sparse_percent));
        self.wake.notify_one();
        await_result(receiver, within).await
    }

    /// Returns when a request may have been queued. Cancel-safe.
    pub(super) async fn arrived(&self) {
        self.wake.notified().await;
    }

    /// Drops all queued requests, which fails them.
    pub(super) fn clear(&self) {
        self.queue().clear();
    }

    /// Takes the next request whose caller still waits, round-robin by repository. Returns `None`
    /// if the background pass is due and has its turn.
    pub(super) fn next(&self, turns: &mut RoundRobin, is_due: bool) -> Option<Request> {
        if std::mem::take(&mut turns.pass_is_next) && is_due {
            return None;
        }
        let mut queue = self.queue();
        queue.retain(|(_, sender, _)| !sender.is_closed());
        let turn = |at: &usize| (Some(queue[*at].0) <= turns.last_repo, queue[*at].0);
        let at = (0..queue.len()).min_by_key(turn)?;
        let next = queue.remove(at)?;
        *turns = RoundRobin { last_repo: Some(next.0), pass_is_next: true };
        Some(next)
    }

    /// Whether a request is queued.
    pub(crate) fn has_waiting(&self) -> bool {
        !self.queue().is_empty()
    }

    fn queue(&self) -> MutexGuard<'_, VecDeque<Request>> {
        self.queue.lock().expect("lock poisoned")
    }
}

/// Round-robin state. It keeps a flood of requests from starving other repositories and the
/// background pass.
#[derive(Default)]
pub(super) struct RoundRobin {
    /// The repository of the last request.
    last_repo: Option<RepoId>,
    /// The last step served a request, so the background pass goes next.
    pass_is_next: bool,
}

/// How long a round may act on a scan that took this long, if that exceeds a call's time. With a
/// fixed time, a large repository would be scanned again after every few thousand packs.
pub(super) fn work_time(scan: Duration) -> Duration {
    scan * 3
}

/// Waits for the final result, or returns the progress so far on timeout. Returns `None` if the
/// request has not started in time.
async fn await_result(mut receiver: watch::Receiver<Progress>, within: Duration) -> Progress {
    if timeout(within, receiver.changed()).await.is_err() {
        return None;
    }
    // The request has started, but its first scan may take minutes.
    let _ = receiver.wait_for(Option::is_some).await;
    let scan = receiver.borrow().iter().flatten().map(|report| report.looking).sum();
    let is_over = timeout(within + work_time(scan), wait_closed(&mut receiver)).await.is_ok();
    let done = receiver.borrow().clone();
    done.or_else(|| is_over.then(|| Err(WorkFailed("this node no longer leads".into()))))
}

async fn wait_closed(receiver: &mut watch::Receiver<Progress>) {
    while receiver.changed().await.is_ok() {}
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::Instant;

    #[tokio::test(start_paused = true)]
    async fn the_work_after_a_long_scan_is_awaited_and_counted() {
        let scanned = GcReport { looking: Duration::from_secs(20), busy: true, ..GcReport::default() };
        let (sender, receiver) = watch::channel(None);
        let round = async move {
            sender.send_replace(Some(Ok(scanned)));
            tokio::time::sleep(Duration::from_secs(61)).await;
            sender.send_replace(Some(Ok(GcReport { dropped: 7, ..scanned })));
        };
        let (report, ()) = tokio::join!(await_result(receiver, Duration::from_secs(3)), round);
        assert_eq!(report.unwrap().unwrap().dropped, 7);
    }

    /// Compaction can outlast a call's timeout. The operator must get a report, not a timeout, and
    /// the compaction must continue.
    #[tokio::test(start_paused = true)]
    async fn an_operator_is_answered_in_time_and_what_was_begun_goes_on() {
        let within = Duration::from_secs(3);
        let some = GcReport { dropped: 2, busy: true, ..GcReport::default() };
        let (sender, receiver) = watch::channel(None);
        assert!(
            await_result(receiver, within).await.is_none() && sender.is_closed(),
            "others had their turn"
        );
        let (sender, receiver) = watch::channel(None);
        sender.send_replace(None);
        let long_scan = async {
            tokio::time::sleep(within * 9).await;
            sender.send_replace(Some(Ok(some)));
        };
        assert_eq!(tokio::join!(await_result(receiver, within), long_scan).0.unwrap().unwrap(), some);
        let (sender, receiver) = watch::channel(None);
        sender.send_replace(Some(Ok(some)));
        sender.send_replace(Some(Ok(GcReport::default())));
        drop(sender);
        let asked = Instant::now();
        assert_eq!(await_result(receiver, within).await.unwrap().unwrap(), GcReport::default());
        assert!(asked.elapsed() < within, "a final result returns at once");
        let (sender, receiver) = watch::channel(None);
        drop(sender);
        assert!(await_result(receiver, within).await.unwrap().is_err());
    }

    /// One client that prunes constantly must not block collection and retention for the others.
    #[test]
    fn a_flood_of_requests_starves_neither_other_repositories_nor_the_pass() {
        let requests = GcRequests::default();
        let [one, two] = [1, 2].map(|n| RepoId([n; 16]));
        let _waiting = [one, one, one, two].map(|repo| {
            let (sender, receiver) = watch::channel(None);
            requests.queue().push_back((repo, sender, 0));
            receiver
        });
        let mut turns = RoundRobin::default();
        let mut next = |is_due| requests.next(&mut turns, is_due).map(|(repo, ..)| repo);
        assert_eq!([true; 4].map(&mut next), [Some(one), None, Some(two), None]);
        assert_eq!([false; 3].map(next), [Some(one), Some(one), None], "the pass is paused");
    }
}
