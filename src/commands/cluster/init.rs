//! `farshore cluster init`: writes the files of a new cluster.

use crate::args::ClusterInitArgs;
use crate::exit::{self, Exit};
use crate::output::table::{Table, left};
use crate::provision::addresses::{assign_http_ports, parse_node};
use crate::provision::setup::{self, Layout, NewNode};
use farshore_core::topology::Name;

pub fn run(args: &ClusterInitArgs) -> Result<u8, Exit> {
    let occupied = std::fs::read_dir(&args.dir).is_ok_and(|mut entries| entries.next().is_some());
    if occupied {
        let dir = args.dir.display();
        return Err(Exit::failure(format!("{dir} is not empty; give a new directory with --dir")));
    }
    let mut nodes: Vec<NewNode> = args.nodes.iter().map(|text| parse_node(text)).collect::<Result<_, _>>()?;
    assign_http_ports(&mut nodes);
    let config_dir = |_: &Name| args.config_dir.clone();
    let data_dir = |_: &Name| args.data_dir.clone();
    let layout = Layout { config_dir: &config_dir, data_dir: &data_dir, capacity: "1T", extra: "" };
    let ids = setup::write_cluster(&args.dir, &nodes, &layout)?;
    let mut table = Table::new(["NAME", "ID", "REGION", "DIRECTORY"].map(left));
    for (node, id) in nodes.iter().zip(ids) {
        let dir = setup::node_dir(&args.dir, &node.name).display().to_string();
        table.row([node.name.to_string(), id.to_string(), node.region.to_string(), dir]);
    }
    println!("{table}\n");
    println!(
        "Copy each directory to its machine as {}, set `capacity` in node.toml,",
        args.config_dir.display()
    );
    println!("start `farshore node run --config {}/node.toml` on each, then", args.config_dir.display());
    println!("  FARSHORE_PROFILE={} farshore cluster status", args.dir.join("profile.toml").display());
    println!(
        "Keep {} offline: it signs the certificates of nodes and clients.",
        args.dir.join("pki/ca.key").display()
    );
    if nodes.len() == 1 {
        println!("Backups need at least two nodes; see docs/how-to/add-remove-nodes.md.");
    }
    Ok(exit::OK)
}
