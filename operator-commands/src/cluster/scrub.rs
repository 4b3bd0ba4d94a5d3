//! `farshore cluster scrub`: scrubs now, configures the background scrub, or shows its progress.

use crate::args::{Global, ScrubArgs};
use crate::exit::{self, Exit};
use crate::input::profile::{self, connect};
use crate::output::json;
use crate::output::table::{Table, left, right};
use crate::output::{terminal, text};
use farshore_client::transport::NamedShard;
use farshore_core::id::NodeId;
use farshore_core::topology::{NodeRecord, NodeState};
use farshore_core::units::{Bytes, parse_duration, total};
use farshore_proto::wire::ScrubStatusReply;
use schemars::JsonSchema;
use serde::Serialize;
use std::collections::BTreeSet;

use std::time::Duration;
use tokio::time::Instant;

/// The output of `farshore cluster scrub --json`: one line, depending on the flags.
#[derive(Serialize, JsonSchema)]
#[serde(tag = "message_type", rename_all = "snake_case")]
enum Output {
    /// The result of an immediate scrub.
    Summary {
        /// The first of the damaged shards.
        shards: Vec<DamagedShard>,
        /// Number of shards read.
        shards_checked: u64,
        /// Number of corrupt shards.
        bad: u64,
        /// Number of missing shards.
        missing: u64,
        /// Number of shards rebuilt while `--wait` waited.
        repaired: u64,
    },
    /// The progress of the background scrub, with `--status`.
    ScrubStatus {
        /// Every node that stores shards.
        nodes: Vec<NodeProgress>,
        /// Number of shards on all nodes.
        shards: u64,
        /// Number of shards verified within the period, on all nodes.
        verified: u64,
        /// Number of corrupt shards on all nodes.
        bad: u64,
        /// Milliseconds since the least recently verified shard was verified.
        oldest_verified_ms: u64,
        /// Number of nodes that did not answer.
        silent: usize,
    },
    /// The settings after `--pause`, `--resume` or `--every`.
    ScrubSet {
        /// Whether the background scrub is paused.
        paused: bool,
        /// The scrub period, in milliseconds; null if each node uses its own configuration.
        every_ms: Option<u64>,
    },
}

#[derive(Serialize, JsonSchema)]
struct DamagedShard {
    /// Name of the node.
    node: String,
    /// Stripe id, in hexadecimal.
    stripe: String,
    /// Index of the shard in the stripe.
    shard: u8,
    /// Whether the shard is missing or corrupt (`bad`).
    #[schemars(extend("enum" = ["missing", "bad"]))]
    fault: &'static str,
}

#[derive(Serialize, JsonSchema)]
struct NodeProgress {
    /// Node id, in hexadecimal.
    id: String,
    /// The node's name.
    name: String,
    /// Number of shards stored.
    shards: u64,
    /// Bytes of shards stored.
    bytes: u64,
    /// Number of shards verified within the period.
    verified: u64,
    /// Bytes verified within the period.
    verified_bytes: u64,
    /// Number of shards never verified since they were written.
    never_verified: u64,
    /// Milliseconds since the least recently verified shard was verified.
    oldest_verified_ms: u64,
    /// Number of corrupt shards now.
    bad: u64,
    /// Number of corrupt shards found since the node started.
    bad_found: u64,
    /// Number of suspect shards that await a recheck.
    waiting: u64,
    /// The scrub period, in milliseconds.
    period_ms: u64,
    /// Why the node did not answer, in which case its numbers are 0; null if it answered.
    error: Option<String>,
}

/// Runs the form of the command that the flags ask for.
pub(crate) async fn run(args: &ScrubArgs, global: &Global) -> Result<u8, Exit> {
    if args.status {
        scrub_status(global).await
    } else if args.pause || args.resume || args.every.is_some() {
        configure(args, global).await
    } else {
        scrub_now(args, global).await
    }
}

/// Most damaged shards to list in text output.
const SHARDS_SHOWN_MAX: usize = 20;

async fn scrub_now(args: &ScrubArgs, global: &Global) -> Result<u8, Exit> {
    let client = profile::connect(global).await?;
    let before = client.status().await?.repair.rebuilt;
    let result = client.scrub().await?;
    let topology = client.topology().await?;
    let is_waiting = args.wait && result.bad + result.missing > 0;
    let (repaired, is_pending) =
        if is_waiting { wait_for_repair(&client, &result.named, before).await? } else { (0, false) };
    let unasked = topology.nodes.iter().filter(|n| n.state != NodeState::Retired && !n.state.answers());
    for node in unasked.filter(|node| !node.is_witness()) {
        terminal::warn(global, &format!("not scrubbed: {} is {}", node.name, node.state.as_str()));
    }
    for (node, why) in &result.failed {
        terminal::warn(global, &format!("scrub incomplete: {}: {why}", topology.name_of(*node)));
    }
    if global.json {
        let damaged = |found: &NamedShard| DamagedShard {
            node: topology.name_of(found.node),
            stripe: found.shard.stripe.to_string(),
            shard: found.shard.index,
            fault: if found.missing { "missing" } else { "bad" },
        };
        json::print(&Output::Summary {
            shards: result.named.iter().map(damaged).collect(),
            shards_checked: result.checked,
            bad: result.bad,
            missing: result.missing,
            repaired,
        });
    } else {
        println!(
            "{} shards checked, {} bad, {} missing, {repaired} rebuilt",
            result.checked, result.bad, result.missing
        );
        for found in result.named.iter().take(SHARDS_SHOWN_MAX) {
            let what = if found.missing { "missing" } else { "bad" };
            let stripe = found.shard.stripe.short();
            let node = topology.name_of(found.node);
            println!("  {what}: shard {} of stripe {stripe} on {node}", found.shard.index);
        }
        if result.named.len() > SHARDS_SHOWN_MAX {
            println!("  … and more; --json lists them");
        }
    }
    Ok(if is_pending { exit::CHECK_FAILED } else { exit::OK })
}

/// Waits up to ten minutes for the damaged shards to be rebuilt. Returns how many shards were
/// rebuilt, and whether repair is still pending.
async fn wait_for_repair(
    client: &farshore_client::Client,
    damaged: &[NamedShard],
    rebuilt_before: u64,
) -> Result<(u64, bool), Exit> {
    let nodes = Vec::from_iter(damaged.iter().map(|found| found.node).collect::<BTreeSet<_>>());
    let deadline = Instant::now() + Duration::from_secs(600);
    loop {
        tokio::time::sleep(Duration::from_millis(500)).await;
        // A node rechecks a suspect shard before it reports it. Ask the nodes first, so that
        // anything they have already reported shows in the status.
        let progress = client.scrub_status(&nodes).await?;
        let status = client.status().await?;
        let is_pending = status.stale
            || status.under_target + status.repair.queued + status.repair.running > 0
            || progress.values().any(|node| !node.as_ref().is_ok_and(|node| node.waiting == 0));
        if !is_pending || Instant::now() >= deadline {
            return Ok((status.repair.rebuilt.saturating_sub(rebuilt_before), is_pending));
        }
    }
}

/// A node with its scrub progress, or the reason why that is unknown.
type Row = (NodeRecord, Result<ScrubStatusReply, String>);

/// Shows each node's progress in the background scrub.
async fn scrub_status(global: &Global) -> Result<u8, Exit> {
    let client = connect(global).await?;
    let mut nodes = client.topology().await?.nodes;
    nodes.retain(|node| node.state != NodeState::Retired && !node.is_witness());
    let ids: Vec<NodeId> = nodes.iter().filter(|n| n.state.answers()).map(|n| n.id).collect();
    let mut progress = client.scrub_status(&ids).await?;
    let no_answer = |node: &NodeRecord| format!("the node is {}", node.state.as_str());
    let row = |node: NodeRecord| {
        let reply = progress.remove(&node.id).unwrap_or_else(|| Err(no_answer(&node)));
        (node, reply)
    };
    nodes.sort_by(|a, b| a.name.cmp(&b.name));
    let rows: Vec<Row> = nodes.into_iter().map(row).collect();
    if global.json {
        json::print(&scrub_json(&rows));
    } else {
        print!("{}", scrub_text(&rows));
    }
    Ok(exit::OK)
}

fn scrub_json(rows: &[Row]) -> Output {
    let node = |(node, reply): &Row| {
        let progress = reply.as_ref().cloned().unwrap_or_default();
        NodeProgress {
            id: node.id.to_string(),
            name: node.name.to_string(),
            shards: progress.shards,
            bytes: progress.bytes,
            verified: progress.verified,
            verified_bytes: progress.verified_bytes,
            never_verified: progress.never,
            oldest_verified_ms: progress.oldest_ms,
            bad: progress.bad,
            bad_found: progress.bad_found,
            waiting: progress.waiting,
            period_ms: progress.period_ms,
            error: reply.as_ref().err().cloned(),
        }
    };
    Output::ScrubStatus {
        nodes: rows.iter().map(node).collect(),
        shards: total(replies(rows).map(|s| s.shards)),
        verified: total(replies(rows).map(|s| s.verified)),
        bad: total(replies(rows).map(|s| s.bad)),
        oldest_verified_ms: replies(rows).map(|s| s.oldest_ms).max().unwrap_or(0),
        silent: rows.len() - replies(rows).count(),
    }
}

fn replies(rows: &[Row]) -> impl Iterator<Item = &ScrubStatusReply> {
    rows.iter().filter_map(|(_, reply)| reply.as_ref().ok())
}

fn scrub_text(rows: &[Row]) -> String {
    let numbers = ["SHARDS", "SIZE", "VERIFIED", "PERIOD", "BAD"].map(right);
    let mut table = Table::new([left("NODE")].into_iter().chain(numbers).chain([left("OLDEST CHECK")]));
    for (node, reply) in rows {
        match reply {
            Ok(progress) => table.row([node.name.to_string()].into_iter().chain(progress_cells(progress))),
            Err(why) => table.row([node.name.as_str(), "-", "-", "-", "-", "-", why]),
        }
    }
    let mut out = format!("{table}\n");
    let bad = total(replies(rows).map(|s| s.bad));
    if bad > 0 {
        out += &format!("\n{}: reported, to be rebuilt by repair\n", text::count(bad, "corrupt shard"));
    }
    let behind = replies(rows).filter(|s| s.verified < s.shards).count() as u64;
    if behind > 0 {
        out += &format!("\nThe scrub has not finished this period on {}.\n", text::count(behind, "node"));
        out += "`farshore cluster scrub --wait` verifies every shard now.\n";
    }
    out
}

fn progress_cells(s: &ScrubStatusReply) -> [String; 6] {
    let percent = s.verified.saturating_mul(100).checked_div(s.shards).unwrap_or(100);
    let oldest = match (s.shards, s.never) {
        (0, _) => "-".into(),
        (_, 0) => text::ago(s.oldest_ms),
        (_, never) => format!("{never} never checked"),
    };
    let verified = format!("{} ({percent}%)", s.verified);
    [
        s.shards.to_string(),
        Bytes(s.bytes).to_string(),
        verified,
        text::span(s.period_ms),
        s.bad.to_string(),
        oldest,
    ]
}

/// Pauses or resumes the background scrub, or sets its period.
async fn configure(args: &ScrubArgs, global: &Global) -> Result<u8, Exit> {
    let every = match args.every.as_deref() {
        None => None,
        Some("default") => Some(None),
        Some(text) => {
            let every = parse_duration(text).map_err(Exit::failure)?.as_millis() as u64;
            Some(Some(every).filter(|ms| *ms > 0))
        }
    };
    let client = connect(global).await?;
    let operator = client.operator()?;
    let mut upkeep = operator.upkeep().await?;
    upkeep.scrub_paused = (upkeep.scrub_paused || args.pause) && !args.resume;
    upkeep.scrub_every_ms = every.unwrap_or(upkeep.scrub_every_ms);
    let upkeep = operator.set_upkeep(upkeep).await?;
    if global.json {
        json::print(&Output::ScrubSet { paused: upkeep.scrub_paused, every_ms: upkeep.scrub_every_ms });
    } else if !global.quiet && upkeep.scrub_paused {
        println!("the background scrub is paused until `farshore cluster scrub --resume`");
    } else if !global.quiet {
        let period = upkeep.scrub_every_ms.map_or("as configured on each node".into(), text::span);
        println!("the background scrub is on; its period is {period}");
    }
    Ok(exit::OK)
}

#[cfg(test)]
mod tests {
    #[test]
    fn schema_is_current() {
        crate::output::json::testing::assert_schema::<super::Output>("cluster-scrub");
    }
}
