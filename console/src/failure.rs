//! Why a page cannot be shown.

use crate::exit::{self, Exit};
use axum::http::StatusCode;
use farshore_client::Error;
use std::fmt;

#[derive(Clone, Debug)]
pub struct Failure {
    pub status: StatusCode,
    /// The cause and the next step. Empty if the repository is merely not unlocked yet.
    pub message: String,
    /// Whether a passphrase may help.
    pub is_locked: bool,
}

pub type Result<T> = std::result::Result<T, Failure>;

impl Failure {
    pub(crate) fn new(status: StatusCode, message: impl fmt::Display) -> Self {
        Failure { status, message: message.to_string(), is_locked: false }
    }

    pub(crate) fn invalid(message: impl fmt::Display) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    pub(crate) fn locked(message: impl fmt::Display) -> Self {
        Failure { is_locked: true, ..Self::new(StatusCode::OK, message) }
    }

    pub(crate) fn title(&self) -> &'static str {
        match self.status {
            StatusCode::NOT_FOUND => "Not found",
            StatusCode::SERVICE_UNAVAILABLE => "The cluster does not answer",
            StatusCode::BAD_GATEWAY => "This cannot be read",
            _ => "That did not work",
        }
    }
}

impl From<Exit> for Failure {
    fn from(exit: Exit) -> Self {
        let is_down = exit.code == exit::UNAVAILABLE;
        Self::new(
            if is_down { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::BAD_REQUEST },
            exit.message,
        )
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match error {
            Error::SnapshotMissing(_) | Error::PathMissing { .. } => Self::new(StatusCode::NOT_FOUND, error),
            Error::Corrupt { .. } | Error::Unreadable { .. } | Error::At { .. } => {
                Self::new(StatusCode::BAD_GATEWAY, error)
            }
            error => Exit::from(error).into(),
        }
    }
}
