//! Farshore's deterministic fault-injection simulator. It runs the shipped node and client code,
//! including real TLS and gRPC, in one thread on virtual time. Simulated disks, networks and clocks
//! inject power loss, partitions and bit rot. A seed determines every event of a run.
//!
//! Each module uses only those listed below it. The `farshore-sim` binary (`src/bin`) also replaces
//! the process's clock and randomness, which a library must not do.
//!
//! A crash ends all of a process's tasks. Power loss also keeps only a random prefix of unflushed
//! batches, and random unsynced pages and directory entries. A sync covers only what was written before
//! it was called. A node that exits is restarted, as a service manager would do.
//!
//! A refusal is accepted only while a fault explains it, and wrong data never is. Unreachable machines
//! are no excuse while enough others remain. A node that exits with a healthy disk fails the run. A
//! client is restarted with a current profile when all nodes in its profile are retired.
//!
//! Determinism needs ordered collections and `biased` selects. Libraries such as rustls also seed
//! themselves from the kernel, so `farshore-sim` exports its own `getrandom`, `getentropy`,
//! `clock_gettime` and `syscall`, which works only on x86-64 and ARM64 Linux. It disables address
//! randomisation, and runs each seed in its own process, because libraries keep global state. It is a
//! separate program, so that no test code stands between a real backup and the kernel's entropy. The
//! library's tests get only the seeded randomness. Mutual TLS stays on in a simulation.

pub mod fleet;

pub mod scenario;

#[cfg_attr(not(test), expect(dead_code, reason = "only tests take some of the steps"))]
mod story;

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

mod database;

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

#[cfg(test)]
#[path = "bin/farshore-sim/random.rs"]
mod random;
