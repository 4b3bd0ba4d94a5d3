//! Does what the command, the agent and the leader do, with the shipped library on a cluster in memory.

use super::files::{Disks, SIZE_LIMIT};
use super::task::{IGNORE_FILE, Lists, MARKER, Setting, Task};
use farshore_client::backup::options::JobRun;
use farshore_client::backup::{Exclude, Marker, Options, Rules};
use farshore_client::builders::{BackupReport, MachinePlan};
use farshore_client::cache::Cache;
use farshore_client::client::{Access, NewKey};
use farshore_client::crypto::{KdfParams, Secret, SlotNote};
use farshore_client::format::Node;
use farshore_client::format::scope::{Installation, Origin};
use farshore_client::list::{Filter, ListedEntry};
use farshore_client::pattern::Case;
use farshore_client::progress::Silent;
use farshore_client::restore::Remark;
use farshore_client::retention::Keep;
use farshore_client::retention::plan::Selection;
use farshore_client::snapshot_index::Wanted;
use farshore_client::testing::{MemoryCluster, Planter, host};
use farshore_client::{Backup, Client, Repository, Snapshot, rewrite};
use farshore_core::catalogue::job_snapshots::{confirm, settle};
use farshore_core::host::{Host, WallClock};
use farshore_core::id::SnapshotId;
use farshore_core::retention::{Candidate, TagHash};
use farshore_core::retention_planner::Planner;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

pub const HOST: &str = "desk";
/// The inode and the version of each file.
pub type Contents = BTreeMap<String, (u64, u64)>;

#[derive(Default)]
struct Clock(AtomicU64);

impl WallClock for Clock {
    fn now_ms(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

pub struct Machine {
    pub repository: Repository,
    cluster: Arc<MemoryCluster>,
    put_only: Access,
    clock: Arc<Clock>,
    _cache: tempfile::TempDir,
}

fn exclude(name: Option<&str>) -> Vec<Exclude> {
    name.map(|name| Exclude::parse(name.as_bytes(), Case::Kept).unwrap()).into_iter().collect()
}

impl Machine {
    pub async fn new() -> Self {
        let cluster = Planter::new(1 << 20).await.cluster;
        let clock = Arc::new(Clock::default());
        let client =
            Client::from_parts(Host { clock: clock.clone(), ..host() }, cluster.clone(), cluster.clone());
        let repository = client.open_repository("r", "secret").await.unwrap();
        let secret = Secret::passphrase("put");
        let note = SlotNote { user: "me".into(), host: HOST.into(), created_ms: 1 };
        repository
            .add_put_only_key(&NewKey { secret: secret.clone(), kdf: KdfParams::CHEAPEST, note })
            .await
            .unwrap();
        let cache = tempfile::tempdir().unwrap();
        let client = client.with_cache(Cache::new(cache.path()));
        let put_only =
            client.unlock_as_allowed(client.find_repository("r").await.unwrap(), secret).await.unwrap();
        Machine { repository, cluster, put_only, clock, _cache: cache }
    }

    /// The cluster always has the true time.
    pub fn set_clocks(&self, true_ms: u64, own_ms: u64) {
        self.cluster.state().clock_ms = true_ms;
        self.clock.0.store(own_ms, Ordering::Relaxed);
    }

    fn prepare(backup: Backup, Task { job, is_listed, .. }: &Task) -> Backup {
        let mut origin = Origin::default();
        origin.installation.insert(Installation::default()).machine = HOST.into();
        origin.job = job.clone().map(|id| (id.clone(), id));
        origin.is_listed = *is_listed;
        backup.origin(origin).options(|options| {
            options.host_name = HOST.into();
            options.tags = job.iter().map(|id| format!("job-{id}")).collect();
        })
    }

    /// `None` if no source exists.
    pub async fn back_up(
        &self,
        task: &Task,
        disks: Disks,
        lists: &Lists,
        given_up: Option<SnapshotId>,
    ) -> Option<BackupReport> {
        let access =
            if task.is_put_only { self.put_only.clone() } else { Access::Whole(self.repository.clone()) };
        let mut run = JobRun { will_report: task.job.is_some(), given_up, ..Default::default() };
        let mut rules = Rules {
            exclude: exclude(task.exclude),
            larger_than: task.has(Setting::Size).then_some(SIZE_LIMIT),
            markers: Vec::from_iter(
                task.has(Setting::Marker).then(|| Marker { name: MARKER.into(), header: Vec::new() }),
            ),
            ignore_files: Vec::from_iter(task.has(Setting::Ignore).then(|| IGNORE_FILE.into())),
            one_file_system: task.has(Setting::OneFileSystem),
        };
        if task.has(Setting::ExcludeFile) {
            run.own_excludes = Some(rules.exclude.clone());
            run.exclude_files = vec![b"/excludes".into()];
            rules.exclude.extend(exclude(lists.excluded));
        }
        let backup = Self::prepare(Backup::with_access(&access, task.sources(lists)), task);
        let backup = backup.job_run(run).source(Arc::new(disks)).options(|options| options.rules = rules);
        match backup.run_with_report().await {
            Err(farshore_client::Error::Local { .. }) => None,
            saved => Some(saved.unwrap()),
        }
    }

    pub async fn dump(&self, tag: &str, text: String) -> SnapshotId {
        let backup = Self::prepare(
            Backup::of_stream(&self.repository, "stdin", std::io::Cursor::new(text)),
            &Task::default(),
        );
        backup.tag(tag).run().await.unwrap().snapshot.unwrap()
    }

    pub async fn import(&self, path: &str, disks: Disks, time_ms: u64) -> SnapshotId {
        let options = Options {
            paths: vec![path.into()],
            host_name: HOST.into(),
            time_ms: Some(time_ms),
            ..Options::default()
        };
        let imported =
            self.repository.backup_dated(time_ms, &options, Arc::new(disks), Arc::new(Silent)).await;
        imported.unwrap().snapshot.unwrap()
    }

    /// `None` if it has changed nothing, or would have left nothing.
    pub async fn rewrite(&self, id: SnapshotId, name: &str) -> Option<SnapshotId> {
        let options = rewrite::Options { exclude: exclude(Some(name)), forget: true, ..Default::default() };
        self.repository.rewrite(&self.snapshot(id).await, &options, Arc::new(Silent)).await.ok()?.snapshot
    }

    /// The end of a run. A killed one reports nothing, and its lease runs out.
    pub fn end_run(&self, job: &str, id: SnapshotId, has_succeeded: bool) {
        let mut state = self.cluster.state();
        let record = state.snapshots.get_mut(&(self.repository.id(), id)).unwrap();
        assert!(!has_succeeded || confirm(record, job));
        settle(record, &[], 0);
    }

    pub async fn apply_rules(&self, keep: &str, id: SnapshotId, has_failed: bool) {
        let keep = Keep { policy: keep.parse().unwrap(), ..Keep::default() };
        let mut selection = Selection::default();
        selection.series_of = Some(id);
        selection.filter.tags.extend(has_failed.then(|| vec!["farshore:failed".into()]));
        let index = self.repository.snapshot_index().await.unwrap();
        let plan = self.repository.plan_retention(&index, &keep, &selection).await.unwrap();
        self.repository.forget(&plan.removed(), false).await.unwrap();
    }

    /// What the leader does, which sees only labels.
    pub fn apply_policy(&self, policy: &str) {
        let dates = self.cluster.given_dates();
        let mut state = self.cluster.state();
        let candidates = state.snapshots.values().map(|row| Candidate {
            id: row.id,
            group: row.group,
            committed_ms: dates.get(&row.id).copied().unwrap_or(row.committed_ms),
            utc_offset_min: None,
            label_ms: row.label.time_ms,
            bytes: row.label.bytes,
            tags: row.label.tags.iter().copied().map(TagHash).collect(),
            partial: false,
            verified: false,
            locked_until_ms: None,
        });
        let leaving = Planner::of_labels(candidates.collect(), &[])
            .plan(&policy.parse().unwrap(), state.clock_ms)
            .leaving();
        state.snapshots.retain(|(_, id), _| !leaving.contains(id));
    }

    pub fn has(&self, id: SnapshotId) -> bool {
        self.cluster.state().snapshots.contains_key(&(self.repository.id(), id))
    }

    pub async fn snapshot(&self, id: SnapshotId) -> Snapshot {
        self.repository.resolve(id.to_string().as_bytes(), &Filter::default()).await.unwrap().0
    }

    pub async fn contents(&self, id: SnapshotId) -> Contents {
        contents(&self.repository, &self.snapshot(id).await).await
    }

    /// What `restore --all` gives: the files, the snapshots that supply them, and the remarks that are faults.
    pub async fn plan_restore(&self, before_ms: Option<u64>) -> (Contents, Vec<SnapshotId>, Vec<Remark>) {
        let mut wanted = Wanted::default();
        wanted.before_ms = before_ms;
        let index = self.repository.snapshot_index().await.unwrap();
        let plan = MachinePlan::new(&self.repository, index, wanted, Default::default()).await.unwrap();
        let files = match &plan.state.files {
            Some(files) => contents(&plan.repository(), files).await,
            None => Contents::new(),
        };
        let faults = plan.state.remarks.iter().filter(|remark| remark.is_fault()).cloned().collect();
        (files, plan.state.parts.iter().map(|part| part.snapshot.id).collect(), faults)
    }
}

async fn contents(repository: &Repository, snapshot: &Snapshot) -> Contents {
    let mut all = Contents::new();
    let mut each = |entry: ListedEntry| {
        if let Node::File { .. } = entry.node {
            all.insert(
                String::from_utf8(entry.path).unwrap(),
                (entry.meta.ino, entry.meta.mtime.secs as u64),
            );
        }
    };
    repository.ls(snapshot, b"/", true, &mut each).await.unwrap();
    all
}
