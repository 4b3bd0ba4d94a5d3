//! Scrubbing: finds bit rot and lost files before the data is needed.
//!
//! `shards` re-reads the local shards and queues bad ones as `suspects`. The `reporter` rechecks
//! them and tells the catalogue, which triggers repair. `status` summarises the scrub's coverage,
//! and `catalogue` scrubs the node's catalogue replica.

pub mod catalogue;
pub mod reporter;
pub mod shards;
pub mod status;
pub mod suspects;

#[doc(hidden)]
pub use crate::aliases::maintain::scrub::*;
