//! `farshore cluster repair`: shows the repair queue.

use crate::args::{Global, RepairArgs};
use crate::exit::{self, Exit};
use crate::input::profile::connect;
use crate::monitor::report::json::Repair;
use crate::output::json::to_value;
use crate::output::table::{Table, left, right, wrapped};
use crate::output::text::period;
use crate::output::{text, watch};
use farshore_client::Client;
use farshore_client::api::ClusterStatus;
use farshore_core::topology::NodeState;
use farshore_core::units::{Bytes, clock};
use farshore_sdk::health::checks::names;
use farshore_sdk::health::repair::{eta, is_failing, rate};
use farshore_sdk::health::status::name_of;
use schemars::JsonSchema;
use serde::Serialize;

/// The output of `farshore cluster repair --json`. With `--watch`, one object for each refresh.
#[derive(Serialize, JsonSchema)]
#[serde(tag = "message_type", rename_all = "snake_case")]
enum Output {
    Repair {
        #[serde(flatten)]
        repair: Repair,
        /// Number of degraded packs.
        under_target: u64,
        /// Number of packs.
        packs: u64,
        /// True if no leader confirmed this answer, so it may be out of date.
        stale: bool,
    },
}

/// Shows the state of repair once, or repeatedly with `--watch`.
pub(crate) async fn run(args: &RepairArgs, global: &Global) -> Result<u8, Exit> {
    let client = connect(global).await?;
    let refresh = || render(&client, global.json);
    match args.watching.watch {
        Some(seconds) => watch::every(seconds, global, refresh).await,
        None => {
            print!("{}", refresh().await?);
            Ok(exit::OK)
        }
    }
}

async fn render(client: &Client, as_json: bool) -> Result<String, Exit> {
    let status = client.status().await?;
    if !as_json {
        return Ok(text(&status));
    }
    let ClusterStatus { under_target, packs, stale, .. } = status;
    Ok(format!(
        "{}\n",
        to_value(&Output::Repair { repair: Repair::new(&status), under_target, packs, stale })
    ))
}

fn text(status: &ClusterStatus) -> String {
    let repair = &status.repair;
    let rows = [
        ("warning", status.stale.then(|| "no leader confirmed this, and only a leader repairs".into())),
        ("queue", Some(format!("{} running, {} queued", repair.running, repair.queued))),
        ("done", Some(totals(status))),
        ("degraded", Some(degraded(status))),
        ("waiting", awaited_nodes(status)),
        ("rate", recent_rate(status)),
        ("remaining", (repair.pending() > 0).then(|| remaining(status))),
        (
            "throttled",
            (!repair.held.is_empty()).then(|| format!("{} (farshore cluster budget)", repair.held)),
        ),
        ("last error", last_error(status)),
    ];
    let mut table = Table::new([left(""), wrapped("")]);
    for (label, value) in rows {
        value.into_iter().for_each(|value| table.row([label, &value]));
    }
    if repair.urgent.is_empty() {
        format!("{table}\n")
    } else {
        format!("{table}\n\n{}\n", queue_table(status))
    }
}

fn totals(status: &ClusterStatus) -> String {
    let repair = &status.repair;
    let reused = if repair.kept > 0 { format!(" ({} reused in place)", repair.kept) } else { String::new() };
    let rebuilt = text::count(repair.rebuilt, "shard");
    let failed = text::count(repair.failed, "failure");
    format!("{rebuilt} rebuilt{reused} and {failed} under this leader")
}

fn degraded(status: &ClusterStatus) -> String {
    let packs = format!("{} of {}", status.under_target, text::count(status.packs, "pack"));
    if status.under_target == 0 || status.repair.pending() > 0 {
        packs
    } else if is_failing(status) {
        format!("{packs}; rebuilds have failed and are retried within a minute")
    } else {
        format!("{packs}; repair is idle: {}", why_idle(status))
    }
}

fn awaited_nodes(status: &ClusterStatus) -> Option<String> {
    let down = status.nodes.iter().filter(|n| matches!(n.node.state, NodeState::Suspect | NodeState::Down));
    let awaited: Vec<String> = down
        .filter(|n| n.shards > 0 || n.used > 0)
        .map(|n| format!("{} ({} left)", n.node.name, period(n.grace_left_ms)))
        .collect();
    (!awaited.is_empty()).then(|| format!("for the grace period of {}", awaited.join(", ")))
}

fn recent_rate(status: &ClusterStatus) -> Option<String> {
    let repair = &status.repair;
    let shards = text::count(repair.recent_shards, "shard");
    let window = period(repair.recent_ms);
    Some(format!("{}/s: {shards} in the last {window}", Bytes(rate(repair)?)))
}

/// A lower bound: the shards of a pack are rebuilt one at a time, so later ones are not queued yet.
fn remaining(status: &ClusterStatus) -> String {
    let time = eta(&status.repair).map_or_else(
        || "no estimate, because nothing was rebuilt in the last minute".into(),
        |seconds| format!("at least {} at this rate", clock(seconds)),
    );
    format!("at least {}; {time}", Bytes(status.repair.queued_bytes))
}

fn last_error(status: &ClusterStatus) -> Option<String> {
    let repair = &status.repair;
    (!repair.last_error.is_empty())
        .then(|| format!("{}: {}", text::ago(repair.failed_ago_ms), repair.last_error))
}

fn queue_table(status: &ClusterStatus) -> Table {
    let margins = [right("SHARD"), right("SPARE"), right("WITHOUT A REGION")];
    let mut table =
        Table::new([left("STRIPE")].into_iter().chain(margins).chain([left("TARGET"), left("STATE")]));
    for task in &status.repair.urgent {
        table.row([
            task.stripe.short(),
            task.index.to_string(),
            task.spare.to_string(),
            task.spare_after_region.to_string(),
            name_of(status, task.to),
            if task.running { "running" } else { "queued" }.into(),
        ]);
    }
    table
}

/// Explains why the queue is empty although packs are degraded.
fn why_idle(status: &ClusterStatus) -> String {
    if let Some(down) = names(status, |n| matches!(n.node.state, NodeState::Suspect | NodeState::Down)) {
        return format!("it is waiting for {down} to return (farshore cluster explain NODE)");
    }
    match names(status, |n| n.node.state == NodeState::Lost) {
        Some(lost) => {
            format!("the remaining nodes allow no better placement; bring back {lost}, or add nodes")
        }
        None => "no node can take the missing shards; add nodes".into(),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn schema_is_current() {
        crate::output::json::testing::assert_schema::<super::Output>("cluster-repair");
    }
}
