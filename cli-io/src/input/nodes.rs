//! Finds the node that an argument names.

use crate::exit::Exit;
use farshore_client::api::Topology;
use farshore_core::id::NodeId;
use farshore_core::topology::{NodeRecord, NodeState};

/// Finds a node by name or id.
pub fn find(topology: &Topology, text: &str) -> Result<NodeRecord, Exit> {
    let by_id = text.parse::<NodeId>().ok();
    let fits = |node: &&NodeRecord| Some(node.id) == by_id || node.name.as_str() == text;
    let all: Vec<&NodeRecord> = topology.nodes.iter().filter(fits).collect();
    // A retired node's name may have been reused.
    let members: Vec<&NodeRecord> =
        all.iter().filter(|node| node.state != NodeState::Retired).copied().collect();
    match if members.is_empty() { all } else { members }.as_slice() {
        [one] => Ok((*one).clone()),
        [] => Err(Exit::failure(format!("there is no node {text}; `farshore cluster nodes` lists them"))),
        _ => Err(Exit::failure(format!(
            "several nodes are named {text}; give the id from `farshore cluster nodes`"
        ))),
    }
}
