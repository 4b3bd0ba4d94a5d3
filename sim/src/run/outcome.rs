//! The results of client operations.

use crate::agent::{Agent, Failure, Promise};
use farshore_core::id::SnapshotId;

/// The result of a successful client operation.
pub(crate) enum Completed {
    /// The client has opened its repositories.
    Connected(Box<Agent>),
    /// A snapshot was acknowledged, with this many degraded packs.
    BackedUp(Promise, u32),
    /// The ids of the listed snapshots.
    Listed(Vec<String>),
    /// This many unauthorised calls were refused.
    RefusedCalls(u64),
    /// These snapshots were moved to the trash.
    Forgotten(Vec<SnapshotId>),
    /// This snapshot was recovered from the trash.
    Undeleted(SnapshotId),
    /// This snapshot was no longer in the trash.
    NotInTrash(SnapshotId),
    /// The snapshot, its lock expiry, and the lag of catalogue time in milliseconds.
    Locked(SnapshotId, u64, u64),
    /// There is nothing to record.
    Done,
}

/// A finished operation: the client's slot, its incarnation and the result.
pub(super) type Ended = (usize, u64, Result<Completed, Failure>);
