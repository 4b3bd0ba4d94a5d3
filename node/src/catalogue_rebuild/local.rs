//! Inspects what is left of this node's own catalogue replica.

use super::preloaded::Preloaded;
use crate::catalogue::Catalogue;
use crate::raft::force_new_cluster::{self, ForceError, Unfinished};
use crate::raft::{RaftStoreError, damage};
use farshore_core::host::{Host, Kv, KvRole};
use farshore_core::topology::NodeRecord;
use std::sync::Arc;

/// The state of a node's own replica when recovery mode starts.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct LocalReplica {
    /// The latest era it was part of.
    pub era: u32,
    /// Index of its last log entry, or 0 if there is no usable replica.
    pub last: u64,
    /// Whether a rebuilt catalogue can be stored here without losing anything.
    pub free: bool,
    /// A description for the operator.
    pub words: String,
}

/// The store of a replica that is not running.
#[derive(Clone)]
pub struct Replica {
    pub(super) kv: Arc<dyn Kv>,
    pub(super) catalogue: Catalogue,
    /// What a rebuild into this store can start from.
    pub(crate) preloaded: Option<Preloaded>,
}

impl Replica {
    /// The nodes in its catalogue. Empty if they cannot be read.
    pub(crate) fn nodes(&self) -> Vec<NodeRecord> {
        self.catalogue.view().and_then(|view| view.nodes()).unwrap_or_default()
    }
    /// Whether its catalogue has applied anything. In an otherwise free store, that is an
    /// unfinished rebuild.
    pub(crate) fn is_half_built(&self) -> bool {
        self.catalogue.applied() > 0
    }
}

/// Opens the local replica and classifies its state.
pub(crate) async fn inspect_local_replica(host: &Host) -> (LocalReplica, Option<Replica>) {
    let era = damage::era_of_mark(host.disk.clone()).await;
    let broken = |why: String| (LocalReplica { era, last: 0, free: false, words: why }, None);
    let kv = match host.kv.open(KvRole::Catalogue).await {
        Ok(kv) => kv,
        Err(why) => return broken(format!("its store does not open: {why}")),
    };
    let catalogue = match Catalogue::open(kv.clone()) {
        Ok(catalogue) => catalogue,
        Err(why) => return broken(format!("its catalogue does not open: {why}")),
    };
    let applied = catalogue.applied();
    let disk = host.disk.as_ref();
    let damaged = match tokio::try_join!(force_new_cluster::unfinished(disk), damage::is_damaged(disk)) {
        // Any log here belongs to the interrupted rebuild.
        Ok((Some(Unfinished::Rebuild), _)) => {
            return (free(era, HALF_REBUILT), Some(Replica { kv, catalogue, preloaded: None }));
        }
        Ok((Some(Unfinished::Quorum) | None, damaged)) => damaged,
        Err(why) => return broken(format!("its files cannot be read: {why}")),
    };
    let remains = match force_new_cluster::inspect(kv.clone(), host.disk.clone(), &catalogue).await {
        Ok(found) if found.pristine && applied == 0 => free(era, "none"),
        Ok(found) if found.pristine => free(era, HALF_REBUILT),
        // The store is empty, and only the high-water mark is left.
        Err(ForceError::Log(RaftStoreError::LogLost { found, .. })) if *found == Default::default() => {
            free(era, "none; only its promises are left")
        }
        Ok(found) if damaged => {
            LocalReplica { era: era.max(found.era), last: 0, free: false, words: "damaged".into() }
        }
        Ok(found) => {
            let last = found.last_index.max(applied);
            let words = format!("log up to entry {last} of term {}", found.last_term);
            LocalReplica { era: era.max(found.era), last, free: false, words }
        }
        // The log may be corrupt or from a later release. The error says which.
        Err(why) => {
            LocalReplica { era, last: 0, free: false, words: format!("its log does not open: {why}") }
        }
    };
    (remains, Some(Replica { kv, catalogue, preloaded: None }))
}

pub(super) const HALF_REBUILT: &str = "none, but for an unfinished rebuild";

pub(super) fn free(era: u32, words: &str) -> LocalReplica {
    LocalReplica { era, last: 0, free: true, words: words.into() }
}
