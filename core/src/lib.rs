//! Farshore's data model, the pure algorithms that client, node and simulator share, and the host
//! interfaces.
//!
//! Modules are listed top-down: each uses only those below it. Only `host/real.rs` performs I/O.
//! Chunking, compression and encryption live in the client, so nodes never see plaintext and do not
//! link that code.

#[cfg(any(test, feature = "testing"))]
mod testing;

pub mod scatter;

pub mod gather;

pub mod stripe;

pub mod pack;

pub mod placement;

mod retention_planner;

pub mod catalogue;

pub mod retention;

pub mod policy;

pub mod reliability;

pub mod topology;

pub mod health;

pub mod link;

pub mod peer;

pub mod shard;

pub mod erasure;

pub mod retry;

pub mod host;

#[doc(hidden)]
pub mod transfer;

mod waits;

mod os;

pub mod units;

pub mod duration;

pub mod text;

pub mod id;

pub mod level;

pub mod limits;

pub mod mutant;

mod aliases;

/// For this project's crates only.
#[doc(hidden)]
pub mod __private {
    pub use crate::catalogue::job_snapshots::{
        confirm, is_of_job, is_unconfirmed, settle, unconfirmed_since,
    };
    pub use crate::policy::compile::regions_needed;
    pub use crate::retention::lineage::{Lineage, Stream, Succession, has_collapsed, has_failed, owners};
    pub use crate::retention::result::UNCONFIRMED_TAG;
    pub use crate::retention_planner::{Hold, Member, Plan, Planner};
    pub use crate::scatter::layout::{Handicap, Layout};

    /// What this process is waiting for.
    pub mod waits {
        pub use crate::waits::*;
    }

    /// Support for the tests of all crates.
    #[cfg(any(test, feature = "testing"))]
    pub mod testing {
        pub use crate::testing::*;
    }

    /// The interface to the operating system.
    pub mod os {
        pub use crate::os::*;
    }

    /// Starts the id of a session that saves a stream. That cannot be read again, so it gets a longer lease.
    pub const STREAM_SESSION_PREFIX: &[u8] = b"\xffstm";

    /// Starts the keys of the fleet's settings in the list of members.
    pub const FLEET_PREFIX: &str = "fleet/";

    /// How long a source counts as encrypted or collapsed. Later backups cannot tell that it still is.
    pub const SUSPICION_HOLD_MS: u64 = 3 * crate::units::DAY_MS;

    /// Listed in place of a job's exit code if all its good snapshots are gone.
    pub const BACKUPS_GONE: u8 = 251;
    /// The same if none of them can be read now.
    pub const BACKUPS_UNREADABLE: u8 = 252;
}
