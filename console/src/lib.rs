//! The web console: an HTTP server that renders its pages with the client's keys.
//!
//! A request passes the `guard`, and `routes` sends it to one of the `pages`. Pages are rendered
//! here, by templates that escape all text. The one script only refreshes parts of them.
//!
//! There is no JavaScript build and no second API to keep stable.
//!
//! - **Paths are bytes.** Links percent-encode them. Browsers alter line breaks and invalid UTF-8 in form
//!   fields, so a form carries its parameters in one field that is already encoded.
//! - **The content security policy allows no inline style,** so bars and charts are SVG.
//! - **A download that fails aborts its connection.** The browser then reports a failure instead of
//!   keeping a truncated archive.

#![allow(missing_docs, reason = "only the command uses this crate")]
#![expect(clippy::disallowed_methods, reason = "the command uses the real host")]

// Top-down: a module uses only those below it.
pub mod service;

pub mod server;

mod current;
mod routes;

mod pages;

mod command;

mod console;
mod layout;

mod tasks;
mod transcript;
mod widgets;

mod failure;
mod guard;
pub mod query;

mod login;

use farshore_cli::{args, exit, input, output};
use farshore_install as install;
use farshore_jobs as jobs;
use farshore_monitor as monitor;
