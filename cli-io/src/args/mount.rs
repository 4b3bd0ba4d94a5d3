//! Flags of `farshore mount`.

use super::Filter;
use clap::Args;
use std::path::PathBuf;

#[derive(Args, Debug)]
pub struct MountArgs {
    /// Directory to mount on
    pub mountpoint: PathBuf,
    /// Let every user of this machine into the mount
    #[arg(long)]
    pub allow_other: bool,
    /// Show root as the owner of every file
    #[arg(long)]
    pub owner_root: bool,
    /// With --allow-other: do not enforce permissions, so that every user can read every file
    #[arg(long, requires = "allow_other")]
    pub no_default_permissions: bool,
    /// Format of snapshot names: %Y %m %d %H %M %S %z %:z, or restic's style, 2006-01-02_15-04-05
    #[arg(long, default_value = "%Y-%m-%dT%H:%M:%S%:z", value_name = "TEMPLATE")]
    pub time_template: String,
    #[command(flatten)]
    pub filter: Filter,
}
