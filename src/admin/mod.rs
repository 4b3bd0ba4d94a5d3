//! Cluster operations that several commands share.

pub mod garbage;
pub mod grants;
pub mod outage;
pub mod topology;
