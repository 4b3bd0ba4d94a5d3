//! `up` and `setup`, on the cluster of `farshore_sdk::up`. `run` has the flow.

#[cfg(unix)]
pub mod run;

#[cfg(unix)]
mod host;

#[cfg(unix)]
mod drain;

#[cfg(unix)]
pub mod approval;
#[cfg(unix)]
pub mod flags;
#[cfg(unix)]
pub mod labels;
pub mod sheet;
#[cfg(unix)]
pub mod unit;

mod inventory;
#[cfg(unix)]
mod sharing;

/// In a cluster's directory, this file has the next maintenance test the stores that refuse. Timers do not
/// create it, because a test may upload a whole shard.
pub const RETRY_FILE: &str = "retry-stores";
