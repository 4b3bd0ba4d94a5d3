//! Connects to a cluster. Setting up a connection takes three round trips, so independent steps
//! overlap.
#![expect(missing_docs, reason = "the names say it")]

use super::{Client, Direct, Freshness, SealedRepository, parse_name};
use crate::api::{CatalogueApi, Topology};
use crate::error::{Error, Result};
use crate::local;
use crate::transport::failover::FailoverConnection;
use crate::transport::live_parts::PartSizes;
use crate::transport::{GrpcCatalogue, Operator};
use farshore_core::host::{Host, real::client_host, task};
use farshore_core::limits::{CATALOGUE_CALL_MS, WARM_CONNECTIONS_MAX};
use farshore_core::peer::ShardError;
use farshore_proto::channel::is_serving;
use farshore_proto::peers::Peers;
use farshore_proto::profile::Profile;
use farshore_proto::shard_client::GrpcShards;
use farshore_proto::tls::Tls;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// Says how to reach a cluster that runs. `farshore-sdk` also finds and starts that of `farshore setup`.
#[derive(Clone)]
#[must_use]
pub struct ConnectOptions {
    profile: Profile,
    host: Option<Host>,
    freshness: Freshness,
    part_sizes: PartSizes,
}

impl ConnectOptions {
    /// The cluster of a profile.
    pub fn new(profile: Profile) -> Self {
        ConnectOptions {
            profile,
            host: None,
            freshness: Freshness::Confirmed,
            part_sizes: PartSizes::default(),
        }
    }

    /// Replaces the clock, network and threads, for example in a simulation.
    pub fn host(self, host: Host) -> Self {
        ConnectOptions { host: Some(host), ..self }
    }

    /// Sets whether reads need a quorum. By default they do.
    pub fn freshness(self, freshness: Freshness) -> Self {
        ConnectOptions { freshness, ..self }
    }

    /// Connects to any node that can be reached.
    pub async fn connect(self) -> Result<Client> {
        let client = self.unconnected()?;
        client.adopt(&self.profile, client.topology().await?)?;
        Ok(client)
    }

    /// Connects and [finds a repository](Client::find_repository) in one round trip.
    pub async fn find(self, name: &str) -> Result<(Client, SealedRepository)> {
        let client = self.unconnected()?;
        let name = parse_name(name)?;
        let connected = async { client.adopt(&self.profile, client.topology().await?) };
        let found = async { Ok(client.0.api.get_repository(&name).await) };
        let record = match tokio::try_join!(connected, found)?.1 {
            // The first call knew only the profile's endpoints, and gave up early.
            Err(Error::Unreachable { .. }) => client.0.api.get_repository(&name).await,
            found => found,
        };
        Ok((client, SealedRepository(record?)))
    }

    fn unconnected(&self) -> Result<Client> {
        let ConnectOptions { profile, host, freshness, part_sizes } = self.clone();
        let host = host.unwrap_or_else(client_host);
        let tls = Tls::new(&profile.credentials(), host.clock.clone());
        let tls = Arc::new(tls.map_err(|e| Error::Credential(e.to_string()))?);
        let peers = Arc::new(Peers::new(host.net.clone(), tls.clone()));
        let connection =
            FailoverConnection::new(host.net.clone(), tls, host.entropy.clone(), &profile.endpoints)?;
        let connection = Arc::new(connection);
        let operator = Arc::new(Operator::new(connection.clone(), host.entropy.clone()));
        let api: Arc<dyn CatalogueApi> = Arc::new(
            GrpcCatalogue::new(connection.clone(), peers.clone(), freshness).with_part_sizes(part_sizes),
        );
        let shards = Arc::new(GrpcShards::new(peers.clone()));
        Ok(Client::assemble(host, api, shards, Some(Direct { peers, connection, operator })))
    }
}

impl Client {
    /// Connects with a profile file to a cluster that runs. [`ConnectOptions`] has more choices.
    pub async fn from_profile(file: impl AsRef<Path>) -> Result<Client> {
        let (profile, host) = local::profile_and_host(file.as_ref())?;
        ConnectOptions::new(profile).host(host).connect().await
    }

    pub async fn connect(host: Host, profile: Profile) -> Result<Client> {
        Self::connect_as(host, profile, Freshness::Confirmed).await
    }

    async fn connect_as(host: Host, profile: Profile, freshness: Freshness) -> Result<Client> {
        Self::connect_with_part_sizes(host, profile, freshness, PartSizes::default()).await
    }

    pub async fn connect_with_part_sizes(
        host: Host,
        profile: Profile,
        freshness: Freshness,
        part_sizes: PartSizes,
    ) -> Result<Client> {
        ConnectOptions { profile, host: Some(host), freshness, part_sizes }.connect().await
    }

    /// The addresses of the nodes, as last learnt from the cluster. A program that saves them, and adds
    /// them to its profile's endpoints, still connects after all nodes of that profile have been replaced.
    pub fn learnt_endpoints(&self) -> Vec<String> {
        self.0.direct.as_ref().map(|direct| direct.connection.listed()).unwrap_or_default()
    }

    /// Opens connections to the storage nodes in the background, so that the first transfer does
    /// not wait for them. Does nothing in a large cluster, where a transfer needs few of them.
    pub fn warm_up(&self) {
        let Some(Direct { peers, connection, .. }) = &self.0.direct else { return };
        let mut nodes = peers.known();
        nodes.retain(|node| self.0.health.readable(*node) && !self.0.costs.avoids(*node));
        if nodes.len() > WARM_CONNECTIONS_MAX {
            return;
        }
        let confirming = connection.elsewhere().map(|others| others.channel());
        for channel in nodes.into_iter().filter_map(|node| peers.channel(node)).chain(confirming) {
            // A failure shows again in the first real call.
            task::spawn(tokio::time::timeout(Duration::from_millis(CATALOGUE_CALL_MS), is_serving(channel)));
        }
    }

    /// Checks the first topology against the profile, and takes over its view of the nodes.
    fn adopt(&self, profile: &Profile, topology: Topology) -> Result<()> {
        if topology.cluster != profile.cluster {
            return Err(Error::Credential("the profile belongs to another cluster".into()));
        }
        // Try nodes that the cluster considers down last, to avoid waiting for their timeouts.
        for node in topology.nodes.iter().filter(|node| !node.state.answers()) {
            let down = ShardError::Unreachable(node.id, "the cluster reports it as down".into());
            self.0.health.record_failure(node.id, &down);
        }
        self.0.health.set_reported_slow(topology.slow);
        Ok(())
    }
}
