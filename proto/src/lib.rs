//! Farshore's wire protocol: generated messages, conversions to core types, TLS and channels.
//!
//! Modules are listed top-down: each uses only those below it. This crate makes no decisions about
//! backups or placement.

mod compaction;

mod members;

pub mod shard_client;

pub mod side_channel;

pub mod peers;

mod last_heard;

pub mod channel;

pub mod web;

pub mod serve;

mod admission;

pub mod convert;

pub mod status;

pub mod profile;

pub mod join;

pub mod proxy;

pub mod pki;

pub mod tls;

mod tls_provider;

pub mod trace;

mod exec;
mod version;

/// For this project's crates only.
#[doc(hidden)]
pub mod __private {
    pub use crate::compaction::{compaction_client, compaction_server};
    pub use crate::members::{members_client, members_server};
    pub use crate::pki::order::{generation, key_id, newest_authority, next_authority};
    pub use crate::tls_provider::crypto_provider;

    /// The certificates that new connections use, without the key.
    pub fn credentials_in_use(tls: &crate::tls::Tls) -> std::sync::Arc<crate::tls::Credentials> {
        tls.public_credentials()
    }

    pub mod version {
        pub use crate::version::{of_caller, of_program, set, with_commit};
    }
}

/// Every RPC as `Service/Method`, from the same descriptors as [`wire`].
pub const ROUTES: &[&str] = include!(concat!(env!("OUT_DIR"), "/routes.rs"));

/// The encoded protobuf file descriptors.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/farshore.binpb"));

/// Generated from `farshore/v1/*.proto`.
#[allow(missing_docs, clippy::all)]
pub mod wire {
    tonic::include_proto!("farshore.v1");
}

#[cfg(test)]
mod testing;

mod aliases;
