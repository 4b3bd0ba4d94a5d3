//! This process and its children: console events, `cmd` and job objects.

use super::win32::{check, from_wide};
use crate::os::SignalKind;
use std::io::{self, stdin};
use std::os::windows::io::{AsRawHandle, HandleOrNull, OwnedHandle, RawHandle};
use std::os::windows::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, ExitStatus};
use std::ptr::null;
use std::task::{Context, Poll};
use tokio::signal::windows::{ctrl_break, ctrl_c, ctrl_close};
use windows_sys::Win32::Globalization::{CP_OEMCP, MultiByteToWideChar};
use windows_sys::Win32::System::Console::{ENABLE_ECHO_INPUT, GetConsoleMode, SetConsoleMode};
use windows_sys::Win32::System::JobObjects::*;
use windows_sys::Win32::System::Threading::{CREATE_NEW_PROCESS_GROUP, CREATE_NO_WINDOW};

pub const PATH_SEPARATOR: &str = ";";
pub const VARIABLE_SIGN: char = '%';
/// Without `SystemRoot`, for example, no socket can be opened.
pub const SYSTEM_VARIABLES: [&str; 16] = [
    "APPDATA",
    "COMPUTERNAME",
    "ComSpec",
    "LOCALAPPDATA",
    "PATHEXT",
    "ProgramData",
    "ProgramFiles",
    "PSModulePath",
    "SystemDrive",
    "SystemRoot",
    "TEMP",
    "TMP",
    "USERDOMAIN",
    "USERNAME",
    "USERPROFILE",
    "windir",
];

/// The exit code of a command that was interrupted.
const INTERRUPTED: u32 = 130;

type PollEvent = dyn FnMut(&mut Context<'_>) -> Poll<Option<()>> + Send + Sync;

pub struct Signal(Box<PollEvent>);

impl Signal {
    pub async fn recv(&mut self) -> Option<()> {
        std::future::poll_fn(&mut self.0).await
    }
}

pub fn listen(kind: SignalKind) -> io::Result<Signal> {
    match kind {
        SignalKind::Interrupt => ctrl_c().map(|mut event| Signal(Box::new(move |cx| event.poll_recv(cx)))),
        SignalKind::Terminate => {
            ctrl_break().map(|mut event| Signal(Box::new(move |cx| event.poll_recv(cx))))
        }
        SignalKind::Hangup => ctrl_close().map(|mut event| Signal(Box::new(move |cx| event.poll_recv(cx)))),
        SignalKind::Status => Ok(Signal(Box::new(|_| Poll::Pending))),
    }
}

pub fn is_hangup_ignored() -> bool {
    false
}

/// With `/s`, `cmd` removes the outer quotes and leaves the rest as it was typed.
pub fn shell(line: &str) -> Command {
    let mut command = Command::new(std::env::var_os("ComSpec").unwrap_or("cmd.exe".into()));
    command.raw_arg(format!("/d /s /c \"{line}\""));
    command
}

/// A final backslash would escape the quote.
pub fn quote(word: &str) -> String {
    let end = if word.ends_with('\\') { "\\" } else { "" };
    format!("\"{}{end}\"", word.replace('"', "\"\""))
}

pub fn lead_group(command: &mut Command) {
    command.creation_flags(CREATE_NEW_PROCESS_GROUP);
}

/// A job object, which the child's later children join.
pub struct ProcessGroup(OwnedHandle);

impl ProcessGroup {
    pub fn of(child: &tokio::process::Child) -> Option<Self> {
        Self::of_handle(child.raw_handle()?)
    }

    fn of_handle(child: RawHandle) -> Option<Self> {
        // SAFETY: the new handle is ours, and the child's is open until it has been waited for.
        unsafe {
            let job = OwnedHandle::try_from(HandleOrNull::from_raw_handle(CreateJobObjectW(null(), null())))
                .ok()?;
            (AssignProcessToJobObject(job.as_raw_handle(), child) != 0).then_some(Self(job))
        }
    }

    fn set_limits(&self, flags: JOB_OBJECT_LIMIT) -> io::Result<()> {
        let mut limits = JOBOBJECT_EXTENDED_LIMIT_INFORMATION::default();
        limits.BasicLimitInformation.LimitFlags = flags;
        let class = JobObjectExtendedLimitInformation;
        let size = size_of_val(&limits) as u32;
        // SAFETY: the handle is open, and the buffer has the type and the size of this class.
        check(unsafe {
            SetInformationJobObject(self.0.as_raw_handle(), class, (&raw const limits).cast(), size)
        })
    }

    /// Ctrl-C cannot be sent to one process. Every command survives a kill.
    pub fn interrupt(&self) {
        self.kill();
    }

    pub fn kill(&self) {
        // SAFETY: the handle is open.
        unsafe { TerminateJobObject(self.0.as_raw_handle(), INTERRUPTED) };
    }
}

/// Runs a program that a kill of this process ends too, with its children.
pub fn run_as_dependent(command: &mut Command) -> io::Result<ExitStatus> {
    let mut child = command.spawn()?;
    let group = ProcessGroup::of_handle(child.as_raw_handle());
    let set_limits = |flags| group.iter().try_for_each(|group| group.set_limits(flags));
    // A failure is reported only at the end, because the program does its work all the same.
    let bound = set_limits(JOB_OBJECT_LIMIT_KILL_ON_JOB_CLOSE);
    let status = child.wait();
    // A hook may have started a service, which must go on.
    bound.and(set_limits(0)).and(status)
}

/// Decodes text in the code page with which a console starts.
pub fn from_oem(text: &[u8]) -> String {
    let len = i32::try_from(text.len()).unwrap_or(i32::MAX);
    let mut units = vec![0; text.len()];
    // SAFETY: both buffers have the given length.
    unsafe { MultiByteToWideChar(CP_OEMCP, 0, text.as_ptr(), len, units.as_mut_ptr(), len) };
    from_wide(&units).to_string_lossy().into()
}

pub fn detach(command: &mut Command) {
    command.creation_flags(CREATE_NO_WINDOW);
}

/// After a kill, the directory stays among the user's temporary files.
pub fn remove_at_exit(_: &Path) -> Option<Child> {
    None
}

#[derive(Clone)]
pub struct TerminalModes(u32);

impl TerminalModes {
    pub fn get() -> io::Result<Self> {
        let mut modes = 0;
        // SAFETY: the call only fills in the number, and fails for any handle but a console's.
        check(unsafe { GetConsoleMode(stdin().as_raw_handle(), &mut modes) }).map(|()| Self(modes))
    }

    pub fn without_echo(self) -> Self {
        Self(self.0 & !ENABLE_ECHO_INPUT)
    }

    pub fn set(&self) -> io::Result<()> {
        // SAFETY: the call fails for any handle but a console's.
        check(unsafe { SetConsoleMode(stdin().as_raw_handle(), self.0) })
    }
}

/// Windows gives up after five retransmissions by itself.
pub(crate) fn set_ack_timeout(_: &tokio::net::TcpStream, _: u32) -> io::Result<()> {
    Ok(())
}

pub fn raise_file_limit() -> io::Result<()> {
    Ok(())
}

pub fn tune_allocator(_: Option<i32>, _: i32, _: i32) {}

pub fn release_free_memory() {}

pub fn with_huge_pages<T>(buffer: Vec<T>) -> Vec<T> {
    buffer
}
