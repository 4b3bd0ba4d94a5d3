//! Turns the flags of `forget` into retention rules.

use crate::args::{ForgetArgs, KeepRules};
use crate::exit::Exit;
use farshore_client::retention::Keep;
use farshore_core::retention::Policy;

/// The rules that do not depend on a repository's key, which those of tags do.
pub fn untagged_policy(rules: &KeepRules) -> Policy {
    Policy {
        keep_last: rules.keep_last,
        keep_hourly: rules.keep_hourly,
        keep_daily: rules.keep_daily,
        keep_weekly: rules.keep_weekly,
        keep_monthly: rules.keep_monthly,
        keep_yearly: rules.keep_yearly,
        keep_within: rules.keep_within,
        keep_within_hourly: rules.keep_within_hourly,
        keep_within_daily: rules.keep_within_daily,
        keep_within_weekly: rules.keep_within_weekly,
        keep_within_monthly: rules.keep_within_monthly,
        keep_within_yearly: rules.keep_within_yearly,
        keep_tags: vec![],
        keep_deleted_ms: rules.keep_deleted.map(|time| time.as_millis() as u64),
    }
}

/// Builds the retention rules from the flags.
pub fn parse_rules(args: &ForgetArgs) -> Result<Keep, Exit> {
    let policy = untagged_policy(&args.rules);
    let tags =
        args.rules.keep_tag.iter().map(|list| list.split(',').map(|tag| tag.trim().to_owned()).collect());
    let group_by = args.group_by.parse().map_err(|e| Exit::failure(format!("--group-by: {e}")))?;
    Ok(Keep { policy, tags: tags.collect(), group_by, bypass: args.bypass_governance })
}

/// Parses the values of `--series`.
pub fn parse_series(groups: &[String]) -> Result<Vec<[u8; 16]>, Exit> {
    let parse = |text: &String| {
        let group = u128::from_str_radix(text, 16).ok().filter(|_| text.len() == 32).map(u128::to_be_bytes);
        group.ok_or_else(|| Exit::failure(format!("--series {text}: give a `group` of `snapshots --json`")))
    };
    groups.iter().map(parse).collect()
}
