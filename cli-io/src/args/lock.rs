//! Flags of `farshore lock`.

use clap::{Args, ValueEnum};

#[derive(Args, Debug)]
pub struct LockArgs {
    /// Snapshots to lock; without any, the lock applies to every snapshot, counted from its commit
    pub snapshots: Vec<String>,
    /// Lock mode
    #[arg(long, value_enum, default_value_t = LockModeArg::Governance)]
    pub mode: LockModeArg,
    /// Lock duration, such as 30d, 6mo or 90min: from now for a snapshot, from each
    /// commit for a repository
    #[arg(long = "for", value_name = "DURATION", conflicts_with_all = ["until", "lift"])]
    pub for_time: Option<String>,
    /// Lock until this time, or until the start of this day in UTC, such as 2030-01-31
    #[arg(long, value_name = "DATE", conflicts_with = "lift")]
    pub until: Option<String>,
    /// Remove a governance lock; requires --bypass-governance
    #[arg(long)]
    pub lift: bool,
    /// Allow shortening or removing a governance lock
    #[arg(long)]
    pub bypass_governance: bool,
}

/// Whether a retention lock can be overridden.
#[derive(ValueEnum, Debug, Clone, Copy, PartialEq, Eq)]
pub enum LockModeArg {
    /// Can be overridden with --bypass-governance
    Governance,
    /// Cannot be overridden or shortened, even by an admin
    Compliance,
}
