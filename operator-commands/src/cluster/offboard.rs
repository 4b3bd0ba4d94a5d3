//! `farshore cluster offboard`: removes a client or an operator. It can be repeated after any failure.

use super::renew;
use crate::args::{Global, RenewArgs, RevokeArgs};
use crate::exit::{self, Exit};
use crate::input::profile::connect;
use crate::install::local::sheet;
use crate::install::machines::clients::Registry;
use crate::install::membership::enrolments;
use crate::install::node::roster::Roster;
use crate::output::terminal::{print_info, warn};
use crate::output::text::count;
use farshore_client::Client;
use farshore_client::transport::jobs::KnownJob;
use farshore_core::catalogue::{JobReport, Reach, Right};
use farshore_core::topology::{Name, NodeState};
use farshore_sdk::local_cluster;
use std::path::Path;

const CERTIFICATE_DAYS: u64 = 3_653;

pub(crate) async fn run(args: &RevokeArgs, global: &Global) -> Result<u8, Exit> {
    let name: Name = args.client.parse().map_err(Exit::failure)?;
    let elsewhere = || Exit::failure("only an operator can offboard; run this where `farshore setup` works");
    let dir = local_cluster::with_authority(global.profile()).ok_or_else(elsewhere)?;
    let mut registry = Registry::open(&dir, global).await?;
    if registry.own_name()? == name {
        return Err(Exit::failure(format!("you are {name}; have another operator run this")));
    }
    let client = connect(global).await?;
    let is_operator = registry.roster.operators.contains_key(&name);
    revoke(&client, &name, is_operator || registry.roster.clients.contains_key(&name), global).await?;
    registry.roster.set_client(&name, None, false);
    registry.roster.operators.entry(name.clone()).and_modify(|is_current| *is_current = false);
    registry.save().await?;
    let others = beyond_ssh(&client, &dir, &registry.roster).await?;
    registry.close().await;
    sheet::update(global).await;
    if is_operator {
        replace_authority(&name, &others, global).await?;
        print_info(
            global,
            &format!(
                "Remove the SSH keys of {name} from the machines, and give the buckets new keys.\n\
                 Change the passphrase of every repository: farshore key passwd --all"
            ),
        );
    }
    Ok(exit::OK)
}

async fn revoke(client: &Client, name: &Name, is_listed: bool, global: &Global) -> Result<(), Exit> {
    let operator = client.operator()?;
    let clients = operator.clients().await?;
    let has_role = clients.iter().any(|known| known.name == *name);
    // A job belongs to the longest name before one of its dots. A revoked client is known only by its repository.
    let may_add = |who: &str, job: &KnownJob| match clients.iter().find(|known| known.name.as_str() == who) {
        Some(known) => known.grants.allow(Right::Add, Reach::Repo(job.repo)),
        None => who == name.as_str() && (is_listed || who == job.repo_name),
    };
    let mut jobs = operator.jobs(None).await?;
    jobs.retain(|known| {
        let mut prefixes =
            std::iter::successors(Some(known.job.name.as_str()), |name| Some(name.rsplit_once('.')?.0));
        prefixes.find(|who| may_add(who, known)) == Some(name.as_str())
    });
    if !has_role && !is_listed && jobs.is_empty() {
        return Err(Exit::failure(format!("{name} has no role and no job; see farshore cluster clients")));
    }
    let (_, behind) = operator.revoke(name, None).await?;
    for known in &jobs {
        operator.report_job(known.repo, &known.job.name, JobReport::Gone).await?;
    }
    let jobs = count(jobs.len() as u64, "job");
    print_info(global, &format!("{name} has no role any more. Stopped watching {jobs}; all snapshots stay."));
    let topology = client.topology().await?;
    for node in behind {
        warn(global, &format!("node {} may serve it shards until it catches up", topology.name_of(node)));
    }
    Ok(())
}

/// The clients and nodes that a new CA would lock out.
async fn beyond_ssh(client: &Client, dir: &Path, roster: &Roster) -> Result<Vec<String>, Exit> {
    let clients = enrolments::beyond_ssh(client, dir, roster).await?.into_keys();
    let nodes = client.topology().await?.nodes.into_iter().filter(|node| node.state != NodeState::Retired);
    let nodes =
        nodes.map(|node| node.name).filter(|name| roster.addresses().all(|(known, _)| known.name != *name));
    Ok(clients.chain(nodes.map(String::from)).collect())
}

async fn replace_authority(name: &Name, others: &[String], global: &Global) -> Result<(), Exit> {
    let risk = format!("{name} still has the CA key, which can make an administrator");
    if !others.is_empty() {
        let others = others.join(", ");
        warn(
            global,
            &format!(
                "{risk}. A new CA would lock out {others}; rotate it as docs/cluster/certificates.md says"
            ),
        );
        return Ok(());
    }
    for (authority, forget_old) in [(true, false), (false, false), (false, true)] {
        let args = RenewArgs {
            dir: None,
            days: CERTIFICATE_DAYS,
            endpoints: Vec::new(),
            authority,
            forget_old,
            accept_lockout: false,
        };
        let step = Box::pin(renew::step(&args, global)).await.and_then(|(_, complete)| complete);
        step.map_err(|exit| Exit::code(exit.code, format!("{risk}: {}", exit.message)))?;
    }
    Ok(())
}
