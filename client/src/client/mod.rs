//! `Client` and `Repository`: the entry points for the command line, the agent and the simulator.
//!
//! This module only wires the lower modules together. Both types are cheap to clone and can be used
//! from several tasks at once.

mod keyless;
mod keys;
mod put_only;

pub use keys::{Access, Key, NewKey};
pub use put_only::PutOnly;

use crate::api::{CatalogueApi, ClusterStatus, GarbageReport, StatusDetails, Topology};
use crate::backup;
use crate::check;
use crate::crypto::{KdfParams, MasterKey, RepoKeys, Secret, SlotKind, SlotNote, Unlocked};
use crate::diff;
use crate::dump::{self, Dump};
use crate::error::{Error, Result};
use crate::fetch::pace::{Limits, Sending};
use crate::fetch::{Avoid, ChunkReader, Costs, Line, Met, TreeReader, Watch};
use crate::files::{Source, Target};
use crate::find;
use crate::format::RepoConfig;
use crate::keyring::KeyRing;
use crate::list::{self, Filter, ListedEntry, Listing, Snapshot, Spec};
use crate::local;
use crate::progress::{Event, Progress, Silent};
use crate::restore;
use crate::retention::{self, ForgetPlan, Keep};
use crate::transport::failover::Conversation;
pub use crate::transport::grpc::Freshness;
use crate::transport::{GrpcCatalogue, Operator, ScrubResult, export, scrub};
use crate::vfs::{self, View};
use farshore_core::catalogue::{Lock, RepoChange, RepoLock, RepoRecord, RepoSettings, Upkeep};
use farshore_core::erasure::Scheme;
use farshore_core::health::NodeHealth;
use farshore_core::host::{Host, random, real};
use farshore_core::id::{NodeId, RepoId, SnapshotId};
use farshore_core::mutant::{Mutant, mutant};
use farshore_core::peer::{ShardError, ShardIo};
use farshore_core::policy::{Policy, compile_at};
use farshore_core::topology::{Name, NodeRecord, Region};
use farshore_proto::peers::Peers;
use farshore_proto::profile::Profile;
use farshore_proto::shard_client::GrpcShards;
use farshore_proto::tls::Tls;
use farshore_proto::wire::ScrubStatusReply;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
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
    down: Option<Arc<Line>>,
    /// Receives notices from calls that have no progress sink of their own.
    notices: Arc<dyn Progress>,
    /// `None` when the cluster is not reached over gRPC.
    direct: Option<Direct>,
}

/// Connections for the calls that `CatalogueApi` does not cover.
#[derive(Clone)]
struct Direct {
    peers: Arc<Peers>,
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
    /// Connects using a profile file, as written by `farshore dev` and `farshore cluster init`.
    pub async fn from_profile(file: impl AsRef<Path>) -> Result<Client> {
        Self::connect(real::client_host(), local::profile(file.as_ref())?).await
    }

    /// Connects to any reachable node of a profile. Pass [`client_host`](crate::client_host)`()` as
    /// the host unless you provide your own I/O implementations.
    pub async fn connect(host: Host, profile: Profile) -> Result<Client> {
        Self::connect_as(host, profile, Freshness::Confirmed).await
    }

    /// Like [`Client::connect`], with a choice of read consistency.
    pub async fn connect_as(host: Host, profile: Profile, freshness: Freshness) -> Result<Client> {
        let tls = Tls::new(&profile.credentials(), host.clock.clone());
        let tls = Arc::new(tls.map_err(|e| Error::Credential(e.to_string()))?);
        let peers = Arc::new(Peers::new(host.net.clone(), tls.clone()));
        let conversation =
            Conversation::new(host.net.clone(), tls, host.entropy.clone(), &profile.endpoints)?;
        let conversation = Arc::new(conversation);
        let operator = Arc::new(Operator::new(conversation.clone(), host.entropy.clone()));
        let api = Arc::new(GrpcCatalogue::new(conversation, peers.clone(), freshness));
        let topology = api.topology().await?;
        if topology.cluster != profile.cluster {
            return Err(Error::Credential("the profile belongs to another cluster".into()));
        }
        let shards = Arc::new(GrpcShards::new(peers.clone()));
        let client = Self::assemble(host, api, shards, Some(Direct { peers, operator }));
        // Try nodes that the cluster considers down last, to avoid waiting for their timeouts.
        for node in topology.nodes.iter().filter(|node| !node.state.answers()) {
            client.0.health.note(node.id, &ShardError::Unreachable(node.id, "the cluster misses it".into()));
        }
        client.0.health.told_slow(topology.slow);
        Ok(client)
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
    pub fn avoiding_nodes(&self, avoided: BTreeSet<NodeId>) -> Client {
        let costs = Arc::new(self.0.costs.avoiding(avoided.clone()));
        let shards = Arc::new(Avoid { inner: self.0.shards.clone(), nodes: avoided });
        Client(Arc::new(Parts { costs, shards, ..self.0.as_ref().clone() }))
    }

    /// Returns a client with upload and download rate limits.
    #[must_use]
    pub fn limited(&self, up: Option<Limits>, down: Option<Limits>) -> Client {
        let line = |limits| Arc::new(Line::new(limits, self.0.host.clock.clone(), local::utc_offset_min));
        let (inner, down) = (self.0.shards.clone(), down.map(line));
        let shards: Arc<dyn ShardIo> = match up.map(line) {
            Some(line) => Arc::new(Sending { inner, line }),
            None => inner,
        };
        Client(Arc::new(Parts { shards, down, ..self.0.as_ref().clone() }))
    }

    /// Returns a client that reports notices, such as an unreadable snapshot, to `notices`.
    /// Repositories opened earlier are not affected.
    #[must_use]
    pub fn telling(&self, notices: Arc<dyn Progress>) -> Client {
        Client(Arc::new(Parts { notices, ..self.0.as_ref().clone() }))
    }

    fn assemble(
        host: Host,
        api: Arc<dyn CatalogueApi>,
        shards: Arc<dyn ShardIo>,
        direct: Option<Direct>,
    ) -> Client {
        let (health, costs, notices) = (Arc::new(NodeHealth::new()), Arc::default(), Arc::new(Silent));
        Client(Arc::new(Parts { host, api, shards, health, costs, home: None, down: None, notices, direct }))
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
        compile_at(self.0.api.feature_level(), policy, &nodes).map_err(|e| Error::Policy(e.to_string()))
    }

    /// Returns the cluster's members.
    pub async fn topology(&self) -> Result<Topology> {
        self.0.api.topology().await
    }

    /// Scrubs all shards on every reachable node and waits for the result.
    pub async fn scrub(&self) -> Result<ScrubResult> {
        let direct = self.0.direct.as_ref();
        let direct = direct.ok_or_else(|| Error::Invalid("this cluster cannot be asked to scrub".into()))?;
        let nodes = self.topology().await?.nodes;
        let asked: Vec<_> = nodes.iter().filter(|n| n.state.answers()).map(|n| n.id).collect();
        Ok(scrub::scrub(&direct.peers, &asked).await)
    }

    /// Returns each node's background scrub progress, or the error from asking it.
    pub async fn scrub_standing(
        &self,
        nodes: &[NodeId],
    ) -> Result<BTreeMap<NodeId, std::result::Result<ScrubStatusReply, String>>> {
        let direct = self.0.direct.as_ref();
        let direct = direct.ok_or_else(|| Error::Invalid("this cluster cannot be asked".into()))?;
        // Fetching the topology refreshes the node addresses.
        self.topology().await?;
        Ok(scrub::standing(&direct.peers, nodes).await)
    }

    /// Returns the administration API.
    pub fn operator(&self) -> Result<&Operator> {
        let direct = self.0.direct.as_ref().map(|direct| direct.operator.as_ref());
        direct.ok_or_else(|| Error::Invalid("the topology of this cluster cannot be changed".into()))
    }

    /// Asks the leader to export the whole catalogue now, and waits.
    pub async fn export_catalogue(&self) -> Result<farshore_proto::wire::ExportCatalogueReply> {
        let direct = self.0.direct.as_ref();
        let direct = direct.ok_or_else(|| Error::Invalid("this cluster cannot be asked to export".into()))?;
        // Fetching the topology refreshes the node addresses.
        self.topology().await?;
        export::export(&direct.peers, &self.status().await?).await
    }

    /// Creates a repository. Fails if the cluster cannot meet the policy; the error names the
    /// closest policy that it can meet.
    pub async fn create_repository(
        &self,
        name: &str,
        policy: Policy,
        passphrase: &str,
        kdf: KdfParams,
    ) -> Result<Repository> {
        self.create_repository_as(name, policy, passphrase, kdf, RepoConfig::default()).await
    }

    /// Creates a repository with custom settings.
    pub async fn create_repository_as(
        &self,
        name: &str,
        policy: Policy,
        passphrase: &str,
        kdf: KdfParams,
        config: RepoConfig,
    ) -> Result<Repository> {
        let note =
            SlotNote { user: String::new(), host: String::new(), created_ms: self.0.host.clock.now_ms() };
        let key = NewKey { secret: Secret::passphrase(passphrase), kdf, note };
        self.create_repository_with(name, policy, &key, config, false).await
    }

    /// Creates a repository with any kind of key. With `for_old`, a passphrase uses the slot format
    /// that clients before feature level 5 can read.
    pub async fn create_repository_with(
        &self,
        name: &str,
        policy: Policy,
        key: &NewKey,
        config: RepoConfig,
        for_old: bool,
    ) -> Result<Repository> {
        let name = named(name)?;
        match self.0.api.get_repository(&name).await {
            Err(Error::RepositoryMissing(_)) => {}
            Ok(_) => return Err(Error::RepositoryExists(name.to_string())),
            Err(other) => return Err(other),
        }
        self.scheme_for(&policy).await?;
        let entropy = self.0.host.entropy.clone();
        let (id, master) = (RepoId(random(entropy.as_ref())), MasterKey::new(entropy.as_ref()));
        let keys = master.keys(id);
        let (slot, unlocked) = match key.secret.kind() {
            SlotKind::Passphrase if for_old => self.old_slot(id, &master, key).await?,
            _ => self.new_slot(id, &master, &master, key).await?,
        };
        let config = RepoConfig { padded: config.padded && !for_old, ..config };
        let sealed_config = config.seal(&keys, entropy.as_ref());
        let record = RepoRecord { id, name, policy, sealed_config, key_slots: vec![slot] };
        let record = self.0.api.create_repository(record).await?;
        Ok(self.repository(record, unlocked, keys, config))
    }

    /// Finds a repository by name.
    pub async fn find_repository(&self, name: &str) -> Result<SealedRepository> {
        self.0.api.get_repository(&named(name)?).await.map(SealedRepository)
    }

    /// Unlocks a repository with a passphrase.
    pub async fn unlock_repository(&self, sealed: SealedRepository, passphrase: &str) -> Result<Repository> {
        self.unlock_with(sealed, Secret::passphrase(passphrase)).await
    }

    /// Finds and opens a repository.
    pub async fn open_repository(&self, name: &str, passphrase: &str) -> Result<Repository> {
        let sealed = self.find_repository(name).await?;
        self.unlock_repository(sealed, passphrase).await
    }

    fn repository(
        &self,
        record: RepoRecord,
        unlocked: Unlocked,
        keys: RepoKeys,
        config: RepoConfig,
    ) -> Repository {
        let parts = &self.0;
        let watch = Arc::new(Watch::new(parts.shards.clone()));
        let ring = KeyRing::new(parts.api.clone(), record.name.clone(), keys.clone(), unlocked);
        let ring = Arc::new(ring);
        let reader = ChunkReader::new(
            parts.host.clone(),
            parts.api.clone(),
            watch.clone(),
            keys,
            parts.health.clone(),
        );
        let reader =
            Arc::new(reader.at(parts.costs.clone()).through(parts.down.clone()).learning(ring.clone()));
        let trees = Arc::new(TreeReader::new(reader.clone()));
        let client = self.clone();
        Repository(Arc::new(Opened { client, record, ring, config, watch, reader, trees }))
    }
}

fn no_such_region(region: &Region, nodes: &[NodeRecord]) -> Error {
    let regions: BTreeSet<&str> = nodes.iter().map(|node| node.region.as_str()).collect();
    let regions = Vec::from_iter(regions).join(", ");
    Error::Invalid(format!("no node is in region {region}; there are: {regions}"))
}

fn named(name: &str) -> Result<Name> {
    name.parse().map_err(|e: farshore_core::topology::BadName| Error::Invalid(e.to_string()))
}

/// An unlocked repository: one owner's backups, encrypted with keys that no node has. Cheap to
/// clone.
///
/// The [`Backup`](crate::Backup) and [`Restore`](crate::Restore) builders are the easiest way to
/// write and read it.
#[derive(Clone)]
pub struct Repository(Arc<Opened>);

struct Opened {
    client: Client,
    record: RepoRecord,
    ring: Arc<KeyRing>,
    config: RepoConfig,
    watch: Arc<Watch>,
    reader: Arc<ChunkReader>,
    trees: Arc<TreeReader>,
}

impl Repository {
    /// Returns the repository's id.
    pub fn id(&self) -> RepoId {
        self.0.record.id
    }
    /// Returns the repository's name.
    pub fn name(&self) -> &Name {
        &self.0.record.name
    }
    /// Returns the redundancy policy as of when the repository was opened.
    pub fn policy(&self) -> Policy {
        self.0.record.policy
    }
    /// Returns the client that opened it.
    pub fn client(&self) -> &Client {
        &self.0.client
    }
    /// Returns the host interface.
    pub fn host(&self) -> &Host {
        self.0.client.host()
    }
    /// Returns the chunking, packing and compression settings.
    pub fn config(&self) -> &RepoConfig {
        &self.0.config
    }
    pub(crate) fn trees(&self) -> Arc<TreeReader> {
        self.0.trees.clone()
    }
    pub(crate) fn reader(&self) -> Arc<ChunkReader> {
        self.0.reader.clone()
    }
    pub(crate) fn catalogue(&self) -> &dyn CatalogueApi {
        self.0.client.0.api.as_ref()
    }
    /// Returns the keys known so far.
    pub(crate) fn repo_keys(&self) -> RepoKeys {
        self.0.ring.keys().clone()
    }
    /// Reloads the keys, so that new data is sealed in the newest epoch.
    pub(crate) async fn newest_keys(&self) -> Result<RepoKeys> {
        self.0.ring.present().await?;
        Ok(self.repo_keys())
    }
    fn keys_of(&self) -> &RepoKeys {
        self.0.ring.keys()
    }
    /// Returns read statistics since the repository was opened: bytes, bad shards and unreachable
    /// nodes.
    pub fn met(&self) -> Met {
        self.0.watch.met()
    }

    /// Lists the snapshots, oldest first. Unreadable ones are skipped and reported to
    /// [`Client::telling`].
    pub async fn snapshots(&self, filter: &Filter) -> Result<Vec<Snapshot>> {
        let listing = self.list(filter).await?;
        if let Some(text) = listing.notice() {
            self.0.client.0.notices.event(Event::Notice { text: &text });
        }
        Ok(listing.snapshots)
    }

    /// Lists the snapshots, including unreadable ones.
    pub async fn list(&self, filter: &Filter) -> Result<Listing> {
        list::snapshots(self.catalogue(), &self.0.ring, filter).await
    }

    /// Resolves `latest`, an id or an id prefix among the snapshots that match the filter. Also
    /// returns the path after a colon, if any.
    pub async fn resolve(&self, spec: &[u8], filter: &Filter) -> Result<(Snapshot, Option<Vec<u8>>)> {
        let Spec { snapshot, path } = Spec::parse(spec);
        if snapshot == list::LATEST {
            return Ok((list::pick(&self.snapshots(filter).await?, &snapshot)?.clone(), path));
        }
        let api = self.0.client.0.api.as_ref();
        Ok((self.0.ring.with_keys(|| list::resolve(api, self.keys_of(), &snapshot, filter)).await?, path))
    }

    /// Lists the entries below a path of a snapshot, calling `each` for every one.
    pub async fn ls(
        &self,
        snapshot: &Snapshot,
        path: &[u8],
        recursive: bool,
        each: &mut (dyn FnMut(ListedEntry) + Send),
    ) -> Result<()> {
        list::ls(self.0.trees.clone(), snapshot, path, recursive, each).await
    }

    /// Compares two directories of snapshots, calling `each` for every difference; see
    /// [`diff::diff`].
    pub async fn diff(
        &self,
        sides: (diff::Side<'_>, diff::Side<'_>),
        attributes: bool,
        each: &mut (dyn FnMut(diff::Difference) + Send),
    ) -> Result<diff::Totals> {
        diff::diff(self.0.trees.clone(), sides, attributes, each).await
    }

    /// Returns a finder that searches snapshots for paths.
    pub fn finder(&self, wanted: find::Wanted) -> find::Finder {
        find::Finder::new(self.0.trees.clone(), wanted)
    }

    /// Lists the snapshots in the trash.
    pub async fn trash(&self, filter: &Filter) -> Result<Listing> {
        list::trash(self.catalogue(), &self.0.ring, filter).await
    }

    /// Lists the checkpoints of unfinished backups, which no other listing includes.
    pub async fn checkpoints(&self, filter: &Filter) -> Result<Listing> {
        list::checkpoints(self.catalogue(), &self.0.ring, filter).await
    }

    /// Moves snapshots to the trash and returns how many were moved. Unknown ids are skipped. A
    /// batch fails as a whole if one snapshot is locked; `bypass` ignores governance locks.
    pub async fn forget(&self, snapshots: &[SnapshotId], bypass: bool) -> Result<u32> {
        let change = |snapshots| RepoChange::Forget { snapshots, bypass };
        self.0.client.change_each(self.id(), snapshots, change).await
    }

    /// Plans what a retention policy would forget among the snapshots that match the filter.
    pub async fn plan_forget(&self, keep: &Keep, filter: &Filter) -> Result<ForgetPlan> {
        let snapshots = self.snapshots(filter).await?;
        let (settings, now_ms) = self.settings().await?;
        retention::plan(self.keys_of(), keep, snapshots, &settings, now_ms)
    }

    /// Stores or removes the retention policy that the cluster applies automatically, grouped by
    /// host and paths.
    pub async fn store_policy(&self, keep: Option<&Keep>) -> Result<()> {
        let policy = keep.map(|keep| keep.hashed(self.keys_of()));
        if let Some(policy) = &policy {
            policy.check().map_err(|e| Error::Invalid(e.to_string()))?;
        }
        self.set_retention(policy.map(|policy| policy.to_string())).await
    }

    /// Returns the stored retention policy, if any.
    pub async fn stored_policy(&self) -> Result<Option<farshore_core::retention::Policy>> {
        retention::stored(&self.settings().await?.0)
    }

    /// Restores snapshots from the trash.
    pub async fn undelete(&self, snapshots: &[SnapshotId]) -> Result<u32> {
        let change = |snapshots| RepoChange::Undelete { snapshots };
        self.0.client.change_each(self.id(), snapshots, change).await
    }

    /// Permanently removes snapshots from the trash. `early` includes those whose trash period has
    /// not ended.
    pub async fn purge(&self, snapshots: &[SnapshotId], early: bool) -> Result<u32> {
        let change = |snapshots| RepoChange::Purge { snapshots, early };
        self.0.client.change_each(self.id(), snapshots, change).await
    }

    /// Locks a snapshot or extends its lock. `bypass` allows shortening a governance lock.
    pub async fn lock_snapshot(&self, snapshot: SnapshotId, lock: Lock, bypass: bool) -> Result<()> {
        self.change(RepoChange::LockSnapshot { snapshot, lock, bypass }).await.map(drop)
    }

    /// Sets or extends the lock that applies to every snapshot from its commit. `bypass` allows
    /// shortening or removing a governance lock.
    pub async fn lock(&self, lock: Option<RepoLock>, bypass: bool) -> Result<()> {
        self.change(RepoChange::Lock { lock, bypass }).await.map(drop)
    }

    /// Sets how long forgotten snapshots stay in the trash, milliseconds; `None` for the default.
    pub async fn set_trash(&self, trash_ms: Option<u64>) -> Result<()> {
        self.change(RepoChange::SetTrash { trash_ms }).await.map(drop)
    }

    /// Sets the stored retention policy from its text form; `None` removes it.
    pub async fn set_retention(&self, policy: Option<String>) -> Result<()> {
        self.change(RepoChange::SetRetention { policy }).await.map(drop)
    }

    /// Sets the redundancy policy; see [`Client::set_policy`].
    pub async fn set_policy(&self, policy: Policy) -> Result<Scheme> {
        self.0.client.set_policy(self.id(), policy).await
    }

    /// Records that all data of a snapshot has just been read and verified.
    pub async fn mark_verified(&self, snapshot: SnapshotId) -> Result<()> {
        self.change(RepoChange::MarkVerified { snapshot }).await.map(drop)
    }

    /// Returns the repository's settings and the catalogue time in Unix milliseconds.
    pub async fn settings(&self) -> Result<(RepoSettings, u64)> {
        self.0.client.0.api.settings(self.id()).await
    }

    /// Reports the repository's garbage. Unless `dry_run`, first collects what can be collected
    /// now.
    pub async fn prune(&self, dry_run: bool) -> Result<GarbageReport> {
        self.0.client.prune(self.id(), dry_run).await
    }

    async fn change(&self, change: RepoChange) -> Result<u32> {
        self.0.client.0.api.change_repository(self.id(), change).await
    }

    /// Runs a backup; [`Backup`](crate::Backup) is the simpler interface. Cancellation works as for
    /// [`Backup::run`](crate::Backup::run).
    #[tracing::instrument(name = "backup", skip_all, fields(repository = %self.name()))]
    pub async fn backup(
        &self,
        options: &backup::Options,
        source: Arc<dyn Source>,
        progress: Arc<dyn Progress>,
    ) -> Result<backup::Summary> {
        let parts = &self.0.client.0;
        // Reload the record. The policy may have changed more than once since the repository was
        // opened, and packs encoded for an outdated one would be rejected. The reload also selects
        // the newest key epoch and fails if our key was removed.
        let (mut repo, _) = self.0.ring.present().await?;
        if mutant(Mutant::StalePolicy) {
            repo.policy = self.policy();
        }
        let context = backup::Context {
            host: parts.host.clone(),
            catalogue: parts.api.clone(),
            shards: self.0.watch.clone(),
            health: parts.health.clone(),
            repo,
            keys: self.keys_of().clone(),
            config: self.0.config,
            chunks: self.0.trees.clone(),
            own_list: None,
            source,
            progress,
        };
        backup::run(&context, options).await
    }

    /// Restores a snapshot into a target; [`Restore`](crate::Restore) is the simpler interface.
    pub async fn restore(
        &self,
        snapshot: &Snapshot,
        options: &restore::Options,
        target: &dyn Target,
        progress: &dyn Progress,
    ) -> Result<restore::Summary> {
        let context = restore::Context { reader: self.0.reader.clone(), trees: self.0.trees.clone() };
        restore::run(&context, snapshot, options, target, progress).await
    }

    /// Reads back what a restore with these options has written, and compares it with the snapshot.
    pub async fn verify(
        &self,
        snapshot: &Snapshot,
        options: &restore::Options,
        target: &dyn Target,
        progress: &dyn Progress,
    ) -> Result<restore::Verified> {
        let context = restore::Context { reader: self.0.reader.clone(), trees: self.0.trees.clone() };
        restore::verify::run(&context, snapshot, options, target, progress).await
    }

    /// Compares the selected part of a snapshot with the files in `target`, to see whether the
    /// backup contains them.
    pub async fn compare(
        &self,
        snapshot: &Snapshot,
        options: &restore::Options,
        target: &dyn Target,
        progress: &dyn Progress,
    ) -> Result<restore::Compared> {
        let context = restore::Context { reader: self.0.reader.clone(), trees: self.0.trees.clone() };
        restore::against::run(&context, snapshot, options, target, progress).await
    }

    /// Prepares a dump of `path`, which is relative to `root`.
    pub async fn dump(&self, snapshot: &Snapshot, root: Option<&[u8]>, path: &[u8]) -> Result<Dump> {
        let (reader, trees) = (self.0.reader.clone(), self.0.trees.clone());
        let context = dump::Context { reader, trees, compute: self.host().compute.clone() };
        Dump::open(context, snapshot, root, path).await
    }

    /// Returns a virtual file system over all snapshots.
    pub fn view(&self, options: vfs::Options) -> View {
        let (api, ring) = (self.0.client.0.api.clone(), self.0.ring.clone());
        View::new(api, ring, self.0.reader.clone(), self.0.trees.clone(), options)
    }

    /// Checks the repository. See [`check::Report::verdict`] for the outcome.
    pub async fn check(&self, options: check::Options, progress: &dyn Progress) -> Result<check::Report> {
        let parts = &self.0.client.0;
        let context = check::Context {
            host: parts.host.clone(),
            api: parts.api.clone(),
            shards: self.0.watch.clone(),
            ring: self.0.ring.clone(),
            trees: self.0.trees.clone(),
        };
        // Reload the keys, so that data from a newer epoch is not reported as damaged.
        context.ring.present().await?;
        check::run(&context, options, progress).await
    }
}
