//! A node's connection to its bucket.

use super::versions::Versions;
use farshore_bucket::environment::Environment;
use farshore_bucket::provider::{self, ConnectError, Connected};
pub use farshore_bucket::provider::{BucketOptions, BucketUrl, Provider};
use farshore_bucket::rclone;
use farshore_bucket::remote::Remote;
use farshore_bucket::versioned::VersionedBucket;
use farshore_core::limits::BUCKET_PART_BYTES;
use object_store::ObjectStore;
use std::sync::Arc;

/// The client of a bucket.
pub(super) struct Connection {
    pub store: Arc<dyn ObjectStore>,
    /// For S3, whose buckets may be versioned whether the operator wants it or not.
    pub versions: Option<Versions>,
    /// Also for S3.
    pub versioned: Option<Arc<VersionedBucket>>,
    /// Larger objects are uploaded in parts.
    pub part_bytes: usize,
    /// The storage class of data shards.
    pub class: Option<String>,
}

impl Connection {
    pub fn to(store: Arc<dyn ObjectStore>) -> Self {
        Connection { store, versions: None, versioned: None, part_bytes: BUCKET_PART_BYTES, class: None }
    }
}

/// A node's part of a store.
pub(super) struct Place {
    /// For messages.
    pub name: String,
    pub prefix: String,
}

impl From<BucketUrl> for Place {
    fn from(url: BucketUrl) -> Self {
        Place { name: format!("bucket {url}"), prefix: url.prefix }
    }
}

impl From<&Remote> for Place {
    fn from(remote: &Remote) -> Self {
        match remote {
            Remote::Bucket(options, _) => options.url.clone().into(),
            _ => Place { name: format!("store {remote}"), prefix: String::new() },
        }
    }
}

/// Creates the client and obtains its credentials. Sends no request to the bucket.
pub(super) async fn connect(remote: &Remote, env: &Environment) -> Result<Connection, ConnectError> {
    let (options, shards) = match remote {
        Remote::Bucket(options, shards) => (options, shards),
        Remote::Rclone(path) => {
            return Ok(Connection { part_bytes: usize::MAX, ..Connection::to(rclone::connect(path, env)) });
        }
        _ => return Err("nodes do not support this kind of store".into()),
    };
    let (connected, versioned) = if options.url.provider == Provider::S3 {
        let versioned = VersionedBucket::connect(options, shards.clone(), env).await?;
        let (store, http) = versioned.clients();
        (Connected::S3(store, http), Some(Arc::new(versioned)))
    } else {
        (provider::connect(options, env).await?, None)
    };
    let connection = match connected {
        Connected::S3(store, http) => Connection {
            versions: Some(Versions::new(store.clone(), http)),
            ..Connection::to(Arc::new(store))
        },
        Connected::Azure(store) => Connection::to(Arc::new(store)),
        Connected::Google(store) => Connection::to(Arc::new(store)),
    };
    Ok(Connection { class: shards.class.clone(), versioned, ..connection })
}
