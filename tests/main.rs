//! All tests that drive the real binary. They share one test program, so that they run
//! concurrently.
#![expect(clippy::disallowed_methods, reason = "tests drive processes and files from outside")]

mod accidents;
mod buckets;
mod client;
mod cluster;
mod compat;
mod conformance;
mod daily;
mod docs;
mod harness;
mod lint;
mod ransomware;
mod rewrite;
