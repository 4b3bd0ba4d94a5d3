//! Membership changes: draining and removing nodes. Every change is planned before it is applied.

use super::enrolments::warn_of_stranded;
use crate::args::{DrainArgs, Global, RemoveArgs};
use crate::exit::{self, Exit};
use crate::input::nodes::find;
use crate::input::profile::connect;
use crate::output::json;
use crate::output::text::count;
use farshore_client::Client;
use farshore_client::api::ClusterStatus;
use farshore_core::id::NodeId;
use farshore_core::topology::{Change, NodeRecord, NodeState};
use farshore_core::units::{Bytes, parse_duration};
use schemars::JsonSchema;
use serde::Serialize;
use std::time::Duration;
use tokio::time::Instant;

/// How often `--wait` polls a draining node.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The output of `farshore cluster drain --json` and `farshore cluster remove --json`: one line for each node.
#[derive(Serialize, JsonSchema)]
#[serde(tag = "message_type", rename_all = "snake_case")]
enum Output {
    TopologyChange {
        /// The change that was applied.
        #[schemars(extend("enum" = ["drain", "keep", "remove"]))]
        change: &'static str,
        /// Node id, in hexadecimal.
        node: String,
        /// The node's name.
        name: String,
        /// The new topology epoch.
        epoch: u64,
        /// Number of shards to move, for all nodes of the command.
        moves: u64,
        /// Bytes of those shards.
        moved_bytes: u64,
    },
}

/// Starts or cancels the drain of nodes, and optionally waits until they are retired.
pub async fn drain(args: &DrainArgs, global: &Global) -> Result<u8, Exit> {
    let client = connect(global).await?;
    let wait = args.wait.as_deref().map(parse_duration).transpose().map_err(Exit::failure)?;
    let nodes = find_all(&client, &args.nodes).await?;
    let change = if args.cancel { Change::Keep } else { Change::Drain };
    apply(&client, change, &nodes, false, args.recode, global).await?;
    let Some(wait) = wait else { return Ok(exit::OK) };
    let deadline = Instant::now() + wait;
    for node in &nodes {
        await_retirement(&client, node, deadline).await?;
        if !global.json && !global.quiet {
            println!("node {} is retired{}", node.name, describe_verification(&client, node.id).await?);
        }
    }
    Ok(exit::OK)
}

/// Removes lost or drained nodes permanently.
pub async fn remove(args: &RemoveArgs, global: &Global) -> Result<u8, Exit> {
    let client = connect(global).await?;
    let nodes = find_all(&client, &args.nodes).await?;
    apply(&client, Change::Remove, &nodes, args.accept_loss, false, global).await?;
    Ok(exit::OK)
}

async fn find_all(client: &Client, names: &[String]) -> Result<Vec<NodeRecord>, Exit> {
    let topology = client.topology().await?;
    names.iter().map(|name| find(&topology, name)).collect()
}

async fn await_retirement(client: &Client, node: &NodeRecord, deadline: Instant) -> Result<(), Exit> {
    loop {
        match confirmed_state(&client.status().await?, node.id) {
            Some(NodeState::Retired) => return Ok(()),
            Some(NodeState::Up | NodeState::Suspect | NodeState::Down) => {
                return Err(Exit::failure(format!("the drain of node {} was cancelled", node.name)));
            }
            _ if Instant::now() > deadline => {
                return Err(Exit::failure(format!(
                    "node {} is not retired yet; `farshore cluster status` shows the drain's progress",
                    node.name
                )));
            }
            _ => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
}

/// What the cluster found when it read back the stripes that left a node. Empty if none did.
async fn describe_verification(client: &Client, node: NodeId) -> Result<String, Exit> {
    let records = client.operator()?.verifications().await?;
    let Some(last) = records.iter().rfind(|record| record.node == node.0) else { return Ok(String::new()) };
    Ok(format!("; read back {}, with {}", count(last.stripes, "stripe"), count(last.short, "bad shard")))
}

/// The node's state, if a leader confirmed it. A partitioned replica may not know of the drain.
fn confirmed_state(status: &ClusterStatus, id: NodeId) -> Option<NodeState> {
    let known = status.nodes.iter().find(|known| known.node.id == id && !status.stale)?;
    Some(known.node.state)
}

/// Plans the same change for each node, and applies all at once.
async fn apply(
    client: &Client,
    change: fn(NodeId) -> Change,
    nodes: &[NodeRecord],
    accept_loss: bool,
    recode: bool,
    global: &Global,
) -> Result<(), Exit> {
    let changes = Vec::from_iter(nodes.iter().map(|node| change(node.id)));
    let operator = client.operator()?;
    let plan = operator.plan(&changes, &[]).await?;
    // With `--recode`, the leader reports the remaining objections when the change is applied.
    if !plan.refused.is_empty() && !recode {
        return Err(Exit::failure(plan.refused.join("; ")));
    }
    if !matches!(changes[0], Change::Keep(_)) {
        warn_of_stranded(client, |other| nodes.iter().any(|node| node.id == other.id), global).await?;
    }
    let epoch = operator.apply(plan.epoch, &changes, accept_loss, recode).await?;
    if global.json {
        for node in nodes {
            json::print(&Output::TopologyChange {
                change: changes[0].as_str(),
                node: node.id.to_string(),
                name: node.name.to_string(),
                epoch,
                moves: plan.moves,
                moved_bytes: plan.moved_bytes,
            });
        }
    } else if !global.quiet {
        let names = Vec::from_iter(nodes.iter().map(|node| format!("node {}", node.name))).join(" and ");
        match changes[0] {
            Change::Drain(_) if recode => println!(
                "draining {names} and re-encoding the packs that need more nodes than remain; \
                 a node is retired once it is empty"
            ),
            Change::Drain(_) => println!(
                "draining {names}: {}, {}; a node is retired once it is empty",
                count(plan.moves, "shard"),
                Bytes(plan.moved_bytes)
            ),
            Change::Keep(_) => println!("cancelled the drain of {names}; moved shards are not moved back"),
            Change::Remove(_) => println!("removed {names} from the cluster"),
        }
    }
    Ok(())
}

/// Parses a node for `cluster plan --with`: `PROVIDER/REGION` or `PROVIDER/REGION=SIZE`.
pub fn hypothetical_node(at: usize, text: &str) -> Result<NodeRecord, Exit> {
    let bad = |why: &dyn std::fmt::Display| Exit::failure(format!("--with {text}: {why}"));
    let (region, size) = text.split_once('=').map_or((text, None), |(region, size)| (region, Some(size)));
    let capacity = size.map(|size| size.parse::<Bytes>().map_err(|e| bad(&e))).transpose()?;
    Ok(NodeRecord {
        // Real ids are hashes of keys, so these do not collide with them.
        id: NodeId(u64::MAX - at as u64),
        name: format!("new{}", at + 1).parse().map_err(|e| bad(&e))?,
        region: region.parse().map_err(|e| bad(&e))?,
        zone: None,
        addr: "hypothetical:1".into(),
        capacity: capacity.map_or(HYPOTHETICAL_CAPACITY, |bytes| bytes.0),
        state: NodeState::Up,
    })
}

/// Default capacity of a hypothetical node.
const HYPOTHETICAL_CAPACITY: u64 = 1 << 40;

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_client::api::Topology;
    use farshore_core::id::ClusterId;
    use farshore_sdk::health::report;

    fn node(id: u64, name: &str, state: NodeState) -> NodeRecord {
        NodeRecord {
            id: NodeId(id),
            name: name.parse().unwrap(),
            state,
            ..hypothetical_node(0, "p/r").unwrap()
        }
    }

    #[test]
    fn schema_is_current() {
        json::testing::assert_schema::<Output>("cluster-drain");
    }

    #[test]
    fn nodes_are_found_by_name_or_id_and_retired_ones_come_last() {
        let nodes = vec![
            node(1, "a", NodeState::Retired),
            node(2, "a", NodeState::Up),
            node(3, "b", NodeState::Lost),
            node(4, "c", NodeState::Up),
            node(5, "c", NodeState::Up),
        ];
        let topology =
            Topology { cluster: ClusterId([1; 16]), nodes, leader: None, applied: 0, slow: vec![] };
        let id = |text: &str| find(&topology, text).map(|node| node.id.0).ok();
        assert_eq!([id("a"), id("b"), id("c"), id("d")], [Some(2), Some(3), None, None]);
        assert_eq!(id(&NodeId(1).to_string()), Some(1));
        assert_eq!(id(&NodeId(5).to_string()), Some(5));
    }

    #[test]
    fn a_stale_status_does_not_confirm_a_state() {
        let mut status = report::sample();
        assert_eq!(confirmed_state(&status, NodeId(1)), Some(NodeState::Up));
        status.stale = true;
        assert_eq!(confirmed_state(&status, NodeId(1)), None);
    }

    #[test]
    fn hypothetical_nodes_are_parsed() {
        let node = hypothetical_node(1, "aws/x=2T").unwrap();
        assert_eq!((node.name.as_str(), node.region.as_str(), node.capacity), ("new2", "aws/x", 2 << 40));
        assert!(hypothetical_node(0, "aws").is_err() && hypothetical_node(0, "aws/x=lots").is_err());
    }
}
