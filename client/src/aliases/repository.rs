//! Released names of the repository modules.

use crate::client::{Client, Repository};
use crate::crypto::{SlotKind, Unlocked};
use crate::error::Result;
use crate::fetch::ReadStats;
use crate::find::Finder;
use crate::keyring::KeyRing;
use crate::list::{ListedEntry, Snapshot};
use crate::progress::Progress;
use crate::retention::ForgetPlan;
use crate::transport::recovery::{Found, Recovery};
use farshore_core::catalogue::RepoRecord;
use farshore_core::id::NodeId;
use farshore_proto::wire::ScrubStatusReply;
use std::collections::BTreeMap;
use std::sync::Arc;

pub(crate) mod root {
    #[doc(hidden)]
    pub use crate::{hardlinks as links, transport as session};
}

pub(crate) mod api {
    #[doc(hidden)]
    pub use crate::api::await_confirmation as second_word;
}

pub(crate) mod crypto {
    #[doc(hidden)]
    pub use crate::crypto::slot::SlotContent as Held;
}

pub(crate) mod format {
    #[doc(hidden)]
    pub use crate::format::pool::{self as spare, Pool as Spare};
}

pub(crate) mod pool {
    #[doc(hidden)]
    pub use crate::format::pool::Pool as Spare;
}

pub(crate) mod hardlinks {
    #[doc(hidden)]
    pub use crate::hardlinks::{HardLinks as Links, may_have_links as has_names};
}

pub(crate) mod keyring {
    #[doc(hidden)]
    pub use crate::keyring::fetch_records as shown;
}

pub(crate) mod transport {
    #[doc(hidden)]
    pub use crate::transport::{failover as conversation, queries as ask};
}

pub(crate) mod failover {
    #[doc(hidden)]
    pub use crate::transport::failover::FailoverConnection as Conversation;
}

pub(crate) mod scrub {
    #[doc(hidden)]
    pub use crate::transport::scrub::status as standing;
}

impl Client {
    #[doc(hidden)]
    #[must_use]
    pub fn telling(&self, notices: Arc<dyn Progress>) -> Client {
        self.with_notices(notices)
    }

    #[doc(hidden)]
    pub async fn scrub_standing(
        &self,
        nodes: &[NodeId],
    ) -> Result<BTreeMap<NodeId, Result<ScrubStatusReply, String>>> {
        self.scrub_status(nodes).await
    }
}

impl Repository {
    #[doc(hidden)]
    pub fn met(&self) -> ReadStats {
        self.read_stats()
    }
    #[doc(hidden)]
    pub async fn history(&self) -> crate::Result<crate::snapshot_index::SnapshotIndex> {
        self.snapshot_index().await
    }
}

impl Finder {
    #[doc(hidden)]
    pub async fn look(
        &mut self,
        snapshot: &Snapshot,
        each: &mut (dyn FnMut(ListedEntry) + Send),
    ) -> Result<()> {
        self.search(snapshot, each).await
    }
}

impl ForgetPlan {
    #[doc(hidden)]
    pub fn words(&self) -> String {
        self.describe()
    }
}

impl KeyRing {
    #[doc(hidden)]
    pub async fn present(&self) -> Result<(RepoRecord, Unlocked)> {
        self.reload().await
    }
}

impl SlotKind {
    #[doc(hidden)]
    pub fn word(self) -> &'static str {
        self.as_str()
    }
}

impl Recovery {
    #[doc(hidden)]
    pub async fn standing(&self) -> Vec<(String, Result<Found, String>)> {
        self.probe().await
    }
}

#[cfg(any(test, feature = "testing"))]
impl crate::testing::MemoryCluster {
    #[doc(hidden)]
    pub fn turned(self: &Arc<Self>) -> Arc<Self> {
        self.compromised()
    }
}
