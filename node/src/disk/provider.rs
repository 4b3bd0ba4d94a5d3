//! A node's connection to its bucket.

use super::versions::Versions;
use farshore_bucket::environment::Environment;
use farshore_bucket::provider::{self, ConnectError, Connected};
pub use farshore_bucket::provider::{BucketOptions, BucketUrl, Provider};
use farshore_bucket::rclone::Rclone;
use farshore_bucket::remote::Remote;
use farshore_bucket::sftp::Sftp;
use farshore_bucket::versioned::VersionedBucket;
use farshore_core::limits::{BUCKET_CONNECTIONS, BUCKET_PART_BYTES, RCLONE_CONNECTIONS};
use farshore_core::transfer::{Queue, Scheduler};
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
    pub listing: Listing,
    pub queue: Queue,
}

/// How a store lists everything below a directory.
#[derive(Clone)]
pub(super) enum Listing {
    Recursive,
    ByDirectory,
    /// It depends on the remote.
    OfRclone(Rclone),
}

impl Listing {
    pub(crate) async fn is_recursive(&self) -> object_store::Result<bool> {
        match self {
            Listing::Recursive => Ok(true),
            Listing::ByDirectory => Ok(false),
            Listing::OfRclone(rclone) => rclone.lists_recursively().await,
        }
    }
}

impl Connection {
    pub(crate) fn to(store: Arc<dyn ObjectStore>) -> Self {
        let queue = Arc::<Scheduler>::default().queue("", BUCKET_CONNECTIONS);
        Connection {
            store,
            queue,
            listing: Listing::Recursive,
            versions: None,
            versioned: None,
            part_bytes: BUCKET_PART_BYTES,
            class: None,
        }
    }
}

/// A node's part of a store.
#[derive(Clone)]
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
            Remote::Sftp(_) => Place { name: format!("store {remote}"), prefix: String::new() },
            _ => Place { name: format!("store {remote}"), prefix: split_node(&remote.to_string()).1.into() },
        }
    }
}

/// Splits an address into the store and the directory that `setup` gives each of its nodes, if it has one.
fn split_node(address: &str) -> (&str, &str) {
    let (store, last) = address.split_at(address.rfind(['/', ':']).map_or(0, |at| at + 1));
    let is_node = last.strip_prefix("node").is_some_and(|number| number.parse::<u16>().is_ok());
    let (store, node) =
        if is_node && (store.ends_with('/') || !store.contains('/')) { (store, last) } else { (address, "") };
    (store.strip_suffix('/').filter(|store| !store.ends_with(':')).unwrap_or(store), node)
}

/// Creates the client and obtains its credentials. Sends no request to the bucket.
pub(super) async fn connect(remote: &Remote, env: &Environment) -> Result<Connection, ConnectError> {
    let (options, shards) = match remote {
        Remote::Bucket(options, shards) => (options, shards),
        Remote::Rclone(path) => {
            let store = split_node(path).0;
            let rclone = Rclone::shared(store, env);
            let queue = Scheduler::of_process().queue(store, RCLONE_CONNECTIONS);
            return Ok(Connection {
                part_bytes: usize::MAX,
                queue,
                listing: Listing::OfRclone(rclone.clone()),
                ..Connection::to(Arc::new(rclone))
            });
        }
        Remote::Sftp(address) => {
            let queue = Scheduler::of_process().queue(split_node(&remote.to_string()).0, RCLONE_CONNECTIONS);
            let connection = Connection::to(Arc::new(Sftp::new(address)));
            return Ok(Connection {
                part_bytes: usize::MAX,
                queue,
                listing: Listing::ByDirectory,
                ..connection
            });
        }
    };
    let (connected, versioned) = if options.url.provider == Provider::S3 {
        let versioned = VersionedBucket::connect(options, shards.clone(), env).await?;
        let (store, http) = versioned.clients();
        (Connected::S3(store, http), Some(Arc::new(versioned)))
    } else {
        (provider::connect(options, env).await?, None)
    };
    let connection = match connected {
        Connected::S3(store, _) => {
            Connection { versions: versioned.clone().map(Versions::new), ..Connection::to(Arc::new(store)) }
        }
        Connected::Azure(store) => Connection::to(Arc::new(store)),
        Connected::Google(store) => Connection::to(Arc::new(store)),
    };
    let url = options.url.to_string();
    let server = options.endpoint.as_deref().or(env.s3_endpoint());
    let store = format!("{} {server:?} {:?}", split_node(&url).0, options.account);
    let queue = Scheduler::of_process().queue(&store, BUCKET_CONNECTIONS);
    Ok(Connection { class: shards.class.clone(), versioned, queue, ..connection })
}

#[test]
fn the_nodes_of_a_store_share_its_address() {
    assert_eq!(
        ["r:x/node1", "r:node1", "r:/node1"].map(split_node),
        ["r:x", "r:", "r:/"].map(|store| (store, "node1"))
    );
    assert!(
        ["r:x", "r:", "r:/", "r:x/nodes", "r:x/y:node1"].iter().all(|whole| split_node(whole) == (whole, ""))
    );
}
