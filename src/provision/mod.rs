//! The files that set up a cluster, a node or a client, and the node processes on this machine.

pub mod addresses;
pub mod enrol;
pub(crate) mod installed;
pub(crate) mod node_config;
pub mod process;
pub(crate) mod ready;
pub(crate) mod roster;
pub(crate) mod systemd;
