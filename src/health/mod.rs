//! Evaluates a cluster's status: `checks` produce findings under the `codes`, and a `report` of
//! them is rendered as `text` or `json`.

pub mod checks;
pub mod codes;
pub mod facts;
mod figures;
pub(crate) mod finding;
pub mod jobs;
pub mod json;
pub(crate) mod machine;
pub mod migration;
pub(crate) mod protection;
pub mod repair;
pub mod report;
pub mod status;
pub(crate) mod stores;

mod away;
mod certificates;
pub mod survival;
#[cfg(test)]
mod testing;
pub(crate) mod text;
pub mod verdict;
