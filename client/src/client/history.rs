//! Other histories of the catalogue that the stores hold. Each node knows only its own store, so
//! all are asked.

use super::Client;
use crate::error::{Error, Result};
use crate::transport::history::ask_nodes;
use crate::wording::name_some;
use bytes::Bytes;
use farshore_core::id::SnapshotId;
use farshore_proto::channel::Channel;
use farshore_proto::peers::Peers;
use farshore_proto::wire::history_client::HistoryClient;
use farshore_proto::wire::{DiscardHistoryReply, DiscardHistoryRequest, GetHistoryRequest};
use std::collections::BTreeMap;

/// What the nodes found when they compared the catalogue with the exports in their stores.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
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
    /// incomplete recovery has missed. Returns whether there was such a history. The nodes refuse while one of
    /// its snapshots has no copy, and with `accept_loss` only if that snapshot is locked.
    pub async fn discard_history(&self, id: Option<&str>, accept_loss: bool) -> Result<bool> {
        if id == Some("") {
            return Ok(false);
        }
        let ask = |mut node: HistoryClient<Channel>| {
            let request = DiscardHistoryRequest { id: id.unwrap_or_default().into(), accept_loss };
            async move { node.discard_history(request).await }
        };
        let asked = ask_nodes(self.peers()?, &self.topology().await?.nodes, ask).await?;
        let replies = Vec::from_iter(asked.into_iter().filter_map(|(_, reply)| reply));
        match replies.iter().find_map(refusal) {
            Some(why) => Err(Error::Refused(why)),
            None => Ok(replies.iter().any(|reply| reply.found)),
        }
    }

    pub(crate) fn peers(&self) -> Result<&Peers> {
        let peers = self.0.direct.as_ref().map(|direct| &*direct.peers);
        peers.ok_or_else(|| Error::Invalid("this needs a gRPC connection to the cluster".into()))
    }
}

fn refusal(reply: &DiscardHistoryReply) -> Option<String> {
    if let Some(ids) = name_snapshots(&reply.locked) {
        return Some(format!(
            "the history has locked snapshots without a locked copy: {ids}; copy them as `farshore cluster history` shows"
        ));
    }
    let cause = match name_snapshots(&reply.uncopied) {
        Some(ids) => format!("has snapshots without a complete copy: {ids}"),
        None if reply.uncompared => "is too large to look for copies of its snapshots".into(),
        None => return None,
    };
    Some(format!(
        "the history {cause}; copy them as `farshore cluster history` shows, or add --accept-loss to give them up"
    ))
}

fn name_snapshots(ids: &[Bytes]) -> Option<String> {
    name_some(ids.iter().filter_map(|id| Some(SnapshotId(id[..].try_into().ok()?).short())))
}
