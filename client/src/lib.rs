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
//! It needs a Tokio runtime with time and I/O enabled. A [`Client`] is tied to the runtime that
//! created it; create a new one if that runtime shuts down.
//!
//! # Where to start
//!
//! | to | see |
//! |---|---|
//! | reach a cluster, create and open repositories | [`Client`] |
//! | save files | [`Backup`] |
//! | restore files, or estimate the traffic and cost | [`Restore`], [`RestorePlan`] |
//! | list, compare, search, check, forget and lock snapshots | [`Repository`] |
//! | find the versions of a file | [`Repository::versions`] |
//! | keep directories in a local cache | [`Client::with_cache`], [`cache`] |
//! | follow progress | [`Backup::watched`], [`Restore::watched`], [`events`] |
//! | get an event per file | [`Progress`](progress::Progress) |
//!
//! # Progress
//!
//! An operation reports progress as a stream that ends with it. A slow reader does not block the
//! operation and loses no counts:
//!
//! ```no_run
//! # async fn example(repository: farshore_client::Repository) -> farshore_client::Result<()> {
//! use farshore_client::Backup;
//! use farshore_client::events::Update;
//!
//! let (backup, mut events) = Backup::new(&repository, ["/home/me"]).watched();
//! let watch = async {
//!     while let Some(update) = events.next().await {
//!         match update {
//!             Update::Counts(now) => println!("{} of {} bytes", now.bytes_done, now.bytes_found),
//!             Update::Problem { path, why } => eprintln!("{}: {why}", String::from_utf8_lossy(&path)),
//!             _ => {}
//!         }
//!     }
//! };
//! let (saved, ()) = tokio::join!(backup.run(), watch);
//! saved?;
//! # Ok(())
//! # }
//! ```
//!
//! # Cancellation
//!
//! Every future of [`Client`], [`Repository`], [`Backup`] and [`Restore`] may be dropped at any
//! time, and the repository stays consistent. A dropped backup leaves no snapshot, or a complete
//! one if only cleanup remained. A dropped restore leaves only complete files. The next run resumes
//! without transferring the same data again.
//!
//! A hung system call, for example to an unreachable file server, keeps its thread until it
//! returns. Dropping a runtime waits for such threads; `Runtime::shutdown_timeout` does not.
//!
//! # Errors
//!
//! [`Error`] has a variant for each case that a program may handle differently. Its message tells a
//! user what to do next, and [`Error::retry`] says whether retrying can help. A single file that
//! cannot be read or written is not an error: the operation continues and its summary counts it.
//!
//! # Stability
//!
//! The items documented here are kept stable as far as possible. Types that may grow are marked
//! `#[non_exhaustive]`. Hidden modules are internal to this project's crates.

// Modules are listed top-down: each uses only those after it. All I/O goes through
// `farshore_core::host::Host` and the traits of `files`. Plaintext, names and keys never leave
// this crate.

pub mod drill;

mod builders;

#[doc(hidden)]
pub mod copy;

#[doc(hidden)]
pub mod removal;

pub mod vm;

pub mod image;

pub mod erase;

pub mod repair;

pub mod rewrite;

mod snapshot_source;

pub mod stats;

pub mod tag;

pub mod client;

pub mod check;

pub mod vfs;

pub mod bucket;

pub mod dump;

pub mod restore;

pub mod backup;

pub mod retention;

pub mod diff;

pub mod find;

pub mod versions;

pub mod browse;

pub mod list;

#[doc(hidden)]
pub mod select;

pub mod pattern;

#[doc(hidden)]
pub mod hardlinks;

#[doc(hidden)]
pub mod walk;

#[doc(hidden)]
pub mod fetch;

pub mod cache;

#[doc(hidden)]
pub mod keyring;

#[doc(hidden)]
pub mod transport;

#[doc(hidden)]
pub mod api;

mod outage;

#[doc(hidden)]
pub mod format;

#[doc(hidden)]
pub mod crypto;

pub mod nbd;

pub mod files;

pub mod events;

pub mod progress;

mod spool;

#[doc(hidden)]
pub mod local;

#[doc(hidden)]
pub mod error;

pub use backup::incomplete::IncompletePath;
pub use builders::{Backup, BackupReport, OpenRestore, Restore, RestorePlan, RestoreSource};
#[doc(inline)]
pub use client::{Client, Repository, SealedRepository};
pub use crypto::{KdfParams, Secret};
pub use error::{Error, Result};
#[doc(inline)]
pub use farshore_core::{
    catalogue::{Lock, LockMode, RepoLock, SnapshotKind},
    host::{Host, real::client_host},
    id::SnapshotId,
    policy::Policy,
    retry::Retry,
    topology::Region,
};
#[doc(inline)]
pub use farshore_proto::profile::Profile;
pub use format::{Compression, SnapshotInfo, SnapshotStats};
#[doc(inline)]
pub use list::Snapshot;
/// Another name for [`vfs`].
#[doc(inline)]
pub use vfs as view;

#[doc(hidden)]
pub use crate::aliases::repository::root::*;

#[cfg(any(test, feature = "testing"))]
#[doc(hidden)]
pub mod testing;

#[cfg(test)]
#[path = "../../node/src/testkit.rs"]
mod fixtures;

mod aliases;
