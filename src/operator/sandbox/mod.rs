//! A local cluster and generated data, for `dev`, `demo` and `bench`.

pub mod cluster;
pub mod dataset;
pub mod scratch;
