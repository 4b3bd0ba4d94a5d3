//! Decides which waiting requests start. Nothing here waits.

use crate::limits::{
    MAINTENANCE_YIELD_MS, SMALL_TRANSFER_BYTES, TRANSFER_BYTES_MAX, TRANSFER_BYTES_PER_MS_MIN,
    TRANSFER_LATENCY_MS, TRANSFER_WINDOW_FIRST, TRANSFER_WINDOW_MAX, TRANSFER_WINDOW_MIN,
};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// A node's own checks renew or end this. It expires for a process that runs no node.
const GIVEN_UP_FOR: Duration = Duration::from_secs(60);

/// The direction of a transfer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Direction {
    /// To the store.
    Up,
    /// From the store.
    Down,
}

/// What a request carries.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Request {
    /// A marker, a length or a deletion. It goes first, and has a connection that shards do not use.
    Control,
    /// A listing of shards.
    Listing,
    /// This many bytes of a shard.
    Shard(Direction, u64),
    /// The upload of a catalogue export, which a client may be waiting for.
    Export(u64),
}

impl Request {
    /// Its direction as an index and its size, if it takes a place in the window.
    fn large(self) -> Option<(usize, u64)> {
        let (direction, bytes) = match self {
            Request::Control | Request::Listing => return None,
            Request::Shard(direction, bytes) => (direction, bytes),
            Request::Export(bytes) => (Direction::Up, bytes),
        };
        (bytes > SMALL_TRANSFER_BYTES).then_some((direction as usize, bytes))
    }
}

/// Requests start in this order: control requests first, then by the time from which they count as waiting.
pub(super) type Ticket = (Option<Instant>, u64);

#[derive(Clone, Copy)]
struct Entry {
    store: usize,
    request: Request,
    is_foreground: bool,
}

#[derive(Default)]
struct Store {
    name: String,
    connections: usize,
    progress_at: Option<Instant>,
    answered_at: Option<Instant>,
    /// When it was last given up, unless it has answered since.
    given_up_at: Option<Instant>,
    running: usize,
    /// Its large transfers in each direction.
    large: [usize; 2],
}

pub(super) struct Admission {
    stores: Vec<Store>,
    /// The callers bound their number.
    waiting: BTreeMap<Ticket, (Entry, oneshot::Sender<()>)>,
    running: BTreeMap<Ticket, (Entry, Instant)>,
    /// How many large transfers may run in each direction.
    windows: [usize; 2],
    issued: u64,
}

impl Default for Admission {
    fn default() -> Self {
        let (stores, waiting, running) = Default::default();
        Admission { stores, waiting, running, windows: [TRANSFER_WINDOW_FIRST; 2], issued: 0 }
    }
}

impl Admission {
    pub(crate) fn find_or_add(&mut self, name: &str, connections: usize) -> usize {
        self.stores.iter().position(|store| store.name == name).unwrap_or_else(|| {
            self.stores.push(Store { name: name.into(), connections, ..Store::default() });
            self.stores.len() - 1
        })
    }

    pub(crate) fn set_connections(&mut self, store: usize, connections: usize) {
        self.stores[store].connections = connections;
        self.start_waiting();
    }

    pub(crate) fn enqueue(
        &mut self,
        store: usize,
        request: Request,
        is_foreground: bool,
    ) -> (Ticket, oneshot::Receiver<()>) {
        let yields = !is_foreground && !matches!(request, Request::Export(_));
        let since = Instant::now() + Duration::from_millis(if yields { MAINTENANCE_YIELD_MS } else { 0 });
        self.issued += 1;
        let ticket = ((request != Request::Control).then_some(since), self.issued);
        let (grant, granted) = oneshot::channel();
        self.waiting.insert(ticket, (Entry { store, request, is_foreground }, grant));
        self.start_waiting();
        (ticket, granted)
    }

    pub fn release(&mut self, ticket: Ticket) {
        self.waiting.remove(&ticket);
        if let Some((Entry { store, request, .. }, _)) = self.running.remove(&ticket) {
            self.stores[store].running -= 1;
            request.large().inspect(|(direction, _)| self.stores[store].large[*direction] -= 1);
            self.start_waiting();
        }
    }

    /// A full window doubles with each round of transfers that get a fair rate. Each slow one shrinks it.
    pub(crate) fn adapt(&mut self, ticket: Ticket) {
        let Some(&(Entry { store, request, .. }, began)) = self.running.get(&ticket) else { return };
        self.note_progress(store);
        let Some((direction, bytes)) = request.large() else { return };
        let window = self.windows[direction];
        let running = self.large_running(direction);
        let is_slow =
            began.elapsed() > Duration::from_millis(TRANSFER_LATENCY_MS + bytes / TRANSFER_BYTES_PER_MS_MIN);
        let adapted = if is_slow { window - 1 } else { window + usize::from(running >= window) };
        self.windows[direction] = adapted.clamp(TRANSFER_WINDOW_MIN, TRANSFER_WINDOW_MAX);
    }

    pub(crate) fn note_progress(&mut self, store: usize) {
        self.stores[store].progress_at = Some(Instant::now());
    }

    pub(crate) fn progress_at(&self, store: usize) -> Option<Instant> {
        self.stores[store].progress_at
    }

    pub(crate) fn note_answer(&mut self, store: usize) {
        self.stores[store].answered_at = Some(Instant::now());
        self.stores[store].given_up_at = None;
    }

    pub(crate) fn heard_at(&self, store: usize) -> Option<Instant> {
        self.stores[store].answered_at.max(self.stores[store].progress_at)
    }

    pub(crate) fn give_up(&mut self, store: usize) {
        self.stores[store].given_up_at = Some(Instant::now());
    }

    pub(crate) fn is_given_up(&self, store: usize) -> bool {
        self.stores[store].given_up_at.is_some_and(|at| at.elapsed() < GIVEN_UP_FOR)
    }

    pub(crate) fn has_large(&self) -> bool {
        self.stores.iter().any(|store| store.large != [0, 0])
    }

    /// Whether more than the nodes' own checks is running.
    pub(crate) fn has_work(&self) -> bool {
        self.running.values().any(|(entry, _)| entry.is_foreground || entry.request != Request::Control)
    }

    fn large_running(&self, direction: usize) -> usize {
        self.stores.iter().map(|store| store.large[direction]).sum()
    }

    /// Each store may have one transfer beyond the window, so that one which hangs does not stop the others.
    fn may_start(&self, entry: Entry) -> bool {
        let store = &self.stores[entry.store];
        let fits = |(direction, bytes): (usize, u64)| {
            store.large[direction] == 0
                || self.large_running(direction)
                    < self.windows[direction].min((TRANSFER_BYTES_MAX / bytes) as usize)
        };
        (store.running == 0
            || store.running + usize::from(entry.request != Request::Control) < store.connections)
            && entry.request.large().is_none_or(fits)
    }

    fn start_waiting(&mut self) {
        while let Some((&ticket, _)) = self.waiting.iter().find(|(_, (entry, _))| self.may_start(*entry))
            && let Some((entry, grant)) = self.waiting.remove(&ticket)
        {
            self.stores[entry.store].running += 1;
            entry.request.large().inspect(|(direction, _)| self.stores[entry.store].large[*direction] += 1);
            self.running.insert(ticket, (entry, Instant::now()));
            // A caller that has gone releases its ticket next.
            let _ = grant.send(());
        }
    }
}
