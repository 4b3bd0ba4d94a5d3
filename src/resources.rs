//! Process-wide limits on memory, threads and open files. Set by `main` before it starts a thread.

use crate::args::Command;
use farshore_core::limits::DISK_THREADS_MAX;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::runtime::{Builder, Runtime};

/// Raises the soft limit to the hard one. A backup holds one directory open for each level of
/// depth, a restore several hundred files, and a node its connections.
pub fn raise_open_files_limit() {
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }) {
        tracing::debug!(%error, "cannot raise the limit on open files");
    }
}

/// The catalogue's writes may block a thread for a moment, so `up` has one for each of its usual nodes.
const UP_THREADS_MIN: usize = 6;
/// So many nodes of `up` may hang in their stores before they block the others.
const HUNG_NODES_MAX: usize = 16;

fn processors() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// Creates the runtime for a command.
pub fn runtime(command: &Command) -> std::io::Result<Runtime> {
    let mut builder = Builder::new_multi_thread();
    if let Command::Up(_) | Command::Setup { .. } = command {
        builder.worker_threads(processors().max(UP_THREADS_MIN));
        builder.max_blocking_threads(HUNG_NODES_MAX * DISK_THREADS_MAX);
    }
    builder.enable_all().build()
}

/// Returns the allocator's free pages to the system.
pub fn release_free_memory() {
    #[cfg(target_env = "gnu")]
    #[expect(unsafe_code, reason = "there is no safe interface to malloc_trim")]
    // SAFETY: the call is thread-safe, and touches no memory that is in use.
    unsafe {
        libc::malloc_trim(0);
    }
}

/// Limit on a client's malloc arenas.
///
/// The default is eight for each processor, and an arena keeps the memory that its threads free.
/// Buffers of several megabytes move between threads here, so every arena grows to the overall
/// peak. Two arenas halve the memory use, or better, with no measurable slowdown. Nodes keep the
/// default, because many more of their threads allocate at once.
const ARENAS_MAX: i32 = 2;
/// Smaller buffers, such as frames and shards, come from the heap and are reused. Larger ones are
/// mapped, so that they do not fragment it.
const MMAP_BYTES_MIN: i32 = 12 << 20;
/// Free memory that an arena keeps. Faulting in a returned page costs more than filling it.
const SPARE_BYTES: i32 = 16 << 20;
/// The same for commands that read, which allocate and free whole packs in turn.
const SPARE_BYTES_READING: i32 = 64 << 20;

/// Tunes glibc's allocator for a command. Other allocators are left alone.
#[cfg_attr(not(target_env = "gnu"), expect(unused_variables))]
pub fn tune_allocator(command: &Command) {
    // Two processors rarely meet in one arena.
    let arenas = if processors() > 2 { ARENAS_MAX } else { 1 };
    let (arenas, spare) = match command {
        Command::Node(_) => (None, SPARE_BYTES),
        Command::Up(_) => (Some(ARENAS_MAX), SPARE_BYTES),
        Command::Backup(_) => (Some(arenas), SPARE_BYTES),
        _ => (Some(arenas), SPARE_BYTES_READING),
    };
    let mapped = MMAP_BYTES_MIN;
    #[cfg(target_env = "gnu")]
    {
        #[expect(unsafe_code, reason = "there is no safe interface to mallopt")]
        // SAFETY: the call sets one number inside the allocator, and no other thread exists yet. A
        // failure only costs memory or time.
        let set = |option, value| _ = unsafe { libc::mallopt(option, value) };
        arenas.into_iter().for_each(|arenas| set(libc::M_ARENA_MAX, arenas));
        set(libc::M_MMAP_THRESHOLD, mapped);
        set(libc::M_TRIM_THRESHOLD, spare);
    }
}
