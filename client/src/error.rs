//! The client's error type. Each variant calls for a different reaction, has a one-line message
//! with the cause and the next step, and maps to a command-line exit code.

use farshore_core::id::{Ordinal, PackId, SessionId, SnapshotId};
use std::fmt;
use std::sync::Arc;

/// The result type of this crate's public functions.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Why a client call failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The cluster has no repository of this name.
    #[error("repository {0:?} does not exist in this cluster; create it with `farshore init -r {0}`")]
    RepositoryMissing(String),
    /// The name is taken.
    #[error("repository {0:?} already exists; choose another name, or use it with its password")]
    RepositoryExists(String),
    /// No key slot opens with the given passphrase.
    #[error("wrong password for repository {0:?}: it opens none of its keys; check the password or key file")]
    WrongPassword(String),
    /// The key is put-only, and the operation reads or changes the repository.
    #[error(
        "this key of repository {0:?} can only add snapshots (farshore backup): reading or changing the repository needs \
         another key"
    )]
    PutOnly(String),
    /// The cluster does not accept our certificate, or we do not accept theirs, or the profile is
    /// unusable.
    #[error(
        "credentials do not work: {0}; check that the profile belongs to this cluster, is not revoked, \
         and has been renewed since a change of the CA"
    )]
    Credential(String),
    /// The write session could not be opened, or ended during the backup.
    #[error("write session {0} has ended; run the backup again: what is already stored is not sent twice")]
    SessionEnded(SessionId),
    /// No node of the cluster answered in time.
    #[error(
        "no node of the cluster answers (tried {}): {last}; check the network and the profile's endpoints",
        .tried.join(", ")
    )]
    Unreachable {
        /// The addresses that were tried.
        tried: Vec<String>,
        /// The last error.
        last: String,
    },
    /// Nodes answer, but no majority of voters does.
    #[error(
        "the cluster has no quorum: {last}; start the missing voters, then run the same command again (asked {} nodes)",
        .tried.len()
    )]
    NoQuorum {
        /// The addresses that were tried.
        tried: Vec<String>,
        /// The last error.
        last: String,
    },
    /// Too few nodes accept shards to meet the repository's write floor.
    #[error("too few stores accept data: {0}; nothing is lost, run the command again when more of them work")]
    BelowFloor(String),
    /// Chunks that a snapshot refers to were garbage-collected. A backup handles this by uploading
    /// them again.
    #[error("{} chunks of the snapshot are gone and must be sent again; run the backup again", .0.len())]
    ChunksGone(Vec<Ordinal>),
    /// One node says that a snapshot is saved, and another denies it.
    #[error(
        "one node of the cluster says that snapshot {} is saved, and another denies it ({why}); either may be compromised: \
         put other nodes first among the profile's endpoints, then run the backup again",
        .snapshot.short()
    )]
    Disputed {
        /// The disputed snapshot.
        snapshot: SnapshotId,
        /// The second node's answer.
        why: String,
    },
    /// A grant, a lock or a rule of the catalogue forbids it.
    #[error("refused: {0}")]
    Refused(String),
    /// The policy cannot be met by this cluster.
    #[error("the policy cannot be met: {0}")]
    Policy(String),
    /// No snapshot matches this name.
    #[error("no snapshot matches {0:?}; list them with `farshore snapshots`")]
    SnapshotMissing(String),
    /// An id prefix matches several snapshots.
    #[error("snapshot id {spec:?} matches several snapshots: {}; give more digits", .fits.iter().map(SnapshotId::short).collect::<Vec<_>>().join(", "))]
    SnapshotAmbiguous {
        /// The prefix.
        spec: String,
        /// The matching snapshots.
        fits: Vec<SnapshotId>,
    },
    /// The snapshot has no such path.
    #[error("snapshot {} has no {path:?}; list its contents with `farshore ls {}`", .snapshot.short(), .snapshot.short())]
    PathMissing {
        /// The snapshot that was searched.
        snapshot: SnapshotId,
        /// The missing path.
        path: String,
    },
    /// Too few good shards of a pack can be read now.
    #[error("stored data {} cannot be read: {why}; try again when more stores work", .pack.short())]
    Unreadable {
        /// The unreadable pack.
        pack: PackId,
        /// A summary of the shard errors.
        why: String,
    },
    /// A copy was saved without the paths that could not be read.
    #[error(
        "the copy of snapshot {} lacks {paths} paths that could not be read; copy it again when more stores work",
        .snapshot.short()
    )]
    CopyIncomplete {
        /// The source snapshot.
        snapshot: SnapshotId,
        /// Number of missing paths.
        paths: u64,
    },
    /// Stored data fails verification although enough shards were good.
    #[error("{what} is corrupt: {why}; run `farshore check --read-data`")]
    Corrupt {
        /// The corrupt object.
        what: String,
        /// What is wrong with it.
        why: String,
    },
    /// Data is sealed with keys of an epoch newer than the known ones.
    #[error("{what} is sealed with keys of epoch {epoch}, which are not known here; run the command again")]
    LaterKeys {
        /// The sealed object.
        what: String,
        /// Its epoch, counted from 0.
        epoch: u16,
    },
    /// An error that affects one path of a snapshot.
    #[error("{path}: {why}")]
    At {
        /// The affected path.
        path: String,
        /// The cause, which several paths may share.
        why: Arc<Error>,
    },
    /// The snapshot lacks some of what was read from it, or has that only torn.
    #[error("not whole: {0}")]
    Incomplete(String),
    /// A check or verification found damage.
    #[error("check failed: {0}")]
    CheckFailed(String),
    /// An I/O error on a local file or directory.
    #[error("{what}: {source}")]
    Local {
        /// The operation and its path.
        what: String,
        /// The operating system's error.
        source: std::io::Error,
    },
    /// The request is invalid.
    #[error("{0}")]
    Invalid(String),
    /// A node's reply violates the protocol.
    #[error(
        "unexpected reply from the cluster: {0}; check that all nodes and this client run the same version"
    )]
    Protocol(String),
}

impl Error {
    /// Builds an error for a failed local operation.
    pub fn local(what: impl Into<String>, source: std::io::Error) -> Self {
        Error::Local { what: what.into(), source }
    }
    /// Builds an error for one path. An empty path means the root.
    pub fn at(path: &impl fmt::Display, why: Arc<Error>) -> Self {
        let path = path.to_string();
        Error::At { path: if path.is_empty() { "/".into() } else { path }, why }
    }
    /// Builds an error for stored data that fails verification.
    pub fn corrupt(what: impl Into<String>, why: impl ToString) -> Self {
        Error::Corrupt { what: what.into(), why: why.to_string() }
    }

    /// Returns the command line's exit code; see docs/reference/conventions.md.
    pub fn exit_code(&self) -> u8 {
        match self {
            Error::Incomplete(_) => 3,
            Error::RepositoryMissing(_) => 10,
            Error::SessionEnded(_) => 11,
            Error::WrongPassword(_) | Error::Credential(_) => 12,
            Error::Unreachable { .. } | Error::NoQuorum { .. } | Error::BelowFloor(_) => 13,
            Error::CheckFailed(_) => 15,
            Error::At { why, .. } => why.exit_code(),
            Error::PutOnly(_) | Error::Refused(_) => 16,
            Error::RepositoryExists(_)
            | Error::ChunksGone(_)
            | Error::Disputed { .. }
            | Error::Policy(_)
            | Error::SnapshotMissing(_)
            | Error::SnapshotAmbiguous { .. }
            | Error::PathMissing { .. }
            | Error::Unreadable { .. }
            | Error::CopyIncomplete { .. }
            | Error::Corrupt { .. }
            | Error::LaterKeys { .. }
            | Error::Local { .. }
            | Error::Invalid(_)
            | Error::Protocol(_) => 1,
        }
    }

    /// Whether it concerns only the data that was asked for, and not the cluster or the key.
    pub(crate) fn is_of_data(&self) -> bool {
        match self {
            Error::At { why, .. } => why.is_of_data(),
            Error::RepositoryMissing(_)
            | Error::SessionEnded(_)
            | Error::WrongPassword(_)
            | Error::Credential(_)
            | Error::Unreachable { .. }
            | Error::NoQuorum { .. }
            | Error::BelowFloor(_)
            | Error::CheckFailed(_)
            | Error::PutOnly(_)
            | Error::Refused(_) => false,
            _ => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_one_line_and_codes_follow_the_contract() {
        let id = SnapshotId([0xab; 32]);
        let tried = vec!["a:1".to_string(), "b:2".to_string()];
        let io = std::io::Error::from(std::io::ErrorKind::PermissionDenied);
        let cases = [
            (Error::RepositoryMissing("x".into()), 10),
            (Error::SessionEnded(SessionId([1; 16])), 11),
            (Error::WrongPassword("x".into()), 12),
            (Error::Credential("no".into()), 12),
            (Error::Unreachable { tried: tried.clone(), last: "refused".into() }, 13),
            (Error::NoQuorum { tried, last: "no leader".into() }, 13),
            (Error::BelowFloor("3 of 6".into()), 13),
            (Error::CheckFailed("2 packs".into()), 15),
            (Error::PutOnly("x".into()), 16),
            (Error::Refused("locked".into()), 16),
            (Error::SnapshotAmbiguous { spec: "abab".into(), fits: vec![id] }, 1),
            (Error::local("open x", io), 1),
        ];
        for (error, code) in cases {
            assert_eq!(error.exit_code(), code, "{error}");
            assert!(!error.to_string().contains('\n'));
        }
    }

    #[test]
    fn unreachable_names_every_endpoint() {
        let error = Error::Unreachable { tried: vec!["a:1".into(), "b:2".into()], last: "timed out".into() };
        assert!(error.to_string().contains("a:1, b:2"));
    }
}
