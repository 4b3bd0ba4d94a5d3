//! The model's grants: an independent statement of what each role may do.

use super::{Model, malformed, no};
use farshore_core::catalogue::*;
use farshore_core::id::{RepoId, SessionId, SnapshotId};
use farshore_core::topology::Name;

const WHO_ADDS: &[Role] = &[Role::Admin, Role::Backup, Role::AppendOnly, Role::Put];
const WHO_READS: &[Role] = &[Role::Admin, Role::Backup, Role::AppendOnly, Role::Restore];
const WHO_FORGETS: &[Role] = &[Role::Admin, Role::Backup];
const WHO_GOVERNS: &[Role] = &[Role::Admin];

impl Model {
    pub(super) fn may(&self, actor: &Actor, command: &Command) -> bool {
        let Actor::Client(client) = actor else { return true };
        if self.clients.is_empty() {
            return true;
        }
        let granted = self.clients.get(client.as_str()).cloned().unwrap_or_default();
        let anywhere = |roles: &[Role]| {
            granted.cluster.iter().chain(granted.repos.values()).any(|role| roles.contains(role))
        };
        let there = |roles: &[Role], repo: &RepoId| {
            granted.cluster.iter().chain(granted.repos.get(repo)).any(|role| roles.contains(role))
        };
        let under = |session: &SessionId| match self.sessions.get(session) {
            Some(open) => there(WHO_ADDS, &open.repo),
            None => anywhere(WHO_ADDS),
        };
        match command {
            Command::OpenSession { repo, .. } => there(WHO_ADDS, repo),
            Command::EndSessions { sessions } => sessions.iter().all(under),
            Command::CommitPacks { session, .. } => under(session),
            Command::CommitSnapshot { snapshot, .. } => there(WHO_ADDS, &snapshot.repo),
            Command::ReportJob { repo, job, .. } => {
                there(if self.is_owned_by_other(repo, job, client) { WHO_GOVERNS } else { WHO_ADDS }, repo)
            }
            // Only an operator sets quotas, as with all remaining commands.
            Command::ChangeRepository { change: RepoChange::SetQuota { .. }, .. } => {
                granted.cluster == Some(Role::Admin)
            }
            Command::ChangeRepository { repo, change } => there(self.who_changes(*repo, change), repo),
            Command::Grant { repo: Some(repo), .. } | Command::Revoke { repo: Some(repo), .. } => {
                there(WHO_GOVERNS, repo)
            }
            _ => granted.cluster == Some(Role::Admin),
        }
    }

    fn is_owned_by_other(&self, repo: &RepoId, job: &Name, client: &Name) -> bool {
        let adds = |granted: &Grants| {
            granted.cluster.iter().chain(granted.repos.get(repo)).any(|role| WHO_ADDS.contains(role))
        };
        let is_of = |name: &&str| job.as_str() == *name || job.as_str().starts_with(&format!("{name}."));
        let others = self.clients.iter().filter(|(_, granted)| adds(granted)).map(|(name, _)| name.as_str());
        let owner = others.chain([client.as_str()]).filter(is_of).max_by_key(|name| name.len());
        self.level() >= 7 && owner.is_some_and(|owner| owner != client.as_str())
    }

    fn who_changes(&self, repo: RepoId, change: &RepoChange) -> &'static [Role] {
        let whole = |id: &SnapshotId| {
            let found = self.snapshots.get(&(repo, *id)).or_else(|| self.trash.get(&(repo, *id)));
            found.is_some_and(|snapshot| !snapshot.label.partial)
        };
        match change {
            RepoChange::MarkVerified { .. } => WHO_READS,
            RepoChange::Undelete { .. } => WHO_FORGETS,
            RepoChange::LockSnapshot { lock, bypass, .. }
                if !bypass && (lock.mode == LockMode::Governance || self.level() < 7) =>
            {
                WHO_FORGETS
            }
            RepoChange::Forget { snapshots, bypass } if !bypass => {
                if snapshots.iter().any(whole) {
                    WHO_FORGETS
                } else {
                    WHO_ADDS
                }
            }
            RepoChange::Purge { snapshots, .. } if !snapshots.iter().any(whole) => WHO_ADDS,
            RepoChange::Purge { early: false, .. } => WHO_FORGETS,
            _ => WHO_GOVERNS,
        }
    }

    pub(super) fn set_grant(&mut self, actor: &Actor, command: Command) -> Reply {
        let known = |repo: &Option<RepoId>| repo.is_none_or(|repo| self.repos.contains_key(&repo));
        let reply = match command {
            Command::Grant { repo, .. } if !known(&repo) => return no(Refusal::NoRepo),
            Command::Grant { client, repo, role } => {
                if let (true, Actor::Client(first)) = (self.clients.is_empty(), actor) {
                    self.clients.entry(first.to_string()).or_default().cluster = Some(Role::Admin);
                }
                let granted = self.clients.entry(client.to_string()).or_default();
                match repo {
                    Some(repo) => _ = granted.repos.insert(repo, role),
                    None => granted.cluster = Some(role),
                }
                Reply::Done
            }
            Command::Revoke { client, repo } => {
                let Some(granted) = self.clients.get_mut(client.as_str()) else {
                    return Reply::Changed { count: 0 };
                };
                let count = |grants: &Grants| grants.repos.len() as u32 + u32::from(grants.cluster.is_some());
                let before = count(granted);
                match repo {
                    Some(repo) => _ = granted.repos.remove(&repo),
                    None => *granted = Grants::default(),
                }
                let count = before - count(granted);
                self.clients.retain(|_, grants| *grants != Grants::default());
                Reply::Changed { count }
            }
            _ => return malformed(),
        };
        if self.clients.values().any(|grants| grants.cluster == Some(Role::Admin)) {
            reply
        } else {
            no(Refusal::LastAdmin)
        }
    }
}
