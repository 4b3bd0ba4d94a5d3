//! Sends a bucket's requests in their turn, and repeats those that an outage of the line has cut off.

use async_trait::async_trait;
use farshore_bucket::__private::is_unanswered;
use farshore_bucket::failure;
use farshore_core::transfer::{Probe, Queue, Request, Slot};
use futures_util::future::BoxFuture;
use object_store::path::Path;
use object_store::{Error, ObjectStore, ObjectStoreExt, Result};
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// How often a request is repeated although its store answers.
const REPEATS_MAX: u32 = 2;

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
    pub async fn send<T>(&self, request: Request, attempt: Attempt<'_, '_, T>) -> Result<T> {
        let slot = self.queue.admit(request).await;
        self.send_in(&slot, attempt).await.inspect(|_| slot.complete())
    }

    /// The request must be idempotent.
    pub async fn send_in<T>(&self, slot: &Slot, attempt: Attempt<'_, '_, T>) -> Result<T> {
        for _ in 0..REPEATS_MAX {
            let error = match slot.run(attempt()).await {
                Err(error) if is_unanswered(&error) => error,
                result => return result,
            };
            if !(self.queue.scheduler().await_line().await && self.answers().await) {
                return Err(error);
            }
        }
        slot.run(attempt()).await
    }

    /// Converts a provider error to an I/O error. The result is never `NotFound`, nor a kind that the
    /// store treats as corruption.
    pub fn to_io_error(&self, error: Error) -> io::Error {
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

#[async_trait]
impl Probe for Requests {
    async fn answers(&self) -> bool {
        !self.store.head(&self.probed).await.is_err_and(|error| failure::is_unavailable(&error))
    }
}
