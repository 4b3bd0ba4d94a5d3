//! The files that set up a cluster, a node or a client, and the node processes on this machine.

pub mod addresses;
pub mod enrol;
pub mod installed;
pub mod node_config;
pub mod process;
pub mod ready;
pub mod roster;
pub mod systemd;
