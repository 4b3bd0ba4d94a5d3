//! Tests of tree reads against the in-memory cluster.

use super::*;
use crate::cache::Cache;
use crate::client::{Client, Repository};
use crate::format::Node;
use crate::testing::{Planter, entry, host};
use crate::walk::{Step, Walk};
use farshore_core::catalogue::PackRecord;
use farshore_core::id::{PackNo, hash_parts};

/// A long-lived reader, such as a mount, must refresh the topology for tree chunks too.
#[tokio::test]
async fn trees_are_read_from_nodes_that_joined_after_we_did() {
    let mut p = Planter::new(1 << 20).await;
    let id = p.chunk(PackKind::Tree, b"a node").await;
    p.flush_all().await;
    let trees = p.repository().await.trees();
    let all = p.cluster.node_ids();
    p.cluster.state().strangers.extend(all);
    assert_eq!(trees.chunk(&id).await.unwrap(), "a node");
}

/// After a recovery, a pack number may belong to another pack. The cached chunk table must not
/// be applied to it.
#[tokio::test]
async fn a_reused_pack_number_does_not_corrupt_the_cache() {
    let mut p = Planter::new(1 << 20).await;
    let first = p.chunk(PackKind::Tree, b"first").await;
    p.flush_all().await;
    let second = p.chunk(PackKind::Tree, b"the second").await;
    p.flush_all().await;
    let trees = p.repository().await.trees();
    assert_eq!(trees.chunk(&first).await.unwrap(), "first");
    {
        let mut state = p.cluster.state();
        let other = |no: PackNo| PackNo(3 - no.0);
        let packs = std::mem::take(&mut state.packs).into_values();
        state.packs = packs.map(|p| (other(p.no), PackRecord { no: other(p.no), ..p })).collect();
        state.chunks.values_mut().for_each(|chunk| chunk.pack = other(chunk.pack));
    }
    assert_eq!(trees.chunk(&second).await.unwrap(), "the second");
    assert_eq!(trees.chunk(&first).await.unwrap(), "first");
}

const DIRS: usize = 400;

/// Directories of about 4 KiB in groups of twenty, spread over ten packs as after ten backups. Each
/// pack also holds as many superseded ones.
async fn aged(p: &mut Planter) -> ChunkId {
    let mut dirs = vec![ChunkId([0; 32]); DIRS];
    for run in 0..10 {
        for (dir, version) in (run..DIRS).step_by(10).flat_map(|dir| [(dir, 0), (dir, 1)]) {
            let noise = |part: u8| hash_parts(&[&dir.to_le_bytes(), &[version, part]]);
            let target = (0..128).flat_map(noise).collect();
            dirs[dir] = p.dir(vec![entry(b"link", Node::Symlink { target })]).await;
        }
        p.flush_all().await;
    }
    let named = |roots: &[ChunkId]| {
        let dir =
            |(n, root): (usize, &ChunkId)| entry(format!("{n:02}").as_bytes(), Node::Dir { root: *root });
        roots.iter().enumerate().map(dir).collect()
    };
    let mut groups = Vec::new();
    for group in dirs.chunks(20) {
        groups.push(p.dir(named(group)).await);
    }
    let root = p.dir(named(&groups)).await;
    p.flush_all().await;
    root
}

/// Walks the whole tree, and returns the bytes that were read from the cluster.
async fn walk(repository: &Repository, root: ChunkId) -> u64 {
    let mut walk = Walk::new(repository.trees(), root);
    let mut entries = 0;
    while let Some(step) = walk.next().await {
        assert!(!matches!(step, Step::Broken(..)), "{step:?}");
        entries += usize::from(matches!(step, Step::Entry(..)));
    }
    assert_eq!(entries, 20 + 2 * DIRS);
    repository.read_stats().bytes
}

async fn with_cache(p: &Planter, cache: Cache) -> Repository {
    let client = Client::from_parts(host(), p.cluster.clone(), p.cluster.clone());
    client.with_cache(cache).open_repository("r", "secret").await.unwrap()
}

#[tokio::test]
async fn a_walk_reads_no_block_twice_and_waits_for_few_reads() {
    let mut p = Planter::new(32 << 20).await;
    let root = aged(&mut p).await;
    let stored: u64 = p.cluster.state().packs.values().map(|pack| pack.len).sum();
    let repository = p.repository().await;
    assert!(walk(&repository, root).await <= stored);
    let rounds = repository.trees().blocks().plans;
    assert!(rounds <= 5, "{rounds} rounds");
}

#[tokio::test]
async fn a_path_lookup_reads_nothing_ahead() {
    let mut p = Planter::new(32 << 20).await;
    let mut root = aged(&mut p).await;
    let repository = p.repository().await;
    for name in [&b"07"[..], b"13", b"link"] {
        let found = tree::lookup(&*repository.trees(), root, name).await.unwrap().unwrap();
        if let Node::Dir { root: below } = found.node {
            root = below;
        }
    }
    assert!(repository.read_stats().bytes < 200 << 10, "{:?}", repository.read_stats());
}

#[tokio::test]
async fn a_lost_pack_hides_no_other_directory() {
    let mut p = Planter::new(32 << 20).await;
    let root = aged(&mut p).await;
    let lost = p.cluster.state().packs[&PackNo(3)].stripe.id;
    p.cluster.state().shards.retain(|(_, shard), _| shard.stripe != lost);
    let mut walk = Walk::new(p.repository().await.trees(), root);
    let mut broken = 0;
    while let Some(step) = walk.next().await {
        broken += usize::from(matches!(step, Step::Broken(..)));
    }
    assert_eq!(broken, DIRS / 10);
}

#[tokio::test]
async fn the_local_cache_serves_later_runs_and_heals_itself() {
    let mut p = Planter::new(32 << 20).await;
    let dir = tempfile::tempdir().unwrap();
    let root = aged(&mut p).await;
    let cache = Cache::new(dir.path());
    let run = async || walk(&with_cache(&p, cache.clone()).await, root).await;
    let (one, other) = tokio::join!(run(), run());
    assert!(one + other > 0);
    // Each run may have removed a chunk that the other was still writing.
    run().await;
    assert_eq!(run().await, 0);
    assert!(walk(&with_cache(&p, cache.clone()).await.uncached(), root).await > 0);

    let name = root.to_string();
    let file = dir.path().join(format!("tree-chunks/{}/{}/{name}", p.keys.repo(), &name[..2]));
    #[expect(clippy::disallowed_methods, reason = "the test damages the cache")]
    std::fs::write(file, "torn").unwrap();
    assert!(run().await > 0);
    assert_eq!(run().await, 0);
}
