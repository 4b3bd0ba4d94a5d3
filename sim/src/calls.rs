//! Crash points. Numbers every disk, store and network call of a simulated process, and cuts its
//! power at a chosen call. This module does not know what the calls do.
//!
//! At the chosen call the process's gate closes: from then on, no call takes effect or returns. The
//! simulation's driver is notified and crashes the machine in the usual way, before virtual time
//! advances.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::{Mutex, MutexGuard};
use tokio::sync::Notify;

/// The id of a process in the event log and the network.
pub type Label = u64;

/// A kind of call.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Call {
    /// Disk: a file is created.
    Create,
    /// Disk: bytes are appended to a file.
    Append,
    /// Disk: a file is synced.
    Sync,
    /// Disk: bytes are read.
    Read,
    /// Disk: a file's length is read.
    Len,
    /// Disk: a slot is overwritten and synced.
    WriteSlot,
    /// Disk: a file is renamed.
    Rename,
    /// Disk: a file is removed.
    Remove,
    /// Disk: a directory is synced.
    SyncDir,
    /// Disk: a directory is listed.
    List,
    /// Disk: free space is queried.
    Space,
    /// Store: it is opened.
    KvOpen,
    /// Store: it is destroyed.
    KvDiscard,
    /// Store: a batch is written.
    KvWrite,
    /// Store: batches are flushed.
    KvFlush,
    /// Network: a connection is dialled.
    Dial,
    /// Network: a listener is bound.
    Listen,
    /// Network: a connection is accepted.
    Accept,
    /// Network: bytes are sent.
    Send,
}

impl Call {
    /// Whether the call changes state outside its process. If not, a crash before it equals a crash
    /// after it.
    pub fn has_effect(self) -> bool {
        !matches!(self, Call::Read | Call::Len | Call::List | Call::Space | Call::KvOpen | Call::Accept)
    }
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:?}")
    }
}

/// Whether the process stops before or after a call takes effect.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Moment {
    /// The call has no effect. For a slot write, any part may have reached the disk.
    Before,
    /// The call takes effect but never returns.
    After,
}

/// Identifies a call in progress.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Ticket {
    /// The call's sequence number in its process, starting at 1.
    pub number: u64,
    /// The kind of call.
    pub call: Call,
}

/// Whether a call may proceed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Gate {
    /// The call proceeds.
    Open,
    /// This call is the crash point.
    Tripped,
    /// The process has been stopped.
    Closed,
}

/// The calls of all processes of a world.
#[derive(Default)]
pub struct Calls {
    table: Mutex<Table>,
    tripped: Notify,
}

#[derive(Default)]
struct Table {
    processes: BTreeMap<Label, Process>,
    tripped: VecDeque<Label>,
    /// Whether the kind of each call is recorded.
    recording: bool,
}

#[derive(Default)]
struct Process {
    made: u64,
    kinds: BTreeMap<Call, u64>,
    record: Vec<(u64, Call)>,
    stop: Option<(u64, Moment)>,
    closed: bool,
}

impl Calls {
    fn lock(&self) -> MutexGuard<'_, Table> {
        self.table.lock().expect("lock poisoned")
    }

    /// How many calls a process has made, over all its incarnations.
    pub fn of(&self, label: Label) -> u64 {
        self.lock().processes.get(&label).map_or(0, |process| process.made)
    }
    /// How many calls every process has made.
    pub fn counts(&self) -> BTreeMap<Label, u64> {
        self.lock().processes.iter().map(|(label, process)| (*label, process.made)).collect()
    }
    /// How many calls of each kind a process has made.
    pub fn kinds(&self, label: Label) -> BTreeMap<Call, u64> {
        self.lock().processes.get(&label).map_or_else(BTreeMap::new, |process| process.kinds.clone())
    }
    /// Starts recording the kind of each call.
    pub fn record(&self) {
        self.lock().recording = true;
    }
    /// The recorded calls of a process, with their numbers.
    pub fn recorded(&self, label: Label) -> Vec<(u64, Call)> {
        self.lock().processes.get(&label).map_or_else(Vec::new, |process| process.record.clone())
    }

    /// Stops a process at its call of this number (counted over all its incarnations, the first is
    /// 1).
    pub fn crash_at(&self, label: Label, number: u64, moment: Moment) {
        self.lock().processes.entry(label).or_default().stop = Some((number, moment));
    }
    /// Cancels the crash point set by [`Calls::crash_at`]. Returns whether it was still pending.
    pub fn call_off(&self, label: Label) -> bool {
        self.lock().processes.get_mut(&label).is_some_and(|process| process.stop.take().is_some())
    }
    /// Waits until a process reaches its crash point. The caller must then crash its machine at
    /// once. This method is cancel-safe.
    pub async fn tripped(&self) -> Label {
        loop {
            if let Some(label) = self.lock().tripped.pop_front() {
                return label;
            }
            self.tripped.notified().await;
        }
    }
    /// Whether a process has been stopped and not been started again.
    pub fn is_closed(&self, label: Label) -> bool {
        self.lock().processes.get(&label).is_some_and(|process| process.closed)
    }
    /// Lets a new incarnation of a process make calls.
    pub fn open(&self, label: Label) {
        if let Some(process) = self.lock().processes.get_mut(&label) {
            process.closed = false;
        }
    }

    /// Counts a call and checks for a crash point before its effect.
    pub(crate) fn begin(&self, label: Label, call: Call) -> (Ticket, Gate) {
        let mut table = self.lock();
        let recording = table.recording;
        let process = table.processes.entry(label).or_default();
        if process.closed {
            return (Ticket { number: process.made, call }, Gate::Closed);
        }
        process.made += 1;
        *process.kinds.entry(call).or_default() += 1;
        let ticket = Ticket { number: process.made, call };
        if recording {
            process.record.push((ticket.number, call));
        }
        (ticket, self.pass(&mut table, label, ticket.number, Moment::Before))
    }
    /// Checks for a crash point after a call's effect.
    pub(crate) fn end(&self, label: Label, ticket: Ticket) -> Gate {
        self.pass(&mut self.lock(), label, ticket.number, Moment::After)
    }

    fn pass(&self, table: &mut Table, label: Label, number: u64, moment: Moment) -> Gate {
        let Some(process) = table.processes.get_mut(&label) else { return Gate::Open };
        if process.closed {
            return Gate::Closed;
        }
        if process.stop != Some((number, moment)) {
            return Gate::Open;
        }
        process.stop = None;
        process.closed = true;
        table.tripped.push_back(label);
        self.tripped.notify_one();
        Gate::Tripped
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;

    #[test]
    fn a_process_stops_at_the_chosen_call_and_goes_on_when_opened() {
        let calls = Calls::default();
        calls.record();
        calls.crash_at(1, 2, Moment::Before);
        let (first, gate) = calls.begin(1, Call::Create);
        assert_eq!((first.number, gate, calls.end(1, first)), (1, Gate::Open, Gate::Open));
        assert_eq!(calls.begin(2, Call::Send).1, Gate::Open, "other processes are unaffected");
        assert!(calls.tripped().now_or_never().is_none());
        assert_eq!(calls.begin(1, Call::Sync).1, Gate::Tripped);
        assert_eq!(calls.tripped().now_or_never(), Some(1));
        assert_eq!(calls.begin(1, Call::Sync).1, Gate::Closed);
        assert_eq!(calls.end(1, first), Gate::Closed, "a call in flight does not return either");
        assert_eq!(calls.of(1), 2, "calls of a stopped process are not counted");
        calls.open(1);
        assert_eq!(calls.begin(1, Call::Sync).1, Gate::Open);
        assert_eq!(calls.recorded(1), [(1, Call::Create), (2, Call::Sync), (3, Call::Sync)]);
    }

    #[test]
    fn after_a_call_is_after_its_effect() {
        let calls = Calls::default();
        calls.crash_at(1, 1, Moment::After);
        let (ticket, gate) = calls.begin(1, Call::Rename);
        assert_eq!(gate, Gate::Open);
        assert_eq!(calls.end(1, ticket), Gate::Tripped);
        assert!(calls.is_closed(1));
        calls.open(1);
        calls.crash_at(1, 99, Moment::After);
        assert!(calls.call_off(1) && !calls.call_off(1));
    }
}
