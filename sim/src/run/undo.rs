//! What an injected fault affects, and the actions that end it.

use crate::net::Label;
use farshore_core::id::NodeId;
use std::collections::BTreeSet;

/// An injected fault: the machines that it affects and the actions that end it.
#[derive(Default)]
pub(super) struct Injected {
    pub(super) machines: BTreeSet<usize>,
    pub(super) everywhere: bool,
    pub(super) undo: Vec<Undo>,
}

impl Injected {
    pub(super) fn at(machines: impl IntoIterator<Item = usize>) -> Self {
        Injected { machines: machines.into_iter().collect(), ..Injected::default() }
    }
    pub(super) fn undo(mut self, undo: impl IntoIterator<Item = Undo>) -> Self {
        self.undo.extend(undo);
        self
    }
}

/// A condition that several overlapping faults can hold.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Hold {
    Down(usize),
    Paused(usize),
    Cut(Label, Label),
    Port(usize),
    Slow(usize),
    Full(usize),
    Jitter(Label, Label),
    Narrow(Label, Label),
    Failing(usize),
    ShelfAway(usize),
    Asleep(usize),
}

/// An action that ends a fault.
#[derive(Clone, PartialEq, Debug)]
pub(super) enum Undo {
    Release(Hold),
    Loss,
    /// Cancel an injected I/O error whose call has not happened.
    CancelIoError(usize),
    /// Cut power to a machine that lost syncs, then restart it.
    CutPower(usize),
    /// A machine's store holds what it is sent again.
    StopGarbling(usize),
    /// Start a new client process in the slot.
    RestartClient(usize),
    /// The node sends correct partial parity again.
    StopCorruptingParity(NodeId),
    /// Operators lift this limit.
    Lift(Limit),
    /// These files of a machine reappear.
    Reveal(usize, BTreeSet<String>),
    /// No action.
    Nothing,
}

/// A limit on the cluster's background work.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) enum Limit {
    Budget,
    ScrubPaused,
}
