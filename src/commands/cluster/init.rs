//! `farshore cluster init`: writes the files of a new cluster.

use crate::args::ClusterInitArgs;
use crate::exit::{self, Exit};
use crate::provision::addresses::{give_http, parse_node};
use crate::provision::setup::{self, NewNode, Placing};
use farshore_core::topology::Name;

pub fn run(args: &ClusterInitArgs) -> Result<u8, Exit> {
    let occupied = std::fs::read_dir(&args.dir).is_ok_and(|mut entries| entries.next().is_some());
    if occupied {
        let dir = args.dir.display();
        return Err(Exit::failure(format!(
            "{dir} is not empty; a cluster is set up once, in a new directory"
        )));
    }
    let mut nodes: Vec<NewNode> = args.nodes.iter().map(|text| parse_node(text)).collect::<Result<_, _>>()?;
    give_http(&mut nodes);
    let config_dir = |_: &Name| args.config_dir.clone();
    let data_dir = |_: &Name| args.data_dir.clone();
    let placing = Placing { config_dir: &config_dir, data_dir: &data_dir, capacity: "1T", extra: "" };
    let ids = setup::write_cluster(&args.dir, &nodes, &placing)?;
    for (node, id) in nodes.iter().zip(ids) {
        let dir = setup::node_dir(&args.dir, &node.name);
        println!(
            "{:<12} {id}  {:<20} {} -> {}",
            node.name,
            node.region,
            dir.display(),
            args.config_dir.display()
        );
    }
    println!(
        "Copy each directory to its machine as {}, set `capacity` in node.toml,",
        args.config_dir.display()
    );
    println!("start `farshore node run --config {}/node.toml` on each, then", args.config_dir.display());
    println!("  FARSHORE_PROFILE={} farshore cluster status", args.dir.join("profile.toml").display());
    println!("Keep {} offline: it makes members.", args.dir.join("pki/ca.key").display());
    if nodes.len() == 1 {
        println!(
            "One node keeps no backups: two are the least. \"Begin small\" in docs/operations.md says how to go on."
        );
    }
    Ok(exit::OK)
}
