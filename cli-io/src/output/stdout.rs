//! Standard output. A failed write does not stop the work; the command fails when it is done.

use crate::output::terminal::sanitize_for_stdout;
use std::fmt;
use std::io::{self, ErrorKind, Write as _};
use std::sync::OnceLock;

/// The status that a shell reports for a program ended by a closed pipe.
const PIPE_CLOSED: i32 = 141;

/// The first error other than a closed pipe.
static FAILURE: OnceLock<String> = OnceLock::new();

/// Writes text, with control characters replaced on a terminal. Returns false if the reader is
/// gone.
pub fn write(text: impl fmt::Display) -> bool {
    record(io::stdout().write_all(sanitize_for_stdout(text).as_bytes()))
}

/// Like [`write`], but ends the process quietly if the reader is gone, as after `| head`.
/// SIGPIPE cannot do that, since it would also come for connections to nodes.
pub fn write_or_exit(text: impl fmt::Display) {
    if !write(text) {
        std::process::exit(PIPE_CLOSED);
    }
}

/// Records the result of a write. Returns false if the reader has closed the pipe.
pub fn record(result: io::Result<()>) -> bool {
    match result {
        Err(error) if error.kind() == ErrorKind::BrokenPipe => return false,
        Err(error) => {
            _ = FAILURE.set(format!("cannot write to standard output: {error}; the output is incomplete"))
        }
        Ok(()) => {}
    }
    true
}

/// Flushes, and returns the error message if any output was lost.
pub fn failure() -> Option<&'static str> {
    record(io::stdout().flush());
    FAILURE.get().map(String::as_str)
}
