//! Client for rebuilding a lost catalogue from nodes that serve only their shards. No topology is
//! available, so only the profile's endpoints are used.

use crate::error::{Error, Result};
use farshore_core::host::{Host, Net};
use farshore_core::id::{ClusterId, NodeId};
use farshore_core::limits::{REBUILD_KEEPALIVE_MS, RECOVERY_CALL_MS};
use farshore_core::waits::Wait;
use farshore_proto::channel::Channel;
use farshore_proto::channel::{HISTORY_HEADER, connect, recovery};
use farshore_proto::profile::Profile;
use farshore_proto::status::ApiError;
use farshore_proto::tls::{Expect, Tls};
use farshore_proto::wire;
use farshore_proto::wire::recovery_client::RecoveryClient;
use std::sync::Arc;
use std::time::Duration;

/// The nodes of a cluster whose catalogue is lost.
pub struct Recovery {
    net: Arc<dyn Net>,
    tls: Arc<Tls>,
    cluster: ClusterId,
    endpoints: Vec<String>,
    history: Option<String>,
}

/// A node that answered.
#[derive(Clone, PartialEq, Debug)]
pub struct Found {
    /// Its address.
    pub addr: String,
    /// Its self-reported state.
    pub standing: wire::StandingReply,
}

/// The operator's options for a rebuild.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Order {
    /// Performs the rebuild instead of a dry run.
    pub confirm: bool,
    /// Proceeds even if newer exports or nodes that were not asked could recover more.
    pub accept_less: bool,
}

impl Found {
    /// Returns the node's id.
    pub fn node(&self) -> NodeId {
        NodeId(self.standing.node)
    }
}

impl Recovery {
    /// Creates a client for a profile's cluster.
    pub fn new(host: &Host, profile: &Profile) -> Result<Self> {
        let tls = Tls::new(&profile.credentials(), host.clock.clone());
        let tls = Arc::new(tls.map_err(|e| Error::Credential(e.to_string()))?);
        let cluster = profile.cluster;
        let endpoints = profile.endpoints.clone();
        Ok(Recovery { net: host.net.clone(), tls, cluster, endpoints, history: None })
    }

    /// Chooses the history to rebuild, by its id, if the stores hold several.
    pub fn with_history(self, history: Option<String>) -> Self {
        Recovery { history, ..self }
    }

    fn client(&self, addr: &str, expect: Expect) -> RecoveryClient<Channel> {
        recovery(connect(self.net.clone(), self.tls.clone(), addr.into(), expect))
    }

    /// Asks every endpoint for its state. Returns each address with its reply or error.
    pub async fn probe(&self) -> Vec<(String, std::result::Result<Found, String>)> {
        let limit = Duration::from_millis(RECOVERY_CALL_MS);
        let asked = self.endpoints.iter().map(|addr| async move {
            let mut client = self.client(addr, Expect::AnyNode);
            let answer = tokio::time::timeout(limit, client.standing(wire::StandingRequest {})).await;
            let found = match answer {
                Ok(Ok(reply)) => Ok(Found { addr: addr.clone(), standing: reply.into_inner() }),
                Ok(Err(status)) => Err(ApiError::from_status(status).to_string()),
                Err(_) => Err("no answer in time".into()),
            };
            (addr.clone(), found)
        });
        futures_util::future::join_all(asked).await
    }

    /// Asks node `at` to rebuild the catalogue from the data on `nodes`. Without `confirm` it only
    /// reports the expected result. A confirmed rebuild continues if the client disconnects.
    pub async fn rebuild(
        &self,
        at: &Found,
        nodes: &[Found],
        order: Order,
        mut progress: impl FnMut(&str),
    ) -> Result<wire::RebuildResult> {
        let seed = |found: &Found| wire::RecoverySeed { node: found.standing.node, addr: found.addr.clone() };
        let request = wire::RebuildRequest {
            cluster: bytes::Bytes::copy_from_slice(self.cluster.as_bytes()),
            nodes: nodes.iter().map(seed).collect(),
            confirm: order.confirm,
            accept_less: order.accept_less,
        };
        let mut request = tonic::Request::new(request);
        if let Some(id) = &self.history {
            let value = id
                .trim()
                .parse()
                .map_err(|_| Error::Invalid(format!("{id:?} is not the id of a history")))?;
            request.metadata_mut().insert(HISTORY_HEADER, value);
        }
        let silent = || Error::Protocol("the rebuilding node stopped responding; start again".into());
        let idle_timeout = Duration::from_millis(REBUILD_KEEPALIVE_MS);
        let mut client = self.client(&at.addr, Expect::Node(at.node()));
        let begun =
            tokio::time::timeout(idle_timeout, client.rebuild(request)).await.map_err(|_| silent())?;
        let mut reports = begun.map_err(answered)?.into_inner();
        loop {
            let _wait = Wait::for_node(at.node());
            let report = tokio::time::timeout(idle_timeout, reports.message()).await.map_err(|_| silent())?;
            let report = report.map_err(answered)?.ok_or_else(silent)?;
            if let Some(result) = report.result {
                return Ok(result);
            }
            if !report.doing.is_empty() {
                progress(&report.doing);
            }
        }
    }

    /// Tells a node that the recovery is over.
    pub async fn finish(&self, at: &Found) -> Result<()> {
        let request = wire::FinishRequest { cluster: bytes::Bytes::copy_from_slice(self.cluster.as_bytes()) };
        let limit = Duration::from_millis(RECOVERY_CALL_MS);
        let mut client = self.client(&at.addr, Expect::Node(at.node()));
        match tokio::time::timeout(limit, client.finish(request)).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(status)) => Err(answered(status)),
            Err(_) => Err(Error::Protocol(format!("{} did not answer in time", at.standing.name))),
        }
    }
}

fn answered(status: tonic::Status) -> Error {
    Error::Invalid(ApiError::from_status(status).to_string())
}
