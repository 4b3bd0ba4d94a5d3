//! The files that set up a cluster, a node or a client, and the node processes on this machine.

pub mod addresses;
pub mod directory;
pub mod enrol;
pub mod local_node;
pub(crate) mod object_lock;
pub mod process;
pub(crate) mod service;
pub mod setup;
