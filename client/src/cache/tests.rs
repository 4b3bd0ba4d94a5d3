//! Tests of the cache's bounds and failure handling.

use super::*;
use crate::testing::Notices;
use farshore_core::host::real::SystemClock;
use farshore_core::id::{ChunkId, hash_parts};
use farshore_core::units::DAY_MS;

const REPO: RepoId = RepoId([1; 16]);

/// A clock that is ahead by this many milliseconds.
struct Ahead(u64);

impl WallClock for Ahead {
    fn now_ms(&self) -> u64 {
        SystemClock.now_ms() + self.0
    }
}

fn chunks(cache: &Cache, ahead_ms: u64) -> LocalChunks {
    cache.chunks(REPO, Arc::new(Ahead(ahead_ms)), Arc::new(Notices::default()))
}

fn id(n: u32) -> ChunkId {
    ChunkId(hash_parts(&[&n.to_le_bytes()]))
}

fn put(local: &LocalChunks, numbers: std::ops::Range<u32>) {
    numbers.for_each(|n| local.put(&[(id(n), [7; 4_096])]));
}

#[test]
fn two_writers_stay_within_the_limit_and_keep_what_is_in_use() {
    let dir = tempfile::tempdir().unwrap();
    let cache = Cache::new(dir.path()).with_max_bytes(100 * 4_096);
    let one = chunks(&cache, 0);
    let other = chunks(&cache, 0);
    put(&one, 0..1);
    assert_eq!(chunks(&cache, DAY_MS).get(&id(0), |sealed| Some(sealed.len())), Some(4_096));
    for start in (1..500).step_by(20) {
        put(&one, start..start + 10);
        put(&other, start + 10..start + 20);
        let held = (0..start + 20).filter(|n| one.contains(&id(*n))).count();
        assert!((20..=100).contains(&held), "{held}");
    }
    assert!(one.contains(&id(0)));
}

#[test]
fn eviction_keeps_its_share_of_chunks_with_one_mtime() {
    let dir = tempfile::tempdir().unwrap();
    let chunks = dir.path().join("00");
    let first = dir.path().join("00/0");
    fs::create_dir(&chunks).unwrap();
    fs::write(&first, [7; 4_096]).unwrap();
    (1..200).for_each(|n| fs::hard_link(&first, chunks.join(n.to_string())).unwrap());
    assert_eq!(evict::evict(dir.path(), 100 * 4_096, SystemClock.now_ms()).unwrap(), 75);
    assert_eq!(chunks.read_dir().unwrap().count(), 75);
}

#[test]
fn chunks_that_are_not_used_expire() {
    let dir = tempfile::tempdir().unwrap();
    let cache = Cache::new(dir.path());
    put(&chunks(&cache, 0), 0..2);
    chunks(&cache, 20 * DAY_MS).get(&id(1), |_| Some(())).unwrap();
    let later = chunks(&cache, 40 * DAY_MS);
    put(&later, 2..3);
    assert_eq!([0, 1].map(|n| later.contains(&id(n))), [false, true]);
}

#[test]
fn an_unusable_directory_causes_one_notice() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let notices = Arc::new(Notices::default());
    let local = Cache::new(file.path()).chunks(REPO, Arc::new(SystemClock), notices.clone());
    put(&local, 0..3);
    assert_eq!(local.get(&id(0), |_| Some(())), None);
    assert_eq!(notices.0.lock().unwrap().len(), 1);
}

#[test]
fn removal_touches_only_the_repositorys_own_files() {
    let dir = tempfile::tempdir().unwrap();
    let cache = Cache::new(dir.path());
    put(&chunks(&cache, 0), 0..1);
    let foreign = dir.path().join(CHUNKS_DIR).join("notes");
    fs::create_dir(&foreign).unwrap();
    assert!(cache.repositories().unwrap().into_keys().eq([REPO]));
    cache.remove(REPO).unwrap();
    assert!(cache.repositories().unwrap().is_empty() && foreign.exists());
}
