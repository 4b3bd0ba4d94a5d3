//! Generates the cluster's files from its state: keys, each `node.toml` and the profile.

use super::label::bills_reads;
use super::state::{Member, Node, State};
use crate::error::Error;
use crate::files::{self, make_dir};
use crate::provision::local_node::move_away;
use crate::provision::node_config::NodeConfig;
use crate::provision::setup::{self, Layout, NewNode, Storage, node_dir};
use crate::store::Store;
use farshore_core::id::{ClusterId, NodeId};
use farshore_core::os;
use farshore_core::topology::Name;
use farshore_node::catalogue_rebuild::takeover::LOCAL_WITNESS_REGION;
use farshore_node::cohort::default_settings;
use farshore_node::config::Config;
use farshore_node::disk::SHARDS_DIR;
use farshore_proto::profile::{Profile, UP_DIR_KEY};
use std::path::{Path, PathBuf};
use toml::Value;

/// The capacity of a store that states none. A directory is also limited by its free space.
const CAPACITY_BYTES: u64 = 100 << 40;
/// What a cluster keeps in its directory beside `up.toml`.
pub const CLUSTER_FILES: [&str; 3] = ["pki", "nodes", "profile.toml"];

/// Checks that the state gives valid node configurations.
pub(crate) fn check(dir: &Path, state: &State) -> Result<(), Error> {
    let place = |name: &Name| node_dir(dir, name);
    for (node, store) in new_nodes(state)?.into_iter().zip(stores_of_nodes(state)) {
        let layout = Layout { config_dir: &place, data_dir: &place, extra: &settings(state, store)? };
        let text = setup::configuration(ClusterId([0; 16]), &node, &[], &[], &layout);
        Config::parse(&text).map_err(|why| Error::failure(format!("--set: {why}")))?;
    }
    Ok(())
}

/// The store of each node, in the order of [`State::nodes`]. A witness has none.
fn stores_of_nodes(state: &State) -> impl Iterator<Item = Option<&Store>> {
    state.nodes().map(|(member, _)| member.map(|member| &member.store))
}

/// Writes every file that the nodes need, and saves the state. Can be repeated after a crash.
pub fn write(dir: &Path, state: &mut State) -> Result<(), Error> {
    state.save(dir)?;
    if state.recovery.is_some() && state.nodes().all(|(_, node)| node.id.is_none()) {
        for name in CLUSTER_FILES {
            move_away(dir, name)?;
        }
    }
    let nodes = new_nodes(state)?;
    let config_dir = |name: &Name| node_dir(dir, name);
    let data_dir = |name: &Name| data_dir(dir, name);
    let layout = Layout { config_dir: &config_dir, data_dir: &data_dir, extra: "" };
    for (member, node) in state.nodes().filter(|(_, node)| node.id.is_none()) {
        clear_node_dir(dir, &node.name)?;
        member.map_or(Ok(()), |member| link_shards(dir, member, node))?;
    }
    for (member, node) in state.nodes() {
        member.map_or(Ok(()), |member| check_link(dir, member, node))?;
    }
    let ids = issue_keys(dir, state, &nodes, &layout)?;
    state.nodes_mut().zip(&ids).for_each(|(node, id)| node.id = Some(id.to_string()));
    state.save(dir)?;

    let path = dir.join("profile.toml");
    let profile = farshore_client::local::profile(&path)?;
    for (node, store) in nodes.iter().zip(stores_of_nodes(state)) {
        let layout = Layout { extra: &settings(state, store)?, ..layout };
        let text = setup::configuration(profile.cluster, node, &nodes, &ids, &layout);
        let text = format!("# `farshore up` rewrites this file. Change it with --set.\n{text}");
        files::update(&config_dir(&node.name).join("node.toml"), &text, false)?;
    }
    let profile = Profile { endpoints: setup::endpoints(&nodes), ..profile }.to_toml();
    files::update(&path, &format!("{profile}{UP_DIR_KEY} = {}\n", Value::from(&*dir.to_string_lossy())), true)
}

/// Returns the id of every node. Creates the CA at first, and a key for each new node.
fn issue_keys(
    dir: &Path,
    state: &State,
    nodes: &[NewNode],
    layout: &Layout<'_>,
) -> Result<Vec<NodeId>, Error> {
    if state.nodes().all(|(_, node)| node.id.is_none()) {
        return match &state.recovery {
            Some(lost) => {
                setup::write_members(dir, lost.cluster.parse().map_err(Error::failure)?, nodes, layout)
            }
            None => setup::write_cluster(dir, nodes, layout),
        };
    }
    let id_of = |(_, node): (_, &Node)| match &node.id {
        Some(id) => id.parse().map_err(Error::failure),
        None => setup::renew_identity(dir, &node.name),
    };
    state.nodes().map(id_of).collect()
}

/// A node's data directory.
pub(crate) fn data_dir(dir: &Path, name: &Name) -> PathBuf {
    node_dir(dir, name).join("data")
}

/// Deletes a node's keys and replica. Its shards are in the store, and stay.
pub fn clear_node_dir(dir: &Path, name: &Name) -> Result<(), Error> {
    remove_tree(&node_dir(dir, name))
}

/// Gives a node an empty data directory, and keeps its keys and shards.
pub(crate) fn reset_data_dir(dir: &Path, member: Option<&Member>, node: &Node) -> Result<(), Error> {
    remove_tree(&data_dir(dir, &node.name))?;
    member.map_or(Ok(()), |member| link_shards(dir, member, node))
}

/// Does not follow symbolic links.
fn remove_tree(path: &Path) -> Result<(), Error> {
    match fs_err::remove_dir_all(path) {
        Err(why) if why.kind() != std::io::ErrorKind::NotFound => Err(Error::failure(why)),
        _ => Ok(()),
    }
}

/// Links a new node's `shards` to its directory in the store. While that is not mounted the link
/// dangles, so that nothing is written to the mount point.
fn link_shards(dir: &Path, member: &Member, node: &Node) -> Result<(), Error> {
    if !member.store.is_directory() {
        return Ok(());
    }
    let data = data_dir(dir, &node.name);
    let target = shards_dir(member, node);
    make_dir(&target)?;
    make_dir(&data)?;
    link(&data, &target)
}

fn shards_dir(member: &Member, node: &Node) -> PathBuf {
    Path::new(&member.store.location).join(&node.prefix).join(SHARDS_DIR)
}

/// Makes sure that a node's shards are in its store. A copy of the cluster's directory may have
/// lost the link or followed it, and backups would then go to this machine's disk.
fn check_link(dir: &Path, member: &Member, node: &Node) -> Result<(), Error> {
    let data = data_dir(dir, &node.name);
    let target = shards_dir(member, node);
    let path = data.join(SHARDS_DIR);
    if !member.store.is_directory() || path.read_link().is_ok_and(|linked| linked == target) {
        return Ok(());
    }
    match path.canonicalize() {
        Ok(real) if target.canonicalize().is_ok_and(|target| target == real) => Ok(()),
        Ok(real) => Err(Error::failure(format!(
            "node {} has its shards in {}, which is not in store {}. If the store has moved, give it again \
             with its new path. Otherwise copy any files that {} lacks there, and move {} away",
            node.name,
            real.display(),
            member.label,
            target.display(),
            path.display()
        ))),
        Err(_) => {
            // There is at most a dangling link.
            let _ = std::fs::remove_file(&path);
            make_dir(&data)?;
            link(&data, &target)
        }
    }
}

fn link(data: &Path, target: &Path) -> Result<(), Error> {
    let link = || {
        os::symlink(target, data.join(SHARDS_DIR))?;
        // The node takes the names above its own directories to be durable.
        let mut parents = target.ancestors().skip(1).take(3).chain(data.ancestors().take(3));
        parents.try_for_each(|parent| std::fs::File::open(parent).map_or(Ok(()), |dir| dir.sync_all()))
    };
    link().map_err(|why| {
        Error::failure(format!("cannot link {} to {}: {why}", data.display(), target.display()))
    })
}

/// The nodes, in the order of [`State::nodes`].
pub(crate) fn new_nodes(state: &State) -> Result<Vec<NewNode>, Error> {
    let (listen, host) = match state.advertise.as_deref() {
        None => ("127.0.0.1", "127.0.0.1"),
        Some(host) => ("[::]", host),
    };
    let new_node = |(member, node): (Option<&Member>, &Node)| {
        Ok(NewNode {
            name: node.name.clone(),
            region: member
                .map_or_else(|| LOCAL_WITNESS_REGION.parse(), |member| Ok(member.label.clone()))
                .map_err(Error::failure)?,
            listen: format!("{listen}:{}", node.port),
            advertise: format!("{host}:{}", node.port),
            http: format!("127.0.0.1:{}", node.http_port),
            storage: member.map_or(Ok(Storage::Witness), |member| storage(member, node))?,
        })
    };
    state.nodes().map(new_node).collect()
}

fn storage(member: &Member, node: &Node) -> Result<Storage, Error> {
    // A missing file of credentials stops this store's nodes, not the cluster.
    let bucket = member.store.below(&node.prefix).remote(&member.store.environment().unwrap_or_default());
    if bucket.is_none() && !member.store.is_directory() {
        return Err(Error::failure(format!(
            "{}: no node can use the prefix {:?}",
            member.store, node.prefix
        )));
    }
    let capacity = member.store.capacity.unwrap_or(CAPACITY_BYTES) / member.nodes.len() as u64;
    Ok(Storage::Shards { capacity: capacity.to_string(), bucket })
}

/// Reading from a directory is free. A compaction then writes at most four times what it frees.
const COMPACT_BELOW_IN_DIRECTORIES: i64 = 80;

/// The tables of a node with this store: the default timing, overridden by `--set`.
pub fn settings(state: &State, store: Option<&Store>) -> Result<String, Error> {
    let is_remote = store.is_some_and(|store| !store.is_directory());
    let mut tables = default_settings(is_remote, store.is_some_and(bills_reads));
    // The leader's value applies to all stores, so one that bills downloads decides for the others.
    if state.stores.iter().all(|member| member.store.is_directory())
        && let Some(Value::Table(timing)) = tables.get_mut("timing")
    {
        timing.insert("compact_below".into(), COMPACT_BELOW_IN_DIRECTORIES.into());
    }
    let mut config = NodeConfig::parse(&tables.to_string())?;
    config.apply(&state.settings)?;
    Ok(config.to_string())
}
