//! Connection ends, and the one-way pipes that they read from and write to.

use super::link::Links;
use super::{Hub, Label, State};
use crate::calls::Call;
use bytes::{Buf, Bytes};
use farshore_core::limits::LINK_DEAD_MS;
use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Sleep;

/// Bytes in flight in one direction of a connection before the writer has to wait.
pub(super) const WINDOW_BYTES: usize = 1 << 20;
/// The maximum number of bytes that one write sends.
const SEGMENT_BYTES: usize = 64 << 10;
/// A connection takes a share of its link once it has more in flight than this, one TLS record. A segment's
/// speed is fixed when it is written, so a short message would otherwise slow a whole window of another.
const BUSY_ABOVE_BYTES: usize = 16 << 10;
/// A connection times out once its writes go unacknowledged for this long.
///
/// A real kernel waits twice as long, but soon stops sending without acknowledgements. The
/// simulator does not model that, so followers keep following a leader that receives nothing until
/// this timeout.
pub(super) const ACK_TIMEOUT_US: u64 = LINK_DEAD_MS * 1_000 / 2;

/// One direction of a connection.
pub(super) struct Pipe {
    pub(super) from: Label,
    pub(super) to: Label,
    queue: VecDeque<(u64, Bytes)>,
    in_flight: usize,
    /// Whether its link counts it among the connections that share the bandwidth.
    is_busy: bool,
    /// The earliest time at which the next data may arrive, which keeps bytes in order.
    pub(super) last_us: u64,
    /// When the link finishes transmitting the data written so far.
    free_us: u64,
    /// The writer has closed the pipe: end of file follows the queue.
    pub(super) closed: bool,
    /// The connection is reset: the reader gets an error at `last_us`.
    pub(super) reset: bool,
    /// The writer's machine lost power: data in flight arrives, then nothing more.
    pub(super) dead: bool,
    /// The reader has closed its end, so its kernel answers data with a reset.
    unread: bool,
    /// The reader is gone, so data in flight is never read.
    orphaned: bool,
    pub(super) reader: Option<Waker>,
    writer: Option<Waker>,
}

pub(super) fn wake(waker: &mut Option<Waker>) {
    if let Some(waker) = waker.take() {
        waker.wake();
    }
}

/// One end of a connection.
pub(super) struct End {
    hub: Hub,
    reads_id: u64,
    reads: Arc<Mutex<Pipe>>,
    writes: Arc<Mutex<Pipe>>,
    /// Since when writes have gone unacknowledged.
    unacked_since: Option<u64>,
    timer: Option<Pin<Box<Sleep>>>,
}

/// The outcome of a read.
enum Found {
    Bytes,
    End,
    Error(io::ErrorKind),
    Wait(Option<u64>),
}

impl Pipe {
    pub(super) fn new(from: Label, to: Label, now: u64) -> Self {
        Pipe {
            from,
            to,
            queue: VecDeque::new(),
            in_flight: 0,
            is_busy: false,
            last_us: now,
            free_us: now,
            closed: false,
            reset: false,
            dead: false,
            unread: false,
            orphaned: false,
            reader: None,
            writer: None,
        }
    }
    /// Resets the pipe at once and wakes both ends.
    pub(super) fn reset_now(&mut self, now: u64) {
        self.reset = true;
        self.last_us = now;
        wake(&mut self.reader);
        wake(&mut self.writer);
    }
    fn set_busy(&mut self, links: &mut Links, is_busy: bool) {
        if self.is_busy != is_busy {
            self.is_busy = is_busy;
            links.set_busy((self.from, self.to), is_busy);
        }
    }
    fn read(&mut self, now: u64, cut: bool, buffer: &mut ReadBuf<'_>) -> Found {
        if cut {
            return Found::Wait(None);
        }
        if self.reset {
            return if self.last_us <= now {
                Found::Error(io::ErrorKind::ConnectionReset)
            } else {
                Found::Wait(Some(self.last_us))
            };
        }
        let before = buffer.filled().len();
        while let Some((at, bytes)) = self.queue.front_mut() {
            if *at > now || buffer.remaining() == 0 {
                break;
            }
            let len = bytes.len().min(buffer.remaining());
            buffer.put_slice(&bytes[..len]);
            bytes.advance(len);
            self.in_flight -= len;
            if bytes.is_empty() {
                self.queue.pop_front();
            }
        }
        if buffer.filled().len() > before {
            return Found::Bytes;
        }
        match self.queue.front() {
            Some((at, _)) => Found::Wait(Some(*at)),
            None if self.dead => Found::Wait(None),
            None if self.closed && self.last_us <= now => Found::End,
            None if self.closed => Found::Wait(Some(self.last_us)),
            None => Found::Wait(None),
        }
    }
}

impl AsyncRead for End {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        let now = this.hub.world.now_us();
        let wait = {
            let mut state = this.hub.lock();
            let mut pipe = this.reads.lock().expect("lock poisoned");
            let cut = state.cuts.contains(&(pipe.from, pipe.to));
            if state.carries(pipe.to, pipe.from) {
                this.unacked_since = None;
            }
            let gives_up = this.unacked_since.map(|since| since + ACK_TIMEOUT_US);
            if gives_up.is_some_and(|at| at <= now) {
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            }
            match pipe.read(now, cut, buffer) {
                Found::Bytes => {
                    if pipe.in_flight == 0 {
                        pipe.set_busy(&mut state.links, false);
                    }
                    wake(&mut pipe.writer);
                    return Poll::Ready(Ok(()));
                }
                Found::End => return Poll::Ready(Ok(())),
                Found::Error(kind) => return Poll::Ready(Err(kind.into())),
                Found::Wait(at) => {
                    pipe.reader = Some(cx.waker().clone());
                    at.into_iter().chain(gives_up).min()
                }
            }
        };
        if let Some(at) = wait {
            let at = this.hub.world.instant(at);
            let timer = this.timer.get_or_insert_with(|| Box::pin(tokio::time::sleep_until(at)));
            if timer.deadline() != at {
                timer.as_mut().reset(at);
            }
            if timer.as_mut().poll(cx).is_ready() {
                cx.waker().wake_by_ref();
            }
        }
        Poll::Pending
    }
}

impl AsyncWrite for End {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let this = &mut *self;
        let world = &this.hub.world;
        let now = world.now_us();
        let mut state = this.hub.lock();
        let mut back = this.reads.lock().expect("lock poisoned");
        if back.reset {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        if this.unacked_since.is_none() && !state.carries(back.to, back.from) {
            this.unacked_since = Some(now);
            // Wake the reader, so that it starts its timeout.
            wake(&mut back.reader);
        }
        drop(back);
        let mut pipe = this.writes.lock().expect("lock poisoned");
        if pipe.unread {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        if pipe.in_flight >= WINDOW_BYTES {
            pipe.writer = Some(cx.waker().clone());
            return Poll::Pending;
        }
        // A stopped process blocks forever.
        let Some(ticket) = world.try_enter(pipe.from, Call::Send) else { return Poll::Pending };
        let len = bytes.len().min(WINDOW_BYTES - pipe.in_flight).min(SEGMENT_BYTES);
        let way = (pipe.from, pipe.to);
        let State { links, rng, .. } = &mut *state;
        let stays_busy = !pipe.orphaned && (pipe.is_busy || pipe.in_flight + len > BUSY_ABOVE_BYTES);
        pipe.set_busy(links, true);
        let (at, sent) = links.send(rng, way, len, now, pipe.free_us);
        pipe.set_busy(links, stays_busy);
        pipe.free_us = sent;
        pipe.last_us = at.max(pipe.last_us);
        pipe.in_flight += len;
        world.sent(pipe.from, pipe.to, &bytes[..len]);
        let at = pipe.last_us;
        pipe.queue.push_back((at, Bytes::copy_from_slice(&bytes[..len])));
        wake(&mut pipe.reader);
        if world.try_leave(way.0, ticket) { Poll::Ready(Ok(len)) } else { Poll::Pending }
    }
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.close();
        Poll::Ready(Ok(()))
    }
}

impl End {
    /// Creates the end that reads from one numbered pipe and writes to the other.
    pub(super) fn new(hub: &Hub, reads: &(u64, Arc<Mutex<Pipe>>), writes: &(u64, Arc<Mutex<Pipe>>)) -> Self {
        let (reads_id, reads) = reads.clone();
        End { hub: hub.clone(), reads_id, reads, writes: writes.1.clone(), unacked_since: None, timer: None }
    }
    fn close(&self) {
        let now = self.hub.world.now_us();
        let mut state = self.hub.lock();
        let mut pipe = self.writes.lock().expect("lock poisoned");
        // A stopped process does not even send a FIN.
        if !pipe.closed && !pipe.dead && !self.hub.world.calls().is_closed(pipe.from) {
            let State { links, rng, .. } = &mut *state;
            pipe.closed = true;
            pipe.last_us = pipe.last_us.max(now + links.latency(rng, (pipe.from, pipe.to)));
            wake(&mut pipe.reader);
        }
    }
}
impl Drop for End {
    fn drop(&mut self) {
        self.close();
        let mut state = self.hub.lock();
        let mut pipe = self.reads.lock().expect("lock poisoned");
        pipe.queue.clear();
        pipe.orphaned = true;
        pipe.set_busy(&mut state.links, false);
        // A machine without power sends no reset.
        pipe.unread = !state.powered_off.contains(&pipe.to) && !self.hub.world.calls().is_closed(pipe.to);
        wake(&mut pipe.writer);
        state.pipes.remove(&self.reads_id);
    }
}
