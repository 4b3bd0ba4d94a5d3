//! A connection to a cluster with failover between its nodes.
//!
//! It stays with a node that works, moves to the next on failure, and gives up when the retry
//! budget is spent. Retries are safe because requests carry their own ids and are idempotent.

use crate::api::Topology;
use crate::error::Error;
use crate::outage::OutageGuard;
use farshore_core::host::{Entropy, Net};
use farshore_core::id::NodeId;
use farshore_core::limits::{
    CATALOGUE_CALL_MS, CONNECT_MS, CONTACT_STEP_MS, EXPORT_MAKE_MS, FIRST_CONTACT_MS, LOCATE_HEDGE_MS,
    RETRY_BUDGET_MIN_MS, RETRY_BUDGET_MS, ROWS_CALL_MS, SCAN_CALL_MS, STATUS_CONFIRM_MS,
};
use farshore_core::retry::{Budget, Retry};
use farshore_core::waits::Wait;
use farshore_proto::channel::{Answering, Channel, connect_tracked};
use farshore_proto::status::ApiError;
use farshore_proto::tls::{Expect, Tls, TlsError};
use farshore_proto::wire::GetTransferRequest;
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use futures_util::{FutureExt, TryFutureExt};
use std::error::Error as _;
use std::future::Future;
use std::io::{self, ErrorKind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::time::Instant;
use tonic::{Response, Status};

/// A cluster's endpoints and the one currently in use.
pub struct FailoverConnection {
    net: Arc<dyn Net>,
    tls: Arc<Tls>,
    entropy: Arc<dyn Entropy>,
    /// The peer identities that are accepted.
    expect: Expect,
    ring: Mutex<Ring>,
    /// Whether any node has ever answered.
    answered: AtomicBool,
    began: Instant,
    pub(super) outages: OutageGuard,
    /// The connection that excludes the given node. Cached, so that it stays with the node that
    /// works there.
    elsewhere: Mutex<Option<(NodeId, Arc<FailoverConnection>)>>,
}

/// How long one attempt may take.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Timeout {
    Short,
    /// For looking up hundreds of rows.
    Rows,
    /// As `Rows`, but a second node is asked too if the first is late.
    HedgedRows,
    /// For a full scan of the catalogue, which would otherwise restart on each node and never finish.
    Scan,
}

/// The endpoints in failover order, starting at `current`.
struct Ring {
    endpoints: Vec<Endpoint>,
    current: usize,
    /// Number of leading endpoints that were configured at the start. They are never skipped.
    own: usize,
    /// The addresses in the last topology.
    listed: Vec<String>,
}

impl Ring {
    /// Returns the number of endpoints tried per round.
    fn round(&self) -> usize {
        self.endpoints.iter().filter(|endpoint| !endpoint.gone).count()
    }
}

struct Endpoint {
    addr: String,
    channel: Option<Channel>,
    answering: Answering,
    /// The latest topology does not list this address.
    gone: bool,
}

impl Endpoint {
    fn at(addr: &str) -> Self {
        Endpoint { addr: addr.into(), channel: None, answering: Answering::default(), gone: false }
    }
}

impl FailoverConnection {
    /// Starts with a profile's endpoints. Fails with `Invalid` if there are none.
    pub fn new(
        net: Arc<dyn Net>,
        tls: Arc<Tls>,
        entropy: Arc<dyn Entropy>,
        endpoints: &[String],
    ) -> Result<Self, Error> {
        if endpoints.is_empty() {
            return Err(Error::Invalid("the profile names no endpoint; add the address of a node".into()));
        }
        let endpoints = endpoints.iter().map(|addr| Endpoint::at(addr)).collect();
        Ok(Self::begin(net, tls, entropy, Expect::AnyNode, endpoints))
    }

    fn begin(
        net: Arc<dyn Net>,
        tls: Arc<Tls>,
        entropy: Arc<dyn Entropy>,
        expect: Expect,
        endpoints: Vec<Endpoint>,
    ) -> Self {
        FailoverConnection {
            net,
            tls,
            entropy,
            expect,
            ring: Mutex::new(Ring { own: endpoints.len(), endpoints, current: 0, listed: Vec::new() }),
            answered: AtomicBool::new(false),
            began: Instant::now(),
            outages: OutageGuard::default(),
            elsewhere: Mutex::default(),
        }
    }

    /// Returns a connection that rejects the currently answering node at any address. `None` if no
    /// other address is known or no node has answered yet.
    ///
    /// The profile's endpoints come first, because the others may come from the excluded node. That
    /// node may also have falsely reported endpoints as gone, so those are still tried, last.
    pub fn elsewhere(&self) -> Option<Arc<Self>> {
        let (answering, endpoints) = {
            let ring = self.ring();
            let current = &ring.endpoints[ring.current];
            let answering = (*current.answering.lock().expect("lock poisoned"))?;
            let mut others: Vec<_> =
                ring.endpoints.iter().filter(|endpoint| endpoint.addr != current.addr).collect();
            others.sort_by_key(|endpoint| endpoint.gone);
            (answering, others.into_iter().map(|endpoint| Endpoint::at(&endpoint.addr)).collect::<Vec<_>>())
        };
        let mut kept = self.kept();
        if kept.as_ref().is_none_or(|(but, _)| *but != answering) {
            if endpoints.is_empty() {
                return None;
            }
            let net = self.net.clone();
            let tls = self.tls.clone();
            let entropy = self.entropy.clone();
            let others = Self::begin(net, tls, entropy, Expect::AnyNodeBut(answering), endpoints);
            *kept = Some((answering, Arc::new(others)));
        }
        kept.as_ref().map(|(_, others)| others.clone())
    }

    /// Adds a topology's nodes, so that the connection survives the loss of all profile endpoints,
    /// and skips learned addresses that it no longer lists. An excluded node is not added.
    pub(crate) fn learn(&self, topology: &Topology) {
        if let Some((_, others)) = &*self.kept() {
            others.learn(topology);
        }
        let mut ring = self.ring();
        let Ring { endpoints, own, listed, .. } = &mut *ring;
        // Mark instead of removing, because running calls refer to endpoints by index.
        endpoints.iter_mut().skip(*own).for_each(|endpoint| endpoint.gone = true);
        let there = topology.nodes.iter().filter(|n| n.state.counts() && !n.addr.is_empty());
        *listed = there.clone().map(|node| node.addr.clone()).collect();
        for node in there.filter(|n| self.expect != Expect::AnyNodeBut(n.id)) {
            match endpoints.iter_mut().find(|endpoint| endpoint.addr == node.addr) {
                Some(endpoint) => endpoint.gone = false,
                None => endpoints.push(Endpoint::at(&node.addr)),
            }
        }
    }

    /// The addresses in the last topology.
    pub(crate) fn listed(&self) -> Vec<String> {
        self.ring().listed.clone()
    }

    /// Asks all other endpoints at once, and those at these `addresses`. Stays with the first that has an answer.
    pub(super) async fn find_other<T, F>(&self, addresses: &[String], ask: impl Fn(Channel) -> F) -> Option<T>
    where
        F: Future<Output = Option<T>>,
    {
        let others = {
            let mut ring = self.ring();
            for addr in addresses.iter().filter(|addr| !addr.is_empty()) {
                if ring.endpoints.iter().all(|endpoint| endpoint.addr != *addr) {
                    ring.endpoints.push(Endpoint { gone: true, ..Endpoint::at(addr) });
                }
            }
            Vec::from_iter((0..ring.endpoints.len()).filter(|at| *at != ring.current))
        };
        let answers =
            others.into_iter().map(|at| ask(self.channel_at(at)).map(move |answer| Some((at, answer?))));
        let mut answers = FuturesUnordered::from_iter(answers).filter_map(std::future::ready);
        // A node may take this long to find that it has no leader.
        let limit = Duration::from_millis(CONNECT_MS + 2 * STATUS_CONFIRM_MS);
        let (at, answer) = tokio::time::timeout(limit, answers.next()).await.ok()??;
        self.stick_to(at);
        Some(answer)
    }

    /// The channel to the node that the next call will try first.
    pub(crate) fn channel(&self) -> Channel {
        self.current().2
    }

    /// Makes one call with failover. Tries the next node immediately and backs off after each full
    /// round. Cancel-safe.
    ///
    /// Until the first answer, attempts are staggered in parallel as in RFC 8305, so an unreachable
    /// region does not cost a timeout.
    pub(super) async fn call_with_timeout<T, F>(
        &self,
        timeout: Timeout,
        ask: impl Fn(Channel) -> F,
    ) -> Result<T, Failure>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let hedge_ms = (timeout == Timeout::HedgedRows).then_some(LOCATE_HEDGE_MS);
        let limit_ms = match timeout {
            Timeout::Short => CATALOGUE_CALL_MS,
            Timeout::Rows | Timeout::HedgedRows => ROWS_CALL_MS,
            Timeout::Scan => SCAN_CALL_MS,
        };
        let _wait = Wait::for_named("the cluster");
        let began = Instant::now();
        let mut budget = Budget::new(self.retry_budget());
        // A busy node may be waiting for a throttled store.
        let mut while_busy = Budget::new(Duration::from_millis(RETRY_BUDGET_MS));
        let mut tried = Vec::<String>::new();
        let mut distrusted = Vec::<String>::new();
        let mut failed_in_round = 0;
        let mut leaderless = None;
        let reached = AtomicBool::new(false);
        let note_failure = |status: &Status| {
            // An error from a node ends an outage too.
            if was_reached(status) {
                reached.store(true, Ordering::Relaxed);
                self.outages.note_answer();
            }
        };
        let mut asked = FuturesUnordered::new();
        let mut another = true;
        let mut latest = 0;
        loop {
            if another {
                let (at, addr, channel) = self.current();
                latest = at;
                let call = attempt(limit_ms, ask(channel).inspect_err(note_failure));
                asked.push(async move { (at, addr, call.await) });
            }
            let pause_ms = self.hedge_pause_ms(hedge_ms, failed_in_round, asked.len());
            let stagger = tokio::time::sleep(Duration::from_millis(pause_ms.unwrap_or_default()));
            let (at, addr, outcome) = tokio::select! {
                biased;
                Some(ended) = asked.next() => ended,
                () = stagger, if pause_ms.is_some() => {
                    self.advance_from(latest);
                    another = true;
                    continue;
                }
            };
            let error = match outcome {
                Ok(reply) => {
                    self.stick_to(at);
                    return Ok(reply);
                }
                Err(error) => error,
            };
            if let Attempt::Error(error) = &error
                && error.retry() == Retry::Never
            {
                return Err(Failure::Answer(error.clone()));
            }
            if let Attempt::Error(ApiError::NoQuorum(why)) = &error {
                leaderless = Some(why.clone());
            }
            note(&mut tried, &addr);
            if let Attempt::Distrust(why) = &error {
                note(&mut distrusted, &addr);
                tracing::debug!(%addr, why, "identity refused");
            }
            failed_in_round += 1;
            // Retry a busy node instead of failing over.
            let busy = matches!(&error, Attempt::Error(error) if error.retry() == Retry::Later);
            let round = if busy { 1 } else { self.advance_from(at) };
            another = asked.is_empty() || failed_in_round + asked.len() < round;
            if failed_in_round < round {
                continue;
            }
            failed_in_round = 0;
            if !reached.swap(false, Ordering::Relaxed) && distrusted.is_empty() && self.outages.waits(began) {
                budget = Budget::new(self.retry_budget());
                tokio::time::sleep(Duration::from_millis(CONNECT_MS)).await;
                continue;
            }
            // Retrying cannot fix a certificate.
            let hopeless = matches!(error, Attempt::Distrust(_)) && distrusted.len() >= round;
            let budget = if matches!(error, Attempt::Error(ApiError::TooBusy(_))) {
                if (RETRY_BUDGET_MIN_MS..EXPORT_MAKE_MS).contains(&(began.elapsed().as_millis() as u64))
                    && is_transferring(self.channel()).await
                {
                    while_busy = Budget::new(Duration::from_millis(RETRY_BUDGET_MS));
                }
                &mut while_busy
            } else {
                &mut budget
            };
            if hopeless || !budget.pause(self.entropy.as_ref()).await {
                // A "no quorum" answer is more informative than a timeout.
                let last = leaderless.map_or(error, |why| Attempt::Error(ApiError::NoQuorum(why)));
                return Err(Failure::GaveUp { tried, last });
            }
        }
    }

    /// Returns the total time to retry. It is short before the first answer, because the addresses
    /// are then probably wrong.
    fn retry_budget(&self) -> Duration {
        if !self.answered.load(Ordering::Relaxed) {
            // Confirmation by a second node is optional. With one node left, every confirmation
            // would wait this long.
            let is_confirmation = matches!(self.expect, Expect::AnyNodeBut(_));
            return Duration::from_millis(if is_confirmation { CONNECT_MS } else { FIRST_CONTACT_MS });
        }
        let [least, most] = [RETRY_BUDGET_MIN_MS, RETRY_BUDGET_MS].map(Duration::from_millis);
        self.began.elapsed().clamp(least, most)
    }

    /// Returns the index, address and channel of the current endpoint.
    fn current(&self) -> (usize, String, Channel) {
        let at = self.ring().current;
        let addr = self.ring().endpoints[at].addr.clone();
        (at, addr, self.channel_at(at))
    }

    fn channel_at(&self, at: usize) -> Channel {
        let mut ring = self.ring();
        let endpoint = &mut ring.endpoints[at];
        let fresh = || {
            let net = self.net.clone();
            let tls = self.tls.clone();
            let answering = endpoint.answering.clone();
            connect_tracked(net, tls, endpoint.addr.clone(), self.expect, answering)
        };
        endpoint.channel.get_or_insert_with(fresh).clone()
    }

    /// Returns how long to wait before a parallel attempt, if there is to be one. Until a node has
    /// answered, every endpoint gets one. After that, a hedged call gets one.
    fn hedge_pause_ms(&self, hedge_ms: Option<u64>, failed: usize, running: usize) -> Option<u64> {
        let answered = self.answered.load(Ordering::Relaxed);
        let pause_ms =
            if answered { if running == 1 { hedge_ms } else { None } } else { Some(CONTACT_STEP_MS) };
        if failed + running < self.ring().round() { pause_ms } else { None }
    }

    /// Advances past endpoint `at`, unless another call already has. Returns the number of
    /// endpoints per round.
    fn advance_from(&self, at: usize) -> usize {
        let mut ring = self.ring();
        let Ring { endpoints, current, .. } = &mut *ring;
        if *current == at {
            let mut after = (at + 1..endpoints.len()).chain(0..at);
            *current = after.find(|next| !endpoints[*next].gone).unwrap_or(at);
        }
        ring.round()
    }

    /// Makes an endpoint that answered the current one.
    fn stick_to(&self, at: usize) {
        self.ring().current = at;
        self.outages.note_answer();
        self.answered.store(true, Ordering::Relaxed);
    }

    fn ring(&self) -> MutexGuard<'_, Ring> {
        self.ring.lock().expect("lock poisoned")
    }

    fn kept(&self) -> MutexGuard<'_, Option<(NodeId, Arc<FailoverConnection>)>> {
        self.elsewhere.lock().expect("lock poisoned")
    }
}

fn note(list: &mut Vec<String>, addr: &str) {
    if !list.iter().any(|known| known == addr) {
        list.push(addr.into());
    }
}

/// Why one attempt failed.
#[derive(Debug)]
pub enum Attempt {
    /// An API or transport error.
    Error(ApiError),
    /// The peer's identity was rejected, or our own credentials are unusable.
    Distrust(String),
}

/// Why a call failed for good.
#[derive(Debug)]
pub enum Failure {
    /// A node returned an error that retrying would not change.
    Answer(ApiError),
    /// No node gave a usable answer within the retry budget.
    GaveUp {
        /// The addresses that were tried.
        tried: Vec<String>,
        /// How the last attempt ended.
        last: Attempt,
    },
}

async fn attempt<T>(
    limit_ms: u64,
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, Attempt> {
    match tokio::time::timeout(Duration::from_millis(limit_ms), call).await {
        Ok(Ok(reply)) => Ok(reply.into_inner()),
        Ok(Err(status)) => Err(distrust(&status).unwrap_or_else(|| Attempt::Error(status.into()))),
        Err(_) => Err(Attempt::Error(ApiError::Unreachable(format!("no answer in {limit_ms} ms")))),
    }
}

/// Whether a failed call shows that the network works: a node has answered, or its machine has refused.
fn was_reached(status: &Status) -> bool {
    let causes = std::iter::successors(status.source(), |cause| (*cause).source());
    status.source().is_none()
        || causes
            .filter_map(|cause| cause.downcast_ref::<io::Error>())
            .any(|error| error.kind() == ErrorKind::ConnectionRefused)
}

/// Finds a TLS identity error in the status's source chain. A failed handshake does not count,
/// because it can be a network fault.
fn distrust(status: &Status) -> Option<Attempt> {
    let mut cause = std::error::Error::source(status);
    while let Some(error) = cause {
        match error.downcast_ref::<TlsError>() {
            Some(TlsError::Handshake(_)) => return None,
            Some(refused) => return Some(Attempt::Distrust(refused.to_string())),
            None => cause = error.source(),
        }
    }
    None
}

impl From<Failure> for Error {
    /// The default mapping, for calls without a more specific error.
    fn from(failure: Failure) -> Error {
        match failure {
            Failure::Answer(answer) => answered(answer),
            Failure::GaveUp { last: Attempt::Distrust(why), .. } => Error::Credential(why),
            Failure::GaveUp { tried, last: Attempt::Error(ApiError::NoQuorum(last)) } => {
                Error::NoQuorum { tried, last }
            }
            Failure::GaveUp { tried, last: Attempt::Error(last) } => {
                Error::Unreachable { tried, last: last.to_string() }
            }
        }
    }
}

fn answered(answer: ApiError) -> Error {
    match answer {
        ApiError::ChunksGone(ordinals) => Error::ChunksGone(ordinals),
        ApiError::BelowFloor(why) => Error::BelowFloor(why),
        ApiError::Denied(why) | ApiError::Locked(why) => Error::Refused(why),
        ApiError::Exists(why) | ApiError::NotFound(why) | ApiError::Invalid(why) => Error::Invalid(why),
        ApiError::NoSession(why) => Error::Invalid(why),
        other => Error::Protocol(other.to_string()),
    }
}

/// Whether a node is busy with its remote store. An export then takes as long as the line needs.
fn is_transferring(channel: Channel) -> BoxFuture<'static, bool> {
    Box::pin(async move {
        let mut node = farshore_proto::channel::observer(channel);
        let asked = attempt(CATALOGUE_CALL_MS, node.get_transfer(GetTransferRequest::default()));
        asked.await.is_ok_and(|transfer| transfer.is_busy)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    use farshore_core::host::WallClock;
    use farshore_core::host::real::{OsEntropy, SystemClock};
    use farshore_core::id::ClusterId;
    use farshore_core::testing::MemoryNet;
    use farshore_core::topology::{NodeRecord, NodeState};
    use farshore_proto::pki::{Authority, Validity};
    use farshore_proto::tls::Credentials;
    use std::sync::atomic::{AtomicUsize, Ordering};

    fn connection(endpoints: &[&str]) -> FailoverConnection {
        let validity = Validity::days(SystemClock.now_ms(), 1);
        let authority = Authority::create(ClusterId([1; 16]), validity).unwrap();
        let own = authority.issue_client(&"me".parse().unwrap(), validity).unwrap();
        let credentials = Credentials {
            cluster: ClusterId([1; 16]),
            ca_pem: authority.ca_cert_pem().into(),
            cert_pem: own.cert_pem,
            key_pem: own.key_pem,
        };
        let tls = Arc::new(Tls::new(&credentials, Arc::new(SystemClock)).unwrap());
        let endpoints: Vec<String> = endpoints.iter().map(|e| e.to_string()).collect();
        FailoverConnection::new(Arc::new(MemoryNet::default()), tls, Arc::new(OsEntropy), &endpoints).unwrap()
    }

    /// Makes a call whose answer depends on the current address.
    async fn ask(
        c: &FailoverConnection,
        calls: &AtomicUsize,
        answer: impl Fn(&str) -> Result<u8, Status>,
    ) -> Result<u8, Failure> {
        c.call_with_timeout(Timeout::Short, |_| {
            calls.fetch_add(1, Ordering::Relaxed);
            let answer = answer(&c.current().1).map(Response::new);
            async move { answer }
        })
        .await
    }

    #[tokio::test(start_paused = true)]
    async fn moves_on_from_dead_nodes_and_stays_with_a_good_one() {
        let c = connection(&["a:1", "b:1", "c:1"]);
        let calls = AtomicUsize::new(0);
        let only_c = |addr: &str| if addr == "c:1" { Ok(7) } else { Err(Status::unavailable("dead")) };
        assert_eq!(ask(&c, &calls, only_c).await.unwrap(), 7);
        assert_eq!(calls.swap(0, Ordering::Relaxed), 3, "no pause, one attempt each");
        assert_eq!(ask(&c, &calls, only_c).await.unwrap(), 7);
        assert_eq!(calls.swap(0, Ordering::Relaxed), 1, "it stays with what works");
        // A node that knows of no quorum may be cut off: the others are asked too.
        let only_b = |addr: &str| {
            if addr == "b:1" { Ok(8) } else { Err(Status::from(ApiError::NoQuorum("no leader".into()))) }
        };
        assert_eq!(ask(&c, &calls, only_b).await.unwrap(), 8);
    }

    /// Makes a call that fails in this way for some minutes. Returns its success, and the minutes it took.
    async fn call_through(c: &FailoverConnection, kind: ErrorKind, minutes: u64) -> (bool, u64) {
        let began = Instant::now();
        let elapsed = || began.elapsed().as_secs() / 60;
        let failure = || Status::from_error(Box::new(tonic::ConnectError(Box::new(io::Error::from(kind)))));
        let called = c.call_with_timeout(Timeout::Short, |_| async {
            (elapsed() >= minutes).then(|| Response::new(())).ok_or_else(failure)
        });
        (called.await.is_ok(), elapsed())
    }

    #[tokio::test(start_paused = true)]
    async fn a_guard_outlasts_ten_minutes_without_the_network() {
        let c = connection(&["a:1", "b:1"]);
        assert_eq!(call_through(&c, ErrorKind::NetworkUnreachable, 5).await, (false, 0));
        let guard = c.outages.clone();
        assert_eq!(call_through(&c, ErrorKind::ConnectionRefused, 5).await, (false, 0));
        assert_eq!(call_through(&c, ErrorKind::NetworkUnreachable, 5).await, (true, 5));
        assert_eq!(call_through(&c, ErrorKind::TimedOut, 9).await, (true, 9));
        assert!(matches!(call_through(&c, ErrorKind::TimedOut, 20).await, (false, 10..=11)));
        assert!(matches!(call_through(&c, ErrorKind::TimedOut, 20).await, (false, 0..=1)));
        assert_eq!(guard.outlasted(), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn first_contact_tries_endpoints_in_parallel() {
        let c = connection(&["a:1", "b:1", "c:1"]);
        let began = tokio::time::Instant::now();
        let silent = AtomicUsize::new(0);
        // The first two never answer.
        let first_to_answer = || async {
            c.call_with_timeout(Timeout::Short, |_| {
                let addr = c.current().1;
                silent.fetch_add(usize::from(addr != "c:1"), Ordering::Relaxed);
                async move {
                    if addr != "c:1" {
                        std::future::pending::<()>().await;
                    }
                    Ok(Response::new(addr))
                }
            })
            .await
            .unwrap()
        };
        assert_eq!(first_to_answer().await, "c:1");
        assert_eq!(began.elapsed(), Duration::from_millis(2 * CONTACT_STEP_MS));
        assert_eq!(first_to_answer().await, "c:1");
        assert_eq!(silent.load(Ordering::Relaxed), 2, "it stays with the node that answered");
    }

    #[tokio::test(start_paused = true)]
    async fn two_first_calls_at_once_pass_over_no_address() {
        let c = connection(&["a:1", "b:1", "c:1", "d:1"]);
        let began = tokio::time::Instant::now();
        // Only the second answers. If each call advanced the ring, it would be tried last.
        let call = || {
            c.call_with_timeout(Timeout::Short, |_| {
                let addr = c.current().1;
                async move {
                    if addr != "b:1" {
                        std::future::pending::<()>().await;
                    }
                    Ok(Response::new(addr))
                }
            })
        };
        let (one, other) = tokio::join!(call(), call());
        assert_eq!((one.unwrap(), other.unwrap()), ("b:1".to_owned(), "b:1".to_owned()));
        assert_eq!(began.elapsed(), Duration::from_millis(CONTACT_STEP_MS));
    }

    /// Endpoints marked as gone must not trigger a duplicate attempt on the only remaining one.
    #[tokio::test(start_paused = true)]
    async fn the_only_address_that_is_left_is_waited_for() {
        let c = connection(&["a:1", "b:1"]);
        let calls = AtomicUsize::new(0);
        c.ring().endpoints[1].gone = true;
        let slow = c.call_with_timeout(Timeout::Short, |_| {
            calls.fetch_add(1, Ordering::Relaxed);
            async {
                tokio::time::sleep(Duration::from_millis(2 * CONTACT_STEP_MS)).await;
                Ok(Response::new(7))
            }
        });
        assert_eq!((slow.await.unwrap(), calls.load(Ordering::Relaxed)), (7, 1));
    }

    #[tokio::test(start_paused = true)]
    async fn no_quorum_is_reported_instead_of_unreachable() {
        let c = connection(&["a:1", "b:1"]);
        let calls = AtomicUsize::new(0);
        ask(&c, &calls, |_| Ok(1)).await.unwrap();
        let half = |addr: &str| match addr {
            "a:1" => Err(ApiError::NoQuorum("two of three are missing".into()).into()),
            _ => Err(Status::unavailable("refused")),
        };
        // The retry budget grows with the client's running time.
        for (worked, least, most) in [(0, 25, 30), (40, 55, 60), (3_600, 55, 60)] {
            tokio::time::sleep(Duration::from_secs(worked)).await;
            let began = Instant::now();
            let Err(Failure::GaveUp { last, .. }) = ask(&c, &calls, half).await else {
                panic!("there is no leader")
            };
            assert!(matches!(last, Attempt::Error(ApiError::NoQuorum(why)) if why.contains("missing")));
            let waited = began.elapsed().as_secs();
            assert!((least..=most).contains(&waited), "{waited} s after {worked} s of work");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn catalogue_scans_get_a_longer_timeout() {
        let c = connection(&["a:1", "b:1"]);
        let calls = AtomicUsize::new(0);
        ask(&c, &calls, |_| Ok(1)).await.unwrap();
        let looked = c.call_with_timeout(Timeout::Scan, |_| {
            calls.fetch_add(1, Ordering::Relaxed);
            async {
                tokio::time::sleep(Duration::from_millis(SCAN_CALL_MS - 1)).await;
                Ok(Response::new(7))
            }
        });
        assert_eq!((looked.await.unwrap(), calls.load(Ordering::Relaxed)), (7, 2), "it was asked once");
        // Locating many chunks on a hard disk can exceed the normal timeout on every node.
        let found = c.call_with_timeout(Timeout::Rows, |_| async {
            tokio::time::sleep(Duration::from_millis(ROWS_CALL_MS - 1)).await;
            Ok(Response::new(8))
        });
        assert_eq!(found.await.unwrap(), 8);
    }

    #[tokio::test(start_paused = true)]
    async fn a_hedged_call_does_not_wait_for_a_cut_connection() {
        let c = connection(&["a:1", "b:1", "c:1"]);
        let calls = AtomicUsize::new(0);
        ask(&c, &calls, |_| Ok(1)).await.unwrap();
        let began = Instant::now();
        let found = c.call_with_timeout(Timeout::HedgedRows, |_| {
            let addr = c.current().1;
            async move {
                match addr.as_str() {
                    "a:1" => std::future::pending().await,
                    "b:1" => Err(Status::unavailable("dead")),
                    _ => Ok(Response::new(7)),
                }
            }
        });
        assert_eq!((found.await.unwrap(), began.elapsed()), (7, Duration::from_millis(LOCATE_HEDGE_MS)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_refusal_is_final_and_a_busy_node_is_asked_again() {
        let c = connection(&["a:1", "b:1"]);
        let calls = AtomicUsize::new(0);
        let denied = ask(&c, &calls, |_| Err(ApiError::Denied("no grant".into()).into())).await;
        assert!(matches!(denied, Err(Failure::Answer(ApiError::Denied(_)))));
        assert_eq!(calls.swap(0, Ordering::Relaxed), 1);
        let busy_once = |addr: &str| match (addr, calls.load(Ordering::Relaxed)) {
            ("a:1", 1) => Err(Status::from(ApiError::TooBusy("later".into()))),
            ("a:1", _) => Ok(1),
            _ => Ok(2),
        };
        assert_eq!(ask(&c, &calls, busy_once).await.unwrap(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn nodes_of_the_topology_outlive_the_profile() {
        let c = connection(&["a:1"]);
        let calls = AtomicUsize::new(0);
        let node = |id: u64, addr: &str, state| NodeRecord {
            id: NodeId(id),
            name: format!("n{id}").parse().unwrap(),
            region: "x/y".parse().unwrap(),
            zone: None,
            addr: addr.into(),
            capacity: 1,
            state,
        };
        let nodes = vec![
            node(1, "a:1", NodeState::Up),
            node(2, "gone:1", NodeState::Retired),
            node(3, "new:1", NodeState::Down),
        ];
        let topology =
            Topology { cluster: ClusterId([1; 16]), nodes, leader: None, applied: 1, slow: vec![] };
        c.learn(&topology);
        c.learn(&topology);
        let only = |good: &'static str| {
            move |addr: &str| if addr == good { Ok(3) } else { Err(Status::unavailable("dead")) }
        };
        assert_eq!(ask(&c, &calls, only("new:1")).await.unwrap(), 3);
        assert_eq!(calls.load(Ordering::Relaxed), 2);
        // Addresses that left the topology are skipped.
        let nodes = vec![node(4, "newer:1", NodeState::Up), node(5, "newest:1", NodeState::Up)];
        let topology = Topology { nodes, ..topology };
        c.learn(&topology);
        assert_eq!(ask(&c, &calls, only("a:1")).await.unwrap(), 3);
        calls.store(0, Ordering::Relaxed);
        assert_eq!(ask(&c, &calls, only("newer:1")).await.unwrap(), 3);
        assert_eq!(calls.load(Ordering::Relaxed), 2, "new:1 is skipped");
        // The answering node may have lied about that, so `elsewhere` still tries them.
        *c.ring().endpoints[2].answering.lock().unwrap() = Some(NodeId(4));
        let others = c.elsewhere().unwrap();
        // The excluded node must not be added back.
        c.learn(&topology);
        let others: Vec<_> = others.ring().endpoints.iter().map(|endpoint| endpoint.addr.clone()).collect();
        assert_eq!(others, ["a:1", "newest:1", "new:1"]);
    }

    #[tokio::test(start_paused = true)]
    async fn elsewhere_anybody_answers_but_the_node_that_answers_here() {
        let c = connection(&["a:1", "b:1"]);
        assert!(c.elsewhere().is_none(), "no node has answered yet");
        let answers = |node| *c.ring().endpoints[0].answering.lock().unwrap() = Some(NodeId(node));
        answers(1);
        let others = c.elsewhere().unwrap();
        assert_eq!((others.expect, others.current().1.as_str()), (Expect::AnyNodeBut(NodeId(1)), "b:1"));
        assert!(Arc::ptr_eq(&others, &c.elsewhere().unwrap()));
        // Another node may take over the same address.
        answers(2);
        assert_eq!(c.elsewhere().unwrap().expect, Expect::AnyNodeBut(NodeId(2)));
    }

    /// With one node left, key lookups must not wait long for a second node.
    #[tokio::test(start_paused = true)]
    async fn an_unreachable_second_node_times_out_quickly() {
        let c = connection(&["a:1", "b:1"]);
        let calls = AtomicUsize::new(0);
        *c.ring().endpoints[0].answering.lock().unwrap() = Some(NodeId(1));
        let others = c.elsewhere().unwrap();
        let began = Instant::now();
        ask(&others, &calls, |_| Err(Status::unavailable("dead"))).await.unwrap_err();
        assert!(began.elapsed() < Duration::from_millis(FIRST_CONTACT_MS / 2), "{:?}", began.elapsed());
    }

    #[test]
    fn failures_become_the_right_exit_codes() {
        let gave_up = |last| Failure::GaveUp { tried: vec!["a:1".into()], last };
        let code = |failure| Error::from(failure).exit_code();
        assert_eq!(code(gave_up(Attempt::Error(ApiError::NoQuorum("x".into())))), 13);
        assert_eq!(code(gave_up(Attempt::Error(ApiError::Unreachable("x".into())))), 13);
        assert_eq!(code(gave_up(Attempt::Distrust("x".into()))), 12);
        assert_eq!(code(Failure::Answer(ApiError::Denied("x".into()))), 16);
        assert_eq!(code(Failure::Answer(ApiError::BelowFloor("x".into()))), 13);
    }
}
