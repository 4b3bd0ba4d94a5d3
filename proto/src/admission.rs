//! Admission control for a node's incoming connections.
//!
//! - Concurrent handshakes are limited. When the limit is reached, the oldest is evicted.
//! - Under load, a host that repeatedly presented a bad certificate is ignored for a while.
//! - Neither one authenticated caller nor a few together can take all connections.

use crate::tls::{Caller, TlsError};
use farshore_core::limits::{
    CLIENT_WINDOWS_BYTES, CONNECTION_WINDOW_BYTES, CONNECTIONS_MAX, CONNECTIONS_OF_NODES, HANDSHAKE_BLOCK_MS,
    HANDSHAKE_FAILURES_MAX, HANDSHAKE_HOSTS_MAX, HANDSHAKES_MAX,
};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::Instant;

pub(crate) struct Admission {
    slots: Arc<Semaphore>,
    /// Maximum connections per caller.
    per_caller_max: usize,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Handshakes in progress, in arrival order. Dropping a sender aborts its handshake.
    handshakes: BTreeMap<u64, oneshot::Sender<()>>,
    next: u64,
    /// Open connections by caller, in arrival order. Dropping a sender closes its connection.
    connections: BTreeMap<Caller, BTreeMap<u64, oneshot::Sender<()>>>,
    /// For each host that presented bad certificates: when counting began, and the count.
    bad_certificates: BTreeMap<String, (Instant, u32)>,
    /// When a refusal was last logged. `unlogged` counts the refusals since.
    logged: Option<Instant>,
    unlogged: u64,
}

/// Rate limit for logging refusals, which any peer can provoke.
const REFUSALS_LOG_PAUSE: Duration = Duration::from_secs(10);

impl Admission {
    pub(crate) fn new(per_caller_max: usize) -> Arc<Self> {
        Arc::new(Admission {
            slots: Arc::new(Semaphore::new(CONNECTIONS_MAX)),
            per_caller_max,
            state: Mutex::default(),
        })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("lock poisoned")
    }

    /// Admits a connection to the handshake. Returns `None` if its host is temporarily blocked.
    pub(crate) fn begin_handshake(self: &Arc<Self>, from: &str) -> Option<HandshakeSlot> {
        let mut state = self.state();
        let pause = Duration::from_millis(HANDSHAKE_BLOCK_MS);
        state.bad_certificates.retain(|_, (since, _)| since.elapsed() < pause);
        // Legitimate callers may share the host, so block it only under load.
        let crowded = state.handshakes.len() >= HANDSHAKES_MAX / 2;
        let tries = state.bad_certificates.get(host_of(from)).map_or(0, |(_, tries)| *tries);
        if crowded && tries >= HANDSHAKE_FAILURES_MAX {
            return None;
        }
        if state.handshakes.len() >= HANDSHAKES_MAX {
            state.handshakes.pop_first();
        }
        let number = state.next;
        let (keep_alive, eviction) = oneshot::channel();
        state.next += 1;
        state.handshakes.insert(number, keep_alive);
        Some(HandshakeSlot { admission: self.clone(), number, eviction })
    }

    /// Grants a connection slot to an authenticated caller, if the limits allow.
    pub(crate) fn admit(self: &Arc<Self>, who: &Caller) -> Result<ConnectionSlot, TlsError> {
        let mut state = self.state();
        let mine = state.connections.get(who).map_or(0, BTreeMap::len);
        if mine >= self.per_caller_max {
            return Err(TlsError::Handshake(format!("{who} has {mine} connections already")));
        }
        let is_crowded = self.slots.available_permits() <= CONNECTIONS_OF_NODES;
        if matches!(who, Caller::Client(_)) && is_crowded && !state.evict_for(mine) {
            return Err(TlsError::Handshake("the remaining connections are reserved for nodes".into()));
        }
        let slot = self.slots.clone().try_acquire_owned();
        let slot =
            slot.map_err(|_| TlsError::Handshake(format!("{CONNECTIONS_MAX} connections are open")))?;
        let number = state.next;
        let (keep_alive, eviction) = oneshot::channel();
        state.next += 1;
        state.connections.entry(who.clone()).or_default().insert(number, keep_alive);
        let window = state.window(who);
        Ok(ConnectionSlot {
            admission: self.clone(),
            who: who.clone(),
            number,
            eviction,
            window,
            _slot: slot,
        })
    }

    /// Resolves once all connections have closed.
    pub(crate) async fn all_closed(&self) {
        // The semaphore is never closed.
        let _ = self.slots.acquire_many(CONNECTIONS_MAX as u32).await;
    }

    pub(crate) fn refuse(&self, from: &str, why: &TlsError) {
        tracing::debug!(%from, error = %why, "connection refused");
        let mut state = self.state();
        // Broken connections and timeouts can be accidents. Only a bad certificate counts against a
        // host.
        if matches!(why, TlsError::Stranger(_) | TlsError::Identity(_)) {
            let host = host_of(from).to_string();
            if state.bad_certificates.len() < HANDSHAKE_HOSTS_MAX
                || state.bad_certificates.contains_key(&host)
            {
                state.bad_certificates.entry(host).or_insert_with(|| (Instant::now(), 0)).1 += 1;
            }
        }
        if state.logged.is_some_and(|at| at.elapsed() < REFUSALS_LOG_PAUSE) {
            state.unlogged += 1;
            return;
        }
        tracing::warn!(%from, error = %why, others = state.unlogged, "connection refused");
        (state.logged, state.unlogged) = (Some(Instant::now()), 0);
    }
}

impl State {
    /// Evicts the newest connection of the client with the most, in favour of a client that has
    /// `mine`. Otherwise a tenant with a few certificates could lock everyone out, including the
    /// administrator who would revoke them.
    fn evict_for(&mut self, mine: usize) -> bool {
        let clients = self.connections.iter_mut().filter(|(who, _)| matches!(who, Caller::Client(_)));
        let Some((_, most)) = clients.max_by_key(|(_, open)| open.len()) else { return false };
        most.len() > mine + 1 && most.pop_last().is_some()
    }

    /// The HTTP/2 flow control window for the newest connection, which belongs to `who`.
    fn window(&self, who: &Caller) -> u32 {
        let is_client = |who: &Caller| matches!(who, Caller::Client(_));
        if !is_client(who) {
            return CONNECTION_WINDOW_BYTES;
        }
        let clients = self.connections.iter().filter(|(who, _)| is_client(who));
        let connections: usize = clients.map(|(_, open)| open.len()).sum();
        CONNECTION_WINDOW_BYTES.min(CLIENT_WINDOWS_BYTES / connections as u32)
    }
}

fn host_of(from: &str) -> &str {
    from.rsplit_once(':').map_or(from, |(host, _)| host)
}

/// A slot for one handshake in progress.
pub(crate) struct HandshakeSlot {
    admission: Arc<Admission>,
    number: u64,
    eviction: oneshot::Receiver<()>,
}

impl HandshakeSlot {
    /// Resolves when the handshake is evicted.
    pub(crate) async fn evicted(&mut self) {
        let _ = (&mut self.eviction).await;
    }
}

impl Drop for HandshakeSlot {
    fn drop(&mut self) {
        self.admission.state().handshakes.remove(&self.number);
    }
}

/// A slot for one authenticated connection.
pub(crate) struct ConnectionSlot {
    admission: Arc<Admission>,
    who: Caller,
    number: u64,
    eviction: oneshot::Receiver<()>,
    /// Its HTTP/2 flow control window in bytes.
    pub(crate) window: u32,
    _slot: OwnedSemaphorePermit,
}

impl ConnectionSlot {
    /// Resolves when the connection is evicted.
    pub(crate) async fn evicted(&mut self) {
        let _ = (&mut self.eviction).await;
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        let mut state = self.admission.state();
        if let Some(mine) = state.connections.get_mut(&self.who) {
            mine.remove(&self.number);
            if mine.is_empty() {
                state.connections.remove(&self.who);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_core::id::NodeId;
    use farshore_core::limits::CONNECTIONS_PER_CALLER_MAX;

    #[tokio::test(start_paused = true)]
    async fn the_oldest_handshake_is_evicted() {
        let admission = Admission::new(CONNECTIONS_PER_CALLER_MAX);
        let mut first = admission.begin_handshake("a:1").unwrap();
        let others: Vec<HandshakeSlot> =
            (1..HANDSHAKES_MAX).map(|_| admission.begin_handshake("a:1").unwrap()).collect();
        tokio::select! {
            biased;
            () = first.evicted() => panic!("evicted below the limit"),
            () = tokio::task::yield_now() => {}
        }
        let _next = admission.begin_handshake("b:1").unwrap();
        first.evicted().await;
        drop((first, others));
        assert_eq!(admission.state().handshakes.len(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_host_with_bad_certificates_is_blocked() {
        let admission = Admission::new(CONNECTIONS_PER_CALLER_MAX);
        for port in 0..HANDSHAKE_FAILURES_MAX {
            let from = format!("a:{port}");
            assert!(admission.begin_handshake(&from).is_some());
            admission.refuse(&from, &TlsError::Stranger("expired".into()));
            admission.refuse("c:1", &TlsError::Handshake("broken".into()));
        }
        assert!(admission.begin_handshake("a:9999").is_some(), "not under load");
        let _crowd: Vec<HandshakeSlot> =
            (0..HANDSHAKES_MAX / 2).map(|_| admission.begin_handshake("d:1").unwrap()).collect();
        assert!(
            admission.begin_handshake("a:9999").is_none()
                && admission.begin_handshake("b:1").is_some()
                && admission.begin_handshake("c:1").is_some()
        );
        let long_ago = Instant::now().checked_sub(Duration::from_millis(HANDSHAKE_BLOCK_MS)).unwrap();
        admission.state().bad_certificates.values_mut().for_each(|(since, _)| *since = long_ago);
        assert!(admission.begin_handshake("a:9999").is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn no_caller_gets_all_connections() {
        let admission = Admission::new(CONNECTIONS_PER_CALLER_MAX);
        let many = Caller::Client("many".into());
        let slots: Vec<ConnectionSlot> =
            (0..CONNECTIONS_PER_CALLER_MAX).map(|_| admission.admit(&many).unwrap()).collect();
        assert!(admission.admit(&many).is_err() && admission.admit(&Caller::Client("one".into())).is_ok());
        drop(slots);
        assert!(admission.admit(&many).is_ok());
        admission.all_closed().await;
        assert!(admission.state().connections.is_empty());
    }

    /// A tenant's few certificates must not lock out the administrator who would revoke them.
    #[tokio::test(start_paused = true)]
    async fn the_client_with_most_connections_is_evicted_for_one_with_few() {
        let admission = Admission::new(CONNECTIONS_MAX);
        let client = |no: usize| Caller::Client(format!("c{no}"));
        let numbers = 0..CONNECTIONS_MAX - CONNECTIONS_OF_NODES;
        let mut slots: Vec<ConnectionSlot> =
            numbers.map(|no| admission.admit(&client(no.min(1))).unwrap()).collect();
        assert!(admission.admit(&client(1)).is_err(), "no other client has more");
        let _operator = admission.admit(&client(2)).unwrap();
        slots.last_mut().unwrap().evicted().await;
    }

    /// Hundreds of restores that share a certificate may all depend on the same node.
    #[test]
    fn a_fleet_may_restore_with_one_credential() {
        let admission = Admission::new(CONNECTIONS_PER_CALLER_MAX);
        let fleet = Caller::Client("restore".into());
        let slots: Vec<_> = (0..2 * 300).map(|_| admission.admit(&fleet)).collect();
        assert!(slots.iter().all(Result::is_ok) && admission.admit(&Caller::Client("one".into())).is_ok());
    }

    #[test]
    fn few_clients_may_send_much_ahead_and_many_share_a_budget() {
        let admission = Admission::new(CONNECTIONS_PER_CALLER_MAX);
        let client = |no: usize| Caller::Client(format!("c{}", no / CONNECTIONS_PER_CALLER_MAX));
        let numbers = 0..CONNECTIONS_MAX - CONNECTIONS_OF_NODES;
        let slots: Vec<ConnectionSlot> = numbers.map(|no| admission.admit(&client(no)).unwrap()).collect();
        assert!(slots[..8].iter().all(|slot| slot.window == CONNECTION_WINDOW_BYTES));
        let sum = |slots: &[ConnectionSlot]| {
            slots.iter().map(|slot| slot.window as usize >> 10).sum::<usize>() >> 10
        };
        assert!(sum(&slots[..200]) <= 533 && sum(&slots) <= 770, "they are {} MiB", sum(&slots));
        let node = admission.admit(&Caller::Node(NodeId(1))).unwrap();
        assert_eq!(node.window, CONNECTION_WINDOW_BYTES);
    }
}
