//! Makes this process repeatable. It freezes libc's clock for libraries that bypass the host interfaces, and
//! seeds their [randomness](super::random). On threads that have not called [`activate`], every call passes
//! through to the kernel.
#![allow(unsafe_code, reason = "interposing libc needs exported C functions and raw system calls")]

use super::random::{self, Stream, raw};
use std::cell::Cell;

thread_local! {
    static IS_FROZEN: Cell<bool> = const { Cell::new(false) };
}

/// Derives this thread's randomness from `seed` and freezes its clocks. Timers use Tokio's virtual
/// time.
pub fn activate(seed: u64) {
    random::replace(Some(Stream::new(seed)));
    IS_FROZEN.set(true);
}

/// Restores the kernel's randomness and clocks. Returns how often libraries requested randomness.
pub fn deactivate() -> u64 {
    IS_FROZEN.set(false);
    random::replace(None).map_or(0, |stream| stream.requests)
}

/// Re-executes the program without address space randomisation, so that addresses cannot affect a
/// run.
pub fn disable_aslr() {
    use std::os::unix::process::CommandExt;
    // SAFETY: personality only reads or sets a flag of this process.
    unsafe {
        let now = libc::personality(0xffff_ffff);
        if now == -1 || now & libc::ADDR_NO_RANDOMIZE != 0 {
            return;
        }
        if libc::personality((now | libc::ADDR_NO_RANDOMIZE) as libc::c_ulong) == -1 {
            return;
        }
    }
    let mut args = std::env::args_os();
    let name = args.next().unwrap_or_default();
    // `exec` returns only on failure. The run then continues with random addresses, which is
    // acceptable.
    let _ = std::process::Command::new("/proc/self/exe").arg0(name).args(args).exec();
}

/// Makes this process exit silently when its output pipe closes, as with `| head`.
pub fn exit_on_broken_pipe() {
    // SAFETY: restores the default action of one signal.
    unsafe { libc::signal(libc::SIGPIPE, libc::SIG_DFL) };
}

/// Makes the kernel kill this process when its parent exits.
pub fn die_with_parent() {
    // SAFETY: sets one flag of this process.
    unsafe { libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL) };
}

/// Stops the allocator from returning memory. Otherwise it maps and unmaps every pack and shard,
/// which takes a sixth of a run's time.
pub fn keep_memory() {
    #[cfg(target_env = "gnu")]
    // SAFETY: sets allocator parameters before any other thread runs.
    unsafe {
        libc::mallopt(libc::M_MMAP_THRESHOLD, 1 << 30);
        libc::mallopt(libc::M_TRIM_THRESHOLD, libc::c_int::MAX);
        libc::mallopt(libc::M_TOP_PAD, 64 << 20);
    }
}

/// # Safety
/// As libc's `clock_gettime`.
#[unsafe(no_mangle)]
#[inline(never)]
pub unsafe extern "C" fn clock_gettime(id: libc::clockid_t, time: *mut libc::timespec) -> libc::c_int {
    if !IS_FROZEN.get() {
        // SAFETY: passed through unchanged.
        return unsafe {
            raw(libc::SYS_clock_gettime, id as usize, time as usize, 0, 0, 0, 0) as libc::c_int
        };
    }
    let seconds = match id {
        libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE => (farshore_sim::clock::EPOCH_MS / 1_000) as i64,
        _ => 1_000_000,
    };
    // SAFETY: the caller passed a valid pointer for the result.
    unsafe { time.write(libc::timespec { tv_sec: seconds, tv_nsec: 0 }) };
    0
}
