//! `farshore cluster repair`: shows the repair queue.

use crate::args::{Global, RepairArgs};
use crate::context::profile::connect;
use crate::exit::{self, Exit};
use crate::health::repair::{eta, fails, json, rate};
use crate::health::status::name_of;
use crate::output::{text, watch};
use farshore_client::Client;
use farshore_client::api::ClusterStatus;
use farshore_core::topology::NodeState;
use farshore_core::units::{Bytes, clock};
use serde_json::json;
use std::fmt::Write as _;

/// Shows the state of repair once, or repeatedly with `--watch`.
pub async fn run(args: &RepairArgs, global: &Global) -> Result<u8, Exit> {
    let client = connect(global).await?;
    let look = || look(&client, global.json);
    match args.watching.watch {
        Some(seconds) => watch::every(seconds, global, look).await,
        None => {
            print!("{}", look().await?);
            Ok(exit::OK)
        }
    }
}

async fn look(client: &Client, as_json: bool) -> Result<String, Exit> {
    let status = client.status().await?;
    if !as_json {
        return Ok(text(&status));
    }
    let mut line = json(&status);
    line["message_type"] = json!("repair");
    line["under_target"] = json!(status.under_target);
    line["packs"] = json!(status.packs);
    line["stale"] = json!(status.stale);
    Ok(format!("{line}\n"))
}

fn text(status: &ClusterStatus) -> String {
    let repair = &status.repair;
    let mut out = String::new();
    if status.stale {
        let _ = writeln!(out, "no leader confirms this answer, and only a leader repairs");
    }
    let _ = writeln!(
        out,
        "repair     {} running, {} queued; {} rebuilt{} and {} since this leader took over",
        repair.running,
        repair.queued,
        text::count(repair.rebuilt, "shard"),
        if repair.kept > 0 { format!(" ({} of them still there)", repair.kept) } else { String::new() },
        text::count(repair.failed, "failure"),
    );
    let owed = match status.under_target {
        0 => format!("nothing: all {} are at full strength", text::count(status.packs, "pack")),
        weak => format!("{weak} of {} below full strength", text::count(status.packs, "pack")),
    };
    let _ = writeln!(out, "owed       {owed}");
    if repair.pending() == 0 && status.under_target > 0 {
        let why = match fails(status) {
            true => "but what was tried has failed, and is tried again in a minute at most".into(),
            false => format!("but nothing can be done: {}", why_idle(status)),
        };
        let _ = writeln!(out, "           {why}");
    }
    let waited: Vec<String> = status
        .nodes
        .iter()
        .filter(|n| {
            matches!(n.node.state, NodeState::Suspect | NodeState::Down) && (n.shards > 0 || n.used > 0)
        })
        .map(|n| format!("{} for {}", n.node.name, clock(n.grace_left_ms / 1_000)))
        .collect();
    if !waited.is_empty() {
        let _ = writeln!(out, "waits      for {} more: until then the shards there count", waited.join(", "));
    }
    if let Some(rate) = rate(repair) {
        let (shards, window) = (text::count(repair.recent_shards, "shard"), clock(repair.recent_ms / 1_000));
        let _ = writeln!(out, "rate       {}/s: {shards} within the last {window}", Bytes(rate));
    }
    if repair.pending() > 0 {
        // The shards of a pack are rebuilt one at a time, so later ones are not queued yet.
        let time = eta(repair).map_or_else(
            || "nothing was rebuilt within the last minute, so nobody knows when it is done".into(),
            |seconds| format!("at least {} at this rate", clock(seconds)),
        );
        let _ = writeln!(out, "left       at least {}; {time}", Bytes(repair.queued_bytes));
    }
    if !repair.held.is_empty() {
        let _ = writeln!(out, "held       {} (farshore cluster budget)", repair.held);
    }
    if !repair.last_error.is_empty() {
        let _ = writeln!(out, "last error {}: {}", text::ago(repair.failed_ago_ms), repair.last_error);
    }
    if !repair.urgent.is_empty() {
        let _ = writeln!(
            out,
            "\n{:<10} {:>5} {:>6} {:>14}  {:<12} NOW",
            "STRIPE", "SHARD", "SPARE", "WITHOUT REGION", "TO"
        );
    }
    for task in &repair.urgent {
        let now = if task.running { "running" } else { "queued" };
        let (stripe, to) = (task.stripe.short(), name_of(status, task.to));
        let (index, spare, after) = (task.index, task.spare, task.spare_after_region);
        let _ = writeln!(out, "{stripe:<10} {index:>5} {spare:>6} {after:>14}  {to:<12} {now}");
    }
    out
}

/// Explains why the queue is empty although packs are degraded.
fn why_idle(status: &ClusterStatus) -> String {
    let named = |which: &dyn Fn(NodeState) -> bool| {
        let nodes = status.nodes.iter().filter(|node| which(node.node.state));
        nodes.map(|node| node.node.name.to_string()).collect::<Vec<_>>().join(", ")
    };
    let silent = named(&|state| matches!(state, NodeState::Suspect | NodeState::Down));
    let lost = named(&|state| state == NodeState::Lost);
    match (silent.as_str(), lost.as_str()) {
        ("", "") => "no node can take what is missing; add nodes".into(),
        ("", lost) => {
            format!("shards lie as well as the nodes that are left allow; bring back {lost}, or add nodes")
        }
        (silent, _) => format!("{silent} may come back and are waited for (farshore cluster explain NODE)"),
    }
}
