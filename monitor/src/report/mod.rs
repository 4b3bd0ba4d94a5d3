//! Renders a report of a cluster's health as `text` or `json`.

pub mod figures;
pub mod json;
pub mod migration;
#[cfg(test)]
mod rendered;
pub mod text;

#[cfg(test)]
mod codes_test;
#[cfg(test)]
mod tests;
