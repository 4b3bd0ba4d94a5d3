//! Implementations of [`Disk`]: the local file system below a node's data directory, and buckets.
//!
//! This layer handles plain files and does not interpret them. `host::publish` defines the order of
//! data sync, rename and directory sync.
#![expect(clippy::disallowed_methods, reason = "this file wraps the file system")]

pub mod conformance;

pub mod mount;

pub mod lazy;

pub mod bucket;

mod upload;

mod requests;

pub mod provider;

mod versions;

mod sync;

mod device;

use async_trait::async_trait;
use bytes::Bytes;
use device::Devices;
use farshore_core::host::{Disk, DiskFile, DiskFull, Space, dir_of, real};
use farshore_core::id::sum_parts;
use farshore_core::limits::{DISK_RESERVE_BYTES, DISK_THREADS_MAX};
use farshore_core::os::{self, FileExt, MetadataExt};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{File, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use sync::{Syncs, System};
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// With fewer waiting requests than this, each is synced individually.
const ROUND_MIN: usize = 4;
/// A round (`syncfs`) also flushes data that no caller waits for. With more unsynced bytes than
/// this per waiter, individual syncs are faster.
const ROUND_BYTES_EACH: u64 = 1 << 20;

/// Each read opens the file on another thread, so a long one should not go frame by frame.
const READ_BYTES: usize = 1 << 20;

/// The files below one local directory. Cheap to clone.
#[derive(Clone)]
pub struct RealDisk(Arc<Syncs<Root>>);

struct Root {
    path: PathBuf,
    /// Whether this process has seen the directory.
    has_existed: AtomicBool,
    devices: Devices,
    threads: Arc<Semaphore>,
    /// Bytes appended to open files and not synced.
    unsynced: AtomicU64,
    /// Number of sync system calls made.
    syncs: AtomicU64,
    /// The directories and slots whose names this process has synced in their parents. An earlier
    /// process may have crashed before it synced a name, so each process syncs every name once.
    durable: Mutex<BTreeSet<String>>,
    /// Cached space reserve for the catalogue: when it was measured, and its size in bytes.
    catalogue_reserve: Mutex<Option<(Instant, u64)>>,
}

/// The catalogue's directory below the root.
pub(crate) const CATALOGUE_DIR: &str = "catalogue";
/// The shards' directory below the root. It may be a separate mount.
pub const SHARDS_DIR: &str = "shards";
/// Space reserved for the catalogue, as a multiple of its size. A Raft snapshot is installed beside
/// the old state, and compaction rewrites tables.
const CATALOGUE_GROWTH: u64 = 2;
/// How often the catalogue's size is measured.
const MEASURE_EVERY: Duration = Duration::from_secs(60);

impl RealDisk {
    /// Uses the files below `root`, which is created with the first file, and never again.
    pub fn new(root: impl Into<PathBuf>) -> Self {
        Self::with_rounds(root, true)
    }

    /// Like [`RealDisk::new`]. With `rounds` off, every file and directory is synced individually,
    /// which is useful for benchmarks.
    pub fn with_rounds(root: impl Into<PathBuf>, rounds: bool) -> Self {
        let path = root.into();
        let root = Root {
            has_existed: path.exists().into(),
            path,
            devices: Devices::new(rounds),
            threads: Arc::new(Semaphore::new(DISK_THREADS_MAX)),
            unsynced: AtomicU64::new(0),
            syncs: AtomicU64::new(0),
            durable: Mutex::default(),
            catalogue_reserve: Mutex::default(),
        };
        RealDisk(Arc::new(Syncs::new(root)))
    }

    /// The number of sync system calls made, for files, directories and whole file systems.
    pub fn syncs(&self) -> u64 {
        self.root().syncs.load(Ordering::Relaxed)
    }

    fn root(&self) -> &Root {
        &self.0.system
    }

    async fn blocking<T: Send + 'static>(
        &self,
        job: impl FnOnce(&Root) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let syncs = self.0.clone();
        self.root().blocking(move || job(&syncs.system)).await.map_err(|e| self.root().explain(e))
    }
}

impl Root {
    /// Runs a job on another thread. It holds its permit even if the caller gives up.
    async fn blocking<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let permit = self.threads.clone().acquire_owned().await;
        // Boxed, so that Tokio's task machinery is not compiled again for each call site.
        let job: Box<dyn FnOnce() -> io::Result<T> + Send> = Box::new(move || (job(), permit).0);
        tokio::task::spawn_blocking(job).await.unwrap_or_else(|e| Err(io::Error::other(e)))
    }

    /// The path of a file. Fails if the name would escape the root.
    fn file(&self, name: &str) -> io::Result<PathBuf> {
        check_name(name)?;
        Ok(self.path.join(name))
    }

    /// Bytes reserved for the catalogue's growth. A node whose catalogue cannot grow stops, and
    /// then cannot delete anything either.
    fn catalogue_reserve(&self) -> io::Result<u64> {
        let mut catalogue_reserve = self.catalogue_reserve.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        if let Some((at, bytes)) = *catalogue_reserve
            && now - at < MEASURE_EVERY
        {
            return Ok(bytes);
        }
        let bytes = size_of(&self.path.join(CATALOGUE_DIR))? * CATALOGUE_GROWTH;
        *catalogue_reserve = Some((now, bytes));
        Ok(bytes)
    }

    /// Space on the shards' disk, or on the data directory's disk if that one is nearly full.
    fn space(&self) -> io::Result<Space> {
        self.make_dir(&self.path)?;
        let own = space_at(&self.path)?;
        let own = Space { free: own.free.saturating_sub(self.catalogue_reserve()?), ..own };
        let device = std::fs::metadata(&self.path)?.dev();
        let shards = self.path.join(SHARDS_DIR);
        match found(std::fs::metadata(&shards))? {
            Some(stat) if stat.dev() != device && own.free >= DISK_RESERVE_BYTES => space_at(&shards),
            _ => Ok(own),
        }
    }

    fn dir(&self, name: &str) -> io::Result<PathBuf> {
        if name.is_empty() { Ok(self.path.clone()) } else { self.file(name) }
    }

    fn is_durable(&self, name: &str) -> bool {
        self.durable.lock().unwrap_or_else(PoisonError::into_inner).contains(name)
    }

    fn forget_durable(&self, name: &str) {
        self.durable.lock().unwrap_or_else(PoisonError::into_inner).remove(name);
    }

    fn set_durable(&self, name: &str) {
        self.durable.lock().unwrap_or_else(PoisonError::into_inner).insert(name.into());
    }

    /// Syncs a directory. The first time in this process, also syncs its ancestors up to the root's
    /// parent.
    fn sync_dir(&self, dir: &str) -> io::Result<()> {
        let path = self.dir(dir)?;
        match self.sync_path(&path) {
            Err(e) if e.kind() == ErrorKind::NotFound => return Ok(()),
            synced => synced?,
        }
        if self.is_durable(dir) {
            return Ok(());
        }
        if dir.is_empty() {
            let absolute = std::path::absolute(&path)?;
            absolute.parent().map_or(Ok(()), |parent| self.sync_path(parent))?;
        } else {
            self.sync_dir(dir_of(dir))?;
        }
        self.set_durable(dir);
        Ok(())
    }

    /// Adds the path and advice to a disk-full error.
    fn explain(&self, error: io::Error) -> io::Error {
        DiskFull::explain(error, &self.path)
    }

    fn sync_path(&self, path: &Path) -> io::Result<()> {
        let file = File::open(path)?;
        self.count_sync();
        file.sync_all()
    }

    fn count_sync(&self) {
        self.syncs.fetch_add(1, Ordering::Relaxed);
    }

    /// Creates a directory and its parents. A root that was moved or deleted is not created again, because its path
    /// may be meant for a successor.
    fn make_dir(&self, dir: &Path) -> io::Result<()> {
        if !self.has_existed.load(Ordering::Relaxed) {
            std::fs::create_dir_all(&self.path)?;
            self.has_existed.store(true, Ordering::Relaxed);
        }
        if dir == self.path || dir.is_dir() {
            return Ok(());
        }
        self.make_parent(dir)?;
        std::fs::create_dir(dir).or_else(|why| if dir.is_dir() { Ok(()) } else { Err(why) })
    }

    fn make_parent(&self, path: &Path) -> io::Result<()> {
        path.parent().map_or(Ok(()), |dir| self.make_dir(dir))
    }

    /// Creates a file and prepares its file system for sync rounds.
    fn create(&self, path: &Path) -> io::Result<File> {
        self.make_parent(path)?;
        let file = File::create(path)?;
        if let Some(dir) = path.parent() {
            self.devices.prepare(file.metadata()?.dev(), dir);
        }
        Ok(file)
    }

    /// The device whose `syncfs` fully covers the target, if there is one.
    fn device_of(&self, target: &Target) -> Option<u64> {
        let metadata = match target {
            Target::File(file) => file.metadata(),
            // The directory's own name must be synced too, possibly on another file system.
            Target::Dir(dir) if !self.is_durable(dir) => return None,
            Target::Dir(dir) => self.dir(dir).and_then(std::fs::metadata),
        };
        Some(metadata.ok()?.dev())
    }

    fn write_slot(&self, name: &str, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let path = self.file(name)?;
        self.make_parent(&path)?;
        let file = OpenOptions::new().write(true).create(true).truncate(false).open(path)?;
        file.write_all_at(bytes, offset)?;
        self.count_sync();
        file.sync_data()?;
        if !self.is_durable(name) {
            self.sync_dir(dir_of(name))?;
            self.set_durable(name);
        }
        Ok(())
    }
}

/// A file or directory to sync.
enum Target {
    File(Arc<File>),
    Dir(String),
}

impl PartialEq for Target {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Target::File(one), Target::File(other)) => Arc::ptr_eq(one, other),
            (Target::Dir(one), Target::Dir(other)) => one == other,
            _ => false,
        }
    }
}

impl System for Root {
    type Target = Target;

    fn prefers_round(&self, waiting: usize) -> bool {
        let unsynced = self.unsynced.load(Ordering::Relaxed);
        waiting >= ROUND_MIN && unsynced <= waiting as u64 * ROUND_BYTES_EACH && self.devices.any()
    }

    fn sync(&self, target: &Target) -> io::Result<()> {
        match target {
            Target::File(file) => {
                self.count_sync();
                file.sync_data()
            }
            Target::Dir(dir) => self.sync_dir(dir),
        }
    }

    fn sync_round(&self, targets: &[&Target]) -> Vec<io::Result<()>> {
        let devices: Vec<_> = targets.iter().map(|target| self.device_of(target)).collect();
        let mut synced = BTreeMap::new();
        for device in devices.iter().flatten() {
            synced.entry(*device).or_insert_with(|| {
                self.count_sync();
                self.devices.sync(*device)
            });
        }
        let outcome = |(target, device): (&&Target, Option<u64>)| {
            let shared = device.and_then(|device| synced.get(&device)?.as_ref());
            shared.map_or_else(|| self.sync(target), sync::copy)
        };
        targets.iter().zip(devices).map(outcome).collect()
    }
}

/// Whether an entry of [`SHARDS_DIR`] is one of the directories that hold the shards.
pub(crate) fn is_shard_dir(entry: &str) -> bool {
    entry
        .strip_suffix('/')
        .is_some_and(|name| name.len() == 2 && name.bytes().all(|digit| digit.is_ascii_hexdigit()))
}

/// Fails if a name would escape the root.
fn check_name(name: &str) -> io::Result<()> {
    let part = |part: &str| !part.is_empty() && part != "." && part != ".." && !part.contains('\0');
    if name.split('/').all(part) {
        return Ok(());
    }
    Err(io::Error::new(ErrorKind::InvalidInput, format!("{name:?} is not a name below the root")))
}

/// Maps "not found" to `Ok(None)`.
fn found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(e) if e.kind() == ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

/// Reads up to `len` bytes. Allocates only as much as the file holds.
fn read_at(path: &Path, offset: u64, len: usize) -> io::Result<Bytes> {
    let file = File::open(path)?;
    let there = file.metadata()?.len().saturating_sub(offset);
    real::read_at(&file, offset, len.min(usize::try_from(there).unwrap_or(usize::MAX)))
}

/// Lists a directory, with file lengths if `sized`.
fn list(path: &Path, sized: bool) -> io::Result<Vec<(String, Option<u64>)>> {
    let mut entries = vec![];
    for entry in found(std::fs::read_dir(path))?.into_iter().flatten() {
        let entry = entry?;
        // We never create names that are not UTF-8.
        let Ok(mut name) = entry.file_name().into_string() else { continue };
        let kind = entry.file_type()?;
        if kind.is_dir() {
            name.push('/');
        }
        entries.push((os::disk_order(&entry), name, (sized && kind.is_file()).then_some(entry)));
    }
    if sized {
        // Stat in inode order, which follows the disk layout. Listings come in hash order.
        entries.sort_unstable_by_key(|(number, ..)| *number);
    }
    let mut names = Vec::with_capacity(entries.len());
    for (_, name, entry) in entries {
        match entry.map(|entry| found(entry.metadata())) {
            None => names.push((name, None)),
            Some(metadata) => names.extend(metadata?.map(|metadata| (name, Some(metadata.len())))),
        }
    }
    names.sort_unstable();
    Ok(names)
}

#[async_trait]
impl Disk for RealDisk {
    async fn create(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        let path = self.root().file(name)?;
        let file = self.blocking(move |root| root.create(&path)).await?;
        Ok(Box::new(RealFile { file: Arc::new(file), unsynced: 0, syncs: self.0.clone() }))
    }
    async fn read(&self, name: &str, offset: u64, len: usize) -> io::Result<Bytes> {
        let path = self.root().file(name)?;
        self.root().blocking(move || read_at(&path, offset, len)).await
    }
    async fn descriptor(&self, name: &str) -> io::Result<Option<File>> {
        let path = self.root().file(name)?;
        self.root().blocking(move || File::open(path).map(Some)).await
    }
    async fn len(&self, name: &str) -> io::Result<Option<u64>> {
        let path = self.root().file(name)?;
        self.root()
            .blocking(move || Ok(found(std::fs::metadata(path))?.filter(|m| m.is_file()).map(|m| m.len())))
            .await
    }
    async fn write_slot(&self, name: &str, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let name = name.to_owned();
        let bytes = bytes.to_owned();
        self.blocking(move |root| root.write_slot(&name, offset, &bytes)).await
    }
    async fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let from = self.root().file(from)?;
        let to = self.root().file(to)?;
        let rename = move |root: &Root| {
            root.make_parent(&to)?;
            std::fs::rename(from, to)
        };
        self.blocking(rename).await
    }
    async fn remove(&self, name: &str) -> io::Result<()> {
        let path = self.root().file(name)?;
        // A slot that is later written under this name must have its name synced again.
        self.root().forget_durable(name);
        self.root().blocking(move || found(std::fs::remove_file(path)).map(|_| ())).await
    }
    async fn sync_dir(&self, dir: &str) -> io::Result<()> {
        self.root().dir(dir)?;
        self.0.sync(Target::Dir(dir.to_owned())).await.map_err(|e| self.root().explain(e))
    }
    async fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        let path = self.root().dir(dir)?;
        let names = self.root().blocking(move || list(&path, false)).await?;
        Ok(names.into_iter().map(|(name, _)| name).collect())
    }
    async fn list_sized(&self, dir: &str) -> io::Result<Vec<(String, Option<u64>)>> {
        let path = self.root().dir(dir)?;
        self.root().blocking(move || list(&path, true)).await
    }
    async fn change_stamp(&self, dir: &str) -> io::Result<u64> {
        let path = self.root().dir(dir)?;
        self.root().blocking(move || change_stamp(&path)).await
    }
    fn stride(&self, _name: &str) -> usize {
        READ_BYTES
    }
    async fn space(&self) -> io::Result<Space> {
        self.blocking(Root::space).await
    }
}

/// Sums up the names and times of the subdirectories. A copy keeps `mtime`, and some file systems have no `ctime`.
fn change_stamp(path: &Path) -> io::Result<u64> {
    let mut stamp = 0;
    for entry in std::fs::read_dir(path)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            let stat = entry.metadata()?;
            let times =
                [stat.mtime(), stat.mtime_nsec(), stat.ctime(), stat.ctime_nsec()].map(i64::to_le_bytes);
            stamp ^=
                u64::from_le_bytes(sum_parts(&[entry.file_name().as_encoded_bytes(), times.as_flattened()]));
        }
    }
    Ok(stamp)
}

fn space_at(path: &Path) -> io::Result<Space> {
    os::disk_space(path).map(|space| Space { total: space.total, free: space.free })
}

/// Disk usage of a directory in bytes. Files that disappear during the walk are skipped.
fn size_of(dir: &Path) -> io::Result<u64> {
    let mut bytes = 0;
    let mut todo = vec![dir.to_path_buf()];
    while let Some(dir) = todo.pop() {
        for entry in found(std::fs::read_dir(dir))?.into_iter().flatten() {
            let entry = entry?;
            match found(entry.metadata())? {
                Some(stat) if stat.is_dir() => todo.push(entry.path()),
                Some(stat) => bytes += stat.blocks() * 512,
                None => {}
            }
        }
    }
    Ok(bytes)
}

/// Not cancel-safe: a cancelled append may still reach the file, so the caller must abandon it.
struct RealFile {
    file: Arc<File>,
    unsynced: u64,
    syncs: Arc<Syncs<Root>>,
}

impl RealFile {
    /// Stops counting this file's bytes as unsynced, because it was synced or dropped.
    fn settle(&mut self) {
        self.syncs.system.unsynced.fetch_sub(std::mem::take(&mut self.unsynced), Ordering::Relaxed);
    }
}

impl Drop for RealFile {
    fn drop(&mut self) {
        self.settle();
    }
}

#[async_trait]
impl DiskFile for RealFile {
    async fn append(&mut self, bytes: Bytes) -> io::Result<()> {
        let file = self.file.clone();
        let len = bytes.len() as u64;
        self.unsynced += len;
        self.syncs.system.unsynced.fetch_add(len, Ordering::Relaxed);
        let appended = self.syncs.system.blocking(move || (&*file).write_all(&bytes)).await;
        appended.map_err(|e| self.syncs.system.explain(e))
    }
    async fn sync(&mut self) -> io::Result<()> {
        let synced = self.syncs.sync(Target::File(self.file.clone())).await;
        synced.map_err(|e| self.syncs.system.explain(e))?;
        self.settle();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// If shards fill the disk, the catalogue cannot grow and the node cannot start.
    #[test]
    fn space_is_reserved_for_the_catalogue_to_grow() {
        let dir = tempfile::tempdir().unwrap();
        let disk = RealDisk::new(dir.path());
        let tables = dir.path().join(CATALOGUE_DIR).join("tables");
        std::fs::create_dir_all(&tables).unwrap();
        std::fs::write(tables.join("1"), vec![1; 1 << 20]).unwrap();
        let catalogue_reserve = disk.root().catalogue_reserve().unwrap();
        assert!((2 << 20..3 << 20).contains(&catalogue_reserve), "{catalogue_reserve}");
        assert_eq!(RealDisk::new(dir.path().join("elsewhere")).root().catalogue_reserve().unwrap(), 0);
    }

    #[tokio::test]
    async fn a_root_that_was_moved_is_not_created_again() {
        let dir = tempfile::tempdir().unwrap();
        let disk = RealDisk::new(dir.path().join("cluster/data"));
        disk.write_slot("a/b/slot", 0, b"x").await.unwrap();
        std::fs::rename(dir.path().join("cluster"), dir.path().join("old")).unwrap();
        assert!(disk.space().await.is_err() && disk.create("a/file").await.is_err());
        assert!(
            disk.write_slot("slot", 0, b"x").await.is_err() && disk.rename("a/b/slot", "c/d").await.is_err()
        );
        assert!(!dir.path().join("cluster").exists());
    }

    /// Free space must come from the shards' disk. `/proc` stands in for one that has none.
    #[tokio::test]
    async fn free_space_is_that_of_the_shards_disk() {
        let dir = tempfile::tempdir().unwrap();
        let disk = RealDisk::new(dir.path());
        let own = disk.space().await.unwrap();
        std::os::unix::fs::symlink("/proc", dir.path().join(SHARDS_DIR)).unwrap();
        let shards = disk.space().await.unwrap();
        assert!(own.free > DISK_RESERVE_BYTES && shards == Space::default(), "{own:?} {shards:?}");
    }

    #[tokio::test]
    async fn names_stay_below_the_root() {
        let dir = tempfile::tempdir().unwrap();
        let disk = RealDisk::new(dir.path().join("root"));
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
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0, "nothing was created");
    }

    #[tokio::test]
    async fn the_real_disk_conforms() {
        let dir = tempfile::tempdir().unwrap();
        let open = |n: u32| RealDisk::new(dir.path().join(n.to_string()));
        conformance::run(|n| std::future::ready(Arc::new(open(n)) as Arc<dyn Disk>)).await;
    }

    /// `/dev/full` stands in for a full disk.
    #[tokio::test]
    async fn a_full_disk_says_which_it_is_and_what_to_do() {
        let dir = tempfile::tempdir().unwrap();
        let disk = RealDisk::new(dir.path());
        std::os::unix::fs::symlink("/dev/full", dir.path().join("slot")).unwrap();
        let full = disk.write_slot("slot", 0, b"x").await.unwrap_err();
        assert_eq!(full.kind(), ErrorKind::StorageFull);
        let mut file = disk.create("slot").await.unwrap();
        let also_full = file.append(Bytes::from_static(b"x")).await.unwrap_err();
        assert_eq!(full.to_string(), also_full.to_string());
        let place = dir.path().to_str().unwrap();
        assert!(full.to_string().contains(place) && full.to_string().contains("free some space"), "{full}");
    }

    /// Otherwise a power loss could undo the creation of the new slot.
    #[tokio::test]
    async fn a_slot_written_again_under_a_removed_name_is_synced_again() {
        let dir = tempfile::tempdir().unwrap();
        let disk = RealDisk::new(dir.path());
        for _ in 0..2 {
            disk.write_slot("meta/slot", 0, b"one").await.unwrap();
            assert!(disk.root().is_durable("meta/slot"));
            disk.remove("meta/slot").await.unwrap();
            assert!(!disk.root().is_durable("meta/slot"));
        }
    }
}
