//! Farshore's client library: backs files up to a cluster and restores them. It prints nothing and
//! parses no arguments; the `farshore` command is built on top of it.
//!
//! ```no_run
//! use farshore_client::{Backup, Client, Restore};
//!
//! # async fn example() -> farshore_client::Result<()> {
//! let client = Client::from_profile("/etc/farshore/profile.toml").await?;
//! let repository = client.open_repository("home", "its passphrase").await?;
//!
//! let saved = Backup::new(&repository, ["/home/me"]).run().await?;
//! println!("{} files, {} bytes sent", saved.info.stats.total_files, saved.info.stats.bytes_sent);
//!
//! let latest = repository.latest().await?;
//! Restore::new(&repository, &latest, "/tmp/back").run().await?;
//! # Ok(())
//! # }
//! ```
//!
//! It needs a Tokio runtime with time and I/O enabled, and a [`Client`] is tied to the runtime that created
//! it. The crate `farshore-sdk` adds embedded and on-demand clusters, and restores without a cluster.
//!
//! Any future may be dropped, and the repository stays consistent; see [`Backup::run`] and [`Restore::run`].
//! A file that cannot be read or written is no [`Error`]: the summary counts it.
//!
//! Start with the items of this page. Only those that the manual shows stay the same between releases.
#![cfg_attr(
    windows,
    allow(dead_code, unused_imports, reason = "only modules for Linux use some shared items")
)]

// Modules are listed top-down: each uses only those after it. All I/O goes through
// `farshore_core::host::Host` and the traits of `files`. Plaintext, names and keys never leave
// this crate.

pub mod drill;

pub mod builders;

mod saved_file;

pub mod copy;

pub mod removal;

#[cfg_attr(windows, path = "windows/vm.rs")]
pub mod vm;

pub mod image;

pub mod erase;

pub mod repair;

pub mod rewrite;

mod snapshot_source;

pub mod stats;

pub mod tag;

pub mod deleted;

pub mod attachment;

pub mod client;

pub mod check;

mod patched;

pub mod vfs;

pub mod bucket;

pub mod dump;

pub mod restore;

pub mod backup;

pub mod retention;

#[cfg_attr(windows, path = "windows/system.rs")]
pub mod system;

pub mod sources;

pub mod snapshot_index;

pub mod diff;

pub mod find;

pub mod versions;

pub mod browse;

pub mod list;

pub mod select;

pub mod hardlinks;

pub mod walk;

pub mod fetch;

pub mod cache;

pub mod keyring;

pub mod transport;

pub mod api;

mod outage;

pub mod format;

pub mod crypto;

pub mod nbd;

pub mod pattern;

pub mod paths;

pub mod files;

pub mod events;

pub mod progress;

mod budget;

pub mod wording;

mod spawn;

mod spool;

pub mod local;

pub mod time_zone;

pub mod error;

pub use {
    builders::{Backup, MachineRestore, Restore},
    client::{Client, ConnectOptions, CreateOptions, Repository},
    crypto::Secret,
    error::{Error, Result},
    farshore_core::{id::SnapshotId, policy::Policy},
    list::Snapshot,
    saved_file::SavedFile,
};

#[cfg(any(test, feature = "testing"))]
pub mod testing;

#[cfg(test)]
#[path = "../../node/src/testkit.rs"]
mod fixtures;
