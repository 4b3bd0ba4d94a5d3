//! Settings of the whole process: where warnings go, and how memory is allocated.

use farshore_core::limits::DISK_THREADS_MAX;
use farshore_core::os;
use std::sync::{PoisonError, RwLock};
use tokio::runtime::{Builder, Runtime};

type Handler = Box<dyn Fn(&str) + Send + Sync>;

static HANDLER: RwLock<Option<Handler>> = RwLock::new(None);

/// Sends warnings, such as that of a missing store, to `handler`. Without one they are `tracing` events.
pub fn on_warning(handler: impl Fn(&str) + Send + Sync + 'static) {
    *HANDLER.write().unwrap_or_else(PoisonError::into_inner) = Some(Box::new(handler));
}

pub(crate) fn warn(text: &str) {
    match &*HANDLER.read().unwrap_or_else(PoisonError::into_inner) {
        Some(handler) => handler(text),
        None => tracing::warn!("{text}"),
    }
}

/// What a process mostly does.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Workload {
    /// It makes backups.
    Backup,
    /// It restores or reads snapshots.
    Restore,
    /// It runs all nodes of a cluster.
    Cluster,
    /// It runs one node.
    Node,
}

/// Tunes the process as the `farshore` command does: raises its limit on open files, and keeps glibc's
/// allocator from holding on to freed buffers.
///
/// Call it first in `main`, before the runtime starts its threads. Nothing calls it for you, because it
/// leaves all threads with at most four malloc arenas, which would slow a busy server.
pub fn tune(workload: Workload) {
    // A backup holds one directory open for each level of depth, a restore several hundred files, and a
    // node its connections.
    if let Err(error) = os::raise_file_limit() {
        tracing::debug!(%error, "cannot raise the limit on open files");
    }
    tune_allocator(workload);
}

/// The catalogue's writes may block a thread for a moment, so there is one for each of the usual nodes.
const CLUSTER_THREADS_MIN: usize = 6;
/// So many nodes may hang in their stores before they block the others.
const HUNG_NODES_MAX: usize = 16;

fn processors() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// A runtime for the nodes of a whole cluster.
pub fn cluster_runtime() -> std::io::Result<Runtime> {
    Builder::new_multi_thread()
        .worker_threads(processors().max(CLUSTER_THREADS_MIN))
        .max_blocking_threads(HUNG_NODES_MAX * DISK_THREADS_MAX)
        .enable_all()
        .build()
}

/// Returns the allocator's free pages to the system.
pub fn release_free_memory() {
    os::release_free_memory();
}

/// A client's malloc arenas.
///
/// The default is eight for each processor, and an arena keeps the memory that its threads free.
/// Buffers of several megabytes move between threads here, so every arena grows to the overall
/// peak. Two arenas halve the memory use, or better, with no measurable slowdown. Nodes keep the
/// default, because many more of their threads allocate at once.
const ARENAS: i32 = 2;
/// A larger machine gets up to twice as many, so that its jobs do not queue for them.
const PROCESSORS_PER_ARENA: i32 = 4;
/// Smaller buffers, such as frames and shards, come from the heap and are reused. Larger ones are
/// mapped, so that they do not fragment it.
const MMAP_BYTES_MIN: i32 = 12 << 20;
/// Free memory that an arena keeps. Faulting in a returned page costs more than filling it.
const SPARE_BYTES: i32 = 16 << 20;
/// The same for commands that read, which allocate and free whole packs in turn.
const SPARE_BYTES_READING: i32 = 64 << 20;

/// Other allocators than glibc's are left alone.
fn tune_allocator(workload: Workload) {
    let arenas = (processors() as i32 / PROCESSORS_PER_ARENA).clamp(ARENAS, 2 * ARENAS);
    let (arenas, spare) = match workload {
        Workload::Node => (None, SPARE_BYTES),
        Workload::Cluster => (Some(ARENAS), SPARE_BYTES),
        // With fewer, its threads queue for them on small files.
        Workload::Backup => (Some(2 * ARENAS), SPARE_BYTES),
        // Two processors rarely meet in one arena here.
        Workload::Restore if processors() <= 2 => (Some(1), SPARE_BYTES_READING),
        Workload::Restore => (Some(arenas), SPARE_BYTES_READING),
    };
    os::tune_allocator(arenas, MMAP_BYTES_MIN, spare);
}
