//! The gRPC services of a node. They share one listener, one authorisation table (`auth`) and one
//! error type. [`routes`] hands each service the components that it needs.

pub mod admin;

pub mod topology;

pub mod upkeep;

mod what_if;

pub mod explain;

pub mod catalogue;

mod jobs;

pub mod access;

pub mod recovery;

pub mod shard;

mod uncommitted;

pub mod raft;

pub mod ask;

pub mod auth;

pub mod health;

use crate::maintain::Shared;
use crate::maintain::membership::failure_detector::Load;
use crate::maintain::membership::slow_nodes::Pace;
use crate::maintain::scrub::suspects::Reports;
use crate::raft::membership::MembershipError;
use crate::recover::Ground;
use crate::rpc::raft::HeartbeatSink;
use crate::store::ShardStore;
use async_trait::async_trait;
use auth::Gate;
use farshore_core::id::{ClusterId, NodeId};
use farshore_core::topology::{Name, NodeState};
use farshore_proto::channel::Channel;
use farshore_proto::convert::raft::Heartbeat;
use farshore_proto::serve;
use farshore_proto::status::ApiError;
use farshore_proto::tls::Caller;
use farshore_proto::wire::{GiveUpVoteReply, HeartbeatReply, HeartbeatRequest};
use std::sync::Arc;
use tokio::time::Instant;
pub use tonic::service::Routes;
use tonic::{Response, Status};

/// All services of a running node.
pub fn routes(shared: &Arc<Shared>) -> Routes {
    let heartbeats = Arc::new(Heartbeats(shared.clone()));
    let shards = shard::ShardService::new(shared);
    let mut routes = Routes::builder();
    routes
        .add_service(serve::raft(Arc::new(raft::RaftService::new(shared.consensus.clone(), heartbeats))))
        .add_service(serve::shards(Arc::new(shards)))
        .add_service(serve::catalogue(Arc::new(catalogue::CatalogueService::new(shared.clone()))))
        .add_service(serve::access(Arc::new(access::AccessService::new(shared.clone()))))
        .add_service(serve::admin(Arc::new(admin::AdminService::new(shared.clone()))))
        .add_service(serve::health(Arc::new(health::HealthService::new(shared.clone()))))
        .add_service(serve::reflection());
    routes.routes()
}

/// The services of a node in recovery mode: shard reads and recovery. The only known clients are
/// the configured administrators.
pub fn recovery_routes(ground: &Arc<Ground>, reports: Arc<Reports>, admins: &[Name]) -> Routes {
    let gate = || Gate::without_catalogue(admins);
    let shards = shard::ShardService::reading_only(ground.cluster, ground.store.clone(), reports, gate());
    let mut routes = Routes::builder();
    routes
        .add_service(serve::shards(Arc::new(shards)))
        .add_service(serve::recovery(Arc::new(recovery::RecoveryService::new(ground.clone(), gate()))));
    routes.routes()
}

/// The services of a node that waits to resync its replica: shard reads only.
pub fn shard_routes(
    cluster: ClusterId,
    store: Arc<ShardStore>,
    reports: Arc<Reports>,
    admins: &[Name],
) -> Routes {
    let gate = Gate::without_catalogue(admins);
    let shards = shard::ShardService::reading_only(cluster, store, reports, gate);
    let mut routes = Routes::builder();
    routes.add_service(serve::shards(Arc::new(shards)));
    routes.routes()
}

/// Receives heartbeats while this node leads.
struct Heartbeats(Arc<Shared>);

#[async_trait]
impl HeartbeatSink for Heartbeats {
    /// Records a heartbeat. It does not count if the sender has another incarnation, is retired,
    /// lacks the cluster's feature level or is unreachable from here. The reply tells the sender
    /// why.
    async fn beat(&self, from: NodeId, beat: HeartbeatRequest) -> Result<HeartbeatReply, ApiError> {
        let shared = &self.0;
        let store_error = beat.store_error.clone();
        let beat = Heartbeat::try_from(beat)?;
        if !shared.consensus.is_leader() {
            return Ok(HeartbeatReply { leader: Some(self.leader()?), ..HeartbeatReply::default() });
        }
        // A node that accepts no connections can neither replicate nor serve shards. Accept its
        // heartbeat only if it reports a new address, which the catalogue cannot learn otherwise.
        let is_deaf = shared.consensus.came(from);
        if is_deaf && shared.peers.addr(from).as_ref() == Some(&beat.node.addr) {
            let why = format!("node {from} cannot be called: is its port open, its name right?");
            return Err(ApiError::Unreachable(why));
        }
        let incarnation = shared.consensus.passport().known(from).unwrap_or(0);
        let view = shared.view().map_err(internal)?;
        let feature_level = view.level();
        let known = view.node(from).map_err(internal)?;
        let retired = known.is_some_and(|node| node.state == NodeState::Retired);
        let able = beat.level >= feature_level;
        if !store_error.is_empty() {
            shared.health.hear_store_error(from, &store_error, Instant::now());
        } else if able && !retired && (incarnation == 0 || incarnation == beat.incarnation) {
            let Heartbeat { used, free, shards, bad_found, rtt_us, disk_us, .. } = beat;
            let pace = Pace::from_told(rtt_us, disk_us);
            let load = Load { used, free, shards, bad_found, pace };
            shared.consensus.heard_clock(from, beat.clock_ms);
            shared.health.hear(beat.node, beat.incarnation, beat.level, load, Instant::now());
        }
        let slow = shared.reached.slow().into_iter().map(|node| node.0).collect();
        let suspect_after_ms = shared.timing.suspect_after.as_millis() as u64;
        Ok(HeartbeatReply { incarnation, retired, leader: None, feature_level, slow, suspect_after_ms })
    }

    async fn give_up_vote(&self, from: NodeId) -> Result<GiveUpVoteReply, ApiError> {
        if !self.0.consensus.is_leader() {
            return Ok(GiveUpVoteReply { leader: Some(self.leader()?) });
        }
        tracing::warn!(%from, "the replica of this node is damaged; it gives up its vote and learns anew");
        self.0.consensus.expel(from).await.map_err(|e| match e {
            MembershipError::Later(why) => ApiError::NoQuorum(why),
            MembershipError::Refused(why) => ApiError::Invalid(why),
            MembershipError::Stopped(why) => ApiError::Internal(why),
        })?;
        Ok(GiveUpVoteReply { leader: None })
    }
}

impl Heartbeats {
    /// The leader's record, for a redirect. The caller's configuration may not list the current
    /// voters.
    fn leader(&self) -> Result<farshore_proto::wire::Node, ApiError> {
        let shared = &self.0;
        let view = shared.view().map_err(internal)?;
        let leader = shared.consensus.leader().map(|leader| view.node(leader)).transpose();
        let leader = leader.map_err(internal)?.flatten().filter(|leader| leader.id != shared.own.id);
        let leader = leader.ok_or_else(|| ApiError::NoQuorum("this node does not lead".into()))?;
        Ok(leader.into())
    }
}

/// Converts a result to tonic's types.
fn answer<T>(result: Result<T, ApiError>) -> Result<Response<T>, Status> {
    result.map(Response::new).map_err(Status::from)
}

/// The channel to the leader, if that is another node. A call from another node has already been
/// forwarded and is not forwarded again, to prevent loops.
fn line_to_leader(shared: &Shared, caller: &Caller) -> Option<Channel> {
    let own = shared.own.id;
    let passed_on = matches!(caller, Caller::Node(node) if *node != own);
    shared.peers.channel(shared.consensus.living_leader().filter(|node| !passed_on && *node != own)?)
}

/// Logs and wraps an internal error: a failed store or a bug.
fn internal(error: impl std::fmt::Display) -> ApiError {
    tracing::error!(%error, "call failed inside the node");
    ApiError::Internal(error.to_string())
}
