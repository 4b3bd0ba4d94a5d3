//! Released names of the consensus modules.

use crate::catalogue_rebuild::RecoveryContext;
use crate::raft::clock::TimeKeeper;
use crate::raft::era::Superseded;
use crate::raft::log::LogStore;
use crate::raft::machine::Machine;
use crate::raft::membership::MembershipError;
use crate::raft::peer_identity::PeerIdentity;
use crate::raft::reachability::{LastContact, Reachability};
use crate::raft::snapshot::{SnapshotStream, Transfers};
use crate::raft::types::{SnapshotMeta, Vote};
use crate::raft::{Consensus, ReplicaStatus};
use crate::recovery::RecoveryNode;
use farshore_core::id::NodeId;
use farshore_proto::status::ApiError;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

pub(crate) mod root {
    #[doc(hidden)]
    pub use crate::bootstrap as form;

    #[doc(hidden)]
    pub mod rescue {
        pub use crate::recovery::{RecoveryNode as Rescue, *};
    }

    #[doc(hidden)]
    pub mod restore {
        pub use crate::replica_reset::{ResetError as RestoreError, reset_replica as restore};
    }

    #[doc(hidden)]
    pub mod recover {
        pub use crate::catalogue_rebuild::{
            FoundStripes as Sightings, LocalReplica as Remains, RebuildOptions as Order,
            RecoveryContext as Ground, clear_incarnations as forget_directories,
            inspect_local_replica as remains, reset_markers as forget, *,
        };

        pub mod inventory {
            pub use crate::catalogue_rebuild::inventory::{
                FoundStripe as Sighting, join_headers as sight, *,
            };
        }

        pub mod listing {
            pub use crate::catalogue_rebuild::listing::{ListedStripe as Trace, ListedStripes as Traces, *};
        }

        pub mod patience {
            pub use crate::catalogue_rebuild::retry::{backoff_delays as pauses, with_retries as insist};
        }
    }
}

pub(crate) mod identity {
    #[doc(hidden)]
    pub use crate::identity::clear_bootstrap_id as leave_founding;
}

pub(crate) mod raft {
    #[doc(hidden)]
    pub use crate::raft::ReplicaStatus as Standing;

    #[doc(hidden)]
    pub mod image {
        pub use crate::raft::snapshot::{
            CatalogueSnapshot as Image, SnapshotStream as ImageParts, StreamProgress as Moved,
            TransferGuard as Sent, Transfers as Images, staging_error as refused, *,
        };
    }

    #[doc(hidden)]
    pub mod passport {
        pub use crate::raft::peer_identity::{
            IdentityHeader as Said, PeerIdentity as Passport, bootstrap_id_of as formation_of, *,
        };
    }

    #[doc(hidden)]
    pub mod reseat {
        pub use crate::raft::damage::{reset_mark as forget_promises, *};
        pub use crate::raft::force_new_cluster::{
            ForceError as ReseatError, NewEra as Seat, ReplicaSummary as Found,
            apply_remaining_log as take_in_all, begin_era as reseat,
            begin_era_after_rebuild as reseat_rebuilt, may_start as is_whole, *,
        };
        pub use crate::raft::types::{open_entry, seal_entry};
    }

    #[doc(hidden)]
    pub mod timekeeper {
        pub use crate::raft::clock::{StampInputs as Asked, *};
    }
}

pub(crate) mod era {
    #[doc(hidden)]
    pub use crate::raft::era::Superseded as Behind;
}

pub(crate) mod network {
    #[doc(hidden)]
    pub use crate::raft::reachability::{LastContact as Heard, Reachability as Ways};
}

impl Consensus {
    #[doc(hidden)]
    pub async fn receive_image(
        &self,
        vote: Vote,
        meta: SnapshotMeta,
        parts: SnapshotStream,
    ) -> Result<Vote, ApiError> {
        self.receive_snapshot(vote, meta, parts).await
    }

    #[doc(hidden)]
    pub fn silence(&self, node: NodeId) -> Option<Duration> {
        self.time_since_contact(node)
    }

    #[doc(hidden)]
    pub fn passport(&self) -> &PeerIdentity {
        self.peer_identity()
    }

    #[doc(hidden)]
    pub fn heard(&self, node: NodeId) {
        self.note_contact(node);
    }

    #[doc(hidden)]
    pub fn came(&self, node: NodeId) -> bool {
        self.note_incoming_call(node)
    }

    #[doc(hidden)]
    pub fn calls(&self, node: NodeId, span: Duration) -> bool {
        self.has_called(node, span)
    }

    #[doc(hidden)]
    pub async fn makes_way(&self, long: Duration, calls: impl Fn(NodeId) -> bool) -> bool {
        self.yield_if_unreachable(long, calls).await
    }

    #[doc(hidden)]
    pub fn heard_clock(&self, node: NodeId, clock_ms: u64) {
        self.note_clock(node, clock_ms);
    }

    #[doc(hidden)]
    pub fn is_learning(&self) -> bool {
        self.is_receiving_snapshot()
    }

    #[doc(hidden)]
    pub fn heard_of_era(&self, answer: &ApiError) {
        self.note_era_error(answer);
    }

    #[doc(hidden)]
    pub async fn cut_log_beyond(&self, bytes: u64) {
        self.compact_log_beyond(bytes).await;
    }

    #[doc(hidden)]
    pub fn standing(&self) -> ReplicaStatus {
        self.status()
    }

    #[doc(hidden)]
    pub async fn has_begun(&self) -> Result<bool, MembershipError> {
        self.is_initialized().await
    }
}

impl LastContact {
    #[doc(hidden)]
    pub fn silence(&self, node: NodeId) -> Option<Duration> {
        self.time_since_contact(node)
    }
}

impl Reachability {
    #[doc(hidden)]
    pub fn came(&self, node: NodeId) -> bool {
        self.note_incoming_call(node)
    }

    #[doc(hidden)]
    pub fn calls(&self, node: NodeId, span: Duration) -> bool {
        self.has_called(node, span)
    }

    #[doc(hidden)]
    pub fn hush(&self, span: Duration) {
        self.mute(span);
    }

    #[doc(hidden)]
    pub fn is_hushed(&self) -> bool {
        self.is_muted()
    }

    #[doc(hidden)]
    pub fn may_hush(&self) -> bool {
        self.may_mute()
    }
}

impl Superseded {
    #[doc(hidden)]
    pub fn hear(&self, own: u32, other: u32) {
        self.observe(own, other);
    }

    #[doc(hidden)]
    pub fn hear_status(&self, own: u32, status: &tonic::Status) {
        self.observe_status(own, status);
    }

    #[doc(hidden)]
    pub async fn left(&self) -> String {
        self.wait().await
    }
}

impl PeerIdentity {
    #[doc(hidden)]
    pub fn formation(&self) -> u64 {
        self.bootstrap_id()
    }

    #[doc(hidden)]
    pub fn oust(&self, why: String) {
        self.fence(why);
    }

    #[doc(hidden)]
    pub async fn ousted(&self) -> String {
        self.excluded().await
    }

    #[doc(hidden)]
    pub fn told(&self, incarnation: u64) {
        self.check_own_incarnation(incarnation);
    }
}

impl Transfers {
    #[doc(hidden)]
    pub fn judge(&self, caught_up: impl Fn(NodeId) -> bool + Send + Sync + 'static) {
        self.set_caught_up_check(caught_up);
    }

    #[doc(hidden)]
    pub async fn arrived(&self) {
        self.wait_for_receivers().await;
    }
}

impl Machine {
    #[doc(hidden)]
    #[must_use]
    pub fn waiting_for(self, transfers: Transfers) -> Self {
        self.with_transfers(transfers)
    }

    #[doc(hidden)]
    #[must_use]
    pub fn telling(self, identity: PeerIdentity) -> Self {
        self.with_peer_identity(identity)
    }
}

impl LogStore {
    #[doc(hidden)]
    pub fn resigned(self, own: NodeId) -> Self {
        self.restarting_as_candidate(own)
    }
}

impl TimeKeeper {
    #[doc(hidden)]
    pub fn hear(&self, node: NodeId, clock_ms: u64, now: Instant) {
        self.record(node, clock_ms, now);
    }

    #[doc(hidden)]
    pub fn passed(&self, reached_ms: u64, now: Instant) -> u64 {
        self.extrapolate(reached_ms, now)
    }
}

impl RecoveryNode {
    #[doc(hidden)]
    pub fn ground(&self) -> &Arc<RecoveryContext> {
        self.context()
    }
}
