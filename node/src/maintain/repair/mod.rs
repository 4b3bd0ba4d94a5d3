//! Rebuilding and moving shards. The leader's `scheduler` turns the plans of `crate::plan` into tasks,
//! the `executor` orders each from its target node, and `rebuild` makes the shard there.

pub mod budget;
pub mod executor;
pub mod local_io;
pub mod rebuild;
pub mod scheduler;
pub mod throttle;
pub mod throughput;
pub mod verify;
