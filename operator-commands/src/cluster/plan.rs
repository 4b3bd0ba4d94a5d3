//! `farshore cluster plan`: previews topology changes.

use crate::args::{Global, PlanArgs};
use crate::exit::{self, Exit};
use crate::input::nodes::find;
use crate::input::profile::connect;
use crate::install::membership::growth::{self, Recoding};
use crate::install::membership::topology::hypothetical_node;
use crate::monitor::report::json::{Link, node_states};
use crate::output::json;
use crate::output::table::{Table, left, right, wrapped};
use crate::output::text::count;
use crate::output::text::money;
use farshore_client::api::Topology;
use farshore_client::transport::TopologyPlan;
use farshore_client::transport::topology::{PackStrength, PolicyCode};
use farshore_core::id::NodeId;
use farshore_core::topology::Change;
use farshore_core::units::Bytes;
use schemars::JsonSchema;
use serde::Serialize;

/// Shows the effect of the changes.
pub(crate) async fn run(args: &PlanArgs, global: &Global) -> Result<u8, Exit> {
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
    let added = args.with.iter().enumerate().map(|(at, text)| hypothetical_node(at, text));
    let added = added.collect::<Result<Vec<_>, _>>()?;
    let shown = client.operator()?.plan(&asked, &added).await?;
    let recoding = growth::predict(&client, &shown.changes, &added).await?;
    if global.json {
        json::print(&Output::new(&shown, recoding, &topology));
    } else {
        print!("{}", as_text(&shown, &recoding, &topology));
    }
    Ok(exit::OK)
}

/// The output of `farshore cluster plan --json`: the changes and their effect.
#[derive(Serialize, JsonSchema)]
#[serde(tag = "message_type", rename_all = "snake_case")]
enum Output {
    TopologyPlan {
        /// The topology epoch.
        epoch: u64,
        /// The changes.
        changes: Vec<PlannedChange>,
        /// Number of packs examined.
        packs: u64,
        /// Number of shards that would move.
        moves: u64,
        /// Bytes of those shards.
        moved_bytes: u64,
        /// The traffic between regions.
        links: Vec<Link>,
        /// The space used on each node.
        nodes: Vec<NodeSpace>,
        /// The erasure scheme of each policy in use.
        policies: Vec<PolicySchemes>,
        /// The redundancy now.
        before: Redundancy,
        /// The redundancy after the changes.
        after: Redundancy,
        /// Reasons why the changes would be refused.
        refused: Vec<String>,
        /// Cost of the traffic, in millionths of the currency unit.
        price_micros: u64,
        /// The re-encoding that follows.
        recoding: Recoding,
    },
}

#[derive(Serialize, JsonSchema)]
struct PlannedChange {
    /// The kind of change.
    #[schemars(extend("enum" = ["drain", "keep", "remove"]))]
    change: &'static str,
    /// Node id, in hexadecimal.
    node: String,
    /// The node's name.
    name: String,
}

#[derive(Serialize, JsonSchema)]
struct NodeSpace {
    /// Node id, in hexadecimal.
    id: String,
    /// The node's name.
    name: String,
    /// The node's region, as PROVIDER/REGION.
    region: String,
    /// The node's current state.
    #[schemars(extend("enum" = node_states()))]
    state: &'static str,
    /// Configured capacity, in bytes.
    capacity: u64,
    /// Bytes stored now.
    bytes_before: u64,
    /// Bytes stored after the changes.
    bytes_after: u64,
}

#[derive(Serialize, JsonSchema)]
struct PolicySchemes {
    /// The policy, such as `1 region + 1 node`.
    survive: String,
    /// Number of repositories with this policy.
    repositories: u64,
    /// The scheme for the current nodes.
    before: SchemeOutlook,
    /// The scheme after the changes.
    after: SchemeOutlook,
}

#[derive(Serialize, JsonSchema)]
#[serde(untagged)]
enum SchemeOutlook {
    Possible {
        /// Data and parity shards, such as `4+2`.
        scheme: String,
        /// Modelled annual loss probability of a stripe if nodes fail independently; null if the
        /// model does not cover the scheme.
        annual_loss_nodes: Option<f64>,
        /// The same probability if regions fail too.
        annual_loss_regions: Option<f64>,
    },
    Impossible {
        /// Why the policy cannot be met.
        impossible: String,
    },
}

impl SchemeOutlook {
    fn new(code: &Result<PolicyCode, String>) -> Self {
        match code {
            Ok(code) => SchemeOutlook::Possible {
                scheme: code.scheme.to_string(),
                annual_loss_nodes: code.loss_nodes,
                annual_loss_regions: code.loss_regions,
            },
            Err(why) => SchemeOutlook::Impossible { impossible: why.clone() },
        }
    }
}

#[derive(Serialize, JsonSchema)]
struct Redundancy {
    /// Number of fully redundant packs.
    at_target: u64,
    /// The smallest redundancy margin of any pack, in shards; null if there are no packs.
    spare: Option<i64>,
    /// The smallest margin after the worst loss of one region.
    spare_after_region: Option<i64>,
}

impl Redundancy {
    fn new(packs: &PackStrength) -> Self {
        Redundancy {
            at_target: packs.at_target,
            spare: packs.spare,
            spare_after_region: packs.spare_after_region,
        }
    }
}

impl Output {
    fn new(plan: &TopologyPlan, recoding: Recoding, topology: &Topology) -> Self {
        let changes = plan.changes.iter().map(|change| PlannedChange {
            change: change.as_str(),
            node: change.node().to_string(),
            name: topology.name_of(change.node()),
        });
        let nodes = plan.nodes.iter().map(|(node, before, after)| NodeSpace {
            id: node.id.to_string(),
            name: node.name.to_string(),
            region: node.region.to_string(),
            state: node.state.as_str(),
            capacity: node.capacity,
            bytes_before: *before,
            bytes_after: *after,
        });
        let policies = plan.policies.iter().map(|policy| PolicySchemes {
            survive: policy.survive.clone(),
            repositories: policy.repositories,
            before: SchemeOutlook::new(&policy.before),
            after: SchemeOutlook::new(&policy.after),
        });
        Output::TopologyPlan {
            epoch: plan.epoch,
            changes: changes.collect(),
            packs: plan.packs,
            moves: plan.moves,
            moved_bytes: plan.moved_bytes,
            links: Link::all(&plan.links),
            nodes: nodes.collect(),
            policies: policies.collect(),
            before: Redundancy::new(&plan.before),
            after: Redundancy::new(&plan.after),
            refused: plan.refused.clone(),
            price_micros: plan.price_micros,
            recoding,
        }
    }
}

fn as_text(plan: &TopologyPlan, recoding: &Recoding, topology: &Topology) -> String {
    let sections = [
        changes_text(plan, topology),
        moves_text(plan),
        growth::describe_recoding(recoding).into_iter().map(|line| line + "\n").collect(),
        format!("{}\n", space_table(plan)),
        format!("{}\n", redundancy_table(plan)),
        schemes_text(plan),
        verdict_text(plan),
    ];
    sections.into_iter().filter(|section| !section.is_empty()).collect::<Vec<_>>().join("\n")
}

fn changes_text(plan: &TopologyPlan, topology: &Topology) -> String {
    let line = |change: &Change| format!("{} {}\n", change.as_str(), topology.name_of(change.node()));
    plan.changes.iter().map(line).collect()
}

fn moves_text(plan: &TopologyPlan) -> String {
    let shards = count(plan.moves, "shard");
    let packs = count(plan.packs, "pack");
    let mut out = format!("moves\n  {shards}, {}; {packs} examined\n", Bytes(plan.moved_bytes));
    for (from, to, bytes) in &plan.links {
        out += &format!("  {from} -> {to}   {}\n", Bytes(*bytes));
    }
    if plan.price_micros > 0 {
        out += &format!("  cost {}\n", money(plan.price_micros));
    }
    out
}

fn space_table(plan: &TopologyPlan) -> Table {
    let mut table = Table::new([left("space"), right("before"), right("after"), right("capacity")]);
    for (node, before, after) in &plan.nodes {
        let sizes = [*before, *after, node.capacity].map(|bytes| Bytes(bytes).to_string());
        table.row([format!("  {}", node.name)].into_iter().chain(sizes));
    }
    table
}

fn redundancy_table(plan: &TopologyPlan) -> Table {
    let before = &plan.before;
    let after = &plan.after;
    let margin = |shards: Option<i64>| shards.map_or("-".into(), |shards| shards.to_string());
    let mut table = Table::new([left("redundancy"), right("before"), right("after")]);
    table.row(["  fully redundant packs", &before.at_target.to_string(), &after.at_target.to_string()]);
    table.row(["  fewest spare shards", &margin(before.spare), &margin(after.spare)]);
    table.row([
        "  the same without a region",
        &margin(before.spare_after_region),
        &margin(after.spare_after_region),
    ]);
    table
}

fn schemes_text(plan: &TopologyPlan) -> String {
    let mut out = String::new();
    for policy in &plan.policies {
        let mut table = Table::new([left(""), wrapped("")]);
        table.row(["  before", &describe_scheme(&policy.before)]);
        table.row(["  after", &describe_scheme(&policy.after)]);
        out += &format!(
            "policy \"{}\" ({})\n{table}\n",
            policy.survive,
            count(policy.repositories, "repository")
        );
    }
    out
}

/// Describes a scheme with both loss estimates and the failure rates that they assume.
fn describe_scheme(code: &Result<PolicyCode, String>) -> String {
    match code {
        Ok(PolicyCode { scheme, loss_nodes: Some(nodes), loss_regions: Some(regions) }) => format!(
            "{scheme}; annual loss probability per stripe {nodes:.1e} assuming that 2% of nodes fail per \
             year, {regions:.1e} if 0.1% of regions fail too"
        ),
        Ok(code) => format!("{}; the durability model does not cover this scheme", code.scheme),
        Err(why) => format!("impossible: {why}"),
    }
}

fn verdict_text(plan: &TopologyPlan) -> String {
    let mut out = String::new();
    if plan.given_up > 0 {
        let packs = count(plan.given_up, "pack");
        out += &format!("{packs} can only be recovered if the lost nodes return (see --accept-loss)\n");
    }
    if !plan.refused.is_empty() {
        out += "would be refused\n";
        out.extend(plan.refused.iter().map(|why| format!("  {why}\n")));
    }
    out
}

#[cfg(test)]
mod tests {
    #[test]
    fn schema_is_current() {
        crate::output::json::testing::assert_schema::<super::Output>("cluster-plan");
    }
}
