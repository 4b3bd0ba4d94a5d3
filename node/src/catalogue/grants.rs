//! Authorisation of clients. `apply` checks every command against the replicated state, so a
//! lagging replica cannot accept a change under a revoked grant. The RPC services check all other
//! requests.

use super::error::CatalogueError;
use super::read::Read;
use super::tables::*;
use farshore_core::catalogue::{
    Actor, Command, Grants, Lock, LockMode, Reach, Refusal, RepoChange, RepoRecord, Right, Role,
};
use farshore_core::id::{RepoId, SessionId, SnapshotId};
use farshore_core::level::LEVEL_ADMIN_LOCKS;
use farshore_core::limits::SNAPSHOTS_PER_COMMAND_MAX;
use farshore_core::retention::Answer;
use farshore_core::topology::Name;
use std::iter::successors;

/// A client's grants. Until the first grant is made, every client is an administrator.
pub(super) fn grants_of(rows: &impl Read, state: &State, client: &Name) -> Result<Grants, CatalogueError> {
    if state.rows_of(Clients::TABLE) == 0 {
        return Ok(Grants::admin());
    }
    Ok(rows.get::<Clients>(&NameKey(client.to_string()))?.unwrap_or_default())
}

/// The role of the client that has a repository's name. It makes that repository a machine's.
pub(super) fn role_of_machine(rows: &impl Read, repo: &RepoRecord) -> Result<Option<Role>, CatalogueError> {
    Ok(rows
        .get::<Clients>(&NameKey(repo.name.to_string()))?
        .and_then(|grants| grants.repos.get(&repo.id).copied()))
}

/// Returns the refusal if the client lacks the right.
pub(super) fn lacks(
    rows: &impl Read,
    state: &State,
    client: &Name,
    (right, reach): (Right, Reach),
) -> Result<Option<Refusal>, CatalogueError> {
    if grants_of(rows, state, client)?.allow(right, reach) {
        return Ok(None);
    }
    let repo = match reach {
        Reach::Repo(repo) => rows.get::<Repos>(&repo)?.map(|repo| repo.name),
        Reach::Anywhere | Reach::Cluster => None,
    };
    Ok(Some(Refusal::NotGranted { client: client.clone(), right, repo }))
}

/// Returns the refusal if the actor may not run the command. Nodes may run every command.
pub(super) fn refused(
    rows: &impl Read,
    state: &State,
    actor: &Actor,
    command: &Command,
) -> Result<Option<Refusal>, CatalogueError> {
    let Actor::Client(client) = actor else { return Ok(None) };
    if let Command::EndSessions { sessions } = command {
        for session in sessions {
            let need = (Right::Add, reach_of(rows, session)?);
            if let Some(refusal) = lacks(rows, state, client, need)? {
                return Ok(Some(refusal));
            }
        }
        return Ok(None);
    }
    if let Command::ReportJob { repo, job, .. } = command
        && state.level >= LEVEL_ADMIN_LOCKS
        && is_owned_by_other(rows, *repo, job, client)?
    {
        return lacks(rows, state, client, (Right::Govern, Reach::Repo(*repo)));
    }
    lacks(rows, state, client, required_right(rows, state.level, command)?)
}

/// Whether the job belongs to another client.
///
/// Client `web17` owns the jobs `web17` and `web17.db` if it may add to the repository. Other
/// clients must not block those jobs, report their success or cancel their deadlines. If several
/// client names match, the longest wins.
fn is_owned_by_other(
    rows: &impl Read,
    repo: RepoId,
    job: &Name,
    client: &Name,
) -> Result<bool, CatalogueError> {
    for name in successors(Some(job.as_str()), |name| Some(name.rsplit_once('.')?.0)) {
        if name == client.as_str() {
            return Ok(false);
        }
        let granted = rows.get::<Clients>(&NameKey(name.into()))?;
        if granted.is_some_and(|granted| granted.allow(Right::Add, Reach::Repo(repo))) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The scope of a session: its repository, or `Anywhere` if the session is not open.
pub(super) fn reach_of(rows: &impl Read, session: &SessionId) -> Result<Reach, CatalogueError> {
    Ok(rows.get::<Sessions>(session)?.map_or(Reach::Anywhere, |open| Reach::Repo(open.repo)))
}

fn required_right(rows: &impl Read, level: u32, command: &Command) -> Result<(Right, Reach), CatalogueError> {
    Ok(match command {
        Command::OpenSession { repo, .. } => (Right::Add, Reach::Repo(*repo)),
        Command::CommitPacks { session, .. } => (Right::Add, reach_of(rows, session)?),
        Command::CommitSnapshot { snapshot, .. } => (Right::Add, Reach::Repo(snapshot.repo)),
        Command::CommitRevision { snapshot, .. } => (Right::Govern, Reach::Repo(snapshot.repo)),
        Command::UseDefaultPolicy { repo, .. } => (Right::Govern, Reach::Repo(*repo)),
        Command::CommitLivePart { repo, .. }
        | Command::ReportJob { repo, .. }
        | Command::ReportFindings { repo, .. } => (Right::Add, Reach::Repo(*repo)),
        // Only an operator sets quotas, so that a tenant cannot raise its own.
        Command::ChangeRepository { change: RepoChange::SetQuota { .. }, .. } => {
            (Right::Operate, Reach::Cluster)
        }
        Command::ChangeRepository { repo, change } => {
            (right_to_change(rows, level, *repo, change)?, Reach::Repo(*repo))
        }
        Command::Grant { repo: Some(repo), .. } | Command::Revoke { repo: Some(repo), .. } => {
            (Right::Govern, Reach::Repo(*repo))
        }
        // All other commands come from operators or nodes.
        _ => (Right::Operate, Reach::Cluster),
    })
}

fn right_to_change(
    rows: &impl Read,
    level: u32,
    repo: RepoId,
    change: &RepoChange,
) -> Result<Right, CatalogueError> {
    Ok(match change {
        RepoChange::Forget { bypass: true, .. } | RepoChange::LockSnapshot { bypass: true, .. } => {
            Right::Govern
        }
        // A compliance lock is irreversible, so the right to forget is not enough. Older releases
        // allow it, and replicas must agree, so the check depends on the feature level.
        RepoChange::LockSnapshot { lock: Lock { mode: LockMode::Compliance, .. }, .. }
            if level >= LEVEL_ADMIN_LOCKS =>
        {
            Right::Govern
        }
        // A backup client removes the checkpoints that its snapshots supersede.
        RepoChange::Forget { snapshots, .. } | RepoChange::Purge { snapshots, .. }
            if are_checkpoints(rows, repo, snapshots)? =>
        {
            Right::Add
        }
        RepoChange::Purge { early: true, .. } => Right::Govern,
        RepoChange::Forget { .. }
        | RepoChange::Undelete { .. }
        | RepoChange::Purge { .. }
        | RepoChange::LockSnapshot { .. }
        | RepoChange::Answer { answer: Answer::Dropped, .. } => Right::Forget,
        RepoChange::Answer { .. } => Right::Add,
        RepoChange::MarkVerified { .. } => Right::Read,
        // `Describe` is destructive: nodes cannot validate the new description, and the trash does
        // not keep the old one.
        RepoChange::Describe { .. }
        | RepoChange::Lock { .. }
        | RepoChange::SetTrash { .. }
        | RepoChange::SetRetention { .. }
        | RepoChange::SetPolicy { .. }
        | RepoChange::SetQuota { .. }
        | RepoChange::SetConfig { .. }
        | RepoChange::SetKeySlots { .. } => Right::Govern,
    })
}

/// Whether all of these snapshots are checkpoints. Unknown ids are skipped, as the commands skip
/// them.
fn are_checkpoints(rows: &impl Read, repo: RepoId, ids: &[SnapshotId]) -> Result<bool, CatalogueError> {
    for id in ids.iter().take(SNAPSHOTS_PER_COMMAND_MAX) {
        let key = (repo, *id);
        let known = rows.get::<Snapshots>(&key)?;
        let known = known.map_or_else(|| rows.get::<Trash>(&key), |known| Ok(Some(known)))?;
        if known.is_some_and(|known| !known.label.partial) {
            return Ok(false);
        }
    }
    // The command refuses a longer list anyway.
    Ok(ids.len() <= SNAPSHOTS_PER_COMMAND_MAX)
}
