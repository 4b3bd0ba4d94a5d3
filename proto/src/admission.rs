//! Admission control for a node's incoming connections.
//!
//! - Concurrent handshakes are limited. When the limit is reached, the oldest is evicted.
//! - Under load, a host that repeatedly presented a bad certificate is ignored for a while.
//! - Neither one authenticated caller nor a few together can take all connections.

use crate::tls::{Caller, TlsError};
use farshore_core::limits::{
    CLIENT_WINDOWS_BYTES, CONNECTION_WINDOW_BYTES, CONNECTIONS_MAX, CONNECTIONS_OF_NODES, HANDSHAKES_MAX,
    STRANGER_HOSTS_MAX, STRANGER_PAUSE_MS, STRANGER_TRIES_MAX,
};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::Instant;

pub(crate) struct Lobby {
    slots: Arc<Semaphore>,
    /// Maximum connections per caller.
    each: usize,
    guests: Mutex<Guests>,
}

#[derive(Default)]
struct Guests {
    /// Handshakes in progress, in arrival order. Dropping a sender aborts its handshake.
    shaking: BTreeMap<u64, oneshot::Sender<()>>,
    next: u64,
    /// Open connections by caller, in arrival order. Dropping a sender closes its connection.
    inside: BTreeMap<Caller, BTreeMap<u64, oneshot::Sender<()>>>,
    /// For each host that presented bad certificates: when counting began, and the count.
    strangers: BTreeMap<String, (Instant, u32)>,
    /// When a refusal was last logged. `unlogged` counts the refusals since.
    logged: Option<Instant>,
    unlogged: u64,
}

/// Rate limit for logging refusals, which any peer can provoke.
const REFUSALS_LOG_PAUSE: Duration = Duration::from_secs(10);

impl Lobby {
    pub(crate) fn new(each: usize) -> Arc<Self> {
        Arc::new(Lobby { slots: Arc::new(Semaphore::new(CONNECTIONS_MAX)), each, guests: Mutex::default() })
    }

    fn guests(&self) -> MutexGuard<'_, Guests> {
        self.guests.lock().expect("no holder of this lock panics")
    }

    /// Admits a connection to the handshake. Returns `None` if its host is temporarily blocked.
    pub(crate) fn knock(self: &Arc<Self>, from: &str) -> Option<Knock> {
        let mut guests = self.guests();
        let pause = Duration::from_millis(STRANGER_PAUSE_MS);
        guests.strangers.retain(|_, (since, _)| since.elapsed() < pause);
        // Legitimate callers may share the host, so block it only under load.
        let crowded = guests.shaking.len() >= HANDSHAKES_MAX / 2;
        let tries = guests.strangers.get(host_of(from)).map_or(0, |(_, tries)| *tries);
        if crowded && tries >= STRANGER_TRIES_MAX {
            return None;
        }
        if guests.shaking.len() >= HANDSHAKES_MAX {
            guests.shaking.pop_first();
        }
        let (number, (staying, pushed)) = (guests.next, oneshot::channel());
        guests.next += 1;
        guests.shaking.insert(number, staying);
        Some(Knock { lobby: self.clone(), number, pushed })
    }

    /// Grants a connection slot to an authenticated caller, if the limits allow.
    pub(crate) fn enter(self: &Arc<Self>, who: &Caller) -> Result<Seat, TlsError> {
        let mut guests = self.guests();
        let mine = guests.inside.get(who).map_or(0, BTreeMap::len);
        if mine >= self.each {
            return Err(TlsError::Handshake(format!("{who} has {mine} connections already")));
        }
        let is_crowded = self.slots.available_permits() <= CONNECTIONS_OF_NODES;
        if matches!(who, Caller::Client(_)) && is_crowded && !guests.make_room(mine) {
            return Err(TlsError::Handshake("what is left is for nodes".into()));
        }
        let slot = self.slots.clone().try_acquire_owned();
        let slot =
            slot.map_err(|_| TlsError::Handshake(format!("{CONNECTIONS_MAX} connections are open")))?;
        let (number, (staying, pushed)) = (guests.next, oneshot::channel());
        guests.next += 1;
        guests.inside.entry(who.clone()).or_default().insert(number, staying);
        let window = guests.window(who);
        Ok(Seat { lobby: self.clone(), who: who.clone(), number, pushed, window, _slot: slot })
    }

    /// Resolves once all connections have closed.
    pub(crate) async fn empty(&self) {
        // The semaphore is never closed.
        let _ = self.slots.acquire_many(CONNECTIONS_MAX as u32).await;
    }

    pub(crate) fn refuse(&self, from: &str, why: &TlsError) {
        tracing::debug!(%from, error = %why, "connection refused");
        let mut guests = self.guests();
        // Broken connections and timeouts can be accidents. Only a bad certificate counts against a
        // host.
        if matches!(why, TlsError::Stranger(_) | TlsError::Identity(_)) {
            let host = host_of(from).to_string();
            if guests.strangers.len() < STRANGER_HOSTS_MAX || guests.strangers.contains_key(&host) {
                guests.strangers.entry(host).or_insert_with(|| (Instant::now(), 0)).1 += 1;
            }
        }
        if guests.logged.is_some_and(|at| at.elapsed() < REFUSALS_LOG_PAUSE) {
            guests.unlogged += 1;
            return;
        }
        tracing::warn!(%from, error = %why, others = guests.unlogged, "connection refused");
        (guests.logged, guests.unlogged) = (Some(Instant::now()), 0);
    }
}

impl Guests {
    /// Evicts the newest connection of the client with the most, in favour of a client that has
    /// `mine`. Otherwise a tenant with a few certificates could lock everyone out, including the
    /// administrator who would revoke them.
    fn make_room(&mut self, mine: usize) -> bool {
        let clients = self.inside.iter_mut().filter(|(who, _)| matches!(who, Caller::Client(_)));
        let Some((_, most)) = clients.max_by_key(|(_, open)| open.len()) else { return false };
        most.len() > mine + 1 && most.pop_last().is_some()
    }

    /// The HTTP/2 flow control window for the newest connection, which belongs to `who`.
    fn window(&self, who: &Caller) -> u32 {
        let is_client = |who: &Caller| matches!(who, Caller::Client(_));
        if !is_client(who) {
            return CONNECTION_WINDOW_BYTES;
        }
        let clients = self.inside.iter().filter(|(who, _)| is_client(who));
        let connections: usize = clients.map(|(_, open)| open.len()).sum();
        CONNECTION_WINDOW_BYTES.min(CLIENT_WINDOWS_BYTES / connections as u32)
    }
}

fn host_of(from: &str) -> &str {
    from.rsplit_once(':').map_or(from, |(host, _)| host)
}

/// A slot for one handshake in progress.
pub(crate) struct Knock {
    lobby: Arc<Lobby>,
    number: u64,
    pushed: oneshot::Receiver<()>,
}

impl Knock {
    /// Resolves when the handshake is evicted.
    pub(crate) async fn pushed_out(&mut self) {
        let _ = (&mut self.pushed).await;
    }
}

impl Drop for Knock {
    fn drop(&mut self) {
        self.lobby.guests().shaking.remove(&self.number);
    }
}

/// A slot for one authenticated connection.
pub(crate) struct Seat {
    lobby: Arc<Lobby>,
    who: Caller,
    number: u64,
    pushed: oneshot::Receiver<()>,
    /// Its HTTP/2 flow control window in bytes.
    pub(crate) window: u32,
    _slot: OwnedSemaphorePermit,
}

impl Seat {
    /// Resolves when the connection is evicted.
    pub(crate) async fn pushed_out(&mut self) {
        let _ = (&mut self.pushed).await;
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        let mut guests = self.lobby.guests();
        if let Some(mine) = guests.inside.get_mut(&self.who) {
            mine.remove(&self.number);
            if mine.is_empty() {
                guests.inside.remove(&self.who);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_core::id::NodeId;
    use farshore_core::limits::CONNECTIONS_PER_CALLER_MAX;

    #[tokio::test]
    async fn the_one_who_takes_longest_makes_way() {
        let lobby = Lobby::new(CONNECTIONS_PER_CALLER_MAX);
        let mut first = lobby.knock("a:1").unwrap();
        let others: Vec<Knock> = (1..HANDSHAKES_MAX).map(|_| lobby.knock("a:1").unwrap()).collect();
        tokio::select! {
            biased;
            () = first.pushed_out() => panic!("there was room"),
            () = tokio::task::yield_now() => {}
        }
        let _next = lobby.knock("b:1").unwrap();
        first.pushed_out().await;
        drop((first, others));
        assert_eq!(lobby.guests().shaking.len(), 1);
    }

    #[tokio::test]
    async fn whoever_shows_wrong_certificates_waits_and_nobody_else_does() {
        let lobby = Lobby::new(CONNECTIONS_PER_CALLER_MAX);
        for port in 0..STRANGER_TRIES_MAX {
            let from = format!("a:{port}");
            assert!(lobby.knock(&from).is_some());
            lobby.refuse(&from, &TlsError::Stranger("expired".into()));
            lobby.refuse("c:1", &TlsError::Handshake("broken".into()));
        }
        assert!(lobby.knock("a:9999").is_some(), "there is room");
        let _crowd: Vec<Knock> = (0..HANDSHAKES_MAX / 2).map(|_| lobby.knock("d:1").unwrap()).collect();
        assert!(
            lobby.knock("a:9999").is_none() && lobby.knock("b:1").is_some() && lobby.knock("c:1").is_some()
        );
        let long_ago = Instant::now().checked_sub(Duration::from_millis(STRANGER_PAUSE_MS)).unwrap();
        lobby.guests().strangers.values_mut().for_each(|(since, _)| *since = long_ago);
        assert!(lobby.knock("a:9999").is_some());
    }

    #[tokio::test]
    async fn nobody_gets_all_connections() {
        let (lobby, many) = (Lobby::new(CONNECTIONS_PER_CALLER_MAX), Caller::Client("many".into()));
        let seats: Vec<Seat> = (0..CONNECTIONS_PER_CALLER_MAX).map(|_| lobby.enter(&many).unwrap()).collect();
        assert!(lobby.enter(&many).is_err() && lobby.enter(&Caller::Client("one".into())).is_ok());
        drop(seats);
        assert!(lobby.enter(&many).is_ok());
        lobby.empty().await;
        assert!(lobby.guests().inside.is_empty());
    }

    /// A tenant's few certificates must not lock out the administrator who would revoke them.
    #[tokio::test]
    async fn whoever_has_most_connections_makes_way_for_one_with_few() {
        let (lobby, client) = (Lobby::new(CONNECTIONS_MAX), |no: usize| Caller::Client(format!("c{no}")));
        let places = 0..CONNECTIONS_MAX - CONNECTIONS_OF_NODES;
        let mut seats: Vec<Seat> = places.map(|no| lobby.enter(&client(no.min(1))).unwrap()).collect();
        assert!(lobby.enter(&client(1)).is_err(), "nobody has more");
        let _operator = lobby.enter(&client(2)).unwrap();
        seats.last_mut().unwrap().pushed_out().await;
    }

    /// Hundreds of restores that share a certificate may all depend on the same node.
    #[test]
    fn a_fleet_may_restore_with_one_credential() {
        let (lobby, fleet) = (Lobby::new(CONNECTIONS_PER_CALLER_MAX), Caller::Client("restore".into()));
        let seats: Vec<_> = (0..2 * 300).map(|_| lobby.enter(&fleet)).collect();
        assert!(seats.iter().all(Result::is_ok) && lobby.enter(&Caller::Client("one".into())).is_ok());
    }

    #[test]
    fn few_clients_may_send_much_ahead_and_many_share_a_budget() {
        let lobby = Lobby::new(CONNECTIONS_PER_CALLER_MAX);
        let client = |no: usize| Caller::Client(format!("c{}", no / CONNECTIONS_PER_CALLER_MAX));
        let places = 0..CONNECTIONS_MAX - CONNECTIONS_OF_NODES;
        let seats: Vec<Seat> = places.map(|no| lobby.enter(&client(no)).unwrap()).collect();
        assert!(seats[..8].iter().all(|seat| seat.window == CONNECTION_WINDOW_BYTES));
        let sum = |seats: &[Seat]| seats.iter().map(|seat| seat.window as usize >> 10).sum::<usize>() >> 10;
        assert!(sum(&seats[..200]) <= 533 && sum(&seats) <= 770, "they are {} MiB", sum(&seats));
        let node = lobby.enter(&Caller::Node(NodeId(1))).unwrap();
        assert_eq!(node.window, CONNECTION_WINDOW_BYTES);
    }
}
