//! The routes of the HTTP interface and their handlers.

use super::metrics;
use crate::health::report;
use axum::http::StatusCode;
use farshore_client::session::grpc::detailed_status_of;
use farshore_core::catalogue::RepoLock;
use farshore_core::id::{NodeId, hex};
use farshore_core::limits::CATALOGUE_CALL_MS;
use farshore_core::units::rfc3339;
use farshore_node::rpc::health::unready;
use farshore_proto::status::{ApiError, as_found};
use farshore_proto::tls::{Caller, Tls};
use farshore_proto::web::Inside;
use farshore_proto::wire::access_client::AccessClient;
use farshore_proto::wire::admin_client::AdminClient;
use farshore_proto::wire::catalogue_client::CatalogueClient;
use farshore_proto::wire::{self, StatusRequest};
use futures_util::future::BoxFuture;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

/// The state shared by all requests.
#[derive(Clone)]
pub struct Api {
    pub routes: farshore_node::rpc::Routes,
    pub node: NodeId,
    /// The node's TLS configuration, for the certificate metric.
    pub tls: Option<Arc<Tls>>,
    /// Whether the listener is on loopback, where callers are not authenticated.
    pub local: bool,
}

/// The state of one request, with its caller.
pub struct Ask {
    inside: Inside,
    node: NodeId,
    tls: Option<Arc<Tls>>,
}

impl Api {
    /// Binds the services to a caller.
    pub fn asked_by(self, caller: Caller) -> Ask {
        Ask { inside: Inside { routes: self.routes, caller }, node: self.node, tls: self.tls }
    }
}

/// A successful response.
pub enum Answer {
    Json(Value),
    Text(String),
    /// The operation outlasted the request timeout and continues in the background.
    Begun,
}

/// An error response.
pub struct Failed {
    pub code: StatusCode,
    pub why: String,
}

impl From<tonic::Status> for Failed {
    fn from(status: tonic::Status) -> Self {
        ApiError::from_status(status).into()
    }
}

impl From<ApiError> for Failed {
    fn from(error: ApiError) -> Self {
        let code = match error {
            ApiError::Denied(_) | ApiError::Locked(_) => StatusCode::FORBIDDEN,
            ApiError::NotFound(_) => StatusCode::NOT_FOUND,
            ApiError::Invalid(_) => StatusCode::BAD_REQUEST,
            ApiError::Exists(_) => StatusCode::CONFLICT,
            ApiError::Internal(_) => StatusCode::INTERNAL_SERVER_ERROR,
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        Failed { code, why: error.to_string() }
    }
}

type Answered = BoxFuture<'static, Result<Answer, Failed>>;

/// One route. A path has at most one parameter.
pub struct Route {
    pub method: &'static str,
    pub path: &'static str,
    pub about: &'static str,
    /// Generates the schema of a successful response. `None` for plain text.
    pub schema: &'static str,
    pub run: fn(Ask, String) -> Answered,
}

/// Every route. Both the router and the OpenAPI description are built from this table.
pub const ROUTES: &[Route] = &[
    Route {
        method: "get",
        path: "/healthz",
        about: "Whether the process is alive",
        schema: "http.schema.json#/$defs/alive",
        run: |_, _| Box::pin(async { Ok(Answer::Json(json!({"alive": true}))) }),
    },
    Route {
        method: "get",
        path: "/readyz",
        about: "Whether the node takes part in the cluster: 503 with the reasons if it does not",
        schema: "http.schema.json#/$defs/ready",
        run: |ask, _| Box::pin(ask.ready()),
    },
    Route {
        method: "get",
        path: "/metrics",
        about: "Metrics for Prometheus",
        schema: "",
        run: |ask, _| Box::pin(ask.metrics()),
    },
    Route {
        method: "get",
        path: "/v1/openapi.json",
        about: "This description",
        schema: "http.schema.json#/$defs/any",
        run: |_, _| Box::pin(async { Ok(Answer::Json(openapi())) }),
    },
    Route {
        method: "get",
        path: "/v1/status",
        about: "How the cluster is",
        schema: "cluster-status.schema.json",
        run: |ask, _| Box::pin(ask.status()),
    },
    Route {
        method: "get",
        path: "/v1/nodes",
        about: "Every node",
        schema: "cluster-nodes.schema.json",
        run: |ask, _| Box::pin(ask.nodes()),
    },
    Route {
        method: "get",
        path: "/v1/repositories",
        about: "Every repository",
        schema: "http.schema.json#/$defs/repositories",
        run: |ask, _| Box::pin(ask.repositories()),
    },
    Route {
        method: "get",
        path: "/v1/repositories/{name}/snapshots",
        about: "Snapshots of a repository, as far as the cluster knows them: hosts, paths and contents are sealed",
        schema: "http.schema.json#/$defs/snapshots",
        run: |ask, name| Box::pin(ask.snapshots(name)),
    },
    Route {
        method: "get",
        path: "/v1/jobs",
        about: "Jobs of all agents, with their drills",
        schema: "http.schema.json#/$defs/jobs",
        run: |ask, _| Box::pin(ask.jobs()),
    },
    Route {
        method: "get",
        path: "/v1/clients",
        about: "Who was granted what",
        schema: "http.schema.json#/$defs/clients",
        run: |ask, _| Box::pin(ask.clients()),
    },
    Route {
        method: "post",
        path: "/v1/scrub/pause",
        about: "No node reads its shards by itself from now on",
        schema: "http.schema.json#/$defs/scrub",
        run: |ask, _| Box::pin(ask.scrub(true)),
    },
    Route {
        method: "post",
        path: "/v1/scrub/resume",
        about: "The nodes read their shards again",
        schema: "http.schema.json#/$defs/scrub",
        run: |ask, _| Box::pin(ask.scrub(false)),
    },
    Route {
        method: "post",
        path: "/v1/catalogue/export",
        about: "Exports the catalogue now; asked of the leader",
        schema: "http.schema.json#/$defs/export",
        run: |ask, _| Box::pin(ask.export()),
    },
];

impl Ask {
    fn admin(&self) -> AdminClient<Inside> {
        AdminClient::new(self.inside.clone())
    }
    fn catalogue(&self) -> CatalogueClient<Inside> {
        CatalogueClient::new(self.inside.clone())
    }

    async fn seen(&self) -> Result<report::Report, Failed> {
        let reply = self.admin().status(StatusRequest {}).await?.into_inner();
        Ok(report::detailed_report(detailed_status_of(reply)?))
    }

    async fn ready(self) -> Result<Answer, Failed> {
        let seen = self.seen().await?;
        let status = seen.status();
        let known = status.nodes.iter().find(|node| node.node.id == self.node);
        let leader = status.leader.filter(|_| !status.stale);
        let reasons = unready(leader, known.map(|node| node.node.state));
        match reasons.is_empty() {
            true => Ok(Answer::Json(json!({"ready": true, "reasons": reasons}))),
            false => Err(Failed { code: StatusCode::SERVICE_UNAVAILABLE, why: reasons.join("; ") }),
        }
    }

    /// Reads the local replica, so that scraping every node does not query the leader each time.
    async fn metrics(self) -> Result<Answer, Failed> {
        let jobs = self.catalogue().list_jobs(as_found(wire::ListJobsRequest::default())).await?;
        let reply = self.admin().status(as_found(StatusRequest {})).await?.into_inner();
        let text = metrics::text(
            &report::detailed_report(detailed_status_of(reply)?),
            self.node,
            &jobs.into_inner().jobs,
        );
        let certificate = self.tls.map(|tls| metrics::certificate(tls.days_left()));
        Ok(Answer::Text(text + &certificate.unwrap_or_default()))
    }

    async fn status(self) -> Result<Answer, Failed> {
        Ok(Answer::Json(self.seen().await?.json()))
    }

    async fn nodes(self) -> Result<Answer, Failed> {
        Ok(Answer::Json(self.seen().await?.json()["nodes"].take()))
    }

    async fn repositories(self) -> Result<Answer, Failed> {
        let (mut after, mut all) = (bytes::Bytes::new(), Vec::new());
        loop {
            let page = self
                .catalogue()
                .list_repositories(wire::ListRepositoriesRequest { after })
                .await?
                .into_inner();
            all.extend(page.repos.iter().map(repository));
            match page.repos.last() {
                Some(last) if page.more => after = last.id.clone(),
                _ => return Ok(Answer::Json(all.into())),
            }
        }
    }

    async fn snapshots(self, name: String) -> Result<Answer, Failed> {
        let repo =
            self.catalogue().get_repository(wire::GetRepositoryRequest { name }).await?.into_inner().id;
        let request = wire::GetSettingsRequest { repo: repo.clone() };
        let settings = self.catalogue().get_settings(request).await?.into_inner();
        let (mut after, mut all) = (bytes::Bytes::new(), Vec::new());
        loop {
            let request = wire::ListSnapshotsRequest { repo: repo.clone(), after, trash: false };
            let page = self.catalogue().list_snapshots(request).await?.into_inner();
            let whole =
                page.snapshots.iter().filter(|s| !s.label.as_ref().is_some_and(|label| label.partial));
            all.extend(whole.map(|found| snapshot(found, &settings)));
            match page.snapshots.last() {
                Some(last) if page.more => after = last.id.clone(),
                _ => return Ok(Answer::Json(all.into())),
            }
        }
    }

    async fn jobs(self) -> Result<Answer, Failed> {
        let jobs = self.catalogue().list_jobs(wire::ListJobsRequest::default()).await?.into_inner().jobs;
        Ok(Answer::Json(jobs.into_iter().map(job).collect::<Vec<_>>().into()))
    }

    async fn clients(self) -> Result<Answer, Failed> {
        let clients =
            AccessClient::new(self.inside.clone()).list_clients(wire::ListClientsRequest {}).await?;
        let mut grants = Vec::new();
        for client in clients.into_inner().clients {
            if !client.cluster.is_empty() {
                grants.push(json!({"client": client.client, "role": client.cluster, "repo": null}));
            }
            let of_repo = |grant: &wire::RepoGrant| json!({"client": client.client, "role": grant.role, "repo": grant.name});
            grants.extend(client.repos.iter().map(of_repo));
        }
        Ok(Answer::Json(grants.into()))
    }

    async fn scrub(self, paused: bool) -> Result<Answer, Failed> {
        let upkeep = self.admin().get_upkeep(wire::GetUpkeepRequest {}).await?.into_inner();
        let set =
            self.admin().set_upkeep(wire::Upkeep { scrub_paused: paused, ..upkeep }).await?.into_inner();
        Ok(Answer::Json(json!({"paused": set.scrub_paused})))
    }

    /// An export that cannot start fails within the call timeout, so a timeout means it is running.
    async fn export(self) -> Result<Answer, Failed> {
        let mut admin = self.admin();
        let call = admin.export_catalogue(wire::ExportCatalogueRequest {});
        let made = match tokio::time::timeout(Duration::from_millis(CATALOGUE_CALL_MS), call).await {
            Ok(made) => made?.into_inner(),
            Err(_) => return Ok(Answer::Begun),
        };
        Ok(Answer::Json(
            json!({"id": hex(&made.id), "bytes": made.bytes, "time": rfc3339(made.catalogue_ms)}),
        ))
    }
}

fn repository(repo: &wire::Repository) -> Value {
    let policy = repo.policy.unwrap_or_default();
    json!({
        "id": hex(&repo.id), "name": repo.name, "survives": {
            "regions": policy.regions, "nodes": policy.nodes, "providers": policy.providers,
        },
    })
}

fn snapshot(snapshot: &wire::Snapshot, settings: &wire::RepositorySettings) -> Value {
    let marks = snapshot.marks.unwrap_or_default();
    let from_repository = settings.lock.map(|lock| RepoLock::from(lock).of(snapshot.committed_ms).until_ms);
    let locked_ms = marks.lock.map(|lock| lock.until_ms).max(from_repository);
    json!({
        "id": hex(&snapshot.id), "kind": snapshot.kind, "time": rfc3339(snapshot.committed_ms),
        "parent": if snapshot.parent.is_empty() { None } else { Some(hex(&snapshot.parent)) },
        "bytes": snapshot.label.as_ref().map_or(0, |label| label.bytes),
        "locked_until": locked_ms.filter(|until_ms| *until_ms > settings.catalogue_ms).map(rfc3339),
        "verified": marks.verified_ms.map(rfc3339),
    })
}

fn job(known: wire::KnownJob) -> Value {
    let job = known.job.unwrap_or_default();
    let time = |ms: u64| Some(ms).filter(|ms| *ms > 0).map(rfc3339);
    json!({
        "repo": known.repo_name, "job": job.name, "promised_seconds": job.promised_ms.map(|ms| ms / 1_000),
        "late_seconds": known.late_ms / 1_000, "saved": time(job.saved_ms),
        "exit_code": Some(job.failed_code).filter(|code| *code > 0),
        "drill": job.drill.map(|drill| json!({
            "time": rfc3339(drill.at_ms), "passed": drill.passed, "seconds": drill.took_ms as f64 / 1e3,
        })),
    })
}

const SCHEMAS: &[(&str, &str)] = &[
    ("common", include_str!("../../docs/json/common.schema.json")),
    ("http", include_str!("../../docs/json/http.schema.json")),
    ("cluster-status", include_str!("../../docs/json/cluster-status.schema.json")),
    ("cluster-nodes", include_str!("../../docs/json/cluster-nodes.schema.json")),
];

fn openapi() -> Value {
    let mut paths = serde_json::Map::new();
    for route in ROUTES {
        let content = match route.schema {
            "" => json!({"text/plain": {"schema": {"type": "string"}}}),
            schema => json!({"application/json": {"schema": {"$ref": component(schema, "")}}}),
        };
        let also = |about: &str, schema: &str| json!({"description": about, "content": {"application/json": {"schema": {"$ref": component(schema, "")}}}});
        let failed = |about: &str| also(about, "http.schema.json#/$defs/error");
        let mut operation = json!({
            "summary": route.about, "operationId": route.path.trim_matches('/').replace(['/', '{', '}', '.'], "-"),
            "responses": {
                "200": {"description": route.about, "content": content},
                "403": failed("The caller was not granted it"), "503": failed("The cluster cannot answer now"),
            },
        });
        if route.path.contains('{') {
            operation["parameters"] =
                json!([{"name": "name", "in": "path", "required": true, "schema": {"type": "string"}}]);
            operation["responses"]["404"] = failed("There is none of this name");
            operation["responses"]["400"] = failed("This is no name");
        }
        if route.path == "/v1/catalogue/export" {
            operation["responses"]["202"] =
                also("It takes longer, and goes on by itself", "http.schema.json#/$defs/begun");
        }
        paths.entry(route.path).or_insert_with(|| json!({}))[route.method] = operation;
    }
    let schemas = SCHEMAS.iter().map(|(name, text)| {
        let mut schema: Value = serde_json::from_str(text).unwrap_or_default();
        point(&mut schema, name);
        ((*name).to_owned(), schema)
    });
    json!({
        "openapi": "3.1.0",
        "info": {"title": "Farshore node", "version": env!("CARGO_PKG_VERSION")},
        "paths": paths, "components": {"schemas": schemas.collect::<serde_json::Map<_, _>>()},
    })
}

fn component(reference: &str, within: &str) -> String {
    let (file, inner) = reference.split_once('#').unwrap_or((reference, ""));
    let name = if file.is_empty() { within } else { file.trim_end_matches(".schema.json") };
    format!("#/components/schemas/{name}{inner}")
}

fn point(schema: &mut Value, within: &str) {
    match schema {
        Value::Object(fields) => {
            fields.remove("$schema");
            for (name, value) in fields.iter_mut() {
                match value.as_str() {
                    Some(reference) if name == "$ref" => *value = component(reference, within).into(),
                    _ => point(value, within),
                }
            }
        }
        Value::Array(items) => items.iter_mut().for_each(|item| point(item, within)),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_export_outlives_the_patience_of_who_asked_for_it() {
        let silent = axum::Router::new().fallback(std::future::pending::<StatusCode>);
        let api = Api { routes: silent.into(), node: NodeId(1), tls: None, local: true };
        let answer = api.asked_by(Caller::Node(NodeId(1))).export().await;
        assert!(matches!(answer, Ok(Answer::Begun)));
    }

    #[test]
    fn the_description_is_whole() {
        let whole = openapi();
        assert_eq!(whole["paths"].as_object().unwrap().len(), ROUTES.len());
        let mut open = vec![&whole];
        while let Some(value) = open.pop() {
            if let Some(reference) = value["$ref"].as_str() {
                assert!(whole.pointer(reference.trim_start_matches('#')).is_some(), "{reference}");
            }
            match value {
                Value::Object(fields) => open.extend(fields.values()),
                Value::Array(items) => open.extend(items),
                _ => {}
            }
        }
    }
}
