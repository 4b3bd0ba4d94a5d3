//! `Grant` and `Revoke`: changes to the access rights of clients.

use super::super::read::Read;
use super::super::tables::*;
use super::super::tx::Tx;
use super::Outcome;
use farshore_core::catalogue::{Actor, Grants, Refusal, Reply, Role};
use farshore_core::id::RepoId;
use farshore_core::level::LEVEL_MEMBERS;
use farshore_core::limits::{CLIENT_REPOS_MAX, CLIENTS_FORMER_MAX, CLIENTS_MAX, CLIENTS_RESERVED};
use farshore_core::topology::Name;

pub(super) fn grant(tx: &mut Tx, actor: &Actor, client: &Name, repo: Option<RepoId>, role: Role) -> Outcome {
    if let Some(repo) = repo
        && !tx.has::<Repos>(&repo)?
    {
        return Err(Refusal::NoRepo.into());
    }
    // The first grant turns access control on. Make the caller an administrator so that it is not
    // locked out.
    if let Actor::Client(first) = actor
        && tx.state.rows_of(Clients::TABLE) == 0
    {
        tx.put::<Clients>(&NameKey(first.to_string()), &Grants::admin())?;
    }
    let key = NameKey(client.to_string());
    let mut grants = tx.get::<Clients>(&key)?.unwrap_or_default();
    let may_lack_admin = grants.cluster == Some(Role::Admin) || tx.state.rows_of(Clients::TABLE) == 0;
    match repo {
        None => grants.cluster = Some(role),
        Some(repo) => drop(grants.repos.insert(repo, role)),
    }
    let all = if tx.state.level >= LEVEL_MEMBERS { CLIENTS_MAX } else { CLIENTS_FORMER_MAX };
    let limit = if repo.is_some() { all - CLIENTS_RESERVED } else { all };
    let many = tx.state.rows_of(Clients::TABLE) >= limit as u64 && !tx.has::<Clients>(&key)?;
    if many || grants.repos.len() > CLIENT_REPOS_MAX {
        let what = format!(
            "no new client gets this role once {limit} have roles, and none gets roles in more than \
             {CLIENT_REPOS_MAX} repositories"
        );
        return Err(Refusal::Malformed(what).into());
    }
    tx.put::<Clients>(&key, &grants)?;
    if may_lack_admin {
        keep_an_admin(tx)?;
    }
    if let Some(repo) = repo
        && tx.state.level >= Admissions::LEVEL
        && tx.get::<Repos>(&repo)?.is_some_and(|known| known.name == *client)
        && !tx.has::<Admissions>(&repo)?
    {
        let now_ms = tx.state.time_ms;
        tx.put::<Admissions>(&repo, &now_ms)?;
    }
    Ok(Reply::Done)
}

/// Replies with the number of grants revoked.
pub(super) fn revoke(tx: &mut Tx, client: &Name, repo: Option<RepoId>) -> Outcome {
    let key = NameKey(client.to_string());
    let Some(mut grants) = tx.get::<Clients>(&key)? else { return Ok(Reply::Changed { count: 0 }) };
    let was_admin = grants.cluster == Some(Role::Admin);
    let count = match repo {
        None => usize::from(grants.cluster.take().is_some()) + std::mem::take(&mut grants.repos).len(),
        Some(repo) => usize::from(grants.repos.remove(&repo).is_some()),
    };
    if grants == Grants::default() {
        tx.remove::<Clients>(&key)?;
    } else {
        tx.put::<Clients>(&key, &grants)?;
    }
    if was_admin {
        keep_an_admin(tx)?;
    }
    Ok(Reply::Changed { count: count as u32 })
}

fn keep_an_admin(tx: &Tx) -> Result<(), super::Stop> {
    let clients = tx.scan_all::<Clients>(Span::all())?;
    if clients.iter().any(|(_, grants)| grants.cluster == Some(Role::Admin)) {
        Ok(())
    } else {
        Err(Refusal::LastAdmin.into())
    }
}
