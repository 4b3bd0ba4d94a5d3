//! `Client` and `Repository`: what the command line, the agent and the simulator call. Wiring only; the work is in the
//! modules below. Both are cheap to clone and may be used from several tasks at a time. Nothing here prints.

mod keyless;
mod keys;
mod put;

pub use keys::{Access, Key, NewKey};
pub use put::PutOnly;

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
use crate::session::conversation::Conversation;
pub use crate::session::grpc::Freshness;
use crate::session::{GrpcCatalogue, Operator, ScrubResult, export, scrub};
use crate::view::{self, View};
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

/// A cluster, as a client sees it. Cheap to clone; clones share their connections.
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
    /// Where reading costs least.
    costs: Arc<Costs>,
    /// Where this machine is, if somebody said so.
    home: Option<Region>,
    /// What limits reading.
    down: Option<Arc<Line>>,
    /// Hears what is worth knowing of an answer, where nobody watches the work.
    notices: Arc<dyn Progress>,
    /// Direct lines to the nodes; none when the cluster is not reached by gRPC.
    direct: Option<Direct>,
}

/// What goes past the catalogue's own calls.
#[derive(Clone)]
struct Direct {
    peers: Arc<Peers>,
    operator: Arc<Operator>,
}

/// A repository that was found but not opened.
#[derive(Clone, Debug)]
pub struct SealedRepository(RepoRecord);

impl SealedRepository {
    /// Its id.
    pub fn id(&self) -> RepoId {
        self.0.id
    }
    /// Its name.
    pub fn name(&self) -> &Name {
        &self.0.name
    }
    /// What must be survived.
    pub fn policy(&self) -> Policy {
        self.0.policy
    }
}

impl Client {
    /// Connects to the cluster of a profile in a file, which `farshore dev` and `farshore cluster init` write.
    pub async fn from_profile(file: impl AsRef<Path>) -> Result<Client> {
        Self::connect(real::client_host(), local::profile(file.as_ref())?).await
    }

    /// Connects to the cluster of a profile that need not be a file: any node that answers will do. The host is
    /// [`client_host`](crate::client_host)`()`, unless you bring seams of your own.
    pub async fn connect(host: Host, profile: Profile) -> Result<Client> {
        Self::connect_as(host, profile, Freshness::Confirmed).await
    }

    /// The same, and says how fresh the catalogue's answers must be.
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
        // Asked when nothing better is left, so that nobody waits for what the cluster already misses.
        for node in topology.nodes.iter().filter(|node| !node.state.answers()) {
            client.0.health.note(node.id, &ShardError::Unreachable(node.id, "the cluster misses it".into()));
        }
        client.0.health.told_slow(topology.slow);
        Ok(client)
    }

    /// A client over any catalogue and shards, such as those of a test.
    pub fn from_parts(host: Host, api: Arc<dyn CatalogueApi>, shards: Arc<dyn ShardIo>) -> Client {
        Self::assemble(host, api, shards, None)
    }

    /// The same client, asking the catalogue through `wrap`: the seam for what watches calls, or repeats them. What was
    /// opened before goes on as it was.
    #[must_use]
    pub fn with_catalogue(
        &self,
        wrap: impl FnOnce(Arc<dyn CatalogueApi>) -> Arc<dyn CatalogueApi>,
    ) -> Client {
        let api = wrap(self.0.api.clone());
        Client(Arc::new(Parts { api, ..self.0.as_ref().clone() }))
    }

    /// The same client, which is in region `home` and reads from where that costs least. What was opened before goes on as it
    /// was.
    pub async fn near(&self, home: &Region) -> Result<Client> {
        let nodes = self.topology().await?.nodes;
        if !nodes.iter().any(|node| node.region == *home) {
            return Err(no_such_region(home, &nodes));
        }
        let upkeep = match &self.0.direct {
            Some(direct) => direct.operator.upkeep().await,
            None => Ok(Upkeep::default()),
        };
        // Of an older release, or nobody who knows can be reached: what is near comes first all the same.
        let upkeep = upkeep.unwrap_or_else(|error| {
            tracing::debug!(%error, "prices of links are not known");
            Upkeep::default()
        });
        let costs = Arc::new(Costs::seen_from(home, &nodes, &upkeep));
        Ok(Client(Arc::new(Parts { costs, home: Some(home.clone()), ..self.0.as_ref().clone() })))
    }

    /// The region that this client is in, if it was told.
    pub fn home(&self) -> Option<&Region> {
        self.0.home.as_ref()
    }

    /// The same client, which reads and writes as if these regions were gone: nothing is asked of their nodes. What was opened
    /// before goes on as it was.
    pub async fn avoiding(&self, regions: &[Region]) -> Result<Client> {
        let nodes = self.topology().await?.nodes;
        if let Some(unknown) = regions.iter().find(|region| !nodes.iter().any(|node| node.region == **region))
        {
            return Err(no_such_region(unknown, &nodes));
        }
        let avoided = nodes.iter().filter(|node| regions.contains(&node.region)).map(|node| node.id);
        Ok(self.avoiding_nodes(avoided.collect()))
    }

    /// The same for single nodes.
    #[must_use]
    pub fn avoiding_nodes(&self, avoided: BTreeSet<NodeId>) -> Client {
        let costs = Arc::new(self.0.costs.avoiding(avoided.clone()));
        let shards = Arc::new(Avoid { inner: self.0.shards.clone(), nodes: avoided });
        Client(Arc::new(Parts { costs, shards, ..self.0.as_ref().clone() }))
    }

    /// The same client, which sends and receives no more than this.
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

    /// The same client, which says here what is worth knowing of answers, such as that a snapshot cannot be read. What was
    /// opened before goes on as it was.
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

    /// The seams it works through.
    pub fn host(&self) -> &Host {
        &self.0.host
    }

    /// The whole picture of the cluster.
    pub async fn status(&self) -> Result<ClusterStatus> {
        self.0.api.status().await
    }

    /// The same with its details.
    pub async fn detailed_status(&self) -> Result<(ClusterStatus, StatusDetails)> {
        self.0.api.detailed_status().await
    }

    /// The scheme that new packs with this policy get, on today's nodes and at today's feature level.
    pub async fn scheme_for(&self, policy: &Policy) -> Result<Scheme> {
        let nodes = self.topology().await?.nodes;
        compile_at(self.0.api.feature_level(), policy, &nodes).map_err(|e| Error::Policy(e.to_string()))
    }

    /// Who exists.
    pub async fn topology(&self) -> Result<Topology> {
        self.0.api.topology().await
    }

    /// Has every node that is not gone re-read all its shards, and waits.
    pub async fn scrub(&self) -> Result<ScrubResult> {
        let direct = self.0.direct.as_ref();
        let direct = direct.ok_or_else(|| Error::Invalid("this cluster cannot be asked to scrub".into()))?;
        let nodes = self.topology().await?.nodes;
        let asked: Vec<_> = nodes.iter().filter(|n| n.state.answers()).map(|n| n.id).collect();
        Ok(scrub::scrub(&direct.peers, &asked).await)
    }

    /// How far each of these nodes is with re-reading its shards by itself, or why it does not say.
    pub async fn scrub_standing(
        &self,
        nodes: &[NodeId],
    ) -> Result<BTreeMap<NodeId, std::result::Result<ScrubStatusReply, String>>> {
        let direct = self.0.direct.as_ref();
        let direct = direct.ok_or_else(|| Error::Invalid("this cluster cannot be asked".into()))?;
        // From the topology the addresses are learnt.
        self.topology().await?;
        Ok(scrub::standing(&direct.peers, nodes).await)
    }

    /// To look at the topology and to change it.
    pub fn operator(&self) -> Result<&Operator> {
        let direct = self.0.direct.as_ref().map(|direct| direct.operator.as_ref());
        direct.ok_or_else(|| Error::Invalid("the topology of this cluster cannot be changed".into()))
    }

    /// Has the leader export the whole catalogue now, and waits.
    pub async fn export_catalogue(&self) -> Result<farshore_proto::wire::ExportCatalogueReply> {
        let direct = self.0.direct.as_ref();
        let direct = direct.ok_or_else(|| Error::Invalid("this cluster cannot be asked to export".into()))?;
        // From the topology the addresses are learnt.
        self.topology().await?;
        export::export(&direct.peers, &self.status().await?).await
    }

    /// Creates a repository. Refused if this cluster cannot meet the policy; the reason names the nearest it can.
    pub async fn create_repository(
        &self,
        name: &str,
        policy: Policy,
        passphrase: &str,
        kdf: KdfParams,
    ) -> Result<Repository> {
        self.create_repository_as(name, policy, passphrase, kdf, RepoConfig::default()).await
    }

    /// Creates a repository with settings of its own.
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

    /// Creates a repository with any kind of key. `for_old` gives a passphrase the form that clients of before feature level 5
    /// know, too.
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

    /// Opens a repository that was found.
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

/// An opened repository: one owner's backups, under keys that no node ever has. Cheap to clone.
///
/// [`Backup`](crate::Backup) and [`Restore`](crate::Restore) are the short ways to fill it and to read it.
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
    /// Its id.
    pub fn id(&self) -> RepoId {
        self.0.record.id
    }
    /// Its name.
    pub fn name(&self) -> &Name {
        &self.0.record.name
    }
    /// What must be survived, as it was when the repository was opened.
    pub fn policy(&self) -> Policy {
        self.0.record.policy
    }
    /// The cluster it lies in.
    pub fn client(&self) -> &Client {
        &self.0.client
    }
    /// The seams it works through.
    pub fn host(&self) -> &Host {
        self.0.client.host()
    }
    /// Its settings.
    pub fn config(&self) -> &RepoConfig {
        &self.0.config
    }
    /// Reads its trees.
    pub(crate) fn trees(&self) -> Arc<TreeReader> {
        self.0.trees.clone()
    }
    /// Reads its chunks.
    pub(crate) fn reader(&self) -> Arc<ChunkReader> {
        self.0.reader.clone()
    }
    /// The catalogue it is described in.
    pub(crate) fn catalogue(&self) -> &dyn CatalogueApi {
        self.0.client.0.api.as_ref()
    }
    /// Its keys as they are known now.
    pub(crate) fn repo_keys(&self) -> RepoKeys {
        self.0.ring.keys().clone()
    }
    /// The same, once they were asked for anew: what is sealed now is sealed in the newest epoch.
    pub(crate) async fn newest_keys(&self) -> Result<RepoKeys> {
        self.0.ring.present().await?;
        Ok(self.repo_keys())
    }
    fn keys_of(&self) -> &RepoKeys {
        self.0.ring.keys()
    }
    /// What reading has met since the repository was opened: bytes, bad shards, silent nodes.
    pub fn met(&self) -> Met {
        self.0.watch.met()
    }

    /// Its snapshots, oldest first. Those that cannot be read are passed over, which [`Client::telling`] hears.
    pub async fn snapshots(&self, filter: &Filter) -> Result<Vec<Snapshot>> {
        let listing = self.list(filter).await?;
        if let Some(text) = listing.notice() {
            self.0.client.0.notices.event(Event::Notice { text: &text });
        }
        Ok(listing.snapshots)
    }

    /// Its snapshots, also those that cannot be read.
    pub async fn list(&self, filter: &Filter) -> Result<Listing> {
        list::snapshots(self.catalogue(), &self.0.ring, filter).await
    }

    /// The snapshot a person means by `latest`, an id or the beginning of one, among those the filter admits. A path
    /// after a colon is returned beside it.
    pub async fn resolve(&self, spec: &[u8], filter: &Filter) -> Result<(Snapshot, Option<Vec<u8>>)> {
        let Spec { snapshot, path } = Spec::parse(spec);
        if snapshot == list::LATEST {
            return Ok((list::pick(&self.snapshots(filter).await?, &snapshot)?.clone(), path));
        }
        let api = self.0.client.0.api.as_ref();
        Ok((self.0.ring.with_keys(|| list::resolve(api, self.keys_of(), &snapshot, filter)).await?, path))
    }

    /// Lists what lies below a path of a snapshot, calling `each` for every entry.
    pub async fn ls(
        &self,
        snapshot: &Snapshot,
        path: &[u8],
        recursive: bool,
        each: &mut (dyn FnMut(ListedEntry) + Send),
    ) -> Result<()> {
        list::ls(self.0.trees.clone(), snapshot, path, recursive, each).await
    }

    /// Compares two directories of snapshots, calling `each` for every difference; see [`diff::diff`].
    pub async fn diff(
        &self,
        sides: (diff::Side<'_>, diff::Side<'_>),
        attributes: bool,
        each: &mut (dyn FnMut(diff::Difference) + Send),
    ) -> Result<diff::Totals> {
        diff::diff(self.0.trees.clone(), sides, attributes, each).await
    }

    /// Looks for paths in one snapshot after the other.
    pub fn finder(&self, wanted: find::Wanted) -> find::Finder {
        find::Finder::new(self.0.trees.clone(), wanted)
    }

    /// Snapshots in the trash.
    pub async fn trash(&self, filter: &Filter) -> Result<Listing> {
        list::trash(self.catalogue(), &self.0.ring, filter).await
    }

    /// What backups that did not end have left, which is in no other listing.
    pub async fn checkpoints(&self, filter: &Filter) -> Result<Listing> {
        list::checkpoints(self.catalogue(), &self.0.ring, filter).await
    }

    /// Moves snapshots to the trash, all or none: refused if a lock keeps one. `bypass` ignores locks in governance mode.
    /// Says how many were moved; those that are not there are passed over.
    pub async fn forget(&self, snapshots: &[SnapshotId], bypass: bool) -> Result<u32> {
        let change = |snapshots| RepoChange::Forget { snapshots, bypass };
        self.0.client.change_each(self.id(), snapshots, change).await
    }

    /// What a retention policy would forget among the snapshots the filter admits.
    pub async fn plan_forget(&self, keep: &Keep, filter: &Filter) -> Result<ForgetPlan> {
        let snapshots = self.snapshots(filter).await?;
        let (settings, now_ms) = self.settings().await?;
        retention::plan(self.keys_of(), keep, snapshots, &settings, now_ms)
    }

    /// Stores a policy that then runs by itself, on groups of host and paths; or takes it away.
    pub async fn store_policy(&self, keep: Option<&Keep>) -> Result<()> {
        let policy = keep.map(|keep| keep.hashed(self.keys_of()));
        if let Some(policy) = &policy {
            policy.check().map_err(|e| Error::Invalid(e.to_string()))?;
        }
        self.set_retention(policy.map(|policy| policy.to_string())).await
    }

    /// The policy that runs by itself, if there is one.
    pub async fn stored_policy(&self) -> Result<Option<farshore_core::retention::Policy>> {
        retention::stored(&self.settings().await?.0)
    }

    /// Takes snapshots out of the trash.
    pub async fn undelete(&self, snapshots: &[SnapshotId]) -> Result<u32> {
        let change = |snapshots| RepoChange::Undelete { snapshots };
        self.0.client.change_each(self.id(), snapshots, change).await
    }

    /// Removes snapshots from the trash for good; `early` also those whose time in it is not over.
    pub async fn purge(&self, snapshots: &[SnapshotId], early: bool) -> Result<u32> {
        let change = |snapshots| RepoChange::Purge { snapshots, early };
        self.0.client.change_each(self.id(), snapshots, change).await
    }

    /// Locks a snapshot or extends its lock. `bypass` allows to shorten one in governance mode.
    pub async fn lock_snapshot(&self, snapshot: SnapshotId, lock: Lock, bypass: bool) -> Result<()> {
        self.change(RepoChange::LockSnapshot { snapshot, lock, bypass }).await.map(drop)
    }

    /// Locks every snapshot from its commit on, or extends that. `bypass` allows to shorten or lift a lock in governance
    /// mode.
    pub async fn lock(&self, lock: Option<RepoLock>, bypass: bool) -> Result<()> {
        self.change(RepoChange::Lock { lock, bypass }).await.map(drop)
    }

    /// Sets how long forgotten snapshots stay in the trash, milliseconds; `None` for the default.
    pub async fn set_trash(&self, trash_ms: Option<u64>) -> Result<()> {
        self.change(RepoChange::SetTrash { trash_ms }).await.map(drop)
    }

    /// Sets the retention policy that runs by itself, in its readable form; `None` for none.
    pub async fn set_retention(&self, policy: Option<String>) -> Result<()> {
        self.change(RepoChange::SetRetention { policy }).await.map(drop)
    }

    /// Sets what must be survived; see [`Client::set_policy`].
    pub async fn set_policy(&self, policy: Policy) -> Result<Scheme> {
        self.0.client.set_policy(self.id(), policy).await
    }

    /// Notes that all data of a snapshot was read and found right just now.
    pub async fn mark_verified(&self, snapshot: SnapshotId) -> Result<()> {
        self.change(RepoChange::MarkVerified { snapshot }).await.map(drop)
    }

    /// What an operator has set, and catalogue time, Unix milliseconds.
    pub async fn settings(&self) -> Result<(RepoSettings, u64)> {
        self.0.client.0.api.settings(self.id()).await
    }

    /// What garbage there is; unless `dry_run`, what can be collected at once is collected first.
    pub async fn prune(&self, dry_run: bool) -> Result<GarbageReport> {
        self.0.client.prune(self.id(), dry_run).await
    }

    async fn change(&self, change: RepoChange) -> Result<u32> {
        self.0.client.0.api.change_repository(self.id(), change).await
    }

    /// Backs a tree up; [`Backup`](crate::Backup) says it in fewer words. Cancelling it leaves what a dropped
    /// [`Backup::run`](crate::Backup::run) leaves.
    #[tracing::instrument(name = "backup", skip_all, fields(repository = %self.name()))]
    pub async fn backup(
        &self,
        options: &backup::Options,
        source: Arc<dyn Source>,
        progress: Arc<dyn Progress>,
    ) -> Result<backup::Summary> {
        let parts = &self.0.client.0;
        // What must be survived may have changed since the repository was opened, more than once: packs coded for what was
        // asked for then would not be taken any more. And what is sealed from now on is sealed with the keys of now, only by
        // whose key is one of now.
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

    /// Restores a snapshot into a target; [`Restore`](crate::Restore) says it in fewer words.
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

    /// Compares what the options choose of a snapshot with what stands in `target`: whether the backup holds what is there.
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

    /// Finds what to dump; `path` lies below `root`.
    pub async fn dump(&self, snapshot: &Snapshot, root: Option<&[u8]>, path: &[u8]) -> Result<Dump> {
        let (reader, trees) = (self.0.reader.clone(), self.0.trees.clone());
        let context = dump::Context { reader, trees, compute: self.host().compute.clone() };
        Dump::open(context, snapshot, root, path).await
    }

    /// A tree of all its snapshots to look at.
    pub fn view(&self, options: view::Options) -> View {
        let (api, ring) = (self.0.client.0.api.clone(), self.0.ring.clone());
        View::new(api, ring, self.0.reader.clone(), self.0.trees.clone(), options)
    }

    /// Checks the repository; the report's verdict says whether all is well.
    pub async fn check(&self, options: check::Options, progress: &dyn Progress) -> Result<check::Report> {
        let parts = &self.0.client.0;
        let context = check::Context {
            host: parts.host.clone(),
            api: parts.api.clone(),
            shards: self.0.watch.clone(),
            ring: self.0.ring.clone(),
            trees: self.0.trees.clone(),
        };
        // Nothing is called damaged for want of the keys of now.
        context.ring.present().await?;
        check::run(&context, options, progress).await
    }
}
