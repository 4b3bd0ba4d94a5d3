//! The link model between processes: latency, shared bandwidth, packet loss, stalls and traffic
//! counters.

use super::{Hub, Label};
use crate::entropy::Rng;
use crate::event;
use std::collections::BTreeMap;
use std::time::Duration;

/// First retransmission delay; doubles with each further loss of the same segment.
pub(super) const RETRANSMIT_US: u64 = 200_000;
const RETRANSMIT_MAX_US: u64 = 4_000_000;

/// One direction between two processes.
type Direction = (Label, Label);

/// All links of a simulation.
pub(super) struct Links {
    common: Params,
    overrides: BTreeMap<Direction, Overrides>,
    traffic: BTreeMap<Direction, Traffic>,
    interfaces: BTreeMap<Label, Interface>,
    bytes: u64,
}

/// A process's network interface, which all of its links share.
#[derive(Default)]
struct Interface {
    bytes_per_ms: Option<u64>,
    /// The number of busy connections, outgoing and incoming.
    busy: [u64; 2],
}

#[derive(Clone, Copy)]
struct Params {
    latency_us: (u64, u64),
    loss_ppm: u64,
    bytes_per_ms: u64,
}

/// A link's overrides of the common parameters.
#[derive(Clone, Copy, Default)]
struct Overrides {
    latency_us: Option<(u64, u64)>,
    loss_ppm: Option<u64>,
    bytes_per_ms: Option<u64>,
    stalled_until_us: u64,
}

#[derive(Default)]
struct Traffic {
    bytes: u64,
    /// The number of busy connections. They share the bandwidth evenly.
    busy: u64,
}

impl Default for Links {
    fn default() -> Self {
        let common = Params { latency_us: (2_000, 30_000), loss_ppm: 0, bytes_per_ms: 50_000 };
        Links {
            common,
            overrides: BTreeMap::new(),
            traffic: BTreeMap::new(),
            interfaces: BTreeMap::new(),
            bytes: 0,
        }
    }
}

impl Links {
    fn params(&self, direction: Direction) -> (Params, u64) {
        let Params { latency_us, loss_ppm, bytes_per_ms } = self.common;
        let overrides = self.overrides.get(&direction).copied().unwrap_or_default();
        let params = Params {
            latency_us: overrides.latency_us.unwrap_or(latency_us),
            loss_ppm: overrides.loss_ppm.unwrap_or(loss_ppm),
            bytes_per_ms: overrides.bytes_per_ms.unwrap_or(bytes_per_ms),
        };
        (params, overrides.stalled_until_us)
    }
    /// Samples the delay of an empty segment, including retransmissions.
    pub(super) fn latency(&self, rng: &mut Rng, direction: Direction) -> u64 {
        let (Params { latency_us: (low, high), loss_ppm, .. }, _) = self.params(direction);
        let mut delay = rng.range(low, high);
        let mut again = RETRANSMIT_US;
        while loss_ppm > 0 && again < RETRANSMIT_MAX_US && rng.below(1_000_000) < loss_ppm {
            delay += again;
            again *= 2;
        }
        delay
    }
    /// Returns when a segment arrives and when its transmission ends. `free_us` is when the
    /// connection finished transmitting the previous one.
    pub(super) fn send(
        &mut self,
        rng: &mut Rng,
        direction: Direction,
        len: usize,
        now: u64,
        free_us: u64,
    ) -> (u64, u64) {
        let (params, stalled_until) = self.params(direction);
        let traffic = self.traffic.entry(direction).or_default();
        traffic.bytes += len as u64;
        self.bytes += len as u64;
        let shared_us = |busy: u64, bytes_per_ms: u64| len as u64 * 1_000 * busy / bytes_per_ms.max(1);
        let interface_us = |(side, label): (usize, Label)| {
            let interface = self.interfaces.get(&label)?;
            Some(shared_us(interface.busy[side], interface.bytes_per_ms?))
        };
        let interfaces_us = [direction.0, direction.1].into_iter().enumerate().filter_map(interface_us);
        let transmit_us = interfaces_us.fold(shared_us(traffic.busy, params.bytes_per_ms), u64::max);
        let sent = now.max(free_us) + transmit_us;
        (sent.max(stalled_until) + self.latency(rng, direction), sent)
    }
    /// Records that a connection now takes, or no longer takes, a share of the bandwidth.
    pub(super) fn set_busy(&mut self, direction: Direction, busy: bool) {
        let count = |count: &mut u64| *count = count.saturating_add_signed(if busy { 1 } else { -1 });
        count(&mut self.traffic.entry(direction).or_default().busy);
        count(&mut self.interfaces.entry(direction.0).or_default().busy[0]);
        count(&mut self.interfaces.entry(direction.1).or_default().busy[1]);
    }
}

impl Hub {
    /// Sets the default range of one-way latency, in microseconds.
    pub fn set_latency(&self, low_us: u64, high_us: u64) {
        self.lock().links.common.latency_us = (low_us, high_us.max(low_us));
    }
    /// Sets the default segment loss rate, in parts per million. Lost segments are retransmitted.
    pub fn set_loss(&self, ppm: u64) {
        self.lock().links.common.loss_ppm = ppm;
        event!(self.world, 0, "net loses {ppm} ppm");
    }
    /// Overrides the latency range of one direction, in microseconds. `None` restores the default.
    pub fn set_link(&self, from: Label, to: Label, latency_us: Option<(u64, u64)>) {
        let latency_us = latency_us.map(|(low, high)| (low, high.max(low)));
        self.lock().links.overrides.entry((from, to)).or_default().latency_us = latency_us;
        event!(self.world, from, "net takes {latency_us:?} us to p{to}");
    }
    /// Overrides the loss rate of one direction. `None` restores the default.
    pub fn set_link_loss(&self, from: Label, to: Label, ppm: Option<u64>) {
        self.lock().links.overrides.entry((from, to)).or_default().loss_ppm = ppm;
        event!(self.world, from, "net loses {ppm:?} ppm to p{to}");
    }
    /// Overrides the bandwidth of one direction, in bytes per millisecond, shared by its
    /// connections. `None` restores the default.
    pub fn set_link_speed(&self, from: Label, to: Label, bytes_per_ms: Option<u64>) {
        self.lock().links.overrides.entry((from, to)).or_default().bytes_per_ms = bytes_per_ms;
        event!(self.world, from, "net carries {bytes_per_ms:?} bytes/ms to p{to}");
    }
    /// Limits what a process sends over all of its links, and what it receives, in bytes per millisecond.
    pub fn set_interface_speed(&self, of: Label, bytes_per_ms: u64) {
        self.lock().links.interfaces.entry(of).or_default().bytes_per_ms = Some(bytes_per_ms);
    }
    /// Holds back everything sent in one direction until `duration` has passed.
    pub fn stall(&self, from: Label, to: Label, duration: Duration) {
        let until = self.world.now_us() + duration.as_micros() as u64;
        self.lock().links.overrides.entry((from, to)).or_default().stalled_until_us = until;
        event!(self.world, from, "net stalls for {duration:?} to p{to}");
    }
    /// Removes all per-link overrides: latency, loss, bandwidth and stalls.
    pub fn level(&self) {
        self.lock().links.overrides.clear();
        event!(self.world, 0, "net is the same everywhere");
    }
    /// Bytes sent so far on all links.
    pub fn bytes(&self) -> u64 {
        self.lock().links.bytes
    }
    /// Bytes sent so far, by direction.
    pub fn link_bytes(&self) -> BTreeMap<(Label, Label), u64> {
        self.lock().links.traffic.iter().map(|(direction, traffic)| (*direction, traffic.bytes)).collect()
    }
}
