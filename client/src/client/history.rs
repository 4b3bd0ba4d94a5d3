//! Other histories of the catalogue that the stores hold. Each node knows only its own store, so
//! all are asked.

use super::Client;
use crate::error::{Error, Result};
use crate::transport::history::ask_nodes;
use farshore_proto::channel::Channel;
use farshore_proto::peers::Peers;
use farshore_proto::wire::history_client::HistoryClient;
use farshore_proto::wire::{DiscardHistoryRequest, GetHistoryRequest};
use std::collections::BTreeMap;

/// What the nodes found when they compared the catalogue with the exports in their stores.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct Histories {
    /// The histories with snapshots or changes that the catalogue lacks.
    pub others: Vec<OtherHistory>,
    /// Until when all packs are kept because a recovery was incomplete, in Unix milliseconds.
    pub hold_until_ms: Option<u64>,
    /// The names of the nodes that did not answer or have no result yet.
    pub undecided: Vec<String>,
}

/// A history that the cluster does not continue.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct OtherHistory {
    /// Its id.
    pub id: String,
    /// A description in one line.
    pub summary: String,
    /// A line on each of its newest snapshots that the catalogue lacks.
    pub snapshots: Vec<String>,
}

impl Histories {
    /// Whether garbage collection keeps all packs until the operator decides.
    pub fn holds_packs(&self) -> bool {
        !self.others.is_empty() || self.hold_until_ms.is_some()
    }
}

impl Client {
    /// Asks the nodes for other histories in their stores.
    pub async fn histories(&self) -> Result<Histories> {
        let ask = |mut node: HistoryClient<Channel>| async move {
            node.get_history(GetHistoryRequest::default()).await
        };
        let mut found = Histories::default();
        let mut others = BTreeMap::new();
        for (name, reply) in ask_nodes(self.peers()?, &self.topology().await?.nodes, ask).await? {
            let reply = reply.unwrap_or_default();
            found.undecided.extend((!reply.current && reply.others.is_empty()).then_some(name));
            found.hold_until_ms = found.hold_until_ms.max(Some(reply.hold_until_ms).filter(|ms| *ms > 0));
            others.extend(reply.others.into_iter().map(|other| (other.id, (other.summary, other.snapshots))));
        }
        found.others = others
            .into_iter()
            .map(|(id, (summary, snapshots))| OtherHistory { id, summary, snapshots })
            .collect();
        Ok(found)
    }

    /// Gives up another history, so that its data becomes garbage. `None` stands for whatever an
    /// incomplete recovery has missed. Returns whether there was such a history.
    pub async fn discard_history(&self, id: Option<&str>) -> Result<bool> {
        if id == Some("") {
            return Ok(false);
        }
        let ask = |mut node: HistoryClient<Channel>| {
            let mut request = DiscardHistoryRequest::default();
            request.id = id.unwrap_or_default().into();
            async move { node.discard_history(request).await }
        };
        Ok(ask_nodes(self.peers()?, &self.topology().await?.nodes, ask)
            .await?
            .into_iter()
            .any(|(_, reply)| reply.is_some_and(|reply| reply.found)))
    }

    pub(crate) fn peers(&self) -> Result<&Peers> {
        let peers = self.0.direct.as_ref().map(|direct| &*direct.peers);
        peers.ok_or_else(|| Error::Invalid("this needs a gRPC connection to the cluster".into()))
    }
}
