//! Flags of `farshore snapshots`.

use super::Filter;
use clap::Args;

#[derive(Args, Debug)]
pub struct SnapshotsArgs {
    /// Only these snapshots
    pub snapshots: Vec<String>,
    /// Only the newest N snapshots for each host and set of paths
    #[arg(long, value_name = "N")]
    pub latest: Option<usize>,
    /// Same as `--latest 1`
    #[arg(long, hide = true, conflicts_with = "latest")]
    pub last: bool,
    /// Omit the paths
    #[arg(short, long)]
    pub compact: bool,
    /// Group by `host`, `paths` or `tags` (comma-separated)
    #[arg(short, long, value_name = "GROUP", default_value = "", hide_default_value = true)]
    pub group_by: String,
    #[command(flatten)]
    pub filter: Filter,
}
