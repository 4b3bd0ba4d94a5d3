//! `Client` and `Repository`: the entry points for the command line, the agent and the simulator.
//!
//! This module only wires the lower modules together. Both types are cheap to clone and can be used
//! from several tasks at once.

mod connect;
mod create;
pub mod fleet;
mod history;
mod keyless;
mod keys;
pub mod last_good;
pub mod members;
pub mod patches;
pub mod purge;
mod put_only;
mod repository;

#[cfg(test)]
mod bundle_test;

pub use connect::ConnectOptions;
pub use create::CreateOptions;
pub use history::{Histories, OtherHistory};
pub use keys::{Access, Key, NewKey};
pub use put_only::PutOnly;
pub use repository::Repository;

use crate::api::{CatalogueApi, ClusterStatus, StatusDetails, Topology};
use crate::cache::{Cache, IndexStore};
use crate::crypto::Secret;
use crate::error::{Error, Result};
use crate::fetch::rate_limit::{Limits, RateLimitedUploads};
use crate::fetch::{Avoid, Costs, RateLimiter};
use crate::local;
use crate::progress::{Progress, Silent};
use crate::transport::failover::FailoverConnection;
pub use crate::transport::grpc::Freshness;
use crate::transport::{Operator, ScrubResult, export, scrub};
use farshore_core::catalogue::{RepoRecord, Upkeep};
use farshore_core::erasure::Scheme;
use farshore_core::health::NodeHealth;
use farshore_core::host::Host;
use farshore_core::id::{NodeId, RepoId};
use farshore_core::peer::ShardIo;
use farshore_core::policy::{Policy, compile};
use farshore_core::topology::{Name, NodeRecord, Region};
use farshore_proto::peers::Peers;
use farshore_proto::wire::ScrubStatusReply;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A connection to a cluster. Cheap to clone; clones share their connections.
///
/// ```no_run
/// # async fn example() -> farshore_client::Result<()> {
/// use farshore_client::Client;
///
/// let client = Client::from_profile("/etc/farshore/profile.toml").await?;
/// let repository = client.open_repository("home", "its passphrase").await?;
/// for snapshot in repository.snapshots(&Default::default()).await? {
///     println!("{} {}", snapshot.id.short(), snapshot.info.host);
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Client(Arc<Parts>);

#[derive(Clone)]
struct Parts {
    host: Host,
    api: Arc<dyn CatalogueApi>,
    shards: Arc<dyn ShardIo>,
    health: Arc<NodeHealth>,
    /// Read cost per node.
    costs: Arc<Costs>,
    /// This machine's region, if configured.
    home: Option<Region>,
    /// Download rate limiter.
    down: Option<Arc<RateLimiter>>,
    /// Receives notices from calls that have no progress sink of their own.
    notices: Arc<dyn Progress>,
    /// The local cache of tree chunks.
    cache: Option<Cache>,
    /// Takes the place of that cache for block hashes.
    indexes: Option<Arc<dyn IndexStore>>,
    /// `None` when the cluster is not reached over gRPC.
    direct: Option<Direct>,
    /// Keeps a cluster running that was started for this client.
    _hold: Option<Arc<dyn Send + Sync>>,
}

/// Connections for the calls that `CatalogueApi` does not cover.
#[derive(Clone)]
struct Direct {
    peers: Arc<Peers>,
    connection: Arc<FailoverConnection>,
    operator: Arc<Operator>,
}

/// A repository that was found but not unlocked.
#[derive(Clone, Debug)]
pub struct SealedRepository(RepoRecord);

impl SealedRepository {
    /// Returns the repository's id.
    pub fn id(&self) -> RepoId {
        self.0.id
    }
    /// Returns the repository's name.
    pub fn name(&self) -> &Name {
        &self.0.name
    }
    /// Returns the redundancy policy.
    pub fn policy(&self) -> Policy {
        self.0.policy
    }
}

impl Client {
    pub(crate) fn catalogue(&self) -> &dyn CatalogueApi {
        &*self.0.api
    }

    /// Builds a client on any catalogue and shard implementation, for example in a test.
    pub fn from_parts(host: Host, api: Arc<dyn CatalogueApi>, shards: Arc<dyn ShardIo>) -> Client {
        Self::assemble(host, api, shards, None)
    }

    /// Returns a client whose catalogue is wrapped by `wrap`, for example to observe or repeat
    /// calls. Repositories opened earlier are not affected.
    #[must_use]
    pub fn with_catalogue(
        &self,
        wrap: impl FnOnce(Arc<dyn CatalogueApi>) -> Arc<dyn CatalogueApi>,
    ) -> Client {
        let api = wrap(self.0.api.clone());
        Client(Arc::new(Parts { api, ..self.0.as_ref().clone() }))
    }

    /// Returns a client located in region `home`, which reads from the cheapest nodes. Repositories
    /// opened earlier are not affected.
    pub async fn near(&self, home: &Region) -> Result<Client> {
        let nodes = self.topology().await?.nodes;
        if !nodes.iter().any(|node| node.region == *home) {
            return Err(no_such_region(home, &nodes));
        }
        let upkeep = match &self.0.direct {
            Some(direct) => direct.operator.upkeep().await,
            None => Ok(Upkeep::default()),
        };
        // Prices are unavailable from older releases and unreachable nodes. Nearby nodes are still
        // preferred.
        let upkeep = upkeep.unwrap_or_else(|error| {
            tracing::debug!(%error, "prices of links are not known");
            Upkeep::default()
        });
        let costs = Arc::new(Costs::seen_from(home, &nodes, &upkeep));
        Ok(Client(Arc::new(Parts { costs, home: Some(home.clone()), ..self.0.as_ref().clone() })))
    }

    /// Returns a client that reads from the stores that cost least, by the cluster's read prices.
    /// Repositories opened earlier are not affected.
    pub async fn preferring_cheap_stores(&self) -> Result<Client> {
        let (Some(direct), None) = (&self.0.direct, &self.0.home) else { return Ok(self.clone()) };
        let (upkeep, topology) = tokio::try_join!(biased; direct.operator.upkeep(), self.topology())?;
        Ok(self.with_read_prices(
            topology.nodes.iter().map(|node| (node.id, upkeep.read_price(&node.region))).collect(),
        ))
    }

    /// Like [`Client::preferring_cheap_stores`], with a price for each node in millionths per GiB.
    #[must_use]
    pub fn with_read_prices(&self, prices: BTreeMap<NodeId, u64>) -> Client {
        Client(Arc::new(Parts { costs: Arc::new(self.0.costs.priced(prices)), ..self.0.as_ref().clone() }))
    }

    /// Returns the region set with [`Client::near`].
    pub fn home(&self) -> Option<&Region> {
        self.0.home.as_ref()
    }

    /// Returns a client that sends no shard requests to these regions, as if they were lost.
    /// Repositories opened earlier are not affected.
    pub async fn avoiding(&self, regions: &[Region]) -> Result<Client> {
        let nodes = self.topology().await?.nodes;
        if let Some(unknown) = regions.iter().find(|region| !nodes.iter().any(|node| node.region == **region))
        {
            return Err(no_such_region(unknown, &nodes));
        }
        let avoided = nodes.iter().filter(|node| regions.contains(&node.region)).map(|node| node.id);
        Ok(self.avoiding_nodes(avoided.collect()))
    }

    /// Like [`Client::avoiding`], for individual nodes.
    #[must_use]
    fn avoiding_nodes(&self, avoided: BTreeSet<NodeId>) -> Client {
        let costs = Arc::new(self.0.costs.avoiding(avoided.clone()));
        let shards = Arc::new(Avoid { inner: self.0.shards.clone(), nodes: avoided });
        Client(Arc::new(Parts { costs, shards, ..self.0.as_ref().clone() }))
    }

    /// Returns a client with upload and download rate limits.
    #[must_use]
    pub fn limited(&self, up: Option<Limits>, down: Option<Limits>) -> Client {
        let limiter =
            |limits| Arc::new(RateLimiter::new(limits, self.0.host.clock.clone(), local::utc_offset_min));
        let inner = self.0.shards.clone();
        let down = down.map(limiter);
        let shards: Arc<dyn ShardIo> = match up.map(limiter) {
            Some(limiter) => Arc::new(RateLimitedUploads { inner, line: limiter }),
            None => inner,
        };
        Client(Arc::new(Parts { shards, down, ..self.0.as_ref().clone() }))
    }

    /// Returns a client that reports notices, such as an unreadable snapshot, to `notices`.
    /// Repositories opened earlier are not affected.
    #[must_use]
    pub fn with_notices(&self, notices: Arc<dyn Progress>) -> Client {
        Client(Arc::new(Parts { notices, ..self.0.as_ref().clone() }))
    }

    pub(crate) fn cache(&self) -> Option<&Cache> {
        self.0.cache.as_ref()
    }

    /// Returns a client that keeps tree chunks in a local cache. Repositories opened earlier are not
    /// affected.
    #[must_use]
    pub fn with_cache(&self, cache: Cache) -> Client {
        Client(Arc::new(Parts { cache: Some(cache), ..self.0.as_ref().clone() }))
    }

    /// Returns a client that drops `hold` with its last clone or repository.
    #[must_use]
    pub fn keeping(&self, hold: Arc<dyn Send + Sync>) -> Client {
        Client(Arc::new(Parts { _hold: Some(hold), ..self.0.as_ref().clone() }))
    }

    fn assemble(
        host: Host,
        api: Arc<dyn CatalogueApi>,
        shards: Arc<dyn ShardIo>,
        direct: Option<Direct>,
    ) -> Client {
        let health = Arc::new(NodeHealth::new());
        let costs = Arc::default();
        let notices = Arc::new(Silent);
        Client(Arc::new(Parts {
            host,
            api,
            shards,
            health,
            costs,
            home: None,
            down: None,
            notices,
            cache: None,
            indexes: None,
            direct,
            _hold: None,
        }))
    }

    /// Returns the host interface: clock, network, randomness and compute pool.
    pub fn host(&self) -> &Host {
        &self.0.host
    }

    /// Returns the cluster status.
    pub async fn status(&self) -> Result<ClusterStatus> {
        self.0.api.status().await
    }

    /// Returns the cluster status with its details.
    pub async fn detailed_status(&self) -> Result<(ClusterStatus, StatusDetails)> {
        self.0.api.detailed_status().await
    }

    /// Returns the erasure scheme for new packs under this policy, given the current nodes and
    /// feature level.
    pub async fn scheme_for(&self, policy: &Policy) -> Result<Scheme> {
        let nodes = self.topology().await?.nodes;
        compile(policy, &nodes).map_err(|e| Error::Policy(e.to_string()))
    }

    /// Returns the cluster's members.
    pub async fn topology(&self) -> Result<Topology> {
        self.0.api.topology().await
    }

    /// Scrubs all shards on every reachable node and waits for the result.
    pub async fn scrub(&self) -> Result<ScrubResult> {
        let direct = self.0.direct.as_ref();
        let direct = direct
            .ok_or_else(|| Error::Invalid("scrubbing needs a gRPC connection to the cluster".into()))?;
        let nodes = self.topology().await?.nodes;
        let asked: Vec<_> = nodes.iter().filter(|n| n.state.answers()).map(|n| n.id).collect();
        Ok(scrub::scrub(&direct.peers, &asked).await)
    }

    /// Returns each node's background scrub progress, or the error from asking it.
    pub async fn scrub_status(
        &self,
        nodes: &[NodeId],
    ) -> Result<BTreeMap<NodeId, std::result::Result<ScrubStatusReply, String>>> {
        let direct = self.0.direct.as_ref();
        let direct = direct
            .ok_or_else(|| Error::Invalid("scrub status needs a gRPC connection to the cluster".into()))?;
        // Fetching the topology refreshes the node addresses.
        self.topology().await?;
        Ok(scrub::status(&direct.peers, nodes).await)
    }

    /// Returns the administration API.
    pub fn operator(&self) -> Result<&Operator> {
        let direct = self.0.direct.as_ref().map(|direct| direct.operator.as_ref());
        direct.ok_or_else(|| Error::Invalid("administration needs a gRPC connection to the cluster".into()))
    }

    /// Asks the leader to export the whole catalogue now, and waits.
    pub async fn export_catalogue(&self) -> Result<farshore_proto::wire::ExportCatalogueReply> {
        let direct = self.0.direct.as_ref();
        let direct = direct
            .ok_or_else(|| Error::Invalid("exporting needs a gRPC connection to the cluster".into()))?;
        // Fetching the topology refreshes the node addresses.
        self.topology().await?;
        export::export(&direct.peers, &self.status().await?).await
    }

    /// Finds a repository by name.
    pub async fn find_repository(&self, name: &str) -> Result<SealedRepository> {
        self.0.api.get_repository(&parse_name(name)?).await.map(SealedRepository)
    }

    /// Fetches what a backup needs of the cluster and can have without keys.
    pub(crate) async fn prepare_backup(&self, name: &Name) -> Result<(RepoRecord, Topology)> {
        let api = &*self.0.api;
        tokio::try_join!(biased; api.get_repository(name), crate::backup::timed_topology(api, &self.0.health))
    }

    /// Unlocks a repository with a passphrase.
    async fn unlock_repository(&self, sealed: SealedRepository, passphrase: &str) -> Result<Repository> {
        self.unlock_with(sealed, Secret::passphrase(passphrase)).await
    }

    /// Finds and opens a repository.
    pub async fn open_repository(&self, name: &str, passphrase: &str) -> Result<Repository> {
        let sealed = self.find_repository(name).await?;
        self.unlock_repository(sealed, passphrase).await
    }
}

fn no_such_region(region: &Region, nodes: &[NodeRecord]) -> Error {
    let regions: BTreeSet<&str> = nodes.iter().map(|node| node.region.as_str()).collect();
    let regions = Vec::from_iter(regions).join(", ");
    Error::Invalid(format!("no node is in region {region}; there are: {regions}"))
}

fn parse_name(name: &str) -> Result<Name> {
    name.parse().map_err(|e: farshore_core::topology::BadName| Error::Invalid(e.to_string()))
}
