//! Writes objects from bytes that arrive in order. Small ones are sent several at once, and a large
//! one in parts. An object appears only when it is complete.

use crate::files::RelPath;
use bytes::Bytes;
use farshore_bucket::objects::{Bucket, Headers, Upload};
use std::io;
use std::sync::Arc;
use tokio::sync::{Mutex, Semaphore};
use tokio::task::JoinSet;

/// An object up to this size takes one request, and no part is smaller.
const PART_BYTES: u64 = 8 << 20;
/// The providers allow 10,000 parts.
const PARTS_MAX: u64 = 9_900;
/// Requests in flight, and their total size in KiB. A larger part is sent alone.
const REQUESTS_IN_FLIGHT: u32 = 32;
const KIB_IN_FLIGHT: u32 = 40 << 10;

/// The multipart upload in progress. It is kept outside the restore, so that it can be aborted after
/// that was cancelled.
pub(super) type Unfinished = Mutex<Option<Upload>>;

/// A file's path and size, and whether its object was written.
pub(super) type Outcome = (RelPath, u64, io::Result<()>);

/// The object that is being written.
struct Current {
    path: RelPath,
    key: String,
    size: u64,
    headers: Headers,
    buffer: Vec<Bytes>,
    buffered: u64,
    parts: JoinSet<io::Result<()>>,
    result: io::Result<()>,
}

/// Writes one object after the other.
pub(super) struct Uploader<'a> {
    bucket: &'a Bucket,
    unfinished: &'a Unfinished,
    budget: Arc<Semaphore>,
    current: Option<Current>,
    sending: JoinSet<Outcome>,
}

impl<'a> Uploader<'a> {
    pub fn new(bucket: &'a Bucket, unfinished: &'a Unfinished) -> Self {
        let budget = Arc::new(Semaphore::new(KIB_IN_FLIGHT as usize));
        Uploader { bucket, unfinished, budget, current: None, sending: JoinSet::new() }
    }

    pub(crate) async fn begin(&mut self, path: RelPath, key: String, size: u64, headers: Headers) {
        let mut result = Ok(());
        if size > PART_BYTES {
            let mut unfinished = self.unfinished.lock().await;
            result = self.bucket.start_upload(&key, &headers).await.map(|upload| *unfinished = Some(upload));
        }
        let buffer = Vec::new();
        let parts = JoinSet::new();
        self.current = Some(Current { path, key, size, headers, buffer, buffered: 0, parts, result });
    }

    /// Adds the object's next bytes, or gives it up because they cannot be had.
    pub async fn write(&mut self, bytes: io::Result<Bytes>) {
        let Some(current) = self.current.as_mut().filter(|current| current.result.is_ok()) else { return };
        let mut bytes = match bytes {
            Ok(bytes) => bytes,
            Err(why) => return current.result = Err(why),
        };
        // Some servers require parts of equal size.
        let part_bytes = PART_BYTES.max(current.size.div_ceil(PARTS_MAX));
        while !bytes.is_empty() {
            let piece = bytes.split_to(bytes.len().min((part_bytes - current.buffered) as usize));
            current.buffered += piece.len() as u64;
            current.buffer.push(piece);
            if current.buffered == part_bytes && current.size > PART_BYTES {
                current.send_part(self.unfinished, &self.budget).await;
            }
        }
    }

    /// Ends the object. Its outcome comes from [`Uploader::finished`] or [`Uploader::drain`].
    pub(crate) async fn end(&mut self) {
        let Some(mut current) = self.current.take() else { return };
        if current.size > PART_BYTES {
            current.complete(self.unfinished, &self.budget).await;
        }
        let permit = reserve(&self.budget, current.buffered).await;
        let bucket = self.bucket.clone();
        self.sending.spawn(async move {
            let Current { path, key, size, headers, buffer, mut result, .. } = current;
            if size <= PART_BYTES && result.is_ok() {
                result = bucket.put(&key, buffer, &headers).await;
            }
            drop(permit);
            (path, size, result)
        });
    }

    /// The outcome of an object that has been sent meanwhile.
    pub(crate) fn finished(&mut self) -> Option<Outcome> {
        self.sending.try_join_next().map(|joined| joined.expect("an upload does not panic"))
    }

    /// Waits for the next outcome. `None` once there are no more.
    pub(crate) async fn drain(&mut self) -> Option<Outcome> {
        self.sending.join_next().await.map(|joined| joined.expect("an upload does not panic"))
    }
}

impl Current {
    async fn send_part(&mut self, unfinished: &Unfinished, budget: &Arc<Semaphore>) {
        let permit = reserve(budget, std::mem::take(&mut self.buffered)).await;
        if let Some(upload) = unfinished.lock().await.as_mut() {
            let part = upload.put_part(std::mem::take(&mut self.buffer));
            self.parts.spawn(async move { (part.await, drop(permit)).0 });
        }
        while let Some(sent) = self.parts.try_join_next() {
            self.note(sent.unwrap_or_else(|why| Err(why.into())));
        }
    }

    async fn complete(&mut self, unfinished: &Unfinished, budget: &Arc<Semaphore>) {
        if self.buffered > 0 && self.result.is_ok() {
            self.send_part(unfinished, budget).await;
        }
        while let Some(sent) = self.parts.join_next().await {
            self.note(sent.unwrap_or_else(|why| Err(why.into())));
        }
        let mut slot = unfinished.lock().await;
        if let Some(upload) = slot.as_mut()
            && self.result.is_ok()
        {
            self.result = upload.complete().await;
        }
        slot.take_if(|_| self.result.is_ok());
        drop(slot);
        abort(unfinished).await;
    }

    fn note(&mut self, sent: io::Result<()>) {
        if self.result.is_ok() {
            self.result = sent;
        }
    }
}

async fn reserve(budget: &Arc<Semaphore>, bytes: u64) -> tokio::sync::OwnedSemaphorePermit {
    let kib = (bytes >> 10).clamp((KIB_IN_FLIGHT / REQUESTS_IN_FLIGHT).into(), KIB_IN_FLIGHT.into());
    budget.clone().acquire_many_owned(kib as u32).await.expect("the semaphore is never closed")
}

/// Aborts the multipart upload, if there is one.
pub(super) async fn abort(unfinished: &Unfinished) {
    let mut slot = unfinished.lock().await;
    if let Some(upload) = slot.as_mut()
        && let Err(error) = upload.abort().await
    {
        tracing::warn!(%error, "an unfinished upload stays in the bucket until the next restore");
    }
    *slot = None;
}
