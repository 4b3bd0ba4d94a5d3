//! Checks of the source tree.

mod portability;
mod statements;
pub mod tidy;
mod tiers;
