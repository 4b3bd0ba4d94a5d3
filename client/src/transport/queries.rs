//! Operator queries (what-if, explain, verification) and the maintenance settings. Long scans
//! stream their progress, and the last message carries the result.

use super::failover::{Attempt, Failure};
use super::rpc::rpc;
use super::topology::Operator;
use crate::error::{Error, Result};
use farshore_core::catalogue::Upkeep;
use farshore_core::id::NodeId;
use farshore_core::limits::QUERY_KEEPALIVE_MS;
use farshore_core::retry::Retry;
use farshore_core::waits::Wait;
use farshore_proto::channel::admin;
use farshore_proto::status::ApiError;
use farshore_proto::wire;
use std::time::Duration;
use tonic::Streaming;

impl Operator {
    /// Computes the effect of losing these nodes. `progress` receives the number of packs scanned
    /// and the total.
    pub async fn what_if(
        &self,
        nodes: &[NodeId],
        mut progress: impl FnMut(u64, u64),
    ) -> Result<wire::WhatIfReply> {
        let request = wire::WhatIfRequest { nodes: nodes.iter().map(|node| node.0).collect() };
        let answers = rpc!(self, Short, admin.what_if, request);
        let last = last(answers.await?, |so_far| progress(so_far.looked, so_far.total)).await?;
        last.reply.ok_or_else(cut_short)
    }

    /// Explains a node's state.
    pub async fn explain_node(&self, node: NodeId) -> Result<wire::NodeExplained> {
        let request = wire::ExplainNodeRequest { node: node.0 };
        let answers = rpc!(self, Short, admin.explain_node, request);
        last(answers.await?, |_| {}).await?.found.ok_or_else(cut_short)
    }

    /// Explains the stripes whose id, or whose pack's id, starts with `prefix`.
    pub async fn explain_stripe(&self, prefix: &str, verify: bool) -> Result<wire::ExplainStripeReply> {
        let request = wire::ExplainStripeRequest { prefix: prefix.into(), verify };
        let reply = rpc!(self, Short, admin.explain_stripe, request);
        Ok(reply.await?)
    }
}

impl Operator {
    /// Returns the maintenance settings.
    pub async fn upkeep(&self) -> Result<Upkeep> {
        let reply = rpc!(self, Short, admin.get_upkeep, wire::GetUpkeepRequest {});
        Upkeep::try_from(reply.await?).map_err(|e| Error::Protocol(e.to_string()))
    }

    /// Replaces the maintenance settings.
    pub async fn set_upkeep(&self, upkeep: Upkeep) -> Result<Upkeep> {
        let request = wire::Upkeep::from(upkeep);
        let reply = rpc!(self, Short, admin.set_upkeep, request);
        Upkeep::try_from(reply.await?).map_err(|e| Error::Protocol(e.to_string()))
    }

    /// Lists the records of data that was re-read after a move, oldest first.
    pub async fn verifications(&self) -> Result<Vec<wire::Verification>> {
        let reply = rpc!(self, Short, admin.list_verifications, wire::ListVerificationsRequest {});
        Ok(reply.await?.records)
    }
}

/// Returns the last message of a stream, calling `each` for every message.
async fn last<T>(mut answers: Streaming<T>, mut each: impl FnMut(&T)) -> Result<T> {
    let idle_timeout = Duration::from_millis(QUERY_KEEPALIVE_MS);
    let mut last = None;
    loop {
        let _wait = Wait::for_named("the cluster");
        let next = tokio::time::timeout(idle_timeout, answers.message()).await.map_err(|_| cut_short())?;
        match next.map_err(|status| failed(ApiError::from_status(status)))? {
            Some(message) => {
                each(&message);
                last = Some(message);
            }
            None => return last.ok_or_else(cut_short),
        }
    }
}

fn cut_short() -> Error {
    Error::Protocol("the node stopped before it finished its reply; try again".into())
}

fn failed(error: ApiError) -> Error {
    let failure = match error.retry() {
        Retry::Never => Failure::Answer(error),
        Retry::Later | Retry::Elsewhere => Failure::GaveUp { tried: Vec::new(), last: Attempt::Error(error) },
    };
    failure.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_says_no_has_answered() {
        let no_record = failed(ApiError::NotFound("there is no record 99".into()));
        assert_eq!((no_record.exit_code(), &*no_record.to_string()), (1, "there is no record 99"));
        assert_eq!(failed(ApiError::Denied("no grant".into())).exit_code(), 16);
        assert_eq!(failed(ApiError::Unreachable("connection reset".into())).exit_code(), 13);
    }
}
