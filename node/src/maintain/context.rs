//! The components that nearly every worker and RPC handler needs. State that only some of them use,
//! such as leases or repair status, is passed to those as a separate handle.

use crate::catalogue::{CatalogueError, View};
use crate::config::{Seed, Timing};
use crate::maintain::budgets::SharedBudgets;
use crate::maintain::denials::Denials;
use crate::raft::Consensus;
use crate::store::ShardStore;
use crate::store::standing::Standing;
use crate::worker::WorkFailed;
use farshore_core::catalogue::{Command, Reply};
use farshore_core::health::NodeHealth;
use farshore_core::host::Host;
use farshore_core::id::{ClusterId, NodeId};
use farshore_core::level::{BelowFloor, LEVEL_FLOOR};
use farshore_core::limits::{RECOVERY_GRACE_MS, STATUS_CONFIRM_MS};
use farshore_core::peer::ShardIo;
use farshore_core::topology::{Name, NodeRecord};
use farshore_proto::channel;
use farshore_proto::peers::Peers;
use farshore_proto::status::ApiError;
use farshore_proto::wire::{GetFactsRequest, NodeFacts, StatusReply, StatusRequest};
use futures_util::future::join_all;
use std::sync::Arc;
use std::time::Duration;

/// A node's identity and configuration, and its access to the catalogue, shards and peers.
#[expect(missing_docs, reason = "the types say what most fields are")]
pub struct NodeContext {
    pub cluster: ClusterId,
    /// This node's own description. Its state is meaningless: the leader decides that.
    pub own: NodeRecord,
    /// The highest feature level that this node supports or is configured to allow.
    pub level: u32,
    /// The administrators in this node's configuration.
    pub admins: Vec<Name>,
    /// The peer addresses in this node's configuration.
    pub seeds: Vec<Seed>,
    pub timing: Timing,
    pub host: Host,
    pub consensus: Consensus,
    /// The shards of this node.
    pub store: Arc<ShardStore>,
    pub peers: Arc<Peers>,
    /// The peers that are slow or have failed recently.
    pub peer_health: NodeHealth,
    /// Whether a node's last heartbeat said that it can store nothing, if this node leads.
    pub is_unwritable: Box<dyn Fn(NodeId) -> bool + Send + Sync>,
    /// Reads and writes shards on any node.
    pub shards: Arc<dyn ShardIo>,
    /// What the cluster's own traffic is charged to, if this node leads.
    pub(crate) budgets: SharedBudgets,
    /// Recently denied client calls.
    pub denials: Arc<Denials>,
}

impl NodeContext {
    /// A view of what this replica has applied, which may be stale.
    pub fn view(&self) -> Result<View, CatalogueError> {
        self.consensus.catalogue().view()
    }

    /// A linearizable read: the view includes everything acknowledged before this call.
    pub(crate) async fn confirmed_view(&self) -> Result<View, WorkFailed> {
        self.consensus.read_index().await?;
        Ok(self.view()?)
    }

    /// Fails until the leader has raised a new or an old cluster to the floor. The caller may retry.
    pub(crate) async fn check_floor(&self) -> Result<(), ApiError> {
        let level =
            || self.view().map(|view| view.level()).map_err(|why| ApiError::Internal(why.to_string()));
        if level()? < LEVEL_FLOOR {
            // This replica may lag.
            self.consensus.read_index().await?;
        }
        match level()? {
            LEVEL_FLOOR.. => Ok(()),
            level => Err(ApiError::Unreachable(BelowFloor(level).to_string())),
        }
    }

    /// Proposes a command. A refusal is an error, because workers propose what they just checked.
    pub async fn propose(&self, command: Command) -> Result<Reply, WorkFailed> {
        self.check_floor().await?;
        refusal_to_error(self.consensus.propose(command).await?)
    }

    /// Proposes a command only if this node leads. A leader's own decisions must not be forwarded
    /// to its successor, which may have newer information.
    pub(crate) async fn propose_leading(&self, command: Command) -> Result<Reply, WorkFailed> {
        self.check_floor().await?;
        refusal_to_error(self.consensus.propose_leading(command).await?)
    }

    /// The term in which this node leads, if it does.
    pub(crate) fn leading(&self) -> Option<u64> {
        let leadership = *self.consensus.leadership().borrow();
        leadership.own.then_some(leadership.term)
    }

    /// The status as the leader observes it, if it answers in time.
    pub(crate) async fn leader_status(&self, timeout_ms: u64) -> Option<StatusReply> {
        let mut leader = channel::admin(self.peers.channel(self.consensus.leader()?)?);
        let call = tokio::time::timeout(Duration::from_millis(timeout_ms), leader.status(StatusRequest {}));
        Some(call.await.ok()?.ok()?.into_inner())
    }

    /// What a node has observed, if it answers in time.
    pub(crate) async fn facts_of(&self, node: NodeId) -> Option<NodeFacts> {
        let mut peer = channel::observer(self.peers.channel(node)?);
        let call = peer.get_node_facts(GetFactsRequest::default());
        Some(
            tokio::time::timeout(Duration::from_millis(STATUS_CONFIRM_MS), call)
                .await
                .ok()?
                .ok()?
                .into_inner(),
        )
    }

    /// What the other nodes have observed, as far as they answer in time.
    pub(crate) async fn facts_of_peers(&self) -> Result<Vec<NodeFacts>, CatalogueError> {
        let mut others = self.view()?.nodes()?;
        others.retain(|node| node.state.answers() && node.id != self.own.id);
        Ok(join_all(others.iter().map(|node| self.facts_of(node.id))).await.into_iter().flatten().collect())
    }

    /// Whether automatic deletion is paused because the catalogue was recovered recently, or does
    /// not explain the exports in this store.
    pub(crate) fn is_deletion_paused(&self) -> bool {
        self.is_recently_recovered() || self.store.standing() != Standing::Current
    }

    pub(crate) fn is_recently_recovered(&self) -> bool {
        self.consensus.was_recovered_within(RECOVERY_GRACE_MS)
    }

    /// The period within which every shard is re-read.
    pub(crate) fn scrub_period(&self) -> Result<Duration, CatalogueError> {
        let every_ms = self.view()?.upkeep()?.scrub_every_ms;
        Ok(every_ms.map_or(self.timing.scrub_period, Duration::from_millis))
    }
}

fn refusal_to_error(reply: Reply) -> Result<Reply, WorkFailed> {
    match reply {
        Reply::Refused(refusal) => Err(refusal.into()),
        reply => Ok(reply),
    }
}
