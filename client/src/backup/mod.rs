//! The options and the results of a [`Backup`](crate::Backup).

// The backup pipeline: listing → scan → reuse → unchanged → read → patch → bundle → tree → dedup →
// seal → pack → upload → commit → departures → confirm. Start reading at `Run::flow`.
//
// Each stage is one file and one future. Bounded channels connect the stages and provide
// backpressure, and the first error cancels them all. A stage waits only for a later stage or for
// memory that later stages free, so the pipeline cannot deadlock. CPU work runs on `Compute`.
// Listing, reading, packing and uploading have tasks of their own, and the other stages share one.
//
// Memory use does not grow with the source or the repository. It is the sum of the limits below,
// two or three data packs and a tree pack. A link with a high bandwidth-delay product gets more, and
// so do more processors (`Budget`).

mod announcer;
mod blocks;
mod bundle;
pub mod checkpoint;
pub mod chunker;
mod cluster_view;
pub mod commit;
mod confirm;
mod context;
mod coverage;
mod cutter;
pub mod dedup;
mod departures;
pub(crate) mod disks;
mod encryption;
mod git_index;
mod gitignore;
mod growth;
pub mod hardlinks;
mod ignores;
pub mod incomplete;
mod label;
mod large_file;
pub mod lease;
pub(crate) mod listing;
pub mod live;
mod lookups;
pub mod options;
pub mod pack;
pub mod parent;
mod parity;
mod patch;
pub mod prefetch;
pub mod read;
mod read_back;
pub(crate) mod replay;
pub mod report;
mod reuse;
pub mod rules;
pub mod scan;
pub mod seal;
mod store;
mod stragglers;
pub mod tracker;
pub mod tree;
pub mod tree_cache;
pub mod unchanged;
pub mod upload;
mod upload_progress;
mod verify;

#[cfg(test)]
mod tests;

use crate::api::{CatalogueApi, SnapshotCommitted, Topology, await_confirmation};
pub use crate::backup::incomplete::IncompletePath;
use crate::budget::Budget;
use crate::cache::{Cache, IndexStore};
use crate::error::{Error, Result};
use crate::files::Source;
use crate::format::path_list::{summarize, summary_root};
use crate::format::scope::{Origin, Scope};
use crate::format::snapshot::{ACCEPTED_TAG, COLLAPSED_TAG};
use crate::format::tree::{are_equal, is_same_node};
use crate::format::{ChunkSource, SnapshotInfo, UnreadablePath};
pub use crate::pattern::{BadPattern, Case, Pattern, PatternList};
use crate::progress::Event;
use crate::spawn::spawned;
use crate::system::System;
use crate::walk::entry_at;
use announcer::Announcer;
use bundle::{Bundle, ParentFiles, SparseBundles};
use checkpoint::Checkpoints;
use chunker::Chunker;
pub use context::Context;
pub use departures::{Departed, OpenQuestion};
use departures::{Departures, Predecessors};
use disks::Disks;
pub use farshore_core::catalogue::SnapshotKind;
use farshore_core::catalogue::{Revision, SnapshotRecord};
use farshore_core::erasure::Scheme;
use farshore_core::health::NodeHealth;
use farshore_core::host::random;
use farshore_core::id::{ChunkId, SessionId, SnapshotId};
use farshore_core::limits::{BACKUP_RESUMPTIONS, SESSION_LEASE_MS};
use farshore_core::os;
use farshore_core::retention::lineage::Lineage;
use farshore_core::retention::result::UNCONFIRMED_TAG;
use farshore_core::retention::{BackupResult, ENCRYPTED_TAG, Question};
use farshore_core::stripe::Coding;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use hardlinks::HardLinks;
use incomplete::IncompletePaths;
pub(crate) use label::{label_tags, record};
use lease::Lease;
use listing::Pages;
pub(crate) use options::JobRun;
pub use options::{Options, Parent, Summary};
pub use parent::Trust;
use parent::{ParentChoice, ParentSnapshot};
use patch::{IndexCache, Patch};
use prefetch::Opener;
use read::{Piece, Read};
pub use report::Gaps;
use report::Report;
use reuse::Reuse;
pub use rules::{Exclude, Marker, Rules};
use scan::{Comparison, Step};
use std::collections::BTreeSet;
use std::sync::{Arc, LazyLock, Mutex};
use tokio::sync::{Semaphore, SetOnce, mpsc};
use tokio::time::Instant;
use tracker::ChunkTracker;
use tree::Tree;
use tree_cache::TreeCacheWriter;
use unchanged::KeepUnchanged;

/// Memory budget for plaintext chunks between reading and sealing, beyond what the sealing jobs hold.
const DATA_BUDGET_BYTES_WAITING: usize = 4 << 20;
/// The whole budget on two processors.
const DATA_BUDGET_BYTES_MIN: usize = DATA_BUDGET_BYTES_WAITING + Budget::LEAST.plaintext_bytes();
/// Most that the budget grows to.
const DATA_BUDGET_BYTES_MAX: usize = 64 << 20;
/// Added for each millisecond of round trip, during which chunks wait for their lookup.
const DATA_BUDGET_BYTES_PER_MS: usize = 128 << 10;
/// Memory budget for tree chunks between the tree stage and sealing. A shared budget would
/// deadlock: data chunks queued before the tree stage could hold all of it, and only that stage can
/// drain them.
const TREE_BUDGET_BYTES: usize = 8 << 20;
/// Packs being encoded and uploaded on a short link. With a 4+2 scheme each takes about 1.5 times
/// its size.
const PACKS_IN_FLIGHT: usize = 2;
/// Capacity of the channels for steps and pieces, which are small.
const STEPS_WAITING: usize = 512;
/// Capacity of the channels for chunks. The memory budget bounds their bytes.
const CHUNKS_WAITING: usize = 2_048;
/// Attempts at a backup whose session expires or whose chunks are deleted while it runs.
const ATTEMPTS: usize = 3;

const _: () = assert!(DATA_BUDGET_BYTES_MIN >= farshore_core::limits::CHUNK_BYTES_MAX);
const _: () = assert!(TREE_BUDGET_BYTES >= farshore_core::limits::CHUNK_BYTES_MAX);

/// Runs a backup. Unreadable paths do not fail it; the summary lists them. If the session expires
/// or chunks are deleted meanwhile, the backup restarts without uploading stored data again.
///
/// Success means that the snapshot can be restored now. If data that it reuses is unreadable, the
/// snapshot stays saved and an error is returned.
pub async fn run(ctx: &Context, options: &Options) -> Result<Summary> {
    run_with(ctx, options, Extras::default(), Started::default()).await
}

/// The inputs that only some kinds of backup have.
#[derive(Clone, Copy, Default)]
pub(crate) struct Extras<'a> {
    /// The snapshot counts by this date, which needs an administrator.
    pub date_ms: Option<u64>,
    /// These are read in place of the source.
    pub disks: Option<&'a Disks<'a>>,
    /// See [`Backup::force`](crate::Backup::force).
    pub force: bool,
    /// See [`Backup::expect_absent`](crate::Backup::expect_absent).
    pub expected_absent: &'a [String],
    /// Collects what makes the snapshot incomplete.
    pub incomplete: Option<&'a Arc<IncompletePaths>>,
    /// See [`Backup::attach`](crate::Backup::attach).
    pub attachment: Option<&'a [u8]>,
    /// The machine and the job.
    pub origin: Option<&'a Origin>,
    /// What a job's agent adds.
    pub job_run: Option<&'a JobRun>,
    /// The source has a flaw that no path shows.
    pub is_incomplete: bool,
    /// See [`Backup::accept`](crate::Backup::accept).
    pub accepted: &'a [Pattern],
    /// See [`Backup::command`](crate::Backup::command).
    pub command: &'a [u8],
    /// The paths of which only the name is saved. They are gaps.
    pub without_data: &'a [UnreadablePath],
    /// The system whose files are the source.
    pub system: Option<&'a System>,
    /// The scope of the snapshot that is being copied.
    pub copied: Option<&'a Scope>,
    /// The block hashes of files that change, if the repository has patches.
    pub indexes: Option<&'a Arc<dyn IndexStore>>,
    /// Nothing is sealed before this is set, because the keys may still change.
    pub keys_confirmed: Option<&'a SetOnce<()>>,
}

/// What the caller has done ahead for the first attempt.
#[derive(Default)]
pub(crate) struct Started {
    pub pages: Option<Pages>,
    pub topology: Option<Topology>,
}

/// The options with a local cache left out. It changes with every run, and holds nothing that the
/// repository lacks.
pub(crate) fn without_cache(options: &Options, cache: Option<&Cache>) -> Options {
    let mut options = options.clone();
    let cached = cache.into_iter().flat_map(Cache::own_dirs);
    options.rules.exclude.extend(cached.map(|dir| Exclude::exactly(&os::stored_path(&dir))));
    options
}

/// The paths to scan.
fn targets<'a>(source: &dyn Source, options: &'a Options) -> &'a [Vec<u8>] {
    static ROOT: LazyLock<[Vec<u8>; 1]> = LazyLock::new(|| [b"/".to_vec()]);
    if source.is_snapshot() { &*ROOT } else { &options.paths }
}

/// Fetches the topology, and measures the round trip with it.
pub(crate) async fn timed_topology(catalogue: &dyn CatalogueApi, health: &NodeHealth) -> Result<Topology> {
    let asked = Instant::now();
    catalogue.topology().await.inspect(|_| health.link().record_round_trip(asked.elapsed()))
}

/// It is boxed, so that the pipeline is compiled once, and with this crate's optimisation.
#[inline(never)]
pub(crate) fn run_with<'a>(
    ctx: &'a Context,
    options: &'a Options,
    extras: Extras<'a>,
    started: Started,
) -> BoxFuture<'a, Result<Summary>> {
    Box::pin(run_attempts(ctx, options, extras, started))
}

async fn run_attempts(
    ctx: &Context,
    asked: &Options,
    extras: Extras<'_>,
    mut started: Started,
) -> Result<Summary> {
    let targets = targets(&*ctx.source, asked);
    let summarized = summarize(&asked.paths).map(|summary| Options { paths: vec![summary], ..asked.clone() });
    let options = summarized.as_ref().unwrap_or(asked);
    check(ctx, options)?;
    let _outages = ctx.catalogue.outlast_outages();
    let mut attempts = 1..ATTEMPTS;
    let mut resumptions = 0..BACKUP_RESUMPTIONS;
    loop {
        let began_ms = ctx.host.clock.now_ms();
        let Started { pages, topology } = std::mem::take(&mut started);
        let list = || extras.disks.is_none().then(|| Pages::start(&ctx.host, ctx.source.clone(), asked));
        let started = Started { pages: pages.or_else(list), topology };
        let error = match attempt(ctx, options, targets, extras, started).await {
            Err(error @ (Error::SessionEnded(_) | Error::ChunksGone(_))) => error,
            done => return done,
        };
        let has_expired = matches!(error, Error::SessionEnded(_))
            && ctx.host.clock.now_ms().abs_diff(began_ms) >= SESSION_LEASE_MS;
        let left = if has_expired { &mut resumptions } else { &mut attempts };
        // A stream can be read only once.
        if ctx.source.is_stream() || left.next().is_none() {
            return Err(error);
        }
        tracing::warn!(%error, "restarting the backup");
    }
}

/// Rejects options that would otherwise fail only after the upload, or silently save nothing.
fn check(ctx: &Context, options: &Options) -> Result<()> {
    if options.paths.is_empty() {
        return Err(Error::Invalid("nothing to back up: name at least one path".into()));
    }
    if ctx.source.is_stream() && options.paths.iter().any(|path| path == b"/") {
        return Err(Error::Invalid(
            "nothing would be read, since / is a directory: give another --stdin-filename".into(),
        ));
    }
    let mut info = checkpoint::describe(options, 0);
    // Reserve space for the statistics and parent ids that are added at the end.
    info.unreadable.push(UnreadablePath { path: vec![0; 1 << 10], why: String::new() });
    info.seal(&ctx.keys, &SnapshotId([0; 32]), &*ctx.host.entropy).map(drop)
}

async fn attempt(
    ctx: &Context,
    options: &Options,
    targets: &[Vec<u8>],
    extras: Extras<'_>,
    started: Started,
) -> Result<Summary> {
    let group = ctx.keys.group(&options.host_name, &options.paths);
    let open = async {
        let topology = match started.topology {
            Some(topology) => topology,
            None => timed_topology(&*ctx.catalogue, &ctx.health).await?,
        };
        Run::open(ctx, options, targets, topology).await
    };
    let choose = parent::choose_as_of(ctx, options, group, extras.date_ms.unwrap_or(u64::MAX));
    let ((mut run, lease), parent) = tokio::try_join!(open, choose.map(Ok))?;
    run.keys_confirmed = extras.keys_confirmed;
    run.indexes = parent.as_ref().ok().and_then(|choice| IndexCache::new(ctx, options, extras, choice));
    let report = Arc::get_mut(&mut run.report).expect("no stage has started");
    extras.incomplete.into_iter().for_each(|paths| report.collect_into(paths));
    let done = async { run.snapshot(group, parent?, extras, started.pages).await }.await;
    let confirm = async {
        let mut summary = done?;
        // The parent stands for a snapshot that was skipped as unchanged.
        if let Some(id) = summary.snapshot.or(summary.info.parent)
            && !options.dry_run
        {
            let degraded = confirm::restorable(&run, id, extras.expected_absent).await?;
            summary.under_target = summary.under_target.max(degraded);
        }
        Ok(summary)
    };
    tokio::join!(lease.close(), confirm).1
}

/// One attempt at a backup.
struct Run<'a> {
    ctx: &'a Context,
    /// Its paths are those that the snapshot records.
    options: &'a Options,
    /// The paths to scan.
    targets: &'a [Vec<u8>],
    topology: Topology,
    coding: Arc<Mutex<Coding>>,
    session: SessionId,
    report: Arc<Report>,
    /// See [`Extras::keys_confirmed`].
    keys_confirmed: Option<&'a SetOnce<()>>,
    /// `None` if every chunk is stored whole.
    indexes: Option<IndexCache<'a>>,
}

impl<'a> Run<'a> {
    /// Opens a session. The caller must close its lease.
    async fn open(
        ctx: &'a Context,
        options: &'a Options,
        targets: &'a [Vec<u8>],
        topology: Topology,
    ) -> Result<(Self, Lease)> {
        let scheme = cluster_view::full_scheme(&ctx.repo.policy, &topology.nodes)?;
        let lease = Lease::open_for(
            ctx.source.is_stream(),
            &ctx.catalogue,
            ctx.host.entropy.as_ref(),
            ctx.repo.id,
            topology.applied,
        )
        .await?;
        let session = lease.id();
        let coding = Coding { cluster: topology.cluster, repo: ctx.repo.id, session: Some(session), scheme };
        let report =
            Report::new(ctx.progress.clone(), options).for_targets(targets, ctx.source.is_snapshot());
        let run = Run {
            ctx,
            options,
            targets,
            topology,
            coding: Arc::new(Mutex::new(coding)),
            session,
            keys_confirmed: None,
            indexes: None,
            report: Arc::new(report),
        };
        Ok((run, lease))
    }

    async fn snapshot(
        &self,
        group: [u8; 16],
        parent: ParentChoice,
        extras: Extras<'_>,
        pages: Option<Pages>,
    ) -> Result<Summary> {
        let job_run = extras.job_run.cloned().unwrap_or_default();
        let mut scope = self.begin_scope(extras).await;
        let is_tracked = !self.is_copy(extras) && !self.options.dry_run;
        let predecessors = match is_tracked {
            true => Box::pin(Predecessors::load(self, &scope, &parent, &job_run)).await?,
            false => Predecessors::default(),
        };
        let ParentChoice { base, checkpoints: earlier, .. } = parent;
        for UnreadablePath { path, why } in extras.without_data {
            self.report.unreadable(path, &std::io::Error::other(why.clone()));
        }
        let tracker = ChunkTracker::new(extras.force);
        let scan_start_ms =
            pages.as_ref().map_or_else(|| self.ctx.host.clock.now_ms(), |pages| pages.began_ms);
        // A write just after a file system snapshot must count as racy.
        let scan_start_ms = extras.system.and_then(|system| system.frozen_ms).unwrap_or(scan_start_ms);
        let checkpoints = Checkpoints::new(self.ctx, self.session, group, self.options);
        let mut list = self.begin_tree_cache().await;
        let flow = async {
            let Some(disks) = extras.disks else {
                let pages = pages.expect("a source without disks is listed");
                return self.flow(pages, base.as_ref(), &tracker, list.as_mut()).await;
            };
            // A full backup has no parent, but checks the bitmaps against the newest snapshot.
            let base = if base.is_some() { base.clone() } else { self.newest(group, None).await };
            Box::pin(self.save_disks(disks, base.as_ref(), &tracker, list.as_mut())).await
        };
        let root = checkpoints.during(std::pin::pin!(flow), &tracker, &self.report).await?;
        // Files vanish all the time. If a requested path vanished with them, report it: the
        // snapshot is incomplete.
        for path in self.report.take_shrunk_paths() {
            if let Err(error) = self.ctx.source.stat(&path).await {
                self.report.unreadable(&path, &error);
            }
        }
        if !self.is_copy(extras) {
            self.end_scope(&mut scope);
        }
        if let Some(system) = extras.system {
            system.verify(&self.ctx.host).await?;
            system.live().retain(|path| self.report.note_live(path));
            self.add_system(&mut scope, system, base.as_ref().map(|base| &base.scope));
        }
        if self.options.skip_if_unchanged && self.ctx.own_list.is_some() {
            self.report.event(Event::Notice {
                text: "saving a snapshot even if nothing changed: a put-only key cannot check that the previous one still exists",
            });
        }
        let trees = self.new_trees(list.as_mut()).await;
        let (described, degraded_packs) = self.describe(root, base.as_ref(), scan_start_ms);
        let mut info = described.clone();
        let mut departures =
            Departures::new(self, (&described, &scope), &job_run, trees.clone(), list.as_mut());
        Box::pin(departures.check_questions(&predecessors)).await?;
        let has_flaw = extras.is_incomplete || extras.system.is_some_and(|system| !system.live().is_empty());
        mark_incomplete(&mut info, has_flaw || !departures.departed.questions.is_empty());
        let unchanged = match &base {
            // A put-only key cannot check that its last snapshot still exists.
            Some(base) if self.options.skip_if_unchanged && self.ctx.own_list.is_none() => {
                base.info.result() == info.result()
                    && (!is_tracked || base.can_stand_for(&scope))
                    && self.is_unchanged(base, trees, root).await
            }
            _ => {
                drop(trees);
                false
            }
        };
        let mut summary = Summary {
            snapshot: None,
            info: described.clone(),
            committed_ms: 0,
            scheme: self.scheme(),
            degraded_packs,
            under_target: 0,
            departed: Departed::default(),
        };
        if self.options.dry_run || unchanged {
            checkpoints.give_up().await;
            return Ok(Summary { info, departed: departures.departed, ..summary });
        }
        let id = SnapshotId(random(&*self.ctx.host.entropy));
        let added_bytes = if earlier.is_empty() { Some(info.stats.data_added) } else { None };
        let clean = self.looks_encrypted(group, base, root, added_bytes).await;
        Box::pin(departures.secure(&predecessors, clean.as_ref())).await?;
        mark_incomplete(&mut info, !departures.departed.questions.is_empty());
        info.tags.extend(clean.map(|_| ENCRYPTED_TAG.into()));
        info.tags.extend(departures.raised.contains(&Question::Collapsed).then(|| COLLAPSED_TAG.into()));
        let lineage = match is_tracked {
            true => departures.lineage(),
            // Nothing compares a copy, so only the gaps of an earlier release hold other snapshots.
            false => Lineage { is_compared: scope.fillers.is_empty(), ..Lineage::default() },
        };
        let unsettled;
        (summary.departed, unsettled) = departures.finish();
        if is_tracked {
            scope.questions = Some(unsettled);
        }
        let revision = extras.date_ms.map(|date_ms| Revision::Dated { date_ms, forget: None });
        let mut labelled = info.clone();
        labelled.tags.extend(job_run.will_report.then(|| UNCONFIRMED_TAG.into()));
        let record = record(self.ctx, id, &labelled, extras.attachment, &scope, lineage)?;
        let committed = self.commit(record, &tracker, checkpoints.last(), revision).await?;
        checkpoints.clear(&earlier).await;
        if let Some(indexes) = &self.indexes {
            indexes.publish().await;
        }
        if let Some(list) = list {
            self.report_cache_error(list.finish_with(&id, &info, &scope).await);
        }
        let SnapshotCommitted { committed_ms, under_target } = committed;
        Ok(Summary { snapshot: Some(id), info, committed_ms, scheme: self.scheme(), under_target, ..summary })
    }

    /// Reads the tree that this run has stored.
    async fn new_trees(&self, list: Option<&mut TreeCacheWriter>) -> Arc<dyn ChunkSource> {
        match list {
            Some(list) => list.trees().await.unwrap_or(self.ctx.chunks.clone()),
            None => self.ctx.chunks.clone(),
        }
    }

    fn scheme(&self) -> Scheme {
        self.coding.lock().expect("lock poisoned").scheme
    }

    /// Starts writing the tree cache for the next backup, if the key is put-only.
    async fn begin_tree_cache(&self) -> Option<TreeCacheWriter> {
        if self.options.dry_run {
            return None;
        }
        let own_list = self.ctx.own_list.as_ref()?;
        let begun = own_list.begin().await;
        begun.map_err(|e| self.report_cache_error(Err(Error::local("write it", e)))).ok().flatten()
    }

    fn report_cache_error(&self, written: Result<()>) {
        if let Err(error) = written {
            let text = format!(
                "the tree cache was not saved, so the next backup may read unchanged files again: {error}"
            );
            self.report.event(Event::Notice { text: &text });
        }
    }

    /// Connects and runs the stages. Returns the root directory's top tree node once every chunk
    /// has an ordinal.
    async fn flow(
        &self,
        pages: Pages,
        base: Option<&ParentSnapshot>,
        tracker: &ChunkTracker,
        list: Option<&mut TreeCacheWriter>,
    ) -> Result<ChunkId> {
        let (steps_in, steps) = mpsc::channel(STEPS_WAITING);
        let parent = ParentFiles::new(self.ctx, base.map(|base| &base.info));
        let scan = self.scan(pages, base, &parent, tracker, steps_in);
        Ok(tokio::try_join!(scan, self.save(steps, &parent, tracker, list))?.1)
    }

    /// Runs the stages that compare the source with the parent.
    async fn scan(
        &self,
        pages: Pages,
        base: Option<&ParentSnapshot>,
        parent: &ParentFiles<'_>,
        tracker: &ChunkTracker,
        out: mpsc::Sender<Step>,
    ) -> Result<()> {
        let Run { ctx, options, report, session, .. } = self;
        let (scanned_in, scanned) = mpsc::channel(1);
        let (sifted_in, sifted) = mpsc::channel(1);
        let source = &*ctx.source;
        let chunks = ctx.chunks.clone();
        let scan = Comparison { source, chunks, base, trust: options.trust, image: options.image, report };
        tokio::try_join!(
            scan.run(self.targets, pages, scanned_in),
            SparseBundles::new(parent).run(scanned, sifted_in),
            Reuse { ctx, session: *session, tracker, report, parent, out }.run(sifted),
        )
        .map(drop)
    }

    /// Runs the stages after the scan.
    async fn save(
        &self,
        steps: mpsc::Receiver<Step>,
        parent: &ParentFiles<'_>,
        tracker: &ChunkTracker,
        list: Option<&mut TreeCacheWriter>,
    ) -> Result<ChunkId> {
        let Run { ctx, report, session, .. } = self;
        let repo = ctx.repo.id;
        let keys = &ctx.keys;
        let catalogue = &*ctx.catalogue;
        let room_bytes = data_budget(ctx);
        let room = Arc::new(Semaphore::new(room_bytes));
        let tree_budget = Arc::new(Semaphore::new(TREE_BUDGET_BYTES));
        let (kept_in, kept) = mpsc::channel(STEPS_WAITING);
        let (pieces_in, pieces) = mpsc::channel(STEPS_WAITING);
        let (chunks_in, chunks) = mpsc::channel(CHUNKS_WAITING);
        let keep =
            KeepUnchanged { catalogue, session: *session, repo, chunks: ctx.chunks.clone(), ledger: tracker };
        let (pieces_in, announcer, patch) = Patch::before(pieces_in, self, tracker, &chunks_in);
        let read = self.read(kept, room.clone(), pieces_in, announcer);
        let tree = Tree { keys: keys.clone(), room: tree_budget, report, list, out: chunks_in };
        let (_, _, _, root, _) = tokio::try_join!(
            keep.run(steps, kept_in),
            read,
            patch,
            self.build_tree(tree, pieces, parent, tracker),
            self.store(chunks, tracker, room, room_bytes),
        )?;
        // In a dry run, new chunks are never committed and stay pending.
        let pending = if self.options.dry_run { 0 } else { tracker.pending() };
        assert_eq!(pending, 0, "every chunk that was claimed is present or was committed");
        Ok(root)
    }

    /// Runs the read stage in a task of its own.
    async fn read(
        &self,
        steps: mpsc::Receiver<Step>,
        room: Arc<Semaphore>,
        out: mpsc::Sender<Piece>,
        announcer: Option<Announcer>,
    ) -> Result<()> {
        let Context { host, source, keys, config, .. } = self.ctx;
        let report = self.report.clone();
        let source = source.clone();
        let compute = host.compute.clone();
        let min = config.chunks.min as usize;
        let opener = Opener { source, compute, keys: keys.clone(), min };
        let chunker = if self.options.image { Chunker::even } else { Chunker::new };
        let chunker = chunker(keys.gear_table().into(), config.chunks);
        let twins = HardLinks::above(config.bundle_bytes);
        // The tree stage must not see its input end before this stage's error is known.
        let _open = out.clone();
        spawned(async move {
            Read { opener, chunker, room, report: &report, out, twins, chunks: None }
                .run_announcing(steps, announcer)
                .await
        })
        .await
    }

    /// Runs the tree stage, after the bundle stage if the repository has bundles.
    async fn build_tree(
        &self,
        tree: Tree<'_>,
        pieces: mpsc::Receiver<Piece>,
        parent: &ParentFiles<'_>,
        tracker: &ChunkTracker,
    ) -> Result<ChunkId> {
        let Context { catalogue, keys, config, .. } = self.ctx;
        if config.bundle_bytes == 0 {
            return tree.run(pieces).await;
        }
        let (items_in, items) = mpsc::channel(STEPS_WAITING);
        let bundle = Bundle {
            catalogue: &**catalogue,
            session: self.session,
            tracker,
            keys: keys.clone(),
            config: *config,
            parent,
            chunks: tree.out.clone(),
        };
        Ok(tokio::try_join!(bundle.run(pieces, items_in), tree.build(items))?.1)
    }

    /// Whether every requested path is unchanged since the parent. Ancestor directories are
    /// ignored, because their timestamps change with every sibling. Call it only once the new tree
    /// is stored. An unreadable entry counts as changed.
    async fn is_unchanged(&self, base: &ParentSnapshot, trees: Arc<dyn ChunkSource>, root: ChunkId) -> bool {
        let paths = |paths: &[Vec<u8>]| paths.iter().cloned().collect::<BTreeSet<_>>();
        if base.info.root == root {
            return true;
        }
        if paths(&base.info.paths) != paths(&self.options.paths) {
            return false;
        }
        for path in &self.options.paths {
            let path = summary_root(path).unwrap_or(path);
            let was = entry_at(&*self.ctx.chunks, base.info.root, path).await;
            let now = entry_at(&*trees, root, path).await;
            let (Ok(Some(was)), Ok(Some(now))) = (was, now) else { return false };
            // Only the contents of an image count: a device's mtime is the time of the backup.
            let is_same_image = self.options.image
                && is_same_node((&*self.ctx.chunks, &was.node), (&*trees, &now.node)).await.unwrap_or(false);
            if !is_same_image && !are_equal((&self.ctx.chunks, was), (&trees, now)).await.unwrap_or(false) {
                return false;
            }
        }
        true
    }

    fn describe(
        &self,
        root: ChunkId,
        base: Option<&ParentSnapshot>,
        scan_start_ms: u64,
    ) -> (SnapshotInfo, u64) {
        let (stats, unreadable, degraded) = self.report.close();
        let options = self.options;
        let scanned_ms = options.scanned_ms.unwrap_or((scan_start_ms, self.ctx.host.clock.now_ms()));
        let mut info = SnapshotInfo {
            time_ms: options.time_ms.unwrap_or(scan_start_ms),
            root,
            // Without a parent every byte was read, so the snapshot is full.
            kind: if base.is_some() { options.kind } else { SnapshotKind::Full },
            parent: base.map(|base| base.id),
            base: base.and_then(ParentSnapshot::full),
            scan_start_ms: scanned_ms.0,
            scan_end_ms: scanned_ms.1,
            stats,
            unreadable,
            ..checkpoint::describe(options, scan_start_ms)
        };
        info.tags.extend(self.report.accepts_all(&stats).then(|| ACCEPTED_TAG.into()));
        (info, degraded)
    }

    async fn commit(
        &self,
        record: SnapshotRecord,
        tracker: &ChunkTracker,
        replaces: Option<SnapshotId>,
        revision: Option<Revision>,
    ) -> Result<SnapshotCommitted> {
        let catalogue = &self.ctx.catalogue;
        let id = record.id;
        let record = &SnapshotRecord { live: tracker.take_live().encode(), ..record };
        let commit = |through: Arc<dyn CatalogueApi>| async move {
            match revision {
                None => through.commit_snapshot(self.session, record.clone(), replaces).await,
                Some(revision) => {
                    through.commit_revision(self.session, record.clone(), replaces, revision).await
                }
            }
        };
        let committed = commit(catalogue.clone()).await?;
        // A single node could acknowledge the commit without replicating it, so confirm it through
        // another node. The commit is idempotent.
        let Some(others) = catalogue.elsewhere() else { return Ok(committed) };
        match await_confirmation(commit(others)).await {
            Ok(again) => Ok(again.unwrap_or(committed)),
            // The commit is confirmed, but the stores have failed since the first export.
            Err(unexported @ Error::BelowFloor(_)) => Err(unexported),
            Err(denied) => Err(Error::Disputed { snapshot: id, why: denied.to_string() }),
        }
    }
}

fn mark_incomplete(info: &mut SnapshotInfo, is_incomplete: bool) {
    if is_incomplete && info.result() == BackupResult::Good {
        info.tags.extend(BackupResult::Incomplete.tag().map(String::from));
    }
}

/// The memory budget for plaintext chunks, in bytes.
fn data_budget(ctx: &Context) -> usize {
    let sealing = Budget::of(&*ctx.host.compute).plaintext_bytes();
    let waiting =
        (ctx.health.link().round_trip().as_millis() as usize).saturating_mul(DATA_BUDGET_BYTES_PER_MS);
    (DATA_BUDGET_BYTES_WAITING + sealing).saturating_add(waiting).min(DATA_BUDGET_BYTES_MAX)
}
