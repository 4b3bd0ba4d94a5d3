//! Farshore for Rust programs. This is the only dependency that a program needs.
//!
//! ```no_run
//! use farshore_sdk::{Backup, Connector, Restore};
//!
//! # async fn example() -> farshore_sdk::Result<()> {
//! let repository = Connector::from_env()?.open("its passphrase").await?;
//! Backup::new(&repository, ["/home/me"]).run().await?;
//! Restore::new(&repository, &repository.latest().await?, "/tmp/back").run().await?;
//! # Ok(())
//! # }
//! ```
//!
//! | to | start with |
//! |---|---|
//! | use the cluster that the `farshore` command uses | [`Connector`] |
//! | run a cluster inside the program or its tests | [`Embedded`] |
//! | restore from the stores while no cluster runs | [`Stores`] |
//! | ask whether the data is safe | [`Connector::health`] |
//! | save files or a stream, and get them back | [`Backup`], [`Restore`], [`SavedFile`] |
//! | get back the last state of a whole machine | [`MachineRestore`] |
//! | list, compare, check and forget snapshots | [`Repository`], and the rest of [`client`] |
//!
//! It needs a Tokio runtime with time and I/O enabled. It prints nothing; see [`process`].
//! Only the items that the manual shows stay the same between releases. The other modules serve the command.

#![cfg_attr(
    windows,
    allow(dead_code, unused_imports, reason = "only modules for Linux use some shared items")
)]
#![expect(clippy::disallowed_methods, reason = "this crate passes the real host to the libraries below it")]

// Top-down: a module uses only those below it.

#[cfg(unix)]
mod embedded;

mod connector;
pub mod recovery;

pub mod assessment;

pub mod local_cluster;

pub mod up;

pub mod provision;

pub mod stores;

pub mod on_demand;

pub mod control;

pub mod presence;

mod known_nodes;

pub mod home;

pub mod spawn;

pub mod health;

pub mod store;

pub mod prices;

pub mod place;

pub mod files;

pub mod text;

pub mod process;

pub mod activity;

mod error;

pub use connector::Connector;
#[cfg(unix)]
pub use embedded::{Embedded, EmbeddedOptions};
pub use error::{Error, ErrorKind, Result};
/// The client library, for everything that is done with a repository.
pub use farshore_client as client;
pub use farshore_client::{Backup, Client, CreateOptions, MachineRestore, Repository, Restore, SavedFile};
pub use stores::Stores;
