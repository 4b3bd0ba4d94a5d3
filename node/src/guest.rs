//! What a node's start needs to read another node's replica, and to discard its own.
//!
//! A guest's directory is that of a node whose replica was discarded. Started alone or by an earlier release,
//! it resyncs the catalogue.
//!
//! A new node begins with a replica, as do those of earlier releases. At its next start, the leader
//! removes it from the Raft membership, and it deletes the replica. That happens only while all voters
//! run. If it is interrupted, the next start finishes it.
//!
//! A guest restarts and copies the catalogue when it has to take a vote, for example from a store that is
//! being removed. When a node on another machine joins, all guests do so, one after the other. A store
//! that is only away keeps its vote.
//!
//! Copying a large catalogue takes minutes, and the cluster does not stop until that is done.

use crate::catalogue::Catalogue;
use crate::identity::Claim;
use crate::raft::roster::Roster;
use crate::raft::{Consensus, damage};
use crate::replica_reset::{ResetError, put_away};
use async_trait::async_trait;
use farshore_core::host::{Disk, Host};
use farshore_core::id::NodeId;
use farshore_core::topology::Region;

/// Tells a guest from a new node. It means nothing beside a catalogue, so it never causes a deletion.
const GUEST_FILE: &str = "raft/guest";

/// The other nodes of this process.
#[async_trait]
pub(crate) trait Neighbours: Send + Sync {
    /// Whether one of the other nodes knows a leader.
    fn knows_leader(&self) -> bool;
    fn roster(&self) -> &Roster;
    /// Resolves once they have been without a leader for longer than a start takes.
    async fn leaderless(&self);
    /// Has the leader remove the node from the Raft membership, if this replica of it is spare.
    async fn release(&self, node: NodeId, replica: &Catalogue) -> bool;
    /// The replica that a node without one can read. `None` if it needs its own.
    async fn find_host(&self, node: NodeId, region: &Region) -> Option<Consensus>;
}

/// Whether the node with this catalogue was a guest in its last run.
pub(crate) async fn was_guest(disk: &dyn Disk, catalogue: &Catalogue) -> Result<bool, ResetError> {
    Ok(catalogue.applied() == 0 && disk.len(GUEST_FILE).await.map_err(ResetError::Io)?.is_some())
}

/// Discards a closed replica after [`Neighbours::release`]. If this is interrupted, the next start finishes it
/// as it would for a corrupt replica.
pub(crate) async fn discard_replica(host: &Host, claim: Claim) -> Result<Claim, ResetError> {
    host.disk.write_slot(GUEST_FILE, 0, b"farshore guest\n").await.map_err(ResetError::Io)?;
    damage::note_unusable(host.disk.as_ref()).await.map_err(ResetError::Io)?;
    tracing::info!("discarding a spare replica of the catalogue");
    put_away(host, claim).await
}
