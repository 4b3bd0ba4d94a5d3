//! The program's version.

pub use farshore_proto::__private::version::{set, with_commit};
