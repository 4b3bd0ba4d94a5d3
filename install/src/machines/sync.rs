//! Finds the newest roster, in the catalogue or among its copies, and gives the nodes' machines their copies.

use super::remote::Request;
use super::survey::{Machine, Survey};
use super::{list, route};
use crate::exit::Exit;
use crate::membership::enrolments::own_key_id;
use crate::node::bucket;
use crate::node::enrol::authority;
use crate::node::installed::Installed;
use crate::node::roster::{self, Roster, RosterNode, cluster_of};
use crate::ssh::GivenNode;
use farshore_client::Client;
use farshore_client::local::profile;
use farshore_core::id::ClusterId;
use farshore_core::topology::NodeRecord;
use farshore_proto::pki::order::{generation, key_id};
use farshore_proto::pki::{Authority, pem_blocks};
use farshore_proto::profile::Profile;
use farshore_sdk::files;
use farshore_sdk::provision::directory::UP_FILE;
use farshore_sdk::provision::node_config::NodeConfig;
use std::collections::BTreeSet;
use std::collections::btree_map::Entry;
use std::path::Path;

/// Visits every machine, and returns the newest roster. The given ones must answer. The others may be the reason
/// for the command.
pub(super) async fn gather(dir: &Path, given: &[GivenNode], survey: &mut Survey<'_>) -> Result<Roster, Exit> {
    let mut roster = Roster::load(dir)?;
    for node in given {
        survey.visit(&node.address.login).await?;
    }
    let Some(cluster) = cluster_of(dir) else {
        visit_all(&roster, given, survey).await;
        return Ok(roster);
    };
    let mut client = None;
    // A copy may be needed to reach the catalogue, and either may name further machines.
    loop {
        let own = roster.clone();
        let has_visited = visit_all(&roster, given, survey).await;
        let mut has_changed = false;
        for copy in copies(cluster, survey)? {
            has_changed |= roster.take_newer(copy);
        }
        adopt(dir, &own, &mut roster)?;
        if has_visited || has_changed {
            continue;
        }
        if client.is_none() {
            client = list::pull(dir, &mut roster, survey.global).await?;
            adopt(dir, &own, &mut roster)?;
        }
        if roster.stamp() == own.stamp() {
            break;
        }
    }
    drop_foreign_nodes(&mut roster, cluster, survey);
    if let Some(client) = client {
        drop_revoked(&mut roster, &client).await;
    }
    Ok(roster)
}

/// Returns whether any machine was new.
async fn visit_all(roster: &Roster, given: &[GivenNode], survey: &mut Survey<'_>) -> bool {
    // The recorded address of a given node may no longer answer.
    let found = Vec::from_iter(
        given.iter().filter_map(|node| Some(survey.node_at(&node.address)?.parsed().ok()?.name)),
    );
    let before = survey.machines().count();
    for (_, address) in roster.addresses().filter(|(node, _)| !found.contains(&node.name)) {
        survey.try_visit(&address.login).await;
    }
    survey.machines().count() > before
}

/// The copies of this cluster's roster on the machines. A machine may be part of other clusters too.
pub(super) fn copies(cluster: ClusterId, survey: &Survey<'_>) -> Result<Vec<Roster>, Exit> {
    let mut all = Vec::new();
    for machine in survey.machines() {
        let own = machine.found.rosters.as_ref().and_then(|all| all.get(&cluster.to_string()));
        for text in own.into_iter().chain(&machine.found.roster) {
            let copy = Roster::parse(text).map_err(|why| {
                let advice =
                    "upgrade this program if another operator has a later one, or else delete that file";
                let login = &machine.session.login;
                Exit::failure(format!(
                    "{login}: the copy of {} in /etc/farshore: {why}; {advice}",
                    roster::FILE
                ))
            })?;
            all.extend(is_of(&copy, cluster, machine).then_some(copy));
        }
    }
    Ok(all)
}

/// The oldest copies name no cluster.
fn is_of(copy: &Roster, cluster: ClusterId, machine: &Machine) -> bool {
    let is_own = |node: &Installed| node.parsed().is_ok_and(|config| config.cluster == cluster);
    match copy.cluster() {
        Some(named) => named == cluster.to_string(),
        None => !machine.found.nodes.is_empty() && machine.found.nodes.iter().all(is_own),
    }
}

/// Brings the cluster's directory in line with a roster that has replaced its `own`.
fn adopt(dir: &Path, own: &Roster, roster: &mut Roster) -> Result<(), Exit> {
    if roster.stamp() == own.stamp() {
        return Ok(());
    }
    if roster.trusted != own.trusted
        && let Some(ca_pem) = &roster.trusted
    {
        trust(dir, ca_pem)?;
    }
    if dir.join("profile.toml").exists() {
        set_endpoints(dir, roster)?;
    }
    roster.save(dir)
}

/// A node of another cluster is never ours, although an earlier release could list it. Its settings may then be
/// that cluster's too.
pub(super) fn drop_foreign_nodes(roster: &mut Roster, cluster: ClusterId, survey: &Survey<'_>) {
    let before = roster.nodes.clone();
    roster.nodes.retain_mut(|RosterNode { name, address, .. }| {
        let Some(address) = address else { return true };
        if survey
            .node_at(address)
            .and_then(|node| node.parsed().ok())
            .is_none_or(|its| its.cluster == cluster)
        {
            return true;
        }
        let beside = survey.machine(&address.login).into_iter().flat_map(|machine| &machine.found.nodes);
        let own = beside
            .filter_map(|node| node.parsed().ok())
            .find(|own| own.cluster == cluster && own.name == *name);
        own.map(|own| address.dir = own.data_dir).is_some()
    });
    if roster.list_version == 0 && roster.nodes != before {
        roster.notify = None;
        roster.settings.clear();
        roster.renew_settings_id();
    }
}

/// A client without a grant is no member. Any administrator may have revoked it.
async fn drop_revoked(roster: &mut Roster, client: &Client) {
    let granted = async { client.operator().ok()?.clients().await.ok() }.await.unwrap_or_default();
    let granted = BTreeSet::from_iter(granted.into_iter().map(|known| known.name));
    if !granted.is_empty() {
        roster.clients.retain(|name, _| granted.contains(name));
        roster.sudo_clients.retain(|name| granted.contains(name));
        roster.operators.iter_mut().for_each(|(name, is_current)| *is_current &= granted.contains(name));
    }
}

/// Takes over the CA certificates that another operator has changed. A CA that this operator has just made stays.
fn trust(dir: &Path, listed: &str) -> Result<(), Exit> {
    let mut ca_pem = listed.to_owned();
    if let Ok(own) = authority(dir)
        && Authority::load(listed, &own.ca_key_pem()).is_err()
    {
        let is_new = |block: &&str| {
            key_id(block) == own_key_id(&own) && generation(block) >= generation(listed).max(1)
        };
        let new = pem_blocks(own.ca_cert_pem()).find(is_new).ok_or_else(|| {
            Exit::failure(format!(
                "the cluster no longer trusts the CA in {}. Use its current directory, or ask an operator for \
                 `farshore invite NAME --operator`",
                dir.display()
            ))
        })?;
        ca_pem = format!("{new}\n{listed}");
    }
    files::update(&dir.join("pki/ca.pem"), &ca_pem, false)?;
    let path = dir.join("profile.toml");
    if !path.exists() || dir.join(UP_FILE).exists() {
        return Ok(());
    }
    files::update(&path, &Profile { ca_cert: ca_pem, ..profile(&path)? }.to_toml(), true)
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

/// Commits the roster, and gives it to the nodes' machines. Their nodes learn the operators, and any `members`
/// as their peers.
pub(super) async fn share(
    dir: &Path,
    roster: &mut Roster,
    members: &[NodeRecord],
    survey: &mut Survey<'_>,
) -> Result<(), Exit> {
    let cluster = cluster_of(dir).ok_or_else(|| Exit::failure("pki/ca.pem names no cluster"))?;
    // Without the catalogue, only the copies show that another operator was at work meanwhile.
    survey.refresh().await;
    if copies(cluster, survey)?.iter().any(|copy| copy.stamp() > roster.seen) {
        return Err(list::outdated());
    }
    learn_routes(roster, survey).await;
    let mut reached = Vec::new();
    for known in roster.nodes.iter_mut().filter(|known| !known.is_pending) {
        if let Some(address) = &known.address
            && let Some(node) = survey.node_at(address)
            && node.parsed()?.cluster == cluster
        {
            known.store = bucket::of_config(&node.config)?.as_ref().map(bucket::address);
            reached.push((address.login.clone(), node.clone()));
        }
    }
    list::commit(dir, roster, survey.global).await?;
    for (login, node) in reached {
        let has_place = survey.machine(&login).is_some_and(|machine| has_place_for(cluster, machine));
        let session = survey.session(&login)?;
        if has_place {
            session.ask(Request::SaveRoster(roster.portable().text()?)).await?;
        }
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

/// An earlier release keeps only one copy, which may be another cluster's.
fn has_place_for(cluster: ClusterId, machine: &Machine) -> bool {
    let held = machine.found.roster.as_deref().and_then(|text| Roster::parse(text).ok()?.cluster());
    machine.found.rosters.is_some() || held.is_none_or(|held| held == cluster.to_string())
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
