//! Tests that the stages run in parallel, on virtual time.

use super::*;
use crate::crypto::KdfParams;
use crate::files::{RealTarget, WriteMode};
use crate::{Backup, Client};
use farshore_core::host::{Compute, Host, Job, task};
use futures_util::future::join_all;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use tokio::time::sleep;

/// Sixteen processors, on which each job takes a tenth of a second.
struct Delayed(Arc<Semaphore>, Arc<AtomicUsize>);

impl Delayed {
    const WIDTH: usize = 16;

    /// The most jobs that ran at once since the last call.
    fn take_peak(&self) -> usize {
        self.1.swap(0, Relaxed)
    }
}

impl Compute for Delayed {
    fn submit(&self, job: Job) {
        let free = self.0.clone();
        let peak = self.1.clone();
        task::spawn(async move {
            let _processor = free.acquire().await;
            peak.fetch_max(Self::WIDTH - free.available_permits(), Relaxed);
            sleep(Duration::from_millis(100)).await;
            job();
        });
    }
    fn width(&self) -> usize {
        Self::WIDTH
    }
}

/// Backs up and restores so many files of one size.
async fn assert_twelve_jobs_at_once(files: usize, len: usize) {
    let tree = MemoryTree::new();
    let mut bytes = vec![0; files * len];
    blake3::Hasher::new().finalize_xof().fill(&mut bytes);
    let bytes = Bytes::from(bytes);
    (0..files).for_each(|n| tree.file(&format!("/{n:05}"), bytes.slice(n * len..(n + 1) * len)));
    let compute = Arc::new(Delayed(Arc::new(Semaphore::new(Delayed::WIDTH)), Arc::default()));
    let host = Host { compute: compute.clone(), ..host() };
    let cluster = MemoryCluster::new(3, 2);
    let client = Client::from_parts(host.clone(), cluster.clone(), cluster);
    let repository =
        client.create_repository("r", bench().ctx.repo.policy, "secret", KdfParams::CHEAPEST).await.unwrap();
    let backup = Backup::new(&repository, ["/"]).source(tree);

    // Verifying a pack takes all processors, and would hide a serial stage before it.
    backup.clone().options(|options| options.dry_run = true).run().await.unwrap();
    let sealing = compute.take_peak();
    backup.run().await.unwrap();
    let (snapshot, _) = repository.resolve(b"latest", &Default::default()).await.unwrap();
    let dir = tempfile::tempdir().unwrap();
    let target = RealTarget::open(&host, dir.path(), WriteMode::default()).await.unwrap();
    compute.take_peak();
    let restored = repository.restore(&snapshot, &Default::default(), &target, &Silent).await.unwrap();
    assert_eq!((restored.bytes, restored.problems), (bytes.len() as u64, 0));
    let restoring = compute.take_peak();
    assert!(sealing >= 12 && restoring >= 12, "{sealing} jobs in the backup, {restoring} in the restore");
}

#[tokio::test(start_paused = true)]
async fn one_large_file_uses_the_processors() {
    assert_twelve_jobs_at_once(1, 48 << 20).await;
}

#[tokio::test(start_paused = true)]
async fn files_of_a_few_chunks_use_the_processors() {
    assert_twelve_jobs_at_once(24, 2 << 20).await;
}

#[tokio::test(start_paused = true)]
async fn small_files_use_the_processors() {
    assert_twelve_jobs_at_once(2_000, 8 << 10).await;
}

/// A file server on which each listing takes a second. It records them.
struct Distant(Arc<MemoryTree>, Mutex<Vec<Vec<u8>>>);

#[async_trait]
impl Source for Distant {
    async fn stat(&self, path: &[u8]) -> io::Result<Stat> {
        self.0.stat(path).await
    }
    async fn list(&self, path: &[u8]) -> io::Result<Box<dyn Listing>> {
        self.1.lock().unwrap().push(path.to_vec());
        sleep(Duration::from_secs(1)).await;
        self.0.list(path).await
    }
    async fn list_ahead(&self, paths: &[Vec<u8>]) -> Vec<Option<Box<dyn Listing>>> {
        join_all(paths.iter().map(|path| self.list(path))).await.into_iter().map(io::Result::ok).collect()
    }
    async fn open(&self, path: &[u8], want: usize) -> io::Result<Opened> {
        self.0.open(path, want).await
    }
}

#[tokio::test(start_paused = true)]
async fn directories_are_listed_ahead_unless_they_are_excluded() {
    let mut bench = bench();
    let tree = &bench.tree;
    let source = Arc::new(Distant(bench.tree.clone(), Mutex::default()));
    ["/src", "/src/hung"].into_iter().for_each(|dir| tree.dir(dir));
    (0..200).for_each(|n| ["", "/inner"].into_iter().for_each(|below| tree.dir(&format!("/src/{n}{below}"))));
    bench.ctx.source = source.clone();
    bench.ctx.host.compute = Arc::new(Delayed(Arc::new(Semaphore::new(Delayed::WIDTH)), Arc::default()));
    let mut options = bench.options(SnapshotKind::Full, &["/src"]);
    options.rules.exclude.push(Exclude::exactly(b"/src/hung"));
    let began = Instant::now();
    assert_eq!(run(&bench.ctx, &options).await.unwrap().info.stats.dirs_new, 401);
    assert!(began.elapsed() < Duration::from_secs(20), "{:?}", began.elapsed());
    assert_eq!(source.1.lock().unwrap().len(), 401);
}
