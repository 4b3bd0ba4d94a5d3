//! Tests of the tree cache file: round trip, and detection of every flipped bit.
#![expect(clippy::disallowed_methods, reason = "this test damages files")]

use super::*;
use crate::crypto::MasterKey;
use crate::format::SnapshotStats;
use crate::testing::host;
use farshore_core::catalogue::SnapshotKind;
use farshore_core::host::real::OsEntropy;

const REPO: RepoId = RepoId([9; 16]);
const GROUP: [u8; 16] = [3; 16];
const SNAPSHOT: SnapshotId = SnapshotId([4; 32]);

fn info() -> SnapshotInfo {
    SnapshotInfo {
        time_ms: 1,
        utc_offset_min: None,
        host: "here".into(),
        user: "me".into(),
        paths: vec![b"/a".to_vec()],
        tags: Vec::new(),
        root: ChunkId([1; 32]),
        kind: SnapshotKind::Full,
        parent: None,
        base: None,
        program: "p".into(),
        scan_start_ms: 2,
        scan_end_ms: 3,
        stats: SnapshotStats::default(),
        unreadable: Vec::new(),
    }
}

#[tokio::test]
async fn it_is_read_as_it_was_written_and_every_flipped_bit_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let keys = MasterKey::new(&OsEntropy).keys(REPO);
    let put = PutKeys::of(&keys, Vec::new());
    let open = || TreeCache::open(host(), &put, REPO, &GROUP, Some(dir.path()));
    let (list, why) = open().await;
    assert!(list.base().is_none() && why.is_some());
    let plains = [b"one".to_vec(), vec![7; 9_000], Vec::new()];
    let chunks = plains.map(|plain| {
        let id = keys.chunk_id(PackKind::Tree, &plain);
        NewChunk { id, kind: PackKind::Tree, plain: plain.into() }
    });
    let mut new = Arc::new(list).begin().await.unwrap().unwrap();
    for chunk in chunks.iter().chain(&chunks) {
        new.add(chunk).await;
    }
    let so_far = new.trees().await.unwrap();
    assert_eq!(so_far.chunk(&chunks[1].id).await.unwrap(), chunks[1].plain);
    drop(so_far);
    new.finish_with(&SNAPSHOT, &info(), &Scope::default()).await.unwrap();

    let (list, why) = open().await;
    let base = list.base().unwrap();
    assert_eq!((base.id, base.info, why), (SNAPSHOT, info(), None));
    for chunk in &chunks {
        assert_eq!(list.chunk(&chunk.id).await.unwrap(), chunk.plain);
    }
    assert!(list.chunk(&ChunkId([0; 32])).await.is_err());

    let path = TreeCache::dir(dir.path()).join(REPO.to_string()).join(hex(&GROUP));
    let good = std::fs::read(&path).unwrap();
    for at in 0..good.len() {
        let mut bad = good.clone();
        bad[at] ^= 1 << (at % 8);
        std::fs::write(&path, &bad).unwrap();
        let (list, _) = open().await;
        let mut refused = usize::from(list.base().is_none());
        for chunk in &chunks {
            match list.chunk(&chunk.id).await {
                Ok(plain) => assert_eq!(plain, chunk.plain, "byte {at}"),
                Err(_) => refused += 1,
            }
        }
        assert!(refused > 0, "byte {at}");
    }
    // The keys of another repository cannot open the cache.
    std::fs::write(&path, &good).unwrap();
    let other = PutKeys::of(&MasterKey::new(&OsEntropy).keys(REPO), Vec::new());
    assert!(TreeCache::open(host(), &other, REPO, &GROUP, Some(dir.path())).await.0.base().is_none());
}
