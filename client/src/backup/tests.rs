//! Tests of the whole pipeline, with an in-memory cluster and an in-memory source.

use super::parent::is_same;
use super::rules::Exclude;
use super::*;
use crate::crypto::MasterKey;
use crate::crypto::RepoKeys;
use crate::files::Source;
use crate::files::source::{Listed, Listing, Opened, SourceFile};
use crate::files::{FileKind, FileTime, Fingerprint, Meta, Stat, StreamSource};
use crate::format::RepoConfig;
use crate::format::config::ChunkSizes;
use crate::format::{Compression, ContentIter, DirIter, Entry, Node, unseal};
use crate::pattern::Case;
use crate::progress::Silent;
use crate::testing::{MemoryCluster, host};
use async_trait::async_trait;
use bytes::Bytes;
use farshore_core::catalogue::PackKind;
use farshore_core::catalogue::RepoRecord;
use farshore_core::health::NodeHealth;
use farshore_core::host::task::splitmix;
use farshore_core::id::{Ordinal, RepoId};
use farshore_core::policy::Policy;
use std::collections::BTreeMap;
use std::io;
use std::sync::Mutex;
use std::time::Duration;

mod bundles;
mod encryption;
mod parallel;
mod reuse;
mod upload;

/// An in-memory source that records which files are opened.
#[derive(Default)]
struct MemoryTree(Mutex<State>);

#[derive(Default)]
struct State {
    nodes: BTreeMap<Vec<u8>, MemoryNode>,
    next_ino: u64,
    opened: Vec<Vec<u8>>,
    /// Files that change when they are opened, and how many more times each does.
    changing: BTreeMap<Vec<u8>, u32>,
}

#[derive(Clone)]
struct MemoryNode {
    stat: Stat,
    bytes: Bytes,
    readable: bool,
}

const OLD: FileTime = FileTime { secs: 1_000_000, nanos: 5 };

impl MemoryTree {
    fn new() -> Arc<Self> {
        let tree = MemoryTree::default();
        tree.dir("/");
        Arc::new(tree)
    }
    fn put(&self, path: &str, kind: FileKind, bytes: Bytes, mtime: FileTime) {
        let mut state = self.0.lock().unwrap();
        state.next_ino += 1;
        let meta =
            Meta { mode: 0o644, mtime, ctime: mtime, ino: state.next_ino, nlink: 1, ..Meta::default() };
        state.nodes.insert(path.into(), MemoryNode { stat: Stat { kind, meta }, bytes, readable: true });
    }
    fn dir(&self, path: &str) {
        self.put(path, FileKind::Dir, Bytes::new(), OLD);
    }
    fn file(&self, path: &str, bytes: impl Into<Bytes>) {
        self.file_at(path, bytes, OLD);
    }
    fn file_at(&self, path: &str, bytes: impl Into<Bytes>, mtime: FileTime) {
        let bytes = bytes.into();
        self.put(path, FileKind::File { size: bytes.len() as u64 }, bytes, mtime);
    }
    /// Adds a hard link.
    fn link(&self, first: &str, second: &str) {
        let mut state = self.0.lock().unwrap();
        let held = state.nodes.get_mut(first.as_bytes()).unwrap();
        held.stat.meta.nlink += 1;
        let ino = held.stat.meta.ino;
        let link = held.clone();
        state.nodes.insert(second.into(), link.clone());
        let names = state.nodes.values_mut().filter(|held| held.stat.meta.ino == ino);
        names.for_each(|held| held.stat.meta.nlink = link.stat.meta.nlink);
    }
    /// Makes a path the root of another file system.
    fn mount(&self, path: &str) {
        let mut state = self.0.lock().unwrap();
        let below = state.nodes.iter_mut().filter(|(at, _)| at.starts_with(path.as_bytes()));
        below.for_each(|(_, held)| held.stat.meta.dev = 7);
    }
    fn forbid(&self, path: &str) {
        self.0.lock().unwrap().nodes.get_mut(path.as_bytes()).unwrap().readable = false;
    }
    fn take_opened(&self) -> Vec<String> {
        let opened = std::mem::take(&mut self.0.lock().unwrap().opened);
        opened.into_iter().map(|p| String::from_utf8(p).unwrap()).collect()
    }
    fn held(&self, path: &[u8]) -> io::Result<MemoryNode> {
        let held = self.0.lock().unwrap().nodes.get(path).cloned();
        let held = held.ok_or(io::Error::from(io::ErrorKind::NotFound))?;
        if held.readable { Ok(held) } else { Err(io::ErrorKind::PermissionDenied.into()) }
    }
}

struct MemoryListing(Vec<Listed>);

#[async_trait]
impl Listing for MemoryListing {
    async fn next(&mut self) -> io::Result<Vec<Listed>> {
        // Pages of three, so that most directories span several pages.
        let rest = self.0.split_off(self.0.len().min(3));
        Ok(std::mem::replace(&mut self.0, rest))
    }
}

struct MemoryFile {
    bytes: Bytes,
    seen: Fingerprint,
}

#[async_trait]
impl SourceFile for MemoryFile {
    async fn read(&mut self, want: usize) -> io::Result<Bytes> {
        Ok(self.bytes.split_to(want.min(self.bytes.len())))
    }
    async fn fingerprint(&mut self) -> io::Result<Fingerprint> {
        Ok(self.seen)
    }
}

/// A file that grows faster than it is read.
struct Growing(Fingerprint);

#[async_trait]
impl SourceFile for Growing {
    async fn read(&mut self, want: usize) -> io::Result<Bytes> {
        tokio::time::sleep(Duration::from_secs(3_600)).await;
        Ok(vec![7; want].into())
    }
    async fn fingerprint(&mut self) -> io::Result<Fingerprint> {
        self.0.size += 1;
        Ok(self.0)
    }
}

#[async_trait]
impl Source for MemoryTree {
    async fn stat(&self, path: &[u8]) -> io::Result<Stat> {
        let held = self.0.lock().unwrap().nodes.get(path).cloned();
        held.map(|held| held.stat).ok_or(io::ErrorKind::NotFound.into())
    }
    async fn list(&self, path: &[u8]) -> io::Result<Box<dyn Listing>> {
        self.held(path)?;
        let dir = if path == b"/" { b"/".to_vec() } else { [path, b"/"].concat() };
        let state = self.0.lock().unwrap();
        let below = state.nodes.iter().filter_map(|(path, held)| Some((path.strip_prefix(&dir[..])?, held)));
        let below = below.filter(|(name, _)| !name.is_empty() && !name.contains(&b'/'));
        let list = below.map(|(name, held)| Listed { name: name.to_vec(), stat: Ok(held.stat.clone()) });
        Ok(Box::new(MemoryListing(list.collect())))
    }
    async fn open(&self, path: &[u8], want: usize) -> io::Result<Opened> {
        self.0.lock().unwrap().opened.push(path.to_vec());
        let held = self.held(path)?;
        let mut state = self.0.lock().unwrap();
        let mut stat = held.stat.clone();
        if let Some(times) = state.changing.get_mut(path).filter(|times| **times > 0) {
            *times -= 1;
            stat.meta.mtime.secs += 1;
            stat.meta.ino += u64::from(path.ends_with(b"replaced"));
            let node = state.nodes.get_mut(path).unwrap();
            if path.ends_with(b".log") || path.ends_with(b".db") {
                let mut bytes = [&node.bytes[..], b"more"].concat();
                bytes[0] += u8::from(path.ends_with(b".db"));
                (stat.kind, node.bytes) = (FileKind::File { size: bytes.len() as u64 }, bytes.into());
            }
            node.stat = stat.clone();
        }
        let mut bytes = held.bytes;
        let seen = stat.fingerprint().unwrap();
        let head = bytes.split_to(want.min(bytes.len()));
        let whole = bytes.is_empty() && head.len() < want;
        let rest = (!whole).then(|| {
            if path.ends_with(b"growing") {
                Box::new(Growing(seen)) as Box<dyn SourceFile>
            } else {
                Box::new(MemoryFile { bytes, seen })
            }
        });
        Ok(Opened { head, seen, rest })
    }
}

/// Reads chunks directly from the data shards, without failover or decoding.
struct DirectChunks {
    cluster: Arc<MemoryCluster>,
    keys: RepoKeys,
}

impl DirectChunks {
    fn open(&self, kind: PackKind, id: &ChunkId) -> Result<Bytes> {
        let state = self.cluster.state();
        let missing = || Error::corrupt("chunk", "it is nowhere");
        let chunk = state.chunks.get(&(self.keys.repo(), *id)).ok_or_else(missing)?;
        let pack = &state.packs[&chunk.pack];
        let mut bytes = Vec::new();
        for (index, shard) in pack.stripe.shards.iter().take(pack.stripe.scheme.k()).enumerate() {
            let id = farshore_core::id::ShardId { stripe: pack.stripe.id, index: index as u8 };
            bytes.extend_from_slice(&state.shards[&(shard.node.ok_or_else(missing)?, id)]);
        }
        unseal(&self.keys, kind, id, &bytes[chunk.offset as usize..][..chunk.len as usize])
    }
}

#[async_trait]
impl ChunkSource for DirectChunks {
    async fn chunk(&self, id: &ChunkId) -> Result<Bytes> {
        self.open(PackKind::Tree, id)
    }
}

struct Bench {
    ctx: Context,
    cluster: Arc<MemoryCluster>,
    tree: Arc<MemoryTree>,
    chunks: Arc<DirectChunks>,
}

const SIZES: ChunkSizes = ChunkSizes { min: 1 << 10, mean: 4 << 10, max: 16 << 10 };

fn bench() -> Bench {
    bench_of(2)
}

/// A cluster of three regions with `per_region` nodes each.
fn bench_of(per_region: usize) -> Bench {
    let cluster = MemoryCluster::new(3, per_region);
    let tree = MemoryTree::new();
    let host = host();
    let id = RepoId([7; 16]);
    let keys = MasterKey::new(&*host.entropy).keys(id);
    let policy = Policy { regions: 1, nodes: 0, providers: 0, floor_nodes: 1 };
    let repo = RepoRecord {
        id,
        name: "test".parse().unwrap(),
        policy,
        sealed_config: Vec::new(),
        key_slots: Vec::new(),
    };
    let chunks = Arc::new(DirectChunks { cluster: cluster.clone(), keys: keys.clone() });
    let ctx = Context {
        host,
        catalogue: cluster.clone(),
        shards: cluster.clone(),
        health: Arc::new(NodeHealth::new()),
        repo,
        keys,
        config: RepoConfig { chunks: SIZES, pack_bytes: 128 << 10, bundle_bytes: 0, ..RepoConfig::default() },
        chunks: chunks.clone(),
        own_list: None,
        source: tree.clone(),
        progress: Arc::new(Silent),
    };
    Bench { ctx, cluster, tree, chunks }
}

impl Bench {
    async fn backup_paths(&self, kind: SnapshotKind, paths: &[&str]) -> Result<Summary> {
        run(&self.ctx, &self.options(kind, paths)).await
    }
    fn options(&self, kind: SnapshotKind, paths: &[&str]) -> Options {
        Options {
            paths: paths.iter().map(|p| p.as_bytes().to_vec()).collect(),
            kind,
            host_name: "here".into(),
            user: "me".into(),
            ..Options::default()
        }
    }
    async fn backup(&self) -> Summary {
        self.backup_paths(SnapshotKind::Incremental, &["/src"]).await.unwrap()
    }
    /// Every path of a snapshot with the contents of its files.
    async fn contents(&self, summary: &Summary) -> BTreeMap<String, (Entry, Vec<u8>)> {
        let mut found = BTreeMap::new();
        let mut dirs = vec![(String::new(), summary.info.root)];
        while let Some((dir, root)) = dirs.pop() {
            let mut entries = DirIter::new(self.chunks.clone(), root);
            while let Some(entry) = entries.next().await.unwrap() {
                let path = format!("{dir}/{}", String::from_utf8_lossy(&entry.name));
                let mut bytes = Vec::new();
                match &entry.node {
                    Node::Dir { root } => dirs.push((path.clone(), *root)),
                    Node::File { content, size } => {
                        let mut chunks = ContentIter::new(self.chunks.clone(), content);
                        while let Some(placed) = chunks.next().await.unwrap() {
                            assert_eq!(placed.offset, bytes.len() as u64);
                            let stored = self.chunks.open(PackKind::Data, &placed.stored().id).unwrap();
                            let chunk = placed.extract(&stored).unwrap();
                            assert_eq!(self.ctx.keys.chunk_id(PackKind::Data, &chunk), placed.id);
                            bytes.extend_from_slice(&chunk);
                        }
                        assert_eq!(*size, bytes.len() as u64);
                    }
                    _ => {}
                }
                found.insert(path, (entry, bytes));
            }
        }
        found
    }
    async fn assert_matches_source(&self, summary: &Summary) {
        let found = self.contents(summary).await;
        let nodes = self.tree.0.lock().unwrap().nodes.clone();
        let wanted = nodes.iter().filter(|(path, held)| path.starts_with(b"/src") && held.readable);
        for (path, held) in wanted {
            let path = String::from_utf8(path.clone()).unwrap();
            let (entry, bytes) = found.get(&path).unwrap_or_else(|| panic!("{path} is missing"));
            assert_eq!(bytes[..], held.bytes[..], "{path}");
            assert_eq!(entry.meta, held.stat.meta, "{path}");
        }
    }
}

fn noise(len: usize, seed: u64) -> Vec<u8> {
    (0..len as u64).map(|n| splitmix(seed, n.wrapping_mul(0x9e37_79b9_7f4a_7c15)) as u8).collect()
}

fn sample_tree(tree: &MemoryTree) {
    tree.dir("/src");
    tree.dir("/src/sub");
    tree.dir("/src/empty");
    tree.dir("/elsewhere");
    tree.file("/elsewhere/not-asked-for", "x");
    tree.file("/src/a", "hello");
    tree.file("/src/none", "");
    tree.file("/src/exactly-min", noise(SIZES.min as usize, 9));
    tree.file("/src/big", noise(1_500_000, 1));
    tree.file("/src/big-copy", noise(1_500_000, 1));
    tree.file("/src/sub/text", b"all work and no play ".repeat(10_000));
    for n in 0..300 {
        tree.file(&format!("/src/sub/{n:04}"), format!("file {n}"));
    }
    tree.put("/src/link", FileKind::Symlink { target: b"../\xff".to_vec() }, Bytes::new(), OLD);
    tree.put("/src/pipe", FileKind::Fifo, Bytes::new(), OLD);
}

#[tokio::test]
async fn a_tree_comes_back_and_the_second_run_reads_nothing() {
    let bench = bench();
    sample_tree(&bench.tree);
    let first = bench.backup().await;
    assert_eq!(first.info.kind, SnapshotKind::Full, "there was no parent");
    assert_eq!((first.info.stats.files_new, first.info.stats.total_files), (306, 306));
    assert_eq!((first.degraded_packs, first.info.stats.unreadable), (0, 0));
    // The two identical large files are deduplicated.
    assert!(first.info.stats.data_added < 1_800_000, "{:?}", first.info.stats);
    bench.assert_matches_source(&first).await;
    let found = bench.contents(&first).await;
    assert!(!found.contains_key("/elsewhere") && found.contains_key("/src/empty"));
    assert_eq!(found["/src/link"].0.node, Node::Symlink { target: b"../\xff".to_vec() });

    bench.tree.take_opened();
    let packs = bench.cluster.state().packs.len();
    let second = bench.backup().await;
    assert_eq!(bench.tree.take_opened(), Vec::<String>::new());
    assert_eq!(bench.cluster.state().packs.len(), packs, "nothing new, so nothing sent");
    assert_eq!((second.info.kind, second.info.parent), (SnapshotKind::Incremental, first.snapshot));
    assert_eq!(second.info.base, first.snapshot);
    assert_eq!((second.info.stats.files_unmodified, second.info.stats.bytes_read), (306, 0));
    assert_eq!(second.info.root, first.info.root);
    let live = |id| bench.cluster.state().snapshots[&(bench.ctx.repo.id, id)].live.clone();
    assert_eq!(live(second.snapshot.unwrap()), live(first.snapshot.unwrap()), "both need the same chunks");
    assert!(bench.cluster.state().sessions.is_empty());
}

#[tokio::test]
async fn every_chunk_a_snapshot_references_is_in_its_bitmap() {
    let bench = bench();
    sample_tree(&bench.tree);
    bench.backup().await;
    let second = bench.backup().await;
    let record = bench.cluster.state().snapshots[&(bench.ctx.repo.id, second.snapshot.unwrap())].clone();
    let live = roaring::RoaringTreemap::deserialize_from(&record.live[..]).unwrap();
    let all: u64 = bench.cluster.state().chunks.len() as u64;
    assert_eq!(live.len(), all, "nothing was left out and this cluster holds nothing else");
}

#[tokio::test]
async fn an_edit_in_a_big_file_sends_few_chunks() {
    let bench = bench();
    sample_tree(&bench.tree);
    bench.backup().await;
    let mut edited = noise(1_500_000, 1);
    edited.splice(700_000..700_000, *b"inserted");
    bench.tree.file("/src/big", edited);
    let second = bench.backup().await;
    let stats = second.info.stats;
    assert!(stats.data_blobs <= 16 && stats.data_added < 64 << 10, "{stats:?}");
    assert!(stats.tree_added < 100 << 10, "{stats:?}");
    assert_eq!((stats.files_changed, stats.files_unmodified), (1, 305));
    bench.assert_matches_source(&second).await;
}

#[tokio::test]
async fn a_replaced_file_of_same_size_and_time_is_read_again() {
    let bench = bench();
    sample_tree(&bench.tree);
    bench.backup().await;
    // Same path, length and timestamps; only the inode differs.
    bench.tree.file("/src/a", "HELLO");
    bench.tree.take_opened();
    let second = bench.backup().await;
    assert_eq!(bench.tree.take_opened(), ["/src/a"]);
    bench.assert_matches_source(&second).await;
}

#[tokio::test]
async fn a_file_changed_near_the_scan_is_read_again() {
    let bench = bench();
    bench.tree.dir("/src");
    let now = FileTime::from_ms(bench.ctx.host.clock.now_ms() as i64);
    bench.tree.file_at("/src/fresh", "x", now);
    bench.tree.file("/src/old", "y");
    bench.backup().await;
    bench.tree.take_opened();
    bench.backup().await;
    assert_eq!(bench.tree.take_opened(), ["/src/fresh"]);
}

#[test]
fn the_racy_window_reaches_two_seconds_either_way_of_the_scan() {
    let entry = |ms: i64| {
        let meta = Meta { mtime: FileTime::from_ms(ms), ino: 1, ..Meta::default() };
        let content = crate::format::Content::Inline(Vec::new());
        Entry { name: b"x".to_vec(), node: Node::File { size: 0, content }, meta, inconsistent: false }
    };
    for (ms, same) in [(7_999, true), (8_000, false), (10_000, false), (22_000, false), (22_001, true)] {
        let was = entry(ms);
        assert_eq!(
            is_same(&Fingerprint::of(0, &was.meta), &was, (10_000, 20_000), Trust::default()),
            same,
            "{ms}"
        );
    }
    let was = entry(1_000);
    let now = Fingerprint::of(0, &was.meta);
    assert!(is_same(&now, &was, (10_000, 20_000), Trust::default()));
    for other in [
        Fingerprint { size: 1, ..now },
        Fingerprint { ino: 2, ..now },
        Fingerprint { mtime: FileTime::from_ms(1_001), ..now },
        Fingerprint { ctime: FileTime::from_ms(1_001), ..now },
    ] {
        assert!(!is_same(&other, &was, (10_000, 20_000), Trust::default()), "{other:?}");
    }
    assert!(!is_same(&now, &Entry { inconsistent: true, ..was }, (10_000, 20_000), Trust::default()));
}

#[tokio::test]
async fn unreadable_paths_are_reported_and_the_rest_is_saved() {
    let bench = bench();
    sample_tree(&bench.tree);
    bench.tree.forbid("/src/a");
    bench.tree.forbid("/src/empty");
    let paths = ["/src", "/gone", "/src/gone", "/src/link/inner"];
    let summary = bench.backup_paths(SnapshotKind::Incremental, &paths).await.unwrap();
    let named: Vec<_> = summary.info.unreadable.iter().map(|u| String::from_utf8_lossy(&u.path)).collect();
    assert_eq!(summary.info.stats.unreadable, 5);
    let missed = ["/gone", "/src/a", "/src/empty", "/src/gone", "/src/link"];
    assert!(missed.iter().all(|path| named.contains(&(*path).into())), "{named:?}");
    bench.assert_matches_source(&summary).await;
    assert!(!bench.contents(&summary).await.contains_key("/src/a"));
    let nothing = bench.backup_paths(SnapshotKind::Incremental, &["/gone"]).await;
    assert!(matches!(nothing, Err(Error::Local { .. })));
}

/// Exclusion rules must not apply to a requested path that lies below another requested path.
#[tokio::test]
async fn what_was_asked_for_is_taken_though_what_lies_around_it_is_not() {
    let bench = bench();
    let dirs = ["/src", "/src/home", "/src/home/me", "/src/cache", "/src/cache/keep"];
    dirs.iter().for_each(|dir| bench.tree.dir(dir));
    for file in ["/src/home/me/a", "/src/home/b", "/src/cache/c", "/src/cache/keep/d"] {
        bench.tree.file(file, "x");
    }
    bench.tree.file("/src/large", "xx");
    bench.tree.mount("/src/home");
    let exclude = vec![Exclude::parse(b"/src/cache", Case::Kept).unwrap()];
    let rules = Rules { exclude, larger_than: Some(1), one_file_system: true, ..Rules::default() };
    let below_src = async |also: &str| {
        let options = bench.options(SnapshotKind::Full, &["/src", also]);
        let summary = run(&bench.ctx, &Options { rules: rules.clone(), ..options }).await.unwrap();
        let found = bench.contents(&summary).await;
        found.keys().filter_map(|path| Some(path.strip_prefix("/src/")?.to_owned())).collect::<Vec<_>>()
    };
    assert_eq!(below_src("/src").await, ["home"]);
    assert_eq!(below_src("/src/home").await, ["home", "home/b", "home/me", "home/me/a"]);
    assert_eq!(below_src("/src/home/me").await, ["home", "home/me", "home/me/a"]);
    assert_eq!(below_src("/src/cache/keep").await, ["cache", "cache/keep", "cache/keep/d", "home"]);
    assert_eq!(below_src("/src/cache").await, ["cache", "cache/c", "cache/keep", "cache/keep/d", "home"]);
    assert_eq!(below_src("/src/large").await, ["home", "large"]);
}

#[tokio::test]
async fn a_changed_file_is_reread_and_one_that_keeps_changing_is_marked() {
    let bench = bench();
    bench.tree.dir("/src");
    bench.tree.file("/src/once", noise(50_000, 3));
    bench.tree.file("/src/ever", "x");
    let changing = [(b"/src/once".to_vec(), 1), (b"/src/ever".to_vec(), 99)];
    bench.tree.0.lock().unwrap().changing.extend(changing);
    let summary = bench.backup().await;
    let found = bench.contents(&summary).await;
    assert!(!found["/src/once"].0.inconsistent && found["/src/ever"].0.inconsistent);
    assert_eq!(summary.info.stats.inconsistent, 1);
    assert_eq!(
        summary.info.stats.bytes_read, 50_002,
        "a queued file that changed is reopened before it is read"
    );
    assert_eq!(found["/src/once"].1, noise(50_000, 3));
    assert_eq!(bench.tree.take_opened().len(), 4);
    bench.tree.0.lock().unwrap().changing.clear();
    bench.backup().await;
    assert_eq!(bench.tree.take_opened(), ["/src/ever"], "an inconsistent file is read again");
}

#[tokio::test]
async fn a_log_that_only_grows_is_consistent_and_a_database_that_grows_is_not() {
    let bench = bench();
    bench.tree.dir("/src");
    let paths = ["/src/a.db", "/src/a.log"];
    for path in paths {
        bench.tree.file(path, "first");
        bench.tree.0.lock().unwrap().changing.insert(path.into(), 99);
    }
    let found = bench.contents(&bench.backup().await).await;
    assert_eq!(paths.map(|path| found[path].0.inconsistent), [true, false]);
    assert_eq!(found["/src/a.log"].1, b"firstmore"[..]);
}

/// A user who swaps a link to a privileged program with their own file must not gain its
/// privileges.
#[tokio::test]
async fn a_file_that_is_replaced_while_it_is_read_has_no_privileges() {
    let bench = bench();
    bench.tree.dir("/src");
    let paths = ["/src/ever", "/src/replaced"];
    for path in paths {
        bench.tree.file(path, "x");
        let mut state = bench.tree.0.lock().unwrap();
        state.changing.insert(path.into(), 99);
        let meta = &mut state.nodes.get_mut(path.as_bytes()).unwrap().stat.meta;
        meta.mode = 0o4755;
        meta.xattrs = vec![(b"security.capability".to_vec(), vec![1]), (b"user.x".to_vec(), vec![2])];
    }
    let found = bench.contents(&bench.backup().await).await;
    let kept = paths.map(|path| (found[path].0.meta.mode, found[path].0.meta.xattrs.len()));
    assert_eq!(kept, [(0o4755, 2), (0o755, 1)]);
}

/// A file that grows faster than it is uploaded must not be read forever.
#[tokio::test(start_paused = true)]
async fn a_file_that_grows_is_read_as_far_as_it_was() {
    let bench = bench();
    bench.tree.dir("/src");
    bench.tree.file("/src/growing", noise(50_000, 3));
    let summary = bench.backup().await;
    assert_eq!((summary.info.stats.total_bytes, summary.info.stats.inconsistent), (50_000, 1));
    assert_eq!(summary.info.stats.bytes_read, 50_000, "a file that took an hour is not read again");
}

#[tokio::test]
async fn chunks_gone_from_the_catalogue_are_read_and_sent_again() {
    let bench = bench();
    sample_tree(&bench.tree);
    let first = bench.backup().await;
    let text = bench.contents(&first).await["/src/sub/text"].0.node.clone();
    let Node::File { content: crate::format::Content::Inline(chunks), .. } = text else {
        panic!("it is short")
    };
    bench.cluster.state().chunks.remove(&(bench.ctx.repo.id, chunks[0].id));
    bench.tree.take_opened();
    let second = bench.backup().await;
    assert_eq!(bench.tree.take_opened(), ["/src/sub/text"]);
    assert_eq!(second.info.stats.data_blobs, 1);
    bench.assert_matches_source(&second).await;
}

#[tokio::test]
async fn kinds_choose_their_parents() {
    let bench = bench();
    bench.tree.dir("/src");
    bench.tree.file("/src/a", "1");
    let paths = ["/src"];
    let full = bench.backup_paths(SnapshotKind::Full, &paths).await.unwrap();
    let first = bench.backup().await;
    let second = bench.backup().await;
    let differential = bench.backup_paths(SnapshotKind::Differential, &paths).await.unwrap();
    assert_eq!((full.info.parent, full.info.base), (None, None));
    assert_eq!((first.info.parent, second.info.parent), (full.snapshot, first.snapshot));
    assert_eq!((second.info.base, differential.info.parent), (full.snapshot, full.snapshot));
    let other = bench.backup_paths(SnapshotKind::Incremental, &["/src/a"]).await.unwrap();
    assert_eq!((other.info.parent, other.info.kind), (None, SnapshotKind::Full), "another group");
    bench.tree.take_opened();
    bench.backup_paths(SnapshotKind::Full, &paths).await.unwrap();
    assert_eq!(bench.tree.take_opened(), ["/src/a"], "a full run reads every byte");
    let corrupt = bench.backup().await;
    let key = (bench.ctx.repo.id, corrupt.snapshot.unwrap());
    bench.cluster.state().snapshots.get_mut(&key).unwrap().sealed = vec![1];
    assert_eq!(bench.backup().await.info.parent, corrupt.info.parent, "the newest that can be read");
}

#[tokio::test(start_paused = true)]
async fn more_than_fits_the_memory_for_chunks_still_flows() {
    let bench = bench();
    bench.tree.dir("/src");
    let noise = Bytes::from(noise(420 * 60_000, 4));
    assert!(noise.len() > DATA_BUDGET_BYTES_MIN);
    // Each directory ends in a tree chunk, which must get memory while data chunks fill every
    // queue.
    for dir in 0..60 {
        bench.tree.dir(&format!("/src/{dir}"));
        for file in 0..7 {
            let at = (dir * 7 + file) * 60_000;
            bench.tree.file(&format!("/src/{dir}/{file}"), noise.slice(at..at + 60_000));
        }
    }
    let done = tokio::time::timeout(Duration::from_secs(60), bench.backup()).await;
    let summary = done.expect("the pipeline does not deadlock");
    assert_eq!(summary.info.stats.data_added, 420 * 60_000);
    bench.assert_matches_source(&summary).await;
}

#[test]
fn a_backup_can_run_in_a_task() {
    fn is_send<T: Send>(_: &T) {}
    let bench = bench();
    is_send(&bench.backup());
}

#[tokio::test]
async fn a_hard_linked_file_is_read_once() {
    let bench = bench();
    bench.tree.dir("/src");
    bench.tree.dir("/src/z");
    for (name, len) in [("big", 300_000), ("small", 900), ("none", 0)] {
        bench.tree.file(&format!("/src/{name}"), noise(len, 7));
        bench.tree.link(&format!("/src/{name}"), &format!("/src/{name}-2"));
        bench.tree.link(&format!("/src/{name}"), &format!("/src/z/{name}-3"));
    }
    let summary = bench.backup().await;
    assert_eq!(bench.tree.take_opened().len(), 3, "one name of each");
    assert_eq!(summary.info.stats.bytes_read, 300_900);
    assert_eq!((summary.info.stats.total_files, summary.info.stats.total_bytes), (9, 3 * 300_900));
    bench.assert_matches_source(&summary).await;
}

#[tokio::test]
async fn a_hard_link_is_read_if_the_file_changed_during_the_first_read() {
    let bench = bench();
    bench.tree.dir("/src");
    bench.tree.file("/src/a", noise(50_000, 7));
    bench.tree.link("/src/a", "/src/b");
    // The scan saw both links before the change, so the second does not match what was read.
    bench.tree.0.lock().unwrap().changing.insert(b"/src/a".to_vec(), 1);
    let summary = bench.backup().await;
    assert_eq!(bench.tree.take_opened(), ["/src/a", "/src/a", "/src/b"]);
    let found = bench.contents(&summary).await;
    assert_eq!(found["/src/a"].1, found["/src/b"].1);
}

#[tokio::test]
async fn a_run_that_dies_leaves_one_checkpoint_and_the_next_run_removes_it() {
    let bench = bench();
    bench.tree.dir("/src");
    bench.tree.file("/src/a", noise(5_000, 1));
    let done = bench.backup().await;
    let options = bench.options(SnapshotKind::Incremental, &["/src"]);
    let ctx = &bench.ctx;
    let group = bench.ctx.keys.group("here", &options.paths);
    let left = || async { parent::choose(ctx, &options, group).await.unwrap() };
    let session = SessionId([9; 16]);
    ctx.catalogue.open_session(session, ctx.repo.id, 0).await.unwrap();
    let tracker = ChunkTracker::default();
    let checkpoints = Checkpoints::new(ctx, session, group, &options);
    tracker.claim(ChunkId([1; 32]));
    tracker.present(ChunkId([1; 32]), Ordinal(0));
    checkpoints.make(&tracker).await.unwrap();
    let first = left().await.checkpoints;
    assert_eq!(first, Vec::from_iter(checkpoints.last()));
    tracker.present(ChunkId([2; 32]), Ordinal(1));
    checkpoints.make(&tracker).await.unwrap();
    let second = left().await;
    assert_eq!(second.checkpoints, Vec::from_iter(checkpoints.last()), "each replaces the one before");
    assert_ne!(second.checkpoints, first);
    assert_eq!(second.base.map(|base| base.id), done.snapshot, "a checkpoint is never a parent");
    bench.backup().await;
    assert!(left().await.checkpoints.is_empty());
}

#[tokio::test]
async fn a_long_run_makes_checkpoints_and_its_snapshot_replaces_the_last() {
    let bench = bench();
    bench.tree.dir("/src");
    bench.tree.file("/src/a", noise(900_000, 3));
    let options = Options { checkpoint_ms: Some(1), ..bench.options(SnapshotKind::Full, &["/src"]) };
    run(&bench.ctx, &options).await.unwrap();
    assert!(bench.cluster.state().partial_commits > 0);
    let group = bench.ctx.keys.group("here", &options.paths);
    let options = bench.options(SnapshotKind::Incremental, &["/src"]);
    let left = parent::choose(&bench.ctx, &options, group).await.unwrap();
    assert!(left.checkpoints.is_empty() && left.base.is_some());
}

#[tokio::test(start_paused = true)]
async fn no_checkpoint_is_in_flight_when_the_snapshot_is_committed() {
    let bench = bench();
    let ctx = &bench.ctx;
    let session = SessionId([9; 16]);
    ctx.catalogue.open_session(session, ctx.repo.id, 0).await.unwrap();
    let options = bench.options(SnapshotKind::Full, &["/src"]);
    let tracker = ChunkTracker::default();
    let report = Report::new(ctx.progress.clone(), &options);
    report.stored(1, 1, false);
    let checkpoints = Checkpoints::new(ctx, session, [0; 16], &options);
    let gate = bench.cluster.commit_gate.lock().await;
    let work = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        drop(gate);
        Ok(())
    };
    checkpoints.during(std::pin::pin!(work), &tracker, &report).await.unwrap();
    assert_eq!(bench.cluster.state().partial_commits, 1);
}

#[tokio::test]
async fn a_checkpoint_whose_successor_failed_is_removed() {
    let bench = bench();
    let ctx = &bench.ctx;
    let session = SessionId([9; 16]);
    ctx.catalogue.open_session(session, ctx.repo.id, 0).await.unwrap();
    let options = bench.options(SnapshotKind::Full, &["/src"]);
    let good = ChunkTracker::default();
    let refused = ChunkTracker::default();
    refused.present(ChunkId([1; 32]), Ordinal(7));
    let checkpoints = Checkpoints::new(ctx, session, [0; 16], &options);
    checkpoints.make(&good).await.unwrap();
    checkpoints.make(&refused).await.unwrap_err();
    checkpoints.make(&good).await.unwrap();
    checkpoints.give_up().await;
    assert!(bench.cluster.state().snapshots.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_refused_checkpoint_is_not_made_again_at_once() {
    let bench = bench();
    let ctx = &bench.ctx;
    let session = SessionId([9; 16]);
    ctx.catalogue.open_session(session, ctx.repo.id, 0).await.unwrap();
    let options = bench.options(SnapshotKind::Full, &["/src"]);
    let tracker = ChunkTracker::default();
    let report = Report::new(ctx.progress.clone(), &options);
    // The catalogue has no such chunk, so it rejects the checkpoint.
    tracker.present(ChunkId([1; 32]), Ordinal(7));
    report.stored(1, 1, false);
    let checkpoints = Checkpoints::new(ctx, session, [0; 16], &options);
    let minute = tokio::time::timeout(Duration::from_secs(60), checkpoints.run(&tracker, &report));
    assert!(minute.await.is_err(), "it goes on for ever");
    assert_eq!(bench.cluster.state().refused_commits, 6);
}

/// An oversized snapshot description must not fail the backup after all data is stored.
#[tokio::test]
async fn too_many_paths_are_summarized_and_unreadable_ones_give_way() {
    let bench = bench();
    sample_tree(&bench.tree);
    let backup = async |len: usize| {
        let mut options = bench.options(SnapshotKind::Full, &["/src"]);
        options.paths.extend((0..1_000).map(|n| format!("/{n:0len$}").into_bytes()));
        run(&bench.ctx, &options).await
    };
    let paths = backup(1_100).await.unwrap().info.paths;
    assert!(matches!(&paths[..], [only] if only.starts_with(b"/./1001 paths ")));
    let info = backup(700).await.unwrap().info;
    assert!(info.stats.unreadable == 1_000 && info.has_unlisted_gaps());
}

/// A stream source that calls `end` when it is exhausted.
fn stream(path: &str, end: impl FnOnce() + Send + 'static) -> Arc<StreamSource> {
    let verdict = Box::pin(async {
        end();
        Ok(())
    });
    Arc::new(StreamSource::new(path.into(), 1_000, Box::pin(&b"a dump"[..]), verdict))
}

#[tokio::test]
async fn a_stream_named_like_the_root_is_refused() {
    let mut bench = bench();
    let exclude = vec![Exclude::parse(b"*.sql", Case::Kept).unwrap()];
    for (path, is_saved) in [("/", false), ("/db.sql", true)] {
        bench.ctx.source = stream(path, || {});
        let rules = Rules { exclude: exclude.clone(), ..Rules::default() };
        let options = Options { rules, ..bench.options(SnapshotKind::Full, &[path]) };
        match run(&bench.ctx, &options).await {
            Ok(saved) => assert!(is_saved && saved.info.stats.total_bytes == 6, "{path}"),
            Err(error) => assert!(!is_saved && error.to_string().contains("--stdin-filename"), "{error}"),
        }
    }
}

/// The backup must report the expired session, not restart and fail on the consumed stream.
#[tokio::test]
async fn a_stream_whose_session_has_ended_is_not_read_again() {
    let mut bench = bench();
    let cluster = bench.cluster.clone();
    bench.ctx.source = stream("/db", move || cluster.state().sessions.clear());
    let error = bench.backup_paths(SnapshotKind::Full, &["/db"]).await.unwrap_err();
    assert!(matches!(error, Error::SessionEnded(_)), "{error}");
}

/// A copy must record the scan time of its original. Otherwise the next copy treats a file with a
/// racy timestamp as unchanged.
#[tokio::test]
async fn what_changed_near_the_scan_of_the_original_is_read_by_the_next_copy() {
    let bench = bench();
    bench.tree.dir("/src");
    bench.tree.file("/src/a", "x");
    let near = OLD.as_ms() as u64;
    for (scanned_ms, read) in [((near - 500, near - 100), 1), ((near + 9_000, near + 9_100), 0)] {
        let options =
            Options { scanned_ms: Some(scanned_ms), ..bench.options(SnapshotKind::Full, &["/src"]) };
        let first = run(&bench.ctx, &options).await.unwrap();
        assert_eq!((first.info.scan_start_ms, first.info.scan_end_ms), scanned_ms);
        assert_eq!(bench.backup().await.info.stats.bytes_read, read);
    }
}

/// The timestamps of ancestor directories must not count as a change.
#[tokio::test]
async fn nothing_has_changed_if_only_what_lies_above_has() {
    let bench = bench();
    bench.tree.dir("/up");
    bench.tree.dir("/up/src");
    bench.tree.file("/up/src/a", "x");
    let skip = |paths: &[&str]| Options {
        skip_if_unchanged: true,
        ..bench.options(SnapshotKind::Incremental, paths)
    };
    let first = run(&bench.ctx, &skip(&["/up/src"])).await.unwrap();
    assert!(first.snapshot.is_some());
    bench.tree.file("/up/beside", "y");
    bench.tree.put("/up", FileKind::Dir, Bytes::new(), FileTime::from_ms(5_000));
    let second = run(&bench.ctx, &skip(&["/up/src"])).await.unwrap();
    assert_eq!((second.snapshot, second.info.root == first.info.root), (None, false));
    bench.tree.file("/up/src/b", "z");
    assert!(run(&bench.ctx, &skip(&["/up/src"])).await.unwrap().snapshot.is_some());
}
