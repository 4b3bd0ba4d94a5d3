//! Access to S3, Azure Blob, Google Cloud Storage, SFTP and rclone's remotes through `object_store`.
//! Nodes keep shards there, and the client backs up buckets and restores into them.
//!
//! The modules are listed top-down, and each uses only those below it.

pub mod versioned;

pub mod remote;

pub mod lock_period;

pub mod rclone;

mod sftp;

mod plain;

pub mod address;

mod sftp_address;

pub mod objects;

mod exact;

mod headers;

mod azure_order;

pub mod provider;

mod aws_credentials;

mod sas;

pub mod environment;

mod transport;

pub mod listing;

pub mod failure;

mod shared;

/// For `farshore-fuzz`.
#[doc(hidden)]
pub use headers::{original as original_header, saved_form as saved_header};

/// For the other crates of Farshore. Not part of the API.
#[doc(hidden)]
pub mod __private {
    pub use crate::sas::sas_expiry_ms;
    pub use crate::sftp::Sftp;
    pub use crate::sftp_address::SftpAddress;

    /// Whether a request has failed without an answer, as it does while the line is down.
    pub fn is_unanswered(error: &(dyn std::error::Error + 'static)) -> bool {
        crate::failure::is_unavailable(error) && !crate::failure::has_answer(error)
    }

    /// For `farshore-fuzz`.
    pub fn without_odd_keys(xml: &[u8]) -> String {
        crate::listing::without_odd_keys(xml)
    }
}
