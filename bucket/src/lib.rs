//! Access to S3, Azure Blob, Google Cloud Storage, SFTP and rclone's remotes through `object_store`.
//! Nodes keep shards there, and the client backs up buckets and restores into them.
//!
//! The modules are listed top-down, and each uses only those below it.

pub mod versioned;

pub mod remote;

pub mod lock_period;

pub mod rclone;

pub mod sftp;

mod plain;

pub mod address;

pub mod sftp_address;

pub mod objects;

mod exact;

pub mod headers;

mod azure_order;

pub mod provider;

mod aws_credentials;

pub mod sas;

pub mod environment;

mod transport;

pub mod listing;

pub mod failure;

mod shared;
