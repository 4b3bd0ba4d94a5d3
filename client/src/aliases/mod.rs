//! Names that an earlier release offered, kept as hidden aliases so that programs still compile.
//! Each module re-exports its part of this one.

pub(crate) mod pipeline;
pub(crate) mod repository;
