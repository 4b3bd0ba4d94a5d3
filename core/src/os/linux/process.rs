//! This process and its children: signals, shells, the terminal and memory.

pub use tokio::signal::unix::Signal;

use crate::os::SignalKind;
use rustix::process::{self, Pid, Resource, Rlimit};
use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};
use std::io::{self, stdin};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use tokio::signal::unix;

/// Stands between the directories in `PATH`.
pub const PATH_SEPARATOR: &str = ":";
/// Starts a variable in a command of the shell.
pub const VARIABLE_SIGN: char = '$';
/// The variables without which programs do not work, and which no child may lose.
pub const SYSTEM_VARIABLES: [&str; 0] = [];

const HUGE_PAGE_BYTES: usize = 2 << 20;

/// Installs a handler for a signal, which replaces its default action for good.
pub fn listen(kind: SignalKind) -> io::Result<Signal> {
    unix::signal(match kind {
        SignalKind::Interrupt => unix::SignalKind::interrupt(),
        SignalKind::Terminate => unix::SignalKind::terminate(),
        SignalKind::Hangup => unix::SignalKind::hangup(),
        SignalKind::Status => unix::SignalKind::user_defined1(),
    })
}

/// Whether the parent process, such as `nohup`, has set SIGHUP to be ignored.
pub fn is_hangup_ignored() -> bool {
    let mut action = std::mem::MaybeUninit::<libc::sigaction>::zeroed();
    #[expect(unsafe_code, reason = "there is no safe way to ask for a signal's disposition")]
    // SAFETY: without a new action the call only fills in `action`, and zeros are a valid one.
    unsafe {
        libc::sigaction(libc::SIGHUP, std::ptr::null(), action.as_mut_ptr());
        action.assume_init().sa_sigaction == libc::SIG_IGN
    }
}

/// Has the system's shell run a line.
pub fn shell(line: &str) -> Command {
    let mut command = Command::new("sh");
    command.args(["-c", line]);
    command
}

/// Quotes a word for that shell.
pub fn quote(word: &str) -> String {
    format!("'{}'", word.replace('\'', r"'\''"))
}

/// Keeps Ctrl-C from a child, and lets [`ProcessGroup`] reach its children.
pub fn lead_group(command: &mut Command) {
    command.process_group(0);
}

/// A child that has not been waited for, and the group that it may lead.
pub struct ProcessGroup(Pid);

impl ProcessGroup {
    /// Call it right after the start.
    pub fn of(child: &tokio::process::Child) -> Option<Self> {
        Pid::from_raw(child.id()? as i32).map(Self)
    }

    /// Asks them to stop.
    pub fn interrupt(&self) {
        if process::kill_process_group(self.0, process::Signal::INT).is_err() {
            let _ = process::kill_process(self.0, process::Signal::INT);
        }
    }

    /// Ends the group at once.
    pub fn kill(&self) {
        let _ = process::kill_process_group(self.0, process::Signal::KILL);
    }
}

/// Gives a child a session of its own, and none of this process's open files. Cron would wait for an inherited
/// pipe, and `flock` would keep its lock.
pub fn detach(command: &mut Command) {
    let open = std::fs::read_dir("/proc/self/fd").into_iter().flatten().flatten();
    let open: Vec<i32> =
        open.filter_map(|fd| fd.file_name().to_str()?.parse().ok()).filter(|fd| *fd > 2).collect();
    #[expect(unsafe_code, reason = "there is no safe way to run code between fork and exec")]
    // SAFETY: the closure makes only async-signal-safe system calls. One on a closed descriptor fails.
    unsafe {
        command.pre_exec(move || {
            open.iter().for_each(|fd| _ = libc::fcntl(*fd, libc::F_SETFD, libc::FD_CLOEXEC));
            Ok(process::setsid().map(drop)?)
        });
    }
}

/// Starts a watchdog that removes a directory at the end of its standard input, which comes however this
/// process ends.
pub fn remove_at_exit(dir: &Path) -> Option<Child> {
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", r#"trap '' HUP INT TERM; read -r _; rm -rf "$0""#]).arg(dir).process_group(0);
    shell.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().ok()
}

/// The settings of the terminal on standard input.
#[derive(Clone)]
pub struct TerminalModes(Termios);

impl TerminalModes {
    /// Fails without a terminal.
    pub fn get() -> io::Result<Self> {
        Ok(Self(tcgetattr(stdin())?))
    }

    /// The same, but what is typed is not shown.
    pub fn without_echo(mut self) -> Self {
        self.0.local_modes -= LocalModes::ECHO;
        self
    }

    /// Applies them, and discards unread input.
    pub fn set(&self) -> io::Result<()> {
        Ok(tcsetattr(stdin(), OptionalActions::Flush, &self.0)?)
    }
}

/// Has the kernel close a connection whose data stays unacknowledged for this long.
pub(crate) fn set_ack_timeout(stream: &tokio::net::TcpStream, ms: u32) -> io::Result<()> {
    Ok(rustix::net::sockopt::set_tcp_user_timeout(stream, ms)?)
}

/// Raises the limit on open files as far as this user may.
pub fn raise_file_limit() -> io::Result<()> {
    let Rlimit { maximum, .. } = process::getrlimit(Resource::Nofile);
    Ok(process::setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum })?)
}

/// Sets glibc's number of arenas, the size from which it maps a buffer, and the free memory that it keeps.
#[cfg_attr(not(target_env = "gnu"), expect(unused_variables))]
pub fn tune_allocator(arenas: Option<i32>, mapped: i32, spare: i32) {
    #[cfg(target_env = "gnu")]
    {
        #[expect(unsafe_code, reason = "there is no safe interface to mallopt")]
        // SAFETY: the call sets one number inside the allocator, under its lock. A
        // failure only costs memory or time.
        let set = |option, value| _ = unsafe { libc::mallopt(option, value) };
        arenas.into_iter().for_each(|arenas| set(libc::M_ARENA_MAX, arenas));
        set(libc::M_MMAP_THRESHOLD, mapped);
        set(libc::M_TRIM_THRESHOLD, spare);
    }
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

/// Asks for huge pages behind the unused capacity. Faulting in small pages costs about as much as filling them.
#[expect(unsafe_code, reason = "there is no safe interface to madvise")]
pub fn with_huge_pages<T>(mut buffer: Vec<T>) -> Vec<T> {
    let spare = buffer.spare_capacity_mut();
    let bytes = size_of_val(spare);
    let start = spare.as_mut_ptr().cast::<u8>();
    let skipped = start.align_offset(HUGE_PAGE_BYTES);
    let pages = bytes.saturating_sub(skipped) / HUGE_PAGE_BYTES;
    if pages > 0 {
        // SAFETY: the range lies within the allocation, and this advice does not change its contents.
        unsafe { libc::madvise(start.add(skipped).cast(), pages * HUGE_PAGE_BYTES, libc::MADV_HUGEPAGE) };
    }
    buffer
}
