//! gRPC channels over the `Net` trait and the cluster's TLS. A channel connects lazily and
//! reconnects automatically. Only connecting has a timeout here; callers set each call's deadline.

use crate::exec::Scoped;
use crate::tls::{Expect, Tls};
use crate::trace::Traced;
use crate::version;
use crate::wire::access_client::AccessClient;
use crate::wire::admin_client::AdminClient;
use crate::wire::catalogue_client::CatalogueClient;
use crate::wire::compaction_client::CompactionClient;
use crate::wire::history_client::HistoryClient;
use crate::wire::members_client::MembersClient;
use crate::wire::observer_client::ObserverClient;
use crate::wire::raft_client::RaftClient;
use crate::wire::recovery_client::RecoveryClient;
use crate::wire::rewrite_client::RewriteClient;
use crate::wire::shards_client::ShardsClient;
use farshore_core::host::{ByteStream, Net};
use farshore_core::id::NodeId;
use farshore_core::limits::{
    CONNECT_MS, CONNECTION_WINDOW_BYTES, KEEPALIVE_INTERVAL_MS, KEEPALIVE_TIMEOUT_MS, MESSAGE_BYTES_MAX,
    STREAM_WINDOW_BYTES,
};
use http::Uri;
use hyper_util::rt::TokioIo;
use std::error::Error;
use std::future::Future;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::Instant;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Endpoint;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

type BoxError = Box<dyn Error + Send + Sync>;

/// A channel to one address. Its calls propagate the caller's trace context.
pub type Channel = InterceptedService<tonic::transport::Channel, Traced>;

/// The node at the other end of a channel, by its certificate. `None` until it has connected.
pub type Answering = Arc<Mutex<Option<NodeId>>>;

/// Creates a channel to `addr` (`host:port`) that accepts only the peer `expect`.
///
/// It connects at the first call and again after a disconnect. If connecting fails, the call fails
/// instead of waiting. The channel belongs to the task scope that creates it.
pub fn connect(net: Arc<dyn Net>, tls: Arc<Tls>, addr: String, expect: Expect) -> Channel {
    connect_tracked(net, tls, addr, expect, Answering::default())
}

/// Like [`connect`], and records the peer's id in `answering`.
pub fn connect_tracked(
    net: Arc<dyn Net>,
    tls: Arc<Tls>,
    addr: String,
    expect: Expect,
    answering: Answering,
) -> Channel {
    let addr: Arc<str> = addr.into();
    let frame_bytes = tls.own().http2_frame_bytes();
    let connector = tower::service_fn(move |_: Uri| {
        let net = net.clone();
        let tls = tls.clone();
        let addr = addr.clone();
        let answering = answering.clone();
        let attempt = move || open(net.clone(), tls.clone(), addr.clone(), expect);
        async move {
            let (stream, node) = attempt_with_timeout(Duration::from_millis(CONNECT_MS), attempt).await?;
            *answering.lock().expect("lock poisoned") = Some(node);
            Ok::<_, BoxError>(TokioIo::new(stream))
        }
    });
    // The certificate identifies the peer. The name in the URI is never resolved.
    let endpoint = Endpoint::from_static("http://node.farshore");
    let named = version::of_program()
        .and_then(|own| endpoint.clone().user_agent(format!("{}{own}", version::AGENT)).ok());
    let channel = named
        .unwrap_or(endpoint)
        .executor(Scoped)
        .http2_keep_alive_interval(Duration::from_millis(KEEPALIVE_INTERVAL_MS))
        .keep_alive_timeout(Duration::from_millis(KEEPALIVE_TIMEOUT_MS))
        .keep_alive_while_idle(true)
        .max_frame_size(frame_bytes)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .connect_with_connector_lazy(connector);
    InterceptedService::new(channel, Traced)
}

/// Dials and performs the TLS handshake. Errors keep their type, because `status` looks for a
/// [`TlsError`](crate::tls::TlsError) in them.
async fn open(
    net: Arc<dyn Net>,
    tls: Arc<Tls>,
    addr: Arc<str>,
    expect: Expect,
) -> Result<(Box<dyn ByteStream>, NodeId), BoxError> {
    let stream = net.dial(&addr).await?;
    Ok(tls.connect(stream, expect).await?)
}

/// Runs a connection attempt with a timeout, and restarts it if its failure is stale.
///
/// A channel stops polling an attempt when its call is cancelled, and resumes it with the next
/// call, possibly much later. The old attempt's error then says nothing about the present.
async fn attempt_with_timeout<T, F>(limit: Duration, attempt: impl Fn() -> F) -> Result<T, BoxError>
where
    F: Future<Output = Result<T, BoxError>>,
{
    loop {
        let began = Instant::now();
        let result = match tokio::time::timeout(limit, attempt()).await {
            Ok(result) => result,
            Err(_) => Err(io::Error::new(
                io::ErrorKind::TimedOut,
                format!("no connection within {} ms", limit.as_millis()),
            )
            .into()),
        };
        // An attempt that is polled continuously ends at its deadline, not an eighth later.
        if result.is_ok() || began.elapsed() <= limit + limit / 8 {
            return result;
        }
    }
}

// Clients do not limit the request size. tonic would fail the call like a broken connection, which
// invites retries, whereas the server's refusal names the problem.

/// A client for the catalogue service, with our response size limit.
pub fn catalogue(channel: Channel) -> CatalogueClient<Channel> {
    CatalogueClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX)
}

/// A client for the shard service, with our response size limit.
pub fn shards(channel: Channel) -> ShardsClient<Channel> {
    ShardsClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX)
}

/// A client for the Raft service, with our response size limit.
pub fn raft(channel: Channel) -> RaftClient<Channel> {
    RaftClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX)
}

/// A client for the admin service, with our response size limit.
pub fn admin(channel: Channel) -> AdminClient<Channel> {
    AdminClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX)
}

/// A client for the access control service, with our response size limit.
pub fn access(channel: Channel) -> AccessClient<Channel> {
    AccessClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX)
}

/// A client for observations of the stores, with our response size limit.
pub fn observer(channel: Channel) -> ObserverClient<Channel> {
    ObserverClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX)
}

/// A client for changes to a repository's past, with our response size limit.
pub fn rewrite(channel: Channel) -> RewriteClient<Channel> {
    RewriteClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX)
}

/// A client for the list of members, with our response size limit.
pub fn members(channel: Channel) -> MembersClient<Channel> {
    MembersClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX)
}

/// A client that orders compactions, with our response size limit.
pub fn compaction(channel: Channel) -> CompactionClient<Channel> {
    CompactionClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX)
}

/// Asks the standard gRPC health service whether the node is serving.
pub async fn is_serving(channel: Channel) -> Result<bool, String> {
    let request = HealthCheckRequest::default();
    let reply =
        HealthClient::new(channel).check(request).await.map_err(|status| status.message().to_owned())?;
    Ok(reply.into_inner().status() == ServingStatus::Serving)
}

/// The header of `Shards/Get` by which `Observer/GetTransfer` finds the call.
pub const CALL_HEADER: &str = "farshore-call";

/// The header of `Recovery/Rebuild` that chooses one of several histories.
pub const HISTORY_HEADER: &str = "farshore-history";

/// A client for the history service, with our response size limit.
pub fn history(channel: Channel) -> HistoryClient<Channel> {
    HistoryClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX)
}

/// A client for the recovery service, with our response size limit.
pub fn recovery(channel: Channel) -> RecoveryClient<Channel> {
    RecoveryClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;
    use std::task::{Context, Poll, Waker};

    const LIMIT: Duration = Duration::from_millis(200);

    #[tokio::test(start_paused = true)]
    async fn an_attempt_that_fails_in_time_is_reported() {
        let tries = Cell::new(0);
        let result = attempt_with_timeout::<(), _>(LIMIT, || async {
            tries.set(tries.get() + 1);
            Err("refused".into())
        });
        assert_eq!(result.await.unwrap_err().to_string(), "refused");
        assert_eq!(tries.get(), 1);
        let hangs = attempt_with_timeout::<(), _>(LIMIT, std::future::pending);
        assert_eq!(hangs.await.unwrap_err().to_string(), "no connection within 200 ms");
    }

    #[tokio::test(start_paused = true)]
    async fn an_attempt_that_was_left_alone_begins_again() {
        let tries = Cell::new(0);
        let mut result = std::pin::pin!(attempt_with_timeout(LIMIT, || async {
            tries.set(tries.get() + 1);
            if tries.get() == 1 { std::future::pending().await } else { Ok(tries.get()) }
        }));
        // The first call is cancelled at once, and the next comes much later.
        assert!(matches!(result.as_mut().poll(&mut Context::from_waker(Waker::noop())), Poll::Pending));
        tokio::time::sleep(LIMIT * 2).await;
        assert_eq!(result.await.unwrap(), 2);
    }
}
