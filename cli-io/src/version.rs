//! The program's version.

pub use farshore_proto::version::{set, with_commit};
