//! Sends a bucket's requests in their turn, and repeats those that an outage of the line has cut off.
//!
//! An upload may stand still for minutes while buffers drain into a slow line, so its own timeout is long. A
//! small request tells that from a frozen server, which is then given up for all callers.

use async_trait::async_trait;
use farshore_bucket::failure::{self, is_unanswered};
use farshore_core::limits::BUCKET_BACKOFF_MS_MAX;
use farshore_core::transfer::{Probe, Queue, Request, Slot};
use farshore_core::waits::Wait;
use futures_util::future::BoxFuture;
use object_store::client::{HttpError, HttpErrorKind};
use object_store::path::Path;
use object_store::{Error, ObjectStore, ObjectStoreExt, Result};
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// How often a request is repeated although its store answers.
const REPEATS_MAX: u32 = 2;
/// A store that has been silent for this long during a request is probed.
const PROBE_AFTER: Duration = Duration::from_secs(10);
/// How long the probe may take. On a full line, a new connection needs several seconds.
const PROBE_MAX: Duration = Duration::from_secs(15);

/// One attempt at a request.
pub(super) type Attempt<'r, 'a, T> = &'r (dyn Fn() -> BoxFuture<'a, Result<T>> + Sync);

pub(super) struct Requests {
    pub store: Arc<dyn ObjectStore>,
    pub queue: Queue,
    /// For messages.
    pub name: String,
    /// Any key in the store.
    pub probed: Path,
    /// The last ownership check failed, or another request has failed since.
    pub ownership_in_doubt: AtomicBool,
}

impl Requests {
    pub(crate) async fn send<T>(&self, request: Request, attempt: Attempt<'_, '_, T>) -> Result<T> {
        let slot = self.queue.admit(request).await;
        self.send_in(&slot, attempt).await.inspect(|_| slot.complete())
    }

    /// The request must be idempotent.
    pub(crate) async fn send_in<T>(&self, slot: &Slot, attempt: Attempt<'_, '_, T>) -> Result<T> {
        let _wait = Wait::for_named(&self.name);
        for _ in 0..REPEATS_MAX {
            if self.queue.is_given_up() && !slot.is_check() {
                return Err(no_answer());
            }
            let attempted = self.until_silent(slot.run(attempt())).await;
            let is_silent = attempted.is_none();
            let error = match attempted.unwrap_or_else(|| Err(no_answer())) {
                Err(error) if is_unanswered(&error) => error,
                result => return result,
            };
            if !(self.queue.scheduler().await_line().await && self.answers_in_time().await) {
                if is_silent {
                    self.queue.give_up();
                }
                return Err(error);
            }
        }
        self.send_once(slot, attempt()).await
    }

    /// Sends a request that must not be repeated after an outage.
    pub(crate) async fn send_once<T>(
        &self,
        slot: &Slot,
        request: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let _wait = Wait::for_named(&self.name);
        self.until_silent(slot.run(request)).await.unwrap_or_else(|| Err(no_answer()))
    }

    /// `None` if the store has fallen silent.
    async fn until_silent<T>(&self, request: impl Future<Output = Result<T>>) -> Option<Result<T>> {
        tokio::select! {
            biased;
            result = request => Some(result.inspect(|_| self.queue.note_answer())),
            () = Box::pin(self.silence()) => None,
        }
    }

    /// Resolves once neither the store's requests nor a probe get anywhere.
    async fn silence(&self) {
        let began = Instant::now();
        let heard_at = || self.queue.heard_at().map_or(began, |at| at.max(began));
        let probe = async || {
            while !self.answers().await {
                sleep(Duration::from_millis(BUCKET_BACKOFF_MS_MAX)).await;
            }
            self.queue.note_answer();
        };
        loop {
            let since = heard_at();
            sleep_until(since + PROBE_AFTER).await;
            if heard_at() == since && timeout(PROBE_MAX, probe()).await.is_err() && heard_at() == since {
                return;
            }
        }
    }

    async fn answers_in_time(&self) -> bool {
        timeout(PROBE_MAX, self.answers()).await.unwrap_or(false)
    }

    /// Converts a provider error to an I/O error. The result is never `NotFound`, nor a kind that the
    /// store treats as corruption.
    pub(crate) fn to_io_error(&self, error: Error) -> io::Error {
        self.ownership_in_doubt.store(true, Ordering::Relaxed);
        let kind = match &error {
            _ if failure::is_full(&error) => ErrorKind::StorageFull,
            Error::PermissionDenied { .. } | Error::Unauthenticated { .. } => ErrorKind::PermissionDenied,
            Error::InvalidPath { .. } => ErrorKind::InvalidInput,
            Error::Generic { .. } if !is_unanswered(&error) => ErrorKind::Unsupported,
            _ => ErrorKind::Other,
        };
        io::Error::new(kind, format!("{}: {}", self.name, failure::describe(&error)))
    }
}

fn no_answer() -> Error {
    let why = HttpError::new_boxed(HttpErrorKind::Timeout, "it does not answer".into());
    Error::Generic { store: "store", source: why.into() }
}

#[async_trait]
impl Probe for Requests {
    async fn answers(&self) -> bool {
        !self.store.head(&self.probed).await.is_err_and(|error| failure::is_unavailable(&error))
    }
}
