//! `farshore cluster migrate`: moves all shards of one region to another.

use crate::args::{Global, MigrateArgs};
use crate::context::profile::connect;
use crate::exit::{self, Exit};
use crate::health::migration::{as_json, line};
use crate::health::status::links;
use crate::output::terminal;
use crate::output::text::money;
use farshore_client::Client;
use farshore_client::session::TopologyPlan;
use farshore_core::topology::{NodeState, Region};
use farshore_core::units::{Bytes, parse_duration};
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::Instant;

/// How often `--wait` polls the migration.
const LOOK: Duration = Duration::from_millis(500);

/// Starts, cancels, waits for or lists migrations.
pub async fn run(args: &MigrateArgs, global: &Global) -> Result<u8, Exit> {
    let client = connect(global).await?;
    let wait = args.wait.as_deref().map(parse_duration).transpose().map_err(Exit::failure)?;
    let region = |text: &str| text.parse::<Region>().map_err(|e| Exit::failure(e.to_string()));
    let Some(from) = args.from.as_deref().map(region).transpose()? else {
        return list(&client, global).await;
    };
    if args.cancel {
        return cancel(&client, &from, global).await;
    }
    match args.to.as_deref().map(region).transpose()? {
        Some(to) => begin(&client, &from, &to, args, global).await?,
        None if wait.is_none() => {
            return Err(Exit::failure(
                "--from needs --to, --cancel or --wait; see farshore cluster migrate --help",
            ));
        }
        None => {}
    }
    match wait {
        Some(wait) => until_gone(&client, &from, wait, global).await,
        None => Ok(exit::OK),
    }
}

async fn begin(
    client: &Client,
    from: &Region,
    to: &Region,
    args: &MigrateArgs,
    global: &Global,
) -> Result<(), Exit> {
    let operator = client.operator()?;
    let plan = operator.plan_migration(from, to).await?;
    for node in client.status().await?.nodes.iter().map(|known| &known.node) {
        if node.state == NodeState::Lost && node.region != *from && !node.is_witness() {
            let name = &node.name;
            let text = format!(
                "{name} is lost: what finds no room without it stays in {from} until it is back, replaced or removed"
            );
            terminal::warn(global, &text);
        }
    }
    if args.dry_run {
        return shown(&plan, from, to, args.cold, "planned", global);
    }
    if !plan.refused.is_empty() {
        return Err(Exit::failure(plan.refused.join("; ")));
    }
    operator.migrate(plan.epoch, from, to, args.cold).await?;
    shown(&plan, from, to, args.cold, "begun", global)
}

fn shown(
    plan: &TopologyPlan,
    from: &Region,
    to: &Region,
    cold: bool,
    state: &str,
    global: &Global,
) -> Result<(), Exit> {
    if global.json {
        let line = json!({
            "message_type": "migration", "state": state, "from": from.as_str(), "to": to.as_str(), "cold": cold,
            "nodes": plan.changes.len(), "moves": plan.moves, "moved_bytes": plan.moved_bytes,
            "links": links(&plan.links), "price_micros": plan.price_micros, "refused": plan.refused,
        });
        println!("{line}");
        return Ok(());
    }
    if global.quiet {
        return Ok(());
    }
    let is = if state == "begun" { "is being emptied" } else { "would be emptied" };
    println!("region {from} {is} into {to}: {} shards, {}", plan.moves, Bytes(plan.moved_bytes));
    for (from, to, bytes) in &plan.links {
        println!("  {from} -> {to}   {}", Bytes(*bytes));
    }
    if plan.price_micros > 0 {
        println!("  price {}", money(plan.price_micros));
    }
    for why in &plan.refused {
        println!("  would be refused: {why}");
    }
    if state == "begun" {
        if cold {
            println!("nothing can be backed up until it has ended");
        }
        println!("next: farshore cluster migrate --from {from} --wait 1h");
    }
    Ok(())
}

async fn cancel(client: &Client, from: &Region, global: &Global) -> Result<u8, Exit> {
    let operator = client.operator()?;
    // A plan also returns the epoch, but it scans every pack.
    let epoch = client.status().await?.epoch;
    operator.cancel_migration(epoch, from).await?;
    if global.json {
        println!("{}", json!({"message_type": "migration", "state": "cancelled", "from": from.as_str()}));
    } else if !global.quiet {
        println!("region {from} stays; what has moved stays where it is");
    }
    Ok(exit::OK)
}

async fn list(client: &Client, global: &Global) -> Result<u8, Exit> {
    let status = client.status().await?;
    if global.json {
        let all: Vec<Value> = status.migrations.iter().map(|m| as_json(m, &status)).collect();
        println!("{}", json!({"message_type": "migrations", "migrations": all}));
    } else if status.migrations.is_empty() {
        println!("no region is being emptied");
    } else {
        status.migrations.iter().for_each(|m| println!("{}", line(m, &status)));
    }
    Ok(exit::OK)
}

async fn until_gone(client: &Client, from: &Region, wait: Duration, global: &Global) -> Result<u8, Exit> {
    let deadline = Instant::now() + wait;
    let status = loop {
        let status = client.status().await?;
        let under_way = status.migrations.iter().find(|migration| migration.from == *from);
        // Require a confirmed answer: the operator may destroy machines on the strength of it.
        if under_way.is_none() && !status.stale {
            break status;
        }
        if Instant::now() > deadline {
            return Err(Exit::failure(match under_way {
                Some(migration) => {
                    format!("{}; `farshore cluster repair` says what it waits for", line(migration, &status))
                }
                None => format!("no leader confirms that region {from} is empty"),
            }));
        }
        tokio::time::sleep(LOOK).await;
    };
    let left = status.nodes.iter().filter(|n| n.node.region == *from && n.node.state != NodeState::Retired);
    let left: Vec<_> = left.collect();
    if !left.is_empty() && left.iter().all(|n| n.node.state == NodeState::Lost) {
        let names: Vec<_> = left.iter().map(|n| n.node.name.as_str()).collect();
        return Err(Exit::failure(format!(
            "region {from} is empty but for nodes that are lost: {}; farshore cluster remove each, or it takes shards again \
             when it is back",
            names.join(", ")
        )));
    }
    let mut nodes = status.nodes.iter().filter(|n| n.node.region == *from).peekable();
    if nodes.peek().is_none() {
        return Err(Exit::failure(format!("there is no region {from}")));
    }
    if nodes.any(|n| n.node.state != NodeState::Retired) {
        return Err(Exit::failure(format!("region {from} still has nodes: its migration was cancelled")));
    }
    if global.json {
        println!("{}", json!({"message_type": "migration", "state": "done", "from": from.as_str()}));
    } else if !global.quiet {
        println!("region {from} is empty and its nodes are retired; see farshore cluster verified");
    }
    Ok(exit::OK)
}
