//! Decides what `setup` does on each machine, and refuses what cannot work before anything is changed.

mod describe;
mod new_nodes;

pub(super) use new_nodes::Addition;

use super::survey::Survey;
use super::trust;
use crate::exit::Exit;
use crate::node::installed::Installed;
use crate::node::roster::Roster;
use crate::ssh::{GivenNode, Login, NodeAddress};
use farshore_client::Client;
use farshore_client::local::profile;
use farshore_core::id::{ClusterId, NodeId};
use farshore_core::topology::{NodeRecord, NodeState};
use farshore_node::config::Config;
use farshore_sdk::__private::NodeConfig;
use farshore_sdk::provision::directory::UP_FILE;
use std::path::Path;

/// A node of this cluster that is on its machine.
pub(super) struct Member {
    pub id: NodeId,
    pub address: NodeAddress,
    pub installed: Installed,
    pub config: Config,
    /// Its `node.toml` with the cluster's settings.
    pub wanted: String,
    /// Whether a running node must restart for that, or for an upgrade.
    pub needs_restart: bool,
    /// Whether the command names it.
    pub is_given: bool,
}

pub(super) struct Plan {
    /// The members that stay.
    pub members: Vec<Member>,
    pub additions: Vec<Addition>,
    pub removals: Vec<NodeRecord>,
    /// The members that leave, or have left.
    pub leavers: Vec<Member>,
    /// The cluster's nodes, without the retired ones.
    pub nodes: Vec<NodeRecord>,
    /// Has the settings that all nodes share.
    pub template: Option<NodeConfig>,
    pub voids_sheet: bool,
}

impl Plan {
    pub async fn new(
        dir: &Path,
        roster: &Roster,
        given: &[GivenNode],
        remove: &[String],
        survey: &mut Survey<'_>,
        client: Option<&Client>,
    ) -> Result<Self, Exit> {
        let all = match client {
            Some(client) => client.topology().await?.nodes,
            None => Vec::new(),
        };
        let found = find_members(dir, roster, given, survey)?;
        let is_retired = |id| all.iter().any(|node| node.id == id && node.state == NodeState::Retired);
        let is_intact =
            |member: &&Member| member.installed.has_data || all.iter().all(|node| node.id != member.id);
        let is_given = |member: &&Member| member.is_given;
        let kept = Vec::from_iter(found.iter().filter(is_intact).filter(is_given).map(|member| member.id));
        // The nodes of stores on this machine are not this command's to remove.
        let is_machine = |node: &&NodeRecord| {
            !dir.join(UP_FILE).exists() || roster.nodes.iter().any(|known| known.name == node.name)
        };
        let removals =
            choose_removals(&Vec::from_iter(all.iter().filter(is_machine).cloned()), remove, &kept)?;
        let leaves = |id| is_retired(id) || removals.iter().any(|node| node.id == id);
        if let Some(member) =
            found.iter().filter(is_given).find(|member| !is_intact(member) && !leaves(member.id))
        {
            return Err(missing_node(
                &member.address,
                member.config.name.as_str(),
                "its data directory is empty",
            ));
        }
        let (leavers, members): (Vec<_>, Vec<_>) = found.into_iter().partition(|member| leaves(member.id));
        let template = match members.first() {
            Some(member) => Some(NodeConfig::parse(&member.wanted)?),
            None => NodeConfig::of_any_node(dir)?,
        };
        let nodes = Vec::from_iter(all.iter().filter(|node| node.state != NodeState::Retired).cloned());
        let voids_sheet = dir.join(crate::local::sheet::FILE).exists();
        let mut plan =
            Plan { members, additions: Vec::new(), removals, leavers, nodes, template, voids_sheet };
        new_nodes::plan(&mut plan, given, &all, roster, survey).await?;
        plan.voids_sheet &= plan.changes_nodes();
        plan.check(dir, roster, survey).map(|()| plan)
    }

    pub fn changes_nodes(&self) -> bool {
        !self.additions.is_empty() || !self.removals.is_empty()
    }

    /// Whether a node that leaves is down, and makes way for a new one on its machine. That gets its port.
    pub fn is_replaced_on(&self, old: &Member, login: &Login) -> bool {
        old.address.login == *login
            && !self.nodes.iter().any(|node| {
                node.id == old.id && node.state.answers() && old.installed.is_active && old.installed.has_data
            })
    }

    fn check(&self, dir: &Path, roster: &Roster, survey: &Survey<'_>) -> Result<(), Exit> {
        if survey.is_upgrade && self.members.is_empty() {
            return Err(Exit::failure(
                "no node to upgrade is known; name each once, as in aws/eu=node://root@HOST/var/lib/farshore",
            ));
        }
        if !roster.is_founded
            && self.members.len() + self.additions.iter().filter(|new| new.capacity > 0).count() < 2
        {
            return Err(Exit::failure(
                "a cluster needs two nodes that store data, and three machines to go on when one is lost",
            ));
        }
        for member in &self.members {
            trust::check_current(dir, &member.installed, &member.address)?;
            let is_up = self.nodes.iter().any(|node| node.id == member.id && node.state == NodeState::Up);
            if is_up && !member.installed.is_active && member.needs_restart {
                let (name, unit) =
                    (&member.config.name, crate::node::systemd::Unit::of(&member.installed.dir));
                return Err(Exit::failure(format!(
                    "node {name} counts as up, but not through {unit}, which would restart it"
                )));
            }
        }
        // A program without `farshore remote` does not know today's configuration either.
        let changed = self.members.iter().filter(|member| member.wanted != member.installed.config);
        let changed =
            changed.map(|member| &member.address).chain(self.additions.iter().map(|new| &new.address));
        for machine in changed.filter_map(|address| survey.machine(&address.login)) {
            if machine.session.is_staged && !machine.found.nodes.is_empty() && !survey.is_upgrade {
                let login = &machine.session.login;
                return Err(Exit::failure(format!(
                    "{login} runs an earlier release of Farshore; add --upgrade"
                )));
            }
        }
        Ok(())
    }
}

fn missing_node(address: &NodeAddress, name: &str, cause: &str) -> Exit {
    Exit::failure(format!(
        "node {name} is not at {address}: {cause}. If a disk is not mounted, mount it. If the node is lost, add \
         --remove {name}, and a new one takes its place"
    ))
}

/// The nodes at the given and the known addresses.
fn find_members(
    dir: &Path,
    roster: &Roster,
    given: &[GivenNode],
    survey: &Survey<'_>,
) -> Result<Vec<Member>, Exit> {
    let path = dir.join("profile.toml");
    let cluster: Option<ClusterId> =
        path.exists().then(|| profile(&path)).transpose()?.map(|own| own.cluster);
    let given = given.iter().map(|node| (&node.address, Some(&node.label)));
    let mut members = Vec::<Member>::new();
    for (address, label) in given.chain(roster.addresses().map(|(_, address)| (address, None))) {
        let Some(installed) = survey.node_at(address).cloned() else { continue };
        let (id, config) = (installed.id()?, installed.parsed()?);
        if Some(config.cluster) != cluster {
            return Err(Exit::failure(format!(
                "{address} is node {} of a cluster that is not the one in {}. Name that cluster's directory with \
                 --dir, or add --recover if it is lost",
                config.name,
                dir.display()
            )));
        }
        if let Some(label) = label.filter(|label| **label != config.region && installed.has_data) {
            return Err(Exit::failure(format!(
                "{address} is node {} of {}, not of {label}",
                config.name, config.region
            )));
        }
        let mut wanted = NodeConfig::parse(&installed.config)?;
        roster.configure(&mut wanted)?;
        let needs_restart = survey.is_upgrade || differ(&wanted.to_string(), &installed.config)?;
        if members.iter().all(|known| known.id != id) {
            let (address, wanted) = (address.clone(), wanted.to_string());
            members.push(Member {
                id,
                address,
                installed,
                config,
                wanted,
                needs_restart,
                is_given: label.is_some(),
            });
        }
    }
    Ok(members)
}

/// Whether two configurations differ in more than their notifications, which need no restart.
fn differ(one: &str, other: &str) -> Result<bool, Exit> {
    let parse = |text| Config::parse_with_options(text).map_err(Exit::failure);
    Ok(parse(one)? != parse(other)?)
}

/// The nodes that `--remove` names. A label leaves out the nodes to be `kept`, so that a command which replaces
/// a machine can be repeated.
fn choose_removals(
    nodes: &[NodeRecord],
    remove: &[String],
    kept: &[NodeId],
) -> Result<Vec<NodeRecord>, Exit> {
    let is_named = |node: &NodeRecord, text: &str| [node.name.as_str(), node.region.as_str()].contains(&text);
    if let Some(text) = remove.iter().find(|text| !nodes.iter().any(|node| is_named(node, text))) {
        return Err(Exit::failure(format!(
            "--remove {text}: no node has that name or label; see farshore cluster nodes"
        )));
    }
    let members = || nodes.iter().filter(|node| node.state != NodeState::Retired);
    if let Some(node) =
        members().find(|node| kept.contains(&node.id) && remove.contains(&node.name.to_string()))
    {
        return Err(Exit::failure(format!(
            "node {} is both given and to be removed; give its successor another directory",
            node.name
        )));
    }
    Ok(members()
        .filter(|node| !kept.contains(&node.id) && remove.iter().any(|text| is_named(node, text)))
        .cloned()
        .collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::topology::hypothetical_node;

    #[test]
    fn a_label_never_removes_the_replacement() {
        let node = |at, state| NodeRecord { state, ..hypothetical_node(at, "home/cellar").unwrap() };
        let removed = |old, text: &str| {
            let nodes = [node(0, old), node(1, NodeState::Up)];
            let chosen = choose_removals(&nodes, &[text.into()], &[nodes[1].id]).ok()?;
            Some(Vec::from_iter(chosen.iter().map(|node| node.name.to_string())).join(" "))
        };
        assert_eq!(removed(NodeState::Down, "home/cellar").unwrap(), "new1");
        assert_eq!(removed(NodeState::Retired, "home/cellar").unwrap(), "");
        assert_eq!(removed(NodeState::Retired, "new1").unwrap(), "");
        assert_eq!([removed(NodeState::Down, "new2"), removed(NodeState::Down, "home/celar")], [None, None]);
    }
}
