//! Renders a report of a cluster's health as `text` or `json`.

pub(crate) mod figures;
pub mod json;
pub mod migration;
pub(crate) mod text;

#[cfg(test)]
mod codes_test;
#[cfg(test)]
mod tests;
