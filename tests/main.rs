//! All tests that drive the real binary, in one program, so that one waits while another works.
#![expect(clippy::disallowed_methods, reason = "tests drive processes and files from outside")]

mod agent;
mod alarms;
mod asking;
mod bucket;
mod bucket_servers;
mod choosing;
mod compat;
mod damage;
mod deploy;
mod disaster;
mod drill;
mod end_to_end;
mod fidelity;
mod full;
mod harness;
mod join;
mod keys;
mod kill_nine;
mod library;
mod looking;
mod migrate;
mod providers;
mod put_only;
mod readme;
mod recode;
mod repair;
mod retention;
mod runbook;
mod sessions;
mod tidy;
mod trace;
mod upgrade;
