//! From a cluster's status to health codes, findings and advice.

pub mod codes;
mod figures;
pub mod migration;
pub mod repair;
pub mod report;
pub mod status;
pub mod survival;
