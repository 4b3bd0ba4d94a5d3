//! A simulated client process. It backs up, restores, checks and polls the cluster's status, each
//! in its own task with a timeout in virtual time.

use crate::cluster::{Cluster, Violation, connect_with};
use crate::event;
use crate::net::{Hub, Label};
use crate::tree::{self, SimSource, SimTarget, Tree};
use crate::world::World;
use farshore_client::api::ClusterStatus;
use farshore_client::crypto::KdfParams;
use farshore_client::list::Filter;
use farshore_client::progress::{Event, Progress};
use farshore_client::transport::ScrubResult;
use farshore_client::{Client, Error, Repository, backup, check, restore};
use farshore_core::catalogue::SnapshotKind;
use farshore_core::host::task::{Scope, splitmix};
use farshore_core::id::PackNo;
use farshore_core::policy::Policy;
use futures_util::future::BoxFuture;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::Instant;

/// Timeout for one operation, regardless of faults.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(400);
/// Interval between checkpoints. It is short, because simulated backups are short.
const CHECKPOINT_MS: u64 = 700;
/// The passphrase of the simulated repositories.
pub const PASSPHRASE: &str = "far from the shore, 1 light";
/// Part of the error for a write during a cold migration. The run checks that one is in progress.
pub const FROZEN: &str = "nothing is written while region";
/// Part of the error for a backup whose repository changed policy twice while it ran.
pub const OUTDATED: &str = "in a region survives the policy's";
/// Part of the error for a backup whose write sessions expired repeatedly.
pub const ENDED: &str = "write session";
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// An acknowledged snapshot and the tree that it must restore to.
pub struct Promise {
    /// The repository's index in this run.
    pub repository: usize,
    /// The snapshot's id.
    pub id: String,
    /// The tree that was backed up.
    pub tree: Tree,
}

/// A client process with its open repositories and its source tree.
pub struct Agent {
    world: World,
    label: Label,
    scope: Scope,
    seed: u64,
    tasks: AtomicU64,
    host_name: String,
    client: Client,
    repositories: Vec<Repository>,
    source: Arc<SimSource>,
    /// The client's profile names the cluster's first `endpoints` machines.
    pub(crate) endpoints: usize,
}

/// A running backup.
pub struct Backup {
    world: World,
    label: Label,
    repository: usize,
    task: JoinHandle<Result<backup::Summary, Error>>,
    tree: Tree,
}

/// Why an operation failed.
#[derive(Debug)]
pub enum Failure {
    /// The client returned a typed error. The run checks that an active fault explains it.
    Refused(String),
    /// The client's process was killed.
    Died,
    /// An invariant was violated.
    Broken(Violation),
}

impl Failure {
    /// Classifies a client error. Errors that no machine or network fault can explain are
    /// violations.
    fn of(error: &Error) -> Self {
        let text = error.to_string();
        match error {
            Error::Refused(why) if why.contains(FROZEN) => Failure::Refused(text),
            Error::Invalid(why) if why.contains(OUTDATED) => Failure::Refused(text),
            Error::Corrupt { .. } => {
                Failure::Broken(format!("verified: a client received corrupt data: {text}"))
            }
            Error::Disputed { .. } => Failure::Broken(format!("durable: {text}")),
            Error::WrongPassword(_)
            | Error::Credential(_)
            | Error::RepositoryMissing(_)
            | Error::SnapshotMissing(_)
            | Error::SnapshotAmbiguous { .. }
            | Error::PathMissing { .. }
            | Error::Refused(_)
            | Error::Local { .. }
            | Error::Invalid(_)
            | Error::Protocol(_) => {
                Failure::Broken(format!("live: a client got an error that no fault explains: {text}"))
            }
            _ => Failure::Refused(text),
        }
    }
}

impl Agent {
    /// Starts a client, waits until the cluster has `nodes` nodes, and creates a repository.
    pub async fn create(cluster: &mut Cluster, nodes: usize, within: Duration) -> Result<Self, Violation> {
        let made = Self::begin(cluster, "sim", move |client| async move {
            let deadline = Instant::now() + within;
            while client.status().await.map_or(0, |s| s.nodes.len()) < nodes {
                if Instant::now() > deadline {
                    return Err("live: the cluster did not bootstrap in time".to_string());
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            let made =
                client.create_repository("sim", Policy::default(), PASSPHRASE, KdfParams::CHEAPEST).await;
            made.map(|repository| vec![repository]).map_err(|e| format!("live: no repository: {e}"))
        });
        made?.await
    }

    /// Starts another client, which opens the repository that [`Agent::create`] created.
    pub async fn open(cluster: &mut Cluster) -> Result<Self, Violation> {
        let opened = Self::begin(cluster, "sim", |client| async move {
            let opened = client.open_repository("sim", PASSPHRASE).await;
            opened
                .map(|repository| vec![repository])
                .map_err(|e| format!("live: the repository does not open: {e}"))
        });
        opened?.await
    }

    /// Starts another client, which opens the first `count` repositories of a generated plan.
    pub async fn open_all(cluster: &mut Cluster, count: usize) -> Result<Self, Violation> {
        let opened = Self::begin(cluster, "inspector", move |client| async move {
            let mut opened = Vec::new();
            for number in 0..count {
                let name = crate::plan::repository_name(number);
                let repository = client.open_repository(&name, PASSPHRASE).await;
                opened.push(repository.map_err(|e| format!("live: repository {name} does not open: {e}"))?);
            }
            Ok(opened)
        });
        opened?.await
    }

    /// Starts a client process that connects and calls `open` to get its repositories. The process
    /// exists on return, and the future resolves when it is ready.
    pub fn begin<F>(
        cluster: &mut Cluster,
        host_name: &str,
        open: impl FnOnce(Client) -> F + Send + 'static,
    ) -> Result<impl Future<Output = Result<Self, Violation>> + Send + 'static, Violation>
    where
        F: Future<Output = Result<Vec<Repository>, Violation>> + Send,
    {
        let profile = cluster.profile(cluster.client_name)?;
        let endpoints = profile.endpoints.len();
        let (scope, label, seed, host) = cluster.client_host();
        let world = cluster.world.clone();
        let host_name = host_name.to_string();
        let history = cluster.history.clone();
        let part_sizes = cluster.part_sizes;
        let indexes = cluster.indexes.clone();
        let opening = scope.spawn(seed, async move {
            let mut client =
                connect_with(host, profile, part_sizes).await?.with_catalogue(|api| history.wrap(api, label));
            if let Some(indexes) = indexes {
                client = farshore_client::client::patches::with_indexes(&client, indexes);
            }
            let repositories = open(client.clone()).await?;
            Ok::<_, Violation>((client, repositories))
        });
        Ok(async move {
            let (client, repositories) = opening.await.map_err(|e| format!("the client panicked: {e}"))??;
            event!(world, label, "repositories open");
            let source = Arc::new(SimSource::new(Tree::new()));
            Ok(Agent {
                world,
                label,
                scope,
                seed,
                tasks: AtomicU64::new(2),
                host_name,
                client,
                repositories,
                source,
                endpoints,
            })
        })
    }

    /// The underlying client, for calls that have no wrapper here.
    pub fn client(&self) -> &Client {
        &self.client
    }
    /// The open repository with this index.
    pub fn repository(&self, number: usize) -> Repository {
        self.repositories[number].clone()
    }
    /// The task scope of the process.
    pub fn scope(&self) -> &Scope {
        &self.scope
    }

    /// The process's label on the network.
    pub fn label(&self) -> Label {
        self.label
    }

    /// Kills the process, with or without a power loss.
    pub fn die(&self, hub: &Hub, power: bool) {
        event!(self.world, self.label, "the client dies, power lost: {power}");
        hub.crash(self.label, power);
        self.scope.kill();
    }

    fn spawn<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
        let seed = splitmix(self.seed, self.tasks.fetch_add(1, Ordering::Relaxed));
        self.scope.spawn(seed, work)
    }

    /// Runs a future as a task of this client, with a timeout in virtual time.
    async fn work<T: Send + 'static>(
        &self,
        what: &str,
        within: Duration,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, Violation> {
        join_within(what, within, self.spawn(work)).await
    }

    fn progress(&self) -> Arc<EventLogger> {
        Arc::new(EventLogger { world: self.world.clone(), label: self.label })
    }

    /// Starts an incremental backup of a tree into the first repository.
    pub fn begin_back_up(&self, tree: &Tree) -> Backup {
        self.begin_backup(0, tree, SnapshotKind::Incremental)
    }

    /// Starts a backup of a tree into the repository with this index.
    pub fn begin_backup(&self, number: usize, tree: &Tree, kind: SnapshotKind) -> Backup {
        self.source.set(tree.clone());
        let repository = self.repositories[number].clone();
        let source = self.source.clone();
        let progress = self.progress();
        let options = backup::Options {
            paths: vec![b"/src".to_vec()],
            kind,
            host_name: self.host_name.clone(),
            user: "sim".into(),
            checkpoint_ms: Some(CHECKPOINT_MS),
            ..backup::Options::default()
        };
        let task = self.spawn(async move { repository.backup(&options, source, progress).await });
        Backup { world: self.world.clone(), label: self.label, repository: number, task, tree: tree.clone() }
    }

    /// Bytes of file contents that backups have read since the last call.
    pub fn take_bytes_read(&self) -> u64 {
        self.source.take_bytes_read()
    }

    /// Starts to restore a snapshot over the `existing` tree, then compares the result with the
    /// promised tree.
    pub fn begin_restore(
        &self,
        promise: Arc<Promise>,
        existing: Tree,
    ) -> impl Future<Output = Result<(), Failure>> + Send + use<> {
        let repository = self.repositories[promise.repository].clone();
        let id = promise.id.clone();
        let target = SimTarget::with(existing.clone());
        let options = restore::Options {
            delete: !existing.is_empty(),
            discard_unsaved: true,
            ..restore::Options::default()
        };
        let into = target.clone();
        let progress = self.progress();
        let world = self.world.clone();
        let label = self.label;
        let task = self.spawn(async move {
            let (snapshot, _) = repository.resolve(id.as_bytes(), &Filter::default()).await?;
            repository.restore(&snapshot, &options, &into, progress.as_ref()).await
        });
        async move {
            let summary = ended(task).await?;
            let problems = summary.problems;
            let mut found = target.tree();
            // A file that could not be restored is missing or unchanged.
            found.retain(|path, entry| problems == 0 || existing.get(path) != Some(&*entry));
            let missing = |line: &&String| problems > 0 && line.ends_with(tree::MISSING);
            let differences = tree::differences(&promise.tree, &found);
            // An empty directory with an unreadable listing is a problem but not a difference.
            let wrong = differences.iter().find(|line| !missing(line));
            event!(
                world,
                label,
                "restored {}, {problems} problems, {} differences",
                promise.id,
                differences.len()
            );
            match wrong {
                Some(first) => Err(Failure::Broken(format!(
                    "durable: snapshot {} was restored with differences: {first}",
                    promise.id
                ))),
                None if problems > 0 => {
                    Err(Failure::Refused(format!("{problems} files could not be restored")))
                }
                None => Ok(()),
            }
        }
    }

    /// Restores a snapshot, which must succeed, and compares it with what was promised.
    pub async fn verify(&self, promise: &Arc<Promise>) -> Result<(), Violation> {
        let restore =
            tokio::time::timeout(OPERATION_TIMEOUT, self.begin_restore(promise.clone(), Tree::new())).await;
        restore.map_err(|_| "live: a restore hangs".to_string())?.map_err(|failure| match failure {
            Failure::Broken(violation) => violation,
            Failure::Refused(why) => format!("durable: snapshot {} does not restore: {why}", promise.id),
            Failure::Died => "a restore ended with its client".into(),
        })
    }

    /// Starts to list the snapshot ids of a repository.
    pub fn begin_list(
        &self,
        number: usize,
    ) -> impl Future<Output = Result<Vec<String>, Failure>> + Send + use<> {
        let repository = self.repositories[number].clone();
        let task = self.spawn(async move { repository.snapshots(&Filter::default()).await });
        async move { Ok(ended(task).await?.iter().map(|snapshot| snapshot.id.to_string()).collect()) }
    }

    /// Runs any other library call as a task of this client.
    pub fn begin_call<T: Send + 'static>(
        &self,
        call: impl Future<Output = Result<T, Error>> + Send + 'static,
    ) -> BoxFuture<'static, Result<T, Failure>> {
        let task = self.spawn(call);
        Box::pin(ended(task))
    }

    /// Has every node scrub all its shards.
    pub async fn scrub(&self) -> Result<ScrubResult, Violation> {
        let client = self.client.clone();
        let result = self.work("a scrub", OPERATION_TIMEOUT, async move { client.scrub().await }).await?;
        let result = result.map_err(|e| format!("live: a scrub does not run: {e}"))?;
        event!(self.world, self.label, "scrubbed {result:?}");
        Ok(result)
    }

    /// Checks every repository, reading all shards and decrypting all chunks.
    pub async fn check(&self) -> Result<(), Violation> {
        self.check_but(&[]).await
    }

    /// Like [`Self::check`], but these shards may be missing while their packs are readable.
    pub(crate) async fn check_but(&self, excused: &[(PackNo, u8)]) -> Result<(), Violation> {
        for number in 0..self.repositories.len() {
            let report = join_within("a check", OPERATION_TIMEOUT, self.spawn_check(number)).await?;
            let mut report = report.map_err(|e| format!("live: a check does not run: {e}"))?;
            report.damaged.retain(|pack| {
                let is_excused = |shard: &check::BadShard| excused.contains(&(pack.no, shard.index));
                !pack.readable || !pack.problems.is_empty() || !pack.shards.iter().all(is_excused)
            });
            report.verdict().map_err(|e| format!("heals: {e}: {:?} {:?}", report.broken, report.damaged))?;
        }
        Ok(())
    }

    /// Starts to check a repository. Damage is reported as [`Failure::Refused`].
    pub fn begin_check(&self, number: usize) -> impl Future<Output = Result<(), Failure>> + Send + use<> {
        let task = self.spawn_check(number);
        async move { ended(task).await?.verdict().map_err(|e| Failure::Refused(e.to_string())) }
    }

    fn spawn_check(&self, number: usize) -> JoinHandle<Result<check::Report, Error>> {
        let repository = self.repositories[number].clone();
        let progress = self.progress();
        let options = check::Options { read: check::Subset::All };
        self.spawn(async move { repository.check(options, progress.as_ref()).await })
    }

    /// Polls the cluster's status until `done` accepts it.
    pub async fn until(
        &self,
        within: Duration,
        what: &'static str,
        done: impl Fn(&ClusterStatus) -> bool + Send + 'static,
    ) -> Result<(), Violation> {
        let client = self.client.clone();
        let polling = async move {
            let deadline = Instant::now() + within;
            loop {
                let status = client.status().await;
                if status.as_ref().is_ok_and(&done) {
                    return Ok(());
                }
                if Instant::now() > deadline {
                    return Err(status.map_or_else(|e| format!("{what}: {e}"), |s| describe(what, &s)));
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        self.work(what, within * 2, polling).await?
    }
}

impl Backup {
    /// Waits for the backup. The inner error is an ordinary failure; the caller decides whether it
    /// was allowed.
    pub async fn acknowledged(self) -> Result<Result<Promise, String>, Violation> {
        let ended = tokio::time::timeout(OPERATION_TIMEOUT, self.ended()).await;
        match ended.map_err(|_| "live: a backup hangs".to_string())? {
            Ok((promise, _)) => Ok(Ok(promise)),
            Err(Failure::Refused(why)) => Ok(Err(why)),
            Err(Failure::Broken(violation)) => Err(violation),
            Err(Failure::Died) => Err("a backup ended with its client".into()),
        }
    }

    /// The snapshot, if it was acknowledged before the process died.
    pub async fn acknowledged_before_death(self) -> Option<Promise> {
        self.ended().await.ok().map(|(promise, _)| promise)
    }

    /// Waits for the backup. Returns the snapshot and its number of degraded packs.
    pub async fn ended(self) -> Result<(Promise, u32), Failure> {
        let summary = match ended(self.task).await {
            Err(Failure::Refused(error)) => {
                event!(self.world, self.label, "backup refused: {error}");
                return Err(Failure::Refused(error));
            }
            other => other?,
        };
        let saved = summary.snapshot.ok_or_else(|| Failure::Broken("no snapshot was saved".into()))?;
        let id = saved.to_string();
        let degraded = summary.under_target;
        event!(self.world, self.label, "snapshot {id} acknowledged, {degraded} packs under target");
        match summary.info.stats.unreadable {
            0 => Ok((Promise { repository: self.repository, id, tree: self.tree }, degraded)),
            paths => Err(Failure::Broken(format!("whole: a readable tree had {paths} unreadable paths"))),
        }
    }
}

/// Waits for a client task and classifies its failure.
async fn ended<T>(task: JoinHandle<Result<T, Error>>) -> Result<T, Failure> {
    match task.await {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(error)) => Err(Failure::of(&error)),
        Err(e) if e.is_cancelled() => Err(Failure::Died),
        Err(e) => Err(Failure::Broken(format!("live: a client panicked: {e}"))),
    }
}

/// Waits for a task, with a timeout in virtual time.
async fn join_within<T>(what: &str, within: Duration, task: JoinHandle<T>) -> Result<T, Violation> {
    let ended = tokio::time::timeout(within, task).await;
    ended.map_err(|_| format!("live: {what} hangs"))?.map_err(|e| format!("{what} panicked: {e}"))
}

fn describe(what: &str, status: &ClusterStatus) -> String {
    let ClusterStatus { stale, under_target, unreadable, repair, nodes, .. } = status;
    let away = nodes.iter().filter(|n| !n.node.state.takes_shards()).count();
    format!(
        "{what}: stale {stale}, {away} nodes away, {under_target} packs degraded, {unreadable} unreadable, \
         {} repairs queued, {} running, last error {:?}",
        repair.queued, repair.running, repair.last_error
    )
}

/// Writes a client's progress events to the event log.
struct EventLogger {
    world: World,
    label: Label,
}

impl Progress for EventLogger {
    fn event(&self, what: Event<'_>) {
        match what {
            Event::Problem { path, why } => {
                event!(self.world, self.label, "problem with {}: {why}", String::from_utf8_lossy(path))
            }
            Event::Notice { text } => event!(self.world, self.label, "notice: {text}"),
            Event::Stored { bytes, sent, degraded } => {
                event!(self.world, self.label, "stored {bytes} bytes as {sent}, degraded: {degraded}")
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_core::id::SnapshotId;

    /// A snapshot lost right after its acknowledgement must not pass for an ordinary failed backup.
    #[test]
    fn no_fault_excuses_a_snapshot_that_another_node_denies() {
        let disputed = Error::Disputed { snapshot: SnapshotId([1; 32]), why: "chunks are gone".into() };
        assert!(matches!(Failure::of(&disputed), Failure::Broken(why) if why.starts_with("durable: ")));
    }
}
