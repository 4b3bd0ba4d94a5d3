//! Tests of `check` on in-memory repositories.

use super::packs::check_shard;
use super::snapshots::PROBLEMS_MAX;
use super::*;
use crate::format::{Content, ContentChunk, Node};
use crate::progress::{Event, Silent};
use crate::testing::{Planter, entry};
use farshore_core::catalogue::PackKind;
use farshore_core::health::NodeHealth;
use std::collections::BTreeSet;
use std::sync::Mutex;

/// Stores a file that spans several packs.
async fn planted() -> Planter {
    let mut p = Planter::new(20_000).await;
    let noise = |n: u64| farshore_core::host::task::splitmix(1, n * 0x9e37_79b9) as u8;
    let bytes: Vec<u8> = (0..200_000).map(noise).collect();
    let content = p.content(&bytes, 4_000).await;
    let root = p.dir(vec![entry(b"file", Node::File { size: 200_000, content })]).await;
    p.snapshot(1, "h", root).await;
    p
}

/// A stale pack record must not make a healthy pack look damaged.
#[tokio::test]
async fn shards_that_move_while_they_are_read_are_no_damage() {
    let p = planted().await;
    let repository = p.repository().await;
    p.cluster.state().moving = true;
    let report = repository.check(Options { read: Subset::All }, &Silent).await.unwrap();
    assert!(!p.cluster.state().moving, "they have moved");
    assert!(report.verdict().is_ok(), "{:?}", report.damaged);
    // Real damage is still reported while shards move.
    let nodes = p.cluster.node_ids();
    nodes[..3].iter().for_each(|node| p.cluster.rot(*node));
    p.cluster.state().moving = true;
    let report = repository.check(Options { read: Subset::All }, &Silent).await.unwrap();
    assert_eq!(report.damaged.len() as u64, report.packs);
}

/// A file that a restore rejects must not pass the check.
#[tokio::test]
async fn a_file_with_a_chunk_of_no_length_is_broken() {
    let mut p = Planter::new(20_000).await;
    let id = p.chunk(PackKind::Data, b"x").await;
    let content = Content::Inline([1, 0].map(|len| ContentChunk { id, len }).to_vec());
    let root = p.dir(vec![entry(b"file", Node::File { size: 1, content })]).await;
    p.snapshot(1, "h", root).await;
    let report = p.repository().await.check(Options::default(), &Silent).await.unwrap();
    assert_eq!(report.broken[0].problems[0].0, b"/file");
}

/// Collects the paths that have problems.
#[derive(Default)]
struct Problems(Mutex<Vec<Vec<u8>>>);

impl Progress for Problems {
    fn event(&self, event: Event<'_>) {
        if let Event::Problem { path, .. } = event {
            self.0.lock().unwrap().push(path.into());
        }
    }
}

/// One large file must not fill the problem list with an entry per chunk.
#[tokio::test]
async fn every_file_with_a_lost_chunk_is_named_once() {
    let mut p = Planter::new(20_000).await;
    let files = PROBLEMS_MAX + 50;
    let bytes: Vec<u8> = (0..files as u64).flat_map(u64::to_le_bytes).collect();
    let content = p.content(&bytes, 8).await;
    let mut entries = vec![entry(b"large", Node::File { size: bytes.len() as u64, content })];
    for (n, bytes) in bytes.chunks(8).enumerate() {
        let content = p.content(bytes, 8).await;
        entries.push(entry(format!("{n:03}").as_bytes(), Node::File { size: 8, content }));
    }
    let root = p.dir(entries).await;
    p.snapshot(1, "h", root).await;
    p.snapshot(2, "h", root).await;
    for pack in p.cluster.state().packs.values_mut().filter(|pack| pack.kind == PackKind::Data) {
        pack.stripe.shards.iter_mut().for_each(|shard| shard.node = None);
    }
    let problems = Problems::default();
    let report = p.repository().await.check(Options::default(), &problems).await.unwrap();
    let named = problems.0.into_inner().unwrap();
    let each: BTreeSet<_> = named.iter().collect();
    assert_eq!((named.len(), each.len()), (files + 1, files + 1));
    let counts: Vec<_> = report.broken.iter().map(|snapshot| snapshot.count).collect();
    assert_eq!(counts, [files as u64 + 1; 2], "each snapshot lacks them all");
}

/// A slow node must not be treated as unreachable, which would report its shards as damaged.
#[tokio::test]
async fn a_slow_node_is_asked_for_its_shards() {
    let p = planted().await;
    let health = NodeHealth::new();
    health.set_reported_slow(p.cluster.node_ids());
    let pack = p.cluster.state().packs.values().next().unwrap().clone();
    for index in 0..pack.stripe.shards.len() as u8 {
        assert!(check_shard(&*p.cluster, &health, &pack, index).await.is_ok());
    }
}

/// A small share of a small repository must not select nothing and pass.
#[tokio::test]
async fn a_sample_is_one_pack_at_least() {
    let repository = planted().await.repository().await;
    let read = Subset::Sample(Share::Percent(1e-9));
    let report = repository.check(Options { read }, &Silent).await.unwrap();
    assert_eq!(report.packs_read, 1);
}

#[tokio::test]
async fn a_chunk_of_another_length_than_its_file_says_is_found_by_reading() {
    let mut p = Planter::new(20_000).await;
    let id = p.chunk(PackKind::Data, b"12345").await;
    let content = Content::Inline(vec![ContentChunk { id, len: 9 }]);
    let root = p.dir(vec![entry(b"file", Node::File { size: 9, content })]).await;
    p.snapshot(1, "h", root).await;
    let report = p.repository().await.check(Options { read: Subset::All }, &Silent).await.unwrap();
    assert_eq!(report.broken[0].problems[0].0, b"/file");
}
