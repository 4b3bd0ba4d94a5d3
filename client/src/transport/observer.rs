//! Calls of the Observer service.

use super::failover::{FailoverConnection, Timeout};
use super::rpc::rpc;
use super::topology::Operator;
use crate::api::{NodeFacts, SnapshotProbe};
use crate::error::{Error, Result};
use bytes::Bytes;
use farshore_core::id::{NodeId, PackId, RepoId, SnapshotId};
use farshore_core::topology::{Change, NodeRecord};
use farshore_proto::channel::observer;
use farshore_proto::wire;
use std::collections::BTreeMap;

impl Operator {
    /// Predicts the re-encoding that follows from these changes and hypothetical new nodes.
    pub async fn plan_recoding(
        &self,
        changes: &[Change],
        added: &[NodeRecord],
    ) -> Result<wire::RecodingPlan> {
        let request = wire::PlanRecodingRequest {
            changes: changes.iter().copied().map(Into::into).collect(),
            added: added.iter().cloned().map(Into::into).collect(),
        };
        Ok(rpc!(self, Scan, observer.plan_recoding, request).await?)
    }

    /// Lists the last good backup of each job, and of each repository without jobs.
    pub async fn last_backups(&self) -> Result<Vec<wire::LastBackup>> {
        Ok(rpc!(self, Short, observer.list_last_backups, wire::GetFactsRequest::default()).await?.backups)
    }
}

/// Fetches the facts of all nodes.
pub(super) async fn facts(connection: &FailoverConnection) -> Result<BTreeMap<NodeId, NodeFacts>> {
    let reply = connection.send(Timeout::Short, |channel| async move {
        observer(channel).get_facts(wire::GetFactsRequest::default()).await
    });
    Ok(facts_of(reply.await?))
}

pub(super) async fn unwritable_nodes(connection: &FailoverConnection) -> Result<wire::UnwritableNodes> {
    let reply = connection.send(Timeout::Short, |channel| async move {
        observer(channel).list_unwritable(wire::GetFactsRequest::default()).await
    });
    Ok(reply.await?)
}

pub(super) async fn probe_snapshot(
    connection: &FailoverConnection,
    repo: RepoId,
    snapshot: SnapshotId,
) -> Result<SnapshotProbe> {
    let reply = connection.send(Timeout::Rows, |channel| async move {
        let request = wire::ProbeSnapshotRequest {
            repo: Bytes::copy_from_slice(repo.as_bytes()),
            snapshot: Bytes::copy_from_slice(snapshot.as_bytes()),
        };
        observer(channel).probe_snapshot(request).await
    });
    probe_of(reply.await?)
}

fn probe_of(reply: wire::ProbeSnapshotReply) -> Result<SnapshotProbe> {
    let pack = (reply.unreadable > 0).then(|| PackId::from_slice(&reply.unreadable_pack));
    Ok(SnapshotProbe {
        degraded: reply.degraded,
        unreadable: reply.unreadable,
        unreadable_pack: pack.transpose().map_err(|why| Error::Protocol(why.to_string()))?,
        failed: reply.failed.into_iter().map(NodeId).collect(),
        lacking: reply.lacking.into_iter().map(NodeId).collect(),
        tags: reply.tags.into_iter().map(u64::to_le_bytes).collect(),
    })
}

/// Converts the reply of `GetFacts`.
pub fn facts_of(reply: wire::ClusterFacts) -> BTreeMap<NodeId, NodeFacts> {
    let convert = |facts: wire::NodeFacts| NodeFacts {
        listed_ago_ms: facts.listed_ago_ms,
        read_ago_ms: facts.read_ago_ms,
        listing_overdue: facts.listing_overdue,
        missing_shards: facts.missing_shards,
        unexplained_shards: facts.unexplained_shards,
        unexplained_bytes: facts.unexplained_bytes,
        fork: facts.fork,
        version: facts.version,
        client_versions: facts.client_versions,
        outages: facts.outages,
        forgotten: facts.forgotten,
        refused_writes: facts.refused_writes,
        refused_reads: facts.refused_reads,
        refused_deletes: facts.refused_deletes,
        is_over_quota: facts.is_over_quota,
        has_resumed_writes: facts.has_resumed_writes,
        is_recently_recovered: facts.is_recently_recovered,
        upload_bytes_s: facts.upload_bytes_s,
        old_version_bytes: facts.old_version_bytes,
        held_compaction: facts.held_compaction,
        used: facts.space.map(|space| space.used),
        unconfirmed_ms: facts.unconfirmed_ms,
        export_weak: facts.export_weak,
        lock_period_ms: facts.lock_period_ms,
        locked_until_ms: facts.locked_until_ms,
        lock_problem: facts.lock_problem,
        unprotected_stripes: facts.unprotected_stripes,
        certificate_ends_ms: facts.certificate_ends_ms,
        authority_ends_ms: facts.authority_ends_ms,
        expiring_clients: facts
            .expiring_clients
            .into_iter()
            .map(|client| (client.name, client.ends_ms))
            .collect(),
        uncallable: facts.uncallable.into_iter().map(|node| (node.name, node.why)).collect(),
    };
    reply.nodes.into_iter().map(|facts| (NodeId(facts.node), convert(facts))).collect()
}
