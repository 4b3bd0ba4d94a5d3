//! `farshore cluster scrub`: scrubs now, configures the background scrub, or shows its progress.

use crate::args::{Global, ScrubArgs};
use crate::context::profile::{self, connect};
use crate::exit::{self, Exit};
use crate::output::{terminal, text};
use farshore_client::session::NamedShard;
use farshore_core::id::NodeId;
use farshore_core::topology::{NodeRecord, NodeState};
use farshore_core::units::{Bytes, parse_duration, total};
use farshore_proto::wire::ScrubStatusReply;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::time::Duration;
use tokio::time::Instant;

/// Runs the form of the command that the flags ask for.
pub async fn run(args: &ScrubArgs, global: &Global) -> Result<u8, Exit> {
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
    // A node rechecks a suspect shard before it reports it. Repair starts on the next scan.
    let finders: Vec<_> =
        result.named.iter().map(|found| found.node).collect::<BTreeSet<_>>().into_iter().collect();
    let (mut repaired, mut open) = (0, args.wait && result.bad + result.missing > 0);
    let deadline = Instant::now() + Duration::from_secs(600);
    while open && Instant::now() < deadline {
        tokio::time::sleep(Duration::from_millis(500)).await;
        // Ask the nodes first: anything they have already reported then shows in the status.
        let standing = client.scrub_standing(&finders).await?;
        let status = client.status().await?;
        repaired = status.repair.rebuilt.saturating_sub(before);
        open = status.stale
            || status.under_target + status.repair.queued + status.repair.running > 0
            || standing.values().any(|node| !node.as_ref().is_ok_and(|node| node.waiting == 0));
    }
    let unasked = topology.nodes.iter().filter(|n| n.state != NodeState::Retired && !n.state.answers());
    for node in unasked.filter(|node| !node.is_witness()) {
        terminal::warn(global, &format!("not looked at: {} is {}", node.name, node.state.word()));
    }
    for (node, why) in &result.failed {
        terminal::warn(global, &format!("not looked at to the end: {}: {why}", topology.name_of(*node)));
    }
    if global.json {
        let named = |found: &NamedShard| {
            json!({
                "node": topology.name_of(found.node), "stripe": found.shard.stripe.to_string(),
                "shard": found.shard.index, "fault": if found.missing { "missing" } else { "bad" },
            })
        };
        let line = json!({
            "message_type": "summary", "shards": result.named.iter().map(named).collect::<Vec<_>>(), "shards_checked": result.checked, "bad": result.bad, "missing": result.missing, "repaired": repaired,
        });
        println!("{line}");
    } else {
        println!(
            "{} shards checked, {} bad, {} missing, {repaired} rebuilt",
            result.checked, result.bad, result.missing
        );
        for found in result.named.iter().take(SHARDS_SHOWN_MAX) {
            let what = if found.missing { "missing" } else { "bad" };
            let (stripe, node) = (found.shard.stripe.short(), topology.name_of(found.node));
            println!("  {what}: shard {} of stripe {stripe} on {node}", found.shard.index);
        }
        if result.named.len() > SHARDS_SHOWN_MAX {
            println!("  … and more; --json lists them");
        }
    }
    Ok(if open { exit::CHECK_FAILED } else { exit::OK })
}

/// A node with its scrub progress, or the reason why that is unknown.
type Row = (NodeRecord, Result<ScrubStatusReply, String>);

/// Shows each node's progress in the background scrub.
async fn scrub_status(global: &Global) -> Result<u8, Exit> {
    let client = connect(global).await?;
    let mut nodes = client.topology().await?.nodes;
    nodes.retain(|node| node.state != NodeState::Retired && !node.is_witness());
    let ids: Vec<NodeId> = nodes.iter().filter(|n| n.state.answers()).map(|n| n.id).collect();
    let mut standing = client.scrub_standing(&ids).await?;
    let silent = |node: &NodeRecord| format!("the node is {}", node.state.word());
    let row = |node: NodeRecord| {
        let said = standing.remove(&node.id).unwrap_or_else(|| Err(silent(&node)));
        (node, said)
    };
    nodes.sort_by(|a, b| a.name.cmp(&b.name));
    let rows: Vec<Row> = nodes.into_iter().map(row).collect();
    if global.json {
        println!("{}", scrub_json(&rows));
    } else {
        print!("{}", scrub_text(&rows));
    }
    Ok(exit::OK)
}

fn scrub_json(rows: &[Row]) -> Value {
    let row = |(node, said): &Row| {
        // A node that did not answer has zeros beside its error.
        let s = said.as_ref().cloned().unwrap_or_default();
        json!({
            "id": node.id.to_string(), "name": node.name.as_str(), "shards": s.shards, "bytes": s.bytes,
            "verified": s.verified, "verified_bytes": s.verified_bytes, "never_verified": s.never,
            "oldest_verified_ms": s.oldest_ms, "bad": s.bad, "bad_found": s.bad_found, "waiting": s.waiting,
            "period_ms": s.period_ms, "error": said.as_ref().err(),
        })
    };
    let nodes: Vec<Value> = rows.iter().map(row).collect();
    let said = || rows.iter().filter_map(|(_, said)| said.as_ref().ok());
    json!({
        "message_type": "scrub_status", "nodes": nodes, "shards": total(said().map(|s| s.shards)),
        "verified": total(said().map(|s| s.verified)), "bad": total(said().map(|s| s.bad)),
        "oldest_verified_ms": said().map(|s| s.oldest_ms).max().unwrap_or(0),
        "silent": rows.iter().filter(|(_, said)| said.is_err()).count(),
    })
}

fn scrub_text(rows: &[Row]) -> String {
    let mut out = format!(
        "{:<12} {:>8} {:>12} {:>16} {:>14} {:>5}  OLDEST CHECK\n",
        "NODE", "SHARDS", "BYTES", "CHECKED", "OF A PERIOD OF", "BAD"
    );
    for (node, said) in rows {
        let s = match said {
            Ok(s) => s,
            Err(why) => {
                let _ = writeln!(out, "{:<12} {why}", node.name.as_str());
                continue;
            }
        };
        let percent = s.verified.saturating_mul(100).checked_div(s.shards).unwrap_or(100);
        let checked = format!("{} ({percent} %)", s.verified);
        let oldest = match (s.shards, s.never) {
            (0, _) => "nothing to check".into(),
            (_, 0) => text::ago(s.oldest_ms),
            (_, never) => format!("{} never", text::count(never, "shard")),
        };
        let (bytes, period) = (Bytes(s.bytes).to_string(), text::span(s.period_ms));
        let _ = writeln!(
            out,
            "{:<12} {:>8} {bytes:>12} {checked:>16} {period:>14} {:>5}  {oldest}",
            node.name.as_str(),
            s.shards,
            s.bad
        );
    }
    let said = || rows.iter().filter_map(|(_, said)| said.as_ref().ok());
    let (bad, late) = (total(said().map(|s| s.bad)), said().filter(|s| s.verified < s.shards).count());
    if bad > 0 {
        let _ =
            writeln!(out, "\n{}: reported and made anew elsewhere by repair", text::count(bad, "bad shard"));
    }
    if late > 0 {
        let _ = writeln!(
            out,
            "\n{} not checked every shard within the period yet; `farshore cluster scrub --wait` checks all of them now",
            if late == 1 { "one node has".into() } else { format!("{late} nodes have") }
        );
    }
    out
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
        let line = json!({
            "message_type": "scrub_set", "paused": upkeep.scrub_paused, "every_ms": upkeep.scrub_every_ms,
        });
        println!("{line}");
    } else if !global.quiet {
        let every = upkeep.scrub_every_ms.map_or("as each node is configured".into(), text::span);
        match upkeep.scrub_paused {
            true => {
                println!("paused: no node reads its shards by itself until farshore cluster scrub --resume")
            }
            false => println!("on; every shard is read at least every {every}"),
        }
    }
    Ok(exit::OK)
}
