//! A node's gRPC listener. It accepts connections, performs the TLS handshake, attaches the
//! caller's identity to each request, and confines failures to their connection. The caller
//! supplies the services.
//!
//! The accept loop is our own, so that every task stays in the node's scope and every limit is
//! explicit.

use crate::admission::{Admission, HandshakeSlot};
use crate::exec::Scoped;
use crate::tls::{Caller, Tls, TlsError};
use crate::trace;
use crate::wire::access_server::{Access, AccessServer};
use crate::wire::admin_server::{Admin, AdminServer};
use crate::wire::catalogue_server::{Catalogue, CatalogueServer};
use crate::wire::compaction_server::{Compaction, CompactionServer};
use crate::wire::history_server::{History, HistoryServer};
use crate::wire::members_server::{Members, MembersServer};
use crate::wire::observer_server::{Observer, ObserverServer};
use crate::wire::raft_server::{Raft, RaftServer};
use crate::wire::recovery_server::{Recovery, RecoveryServer};
use crate::wire::rewrite_server::{Rewrite, RewriteServer};
use crate::wire::shards_server::{Shards, ShardsServer};
use farshore_core::host::{ByteStream, Listener, task};
use farshore_core::limits::{
    CONNECT_MS, CONNECTION_WINDOW_BYTES, CONNECTIONS_PER_CALLER_MAX, KEEPALIVE_INTERVAL_MS,
    KEEPALIVE_TIMEOUT_MS, MESSAGE_BYTES_MAX, SERVE_STOP_MS, STREAM_WINDOW_BYTES, STREAMS_PER_CONNECTION_MAX,
};
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tonic::service::Routes;
use tonic_health::pb::health_server::{Health, HealthServer};
use tonic_reflection::server::v1::{ServerReflection, ServerReflectionServer};
use tower::ServiceExt;
use tracing::Instrument;

/// The request's authenticated sender. `None` only if the request did not come through [`serve`].
pub fn caller<T>(request: &tonic::Request<T>) -> Option<&Caller> {
    request.extensions().get()
}

/// The RPC's name, as in [`crate::ROUTES`]. `None` only if the request did not come through
/// [`serve`].
pub fn route<T>(request: &tonic::Request<T>) -> Option<&str> {
    request.extensions().get::<http::Uri>()?.path().strip_prefix("/farshore.v1.")
}

/// Annotates requests before they reach a service.
pub(crate) struct Serving;

impl Serving {
    /// Attaches the caller and the route to a request.
    pub(crate) fn mark<B>(request: &mut http::Request<B>, caller: &Caller) {
        request.extensions_mut().insert(caller.clone());
        let route = request.uri().clone();
        request.extensions_mut().insert(route);
    }
}

/// Serves until `stop` resolves. Then it stops accepting, gives running calls a short grace period
/// and aborts the rest. Dropping the future aborts everything at once.
pub async fn serve(
    mut listener: Box<dyn Listener>,
    tls: Arc<Tls>,
    routes: Routes,
    stop: impl Future<Output = ()> + Send,
) {
    let admission = Admission::new(CONNECTIONS_PER_CALLER_MAX);
    let (open, stopping) = watch::channel(());
    let shared = Arc::new(Shared { tls, routes: routes.prepare(), admission: admission.clone() });
    let mut stop = pin!(stop);
    loop {
        let next = tokio::select! {
            biased;
            () = &mut stop => break,
            next = next_connection(listener.as_mut()) => next,
        };
        let (stream, from) = next;
        let Some(handshake_slot) = admission.begin_handshake(&from) else { continue };
        // The task is detached, but ends when `open` is dropped.
        drop(task::spawn(connection(shared.clone(), stream, from, handshake_slot, stopping.clone())));
    }
    drop(listener);
    drop(open);
    // Each connection applies the same timeout, so waiting longer would gain nothing.
    let _ = tokio::time::timeout(Duration::from_millis(SERVE_STOP_MS), admission.all_closed()).await;
}

struct Shared {
    tls: Arc<Tls>,
    routes: Routes,
    admission: Arc<Admission>,
}

/// Accepts the next connection and returns it with the peer's address. Retries on errors.
pub(crate) async fn next_connection(listener: &mut dyn Listener) -> (Box<dyn ByteStream>, String) {
    loop {
        match listener.accept().await {
            Ok(next) => return next,
            Err(e) => {
                // Out of file descriptors, or the peer has already closed. Both are transient.
                tracing::warn!(error = %e, "accept connection");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

async fn connection(
    shared: Arc<Shared>,
    stream: Box<dyn ByteStream>,
    from: String,
    mut handshake_slot: HandshakeSlot,
    mut stopping: watch::Receiver<()>,
) {
    let handshake = tokio::time::timeout(Duration::from_millis(CONNECT_MS), shared.tls.accept(stream));
    let outcome = tokio::select! {
        biased;
        _ = stopping.changed() => return,
        () = handshake_slot.evicted() => return shared.admission.refuse(&from, &TlsError::Handshake("evicted: too many handshakes in progress".into())),
        outcome = handshake => outcome,
    };
    let (stream, who) = match outcome {
        Ok(Ok(accepted)) => accepted,
        Ok(Err(e)) => return shared.admission.refuse(&from, &e),
        Err(_) => return shared.admission.refuse(&from, &TlsError::Handshake("too slow".into())),
    };
    let mut slot = match shared.admission.admit(&who) {
        Ok(slot) => slot,
        Err(e) => return shared.admission.refuse(&from, &e),
    };
    drop(handshake_slot);
    tracing::debug!(%from, %who, "connection accepted");

    let caller = who.clone();
    let routes = shared.routes.clone();
    let service = tower::service_fn(move |mut request: http::Request<Incoming>| {
        Serving::mark(&mut request, &caller);
        let span = trace::of_call(&request);
        routes.clone().oneshot(request).instrument(span)
    });
    let stream = TokioIo::new(stream);
    let service = TowerToHyperService::new(service);
    let mut running =
        pin!(http(slot.window).max_frame_size(who.http2_frame_bytes()).serve_connection(stream, service));
    let ended = tokio::select! {
        biased;
        _ = stopping.changed() => {
            running.as_mut().graceful_shutdown();
            tokio::time::timeout(Duration::from_millis(SERVE_STOP_MS), running).await.unwrap_or(Ok(()))
        }
        () = slot.evicted() => {
            tracing::debug!(%from, %who, "connection evicted for another client");
            return;
        }
        ended = running.as_mut() => ended,
    };
    if let Err(e) = ended {
        tracing::debug!(%from, %who, error = %e, "connection ended");
    }
}

/// HTTP/2 settings for a connection whose flow control window is `window` bytes.
fn http(window: u32) -> http2::Builder<Scoped> {
    // A stream gets only a share, so that a waiting upload does not block the active ones.
    let stream_window = window / (CONNECTION_WINDOW_BYTES / STREAM_WINDOW_BYTES);
    let mut builder = http2::Builder::new(Scoped);
    builder
        .timer(TokioTimer::new())
        // The Date header would read the system clock and bypass the host's.
        .auto_date_header(false)
        .max_concurrent_streams(STREAMS_PER_CONNECTION_MAX)
        .initial_stream_window_size(stream_window)
        .initial_connection_window_size(window)
        .keep_alive_interval(Duration::from_millis(KEEPALIVE_INTERVAL_MS))
        .keep_alive_timeout(Duration::from_millis(KEEPALIVE_TIMEOUT_MS));
    builder
}

/// The catalogue service, with our message limits in both directions.
pub fn catalogue<T: Catalogue>(service: Arc<T>) -> CatalogueServer<T> {
    CatalogueServer::from_arc(service)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
}

/// The shard service, with our message limits in both directions.
pub fn shards<T: Shards>(service: Arc<T>) -> ShardsServer<T> {
    ShardsServer::from_arc(service)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
}

/// The service between nodes, with our message limits in both directions.
pub fn raft<T: Raft>(service: Arc<T>) -> RaftServer<T> {
    RaftServer::from_arc(service)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
}

/// The operators' service, with our message limits in both directions.
pub fn admin<T: Admin>(service: Arc<T>) -> AdminServer<T> {
    AdminServer::from_arc(service)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
}

/// The service for clients and their grants, with our message limits in both directions.
pub fn access<T: Access>(service: Arc<T>) -> AccessServer<T> {
    AccessServer::from_arc(service)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
}

/// The service for changes to a repository's past, with our message limits in both directions.
pub fn rewrite<T: Rewrite>(service: Arc<T>) -> RewriteServer<T> {
    RewriteServer::from_arc(service)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
}

/// The service for observations of the stores, with our message limits in both directions.
pub fn observer<T: Observer>(service: Arc<T>) -> ObserverServer<T> {
    ObserverServer::from_arc(service)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
}

/// The standard gRPC health service.
pub fn health<T: Health>(service: Arc<T>) -> HealthServer<T> {
    HealthServer::from_arc(service)
}

/// The standard gRPC reflection service, so that tools such as `grpcurl` need no `.proto` files.
pub fn reflection() -> ServerReflectionServer<impl ServerReflection> {
    tonic_reflection::server::Builder::configure()
        .register_encoded_file_descriptor_set(crate::DESCRIPTORS)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
        .build_v1()
        .expect("the descriptors are those that the services were generated from")
}

/// The history service, with our message limits in both directions.
pub fn history<T: History>(service: Arc<T>) -> HistoryServer<T> {
    HistoryServer::from_arc(service)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
}

/// The service of a node under recovery, with our message limits in both directions.
pub fn recovery<T: Recovery>(service: Arc<T>) -> RecoveryServer<T> {
    RecoveryServer::from_arc(service)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
}

/// The service for the list of members, with our message limits.
pub fn members<T: Members>(service: Arc<T>) -> MembersServer<T> {
    MembersServer::from_arc(service)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
}

/// The service that runs compactions, with our message limits.
pub fn compaction<T: Compaction>(service: Arc<T>) -> CompactionServer<T> {
    CompactionServer::from_arc(service)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
}

#[cfg(test)]
mod tests;
