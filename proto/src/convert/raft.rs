//! Conversions of node heartbeats. openraft's own messages travel as opaque bytes.

use super::required;
use crate::status::ApiError;
use crate::wire;
use farshore_core::level::LEVEL_FIRST;
use farshore_core::topology::NodeRecord;

/// A node's liveness signal and usage statistics.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Heartbeat {
    /// The sender's identity and address. Its `state` is ignored, because the leader decides that.
    pub node: NodeRecord,
    /// Bytes of shards stored.
    pub used: u64,
    /// Free bytes on the disk.
    pub free: u64,
    /// Number of shards stored.
    pub shards: u64,
    /// Shards it has found missing or corrupt since it started.
    pub bad_found: u64,
    /// The incarnation of its data directory; 0 from releases without incarnations.
    pub incarnation: u64,
    /// The highest feature level that its binary supports.
    pub level: u32,
    /// The era (recovery epoch) of its log, if it has a log.
    pub era: Option<u32>,
    /// Its wall clock in Unix milliseconds; 0 from releases that do not send it.
    pub clock_ms: u64,
    /// The lowest round-trip time of its recent heartbeats in microseconds; 0 if unknown.
    pub rtt_us: u64,
    /// Its disk latency per MiB (per call for smaller calls) in microseconds; 0 if unknown.
    pub disk_us: u64,
}

impl From<Heartbeat> for wire::HeartbeatRequest {
    fn from(beat: Heartbeat) -> Self {
        wire::HeartbeatRequest {
            node: Some(beat.node.into()),
            used: beat.used,
            free: beat.free,
            shards: beat.shards,
            bad_found: beat.bad_found,
            incarnation: beat.incarnation,
            feature_level: beat.level,
            era_plus_one: era_to_wire(beat.era),
            clock_ms: beat.clock_ms,
            rtt_us: beat.rtt_us,
            disk_us: beat.disk_us,
            store_error: String::new(),
        }
    }
}
impl TryFrom<wire::HeartbeatRequest> for Heartbeat {
    type Error = ApiError;
    fn try_from(beat: wire::HeartbeatRequest) -> Result<Self, ApiError> {
        let node = required(beat.node, "node")?.try_into()?;
        let used = beat.used;
        let free = beat.free;
        let shards = beat.shards;
        let bad_found = beat.bad_found;
        let era = era_from_wire(beat.era_plus_one);
        // A release that sends no level supports only the first.
        let incarnation = beat.incarnation;
        let level = beat.feature_level.max(LEVEL_FIRST);
        let clock_ms = beat.clock_ms;
        let rtt_us = beat.rtt_us;
        let disk_us = beat.disk_us;
        Ok(Heartbeat {
            node,
            used,
            free,
            shards,
            bad_found,
            incarnation,
            level,
            era,
            clock_ms,
            rtt_us,
            disk_us,
        })
    }
}

/// Encodes an optional era as era + 1, or 0 for none.
pub fn era_to_wire(era: Option<u32>) -> u32 {
    era.map_or(0, |era| era.saturating_add(1))
}
/// The inverse of [`era_to_wire`].
pub fn era_from_wire(era_plus_one: u32) -> Option<u32> {
    era_plus_one.checked_sub(1)
}
