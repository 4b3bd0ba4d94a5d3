//! Reads and changes the roster in the catalogue, where each change is made against the present version.
//!
//! Without a quorum, or before feature level 15, a change is only counted in the copies. The next command that
//! reaches the catalogue commits it, unless another operator was first.

use super::connect;
use crate::args::Global;
use crate::exit::Exit;
use crate::membership::enrolments;
use crate::node::roster::Roster;
use farshore_client::Client;
use farshore_client::client::members::MemberList;
use farshore_core::topology::Name;
use farshore_sdk::files::read_pem;
use std::path::Path;
use std::time::Duration;
use tokio::time::timeout;

/// How long a cluster gets to show that it has a quorum.
const QUORUM_WAIT: Duration = Duration::from_secs(15);

/// The catalogue's list, if the cluster has a quorum and accepts the operator's profile.
pub(super) async fn reach(dir: &Path, global: &Global) -> Option<(Client, Option<MemberList>)> {
    let ask = async {
        let client = connect(dir, &Global { quiet: true, stale: false, ..global.clone() }).await.ok()?;
        let list = MemberList::read(&client).await.ok()?;
        let has_quorum = list.is_some() || !client.status().await.ok()?.stale;
        has_quorum.then_some((client, list))
    };
    if dir.join("profile.toml").exists() { timeout(QUORUM_WAIT, Box::pin(ask)).await.ok()? } else { None }
}

/// Like [`reach`], for a roster. A cluster that runs on demand is not started for that.
async fn reach_for(dir: &Path, roster: &Roster, global: &Global) -> Option<(Client, Option<MemberList>)> {
    if roster.is_founded { reach(dir, &Global { is_passive: true, ..global.clone() }).await } else { None }
}

fn decode(list: &MemberList) -> Result<Roster, Exit> {
    Roster::of_entries(list.version, &list.entries)
        .map_err(|why| Exit::failure(format!("the cluster's list of members: {why}; upgrade this program")))
}

/// Takes the catalogue's roster if that is newer. Returns a client if the cluster answers.
pub(super) async fn pull(dir: &Path, roster: &mut Roster, global: &Global) -> Result<Option<Client>, Exit> {
    let Some((client, list)) = reach_for(dir, roster, global).await else { return Ok(None) };
    if let Some(list) = list.filter(|list| list.version > roster.list_version) {
        let mut listed = decode(&list)?;
        listed.lacks_settings = roster.lacks_settings || roster.settings_id != listed.settings_id;
        if !listed.lacks_settings {
            listed.notify = roster.notify.clone();
            listed.settings = roster.settings.clone();
        }
        roster.replace(listed);
    }
    Ok(Some(client))
}

/// Whether SSH reaches a client of this name, by the catalogue or else by this computer's copy.
pub async fn is_listed(dir: &Path, name: &Name, global: &Global) -> Result<bool, Exit> {
    let mut roster = Roster::load(dir)?;
    pull(dir, &mut roster, global).await?;
    Ok(roster.clients.contains_key(name))
}

/// Commits what has changed in the roster or the directory's CAs, and saves it. Fails if another operator was first.
pub async fn commit(dir: &Path, roster: &mut Roster, global: &Global) -> Result<(), Exit> {
    roster.trusted = read_pem(&dir.join("pki/ca.pem")).ok();
    if roster.settings_id == 0 {
        roster.renew_settings_id();
    }
    roster.count_change();
    if let Some((client, Some(list))) = reach_for(dir, roster, global).await {
        enrolments::record_own(&client, &list, &dir.join("profile.toml")).await?;
        // A catalogue that was recovered can be older than the copies.
        let is_current = list.version > 0 && roster.stamp() == (list.version, 0);
        if list.version > roster.list_version {
            return Err(outdated());
        } else if !is_current {
            let version = roster.list_version + 1;
            if !list.change(Some(version), roster.changes_since(&decode(&list)?)).await? {
                return Err(outdated());
            }
            roster.list_version = version;
            roster.uncommitted = 0;
        }
    }
    roster.seen = roster.seen.max(roster.stamp());
    roster.save(dir)
}

pub(super) fn outdated() -> Exit {
    Exit::failure(
        "another operator has changed the cluster meanwhile; repeat this command if you still want it",
    )
}
