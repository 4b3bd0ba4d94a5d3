//! Flags of `farshore versions`.

use super::Filter;
use clap::Args;
use std::ffi::OsString;

#[derive(Args, Debug)]
pub struct VersionsArgs {
    /// Path of a file or directory as it was backed up; a relative one starts at the current
    /// directory
    #[arg(value_name = "PATH")]
    pub what: OsString,
    #[command(flatten)]
    pub filter: Filter,
}
