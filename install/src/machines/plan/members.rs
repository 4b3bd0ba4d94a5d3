//! Finds the nodes that exist, and how each differs from what the command asks for.

use super::options;
use crate::exit::Exit;
use crate::machines::survey::Survey;
use crate::node::bucket::{self, Keys};
use crate::node::installed::Installed;
use crate::node::roster::Roster;
use crate::ssh::{GivenNode, NodeAddress};
use farshore_client::local::profile;
use farshore_core::id::NodeId;
use farshore_core::topology::Name;
use farshore_node::config::Config;
use farshore_sdk::provision::node_config::NodeConfig;
use std::path::Path;

/// A node of this cluster that is on its machine.
pub(in crate::machines) struct Member {
    pub id: NodeId,
    pub address: NodeAddress,
    pub installed: Installed,
    pub config: Config,
    /// Its `node.toml` with the cluster's settings and the given options.
    pub wanted: String,
    pub wanted_config: Config,
    pub new_keys: Option<Keys>,
    /// Whether a running node must restart for those, or for an upgrade.
    pub needs_restart: bool,
    /// Whether the command names it.
    pub is_given: bool,
}

impl Member {
    /// Where others are to reach it.
    pub(crate) fn advertise(&self) -> &str {
        options::advertised(&self.wanted_config)
    }

    pub(crate) fn has_moved(&self) -> bool {
        self.advertise() != options::advertised(&self.config)
    }

    /// Whether its bucket gets other options or keys.
    pub(crate) fn changes_bucket(&self) -> bool {
        self.new_keys.is_some()
            || bucket::of_config(&self.wanted).ok() != bucket::of_config(&self.installed.config).ok()
    }
}

fn addresses<'a>(
    roster: &'a Roster,
    given: &'a [GivenNode],
) -> impl Iterator<Item = (&'a NodeAddress, Option<&'a GivenNode>)> {
    given
        .iter()
        .map(|node| (&node.address, Some(node)))
        .chain(roster.addresses().map(|(_, address)| (address, None)))
}

/// Refuses to touch a node of another cluster.
pub(super) fn check_cluster(
    dir: &Path,
    roster: &Roster,
    given: &[GivenNode],
    survey: &Survey<'_>,
) -> Result<(), Exit> {
    let path = dir.join("profile.toml");
    let cluster = path.exists().then(|| profile(&path)).transpose()?.map(|own| own.cluster);
    for (address, _) in addresses(roster, given) {
        let config = survey.node_at(address).map(Installed::parsed).transpose()?;
        if let Some(Config { name, .. }) = config.filter(|config| Some(config.cluster) != cluster) {
            return Err(Exit::failure(format!(
                "{address} is node {name} of a cluster that is not the one in {}. Name that cluster's directory \
                 with --dir, ask its operator for `farshore invite NAME --operator`, or add --recover if it is lost",
                dir.display()
            )));
        }
    }
    Ok(())
}

/// The nodes at the given and the known addresses.
pub(super) fn find(
    roster: &Roster,
    given: &[GivenNode],
    survey: &Survey<'_>,
    is_stray: &dyn Fn(&Name) -> bool,
) -> Result<Vec<Member>, Exit> {
    let mut members = Vec::<Member>::new();
    for (address, given) in addresses(roster, given) {
        let Some(installed) = survey.node_at(address) else { continue };
        let id = installed.id()?;
        if !is_stray(&installed.parsed()?.name) && members.iter().all(|known| known.id != id) {
            members.push(compare(installed.clone(), address, given, roster, survey)?);
        }
    }
    tell_of_moves(&mut members).map(|()| members)
}

fn compare(
    installed: Installed,
    address: &NodeAddress,
    given: Option<&GivenNode>,
    roster: &Roster,
    survey: &Survey<'_>,
) -> Result<Member, Exit> {
    let config = installed.parsed()?;
    let mut wanted = NodeConfig::parse(&installed.config)?;
    let mut new_keys = None;
    // A node without its data can only be replaced, and the options are then those of its successor.
    if let Some(given) = given
        && installed.has_data
    {
        let host = given.host.clone().or(moved_host(&config, address, roster, survey));
        new_keys = options::apply(&GivenNode { host, ..given.clone() }, &mut wanted)?;
    }
    roster.configure(&mut wanted)?;
    let mut member = Member {
        id: installed.id()?,
        address: address.clone(),
        new_keys: new_keys.filter(|keys| Some(keys) != installed.keys.as_ref()),
        needs_restart: survey.is_upgrade
            || installed.is_restart_due
            || differ(&wanted.to_string(), &installed.config)?,
        wanted_config: wanted.check()?,
        wanted: wanted.to_string(),
        is_given: given.is_some(),
        installed,
        config,
    };
    member.needs_restart |= member.changes_bucket();
    Ok(member)
}

/// A node that others reach under the host of its login follows that login to another host.
fn moved_host(
    config: &Config,
    address: &NodeAddress,
    roster: &Roster,
    survey: &Survey<'_>,
) -> Option<String> {
    let (_, old) = roster.addresses().find(|(known, _)| known.name == config.name)?;
    let (host, _) = options::advertised(config).rsplit_once(':')?;
    let new = survey.machine(&address.login)?.host.clone();
    (roster.routes.get(&old.login).unwrap_or(&old.login).host == host).then_some(new)
}

/// Without a leader, nodes find each other only through their configurations.
fn tell_of_moves(members: &mut [Member]) -> Result<(), Exit> {
    let moved = Vec::from_iter(
        members.iter().filter(|one| one.has_moved()).map(|one| (one.id, one.advertise().to_owned())),
    );
    if !moved.is_empty() {
        for member in members.iter_mut() {
            let stayed = member.config.peers.iter().filter(|peer| moved.iter().all(|(id, _)| *id != peer.id));
            let peers = stayed.map(|peer| (peer.id, peer.addr.clone())).chain(moved.clone());
            let mut wanted = NodeConfig::parse(&member.wanted)?;
            wanted.set_peers(&Vec::from_iter(peers.filter(|(id, _)| *id != member.id)));
            member.wanted = wanted.to_string();
        }
    }
    Ok(())
}

/// Whether two configurations differ in more than notifications and administrators, which need no restart.
fn differ(one: &str, other: &str) -> Result<bool, Exit> {
    let parse = |text| {
        Config::parse(text).map(|config| Config { admins: Vec::new(), ..config }).map_err(Exit::failure)
    };
    Ok(parse(one)? != parse(other)?)
}
