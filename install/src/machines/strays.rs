//! Nodes that an earlier `setup` began and did not finish. They hold no backups, so they are taken back, and made
//! again if they are still wanted.

use super::remote::Request;
use super::survey::Survey;
use super::{connect, list};
use crate::exit::{self, Exit};
use crate::node::discard::remove_all;
use crate::node::installed::Installed;
use crate::node::roster::{self, Roster, RosterNode};
use crate::output::terminal::warn;
use crate::ssh::{GivenNode, NodeAddress};
use farshore_client::Client;
use farshore_core::topology::{Name, NodeRecord};
use std::path::Path;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const ANSWER_WAIT: Duration = Duration::from_secs(8);
/// How long after its last heartbeat the leader may still admit a node.
const ADMISSION_WAIT: Duration = Duration::from_secs(4);

pub(super) struct Stray {
    pub name: Name,
    pub address: NodeAddress,
    /// `None` if its machine lacks it, or is given up.
    pub installed: Option<Installed>,
    /// False for one that an earlier release began, whose files are only moved aside.
    is_pending: bool,
}

/// Whether a cluster that `setup` has not finished has a repository all the same.
pub(super) async fn is_in_use(dir: &Path, roster: &Roster, survey: &Survey<'_>) -> bool {
    let ask = async { connect(dir, survey.global).await.ok()?.operator().ok()?.repositories().await.ok() };
    roster.addresses().any(|(_, address)| survey.node_at(address).is_some_and(|node| node.is_active))
        && matches!(timeout(ANSWER_WAIT, ask).await, Ok(Some(found)) if !found.is_empty())
}

/// `all` are the nodes that the cluster has ever had.
pub(super) fn find(
    roster: &Roster,
    all: &[NodeRecord],
    given: &[GivenNode],
    remove: &[String],
    survey: &Survey<'_>,
) -> Result<Vec<Stray>, Exit> {
    let mut strays = Vec::new();
    for (RosterNode { name, label, is_pending, .. }, recorded) in roster.addresses() {
        let at = |address: &NodeAddress| {
            survey.node_at(address).filter(|node| node.parsed().is_ok_and(|config| config.name == *name))
        };
        let address =
            given.iter().map(|node| &node.address).find(|address| at(address).is_some()).unwrap_or(recorded);
        let installed = at(address).cloned();
        let is_named = remove.iter().any(|text| [name.as_str(), label.as_str()].contains(&text.as_str()));
        let is_pending = *is_pending || !roster.is_founded;
        let has_run = installed.as_ref().is_some_and(|node| node.has_data);
        if all.iter().any(|node| node.name == *name) || (has_run && !is_pending && !is_named) {
            continue;
        }
        let doubt = format!(
            "the unfinished node {name} may be on {}; if that machine is gone, add --remove {name}",
            address.login
        );
        match (survey.machine(&address.login).is_some() || is_named, roster.is_founded) {
            (true, _) => {
                strays.push(Stray { name: name.clone(), address: address.clone(), installed, is_pending })
            }
            (false, true) => warn(survey.global, &doubt),
            (false, false) => return Err(Exit::code(exit::UNAVAILABLE, doubt)),
        }
    }
    Ok(strays)
}

/// Returns whether all their data is deleted.
pub(super) async fn take_back(
    dir: &Path,
    roster: &mut Roster,
    strays: &[Stray],
    client: Option<&Client>,
    survey: &mut Survey<'_>,
) -> Result<bool, Exit> {
    let global = survey.global;
    let mut is_clean = true;
    for Stray { name, address, installed, is_pending } in strays {
        if let Some(node) = installed {
            let session = survey.session(&address.login)?;
            // It may have been about to join.
            if let Some(client) = client
                && node.keys.is_some()
                && node.is_active
            {
                session.ask(Request::Stop(node.dir.clone())).await?;
                sleep(ADMISSION_WAIT).await;
                if client.topology().await?.nodes.iter().any(|known| known.name == *name) {
                    session
                        .ask(Request::Start { dir: node.dir.clone(), is_restart: false, skips_wait: false })
                        .await?;
                    return Err(Exit::failure(format!(
                        "node {name} has joined meanwhile; repeat this command"
                    )));
                }
            }
            // An earlier release lists no keys, and cannot discard.
            let is_deleted = match *is_pending && node.keys.is_some() {
                true => session.call(Request::Discard(node.dir.clone())).await?,
                false => session.ask(Request::Uninstall(node.dir.clone())).await.map(|()| !node.has_data)?,
            };
            is_clean &= is_deleted;
            if !is_deleted {
                warn(global, &format!("node {name} is stopped, and its files stay in {address}"));
            }
        }
        roster.nodes.retain(|known| known.name != *name);
        Box::pin(list::commit(dir, roster, global)).await?;
    }
    Ok(is_clean)
}

/// Frees the directory of a cluster that was never founded for another.
pub(super) fn abandon(dir: &Path) -> Result<(), Exit> {
    remove_all(&dir.join("pki"), ["ca.key", "ca.pem"].into_iter())?;
    remove_all(dir, ["profile.toml", roster::FILE].into_iter())
}

/// Gives a running node a moment to join, as after an interruption.
pub(super) async fn await_admission(roster: &Roster, survey: &Survey<'_>) {
    let runs = |address| survey.node_at(address).is_some_and(|node| node.is_active);
    if roster.addresses().any(|(known, address)| known.is_pending && runs(address)) {
        sleep(ADMISSION_WAIT).await;
    }
}
