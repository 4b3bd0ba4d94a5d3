//! `Repository`: the operations on an unlocked repository. Key management is in `keys`.

use super::Client;
use crate::api::{CatalogueApi, Dates, GarbageReport};
use crate::bucket::BucketTarget;
use crate::cache::IndexStore;
use crate::crypto::{RepoKeys, Unlocked};
use crate::dump::{self, Dump};
use crate::error::{Error, Result};
use crate::fetch::{ChunkReader, TreeReader, Watch};
use crate::files::{Source, Target};
use crate::format::ChunkSource;
use crate::format::RepoConfig;
use crate::format::SnapshotInfo;
use crate::format::scope::Scope;
use crate::keyring::KeyRing;
use crate::list::{self, Filter, ListedEntry, Listing, Snapshot, Spec};
use crate::progress::{Event, Progress};
use crate::retention::plan::{Selection, plan_selection};
use crate::retention::{self, ForgetPlan, Keep, Reason};
use crate::select::Select;
use crate::snapshot_index::{Gaps, SnapshotIndex};
use crate::vfs::{self, View};
use crate::{backup, browse, check, diff, find, restore, versions};
use farshore_core::catalogue::{Lock, RepoChange, RepoLock, RepoRecord, RepoSettings, SnapshotRecord};
use farshore_core::erasure::Scheme;
use farshore_core::host::Host;
use farshore_core::id::{NodeId, RepoId, SnapshotId};
use farshore_core::mutant::{Mutant, mutant};
use farshore_core::os;
use farshore_core::policy::Policy;
use farshore_core::topology::Name;
use futures_util::FutureExt as _;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::SetOnce;

/// An unlocked repository: one owner's backups, encrypted with keys that no node has. Cheap to
/// clone.
///
/// The [`Backup`](crate::Backup) and [`Restore`](crate::Restore) builders are the easiest way to
/// write and read it.
#[derive(Clone)]
pub struct Repository(pub(super) Arc<Opened>);

#[derive(Clone)]
pub(super) struct Opened {
    client: Client,
    record: RepoRecord,
    pub(super) ring: Arc<KeyRing>,
    config: RepoConfig,
    pub(super) watch: Arc<Watch>,
    pub(super) reader: Arc<ChunkReader>,
    pub(super) trees: Arc<TreeReader>,
    /// Takes the place of `trees` for the parts of a machine.
    merged: Option<Arc<dyn ChunkSource>>,
}

impl Repository {
    pub(super) fn new(
        client: &Client,
        record: RepoRecord,
        unlocked: Unlocked,
        keys: RepoKeys,
        config: RepoConfig,
    ) -> Repository {
        let ring = KeyRing::new(client.0.api.clone(), record.name.clone(), keys, unlocked);
        Self::with_ring(client, record, Arc::new(ring), config)
    }

    fn with_ring(client: &Client, record: RepoRecord, ring: Arc<KeyRing>, config: RepoConfig) -> Repository {
        let parts = &client.0;
        let watch = Arc::new(Watch::new(parts.shards.clone()));
        let reader = ChunkReader::new(
            parts.host.clone(),
            parts.api.clone(),
            watch.clone(),
            ring.keys().clone(),
            parts.health.clone(),
        );
        let reader = Arc::new(
            reader
                .with_costs(parts.costs.clone())
                .with_rate_limiter(parts.down.clone())
                .with_key_ring(ring.clone())
                .with_layout_search(client.layout_search(&record, ring.clone())),
        );
        let trees = client.tree_reader(reader.clone());
        let client = client.clone();
        Repository(Arc::new(Opened { client, record, ring, config, watch, reader, trees, merged: None }))
    }

    /// Returns a handle that reads every tree chunk from the cluster, whatever was cached before.
    #[must_use]
    pub(crate) fn uncached(&self) -> Repository {
        let trees = Arc::new(TreeReader::new(self.reader()));
        Repository(Arc::new(Opened { trees, ..self.0.as_ref().clone() }))
    }

    pub(crate) fn with_trees(&self, merged: Arc<dyn ChunkSource>) -> Repository {
        Repository(Arc::new(Opened { merged: Some(merged), ..self.0.as_ref().clone() }))
    }

    pub(crate) fn restore_context(&self) -> restore::Context {
        restore::Context { reader: self.reader(), trees: self.0.merged.clone().unwrap_or(self.trees()) }
    }

    /// Returns a handle that sends no shard requests to these nodes, as if they were lost.
    #[must_use]
    pub fn avoiding_nodes(&self, avoided: BTreeSet<NodeId>) -> Repository {
        let Opened { client, record, ring, config, .. } = &*self.0;
        Self::with_ring(&client.avoiding_nodes(avoided), record.clone(), ring.clone(), *config)
    }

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
    /// Returns the chunking, packing and compression settings as of when the repository was opened.
    pub fn config(&self) -> &RepoConfig {
        &self.0.config
    }
    /// Opens the settings in a reloaded record, which may be newer than [`Self::config`].
    pub(super) fn settings_in(&self, record: &RepoRecord) -> Result<RepoConfig> {
        RepoConfig::open(self.keys_of(), &record.sealed_config)
    }
    /// Where a backup with this context keeps block hashes, if anywhere.
    pub(crate) fn indexes(&self, ctx: &backup::Context) -> Result<Option<Arc<dyn IndexStore>>> {
        Ok(self.0.client.indexes(self.id(), self.settings_in(&ctx.repo)?, None))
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
        self.0.ring.reload().await?;
        Ok(self.repo_keys())
    }
    pub(crate) fn keys_of(&self) -> &RepoKeys {
        self.0.ring.keys()
    }
    /// Returns read statistics since the repository was opened: bytes, bad shards and unreachable
    /// nodes.
    #[cfg(test)]
    pub(crate) fn read_stats(&self) -> crate::fetch::watch::ReadStats {
        self.0.watch.stats()
    }

    /// Lists the snapshots, oldest first. Unreadable ones are skipped and reported to
    /// [`Client::with_notices`].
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

    /// Like [`Self::snapshots`], with their machines and series.
    pub async fn snapshot_index(&self) -> Result<SnapshotIndex> {
        let mut index = SnapshotIndex::load(self.catalogue(), self.keys_of()).await?;
        // The keys may have been rotated since they were loaded.
        if !index.unreadable.is_empty() && self.0.ring.reload().await.is_ok() {
            index = SnapshotIndex::load(self.catalogue(), self.keys_of()).await?;
        }
        if let Some(text) = (Listing { unreadable: index.unreadable.clone(), ..Listing::default() }).notice()
        {
            self.0.client.0.notices.event(Event::Notice { text: &text });
        }
        Ok(index)
    }

    /// The attachment and the scope of a snapshot, which may have gone to the trash since it was listed.
    pub(crate) async fn appended_fields(&self, snapshot: &Snapshot) -> Result<(Option<Vec<u8>>, Scope)> {
        self.open_record(snapshot).await.map(|(_, attachment, scope)| (attachment, scope))
    }

    /// The same, with its record.
    pub(crate) async fn open_record(
        &self,
        snapshot: &Snapshot,
    ) -> Result<(SnapshotRecord, Option<Vec<u8>>, Scope)> {
        for is_trash in [false, true] {
            let listed = list::records(self.catalogue(), self.id(), is_trash).await?;
            if let Some((record, _)) = listed.into_iter().find(|(record, _)| record.id == snapshot.id) {
                let (_, attachment, scope) =
                    SnapshotInfo::open_with_scope(self.keys_of(), &record.id, &record.sealed)?;
                return Ok((record, attachment, scope));
            }
        }
        Err(Error::SnapshotMissing(snapshot.id.short()))
    }

    /// Returns the dates by which the snapshots that were listed before are ordered and retained.
    pub async fn dates(&self) -> Result<Dates> {
        self.catalogue().dates(self.id()).await
    }

    /// Resolves `latest`, an id or an id prefix among the snapshots that match the filter. Also
    /// returns the path after a colon, if any, which may be given as a bucket's URL.
    pub async fn resolve(&self, spec: &[u8], filter: &Filter) -> Result<(Snapshot, Option<Vec<u8>>)> {
        let Spec { snapshot, path } = Spec::parse(spec);
        let path = path.map(|path| crate::bucket::ObjectUrl::stored_path(&path).unwrap_or(path));
        if snapshot == list::LATEST {
            return Ok((self.latest_of(&self.snapshots(filter).await?)?.clone(), path));
        }
        let api = self.0.client.0.api.as_ref();
        Ok((self.0.ring.with_keys(|| list::resolve(api, self.keys_of(), &snapshot, filter)).await?, path))
    }

    /// Resolves `latest` among snapshots that are sorted oldest first, with a notice if it passes over newer ones.
    pub fn latest_of<'a>(&self, snapshots: &'a [Snapshot]) -> Result<&'a Snapshot> {
        let latest = list::pick(snapshots, list::LATEST)?;
        if let Some(newest) = snapshots.last().filter(|newest| newest.id != latest.id) {
            let text = &format!(
                "latest is snapshot {}, because the run of the newer {} has not succeeded",
                latest.id.short(),
                newest.id.short()
            );
            self.0.client.0.notices.event(Event::Notice { text });
        }
        Ok(latest)
    }

    /// Finds what is missing or torn in the part of a snapshot that `select` takes of the path `top`.
    pub(crate) async fn gaps(&self, snapshot: &Snapshot, top: &[u8], select: &Select) -> Result<Gaps> {
        let scope = match self.appended_fields(snapshot).await {
            Ok((_, scope)) => scope,
            Err(Error::SnapshotMissing(_)) => Scope::default(),
            Err(error) => return Err(error),
        };
        Gaps::find(&self.restore_context().trees, snapshot, scope, &os::normalize(top), select).boxed().await
    }

    /// Lists the entries below a path of a snapshot, calling `each` for every one.
    pub async fn ls(
        &self,
        snapshot: &Snapshot,
        path: &[u8],
        recursive: bool,
        each: &mut (dyn FnMut(ListedEntry) + Send),
    ) -> Result<()> {
        list::ls(self.restore_context().trees, snapshot, path, recursive, each).await
    }

    /// Returns the entry at a path of a snapshot, or `None` for the root, which has no entry.
    pub async fn entry(&self, snapshot: &Snapshot, path: &[u8]) -> Result<Option<ListedEntry>> {
        browse::entry(&*self.restore_context().trees, snapshot, path).await
    }

    /// Returns up to `limit` entries of a directory after the first `skip`, which are not read.
    pub async fn page(
        &self,
        snapshot: &Snapshot,
        path: &[u8],
        skip: u64,
        limit: usize,
    ) -> Result<browse::Page> {
        browse::page(self.0.trees.clone(), snapshot, path, skip, limit).await
    }

    /// Finds the distinct contents of an absolute path in the snapshots that match the filter.
    pub async fn versions(&self, path: &[u8], filter: &Filter) -> Result<versions::Versions> {
        versions::versions(self.0.trees.as_ref(), &self.snapshots(filter).await?, path).await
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

    /// Applies retention rules to the snapshots that match the filter, and returns what they decided. It removes
    /// nothing if they would keep no snapshot of a group, as with a mistyped tag.
    pub async fn apply_retention(&self, keep: &Keep, filter: &Filter) -> Result<ForgetPlan> {
        let plan = self.plan_forget(keep, filter).await?;
        plan.check()?;
        self.forget(&plan.removed(), keep.bypass).await?;
        Ok(plan)
    }

    /// Plans what a retention policy would forget among the snapshots that match the filter.
    pub async fn plan_forget(&self, keep: &Keep, filter: &Filter) -> Result<ForgetPlan> {
        self.plan_forget_series(keep, filter, &[]).await
    }
    /// Like [`Self::plan_forget`], but these [groups](Snapshot::group) form one series, as those of a job whose
    /// paths have changed. The last snapshot with a path that was dropped stays.
    async fn plan_forget_series(
        &self,
        keep: &Keep,
        filter: &Filter,
        series: &[[u8; 16]],
    ) -> Result<ForgetPlan> {
        let selection = Selection { filter: filter.clone(), groups: series.into(), ..Selection::default() };
        self.plan_retention(&self.snapshot_index().await?, keep, &selection).await
    }
    /// Like [`Self::plan_forget`], for any selection.
    pub async fn plan_retention(
        &self,
        index: &SnapshotIndex,
        keep: &Keep,
        selection: &Selection,
    ) -> Result<ForgetPlan> {
        let (settings, now_ms) = self.expiry_settings().await?;
        let mut selection = selection.clone();
        // A job's own retention knows the result of its run.
        if selection.series_of.is_none()
            && let Ok(operator) = self.client().operator()
        {
            selection.jobs.extend(operator.jobs(Some(self.id())).await?.into_iter().map(|known| known.job));
        }
        let mut plan = plan_selection(self.keys_of(), keep, index, &selection, &settings, now_ms)?;
        let mut stronger = self.stronger_than_successors(&plan.removed()).await?;
        for (_, verdict) in plan.groups.iter_mut().flat_map(|group| &mut group.rows) {
            verdict.reasons.extend(stronger.remove(&verdict.id).map(Reason::Stronger));
        }
        Ok(plan)
    }
    /// Returns those of the snapshots that survive a loss which their successors do not, as while a store
    /// is away. Each comes with such a provider or region. Retention and [`Self::purge`] keep them.
    pub async fn stronger_than_successors(
        &self,
        snapshots: &[SnapshotId],
    ) -> Result<BTreeMap<SnapshotId, String>> {
        self.catalogue().check_removal(self.id(), snapshots).await
    }

    /// Stores or removes the retention policy that the cluster applies automatically, grouped by
    /// host and paths.
    pub async fn store_policy(&self, keep: Option<&Keep>) -> Result<()> {
        let policy = keep.map(|keep| keep.hashed(self.keys_of()));
        if let Some(policy) = &policy {
            policy.check().map_err(|e| Error::Invalid(e.to_string()))?;
            self.label_streams().await?;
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

    /// Makes later backups store small files in bundles, and returns the new settings. The call is
    /// idempotent and cannot be undone: programs without bundles no longer open the repository.
    /// Put-only keys carry their own copy of the settings, which [`Self::rotate_keys`] renews.
    pub async fn enable_bundles(&self) -> Result<RepoConfig> {
        let enable = |config: &mut RepoConfig| {
            if config.bundle_bytes == 0 {
                config.bundle_bytes = RepoConfig::default().bundle_bytes;
            }
        };
        self.change_settings(enable).await
    }

    /// Records that all data of a snapshot has just been read and verified.
    pub async fn mark_verified(&self, snapshot: SnapshotId) -> Result<()> {
        self.change(RepoChange::MarkVerified { snapshot }).await.map(drop)
    }

    /// Returns the repository's settings and the catalogue time in Unix milliseconds.
    pub async fn settings(&self) -> Result<(RepoSettings, u64)> {
        self.0.client.0.api.settings(self.id()).await
    }

    /// Like [`Repository::settings`], with the time by which locks and snapshots expire. It leaves
    /// out unconfirmed jumps of the cluster's clock.
    pub async fn expiry_settings(&self) -> Result<(RepoSettings, u64)> {
        self.0.client.expiry_settings(self.id()).await
    }

    /// Reports the repository's garbage. Unless `dry_run`, first collects what can be collected
    /// now.
    pub async fn prune(&self, dry_run: bool) -> Result<GarbageReport> {
        self.0.client.prune(self.id(), dry_run).await
    }

    pub(super) async fn change(&self, change: RepoChange) -> Result<u32> {
        self.0.client.0.api.change_repository(self.id(), change).await
    }

    /// Runs a backup; [`Backup`](crate::Backup) is the simpler interface. Cancellation works as for
    /// [`Backup::run`](crate::Backup::run).
    pub async fn backup(
        &self,
        options: &backup::Options,
        source: Arc<dyn Source>,
        progress: Arc<dyn Progress>,
    ) -> Result<backup::Summary> {
        let (record, topology) = self.0.client.prepare_backup(self.name()).await?;
        let started = backup::Started { pages: None, topology: Some(topology) };
        self.backup_with(Default::default(), (record, started), options, source, progress).await
    }

    /// `record` must be recent. A second node confirms its keys while the backup starts.
    #[tracing::instrument(name = "backup", skip_all, fields(repository = %self.name()))]
    pub(crate) async fn backup_with(
        &self,
        extras: backup::Extras<'_>,
        (record, started): (RepoRecord, backup::Started),
        options: &backup::Options,
        source: Arc<dyn Source>,
        progress: Arc<dyn Progress>,
    ) -> Result<backup::Summary> {
        let parts = &self.0.client.0;
        let options = backup::without_cache(options, parts.cache.as_ref().filter(|_| !source.is_snapshot()));
        let record = if options.dry_run { record } else { self.with_patches(record).await? };
        self.0.ring.learn_from(&record)?;
        let context = self.context_with(record, source, progress)?;
        let confirmed = SetOnce::new();
        let confirm = async {
            // Hashing a passphrase may have delayed the first measurement of the round trip.
            let measure = backup::timed_topology(&*parts.api, &parts.health);
            tokio::join!(self.0.ring.reload(), measure).0.map(|_| confirmed.set(()))
        };
        let indexes = self.indexes(&context)?;
        let extras = backup::Extras { keys_confirmed: Some(&confirmed), indexes: indexes.as_ref(), ..extras };
        Ok(tokio::try_join!(biased; confirm, backup::run_with(&context, &options, extras, started))?.1)
    }

    /// Like [`Self::backup`], for a source from the past. The snapshot counts by `date_ms` if
    /// [`Dates::may_revise`] holds, and otherwise by its commit.
    #[tracing::instrument(name = "backup", skip_all, fields(repository = %self.name()))]
    pub async fn backup_dated(
        &self,
        date_ms: u64,
        options: &backup::Options,
        source: Arc<dyn Source>,
        progress: Arc<dyn Progress>,
    ) -> Result<backup::Summary> {
        self.backup_copy(date_ms, &Default::default(), options, source, progress).await
    }

    /// Like [`Self::backup_dated`], with the attachment and the scope of the original.
    pub(crate) async fn backup_copy(
        &self,
        date_ms: u64,
        (attachment, scope): &(Option<Vec<u8>>, Scope),
        options: &backup::Options,
        source: Arc<dyn Source>,
        progress: Arc<dyn Progress>,
    ) -> Result<backup::Summary> {
        let date_ms = self.dates().await?.may_revise.then_some(date_ms);
        let context = self.backup_context(source, progress).await?;
        let indexes = self.indexes(&context)?;
        let extras = backup::Extras {
            indexes: indexes.as_ref(),
            date_ms,
            copied: Some(scope),
            attachment: attachment.as_deref(),
            ..Default::default()
        };
        backup::run_with(&context, options, extras, Default::default()).await
    }

    pub(crate) async fn backup_context(
        &self,
        source: Arc<dyn Source>,
        progress: Arc<dyn Progress>,
    ) -> Result<backup::Context> {
        // Reload the record. The policy may have changed more than once since the repository was
        // opened, and packs encoded for an outdated one would be rejected. The reload also selects
        // the newest key epoch and fails if our key was removed.
        self.context_with(self.0.ring.reload().await?.0, source, progress)
    }

    fn context_with(
        &self,
        mut repo: RepoRecord,
        source: Arc<dyn Source>,
        progress: Arc<dyn Progress>,
    ) -> Result<backup::Context> {
        let parts = &self.0.client.0;
        if mutant(Mutant::StalePolicy) {
            repo.policy = self.policy();
        }
        Ok(backup::Context {
            host: parts.host.clone(),
            catalogue: parts.api.clone(),
            shards: self.0.watch.clone(),
            health: parts.health.clone(),
            config: self.settings_in(&repo)?,
            repo,
            keys: self.keys_of().clone(),
            chunks: self.0.trees.clone(),
            own_list: None,
            source,
            progress,
        })
    }

    /// Restores a snapshot into a target; [`Restore`](crate::Restore) is the simpler interface.
    pub async fn restore(
        &self,
        snapshot: &Snapshot,
        options: &restore::Options,
        target: &dyn Target,
        progress: &dyn Progress,
    ) -> Result<restore::Summary> {
        let context = self.restore_context();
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
        let context = self.restore_context();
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
        let context = self.restore_context();
        restore::compare::run(&context, snapshot, options, target, progress).await
    }

    /// Like [`Repository::restore`], into a bucket. After cancelling it, call
    /// [`BucketTarget::abort_upload`].
    pub(crate) async fn restore_to_bucket(
        &self,
        snapshot: &Snapshot,
        options: &restore::Options,
        target: &BucketTarget,
        progress: &dyn Progress,
    ) -> Result<restore::Summary> {
        let context = self.restore_context();
        target.restore(&context, snapshot, options, progress).boxed().await
    }

    /// Like [`Repository::verify`], for a bucket. It reads every object back.
    pub(crate) async fn verify_bucket(
        &self,
        snapshot: &Snapshot,
        options: &restore::Options,
        target: &BucketTarget,
        progress: &dyn Progress,
    ) -> Result<restore::Verified> {
        let context = self.restore_context();
        target.verify(&context, snapshot, options, progress).boxed().await
    }

    /// Prepares a dump of `path`, which is relative to `root`.
    pub async fn dump(&self, snapshot: &Snapshot, root: Option<&[u8]>, path: &[u8]) -> Result<Dump> {
        let reader = self.0.reader.clone();
        let trees = self.0.trees.clone();
        let context = dump::Context { reader, trees, compute: self.host().compute.clone() };
        let dump = Dump::open(context, snapshot, root, path).await?;
        let top = [root.unwrap_or_default(), path].join(&b'/');
        Ok(dump.with_gaps(self.gaps(snapshot, &top, &Select::default()).await?))
    }

    /// Returns a virtual file system over all snapshots.
    pub fn view(&self, options: vfs::Options) -> View {
        let api = self.0.client.0.api.clone();
        let ring = self.0.ring.clone();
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
            trees: self.uncached().trees(),
            reader: self.reader(),
        };
        // Reload the keys, so that data from a newer epoch is not reported as damaged.
        context.ring.reload().await?;
        check::run(&context, options, progress).await
    }
}
