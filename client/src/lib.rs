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
#![cfg_attr(
    windows,
    allow(dead_code, unused_imports, reason = "only modules for Linux use some shared items")
)]

// Hidden items are internal to this project's crates, or are names that a release offered.
//
// Modules are listed top-down: each uses only those after it. All I/O goes through
// `farshore_core::host::Host` and the traits of `files`. Plaintext, names and keys never leave
// this crate.

pub mod cluster;

pub mod keys;

pub mod maintenance;

pub mod snapshots;

#[doc(hidden)]
pub mod drill;

mod builders;

mod saved_file;

mod drops;

#[doc(hidden)]
pub mod copy;

#[doc(hidden)]
pub mod removal;

#[cfg_attr(windows, path = "windows/vm.rs")]
pub mod vm;

#[doc(hidden)]
pub mod image;

#[doc(hidden)]
pub mod erase;

#[doc(hidden)]
pub mod repair;

#[doc(hidden)]
pub mod rewrite;

mod snapshot_source;

#[doc(hidden)]
pub mod stats;

#[doc(hidden)]
pub mod tag;

#[doc(hidden)]
pub mod attachment;

#[doc(hidden)]
pub mod client;

pub mod check;

mod patched;

#[doc(hidden)]
pub mod vfs;

pub mod bucket;

#[doc(hidden)]
pub mod dump;

pub mod restore;

pub mod backup;

pub mod retention;

#[cfg_attr(windows, path = "windows/system.rs")]
mod system;

mod sources;

mod snapshot_index;

#[doc(hidden)]
pub mod diff;

#[doc(hidden)]
pub mod find;

#[doc(hidden)]
pub mod versions;

#[doc(hidden)]
pub mod browse;

#[doc(hidden)]
pub mod list;

#[doc(hidden)]
pub mod select;

#[doc(hidden)]
pub mod hardlinks;

#[doc(hidden)]
pub mod walk;

#[doc(hidden)]
pub mod fetch;

#[doc(hidden)]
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

#[doc(hidden)]
pub mod nbd;

#[doc(hidden)]
pub mod pattern;

mod paths;

pub mod files;

pub mod events;

#[doc(hidden)]
pub mod progress;

mod budget;

mod wording;

mod spawn;

mod spool;

#[doc(hidden)]
pub mod local;

mod time_zone;

#[doc(hidden)]
pub mod error;

#[doc(inline)]
pub use {
    builders::{Backup, MachineRestore, Restore},
    client::{Client, ConnectOptions, CreateOptions, Repository},
    crypto::Secret,
    error::{Error, Result},
    farshore_core::{id::SnapshotId, policy::Policy},
    list::Snapshot,
    saved_file::SavedFile,
};

// These are documented in the modules above.
#[doc(hidden)]
pub use {
    backup::incomplete::IncompletePath,
    builders::{BackupReport, MachineReport, OpenRestore, RestorePlan, RestoreSource},
    client::SealedRepository,
    crypto::KdfParams,
    farshore_core::{
        catalogue::{Lock, LockMode, RepoLock, SnapshotKind},
        host::{Host, real::client_host},
        retry::Retry,
        topology::Region,
    },
    farshore_proto::profile::Profile,
    format::{Compression, SnapshotInfo, SnapshotStats},
    vfs as view,
};

#[doc(hidden)]
pub use crate::aliases::repository::root::*;

/// For this project's crates only.
#[doc(hidden)]
pub mod __private {
    pub use crate::backup::options::JobRun;
    pub use crate::builders::{LeftOut, MachinePlan, NO_MATCH, Portion, Preview, RestoreStep, preview};
    pub use crate::builders::{describe_gap, paths_without_data, saved_layout};
    pub use crate::cache::blocks::{IndexName, IndexStore};
    pub use crate::client::last_good::GoodBackups;
    pub use crate::client::members::{MemberList, trust_of_nodes};
    pub use crate::client::patches::with_indexes;
    pub use crate::client::purge::{forget_and_purge, kept_from_early_purge};
    pub use crate::drops::{Dropped, dropped_by, stricter_rules};
    pub use crate::files::accounts::{AccountKind, renumber_acl};
    pub use crate::files::mounts::MountTable;
    pub use crate::files::syscalls::exact_dir;
    pub use crate::format::patch::try_patch;
    pub use crate::format::scope::{Exclusions, Installation, Mount, Origin, Scope, SourceKind};
    pub use crate::format::snapshot::COLLAPSED_TAG;
    pub use crate::paths::{is_within, overlap};
    pub use crate::pattern::local::LOCAL_CASE;
    pub use crate::retention::plan::{Selection, plan_selection};
    pub use crate::snapshot_index::{
        HomeMove, LastState, Part, Role, Saved, SnapshotIndex, Wanted, job_of, machine_of, source_of,
    };
    pub use crate::sources::Sources;
    pub use crate::system::{can_snapshot, describe_mounts, unread_mounts};
    pub use crate::time_zone::time_zone;
    pub use crate::wording::shell_quoted;

    pub mod fleet {
        pub use crate::client::fleet::admission::{admit, check_room};
        pub use crate::client::fleet::change::{Change, Kept, Plan, Step};
        pub use crate::client::fleet::reports::{DETAILS_BYTES_MAX, read_details, report, seal_details};
        pub use crate::client::fleet::settings::{Setting, Settings, has_retention};
        pub use crate::client::fleet::{Fleet, Machine, Reported};
    }

    pub const RESCUE_FILES: [&str; 2] = crate::files::own::RESCUE_FILES;
}

#[cfg(any(test, feature = "testing"))]
#[doc(hidden)]
pub mod testing;

#[cfg(test)]
#[path = "../../node/src/testkit.rs"]
mod fixtures;

mod aliases;
