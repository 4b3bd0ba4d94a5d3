//! The HTTP/1.1 listener for monitoring, scripts and browsers. Its handlers call the gRPC services
//! in-process, so the same authorization applies.

use crate::admission::{Admission, HandshakeSlot};
use crate::serve::{Serving, next_connection};
use crate::tls::{Caller, Tls, TlsError};
use bytes::Bytes;
use farshore_core::host::{ByteStream, Listener, task};
use farshore_core::limits::{
    CONNECT_MS, WEB_CONNECTIONS_MAX, WEB_CONNECTIONS_PER_CALLER_MAX, WEB_HEADER_MS, WEB_REQUEST_MS,
};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use std::convert::Infallible;
use std::future::Future;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::sync::Semaphore;
use tonic::body::Body;
use tonic::service::Routes;
use tower::{Service, ServiceExt};

/// Calls this process's gRPC services directly, on behalf of `caller`.
#[derive(Clone)]
pub struct InProcess {
    /// The services to call.
    pub routes: Routes,
    /// The identity attached to each request.
    pub caller: Caller,
}

impl Service<http::Request<Body>> for InProcess {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = <Routes as Service<http::Request<Body>>>::Future;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Service::<http::Request<Body>>::poll_ready(&mut self.routes, cx)
    }
    fn call(&mut self, mut request: http::Request<Body>) -> Self::Future {
        Serving::mark(&mut request, &self.caller);
        self.routes.call(request)
    }
}

/// How a listener authenticates its connections.
#[derive(Clone)]
pub enum Authentication {
    /// Requires a certificate of the cluster.
    Locked(Arc<Tls>),
    /// Like `Locked`, but a connection without TLS counts as this caller.
    Loopback(Arc<Tls>, Caller),
}

/// The first byte of a TLS handshake. No HTTP method starts with it.
const TLS_HANDSHAKE: u8 = 22;

impl Authentication {
    async fn accept(self, stream: Box<dyn ByteStream>) -> Result<(Box<dyn ByteStream>, Caller), TlsError> {
        match self {
            Authentication::Locked(tls) => tls.accept_web(stream).await,
            Authentication::Loopback(tls, anonymous) => {
                let mut stream = BufReader::new(stream);
                let is_tls = stream.fill_buf().await.is_ok_and(|bytes| bytes.starts_with(&[TLS_HANDSHAKE]));
                let stream: Box<dyn ByteStream> = Box::new(stream);
                if is_tls { tls.accept_web(stream).await } else { Ok((stream, anonymous)) }
            }
        }
    }
}

/// Serves until dropped. `answer` gets requests with the [`Caller`] among their extensions.
async fn serve<S, B>(mut listener: Box<dyn Listener>, auth: Authentication, answer: S)
where
    S: Service<http::Request<Incoming>, Response = http::Response<B>, Error = Infallible>
        + Clone
        + Send
        + 'static,
    S::Future: Send + 'static,
    B: hyper::body::Body<Data = Bytes> + Send + 'static,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let admission = Admission::new(WEB_CONNECTIONS_PER_CALLER_MAX);
    let slots = Arc::new(Semaphore::new(WEB_CONNECTIONS_MAX));
    loop {
        let (stream, from) = next_connection(listener.as_mut()).await;
        let Some(handshake_slot) = admission.begin_handshake(&from) else { continue };
        drop(task::spawn(connection(
            stream,
            from,
            auth.clone(),
            answer.clone(),
            admission.clone(),
            handshake_slot,
            slots.clone(),
        )));
    }
}

async fn connection<S, B>(
    stream: Box<dyn ByteStream>,
    from: String,
    auth: Authentication,
    answer: S,
    admission: Arc<Admission>,
    mut handshake_slot: HandshakeSlot,
    slots: Arc<Semaphore>,
) where
    S: Service<http::Request<Incoming>, Response = http::Response<B>, Error = Infallible>
        + Clone
        + Send
        + 'static,
    S::Future: Send + 'static,
    B: hyper::body::Body<Data = Bytes> + Send + 'static,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let handshake = tokio::time::timeout(Duration::from_millis(CONNECT_MS), auth.accept(stream));
    let outcome = tokio::select! {
        () = handshake_slot.evicted() => return,
        outcome = handshake => outcome,
    };
    let (stream, caller) = match outcome.unwrap_or_else(|_| Err(TlsError::Handshake("too slow".into()))) {
        Ok(accepted) => accepted,
        Err(error) => return admission.refuse(&from, &error),
    };
    let _slot = match admission.admit(&caller) {
        Ok(slot) => slot,
        Err(error) => return admission.refuse(&from, &error),
    };
    drop(handshake_slot);
    // An authenticated caller waits briefly for a free slot.
    let permit = tokio::time::timeout(Duration::from_millis(CONNECT_MS), slots.acquire_owned());
    let Ok(Ok(_permit)) = permit.await else { return };
    let service = answer.map_request(move |mut request: http::Request<Incoming>| {
        Serving::mark(&mut request, &caller);
        request
    });
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new())
        .header_read_timeout(Duration::from_millis(WEB_HEADER_MS))
        .auto_date_header(false);
    let served = http.serve_connection(TokioIo::new(stream), TowerToHyperService::new(service));
    // Cap the connection's lifetime, so that slow and idle clients release their slots.
    let ended = tokio::time::timeout(Duration::from_millis(WEB_REQUEST_MS), served);
    if let Ok(Err(error)) = ended.await {
        tracing::debug!(%from, %error, "connection ended");
    }
}

/// Serves a listener in the background until the result is dropped.
pub fn start<S, B>(
    listener: Box<dyn Listener>,
    auth: Authentication,
    answer: S,
) -> farshore_core::host::task::Owned
where
    S: Service<http::Request<Incoming>, Response = http::Response<B>, Error = Infallible>
        + Clone
        + Send
        + 'static,
    S::Future: Send + 'static,
    B: hyper::body::Body<Data = Bytes> + Send + 'static,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let serving: std::pin::Pin<Box<dyn Future<Output = ()> + Send>> = Box::pin(serve(listener, auth, answer));
    farshore_core::host::task::Owned::spawn(serving)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::World;
    use crate::tls::connect_guest;
    use farshore_core::host::Net;
    use farshore_core::limits::{HANDSHAKE_FAILURES_MAX, HANDSHAKES_MAX};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    /// Answers every request at `node:80` with an empty body.
    async fn serve_nothing(world: &World, auth: Authentication) -> task::Owned {
        let listener = world.net.listen("node:80").await.unwrap();
        let answer = tower::service_fn(|_: http::Request<Incoming>| async {
            Ok::<_, Infallible>(http::Response::new(Body::empty()))
        });
        start(listener, auth, answer)
    }

    #[tokio::test(start_paused = true)]
    async fn repeated_bad_certificates_are_blocked_under_load() {
        let world = World::new(1);
        let foreign = World::new(2);
        let _serving = serve_nothing(&world, Authentication::Locked(world.node().1)).await;
        for _ in 0..HANDSHAKE_FAILURES_MAX {
            let stream = world.net.dial("node:80").await.unwrap();
            assert!(connect_guest(foreign.authority.ca_cert_pem(), "node.farshore", stream).await.is_err());
        }
        let mut crowd = Vec::new();
        for _ in 0..HANDSHAKES_MAX / 2 {
            crowd.push(world.net.dial("node:80").await.unwrap());
        }
        let mut last = world.net.dial("node:80").await.unwrap();
        let hung_up = tokio::time::timeout(Duration::from_millis(CONNECT_MS / 2), last.read_u8());
        assert!(hung_up.await.unwrap().is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn one_caller_leaves_slots_for_others() {
        let world = World::new(1);
        let auth = Authentication::Loopback(world.node().1, Caller::Client("one".into()));
        let _serving = serve_nothing(&world, auth).await;
        let mut open = Vec::new();
        for _ in 0..=WEB_CONNECTIONS_PER_CALLER_MAX {
            let mut stream = world.net.dial("node:80").await.unwrap();
            stream.write_all(b"GET ").await.unwrap();
            tokio::time::sleep(Duration::from_millis(1)).await;
            open.push(stream);
        }
        let mut last = open.pop().unwrap();
        let hung_up = tokio::time::timeout(Duration::from_millis(WEB_HEADER_MS / 2), last.read_u8());
        assert!(hung_up.await.unwrap().is_err());
        open[0].write_all(b"/ HTTP/1.1\r\nHost: node\r\n\r\n").await.unwrap();
        assert_eq!(open[0].read_u8().await.unwrap(), b'H');
    }
}
