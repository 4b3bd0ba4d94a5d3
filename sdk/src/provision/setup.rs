//! Lays out a new cluster as files: its CA, a directory for each node, and the operator's profile.

use super::node_config::NodeConfig;
use crate::error::Error;
use crate::files::{make_dir, read_pem, write};
use farshore_core::host::{Entropy, WallClock, random, real};
use farshore_core::id::{ClusterId, NodeId};
use farshore_core::topology::{Name, NodeRecord, NodeState};
use farshore_node::raft::voters::choose_voters;
use farshore_proto::pki::order::next_authority;
use farshore_proto::pki::{Authority, Validity};
use farshore_proto::profile::Profile;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

pub use super::node_config::{NewNode, OPERATOR, Storage};

/// The paths and extra settings that go into each node's configuration.
pub struct Layout<'a> {
    /// Directory of `ca.pem`, `node.pem`, `node.key`, by node name.
    pub config_dir: &'a dyn Fn(&Name) -> PathBuf,
    /// Data directory, by node name.
    pub data_dir: &'a dyn Fn(&Name) -> PathBuf,
    /// TOML added at the end, such as a `[timing]` table.
    pub extra: &'a str,
}

/// An initial voter, as written to `bootstrap.json`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct InitialVoter {
    /// Node id in hexadecimal.
    pub id: String,
    /// `host:port`.
    pub addr: String,
}

/// The file that lets a node bootstrap the cluster. Exactly one node has it. That node renames it
/// once the cluster exists, so that an empty disk can never bootstrap a second cluster.
pub const BOOTSTRAP: &str = "bootstrap.json";

/// Writes a whole new cluster below `dir`. Returns the ids, in the order given.
pub fn write_cluster(dir: &Path, nodes: &[NewNode], layout: &Layout<'_>) -> Result<Vec<NodeId>, Error> {
    let ids = write_members(dir, ClusterId(random(&real::OsEntropy as &dyn Entropy)), nodes, layout)?;
    let initial_voters = initial_voters(nodes);
    let seeds: Vec<InitialVoter> = initial_voters
        .iter()
        .map(|&at| InitialVoter { id: ids[at].to_string(), addr: nodes[at].advertise.clone() })
        .collect();
    let text = serde_json::to_string_pretty(&seeds).map_err(Error::failure)?;
    write(&node_dir(dir, &nodes[initial_voters[0]].name).join(BOOTSTRAP), &text, false)?;
    Ok(ids)
}

/// Writes a new CA, nodes and profile for `cluster`, but lets no node bootstrap it. That suits a
/// cluster whose catalogue is to be rebuilt.
pub fn write_members(
    dir: &Path,
    cluster: ClusterId,
    nodes: &[NewNode],
    layout: &Layout<'_>,
) -> Result<Vec<NodeId>, Error> {
    check(nodes)?;
    let authority = write_authority(dir, cluster, "")?;
    let validity = validity();
    let mut ids = Vec::new();
    for node in nodes {
        ids.push(write_keys(&node_dir(dir, &node.name), &authority, validity)?);
    }
    for node in nodes {
        let text = configuration(cluster, node, nodes, &ids, layout);
        write(&node_dir(dir, &node.name).join("node.toml"), &text, false)?;
    }

    write_profile(dir, &authority, OPERATOR, endpoints(nodes))?;
    Ok(ids)
}

/// Creates a CA in `dir/pki`. The CA certificates in `older` stay trusted.
pub fn write_authority(dir: &Path, cluster: ClusterId, older: &str) -> Result<Authority, Error> {
    let new = next_authority(cluster, validity(), older).map_err(Error::failure)?;
    let pki = dir.join("pki");
    let trusted = format!("{}{older}", new.ca_cert_pem());
    let key = new.ca_key_pem();
    make_dir(&pki)?;
    write(&pki.join("ca.pem"), &trusted, false)?;
    write(&pki.join("ca.key"), &key, true)?;
    Authority::load(&trusted, &key).map_err(Error::failure)
}

/// Writes the profile of an administrator, with a new key.
pub fn write_profile(
    dir: &Path,
    authority: &Authority,
    name: &str,
    endpoints: Vec<String>,
) -> Result<Profile, Error> {
    let name: Name = name.parse().map_err(Error::failure)?;
    let issued = authority.issue_client(&name, authority.limit(validity())).map_err(Error::failure)?;
    let cluster = authority.cluster();
    let ca_cert = authority.ca_cert_pem().into();
    let profile = Profile { cluster, endpoints, ca_cert, cert: issued.cert_pem, key: issued.key_pem };
    write(&dir.join("profile.toml"), &profile.to_toml(), true).map(|()| profile)
}

/// The endpoints of a profile. Clients try them in order and wait out a timeout on each unreachable
/// one.
pub(crate) fn endpoints(nodes: &[NewNode]) -> Vec<String> {
    interleave_regions(nodes).into_iter().map(|at| nodes[at].advertise.clone()).collect()
}

/// Gives the node in `dir/nodes/NAME` a new key, and so a new identity. A node needs one after its
/// disk is replaced.
pub fn renew_identity(dir: &Path, name: &Name) -> Result<NodeId, Error> {
    let pki = dir.join("pki");
    let authority = Authority::load(&read_pem(&pki.join("ca.pem"))?, &read_pem(&pki.join("ca.key"))?);
    let authority = authority.map_err(Error::failure)?;
    write_keys(&node_dir(dir, name), &authority, validity())
}

/// Directory of one node's configuration and keys.
pub fn node_dir(dir: &Path, name: &Name) -> PathBuf {
    dir.join("nodes").join(name.as_str())
}

fn write_keys(dir: &Path, authority: &Authority, validity: Validity) -> Result<NodeId, Error> {
    let issued = authority.issue_node(authority.limit(validity)).map_err(Error::failure)?;
    make_dir(dir)?;
    write(&dir.join("ca.pem"), authority.ca_cert_pem(), false)?;
    write(&dir.join("node.pem"), &issued.cert_pem, false)?;
    write(&dir.join("node.key"), &issued.key_pem, true)?;
    Ok(issued.id)
}

fn check(nodes: &[NewNode]) -> Result<(), Error> {
    let mut seen = BTreeSet::new();
    if nodes.is_empty() {
        return Err(Error::failure("a cluster needs at least one node"));
    }
    match nodes.iter().find(|n| !seen.insert(n.name.as_str()) || !seen.insert(&n.advertise)) {
        Some(twice) => Err(Error::failure(format!("node {} or its address is given twice", twice.name))),
        None => Ok(()),
    }
}

/// Indexes of all nodes, interleaved by region, so that neighbours in the list do not fail
/// together.
fn interleave_regions(nodes: &[NewNode]) -> Vec<usize> {
    let mut rounds = BTreeMap::<&str, usize>::new();
    let mut ranked: Vec<(usize, usize)> = nodes
        .iter()
        .enumerate()
        .map(|(at, node)| {
            let round = rounds.entry(node.region.as_str()).or_default();
            *round += 1;
            (*round, at)
        })
        .collect();
    ranked.sort_unstable();
    ranked.into_iter().map(|(_, at)| at).collect()
}

/// Indexes of the initial voters: the ones that the cluster itself would choose.
fn initial_voters(nodes: &[NewNode]) -> Vec<usize> {
    let record = |(at, node): (u64, &NewNode)| NodeRecord {
        id: NodeId(at),
        name: node.name.clone(),
        region: node.region.clone(),
        zone: None,
        addr: String::new(),
        capacity: 1,
        state: NodeState::Up,
    };
    let records: Vec<NodeRecord> = (0..).zip(nodes).map(record).collect();
    let all = records.iter().map(|node| node.id).collect();
    choose_voters(&records, &all, &all).into_iter().map(|id| id.0 as usize).collect()
}

/// The `node.toml` of a node.
pub(crate) fn configuration(
    cluster: ClusterId,
    node: &NewNode,
    nodes: &[NewNode],
    ids: &[NodeId],
    layout: &Layout<'_>,
) -> String {
    let others = nodes.iter().zip(ids).filter(|(peer, _)| peer.name != node.name);
    let peers = Vec::from_iter(others.map(|(peer, id)| (*id, peer.advertise.clone())));
    let mut config = NodeConfig::new(cluster, node, &(layout.data_dir)(&node.name), &peers);
    config.set_key_dir(&(layout.config_dir)(&node.name));
    format!("{config}\n{}", layout.extra)
}

/// Ten years from now, but from the year 2000 on. If the clock is ahead, the certificate must still
/// work once that is corrected.
pub fn validity() -> Validity {
    Validity { not_before_ms: 946_684_800_000, ..Validity::ten_years(real::SystemClock.now_ms()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::own_dir;
    use farshore_client::files::trusted_dir;
    use std::fs;
    use std::os::unix::fs::PermissionsExt;
    use std::process::Command;

    fn nodes(regions: usize, each: usize) -> Vec<NewNode> {
        (0..regions * each)
            .map(|i| NewNode {
                name: format!("n{i}").parse().unwrap(),
                region: format!("cloud/r{}", i / each).parse().unwrap(),
                listen: format!("127.0.0.1:{}", 7000 + i),
                advertise: format!("127.0.0.1:{}", 7000 + i),
                http: format!("127.0.0.1:{}", 8000 + i),
                storage: Storage::default(),
            })
            .collect()
    }

    #[test]
    fn first_voters_are_spread_and_odd() {
        assert_eq!(initial_voters(&nodes(3, 2)), [0, 2, 4]);
        assert_eq!(initial_voters(&nodes(5, 3)), [0, 3, 6, 9, 12]);
        assert_eq!(initial_voters(&nodes(4, 2)).len(), 3);
        assert_eq!(initial_voters(&nodes(2, 3)), [0, 1, 3]);
        assert_eq!(initial_voters(&nodes(1, 1)), [0]);
        assert_eq!(initial_voters(&nodes(1, 2)), [0]);
        assert_eq!(interleave_regions(&nodes(3, 2)), [0, 2, 4, 1, 3, 5]);
    }

    #[test]
    fn a_directory_that_another_user_has_put_into_tmp_is_not_used() {
        let tmp = tempfile::tempdir().unwrap();
        let open_to = |mode| fs::set_permissions(tmp.path(), fs::Permissions::from_mode(mode)).unwrap();
        open_to(0o1777);
        let dir = tmp.path().join("restored");
        let inner = tmp.path().join("restored/inner/");
        own_dir(&inner).unwrap();
        if std::os::unix::fs::chown(&dir, Some(1), None).is_err() {
            return farshore_client::testing::skip("only root can give directories away");
        }
        assert!(own_dir(&dir).is_err() && own_dir(&inner).is_err());
        // A directory that an earlier restore gave to its original owner.
        trusted_dir::create(&dir, Some(1)).unwrap();
        assert!(trusted_dir::create(&dir, Some(2)).is_err() && trusted_dir::create(&inner, Some(1)).is_err());
        // A bind mount, as a container has for directories of its host.
        let mounted = Command::new("mount").arg("--bind").args([&dir, &dir]).output();
        if mounted.is_ok_and(|done| done.status.success()) {
            let used = own_dir(&inner);
            assert!(Command::new("umount").arg(&dir).status().unwrap().success());
            used.unwrap();
        }
        open_to(0o755);
        own_dir(&inner).unwrap();
    }

    #[test]
    fn a_written_cluster_reads_back() {
        let dir = tempfile::tempdir().unwrap();
        let nodes = nodes(3, 2);
        let place = |name: &Name| node_dir(dir.path(), name);
        let data = |name: &Name| node_dir(dir.path(), name).join("data");
        let layout = Layout { config_dir: &place, data_dir: &data, extra: "" };
        let ids = write_cluster(dir.path(), &nodes, &layout).unwrap();
        for (node, id) in nodes.iter().zip(&ids) {
            let text = fs::read_to_string(place(&node.name).join("node.toml")).unwrap();
            let config = farshore_node::config::Config::parse(&text).unwrap();
            assert_eq!(config.peers.len(), 5);
            assert!(config.peers.iter().all(|peer| peer.id != *id));
        }
        let profile = fs::read_to_string(dir.path().join("profile.toml")).unwrap();
        assert_eq!(Profile::parse(&profile).unwrap().endpoints.len(), 6);
        let bootstrap_file = nodes.iter().filter(|n| place(&n.name).join(BOOTSTRAP).exists()).count();
        assert_eq!(bootstrap_file, 1, "exactly one node bootstraps the cluster");
        assert_ne!(renew_identity(dir.path(), &nodes[1].name).unwrap(), ids[1]);
    }
}
