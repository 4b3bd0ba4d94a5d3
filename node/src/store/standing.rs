//! Whether the catalogue accounts for the exports in this store, and what the store may do
//! meanwhile. `crate::history` does the comparison.

use super::{ShardStore, StoreError};
use farshore_core::catalogue::Lock;
use farshore_core::id::{ShardId, SnapshotId, StripeId};
use farshore_core::limits::EXPORT_STRIPES_MAX;
use farshore_core::topology::Name;
use std::collections::BTreeSet;
use std::io;
use std::time::Duration;
use tokio::sync::watch;

/// How long an upload waits for a comparison that has just begun.
const UPLOAD_WAIT: Duration = Duration::from_secs(2);

/// The result of comparing the catalogue with the exports in this store.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) enum Standing {
    /// The catalogue explains every export. Shards are deleted only in this state.
    #[default]
    Current,
    /// The node has started with unexplained exports, and its replica has yet to catch up. It takes
    /// no shards, but reports to the leader, which may need its address.
    Unconfirmed,
    /// The node has started with unexplained exports and is reading them. It is not up.
    Comparing,
    /// Some exports cannot be judged yet.
    Undecided,
    /// The store holds other histories.
    Forked(Vec<Fork>),
    /// The stores are ahead of the catalogue, as the text describes. The node is about to stop.
    Outdated(String),
}

/// Another history, with something acknowledged that the catalogue lacks.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Fork {
    pub id: String,
    pub summary: String,
    pub snapshots: Vec<String>,
    /// The snapshots that only it has; `None` if it is too large to compare.
    pub extra: Option<Vec<ExtraSnapshot>>,
    /// The stripes of its exports.
    pub stripes: BTreeSet<StripeId>,
}

/// A snapshot of another history.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ExtraSnapshot {
    pub committed_ms: u64,
    pub id: SnapshotId,
    pub repo: Name,
    /// When its backup began. A copy has the same time in its label.
    pub time_ms: u64,
    /// The size of its files.
    pub bytes: u64,
    pub locks: Vec<Lock>,
}

impl Standing {
    /// False while the catalogue may be a rolled-back copy. An export or a backup would then start a
    /// second history.
    pub(crate) fn permits_writes(&self) -> bool {
        matches!(self, Standing::Current | Standing::Undecided | Standing::Forked(_))
    }

    pub(crate) fn forks(&self) -> &[Fork] {
        if let Standing::Forked(forks) = self { forks } else { &[] }
    }

    pub(super) fn refusal(&self) -> StoreError {
        StoreError::Io(io::Error::other(match self {
            Standing::Outdated(_) => "the store is ahead of the catalogue",
            Standing::Forked(_) => "the store holds another history of the catalogue",
            _ => "the node is comparing its catalogue with the exports in the stores",
        }))
    }
}

/// The state of the comparison.
#[derive(Default)]
pub(crate) struct HistoryState {
    pub standing: watch::Sender<Standing>,
    /// Local shards of exports that the catalogue does not explain.
    pub unknown: watch::Sender<BTreeSet<ShardId>>,
    /// Why the node must stop.
    pub stop: watch::Sender<Option<String>>,
}

impl HistoryState {
    /// Asks for a comparison with the export that this shard belongs to.
    pub(crate) fn report_unknown(&self, shard: ShardId) {
        self.unknown.send_if_modified(|unknown| unknown.len() < EXPORT_STRIPES_MAX && unknown.insert(shard));
    }

    pub(super) async fn check_writable(&self) -> Result<(), StoreError> {
        if self.standing.borrow().permits_writes() {
            return Ok(());
        }
        let mut standing = self.standing.subscribe();
        let opened =
            tokio::time::timeout(UPLOAD_WAIT, standing.wait_for(Standing::permits_writes)).await.is_ok();
        if opened { Ok(()) } else { Err(self.standing.borrow().refusal()) }
    }

    pub(super) fn check_deletable(&self) -> Result<(), StoreError> {
        match &*self.standing.borrow() {
            Standing::Current => Ok(()),
            other => Err(other.refusal()),
        }
    }

    pub(super) async fn stopped(&self) -> String {
        let mut stop = self.stop.subscribe();
        stop.wait_for(Option::is_some).await.ok().and_then(|why| why.clone()).unwrap_or_default()
    }
}

impl ShardStore {
    pub(crate) fn standing(&self) -> Standing {
        self.history.standing.borrow().clone()
    }

    /// Describes the other histories of the catalogue that this store holds, if there are any.
    pub(crate) fn fork(&self) -> Option<String> {
        let standing = self.standing();
        let forks: Vec<&str> = standing.forks().iter().map(|fork| fork.summary.as_str()).collect();
        (!forks.is_empty()).then(|| forks.join("; "))
    }
}
