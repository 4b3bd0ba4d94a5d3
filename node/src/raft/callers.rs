//! What a replica has noticed about the clients and nodes that call it.

use super::Consensus;
use farshore_core::id::NodeId;
use farshore_core::limits::{CLIENTS_MAX, ONE_WAY_MS};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// The version of each client, and when it was last seen.
pub(crate) type ClientVersions = BTreeMap<String, (String, Instant)>;

impl Consensus {
    pub(crate) fn note_client_version(&self, client: &str, version: Option<&str>) {
        let mut all = self.inner.client_versions.lock().expect("lock poisoned");
        all.remove(client);
        if let Some(version) = version
            && all.len() < CLIENTS_MAX
        {
            all.insert(client.into(), (version.into(), Instant::now()));
        }
    }

    pub(crate) fn client_versions(&self) -> ClientVersions {
        self.inner.client_versions.lock().expect("lock poisoned").clone()
    }

    /// Whether `node` keeps answering this leader, although none of its own calls arrive.
    pub(crate) fn only_answers(&self, node: NodeId) -> bool {
        let span = Duration::from_millis(ONE_WAY_MS);
        self.inner.reachability.answers(node, span, span / 4) && !self.has_called(node, span)
    }
}
