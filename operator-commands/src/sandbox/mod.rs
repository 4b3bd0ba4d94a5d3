//! A local cluster and generated data, for `dev`, `demo` and `bench`.

pub mod cluster;
pub mod dataset;
pub(crate) mod process;
pub mod scratch;
