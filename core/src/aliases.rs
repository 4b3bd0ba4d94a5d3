//! Names that an earlier release offered, kept as hidden aliases so that programs still compile.
//! Each module re-exports its part of this one.

use crate::catalogue::{Act, Grants, LockMode, PackKind, Reach, RepoAct, Right, Role, SnapshotKind};
use crate::health::{NodeHealth, ReadPenalty};
use crate::id::NodeId;
use crate::pack::PackBuilder;
use crate::peer::ShardError;
use crate::retention::{Policy, Reason, Rule, TagHash};
use crate::topology::{Change, NodeState};
use std::time::Duration;

pub(crate) mod limits {
    #[doc(hidden)]
    pub const TREE_BLOCK_BYTES: u64 = 2 << 20;
    #[doc(hidden)]
    pub use crate::limits::{
        AUDIT_SCANNED_MAX as AUDIT_LOOKED_MAX, CONFIRMATION_WAIT_MS as SECOND_WORD_MS,
        DEGRADED_SCAN_ROWS_MAX as UNDER_TARGET_LOOKS_MAX, DENIALS_RECORDED_MAX as REFUSALS_RECORDED_MAX,
        DENIALS_WINDOW_MS as REFUSALS_MS, DISK_LATENCY_SAMPLES_KEPT as DISK_PACES_KEPT,
        DISK_LATENCY_SAMPLES_MIN as DISK_PACES_MIN, DISK_LATENCY_WINDOW_MS as DISK_PACE_MS,
        EXPORT_BASE_BACKOFF_MS as EXPORT_BASE_REST_MS, FLAPS_TOLERATED as FLAPS_FREE,
        HANDSHAKE_BLOCK_MS as STRANGER_PAUSE_MS, HANDSHAKE_FAILURES_MAX as STRANGER_TRIES_MAX,
        HANDSHAKE_HOSTS_MAX as STRANGER_HOSTS_MAX, LINK_DEAD_MS as LINE_DEAD_MS,
        LISTED_BUFFERED_MAX as LISTED_HELD_MAX, LOCATE_BATCH_FIRST as LOCATED_FIRST,
        MOVED_SHARD_VERIFY_MS as READ_AGAIN_MS, NODE_BACKOFF_DOUBLINGS as NODE_SHUN_DOUBLINGS,
        NODE_BACKOFF_MS as NODE_SHUN_MS, NODE_SLOW_REPORTED_MS as NODE_SLOW_TOLD_MS,
        PUT_BYTES_PER_MS_FAST_LINK as PUT_BYTES_PER_MS_FAIR,
        PUT_BYTES_PER_MS_SLOW_LINK as PUT_BYTES_PER_MS_THIN, QUERY_BATCH_PACKS as ASKED_PACKS_AT_ONCE,
        QUERY_KEEPALIVE_MS as ASKED_SILENCE_MS, RAFT_CATCH_UP_MS as RAFT_LOG_HELD_MS,
        RAFT_CATCH_UP_POLL_MS as RAFT_LOG_LOOK_MS, RAFT_SNAPSHOT_BATCH_ROWS as IMAGE_ROWS_READ,
        RAFT_SNAPSHOT_PAGE_BYTES as IMAGE_PAGE_BYTES, RAFT_SNAPSHOT_STALL_MS as RAFT_IMAGE_STALL_MS,
        RAFT_SNAPSHOT_TRANSFER_MS as RAFT_IMAGES_MS, REBUILD_KEEPALIVE_MS as REBUILD_SILENCE_MS,
        RECOVERY_GRACE_MS as RECOVERY_REST_MS, RETENTION_RECHECK_MS as RETAIN_AGAIN_MS,
        RETRY_BUDGET_MIN_MS as RETRY_LEAST_MS, REVOKE_POLL_MS as REVOKE_ASK_MS, SCAN_CALL_MS as LOOK_CALL_MS,
        SCRUB_KEEPALIVE_MS as SCRUB_SILENCE_MS, SLOW_FACTOR as SLOW_TIMES,
        STEP_DOWN_BACKOFF_MAX_MS as MAKE_WAY_REST_MS, SUSPECT_BASELINE_MS as SUSPECT_LEVEL_MS,
        SUSPECT_BASELINE_SNAPSHOTS as SUSPECT_LEVEL_SNAPSHOTS, THROUGHPUT_SAMPLE_BYTES_MIN as PACE_BYTES_MIN,
        THROUGHPUT_SAMPLES_KEPT as PACES_KEPT,
    };
}

pub(crate) mod level {
    #[doc(hidden)]
    pub use crate::level::LEVEL_ADMIN_LOCKS as LEVEL_FOR_GOOD;
}

pub(crate) mod health {
    #[doc(hidden)]
    pub use crate::health::ReadPenalty as Doubt;
}

pub(crate) mod peer {
    #[doc(hidden)]
    pub use crate::peer::ShardMiddleware as Lookout;
}

pub(crate) mod policy {
    #[doc(hidden)]
    pub use crate::policy::can_place as has_room;
}

pub(crate) mod placement {
    #[doc(hidden)]
    pub use crate::placement::ChoiceReason as Why;
}

pub(crate) mod scatter {
    #[doc(hidden)]
    pub use crate::scatter::narrower_scheme as narrower;
}

pub(crate) mod retention {
    #[doc(hidden)]
    pub use crate::retention::emptied_groups as emptied;
    #[doc(hidden)]
    pub use crate::retention::evaluate_with_original_times as evaluate_history;
}

pub(crate) mod kv {
    #[doc(hidden)]
    pub use crate::host::kv::coalesce as settle;
}

impl Role {
    #[doc(hidden)]
    pub fn word(self) -> &'static str {
        self.as_str()
    }
}

impl Act {
    #[doc(hidden)]
    pub fn word(&self) -> &'static str {
        self.as_str()
    }
}

impl RepoAct {
    #[doc(hidden)]
    pub fn word(&self) -> &'static str {
        self.as_str()
    }
}

impl SnapshotKind {
    #[doc(hidden)]
    pub fn word(self) -> &'static str {
        self.as_str()
    }
}

impl LockMode {
    #[doc(hidden)]
    pub fn word(self) -> &'static str {
        self.as_str()
    }
}

impl NodeState {
    #[doc(hidden)]
    pub fn word(self) -> &'static str {
        self.as_str()
    }
}

impl Change {
    #[doc(hidden)]
    pub fn word(self) -> &'static str {
        self.as_str()
    }
}

impl Rule {
    #[doc(hidden)]
    pub fn word(self) -> &'static str {
        self.as_str()
    }
}

impl Grants {
    #[doc(hidden)]
    pub fn give(&self, right: Right, reach: Reach) -> bool {
        self.allow(right, reach)
    }
}

impl NodeHealth {
    #[doc(hidden)]
    pub fn note(&self, node: NodeId, error: &ShardError) {
        self.record_failure(node, error);
    }

    #[doc(hidden)]
    pub fn answered(&self, node: NodeId) {
        self.record_reply(node);
    }

    #[doc(hidden)]
    pub fn answered_lately(&self, node: NodeId) -> bool {
        self.was_recently_reachable(node)
    }

    #[doc(hidden)]
    pub fn lags(&self, node: NodeId, among: usize) {
        self.mark_slow(node, among);
    }

    #[doc(hidden)]
    pub fn told_slow(&self, slow: impl IntoIterator<Item = NodeId>) {
        self.set_reported_slow(slow);
    }

    #[doc(hidden)]
    pub fn doubt(&self, node: NodeId) -> ReadPenalty {
        self.read_penalty(node)
    }

    #[doc(hidden)]
    pub fn took(&self, bytes: u64, time: Duration) {
        self.record_read(bytes, time);
    }

    #[doc(hidden)]
    pub fn patience(&self, hedge_bytes: u64) -> Duration {
        self.hedge_delay(hedge_bytes)
    }
}

impl PackBuilder {
    #[doc(hidden)]
    pub fn within(kind: PackKind, target: usize, memory: Vec<u8>) -> Self {
        Self::with_buffer(kind, target, memory)
    }

    #[doc(hidden)]
    pub fn set_times(&mut self, salt: u32) {
        self.set_salt(salt);
    }
}

impl Policy {
    #[doc(hidden)]
    pub fn words(&self, tag: &dyn Fn(TagHash) -> String) -> String {
        self.describe(tag)
    }
}

impl Reason {
    #[doc(hidden)]
    pub fn words(&self, policy: &Policy, tag: &dyn Fn(TagHash) -> String) -> String {
        self.describe(policy, tag)
    }
}
