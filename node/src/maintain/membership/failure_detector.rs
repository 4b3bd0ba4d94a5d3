//! The failure detector. Every node sends the leader a heartbeat each second. Only the leader
//! decides that a node is suspect, down or lost, on its monotonic clock, and each decision becomes
//! a catalogue command. The logic does no I/O: times go in, commands come out.

use crate::catalogue::{CatalogueError, View};
use crate::config::Timing;
use crate::maintain::context::NodeContext;
use crate::maintain::membership::call_back::CallBacks;
use crate::maintain::membership::slow_nodes::{Latency, find_slow_nodes};
use farshore_core::catalogue::Command;
use farshore_core::id::NodeId;
use farshore_core::limits::{
    DISK_RESERVE_BYTES, ERROR_TEXT_BYTES_MAX, FLAP_HOLD_MAX_MS, FLAP_WINDOW_MS, FLAPS_KEPT, FLAPS_TOLERATED,
    NODES_MAX,
};
use farshore_core::topology::{NodeRecord, NodeState};
use farshore_core::units::total;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;
use tokio::time::Instant;

/// Bounds on the interval at which used grace is recorded. A restart loses at most one interval.
const GRACE_RECORD_MIN: Duration = Duration::from_secs(15);
const GRACE_RECORD_MAX: Duration = Duration::from_secs(600);

/// The disk usage and latency that a node reports in its heartbeat.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Load {
    /// Bytes of stored shards.
    pub used: u64,
    /// Free bytes on the disk.
    pub free: u64,
    /// Number of stored shards.
    pub shards: u64,
    /// Shards found missing or corrupt since the node started.
    pub bad_found: u64,
    /// The node's network and disk latency.
    pub pace: Latency,
}

/// What the leader knows about a node in addition to its catalogue record.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct NodeHealth {
    /// The load in the last heartbeat to this leader, if any.
    pub load: Option<Load>,
    /// Time since the last heartbeat, or since this leader took over.
    pub silent: Duration,
    /// Time until the node is declared lost. Zero unless it is suspect or down.
    pub grace_left: Duration,
    /// How often the node has recently become unreachable and returned.
    pub flaps: u32,
    /// Remaining flap hold-down: how long heartbeats must keep arriving before the node is up
    /// again.
    pub held: Duration,
}

/// The leader's table of heartbeats. Clones share the table.
#[derive(Clone)]
pub struct FailureDetector {
    timing: Timing,
    table: Arc<Mutex<Table>>,
    /// How long each of some nodes is expected to stay away.
    absences: Arc<OnceLock<BTreeMap<NodeId, Duration>>>,
    pub(crate) call_backs: CallBacks,
}

struct Table {
    /// The term in which this node became leader.
    term: Option<u64>,
    /// When this node became leader. Timeouts count from here at the earliest.
    since: Instant,
    nodes: BTreeMap<NodeId, Heartbeat>,
    /// Nodes that run without a working store: when they last reported it, and the error.
    store_errors: BTreeMap<NodeId, (Instant, String)>,
    /// The part of each node's silence that does not count towards its grace period.
    excused: BTreeMap<NodeId, Duration>,
    /// Silence that is added for nodes whose stores are known to be away, until their first heartbeat.
    presumed: BTreeMap<NodeId, Duration>,
    /// When [`FailureDetector::extend_grace`] last ran.
    extended: Instant,
    /// The grace that each node had used under earlier leaders; `None` until it is loaded.
    inherited: Option<BTreeMap<NodeId, Duration>>,
    /// Since when all nodes have been asleep. That time does not count as silence.
    asleep_since: Option<Instant>,
}

struct Heartbeat {
    at: Instant,
    /// Start of the current unbroken run of heartbeats.
    since: Instant,
    /// The times at which the node returned after being unreachable, oldest first.
    flaps: VecDeque<Instant>,
    record: NodeRecord,
    incarnation: u64,
    level: u32,
    load: Load,
}

/// The catalogue state that the failure detector needs.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Known {
    /// The records of all nodes.
    pub nodes: Vec<NodeRecord>,
    /// The incarnation of each node's data directory.
    pub incarnations: BTreeMap<NodeId, u64>,
    /// The feature level that each node supports.
    pub levels: BTreeMap<NodeId, u32>,
    /// Nodes that an operator has asked to drain.
    pub leaving: BTreeSet<NodeId>,
}

impl FailureDetector {
    /// Creates an empty table.
    pub(crate) fn new(timing: Timing) -> Self {
        FailureDetector {
            timing,
            absences: Arc::default(),
            call_backs: CallBacks::default(),
            table: Arc::new(Mutex::new(Table::since(None, Instant::now()))),
        }
    }

    /// Resets the table when this node becomes leader, so that the gap between two leaders does not
    /// count against any node.
    pub(crate) fn begin(&self, term: u64, now: Instant) {
        *self.table() = Table::since(Some(term), now);
    }

    /// Stops the clock that measures silence, while no node sends heartbeats.
    pub(crate) fn sleep(&self, now: Instant) {
        self.table().asleep_since = Some(now);
    }

    /// Restarts the clock after [`FailureDetector::sleep`].
    pub(crate) fn wake(&self, now: Instant) {
        let mut table = self.table();
        let slept = table.asleep_since.take().map_or(Duration::ZERO, |since| now - since);
        table.nodes.values_mut().for_each(|heard| heard.at += slept);
        table.extended += slept;
    }

    /// Whether the node's last heartbeat came on time and reported a working store.
    pub(crate) fn is_fresh(&self, node: NodeId, now: Instant) -> bool {
        let table = self.table();
        let is_on_time = table.nodes.contains_key(&node) && table.silent(node, now) <= self.timing.heartbeat;
        is_on_time && !table.store_errors.contains_key(&node)
    }

    /// Whether the node has reported no free space at all, as it does while its store refuses writes.
    pub(crate) fn is_unwritable(&self, node: NodeId) -> bool {
        self.table().nodes.get(&node).is_some_and(|heard| heard.load.free == 0)
    }

    /// Whether the table was started in this term.
    pub(crate) fn tracks_term(&self, term: u64) -> bool {
        self.table().term == Some(term)
    }

    /// Records a heartbeat. The caller has checked that `record` belongs to the sender.
    /// `incarnation` identifies the sender's data directory, or is 0 if it sent none. `level` is
    /// the feature level that it supports.
    pub(crate) fn record_heartbeat(
        &self,
        record: NodeRecord,
        incarnation: u64,
        level: u32,
        load: Load,
        now: Instant,
    ) {
        let mut table = self.table();
        let now = table.asleep_since.unwrap_or(now);
        table.store_errors.remove(&record.id);
        table.excused.remove(&record.id);
        table.presumed.remove(&record.id);
        let mut since = table.since;
        let mut flaps = VecDeque::new();
        match table.nodes.remove(&record.id) {
            Some(last) => {
                (since, flaps) = (last.since, last.flaps);
                if now.saturating_duration_since(last.at) >= self.timing.suspect_after {
                    since = now;
                    flaps.push_back(now);
                }
                while flaps.len() > FLAPS_KEPT || flaps.front().is_some_and(|at| is_outside_window(*at, now))
                {
                    flaps.pop_front();
                }
            }
            None if table.nodes.len() >= NODES_MAX => return,
            None => {}
        }
        table.nodes.insert(record.id, Heartbeat { at: now, since, flaps, record, incarnation, level, load });
    }

    /// Records that a node runs but its bucket or shard disk does not work. It still counts as
    /// unreachable.
    pub(crate) fn record_store_error(&self, node: NodeId, error: &str, now: Instant) {
        let mut table = self.table();
        if table.store_errors.len() < NODES_MAX || table.store_errors.contains_key(&node) {
            table.store_errors.insert(node, (now, error.chars().take(ERROR_TEXT_BYTES_MAX).collect()));
        }
    }

    /// Skips the timeouts for a node that has started without its store.
    pub(crate) fn presume_down(&self, node: NodeId) {
        self.table().presumed.insert(node, self.timing.down_after);
    }

    /// Why a node's store does not work, as long as the node keeps reporting it.
    pub(crate) fn store_error(&self, node: NodeId, now: Instant) -> Option<String> {
        // Each report may have waited `suspect_after` for the store.
        let valid = (self.timing.suspect_after + self.timing.heartbeat) * 2;
        let (at, error) = self.table().store_errors.get(&node)?.clone();
        (now.saturating_duration_since(at) < valid).then_some(error)
    }

    /// Continues the grace periods that earlier leaders recorded. Only a term's first call counts.
    pub(crate) fn resume_grace(&self, nodes: &[NodeRecord], recorded_ms: &BTreeMap<NodeId, u64>) {
        let used = |node: &NodeRecord| Some((node.id, Duration::from_millis(*recorded_ms.get(&node.id)?)));
        self.table()
            .inherited
            .get_or_insert_with(|| nodes.iter().filter(may_be_lost).filter_map(used).collect());
    }

    /// Counts time in which no leader ran towards the grace period of a node that has stayed silent.
    pub(crate) fn use_grace(&self, node: NodeId, time: Duration) {
        if let Some(inherited) = &mut self.table().inherited {
            *inherited.entry(node).or_default() += time;
        }
    }

    /// The grace that each unreachable node has used, if the record is out of date. A new leader
    /// records often, because it may not run for long.
    pub(crate) fn grace_to_record(
        &self,
        nodes: &[NodeRecord],
        recorded_ms: &BTreeMap<NodeId, u64>,
        now: Instant,
    ) -> Option<BTreeMap<NodeId, u64>> {
        let table = self.table();
        let used = |node: &NodeRecord| {
            let own =
                table.silent(node.id, now).saturating_sub(self.timing.down_after + table.excused(node.id));
            (node.id, (own + table.inherited(node.id)).as_millis() as u64)
        };
        let used_ms: BTreeMap<_, _> =
            nodes.iter().filter(may_be_lost).map(used).filter(|(_, ms)| *ms > 0).collect();
        let led = now.saturating_duration_since(table.since);
        let interval = (led / 8).clamp(GRACE_RECORD_MIN, GRACE_RECORD_MAX).min(self.timing.grace / 16);
        let has_moved = |(node, ms): (&NodeId, &u64)| {
            Duration::from_millis(ms.abs_diff(recorded_ms.get(node).copied().unwrap_or(0))) > interval
        };
        let is_due =
            used_ms.iter().any(has_moved) || recorded_ms.keys().any(|node| !used_ms.contains_key(node));
        is_due.then_some(used_ms)
    }

    /// Makes the grace periods of these nodes at least this long. Only the first call counts.
    pub(crate) fn expect_absences(&self, absences: &BTreeMap<NodeId, Duration>) {
        self.absences.get_or_init(|| absences.clone());
    }

    /// A node's grace period before any of it is used.
    pub(crate) fn whole_grace(&self, node: NodeId) -> Duration {
        self.absences.get().and_then(|all| all.get(&node).copied()).unwrap_or_default().max(self.timing.grace)
    }

    /// The grace period that this leader gives a node.
    fn grace(&self, table: &Table, node: NodeId) -> Duration {
        self.whole_grace(node).saturating_sub(table.inherited(node)) + table.excused(node)
    }

    /// Stops the grace period for the time since the last call, where that time says nothing about
    /// a node's shards: this leader was paused, or the node's store is in a shared outage. The
    /// leader calls this before each [`FailureDetector::decide`].
    pub(crate) fn extend_grace(&self, nodes: &[NodeRecord], now: Instant) {
        let cut_off = self.in_shared_outage(nodes, now);
        let mut table = self.table();
        let step = now.saturating_duration_since(std::mem::replace(&mut table.extended, now));
        // The monotonic clock keeps running while a process is stopped or its VM is paused.
        let paused = step.saturating_sub(self.timing.down_after);
        for node in nodes {
            let more = if cut_off.contains(&node.id) { step } else { paused };
            let silent = table.silent(node.id, now);
            let excused = table.excused.entry(node.id).or_default();
            *excused = (*excused + more).min(silent);
        }
    }

    /// The running nodes whose stores fail together: those of most storage nodes, or of several
    /// regions on one machine. The likely cause is the link to the stores, and repair would move
    /// intact shards. Silent nodes are not included, because a dead machine must be repaired.
    fn in_shared_outage(&self, nodes: &[NodeRecord], now: Instant) -> BTreeSet<NodeId> {
        let storing = || nodes.iter().filter(|node| !node.is_witness() && node.state.counts());
        let failing: Vec<_> = storing().filter(|node| self.store_error(node.id, now).is_some()).collect();
        let are_most = failing.len() * 2 > storing().count();
        let is_shared = |node: &NodeRecord| {
            are_most
                || failing.iter().any(|other| host_of(other) == host_of(node) && other.region != node.region)
        };
        failing.iter().filter(|node| is_shared(node)).map(|node| node.id).collect()
    }

    /// Returns the commands that bring the catalogue in line with the heartbeats.
    pub(crate) fn decide(&self, known: &Known, now: Instant) -> Vec<Command> {
        let table = self.table();
        let nodes: BTreeMap<NodeId, &NodeRecord> = known.nodes.iter().map(|n| (n.id, n)).collect();
        let puts = table.nodes.values().filter_map(|heard| {
            let Heartbeat { record: node, incarnation, level, .. } = heard;
            let node = node.clone();
            let incarnation = *incarnation;
            let level = *level;
            let moved = nodes.get(&node.id).is_none_or(|k| differs(k, &node));
            let changed = moved || known.levels.get(&node.id) != Some(&level);
            match known.incarnations.get(&node.id) {
                None if incarnation != 0 => Some(Command::AdmitNode { node, incarnation, level }),
                Some(same) if changed && *same == incarnation => {
                    Some(Command::AdmitNode { node, incarnation, level })
                }
                None if moved => Some(Command::PutNode { node }),
                _ => None,
            }
        });
        let moves = nodes.values().filter_map(|node| {
            let heard = table.nodes.contains_key(&node.id);
            let held = !self.held(&table, node.id, now).is_zero();
            let silent = table.silent(node.id, now);
            let to =
                next_state(node.state, silent, self.grace(&table, node.id), heard && !held, &self.timing)?;
            // A node that was lost during a drain resumes the drain.
            let to =
                if to == NodeState::Up && node.state == NodeState::Lost && known.leaving.contains(&node.id) {
                    NodeState::Draining
                } else {
                    to
                };
            Some(Command::SetNodeState { node: node.id, from: node.state, to })
        });
        puts.chain(moves).collect()
    }

    /// Returns the health of a node whose catalogue state is `state`.
    pub(crate) fn of(&self, node: NodeId, state: NodeState, now: Instant) -> NodeHealth {
        let table = self.table();
        let silent = table.silent(node, now);
        let grace_left = match state {
            NodeState::Suspect | NodeState::Down => {
                (self.timing.down_after + self.grace(&table, node)).saturating_sub(silent)
            }
            _ => Duration::ZERO,
        };
        let held = match state {
            NodeState::Suspect | NodeState::Down | NodeState::Lost if silent < self.timing.suspect_after => {
                self.held(&table, node, now)
            }
            _ => Duration::ZERO,
        };
        let heard = table.nodes.get(&node);
        let flaps = heard.map_or(0, |h| h.flaps(now) as u32);
        NodeHealth { load: heard.map(|h| h.load), silent, grace_left, flaps, held }
    }

    /// Remaining hold-down of a flapping node. It doubles with each flap, as in RFC 2439. Meanwhile
    /// the node's shards count as available, but no operation waits for the node.
    fn held(&self, table: &Table, node: NodeId, now: Instant) -> Duration {
        let Some(heard) = table.nodes.get(&node) else { return Duration::ZERO };
        let Some(over) = heard.flaps(now).checked_sub(FLAPS_TOLERATED).filter(|over| *over > 0) else {
            return Duration::ZERO;
        };
        let most = Duration::from_millis(FLAP_HOLD_MAX_MS).min(self.timing.grace / 2);
        let hold = self.timing.suspect_after.saturating_mul(1 << over.min(16)).min(most);
        hold.saturating_sub(now.saturating_duration_since(heard.since))
    }

    /// Returns the reachable nodes that are slow enough to be read from last.
    ///
    /// The pauses of a `pausing_leader` are part of every round trip, so then only
    /// the disks of the others can be judged.
    pub(super) fn slow_beside(
        &self,
        nodes: &[NodeRecord],
        pausing_leader: Option<NodeId>,
    ) -> BTreeSet<NodeId> {
        let table = self.table();
        let answering = nodes.iter().filter(|node| node.state.answers());
        let pace = |node: &NodeRecord| {
            let mut pace = table.nodes.get(&node.id)?.load.pace;
            if pausing_leader.is_some() {
                pace.rtt = None;
            }
            Some((node.id, node.region.clone(), pace))
        };
        let mut slow = find_slow_nodes(&answering.filter_map(pace).collect::<Vec<_>>());
        slow.extend(pausing_leader);
        slow
    }

    /// Shards found missing or corrupt, summed over all nodes that have sent a heartbeat.
    pub(crate) fn bad_found(&self) -> u64 {
        total(self.table().nodes.values().map(|h| h.load.bad_found))
    }

    /// The node records, corrected by what the leader observes: an unreachable draining node counts
    /// as down, which its record cannot express. So does a node whose store has just failed.
    pub(crate) fn observed_nodes(
        &self,
        ctx: &NodeContext,
        view: &View,
    ) -> Result<Vec<NodeRecord>, CatalogueError> {
        let mut nodes = view.nodes()?;
        let now = Instant::now();
        let is_tracking = ctx.leading().is_some_and(|term| self.tracks_term(term));
        for node in nodes.iter_mut().filter(|node| is_tracking && node.state.answers()) {
            let is_silent = self.of(node.id, node.state, now).silent >= ctx.timing.down_after;
            if (node.state == NodeState::Draining && is_silent) || self.store_error(node.id, now).is_some() {
                node.state = NodeState::Down;
            }
        }
        Ok(nodes)
    }

    /// The bytes that each node can still store, as reported to this leader. Placement weighs nodes
    /// by capacity, so without this it would choose a full node again and again.
    pub(crate) fn free_space(
        &self,
        ctx: &NodeContext,
        now: Instant,
    ) -> Result<BTreeMap<NodeId, u64>, CatalogueError> {
        let free = |node: NodeRecord| {
            let load = self.of(node.id, node.state, now).load?;
            let on_disk = load.free.saturating_sub(DISK_RESERVE_BYTES);
            Some((node.id, node.capacity.saturating_sub(load.used).min(on_disk)))
        };
        Ok(ctx.view()?.nodes()?.into_iter().filter_map(free).collect())
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        self.table.lock().expect("lock poisoned")
    }
}

impl Heartbeat {
    /// Number of flaps within the flap window.
    fn flaps(&self, now: Instant) -> usize {
        self.flaps.iter().filter(|at| !is_outside_window(**at, now)).count()
    }
}

impl Table {
    fn since(term: Option<u64>, since: Instant) -> Self {
        Table {
            term,
            since,
            nodes: BTreeMap::new(),
            store_errors: BTreeMap::new(),
            excused: BTreeMap::new(),
            presumed: BTreeMap::new(),
            extended: since,
            inherited: None,
            asleep_since: None,
        }
    }

    /// One heartbeat gives a node its whole grace period back.
    fn inherited(&self, node: NodeId) -> Duration {
        let used = self.inherited.as_ref().and_then(|used| used.get(&node));
        used.filter(|_| !self.nodes.contains_key(&node)).copied().unwrap_or_default()
    }

    fn excused(&self, node: NodeId) -> Duration {
        self.excused.get(&node).copied().unwrap_or_default()
    }

    fn silent(&self, node: NodeId, now: Instant) -> Duration {
        let last = self.nodes.get(&node).map_or(self.since, |h| h.at);
        self.asleep_since.unwrap_or(now).saturating_duration_since(last)
            + self.presumed.get(&node).copied().unwrap_or_default()
    }
}

fn may_be_lost(node: &&NodeRecord) -> bool {
    matches!(node.state, NodeState::Down | NodeState::Draining)
}

fn host_of(node: &NodeRecord) -> &str {
    node.addr.rsplit_once(':').map_or(&node.addr, |(host, _)| host)
}

fn is_outside_window(at: Instant, now: Instant) -> bool {
    now.saturating_duration_since(at) >= Duration::from_millis(FLAP_WINDOW_MS)
}

/// Whether a heartbeat changes the node's record. The state is ignored: only the leader decides it.
fn differs(known: &NodeRecord, heard: &NodeRecord) -> bool {
    let mut heard = heard.clone();
    heard.state = known.state;
    *known != heard
}

/// The node's next state, one transition at a time. `heard` means that this leader has had a
/// heartbeat from the node and that it is not in hold-down. Only a heartbeat brings a node back,
/// never the reset timers of a new leader.
fn next_state(
    state: NodeState,
    silent: Duration,
    grace: Duration,
    heard: bool,
    timing: &Timing,
) -> Option<NodeState> {
    let back = heard && silent < timing.suspect_after;
    let lost = silent >= timing.down_after + grace;
    let next = match state {
        NodeState::Up if silent >= timing.suspect_after => NodeState::Suspect,
        NodeState::Suspect | NodeState::Down | NodeState::Lost if back => NodeState::Up,
        NodeState::Suspect if silent >= timing.down_after => NodeState::Down,
        NodeState::Down | NodeState::Draining if lost => NodeState::Lost,
        _ => return None,
    };
    assert!(state.may_become(next), "{state:?} to {next:?} is not in the table");
    Some(next)
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_core::level::FEATURE_LEVEL;
    use proptest::prelude::*;

    fn node(id: u64, state: NodeState) -> NodeRecord {
        NodeRecord {
            id: NodeId(id),
            name: "n".parse().unwrap(),
            region: "a/b".parse().unwrap(),
            zone: None,
            addr: "h:1".into(),
            capacity: 1,
            state,
        }
    }

    fn known(nodes: &[NodeRecord]) -> Known {
        let incarnations = [(NodeId(1), 5)].into();
        let levels = [(NodeId(1), FEATURE_LEVEL)].into();
        Known { nodes: nodes.to_vec(), incarnations, levels, ..Known::default() }
    }

    fn after(health: &FailureDetector, state: NodeState, now: Instant) -> Option<NodeState> {
        match health.decide(&known(&[node(1, state)]), now).as_slice() {
            [] => None,
            [Command::SetNodeState { from, to, .. }] if *from == state => Some(*to),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn missed_heartbeats_lead_to_lost_and_a_heartbeat_revives() {
        let timing = Timing::default();
        let health = FailureDetector::new(timing);
        let start = Instant::now();
        health.begin(1, start);
        assert_eq!(after(&health, NodeState::Up, start), None);
        assert_eq!(after(&health, NodeState::Up, start + timing.suspect_after), Some(NodeState::Suspect));
        assert_eq!(after(&health, NodeState::Suspect, start + timing.suspect_after), None);
        assert_eq!(after(&health, NodeState::Suspect, start + timing.down_after), Some(NodeState::Down));
        assert_eq!(after(&health, NodeState::Down, start + timing.grace), None);
        let end = start + timing.down_after + timing.grace;
        assert_eq!(after(&health, NodeState::Down, end), Some(NodeState::Lost));
        assert_eq!(after(&health, NodeState::Lost, end), None);
        health.record_heartbeat(node(1, NodeState::Up), 5, FEATURE_LEVEL, Load::default(), end);
        assert_eq!(after(&health, NodeState::Lost, end), Some(NodeState::Up));
        let leaving = Known { leaving: BTreeSet::from([NodeId(1)]), ..known(&[node(1, NodeState::Lost)]) };
        let to = NodeState::Draining;
        let back = Command::SetNodeState { node: NodeId(1), from: NodeState::Lost, to };
        assert_eq!(health.decide(&leaving, end), [back]);
    }

    #[test]
    fn a_pausing_leader_is_slow_itself_and_hides_no_slow_disk() {
        let health = FailureDetector::new(Timing::default());
        let now = Instant::now();
        health.begin(1, now);
        let nodes = [1, 2, 3].map(|id| node(id, NodeState::Up));
        let minute = Some(Duration::from_secs(60));
        for (node, disk) in nodes.iter().zip([None, None, minute]) {
            let load = Load { pace: Latency { rtt: minute, disk }, ..Load::default() };
            health.record_heartbeat(node.clone(), 5, FEATURE_LEVEL, load, now);
        }
        assert_eq!(health.slow_beside(&nodes, Some(NodeId(1))), [1, 3].map(NodeId).into());
    }

    #[test]
    fn a_new_leader_neither_blames_nor_revives_anyone() {
        let timing = Timing::default();
        let health = FailureDetector::new(timing);
        let later = Instant::now() + timing.grace * 2;
        health.record_heartbeat(node(1, NodeState::Up), 5, FEATURE_LEVEL, Load::default(), later);
        health.begin(1, later);
        for state in NodeState::ALL {
            assert_eq!(after(&health, state, later), None, "{state:?}");
        }
    }

    #[test]
    fn new_and_changed_nodes_are_admitted_and_a_claimed_state_is_ignored() {
        let health = FailureDetector::new(Timing::default());
        let now = Instant::now();
        health.begin(1, now);
        health.record_heartbeat(node(1, NodeState::Draining), 5, FEATURE_LEVEL, Load::default(), now);
        let put = |commands: Vec<Command>| {
            matches!(commands.as_slice(), [Command::AdmitNode { incarnation: 5, .. }])
        };
        assert!(put(health.decide(&Known::default(), now)));
        assert!(put(health.decide(&Known { nodes: vec![node(1, NodeState::Up)], ..Known::default() }, now)));
        assert!(health.decide(&known(&[node(1, NodeState::Up)]), now).is_empty());
        let moved = known(&[NodeRecord { addr: "h:2".into(), ..node(1, NodeState::Up) }]);
        assert!(put(health.decide(&moved, now)));
        // A node reports a changed feature level after an upgrade, or when its configuration caps
        // it.
        let held = Known { levels: [(NodeId(1), 1)].into(), ..known(&[node(1, NodeState::Up)]) };
        assert!(put(health.decide(&held, now)));
        // A heartbeat with another incarnation is ignored.
        health.record_heartbeat(node(1, NodeState::Up), 6, FEATURE_LEVEL, Load::default(), now);
        assert!(health.decide(&moved, now).is_empty());
        health.record_heartbeat(node(2, NodeState::Up), 0, FEATURE_LEVEL, Load::default(), now);
        assert!(matches!(health.decide(&moved, now).as_slice(), [Command::PutNode { .. }]));
    }

    /// The third flap within the window starts a hold-down, and each further flap doubles it.
    #[test]
    fn the_hold_down_of_a_flapping_node_doubles() {
        let timing = Timing { grace: Duration::from_secs(60), ..Timing::default() };
        let health = FailureDetector::new(timing);
        let mut now = Instant::now();
        health.begin(1, now);
        let record_heartbeat =
            |now| health.record_heartbeat(node(1, NodeState::Up), 5, FEATURE_LEVEL, Load::default(), now);
        // Returns how long the hold-down lasted.
        let mut come_back = |silence: Duration| {
            now += silence;
            record_heartbeat(now);
            let back = now;
            while after(&health, NodeState::Down, now).is_none() {
                let known = health.of(NodeId(1), NodeState::Down, now);
                assert!(!known.held.is_zero() && known.silent < timing.suspect_after);
                assert_eq!(after(&health, NodeState::Suspect, now), None);
                now += timing.heartbeat;
                record_heartbeat(now);
            }
            assert!(health.of(NodeId(1), NodeState::Down, now).held.is_zero());
            now - back
        };
        come_back(Duration::ZERO);
        let waits: Vec<u64> = (0..7).map(|_| come_back(timing.suspect_after).as_secs()).collect();
        let step = timing.suspect_after.as_secs();
        assert_eq!(waits, [0, 0, 2 * step, 4 * step, 8 * step, 30, 30], "up to half of the grace");
        // Flaps expire.
        assert_eq!(come_back(Duration::from_millis(FLAP_WINDOW_MS)).as_secs(), 0);
        assert_eq!(health.of(NodeId(1), NodeState::Up, now).flaps, 1);
    }

    /// A leader and its nodes in virtual time, two nodes to a region.
    struct Scene {
        health: FailureDetector,
        nodes: Vec<NodeRecord>,
        now: Instant,
        recorded_ms: BTreeMap<NodeId, u64>,
    }

    /// More than the default grace period, in seconds.
    const LONG: u64 = 1_000;

    impl Scene {
        fn new(count: u64, host: fn(u64) -> u64) -> Self {
            let place = |id| NodeRecord {
                region: format!("p/r{}", id / 2).parse().unwrap(),
                addr: format!("h{}:{id}", host(id)),
                ..node(id, NodeState::Up)
            };
            let health = FailureDetector::new(Timing::default());
            let now = Instant::now();
            health.begin(1, now);
            Scene { health, nodes: (0..count).map(place).collect(), now, recorded_ms: BTreeMap::new() }
        }

        /// Runs for `seconds`, in which the nodes `failing` have no store and the nodes `silent`
        /// send nothing. Returns the nodes that were declared lost.
        fn run(&mut self, seconds: u64, failing: &[u64], silent: &[u64]) -> Vec<u64> {
            let mut lost = vec![];
            for _ in 0..seconds {
                self.now += Duration::from_secs(1);
                for node in self.nodes.iter().filter(|node| !silent.contains(&node.id.0)) {
                    if failing.contains(&node.id.0) {
                        self.health.record_store_error(node.id, "no route", self.now);
                    } else {
                        self.health.record_heartbeat(
                            node.clone(),
                            0,
                            FEATURE_LEVEL,
                            Load::default(),
                            self.now,
                        );
                    }
                }
                self.health.resume_grace(&self.nodes, &self.recorded_ms);
                self.health.extend_grace(&self.nodes, self.now);
                if let Some(used_ms) = self.health.grace_to_record(&self.nodes, &self.recorded_ms, self.now) {
                    self.recorded_ms = used_ms;
                }
                let known = Known { nodes: self.nodes.clone(), ..Known::default() };
                for command in self.health.decide(&known, self.now) {
                    let Command::SetNodeState { node, to, .. } = command else { panic!("{command:?}") };
                    self.nodes[node.0 as usize].state = to;
                    lost.extend((to == NodeState::Lost).then_some(node.0));
                }
            }
            lost
        }
    }

    #[test]
    fn stores_that_fail_together_are_not_lost_but_one_that_stays_away_is() {
        let [one_machine, own_machines]: [fn(u64) -> u64; 2] = [|_| 0, |id| id];
        for (count, host, failing) in [(6, own_machines, 6), (6, own_machines, 4), (10, one_machine, 4)] {
            let mut scene = Scene::new(count, host);
            let failing = Vec::from_iter(0..failing);
            assert!(scene.run(3 * LONG, &failing, &[]).is_empty(), "{failing:?} of {count}");
            assert_eq!(scene.nodes[0].state, NodeState::Down);
            assert!(scene.run(LONG / 2, &[0, 1], &[]).is_empty(), "the grace period starts only now");
            assert_eq!(scene.run(LONG / 2, &[0, 1], &[]), [0, 1]);
        }
    }

    #[test]
    fn dead_machines_and_a_few_dead_disks_are_lost_on_time() {
        assert_eq!(Scene::new(6, |id| id).run(LONG, &[], &[0, 1, 2, 3]), [0, 1, 2, 3]);
        assert_eq!(Scene::new(6, |id| id).run(LONG, &[0, 2, 4], &[]), [0, 2, 4]);
        assert_eq!(Scene::new(6, |id| id).run(LONG, &[0, 1, 2, 3], &[5]), [5]);
    }

    #[test]
    fn a_pause_of_the_leader_does_not_count_towards_the_grace_period() {
        let mut scene = Scene::new(6, |_| 0);
        assert!(scene.run(LONG / 2, &[0, 1], &[]).is_empty());
        scene.now += Duration::from_secs(86_400);
        assert!(scene.run(3, &[], &[0, 1, 2, 3, 4]).is_empty(), "the leader wakes first");
        assert!(scene.run(30, &[0, 1, 2, 3], &[]).is_empty(), "the link returns last");
        assert_eq!(scene.run(LONG / 2, &[0, 1], &[]), [0, 1], "the time before the pause counts");
    }

    #[test]
    fn grace_adds_up_over_restarts_until_a_heartbeat_and_time_switched_off_does_not_count() {
        let mut scene = Scene::new(6, |_| 0);
        let mut run_a_week_later = |silent: &[u64]| {
            scene.now += Duration::from_secs(7 * 86_400);
            scene.health.begin(1, scene.now);
            scene.run(LONG * 2 / 5, &[], silent)
        };
        assert!(run_a_week_later(&[0, 1]).is_empty());
        assert!(run_a_week_later(&[0]).is_empty());
        assert_eq!(run_a_week_later(&[0, 1]), [0]);
        assert!(run_a_week_later(&[0, 1]).is_empty());
        assert_eq!(run_a_week_later(&[0, 1]), [1]);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(256))]
        #[test]
        fn every_step_is_in_the_table(state in 0usize..6, silent_ms in 0u64..2_000_000, heard: bool) {
            let state = NodeState::ALL[state];
            if let Some(next) = next_state(state, Duration::from_millis(silent_ms), Timing::default().grace, heard, &Timing::default()) {
                prop_assert!(state.may_become(next));
            }
        }
    }
}
