//! A node's HTTP interface: status and administration as JSON, Prometheus metrics and health
//! probes.
//!
//! Each route calls the node's own gRPC services as the HTTP caller, so HTTP grants nothing that
//! gRPC would not. It never serves backup data.

#[cfg(test)]
mod alerts_test;
mod api;
pub mod json;
mod metrics;
mod openapi;

use crate::exit::Exit;
use crate::output::json::to_value;
pub(crate) use api::Handler;
use api::{Api, ROUTES, Reply, Route};
use axum::Router;
use axum::body::Body;
use axum::extract::{RawPathParams, State};
use axum::http::{Request, Response, StatusCode, header};
use axum::routing::{MethodFilter, on};
use farshore_core::host::task::Owned;
use farshore_node::{Node, rpc};
use farshore_proto::tls::Caller;
use farshore_proto::web::{Authentication, start};
use farshore_sdk::provision::service::Services;
use json::{Accepted, ErrorBody};
use serde::Serialize;
use std::net::{IpAddr, SocketAddr};

/// All that a loopback address serves without a certificate.
const OPEN_PATHS: [&str; 3] = ["/metrics", "/healthz", "/readyz"];

/// Gives the nodes of this process their HTTP interface.
pub fn services() -> Services {
    Services { http: Some(|node, addr| Box::pin(listen(node, addr))), watch: None }
}

/// Serves HTTP until the result is dropped. A caller needs a certificate of the cluster, except for
/// the metrics and the probes on a loopback address.
async fn listen(node: &Node, addr: &str) -> Result<Owned, Exit> {
    let shared = node.shared();
    let door = if is_loopback(addr) {
        Authentication::Loopback(node.tls().clone(), Caller::Node(node.id()))
    } else {
        Authentication::Locked(node.tls().clone())
    };
    let listener = shared.host.net.listen(addr).await;
    let listener = listener.map_err(|e| Exit::failure(format!("cannot listen on {addr} for HTTP: {e}")))?;
    tracing::info!(addr = %listener.local_addr(), "serving HTTP");
    let routes = rpc::routes(shared);
    let tls = Some(node.tls().clone());
    let api = Api { routes, node: node.id(), tls, local: is_loopback(addr) };
    Ok(start(listener, door, router(api)))
}

/// The node's own access to its services.
pub(crate) fn own_handler(node: &Node) -> Handler {
    let api = Api { routes: rpc::routes(node.shared()), node: node.id(), tls: None, local: true };
    api.handler_for(Caller::Node(node.id()))
}

pub fn is_loopback(addr: &str) -> bool {
    let host = addr.rsplit_once(':').map_or(addr, |(host, _)| host).trim_matches(['[', ']']);
    host == "localhost"
        || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
        || addr.parse::<SocketAddr>().is_ok_and(|addr| addr.ip().is_loopback())
}

fn router(api: Api) -> Router {
    let mut router = Router::new();
    for route in ROUTES {
        let filter = if route.endpoint.method == "post" { MethodFilter::POST } else { MethodFilter::GET };
        let answer = move |State(api): State<Api>, params: RawPathParams, request: Request<Body>| async move {
            answer(route, api, &params, request).await
        };
        router = router.route(route.endpoint.path, on(filter, answer));
    }
    router
        .fallback(|| async { error_response(StatusCode::NOT_FOUND, "no such path; see /v1/openapi.json") })
        .with_state(api)
}

async fn answer(route: &Route, api: Api, params: &RawPathParams, request: Request<Body>) -> Response<Body> {
    let Some(caller) = request.extensions().get::<Caller>().cloned() else {
        return error_response(StatusCode::FORBIDDEN, "the caller is not authenticated");
    };
    let is_anonymous = api.local && caller == Caller::Node(api.node);
    if is_anonymous && !OPEN_PATHS.contains(&route.endpoint.path) {
        return error_response(
            StatusCode::FORBIDDEN,
            "this path needs a client certificate; use https on this port, see docs/cluster/monitor.md",
        );
    }
    // Check the Host header against DNS rebinding: a web page can point its own name at loopback.
    let host = request.headers().get(header::HOST).and_then(|host| host.to_str().ok());
    if is_anonymous && !host.is_some_and(is_loopback) {
        return error_response(
            StatusCode::FORBIDDEN,
            "the Host header must be localhost or a loopback address",
        );
    }
    let named = params.iter().next().map(|(_, value)| value.to_owned()).unwrap_or_default();
    match (route.run)(api.handler_for(caller), named).await {
        Ok(Reply::Json(value)) => json_response(StatusCode::OK, &value),
        Ok(Reply::Accepted) => json_response(StatusCode::ACCEPTED, &Accepted { begun: true }),
        Ok(Reply::Text(text)) => {
            let mut response = Response::new(Body::from(text));
            let plain = header::HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8");
            response.headers_mut().insert(header::CONTENT_TYPE, plain);
            response
        }
        Err(error) => error_response(error.code, &error.message),
    }
}

fn error_response(code: StatusCode, message: &str) -> Response<Body> {
    json_response(code, &ErrorBody { error: message.into() })
}

fn json_response(code: StatusCode, body: &impl Serialize) -> Response<Body> {
    let value = to_value(body);
    let mut response = Response::new(Body::from(format!("{value}\n")));
    *response.status_mut() = code;
    response.headers_mut().insert(header::CONTENT_TYPE, header::HeaderValue::from_static("application/json"));
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_this_machine_needs_no_certificate() {
        for addr in ["127.0.0.1:80", "localhost:80", "[::1]:80"] {
            assert!(is_loopback(addr), "{addr}");
        }
        for addr in ["0.0.0.0:80", "[::]:80", "10.0.0.1:80", "node:80"] {
            assert!(!is_loopback(addr), "{addr}");
        }
    }
}
