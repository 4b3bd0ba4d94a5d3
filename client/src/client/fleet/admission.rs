//! Makes a client a machine of the fleet.

use super::super::Client;
use super::change::{Destination, Target};
use super::settings::{Setting, Settings};
use crate::error::{Error, Result};
use crate::list::records;
use crate::transport::access::KnownClient;
use farshore_core::catalogue::Role;
use farshore_core::id::RepoId;
use farshore_core::limits::{CLIENTS_MAX, CLIENTS_RESERVED, MACHINES_MAX};
use farshore_core::topology::Name;

/// Refuses `new` further machines if the cluster has no place for them, or cannot give them the fleet's settings.
pub async fn check_room(client: &Client, clients: &[KnownClient], new: usize) -> Result<()> {
    let is_machine = |known: &&KnownClient| known.names.values().any(|repo| repo == known.name.as_str());
    let machines = clients.iter().filter(is_machine).count();
    let limit = CLIENTS_MAX - CLIENTS_RESERVED;
    let full = |limit: usize, what: &str, present: usize| {
        Err(Error::Invalid(format!(
            "this cluster takes {limit} {what} and has {present}, so {new} more cannot join and nothing was \
             changed; offboard those that are gone"
        )))
    };
    match new {
        0 => Ok(()),
        _ if machines + new > MACHINES_MAX => full(MACHINES_MAX, "machines", machines),
        _ if clients.len() + new > limit => full(limit, "clients", clients.len()),
        _ => Target::of(client, &chosen(&Settings::load(client).await?)).await.map(drop),
    }
}

/// Gives the client `name` its role in its repository, where it has the role `present` now, and the fleet's
/// settings.
///
/// A machine that is invited again keeps what it has. So does a repository with snapshots, apart from the role,
/// because the fleet's retention would forget some without a preview.
pub async fn admit(client: &Client, name: &Name, repo: RepoId, present: Option<Role>) -> Result<()> {
    if matches!(present, Some(Role::Backup | Role::AppendOnly)) {
        return Ok(());
    }
    let fleet = Settings::load(client).await?;
    let mut changed = chosen(&fleet);
    if !changed.is_empty()
        && (present.is_some() || !records(client.catalogue(), repo, false).await?.is_empty())
    {
        changed.clear();
    }
    changed.push(fleet.like(&Setting::Role(Role::Backup)).clone());
    let target = Target::of(client, &changed).await?;
    Destination { name, repo, sessions: None }.set(client, &changed, &fleet, target, false).await
}

/// The settings that a new repository does not have by itself.
fn chosen(settings: &Settings) -> Vec<Setting> {
    let defaults = Settings::default();
    settings
        .iter()
        .filter(|setting| !defaults.has(setting) && !matches!(setting, Setting::Role(_)))
        .cloned()
        .collect()
}
