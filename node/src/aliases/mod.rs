//! Names that an earlier release offered, kept as hidden aliases so that programs still compile.
//! Each module re-exports its part of this one.

pub(crate) mod catalogue;
pub(crate) mod consensus;
pub(crate) mod maintain;
pub(crate) mod storage;
