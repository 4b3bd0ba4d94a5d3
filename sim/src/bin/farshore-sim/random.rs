//! Overrides libc's randomness for libraries that bypass the host interfaces: the standard library's hash
//! maps, Tokio and AWS-LC. It is linked only into this binary, and into the tests of the library.
//!
//! A node's id follows from its key, and placement from the ids. In a test, each thread therefore begins with
//! the seed of the property tests. Elsewhere it gets the kernel's randomness until it calls [`replace`].
#![allow(unsafe_code, reason = "interposing libc needs exported C functions and raw system calls")]

use aws_lc_sys as _;
use std::cell::Cell;

/// The randomness of one thread.
#[derive(Clone, Copy)]
pub(crate) struct Stream {
    state: u64,
    /// How often libraries have drawn from it.
    pub requests: u64,
}

impl Stream {
    pub fn new(seed: u64) -> Self {
        Stream { state: seed, requests: 0 }
    }

    fn fill(&mut self, bytes: &mut [u8]) {
        for chunk in bytes.chunks_mut(8) {
            self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
            let value = farshore_core::host::task::splitmix(self.state, 1).to_le_bytes();
            chunk.copy_from_slice(&value[..chunk.len()]);
        }
        self.requests += 1;
    }
}

thread_local! {
    static STREAM: Cell<Option<Stream>> = Cell::new(first_stream());
}

fn first_stream() -> Option<Stream> {
    if cfg!(test) { std::env::var("PROPTEST_RNG_SEED").ok()?.parse().ok().map(Stream::new) } else { None }
}

/// Sets this thread's randomness, and returns the previous one. `None` is the kernel's.
pub(crate) fn replace(stream: Option<Stream>) -> Option<Stream> {
    STREAM.replace(stream)
}

/// A system call without libc, since libc's own entry is interposed below.
///
/// # Safety
/// As the system call itself.
pub(crate) unsafe fn raw(number: i64, a: usize, b: usize, c: usize, d: usize, e: usize, f: usize) -> i64 {
    let result: i64;
    // SAFETY: the registers are those of Linux's system call convention; the caller
    // vouches for the rest.
    unsafe {
        #[cfg(target_arch = "aarch64")]
        std::arch::asm!("svc 0", in("x8") number, inlateout("x0") a as i64 => result, in("x1") b, in("x2") c,
            in("x3") d, in("x4") e, in("x5") f, options(nostack));
        #[cfg(target_arch = "x86_64")]
        std::arch::asm!("syscall", inlateout("rax") number => result, in("rdi") a, in("rsi") b, in("rdx") c,
            in("r10") d, in("r8") e, in("r9") f, lateout("rcx") _, lateout("r11") _, options(nostack));
        if (-4095..0).contains(&result) {
            *libc::__errno_location() = -result as i32;
            return -1;
        }
    }
    result
}

/// # Safety
/// As libc's `getrandom`.
#[unsafe(no_mangle)]
#[inline(never)]
pub unsafe extern "C" fn getrandom(buffer: *mut u8, len: usize, flags: u32) -> isize {
    let Some(mut stream) = STREAM.get() else {
        // SAFETY: passed through unchanged.
        return unsafe { raw(libc::SYS_getrandom, buffer as usize, len, flags as usize, 0, 0, 0) as isize };
    };
    if buffer.is_null() || len == 0 {
        return 0;
    }
    // SAFETY: the caller gave a buffer of this length.
    stream.fill(unsafe { std::slice::from_raw_parts_mut(buffer, len) });
    replace(Some(stream));
    len as isize
}

/// # Safety
/// As libc's `getentropy`.
#[unsafe(no_mangle)]
#[inline(never)]
pub unsafe extern "C" fn getentropy(buffer: *mut u8, len: usize) -> i32 {
    // SAFETY: passed through unchanged.
    if len > 256 || unsafe { getrandom(buffer, len, 0) } < 0 { -1 } else { 0 }
}

/// Some libraries call `syscall(SYS_getrandom, ...)`.
///
/// # Safety
/// As libc's `syscall`.
#[unsafe(no_mangle)]
#[inline(never)]
pub unsafe extern "C" fn syscall(
    number: i64,
    a: usize,
    b: usize,
    c: usize,
    d: usize,
    e: usize,
    f: usize,
) -> i64 {
    if number == libc::SYS_getrandom {
        // SAFETY: the arguments are getrandom's.
        return unsafe { getrandom(a as *mut u8, b, c as u32) as i64 };
    }
    // SAFETY: passed through unchanged.
    unsafe { raw(number, a, b, c, d, e, f) }
}

/// AWS-LC's `entropy_source_methods`.
#[repr(C)]
struct EntropySource {
    initialize: extern "C" fn(*mut u8) -> i32,
    zeroize_thread: extern "C" fn(*mut u8),
    free_thread: extern "C" fn(*mut u8),
    get_seed: unsafe extern "C" fn(*const u8, *mut u8) -> i32,
    get_extra_entropy: Option<extern "C" fn()>,
    get_prediction_resistance: Option<extern "C" fn()>,
    id: i32,
}

/// AWS-LC's `CTR_DRBG_ENTROPY_LEN`.
const SEED_BYTES: usize = 48;

/// Makes AWS-LC seed each thread from [`getrandom`] alone. It would mix in the processor's random numbers.
extern "C" fn replace_entropy_source() {
    unsafe extern "C" {
        #[link_name = "aws_lc_0_48_0_override_entropy_source_method_FOR_TESTING"]
        fn replace(source: *const EntropySource);
    }
    extern "C" fn succeed(_: *mut u8) -> i32 {
        1
    }
    extern "C" fn nothing(_: *mut u8) {}
    unsafe extern "C" fn get_seed(_: *const u8, seed: *mut u8) -> i32 {
        // SAFETY: AWS-LC gives a buffer of this length.
        (unsafe { getentropy(seed, SEED_BYTES) } == 0).into()
    }
    static SOURCE: EntropySource = EntropySource {
        initialize: succeed,
        zeroize_thread: nothing,
        free_thread: nothing,
        get_seed,
        get_extra_entropy: None,
        get_prediction_resistance: None,
        id: 0,
    };
    // SAFETY: the layout is that of the version in the function's name.
    unsafe { replace(&SOURCE) }
}

#[used]
#[unsafe(link_section = ".init_array")]
static BEFORE_MAIN: extern "C" fn() = replace_entropy_source;
