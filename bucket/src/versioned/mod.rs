//! Object versions and Object Lock in an S3 bucket. `object_store` has no calls for them.
//!
//! Names are relative to the bucket's prefix. Times are the server's, in Unix milliseconds.

mod proof;

pub mod listing;

pub use listing::{Version, VersionListing, Versions};
pub use proof::PROBE_PREFIX;

use crate::environment::Environment;
use crate::failure::{self, Answer, element, permanent, transient};
use crate::lock_period::LockPeriod;
use crate::provider::{BucketOptions, BucketUrl, ConnectError, Connected, connect_through};
use crate::remote::ShardOptions;
use crate::transport::{ESCAPED, RetainUntil, Server, Transport};
use bytes::Bytes;
use farshore_core::limits::{BUCKET_BACKOFF_MS_MAX, BUCKET_CLASS_BYTES_MIN, BUCKET_RETRY_MS};
use farshore_core::retry::Pauses;
use farshore_core::waits::Wait;
use http::{Extensions, Method};
use jiff::Timestamp;
use object_store::aws::{AmazonS3, AwsAuthorizer};
use object_store::client::{HttpClient, HttpError, HttpRequest};
use object_store::signer::Signer;
use percent_encoding::utf8_percent_encode;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// No lock is set while the server's clock is further ahead of the local one.
const CLOCK_LEAD_MS_MAX: u64 = 86_400_000;

/// A prefix of an S3 bucket.
pub struct VersionedBucket {
    store: AmazonS3,
    http: HttpClient,
    server: Arc<Server>,
    url: BucketUrl,
    shards: ShardOptions,
    is_anonymous: bool,
    has_versions: AtomicBool,
    refused_bytes: AtomicU64,
}

impl VersionedBucket {
    /// Creates the client and obtains its credentials. Sends no request to the bucket.
    pub async fn connect(
        options: &BucketOptions,
        shards: ShardOptions,
        env: &Environment,
    ) -> Result<Self, ConnectError> {
        let mut server = Arc::<Server>::default();
        let layer = |transport: Transport| {
            server = transport.0.clone();
            transport
        };
        let Connected::S3(store, http) = connect_through(layer, false, options, env).await? else {
            return Err("only the object versions of S3 are supported".into());
        };
        server.needs_checksums.store(shards.lock.is_some(), Ordering::Relaxed);
        let is_anonymous = env.get("AWS_SKIP_SIGNATURE").is_some_and(|skip| skip != "false");
        Ok(VersionedBucket {
            store,
            http,
            server,
            url: options.url.clone(),
            shards,
            is_anonymous,
            has_versions: false.into(),
            refused_bytes: 0.into(),
        })
    }

    /// Records the version id that a read has returned. Unversioned buckets thus cost no extra requests.
    pub fn note_version(&self, id: Option<&str>) {
        self.has_versions.fetch_or(id.is_some_and(|id| id != "null"), Ordering::Relaxed);
    }

    /// Whether a read has shown that the bucket is versioned.
    pub fn has_versions(&self) -> bool {
        self.has_versions.load(Ordering::Relaxed)
    }

    /// Records the size of a version that the server has refused to delete.
    pub fn note_refused(&self, bytes: u64) {
        self.refused_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// The sum of those sizes since the last call.
    pub fn take_refused_bytes(&self) -> u64 {
        self.refused_bytes.swap(0, Ordering::Relaxed)
    }

    /// The clients for all other requests.
    pub fn clients(&self) -> (AmazonS3, HttpClient) {
        (self.store.clone(), self.http.clone())
    }

    /// The store's `lock` option.
    pub fn period(&self) -> Option<LockPeriod> {
        self.shards.lock
    }

    /// The server's time, by its last response.
    pub fn now_ms(&self) -> io::Result<u64> {
        self.server.now_ms().ok_or_else(|| self.error(&io::Error::other("its responses have no Date header")))
    }

    /// The time until which a shard that is needed now must be locked. `None` without locks.
    pub fn lock_until_ms(&self) -> io::Result<Option<u64>> {
        let Some(period) = self.active_period() else { return Ok(None) };
        Ok(Some(period.until_ms(self.checked_now_ms()?)))
    }

    /// Either clock alone can be wrong without making a lock longer.
    fn checked_now_ms(&self) -> io::Result<u64> {
        let now_ms = self.now_ms()?;
        let local = Timestamp::now();
        if now_ms.saturating_sub(CLOCK_LEAD_MS_MAX) as i64 <= local.as_millisecond() {
            return Ok(now_ms);
        }
        let server = timestamp(now_ms)?;
        let why = format!("its clock says {server:.0} and this machine's {local:.0}; correct the wrong one");
        Err(self.error(&io::Error::other(why)))
    }

    /// The request extensions that lock a new shard.
    pub fn lock_extensions(&self) -> io::Result<Extensions> {
        self.lock_until_ms()?.map_or(Ok(Extensions::new()), retain_until)
    }

    /// Whether a write keeps the version that it replaces.
    pub async fn is_versioning_enabled(&self) -> io::Result<bool> {
        Ok(element(&self.ask(Method::GET, None, "versioning=").await?, "Status") == Some("Enabled"))
    }

    /// Reads a range of a version. The range must not be empty or start past its end.
    pub async fn read(&self, name: &str, id: &str, range: Range<u64>) -> io::Result<Bytes> {
        let mut request = self.request(Method::GET, Some(name), &version_query(id)).await?;
        let range = format!("bytes={}-{}", range.start, range.end.saturating_sub(1));
        set_header(&mut request, "range", &range)?;
        self.send(request).await
    }

    /// The end of a version's lock in compliance mode, or 0 if it has none.
    pub async fn retention(&self, name: &str, id: &str) -> io::Result<u64> {
        let xml = match self.ask(Method::GET, Some(name), &format!("retention=&{}", version_query(id))).await
        {
            Err(why) if matches!(why.kind(), ErrorKind::NotFound | ErrorKind::InvalidInput) => return Ok(0),
            answer => answer?,
        };
        let until =
            if element(&xml, "Mode") == Some("COMPLIANCE") { element(&xml, "RetainUntilDate") } else { None };
        Ok(until
            .and_then(|text| text.parse::<Timestamp>().ok()?.as_millisecond().try_into().ok())
            .unwrap_or(0))
    }

    /// Locks a version in compliance mode. The server refuses to shorten a lock.
    pub async fn set_retention(&self, name: &str, id: &str, until_ms: u64) -> io::Result<()> {
        let mut request =
            self.request(Method::PUT, Some(name), &format!("retention=&{}", version_query(id))).await?;
        *request.body_mut() = format!(
            "<Retention xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"><Mode>COMPLIANCE</Mode>\
             <RetainUntilDate>{}</RetainUntilDate></Retention>",
            timestamp(until_ms)?
        )
        .into();
        self.send(request).await.map(drop)
    }

    /// Writes a new version, which is locked like a shard.
    pub async fn put(&self, name: &str, bytes: Bytes) -> io::Result<()> {
        self.put_with(name, bytes, self.lock_extensions()?).await
    }

    async fn put_with(&self, name: &str, bytes: Bytes, extensions: Extensions) -> io::Result<()> {
        let mut request = self.request(Method::PUT, Some(name), "").await?;
        (*request.body_mut(), *request.extensions_mut()) = (bytes.into(), extensions);
        self.send(request).await.map(drop)
    }

    /// Has the server copy a version of a shard to a new, current one.
    pub async fn copy(&self, name: &str, version: &Version) -> io::Result<()> {
        let mut request = self.request(Method::PUT, Some(name), "").await?;
        let source = format!("{}/{}?{}", self.url.bucket, self.path(name), version_query(&version.id));
        set_header(&mut request, "x-amz-copy-source", &source)?;
        set_header(&mut request, "content-length", "0")?;
        // Without it, some servers refuse a copy onto the same key.
        set_header(&mut request, "x-amz-metadata-directive", "REPLACE")?;
        if let Some(class) = self.shards.class.as_ref()
            && version.size >= Some(BUCKET_CLASS_BYTES_MIN)
        {
            set_header(&mut request, "x-amz-storage-class", class)?;
        }
        *request.extensions_mut() = self.lock_extensions()?;
        // A copy can fail after its status line was sent.
        let body = String::from_utf8_lossy(&self.send(request).await?).into_owned();
        if body.contains("<ETag>") { Ok(()) } else { Err(self.error(&io::Error::other(body))) }
    }

    /// Adds a delete marker.
    pub async fn hide(&self, name: &str) -> io::Result<()> {
        self.ask(Method::DELETE, Some(name), "").await.map(drop)
    }

    /// The period for which new shards are locked. `None` without the option, and with `lock=off`.
    pub fn active_period(&self) -> Option<LockPeriod> {
        self.period().filter(|period| !period.is_off())
    }

    /// Deletes a version or a marker. False if the server refuses, as it does for a locked version.
    pub async fn delete(&self, name: &str, id: &str) -> io::Result<bool> {
        match self.ask(Method::DELETE, Some(name), &version_query(id)).await {
            Err(why) if why.kind() == ErrorKind::NotFound => Ok(true),
            Err(why) if is_refusal(&why) => Ok(false),
            answer => answer.map(|_| true),
        }
    }

    fn key(&self, name: &str) -> String {
        if self.url.prefix.is_empty() { name.into() } else { format!("{}/{name}", self.url.prefix) }
    }

    fn path(&self, name: &str) -> String {
        // URL parsers resolve `.` and `..`, unless the slashes around them are escaped.
        let has_dots = name.split('/').any(|part| part == "." || part == "..");
        escaped(&self.key(name)).replace("%2F", if has_dots { "%2F" } else { "/" })
    }

    async fn ask(&self, method: Method, name: Option<&str>, query: &str) -> io::Result<String> {
        Ok(String::from_utf8_lossy(&self.send(self.request(method, name, query).await?).await?).into())
    }

    /// A request for an object, or for the bucket.
    async fn request(&self, method: Method, name: Option<&str>, query: &str) -> io::Result<HttpRequest> {
        if self.is_anonymous {
            return Err(self.error(&io::Error::other("object versions need credentials")));
        }
        // Only a signed URL shows how the library addresses the bucket.
        let root = self.store.signed_url(Method::GET, &"".into(), Duration::from_secs(1)).await;
        let root = root.map_err(|why| self.error(&io::Error::other(why)))?;
        let root = root.as_str().split('?').next().unwrap_or_default().trim_end_matches('/');
        let url =
            format!("{root}{}?{query}", name.map(|name| format!("/{}", self.path(name))).unwrap_or_default());
        let request = http::Request::builder().method(method).uri(url.trim_end_matches('?'));
        request.body(Bytes::new().into()).map_err(io::Error::other)
    }

    /// Retries while the server is unavailable. A refusal's status becomes the kind of the error.
    async fn send(&self, request: HttpRequest) -> io::Result<Bytes> {
        let began = Instant::now();
        let _wait = Wait::for_named(&format!("bucket {}", self.url));
        let mut pauses =
            Pauses::new(Duration::from_millis(100), Duration::from_millis(BUCKET_BACKOFF_MS_MAX));
        loop {
            match self.exchange(request.clone()).await {
                Ok(answer) => {
                    return answer.map_err(|answer| self.error(&io::Error::new(kind_of(&answer), answer)));
                }
                Err(why)
                    if failure::is_unavailable(&why)
                        && began.elapsed().as_millis() < BUCKET_RETRY_MS.into() => {}
                Err(why) => return Err(self.error(&io::Error::other(why))),
            }
            tokio::time::sleep(pauses.take()).await;
        }
    }

    async fn exchange(&self, mut request: HttpRequest) -> Result<Result<Bytes, Answer>, HttpError> {
        let credential = self.store.credentials().get_credential().await.map_err(permanent)?;
        // The transport signs it again for the bucket's region.
        AwsAuthorizer::new(&credential, "s3", "any").try_authorize(&mut request, None).map_err(permanent)?;
        let response = self.http.execute(request).await?;
        let status = response.status();
        let body = response.into_body().bytes().await.map_err(transient)?;
        Ok(if status.is_success() {
            Ok(body)
        } else {
            Err(Answer { status, body: String::from_utf8_lossy(&body).into() })
        })
    }

    fn error(&self, why: &io::Error) -> io::Error {
        io::Error::new(why.kind(), format!("bucket {}: {}", self.url, failure::describe(why)))
    }
}

fn kind_of(answer: &Answer) -> ErrorKind {
    match answer.status.as_u16() {
        401 | 403 => ErrorKind::PermissionDenied,
        404 => ErrorKind::NotFound,
        405 => ErrorKind::Unsupported,
        _ => ErrorKind::InvalidInput,
    }
}

/// Whether the server answered and said no.
fn is_refusal(error: &io::Error) -> bool {
    error.kind() != ErrorKind::Other
}

fn retain_until(until_ms: u64) -> io::Result<Extensions> {
    let mut extensions = Extensions::new();
    extensions.insert(RetainUntil(timestamp(until_ms)?));
    Ok(extensions)
}

fn timestamp(ms: u64) -> io::Result<Timestamp> {
    Timestamp::from_millisecond(ms as i64).map_err(io::Error::other)
}

fn set_header(request: &mut HttpRequest, name: &'static str, value: &str) -> io::Result<()> {
    request.headers_mut().insert(name, value.parse().map_err(io::Error::other)?);
    Ok(())
}

fn version_query(id: &str) -> String {
    format!("versionId={}", escaped(id))
}

fn escaped(text: &str) -> String {
    utf8_percent_encode(text, ESCAPED).to_string()
}
