//! Cluster operations that several commands share.

pub mod drill;
pub mod garbage;
pub mod grants;
pub mod outage;
pub mod topology;
pub mod what_if;
