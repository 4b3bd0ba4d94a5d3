//! `farshore cluster clock`: shows the cluster's time, and lets an operator vouch for it.

use crate::args::{ClockArgs, Global};
use crate::exit::{self, Exit};
use crate::input::profile;
use crate::output::{json, zone};
use farshore_core::units::{parse_date, rfc3339};
use schemars::JsonSchema;
use serde::Serialize;

const NOON_MS: u64 = 12 * 3_600_000;

/// The output of `farshore cluster clock --json`: one line.
#[derive(Serialize, JsonSchema)]
#[serde(tag = "message_type", rename_all = "snake_case")]
enum Output {
    Clock {
        /// Catalogue time of the last log entry, RFC 3339 in UTC. Snapshots are dated by it.
        time: String,
        /// The time by which locks, the trash and retention expire, RFC 3339 in UTC.
        witnessed: String,
        /// The difference: time by which the clock jumped, or in which the cluster was off.
        unconfirmed_seconds: u64,
    },
}

/// Runs `farshore cluster clock`.
pub(crate) async fn run(args: &ClockArgs, global: &Global) -> Result<u8, Exit> {
    let date_ms = args.confirm.as_deref().map(parse_date).transpose();
    let date_ms = date_ms.map_err(|why| Exit::failure(format!("--confirm: {why}")))?;
    let client = profile::connect(global).await?;
    let no_clock = || Exit::failure("only a running cluster has a clock");
    let mut clock = client.clock().await?.ok_or_else(no_clock)?;
    if let Some(date_ms) = date_ms {
        client.operator()?.confirm_time(date_ms + NOON_MS).await?;
        clock = client.clock().await?.ok_or_else(no_clock)?;
    }
    let witnessed_ms = clock.catalogue_ms.saturating_sub(clock.unconfirmed_ms);
    if global.json {
        json::print(&Output::Clock {
            time: rfc3339(clock.catalogue_ms),
            witnessed: rfc3339(witnessed_ms),
            unconfirmed_seconds: clock.unconfirmed_ms / 1_000,
        });
    } else if !global.quiet {
        println!("catalogue time  {}", zone::time(clock.catalogue_ms));
        println!("witnessed time  {}", zone::time(witnessed_ms));
        if clock.unconfirmed_ms > 0 {
            println!(
                "The clock jumped, or the cluster was off. Locks, the trash and retention go by witnessed time.\n\
                 If the clock is wrong, correct it. Otherwise wait, or give today's date with --confirm."
            );
        }
    }
    Ok(exit::OK)
}

#[cfg(test)]
mod tests {
    #[test]
    fn schema_is_current() {
        crate::output::json::testing::assert_schema::<super::Output>("cluster-clock");
    }
}
