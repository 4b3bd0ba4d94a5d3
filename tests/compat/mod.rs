//! The compatibility promises: what a release stored still opens, and what the last one's manual
//! shows is still there. Each release has a directory here, named after its commit. Its files never change.

mod json_fields;
mod library;
mod released;
mod rolling_upgrade;
mod stored;
