//! Checks of the source tree.

mod portability;
pub mod tidy;
