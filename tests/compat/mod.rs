//! The compatibility promises: what a release stored still opens, and what it offered is still there.
//! Each release has a directory here, named after its commit. Its files never change.

mod json_fields;
mod released;
mod rolling_upgrade;
mod stored;
