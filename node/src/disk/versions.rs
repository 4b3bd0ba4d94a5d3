//! Deletes old object versions in versioned S3 buckets, which include all Backblaze B2 buckets.
//! There a plain DELETE only hides the object, and it is billed indefinitely.

use farshore_core::limits::{BUCKET_REQUEST_MS, BUCKET_VERSIONS_MAX};
use object_store::aws::AmazonS3;
use object_store::client::{HttpClient, HttpRequest, HttpRequestBody};
use object_store::path::Path;
use object_store::signer::{Method, SignedUrlOptions, Signer};
use object_store::{Error, GetOptions, ObjectStore, ObjectStoreExt};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// A signed request is valid for this long, which allows for as much clock skew as S3 itself does.
const SIGNED_FOR: Duration = Duration::from_millis(15 * 60_000 + BUCKET_REQUEST_MS);

/// Version handling for one bucket.
pub(super) struct Versions {
    store: AmazonS3,
    http: HttpClient,
    /// The server has returned a version id, so the bucket is versioned.
    seen: AtomicBool,
    /// The warning about undeletable versions has been logged.
    warned: AtomicBool,
}

impl Versions {
    pub fn new(store: AmazonS3, http: HttpClient) -> Self {
        Versions { store, http, seen: AtomicBool::new(false), warned: AtomicBool::new(false) }
    }

    /// Records the version id that a read returned. Unversioned buckets thus cost no extra
    /// requests.
    pub fn note(&self, version: Option<&str>) {
        if version.is_some_and(|version| version != "null") {
            self.seen.store(true, Ordering::Relaxed);
        }
    }

    pub fn are_kept(&self) -> bool {
        self.seen.load(Ordering::Relaxed)
    }

    /// Deletes an object version by version. False if a plain DELETE is still needed.
    pub async fn delete_all(&self, key: &Path) -> Result<bool, Error> {
        if !self.are_kept() {
            return Ok(false);
        }
        for _ in 0..BUCKET_VERSIONS_MAX {
            let version = match self.store.head(key).await {
                Ok(meta) => meta.version,
                Err(Error::NotFound { .. }) => return Ok(true),
                Err(error) => return Err(error),
            };
            // Objects from before versioning was turned on have this version.
            if !self.delete(key, version.as_deref().unwrap_or("null")).await? {
                break;
            }
        }
        Ok(false)
    }

    /// Deletes the version that has just been overwritten.
    pub async fn delete_replaced(&self, key: &Path, version: &str) -> Result<(), Error> {
        // A server without versions may ignore the id and delete the new object, so ask it first.
        let ask = GetOptions { version: Some(version.into()), head: true, ..GetOptions::default() };
        let is_kept = self.store.get_opts(key, ask).await?.meta.version.as_deref() == Some(version);
        if is_kept && self.store.head(key).await?.version.is_some_and(|newest| newest != version) {
            self.delete(key, version).await?;
        }
        Ok(())
    }

    /// False if the server refuses. That is how an operator keeps old versions on purpose.
    async fn delete(&self, key: &Path, version: &str) -> Result<bool, Error> {
        let query = SignedUrlOptions::new().with_query([("versionId", version)]);
        let url = self.store.signed_url_opts(Method::DELETE, key, SIGNED_FOR, &query).await?;
        let mut request = HttpRequest::new(HttpRequestBody::empty());
        *request.method_mut() = Method::DELETE;
        *request.uri_mut() = url.as_str().parse().map_err(generic)?;
        let status = self.http.execute(request).await.map_err(generic)?.status();
        match status.as_u16() {
            200..300 | 404 => Ok(true),
            400 | 401 | 403 | 405 | 501 => {
                if !self.warned.swap(true, Ordering::Relaxed) {
                    tracing::warn!(
                        %status,
                        "the bucket keeps old versions and refuses to delete them: they are paid for until a \
                         lifecycle rule expires them"
                    );
                }
                Ok(false)
            }
            _ => Err(generic(format!("deleting a version of {key} was answered with {status}"))),
        }
    }
}

fn generic(source: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Error {
    Error::Generic { store: "S3", source: source.into() }
}
