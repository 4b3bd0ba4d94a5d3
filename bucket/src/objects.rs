//! A user's bucket: lists, reads, writes and deletes objects by their exact keys.

use crate::environment::Environment;
use crate::exact::{ExactKeys, Extra, Learned, path_of};
use crate::failure;
use crate::headers::{Dialect, UNSAVED};
use crate::listing::Page;
use crate::provider::{BucketOptions, Connected, Provider, connect_through};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, TryFutureExt};
use http::{Extensions, HeaderMap, HeaderName, HeaderValue};
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::multipart::MultipartStore;
use object_store::{
    Error, GetOptions, MultipartUpload, ObjectMeta, ObjectStore, ObjectStoreExt, PutMultipartOptions,
    PutOptions,
};
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

/// Attempts at a read whose body keeps breaking off.
const BODY_ATTEMPTS: usize = 4;
/// After this many requests in a row have run out of retries, the server counts as gone. Otherwise
/// each remaining object would wait for its own retries.
const FAILURES_MAX: u32 = 128;
/// Starts a weak ETag, which never satisfies `If-Match`.
const WEAK: &str = "W/";

/// An object's headers by their lower-case names. User metadata is named `meta.NAME`.
pub type Headers = BTreeMap<String, String>;

/// What an object had and no restore brings back, such as `tags`, if the header stands for that.
pub fn unsaved(header: &str) -> Option<&str> {
    header.strip_prefix(UNSAVED)
}

/// One version of an object.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Object {
    /// Length in bytes.
    pub size: u64,
    /// Its ETag, which pins further reads to this version. Time and size stand in for a weak or
    /// missing one.
    pub etag: Option<String>,
    /// Its content type, cache headers and user metadata.
    pub headers: Headers,
}

trait Store: ObjectStore + PaginatedListStore + MultipartStore {}
impl<T: ObjectStore + PaginatedListStore + MultipartStore> Store for T {}

/// A bucket or container. Cheap to clone.
#[derive(Clone)]
pub struct Bucket {
    store: Arc<dyn Store>,
    provider: Provider,
    learned: Arc<Learned>,
    /// Consecutive requests that ran out of retries.
    failures: Arc<AtomicU32>,
}

impl Bucket {
    /// Like [`Bucket::connect`], with options that override `env`. Their prefix is ignored.
    pub fn connect_with(options: BucketOptions, env: Environment) -> BoxFuture<'static, io::Result<Self>> {
        Box::pin(async move {
            let provider = options.url.provider;
            let learned = Arc::<Learned>::default();
            let layer = |transport| ExactKeys { provider, learned: learned.clone(), transport };
            let connected = connect_through(layer, true, &options, &env).await;
            let store: Arc<dyn Store> = match connected.map_err(io::Error::other)? {
                Connected::S3(store, _) => Arc::new(store),
                Connected::Azure(store) => {
                    learned.azure.get_or_init(|| store.credentials().clone());
                    Arc::new(store)
                }
                Connected::Google(store) => Arc::new(store),
            };
            Ok(Bucket { store, provider, learned, failures: Arc::default() })
        })
    }

    /// Lists one page of the keys that start with `prefix`, of at most `limit` if that is given.
    pub async fn list(&self, prefix: &str, token: Option<String>, limit: Option<usize>) -> io::Result<Page> {
        self.page(prefix, Extra::ListObjects, token, limit).await
    }

    async fn page(
        &self,
        prefix: &str,
        what: Extra,
        page_token: Option<String>,
        max_keys: Option<usize>,
    ) -> io::Result<Page> {
        let options =
            PaginatedListOptions { page_token, max_keys, extensions: extra(what), ..Default::default() };
        let listed = self.store.list_paginated(Some(prefix).filter(|prefix| !prefix.is_empty()), options);
        let mut listed = self.call(listed).await?;
        listed.result.extensions.remove().ok_or_else(|| io::Error::other("the server sent no listing"))
    }

    /// Reads the headers of an object.
    pub async fn head(&self, key: &str) -> io::Result<Object> {
        Ok(self.get(key, GetOptions { head: true, ..GetOptions::default() }, 0).await?.0)
    }

    /// Reads an object whole, or no byte of it if it is longer than `len_max`.
    pub async fn read_small(&self, key: &str, len_max: u64) -> io::Result<(Object, Bytes)> {
        self.get(key, GetOptions::default(), len_max).await
    }

    /// Reads a range, which may reach past the end. With `etag`, fails if the object has changed.
    pub async fn read(
        &self,
        key: &str,
        range: Range<u64>,
        etag: Option<String>,
    ) -> io::Result<(Object, Bytes)> {
        let pinned = etag.clone();
        let if_match = etag.filter(|etag| !etag.starts_with(WEAK));
        let options = GetOptions { range: Some(range.into()), if_match, ..GetOptions::default() };
        match self.get(key, options, u64::MAX).await {
            // Not every server evaluates If-Match.
            Ok((object, _)) if pinned.is_some() && object.etag != pinned => Err(changed()),
            Err(error) if pinned.is_some() && error.kind() == ErrorKind::NotFound => Err(changed()),
            read => read,
        }
    }

    fn get<'a>(
        &'a self,
        key: &'a str,
        mut options: GetOptions,
        len_max: u64,
    ) -> BoxFuture<'a, io::Result<(Object, Bytes)>> {
        options.extensions = extra(Extra::Read);
        Box::pin(async move {
            let path = path_of(key);
            let mut attempt = 0;
            loop {
                let mut found = self.call(self.store.get_opts(&path, options.clone())).await?;
                let headers =
                    self.dialect().read(&found.extensions.remove::<HeaderMap>().unwrap_or_default());
                let object = Object { size: found.meta.size, etag: Some(version_of(&found.meta)), headers };
                let len = found.range.end - found.range.start;
                if options.head || len > len_max {
                    return Ok((object, Bytes::new()));
                }
                attempt += 1;
                match found.bytes().await {
                    Ok(bytes) if bytes.len() as u64 == len => return Ok((object, bytes)),
                    _ if attempt < BODY_ATTEMPTS => {}
                    Ok(_) => return Err(io::Error::other("the server sent only a part of it")),
                    Err(error) => return Err(describe(&error)),
                }
            }
        })
    }

    /// Splits headers into those that this provider can store, and the names of the others.
    pub fn storable(&self, headers: Headers) -> (Headers, Vec<String>) {
        let fits = |(name, value): &(String, String)| self.header_for(name, value).is_some();
        let (kept, lost): (Headers, Headers) = headers.into_iter().partition(fits);
        (kept, lost.into_keys().collect())
    }

    /// The name of a header that an object lacks, has in excess or has with another value. The
    /// server's defaults do not count. `wanted` must be [storable](Self::storable).
    pub fn differing_header(&self, wanted: &Headers, found: &Headers) -> Option<String> {
        self.dialect().difference(wanted, found)
    }

    fn dialect(&self) -> Dialect {
        match self.provider {
            Provider::S3 => self.learned.dialect.get().copied().unwrap_or(Dialect::Compatible),
            Provider::Azure => Dialect::Azure,
            Provider::Google => Dialect::Google,
        }
    }

    fn header_for(&self, name: &str, value: &str) -> Option<(HeaderName, HeaderValue)> {
        let prefix = match self.provider {
            Provider::S3 => "x-amz-meta-",
            Provider::Azure => "x-ms-meta-",
            Provider::Google => "x-goog-meta-",
        };
        self.dialect().write(prefix, name, value)
    }

    fn sending(&self, headers: &Headers) -> Extensions {
        extra(Extra::Headers(
            headers.iter().filter_map(|(name, value)| self.header_for(name, value)).collect(),
        ))
    }

    /// Writes an object in one request. The headers must be [storable](Self::storable).
    pub async fn put(&self, key: &str, bytes: Vec<Bytes>, headers: &Headers) -> io::Result<()> {
        let options = PutOptions { extensions: self.sending(headers), ..PutOptions::default() };
        self.call(self.store.put_opts(&path_of(key), bytes.into_iter().collect(), options)).await.map(drop)
    }

    /// Starts a multipart upload, after aborting those that a killed process left for this key.
    pub async fn start_upload(&self, key: &str, headers: &Headers) -> io::Result<Upload> {
        let path = path_of(key);
        // Azure discards uncommitted blocks by itself.
        if self.provider != Provider::Azure
            && let Err(error) = self.abort_uploads(key).await
        {
            tracing::info!(%error, key, "cannot look for unfinished uploads");
        }
        let options =
            PutMultipartOptions { extensions: self.sending(headers), ..PutMultipartOptions::default() };
        Ok(Upload(self.call(self.store.put_multipart_opts(&path, options)).await?))
    }

    async fn abort_uploads(&self, key: &str) -> io::Result<()> {
        for upload in self.page(key, Extra::ListUploads, None, None).await?.objects {
            if upload.key == key {
                self.call(self.store.abort_multipart(&path_of(key), &upload.tag)).await?;
            }
        }
        Ok(())
    }

    /// Deletes an object, if it exists.
    pub async fn delete(&self, key: &str) -> io::Result<()> {
        let path = path_of(key);
        let deleted = if self.provider == Provider::Azure {
            let options = PutOptions { extensions: extra(Extra::Delete), ..PutOptions::default() };
            self.call(self.store.put_opts(&path, Bytes::new().into(), options)).await.map(drop)
        } else {
            self.call(self.store.delete(&path)).await
        };
        deleted.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
    }

    /// Makes a request, unless the server counts as gone.
    async fn call<T>(&self, request: impl Future<Output = Result<T, Error>>) -> io::Result<T> {
        if self.failures.load(Ordering::Relaxed) >= FAILURES_MAX {
            return Err(io::Error::other("the server has stopped answering"));
        }
        let result = request.await;
        if result.as_ref().is_err_and(|error| failure::is_unavailable(error)) {
            self.failures.fetch_add(1, Ordering::Relaxed);
        } else {
            self.failures.store(0, Ordering::Relaxed);
        }
        result.map_err(|error| describe(&error))
    }
}

/// A multipart upload. Its parts are billed until it is completed or aborted.
pub struct Upload(Box<dyn MultipartUpload>);

impl Upload {
    /// Sends the next part. Several may be in flight.
    pub fn put_part(&mut self, bytes: Vec<Bytes>) -> BoxFuture<'static, io::Result<()>> {
        self.0.put_part(bytes.into_iter().collect()).map_err(|error| describe(&error)).boxed()
    }
    /// Makes the object visible, once every part is sent.
    pub async fn complete(&mut self) -> io::Result<()> {
        self.0.complete().await.map(drop).map_err(|error| describe(&error))
    }
    /// Discards the parts.
    pub async fn abort(&mut self) -> io::Result<()> {
        self.0.abort().await.map_err(|error| describe(&error))
    }
}

fn extra(extra: Extra) -> Extensions {
    let mut extensions = Extensions::new();
    extensions.insert(extra);
    extensions
}

/// A strong ETag, or a weak one that also covers the object's time and size.
fn version_of(meta: &ObjectMeta) -> String {
    match meta.e_tag.as_deref().unwrap_or_default() {
        etag if etag.starts_with(WEAK) || etag.trim_matches('"').is_empty() => {
            format!("{WEAK}{etag} {} {}", meta.last_modified.timestamp(), meta.size)
        }
        strong => strong.into(),
    }
}

fn changed() -> io::Error {
    io::Error::other("it changed while it was read")
}

/// The library's text quotes the server's XML, and nothing else has its error code.
fn describe(error: &Error) -> io::Error {
    let kind = match (error, failure::element(&error.to_string(), "Code")) {
        (_, Some("InvalidObjectState" | "BlobArchived")) => {
            return io::Error::other("it is archived; bring it back to an online storage class first");
        }
        (Error::Precondition { .. }, _) => return changed(),
        (Error::NotFound { .. }, None | Some("NoSuchKey" | "BlobNotFound")) => ErrorKind::NotFound,
        (Error::PermissionDenied { .. } | Error::Unauthenticated { .. }, _) | (_, Some("AccessDenied")) => {
            ErrorKind::PermissionDenied
        }
        _ => ErrorKind::Other,
    };
    io::Error::new(kind, failure::describe(error))
}
