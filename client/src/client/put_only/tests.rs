//! Tests of put-only backups: the calls they make, the files they skip, and who can restore them.
#![expect(clippy::disallowed_methods, reason = "this test writes the files that it backs up")]

use super::*;
use crate::api::*;
use crate::backup::parent::Trust;
use crate::backup::rules::Exclude;
use crate::check::{self, Subset};
use crate::client::{Access, NewKey, Repository};
use crate::crypto::{KdfParams, Secret, SlotNote};
use crate::files::{RealSource, RealTarget, WriteMode};
use crate::format::SnapshotInfo;
use crate::format::config::ChunkSizes;
use crate::list::Filter;
use crate::progress::Silent;
use crate::restore;
use crate::testing::{MemoryCluster, Notices, host};
use async_trait::async_trait;
use bytes::Bytes;
use farshore_core::catalogue::command::PackCommitted;
use farshore_core::catalogue::{PackCommit, RepoChange, RepoSettings, SnapshotRecord};
use farshore_core::host::real::OsEntropy;
use farshore_core::id::*;
use farshore_core::peer::{Receipt, ShardError, ShardIo, ShardPut, ShardRef};
use farshore_core::shard::ShardRange;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

/// A cluster that panics on any call outside the `put` grant.
struct Granted(Arc<MemoryCluster>);

fn refused(call: &str) -> ! {
    panic!("a put-only client has called {call}")
}

#[async_trait]
impl CatalogueApi for Granted {
    async fn topology(&self) -> Result<Topology> {
        self.0.topology().await
    }
    async fn get_repository(&self, name: &Name) -> Result<RepoRecord> {
        self.0.get_repository(name).await
    }
    async fn open_session(&self, id: SessionId, repo: RepoId, seen: u64) -> Result<OpenedSession> {
        self.0.open_session(id, repo, seen).await
    }
    async fn renew_session(&self, session: SessionId) -> Result<()> {
        self.0.renew_session(session).await
    }
    async fn close_session(&self, session: SessionId) -> Result<()> {
        self.0.close_session(session).await
    }
    async fn lookup(&self, of: SessionId, repo: RepoId, ids: &[ChunkId]) -> Result<Vec<Option<Ordinal>>> {
        self.0.lookup(of, repo, ids).await
    }
    async fn commit_packs(&self, session: SessionId, packs: Vec<PackCommit>) -> Result<Vec<PackCommitted>> {
        self.0.commit_packs(session, packs).await
    }
    async fn commit_snapshot(
        &self,
        session: SessionId,
        snapshot: SnapshotRecord,
        replaces: Option<SnapshotId>,
    ) -> Result<SnapshotCommitted> {
        self.0.commit_snapshot(session, snapshot, replaces).await
    }
    async fn create_repository(&self, _: RepoRecord) -> Result<RepoRecord> {
        refused("create_repository")
    }
    async fn list_snapshots(&self, _: RepoId, _: Option<SnapshotId>, _: bool) -> Result<SnapshotPage> {
        refused("list_snapshots")
    }
    async fn change_repository(&self, _: RepoId, _: RepoChange) -> Result<u32> {
        refused("change_repository")
    }
    async fn settings(&self, _: RepoId) -> Result<(RepoSettings, u64)> {
        refused("settings")
    }
    async fn collect_garbage(&self, _: RepoId, _: bool) -> Result<GarbageReport> {
        refused("collect_garbage")
    }
    async fn locate(&self, _: RepoId, _: &[ChunkId]) -> Result<Located> {
        refused("locate")
    }
    async fn list_packs(&self, _: RepoId, _: PackNo) -> Result<PackPage> {
        refused("list_packs")
    }
    async fn status(&self) -> Result<ClusterStatus> {
        refused("status")
    }
}

#[async_trait]
impl ShardIo for Granted {
    async fn put(&self, node: NodeId, shard: ShardPut) -> Result<Receipt, ShardError> {
        self.0.put(node, shard).await
    }
    async fn get(&self, _: NodeId, _: ShardRef, _: &[ShardRange]) -> Result<Vec<Bytes>, ShardError> {
        refused("get")
    }
    async fn verify(&self, _: NodeId, _: ShardRef) -> Result<(), ShardError> {
        refused("verify")
    }
}

struct Bench {
    cluster: Arc<MemoryCluster>,
    owner: Repository,
    secret: Secret,
    dir: tempfile::TempDir,
}

fn key(secret: Secret) -> NewKey {
    let note = SlotNote { user: "root".into(), host: "web".into(), created_ms: 7 };
    NewKey { secret, kdf: KdfParams::CHEAPEST, note }
}

/// A repository with a put-only key, and a tree with small files, a long one, and an empty
/// directory.
async fn bench() -> Bench {
    bench_bundling(RepoConfig::default().bundle_bytes).await
}

async fn bench_bundling(bundle_bytes: u32) -> Bench {
    let cluster = MemoryCluster::new(3, 2);
    let client = Client::from_parts(host(), cluster.clone(), cluster.clone());
    let sizes = ChunkSizes { min: 1 << 10, mean: 4 << 10, max: 16 << 10 };
    let config = RepoConfig { chunks: sizes, pack_bytes: 128 << 10, bundle_bytes, ..RepoConfig::default() };
    let policy = Policy { regions: 1, nodes: 0, providers: 0, floor_nodes: 1 };
    let owner =
        client.create_repository_as("r", policy, "secret", KdfParams::CHEAPEST, config).await.unwrap();
    let secret = Secret::new_key_file(&OsEntropy).0;
    owner.add_put_only_key(&key(secret.clone())).await.unwrap();
    let bench = Bench { cluster, owner, secret, dir: tempfile::tempdir().unwrap() };
    fs::create_dir_all(bench.path("src/empty")).unwrap();
    fs::create_dir_all(bench.path("src/dir")).unwrap();
    (0..40).for_each(|n| bench.write(&format!("src/dir/{n}"), &vec![n; 100 + usize::from(n)]));
    let noise = |n: u32| (n.wrapping_mul(2_654_435_761) >> 13) as u8;
    bench.write("src/long", &(0..900_000).map(noise).collect::<Vec<_>>());
    bench
}

impl Bench {
    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }
    /// Writes a file with an old mtime, so that it does not count as modified during a scan.
    fn write(&self, name: &str, bytes: &[u8]) {
        fs::write(self.path(name), bytes).unwrap();
        let file = fs::File::options().write(true).open(self.path(name)).unwrap();
        file.set_modified(SystemTime::now() - Duration::from_secs(3_600)).unwrap();
    }
    async fn open(&self, secret: &Secret) -> Result<Access> {
        let granted = Arc::new(Granted(self.cluster.clone()));
        let client = Client::from_parts(host(), granted.clone(), granted);
        client.unlock_as_allowed(client.find_repository("r").await?, secret.clone()).await
    }
    async fn put(&self) -> Result<PutOnly> {
        match self.open(&self.secret).await? {
            Access::PutOnly(put) => Ok(put),
            Access::Whole(_) => panic!("this key opens everything"),
        }
    }
    fn options(&self) -> backup::Options {
        backup::Options {
            paths: vec![self.path("src").as_os_str().as_bytes().to_vec()],
            host_name: "web".into(),
            // The ctimes are all recent, because the test has just created the files.
            trust: Trust { ctime: false, inode: true },
            checkpoint_ms: Some(1),
            ..backup::Options::default()
        }
    }
    async fn run(&self, options: &backup::Options) -> (Result<backup::Summary>, Vec<String>) {
        let notices = Arc::new(Notices::default());
        let source = Arc::new(RealSource::new(host().compute));
        let put = match self.put().await {
            Ok(put) => put,
            Err(error) => return (Err(error), Vec::new()),
        };
        let done = put.backup(options, source, Some(&self.path("src/cache")), notices.clone()).await;
        let notices = std::mem::take(&mut *notices.0.lock().unwrap());
        (done, notices)
    }
    async fn backup(&self) -> (backup::Summary, Vec<String>) {
        let (done, notices) = self.run(&self.options()).await;
        (done.unwrap(), notices)
    }
    /// Asserts that the owner's restore of the latest snapshot matches the source.
    async fn restores(&self, owner: &Repository) {
        let (snapshot, _) = owner.resolve(b"latest", &Filter::default()).await.unwrap();
        let back = tempfile::tempdir().unwrap();
        let target = RealTarget::open(owner.host(), back.path(), WriteMode::default()).await.unwrap();
        owner.restore(&snapshot, &restore::Options::default(), &target, &Silent).await.unwrap();
        let found = back.path().join(self.path("src").strip_prefix("/").unwrap());
        assert!(found.join("empty").is_dir());
        let names = |dir: &Path| fs::read_dir(dir).unwrap().count();
        assert_eq!(names(&found.join("dir")), names(&self.path("src/dir")));
        for name in (0..40).map(|n| format!("dir/{n}")).chain(["long".into()]) {
            assert_eq!(fs::read(found.join(&name)).unwrap(), fs::read(self.path("src").join(&name)).unwrap());
        }
    }
    fn list(&self) -> PathBuf {
        let of_repo = fs::read_dir(self.path("src/cache/put-only")).unwrap().next().unwrap().unwrap().path();
        let lists: Vec<_> = fs::read_dir(of_repo).unwrap().map(|list| list.unwrap().path()).collect();
        assert_eq!(lists.len(), 1, "nothing is left beside it");
        lists[0].clone()
    }
}

#[tokio::test]
async fn it_adds_within_its_grant_reads_only_what_has_changed_and_others_read_it() {
    let bench = bench().await;
    let (first, notices) = bench.backup().await;
    assert!(notices.len() == 1 && notices[0].contains("everything is read once"), "{notices:?}");
    assert_eq!((first.info.kind, first.info.parent), (SnapshotKind::Full, None));
    assert!(first.info.stats.bytes_read > 900_000);

    // The cache lies inside the source tree and must be excluded.
    let (second, notices) = bench.backup().await;
    assert_eq!((second.info.kind, second.info.parent), (SnapshotKind::Incremental, first.snapshot));
    let stats = second.info.stats;
    assert_eq!((stats.bytes_read, stats.data_added, stats.files_unmodified), (0, 0, 41), "{notices:?}");
    assert_eq!(notices, [""; 0]);

    bench.write("src/dir/7", b"changed");
    for read in [7, 0] {
        let stats = bench.backup().await.0.info.stats;
        assert_eq!((stats.bytes_read, stats.data_added, stats.total_files), (read, read, 41));
    }
    let partial = bench.cluster.state().snapshots.values().filter(|s| s.label.partial).count();
    assert_eq!(partial, 0, "each checkpoint was replaced by what came after it");

    // This key cannot see whether the last snapshot was forgotten, so it saves an unchanged one
    // too.
    let unchanged = backup::Options { skip_if_unchanged: true, ..bench.options() };
    assert!(bench.run(&unchanged).await.0.unwrap().snapshot.is_some());

    let owner = &bench.owner;
    assert_eq!(owner.snapshots(&Filter::default()).await.unwrap().len(), 5);
    bench.restores(owner).await;
    let whole = check::Options { read: Subset::All };
    let report = owner.check(whole, &Silent).await.unwrap();
    assert!(report.verdict().is_ok(), "{report:?}");
    // A full-access backup can use it as its parent.
    let source = Arc::new(RealSource::new(host().compute));
    let options = backup::Options { rules: excluded(&bench), ..bench.options() };
    let ordinary = owner.backup(&options, source, Arc::new(Silent)).await.unwrap();
    assert_eq!(ordinary.info.stats.bytes_read, 0);
    assert!(ordinary.info.parent.is_some());
}

fn excluded(bench: &Bench) -> backup::rules::Rules {
    let list = bench.path("src/cache/put-only");
    backup::rules::Rules {
        exclude: vec![Exclude::exactly(list.as_os_str().as_bytes())],
        ..backup::rules::Rules::default()
    }
}

#[tokio::test]
async fn a_lost_or_damaged_tree_cache_costs_one_full_read() {
    let bench = bench().await;
    bench.backup().await;
    let list = bench.list();
    let good = fs::read(&list).unwrap();
    for (damaged, says) in
        [(None, "no list"), (Some(&good[..good.len() - 1]), "cannot be used"), (Some(&[]), "cannot be used")]
    {
        match damaged {
            Some(bytes) => fs::write(&list, bytes).unwrap(),
            None => fs::remove_file(&list).unwrap(),
        }
        let (run, notices) = bench.backup().await;
        assert!(notices.len() == 1 && notices[0].contains(says), "{notices:?}");
        let stats = run.info.stats;
        assert!(stats.bytes_read > 900_000 && stats.data_added == 0, "all is read, and all is there");
        assert_eq!(bench.backup().await.0.info.stats.bytes_read, 0);
    }
    // Without a cache directory, the backup is a full one.
    let put = bench.put().await.unwrap();
    let source = Arc::new(RealSource::new(host().compute));
    let done = put.backup(&bench.options(), source, None, Arc::new(Silent)).await.unwrap();
    assert_eq!(done.info.kind, SnapshotKind::Full);
    bench.restores(&bench.owner).await;
}

#[tokio::test]
async fn it_opens_nothing_follows_a_rotation_and_ends_with_its_removal() {
    let bench = bench().await;
    bench.backup().await;
    let sealed = bench.owner.client().find_repository("r").await.unwrap();
    let secret = bench.secret.clone();
    let error = bench.owner.client().unlock_with(sealed, secret).await.err().unwrap();
    assert_eq!(error.exit_code(), 16, "{error}");
    for options in [
        backup::Options { kind: SnapshotKind::Differential, ..bench.options() },
        backup::Options { parent: Parent::Snapshot(SnapshotId([1; 32])), ..bench.options() },
    ] {
        assert!(bench.run(&options).await.0.unwrap_err().to_string().contains("can only add"));
    }

    let reader = match bench.owner.client().open_repository("r", "secret").await {
        Ok(reader) => reader,
        Err(error) => panic!("{error}"),
    };
    let note = SlotNote { user: "ann".into(), host: "office".into(), created_ms: 9 };
    assert_eq!(bench.owner.rotate_keys(&note).await.unwrap().1.len(), 2);
    bench.write("src/dir/7", b"after the rotation");
    assert_eq!(bench.backup().await.0.info.stats.bytes_read, 18, "the list outlives it");
    // A handle opened before the rotation can restore too.
    bench.restores(&reader).await;
    bench.restores(&bench.owner).await;

    let keys = bench.owner.keys().await.unwrap();
    let put = keys.iter().find(|key| key.slot.put_only).unwrap();
    let running = bench.put().await.unwrap();
    bench.owner.remove_key(&put.slot.id.to_string()).await.unwrap();
    assert_eq!(bench.run(&bench.options()).await.0.unwrap_err().exit_code(), 12);
    let source = Arc::new(RealSource::new(host().compute));
    let late = running.backup(&bench.options(), source, None, Arc::new(Silent)).await;
    assert_eq!(late.unwrap_err().exit_code(), 12);
}

/// A compromised node serves the keys from before a rotation and replicates nothing.
#[tokio::test]
async fn what_one_node_alone_calls_saved_is_not_and_its_old_keys_are_not_used() {
    let bench = bench().await;
    let hostile = bench.cluster.compromised();
    let thief = bench.owner.client().open_repository("r", "secret").await.unwrap();
    let note = SlotNote { user: "ann".into(), host: "office".into(), created_ms: 9 };
    bench.owner.rotate_keys(&note).await.unwrap();
    let client = Client::from_parts(host(), hostile.clone(), bench.cluster.clone());
    for secret in [Secret::passphrase("secret"), bench.secret.clone()] {
        let source = Arc::new(RealSource::new(host().compute));
        let sealed = client.find_repository("r").await.unwrap();
        let done = match client.unlock_as_allowed(sealed, secret).await.unwrap() {
            Access::Whole(whole) => whole.backup(&bench.options(), source, Arc::new(Silent)).await,
            Access::PutOnly(put) => put.backup(&bench.options(), source, None, Arc::new(Silent)).await,
        };
        assert!(matches!(done, Err(Error::Disputed { .. })), "{done:?}");
    }
    assert!(bench.cluster.state().snapshots.is_empty());
    let told: Vec<_> = hostile.state().snapshots.values().cloned().collect();
    assert!(told.len() >= 2);
    for snapshot in told {
        let opened = SnapshotInfo::open(&thief.repo_keys(), &snapshot.id, &snapshot.sealed);
        assert!(matches!(opened, Err(Error::LaterKeys { epoch: 1, .. })), "{opened:?}");
    }
}

#[tokio::test]
async fn a_put_only_key_writes_bundles_after_a_rotation() {
    let bench = bench_bundling(0).await;
    bench.owner.enable_bundles().await.unwrap();
    let chunks_for_new_files = async |round: u8| {
        (0..100).for_each(|n| bench.write(&format!("src/{round}-{n}"), &[round, n]));
        bench.run(&bench.options()).await.0.unwrap().info.stats.data_blobs
    };
    chunks_for_new_files(0).await;
    assert_eq!(chunks_for_new_files(1).await, 100);
    bench.owner.rotate_keys(&key(bench.secret.clone()).note).await.unwrap();
    assert!(chunks_for_new_files(2).await < 30);
}
