//! Backups of a file that changes in places, and every reader of them.
#![expect(clippy::disallowed_methods, reason = "the source and the cache are real files")]

use super::*;
use crate::client::{Access, NewKey};
use crate::crypto::{KdfParams, SlotNote};
use crate::diff::Side;
use crate::dump::Archive;
use crate::files::{RealTarget, WriteMode};
use crate::format::config::ChunkSizes;
use crate::format::{Content, ContentIter, Node, RepoConfig};
use crate::list::{Filter, Snapshot};
use crate::progress::Silent;
use crate::testing::{MemoryCluster, Planter, entry, host};
use crate::{Backup, Secret, check, restore, vfs};
use farshore_core::catalogue::{PackKind, SnapshotKind};
use farshore_core::host::task::splitmix;
use farshore_core::host::{Entropy, Host};
use farshore_core::id::ChunkId;
use farshore_core::policy::Policy;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};

const POLICY: Policy = Policy { regions: 1, nodes: 0, providers: 0, floor_nodes: 1 };

/// The keys decide where chunks end, and so what an edit costs.
struct Seeded(AtomicU64);

impl Entropy for Seeded {
    fn fill(&self, bytes: &mut [u8]) {
        bytes.fill_with(|| splitmix(0, self.0.fetch_add(1, Ordering::Relaxed)) as u8);
    }
}

struct Bench {
    cluster: Arc<MemoryCluster>,
    owner: Repository,
    /// The key that backs up.
    access: Access,
    dir: tempfile::TempDir,
    file: Vec<u8>,
    draws: u64,
}

impl Bench {
    /// A file of over 64 chunks has a long list.
    async fn new(chunks: u64, is_put_only: bool) -> Self {
        let cluster = MemoryCluster::new(3, 1);
        let dir = tempfile::tempdir().unwrap();
        let client = Client::from_parts(
            Host { entropy: Arc::new(Seeded(chunks.into())), ..host() },
            cluster.clone(),
            cluster.clone(),
        );
        let client = client.with_cache(Cache::new(dir.path().join("cache")));
        let config = RepoConfig {
            chunks: ChunkSizes::around(16 << 10),
            pack_bytes: 256 << 10,
            ..RepoConfig::default()
        };
        let owner = client.create_repository_as("r", POLICY, "x", KdfParams::CHEAPEST, config).await.unwrap();
        let secret = Secret::passphrase("put");
        let note = SlotNote { user: "u".into(), host: "h".into(), created_ms: 1 };
        owner
            .add_put_only_key(&NewKey { secret: secret.clone(), kdf: KdfParams::CHEAPEST, note })
            .await
            .unwrap();
        let secret = if is_put_only { secret } else { Secret::passphrase("x") };
        let access =
            client.unlock_as_allowed(client.find_repository("r").await.unwrap(), secret).await.unwrap();
        let file = (0..chunks * 20_000).map(|at| splitmix(chunks, at) as u8).collect();
        Bench { cluster, owner, access, dir, file, draws: 0 }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Overwrites a byte and inserts another, about once in each two chunks.
    fn edit(&mut self) {
        for _ in 0..self.file.len() / 80_000 {
            self.draws += 1;
            let [one, other] = [1, 2].map(|seed| splitmix(seed, self.draws) as usize % self.file.len());
            self.file[one] ^= 1;
            self.file.insert(other, 7);
        }
    }

    async fn back_up(&self) -> Snapshot {
        fs::write(self.path("file"), &self.file).unwrap();
        let backup = Backup::with_access(&self.access, [self.path("file")]);
        let id = backup.run().await.unwrap().snapshot.unwrap();
        self.owner.resolve(id.to_string().as_bytes(), &Filter::default()).await.unwrap().0
    }

    /// The first two nights store whole chunks.
    async fn third_night(&mut self) -> Snapshot {
        for _ in 0..2 {
            self.back_up().await;
            self.edit();
        }
        self.back_up().await
    }

    fn stored_path(&self) -> Vec<u8> {
        self.path("file").into_os_string().into_encoded_bytes()
    }

    async fn dump(&self, repository: &Repository, snapshot: &Snapshot) -> crate::Result<Vec<u8>> {
        let mut out = Vec::new();
        repository
            .dump(snapshot, None, &self.stored_path())
            .await?
            .run(Archive::Tar, &mut out, &Silent)
            .await?;
        Ok(out)
    }

    async fn chunks(&self, snapshot: &Snapshot) -> ContentIter {
        let entry =
            crate::walk::entry_at(&*self.owner.trees(), snapshot.info.root, &self.stored_path()).await;
        let Node::File { content, .. } = entry.unwrap().unwrap().node else { panic!("it is a file") };
        ContentIter::new(self.owner.trees(), &content)
    }

    /// The bytes of the stored chunks that the file needs.
    async fn needed_bytes(&self, snapshot: &Snapshot) -> u64 {
        let mut chunks = self.chunks(snapshot).await;
        let mut all = BTreeMap::new();
        while chunks.next().await.unwrap().is_some() {
            all.extend(chunks.stored().iter().map(|stored| (stored.id, u64::from(stored.len))));
        }
        all.values().sum()
    }

    /// Drops every other snapshot, and every chunk outside this one's live set.
    fn keep_only(&self, snapshot: &Snapshot) {
        let mut state = self.cluster.state();
        state.snapshots.retain(|(_, id), _| *id == snapshot.id);
        let live = &state.snapshots.values().next().unwrap().live;
        let live = roaring::RoaringTreemap::deserialize_from(&live[..]).unwrap();
        state.chunks.retain(|_, chunk| live.contains(chunk.ordinal.0));
    }

    fn indexes(&self) -> Vec<PathBuf> {
        let dir = self.path(&format!("cache/tree-chunks/{}/blocks/files", self.owner.id()));
        fs::read_dir(dir).into_iter().flatten().map(|entry| entry.unwrap().path()).collect()
    }

    fn is_cheap(&self, snapshot: &Snapshot) -> bool {
        snapshot.info.stats.data_added * 6 < self.file.len() as u64
    }
}

#[tokio::test]
async fn each_snapshot_stands_alone_and_reads_less_than_twice_its_size() {
    for (chunks, is_put_only) in [(20, false), (80, true)] {
        let mut bench = Bench::new(chunks, is_put_only).await;
        bench.third_night().await;
        let mut added = 0;
        for night in 0..40 {
            if night % 8 != 0 {
                bench.edit();
            }
            let gets = bench.cluster.state().gets;
            let snapshot = bench.back_up().await;
            assert_eq!(bench.cluster.state().gets, gets, "a backup downloads nothing");
            added += snapshot.info.stats.data_added;
            bench.keep_only(&snapshot);
            assert!(bench.dump(&bench.owner, &snapshot).await.unwrap() == bench.file, "night {night}");
            assert!(bench.needed_bytes(&snapshot).await * 100 <= bench.file.len() as u64 * 175);
        }
        assert!(added < 10 * bench.file.len() as u64, "{added}");
    }
}

#[tokio::test]
async fn a_patched_file_is_restored_mounted_checked_counted_and_copied() {
    for chunks in [20, 80] {
        let mut bench = Bench::new(chunks, false).await;
        let snapshot = bench.third_night().await;
        assert!(bench.is_cheap(&snapshot));
        bench.keep_only(&snapshot);
        let owner = &bench.owner;

        fs::create_dir(bench.path("back")).unwrap();
        let target = RealTarget::open(&host(), &bench.path("back"), WriteMode::default()).await.unwrap();
        let limits = restore::WindowLimits { uses: 7, small_file: 1, ..Default::default() };
        let options = restore::Options { limits, ..Default::default() };
        let restored = bench.path("back").join(bench.path("file").strip_prefix("/").unwrap());
        for _ in 0..2 {
            assert_eq!(owner.restore(&snapshot, &options, &target, &Silent).await.unwrap().problems, 0);
            assert!(fs::read(&restored).unwrap() == bench.file);
            fs::write(&restored, &bench.file[..100_000]).unwrap();
        }

        let view = owner.view(vfs::Options::default());
        let mut ino = vfs::ROOT;
        let path = format!("ids/{}{}", snapshot.id.short(), bench.path("file").display());
        for name in path.split('/') {
            ino = view.lookup(ino, name.as_bytes()).await.unwrap().expect(name).ino;
        }
        for at in (0..bench.file.len() - 30_000).step_by(50_001) {
            assert!(
                view.read(ino, at as u64, 30_000, true).await.unwrap().concat() == bench.file[at..][..30_000]
            );
        }

        let report = owner.check(check::Options { read: check::Subset::All }, &Silent).await.unwrap();
        assert!(report.broken.is_empty());
        let counted = owner.stored_for(std::slice::from_ref(&snapshot)).await.unwrap().blobs;
        assert_eq!(counted as usize, bench.cluster.state().chunks.len());
        let other = owner.client().create_repository("o", POLICY, "x", KdfParams::CHEAPEST).await.unwrap();
        Box::pin(other.copy(owner, &snapshot, Arc::new(Silent))).await.unwrap();
        assert!(bench.dump(&other, &other.latest().await.unwrap()).await.unwrap() == bench.file);
    }
}

/// Takes enough shards from the packs of these chunks to make them unreadable.
fn lose(bench: &Bench, ids: &[ChunkId]) {
    let mut state = bench.cluster.state();
    let lost = BTreeSet::from_iter(
        ids.iter().map(|id| state.chunks.iter().find(|(key, _)| key.1 == *id).unwrap().1.pack),
    );
    for pack in state.packs.values_mut().filter(|pack| lost.contains(&pack.no)) {
        pack.stripe.shards.iter_mut().for_each(|shard| shard.node = None);
    }
}

#[tokio::test]
async fn a_chunk_is_readable_if_any_form_of_it_is() {
    for (chunks, loses_whole) in [(20, false), (80, false), (20, true)] {
        let mut bench = Bench::new(chunks, false).await;
        let patched = bench.third_night().await;
        bench.indexes().iter().for_each(|index| fs::remove_file(index).unwrap());
        let whole = bench.back_up().await;
        let mut layouts = Vec::new();
        let mut list = bench.chunks(&patched).await;
        while list.next().await.unwrap().is_some() {
            layouts.extend(list.patched().cloned());
        }
        assert!(!layouts.is_empty());
        let lost = layouts.iter().map(|one| if loses_whole { one.id } else { one.sources[0].id });
        lose(&bench, &Vec::from_iter(lost));
        let snapshot = if loses_whole { &whole } else { &patched };
        let owner = &bench.owner;
        assert!(bench.dump(owner, snapshot).await.unwrap() == bench.file);

        fs::create_dir(bench.path("back")).unwrap();
        let target = RealTarget::open(&host(), &bench.path("back"), WriteMode::default()).await.unwrap();
        let restored = owner.restore(snapshot, &restore::Options::default(), &target, &Silent).await;
        assert_eq!(restored.unwrap().problems, 0);
        let restored = bench.path("back").join(bench.path("file").strip_prefix("/").unwrap());
        assert!(fs::read(&restored).unwrap() == bench.file);

        let view = owner.view(vfs::Options::default());
        let mut ino = vfs::ROOT;
        for name in format!("ids/{}{}", snapshot.id.short(), bench.path("file").display()).split('/') {
            ino = view.lookup(ino, name.as_bytes()).await.unwrap().expect(name).ino;
        }
        for at in (0..bench.file.len() - 30_000).step_by(30_000) {
            let read = view.read(ino, at as u64, 30_000, true).await.unwrap();
            assert!(read.concat() == bench.file[at..][..30_000]);
        }

        for read in [check::Subset::Nothing, check::Subset::All] {
            let report = owner.check(check::Options { read }, &Silent).await.unwrap();
            assert!(report.broken.is_empty(), "{:?}", report.broken);
            assert!(report.unreadable > 0, "a repair must follow, or a forget could remove the other form");
        }
        let other = owner.client().create_repository("o", POLICY, "x", KdfParams::CHEAPEST).await.unwrap();
        Box::pin(other.copy(owner, snapshot, Arc::new(Silent))).await.unwrap();
        assert!(bench.dump(&other, &other.latest().await.unwrap()).await.unwrap() == bench.file);
    }
}

#[tokio::test]
async fn no_patch_builds_on_what_a_full_backup_has_replaced() {
    for (is_put_only, misses_cache) in [(false, false), (true, false), (false, true), (true, true)] {
        let mut bench = Bench::new(20, is_put_only).await;
        bench.third_night().await;
        let index = bench.indexes().pop().unwrap();
        let stale = fs::read(&index).unwrap();
        bench.edit();
        fs::write(bench.path("file"), &bench.file).unwrap();
        let full = Backup::with_access(&bench.access, [bench.path("file")]).kind(SnapshotKind::Full);
        full.force(true).run().await.unwrap();
        if misses_cache {
            fs::write(&index, stale).unwrap();
        }
        let mut list = bench.chunks(&bench.owner.latest().await.unwrap()).await;
        let mut allowed = BTreeSet::new();
        while list.next().await.unwrap().is_some() {
            assert!(list.patched().is_none());
            allowed.extend(list.stored().iter().map(|stored| stored.id));
        }
        let before = BTreeSet::from_iter(bench.cluster.state().chunks.keys().map(|key| key.1));
        bench.edit();
        let next = bench.back_up().await;
        assert_eq!(bench.is_cheap(&next), !misses_cache);
        let mut list = bench.chunks(&next).await;
        while list.next().await.unwrap().is_some() {
            assert!(list.stored().iter().all(|one| allowed.contains(&one.id) || !before.contains(&one.id)));
        }
    }
}

#[tokio::test]
async fn equal_files_are_equal_however_they_are_stored() {
    for chunks in [20, 80] {
        let mut bench = Bench::new(chunks, false).await;
        let patched = bench.third_night().await;
        bench.indexes().iter().for_each(|index| fs::remove_file(index).unwrap());
        let whole = bench.back_up().await;
        assert!(bench.needed_bytes(&whole).await < bench.needed_bytes(&patched).await);
        bench.file[9] ^= 1;
        let changed = bench.back_up().await;
        for (new, files) in [(&whole, 0), (&changed, 1)] {
            let sides = (Side { snapshot: &patched, path: None }, Side { snapshot: new, path: None });
            assert_eq!(bench.owner.diff(sides, false, &mut drop).await.unwrap().changed_files, files);
        }
        let versions = bench.owner.versions(&bench.stored_path(), &Filter::default()).await.unwrap().versions;
        assert_eq!(Vec::from_iter(versions.iter().map(|version| version.snapshots.len())), [1, 2, 1, 1]);
    }
}

#[tokio::test]
async fn a_bad_cache_or_a_lost_source_costs_one_night() {
    let mut bench = Bench::new(20, false).await;
    bench.back_up().await;
    assert!(bench.indexes().is_empty(), "a file that has not changed has no index");
    bench.third_night().await;
    let [index] = &bench.indexes()[..] else { panic!("there is one, and no draft") };
    let stale = fs::read(index).unwrap();
    // A sixty-fourth, and the sources of each of these small chunks.
    assert!(stale.len() < bench.file.len() / 64 + 20 * 300);
    for accident in 0..5 {
        match accident {
            0 => fs::remove_file(index).unwrap(),
            1 => fs::write(index, &stale[..stale.len() / 2]).unwrap(),
            2 => fs::write(index, [&[0; 5_000], &stale[5_000..]].concat()).unwrap(),
            3 => fs::write(index, &stale).unwrap(),
            _ => {
                let mut state = bench.cluster.state();
                let data = BTreeSet::from_iter(
                    state.packs.values().filter(|pack| pack.kind == PackKind::Data).map(|pack| pack.no),
                );
                state.chunks.retain(|_, chunk| !data.contains(&chunk.pack));
            }
        }
        for night in 0..2 {
            bench.edit();
            let snapshot = bench.back_up().await;
            bench.keep_only(&snapshot);
            assert!(bench.dump(&bench.owner, &snapshot).await.unwrap() == bench.file);
            assert!(night == 0 || bench.is_cheap(&snapshot), "accident {accident}");
        }
    }
}

#[tokio::test]
async fn an_unchanged_patched_file_and_a_new_hard_link_keep_what_they_need() {
    for chunks in [20, 80] {
        let mut bench = Bench::new(chunks, false).await;
        let back_up = async |bench: &Bench| {
            let id = Backup::new(&bench.owner, [bench.dir.path()]).run().await.unwrap().snapshot.unwrap();
            let snapshot =
                bench.owner.resolve(id.to_string().as_bytes(), &Filter::default()).await.unwrap().0;
            bench.keep_only(&snapshot);
            assert!(bench.owner.check(check::Options::default(), &Silent).await.unwrap().broken.is_empty());
            snapshot
        };
        for _ in 0..3 {
            bench.edit();
            fs::write(bench.path("file"), &bench.file).unwrap();
            back_up(&bench).await;
        }
        let unread = Backup::new(&bench.owner, [bench.dir.path()]).options(|options| {
            options.scanned_ms = Some((u64::MAX / 4, u64::MAX / 4));
        });
        unread.run().await.unwrap();
        let kept = back_up(&bench).await;
        assert_eq!(kept.info.stats.bytes_read, 0);
        assert!(bench.needed_bytes(&kept).await > bench.file.len() as u64);
        fs::hard_link(bench.path("file"), bench.path("link")).unwrap();
        back_up(&bench).await;
    }
}

#[tokio::test]
async fn a_put_only_key_tells_patches_of_random_data_from_ransomware() {
    let mut bench = Bench::new(250, true).await;
    bench.third_night().await;
    bench.edit();
    assert!(!bench.back_up().await.info.looks_encrypted());
    // Some ransomware encrypts only the start of a large file.
    bench.file[..8_192].iter_mut().for_each(|byte| *byte = byte.wrapping_add(1));
    assert!(bench.back_up().await.info.looks_encrypted());
}

#[tokio::test]
async fn a_patch_that_gives_other_bytes_is_damage() {
    let mut p = Planter::new(1 << 16).await;
    let patch = b"\x01\x02\x01\x05\x01\x00\x06\0\0\0";
    let items = [(&patch[..], 0xc000_000a), (b"jello", 0x8000_0005)];
    let mut list = Vec::new();
    for (plain, len) in items {
        list.push(crate::format::ContentChunk { id: p.chunk(PackKind::Data, plain).await, len });
    }
    list.push(crate::format::ContentChunk { id: p.keys.chunk_id(PackKind::Data, b"hello"), len: 5 });
    let root = p.dir(vec![entry(b"a", Node::File { size: 5, content: Content::Inline(list) })]).await;
    p.snapshot(1, "h", root).await;
    let repository = p.repository().await;
    let dump = repository.dump(&repository.latest().await.unwrap(), None, b"/a").await.unwrap();
    let error = dump.run(Archive::Tar, &mut Vec::new(), &Silent).await.unwrap_err();
    assert!(error.to_string().contains("does not match its id"), "{error}");
    let report = repository.check(check::Options { read: check::Subset::All }, &Silent).await.unwrap();
    assert_eq!(report.broken.len(), 1);
}

#[tokio::test]
async fn a_backup_turns_patches_on_and_they_stay_on() {
    let first = Planter::new(1 << 16).await.repository().await;
    let config = RepoConfig { has_patches: false, bundle_bytes: 0, ..RepoConfig::default() };
    let old = first.client().create_repository_as("old", first.policy(), "x", KdfParams::CHEAPEST, config);
    let old = old.await.unwrap();
    let has_patches = async || first.client().open_repository("old", "x").await.unwrap().config().has_patches;
    let backup = || crate::Backup::of_stream(&old, "/file", &b"data"[..]);
    backup().options(|all| all.dry_run = true).run().await.unwrap();
    assert!(!has_patches().await);
    backup().run().await.unwrap();
    old.enable_bundles().await.unwrap();
    old.rotate_keys(&SlotNote { user: "u".into(), host: "h".into(), created_ms: 1 }).await.unwrap();
    assert!(has_patches().await);
}
