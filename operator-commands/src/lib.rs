//! The commands for those who operate or try out a cluster. They need no jobs, and so compile beside them.

#![allow(missing_docs, reason = "only the command uses this crate")]
#![expect(clippy::disallowed_methods, reason = "the command uses the real host")]

#[macro_use]
extern crate farshore_cli;

// Top-down: a module uses only those below it.
pub mod demo;
pub mod dev;

pub mod cluster;
pub mod node;
pub mod plan;
mod sandbox;

use farshore_cli::{args, exit, input, output};
use farshore_install as install;
use farshore_monitor as monitor;
