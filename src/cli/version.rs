//! The program's version. Only the top crate knows the commit, so that a new one rebuilds no other.

use std::sync::OnceLock;

static WITH_COMMIT: OnceLock<&str> = OnceLock::new();

/// Called first in `main`.
pub fn set(with_commit: &'static str) {
    WITH_COMMIT.get_or_init(|| with_commit);
}

/// The version, and the commit if the program was built in a git checkout.
pub fn with_commit() -> &'static str {
    WITH_COMMIT.get().unwrap_or(&env!("CARGO_PKG_VERSION"))
}
