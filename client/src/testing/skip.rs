//! The one way for a test to leave out what this user or machine cannot do.
#![expect(clippy::disallowed_methods, reason = "the record of skips is a real file")]

use std::fmt::Display;
use std::io::Write as _;

/// Prints the reason, and appends the test's name to the file that `FARSHORE_TEST_SKIPS` names.
///
/// # Panics
///
/// If that variable is `deny`.
pub fn skip(reason: impl Display) {
    eprintln!("skipped: {reason}");
    let Some(path) = std::env::var_os("FARSHORE_TEST_SKIPS") else { return };
    assert!(path != "deny", "this run allows no skip: {reason}");
    let line = format!("{}\n", std::thread::current().name().expect("the test's own thread skips"));
    let file = std::fs::File::options().create(true).append(true).open(path);
    file.and_then(|mut file| file.write_all(line.as_bytes())).expect("the skip is recorded");
}
