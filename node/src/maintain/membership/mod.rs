//! Cluster membership: heartbeats, detection of failed and slow nodes, and the completion of drains
//! and upgrades.

pub(crate) mod call_back;
pub(crate) mod default_policy;
pub mod failure_detector;
pub mod feature_level;
pub mod heartbeat;
pub mod retire;
pub mod slow_nodes;
mod store_poll;
mod timekeeping;
