//! Checks of the source tree.

pub mod tidy;
