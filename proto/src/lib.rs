//! Farshore's wire protocol: generated messages, conversions to core types, TLS and channels.
//!
//! Modules are listed top-down: each uses only those below it. This crate makes no decisions about
//! backups or placement.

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

pub mod tls_provider;

pub mod trace;

mod exec;
pub mod version;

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
