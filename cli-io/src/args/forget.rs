//! Flags of `farshore forget`.

use super::Filter;
use clap::Args;
use farshore_core::retention::{Count, Span};
use farshore_core::units::parse_lock_duration;
use std::path::PathBuf;
use std::time::Duration;

#[derive(Args, Debug)]
pub struct ForgetArgs {
    /// Remove these snapshots, regardless of the retention policy
    #[arg(conflicts_with_all = ["explain", "set_policy", "use_policy", "show_policy", "unset_policy"])]
    pub snapshots: Vec<String>,
    /// Apply the policy to each group of `host`, `paths` or `tags` (comma-separated; '' for one
    /// group)
    #[arg(short, long, value_name = "GROUP", default_value = "host,paths")]
    pub group_by: String,
    /// Treat the snapshots with these values of `group` in their JSON as one series, though their paths
    /// differ. The last with a path that was dropped stays; may be repeated
    #[arg(long, value_name = "ID", conflicts_with_all = ["snapshots", "set_policy", "show_policy", "unset_policy"])]
    pub series: Vec<String>,
    /// Only the snapshots that the same job of the same machine has made, as one series. Jobs use this
    #[arg(long, value_name = "SNAPSHOT", conflicts_with_all = ["snapshots", "set_policy", "show_policy", "unset_policy"])]
    pub series_of: Option<String>,
    /// Print one line for each snapshot
    #[arg(short, long)]
    pub compact: bool,
    /// Show which rules keep each snapshot, and when it will be removed
    #[arg(long)]
    pub explain: bool,
    /// Show what would be removed, without removing anything
    #[arg(short = 'n', long)]
    pub dry_run: bool,
    /// Collect garbage afterwards
    #[arg(long)]
    pub prune: bool,
    /// Delete permanently instead of moving to the trash
    #[arg(long)]
    pub purge: bool,
    /// Allow a policy to remove every snapshot of a group; without a policy, remove every snapshot
    /// that matches the filter
    #[arg(long)]
    pub unsafe_allow_remove_all: bool,
    /// Also remove snapshots that are locked in governance mode
    #[arg(long)]
    pub bypass_governance: bool,
    /// Store the --keep-… rules in the repository. The cluster then applies them to all snapshots;
    /// this command removes nothing
    #[arg(long, conflicts_with_all = ["use_policy", "show_policy", "unset_policy", "dry_run", "host", "tag", "path"])]
    pub set_policy: bool,
    /// Show the stored policy
    #[arg(long, conflicts_with_all = ["use_policy", "unset_policy"])]
    pub show_policy: bool,
    /// Remove the stored policy
    #[arg(long, conflicts_with_all = ["use_policy", "dry_run", "host", "tag", "path", "KeepRules"])]
    pub unset_policy: bool,
    /// Apply the stored policy now
    #[arg(long, conflicts_with = "KeepRules")]
    pub use_policy: bool,
    #[command(flatten)]
    pub rules: KeepRules,
    #[command(flatten)]
    pub filter: ForgetFilter,
}

/// The rules of a retention policy.
#[derive(Args, Debug)]
#[command(next_help_heading = "Retention rules")]
pub struct KeepRules {
    /// Retain the newest N snapshots (or `unlimited`)
    #[arg(short = 'l', long, value_name = "N", default_value = "0", hide_default_value = true)]
    pub keep_last: Count,
    /// Retain one snapshot for each of the last N hours that have any
    #[arg(short = 'H', long, value_name = "N", default_value = "0", hide_default_value = true)]
    pub keep_hourly: Count,
    /// Retain one snapshot for each of the last N days that have any
    #[arg(short = 'd', long, value_name = "N", default_value = "0", hide_default_value = true)]
    pub keep_daily: Count,
    /// Retain one snapshot for each of the last N weeks that have any
    #[arg(short = 'w', long, value_name = "N", default_value = "0", hide_default_value = true)]
    pub keep_weekly: Count,
    /// Retain one snapshot for each of the last N months that have any
    #[arg(short = 'm', long, value_name = "N", default_value = "0", hide_default_value = true)]
    pub keep_monthly: Count,
    /// Retain one snapshot for each of the last N years that have any
    #[arg(short = 'y', long, value_name = "N", default_value = "0", hide_default_value = true)]
    pub keep_yearly: Count,
    /// Keep all snapshots within this duration of the newest, such as 1y5mo7d2h or "2 weeks" (m
    /// means months)
    #[arg(long, value_name = "DURATION", default_value = "0h", hide_default_value = true)]
    pub keep_within: Span,
    /// Keep hourly snapshots within this duration of the newest
    #[arg(long, value_name = "DURATION", default_value = "0h", hide_default_value = true)]
    pub keep_within_hourly: Span,
    /// Keep daily snapshots within this duration of the newest
    #[arg(long, value_name = "DURATION", default_value = "0h", hide_default_value = true)]
    pub keep_within_daily: Span,
    /// Keep weekly snapshots within this duration of the newest
    #[arg(long, value_name = "DURATION", default_value = "0h", hide_default_value = true)]
    pub keep_within_weekly: Span,
    /// Keep monthly snapshots within this duration of the newest
    #[arg(long, value_name = "DURATION", default_value = "0h", hide_default_value = true)]
    pub keep_within_monthly: Span,
    /// Keep yearly snapshots within this duration of the newest
    #[arg(long, value_name = "DURATION", default_value = "0h", hide_default_value = true)]
    pub keep_within_yearly: Span,
    /// Keep snapshots that have all of these comma-separated tags; may be repeated
    #[arg(long, value_name = "TAGLIST")]
    pub keep_tag: Vec<String>,
    /// Forget the deleted files that left their job longer ago than this. In a stored policy, keep them this long
    #[arg(long, value_name = "DURATION", value_parser = parse_lock_duration)]
    pub keep_deleted: Option<Duration>,
}

/// The snapshot filter of `forget`. It has no short flags, because `-H` is `--keep-hourly` there,
/// as in restic.
#[derive(Args, Debug, Clone, Default)]
#[command(next_help_heading = "Snapshot filter")]
pub struct ForgetFilter {
    /// Only snapshots of this host
    #[arg(long, value_name = "NAME")]
    pub host: Vec<String>,
    /// Only snapshots with this tag, or with all tags of a comma-separated list
    #[arg(long, value_name = "TAG")]
    pub tag: Vec<String>,
    /// Only snapshots of this path
    #[arg(long, value_name = "PATH")]
    pub path: Vec<PathBuf>,
}

impl From<ForgetFilter> for Filter {
    fn from(filter: ForgetFilter) -> Self {
        Filter { host: filter.host, tag: filter.tag, path: filter.path }
    }
}

#[cfg(test)]
mod tests {
    use crate::args::validate;
    use std::ffi::OsString;

    /// A stored policy applies to the whole repository, so ignoring `--host` would remove other
    /// hosts' snapshots.
    #[test]
    fn flags_that_a_stored_policy_cannot_honour_are_refused() {
        let forget = |flags: &str| validate(format!("forget {flags}").split(' ').map(OsString::from));
        for good in [
            "--keep-last 3 --set-policy",
            "--keep-last 3 --host web1 --dry-run",
            "--use-policy --host web1 --dry-run",
            "--unset-policy",
        ] {
            assert_eq!(forget(good), Ok(()), "{good}");
        }
        for bad in [
            "--keep-last 3 --set-policy --host web1",
            "--keep-last 3 --set-policy --tag x",
            "--keep-last 3 --set-policy --path /x",
            "--keep-last 3 --set-policy --dry-run",
            "--unset-policy --host web1",
            "--unset-policy --dry-run",
            "--use-policy --keep-yearly 5",
            "--use-policy --keep-tag x",
        ] {
            let why = forget(bad).unwrap_err();
            assert!(why.contains("cannot be used with"), "{bad}: {why}");
        }
    }
}
