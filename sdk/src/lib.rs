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

#![cfg_attr(
    windows,
    allow(dead_code, unused_imports, reason = "only modules for Linux use some shared items")
)]
#![expect(clippy::disallowed_methods, reason = "this crate passes the real host to the libraries below it")]

// Top-down: a module uses only those below it. Hidden modules are internal to this project's crates.

#[cfg(unix)]
mod embedded;

mod connector;
mod recovery;

#[doc(hidden)]
pub mod assessment;

#[doc(hidden)]
pub mod local_cluster;

#[doc(hidden)]
pub mod up;

#[doc(hidden)]
pub mod provision;

#[doc(hidden)]
pub mod stores;

#[doc(hidden)]
pub mod on_demand;

#[doc(hidden)]
pub mod control;

#[doc(hidden)]
pub mod presence;

mod known_nodes;

#[doc(hidden)]
pub mod home;

#[doc(hidden)]
pub mod spawn;

pub mod health;

#[doc(hidden)]
pub mod store;

#[doc(hidden)]
pub mod prices;

#[doc(hidden)]
pub mod place;

#[doc(hidden)]
pub mod files;

#[doc(hidden)]
pub mod text;

pub mod process;

mod activity;

mod error;

pub use connector::Connector;
#[cfg(unix)]
pub use embedded::{Embedded, EmbeddedOptions};
pub use error::{Error, ErrorKind, Result};
/// The client library, for everything that is done with a repository.
#[doc(no_inline)]
pub use farshore_client as client;
#[doc(inline)]
pub use farshore_client::{Backup, Client, CreateOptions, MachineRestore, Repository, Restore, SavedFile};
#[doc(inline)]
pub use stores::Stores;

/// What the command's crates use. It is not offered to users, and may change in any release.
#[doc(hidden)]
pub mod __private {
    pub use crate::activity::on_activity;
    pub use crate::health::capacity::Capacity;
    pub use crate::health::plain::in_plain_words;
    pub use crate::health::refusals::{describe_old_versions, describe_refusal};
    pub use crate::local_cluster::keys::{expiring_keys, still_refusing};
    pub use crate::provision::node_config::NodeConfig;
    pub use crate::up::conformance::{Step, try_every_operation};
    pub use crate::up::description::store_options;
    pub use crate::up::lifecycle::{Ended, Lifecycle, settle};

    /// Like `Assessment::load`, in the wording of this report.
    pub async fn assess(
        report: crate::health::report::Report,
        client: &crate::Client,
        profile: Option<&std::path::Path>,
        repository: Option<&str>,
    ) -> (crate::assessment::Assessment, farshore_client::__private::fleet::Fleet) {
        crate::assessment::Assessment::of_report(report, client, profile, repository).await
    }

    pub mod fleet {
        pub use crate::health::cause::Cause;
        pub use crate::health::fleet::{
            NO_BACKUP, NO_JOB_LEFT, Route, findings, machine_subject, repo_of, route, without_backup,
        };
        pub use crate::health::groups::{SINGLE_MAX, grouped, some_names};
        use crate::health::report::Report;
        use farshore_client::__private::fleet::Fleet;

        /// Completes a report with the fleet, or says that this could not be listed.
        pub fn with_listing(report: Report, fleet: Result<&Fleet, &crate::Error>) -> Report {
            crate::health::report::with_listing(report, fleet)
        }

        /// Lists the fleet for that, unless there is no quorum.
        pub async fn complete(report: Report, client: &crate::Client) -> Report {
            if report.status().stale {
                return report;
            }
            with_listing(report, Fleet::load(client).await.map_err(crate::Error::from).as_ref())
        }
    }

    pub mod rescue {
        pub use crate::up::rescue::{FILES, for_sheet};

        /// Writes the files again where they are gone or altered. Returns a warning for each such store.
        pub async fn repair(dir: &std::path::Path, state: &crate::up::state::State) -> Vec<String> {
            crate::up::note::repair(dir, state).await
        }

        /// Renews the files in a node's data directory. A failure is no reason to keep the node from starting.
        pub fn renew_in(data_dir: &std::path::Path) {
            if let Err(error) = crate::up::note::renew_in(data_dir) {
                tracing::warn!(error = %error.message, "cannot renew the note and the reader");
            }
        }
    }

    pub mod machines {
        pub use crate::stores::machines::{
            TOP, check_exists, check_is_store, describe, describe_folders, list, list_all, parse_name,
            part_of,
        };
    }

    pub mod recovery {
        pub use crate::recovery::{
            Plan, Request, finish, is_taken_over, noted_label, plan, rebuild, serve_node,
        };
        pub use crate::up::pending_setup::PendingSetup;
    }
}
