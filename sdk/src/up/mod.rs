//! A cluster in one process, over the user's buckets and directories: `plan` changes its `state`, `layout`
//! writes its files, the `supervisor` starts its nodes, and `lifecycle` runs and stops them.

pub mod conformance;
pub mod plan;

pub mod note;
pub mod rescue;
pub mod supervisor;
pub mod update;

pub mod change;
pub mod description;
pub mod label;
pub mod layout;
pub mod lifecycle;
pub mod line;
pub mod local;
pub mod probe;
mod read_prices;

pub mod state;

pub mod pending_setup;
