//! The files of a cluster and its nodes, and how a node runs from them.

pub mod directory;
pub mod local_node;
pub mod node_config;
pub mod object_lock;
pub mod service;
pub mod setup;

pub(crate) mod bucket_claim;
