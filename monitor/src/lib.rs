//! Shows people and programs how a cluster is: the report, the HTTP interface with its metrics, notifications,
//! and what an outage would do.

#![allow(missing_docs, reason = "only the command uses this crate")]
#![expect(clippy::disallowed_methods, reason = "the command uses the real host")]

// Top-down: a module uses only those below it.
pub mod notify;

pub mod drill;
pub mod http;

pub mod outage;
pub mod report;
pub mod what_if;

#[cfg(test)]
mod testing;

use farshore_cli::{args, exit, input, output};
