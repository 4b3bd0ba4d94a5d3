//! Regains the control of a running cluster whose directory is lost, with SSH alone.
//!
//! The machines get a new CA to trust beside the old one. They keep their certificates, so nothing stops.

use super::confirm;
use super::remote::Request;
use super::survey::Survey;
use super::trust::Holders;
use crate::args::{Global, MachinesArgs};
use crate::exit::{self, Exit};
use crate::node::enrol::authority;
use crate::node::installed::Installed;
use crate::node::roster::{Roster, RosterNode};
use crate::output::terminal::print_info;
use crate::ssh::GivenNode;
use farshore_client::local::profile;
use farshore_proto::pki::pem_blocks;
use farshore_sdk::files;
use farshore_sdk::provision::setup::{self, OPERATOR};
use std::collections::BTreeSet;
use std::path::Path;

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
    let mut roster = gather_roster(dir, &found, &survey)?;
    let logins = Vec::from_iter(roster.logins().iter().map(ToString::to_string)).join(", ");
    print_info(global, &format!("Plan\n  make a new CA, and have it trusted beside the old one on {logins}"));
    confirm(flags).await?;
    files::own_dir(dir)?;
    roster.save(dir)?;
    // An interrupted recovery has its CA already.
    if !own.exists() || authority(dir).is_err() {
        let old = BTreeSet::from_iter(found.iter().flat_map(|(_, node)| pem_blocks(&node.ca_pem)));
        let authority = setup::write_authority(
            dir,
            cluster,
            &String::from_iter(old.into_iter().flat_map(|pem| [pem, "\n"])),
        )?;
        let admin =
            roster.any_operator().unwrap_or(config.admins.first().map_or(OPERATOR, |name| name.as_str()));
        setup::write_profile(
            dir,
            &authority,
            admin,
            roster.nodes.iter().map(|node| node.advertise.clone()).collect(),
        )?;
    }
    let mut holders = Holders::reach_with(survey, roster.clone(), cluster.to_string()).await;
    holders.check_current(dir)?;
    holders.update(dir, None).await?;
    print_info(
        global,
        "Machines that joined with a code do not trust the new CA. Invite them again before you add a node.",
    );
    let mut missed = holders.missed.clone();
    let mut survey = holders.into_survey().await;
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

/// The copies on the machines together, with the addresses that were given.
fn gather_roster(dir: &Path, found: &[(&GivenNode, Installed)], survey: &Survey<'_>) -> Result<Roster, Exit> {
    let mut roster = Roster::load(dir)?;
    for text in
        found.iter().filter_map(|(given, _)| survey.machine(&given.address.login)?.found.roster.as_ref())
    {
        let copy = Roster::parse(text).map_err(|why| Exit::failure(format!("a machine's roster: {why}")))?;
        roster.merge(&copy, true);
    }
    for (given, node) in found {
        let config = node.parsed()?;
        let advertise = config.advertise.unwrap_or(config.listen);
        let address = Some(given.address.clone());
        roster.put(RosterNode { address, ..RosterNode::new(config.name, config.region, advertise) });
    }
    roster.is_founded = true;
    Ok(roster)
}
