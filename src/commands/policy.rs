//! `farshore policy`: shows or changes the durability policy, and reports the progress of
//! re-encoding.

use crate::args::{Global, PolicyArgs};
use crate::context::profile;
use crate::exit::{self, Exit};
use farshore_client::api::GarbageReport;
use farshore_client::{Client, Error};
use farshore_core::policy::{self, Policy};
use farshore_core::units::{Bytes, parse_duration};
use serde_json::json;
use std::time::Duration;
use tokio::time::Instant;

/// How often `--wait` polls.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Runs `farshore policy`.
pub async fn run(args: PolicyArgs, global: &Global) -> Result<u8, Exit> {
    let wait = args.wait.as_deref().map(parse_duration).transpose().map_err(Exit::failure)?;
    let goal: Option<Policy> = match &args.survive {
        Some(goal) => Some(goal.parse().map_err(|e| Exit::failure(format!("--survive: {e}")))?),
        None => None,
    };
    let name = profile::repo_name(global)?;
    let client = profile::connect(global).await?;
    let found = client.find_repository(name).await?;
    if let Some(policy) = goal {
        client.set_policy(found.id(), policy).await?;
    }
    let deadline = Instant::now() + wait.unwrap_or(Duration::ZERO);
    let mut report = client.prune(found.id(), true).await?;
    while report.recode > 0 && Instant::now() < deadline {
        tokio::time::sleep(POLL_INTERVAL).await;
        report = client.prune(found.id(), true).await?;
    }
    // `found` was loaded before the change and still has the old policy.
    show(&client, goal.unwrap_or(found.policy()), goal.is_some(), &report, global).await?;
    Ok(if wait.is_some() && report.recode > 0 { exit::UNDER_TARGET } else { exit::OK })
}

/// Prints the policy. `was_set` means that this command has just applied it to all packs.
async fn show(
    client: &Client,
    policy: Policy,
    was_set: bool,
    report: &GarbageReport,
    global: &Global,
) -> Result<(), Exit> {
    let topology = client.topology().await?;
    let code = match client.scheme_for(&policy).await {
        Err(Error::Policy(why)) => Err(why),
        other => Ok(other?),
    };
    if global.json {
        let scheme = code.ok().map(|s| {
            let mut scheme = json!({"k": s.k(), "m": s.m(), "spread": s.spread()});
            if let Some(limit) = s.provider_spread() {
                scheme["provider_spread"] = limit.into();
            }
            scheme
        });
        let line = json!({
            "message_type": "policy", "survive": policy.to_string(), "scheme": scheme, "packs": report.packs,
            "bytes": report.bytes, "recode": report.recode, "recode_bytes": report.recode_bytes,
        });
        println!("{line}");
    } else if !global.quiet {
        println!("survive {policy}");
        match code {
            Ok(scheme) => println!("{}", policy::explain(scheme, &policy, &topology.nodes)),
            Err(error) => println!("new packs are coded as far as possible: {error}"),
        }
        match report.recode {
            0 if was_set => {
                println!("{} packs, {}: all coded as the policy asks for", report.packs, Bytes(report.bytes));
            }
            0 => println!(
                "{} packs, {}: none waits to be coded anew; what was stored on fewer nodes keeps its code until \
                 `farshore policy --survive \"{policy}\"`",
                report.packs,
                Bytes(report.bytes)
            ),
            n => println!(
                "{n} of {} packs, {} of {}, are still to be coded anew; they stay readable, and `farshore policy --wait 1h` \
                 waits for it",
                report.packs,
                Bytes(report.recode_bytes),
                Bytes(report.bytes)
            ),
        }
    }
    Ok(())
}
