//! `farshore cluster plan`: previews topology changes.

use crate::admin::topology::find;
use crate::admin::topology::thought_of;
use crate::args::{Global, PlanArgs};
use crate::context::profile::connect;
use crate::exit::{self, Exit};
use crate::health::status::links;
use crate::output::text::money;
use farshore_client::api::Topology;
use farshore_client::session::TopologyPlan;
use farshore_client::session::topology::{PackStrength, PolicyCode};
use farshore_core::id::NodeId;
use farshore_core::topology::Change;
use farshore_core::units::Bytes;
use serde_json::{Value, json};
use std::fmt::Write as _;

/// Stages the requested changes and shows the effect of all staged changes.
pub async fn run(args: &PlanArgs, global: &Global) -> Result<u8, Exit> {
    let client = connect(global).await?;
    let topology = client.topology().await?;
    let mut asked = Vec::new();
    for (names, change) in [
        (&args.drain, Change::Drain as fn(NodeId) -> Change),
        (&args.remove, Change::Remove),
        (&args.keep, Change::Keep),
    ] {
        for name in names {
            asked.push(change(find(&topology, name)?.id));
        }
    }
    let added = args.with.iter().enumerate().map(|(at, text)| thought_of(at, text));
    let added = added.collect::<Result<Vec<_>, _>>()?;
    let operator = client.operator()?;
    let mut shown = operator.plan(&asked, args.clear, &added).await?;
    if args.clear || !asked.is_empty() {
        let epoch = operator.stage(shown.epoch, &shown.changes).await?;
        shown.epoch = epoch;
    }
    if global.json {
        println!("{}", as_json(&shown, &topology));
    } else {
        print!("{}", as_text(&shown, &topology));
    }
    Ok(exit::OK)
}

fn as_json(plan: &TopologyPlan, topology: &Topology) -> Value {
    let strength = |s: &PackStrength| json!({"at_target": s.at_target, "spare": s.spare, "spare_after_region": s.spare_after_region});
    let code = |code: &Result<PolicyCode, String>| match code {
        Ok(code) => json!({
            "scheme": code.scheme.to_string(), "annual_loss_nodes": code.loss_nodes, "annual_loss_regions": code.loss_regions,
        }),
        Err(why) => json!({ "impossible": why }),
    };
    let changes: Vec<Value> = plan
        .changes
        .iter()
        .map(|change| {
            let id = change.node();
            json!({"change": change.word(), "node": id.to_string(), "name": topology.name_of(id)})
        })
        .collect();
    let links = links(&plan.links);
    let nodes: Vec<Value> = plan
        .nodes
        .iter()
        .map(|(node, before, after)| {
            json!({
                "id": node.id.to_string(), "name": node.name.as_str(), "region": node.region.as_str(),
                "state": node.state.word(), "capacity": node.capacity, "bytes_before": before, "bytes_after": after,
            })
        })
        .collect();
    let policies: Vec<Value> = plan
        .policies
        .iter()
        .map(|p| {
            json!({
                "survive": p.survive, "repositories": p.repositories, "before": code(&p.before), "after": code(&p.after),
            })
        })
        .collect();
    json!({
        "message_type": "topology_plan", "epoch": plan.epoch, "changes": changes, "packs": plan.packs,
        "moves": plan.moves, "moved_bytes": plan.moved_bytes, "links": links, "nodes": nodes, "policies": policies,
        "before": strength(&plan.before), "after": strength(&plan.after), "refused": plan.refused,
        "price_micros": plan.price_micros,
    })
}

fn as_text(plan: &TopologyPlan, topology: &Topology) -> String {
    let mut out = String::new();
    let _ = writeln!(out, "epoch {}", plan.epoch);
    for change in &plan.changes {
        let _ = writeln!(out, "  {} {}", change.word(), topology.name_of(change.node()));
    }
    if plan.changes.is_empty() {
        let _ = writeln!(out, "  nothing is staged");
    }
    let moved = Bytes(plan.moved_bytes);
    let _ = writeln!(out, "\nmoves\n  {} shards, {moved}, of {} packs looked at", plan.moves, plan.packs);
    for (from, to, bytes) in &plan.links {
        let _ = writeln!(out, "  {from} -> {to}   {}", Bytes(*bytes));
    }
    if plan.price_micros > 0 {
        let _ = writeln!(out, "  price {}", money(plan.price_micros));
    }
    let _ = writeln!(out, "\nroom{:>24} {:>12} {:>12}", "before", "after", "offered");
    for (node, before, after) in &plan.nodes {
        let (before, after, offered) = (Bytes(*before), Bytes(*after), Bytes(node.capacity));
        let name = node.name.as_str();
        let _ = writeln!(
            out,
            "  {name:<14} {:>11} {:>12} {:>12}",
            before.to_string(),
            after.to_string(),
            offered.to_string()
        );
    }
    let _ = writeln!(out, "\ndurability{:>22} {:>20}", "before", "after");
    let (before, after) = (&plan.before, &plan.after);
    let _ = writeln!(out, "  {:<20} {:>9} {:>20}", "packs at target", before.at_target, after.at_target);
    for (what, before, after) in [
        ("least spare shards", before.spare, after.spare),
        ("after a region", before.spare_after_region, after.spare_after_region),
    ] {
        let number = |number: Option<i64>| number.map_or("-".into(), |n| n.to_string());
        let _ = writeln!(out, "  {what:<20} {:>9} {:>20}", number(before), number(after));
    }
    for p in &plan.policies {
        let _ = writeln!(out, "  \"{}\" ({} repositories)", p.survive, p.repositories);
        let (before, after) = (in_words(&p.before), in_words(&p.after));
        let _ = writeln!(out, "    now:  {before}\n    then: {after}");
    }
    if plan.given_up > 0 {
        let _ = writeln!(
            out,
            "\n{} packs could be read again if the lost nodes came back, and never without them (--accept-loss)",
            plan.given_up
        );
    }
    if !plan.refused.is_empty() {
        let _ = writeln!(out, "\nwould be refused");
        for why in &plan.refused {
            let _ = writeln!(out, "  {why}");
        }
    } else if !plan.changes.is_empty() {
        let _ = writeln!(out, "\nnext: farshore cluster apply --epoch {}", plan.epoch);
    }
    out
}

/// Describes a scheme with both loss estimates and the failure rates that they assume.
fn in_words(code: &Result<PolicyCode, String>) -> String {
    let code = match code {
        Ok(code) => code,
        Err(why) => return format!("impossible: {why}"),
    };
    match (code.loss_nodes, code.loss_regions) {
        (Some(nodes), Some(regions)) => format!(
            "{}, chance of loss of a stripe in a year {nodes:.1e} if nodes alone fail (2 % of them), {regions:.1e} if a \
             region does too (one in a thousand)",
            code.scheme
        ),
        _ => format!("{}, not a code that the model knows", code.scheme),
    }
}
