//! Exit codes of the command line (a contract with scripts) and the error that carries one.

pub use farshore_sdk::Error as Exit;
use farshore_sdk::ErrorKind;

/// Success.
pub const OK: u8 = 0;
/// Any failure without a code of its own, including wrong usage.
pub const FAILURE: u8 = ErrorKind::Other.exit_code();
/// The snapshot is saved, but some of the source could not be read. Or what was restored or dumped has
/// gaps.
pub const SOURCE_UNREADABLE: u8 = 3;
/// The repository does not exist.
pub const NO_REPOSITORY: u8 = ErrorKind::RepositoryMissing.exit_code();
/// A wrong passphrase, key or certificate.
pub const WRONG_CREDENTIAL: u8 = ErrorKind::WrongCredential.exit_code();
/// The cluster is unreachable, has no quorum, or is below the write floor.
pub const UNAVAILABLE: u8 = ErrorKind::Unavailable.exit_code();
/// The snapshot is committed, but degraded: it is not yet fully redundant.
pub const UNDER_TARGET: u8 = 14;
/// A check, verification or drill failed.
pub const CHECK_FAILED: u8 = ErrorKind::CheckFailed.exit_code();
/// The key or the client may not do this.
pub const REFUSED: u8 = ErrorKind::Refused.exit_code();
/// Interrupted by a signal.
pub const INTERRUPTED: u8 = 130;

/// Fails if what was read from a snapshot has gaps, which have been listed.
pub fn check_whole(has_gaps: bool) -> Result<(), Exit> {
    if has_gaps {
        return Err(Exit::code(
            SOURCE_UNREADABLE,
            "not whole: this may differ from what was to be backed up, as listed above",
        ));
    }
    Ok(())
}
