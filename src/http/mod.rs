//! A node's HTTP interface: status and administration as JSON, Prometheus metrics and health
//! probes.
//!
//! Each route calls the node's own gRPC services as the HTTP caller, so HTTP grants nothing that
//! gRPC would not. It never serves backup data.

mod api;
mod metrics;

use crate::exit::Exit;
use api::{Api, ROUTES, Route};
use axum::Router;
use axum::body::Body;
use axum::extract::{RawPathParams, State};
use axum::http::{Request, Response, StatusCode, header};
use axum::routing::{MethodFilter, on};
use farshore_core::host::task::Owned;
use farshore_node::{Node, rpc};
use farshore_proto::tls::Caller;
use farshore_proto::web::{Door, start};
use serde_json::{Value, json};
use std::net::{IpAddr, SocketAddr};

/// Serves HTTP until the result is dropped. A loopback address gives read access without
/// authentication. Any other address requires a certificate of the cluster.
pub async fn listen(node: &Node, addr: &str) -> Result<Owned, Exit> {
    let shared = node.shared();
    let door = match is_loopback(addr) {
        true => Door::Loopback(Caller::Node(node.id())),
        false => Door::Locked(node.tls().clone()),
    };
    let listener = shared.host.net.listen(addr).await;
    let listener = listener.map_err(|e| Exit::failure(format!("listen on {addr} for HTTP: {e}")))?;
    tracing::info!(addr = %listener.local_addr(), "answering HTTP");
    let (routes, tls) = (rpc::routes(shared), Some(node.tls().clone()));
    let api = Api { routes, node: node.id(), tls, local: is_loopback(addr) };
    Ok(start(listener, door, router(api)))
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
        let filter = if route.method == "post" { MethodFilter::POST } else { MethodFilter::GET };
        let answer = move |State(api): State<Api>, params: RawPathParams, request: Request<Body>| async move {
            answer(route, api, &params, request).await
        };
        router = router.route(route.path, on(filter, answer));
    }
    router
        .fallback(|| async {
            said(StatusCode::NOT_FOUND, &json!({"error": "no such path; see /v1/openapi.json"}))
        })
        .with_state(api)
}

async fn answer(route: &Route, api: Api, params: &RawPathParams, request: Request<Body>) -> Response<Body> {
    // Check the Host header against DNS rebinding: a web page can point its own name at loopback.
    let host = request.headers().get(header::HOST).and_then(|host| host.to_str().ok());
    if api.local && !host.is_some_and(is_loopback) {
        return said(StatusCode::FORBIDDEN, &json!({"error": "ask for localhost or 127.0.0.1"}));
    }
    let Some(caller) = request.extensions().get::<Caller>().cloned() else {
        return said(StatusCode::FORBIDDEN, &json!({"error": "caller is unknown"}));
    };
    let named = params.iter().next().map(|(_, value)| value.to_owned()).unwrap_or_default();
    match (route.run)(api.asked_by(caller), named).await {
        Ok(api::Answer::Json(value)) => said(StatusCode::OK, &value),
        Ok(api::Answer::Begun) => said(StatusCode::ACCEPTED, &json!({"begun": true})),
        Ok(api::Answer::Text(text)) => {
            let mut response = Response::new(Body::from(text));
            let plain = header::HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8");
            response.headers_mut().insert(header::CONTENT_TYPE, plain);
            response
        }
        Err(failed) => said(failed.code, &json!({"error": failed.why})),
    }
}

fn said(code: StatusCode, value: &Value) -> Response<Body> {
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
