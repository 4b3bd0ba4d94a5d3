//! Scrubbing: finds bit rot and lost files before the data is needed.
//!
//! `listing` lists the store and `shards` re-reads it. Both queue missing and corrupt shards as
//! `suspects`. The `reporter` rechecks them and tells the catalogue, which triggers repair.
//! `exports` has damaged exports rewritten. `status` summarises the coverage, and `catalogue`
//! scrubs the node's catalogue replica.

pub mod catalogue;
pub(crate) mod exports;
pub(crate) mod listing;
pub mod reporter;
pub mod shards;
pub mod status;
pub mod suspects;
