//! A generic linearizability search: Wing and Gong's (1993), with Lowe's memoisation (2017; Horn
//! and Kroening 2015 cache the same pairs). A history that exceeds the budget is undecided, never
//! passed.

use std::collections::HashSet;
use std::hash::{BuildHasherDefault, DefaultHasher, Hash};

/// A sequential specification.
pub trait Spec {
    /// The state that operations act on.
    type State: Clone + Eq + Hash;
    /// A call with its response, if one was observed.
    type Op;
    /// The initial state.
    fn begin(&self) -> Self::State;
    /// The state after the operation; `None` if it cannot give its response in `state`. An
    /// unanswered operation is possible in every state.
    fn step(&self, state: &Self::State, op: &Self::Op) -> Option<Self::State>;
    /// Whether the operation, if it is a no-op in some state, is also a no-op in all later states.
    fn settles(&self, op: &Self::Op) -> bool;
    /// Whether the unanswered operation `open` may affect the response or the effect of `next`, if
    /// `next` directly follows it.
    fn matters(&self, open: &Self::Op, next: &Self::Op) -> bool;
    /// The operation without its response; `None` if it cannot change the state.
    fn forget(&self, op: &Self::Op) -> Option<Self::Op>;
}

/// An operation and its interval. A rank is a position in the order of all calls and responses. An
/// operation that ended before another began must precede it.
#[derive(Clone, Debug)]
pub struct Timed<T> {
    /// Rank of the call.
    pub began: u64,
    /// Rank of the response. Without one, the operation may take effect at any later time, or
    /// never.
    pub ended: Option<u64>,
    /// The call and its response.
    pub op: T,
}

/// The outcome of a search.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// A valid order exists.
    Linearizable,
    /// No valid order exists.
    Impossible,
    /// The budget was used up.
    Undecided,
}

/// A verdict and its cost.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Search {
    /// The outcome.
    pub verdict: Verdict,
    /// States visited.
    pub states: u64,
}

/// Searches for an order that explains every response, visiting at most `states_max` states.
pub fn search<S: Spec>(spec: &S, history: &[Timed<S::Op>], states_max: u64) -> Search {
    let mut walk = Walk::new(spec, history);
    let verdict = walk.run(states_max);
    Search { verdict, states: walk.states }
}

/// A frame of the depth-first search.
struct Frame<State> {
    state: State,
    /// No-ops that were linearized on entry (see [`Spec::settles`]). Any order that is valid with
    /// one of them later is valid with it here, so they need no backtracking.
    settled: Vec<usize>,
    /// The candidates for the next step. Answered operations come first, since unanswered ones need
    /// not have happened.
    next: Vec<usize>,
    tried: usize,
    /// Unanswered operations just linearized that have not affected another yet. An answered
    /// operation may follow only if all of them affect it. Otherwise, the order with the unanswered
    /// one postponed is equivalent.
    idle: Vec<usize>,
}

/// The memoisation key: the linearized operations, the resulting state and the idle operations.
type MemoKey<State> = (Box<[u64]>, State, Vec<usize>);

struct Walk<'a, S: Spec> {
    spec: &'a S,
    history: &'a [Timed<S::Op>],
    events: EventList,
    done: Vec<u64>,
    /// The number of answered operations not yet linearized.
    remaining: usize,
    visited: HashSet<MemoKey<S::State>, BuildHasherDefault<DefaultHasher>>,
    states: u64,
}

impl<'a, S: Spec> Walk<'a, S> {
    fn new(spec: &'a S, history: &'a [Timed<S::Op>]) -> Self {
        Walk {
            spec,
            history,
            events: EventList::new(history),
            done: vec![0; history.len().div_ceil(64)],
            remaining: history.iter().filter(|timed| timed.ended.is_some()).count(),
            visited: HashSet::default(),
            states: 0,
        }
    }

    fn run(&mut self, states_max: u64) -> Verdict {
        let mut path = vec![self.arrive(self.spec.begin(), Vec::new())];
        // The operation that leads from each frame to the next.
        let mut steps = Vec::new();
        while let Some(frame) = path.last_mut() {
            if self.remaining == 0 {
                return Verdict::Linearizable;
            }
            if self.states > states_max {
                return Verdict::Undecided;
            }
            match self.next_step(frame) {
                Some((op, state)) => {
                    let idle = self.idle_after(&frame.idle, op);
                    self.put(op);
                    steps.push(op);
                    let frame = self.arrive(state, idle);
                    path.push(frame);
                }
                None => {
                    let settled = std::mem::take(&mut frame.settled);
                    settled.into_iter().rev().for_each(|op| self.take_back(op));
                    path.pop();
                    if let Some(op) = steps.pop() {
                        self.take_back(op);
                    }
                }
            }
        }
        Verdict::Impossible
    }

    /// Creates a frame. It has no candidates if the search has visited this state before.
    fn arrive(&mut self, state: S::State, mut idle: Vec<usize>) -> Frame<S::State> {
        self.states += 1;
        let settled = self.settle(&state);
        let mut open = true;
        if let Some(first) = settled.first() {
            idle = self.idle_after(&idle, *first);
            open = idle.is_empty();
        }
        let fresh = open && self.visited.insert((self.done.clone().into(), state.clone(), idle.clone()));
        let mut next = if fresh { self.events.first() } else { Vec::new() };
        next.sort_by_key(|op| self.history[*op].ended.unwrap_or(u64::MAX));
        Frame { state, settled, next, tried: 0, idle }
    }

    fn idle_after(&self, idle: &[usize], next: usize) -> Vec<usize> {
        let timed = &self.history[next];
        let still = |open: &usize| !self.spec.matters(&self.history[*open].op, &timed.op);
        let fresh = timed.ended.is_none().then_some(next);
        idle.iter().copied().filter(still).chain(fresh).collect()
    }

    fn settle(&mut self, state: &S::State) -> Vec<usize> {
        let mut settled = Vec::new();
        loop {
            let history = self.history;
            let is_no_op = |op: &usize| {
                let timed = &history[*op];
                timed.ended.is_some()
                    && self.spec.settles(&timed.op)
                    && self.spec.step(state, &timed.op).as_ref() == Some(state)
            };
            let found: Vec<usize> = self.events.first().into_iter().filter(is_no_op).collect();
            if found.is_empty() {
                return settled;
            }
            found.iter().for_each(|op| self.put(*op));
            settled.extend(found);
        }
    }

    fn next_step(&self, frame: &mut Frame<S::State>) -> Option<(usize, S::State)> {
        while let Some(op) = frame.next.get(frame.tried).copied() {
            frame.tried += 1;
            let timed = &self.history[op];
            if timed.ended.is_some() && !self.idle_after(&frame.idle, op).is_empty() {
                continue;
            }
            if let Some(state) = self.spec.step(&frame.state, &timed.op)
                && (timed.ended.is_some() || state != frame.state)
            {
                return Some((op, state));
            }
        }
        None
    }

    fn put(&mut self, op: usize) {
        self.events.unlink(op);
        self.done[op / 64] |= 1 << (op % 64);
        self.remaining -= usize::from(self.history[op].ended.is_some());
    }

    fn take_back(&mut self, op: usize) {
        self.events.relink(op);
        self.done[op / 64] &= !(1 << (op % 64));
        self.remaining += usize::from(self.history[op].ended.is_some());
    }
}

/// Calls and responses in rank order, as a circular doubly linked list. Operations are unlinked and
/// relinked in LIFO order. Entry 0 is the sentinel.
struct EventList {
    next: Vec<usize>,
    previous: Vec<usize>,
    /// The operation of each entry: `Ok` for its call, `Err` for its response.
    op_of: Vec<Result<usize, usize>>,
    call: Vec<usize>,
    answer: Vec<Option<usize>>,
}

impl EventList {
    fn new<T>(history: &[Timed<T>]) -> Self {
        let calls = history.iter().enumerate().map(|(op, timed)| (timed.began, false, op));
        let answers = history.iter().enumerate().filter_map(|(op, timed)| Some((timed.ended?, true, op)));
        let mut entries: Vec<(u64, bool, usize)> = calls.chain(answers).collect();
        // At equal rank a call sorts before a response, so the two operations overlap.
        entries.sort_unstable();
        let len = entries.len() + 1;
        let mut events = EventList {
            next: (1..=len).map(|at| at % len).collect(),
            previous: (0..len).map(|at| (at + len - 1) % len).collect(),
            op_of: vec![Err(usize::MAX)],
            call: vec![0; history.len()],
            answer: vec![None; history.len()],
        };
        for (at, (_, is_answer, op)) in (1..).zip(entries) {
            events.op_of.push(if is_answer { Err(op) } else { Ok(op) });
            if is_answer { events.answer[op] = Some(at) } else { events.call[op] = at }
        }
        events
    }

    /// The operations that began before any remaining operation ended.
    fn first(&self) -> Vec<usize> {
        let mut first = Vec::new();
        let mut at = self.next[0];
        while let Ok(op) = self.op_of[at] {
            first.push(op);
            at = self.next[at];
        }
        first
    }

    fn unlink(&mut self, op: usize) {
        let entries = [Some(self.call[op]), self.answer[op]];
        for at in entries.into_iter().flatten() {
            let previous = self.previous[at];
            let next = self.next[at];
            self.next[previous] = next;
            self.previous[next] = previous;
        }
    }

    fn relink(&mut self, op: usize) {
        let entries = [self.answer[op], Some(self.call[op])];
        for at in entries.into_iter().flatten() {
            let previous = self.previous[at];
            let next = self.next[at];
            self.next[previous] = at;
            self.previous[next] = at;
        }
    }
}

#[cfg(test)]
mod tests;
