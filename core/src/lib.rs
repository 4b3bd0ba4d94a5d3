//! Farshore's data model, the pure algorithms that client, node and simulator share, and the host
//! interfaces.
//!
//! Modules are listed top-down: each uses only those below it. Only `host/real.rs` performs I/O.
//! Chunking, compression and encryption live in the client, so nodes never see plaintext and do not
//! link that code.

#[cfg(any(test, feature = "testing"))]
pub mod testing;

pub mod scatter;

pub mod gather;

pub mod stripe;

pub mod pack;

pub mod placement;

pub mod retention_planner;

pub mod catalogue;

pub mod retention;

pub mod policy;

pub mod reliability;

pub mod topology;

pub mod health;

pub mod link;

pub mod peer;

pub mod shard;

pub mod erasure;

pub mod retry;

pub mod host;

pub mod transfer;

pub mod waits;

pub mod os;

pub mod units;

pub mod duration;

pub mod text;

pub mod id;

pub mod level;

pub mod limits;

pub mod mutant;
