//! Farshore's deterministic fault-injection simulator. It runs the shipped node and client code,
//! including real TLS and gRPC, in one thread on virtual time. Simulated disks, networks and clocks
//! inject power loss, partitions and bit rot. A seed determines every event of a run.
//!
//! Each module uses only those listed below it. The `farshore-sim` binary (`src/bin`) also replaces
//! the process's clock and randomness, which a library must not do.

pub mod fleet;

pub mod scenario;

#[cfg_attr(not(test), expect(dead_code, reason = "only tests take some of the steps"))]
mod story;

#[doc(hidden)]
pub mod site;

pub mod mutants;

pub mod run;

pub mod weeks;

pub mod day;

pub mod enumerate;

pub mod invalid_commit;

pub mod unauthorised;

mod stores_alone;

pub mod invariant;

pub mod agent;

pub mod oracle;

pub mod coverage;

pub mod cluster;

pub mod relay;

pub mod linear;

pub mod plan;

pub mod tree;

pub mod net;

pub mod contents;

pub mod kv;

pub mod disk;

pub mod medium;

pub mod clock;

pub mod world;

pub mod taint;

pub mod calls;

pub mod entropy;

mod aliases;

#[doc(hidden)]
pub use crate::aliases::root::*;
