//! The inputs of a command: the connection, credentials, files, filters and signals.

pub(crate) mod backup_options;
pub mod cache;
pub mod filter;
pub(crate) mod holds;
pub mod layout;
pub mod offline;
pub mod passphrase;
pub mod paths;
pub mod patterns;
pub mod profile;
pub(crate) mod prompt;
pub(crate) mod retention;
pub mod secret;
pub mod signals;
pub(crate) mod ssh;
