//! `farshore cluster init`: writes the files of a new cluster.

use crate::args::{CONFIG_DIR, ClusterInitArgs, DATA_DIR};
use crate::exit::{self, Exit};
use crate::install::node::addresses::{assign_http_ports, host_of, parse_node};
use crate::install::node::installed::NodeFiles;
use crate::output::json::to_value;
use crate::output::table::{Table, left};
use farshore_bucket::environment::Environment;
use farshore_core::topology::Name;
use farshore_sdk::files;
use farshore_sdk::provision::setup::{self, Layout, NewNode, Storage};
use farshore_sdk::store::{self, Store, parse_capacity};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

pub(crate) fn run(args: &ClusterInitArgs) -> Result<u8, Exit> {
    let occupied = std::fs::read_dir(&args.dir).is_ok_and(|mut entries| entries.next().is_some());
    if occupied {
        let dir = args.dir.display();
        return Err(Exit::failure(format!("{dir} is not empty; give a new directory with --dir")));
    }
    let mut nodes: Vec<NewNode> = args.nodes.iter().map(|text| parse_node(text)).collect::<Result<_, _>>()?;
    assign_http_ports(&mut nodes);
    set_capacities(&mut nodes, &args.capacities)?;
    let directories = set_stores(&mut nodes, &args.stores)?;
    let places = Places { args, nodes: &nodes };
    places.warn_if_shared(&directories);
    let config_dir = |name: &Name| places.key_dir(name);
    let data_dir = |name: &Name| directories.get(name).cloned().unwrap_or_else(|| places.data_dir(name));
    let layout = Layout { config_dir: &config_dir, data_dir: &data_dir, extra: "" };
    let ids = match args.recover {
        Some(cluster) => setup::write_members(&args.dir, cluster, &nodes, &layout)?,
        None => setup::write_cluster(&args.dir, &nodes, &layout)?,
    };
    let mut table = Table::new(["NAME", "ID", "REGION", "DIRECTORY", "COPY TO"].map(left));
    for (node, id) in nodes.iter().zip(ids) {
        let dir = setup::node_dir(&args.dir, &node.name).display().to_string();
        let target = format!("{}:{}", host_of(node), places.config_dir(&node.name).display());
        table.row([node.name.to_string(), id.to_string(), node.region.to_string(), dir, target]);
    }
    println!("{table}\n");
    if args.recover.is_none() {
        nodes.iter().try_for_each(|node| write_bundle(&args.dir, &node.name))?;
    }
    print_next_steps(args);
    Ok(exit::OK)
}

/// Writes a node's files as one, for `farshore node join --bundle`.
fn write_bundle(dir: &Path, name: &Name) -> Result<(), Exit> {
    let bundle = NodeFiles::read(&setup::node_dir(dir, name))?;
    let bundles = dir.join("bundles");
    files::make_dir(&bundles)?;
    files::write(&bundles.join(format!("{name}.json")), &format!("{}\n", to_value(&bundle)), true)
}

/// The directories of the nodes on their machines. Nodes that share a machine get subdirectories
/// of the default ones. Other directories are used as they were given.
struct Places<'a> {
    args: &'a ClusterInitArgs,
    nodes: &'a [NewNode],
}

impl Places<'_> {
    fn shares_host(&self, name: &Name) -> bool {
        let host = self.nodes.iter().find(|node| node.name == *name).map(host_of);
        self.nodes.iter().any(|other| other.name != *name && Some(host_of(other)) == host)
    }

    fn own(&self, dir: &Path, default: &str, name: &Name) -> PathBuf {
        if dir == default && self.shares_host(name) { dir.join(name.as_str()) } else { dir.into() }
    }

    fn data_dir(&self, name: &Name) -> PathBuf {
        self.own(&self.args.data_dir, DATA_DIR, name)
    }

    fn config_dir(&self, name: &Name) -> PathBuf {
        self.own(&self.args.config_dir, CONFIG_DIR, name)
    }

    /// The directory of the keys as `node.toml` names it. A subdirectory is named relative to that
    /// file, so the node also runs from where it was generated.
    fn key_dir(&self, name: &Name) -> PathBuf {
        let dir = self.config_dir(name);
        if dir == self.args.config_dir { dir } else { Path::new("..").join(name.as_str()) }
    }

    fn warn_if_shared(&self, own_data: &BTreeMap<Name, PathBuf>) {
        let shares_dir = |node: &&NewNode| {
            let shares_data = self.args.data_dir != Path::new(DATA_DIR) && !own_data.contains_key(&node.name);
            self.shares_host(&node.name) && (shares_data || self.args.config_dir != Path::new(CONFIG_DIR))
        };
        if let Some(node) = self.nodes.iter().find(shares_dir) {
            eprintln!(
                "warning: the nodes on {} share --data-dir or --config-dir; give each its own in its node.toml",
                host_of(node)
            );
        }
    }
}

/// Applies `--capacity SIZE` to all nodes, then each `--capacity NAME=SIZE`.
fn set_capacities(nodes: &mut [NewNode], given: &[String]) -> Result<(), Exit> {
    let (named, all): (Vec<&String>, Vec<&String>) = given.iter().partition(|text| text.contains('='));
    for text in all.into_iter().chain(named) {
        let (chosen, size) = match text.split_once('=') {
            Some((name, size)) => (std::slice::from_mut(find(nodes, "--capacity", name)?), size),
            None => (&mut *nodes, text.as_str()),
        };
        parse_capacity(size).map_err(|why| Exit::failure(format!("--capacity {text}: {why}")))?;
        for node in chosen {
            node.storage = Storage::Shards { capacity: size.into(), bucket: None };
        }
    }
    Ok(())
}

/// Applies each `--store NAME=URL`, and returns the data directories of `--store NAME=DIR`.
fn set_stores(nodes: &mut [NewNode], given: &[String]) -> Result<BTreeMap<Name, PathBuf>, Exit> {
    let mut directories = BTreeMap::new();
    let mut buckets = Vec::<Store>::new();
    for text in given {
        let (name, store) = store::parse(text)?;
        let bad = |why: &str| Exit::failure(format!("--store {store}: {why}"));
        let node =
            find(nodes, "--store", name.ok_or_else(|| bad("name its node, as in a1=s3://bucket/a1"))?)?;
        if store.credentials.is_some() {
            return Err(bad("a node takes its credentials from the environment on its own machine"));
        }
        if !store.prices.is_empty() {
            return Err(bad("set the prices of such a cluster with `farshore cluster budget`"));
        }
        if let Storage::Shards { capacity, bucket } = &mut node.storage {
            *capacity = store.capacity.map_or(capacity.clone(), |bytes| bytes.to_string());
            *bucket = store.remote(&Environment::default());
        }
        if store.is_directory() {
            directories.insert(node.name.clone(), PathBuf::from(&store.location));
        } else if buckets.iter().any(|other| other.overlaps(&store)) {
            return Err(bad("each node needs a prefix of its own"));
        } else {
            buckets.push(store);
        }
    }
    Ok(directories)
}

fn find<'a>(nodes: &'a mut [NewNode], flag: &str, name: &str) -> Result<&'a mut NewNode, Exit> {
    let found = nodes.iter_mut().find(|node| node.name.as_str() == name);
    found.ok_or_else(|| Exit::failure(format!("{flag}: no --node is named {name:?}")))
}

fn print_next_steps(args: &ClusterInitArgs) {
    let (node, check) = match args.recover {
        Some(_) => ("node recover --take-over", "cluster rebuild-catalogue"),
        None => ("node run", "cluster status"),
    };
    println!("Copy each directory to its machine, and start `farshore {node} --config DIR/node.toml` there.");
    if args.recover.is_none() {
        let bundle = args.dir.join("bundles/NAME.json");
        println!("With systemd, this does both: farshore node join --bundle - <{}", bundle.display());
    }
    println!("Then:");
    println!("  FARSHORE_PROFILE={} farshore {check}", args.dir.join("profile.toml").display());
    println!(
        "Keep {} offline: it signs the certificates of nodes and clients.",
        args.dir.join("pki/ca.key").display()
    );
    if args.nodes.len() == 1 {
        println!("Backups need at least two nodes; see docs/cluster/changes.md.");
    }
}
