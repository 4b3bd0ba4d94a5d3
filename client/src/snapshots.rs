//! What a [`Repository`](crate::Repository) returns when it lists, browses, compares, searches and
//! dumps snapshots.

#[doc(inline)]
pub use crate::{
    browse::Page,
    diff::{Change, Difference, Side, Tally, Totals},
    dump::{Archive, Dump, Summary as DumpSummary},
    find::{Finder, Wanted},
    format::{Node, SnapshotInfo, SnapshotStats, UnreadablePath},
    list::{Filter, ListedEntry, Listing, Unreadable},
    stats::{Mode as StatsMode, Stats, Stored},
    versions::{Version, Versions},
};
