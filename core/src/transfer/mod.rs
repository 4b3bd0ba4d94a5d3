//! Shares one line among all transfers of a process.
//!
//! A request waits in its store's [`Queue`] for a [`Slot`]. While it runs, the transport reports its bytes to
//! a [`Meter`], which applies the rate limits and updates the caller's [`Tracker`]. Both are task-local,
//! because libraries lie between the caller and the transport.
//!
//! Transfers of more than 64 KiB also share a window, one for each direction. It starts at eight. A full
//! window grows with each transfer that got 1 Mbit/s, and any slower transfer shrinks it, down to two. It
//! ends at 64 transfers or 256 MiB. Each store may always run one transfer, so a store that hangs does
//! not stop the others. A client's uploads to the nodes have such a window too.
//!
//! Commands and catalogue exports go before maintenance that has waited less than ten minutes. A transfer
//! that has begun is not interrupted.

mod admission;
mod outage;
mod tracker;

#[cfg(test)]
mod tests;

pub use admission::{Direction, Request};
pub use outage::{Probe, on_outage, warn_of_outage};
pub use tracker::Tracker;

use crate::limits::BUCKET_REQUEST_MS;
use admission::{Admission, Ticket};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard};
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// A limited line may catch up on this much idle time, which makes up for late timers.
const BURST: Duration = Duration::from_millis(50);

/// The current limit in bytes a second, if there is one.
pub type Rate = Box<dyn Fn() -> Option<u64> + Send + Sync>;

tokio::task_local! {
    static METER: Meter;
}

/// Decides which transfers run, and how fast.
#[derive(Default)]
pub struct Scheduler(Mutex<State>);

#[derive(Default)]
struct State {
    admission: Admission,
    outage: outage::Outage,
    /// For each direction, the limit and when the bytes so far will have passed at it.
    limits: [Option<(Rate, Instant)>; 2],
}

impl Scheduler {
    /// The scheduler of all real remote stores in this process.
    pub fn of_process() -> &'static Arc<Scheduler> {
        static SCHEDULER: LazyLock<Arc<Scheduler>> = LazyLock::new(Arc::default);
        &SCHEDULER
    }

    /// The queue of the store with this name. A new one gets this many `connections`.
    pub fn queue(self: &Arc<Self>, name: &str, connections: usize) -> Queue {
        Queue { scheduler: self.clone(), store: self.state().admission.find_or_add(name, connections) }
    }

    /// Limits all bytes that are metered in one direction.
    pub fn set_limit(&self, direction: Direction, rate: Rate) {
        self.state().limits[direction as usize] = Some((rate, Instant::now()));
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("lock poisoned")
    }
}

impl State {
    /// Charges the limit for these bytes, and returns when they may pass.
    fn reserve(&mut self, direction: Direction, bytes: u64) -> Option<Instant> {
        let (rate, free_at) = self.limits[direction as usize].as_mut()?;
        let from = (*free_at).max(Instant::now() - BURST);
        *free_at = from + Duration::from_secs_f64(bytes as f64 / rate()?.max(1) as f64);
        Some(from)
    }
}

/// The requests to one store. Clones share them.
#[derive(Clone)]
pub struct Queue {
    scheduler: Arc<Scheduler>,
    store: usize,
}

impl Queue {
    /// The scheduler that it belongs to.
    pub fn scheduler(&self) -> &Scheduler {
        &self.scheduler
    }

    /// Bounds the store's concurrent requests.
    pub fn set_connections(&self, connections: usize) {
        self.scheduler.state().admission.set_connections(self.store, connections);
    }

    /// Waits for the request's turn. Cancel-safe.
    pub async fn admit(&self, request: Request) -> Slot {
        let tracker = Tracker::current();
        let (ticket, granted) =
            self.scheduler.state().admission.enqueue(self.store, request, tracker.is_foreground());
        let slot = Slot { queue: self.clone(), ticket, request, tracker };
        slot.tracker.set_queued(true);
        // The sender stays until this slot is dropped.
        let _ = granted.await;
        slot.tracker.set_queued(false);
        slot
    }

    /// Whether a late answer from this store is explained by the line: the store has just made progress, or
    /// the line is full or down.
    pub fn may_be_late(&self) -> bool {
        let State { admission, outage, .. } = &*self.scheduler.state();
        let is_recent = |at: Instant| at.elapsed() < Duration::from_millis(BUCKET_REQUEST_MS);
        let is_active = admission.progress_at(self.store).is_some_and(is_recent) || admission.has_large();
        (is_active && !admission.is_given_up(self.store)) || outage.is_awaited()
    }

    /// When the store last took or sent bytes, or answered.
    pub fn heard_at(&self) -> Option<Instant> {
        self.scheduler.state().admission.heard_at(self.store)
    }

    /// Records that the store has answered a request, if only with an error.
    pub fn note_answer(&self) {
        self.scheduler.state().admission.note_answer(self.store);
    }

    /// Records that the store is silent, so that no further caller waits to find that out.
    pub fn give_up(&self) {
        self.scheduler.state().admission.give_up(self.store);
    }

    /// Whether the store was given up lately, and has not answered since.
    pub fn is_given_up(&self) -> bool {
        self.scheduler.state().admission.is_given_up(self.store)
    }

    /// Whether callers should keep waiting. Each request ends by itself once it makes no progress.
    pub fn is_busy(&self) -> bool {
        self.may_be_late() && {
            let state = self.scheduler.state();
            state.admission.has_work() || state.outage.is_awaited()
        }
    }
}

/// The right to send a request, until it is dropped.
pub struct Slot {
    queue: Queue,
    ticket: Ticket,
    request: Request,
    tracker: Arc<Tracker>,
}

impl Slot {
    /// Runs a request to a remote store, whose transport can then find its [`Meter`].
    pub fn run<F: Future>(&self, request: F) -> impl Future<Output = F::Output> + use<F> {
        self.tracker.set_remote();
        let tracker = if self.request == Request::Control { Arc::default() } else { self.tracker.clone() };
        METER.scope(Meter(Some((self.queue.clone(), self.request, tracker))), request)
    }

    /// Whether it is a node's own small request, which may go to a store that was given up.
    pub fn is_check(&self) -> bool {
        self.request == Request::Control && !self.tracker.is_foreground()
    }

    /// Ends a request that has succeeded. Its duration adapts the window.
    pub fn complete(self) {
        let mut state = self.queue.scheduler.state();
        state.admission.adapt(self.ticket);
        state.outage.end();
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut state = self.queue.scheduler.state();
        state.admission.release(self.ticket);
        if self.tracker.is_foreground() {
            state.outage.note_command();
        }
    }
}

/// Takes the progress of one request. Outside [`Slot::run`] it does nothing.
#[derive(Clone)]
pub struct Meter(Option<(Queue, Request, Arc<Tracker>)>);

impl Meter {
    /// The meter of the running request.
    pub fn current() -> Self {
        METER.try_with(Meter::clone).unwrap_or(Meter(None))
    }

    /// The current limit in bytes a second, for a transport that cannot be paused.
    pub fn limit(&self, direction: Direction) -> Option<u64> {
        self.0.as_ref()?.0.scheduler.state().limits[direction as usize].as_ref()?.0()
    }

    /// See [`Queue::note_answer`].
    pub fn note_answer(&self) {
        self.0.iter().for_each(|(queue, ..)| queue.note_answer());
    }

    /// Counts bytes, and waits until the limit allows them. Control requests do not wait.
    pub async fn advance(&self, direction: Direction, bytes: u64) {
        let Some((queue, request, tracker)) = &self.0 else { return };
        let due = queue.scheduler.state().reserve(direction, bytes);
        if let Some(due) = due.filter(|due| *request != Request::Control && *due > Instant::now()) {
            sleep_until(due).await;
        }
        tracker.add(bytes);
        queue.scheduler.state().admission.note_progress(queue.store);
    }
}
