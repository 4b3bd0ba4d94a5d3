//! Regains the control of a running cluster whose directory is lost, with SSH alone.
//!
//! The machines get a new CA to trust beside the old one. They keep their certificates, so nothing stops.

use super::confirm;
use super::remote::Request;
use super::survey::Survey;
use super::sync;
use super::trust::{Holders, is_signed_by};
use crate::args::{Global, MachinesArgs};
use crate::exit::{self, Exit};
use crate::membership::enrolments::own_key_id;
use crate::node::enrol::authority;
use crate::node::installed::Installed;
use crate::node::roster::{Roster, RosterNode};
use crate::output::terminal::print_info;
use crate::ssh::GivenNode;
use farshore_client::local::profile;
use farshore_core::id::ClusterId;
use farshore_proto::pki::order::{generation, key_id, newest_authority};
use farshore_proto::pki::pem_blocks;
use farshore_proto::profile::Profile;
use farshore_sdk::files;
use farshore_sdk::provision::setup::{self, OPERATOR};
use std::collections::BTreeMap;
use std::path::Path;

pub(super) const NO_QUORUM: &str = "this computer has its profile again, but the cluster has no quorum.
Next: start the other nodes if you can, and repeat this command. If they are lost, follow docs/cluster/lost-quorum.md.
Meanwhile, `farshore --stale -r NAME restore --all --target DIRECTORY` reads what the surviving nodes hold.";

/// Also returns the names of the machines that SSH has missed, although they may be alive.
pub(super) async fn run<'a>(
    dir: &Path,
    given: &[GivenNode],
    mut survey: Survey<'a>,
    flags: &MachinesArgs,
    global: &Global,
) -> Result<(Survey<'a>, Vec<String>), Exit> {
    for node in given {
        survey.try_visit(&node.address.login).await;
    }
    let found =
        Vec::from_iter(given.iter().filter_map(|node| Some((node, survey.node_at(&node.address)?.clone()))));
    let none = || {
        Exit::code(exit::UNAVAILABLE, "none of the given machines has answered with a node in that directory")
    };
    let config = found.first().ok_or_else(none)?.1.parsed()?;
    let cluster = config.cluster;
    let own = dir.join("profile.toml");
    if found.iter().any(|(_, node)| node.parsed().is_ok_and(|other| other.cluster != cluster)) {
        return Err(Exit::failure("the given nodes belong to different clusters"));
    }
    if own.exists() && profile(&own)?.cluster != cluster {
        return Err(Exit::failure(format!(
            "{} holds another cluster; give a new directory with --dir",
            dir.display()
        )));
    }
    let mut roster = gather_roster(dir, cluster, &found, &mut survey).await?;
    let logins = Vec::from_iter(roster.logins().iter().map(ToString::to_string)).join(", ");
    print_info(global, &format!("Plan\n  make a new CA, and have it trusted beside the old one on {logins}"));
    confirm(flags).await?;
    files::own_dir(dir)?;
    write_authority(dir, cluster, &roster, &survey)?;
    if !own.exists() || !is_signed_by(&authority(dir)?, &profile(&own)?.cert) {
        let admin =
            roster.any_operator().unwrap_or(config.admins.first().map_or(OPERATOR, |name| name.as_str()));
        let endpoints = roster.nodes.iter().map(|node| node.advertise.clone()).collect();
        setup::write_profile(dir, &authority(dir)?, admin, endpoints)?;
    }
    files::update(
        &own,
        &Profile { ca_cert: authority(dir)?.ca_cert_pem().into(), ..profile(&own)? }.to_toml(),
        true,
    )?;
    roster.count_change();
    roster.save(dir)?;
    // The catalogue answers only once the nodes trust the new CA, and may then name further machines.
    let mut holders = loop {
        let mut holders = Holders::reach_with(survey, roster.clone(), cluster.to_string()).await;
        holders.check_current(dir)?;
        holders.distribute(dir, None).await?;
        holders.roster = Box::pin(sync::gather(dir, &[], &mut holders.survey)).await?;
        if holders.roster.logins() == roster.logins() {
            break holders;
        }
        roster = holders.roster.clone();
        survey = holders.survey;
        survey.refresh().await;
    };
    holders.share(dir).await?;
    print_info(
        global,
        "Machines that joined with a code do not trust the new CA. Invite them again before you add a node.\n\
         The old CA works until you finish the rotation; see docs/cluster/certificates.md.",
    );
    let mut missed = holders.missed.clone();
    let mut survey = holders.survey;
    // A node is lost if its port is closed too. Nothing tells that of a client.
    for node in &roster.nodes {
        if let Some(at) = missed.iter().position(|name| name == node.name.as_str())
            && let Some(session) = survey.sessions().next()
            && session.ask(Request::Dial(node.advertise.clone())).await.is_err()
        {
            missed.remove(at);
        }
    }
    Ok((survey, missed))
}

/// The error of a recovery that has missed these machines.
pub(super) fn incomplete(names: &[String]) -> Option<Exit> {
    let advice = "Make them reachable, and repeat this command. For a client that is lost, run \
                  `farshore cluster offboard NAME`, or invite its replacement";
    let text =
        format!("SSH has not reached {}, which may be alive without the new CA. {advice}", names.join(", "));
    (!names.is_empty()).then(|| Exit::code(exit::UNAVAILABLE, text))
}

/// Gives the directory the CAs that the nodes trust, and the key of a newer one. An interrupted recovery has that
/// already.
fn write_authority(dir: &Path, cluster: ClusterId, roster: &Roster, survey: &Survey<'_>) -> Result<(), Exit> {
    let nodes = roster.addresses().filter_map(|(_, address)| survey.node_at(address));
    let mut trusted =
        BTreeMap::from_iter(nodes.flat_map(|node| pem_blocks(&node.ca_pem)).map(|pem| (key_id(pem), pem)));
    let own = authority(dir).ok().filter(|own| own.cluster() == cluster);
    let own =
        own.as_ref().and_then(|own| pem_blocks(own.ca_cert_pem()).find(|pem| key_id(pem) == own_key_id(own)));
    let join = |all: &BTreeMap<_, &str>| String::from_iter(all.values().flat_map(|pem| [*pem, "\n"]));
    let all = join(&trusted);
    if let Some(own) = own
        && (trusted.remove(&key_id(own)).is_some() || generation(own) > generation(&all))
        && let with_own = format!("{own}\n{}", join(&trusted))
        && newest_authority(&with_own) == Some(own)
    {
        return files::update(&dir.join("pki/ca.pem"), &with_own, false);
    }
    setup::write_authority(dir, cluster, &all).map(drop)
}

/// The newest copy on the machines, with the addresses that were given.
async fn gather_roster(
    dir: &Path,
    cluster: ClusterId,
    found: &[(&GivenNode, Installed)],
    survey: &mut Survey<'_>,
) -> Result<Roster, Exit> {
    let mut roster = Roster::load(dir)?;
    for copy in sync::copies(cluster, survey)? {
        roster.take_newer(copy);
    }
    for (given, node) in found {
        let config = node.parsed()?;
        let advertise = config.advertise.unwrap_or(config.listen);
        let address = Some(given.address.clone());
        roster.put(RosterNode { address, ..RosterNode::new(config.name, config.region, advertise) });
    }
    for (_, address) in roster.addresses() {
        survey.try_visit(&address.login).await;
    }
    sync::drop_foreign_nodes(&mut roster, cluster, survey);
    roster.is_founded = true;
    Ok(roster)
}
