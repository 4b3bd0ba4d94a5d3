//! The gRPC services of a node. They share one listener, one authorisation table (`auth`) and one
//! error type. [`routes`] hands each service the components that it needs.

mod compaction;

mod members;

mod machines;

mod rewrite;

pub mod admin;

pub(crate) mod status;

pub mod topology;

pub(crate) mod maintenance;

mod what_if;

pub mod explain;

pub mod catalogue;

mod lookup;

mod jobs;

pub mod access;

mod observer;

mod history;

pub mod recovery;

pub mod shard;

mod uncommitted;

mod heartbeats;

pub mod raft;

pub mod progress;

pub mod probe;

pub(crate) mod running_nodes;

pub mod auth;

mod export_wait;

pub mod health;

use crate::catalogue_rebuild::RecoveryContext;
use crate::maintain::Shared;
use crate::maintain::context::NodeContext;
use crate::maintain::scrub::suspects::Reports;
use crate::store::ShardStore;
use auth::Gate;
use farshore_core::id::ClusterId;
use farshore_core::topology::{Name, Region};
use farshore_proto::channel::Channel;
use farshore_proto::serve;
use farshore_proto::side_channel::SideListener;
use farshore_proto::status::ApiError;
use farshore_proto::tls::Caller;
use farshore_proto::wire::LinkBytes;
use heartbeats::Heartbeats;
use std::sync::{Arc, LazyLock};
pub use tonic::service::{Routes, RoutesBuilder};
use tonic::{Response, Status};

/// Indexing the descriptors is a large part of a node's start, so the nodes of a process share the result.
static REFLECTION: LazyLock<Routes> = LazyLock::new(|| Routes::new(serve::reflection()));

/// All services of a running node.
pub fn routes(shared: &Shared) -> Routes {
    routes_with(shared, None)
}

/// Like [`routes`], with side channels if the node's network has a place for their sockets.
pub(crate) fn routes_with_side_channels(shared: &Shared) -> Routes {
    let bind = |dir| SideListener::bind(dir, shared.own.id, shared.host.entropy.clone());
    let side = shared.host.net.socket_dir().map(bind).transpose();
    let side = side
        .inspect_err(|error| tracing::warn!(%error, "cannot create a Unix socket; local clients use TCP"));
    routes_with(shared, side.ok().flatten())
}

fn routes_with(shared: &Shared, side: Option<SideListener>) -> Routes {
    let Shared { ctx, health, reports, exports, collecting, .. } = shared;
    let heartbeats = Heartbeats { ctx: ctx.clone(), health: health.clone() };
    let raft = raft::RaftService::new(ctx.consensus.clone(), Arc::new(heartbeats));
    let writer = shard::Writer {
        ctx: ctx.clone(),
        builder: shared.builder.clone(),
        foreground: shared.foreground.clone(),
    };
    let shards = shard::ShardService::new(writer, reports.clone()).with_side_channels(side);
    let catalogue = catalogue::CatalogueService::new(ctx.clone(), shared.leases.clone(), reports.clone());
    let observer = observer::ObserverService::new(
        ctx.clone(),
        reports.clone(),
        health.call_backs.clone(),
        exports.clone(),
    );
    let sources = status::StatusSources {
        ctx: ctx.clone(),
        health: health.clone(),
        redundancy: shared.surveyed.clone(),
        repairs: shared.repairs.clone(),
        exports: exports.clone(),
    };
    let admin = admin::AdminService::new(sources, reports.clone(), collecting.clone());
    let history =
        history::HistoryService { ctx: ctx.clone(), gate: Gate::new(ctx), exports: exports.clone() };
    let rewrite =
        rewrite::RewriteService { ctx: ctx.clone(), gate: Gate::new(ctx), gc_requests: collecting.clone() };
    let compaction = compaction::CompactionService { ctx: ctx.clone(), gate: Gate::new(ctx) };
    let members = members::MembersService { ctx: ctx.clone(), gate: Gate::new(ctx) };
    let mut routes = RoutesBuilder::from(REFLECTION.clone());
    routes
        .add_service(serve::raft(Arc::new(raft)))
        .add_service(serve::shards(Arc::new(shards)))
        .add_service(serve::catalogue(Arc::new(catalogue)))
        .add_service(serve::access(Arc::new(access::AccessService::new(ctx.clone()))))
        .add_service(serve::observer(Arc::new(observer)))
        .add_service(serve::admin(Arc::new(admin)))
        .add_service(serve::history(Arc::new(history)))
        .add_service(serve::rewrite(Arc::new(rewrite)))
        .add_service(serve::compaction(Arc::new(compaction)))
        .add_service(serve::members(Arc::new(members)))
        .add_service(serve::health(Arc::new(health::HealthService::new(ctx.clone()))));
    routes.routes()
}

/// The services of a node in recovery mode: shard reads and recovery. The only known clients are
/// the configured administrators.
pub fn recovery_routes(ground: &Arc<RecoveryContext>, reports: Arc<Reports>, admins: &[Name]) -> Routes {
    let gate = || Gate::without_catalogue(admins);
    let shards = shard::ShardService::reading_only(ground.cluster, ground.store.clone(), reports, gate());
    let mut routes = Routes::builder();
    routes
        .add_service(serve::shards(Arc::new(shards)))
        .add_service(serve::recovery(Arc::new(recovery::RecoveryService::new(ground.clone(), gate()))));
    routes.routes()
}

/// The services of a node that waits to resync its replica: shard reads only.
pub(crate) fn shard_routes(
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

/// Converts a result to tonic's types.
fn answer<T>(result: Result<T, ApiError>) -> Result<Response<T>, Status> {
    result.map(Response::new).map_err(Status::from)
}

/// The channel to the leader, if that is another node. A call from another node has already been
/// forwarded and is not forwarded again, to prevent loops.
fn leader_channel(ctx: &NodeContext, caller: &Caller) -> Option<Channel> {
    let own = ctx.own.id;
    let forwarded = matches!(caller, Caller::Node(node) if *node != own);
    ctx.peers.channel(ctx.consensus.living_leader().filter(|node| !forwarded && *node != own)?)
}

/// Logs and wraps an internal error: a failed store or a bug.
fn internal(error: impl std::fmt::Display) -> ApiError {
    tracing::error!(%error, "call failed inside the node");
    ApiError::Internal(error.to_string())
}

/// Converts a link's traffic to its wire form.
fn link_bytes(((from, to), bytes): ((Region, Region), u64)) -> LinkBytes {
    LinkBytes { from: from.into(), to: to.into(), bytes }
}
