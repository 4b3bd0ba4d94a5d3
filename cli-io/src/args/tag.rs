//! Flags of `farshore tag`.

use super::Filter;
use clap::Args;

#[derive(Args, Debug)]
#[group(id = "change", required = true, multiple = true, args = ["set", "add", "remove"])]
pub struct TagArgs {
    /// Change only these snapshots; by default all that match the filter
    pub snapshots: Vec<String>,
    /// Replace all tags with these; '' removes all; may be repeated or a comma-separated list
    #[arg(long, value_name = "TAGS", value_delimiter = ',', conflicts_with_all = ["add", "remove"])]
    pub set: Vec<String>,
    /// Tags to add
    #[arg(long, value_name = "TAGS", value_delimiter = ',')]
    pub add: Vec<String>,
    /// Tags to remove
    #[arg(long, value_name = "TAGS", value_delimiter = ',')]
    pub remove: Vec<String>,
    #[command(flatten)]
    pub filter: Filter,
}
