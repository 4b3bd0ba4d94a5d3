//! Flags of `farshore find`.

use super::EntryFormat;
use super::Filter;
use clap::Args;

#[derive(Args, Debug)]
pub struct FindArgs {
    /// Patterns to search for (`*`, `?`, `**`); everything below a match is listed too
    #[arg(required_unless_present = "deleted", value_name = "PATTERN")]
    pub patterns: Vec<String>,
    /// Search the files that have left a job and are still kept, apart from renamed ones
    #[arg(long, conflicts_with = "snapshot")]
    pub deleted: bool,
    /// Match case-insensitively
    #[arg(short, long)]
    pub ignore_case: bool,
    #[command(flatten)]
    pub format: EntryFormat,
    /// Only entries modified at or after this local time, such as 2026-11-20 or "2026-11-20 15:59"
    #[arg(short = 'O', long, value_name = "TIME")]
    pub oldest: Option<String>,
    /// Only entries modified at or before this local time
    #[arg(short = 'N', long, value_name = "TIME")]
    pub newest: Option<String>,
    /// Search the oldest snapshot first
    #[arg(short = 'R', long)]
    pub reverse: bool,
    /// Search only this snapshot; may be repeated
    #[arg(short, long, value_name = "SNAPSHOT")]
    pub snapshot: Vec<String>,
    #[command(flatten)]
    pub filter: Filter,
}
