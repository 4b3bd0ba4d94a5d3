//! Selects the nodes of a hypothetical outage, for `what-if` and `drill`.

use crate::args::Gone;
use crate::exit::Exit;
use crate::input::nodes;
use farshore_client::api::Topology;
use farshore_core::id::NodeId;
use farshore_core::topology::NodeState;
use std::collections::BTreeSet;

/// Returns the ids of the selected nodes. An unknown name is an error that lists the known names.
pub fn resolve(topology: &Topology, args: &Gone) -> Result<Vec<NodeId>, Exit> {
    let members = || topology.nodes.iter().filter(|node| node.state != NodeState::Retired);
    let known = |names: BTreeSet<&str>| names.into_iter().collect::<Vec<_>>().join(", ");
    let mut gone = BTreeSet::new();
    let stores = args.store.iter().map(|label| ("store", label));
    for (kind, region) in stores.chain(args.region.iter().map(|name| ("region", name))) {
        let members = || members().filter(|node| kind == "region" || !node.is_witness());
        let of = members().filter(|node| node.region.as_str() == region).map(|node| node.id);
        if add(&mut gone, of) == 0 {
            let regions = known(members().map(|node| node.region.as_str()).collect());
            return Err(Exit::failure(format!("unknown {kind} {region}; there are {regions}")));
        }
    }
    for provider in &args.provider {
        let of = members().filter(|node| node.region.provider() == provider).map(|node| node.id);
        if add(&mut gone, of) == 0 {
            let providers = known(members().map(|node| node.region.provider()).collect());
            return Err(Exit::failure(format!("unknown provider {provider}; there are {providers}")));
        }
    }
    for name in &args.node {
        let is_known = members().any(|node| node.name.as_str() == name || node.id.to_string() == *name);
        if !is_known {
            let nodes = known(members().map(|node| node.name.as_str()).collect());
            return Err(Exit::failure(format!("unknown node {name}; there are {nodes}")));
        }
        gone.insert(nodes::find(topology, name)?.id);
    }
    Ok(gone.into_iter().collect())
}

fn add(to: &mut BTreeSet<NodeId>, nodes: impl Iterator<Item = NodeId>) -> usize {
    let nodes: Vec<NodeId> = nodes.collect();
    to.extend(&nodes);
    nodes.len()
}

/// Describes the selection, such as `region aws/eu and node a1`.
pub fn asked(args: &Gone) -> String {
    let named = |word: &str, names: &[String]| match names {
        [] => None,
        [one] => Some(format!("{word} {one}")),
        many => Some(format!("{word}s {}", many.join(", "))),
    };
    let parts = [
        named("provider", &args.provider),
        named("store", &args.store),
        named("region", &args.region),
        named("node", &args.node),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join(" and ")
}
