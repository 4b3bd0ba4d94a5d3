//! Farshore's client library: backs files up into a cluster, and restores them. It prints nothing and reads no arguments;
//! the `farshore` command is one program on top of it, and yours may be another.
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
//! It runs in a Tokio runtime with time and input and output enabled. A [`Client`] belongs to the one in which it was made: when
//! that ends, make another client.
//!
//! # From here on
//!
//! | to | see |
//! |---|---|
//! | reach a cluster, create and open repositories | [`Client`] |
//! | save files | [`Backup`] |
//! | get them back, or learn what that would read and cost | [`Restore`], [`RestorePlan`] |
//! | list, compare, search, check, forget and lock what is saved | [`Repository`] |
//! | watch | [`Backup::watched`], [`Restore::watched`], [`events`]; every single file: [`Progress`](progress::Progress) |
//!
//! # Watching
//!
//! Work tells what it does as a stream that ends with it. A slow reader holds nothing up and loses no count:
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
//! # Stopping
//!
//! Every future of [`Client`], [`Repository`], [`Backup`] and [`Restore`] may be dropped at any time. A dropped backup leaves no
//! snapshot, or a whole one if only clearing up was left to do, a dropped restore whole files and no others, and both leave the
//! repository sound. The next run goes on: what is stored is not sent again, what is restored is not fetched again.
//!
//! Only a call that hangs in the system, such as one to a file server that is gone, keeps its thread until it returns. A runtime
//! waits for such threads when it is dropped; `Runtime::shutdown_timeout` does not.
//!
//! # Errors
//!
//! [`Error`] has a variant for each thing that a program may do about it, its text says what a person can do, and
//! [`Error::retry`] whether doing the same again can help. Single files that cannot be read or written are no errors: the work
//! goes on and its summary counts them.
//!
//! # What stays as it is
//!
//! What this page names is kept as it is as far as possible; structures and enums that may grow say so. Modules that are not
//! listed here belong to the other crates of this project.

// Read downwards: a module uses only those below it. Everything outside arrives through `farshore_core::host::Host` and the
// traits of `files`; plaintext, names and keys never leave this crate.

pub mod drill;

mod jobs;

#[doc(hidden)]
pub mod copy;

pub mod stats;

pub mod tag;

pub mod client;

pub mod check;

pub mod view;

pub mod dump;

pub mod restore;

pub mod backup;

pub mod retention;

pub mod diff;

pub mod find;

pub mod list;

#[doc(hidden)]
pub mod select;

pub mod pattern;

#[doc(hidden)]
pub mod links;

#[doc(hidden)]
pub mod walk;

#[doc(hidden)]
pub mod fetch;

#[doc(hidden)]
pub mod keyring;

#[doc(hidden)]
pub mod session;

#[doc(hidden)]
pub mod api;

#[doc(hidden)]
pub mod format;

#[doc(hidden)]
pub mod crypto;

pub mod files;

pub mod events;

pub mod progress;

#[doc(hidden)]
pub mod local;

#[doc(hidden)]
pub mod error;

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
pub use jobs::{Backup, Restore, RestorePlan, RestoreSource};
#[doc(inline)]
pub use list::Snapshot;

#[cfg(any(test, feature = "testing"))]
#[doc(hidden)]
pub mod testing;

#[cfg(test)]
#[path = "../../node/src/testkit.rs"]
mod fixtures;

mod aliases;
