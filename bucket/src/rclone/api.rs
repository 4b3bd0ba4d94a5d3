//! Calls to rclone's remote control API, with retries. They restart the process if it has ended.

use super::errors::classify;
use super::process::{Process, STORE};
use crate::environment::Environment;
use crate::failure::{describe, permanent, transient};
use crate::transport::{ESCAPED, receive, timed_out};
use bytes::Bytes;
use farshore_core::limits::{
    BUCKET_BACKOFF_MS_MAX, BUCKET_COMPLETE_MS, BUCKET_RETRY_MS, BUCKET_UNREACHABLE_MS, FIRST_CONTACT_MS,
    TRANSFER_POLL_MS,
};
use farshore_core::retry::Pauses;
use farshore_core::transfer::{Direction, Meter};
use futures_util::TryStreamExt;
use object_store::client::{HttpError, HttpErrorKind};
use object_store::{Error, PutPayload, Result};
use percent_encoding::utf8_percent_encode;
use reqwest::{Method, RequestBuilder, Response, StatusCode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;

const PAUSE_MIN: Duration = Duration::from_millis(100);
/// How long an upload is repeated that only seems to be refused. Each attempt may send it whole.
const REFUSED_FOR: Duration = Duration::from_secs(10);
/// rclone itself ends a request that is idle for a minute, and tries it twice.
const IDLE_MAX: Duration = Duration::from_millis(BUCKET_COMPLETE_MS);

/// The API for one remote.
pub(super) struct Api {
    remote: String,
    env: Environment,
    process: Mutex<Option<Arc<Process>>>,
    /// How long a failure of unknown cause is retried. That is brief once the remote has been given up.
    patience_ms: AtomicU64,
}

#[derive(Deserialize)]
struct Refusal {
    error: String,
}

/// The object's size if the body is a range of it, and the body.
type Reply = (Option<u64>, Bytes);

impl Api {
    pub(crate) fn new(remote: &str, env: &Environment) -> Self {
        Api {
            remote: remote.into(),
            env: env.clone(),
            process: Mutex::default(),
            patience_ms: FIRST_CONTACT_MS.into(),
        }
    }

    /// Calls `operations/NAME`.
    pub(crate) async fn call<T: DeserializeOwned>(&self, name: &str, arguments: Value) -> Result<T> {
        let (_, body) = self.retry(|process| timed(post(process, name, arguments.clone()))).await?;
        serde_json::from_slice(&body).map_err(|why| failed(permanent(why)))
    }

    /// Like [`Api::call`], without retries.
    pub(crate) async fn try_call(&self, name: &str, arguments: Value) -> Result<()> {
        timed(post(self.process().await?, name, arguments)).await.map(drop)
    }

    /// Reads a file, or a range of it. Also returns the file's size.
    pub(crate) async fn download(&self, name: &str, range: Option<Range<u64>>) -> Result<(u64, Bytes)> {
        let path = format!("[{STORE}]/{}", utf8_percent_encode(name, ESCAPED)).replace("%2F", "/");
        let path = &path;
        let range = &range;
        let get = |process: Arc<Process>| async move {
            let with = |request: RequestBuilder, range: &Range<u64>| {
                request.header("range", format!("bytes={}-{}", range.start, range.end - 1))
            };
            let request = range.iter().fold(process.request(Method::GET, path), with);
            read(timed(send(&process, request)).await?).await
        };
        let (size, bytes) = self.retry(get).await?;
        Ok((size.unwrap_or(bytes.len() as u64), bytes))
    }

    /// Copies a spooled file, because only a copy is checked, and renamed into place where needed.
    pub(crate) async fn upload(&self, name: &str, payload: PutPayload) -> Result<()> {
        let bytes = &Bytes::from(payload);
        let copy = |process: Arc<Process>| async move {
            let spooling =
                |why| failed(permanent(format!("cannot write to {}: {why}", process.dir().display())));
            let file = tempfile::NamedTempFile::new_in(process.dir()).map_err(spooling)?;
            tokio::fs::write(file.path(), bytes).await.map_err(spooling)?;
            let dir = process.dir().to_string_lossy();
            let spooled = file.path().file_name().map(|name| name.to_string_lossy());
            let mut arguments = json!({
                "srcFs": dir, "srcRemote": spooled, "dstFs": STORE, "dstRemote": name, "_group": spooled,
                "_config": {"IgnoreTimes": true}
            });
            let meter = Meter::current();
            let mut sent = 0;
            if let Some(rate) = meter.limit(Direction::Up) {
                arguments["_config"]["BwLimitFile"] = format!("{rate}B").into();
                meter.advance(Direction::Up, 0).await;
            }
            let copied = tokio::select! {
                biased;
                copied = post(process.clone(), "copyfile", arguments) => copied,
                () = stalled(&process, json!({"group": spooled}), &mut sent) => Err(failed(timed_out())),
            };
            let reply = copied.map_err(not_absence)?;
            meter.advance(Direction::Up, (bytes.len() as u64).saturating_sub(sent)).await;
            Ok(reply)
        };
        let refused_since = &OnceLock::new();
        let attempt = |process| async move {
            match copy(process).await {
                Err(error)
                    if self.is_refusal(name, &error).await
                        && refused_since.get_or_init(Instant::now).elapsed() >= REFUSED_FOR =>
                {
                    Err(failed(permanent(describe(&error))))
                }
                result => result,
            }
        };
        self.retry(attempt).await.map(drop)
    }

    /// Whether an upload has failed for an unknown cause, while the remote answers other requests.
    async fn is_refusal(&self, name: &str, error: &Error) -> bool {
        use HttpErrorKind::{Request, Timeout, Unknown};
        !matches!(kind_of(error), None | Some(Request | Timeout | Unknown))
            && self.try_call("stat", json!({"fs": STORE, "remote": name})).await.is_ok()
    }

    async fn retry<F: Future<Output = Result<Reply>>>(
        &self,
        attempt: impl Fn(Arc<Process>) -> F,
    ) -> Result<Reply> {
        let usual_ms = self.patience_ms.load(Ordering::Relaxed);
        let mut pauses = Pauses::new(PAUSE_MIN, Duration::from_millis(BUCKET_BACKOFF_MS_MAX));
        let mut began = Instant::now();
        loop {
            let process = self.process().await?;
            let result = async { attempt(log_in(process).await?).await }.await;
            let patience_ms = match result.as_ref().err().and_then(kind_of) {
                None | Some(HttpErrorKind::Unknown) => {
                    self.patience_ms.store(BUCKET_RETRY_MS, Ordering::Relaxed);
                    return result;
                }
                Some(HttpErrorKind::Request) => BUCKET_RETRY_MS,
                Some(_) => usual_ms,
            };
            // A slow transfer must not use up the time for its own retries.
            let has_stalled = result.as_ref().err().and_then(kind_of) == Some(HttpErrorKind::Timeout);
            let pause = pauses.take();
            if pause == PAUSE_MIN && usual_ms == BUCKET_RETRY_MS && !has_stalled {
                began = Instant::now();
            }
            if began.elapsed() > Duration::from_millis(patience_ms) {
                self.patience_ms.store(BUCKET_UNREACHABLE_MS, Ordering::Relaxed);
                return result;
            }
            tokio::time::sleep(pause).await;
        }
    }

    async fn process(&self) -> Result<Arc<Process>> {
        // Held while starting, so that concurrent calls start one process.
        let mut known = self.process.lock().await;
        match known.take() {
            Some(process) if process.is_running() => return Ok(known.insert(process).clone()),
            Some(_) => tracing::warn!("rclone has ended, and is restarted"),
            None => {}
        }
        let started = Process::start(&self.remote, &self.env).await.map_err(|why| failed(permanent(why)))?;
        Ok(known.insert(Arc::new(started)).clone())
    }
}

/// Concurrent first calls would each log in, and each spend the same refresh token.
async fn log_in(process: Arc<Process>) -> Result<Arc<Process>> {
    let ask = || async { timed(post(process.clone(), "fsinfo", json!({"fs": STORE}))).await.map(drop) };
    process.logged_in.get_or_try_init(ask).await.map_err(not_absence)?;
    Ok(process)
}

/// A missing directory or spool file says nothing about the object.
fn not_absence(error: Error) -> Error {
    if matches!(error, Error::NotFound { .. }) { failed(transient(error)) } else { error }
}

/// Meters the upload with this statistics `group`, and resolves once it stands still.
async fn stalled(process: &Process, group: Value, sent: &mut u64) {
    let mut changed = Instant::now();
    while changed.elapsed() < IDLE_MAX {
        tokio::time::sleep(Duration::from_millis(TRANSFER_POLL_MS)).await;
        let asked = async {
            let body = json_request(process, "core/stats", &group)
                .timeout(IDLE_MAX)
                .send()
                .await
                .ok()?
                .bytes()
                .await
                .ok()?;
            serde_json::from_slice::<Value>(&body).ok()?["bytes"].as_u64()
        };
        if let Some(bytes) = asked.await.filter(|bytes| bytes > sent) {
            Meter::current().advance(Direction::Up, bytes - std::mem::replace(sent, bytes)).await;
            changed = Instant::now();
        }
    }
}

async fn timed<T>(call: impl Future<Output = Result<T>>) -> Result<T> {
    tokio::time::timeout(IDLE_MAX, call).await.map_err(|_| failed(timed_out()))?
}

fn json_request(process: &Process, path: &str, arguments: &Value) -> RequestBuilder {
    process.request(Method::POST, path).header("content-type", "application/json").body(arguments.to_string())
}

async fn post(process: Arc<Process>, name: &str, arguments: Value) -> Result<Reply> {
    read(send(&process, json_request(&process, &format!("operations/{name}"), &arguments)).await?).await
}

async fn send(process: &Process, request: RequestBuilder) -> Result<Response> {
    match request.send().await.map_err(|why| describe(&why)) {
        Ok(response) => Ok(response),
        Err(why) => {
            Err(failed(transient(format!("rclone does not answer: {why} {}", process.last_words().await))))
        }
    }
}

async fn read(response: Response) -> Result<Reply> {
    let range = response.headers().get("content-range").and_then(|range| range.to_str().ok());
    let bounds = range.and_then(|range| {
        let first = range.strip_prefix("bytes ")?.split('-').next()?;
        let size = range.rsplit('/').next()?;
        Some((first.parse::<u64>().ok()?, size.parse::<u64>().ok()?))
    });
    let status = response.status();
    let size = bounds.map(|(_, size)| size);
    // The status and body for a range behind the end differ by remote.
    if bounds.is_some_and(|(first, size)| first >= size) {
        return Ok((size, Bytes::new()));
    }
    let pieces: Vec<Bytes> = receive(response.into(), IDLE_MAX).try_collect().await.map_err(failed)?;
    let body = Bytes::from(pieces.concat());
    if status.is_success() {
        return Ok((size, body));
    }
    match (status, serde_json::from_slice::<Refusal>(&body)) {
        (StatusCode::NOT_FOUND, Ok(refusal)) => {
            Err(Error::NotFound { path: String::new(), source: refusal.error.into() })
        }
        (_, Ok(refusal)) => Err(failed(classify(&refusal.error))),
        // A file that exists but cannot be opened gets a 404 without JSON.
        (_, Err(_)) => Err(failed(transient(format!("rclone cannot read a file ({status})")))),
    }
}

fn kind_of(error: &Error) -> Option<HttpErrorKind> {
    let Error::Generic { source, .. } = error else { return None };
    source.downcast_ref().map(HttpError::kind)
}

fn failed(why: HttpError) -> Error {
    Error::Generic { store: "rclone", source: why.into() }
}
