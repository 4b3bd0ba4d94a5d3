//! `farshore cluster migrate`: moves all shards of one region to another.

use crate::args::{Global, MigrateArgs};
use crate::exit::{self, Exit};
use crate::input::profile::connect;
use crate::install::membership::enrolments::warn_of_stranded;
use crate::monitor::report::json::{Link, Migration};
use crate::monitor::report::migration::describe;

use crate::output::json;
use crate::output::terminal;
use crate::output::text::money;
use farshore_client::Client;
use farshore_client::transport::TopologyPlan;
use farshore_core::topology::{NodeState, Region};
use farshore_core::units::{Bytes, parse_duration};
use schemars::JsonSchema;
use serde::Serialize;
use std::time::Duration;
use tokio::time::Instant;

/// How often `--wait` polls the migration.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The output of `farshore cluster migrate --json`: one line for each step.
#[derive(Serialize, JsonSchema)]
#[serde(tag = "message_type")]
enum Output {
    /// The running migrations, if no region is given.
    #[serde(rename = "migrations")]
    List {
        /// The running migrations.
        migrations: Vec<Migration>,
    },
    /// A migration was planned or started.
    #[serde(rename = "migration")]
    Planned {
        /// `planned` for a dry run, otherwise `begun`.
        #[schemars(extend("enum" = ["planned", "begun"]))]
        state: &'static str,
        /// The region to drain.
        from: String,
        /// The region that receives the shards.
        to: String,
        /// Whether client writes are refused during the migration.
        cold: bool,
        /// Number of nodes to drain.
        nodes: usize,
        /// Number of shards to move.
        moves: u64,
        /// Bytes of those shards.
        moved_bytes: u64,
        /// The traffic between regions.
        links: Vec<Link>,
        /// Cost of that traffic, in millionths of the currency unit.
        price_micros: u64,
        /// Reasons why the migration would be refused.
        refused: Vec<String>,
    },
    /// A migration ended.
    #[serde(rename = "migration")]
    Ended {
        /// How the migration ended.
        #[schemars(extend("enum" = ["cancelled", "done"]))]
        state: &'static str,
        /// The region that was being drained.
        from: String,
    },
}

/// Starts, cancels, waits for or lists migrations.
pub(crate) async fn run(args: &MigrateArgs, global: &Global) -> Result<u8, Exit> {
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
        Some(wait) => wait_until_drained(&client, &from, wait, global).await,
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
                "{name} is lost: shards that need it stay in {from} until it is back, replaced or removed"
            );
            terminal::warn(global, &text);
        }
    }
    if args.dry_run {
        print_plan(&plan, from, to, args, global);
        return Ok(());
    }
    if !plan.refused.is_empty() {
        return Err(Exit::failure(plan.refused.join("; ")));
    }
    warn_of_stranded(client, |node| node.region == *from, global).await?;
    operator.migrate(plan.epoch, from, to, args.cold).await?;
    print_plan(&plan, from, to, args, global);
    Ok(())
}

fn print_plan(plan: &TopologyPlan, from: &Region, to: &Region, args: &MigrateArgs, global: &Global) {
    if global.json {
        return json::print(&Output::Planned {
            state: if args.dry_run { "planned" } else { "begun" },
            from: from.to_string(),
            to: to.to_string(),
            cold: args.cold,
            nodes: plan.changes.len(),
            moves: plan.moves,
            moved_bytes: plan.moved_bytes,
            links: Link::all(&plan.links),
            price_micros: plan.price_micros,
            refused: plan.refused.clone(),
        });
    }
    if global.quiet {
        return;
    }
    let verb = if args.dry_run { "would migrate" } else { "migrating" };
    println!("{verb} region {from} to {to}: {} shards, {}", plan.moves, Bytes(plan.moved_bytes));
    for (from, to, bytes) in &plan.links {
        println!("  {from} -> {to}   {}", Bytes(*bytes));
    }
    if plan.price_micros > 0 {
        println!("  price {}", money(plan.price_micros));
    }
    for why in &plan.refused {
        println!("  would be refused: {why}");
    }
    if !args.dry_run {
        if args.cold {
            println!("backups are refused until the migration ends");
        }
        println!("next: farshore cluster migrate --from {from} --wait 1h");
    }
}

async fn cancel(client: &Client, from: &Region, global: &Global) -> Result<u8, Exit> {
    let operator = client.operator()?;
    // A plan also returns the epoch, but it scans every pack.
    let epoch = client.status().await?.epoch;
    operator.cancel_migration(epoch, from).await?;
    if global.json {
        json::print(&Output::Ended { state: "cancelled", from: from.to_string() });
    } else if !global.quiet {
        println!("cancelled the migration of {from}; moved shards are not moved back");
    }
    Ok(exit::OK)
}

async fn list(client: &Client, global: &Global) -> Result<u8, Exit> {
    let status = client.status().await?;
    if global.json {
        json::print(&Output::List { migrations: Migration::all(&status) });
    } else if status.migrations.is_empty() {
        println!("no migration is running");
    } else {
        status.migrations.iter().for_each(|m| println!("{}", describe(m, &status)));
    }
    Ok(exit::OK)
}

async fn wait_until_drained(
    client: &Client,
    from: &Region,
    wait: Duration,
    global: &Global,
) -> Result<u8, Exit> {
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
                    format!("{}; see `farshore cluster repair`", describe(migration, &status))
                }
                None => format!("no leader confirms that region {from} is empty"),
            }));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    };
    let left = status.nodes.iter().filter(|n| n.node.region == *from && n.node.state != NodeState::Retired);
    let left: Vec<_> = left.collect();
    if !left.is_empty() && left.iter().all(|n| n.node.state == NodeState::Lost) {
        let names: Vec<_> = left.iter().map(|n| n.node.name.as_str()).collect();
        return Err(Exit::failure(format!(
            "region {from} is drained except for these lost nodes: {}; remove each with `farshore cluster \
             remove`, or it will receive shards again if it returns",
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
        json::print(&Output::Ended { state: "done", from: from.to_string() });
    } else if !global.quiet {
        println!("region {from} is empty and its nodes are retired");
    }
    Ok(exit::OK)
}

#[cfg(test)]
mod tests {
    #[test]
    fn schema_is_current() {
        crate::output::json::testing::assert_schema::<super::Output>("cluster-migrate");
    }
}
