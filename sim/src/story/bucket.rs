//! One node's part of a bucket behind a line. The node's own bucket code runs above it, so each call here
//! stands for one request. HTTP, with its retries and timeouts, is not simulated.

use super::line::Line;
use async_trait::async_trait;
use farshore_core::limits::BUCKET_RETRY_MS;
use farshore_core::transfer::Scheduler;
use farshore_node::disk::bucket::BucketDisk;
use futures_util::stream::{self, BoxStream, StreamExt, TryStreamExt};
use object_store::client::{HttpError, HttpErrorKind};
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    ObjectStoreExt, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

/// The entries of a listing's page, and the bytes of each.
const PAGE_ENTRIES: usize = 1_000;
const ENTRY_BYTES: u64 = 300;

/// What a bucket refuses, although it answers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Refusal {
    /// Writes of at least this many bytes, once it has received them.
    Writes(usize),
    /// Downloads of shards.
    Reads,
    Deletes,
    /// Writes of the catalogue's exports.
    #[cfg(test)]
    Exports,
    /// It acknowledges shards and probes of at least this many bytes, but stores a wrong byte.
    #[cfg(test)]
    Garbles(usize),
    /// It does so only with exports.
    #[cfg(test)]
    GarblesExports,
}

/// Clones share its state.
#[derive(Clone)]
pub struct SimBucket {
    objects: Arc<InMemory>,
    line: Arc<Line>,
    is_away: Arc<AtomicBool>,
    /// Its server takes connections, and never answers.
    pub is_frozen: Arc<AtomicBool>,
    refusal: Arc<Mutex<Option<Refusal>>>,
    has_refused: Arc<AtomicBool>,
    /// Whether it refuses with a server error, which is retried first.
    pub is_retried: Arc<AtomicBool>,
    /// A line that only its downloads cross.
    pub own_line: Option<Arc<Line>>,
}

impl SimBucket {
    pub fn behind(line: Arc<Line>) -> Self {
        SimBucket {
            objects: Arc::default(),
            line,
            is_away: Arc::default(),
            is_frozen: Arc::default(),
            refusal: Arc::default(),
            has_refused: Arc::default(),
            is_retried: Arc::default(),
            own_line: None,
        }
    }

    /// While it is away, every request fails.
    pub fn set_away(&self, is_away: bool) {
        self.is_away.store(is_away, Ordering::Relaxed);
    }

    pub fn set_refusal(&self, refusal: Option<Refusal>) {
        *self.refusal.lock().unwrap() = refusal;
        self.has_refused.store(false, Ordering::Relaxed);
    }

    /// Whether a request has met the present refusal.
    pub fn has_refused(&self) -> bool {
        self.has_refused.load(Ordering::Relaxed)
    }

    async fn refuse_if(&self, applies: impl FnOnce(Refusal) -> bool) -> Result<()> {
        if !self.refusal.lock().unwrap().is_some_and(applies) {
            return Ok(());
        }
        if self.is_retried.load(Ordering::Relaxed) {
            tokio::time::sleep(std::time::Duration::from_millis(BUCKET_RETRY_MS)).await;
        }
        self.has_refused.store(true, Ordering::Relaxed);
        Err(failure("ask your account manager"))
    }

    /// What is stored of a write.
    #[cfg(test)]
    async fn mistreat(&self, key: &Path, payload: PutPayload) -> Result<PutPayload> {
        let is_shard = key.extension() == Some("shard");
        let refusal = *self.refusal.lock().unwrap();
        if refusal.is_none() || !(is_shard || key.filename() == Some("probe")) {
            return Ok(payload);
        }
        let mut bytes = bytes::Bytes::from(payload).to_vec();
        let is_export = is_shard && super::is_export(&bytes);
        self.refuse_if(|refusal| refusal == Refusal::Exports && is_export).await?;
        let is_large = matches!(refusal, Some(Refusal::Garbles(min)) if bytes.len() >= min);
        if is_large || (is_export && refusal == Some(Refusal::GarblesExports)) {
            bytes.last_mut().into_iter().for_each(|byte| *byte ^= 0xff);
        }
        Ok(bytes.into())
    }

    /// Its objects without the line, for checks and for damage.
    pub fn direct(&self) -> BucketDisk {
        BucketDisk::over(self.objects.clone(), Arc::<Scheduler>::default().queue("", usize::MAX))
    }

    async fn request(&self, bytes: u64) -> Result<()> {
        let is_away = self.is_away.load(Ordering::Relaxed);
        self.line.request(if is_away { 0 } else { bytes }).await;
        while self.is_frozen.load(Ordering::Relaxed) {
            tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        }
        self.check_reachable()
    }

    async fn receive(&self, bytes: u64) -> Result<()> {
        self.line.receive(bytes, self.own_line.as_deref()).await;
        self.check_reachable()
    }

    fn check_reachable(&self) -> Result<()> {
        let refused = || failure(HttpError::new_boxed(HttpErrorKind::Connect, "connection refused".into()));
        if self.is_away.load(Ordering::Relaxed) || self.line.is_down() { Err(refused()) } else { Ok(()) }
    }

    async fn send_listing(&self, entries: usize) -> Result<()> {
        for first in (0..entries.max(1)).step_by(PAGE_ENTRIES) {
            self.request(0).await?;
            self.receive(PAGE_ENTRIES.min(entries - first) as u64 * ENTRY_BYTES).await?;
        }
        Ok(())
    }
}

fn failure(why: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Error {
    Error::Generic { store: "simulated", source: why.into() }
}

#[async_trait]
impl ObjectStore for SimBucket {
    async fn put_opts(&self, key: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        self.request(payload.content_length() as u64).await?;
        self.refuse_if(|refusal| matches!(refusal, Refusal::Writes(min) if payload.content_length() >= min))
            .await?;
        #[cfg(test)]
        let payload = self.mistreat(key, payload).await?;
        self.objects.put_opts(key, payload, options).await
    }

    async fn put_multipart_opts(&self, _: &Path, _: PutMultipartOptions) -> Result<Box<dyn MultipartUpload>> {
        Err(failure("it takes each object in one request"))
    }

    async fn get_opts(&self, key: &Path, options: GetOptions) -> Result<GetResult> {
        self.request(0).await?;
        let is_head = options.head;
        let found = self.objects.get_opts(key, options).await?;
        self.refuse_if(|refusal| refusal == Refusal::Reads && !is_head && key.extension() == Some("shard"))
            .await?;
        self.receive(if is_head { 0 } else { found.range.end - found.range.start }).await?;
        Ok(found)
    }

    fn delete_stream(&self, keys: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        let delete = async |(key, bucket): (Result<Path>, Self)| {
            let key = bucket.request(0).await.and(key)?;
            bucket.refuse_if(|refusal| refusal == Refusal::Deletes).await?;
            bucket.objects.delete(&key).await.map(|()| key)
        };
        keys.zip(stream::repeat(self.clone())).then(delete).boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let bucket = self.clone();
        let objects = self.objects.list(prefix);
        let listed = async move {
            let objects: Vec<_> = objects.collect().await;
            bucket.send_listing(objects.len()).await.map(|()| stream::iter(objects))
        };
        stream::once(listed).try_flatten().boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        let found = self.objects.list_with_delimiter(prefix).await?;
        self.send_listing(found.objects.len() + found.common_prefixes.len()).await.map(|()| found)
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.request(0).await?;
        self.objects.copy_opts(from, to, options).await
    }
}

impl fmt::Display for SimBucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the simulated bucket")
    }
}

impl fmt::Debug for SimBucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
