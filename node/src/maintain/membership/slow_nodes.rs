//! Detects nodes that are up but too slow to be useful, because of a failing disk or a bad link.
//! Each heartbeat reports round-trip and disk latency. The leader compares the nodes within a
//! region and announces which to read from last. The logic does no I/O.
//!
//! To ignore bursts of load, a node reports its minimum round-trip time and its median disk
//! latency. A process that is stopped most of the time has quick round trips while it runs, so
//! the median delay of its heartbeat timer counts as a round trip too.

use farshore_core::id::NodeId;
use farshore_core::limits::{DISK_SLOW_MS, RTT_SLOW_MS, RTTS_KEPT, SLOW_ALWAYS_MS, SLOW_FACTOR};
use farshore_core::topology::Region;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

/// The latencies that a node has measured.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Latency {
    /// Minimum round-trip time of its recent heartbeats.
    pub rtt: Option<Duration>,
    /// Disk latency per MiB, or per call for smaller calls.
    pub disk: Option<Duration>,
}

impl Latency {
    /// Returns the wire form: round-trip and disk latency in microseconds. Zero is reserved for
    /// unknown.
    pub(crate) fn to_micros(self) -> (u64, u64) {
        let us = |time: Option<Duration>| time.map_or(0, |time| (time.as_micros() as u64).max(1));
        (us(self.rtt), us(self.disk))
    }

    /// Parses the wire form.
    pub(crate) fn from_micros(rtt_us: u64, disk_us: u64) -> Self {
        let time = |us| (us > 0).then(|| Duration::from_micros(us));
        Latency { rtt: time(rtt_us), disk: time(disk_us) }
    }
}

/// Round-trip times of the most recent heartbeats to one leader.
#[derive(Default)]
pub(crate) struct RoundTrips {
    to: Option<NodeId>,
    kept: VecDeque<Duration>,
}

impl RoundTrips {
    /// Records a round trip. A change of leader discards the earlier samples.
    pub(crate) fn note(&mut self, to: NodeId, took: Duration) {
        if self.to != Some(to) {
            *self = RoundTrips { to: Some(to), kept: VecDeque::new() };
        }
        if self.kept.len() == RTTS_KEPT {
            self.kept.pop_front();
        }
        self.kept.push_back(took);
    }

    /// Returns the minimum, once there are enough samples to outlast a burst of load.
    pub(crate) fn quickest(&self, to: NodeId) -> Option<Duration> {
        let enough = self.to == Some(to) && self.kept.len() == RTTS_KEPT;
        if enough { self.kept.iter().min().copied() } else { None }
    }
}

/// A shorter delay of a timer is common on a busy machine.
const PAUSE_MIN: Duration = Duration::from_millis(250);

/// How late the most recent heartbeats began.
#[derive(Default)]
pub(crate) struct TimerDelays(VecDeque<Duration>);

impl TimerDelays {
    pub(crate) fn record(&mut self, delay: Duration) {
        if self.0.len() == RTTS_KEPT {
            self.0.pop_front();
        }
        self.0.push_back(delay);
    }

    /// The median, unless a busy machine explains it. Missing samples count as zero.
    pub(crate) fn usual_pause(&self) -> Option<Duration> {
        let mut longest_first = Vec::from_iter(self.0.iter().copied());
        longest_first.sort_unstable_by(|a, b| b.cmp(a));
        longest_first.get(RTTS_KEPT / 2).copied().filter(|median| *median >= PAUSE_MIN)
    }
}

/// Returns the nodes that are slow compared with their region, or slow in absolute terms.
pub(crate) fn find_slow_nodes(nodes: &[(NodeId, Region, Latency)]) -> BTreeSet<NodeId> {
    let mut regions = BTreeMap::<&Region, Vec<(NodeId, Latency)>>::new();
    for (id, region, pace) in nodes {
        regions.entry(region).or_default().push((*id, *pace));
    }
    let mut slow = BTreeSet::new();
    for nodes in regions.values() {
        find_outliers(nodes, |pace| pace.rtt, RTT_SLOW_MS, &mut slow);
        find_outliers(nodes, |pace| pace.disk, DISK_SLOW_MS, &mut slow);
    }
    slow
}

fn find_outliers(
    nodes: &[(NodeId, Latency)],
    measure: impl Fn(&Latency) -> Option<Duration>,
    least_ms: u64,
    slow: &mut BTreeSet<NodeId>,
) {
    let known: Vec<(NodeId, Duration)> =
        nodes.iter().filter_map(|(id, pace)| Some((*id, measure(pace)?))).collect();
    for (id, own) in &known {
        let mut others: Vec<Duration> =
            known.iter().filter(|(other, _)| other != id).map(|(_, took)| *took).collect();
        others.sort_unstable();
        // With an even count, use the upper median, which favours the node.
        let is_outlier = others.get(others.len() / 2).is_some_and(|usual| *own >= *usual * SLOW_FACTOR);
        let ms = own.as_millis() as u64;
        if ms >= SLOW_ALWAYS_MS || (ms >= least_ms && is_outlier) {
            slow.insert(*id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(ms: u64) -> Option<Duration> {
        Some(Duration::from_millis(ms))
    }

    fn node(
        id: u64,
        region: &str,
        rtt: Option<Duration>,
        disk: Option<Duration>,
    ) -> (NodeId, Region, Latency) {
        (NodeId(id), region.parse().unwrap(), Latency { rtt, disk })
    }

    fn slow(nodes: &[(NodeId, Region, Latency)]) -> Vec<u64> {
        find_slow_nodes(nodes).into_iter().map(|id| id.0).collect()
    }

    #[test]
    fn a_node_is_compared_with_its_neighbours() {
        // Distance alone does not make a region's nodes slow.
        let far = [node(1, "p/a", ms(0), None), node(2, "p/b", ms(200), None), node(3, "p/b", ms(190), None)];
        assert!(slow(&far).is_empty());
        let alone = [node(1, "p/a", ms(0), None), node(2, "p/b", ms(200), None)];
        assert!(slow(&alone).is_empty());
        let link = [node(1, "p/a", ms(1), None), node(2, "p/a", ms(100), None), node(3, "p/b", ms(60), None)];
        assert_eq!(slow(&link), [2]);
        let disk = [node(1, "p/a", None, ms(5)), node(2, "p/a", None, ms(500)), node(3, "p/a", None, ms(7))];
        assert_eq!(slow(&disk), [2]);
        // Not slow: all disks of a region are busy, or one is much slower but still below the
        // threshold.
        let busy = [node(1, "p/a", None, ms(300)), node(2, "p/a", None, ms(500))];
        assert!(slow(&busy).is_empty());
        assert!(slow(&[node(1, "p/a", ms(1), ms(1)), node(2, "p/a", ms(40), ms(200))]).is_empty());
        assert_eq!(slow(&[node(1, "p/a", None, ms(SLOW_ALWAYS_MS)), node(2, "p/b", None, None)]), [1]);
    }

    #[test]
    fn a_burst_of_load_is_not_slowness() {
        let mut trips = RoundTrips::default();
        for at in 0..RTTS_KEPT {
            assert_eq!(trips.quickest(NodeId(1)), None, "{at} are too few");
            trips.note(NodeId(1), Duration::from_millis(if at == 3 { 2 } else { 900 }));
        }
        assert_eq!((trips.quickest(NodeId(1)), trips.quickest(NodeId(2))), (ms(2), None));
        trips.note(NodeId(2), Duration::ZERO);
        assert_eq!((trips.quickest(NodeId(1)), trips.quickest(NodeId(2))), (None, None));
    }
}
