//! Access control: the roles granted to clients, the rights that calls require, and the mapping
//! between them.
//!
//! A client is identified by the name in its certificate. Its grants are a catalogue row, so
//! revocation needs no new certificates and no restart.

use crate::id::RepoId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

/// A role in one repository or in the whole cluster. Stored by position: only append variants.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash, Serialize, Deserialize)]
pub enum Role {
    /// Has every right.
    Admin,
    /// Backs up, restores, and forgets snapshots that are not locked.
    Backup,
    /// Backs up and restores, but cannot delete.
    AppendOnly,
    /// Lists and restores.
    Restore,
    /// Sees cluster status, the audit log and listings, but no contents.
    Audit,
    /// Put-only: backs up, but cannot list or read.
    Put,
}

/// A permission that a call requires. Stored in refusals by position: only append variants.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash, Serialize, Deserialize)]
pub enum Right {
    /// Reads the node list and a repository's record and settings.
    Know,
    /// Opens sessions, uploads shards, commits packs and snapshots, and replaces checkpoints.
    Add,
    /// Lists snapshots and packs, and queries cluster health.
    List,
    /// Finds and reads shards.
    Read,
    /// Forgets and locks snapshots, and triggers garbage collection.
    Forget,
    /// Labels snapshots; sets policies, locks, trash and keys of a repository, and grants for it;
    /// overrides governance and the trash.
    Govern,
    /// Inspects the cluster and reads the audit log.
    Inspect,
    /// Changes the cluster: its nodes, repositories, limits and clients.
    Operate,
}

impl Role {
    /// Every role, in the order of the documentation.
    pub const ALL: [Role; 6] =
        [Role::Admin, Role::Backup, Role::AppendOnly, Role::Restore, Role::Audit, Role::Put];

    /// Whether this role includes the right.
    pub fn may(self, right: Right) -> bool {
        use Right::*;
        match self {
            Role::Admin => true,
            Role::Backup => matches!(right, Know | Add | List | Read | Forget),
            Role::AppendOnly => matches!(right, Know | Add | List | Read),
            Role::Restore => matches!(right, Know | List | Read),
            Role::Audit => matches!(right, Know | List | Inspect),
            Role::Put => matches!(right, Know | Add),
        }
    }

    /// The name on the command line and in JSON.
    pub fn as_str(self) -> &'static str {
        match self {
            Role::Admin => "admin",
            Role::Backup => "backup",
            Role::AppendOnly => "append-only",
            Role::Restore => "restore",
            Role::Audit => "audit",
            Role::Put => "put",
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// An unknown role name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a role: use admin, backup, append-only, restore, audit or put")]
pub struct BadRole(String);

impl FromStr for Role {
    type Err = BadRole;
    fn from_str(text: &str) -> Result<Self, BadRole> {
        Role::ALL.into_iter().find(|role| role.as_str() == text).ok_or_else(|| BadRole(text.into()))
    }
}

impl Right {
    /// The permitted action, as a phrase for error messages.
    pub(crate) fn phrase(self) -> &'static str {
        match self {
            Right::Know => "use the cluster",
            Right::Add => "add backups",
            Right::List => "list what is stored",
            Right::Read => "read what is stored",
            Right::Forget => "forget or lock snapshots or collect garbage",
            Right::Govern => "change labels, policies, locks, keys or grants, or purge before the time",
            Right::Inspect => "inspect the cluster",
            Right::Operate => "change the cluster",
        }
    }

    /// The least privileged role that includes this right.
    pub(crate) fn least_role(self) -> Role {
        match self {
            Right::Know | Right::Add => Role::Put,
            Right::List | Right::Read => Role::Restore,
            Right::Forget => Role::Backup,
            Right::Inspect => Role::Audit,
            Right::Govern | Right::Operate => Role::Admin,
        }
    }
}

/// The scope of a call.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reach {
    /// A grant for any repository is enough.
    Anywhere,
    /// This repository.
    Repo(RepoId),
    /// The whole cluster.
    Cluster,
}

/// All grants of one client.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Grants {
    /// The role in the cluster and all its repositories.
    pub cluster: Option<Role>,
    /// Additional roles in single repositories.
    pub repos: BTreeMap<RepoId, Role>,
}

impl Grants {
    /// The grants of a cluster administrator.
    pub fn admin() -> Self {
        Grants { cluster: Some(Role::Admin), repos: BTreeMap::new() }
    }

    /// Whether the grants include `right` in this scope.
    pub fn allow(&self, right: Right, reach: Reach) -> bool {
        let has = |role: &Role| role.may(right);
        self.cluster.as_ref().is_some_and(has)
            || match reach {
                Reach::Anywhere => self.repos.values().any(has),
                Reach::Repo(repo) => self.repos.get(&repo).is_some_and(has),
                Reach::Cluster => false,
            }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RIGHTS: [Right; 8] = [
        Right::Know,
        Right::Add,
        Right::List,
        Right::Read,
        Right::Forget,
        Right::Govern,
        Right::Inspect,
        Right::Operate,
    ];

    #[test]
    fn the_role_that_is_named_for_a_right_gives_it_and_no_other_gives_less() {
        let count = |role: Role| RIGHTS.iter().filter(|right| role.may(**right)).count();
        for right in RIGHTS {
            let least = right.least_role();
            assert!(least.may(right), "{right:?}");
            let others = Role::ALL.into_iter().filter(|role| role.may(right));
            assert!(others.into_iter().all(|role| count(role) >= count(least)), "{right:?}");
        }
    }

    #[test]
    fn a_grant_for_one_repository_reaches_no_other_and_never_the_cluster() {
        let one = RepoId([1; 16]);
        let two = RepoId([2; 16]);
        let grants = Grants { cluster: Some(Role::Put), repos: [(one, Role::Admin)].into() };
        assert!(grants.allow(Right::Read, Reach::Repo(one)) && !grants.allow(Right::Read, Reach::Repo(two)));
        assert!(grants.allow(Right::Add, Reach::Repo(two)), "that is for all of them");
        assert!(grants.allow(Right::Read, Reach::Anywhere));
        assert!(!grants.allow(Right::Operate, Reach::Cluster));
        assert!(RIGHTS.iter().all(|right| !Grants::default().allow(*right, Reach::Anywhere)));
    }

    #[test]
    fn roles_are_read_as_they_are_shown() {
        assert!(Role::ALL.iter().all(|role| role.as_str().parse() == Ok(*role)));
        assert!("root".parse::<Role>().is_err());
    }
}
