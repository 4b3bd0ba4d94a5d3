//! Scheduled backups. The `agent` runs them. The other modules save, show, control and recover a user's jobs,
//! for `schedule`, `status` and the console.

#![allow(missing_docs, reason = "only the command uses this crate")]
#![expect(clippy::disallowed_methods, reason = "the command uses the real host")]

#[macro_use]
extern crate farshore_cli;

// Top-down: a module uses only those below it.
pub mod recovery;

pub mod identity;
pub mod save;
mod succession;

pub mod preview;

pub mod answers;
pub mod control;

pub mod record;

mod alias;
pub mod assessment;
pub mod credentials;
pub mod environment;
pub mod machines;

pub mod edit;
#[cfg_attr(windows, path = "windows/timer.rs")]
mod timer;
pub mod view;

pub mod file;
#[cfg(unix)]
pub mod systemd;
mod wakeups;

pub mod agent;

use farshore_cli::{args, exit, input, output};
use farshore_install as install;
use farshore_monitor as monitor;
