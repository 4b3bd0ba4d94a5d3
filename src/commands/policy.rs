//! `farshore policy`: shows or changes the durability policy, and reports the progress of
//! re-encoding.

use crate::args::{Global, PolicyArgs};
use crate::exit::{self, Exit};
use crate::input::profile;
use crate::others;
use crate::output::json;
use crate::output::text::describe_overhead;
use crate::output::text::describe_policy;
use farshore_client::api::GarbageReport;
use farshore_client::{Client, Error};
use farshore_core::id::RepoId;
use farshore_core::policy::{self, Policy};
use farshore_core::units::{Bytes, parse_duration};
use farshore_sdk::files::shell_word;
use schemars::JsonSchema;
use serde::Serialize;
use std::time::Duration;
use tokio::time::Instant;

/// How often `--wait` polls.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Runs `farshore policy`.
pub async fn run(args: PolicyArgs, global: &Global) -> Result<u8, Exit> {
    let wait = args.wait.as_deref().map(parse_duration).transpose().map_err(Exit::failure)?;
    let is_default = args.survive.as_deref() == Some("default");
    let mut goal: Option<Policy> = match args.survive.as_ref().filter(|_| !is_default) {
        Some(goal) => Some(goal.parse().map_err(|e| Exit::failure(format!("--survive: {e}")))?),
        None => None,
    };
    let name = profile::repo_name(global)?;
    let client = profile::connect(global).await?;
    let found = client.find_repository(name).await?;
    if is_default {
        goal = Some(use_default(&client, found.id()).await?);
    } else if let Some(policy) = goal {
        client.set_policy(found.id(), policy).await.map_err(|error| match error {
            Error::Policy(_) if profile::is_plain(global) => Exit::code(
                error.exit_code(),
                format!(
                    "these stores cannot survive the loss of {}; add one, or see -v",
                    describe_policy(policy, true)
                ),
            ),
            error => error.into(),
        })?;
    }
    if let Some(goal) = &args.survive {
        others::note_change(&client, name, &format!("--survive {}", shell_word(goal)), global).await;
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

/// Sets the default policy, and lets it follow the topology from now on.
async fn use_default(client: &Client, repo: RepoId) -> Result<Policy, Exit> {
    let policy = policy::widest_default(&client.topology().await?.nodes);
    client.set_policy(repo, policy).await?;
    client.operator()?.use_default_policy(repo).await?;
    Ok(policy)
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
        let scheme = code.ok().map(|scheme| SchemeJson {
            k: scheme.k(),
            m: scheme.m(),
            spread: scheme.spread(),
            provider_spread: scheme.provider_spread(),
        });
        json::print(&PolicyJson {
            survive: policy.to_string(),
            scheme,
            packs: report.packs,
            bytes: report.bytes,
            recode: report.recode,
            recode_bytes: report.recode_bytes,
        });
    } else if !global.quiet {
        let goal = describe_policy(policy, profile::is_plain(global));
        println!("survive {goal}");
        match code {
            Ok(scheme) if profile::is_plain(global) => println!("{}", describe_overhead(scheme)),
            Ok(scheme) => println!("{}", policy::explain(scheme, &policy, &topology.nodes)),
            Err(error) => println!("new data gets as much redundancy as the stores allow: {error}"),
        }
        let bytes = Bytes(report.bytes.saturating_sub(report.dead_bytes + report.condemned_bytes));
        match report.recode {
            0 if was_set => println!("{bytes}: all encoded as the policy requires"),
            0 => println!(
                "{bytes}: none awaits re-encoding; if any was written to fewer stores, it stays so until you run \
                 `farshore policy --survive \"{goal}\"`"
            ),
            _ => println!(
                "{} of {bytes} still await re-encoding; they stay readable, and `farshore policy --wait 1h` waits for them",
                Bytes(report.recode_bytes)
            ),
        }
        if report.recode > 0 && is_recently_recovered(client).await {
            println!(
                "for a day after a recovery, that waits until every lost store is replaced; `farshore prune` starts it now"
            );
        }
    }
    Ok(())
}

async fn is_recently_recovered(client: &Client) -> bool {
    let status = client.detailed_status().await;
    status.is_ok_and(|(_, details)| details.facts.values().any(|facts| facts.is_recently_recovered))
}

/// The repository's durability policy.
#[derive(Serialize, JsonSchema)]
#[serde(tag = "message_type", rename = "policy")]
struct PolicyJson {
    /// The failures that the repository must survive, such as `1 region + 1 node`.
    survive: String,
    /// The erasure scheme of new packs; null if the current nodes cannot meet the policy.
    scheme: Option<SchemeJson>,
    /// Number of packs in the repository.
    packs: u64,
    /// Bytes in those packs.
    bytes: u64,
    /// Number of packs that await re-encoding.
    recode: u64,
    /// Bytes in the packs that await re-encoding.
    recode_bytes: u64,
}

/// An erasure scheme.
#[derive(Serialize, JsonSchema)]
struct SchemeJson {
    /// Number of data shards. Any k shards suffice to read a pack.
    k: usize,
    /// Number of parity shards.
    m: usize,
    /// Maximum number of shards in one region.
    spread: u8,
    /// Maximum number of shards with one provider; absent if there is no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    provider_spread: Option<u8>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::json::testing::{assert_lines, tagged};

    #[test]
    fn schema_is_current() {
        assert_lines("policy", "One line with the durability policy.", &[tagged::<PolicyJson>()]);
    }
}
