//! The files that set up a cluster, a node or a client.

pub mod addresses;
pub mod enrol;
pub mod local_node;
pub(crate) mod object_lock;
pub mod setup;
