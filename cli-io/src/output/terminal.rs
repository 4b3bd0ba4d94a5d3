//! Warnings, and text made safe for a terminal.

use crate::args::Global;
use crate::output::stderr::StderrLine;
use std::fmt;
use std::io::IsTerminal;

/// Set for the commands that the console runs.
pub const CONSOLE_VARIABLE: &str = "FARSHORE_FOR_CONSOLE";
/// Starts a line of progress for the console, which shows only the latest.
pub const PROGRESS_PREFIX: &str = "progress: ";

/// For the console, each cell of a table's header starts with this.
pub const HEADING_MARK: char = '\u{1e}';
/// And each other cell with this.
pub const CELL_MARK: char = '\u{1f}';

pub fn is_for_console() -> bool {
    std::env::var_os(CONSOLE_VARIABLE).is_some()
}

/// A command to type next. Empty in the console, which has a button for it.
pub fn typed_advice(text: impl Into<String>) -> String {
    if is_for_console() { String::new() } else { text.into() }
}

/// Prints a warning to standard error, as JSON with `--json`.
pub fn warn(global: &Global, message: &str) {
    if global.json {
        StderrLine::Warning { message, remark: None }.print()
    } else {
        eprintln!("farshore: {message}")
    }
}

/// Prints a line of text, except with `--json` or `--quiet`.
pub fn print_info(global: &Global, text: &str) {
    if !global.json && !global.quiet {
        println!("{text}");
    }
}

/// Converts a path for display. Bytes that are not UTF-8 become U+FFFD.
pub fn display_path(path: &[u8]) -> String {
    String::from_utf8_lossy(path).into_owned()
}

/// Applies [`display_path`] to a list of paths.
pub fn display_paths(paths: &[Vec<u8>]) -> Vec<String> {
    paths.iter().map(|path| display_path(path)).collect()
}

/// Replaces control characters, so that an untrusted file name cannot inject escape sequences.
pub fn sanitize(text: impl fmt::Display) -> String {
    text.to_string().replace(|c: char| c.is_control() && !matches!(c, '\n' | '\t'), "\u{fffd}")
}

/// Sanitizes text if standard output is a terminal. A pipe gets exact names, which programs need.
pub fn sanitize_for_stdout(text: impl fmt::Display) -> String {
    if std::io::stdout().is_terminal() { sanitize(text) } else { text.to_string() }
}

/// Sanitizes text if standard error is a terminal.
pub fn sanitize_for_stderr(text: impl fmt::Display) -> String {
    if std::io::stderr().is_terminal() { sanitize(text) } else { text.to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escape_sequences_are_replaced() {
        let name = "a\u{1b}]52;c;eA==\u{7}\r\u{9b}2J\u{e9}\n";
        assert_eq!(sanitize(name), "a\u{fffd}]52;c;eA==\u{fffd}\u{fffd}\u{fffd}2J\u{e9}\n");
    }
}
