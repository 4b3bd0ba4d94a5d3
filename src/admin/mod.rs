//! Cluster operations that several commands share.

pub mod drill;
pub mod garbage;
pub mod grants;
pub(crate) mod growth;
pub(crate) mod invitation;
pub(crate) mod joining;
pub mod outage;
pub(crate) mod rewriting;
pub mod topology;
pub mod what_if;
