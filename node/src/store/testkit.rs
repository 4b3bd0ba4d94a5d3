//! Test shards and test backends for the shard store.
#![expect(clippy::disallowed_methods, reason = "looks behind the store's back")]

use super::*;
use crate::disk::RealDisk;
use crate::disk::bucket::BucketDisk;
use crate::disk::bucket::tests::{FaultyBucket, ME, fresh, servers};
use crate::disk::mount::Mount;
use crate::disk::provider::BucketOptions;
use crate::kv::RealKv;
use bytes::Bytes;
use farshore_core::erasure::Scheme;
use farshore_core::host::Disk;
use farshore_core::host::real::{OsEntropy, Processors, SystemClock, TcpNet};
use farshore_core::id::{PackId, RepoId, SessionId};
use farshore_core::shard::{PackInfo, ShardHeader, ShardRange, hash_shard};

pub const CLUSTER: ClusterId = ClusterId([7; 16]);
pub const LARGE: StoreOptions = StoreOptions { capacity: 1 << 30, reserve: 0 };

/// Where a test stores its shards.
#[derive(Clone)]
pub enum Backend {
    Directory,
    Bucket,
    Server(BucketOptions),
}

impl Backend {
    pub fn servers() -> Vec<Backend> {
        servers().into_iter().map(Backend::Server).collect()
    }
}

/// A data directory and a shard backend, on which one store at a time can be opened.
pub struct Bench {
    pub dir: tempfile::TempDir,
    /// The disk that the store uses.
    pub disk: Arc<dyn Disk>,
    /// Direct access to the backend, bypassing the store.
    raw: Arc<dyn Disk>,
}

impl Bench {
    pub async fn new(backend: &Backend) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let own: Arc<dyn Disk> = Arc::new(RealDisk::new(dir.path()));
        match backend {
            Backend::Directory => Bench { dir, disk: own.clone(), raw: own },
            Backend::Bucket => Self::on_bucket(dir, own, FaultyBucket::new().disk().await),
            Backend::Server(server) => {
                Self::on_bucket(dir, own, BucketDisk::open(&fresh(server), ME.into()).await.unwrap())
            }
        }
    }
    pub fn on_bucket(dir: tempfile::TempDir, own: Arc<dyn Disk>, bucket: BucketDisk) -> Self {
        let raw = Arc::new(bucket);
        Bench { dir, disk: Arc::new(Mount::new(own, raw.clone(), SHARDS_DIR, TEMP_DIR)), raw }
    }
    pub async fn directory() -> Self {
        Self::new(&Backend::Directory).await
    }
    pub fn host(&self, disk: Arc<dyn Disk>) -> Host {
        Host {
            disk,
            kv: Arc::new(RealKv::new(self.dir.path())),
            net: Arc::new(TcpNet),
            clock: Arc::new(SystemClock),
            entropy: Arc::new(OsEntropy),
            compute: Arc::new(Processors::new()),
        }
    }
    pub async fn open_with(&self, options: StoreOptions) -> (Arc<ShardStore>, ReconcileReport) {
        ShardStore::open(&self.host(self.disk.clone()), CLUSTER, options).await.unwrap()
    }
    pub async fn open(&self) -> (Arc<ShardStore>, ReconcileReport) {
        self.open_with(LARGE).await
    }
    pub fn temps(&self) -> usize {
        std::fs::read_dir(self.dir.path().join(TEMP_DIR)).map_or(0, Iterator::count)
    }
    pub async fn bytes(&self, id: ShardId) -> Vec<u8> {
        self.raw.read(&file_name(id), 0, 1 << 30).await.unwrap().to_vec()
    }
    pub async fn overwrite(&self, id: ShardId, bytes: &[u8]) {
        self.write(&file_name(id), bytes).await;
    }
    pub async fn write(&self, name: &str, bytes: &[u8]) {
        let mut file = self.raw.create(name).await.unwrap();
        file.append(Bytes::copy_from_slice(bytes)).await.unwrap();
        file.sync().await.unwrap();
    }
    pub async fn lose(&self, id: ShardId) {
        self.raw.remove(&file_name(id)).await.unwrap();
    }
    pub async fn has(&self, id: ShardId) -> bool {
        self.raw.len(&file_name(id)).await.unwrap().is_some()
    }
}

/// Runs each of these tests on every backend.
macro_rules! on_every_backend {
    ($($test:ident)*) => {$(
        mod $test {
            use super::Backend;
            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn in_a_directory() {
                super::$test(Backend::Directory).await;
            }
            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn in_a_bucket() {
                super::$test(Backend::Bucket).await;
            }
            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            #[ignore = "needs servers: tests/buckets.py"]
            async fn ci_long_in_real_buckets() {
                for server in Backend::servers() {
                    super::$test(server).await;
                }
            }
        }
    )*};
}
pub(super) use on_every_backend;

/// A shard whose payload is derived from `seed`.
pub fn shard(seed: u8, pack_len: u64, k: u8) -> (ShardHeader, Vec<u8>) {
    let info = PackInfo {
        cluster: CLUSTER,
        repo: RepoId([2; 16]),
        pack: PackId([seed; 32]),
        pack_len,
        scheme: Scheme::new(k, 2, 2).unwrap(),
    };
    let len = info.scheme.shard_len(pack_len) as usize;
    let payload: Vec<u8> = (0..len).map(|i| (i * 31 % 251) as u8 ^ seed).collect();
    let hash = hash_shard(info.shard(1), &payload).0;
    (info.header(1, hash), payload)
}

pub async fn put(
    store: &Arc<ShardStore>,
    header: &ShardHeader,
    payload: &[u8],
) -> Result<ShardHash, StoreError> {
    let mut put = store.begin_put(header.clone(), Some(SessionId([5; 16]))).await?;
    for piece in payload.chunks(100_000) {
        put.write(Bytes::copy_from_slice(piece)).await?;
    }
    put.finish().await
}

pub async fn get(store: &Arc<ShardStore>, header: &ShardHeader) -> Result<Vec<u8>, StoreError> {
    let whole = ShardRange { offset: 0, len: header.payload_len };
    let (sums, pieces) = store.get_blocks(header.id, header.hash, &[whole]).await?;
    assert_eq!(sums.root(header.id), header.hash);
    Ok(pieces.into_iter().flat_map(|(_, bytes)| bytes).collect())
}

pub async fn remove(store: &Arc<ShardStore>, id: ShardId) -> Result<(), StoreError> {
    store.remove(store.hold([id]).await).await.failed
}

/// Waits until dropped puts have been cleaned up.
pub async fn wait_for_cleanup(bench: &Bench, store: &ShardStore) {
    let began = tokio::time::Instant::now();
    while began.elapsed() < farshore_core::testing::HANG_LIMIT {
        if bench.temps() == 0 && store.stats().reserved == 0 {
            return;
        }
        tokio::time::sleep(std::time::Duration::from_millis(2)).await;
    }
    panic!("{} temp files and {} reserved bytes stay", bench.temps(), store.stats().reserved);
}
