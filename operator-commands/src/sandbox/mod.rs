//! A local cluster and generated data, for `dev` and `demo`.

pub mod cluster;
pub mod dataset;
pub(crate) mod process;
pub mod scratch;
