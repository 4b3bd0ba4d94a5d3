//! The program's version. Only the top crate knows the commit, so that a new one rebuilds no other.

use std::sync::OnceLock;

/// Starts the `user-agent` of calls. tonic appends its own.
pub(crate) const AGENT: &str = "farshore/";
const BYTES_MAX: usize = 64;

static WITH_COMMIT: OnceLock<&str> = OnceLock::new();

/// Called first in `main`.
pub fn set(with_commit: &'static str) {
    WITH_COMMIT.get_or_init(|| with_commit);
}

/// `None` in another program than `farshore`.
pub fn of_program() -> Option<&'static str> {
    WITH_COMMIT.get().copied()
}

/// The version, and the commit if the program was built in a git checkout.
pub fn with_commit() -> &'static str {
    of_program().unwrap_or(env!("CARGO_PKG_VERSION"))
}

/// The version of the program that has made a call. Earlier releases do not tell it.
pub fn of_caller(metadata: &tonic::metadata::MetadataMap) -> Option<&str> {
    let agent = metadata.get("user-agent")?.to_str().ok()?;
    agent.strip_prefix(AGENT)?.split(" tonic/").next().filter(|version| version.len() <= BYTES_MAX)
}
