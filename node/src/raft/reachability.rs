//! Tracks which peers can be reached, and in which direction.

use farshore_core::id::NodeId;
use farshore_core::limits::{ONE_WAY_MS, STEP_DOWN_BACKOFF_MAX_MS};
use std::collections::BTreeMap;
use std::error::Error as _;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::time::Instant;
use tonic::{Code, Status};

/// The time of the last contact with each node, in either direction. A "no quorum" error uses it to
/// name the unreachable voters.
#[derive(Clone, Default)]
pub(crate) struct LastContact(Arc<Mutex<BTreeMap<NodeId, Instant>>>);

impl LastContact {
    /// Records contact with a node.
    pub(crate) fn note(&self, node: NodeId) {
        self.0.lock().expect("lock poisoned").insert(node, Instant::now());
    }
    /// Time since the last contact with the node, if there was any.
    pub(crate) fn time_since_contact(&self, node: NodeId) -> Option<Duration> {
        self.0.lock().expect("lock poisoned").get(&node).map(Instant::elapsed)
    }
    /// Whether there was contact with the node within `span`.
    pub(crate) fn within(&self, node: NodeId, span: Duration) -> bool {
        self.time_since_contact(node).is_some_and(|silence| silence <= span)
    }
}

/// Detects nodes that can be reached in one direction only, for example behind a firewall or a
/// stale DNS name. Clones share the state.
#[derive(Clone, Default)]
pub(crate) struct Reachability(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    calls: BTreeMap<NodeId, Calls>,
    /// When this node last stepped down, and how long it waits before it does so again.
    stepped_down: Option<(Instant, Duration)>,
}

/// Recent calls between this node and one peer.
#[derive(Default)]
struct Calls {
    /// Calls from the peer.
    incoming: Option<CallSeries>,
    /// Calls to the peer that failed in transport.
    failed: Option<CallSeries>,
    /// Calls to the peer that it answered.
    answered: Option<CallSeries>,
    /// The peer kept calling while calls to it failed, and it has answered none since.
    is_one_way: bool,
}

/// The times of the first and the last call in a series without a long gap.
#[derive(Clone, Copy)]
struct CallSeries(Instant, Instant);

const ONE_WAY_SPAN: Duration = Duration::from_millis(ONE_WAY_MS);

impl CallSeries {
    /// Adds a call made now. Starts a new series if the gap reaches `max_gap`.
    fn extend(series: Option<CallSeries>, max_gap: Duration) -> Option<CallSeries> {
        let now = Instant::now();
        let first = series.filter(|series| now - series.1 < max_gap).map_or(now, |series| series.0);
        Some(CallSeries(first, now))
    }
    /// Whether the series spans at least `long` and its last call is more recent than `lately`.
    fn lasts(self, long: Duration, lately: Duration) -> bool {
        self.1 - self.0 >= long && self.1.elapsed() < lately
    }
}

impl Reachability {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("lock poisoned")
    }
    /// Records a call from `node`. Returns whether the node keeps calling although calls to it
    /// fail.
    pub(crate) fn note_incoming_call(&self, node: NodeId) -> bool {
        let mut state = self.state();
        let calls = state.calls.entry(node).or_default();
        calls.incoming = CallSeries::extend(calls.incoming, ONE_WAY_SPAN);
        let lasts = |series: Option<CallSeries>| {
            series.is_some_and(|series| series.lasts(ONE_WAY_SPAN, ONE_WAY_SPAN))
        };
        let is_one_way = lasts(calls.failed) && (calls.is_one_way || lasts(calls.incoming));
        if is_one_way && !calls.is_one_way {
            tracing::warn!(
                %node,
                "node sends requests but cannot be reached; check its firewall and advertised address"
            );
        }
        calls.is_one_way = is_one_way;
        is_one_way
    }
    /// Whether `node` has called within `span`.
    pub(crate) fn has_called(&self, node: NodeId, span: Duration) -> bool {
        let incoming = self.state().calls.get(&node).and_then(|calls| calls.incoming);
        incoming.is_some_and(|series| series.1.elapsed() < span)
    }
    /// Records the outcome of a call to `node`.
    pub(super) fn note_outgoing_call<T>(&self, node: NodeId, answer: &Result<T, Status>) {
        let mut state = self.state();
        let calls = state.calls.entry(node).or_default();
        match answer {
            // A timeout proves nothing: the node may only be slow.
            Err(status) if status.code() == Code::DeadlineExceeded => {}
            // A transport error has a source. An error that the peer returned has none.
            Err(status) if status.source().is_some() => {
                calls.failed = CallSeries::extend(calls.failed, ONE_WAY_SPAN)
            }
            _ => {
                (calls.failed, calls.answered) = (None, CallSeries::extend(calls.answered, ONE_WAY_SPAN / 2))
            }
        }
    }
    /// Whether `node` has been answering for at least `long`, most recently within `lately`.
    pub(crate) fn answers(&self, node: NodeId, long: Duration, lately: Duration) -> bool {
        let answered = self.state().calls.get(&node).and_then(|calls| calls.answered);
        answered.is_some_and(|series| series.lasts(long, lately))
    }
    /// Records that this leader steps down. The backoff starts at `first` and doubles each time: the
    /// lack of calls may have another cause, and the cluster must not keep losing its leader.
    pub(crate) fn note_step_down(&self, first: Duration) {
        let mut state = self.state();
        let longest = Duration::from_millis(STEP_DOWN_BACKOFF_MAX_MS);
        let backoff = state.stepped_down.map_or(first, |(_, backoff)| (2 * backoff).min(longest));
        state.stepped_down = Some((Instant::now(), backoff));
    }
    /// Whether the backoff after the last step down has elapsed.
    pub(crate) fn may_step_down(&self) -> bool {
        self.state().stepped_down.is_none_or(|(at, backoff)| at.elapsed() >= backoff)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io;

    const SECOND: Duration = Duration::from_secs(1);

    /// A node that tries many peers in turn calls each one rarely. A gap between its calls must not
    /// make it count as reachable again.
    #[tokio::test(start_paused = true)]
    async fn an_unreachable_node_stays_one_way_even_if_it_calls_rarely() {
        let reachability = Reachability::default();
        let node = NodeId(1);
        let mut refused = Status::unavailable("refused");
        refused.set_source(Arc::new(io::Error::from(io::ErrorKind::ConnectionRefused)));
        let failed: Result<(), Status> = Err(refused);
        for second in 0..=10 {
            reachability.note_outgoing_call(node, &failed);
            assert_eq!(reachability.note_incoming_call(node), second == 10);
            tokio::time::sleep(SECOND).await;
        }
        for _ in 0..12 {
            reachability.note_outgoing_call(node, &failed);
            tokio::time::sleep(SECOND).await;
        }
        assert!(reachability.note_incoming_call(node));
        reachability.note_outgoing_call(node, &Ok(()));
        assert!(!reachability.note_incoming_call(node));
    }

    #[tokio::test(start_paused = true)]
    async fn the_backoff_between_steps_down_doubles() {
        let reachability = Reachability::default();
        for backoff in [1, 2, 4] {
            assert!(reachability.may_step_down());
            reachability.note_step_down(SECOND);
            tokio::time::sleep(SECOND * (backoff - 1)).await;
            assert!(!reachability.may_step_down());
            tokio::time::sleep(SECOND).await;
        }
        assert!(reachability.may_step_down());
    }
}
