//! Which nodes are up, slow or gone, and the end of drains and upgrades.

pub mod failure_detector;
pub mod feature_level;
pub mod heartbeat;
pub mod retire;
pub mod slow_nodes;
