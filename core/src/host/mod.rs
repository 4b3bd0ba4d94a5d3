//! The host interfaces: all access to the outside world, bundled in one [`Host`].
//!
//! Production and the simulator supply different implementations to the same code. Timers use
//! `tokio::time`, whose clock the simulator pauses. Clippy's disallowed methods stop the rest of
//! the workspace from bypassing these interfaces.

pub mod kv;
pub mod net;
pub mod real;
pub mod task;

pub use kv::{Kv, KvError, KvFactory, KvOp, KvRead, KvRole, Table};
pub use net::{ByteStream, Listener, Net};

use crate::mutant::{Mutant, mutant};
use async_trait::async_trait;
use bytes::Bytes;
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use tokio::sync::oneshot;

/// The external resources of a node or client.
#[derive(Clone)]
pub struct Host {
    /// Files under one root directory.
    pub disk: Arc<dyn Disk>,
    /// Ordered tables.
    pub kv: Arc<dyn KvFactory>,
    /// Byte streams to other processes.
    pub net: Arc<dyn Net>,
    /// Wall-clock time.
    pub clock: Arc<dyn WallClock>,
    /// Randomness.
    pub entropy: Arc<dyn Entropy>,
    /// The pool for CPU-heavy jobs.
    pub compute: Arc<dyn Compute>,
}

/// Capacity of the disk that holds the root directory, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Space {
    /// Size of the file system.
    pub total: u64,
    /// Bytes available to files, excluding the reserve for the node's own stores.
    pub free: u64,
}

/// Files below one root. Names are relative, `/`-separated, without `.` and `..`; directories come
/// into being with their first file. Only what `sync` and `sync_dir` covered survives a power loss.
#[async_trait]
pub trait Disk: Send + Sync {
    /// Creates or truncates a file for writing. Its name may be lost in a crash until `sync_dir` of
    /// its directory.
    async fn create(&self, name: &str) -> io::Result<Box<dyn DiskFile>>;
    /// Reads up to `len` bytes at `offset`; shorter only at the end of the file.
    async fn read(&self, name: &str, offset: u64, len: usize) -> io::Result<Bytes>;
    /// Length of a file, or `None` if there is none.
    async fn len(&self, name: &str) -> io::Result<Option<u64>>;
    /// Overwrites bytes in place and syncs them before it returns; creates the file if needed. For
    /// small fixed slots only: a crash may leave old, new or torn bytes.
    async fn write_slot(&self, name: &str, offset: u64, bytes: &[u8]) -> io::Result<()>;
    /// Like [`Disk::write_slot`] at offset 0, if what follows these bytes may go. That saves a bucket a read.
    async fn replace_slot(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        self.write_slot(name, 0, bytes).await
    }
    /// Gives a file another name, replacing what had it. Durable after `sync_dir`.
    async fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    /// Removes a file; not an error if there is none. Durable after `sync_dir`.
    async fn remove(&self, name: &str) -> io::Result<()>;
    /// Makes the names in a directory durable (and the directory itself in its parents).
    async fn sync_dir(&self, dir: &str) -> io::Result<()>;
    /// Names of the entries of a directory, sorted, directories with a trailing `/`; empty if there
    /// is none.
    async fn list(&self, dir: &str) -> io::Result<Vec<String>>;
    /// Total and free space.
    async fn space(&self) -> io::Result<Space>;

    /// Bytes that can be stored over time. [`Disk::space`] gives the bytes that can be written at
    /// once.
    async fn room(&self) -> io::Result<u64> {
        Ok(self.space().await?.free)
    }
    /// The non-empty subdirectories of `dir`, each with a trailing `/`, if one request is cheaper
    /// than listing each. `None` tells the caller to list each.
    async fn filled(&self, _dir: &str) -> io::Result<Option<BTreeSet<String>>> {
        Ok(None)
    }
    /// A number that changes when a subdirectory of `dir` gains or loses a file, as far as that can be told
    /// without listing them.
    async fn change_stamp(&self, _dir: &str) -> io::Result<u64> {
        Ok(0)
    }
    /// Like [`Disk::list`], with each file's length if the listing provides it.
    async fn list_sized(&self, dir: &str) -> io::Result<Vec<(String, Option<u64>)>> {
        Ok(self.list(dir).await?.into_iter().map(|name| (name, None)).collect())
    }
    /// The full names and lengths of all files below `dir`, in any order, if one listing is cheaper
    /// than one for each subdirectory. `None` tells the caller to list each.
    async fn list_recursive(&self, _dir: &str) -> io::Result<Option<Vec<(String, u64)>>> {
        Ok(None)
    }
    /// The length and first `len` bytes of a file, or `None` if it does not exist. Object stores do
    /// this in one request.
    async fn open(&self, name: &str, len: usize) -> io::Result<Option<(u64, Bytes)>> {
        let Some(size) = self.len(name).await? else { return Ok(None) };
        match self.read(name, 0, len).await {
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
            read => Ok(Some((size, read?))),
        }
    }
    /// The file opened read-only, for a client on this machine. `None` if it is not in a file system.
    async fn descriptor(&self, _name: &str) -> io::Result<Option<std::fs::File>> {
        Ok(None)
    }
    /// The queue of its requests, if it is a remote store that has been opened.
    fn queue(&self) -> Option<crate::transfer::Queue> {
        None
    }

    /// The preferred read size for this file.
    fn stride(&self, _name: &str) -> usize {
        0
    }
    /// Whether this file's volume can be unmounted while the process runs, which makes its files
    /// appear deleted.
    fn can_be_unmounted(&self, _name: &str) -> bool {
        true
    }
}

/// The disk that holds this data directory is full.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "the disk that holds {0} is full: free some space there, and the node goes on or can be started again; nothing is lost"
)]
pub struct DiskFull(pub String);

impl DiskFull {
    /// Whether the error means that the disk is full or over quota.
    pub fn is(error: &io::Error) -> bool {
        matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
    }
    /// Adds the path and advice to a disk-full error, keeping its kind. Other errors pass through.
    pub fn explain(error: io::Error, place: &std::path::Path) -> io::Error {
        if Self::is(&error) {
            io::Error::new(error.kind(), DiskFull(place.display().to_string()))
        } else {
            error
        }
    }
}

/// A file being written from start to end.
#[async_trait]
pub trait DiskFile: Send {
    /// Adds bytes at the end.
    async fn append(&mut self, bytes: Bytes) -> io::Result<()>;
    /// Makes all appended bytes durable.
    async fn sync(&mut self) -> io::Result<()>;
}

/// The directory part of a name, `""` for a name at the root.
pub fn dir_of(name: &str) -> &str {
    name.rsplit_once('/').map_or("", |(dir, _)| dir)
}

/// Atomically and durably gives a written file its final name: syncs the data, renames the file,
/// then syncs the directory.
pub async fn publish(disk: &dyn Disk, mut file: Box<dyn DiskFile>, temp: &str, name: &str) -> io::Result<()> {
    if mutant(Mutant::RenameBeforeSync) {
        disk.rename(temp, name).await?;
        file.sync().await?;
        return disk.sync_dir(dir_of(name)).await;
    }
    if !mutant(Mutant::AnswerBeforeSync) {
        file.sync().await?;
    }
    drop(file);
    disk.rename(temp, name).await?;
    if mutant(Mutant::SkipDirSync) {
        return Ok(());
    }
    disk.sync_dir(dir_of(name)).await
}

/// Wall-clock time. It can jump either way, so safety must not depend on it alone.
pub trait WallClock: Send + Sync {
    /// Milliseconds since 1970-01-01 UTC.
    fn now_ms(&self) -> u64;
}

/// Cryptographic randomness.
pub trait Entropy: Send + Sync {
    /// Fills the buffer.
    fn fill(&self, bytes: &mut [u8]);
    /// A number in `0..bound` (0 if `bound` is 0). The bias is below 2^-32 for the small bounds
    /// used here.
    fn below(&self, bound: u64) -> u64 {
        let mut bytes = [0u8; 8];
        self.fill(&mut bytes);
        if bound == 0 { 0 } else { u64::from_le_bytes(bytes) % bound }
    }
}

/// Sixteen or thirty-two random bytes, for ids and keys.
pub fn random<const N: usize>(entropy: &dyn Entropy) -> [u8; N] {
    let mut bytes = [0u8; N];
    entropy.fill(&mut bytes);
    bytes
}

/// A job for the compute pool.
pub type Job = Box<dyn FnOnce() + Send>;

/// Runs work that would block the event loop: hashing, compression, encryption and erasure coding.
pub trait Compute: Send + Sync {
    /// Runs the job on another thread, or inline in simulation.
    fn submit(&self, job: Job);
    /// Runs a disk-bound job without taking a CPU slot.
    fn submit_waiting(&self, job: Job) {
        self.submit(job);
    }
    /// How many jobs can make progress at once.
    fn width(&self) -> usize;
}

/// Runs a CPU-heavy job and returns its result.
///
/// # Panics
/// If the job panicked.
pub async fn compute<T: Send + 'static>(on: &dyn Compute, job: impl FnOnce() -> T + Send + 'static) -> T {
    let (job, value) = with_reply(job);
    on.submit(job);
    value.await.expect("a compute job ends by sending its value unless it panicked")
}

/// Runs a disk-bound job and returns its result.
///
/// # Panics
/// If the job panicked.
pub async fn waiting<T: Send + 'static>(on: &dyn Compute, job: impl FnOnce() -> T + Send + 'static) -> T {
    let (job, value) = with_reply(job);
    on.submit_waiting(job);
    value.await.expect("a waiting job ends by sending its value unless it panicked")
}

/// Wraps a job so that it sends its result to the returned channel.
fn with_reply<T: Send + 'static>(job: impl FnOnce() -> T + Send + 'static) -> (Job, oneshot::Receiver<T>) {
    let (send, receive) = oneshot::channel();
    let job = move || {
        // The receiver is gone only if the caller was cancelled.
        let _ = send.send(job());
    };
    (Box::new(job), receive)
}
