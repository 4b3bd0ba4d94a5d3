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
