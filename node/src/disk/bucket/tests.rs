//! Bucket tests: in memory with fault injection, and on real servers that tests/buckets.py starts.

use crate::disk::bucket::BucketDisk;
use crate::disk::mount::Mount;
use crate::disk::provider::{BucketOptions, BucketUrl, Connection};
use crate::disk::{RealDisk, conformance::run};
use async_trait::async_trait;
use bytes::Bytes;
use farshore_core::host::{Disk, random, real::OsEntropy};
use farshore_core::limits::{BUCKET_PART_BYTES, BUCKET_SPACE_BYTES, SPOOL_BYTES};
use futures_util::stream::{BoxStream, StreamExt};
use object_store::client::{HttpError, HttpErrorKind};
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use std::collections::BTreeMap;
use std::future::Future;
use std::io::ErrorKind;
use std::sync::{Arc, Mutex};
use tokio::time::Instant;

pub(crate) const ME: &str = "node 1 of cluster 1";

/// A fault to inject.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Fault {
    /// It was removed, or another server answers under its name.
    Gone,
    /// The credentials are rejected.
    Denied,
    /// The server is overloaded.
    Busy,
    /// A self-hosted server is full.
    Full,
}

/// An in-memory bucket that counts requests and fails all of them while a fault is set.
#[derive(Clone, Debug)]
pub(crate) struct FaultyBucket {
    store: Arc<InMemory>,
    fault: Arc<Mutex<Option<Fault>>>,
    requests: Arc<Mutex<BTreeMap<&'static str, usize>>>,
}

impl FaultyBucket {
    pub(crate) fn new() -> Self {
        FaultyBucket { store: Arc::default(), fault: Arc::default(), requests: Arc::default() }
    }
    pub(crate) fn inject(&self, fault: Option<Fault>) {
        *self.fault.lock().unwrap() = fault;
    }
    /// Requests since the last call, by kind.
    pub(crate) fn take_requests(&self) -> BTreeMap<&'static str, usize> {
        std::mem::take(&mut self.requests.lock().unwrap())
    }
    pub(crate) async fn disk(&self) -> BucketDisk {
        let url = "s3://memory/some/prefix".parse().unwrap();
        claim(self.connection(), url, ME.into()).await.unwrap()
    }
    fn connection(&self) -> Connection {
        Connection::to(Arc::new(self.clone()))
    }
    fn count_request(&self, what: &'static str) -> Result<()> {
        *self.requests.lock().unwrap().entry(what).or_default() += 1;
        let path = String::new();
        let source = "in a test".into();
        match *self.fault.lock().unwrap() {
            None => Ok(()),
            Some(Fault::Gone) => Err(Error::NotFound { path, source }),
            Some(Fault::Denied) => Err(Error::PermissionDenied { path, source }),
            Some(Fault::Busy) => Err(Error::Generic {
                store: "test",
                source: HttpError::new(HttpErrorKind::Request, std::io::Error::other("503")).into(),
            }),
            Some(Fault::Full) => Err(Error::Generic {
                store: "test",
                source: std::io::Error::from(std::io::ErrorKind::StorageFull).into(),
            }),
        }
    }
}

impl std::fmt::Display for FaultyBucket {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a faulty bucket")
    }
}

#[async_trait]
impl ObjectStore for FaultyBucket {
    async fn put_opts(&self, at: &Path, payload: PutPayload, how: PutOptions) -> Result<PutResult> {
        self.count_request("put")?;
        self.store.put_opts(at, payload, how).await
    }
    async fn put_multipart_opts(
        &self,
        at: &Path,
        how: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.count_request("parts")?;
        self.store.put_multipart_opts(at, how).await
    }
    async fn get_opts(&self, at: &Path, how: GetOptions) -> Result<GetResult> {
        self.count_request(if how.head { "head" } else { "get" })?;
        self.store.get_opts(at, how).await
    }
    fn delete_stream(&self, at: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        match self.count_request("delete") {
            Ok(()) => self.store.delete_stream(at),
            Err(e) => futures_util::stream::iter([Err(e)]).boxed(),
        }
    }
    fn list(&self, below: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        match self.count_request("list") {
            Ok(()) => self.store.list(below),
            Err(e) => futures_util::stream::iter([Err(e)]).boxed(),
        }
    }
    async fn list_with_delimiter(&self, below: Option<&Path>) -> Result<ListResult> {
        self.count_request("list")?;
        self.store.list_with_delimiter(below).await
    }
    async fn copy_opts(&self, from: &Path, to: &Path, how: CopyOptions) -> Result<()> {
        self.count_request("copy")?;
        self.store.copy_opts(from, to, how).await
    }
}

/// The test servers, from a list of `url=endpoint`. Panics if there are none.
pub(crate) fn servers() -> Vec<BucketOptions> {
    let list = std::env::var("FARSHORE_TEST_BUCKETS").expect("tests/buckets.py starts servers and runs this");
    let servers: Vec<_> = list.split_whitespace().map(server).collect();
    assert!(!servers.is_empty(), "FARSHORE_TEST_BUCKETS names no server");
    servers
}

fn server(text: &str) -> BucketOptions {
    let (url, endpoint) = text.split_once('=').expect("url=endpoint");
    let endpoint = (!endpoint.is_empty()).then(|| endpoint.to_owned());
    BucketOptions { url: url.parse().unwrap(), endpoint, region: None, account: None, allow_http: true }
}

/// An unused prefix in a server's bucket.
pub(crate) fn fresh(server: &BucketOptions) -> BucketOptions {
    let prefix = format!("test/{:016x}", u64::from_le_bytes(random(&OsEntropy)));
    BucketOptions { url: BucketUrl { prefix, ..server.url.clone() }, ..server.clone() }
}

async fn claim(connection: Connection, url: BucketUrl, owner: String) -> std::io::Result<BucketDisk> {
    BucketDisk::new(connection, url.into()).claimed_by(owner).await
}

fn shared(disk: impl Disk + 'static) -> Arc<dyn Disk> {
    Arc::new(disk)
}

/// Runs the conformance suite. Its numbered disks are prefixes or in-memory buckets.
async fn conforms<F: Future<Output = BucketDisk>>(open: impl Fn(u32) -> F) {
    run(|number| {
        let opened = open(number);
        async { shared(opened.await) }
    })
    .await;
    // Mount at each directory that the suite's renames cross.
    for at in ["final", "d", "dir", "meta", "new/dir"] {
        let own = tempfile::tempdir().unwrap();
        let own = |number: u32| shared(RealDisk::new(own.path().join(number.to_string())));
        run(|number| {
            // Each mount point gets its own disks.
            let opened = open(number + 100 * (1 + at.len() as u32));
            let own = own(number);
            async move { shared(Mount::new(own, shared(opened.await), at, "tmp")) }
        })
        .await;
    }
}

#[tokio::test]
async fn a_bucket_in_memory_conforms() {
    let buckets = Mutex::new(BTreeMap::<u32, FaultyBucket>::new());
    let bucket = |n| buckets.lock().unwrap().entry(n).or_insert_with(FaultyBucket::new).clone();
    conforms(|n| {
        let bucket = bucket(n);
        async move { bucket.disk().await }
    })
    .await;
}

#[tokio::test]
#[ignore = "needs servers: tests/buckets.py"]
async fn ci_long_real_servers_conform() {
    for server in servers() {
        let base = fresh(&server);
        conforms(|n| {
            let mut options = base.clone();
            options.url.prefix += &format!("/{n}");
            async move { BucketDisk::open(&options, ME.into()).await.unwrap() }
        })
        .await;
    }
}

#[tokio::test]
#[ignore = "needs rclone: .ci/long stores"]
async fn ci_long_rclone_conforms() {
    let dir = tempfile::tempdir().unwrap();
    let env = farshore_bucket::environment::Environment::parse("RCLONE_CONFIG=/dev/null").unwrap();
    conforms(async |n| {
        let remote =
            farshore_bucket::remote::Remote::Rclone(format!(":local:{}/a [b]/{n}", dir.path().display()));
        BucketDisk::connect(&remote, &env).await.unwrap()
    })
    .await;
}

#[tokio::test]
async fn names_stay_below_the_prefix() {
    let disk = FaultyBucket::new().disk().await;
    for bad in ["", "/etc/passwd", "..", "a/../b", "./a", "a//b", "a/", "a\0b"] {
        assert_eq!(disk.create(bad).await.err().unwrap().kind(), ErrorKind::InvalidInput, "{bad:?}");
        assert!(disk.read(bad, 0, 1).await.is_err(), "{bad:?}");
        assert!(disk.len(bad).await.is_err(), "{bad:?}");
        assert!(disk.rename("ok", bad).await.is_err(), "{bad:?}");
        assert!(disk.remove(bad).await.is_err(), "{bad:?}");
        assert!(disk.write_slot(bad, 0, b"x").await.is_err(), "{bad:?}");
    }
    assert!(disk.list("..").await.is_err());
    assert!(disk.sync_dir("a/..").await.is_err());
}

async fn owned_by_one(open: impl AsyncFn(&str) -> std::io::Result<BucketDisk>) {
    let (one, two) = tokio::join!(open("node 1 of cluster 1"), open("node 2 of cluster 1"));
    let (won, lost) = match (one, two) {
        (Ok(_), Err(lost)) => ("node 1", lost.to_string()),
        (Err(lost), Ok(_)) => ("node 2", lost.to_string()),
        (one, two) => panic!("{:?} and {:?}", one.err(), two.err()),
    };
    assert!(lost.contains(&format!("belongs to {won} of cluster 1")), "{lost}");
    let disk = open(&format!("{won} of cluster 1")).await.unwrap();
    assert!(open(&format!("{won} of cluster 2")).await.is_err());
    assert_eq!(disk.list("").await.unwrap(), [""; 0], "the owner object is not listed");

    // Without the `owner` object, "not found" is not trusted and the prefix cannot be claimed.
    disk.write_slot("shards/here", 0, b"here").await.unwrap();
    assert_eq!(disk.len("shards/other").await.unwrap(), None);
    disk.remove("owner").await.unwrap();
    assert_eq!(disk.len("shards/other").await.unwrap_err().kind(), ErrorKind::Other);
    assert!(disk.space().await.is_err(), "a node that reports free space counts as up");
    let refused = open(&format!("{won} of cluster 1")).await.err().unwrap().to_string();
    assert!(refused.contains("holds `shards/` but no `owner`"), "{refused}");
    let mut note = disk.create("owner").await.unwrap();
    note.append(Bytes::from_static(b"node 3 of cluster 1\n")).await.unwrap();
    note.sync().await.unwrap();
    assert_eq!(disk.len("shards/other").await.unwrap_err().kind(), ErrorKind::PermissionDenied);
    assert_eq!(disk.len("shards/here").await.unwrap(), Some(4), "what is there is there");
    disk.write_slot("owner", 0, won.as_bytes()).await.unwrap();
    assert!(disk.space().await.is_ok(), "it is back");
}

#[tokio::test]
async fn a_prefix_belongs_to_one_node() {
    let store = FaultyBucket::new();
    let url: BucketUrl = "s3://memory/p".parse().unwrap();
    owned_by_one(async |owner| claim(store.connection(), url.clone(), owner.into()).await).await;
}

#[tokio::test]
#[ignore = "needs servers: tests/buckets.py"]
async fn ci_long_a_prefix_on_a_real_server_belongs_to_one_node() {
    for server in servers() {
        let options = fresh(&server);
        owned_by_one(async |owner| BucketDisk::open(&options, owner.into()).await).await;
    }
}

#[tokio::test]
#[ignore = "needs servers: tests/buckets.py"]
async fn ci_long_a_bucket_that_is_not_there_is_refused() {
    for server in servers() {
        let mut options = fresh(&server);
        options.url.bucket = "no-such-bucket".into();
        let refused = BucketDisk::open(&options, ME.into()).await.err().unwrap();
        assert_ne!(refused.kind(), ErrorKind::NotFound, "{refused}");
    }
}

#[tokio::test]
async fn a_failure_on_the_way_says_nothing_about_a_file() {
    let store = FaultyBucket::new();
    let disk = store.disk().await;
    disk.write_slot("shards/here", 0, b"here").await.unwrap();
    for fault in [Fault::Gone, Fault::Denied, Fault::Busy, Fault::Full] {
        store.inject(Some(fault));
        let all = [
            disk.read("shards/here", 0, 9).await.unwrap_err(),
            disk.open("shards/here", 9).await.unwrap_err(),
            disk.len("shards/here").await.unwrap_err(),
            disk.list("shards").await.unwrap_err(),
            disk.list_sized("shards").await.unwrap_err(),
            disk.remove("shards/here").await.unwrap_err(),
            disk.rename("shards/here", "shards/there").await.unwrap_err(),
            disk.write_slot("shards/here", 0, b"h").await.unwrap_err(),
        ];
        for error in all {
            let kinds = match fault {
                Fault::Gone | Fault::Busy => [ErrorKind::Other; 2],
                Fault::Denied => [ErrorKind::PermissionDenied; 2],
                Fault::Full => [ErrorKind::StorageFull; 2],
            };
            assert!(kinds.contains(&error.kind()), "{fault:?}: {error:?}");
            assert_eq!(error.raw_os_error(), None, "no bad sector");
        }
    }
    store.inject(None);
    assert_eq!(disk.read("shards/here", 0, 9).await.unwrap(), b"here"[..]);
}

/// Writes an object of several parts, in pieces that do not align with them.
async fn large_object(disk: &dyn Disk) {
    let piece = Bytes::from((0..999_983u32).map(|i| (i % 251) as u8).collect::<Vec<_>>());
    let len = BUCKET_PART_BYTES as u64 * 2 + 1_000_000;
    let mut file = disk.create("large").await.unwrap();
    let mut left = len;
    while left > 0 {
        let take = left.min(piece.len() as u64);
        file.append(piece.slice(..take as usize)).await.unwrap();
        left -= take;
    }
    assert_eq!(disk.len("large").await.unwrap(), None, "it appears when it is whole");
    file.sync().await.unwrap();
    assert_eq!(disk.len("large").await.unwrap(), Some(len));
    for at in [0, BUCKET_PART_BYTES as u64 - 7, BUCKET_PART_BYTES as u64 * 2 - 7, len - 10] {
        let bytes = disk.read("large", at, 14).await.unwrap();
        assert_eq!(bytes.len() as u64, 14.min(len - at));
        for (i, byte) in bytes.iter().enumerate() {
            assert_eq!(
                *byte,
                ((at + i as u64) % 999_983 % 251) as u8,
                "byte {} of the object",
                at + i as u64
            );
        }
    }
}

#[tokio::test]
async fn a_large_object_is_put_together_from_parts() {
    let store = FaultyBucket::new();
    large_object(&store.disk().await).await;
    assert_eq!(store.take_requests().get("parts"), Some(&1));
}

#[tokio::test]
#[ignore = "needs servers: tests/buckets.py"]
async fn ci_long_real_servers_put_large_objects_together_from_parts() {
    for server in servers() {
        // The GCS emulator does not support multipart uploads.
        if !server.url.to_string().starts_with("gs:") {
            large_object(&BucketDisk::open(&fresh(&server), ME.into()).await.unwrap()).await;
        }
    }
}

#[tokio::test]
async fn what_is_being_written_reaches_the_bucket_only_when_it_is_whole() {
    let own = tempfile::tempdir().unwrap();
    let store = FaultyBucket::new();
    let mount =
        Mount::new(shared(RealDisk::new(own.path())), shared(store.disk().await), "shards", "shards/tmp");
    store.take_requests();
    let mut file = mount.create("shards/tmp/x").await.unwrap();
    file.append(Bytes::from_static(b"whole")).await.unwrap();
    assert_eq!(mount.list("shards/tmp").await.unwrap(), ["x"]);
    mount.create("identity").await.unwrap();
    assert_eq!(store.take_requests(), BTreeMap::new());
    farshore_core::host::publish(&mount, file, "shards/tmp/x", "shards/ab/x").await.unwrap();
    assert_eq!(store.take_requests(), BTreeMap::from([("put", 1)]));
    assert_eq!(mount.list_sized("shards/ab").await.unwrap(), [("x".to_owned(), Some(5))]);
    assert!(mount.list("shards/tmp").await.unwrap().is_empty());
    assert!(std::path::Path::new(&own.path().join("identity")).exists());

    // A file that cannot be uploaded remains a temp file.
    let mut file = mount.create("shards/tmp/y").await.unwrap();
    file.append(Bytes::from_static(b"whole")).await.unwrap();
    store.inject(Some(Fault::Busy));
    assert!(farshore_core::host::publish(&mount, file, "shards/tmp/y", "shards/ab/y").await.is_err());
    store.inject(None);
    assert_eq!(mount.len("shards/ab/y").await.unwrap(), None);
    assert_eq!(mount.list("shards/tmp").await.unwrap(), ["y"]);
}

/// A small local disk must not make a bucket node count as full and get drained.
#[tokio::test]
async fn a_small_local_disk_does_not_make_a_bucket_full() {
    let dir = tempfile::tempdir().unwrap();
    let own = RealDisk::new(dir.path());
    let mount =
        Mount::new(shared(own.clone()), shared(FaultyBucket::new().disk().await), "shards", "shards/tmp");
    let free = own.space().await.unwrap().free;
    let keep = |bytes| *own.root().catalogue_reserve.lock().unwrap() = Some((Instant::now(), bytes));
    keep(free.saturating_sub(SPOOL_BYTES / 2));
    assert!(mount.space().await.unwrap().free < SPOOL_BYTES, "limited by the spool");
    assert_eq!(mount.room().await.unwrap(), BUCKET_SPACE_BYTES);
    keep(u64::MAX);
    assert_eq!(mount.room().await.unwrap(), 0, "nothing can be spooled");
}
