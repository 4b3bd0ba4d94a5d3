//! The files that set up a cluster, a node or a client, and the node processes on this machine.

pub mod addresses;
pub mod directory;
pub mod enrol;
pub(crate) mod installed;
pub mod local_node;
pub(crate) mod node_config;
pub(crate) mod object_lock;
pub mod process;
pub(crate) mod ready;
pub(crate) mod roster;
pub(crate) mod service;
pub mod setup;
pub(crate) mod systemd;
