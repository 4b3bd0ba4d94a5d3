//! Garbage collection.
//!
//! On the leader, `schedule` alternates between operators' `requests` and a background pass. For
//! each repository, `retention` forgets snapshots, `collect` condemns and drops unreferenced packs,
//! and `compact` plans new ones for the sparse and for those that `widen` finds, which `dispatch` hands
//! out. On every node, `copy` writes those, `orphans` finds shards that were never committed, and `sweep`
//! deletes condemned shards. `duplicates` frees chunks that several packs hold. `exported`, `hold` and `stronger`
//! tell them when to wait.

pub mod collect;
pub mod compact;
pub(crate) mod copy;
pub(crate) mod dispatch;
mod duplicates;
mod exported;
pub(crate) mod hold;
pub mod orphans;
mod replacement;
pub mod report;
pub mod requests;
pub mod retention;
pub mod schedule;
pub(crate) mod stronger;
pub mod sweep;
pub(crate) mod widen;

mod merge;

#[cfg(test)]
mod orphans_test;
