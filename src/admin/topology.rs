//! Membership changes: draining and removing nodes. Every change is planned before it is applied.

use crate::args::{DrainArgs, Global};
use crate::context::profile::connect;
use crate::exit::{self, Exit};
use farshore_client::Client;
use farshore_client::api::{ClusterStatus, Topology};
use farshore_core::id::NodeId;
use farshore_core::topology::{Change, NodeRecord, NodeState};
use farshore_core::units::{Bytes, parse_duration};
use serde_json::json;
use std::time::Duration;
use tokio::time::Instant;

/// How often `--wait` polls a draining node.
const LOOK: Duration = Duration::from_millis(500);

/// Starts or cancels the drain of a node, and optionally waits until the node is retired.
pub async fn drain(args: &DrainArgs, global: &Global) -> Result<u8, Exit> {
    let client = connect(global).await?;
    let wait = args.wait.as_deref().map(parse_duration).transpose().map_err(Exit::failure)?;
    let node = find(&client.topology().await?, &args.node)?;
    let change = if args.cancel { Change::Keep(node.id) } else { Change::Drain(node.id) };
    change_now(&client, change, false, args.recode, global).await?;
    let Some(wait) = wait else { return Ok(exit::OK) };
    let deadline = Instant::now() + wait;
    loop {
        let status = client.status().await?;
        match confirmed_state(&status, node.id) {
            Some(NodeState::Retired) => return Ok(exit::OK),
            Some(NodeState::Up | NodeState::Suspect | NodeState::Down) => {
                return Err(Exit::failure(format!("node {} stays: its drain was cancelled", node.name)));
            }
            _ if Instant::now() > deadline => {
                return Err(Exit::failure(format!(
                    "node {} has not left yet; `farshore cluster status` says what it waits for",
                    node.name
                )));
            }
            _ => tokio::time::sleep(LOOK).await,
        }
    }
}

/// The node's state, if a leader confirmed it. A partitioned replica may not know of the drain.
fn confirmed_state(status: &ClusterStatus, id: NodeId) -> Option<NodeState> {
    let known = status.nodes.iter().find(|known| known.node.id == id && !status.stale)?;
    Some(known.node.state)
}

/// Plans a single change and applies it at once, ignoring any staged changes.
pub async fn change_now(
    client: &Client,
    change: Change,
    accept_loss: bool,
    recode: bool,
    global: &Global,
) -> Result<(), Exit> {
    let operator = client.operator()?;
    let plan = operator.plan(&[change], true, &[]).await?;
    // With `--recode`, the leader reports the remaining objections when the change is applied.
    if !plan.refused.is_empty() && !recode {
        return Err(Exit::failure(plan.refused.join("; ")));
    }
    let epoch = operator.apply(plan.epoch, Some(&[change]), accept_loss, recode).await?;
    let node = client.topology().await?.name_of(change.node());
    if global.json {
        let line = json!({
            "message_type": "topology_change", "change": change.word(), "node": change.node().to_string(), "name": node,
            "epoch": epoch, "moves": plan.moves, "moved_bytes": plan.moved_bytes,
        });
        println!("{line}");
    } else if !global.quiet {
        match change {
            Change::Drain(_) if recode => println!(
                "node {node} is being emptied, and what is coded for more nodes than stay is coded anew; it is retired when \
                 nothing is left on it"
            ),
            Change::Drain(_) => println!(
                "node {node} is being emptied: {} shards, {}; it is retired when nothing is left on it",
                plan.moves,
                Bytes(plan.moved_bytes)
            ),
            Change::Keep(_) => println!("node {node} stays; what has moved stays where it is"),
            Change::Remove(_) => println!("node {node} is out of the cluster for good"),
        }
    }
    Ok(())
}

/// Finds a node by name or id.
pub fn find(topology: &Topology, text: &str) -> Result<NodeRecord, Exit> {
    let by_id = text.parse::<NodeId>().ok();
    let fits = |node: &&NodeRecord| Some(node.id) == by_id || node.name.as_str() == text;
    let all: Vec<&NodeRecord> = topology.nodes.iter().filter(fits).collect();
    // A retired node's name may have been reused.
    let living: Vec<&NodeRecord> =
        all.iter().filter(|node| node.state != NodeState::Retired).copied().collect();
    match if living.is_empty() { all } else { living }.as_slice() {
        [one] => Ok((*one).clone()),
        [] => Err(Exit::failure(format!("there is no node {text}; `farshore cluster nodes` lists them"))),
        _ => Err(Exit::failure(format!(
            "several nodes are called {text}; give the id (`farshore cluster nodes`)"
        ))),
    }
}

/// Parses a node for `cluster plan --with`: `PROVIDER/REGION` or `PROVIDER/REGION=SIZE`.
pub fn thought_of(at: usize, text: &str) -> Result<NodeRecord, Exit> {
    let bad = |why: &dyn std::fmt::Display| Exit::failure(format!("--with {text}: {why}"));
    let (region, size) = text.split_once('=').map_or((text, None), |(region, size)| (region, Some(size)));
    let capacity = size.map(|size| size.parse::<Bytes>().map_err(|e| bad(&e))).transpose()?;
    Ok(NodeRecord {
        // Real ids are hashes of keys, so these do not collide with them.
        id: NodeId(u64::MAX - at as u64),
        name: format!("new{}", at + 1).parse().map_err(|e| bad(&e))?,
        region: region.parse().map_err(|e| bad(&e))?,
        zone: None,
        addr: "thought:1".into(),
        capacity: capacity.map_or(THOUGHT_OF_BYTES, |bytes| bytes.0),
        state: NodeState::Up,
    })
}

/// Default capacity of a hypothetical node.
const THOUGHT_OF_BYTES: u64 = 1 << 40;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::report;
    use farshore_core::id::ClusterId;

    fn node(id: u64, name: &str, state: NodeState) -> NodeRecord {
        NodeRecord { id: NodeId(id), name: name.parse().unwrap(), state, ..thought_of(0, "p/r").unwrap() }
    }

    #[test]
    fn nodes_are_found_by_name_or_id_and_the_gone_make_way() {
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
    fn who_is_cut_off_cannot_say_that_a_drain_was_cancelled() {
        let mut status = report::sample();
        assert_eq!(confirmed_state(&status, NodeId(1)), Some(NodeState::Up));
        status.stale = true;
        assert_eq!(confirmed_state(&status, NodeId(1)), None);
    }

    #[test]
    fn nodes_can_be_thought_of() {
        let node = thought_of(1, "aws/x=2T").unwrap();
        assert_eq!((node.name.as_str(), node.region.as_str(), node.capacity), ("new2", "aws/x", 2 << 40));
        assert!(thought_of(0, "aws").is_err() && thought_of(0, "aws/x=lots").is_err());
    }
}
