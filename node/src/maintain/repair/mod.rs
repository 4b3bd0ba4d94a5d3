//! Rebuilds lost shards and moves shards between nodes.
//!
//! On the leader, `scheduler` queues the tasks that `crate::plan` and the `rebalancer` produce. It
//! starts those that `admission` and `backoff` allow, and publishes its `status`. The `executor`
//! sends each task to its target node, where `rebuild` reconstructs the shard. `verify` re-reads
//! moved stripes afterwards.

mod admission;
mod backoff;
pub mod executor;
pub mod local_io;
mod rebalancer;
pub mod rebuild;
pub mod scheduler;
pub mod status;
pub mod throttle;
pub mod throughput;
pub mod verify;
