//! Flags of `farshore cat`.

use clap::{Args, ValueEnum};

#[derive(Args, Debug)]
pub struct CatArgs {
    /// Object to print
    #[arg(value_enum)]
    pub what: CatObject,
    /// Snapshot: `latest`, an id or an id prefix; for `tree`, optionally followed by `:PATH`, and for `layout`
    /// by `:SECTION`
    pub snapshot: Option<String>,
}

/// The objects that `cat` prints.
#[derive(ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
pub enum CatObject {
    /// The repository's settings and durability policy
    Config,
    /// A snapshot's metadata
    Snapshot,
    /// The entries of a directory in a snapshot
    Tree,
    /// The partitions, volumes and file systems that a backup of / has recorded
    Layout,
}
