//! `up` and `setup`, on the cluster of `farshore_sdk::up`. `run` has the flow.

pub mod run;

mod host;

mod drain;

pub mod approval;
pub mod flags;
pub mod labels;
pub mod sheet;
pub mod unit;

mod inventory;
mod sharing;

/// In a cluster's directory, this file has the next maintenance test the stores that refuse. Timers do not
/// create it, because a test may upload a whole shard.
pub const RETRY_FILE: &str = "retry-stores";
