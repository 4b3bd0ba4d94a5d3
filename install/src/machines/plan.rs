//! Decides what `setup` does on each machine, and refuses what cannot work before anything is changed.

mod connections;
mod describe;
mod members;
mod new_nodes;
mod options;

pub(super) use members::Member;
pub(super) use new_nodes::Addition;

use super::strays::{self, Stray};
use super::survey::Survey;
use super::{connect, trust};
use crate::exit::Exit;
use crate::node::installed::Installed;
use crate::node::roster::Roster;
use crate::ssh::{GivenNode, Login, NodeAddress};
use farshore_client::Client;
use farshore_core::id::NodeId;
use farshore_core::topology::{Name, NodeRecord, NodeState};
use farshore_sdk::provision::directory::UP_FILE;
use farshore_sdk::provision::node_config::NodeConfig;
use std::path::Path;
use std::time::Duration;
use tokio::time::timeout;

/// How long a cluster with stopped or moved nodes gets to show that it has a quorum.
const QUORUM_WAIT: Duration = Duration::from_secs(15);

#[derive(Default)]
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
    pub strays: Vec<Stray>,
    /// The clients that an upgrade covers.
    pub clients: Vec<String>,
}

impl Plan {
    pub(crate) async fn new(
        dir: &Path,
        roster: &Roster,
        given: &[GivenNode],
        remove: &[String],
        survey: &mut Survey<'_>,
        client: Option<&Client>,
    ) -> Result<Self, Exit> {
        let all = match client {
            Some(client) => {
                strays::await_admission(roster, survey).await;
                client.topology().await?.nodes
            }
            None => Vec::new(),
        };
        members::check_cluster(dir, roster, given, survey)?;
        let strays = strays::find(roster, &all, given, remove, survey)?;
        // The cluster does not know these names and labels.
        let is_of_stray = |text: &&String| {
            let mut known =
                roster.nodes.iter().filter(|node| strays.iter().any(|stray| stray.name == node.name));
            known.any(|node| {
                node.name.as_str() == *text
                    || (node.label.as_str() == *text && all.iter().all(|other| other.region != node.label))
            })
        };
        let has_removals = !remove.is_empty();
        let remove = &Vec::from_iter(remove.iter().filter(|text| !is_of_stray(text)).cloned());
        let found =
            members::find(roster, given, survey, &|name| strays.iter().any(|stray| stray.name == *name))?;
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
        let clients =
            Vec::from_iter(roster.clients.keys().filter(|_| survey.is_upgrade).map(ToString::to_string));
        let mut plan = Plan {
            members,
            additions: Vec::new(),
            removals,
            leavers,
            nodes,
            template,
            voids_sheet,
            strays,
            clients,
        };
        new_nodes::plan(&mut plan, given, &all, roster, survey).await?;
        connections::check(&plan, survey).await?;
        plan.voids_sheet &= plan.changes_nodes() || plan.members.iter().any(Member::has_moved);
        let only_takes_back = given.is_empty() && has_removals;
        if !roster.is_founded
            && !only_takes_back
            && !survey.is_upgrade
            && plan.additions.iter().filter(|new| new.capacity > 0).count() < 2
        {
            return Err(Exit::failure(
                "a cluster needs two nodes that store data, and three machines to go on when one is lost; name them all",
            ));
        }
        plan.check(dir, survey).map(|()| plan)
    }

    /// The nodes that must start before the cluster can be asked: the stopped ones, and those that have moved.
    pub(crate) async fn without_quorum(
        dir: &Path,
        roster: &Roster,
        given: &[GivenNode],
        survey: &mut Survey<'_>,
    ) -> Result<Option<Self>, Exit> {
        members::check_cluster(dir, roster, given, survey)?;
        let is_pending = |name: &Name| {
            !roster.is_founded || roster.nodes.iter().any(|node| node.name == *name && node.is_pending)
        };
        let mut members = members::find(roster, given, survey, &is_pending)?;
        // The others must learn the new addresses.
        let is_any_moved = members.iter().any(Member::has_moved);
        members.retain(|member| {
            member.installed.has_data
                && (is_any_moved || !member.installed.is_active || member.installed.is_restart_due)
        });
        let status = async { connect(dir, survey.global).await.ok()?.status().await.ok() };
        if members.is_empty()
            || matches!(timeout(QUORUM_WAIT, status).await, Ok(Some(status)) if !status.stale)
        {
            return Ok(None);
        }
        members.iter_mut().for_each(|member| member.needs_restart = true);
        let plan = Plan { members, ..Plan::default() };
        connections::check(&plan, survey).await?;
        plan.check(dir, survey).map(|()| Some(plan))
    }

    /// The nodes on a machine that make way for new ones.
    fn displaced_on(&self, login: &Login) -> Vec<&Installed> {
        let leavers = self.leavers.iter().filter(|old| self.is_replaced_on(old, login));
        let strays = self.strays.iter().filter(|stray| stray.address.login == *login);
        leavers.map(|old| &old.installed).chain(strays.filter_map(|stray| stray.installed.as_ref())).collect()
    }

    fn changes_nodes(&self) -> bool {
        !self.additions.is_empty() || !self.removals.is_empty()
    }

    /// Whether a node that leaves is down, and makes way for a new one on its machine. That gets its port.
    pub(crate) fn is_replaced_on(&self, old: &Member, login: &Login) -> bool {
        old.address.login == *login
            && !self.nodes.iter().any(|node| {
                node.id == old.id && node.state.answers() && old.installed.is_active && old.installed.has_data
            })
    }

    fn check(&self, dir: &Path, survey: &Survey<'_>) -> Result<(), Exit> {
        if survey.is_upgrade && self.members.is_empty() {
            return Err(Exit::failure(
                "no node to upgrade is known; name each once, as in aws/eu=node://USER@HOST/var/lib/farshore",
            ));
        }
        for member in &self.members {
            trust::check_current(dir, &member.installed, &member.address)?;
            let is_up = self.nodes.iter().any(|node| node.id == member.id && node.state == NodeState::Up);
            if is_up && !member.installed.is_active && member.needs_restart {
                let name = &member.config.name;
                let unit = crate::node::systemd::Unit::of(&member.installed.dir);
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
