//! Fault injection: a crash at any call, or a disk or bucket that fails, disappears or returns,
//! must not lose a shard.
#![expect(clippy::disallowed_methods, reason = "damage is done behind the store's back")]

use crate::disk::RealDisk;
use crate::disk::bucket::tests::{Fault, FaultyBucket};
use crate::kv::RealKv;
use crate::store::testkit::*;
use crate::store::*;
use async_trait::async_trait;
use bytes::Bytes;
use farshore_core::host::{Disk, DiskFile, KvFactory, Space};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

on_every_backend! {
    a_process_that_dies_anywhere_leaves_the_shard_whole_or_absent
    a_bad_sector_in_a_header_does_not_keep_the_node_from_starting
    names_that_a_killed_process_left_are_made_durable_before_they_are_acknowledged
    a_put_that_fails_after_its_rename_leaves_nothing_unknown
    verify_accepts_a_half_published_shard_only_after_a_directory_sync
}

/// A disk that fails permanently from its n-th call on. A failing append writes half its bytes.
#[derive(Clone)]
struct FaultyDisk {
    disk: Arc<dyn Disk>,
    calls_left: Arc<AtomicI64>,
    /// Files whose sectors cannot be read.
    bad_sectors: Arc<Mutex<BTreeSet<String>>>,
    /// Directories that were synced.
    synced: Arc<Mutex<BTreeSet<String>>>,
    /// The error of every write below `shards`.
    write_error: Arc<Mutex<Option<io::ErrorKind>>>,
    /// Makes directory syncs fail.
    fail_dir_sync: Arc<AtomicBool>,
    /// A rename to perform at the next listing or after the next removal. It simulates an unmount
    /// or a remount.
    moves: Arc<Mutex<Option<[PathBuf; 2]>>>,
}

impl FaultyDisk {
    fn new(bench: &Bench, calls_left: Arc<AtomicI64>) -> Self {
        let disk = bench.disk.clone();
        FaultyDisk {
            disk,
            calls_left,
            bad_sectors: Arc::default(),
            synced: Arc::default(),
            write_error: Arc::default(),
            fail_dir_sync: Arc::default(),
            moves: Arc::default(),
        }
    }
    fn healthy(bench: &Bench) -> Self {
        Self::new(bench, Arc::new(AtomicI64::new(i64::MAX)))
    }
    fn live(&self) -> io::Result<()> {
        if self.calls_left.fetch_sub(1, Ordering::SeqCst) <= 0 {
            return Err(io::Error::other("the process has died"));
        }
        Ok(())
    }
    fn check_writable(&self, name: &str) -> io::Result<()> {
        let error = self.write_error.lock().unwrap().filter(|_| name.starts_with(SHARDS_DIR));
        error.map_or_else(|| self.live(), |kind| Err(kind.into()))
    }
    fn remount(&self) -> io::Result<()> {
        let moves = self.moves.lock().unwrap().take();
        moves.map_or(Ok(()), |[from, to]| std::fs::rename(from, to))
    }
}

struct FaultyFile(Box<dyn DiskFile>, FaultyDisk);

#[async_trait]
impl DiskFile for FaultyFile {
    async fn append(&mut self, bytes: Bytes) -> io::Result<()> {
        let died = self.1.live();
        let len = if died.is_err() { bytes.len() / 2 } else { bytes.len() };
        self.0.append(bytes.slice(..len)).await?;
        died
    }
    async fn sync(&mut self) -> io::Result<()> {
        self.1.live()?;
        self.0.sync().await
    }
}

#[async_trait]
impl Disk for FaultyDisk {
    async fn create(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        self.check_writable(name)?;
        Ok(Box::new(FaultyFile(self.disk.create(name).await?, self.clone())))
    }
    async fn read(&self, name: &str, offset: u64, len: usize) -> io::Result<Bytes> {
        self.live()?;
        if self.bad_sectors.lock().unwrap().contains(name) {
            return Err(io::Error::from_raw_os_error(rustix::io::Errno::IO.raw_os_error()));
        }
        self.disk.read(name, offset, len).await
    }
    async fn len(&self, name: &str) -> io::Result<Option<u64>> {
        self.live()?;
        self.disk.len(name).await
    }
    async fn write_slot(&self, name: &str, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.check_writable(name)?;
        self.disk.write_slot(name, offset, bytes).await
    }
    async fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.live()?;
        self.disk.rename(from, to).await
    }
    async fn remove(&self, name: &str) -> io::Result<()> {
        self.live()?;
        self.disk.remove(name).await?;
        self.remount()
    }
    async fn sync_dir(&self, dir: &str) -> io::Result<()> {
        self.live()?;
        if self.fail_dir_sync.load(Ordering::SeqCst) {
            return Err(io::Error::other("the directory cannot be synced"));
        }
        self.synced.lock().unwrap().insert(dir.into());
        self.disk.sync_dir(dir).await
    }
    async fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        self.live()?;
        self.remount()?;
        self.disk.list(dir).await
    }
    async fn space(&self) -> io::Result<Space> {
        self.live()?;
        self.disk.space().await
    }
}

async fn a_process_that_dies_anywhere_leaves_the_shard_whole_or_absent(backend: Backend) {
    let (kept, kept_payload) = shard(1, 1000, 1);
    let (header, payload) = shard(2, 150_000, 1);
    let mut outcomes = (0, 0);
    for calls in 0.. {
        let bench = Bench::new(&backend).await;
        let calls_left = Arc::new(AtomicI64::new(i64::MAX));
        let disk = FaultyDisk::new(&bench, calls_left.clone());
        let (store, _) = ShardStore::open(&bench.host(Arc::new(disk)), CLUSTER, LARGE).await.unwrap();
        put(&store, &kept, &kept_payload).await.unwrap();
        calls_left.store(calls, Ordering::SeqCst);
        let acknowledged = put(&store, &header, &payload).await.is_ok();
        let removed = acknowledged && remove(&store, kept.id).await.is_ok();
        drop(store);

        let (store, report) = loop {
            // A task of the dead process may still hold the index for a moment.
            let host = bench.host(bench.disk.clone());
            match ShardStore::open(&host, CLUSTER, LARGE).await {
                Err(StoreError::Index(KvError::InUse)) => {}
                opened => break opened.unwrap(),
            }
        };
        assert_eq!((bench.temps(), &report.bad), (0, &vec![]), "died at call {calls}");
        match get(&store, &header).await {
            Ok(bytes) => assert_eq!(bytes, payload, "died at call {calls}"),
            Err(StoreError::Missing(_)) => {
                assert!(!acknowledged, "died at call {calls}: a receipt was false")
            }
            Err(e) => panic!("died at call {calls}: {e}"),
        }
        match get(&store, &kept).await {
            Ok(bytes) => assert!(bytes == kept_payload && !removed),
            Err(e) => assert!(matches!(e, StoreError::Missing(_)) && acknowledged),
        }
        let held = store.list(None, 10).unwrap();
        let used = held.iter().map(|(_, entry)| entry.file_len).sum();
        assert_eq!(store.stats(), Stats { shards: held.len() as u64, used, reserved: 0 });
        if removed {
            break;
        }
        if acknowledged { outcomes.0 += 1 } else { outcomes.1 += 1 }
    }
    assert!(outcomes.0 > 0 && outcomes.1 > 4, "the deaths were not spread over the put: {outcomes:?}");
}

#[tokio::test]
async fn a_vanished_disk_is_not_a_thousand_lost_shards() {
    let bench = Bench::directory().await;
    let (store, _) = bench.open().await;
    let (header, payload) = shard(1, 1000, 1);
    put(&store, &header, &payload).await.unwrap();
    store.check_disk().await.unwrap();
    let (late, late_payload) = shard(2, 1000, 1);
    let mut begun = store.begin_put(late.clone(), None).await.unwrap();
    let shards = bench.dir.path().join("shards");
    let away = bench.dir.path().join("away");
    std::fs::rename(&shards, &away).unwrap();
    assert!(matches!(put(&store, &late, &late_payload).await, Err(StoreError::Vanished)));
    assert!(!shards.exists(), "nothing comes in its place");
    // The put in flight recreates the directory, which must not pass for the shard directory.
    begun.write(late_payload.into()).await.unwrap();
    assert!(begun.finish().await.is_err() && shards.exists());
    assert!(matches!(store.verify(header.id, header.hash).await, Err(StoreError::Vanished)));
    assert!(matches!(get(&store, &header).await, Err(StoreError::Vanished)));
    assert!(matches!(store.check_disk().await, Err(StoreError::Vanished)));
    assert!(matches!(remove(&store, header.id).await, Err(StoreError::Vanished)), "nothing was removed");
    assert!(store.entry(header.id).unwrap().is_some(), "nothing is forgotten meanwhile");
    drop(store);
    let host = bench.host(bench.disk.clone());
    let opened = ShardStore::open(&host, CLUSTER, LARGE).await.map(|(_, report)| report);
    assert!(matches!(opened, Err(StoreError::Vanished)), "{opened:?}");
    std::fs::remove_dir_all(&shards).unwrap();
    std::fs::rename(&away, &shards).unwrap();
    let (store, report) = bench.open().await;
    assert_eq!((report.shards, report.missing.len()), (1, 0));
    assert_eq!(get(&store, &header).await.unwrap(), payload);
}

/// Otherwise all its shards would be reported missing when the disk returns.
#[tokio::test]
async fn a_disk_that_vanishes_during_reconciliation_is_not_a_thousand_lost_shards() {
    let bench = Bench::directory().await;
    let (store, _) = bench.open().await;
    let (header, payload) = shard(1, 1000, 1);
    put(&store, &header, &payload).await.unwrap();
    drop(store);
    let shards = bench.dir.path().join(SHARDS_DIR);
    let away = bench.dir.path().join("away");
    let disk = FaultyDisk::healthy(&bench);
    *disk.moves.lock().unwrap() = Some([shards.clone(), away.clone()]);
    let host = bench.host(Arc::new(disk));
    let opened = ShardStore::open(&host, CLUSTER, LARGE).await.map(|(_, report)| report);
    assert!(matches!(opened, Err(StoreError::Vanished)), "{opened:?}");
    std::fs::rename(away, shards).unwrap();
    let (_, report) = bench.open().await;
    assert_eq!((report.shards, report.adopted), (1, 0));
}

/// With swapped disks, each node would report its own shards lost and delete the other's.
#[tokio::test]
async fn the_disk_of_another_node_is_not_a_thousand_lost_shards() {
    let bench = Bench::directory().await;
    let other = Bench::directory().await;
    for (bench, seed) in [(&bench, 1), (&other, 2)] {
        let (store, _) = bench.open().await;
        let (header, payload) = shard(seed, 1000, 1);
        put(&store, &header, &payload).await.unwrap();
    }
    let shards = bench.dir.path().join(SHARDS_DIR);
    std::fs::rename(&shards, bench.dir.path().join("away")).unwrap();
    std::fs::rename(other.dir.path().join(SHARDS_DIR), &shards).unwrap();
    let open = async || {
        let host = bench.host(bench.disk.clone());
        ShardStore::open(&host, CLUSTER, LARGE).await.map(|(_, report)| report)
    };
    assert!(matches!(open().await, Err(StoreError::Strange)));
    // Swapped during this node's upgrade; the other node may or may not be upgraded.
    std::fs::remove_file(bench.dir.path().join("place")).unwrap();
    assert!(matches!(open().await, Err(StoreError::Vanished)));
    std::fs::write(shards.join("here"), HERE).unwrap();
    assert!(matches!(open().await, Err(StoreError::Vanished)));
    // An empty marker is the operator's confirmation that the old disk is lost.
    std::fs::write(shards.join("here"), "").unwrap();
    let report = open().await.unwrap();
    assert_eq!((report.missing.len(), report.adopted), (1, 1));
}

#[tokio::test]
async fn a_disk_that_was_swapped_a_moment_ago_is_not_changed_and_loses_no_shard() {
    let bench = Bench::directory().await;
    let other = Bench::directory().await;
    drop(other.open().await);
    let (store, _) = bench.open().await;
    let (first, payload) = shard(1, 1000, 1);
    put(&store, &first, &payload).await.unwrap();
    let shards = bench.dir.path().join(SHARDS_DIR);
    std::fs::rename(&shards, bench.dir.path().join("away")).unwrap();
    std::fs::rename(other.dir.path().join(SHARDS_DIR), &shards).unwrap();
    let (second, payload) = shard(2, 1000, 1);
    assert!(matches!(put(&store, &second, &payload).await, Err(StoreError::Strange)));
    let removed = store.remove(store.hold([first.id]).await).await;
    assert!(matches!(removed.failed, Err(StoreError::Strange)));
    assert!(matches!(store.verify(first.id, first.hash).await, Err(StoreError::Strange)));
    assert_eq!(store.stats().shards, 1);
}

/// No shard is reported lost, and ownership markers are written.
#[tokio::test]
async fn a_directory_of_an_earlier_release_is_taken_as_it_is() {
    let bench = Bench::directory().await;
    let (store, _) = bench.open().await;
    let (header, payload) = shard(1, 1000, 1);
    put(&store, &header, &payload).await.unwrap();
    drop(store);
    let place = bench.dir.path().join("place");
    let here = bench.dir.path().join(HERE_FILE);
    // Power may fail between the two marker writes, or during the second.
    for (own, beside) in [(false, HERE), (true, HERE), (true, &HERE[..9]), (true, &HERE[..0])] {
        if !own {
            std::fs::remove_file(&place).unwrap();
        }
        std::fs::write(&here, beside).unwrap();
        let (_, report) = bench.open().await;
        assert_eq!((report.shards, report.adopted, report.missing), (1, 0, vec![]));
        assert_eq!(std::fs::read(&place).unwrap(), std::fs::read(&here).unwrap());
    }
}

/// A disk check before the restart must not turn the operator's empty marker into a legacy one.
#[tokio::test]
async fn a_disk_that_is_given_up_while_the_node_runs_is_given_up_at_the_next_start() {
    let bench = Bench::directory().await;
    let (store, _) = bench.open().await;
    let (header, payload) = shard(1, 1000, 1);
    put(&store, &header, &payload).await.unwrap();
    let shards = bench.dir.path().join(SHARDS_DIR);
    std::fs::rename(&shards, bench.dir.path().join("away")).unwrap();
    std::fs::create_dir(&shards).unwrap();
    std::fs::write(shards.join("here"), "").unwrap();
    store.check_disk().await.unwrap();
    drop(store);
    let (_, report) = bench.open().await;
    assert_eq!(report.missing, [header.id]);
}

/// A clone would treat the shards that the original stored since as garbage.
#[tokio::test]
async fn a_clone_of_a_machine_is_fenced_off_from_its_bucket() {
    let dir = tempfile::tempdir().unwrap();
    let own = Arc::new(RealDisk::new(dir.path()));
    let bench = Bench::on_bucket(dir, own, FaultyBucket::new().disk().await);
    let (store, _) = bench.open().await;
    let place = bench.dir.path().join("place");
    let copied = std::fs::read(&place).unwrap();
    // One more renewal than a power loss could undo.
    store.renew_ownership().await.unwrap();
    store.renew_ownership().await.unwrap();
    store.check_disk().await.unwrap();
    let newest = std::fs::read(&place).unwrap();
    std::fs::write(&place, &copied).unwrap();
    assert!(matches!(store.renew_ownership().await, Err(StoreError::Strange)), "of two that run one notices");
    drop(store);
    let host = bench.host(bench.disk.clone());
    let opened = ShardStore::open(&host, CLUSTER, LARGE).await.map(|(_, report)| report);
    assert!(matches!(opened, Err(StoreError::Strange)), "{opened:?}");
    std::fs::write(&place, &newest).unwrap();
    drop(bench.open().await);
    // The operator confirms that no other copy runs.
    std::fs::write(&place, copied).unwrap();
    reset_ownership(bench.disk.as_ref()).await.unwrap();
    drop(bench.open().await);
    assert_eq!(std::fs::read(place).unwrap(), newest);
}

/// Otherwise the file returns with its disk and wastes space without an index entry.
#[tokio::test]
async fn a_shard_whose_disk_comes_back_during_its_removal_is_not_forgotten() {
    let bench = Bench::directory().await;
    let disk = FaultyDisk::healthy(&bench);
    let (store, _) = ShardStore::open(&bench.host(Arc::new(disk.clone())), CLUSTER, LARGE).await.unwrap();
    let (header, payload) = shard(1, 1000, 1);
    put(&store, &header, &payload).await.unwrap();
    let shards = bench.dir.path().join(SHARDS_DIR);
    let away = bench.dir.path().join("away");
    std::fs::rename(&shards, &away).unwrap();
    *disk.moves.lock().unwrap() = Some([away, shards]);
    assert!(matches!(remove(&store, header.id).await, Err(StoreError::Vanished)));
    assert!(store.entry(header.id).unwrap().is_some());
}

async fn a_bad_sector_in_a_header_does_not_keep_the_node_from_starting(backend: Backend) {
    let bench = Bench::new(&backend).await;
    let (store, _) = bench.open().await;
    let (good, payload) = shard(1, 1000, 1);
    let (bad, bad_payload) = shard(2, 1000, 1);
    put(&store, &good, &payload).await.unwrap();
    put(&store, &bad, &bad_payload).await.unwrap();
    drop(store);
    RealKv::new(bench.dir.path()).discard(KvRole::Index).await.unwrap();
    let disk = FaultyDisk::healthy(&bench);
    disk.bad_sectors.lock().unwrap().insert(file_name(bad.id));
    let (store, report) = ShardStore::open(&bench.host(Arc::new(disk)), CLUSTER, LARGE).await.unwrap();
    assert_eq!((report.shards, report.bad), (2, vec![bad.id]));
    assert_eq!(get(&store, &good).await.unwrap(), payload);
}

/// A process killed between rename and sync leaves a name that a power loss can still undo. After
/// the restart, a repeated put is acknowledged without writing anything.
async fn names_that_a_killed_process_left_are_made_durable_before_they_are_acknowledged(backend: Backend) {
    let bench = Bench::new(&backend).await;
    let (store, _) = bench.open().await;
    let (header, payload) = shard(1, 1000, 1);
    put(&store, &header, &payload).await.unwrap();
    store.index.write(vec![index::forget(header.id)]).unwrap();
    store.index.flush().await.unwrap();
    drop(store);
    let disk = FaultyDisk::healthy(&bench);
    let (store, report) =
        ShardStore::open(&bench.host(Arc::new(disk.clone())), CLUSTER, LARGE).await.unwrap();
    assert_eq!(report.adopted, 1);
    assert!(disk.synced.lock().unwrap().contains(dir_of(&file_name(header.id))));
    assert_eq!(put(&store, &header, &payload).await.unwrap(), header.hash);
}

/// If the directory sync fails, the file must still be indexed. Otherwise it wastes space until the
/// next start.
async fn a_put_that_fails_after_its_rename_leaves_nothing_unknown(backend: Backend) {
    let bench = Bench::new(&backend).await;
    let disk = FaultyDisk::healthy(&bench);
    let (store, _) = ShardStore::open(&bench.host(Arc::new(disk.clone())), CLUSTER, LARGE).await.unwrap();
    let (header, payload) = shard(1, 1000, 1);
    disk.fail_dir_sync.store(true, Ordering::SeqCst);
    assert!(put(&store, &header, &payload).await.is_err());
    assert!(bench.has(header.id).await);
    let entry = store.entry(header.id).unwrap().expect("the index knows it");
    assert!(entry.bad, "and does not rely on it");
    assert_eq!((store.stats().shards, store.stats().used), (1, entry.file_len));
    disk.fail_dir_sync.store(false, Ordering::SeqCst);
    put(&store, &header, &payload).await.unwrap();
    assert_eq!(get(&store, &header).await.unwrap(), payload);
    assert_eq!(store.stats().shards, 1);
}

async fn verify_accepts_a_half_published_shard_only_after_a_directory_sync(backend: Backend) {
    let bench = Bench::new(&backend).await;
    let disk = FaultyDisk::healthy(&bench);
    let (store, _) = ShardStore::open(&bench.host(Arc::new(disk.clone())), CLUSTER, LARGE).await.unwrap();
    let (header, payload) = shard(1, 1000, 1);
    disk.fail_dir_sync.store(true, Ordering::SeqCst);
    assert!(put(&store, &header, &payload).await.is_err());
    assert!(store.verify(header.id, header.hash).await.is_err());
    assert_eq!(store.verify_existing(&header).await.unwrap(), None);
    disk.fail_dir_sync.store(false, Ordering::SeqCst);
    store.verify(header.id, header.hash).await.unwrap();
    assert!(disk.synced.lock().unwrap().contains(dir_of(&file_name(header.id))));
    assert_eq!(store.verify_existing(&header).await.unwrap(), Some(header.hash));
}

/// Errors from an unavailable bucket must not mark any shard as missing or corrupt.
#[tokio::test]
async fn a_bucket_that_cannot_be_used_loses_no_shard() {
    let bucket = FaultyBucket::new();
    let dir = tempfile::tempdir().unwrap();
    let own = Arc::new(RealDisk::new(dir.path()));
    let bench = Bench::on_bucket(dir, own, bucket.disk().await);
    let (mut store, _) = bench.open().await;
    let (header, payload) = shard(1, 1000, 1);
    let (other, other_payload) = shard(2, 1000, 1);
    put(&store, &header, &payload).await.unwrap();
    for fault in [Fault::Gone, Fault::Denied, Fault::Busy, Fault::Full] {
        bucket.inject(Some(fault));
        assert!(matches!(get(&store, &header).await, Err(StoreError::Io(_))), "{fault:?}");
        assert!(matches!(store.verify(header.id, header.hash).await, Err(StoreError::Io(_))), "{fault:?}");
        assert!(store.check_present().await.is_err(), "{fault:?}");
        let refused = put(&store, &other, &other_payload).await;
        assert_eq!(matches!(refused, Err(StoreError::Full { .. })), fault == Fault::Full, "{refused:?}");
        assert!(remove(&store, header.id).await.is_err(), "{fault:?}");
        assert!(!store.entry(header.id).unwrap().expect("it is known").bad, "{fault:?}");
        drop(store);
        let host = bench.host(bench.disk.clone());
        let opened = ShardStore::open(&host, CLUSTER, LARGE).await.map(|(_, report)| report);
        assert!(matches!(opened, Err(StoreError::Io(_))), "{fault:?}: {opened:?}");
        bucket.inject(None);
        let report;
        (store, report) = bench.open().await;
        assert_eq!((report.shards, report.missing, report.bad), (1, vec![], vec![]), "{fault:?}");
        assert_eq!(get(&store, &header).await.unwrap(), payload);
    }
    wait_for_cleanup(&bench, &store).await;
}

/// A fresh marker would make the node's own disk look foreign when it returns.
#[tokio::test]
async fn an_unreadable_marker_is_not_replaced_while_the_disk_is_away() {
    let bench = Bench::directory().await;
    drop(bench.open().await);
    let shards = bench.dir.path().join(SHARDS_DIR);
    let away = bench.dir.path().join("away");
    std::fs::rename(&shards, &away).unwrap();
    let disk = FaultyDisk::healthy(&bench);
    disk.bad_sectors.lock().unwrap().insert("place".into());
    assert!(ShardStore::open(&bench.host(Arc::new(disk)), CLUSTER, LARGE).await.is_err());
    std::fs::rename(away, shards).unwrap();
    drop(bench.open().await);
}

#[tokio::test]
async fn foreign_files_and_folders_do_no_harm_and_stay() {
    let bench = Bench::directory().await;
    let (store, _) = bench.open().await;
    let (header, payload) = shard(1, 1000, 1);
    put(&store, &header, &payload).await.unwrap();
    drop(store);
    let mut foreign = Vec::new();
    for dir in [SHARDS_DIR, TEMP_DIR, dir_of(&file_name(header.id))].map(|dir| bench.dir.path().join(dir)) {
        std::fs::create_dir(dir.join("@eaDir")).unwrap();
        foreign.extend([".DS_Store", "@eaDir/index", "copy-1"].map(|name| dir.join(name)));
    }
    foreign.iter().for_each(|path| std::fs::write(path, "").unwrap());
    let (store, _) = bench.open().await;
    store.list_files().await.unwrap();
    assert_eq!(get(&store, &header).await.unwrap(), payload);
    remove(&store, header.id).await.unwrap();
    assert!(foreign.iter().all(|path| path.exists()));
}

#[tokio::test]
async fn a_directory_that_denies_writes_stays_up_and_a_read_only_file_system_does_not() {
    for (kind, is_refusal) in
        [(io::ErrorKind::PermissionDenied, true), (io::ErrorKind::ReadOnlyFilesystem, false)]
    {
        let bench = Bench::directory().await;
        let disk = FaultyDisk::healthy(&bench);
        let (store, _) = ShardStore::open(&bench.host(Arc::new(disk.clone())), CLUSTER, LARGE).await.unwrap();
        let (header, payload) = shard(1, 1000, 1);
        *disk.write_error.lock().unwrap() = Some(kind);
        put(&store, &header, &payload).await.unwrap_err();
        assert_eq!(store.refused().writes.is_some(), is_refusal);
        assert_eq!(store.renew_ownership().await.is_ok(), is_refusal);
        assert_eq!(store.check_up().await.is_ok(), is_refusal);
        *disk.write_error.lock().unwrap() = None;
        store.request_retry();
        store.probe_refusals().await.unwrap();
        store.check_up().await.unwrap();
        assert_eq!(store.refused(), Default::default());
        assert_eq!(store.has_resumed_writes(std::time::Duration::MAX), is_refusal);
    }
}
