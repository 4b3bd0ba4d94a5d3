//! Calls the History service of every node.

use crate::error::{Error, Result};
use farshore_core::limits::RECOVERY_CALL_MS;
use farshore_core::topology::NodeRecord;
use farshore_proto::channel::{self, Channel};
use farshore_proto::peers::Peers;
use farshore_proto::status::ApiError;
use farshore_proto::wire::history_client::HistoryClient;
use futures_util::future::join_all;
use std::time::Duration;
use tonic::{Response, Status};

/// Returns the name and reply of each node. Fails if none replies.
pub(crate) async fn ask_nodes<T, F>(
    peers: &Peers,
    nodes: &[NodeRecord],
    ask: impl Fn(HistoryClient<Channel>) -> F,
) -> Result<Vec<(String, Option<T>)>>
where
    F: Future<Output = std::result::Result<Response<T>, Status>>,
{
    let mut names = Vec::new();
    let mut calls = Vec::new();
    for node in nodes.iter().filter(|node| node.state.counts()) {
        let Some(connection) = peers.channel(node.id) else { continue };
        names.push(node.name.to_string());
        calls.push(tokio::time::timeout(
            Duration::from_millis(RECOVERY_CALL_MS),
            ask(channel::history(connection)),
        ));
    }
    let results = join_all(calls).await;
    if !results.iter().any(|result| matches!(result, Ok(Ok(_)))) {
        let refusal = results.into_iter().flatten().find_map(|result| result.err());
        let why =
            refusal.map_or("no node answers".into(), |status| ApiError::from_status(status).to_string());
        return Err(Error::Invalid(why));
    }
    Ok(names
        .into_iter()
        .zip(results.into_iter().map(|result| Some(result.ok()?.ok()?.into_inner())))
        .collect())
}
