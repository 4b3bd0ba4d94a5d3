//! The catalogue's list of members, and the certificates that the nodes use.

use super::Client;
use crate::error::Result;
use crate::transport::members::get_trust;
use farshore_core::level::LEVEL_MEMBERS;
use farshore_core::topology::{NodeRecord, NodeState};
use farshore_proto::wire::{ChangeMembersRequest, GetTrustReply};
use futures_util::future::join_all;
use std::collections::BTreeMap;

/// The list as it was read.
pub struct MemberList {
    /// 0 before the first versioned change.
    pub version: u64,
    /// Nodes do not interpret them.
    pub entries: BTreeMap<String, String>,
    client: Client,
}

impl MemberList {
    /// `None` for the old cluster that `setup --upgrade` is about to upgrade.
    pub async fn read(client: &Client) -> Result<Option<Self>> {
        if client.status().await?.feature_level < LEVEL_MEMBERS {
            return Ok(None);
        }
        let (version, entries) = client.operator()?.members().await?;
        Ok(Some(MemberList { version, entries, client: client.clone() }))
    }

    /// Sets these entries, and removes those with empty values. With a new `version`, it returns false and
    /// changes nothing if the list has got another one since it was read.
    pub async fn change(&self, version: Option<u64>, entries: BTreeMap<String, String>) -> Result<bool> {
        let request = ChangeMembersRequest {
            expected_version: self.version,
            new_version: version.unwrap_or(0),
            entries,
        };
        self.client.operator()?.change_members(request).await
    }
}

/// Each node that is not retired, with the certificates that it uses, if it answers.
pub async fn trust_of_nodes(client: &Client) -> Result<Vec<(NodeRecord, Option<GetTrustReply>)>> {
    let mut nodes = client.topology().await?.nodes;
    nodes.retain(|node| node.state != NodeState::Retired);
    let peers = client.peers()?;
    let replies = join_all(nodes.iter().map(|node| get_trust(peers, node.id))).await;
    Ok(nodes.into_iter().zip(replies).collect())
}
