//! Turns the flags of `forget` into retention rules.

use crate::args::ForgetArgs;
use crate::exit::Exit;
use farshore_client::retention::Keep;
use farshore_core::retention::Policy;

/// Builds the retention rules from the flags.
pub fn parse_rules(args: &ForgetArgs) -> Result<Keep, Exit> {
    let policy = Policy {
        keep_last: args.rules.keep_last,
        keep_hourly: args.rules.keep_hourly,
        keep_daily: args.rules.keep_daily,
        keep_weekly: args.rules.keep_weekly,
        keep_monthly: args.rules.keep_monthly,
        keep_yearly: args.rules.keep_yearly,
        keep_within: args.rules.keep_within,
        keep_within_hourly: args.rules.keep_within_hourly,
        keep_within_daily: args.rules.keep_within_daily,
        keep_within_weekly: args.rules.keep_within_weekly,
        keep_within_monthly: args.rules.keep_within_monthly,
        keep_within_yearly: args.rules.keep_within_yearly,
        keep_tags: vec![],
    };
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
