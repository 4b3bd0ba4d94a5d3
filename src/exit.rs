//! Exit codes of the command line (a contract with scripts) and the error that carries one.

use std::fmt;

/// Success.
pub const OK: u8 = 0;
/// Any failure without a code of its own, including wrong usage.
pub const FAILURE: u8 = 1;
/// The snapshot is saved, but some of the source could not be read.
pub const SOURCE_UNREADABLE: u8 = 3;
/// The repository does not exist.
pub const NO_REPOSITORY: u8 = 10;
/// A wrong passphrase, key or certificate.
pub const WRONG_CREDENTIAL: u8 = 12;
/// The cluster is unreachable, has no quorum, or is below the write floor.
pub const UNAVAILABLE: u8 = 13;
/// The snapshot is committed, but degraded: it is not yet fully redundant.
pub const UNDER_TARGET: u8 = 14;
/// A check, verification or drill failed.
pub const CHECK_FAILED: u8 = 15;
/// The key or the client may not do this.
pub(crate) const REFUSED: u8 = 16;
/// Interrupted by a signal.
pub const INTERRUPTED: u8 = 130;

/// An error and its exit code.
#[derive(Debug, Clone)]
pub struct Exit {
    /// Process exit code.
    pub code: u8,
    /// One line with the cause and the next step.
    pub message: String,
}

impl Exit {
    /// A failure with exit code 1.
    pub fn failure(message: impl fmt::Display) -> Self {
        Exit { code: FAILURE, message: message.to_string() }
    }
    /// A failure with a specific exit code.
    pub fn code(code: u8, message: impl fmt::Display) -> Self {
        Exit { code, message: message.to_string() }
    }
}
