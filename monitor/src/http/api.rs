//! The routes of the HTTP interface and their handlers.

use super::json::{Alive, Export, Grant, Job, Ready, Repository, Scrub, Snapshot};
use super::metrics;
use super::openapi::{self, Body, Endpoint};
use crate::exit::{self, Exit};
use crate::output::json::to_value;
use crate::report::json::{Nodes, Status};
use axum::http::StatusCode;
use farshore_client::api::NodeFacts;
use farshore_client::client::fleet::Fleet;
use farshore_client::transport::grpc::detailed_status_of;
use farshore_client::transport::jobs::jobs_of;
use farshore_client::transport::observer::facts_of;
use farshore_core::catalogue::SnapshotLabel;
use farshore_core::id::{NodeId, hex};
use farshore_core::limits::{CATALOGUE_CALL_MS, MESSAGE_BYTES_MAX};
use farshore_core::units::rfc3339;
use farshore_node::rpc::health::unready;
use farshore_proto::status::{ApiError, stale_request};
use farshore_proto::tls::{Caller, Tls};
use farshore_proto::web::InProcess;
use farshore_proto::wire::access_client::AccessClient;
use farshore_proto::wire::admin_client::AdminClient;
use farshore_proto::wire::catalogue_client::CatalogueClient;
use farshore_proto::wire::members_client::MembersClient;
use farshore_proto::wire::observer_client::ObserverClient;
use farshore_proto::wire::{self, StatusRequest};
use farshore_sdk::health::report::{Report, detailed_report, with_listing};
use futures_util::future::BoxFuture;
use serde::Serialize;
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The state shared by all requests.
#[derive(Clone)]
pub(crate) struct Api {
    pub routes: farshore_node::rpc::Routes,
    pub node: NodeId,
    /// The node's TLS configuration, for the certificate metric.
    pub tls: Option<Arc<Tls>>,
    /// Whether the listener is on loopback, where a caller without a certificate counts as the node.
    pub local: bool,
}

/// The state of one request: in-process gRPC services that act as its caller.
pub(crate) struct Handler {
    services: InProcess,
    node: NodeId,
    tls: Option<Arc<Tls>>,
}

impl Api {
    pub(crate) fn handler_for(self, caller: Caller) -> Handler {
        Handler { services: InProcess { routes: self.routes, caller }, node: self.node, tls: self.tls }
    }
}

/// A successful response.
pub(crate) enum Reply {
    Json(Value),
    Text(String),
    /// The operation outlasted the request timeout and continues in the background.
    Accepted,
}

/// An error response.
pub(crate) struct HttpError {
    pub code: StatusCode,
    pub message: String,
}

impl From<tonic::Status> for HttpError {
    fn from(status: tonic::Status) -> Self {
        ApiError::from_status(status).into()
    }
}

impl From<HttpError> for Exit {
    fn from(HttpError { code, message }: HttpError) -> Self {
        Exit::code(if code == StatusCode::FORBIDDEN { exit::REFUSED } else { exit::FAILURE }, message)
    }
}

impl From<ApiError> for HttpError {
    fn from(error: ApiError) -> Self {
        let code = match error {
            ApiError::Denied(_) | ApiError::Locked(_) => StatusCode::FORBIDDEN,
            ApiError::NotFound(_) => StatusCode::NOT_FOUND,
            ApiError::Invalid(_) => StatusCode::BAD_REQUEST,
            ApiError::Exists(_) => StatusCode::CONFLICT,
            ApiError::Internal(_) => StatusCode::INTERNAL_SERVER_ERROR,
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        HttpError { code, message: error.to_string() }
    }
}

type Outcome = Result<Reply, HttpError>;

/// Handles a request, given the value of the path's parameter.
type Run = fn(Handler, String) -> BoxFuture<'static, Outcome>;

pub(crate) struct Route {
    pub endpoint: Endpoint,
    pub run: Run,
}

const fn get(path: &'static str, summary: &'static str, body: Option<Body>, run: Run) -> Route {
    Route { endpoint: Endpoint { method: "get", path, summary, body }, run }
}

const fn post(path: &'static str, summary: &'static str, body: Option<Body>, run: Run) -> Route {
    Route { endpoint: Endpoint { method: "post", path, summary, body }, run }
}

const fn body<T: schemars::JsonSchema>(name: &'static str) -> Option<Body> {
    Some(Body::of::<T>(name))
}

/// Every route. Both the router and the OpenAPI description are built from this table.
pub(crate) const ROUTES: &[Route] = &[
    get("/healthz", "Liveness probe", body::<Alive>("alive"), |_, _| {
        Box::pin(async { json(Alive { alive: true }) })
    }),
    get("/readyz", "Readiness probe: 503 with the reasons if not ready", body::<Ready>("ready"), |h, _| {
        Box::pin(h.ready())
    }),
    get("/metrics", "Prometheus metrics", None, |h, _| Box::pin(h.metrics())),
    get("/v1/openapi.json", "This description", body::<Map<String, Value>>("any"), |_, _| {
        Box::pin(async { json(description()) })
    }),
    get("/v1/status", "The cluster's status", body::<Status>("cluster-status"), |h, _| Box::pin(h.status())),
    get("/v1/nodes", "List the nodes", body::<Nodes>("cluster-nodes"), |h, _| Box::pin(h.nodes())),
    get("/v1/repositories", "List the repositories", body::<Vec<Repository>>("repositories"), |h, _| {
        Box::pin(h.repositories())
    }),
    get(
        "/v1/repositories/{name}/snapshots",
        "List a repository's snapshots, without hosts, paths and contents, which are encrypted",
        body::<Vec<Snapshot>>("snapshots"),
        |h, name| Box::pin(h.snapshots(name)),
    ),
    get("/v1/jobs", "List the jobs of all agents", body::<Vec<Job>>("jobs"), |h, _| Box::pin(h.jobs())),
    get("/v1/clients", "List the grants", body::<Vec<Grant>>("clients"), |h, _| Box::pin(h.clients())),
    post("/v1/scrub/pause", "Pause the background scrub", body::<Scrub>("scrub"), |h, _| {
        Box::pin(h.set_scrub_paused(true))
    }),
    post("/v1/scrub/resume", "Resume the background scrub", body::<Scrub>("scrub"), |h, _| {
        Box::pin(h.set_scrub_paused(false))
    }),
    post("/v1/catalogue/export", "Export the catalogue; leader only", body::<Export>("export"), |h, _| {
        Box::pin(h.export())
    }),
];

fn description() -> openapi::Document {
    openapi::describe(ROUTES.iter().map(|route| &route.endpoint))
}

fn json(body: impl Serialize) -> Outcome {
    Ok(Reply::Json(to_value(&body)))
}

impl Handler {
    fn admin(&self) -> AdminClient<InProcess> {
        AdminClient::new(self.services.clone())
    }

    fn catalogue(&self) -> CatalogueClient<InProcess> {
        CatalogueClient::new(self.services.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    async fn facts(&self) -> Result<BTreeMap<NodeId, NodeFacts>, HttpError> {
        let mut observer = ObserverClient::new(self.services.clone());
        Ok(facts_of(observer.get_facts(wire::GetFactsRequest::default()).await?.into_inner()))
    }

    pub(crate) async fn fleet(&self) -> Result<Fleet, HttpError> {
        let jobs = self.catalogue().list_jobs(wire::ListJobsRequest::default()).await?;
        self.fleet_with(jobs.into_inner()).await
    }

    async fn fleet_with(&self, jobs: wire::ListJobsReply) -> Result<Fleet, HttpError> {
        let mut fleet = Fleet::of_jobs(jobs_of(jobs)?);
        let mut members =
            MembersClient::new(self.services.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX);
        let mut next = Some(wire::ListMachinesRequest::default());
        while let Some(request) = next {
            next = fleet.add_page(&request, members.list_machines(request.clone()).await?.into_inner())?;
        }
        Ok(fleet)
    }

    pub(crate) async fn report(&self) -> Result<Report, HttpError> {
        let facts = self.facts().await?;
        let reply = self.admin().status(StatusRequest {}).await?.into_inner();
        let (status, mut details) = detailed_status_of(reply)?;
        details.facts = facts;
        Ok(detailed_report((status, details)))
    }

    async fn ready(self) -> Outcome {
        let (status, _) = detailed_status_of(self.admin().status(StatusRequest {}).await?.into_inner())?;
        let own = status.nodes.iter().find(|node| node.node.id == self.node);
        let leader = if status.stale { None } else { status.leader };
        let reasons = unready(leader, own.map(|node| node.node.state));
        if !reasons.is_empty() {
            return Err(HttpError { code: StatusCode::SERVICE_UNAVAILABLE, message: reasons.join("; ") });
        }
        json(Ready { ready: true, reasons: Vec::new() })
    }

    /// Reads the local replica, so that scraping every node does not query the leader each time.
    async fn metrics(self) -> Outcome {
        let reply = self.admin().status(stale_request(StatusRequest {})).await?.into_inner();
        let (status, mut details) = detailed_status_of(reply)?;
        // Only the leader reports on the cluster.
        let text = if status.leader == Some(self.node) && !status.stale {
            details.facts = self.facts().await?;
            let report = detailed_report((status, details));
            let jobs = self
                .catalogue()
                .list_jobs(stale_request(wire::ListJobsRequest::default()))
                .await?
                .into_inner();
            let fleet = self.fleet_with(jobs.clone()).await.map_err(Exit::from);
            metrics::text(&with_listing(report, fleet.as_ref()), self.node, &jobs.jobs)
        } else {
            metrics::text(&detailed_report((status, details)), self.node, &[])
        };
        let certificate = self.tls.map(|tls| metrics::certificate(tls.days_left()));
        Ok(Reply::Text(text + &certificate.unwrap_or_default()))
    }

    async fn status(self) -> Outcome {
        let mut report = self.report().await?;
        if !report.status().stale {
            let fleet = self.fleet().await.map_err(Exit::from);
            report = with_listing(report, fleet.as_ref());
        }
        json(Status::new(&report))
    }

    async fn nodes(self) -> Outcome {
        json(Nodes::new(&self.report().await?))
    }

    async fn repositories(self) -> Outcome {
        let mut after = bytes::Bytes::new();
        let mut all = Vec::new();
        loop {
            let request = wire::ListRepositoriesRequest { after };
            let page = self.catalogue().list_repositories(request).await?.into_inner();
            all.extend(page.repos.iter().map(Repository::new));
            match page.repos.last() {
                Some(last) if page.more => after = last.id.clone(),
                _ => return json(all),
            }
        }
    }

    async fn snapshots(self, name: String) -> Outcome {
        let repo =
            self.catalogue().get_repository(wire::GetRepositoryRequest { name }).await?.into_inner().id;
        let request = wire::GetSettingsRequest { repo: repo.clone() };
        let settings = self.catalogue().get_settings(request).await?.into_inner();
        let mut after = bytes::Bytes::new();
        let mut all = Vec::new();
        loop {
            let request = wire::ListSnapshotsRequest { repo: repo.clone(), after, ..Default::default() };
            let page = self.catalogue().list_snapshots(request).await?.into_inner();
            let is_backup = |s: &&wire::Snapshot| {
                SnapshotLabel::try_from(s.label.clone().unwrap_or_default())
                    .is_ok_and(|label| label.is_backup())
            };
            let complete = page.snapshots.iter().filter(is_backup);
            all.extend(complete.map(|snapshot| Snapshot::new(snapshot, &settings)));
            match page.snapshots.last() {
                Some(last) if page.more => after = last.id.clone(),
                _ => return json(all),
            }
        }
    }

    async fn jobs(self) -> Outcome {
        let jobs = self.catalogue().list_jobs(wire::ListJobsRequest::default()).await?.into_inner().jobs;
        json(jobs.into_iter().map(Job::new).collect::<Vec<_>>())
    }

    async fn clients(self) -> Outcome {
        let clients = AccessClient::new(self.services).list_clients(wire::ListClientsRequest {}).await?;
        let mut grants = Vec::new();
        for client in clients.into_inner().clients {
            let grant = |role, repo| Grant { client: client.client.clone(), role, repo };
            if !client.cluster.is_empty() {
                grants.push(grant(client.cluster, None));
            }
            grants.extend(client.repos.into_iter().map(|repo| grant(repo.role, Some(repo.name))));
        }
        json(grants)
    }

    async fn set_scrub_paused(self, paused: bool) -> Outcome {
        let current = self.admin().get_upkeep(wire::GetUpkeepRequest {}).await?.into_inner();
        let set = self.admin().set_upkeep(wire::Upkeep { scrub_paused: paused, ..current }).await?;
        json(Scrub { paused: set.into_inner().scrub_paused })
    }

    /// An export that cannot start fails within the call timeout, so a timeout means it is running.
    async fn export(self) -> Outcome {
        let mut admin = self.admin();
        let call = admin.export_catalogue(wire::ExportCatalogueRequest {});
        let Ok(export) = tokio::time::timeout(Duration::from_millis(CATALOGUE_CALL_MS), call).await else {
            return Ok(Reply::Accepted);
        };
        let export = export?.into_inner();
        json(Export { id: hex(&export.id), bytes: export.bytes, time: rfc3339(export.catalogue_ms) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::json::testing::assert_generated;

    #[tokio::test(start_paused = true)]
    async fn a_slow_export_is_answered_with_accepted() {
        let hanging = axum::Router::new().fallback(std::future::pending::<StatusCode>);
        let api = Api { routes: hanging.into(), node: NodeId(1), tls: None, local: true };
        let reply = api.handler_for(Caller::Node(NodeId(1))).export().await;
        assert!(matches!(reply, Ok(Reply::Accepted)));
    }

    #[test]
    fn the_description_has_every_route_and_no_dangling_reference() {
        let document = to_value(&description());
        assert_eq!(document["paths"].as_object().unwrap().len(), ROUTES.len());
        let mut pending = vec![&document];
        while let Some(value) = pending.pop() {
            if let Some(reference) = value["$ref"].as_str() {
                assert!(document.pointer(reference.trim_start_matches('#')).is_some(), "{reference}");
            }
            match value {
                Value::Object(fields) => pending.extend(fields.values()),
                Value::Array(items) => pending.extend(items),
                _ => {}
            }
        }
    }

    #[test]
    fn schema_is_current() {
        let mut bodies = description().components.schemas;
        bodies.retain(|name, _| !name.starts_with("cluster-"));
        let schema = serde_json::json!({
            "$schema": "https://json-schema.org/draft/2020-12/schema",
            "title": "http",
            "description": "The response bodies of the HTTP interface that no command prints.",
            "$defs": bodies,
        });
        assert_generated("docs/json/http.schema.json", &format!("{schema:#}\n"));
    }
}
