//! Warnings, and text made safe for a terminal.

use crate::args::Global;
use serde_json::json;
use std::fmt;
use std::io::IsTerminal;

/// Prints a warning for people.
pub fn warn_json(text: &str) {
    eprintln!("{}", json!({"message_type": "warning", "message": text}));
}

/// Something worth knowing, on standard error.
pub fn warn(global: &Global, text: &str) {
    if global.json { warn_json(text) } else { eprintln!("farshore: {text}") }
}

/// A path for people: what is not UTF-8 becomes a replacement character.
pub fn display_path(path: &[u8]) -> String {
    String::from_utf8_lossy(path).into_owned()
}

/// Text for a terminal: names are anybody's choice, and control characters in them would be orders.
pub fn sanitize(text: impl fmt::Display) -> String {
    text.to_string().replace(|c: char| c.is_control() && !matches!(c, '\n' | '\t'), "\u{fffd}")
}

/// The same for standard output. What goes into a pipe stays as it is: programs look for files by it.
pub fn sanitize_for_stdout(text: impl fmt::Display) -> String {
    if std::io::stdout().is_terminal() { sanitize(text) } else { text.to_string() }
}

/// The same for standard error.
pub fn sanitize_for_stderr(text: impl fmt::Display) -> String {
    if std::io::stderr().is_terminal() { sanitize(text) } else { text.to_string() }
}

/// Prints a line for people, unless JSON or silence was asked for.
pub fn print_info(global: &Global, text: &str) {
    if !global.json && !global.quiet {
        println!("{text}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_give_a_terminal_no_orders() {
        let name = "a\u{1b}]52;c;eA==\u{7}\r\u{9b}2J\u{e9}\n";
        assert_eq!(sanitize(name), "a\u{fffd}]52;c;eA==\u{fffd}\u{fffd}\u{fffd}2J\u{e9}\n");
    }
}
