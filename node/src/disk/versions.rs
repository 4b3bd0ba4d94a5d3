//! Deletes old object versions in versioned S3 buckets, which include all Backblaze B2 buckets.
//! There a plain DELETE only hides the object, and it is billed indefinitely. What the server refuses to
//! delete is left to `maintain::old_versions`.

use farshore_bucket::versioned::VersionedBucket;
use farshore_core::limits::{BUCKET_REQUEST_MS, BUCKET_VERSIONS_MAX};
use object_store::aws::AmazonS3;
use object_store::client::{HttpClient, HttpRequest, HttpRequestBody};
use object_store::path::Path;
use object_store::signer::{Method, SignedUrlOptions, Signer};
use object_store::{Error, GetOptions, ObjectStore, ObjectStoreExt};
use std::sync::Arc;
use std::time::Duration;

/// A signed request is valid for this long, which allows for as much clock skew as S3 itself does.
const SIGNED_FOR: Duration = Duration::from_millis(15 * 60_000 + BUCKET_REQUEST_MS);

/// Version handling for one bucket.
pub(super) struct Versions {
    store: AmazonS3,
    http: HttpClient,
    bucket: Arc<VersionedBucket>,
}

impl Versions {
    pub(crate) fn new(bucket: Arc<VersionedBucket>) -> Self {
        let (store, http) = bucket.clients();
        Versions { store, http, bucket }
    }

    /// Deletes an object version by version. False if a plain DELETE is still needed.
    pub(crate) async fn delete_all(&self, key: &Path) -> Result<bool, Error> {
        if !self.bucket.has_versions() {
            return Ok(false);
        }
        for _ in 0..BUCKET_VERSIONS_MAX {
            let meta = match self.store.head(key).await {
                Ok(meta) => meta,
                Err(Error::NotFound { .. }) => return Ok(true),
                Err(error) => return Err(error),
            };
            // Objects from before versioning was turned on have this version.
            if !self.delete(key, meta.version.as_deref().unwrap_or("null")).await? {
                self.bucket.note_refused(meta.size);
                break;
            }
        }
        Ok(false)
    }

    /// Deletes the version that has just been overwritten.
    pub(crate) async fn delete_replaced(&self, key: &Path, version: &str) -> Result<(), Error> {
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
            400 | 401 | 403 | 405 | 501 => Ok(false),
            _ => Err(generic(format!("deleting a version of {key} was answered with {status}"))),
        }
    }
}

fn generic(source: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Error {
    Error::Generic { store: "S3", source: source.into() }
}
