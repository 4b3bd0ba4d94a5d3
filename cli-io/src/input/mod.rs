//! The inputs of a command: the connection, credentials, files, filters and signals.

pub mod backup_options;
pub mod cache;
#[cfg_attr(windows, path = "windows/disk_source.rs")]
pub mod disk_source;
pub mod dump;
mod exclude_check;
pub mod filter;
pub mod holds;
pub mod layout;
pub mod nodes;
pub mod offline;
pub mod passphrase;
pub mod path_lists;
pub mod paths;
pub mod patterns;
pub mod profile;
pub mod prompt;
pub mod retention;
pub mod secret;
pub mod signals;
