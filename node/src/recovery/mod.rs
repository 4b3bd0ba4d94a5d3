//! Disaster recovery. An operator runs each of these on a stopped node:
//!
//! - [`recover_quorum`] (`farshore node recover-quorum`) continues from one surviving replica.
//! - [`RecoveryNode`] (`farshore node recover`) serves only the shards, so that
//!   [`crate::catalogue_rebuild`] can rebuild the catalogue from its exports.
//! - [`take_over`] (`farshore node recover --take-over`) first gives another node's shards to a
//!   node with a new key.
//! - [`may_rejoin`] (`farshore node rejoin`) lets a node discard its replica and resync.
//!
//! A corrupt replica needs no operator: see [`crate::replica_reset`].

mod quorum;
mod rejoin;
pub mod seed;
pub mod shards_only;
mod takeover;

pub use crate::history::OUTDATED_FILE;
pub use quorum::{QuorumError, recover_quorum};
pub use rejoin::{RejoinError, may_rejoin};
pub use shards_only::RecoveryNode;
pub use takeover::{refuse_foreign_shards, take_over};

use crate::identity::{Claim, Identity};
use crate::run::StartError;
use crate::store::StoreError;
use farshore_core::host::Host;

/// Claims the data directory as a normal start does, but rejects an empty one. Claiming it would
/// hide from the next start that it was wiped.
async fn claim_existing_directory(host: &Host, identity: Identity) -> Result<Claim, StartError> {
    let disk = host.disk.as_ref();
    let claimed = Identity::is_claimed(disk).await?;
    if !claimed && disk.list("shards").await.map_err(StoreError::Io)?.is_empty() {
        return Err(StartError::NothingHere);
    }
    let (claim, _) = identity.claim(disk, host.entropy.as_ref()).await?;
    Ok(claim)
}
