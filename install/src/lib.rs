//! Installs clusters: on this machine (`local`), on others through SSH (`machines`), and one `node` at a time.

#![cfg_attr(
    windows,
    allow(dead_code, unused_imports, reason = "only modules for Linux use some shared items")
)]
#![allow(missing_docs, reason = "only the command uses this crate")]
#![expect(clippy::disallowed_methods, reason = "the command uses the real host")]

#[macro_use]
extern crate farshore_cli;

// Top-down: a module uses only those below it.
#[cfg(unix)]
pub mod guide;
#[cfg(unix)]
pub mod machines;

pub mod local;
pub mod membership;

pub mod node;

pub mod cost;
pub mod identity;
pub mod ssh;

use farshore_cli::{args, exit, input, output, trace, version};
use farshore_monitor as monitor;
