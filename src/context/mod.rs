//! The inputs of a command: the connection, credentials, files, filters and signals.

pub(crate) mod backup_options;
pub mod cache;
pub(crate) mod control;
pub mod files;
pub mod filter;
pub(crate) mod home;
mod known_nodes;
pub mod layout;
pub(crate) mod local_cluster;
pub mod offline;
pub(crate) mod on_demand;
pub mod passphrase;
pub mod paths;
pub mod patterns;
pub mod place;
pub(crate) mod presence;
pub mod profile;
pub mod secret;
pub mod signals;
pub(crate) mod spawn;
pub(crate) mod ssh;
pub mod store;
