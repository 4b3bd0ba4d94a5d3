//! Restore drills, and changes to saved snapshots: tagging, rewriting, repairing, copying and erasing.

#[doc(inline)]
pub use crate::{
    copy::Copied,
    drill::{Options as DrillOptions, Report as DrillReport, run as run_drill},
    erase::{Erasure, Holder},
    repair::Damage,
    rewrite::{Options as RewriteOptions, Rewritten},
    tag::TagChange,
};
