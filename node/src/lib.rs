//! A Farshore storage node: stores shards, replicates the catalogue with Raft, serves clients and
//! repairs lost shards.
//!
//! The modules are listed top-down, and each uses only those below it. A node links no decryption
//! code and never sees a client's plaintext, file names or keys.

pub mod recovery;

pub mod cohort;

pub mod run;

mod guest;

pub mod replica_reset;

pub mod listen;

pub mod bootstrap;

mod attach;

mod history;

pub mod rpc;

pub mod offline;

pub mod catalogue_rebuild;

pub mod maintain;

pub mod config;

pub mod plan;

pub mod raft;

pub mod catalogue;

pub mod store;

pub mod identity;

pub mod worker;

pub mod kv;

pub mod disk;

pub use run::{Node, StartError};

#[cfg(test)]
pub(crate) mod testkit;

mod aliases;
#[doc(hidden)]
pub use aliases::consensus::root::*;

/// For the other crates of Farshore. Not part of the API.
#[doc(hidden)]
pub mod __private {
    pub use crate::catalogue::outline::find_chunk;
    pub use crate::catalogue_rebuild::missing::{ambiguous_successors, nodes_with_missing_shards};
    pub use crate::catalogue_rebuild::preloaded::Preloaded;
    pub use crate::catalogue_rebuild::takeover::LOCAL_WITNESS_REGION;
    pub use crate::cohort::catch_up::{resume_compactions, retry_stores};
    pub use crate::cohort::resync::is_receiving_snapshot;
    pub use crate::cohort::sharing::start_in_cohort;
    pub use crate::offline::discover::shard_dirs;
    pub use crate::offline::loader::Loader;
    pub use crate::offline::manifest::Manifest;
    pub use crate::offline::outline::Outline;
    pub use crate::recovery::seed::seed_replicas;
    pub use crate::recovery::shards_only::start_recovery;
    pub use crate::store::reconcile::IndexProgress;
}
