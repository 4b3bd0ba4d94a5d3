//! Exchanges the roster with the nodes' machines, through which operators learn of each other's changes.

use super::remote::Request;
use super::route;
use super::survey::Survey;
use crate::exit::Exit;
use crate::node::bucket;
use crate::node::roster::{self, Roster};
use crate::ssh::{GivenNode, Login};
use farshore_client::local::profile;
use farshore_core::id::ClusterId;
use farshore_core::topology::NodeRecord;
use farshore_proto::pki::{Authority, cluster_of_authority};
use farshore_proto::profile::Profile;
use farshore_sdk::__private::NodeConfig;
use farshore_sdk::files::{self, read_pem};
use farshore_sdk::provision::directory::UP_FILE;
use std::collections::btree_map::Entry;
use std::path::Path;

/// Visits every machine, and returns the newest roster. The given ones must answer. The others may be the reason
/// for the command.
pub(super) async fn gather(dir: &Path, given: &[GivenNode], survey: &mut Survey<'_>) -> Result<Roster, Exit> {
    let mut roster = Roster::load(dir)?;
    for node in given {
        survey.visit(&node.address.login).await?;
    }
    // The recorded address of a given node may no longer answer.
    let found = Vec::from_iter(
        given.iter().filter_map(|node| Some(survey.node_at(&node.address)?.parsed().ok()?.name)),
    );
    loop {
        merge_copies(dir, &mut roster, survey)?;
        let others = roster.addresses().filter(|(node, _)| !found.contains(&node.name));
        let is_untried =
            |login: &Login| survey.machine(login).is_none() && !survey.failures.contains_key(login);
        let Some(next) = others.map(|(_, address)| address.login.clone()).find(is_untried) else { break };
        survey.try_visit(&next).await;
    }
    Ok(roster)
}

fn cluster_of(dir: &Path) -> Option<ClusterId> {
    cluster_of_authority(&read_pem(&dir.join("pki/ca.pem")).ok()?).ok()
}

fn merge_copies(dir: &Path, roster: &mut Roster, survey: &Survey<'_>) -> Result<(), Exit> {
    let Some(cluster) = cluster_of(dir) else { return Ok(()) };
    let trusted = roster.trusted.clone();
    let mut has_changed = false;
    for machine in survey.machines() {
        let bad = |why| {
            let advice = "upgrade this program if another operator has a later one, or else delete that file";
            Exit::failure(format!(
                "{}: /etc/farshore/{}: {why}; {advice}",
                machine.session.login,
                roster::FILE
            ))
        };
        let Some(copy) = machine.found.roster.as_deref().map(Roster::parse).transpose().map_err(bad)? else {
            continue;
        };
        // The machine may have been part of another cluster.
        if copy.trusted.as_deref().map(cluster_of_authority) == Some(Ok(cluster)) {
            has_changed |= roster.merge(&copy, false);
        }
    }
    if has_changed && !dir.join(UP_FILE).exists() && dir.join("profile.toml").exists() {
        roster.trusted.iter().filter(|_| roster.trusted != trusted).try_for_each(|pem| trust(dir, pem))?;
        set_endpoints(dir, roster)?;
        roster.save(dir)?;
    }
    Ok(())
}

/// Takes over the CA certificates that another operator has changed.
fn trust(dir: &Path, ca_pem: &str) -> Result<(), Exit> {
    if read_pem(&dir.join("pki/ca.key")).is_ok_and(|key| Authority::load(ca_pem, &key).is_err()) {
        return Err(Exit::failure(format!(
            "the cluster no longer trusts the CA in {}. Use its current directory, or ask an operator for \
             `farshore invite NAME --operator`",
            dir.display()
        )));
    }
    let path = dir.join("profile.toml");
    files::update(&dir.join("pki/ca.pem"), ca_pem, false)?;
    files::update(&path, &Profile { ca_cert: ca_pem.into(), ..profile(&path)? }.to_toml(), true)
}

/// Gives the operator's profile the nodes of the roster.
pub(super) fn set_endpoints(dir: &Path, roster: &Roster) -> Result<(), Exit> {
    let path = dir.join("profile.toml");
    let nodes = roster.nodes.iter().filter(|node| !node.is_pending || !roster.is_founded);
    match Vec::from_iter(nodes.map(|node| node.advertise.clone())) {
        endpoints if endpoints.is_empty() || dir.join(UP_FILE).exists() => Ok(()),
        endpoints => files::update(&path, &Profile { endpoints, ..profile(&path)? }.to_toml(), true),
    }
}

/// Saves the roster, and gives it to the nodes' machines. Their nodes learn the operators, and any `members`
/// as their peers.
pub(super) async fn share(
    dir: &Path,
    roster: &mut Roster,
    members: &[NodeRecord],
    survey: &mut Survey<'_>,
) -> Result<(), Exit> {
    roster.trusted = Some(read_pem(&dir.join("pki/ca.pem"))?);
    // Another operator may have been at work meanwhile.
    survey.refresh().await;
    merge_copies(dir, roster, survey)?;
    learn_routes(roster, survey).await;
    let cluster = cluster_of(dir);
    let mut reached = Vec::new();
    for known in roster.nodes.iter_mut().filter(|known| !known.is_pending) {
        if let Some(address) = &known.address
            && let Some(node) = survey.node_at(address)
            && Some(node.parsed()?.cluster) == cluster
        {
            known.store = bucket::of_config(&node.config)?.as_ref().map(bucket::address);
            reached.push((address.login.clone(), node.clone()));
        }
    }
    roster.save(dir)?;
    for (login, node) in reached {
        let session = survey.session(&login)?;
        session.ask(Request::SaveRoster(roster.portable().text()?)).await?;
        let mut config = NodeConfig::parse(&node.config)?;
        config.change_admins(&roster.operators);
        if !members.is_empty() {
            let own = node.id()?;
            let known = node.parsed()?.peers;
            let addr = |peer: &NodeRecord| {
                known.iter().find(|seed| seed.id == peer.id).map_or(&peer.addr, |seed| &seed.addr).clone()
            };
            config.set_peers(&Vec::from_iter(
                members.iter().filter(|peer| peer.id != own).map(|peer| (peer.id, addr(peer))),
            ));
        }
        if config.check()? != node.parsed()? {
            session
                .ask(Request::Update { dir: node.dir, files: vec![("node.toml".into(), config.to_string())] })
                .await?;
        }
    }
    Ok(())
}

/// A known route is replaced only by one that has just worked, because its alias may be gone.
async fn learn_routes(roster: &mut Roster, survey: &Survey<'_>) {
    let logins = roster.logins();
    roster.routes.retain(|login, _| logins.contains(login) && survey.machine(login).is_none());
    for login in logins {
        if let Entry::Vacant(entry) = roster.routes.entry(login.clone()) {
            entry.insert(route::resolve(&login).await);
        }
    }
}
