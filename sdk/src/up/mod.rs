//! A cluster in one process, over the user's buckets and directories: `plan` changes its `state`, `layout`
//! writes its files, the `supervisor` starts its nodes, and `lifecycle` runs and stops them.

pub(crate) mod conformance;
pub mod plan;

pub mod note;
pub(crate) mod rescue;
pub mod supervisor;
pub mod update;

pub mod change;
pub(crate) mod description;
pub mod label;
pub mod layout;
pub(crate) mod lifecycle;
pub mod line;
pub mod local;
pub mod probe;
mod read_prices;

pub mod state;

pub(crate) mod pending_setup;
