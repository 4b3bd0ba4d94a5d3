//! The standard gRPC health service, for load balancers, orchestrators and `grpc_health_probe`. Any
//! holder of a cluster certificate may call it.

use crate::maintain::context::NodeContext;
use crate::rpc::{answer, internal};
use async_trait::async_trait;
use farshore_core::id::NodeId;
use farshore_core::topology::NodeState;
use farshore_proto::status::ApiError;
use futures_util::stream::{self, BoxStream, StreamExt};
use std::sync::Arc;
use std::time::Duration;
use tonic::{Request, Response, Status};
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_server::Health;
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

/// Polling interval of `Watch`.
const WATCH_POLL: Duration = Duration::from_secs(1);

/// The reasons why a node is not ready for catalogue calls; empty if it is ready.
pub fn unready(leader: Option<NodeId>, own: Option<NodeState>) -> Vec<&'static str> {
    let reasons = [
        leader.is_none().then_some("no leader is known: a majority of the voters may be unreachable"),
        own.is_none().then_some("the cluster does not know this node yet"),
        own.is_some_and(|own| !own.answers()).then_some("the cluster considers this node unreachable"),
    ];
    reasons.into_iter().flatten().collect()
}

/// Reports the readiness of the whole node, under each of its service names.
pub(crate) struct HealthService(Arc<NodeContext>);

impl HealthService {
    pub(crate) fn new(ctx: Arc<NodeContext>) -> Self {
        HealthService(ctx)
    }
}

fn state(ctx: &NodeContext) -> Result<HealthCheckResponse, ApiError> {
    let own = ctx.view().and_then(|view| view.node(ctx.own.id)).map_err(internal)?;
    let serving = if unready(ctx.consensus.living_leader(), own.map(|own| own.state)).is_empty() {
        ServingStatus::Serving
    } else {
        ServingStatus::NotServing
    };
    Ok(HealthCheckResponse { status: serving.into() })
}

/// Whether `name` is one of the node's services, or empty for the whole node.
fn is_known(name: &str) -> bool {
    let ours = name.strip_prefix("farshore.v1.");
    name.is_empty() || farshore_proto::ROUTES.iter().any(|route| route.split('/').next() == ours)
}

#[async_trait]
impl Health for HealthService {
    async fn check(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<HealthCheckResponse>, Status> {
        let name = &request.get_ref().service;
        if is_known(name) {
            answer(state(&self.0))
        } else {
            Err(Status::not_found(format!("there is no service {name}")))
        }
    }

    type WatchStream = BoxStream<'static, Result<HealthCheckResponse, Status>>;

    /// Streams the current status and every change.
    async fn watch(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        if !is_known(&request.get_ref().service) {
            let unknown = HealthCheckResponse { status: ServingStatus::ServiceUnknown.into() };
            return Ok(Response::new(
                stream::once(async move { Ok(unknown) }).chain(stream::pending()).boxed(),
            ));
        }
        let states = stream::unfold((self.0.clone(), None), |(ctx, last)| async move {
            loop {
                let now = state(&ctx).map_err(Status::from);
                match now {
                    Ok(now) if last == Some(now.status) => tokio::time::sleep(WATCH_POLL).await,
                    Ok(now) => return Some((Ok(now), (ctx, Some(now.status)))),
                    Err(error) => return Some((Err(error), (ctx, last))),
                }
            }
        });
        Ok(Response::new(states.boxed()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_ready_if_it_has_a_leader_and_is_reachable() {
        assert!(unready(Some(NodeId(1)), Some(NodeState::Up)).is_empty());
        assert_eq!(unready(None, None).len(), 2);
        assert_eq!(unready(Some(NodeId(1)), Some(NodeState::Lost)).len(), 1);
        assert!(
            is_known("") && is_known("farshore.v1.Catalogue") && !is_known("Catalogue") && !is_known("x")
        );
    }
}
