//! The files that set up a cluster, a node or a client.

pub mod addresses;
pub mod bucket;
pub(crate) mod discard;
pub mod enrol;
pub mod installed;
pub mod ready;
pub mod roster;
pub mod systemd;
