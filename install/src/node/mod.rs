//! The files that set up a cluster, a node or a client.

pub mod addresses;
pub mod bucket;
#[cfg(unix)]
pub(crate) mod discard;
pub mod enrol;
#[cfg(unix)]
pub mod installed;
pub mod ready;
pub mod roster;
#[cfg(unix)]
pub mod systemd;
