//! Garbage collection. `retention` forgets snapshots, `collect` condemns packs that nothing needs,
//! `compact` rewrites sparse ones, and `sweep` deletes condemned shards on each node.

pub mod collect;
pub mod compact;
pub mod orphans;
pub mod retention;
pub mod sweep;
