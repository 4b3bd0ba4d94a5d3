//! The error of this crate, which is also that of the command.
#![expect(missing_docs, reason = "the names say it")]

use std::fmt;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

/// The result type of this crate's functions.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Why a call failed. It displays as one line with the cause and the next step.
///
/// `?` converts the [client's errors](farshore_client::Error) to it, and keeps them as its `source`.
#[derive(Clone)]
pub struct Error {
    /// The command's exit code.
    pub code: u8,
    pub message: String,
    source: Option<Arc<AssertUnwindSafe<farshore_client::Error>>>,
}

/// The cases of an [`Error`] that a program may handle differently.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum ErrorKind {
    /// The repository does not exist.
    RepositoryMissing,
    /// A wrong passphrase, key or certificate.
    WrongCredential,
    /// Too few nodes or stores work. Trying again later may help.
    Unavailable,
    /// A check has found damage.
    CheckFailed,
    /// The key or the client may not do this.
    Refused,
    /// Any other failure.
    Other,
    /// A repository of this name exists already.
    RepositoryExists,
}

impl ErrorKind {
    const ALL: [ErrorKind; 5] =
        [Self::RepositoryMissing, Self::WrongCredential, Self::Unavailable, Self::CheckFailed, Self::Refused];

    /// The kind of any error of Farshore, also if a program's own error has it as a source.
    pub fn of(error: &(dyn std::error::Error + 'static)) -> Self {
        match (error.downcast_ref::<farshore_client::Error>(), error.downcast_ref::<Error>()) {
            (Some(farshore_client::Error::RepositoryExists(_)), _) => Self::RepositoryExists,
            (Some(error), _) => Self::of_code(error.exit_code()),
            (_, Some(error)) if error.code != Self::Other.exit_code() => Self::of_code(error.code),
            _ => error.source().map_or(Self::Other, Self::of),
        }
    }

    fn of_code(code: u8) -> Self {
        Self::ALL.into_iter().find(|kind| kind.exit_code() == code).unwrap_or(Self::Other)
    }

    /// The code with which the `farshore` command exits after such an error.
    pub const fn exit_code(self) -> u8 {
        match self {
            ErrorKind::Other | ErrorKind::RepositoryExists => 1,
            ErrorKind::RepositoryMissing => 10,
            ErrorKind::WrongCredential => 12,
            ErrorKind::Unavailable => 13,
            ErrorKind::CheckFailed => 15,
            ErrorKind::Refused => 16,
        }
    }
}

impl Error {
    /// What kind of failure it is.
    pub fn kind(&self) -> ErrorKind {
        ErrorKind::of(self)
    }

    /// A failure with a specific exit code.
    pub fn code(code: u8, message: impl fmt::Display) -> Self {
        Error { code, message: message.to_string(), source: None }
    }

    /// A failure of no particular kind.
    pub fn failure(message: impl fmt::Display) -> Self {
        Self::code(ErrorKind::Other.exit_code(), message)
    }

    pub(crate) fn unavailable(message: impl fmt::Display) -> Self {
        Self::code(ErrorKind::Unavailable.exit_code(), message)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Error {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        Some(&self.source.as_ref()?.0)
    }
}

/// This is what a user sees if `main` returns the error.
impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({:?})", self.message, self.kind())
    }
}

impl From<farshore_client::Error> for Error {
    fn from(error: farshore_client::Error) -> Self {
        Error {
            code: error.exit_code(),
            message: error.to_string(),
            source: Some(Arc::new(AssertUnwindSafe(error))),
        }
    }
}

impl From<farshore_client::retention::BadPolicy> for Error {
    fn from(error: farshore_client::retention::BadPolicy) -> Self {
        Error::failure(error)
    }
}
