//! Compares a list of what today's build offers with the same list of every release.
#![expect(clippy::disallowed_methods, reason = "tests read the recorded lists")]

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// The directory of each release.
pub fn releases() -> Vec<PathBuf> {
    // The simulator's tests include this file too, from one directory below the root.
    let mut roots = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors();
    let dir = roots.find_map(|root| fs::read_dir(root.join("tests/compat")).ok()).unwrap();
    let found: Vec<_> = dir.map(|entry| entry.unwrap().path()).filter(|path| path.is_dir()).collect();
    assert!(!found.is_empty(), "tests/compat has no release");
    found
}

/// Panics if a release has a line in its `file` that `today` lacks. A release that has no such file
/// yet gets today's list if `FARSHORE_RECORD_RELEASE` is set.
pub fn assert_still_offered(file: &str, today: &BTreeSet<String>) {
    for path in releases().iter().map(|release| release.join(file)) {
        if !path.exists() && std::env::var_os("FARSHORE_RECORD_RELEASE").is_some() {
            fs::write(&path, today.iter().map(|line| format!("{line}\n")).collect::<String>()).unwrap();
        }
        let released = fs::read_to_string(&path).unwrap_or_else(|e| panic!("{}: {e}", path.display()));
        let gone: Vec<&str> = released.lines().filter(|line| !today.contains(*line)).collect();
        assert!(gone.is_empty(), "{} has these, and today's build does not: {gone:#?}", path.display());
    }
}
