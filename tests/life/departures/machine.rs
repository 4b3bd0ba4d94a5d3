//! Does what the command, the agent and the leader do, with the shipped library on a cluster in memory.

use super::disks::Disks;
use farshore_client::backup::options::JobRun;
use farshore_client::backup::{Exclude, Rules, Summary};
use farshore_client::cache::Cache;
use farshore_client::client::{Access, NewKey};
use farshore_client::crypto::{KdfParams, Secret, SlotNote};
use farshore_client::format::Node;
use farshore_client::format::scope::{Installation, Origin};
use farshore_client::list::{Filter, ListedEntry};
use farshore_client::pattern::Case;
use farshore_client::progress::Silent;
use farshore_client::retention::plan::Selection;
use farshore_client::retention::{Answer, Departure, Keep};
use farshore_client::testing::{MemoryCluster, Planter, host};
use farshore_client::{Backup, Client, Error, Repository, Snapshot, rewrite};
use farshore_core::catalogue::job_snapshots::{confirm, settle};
use farshore_core::host::{Host, WallClock};
use farshore_core::id::SnapshotId;
use farshore_core::retention::Candidate;
use farshore_core::retention_planner::Planner;
use farshore_core::units::DAY_MS;
use std::collections::BTreeMap;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

const HOST: &str = "desk";

/// The version and the size of each regular file.
pub type Contents = BTreeMap<String, (u64, u64)>;

/// A job, or a series of manual backups.
#[derive(Clone, Debug, Default)]
pub struct Task {
    pub job: Option<&'static str>,
    pub paths: Vec<&'static str>,
    pub rules: Rules,
    pub is_listed: bool,
    pub is_put_only: bool,
    pub skips_unchanged: bool,
    pub keep: &'static str,
    pub keep_deleted_days: Option<u64>,
}

pub fn exclude(name: &str) -> Vec<Exclude> {
    vec![Exclude::parse(name.as_bytes(), Case::Kept).unwrap()]
}

#[derive(Default)]
struct Clock(AtomicU64);

impl WallClock for Clock {
    fn now_ms(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

pub struct Machine {
    repository: Repository,
    cluster: Arc<MemoryCluster>,
    put_only: Access,
    clock: Arc<Clock>,
    home: tempfile::TempDir,
    /// What each snapshot has, read once.
    contents: BTreeMap<SnapshotId, Contents>,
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
        let key = NewKey { secret: secret.clone(), kdf: KdfParams::CHEAPEST, note };
        repository.add_put_only_key(&key).await.unwrap();
        let home = tempfile::tempdir().unwrap();
        let client = client.with_cache(Cache::new(home.path().join("cache")));
        let put_only =
            client.unlock_as_allowed(client.find_repository("r").await.unwrap(), secret).await.unwrap();
        Machine { repository, cluster, put_only, clock, home, contents: BTreeMap::new() }
    }

    /// The cluster always has the true time.
    pub fn set_clocks(&self, true_ms: u64, own_ms: u64) {
        self.cluster.state().clock_ms = true_ms;
        self.clock.0.store(own_ms, Ordering::Relaxed);
    }

    /// Copies the local lists, or else goes back to that copy.
    pub fn copy_or_restore_home(&self) {
        let [cache, copy] = ["cache", "copy"].map(|name| self.home.path().join(name));
        if copy.exists() {
            let _ = std::fs::remove_dir_all(&cache);
            std::fs::rename(copy, cache).unwrap();
        } else {
            Command::new("cp").arg("-a").args([cache, copy]).output().unwrap();
        }
    }

    pub fn lose_home(&self) {
        ["cache", "copy"].iter().for_each(|name| _ = std::fs::remove_dir_all(self.home.path().join(name)));
    }

    /// `None` if it is killed, which happens after `commits` commits, or if no source exists.
    pub async fn back_up(&self, task: &Task, disks: &Disks, commits: Option<u64>) -> Option<Summary> {
        let access =
            if task.is_put_only { self.put_only.clone() } else { Access::Whole(self.repository.clone()) };
        let mut origin = Origin::default();
        origin.installation.insert(Installation::default()).machine = HOST.into();
        origin.job = task.job.map(|id| (id.into(), id.into()));
        origin.is_listed = task.is_listed;
        let run = JobRun { will_report: task.job.is_some(), ..Default::default() };
        let backup = Backup::with_access(&access, &task.paths).origin(origin).job_run(run);
        let backup = backup.source(Arc::new(disks.clone())).options(|options| {
            options.host_name = HOST.into();
            options.tags = task.job.iter().map(|id| format!("job-{id}")).collect();
            options.rules = task.rules.clone();
            options.skip_if_unchanged = task.skips_unchanged;
            options.keep_deleted_ms = task.keep_deleted_days.map(|days| days * DAY_MS);
        });
        self.cluster.state().commits = commits;
        let saved = backup.run_with_report().await;
        match (saved, self.cluster.state().commits.take()) {
            (Err(Error::Local { .. }), _) | (Err(_), Some(0)) => None,
            (saved, _) => Some(saved.unwrap().summary),
        }
    }

    /// Reports the end of a job's run, and applies its rules. A killed run reports nothing, and its lease runs out.
    pub async fn end_run(&self, task: &Task, id: SnapshotId, has_succeeded: bool) {
        let Some(job) = task.job else { return };
        {
            let mut state = self.cluster.state();
            let record = state.snapshots.get_mut(&(self.repository.id(), id)).unwrap();
            assert!(!has_succeeded || confirm(record, job));
            settle(record, &[], 0);
        }
        if !task.is_put_only {
            let keep = Keep { policy: task.keep.parse().unwrap(), ..Keep::default() };
            let mut selection = Selection::default();
            selection.series_of = Some(id);
            selection.filter.tags.extend((!has_succeeded).then(|| vec!["farshore:failed".into()]));
            let index = self.repository.snapshot_index().await.unwrap();
            let plan = self.repository.plan_retention(&index, &keep, &selection).await.unwrap();
            self.repository.forget(&plan.removed(), false).await.unwrap();
        }
    }

    /// What the leader does, which sees only labels.
    pub fn collect(&self, policy: &str) {
        let dates = self.cluster.given_dates();
        let mut state = self.cluster.state();
        let all = Vec::from_iter(state.snapshots.values().map(|row| Candidate {
            committed_ms: dates.get(&row.id).copied().unwrap_or(row.committed_ms),
            ..Candidate::of_record(row, &Default::default(), &Default::default())
        }));
        let expired = Departure::list(&all, None).into_iter().filter(|one| one.has_expired(state.clock_ms));
        let mut leaving = Vec::from_iter(expired.map(|one| one.id));
        leaving.extend(Planner::of_labels(all, &[]).plan(&policy.parse().unwrap(), state.clock_ms).leaving());
        state.snapshots.retain(|(_, id), _| !leaving.contains(id));
    }

    pub async fn departures(&self) -> Vec<Departure> {
        self.repository.client().departures(self.repository.id()).await.unwrap()
    }

    pub async fn answer(&self, id: SnapshotId, answer: Answer) {
        self.repository.client().answer(self.repository.id(), id, answer).await.unwrap();
    }

    /// Takes a name out of every snapshot. Returns the new ids, or `None` if one would be left empty.
    pub async fn erase(&self, name: &str) -> Option<BTreeMap<SnapshotId, SnapshotId>> {
        let all = self.repository.list(&Filter::default()).await.unwrap().with_departures();
        let mut ids = BTreeMap::new();
        for dry_run in [true, false] {
            let options =
                rewrite::Options { exclude: exclude(name), forget: true, dry_run, ..Default::default() };
            for snapshot in &all {
                let new = self.repository.rewrite(snapshot, &options, Arc::new(Silent)).await.ok()?.snapshot;
                ids.extend(new.map(|new| (snapshot.id, new)));
            }
        }
        Some(ids)
    }

    async fn snapshot(&self, id: SnapshotId) -> Snapshot {
        self.repository.resolve(id.to_string().as_bytes(), &Filter::default()).await.unwrap().0
    }

    /// What each snapshot of the repository has, of whatever kind.
    pub async fn stored(&mut self) -> &BTreeMap<SnapshotId, Contents> {
        let ids = Vec::from_iter(self.cluster.state().snapshots.keys().map(|(_, id)| *id));
        self.contents.retain(|id, _| ids.binary_search(id).is_ok());
        for id in ids {
            if !self.contents.contains_key(&id) {
                let files = contents(&self.repository, &self.snapshot(id).await).await;
                self.contents.insert(id, files);
            }
        }
        &self.contents
    }

    /// What `restore --with-deleted` gives.
    pub async fn with_deleted(&self, id: SnapshotId) -> Contents {
        let (repository, merged) = self.repository.with_deleted(&self.snapshot(id).await).await.unwrap();
        contents(&repository, &merged).await
    }
}

async fn contents(repository: &Repository, snapshot: &Snapshot) -> Contents {
    let mut all = Contents::new();
    let mut each = |entry: ListedEntry| {
        if let Node::File { size, .. } = entry.node {
            all.insert(String::from_utf8(entry.path).unwrap(), (entry.meta.mtime.secs as u64, size));
        }
    };
    repository.ls(snapshot, b"/", true, &mut each).await.unwrap();
    all
}
