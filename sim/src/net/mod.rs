//! The simulated `Net`: TCP-like connections over which TLS, HTTP/2 and tonic run unchanged.
//!
//! Bytes arrive in order or not at all. Each link has latency, bandwidth and packet loss (modelled
//! as retransmission delay). Faults are one-way partitions, stalls, resets, power loss and closed
//! ports.

mod link;

mod pipe;

#[cfg(test)]
mod tests;

pub use crate::calls::Label;

use crate::calls::Call;
use crate::entropy::Rng;
use crate::event;
use crate::world::World;
use async_trait::async_trait;
use farshore_core::host::{ByteStream, Listener, Net};
use link::Links;
use pipe::{End, Pipe, wake};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::mpsc;

/// The initial backoff before an unanswered dial is retried. It doubles each time.
const DIAL_BACKOFF: Duration = Duration::from_secs(1);
/// The kernel's connect timeout. Callers have shorter deadlines.
const DIAL_TIMEOUT: Duration = Duration::from_secs(60);

/// The network of a simulation, with its faults and link parameters.
#[derive(Clone)]
pub struct Hub {
    world: World,
    state: Arc<Mutex<State>>,
}

struct State {
    rng: Rng,
    links: Links,
    cuts: BTreeSet<(Label, Label)>,
    /// Machines without power. They neither accept nor refuse connections.
    powered_off: BTreeSet<Label>,
    /// Processes whose port is closed. `true` drops dials silently; `false` refuses them.
    closed: BTreeMap<Label, bool>,
    /// The current or last owner of each address.
    owners: BTreeMap<String, Label>,
    listeners: BTreeMap<String, (Label, mpsc::UnboundedSender<Arrival>)>,
    /// The two pipes of a connection have the numbers 2n + 1 and 2n + 2.
    pipes: BTreeMap<u64, Arc<Mutex<Pipe>>>,
    next_pipe: u64,
}

type Arrival = (Label, End);

impl State {
    /// Whether data reaches `to` and its acknowledgement reaches `from`.
    fn carries(&self, from: Label, to: Label) -> bool {
        !self.powered_off.contains(&to)
            && !self.cuts.contains(&(from, to))
            && !self.cuts.contains(&(to, from))
    }
}

impl Hub {
    /// Creates a network without faults.
    pub fn new(world: World) -> Self {
        let state = State {
            rng: Rng::new(world.seed(), 0x4e45),
            links: Links::default(),
            cuts: BTreeSet::new(),
            powered_off: BTreeSet::new(),
            closed: BTreeMap::new(),
            owners: BTreeMap::new(),
            listeners: BTreeMap::new(),
            pipes: BTreeMap::new(),
            next_pipe: 1,
        };
        Hub { world, state: Arc::new(Mutex::new(state)) }
    }
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("lock poisoned")
    }
    /// The network as seen from one process.
    pub fn of(&self, label: Label) -> SimNet {
        SimNet { hub: self.clone(), label }
    }

    /// Partitions one direction. Data sent is held until the partition heals.
    pub fn cut(&self, from: Label, to: Label) {
        if self.lock().cuts.insert((from, to)) {
            event!(self.world, from, "net is cut towards p{to}");
        }
    }
    /// Partitions both directions.
    pub fn cut_both(&self, one: Label, other: Label) {
        self.cut(one, other);
        self.cut(other, one);
    }
    /// Heals one direction and delivers the held data.
    pub fn uncut(&self, from: Label, to: Label) {
        let mut state = self.lock();
        if !state.cuts.remove(&(from, to)) {
            return;
        }
        for pipe in state.pipes.values() {
            let mut pipe = pipe.lock().expect("lock poisoned");
            if (pipe.from, pipe.to) == (from, to) {
                wake(&mut pipe.reader);
            }
        }
        drop(state);
        event!(self.world, from, "net is whole towards p{to}");
    }
    /// Heals all partitions and delivers the held data.
    pub fn heal(&self) {
        let cuts: Vec<_> = self.lock().cuts.iter().copied().collect();
        cuts.into_iter().for_each(|(from, to)| self.uncut(from, to));
    }
    /// Whether a direction is partitioned.
    pub fn is_cut(&self, from: Label, to: Label) -> bool {
        self.lock().cuts.contains(&(from, to))
    }

    /// Closes a process's port and resets its inbound connections. Outbound connections still work.
    /// With `silent`, dials are dropped instead of refused.
    pub fn close_port(&self, label: Label, silent: bool) {
        let now = self.world.now_us();
        let mut state = self.lock();
        state.closed.insert(label, silent);
        for (id, pipe) in &state.pipes {
            let mut pipe = pipe.lock().expect("lock poisoned");
            // The even pipe of a pair leads back to the dialler.
            let dialled = if id.is_multiple_of(2) { pipe.from } else { pipe.to };
            if dialled == label {
                pipe.reset_now(now);
            }
        }
        drop(state);
        event!(self.world, label, "port is closed, silent: {silent}");
    }
    /// Reopens a process's port.
    pub fn open_port(&self, label: Label) {
        if self.lock().closed.remove(&label).is_some() {
            event!(self.world, label, "port is open");
        }
    }

    /// Resets every connection between two processes. Both ends get an error at once, and data in
    /// flight is lost. Returns the number of connections.
    pub fn reset(&self, one: Label, other: Label) -> usize {
        self.reset_some(one, other, 1)
    }
    /// Resets each connection between two processes with a chance of one in `n`.
    pub fn reset_some(&self, one: Label, other: Label, n: u64) -> usize {
        let now = self.world.now_us();
        let mut state = self.lock();
        let mut chosen = BTreeMap::new();
        let State { pipes, rng, .. } = &mut *state;
        for (id, pipe) in pipes.iter() {
            let mut pipe = pipe.lock().expect("lock poisoned");
            if (pipe.from, pipe.to) != (one, other) && (pipe.from, pipe.to) != (other, one) {
                continue;
            }
            if *chosen.entry((id - 1) / 2).or_insert_with(|| rng.one_in(n)) {
                pipe.reset_now(now);
                self.world.count_reset();
            }
        }
        drop(state);
        let broken = chosen.values().filter(|chosen| **chosen).count();
        event!(self.world, one, "net resets {broken} connections with p{other}");
        broken
    }

    /// Kills a process. With `power` the machine loses power and its peers get no response.
    /// Otherwise its kernel resets the connections.
    pub fn crash(&self, label: Label, power: bool) {
        let now = self.world.now_us();
        let mut state = self.lock();
        state.listeners.retain(|_, (owner, _)| *owner != label);
        if power {
            state.powered_off.insert(label);
        }
        let State { pipes, rng, links, .. } = &mut *state;
        for pipe in pipes.values() {
            let mut pipe = pipe.lock().expect("lock poisoned");
            if pipe.from != label {
                continue;
            }
            if power {
                pipe.dead = true;
            } else if !pipe.closed {
                pipe.reset = true;
                self.world.count_reset();
                pipe.last_us = pipe.last_us.max(now + links.latency(rng, (label, pipe.to)));
                wake(&mut pipe.reader);
            }
        }
    }
    /// Powers a machine on and lets its process make calls. The new kernel resets the old
    /// connections.
    pub fn boot(&self, label: Label) {
        self.world.calls().open(label);
        let now = self.world.now_us();
        let mut state = self.lock();
        if !state.powered_off.remove(&label) {
            return;
        }
        let State { pipes, rng, links, .. } = &mut *state;
        for pipe in pipes.values() {
            let mut pipe = pipe.lock().expect("lock poisoned");
            if pipe.from == label && pipe.dead {
                pipe.dead = false;
                pipe.reset = true;
                self.world.count_reset();
                pipe.last_us = now + links.latency(rng, (label, pipe.to));
                wake(&mut pipe.reader);
            }
        }
    }

    /// Whether a dial gets a response, be it acceptance or refusal. The network refuses dials to an
    /// address that was never used.
    fn reaches(&self, from: Label, addr: &str) -> bool {
        let state = self.lock();
        let answers = |to: &Label| state.carries(from, *to) && state.closed.get(to) != Some(&true);
        state.owners.get(addr).is_none_or(answers)
    }
    /// The listener that accepts connections to an address.
    fn listener_at(&self, addr: &str) -> Option<(Label, mpsc::UnboundedSender<Arrival>)> {
        let state = self.lock();
        state.listeners.get(addr).filter(|(owner, _)| !state.closed.contains_key(owner)).cloned()
    }
    fn connect(&self, from: Label, to: Label) -> (End, End) {
        let now = self.world.now_us();
        let mut state = self.lock();
        let mut pipe = |from, to| {
            let id = state.next_pipe;
            state.next_pipe += 1;
            let pipe = Arc::new(Mutex::new(Pipe::new(from, to, now)));
            state.pipes.insert(id, pipe.clone());
            (id, pipe)
        };
        let there = pipe(from, to);
        let back = pipe(to, from);
        (End::new(self, &back, &there), End::new(self, &there, &back))
    }
}

/// The network of one process.
pub struct SimNet {
    hub: Hub,
    label: Label,
}

impl SimNet {
    async fn reach(&self, addr: &str) -> io::Result<End> {
        let give_up = tokio::time::Instant::now() + DIAL_TIMEOUT;
        let mut again = DIAL_BACKOFF;
        while !self.hub.reaches(self.label, addr) {
            if tokio::time::Instant::now() + again > give_up {
                return Err(io::ErrorKind::TimedOut.into());
            }
            tokio::time::sleep(again).await;
            again *= 2;
        }
        let wait = {
            let mut state = self.hub.lock();
            let State { owners, links, rng, .. } = &mut *state;
            let to = owners.get(addr).copied().unwrap_or(0);
            links.latency(rng, (self.label, to)) + links.latency(rng, (to, self.label))
        };
        tokio::time::sleep(Duration::from_micros(wait)).await;
        let Some((to, listener)) = self.hub.listener_at(addr) else {
            return Err(io::ErrorKind::ConnectionRefused.into());
        };
        event!(self.hub.world, self.label, "dial p{to}");
        let (mine, theirs) = self.hub.connect(self.label, to);
        listener.send((self.label, theirs)).map_err(|_| io::Error::from(io::ErrorKind::ConnectionRefused))?;
        Ok(mine)
    }
}

#[async_trait]
impl Net for SimNet {
    async fn dial(&self, addr: &str) -> io::Result<Box<dyn ByteStream>> {
        let ticket = self.hub.world.enter(self.label, Call::Dial).await;
        let reached = self.reach(addr).await;
        self.hub.world.leave(self.label, ticket).await;
        Ok(Box::new(reached?))
    }

    async fn listen(&self, addr: &str) -> io::Result<Box<dyn Listener>> {
        let ticket = self.hub.world.enter(self.label, Call::Listen).await;
        let (send, receive) = mpsc::unbounded_channel();
        {
            let mut state = self.hub.lock();
            if state.listeners.contains_key(addr) {
                return Err(io::ErrorKind::AddrInUse.into());
            }
            state.owners.insert(addr.into(), self.label);
            state.listeners.insert(addr.into(), (self.label, send));
        }
        self.hub.world.leave(self.label, ticket).await;
        Ok(Box::new(SimListener { hub: self.hub.clone(), label: self.label, receive, addr: addr.into() }))
    }
}

struct SimListener {
    hub: Hub,
    label: Label,
    receive: mpsc::UnboundedReceiver<Arrival>,
    addr: String,
}

#[async_trait]
impl Listener for SimListener {
    async fn accept(&mut self) -> io::Result<(Box<dyn ByteStream>, String)> {
        let (from, end) = self.receive.recv().await.ok_or(io::ErrorKind::NotConnected)?;
        let ticket = self.hub.world.enter(self.label, Call::Accept).await;
        self.hub.world.leave(self.label, ticket).await;
        Ok((Box::new(end), format!("p{from}")))
    }
    fn local_addr(&self) -> String {
        self.addr.clone()
    }
}
