//! Runs a hook or a command of a job, and keeps the end of its output as the cause of a failure.

use super::masking::Secrets;
use super::shell;
use crate::exit::{self, Exit};
use farshore_core::os::{self, FileExt, ProcessGroup};
use serde_json::Value;
use std::fs::File;
use std::pin::pin;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};

/// Grace period between SIGINT and SIGKILL.
const KILL_GRACE: Duration = Duration::from_secs(30);
/// How long the rest of a group may outlive its interrupted leader.
const GROUP_GRACE: Duration = Duration::from_secs(1);
const FOLLOW_EVERY: Duration = Duration::from_millis(200);
/// Of more new output than this, only the end is read.
const READ_BYTES_MAX: u64 = 256 << 10;
/// The end of the output that is kept. It must fit a line of a notification.
const TAIL_BYTES_MAX: usize = 250;

/// A line that a process has printed.
pub(super) struct Line<'a> {
    pub text: &'a str,
    /// Whether it is a warning of a `farshore` command.
    pub is_warning: bool,
}

/// How a process has ended.
#[derive(Default)]
pub(super) struct Ended {
    pub code: u8,
    /// Whether it was interrupted from here.
    pub was_stopped: bool,
    /// The last lines of its output, as one.
    pub tail: String,
    /// The number of paths for which a `farshore` command has reported an error.
    pub path_errors: u64,
}

impl Ended {
    /// The error for a failure: `what` happened, then what the process said.
    pub(crate) fn because(&self, what: &str) -> Exit {
        Exit::code(
            self.code,
            if self.tail.is_empty() { what.into() } else { format!("{what}: {}", self.tail) },
        )
    }
}

/// Runs a process until it ends or `stop` resolves. `on_output` gets each line of standard error, and of
/// standard output too unless `on_data` takes those. Neither it nor the result gets any of the `secrets`.
pub(super) async fn run(
    mut command: Command,
    secrets: &Secrets,
    stop: impl Future<Output = ()>,
    on_output: &dyn Fn(Line<'_>),
    on_data: Option<&mut dyn FnMut(String)>,
) -> Result<Ended, Exit> {
    let mut output = Capture::new(secrets, on_output);
    let stdout = if on_data.is_some() { Stdio::piped() } else { output.stdio() };
    command.stdin(Stdio::null()).stdout(stdout).stderr(output.stdio()).kill_on_drop(true);
    let mut stop = pin!(stop);
    // The start blocks if the working directory is on a hung mount.
    let (mut child, group) = tokio::select! {
        biased;
        started = tokio::task::spawn_blocking(move || start(command)) => started.map_err(Exit::failure)??,
        () = &mut stop => {
            return Ok(Ended { code: exit::INTERRUPTED, was_stopped: true, ..Ended::default() });
        }
    };
    let mut data = child.stdout.take().map(|stdout| BufReader::new(stdout).split(b'\n')).zip(on_data);
    let waited = async {
        while let Some((lines, on_data)) = &mut data
            && let Ok(Some(line)) = lines.next_segment().await
        {
            on_data(String::from_utf8_lossy(&line).into());
        }
        child.wait().await.ok()
    };
    let (status, was_stopped) = tokio::select! {
        biased;
        status = waited => (status, false),
        () = stop => (end(&mut child, group.as_ref()).await, true),
        () = output.follow() => unreachable!("following never ends"),
    };
    output.read(true);
    Ok(Ended { code: code_of(status), was_stopped, tail: output.tail, path_errors: output.path_errors })
}

fn start(mut command: Command) -> Result<(Child, Option<ProcessGroup>), Exit> {
    let child = command.spawn().map_err(|why| {
        Exit::failure(format!("cannot start {}: {why}", command.as_std().get_program().display()))
    })?;
    let group = ProcessGroup::of(&child);
    Ok((child, group))
}

/// Output in an unnamed file. With a pipe, a service that a hook starts would die of SIGPIPE once the
/// agent has ended. Without space for the file, the process inherits the agent's output.
struct Capture<'a> {
    /// For reading, and for the process.
    file: Option<(File, File)>,
    offset: u64,
    tail: String,
    path_errors: u64,
    secrets: &'a Secrets,
    on_line: &'a dyn Fn(Line<'_>),
}

impl<'a> Capture<'a> {
    fn new(secrets: &'a Secrets, on_line: &'a dyn Fn(Line<'_>)) -> Self {
        Capture {
            file: unnamed_file().ok(),
            offset: 0,
            tail: String::new(),
            path_errors: 0,
            secrets,
            on_line,
        }
    }

    fn stdio(&self) -> Stdio {
        self.file
            .as_ref()
            .and_then(|(_, file)| file.try_clone().ok())
            .map_or_else(Stdio::inherit, Stdio::from)
    }

    async fn follow(&mut self) {
        loop {
            tokio::time::sleep(FOLLOW_EVERY).await;
            self.read(false);
        }
    }

    /// Passes on the new lines, and at the end also an unfinished one.
    fn read(&mut self, is_end: bool) {
        let Some((file, _)) = &self.file else { return };
        let len = file.metadata().map_or(0, |file| file.len());
        // `> /dev/stderr` truncates the file.
        let from = if len < self.offset { 0 } else { self.offset }.max(len.saturating_sub(READ_BYTES_MAX));
        let mut bytes = vec![0; (len - from) as usize];
        let read = file.read_at(&mut bytes, from).unwrap_or(0);
        let whole = if is_end {
            read
        } else {
            bytes[..read].iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1)
        };
        self.offset = from + whole as u64;
        let lines = bytes[..whole].split(|byte| b"\n\r".contains(byte)).map(shell::decode);
        for line in lines.filter(|line| !line.trim().is_empty()) {
            let json = serde_json::from_str::<Value>(&line)
                .ok()
                .filter(|json| json["message_type"].is_string())
                .unwrap_or_default();
            self.path_errors += u64::from(json["message_type"] == "error");
            let line = self.secrets.mask(&readable(&line, &json)).replace(char::is_control, " ");
            (self.on_line)(Line { text: &line, is_warning: json["message_type"] == "warning" });
            self.keep(line.trim());
        }
    }

    /// Earlier lines make way. A long line keeps its start, where a message names its cause.
    fn keep(&mut self, line: &str) {
        const SEPARATOR: &str = " | ";
        while !self.tail.is_empty() && self.tail.len() + line.len() > TAIL_BYTES_MAX {
            self.tail = self.tail.split_once(SEPARATOR).map_or("", |(_, rest)| rest).into();
        }
        self.tail += if self.tail.is_empty() { "" } else { SEPARATOR };
        self.tail += &line[..line.floor_char_boundary(2 * TAIL_BYTES_MAX)];
    }
}

/// An empty file that is open twice. It fails on a full disk.
fn unnamed_file() -> std::io::Result<(File, File)> {
    let named = tempfile::NamedTempFile::new()?;
    named.as_file().write_all_at(b" ", 0)?;
    named.as_file().set_len(0)?;
    Ok((File::open(&named)?, os::open_for_output(named.path())?))
}

/// The text of a line that `--json` writes to standard error. Other lines stay as they are.
fn readable(line: &str, json: &Value) -> String {
    match (json["item"].as_str(), json["message"].as_str().or(json["error"]["message"].as_str())) {
        (Some(item), Some(message)) => format!("{item}: {message}"),
        (_, message) => message.unwrap_or(line.trim_start_matches("farshore: ")).into(),
    }
}

/// The exit code of a process. Death by a signal counts as an interruption.
fn code_of(status: Option<ExitStatus>) -> u8 {
    let code =
        status.and_then(|status| status.code()).map(|code| u8::try_from(code).unwrap_or(exit::FAILURE));
    code.unwrap_or(exit::INTERRUPTED)
}

/// Asks a process and its group to stop, and kills them after the grace period.
async fn end(child: &mut Child, group: Option<&ProcessGroup>) -> Option<ExitStatus> {
    group.inspect(|group| group.interrupt());
    if tokio::time::timeout(KILL_GRACE, child.wait()).await.is_ok() {
        tokio::time::sleep(GROUP_GRACE).await;
    }
    // A shell's background commands ignore the interruption, and outlive it.
    group.inspect(|group| group.kill());
    let _ = child.start_kill();
    // A process that waits for a hung mount may never end.
    tokio::time::timeout(KILL_GRACE, child.wait()).await.ok()?.ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_cause_is_the_end_of_both_outputs() {
        let mut command = Command::new("/bin/sh");
        command.args(["-c", r"seq 100000; printf 'pg_dump:\033 refused' >&2; exit 7"]);
        let ended = run(command, &Secrets::default(), std::future::pending(), &|_| {}, None).await.unwrap();
        assert!(ended.code == 7 && ended.tail.len() < 300, "{}", ended.tail);
        assert!(ended.tail.ends_with("99999 | 100000 | pg_dump:  refused"), "{}", ended.tail);
    }
}
