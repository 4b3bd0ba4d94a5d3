//! Meters the bodies of requests and responses, and ends a request that makes no progress.
//!
//! Bytes count as sent once the connection has taken them. The kernel's buffers, or a proxy's, may then need
//! minutes on a slow line, so a server gets that time. The kernel itself notices a dead line sooner.

use super::connections::{self, classify};
use super::parameter;
use crate::failure::permanent;
use async_trait::async_trait;
use bytes::Bytes;
use farshore_core::limits::{BUCKET_COMPLETE_MS, BUCKET_REQUEST_MS, FRAME_BYTES, PUT_BYTES_PER_MS_SLOW_LINK};
use farshore_core::transfer::{Direction, Meter};
use futures_util::stream::{self, Stream, StreamExt, TryStreamExt};
use http::header::CONTENT_LENGTH;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody, HttpService,
};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

/// An upload is metered in pieces of at most this size.
const PIECE_BYTES: usize = 32 << 10;
/// Downloads must share a rate limit evenly, or one would seem slow and be hedged.
const RECEIVED_PIECE_BYTES: usize = 4 << 10;
/// The most that the buffers between this process and a server are assumed to hold.
const BUFFERED_BYTES_MAX: u64 = 8 << 20;
/// The last upload may have had the line to itself, and this one may share it with this many.
const SHARED_AMONG: u64 = 16;

/// The bytes that the connection has taken. `None` while the rate limit holds the upload back.
type Sent = Option<u64>;

pub(super) fn connect(options: &ClientOptions, roots: &[u8]) -> object_store::Result<HttpClient> {
    let failed =
        |why: reqwest::Error| object_store::Error::Generic { store: "HTTP client", source: why.into() };
    let client = connections::client(options, roots).map_err(failed)?;
    Ok(HttpClient::new(Link { client, bytes_per_ms: AtomicU64::new(0) }))
}

#[derive(Debug)]
struct Link {
    client: Arc<reqwest::Client>,
    /// Speed of the last large upload; 0 before the first one and after a timeout.
    bytes_per_ms: AtomicU64,
}

#[async_trait]
impl HttpService for Link {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let bytes = request.body().content_length() as u64;
        let began = Instant::now();
        let idle = Duration::from_millis(if completes_upload(&request) {
            BUCKET_COMPLETE_MS
        } else {
            BUCKET_REQUEST_MS
        });
        let (progress, sent) = watch::channel(Some(0));
        let request = metered(request, progress.clone()).await?;
        let response = tokio::select! {
            biased;
            response = self.client.execute(request) => response.map_err(classify)?,
            () = stalled(sent, idle, self.bytes_per_ms.load(Ordering::Relaxed) / SHARED_AMONG) => {
                self.bytes_per_ms.store(0, Ordering::Relaxed);
                return Err(timed_out());
            }
        };
        Meter::current().note_answer();
        if bytes >= FRAME_BYTES as u64 && response.status().is_success() {
            self.bytes_per_ms.store(bytes / began.elapsed().as_millis().max(1) as u64, Ordering::Relaxed);
        }
        let (head, body) = http::Response::from(response).into_parts();
        let body = HttpResponseBody::new(StreamBody::new(receive(body, idle).map_ok(Frame::data)));
        Ok(HttpResponse::from_parts(head, if bytes == 0 { body } else { body.bytes().await?.into() }))
    }
}

/// A small body stays whole, so that it can follow a redirect.
async fn metered(request: HttpRequest, progress: watch::Sender<Sent>) -> Result<reqwest::Request, HttpError> {
    let (mut head, body) = request.into_parts();
    let meter = Meter::current();
    let len = body.content_length();
    let body = if len <= PIECE_BYTES {
        if len > 0 {
            meter.advance(Direction::Up, len as u64).await;
        }
        body.collect().await?.to_bytes().into()
    } else {
        head.headers.entry(CONTENT_LENGTH).or_insert(len.into());
        reqwest::Body::wrap_stream(
            send(body.into_data_stream().try_collect().await?, meter, progress).map(Ok::<_, HttpError>),
        )
    };
    http::Request::<reqwest::Body>::from_parts(head, body)
        .try_into()
        .map_err(|why: reqwest::Error| permanent(why))
}

fn send(body: Vec<Bytes>, meter: Meter, progress: watch::Sender<Sent>) -> impl Stream<Item = Bytes> {
    let limits = meter.clone();
    let split = move |mut bytes: Bytes| {
        let meter = limits.clone();
        std::iter::from_fn(move || {
            (!bytes.is_empty()).then(|| bytes.split_to(bytes.len().min(piece_bytes(&meter))))
        })
    };
    stream::iter(body.into_iter().flat_map(split)).then(move |piece| {
        let meter = meter.clone();
        let progress = progress.clone();
        let len = piece.len() as u64;
        async move {
            let before = progress.send_replace(None).unwrap_or_default();
            meter.advance(Direction::Up, len).await;
            progress.send_replace(Some(before + len));
            piece
        }
    })
}

/// Uploads take turns under a rate limit, and S3 ends one that sends nothing for 20 seconds.
fn piece_bytes(meter: &Meter) -> usize {
    meter
        .limit(Direction::Up)
        .map_or(PIECE_BYTES, |rate| (rate / SHARED_AMONG).clamp(1, PIECE_BYTES as u64) as usize)
}

/// Resolves once an upload has stood still for `idle`, and for as long as its buffered bytes may take.
async fn stalled(mut sent: watch::Receiver<Sent>, idle: Duration, bytes_per_ms: u64) {
    loop {
        let draining =
            |bytes: u64| bytes.min(BUFFERED_BYTES_MAX) / bytes_per_ms.max(PUT_BYTES_PER_MS_SLOW_LINK);
        let extra_ms = sent.borrow_and_update().map_or(BUCKET_COMPLETE_MS, draining);
        if !matches!(timeout(idle + Duration::from_millis(extra_ms), sent.changed()).await, Ok(Ok(()))) {
            return;
        }
    }
}

/// A response's body, which fails if nothing arrives for `idle`.
pub(crate) fn receive(body: reqwest::Body, idle: Duration) -> impl Stream<Item = Result<Bytes, HttpError>> {
    stream::try_unfold((body.into_data_stream(), Meter::current()), move |(mut body, meter)| async move {
        let next = timeout(idle, body.try_next()).await.map_err(|_| timed_out())?;
        let Some(bytes) = next.map_err(classify)? else { return Ok(None) };
        for piece in bytes.chunks(RECEIVED_PIECE_BYTES) {
            meter.advance(Direction::Down, piece.len() as u64).await;
        }
        Ok(Some((bytes, (body, meter))))
    })
}

pub(crate) fn timed_out() -> HttpError {
    HttpError::new_boxed(HttpErrorKind::Timeout, "the request timed out without progress".into())
}

fn completes_upload(request: &HttpRequest) -> bool {
    (request.method() == http::Method::POST && parameter(request, "uploadId").is_some())
        || parameter(request, "comp") == Some("blocklist")
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_core::transfer::{Request, Scheduler, Tracker};

    #[tokio::test(start_paused = true)]
    async fn a_limited_download_shows_steady_progress() {
        let scheduler = Arc::<Scheduler>::default();
        let tracker = Tracker::new(true);
        scheduler.set_limit(Direction::Down, Box::new(|| Some(100_000)));
        let slot = tracker.follow(scheduler.queue("", 2).admit(Request::Listing)).await;
        let download = async { receive(vec![0; 400_000].into(), Duration::from_secs(20)).count().await };
        assert!(timeout(Duration::from_secs(2), slot.run(download)).await.is_err());
        assert!((195_000..210_000).contains(&tracker.bytes()), "{}", tracker.bytes());
    }

    #[tokio::test(start_paused = true)]
    async fn no_upload_is_idle_for_long_under_a_low_limit() {
        let scheduler = Arc::<Scheduler>::default();
        scheduler.set_limit(Direction::Up, Box::new(|| Some(10_000)));
        let upload = async |_| {
            let slot = scheduler.queue("", 64).admit(Request::Listing).await;
            let pieces = slot.run(async {
                Some(send(vec![vec![0; 100_000].into()], Meter::current(), watch::channel(None).0))
            });
            let mut pieces = Box::pin(pieces.await.unwrap());
            while timeout(Duration::from_secs(5), pieces.next()).await.unwrap().is_some() {}
        };
        futures_util::future::join_all((0..24).map(upload)).await;
    }

    #[tokio::test(start_paused = true)]
    async fn an_upload_times_out_only_once_it_stands_still() {
        // The speed of the last upload, and the seconds from the last piece to the timeout.
        for (bytes_per_ms, expected) in [(100_000, 20), (0, 20 + 131)] {
            let (progress, sent) = watch::channel(Some(0));
            let began = Instant::now();
            let pieces = send(vec![vec![0; 32 * PIECE_BYTES].into()], Meter::current(), progress.clone());
            let trickle = pieces.for_each(|_| tokio::time::sleep(Duration::from_secs(15)));
            tokio::join!(trickle, stalled(sent, Duration::from_secs(20), bytes_per_ms));
            assert_eq!(began.elapsed().as_secs(), 31 * 15 + expected);
        }
    }
}
