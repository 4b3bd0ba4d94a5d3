//! Topology administration: preview and apply changes. Each change carries the topology
//! epoch that it was planned for, so one of two concurrent changes is rejected.

use super::failover::FailoverConnection;
use super::rpc::rpc;
use crate::error::{Error, Result};
use bytes::Bytes;
use farshore_core::erasure::Scheme;
use farshore_core::host::{Entropy, random};
use farshore_core::limits::{NODES_LISTED_MAX, TOPOLOGY_CHANGES_MAX};
use farshore_core::topology::{Change, NodeRecord, Region};
use farshore_proto::channel::admin;
use farshore_proto::convert::list;
use farshore_proto::status::ApiError;
use farshore_proto::wire;
use std::sync::Arc;

/// The predicted effect of topology changes.
#[derive(Clone, PartialEq, Debug)]
pub struct TopologyPlan {
    /// The topology epoch that it was planned for.
    pub epoch: u64,
    /// The changes.
    pub changes: Vec<Change>,
    /// Packs scanned.
    pub packs: u64,
    /// Shards that move to another node.
    pub moves: u64,
    /// Bytes in those shards.
    pub moved_bytes: u64,
    /// Traffic per link, as (source region, target region, bytes).
    pub links: Vec<(String, String, u64)>,
    /// Nodes, and bytes of shards on each before and after.
    pub nodes: Vec<(NodeRecord, u64, u64)>,
    /// The effect on the repositories' policies.
    pub policies: Vec<PolicyOutlook>,
    /// Redundancy before the changes.
    pub before: PackStrength,
    /// Redundancy after the changes.
    pub after: PackStrength,
    /// Why it would be refused; empty if it would not.
    pub refused: Vec<String>,
    /// What the moves would cost by the budgets' prices, in millionths of the currency unit.
    pub price_micros: u64,
    /// Packs that are recoverable only if the removed lost nodes return. Such a change needs
    /// `accept_loss`.
    pub given_up: u64,
}

/// The redundancy of all packs.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct PackStrength {
    /// Fully redundant packs.
    pub at_target: u64,
    /// Redundancy margin of the weakest pack: good shards beyond k.
    pub spare: Option<i64>,
    /// The margin after the worst-case loss of one region.
    pub spare_after_region: Option<i64>,
}

/// The effect of topology changes on one policy.
#[derive(Clone, PartialEq, Debug)]
pub struct PolicyOutlook {
    /// The failures that the policy must survive.
    pub survive: String,
    /// Number of repositories with this policy.
    pub repositories: u64,
    /// The scheme for new packs now, or why there is none.
    pub before: std::result::Result<PolicyCode, String>,
    /// The scheme after the changes, or why there is none.
    pub after: std::result::Result<PolicyCode, String>,
}

/// An erasure scheme and its annual stripe loss probability, if the model covers the scheme.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct PolicyCode {
    /// k, m and spread.
    pub scheme: Scheme,
    /// Loss probability with node failures only.
    pub loss_nodes: Option<f64>,
    /// Loss probability with region failures too.
    pub loss_regions: Option<f64>,
}

/// The administration API.
pub struct Operator {
    pub(super) connection: Arc<FailoverConnection>,
    entropy: Arc<dyn Entropy>,
}

impl Operator {
    /// Creates a client that calls any node that answers.
    pub fn new(connection: Arc<FailoverConnection>, entropy: Arc<dyn Entropy>) -> Self {
        Operator { connection, entropy }
    }

    /// Previews changes. `added` are hypothetical new nodes.
    pub async fn plan(&self, changes: &[Change], added: &[NodeRecord]) -> Result<TopologyPlan> {
        let added = added.iter().cloned().map(Into::into).collect();
        let changes = to_wire(changes)?;
        self.planned(wire::PlanTopologyRequest { changes, alone: true, added, ..Default::default() }).await
    }

    /// Previews a migration from one region to another.
    pub async fn plan_migration(&self, from: &Region, to: &Region) -> Result<TopologyPlan> {
        let migrate_from = from.to_string();
        let migrate_to = to.to_string();
        let request =
            wire::PlanTopologyRequest { alone: true, migrate_from, migrate_to, ..Default::default() };
        self.planned(request).await
    }

    async fn planned(&self, request: wire::PlanTopologyRequest) -> Result<TopologyPlan> {
        let reply = rpc!(self, Scan, admin.plan_topology, request);
        plan_of(reply.await?).map_err(|e| Error::Protocol(e.to_string()))
    }

    /// Applies these changes and returns the new epoch. `accept_loss` gives up
    /// data that only lost nodes have. `recode` re-encodes packs that are too wide for the
    /// remaining nodes.
    pub async fn apply(
        &self,
        epoch: u64,
        changes: &[Change],
        accept_loss: bool,
        recode: bool,
    ) -> Result<u64> {
        let request = wire::ApplyTopologyRequest {
            request: self.token(),
            epoch,
            changes: to_wire(changes)?,
            accept_loss,
            recode,
        };
        let reply = rpc!(self, Scan, admin.apply_topology, request);
        Ok(reply.await?.epoch)
    }

    /// Starts migrating a region into another and returns the new epoch. A `cold` migration blocks
    /// writes while it runs.
    pub async fn migrate(&self, epoch: u64, from: &Region, to: &Region, cold: bool) -> Result<u64> {
        let from = from.to_string();
        let to = to.to_string();
        let request = wire::MigrateRequest { request: self.token(), epoch, from, to, cold };
        let reply = rpc!(self, Scan, admin.migrate, request);
        Ok(reply.await?.epoch)
    }

    /// Cancels a region's migration. Shards that have already moved are not moved back.
    pub async fn cancel_migration(&self, epoch: u64, from: &Region) -> Result<u64> {
        let request = wire::CancelMigrationRequest { request: self.token(), epoch, from: from.to_string() };
        let reply = rpc!(self, Short, admin.cancel_migration, request);
        Ok(reply.await?.epoch)
    }

    fn token(&self) -> Bytes {
        Bytes::copy_from_slice(&random::<16>(self.entropy.as_ref()))
    }
}

fn to_wire(changes: &[Change]) -> Result<Vec<wire::TopologyChange>> {
    if changes.len() > TOPOLOGY_CHANGES_MAX {
        return Err(Error::Invalid(format!("at most {TOPOLOGY_CHANGES_MAX} changes in one plan")));
    }
    Ok(changes.iter().map(|change| (*change).into()).collect())
}

fn plan_of(reply: wire::PlanTopologyReply) -> std::result::Result<TopologyPlan, ApiError> {
    let node = |n: wire::NodeBytes| {
        let node = n.node.ok_or_else(|| ApiError::Invalid("a node is missing".into()))?;
        Ok((NodeRecord::try_from(node)?, n.before, n.after))
    };
    let most = NODES_LISTED_MAX;
    Ok(TopologyPlan {
        epoch: reply.epoch,
        changes: list(reply.changes, TOPOLOGY_CHANGES_MAX, "changes", Change::try_from)?,
        packs: reply.packs,
        moves: reply.moves,
        moved_bytes: reply.moved_bytes,
        links: list(reply.links, most * most, "links", link_of)?,
        nodes: list(reply.nodes, most, "nodes", node)?,
        policies: list(reply.policies, usize::from(u16::MAX), "policies", policy_of)?,
        before: strength_of(reply.before),
        after: strength_of(reply.after),
        refused: reply.refused,
        price_micros: reply.price_micros,
        given_up: reply.given_up,
    })
}

pub(super) fn link_of(link: wire::LinkBytes) -> std::result::Result<(String, String, u64), ApiError> {
    Ok((link.from, link.to, link.bytes))
}

fn policy_of(policy: wire::PolicyOutlook) -> std::result::Result<PolicyOutlook, ApiError> {
    let code = |code: Option<wire::PolicyCode>| {
        let code = code.unwrap_or_default();
        let loss_nodes = code.loss_nodes;
        let loss_regions = code.loss_regions;
        match code.scheme {
            Some(scheme) => Ok(Ok(PolicyCode { scheme: scheme.try_into()?, loss_nodes, loss_regions })),
            None => Ok::<_, ApiError>(Err(code.impossible)),
        }
    };
    let before = code(policy.before)?;
    let after = code(policy.after)?;
    Ok(PolicyOutlook { survive: policy.survive, repositories: policy.repositories, before, after })
}

fn strength_of(strength: Option<wire::PackStrength>) -> PackStrength {
    let wire::PackStrength { at_target, spare, spare_after_region } = strength.unwrap_or_default();
    PackStrength { at_target, spare, spare_after_region }
}
