//! Calls of the Observer service, which nodes of earlier releases lack.

use super::failover::{FailoverConnection, Timeout};
use super::topology::Operator;
use crate::api::{NodeFacts, SnapshotProbe};
use crate::error::{Error, Result};
use bytes::Bytes;
use farshore_core::id::{NodeId, PackId, RepoId, SnapshotId};
use farshore_core::level::{LEVEL_FIRST, LEVEL_OPERATIONS};
use farshore_core::topology::{Change, NodeRecord};
use farshore_proto::channel::observer;
use farshore_proto::wire;
use std::collections::BTreeMap;
use tonic::{Code, Response, Status};

impl Operator {
    /// Predicts the re-encoding that follows from these changes and hypothetical new nodes. `None` if the
    /// node that answers runs an earlier release.
    pub async fn plan_recoding(
        &self,
        changes: &[Change],
        added: &[NodeRecord],
    ) -> Result<Option<wire::RecodingPlan>> {
        let reply = self.connection.send(Timeout::Scan, |channel| async move {
            let request = wire::PlanRecodingRequest {
                changes: changes.iter().copied().map(Into::into).collect(),
                added: added.iter().cloned().map(Into::into).collect(),
            };
            if_served(LEVEL_FIRST, observer(channel).plan_recoding(request).await)
        });
        Ok(reply.await?)
    }

    /// Lists the last good backup of each job, and of each repository without jobs. `None` if the node that
    /// answers runs an earlier release.
    pub async fn last_backups(&self) -> Result<Option<Vec<wire::LastBackup>>> {
        let reply = self.connection.send(Timeout::Short, |channel| async move {
            if_served(
                LEVEL_FIRST,
                observer(channel).list_last_backups(wire::GetFactsRequest::default()).await,
            )
        });
        Ok(reply.await?.map(|listed| listed.backups))
    }
}

/// Fetches the facts of all nodes. `level` is the cluster's feature level.
pub(super) async fn facts(
    connection: &FailoverConnection,
    level: u32,
) -> Result<BTreeMap<NodeId, NodeFacts>> {
    let reply = connection.send(Timeout::Short, |channel| async move {
        if_served(level, observer(channel).get_facts(wire::GetFactsRequest::default()).await)
    });
    Ok(reply.await?.map(facts_of).unwrap_or_default())
}

pub(super) async fn unwritable_nodes(connection: &FailoverConnection) -> Result<wire::UnwritableNodes> {
    let reply = connection.send(Timeout::Short, |channel| async move {
        if_served(LEVEL_FIRST, observer(channel).list_unwritable(wire::GetFactsRequest::default()).await)
    });
    Ok(reply.await?.unwrap_or_default())
}

pub(super) async fn probe_snapshot(
    connection: &FailoverConnection,
    level: u32,
    repo: RepoId,
    snapshot: SnapshotId,
) -> Result<Option<SnapshotProbe>> {
    let reply = connection.send(Timeout::Rows, |channel| async move {
        let request = wire::ProbeSnapshotRequest {
            repo: Bytes::copy_from_slice(repo.as_bytes()),
            snapshot: Bytes::copy_from_slice(snapshot.as_bytes()),
        };
        if_served(level, observer(channel).probe_snapshot(request).await)
    });
    reply.await?.map(probe_of).transpose()
}

/// Accepts "unimplemented" while the cluster may have nodes of an earlier release. Later it comes
/// only from a node that is resyncing, and another node is asked.
fn if_served<T>(level: u32, reply: Result<Response<T>, Status>) -> Result<Response<Option<T>>, Status> {
    match reply {
        Err(status) if status.code() == Code::Unimplemented && level < LEVEL_OPERATIONS => {
            Ok(Response::new(None))
        }
        reply => Ok(reply?.map(Some)),
    }
}

fn probe_of(reply: wire::ProbeSnapshotReply) -> Result<SnapshotProbe> {
    let pack = (reply.unreadable > 0).then(|| PackId::from_slice(&reply.unreadable_pack));
    Ok(SnapshotProbe {
        degraded: reply.degraded,
        unreadable: reply.unreadable,
        unreadable_pack: pack.transpose().map_err(|why| Error::Protocol(why.to_string()))?,
        failed: reply.failed.into_iter().map(NodeId).collect(),
        lacking: reply.lacking.into_iter().map(NodeId).collect(),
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
