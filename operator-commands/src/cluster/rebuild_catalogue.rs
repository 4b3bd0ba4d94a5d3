//! `farshore cluster rebuild-catalogue`: rebuilds the catalogue from the shards of stopped nodes.

use crate::args::{Global, RebuildArgs};
use crate::exit::{self, Exit};
use crate::input::profile;
use crate::output::json;
use crate::output::table::{Table, left};
use crate::output::text::ago;
use farshore_client::transport::Recovery;
use farshore_client::transport::recovery::{Found, Order};
use farshore_core::host::{WallClock, real};
use farshore_proto::wire::RebuildResult;
use schemars::JsonSchema;
use serde::Serialize;

/// The output of `farshore cluster rebuild-catalogue --json`: one line.
#[derive(Serialize, JsonSchema)]
#[serde(tag = "message_type", rename_all = "snake_case")]
enum Output {
    Summary {
        /// Whether the catalogue was rebuilt. False if it was only located.
        done: bool,
        /// Name of the node that has the rebuilt catalogue.
        node: String,
        /// Index of the last log entry in the full export.
        base_log_entry: u64,
        /// Index of the last log entry recovered.
        log_entry: u64,
        /// Catalogue time of the last recovered change, in Unix milliseconds.
        catalogue_ms: u64,
        /// Number of incremental exports after the full one.
        increments: u32,
        /// Number of snapshots recovered.
        snapshots: u64,
        /// Number of packs recovered.
        packs: u64,
        /// Number of repositories recovered.
        repositories: u64,
        /// Number of the new era.
        era: u32,
        /// The nodes that were not reached.
        silent: Vec<String>,
        /// The exports that could not be used.
        passed_over: Vec<String>,
        /// Number of packs uploaded after the last export.
        unknown_packs: u64,
        /// How many of those were added to the catalogue.
        adopted_packs: u64,
        /// Number of shards found on another node than the export records.
        moved_shards: u64,
    },
}

/// `farshore cluster rebuild-catalogue`.
pub(crate) async fn run(args: &RebuildArgs, global: &Global) -> Result<u8, Exit> {
    let profile = profile::read_profile(global)?;
    let cluster = profile.cluster.to_string();
    if let Some(typed) = &args.yes_i_lost_the_catalogue
        && *typed != cluster
    {
        return Err(Exit::failure(format!(
            "{typed} is not the id of the cluster in this profile; nothing was done"
        )));
    }
    let recovery = Recovery::new(&real::client_host(), &profile)?.with_history(global.history.clone());
    let asked = recovery.probe().await;
    let found: Vec<Found> = asked.iter().filter_map(|(_, answer)| answer.clone().ok()).collect();
    if !global.json {
        print_nodes(&asked);
    }
    // Prefer a node that has already started or finished a rebuild: there must never be two.
    let first = |found: &&Found| (!found.standing.rebuilding, found.standing.name.clone());
    let Some(at) = found.iter().min_by_key(first) else {
        return Err(Exit::code(
            exit::UNAVAILABLE,
            "no node is in recovery mode; stop all nodes and run \
             `farshore node recover --config FILE` on each",
        ));
    };
    let confirm = args.yes_i_lost_the_catalogue.is_some();
    let show_progress = |doing: &str| {
        if !global.json && !global.quiet {
            eprintln!("{}: {doing}", at.standing.name);
        }
    };
    let order = Order { confirm, accept_less: args.accept_less };
    let result = recovery.rebuild(at, &found, order, show_progress).await?;
    print_result(&result, global, &at.standing.name);
    if !confirm && result.done {
        return Err(Exit::failure(format!(
            "the catalogue is already rebuilt; to end recovery mode on all nodes, run this again with \
             --yes-i-lost-the-catalogue {cluster}"
        )));
    }
    if !confirm {
        return Err(Exit::failure(format!(
            "nothing was changed; to use this catalogue and lose all later changes, run this again with \
             --yes-i-lost-the-catalogue {cluster}"
        )));
    }
    finish(&recovery, at, &found).await?;
    if !global.json {
        println!("Start all nodes as usual. The others copy the catalogue from {}.", at.standing.name);
    }
    Ok(exit::OK)
}

/// Ends recovery mode on all nodes. The node with the catalogue comes last: while it waits, a
/// repeated command reports the finished rebuild instead of starting another.
async fn finish(recovery: &Recovery, at: &Found, found: &[Found]) -> Result<(), Exit> {
    let name = &at.standing.name;
    let mut failed = Vec::new();
    for node in found.iter().filter(|node| node.node() != at.node()) {
        if let Err(why) = recovery.finish(node).await {
            failed.push(format!("{}: {why}", node.standing.name));
        }
    }
    if !failed.is_empty() {
        return Err(Exit::failure(format!(
            "the catalogue is rebuilt on {name}, but some nodes could not leave recovery mode: {}; \
             fix that and run this again, or stop {name} and start it as usual",
            failed.join("; ")
        )));
    }
    let last = recovery.finish(at).await;
    last.map_err(|why| {
        Exit::failure(format!("the catalogue is rebuilt on {name}, but it cannot leave recovery mode: {why}"))
    })
}

fn print_nodes(asked: &[(String, Result<Found, String>)]) {
    let mut table = Table::new(["NODE", "REGION", "ADDRESS", "CONTENTS"].map(left));
    for (addr, answer) in asked {
        match answer.as_ref().map(|found| &found.standing) {
            Ok(node) => {
                let contents = format!("{} shards; replica: {}", node.shards, node.replica);
                table.row([&node.name, &node.region, addr, &contents]);
            }
            Err(why) => table.row(["-", "-", addr, &format!("not in recovery mode: {why}")]),
        }
    }
    println!("{table}");
}

fn print_result(result: &RebuildResult, global: &Global, at: &str) {
    if global.json {
        return json::print(&Output::Summary {
            done: result.done,
            node: at.into(),
            base_log_entry: result.base_to,
            log_entry: result.to,
            catalogue_ms: result.catalogue_ms,
            increments: result.increments,
            snapshots: result.snapshots,
            packs: result.packs,
            repositories: result.repos,
            era: result.era,
            silent: result.silent.clone(),
            passed_over: result.passed_over.clone(),
            unknown_packs: result.unknown_packs,
            adopted_packs: result.adopted_packs,
            moved_shards: result.moved_shards,
        });
    }
    let age = |ms: u64| ago(real::SystemClock.now_ms().saturating_sub(ms));
    let verb = if result.done { "Rebuilt" } else { "Found" };
    println!(
        "{verb}: the catalogue up to log entry {}, last changed {}\n  \
         (full export up to entry {}, {} increments): {} snapshots, {} packs.",
        result.to,
        age(result.catalogue_ms),
        result.base_to,
        result.increments,
        result.snapshots,
        result.packs
    );
    println!("Later commits are lost. The next backup uploads any missing data again.");
    for silent in &result.silent {
        println!("Not reached: {silent}");
    }
    for passed in &result.passed_over {
        println!("Not usable: {passed}");
    }
    if result.unknown_packs > 0 {
        println!(
            "Packs uploaded after the last export: {} found, {} adopted.",
            result.unknown_packs, result.adopted_packs
        );
    }
    if result.moved_shards > 0 {
        println!("Shards that moved since the export: {}; their locations are updated.", result.moved_shards);
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn schema_is_current() {
        crate::output::json::testing::assert_schema::<super::Output>("cluster-rebuild-catalogue");
    }
}
