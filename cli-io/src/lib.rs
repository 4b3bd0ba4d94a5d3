//! What all parts of the `farshore` command share: its flags, the inputs that they name, and its output.

#![allow(missing_docs, reason = "only the command uses this crate")]
#![expect(clippy::disallowed_methods, reason = "the command uses the real host")]

#[macro_use]
mod macros;

// Top-down: a module uses only those below it.
pub mod input;

pub mod output;

pub mod args;
pub mod trace;

pub mod exit;
pub mod version;
