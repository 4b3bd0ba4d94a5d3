//! Process-wide limits on memory and open files. Set by `main` before it starts a thread.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Raises the soft limit to the hard one. A backup holds one directory open for each level of
/// depth, a restore several hundred files, and a node its connections.
pub fn raise_open_files_limit() {
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }) {
        tracing::debug!(%error, "cannot raise the limit on open files");
    }
}

/// Limit on glibc's malloc arenas.
///
/// The default is eight for each processor, and an arena keeps the memory that its threads free.
/// Buffers of several megabytes move between threads here, so every arena grows to the overall
/// peak. Two arenas halve the memory use, or better, with no measurable slowdown.
#[cfg(target_env = "gnu")]
const ARENAS_MAX: i32 = 2;

/// Reduces a client's memory use. Nodes keep the default, because many more of their threads
/// allocate at once.
pub fn limit_malloc_arenas() {
    #[cfg(target_env = "gnu")]
    {
        #[expect(unsafe_code, reason = "there is no safe interface to mallopt")]
        // SAFETY: the call sets one number inside the allocator, and no other thread exists yet.
        let done = unsafe { libc::mallopt(libc::M_ARENA_MAX, ARENAS_MAX) };
        // A failure only costs memory.
        let _ = done;
    }
}
