//! Tests of files that vanish, shrink and return while the store is open.

use crate::disk::RealDisk;
use crate::disk::bucket::tests::{Fault, FaultyBucket};
use crate::store::testkit::*;
use crate::store::*;
use farshore_core::shard::ShardRange;

on_every_backend! {
    a_listing_finds_lost_truncated_and_returned_files
    a_file_that_returns_after_a_restart_is_read_again
    a_bad_shard_serves_its_good_blocks_and_is_kept_if_it_recovers
}

async fn a_listing_finds_lost_truncated_and_returned_files(backend: Backend) {
    let bench = Bench::new(&backend).await;
    let (store, _) = bench.open().await;
    let mut files = vec![];
    for (header, payload) in (0..3).map(|seed| shard(seed, 1000, 1)) {
        put(&store, &header, &payload).await.unwrap();
        files.push((header.id, bench.bytes(header.id).await));
    }
    let whole = store.stats();
    let bad = || [0, 1, 2].map(|at| store.entry(files[at].0).unwrap().map(|entry| entry.bad));
    bench.lose(files[0].0).await;
    bench.overwrite(files[1].0, &files[1].1[..500]).await;
    store.list_files().await.unwrap();
    assert_eq!(bad(), [None, Some(true), Some(false)]);
    assert_eq!(store.stats().used, whole.used / 3 + 500);
    for (id, bytes) in &files {
        bench.overwrite(*id, bytes).await;
    }
    store.list_files().await.unwrap();
    assert_eq!((bad(), store.stats()), ([Some(false); 3], whole));
}

async fn a_file_that_returns_after_a_restart_is_read_again(backend: Backend) {
    let bench = Bench::new(&backend).await;
    let (store, _) = bench.open().await;
    let (header, payload) = shard(1, 1000, 1);
    put(&store, &header, &payload).await.unwrap();
    let bytes = bench.bytes(header.id).await;
    bench.lose(header.id).await;
    drop(store);
    let (store, _) = bench.open().await;
    assert!(matches!(get(&store, &header).await, Err(StoreError::Missing(_))));
    bench.overwrite(header.id, &bytes).await;
    assert_eq!(get(&store, &header).await.unwrap(), payload);
}

async fn a_bad_shard_serves_its_good_blocks_and_is_kept_if_it_recovers(backend: Backend) {
    let bench = Bench::new(&backend).await;
    let (store, _) = bench.open().await;
    let (header, payload) = shard(1, 100_000, 1);
    put(&store, &header, &payload).await.unwrap();
    let mut bytes = bench.bytes(header.id).await;
    bytes[90_000] ^= 1;
    bench.overwrite(header.id, &bytes).await;
    assert_eq!(store.verify_existing(&header).await.unwrap(), None);
    let (_, blocks) =
        store.get_blocks(header.id, header.hash, &[ShardRange { offset: 0, len: 1 }]).await.unwrap();
    assert_eq!(blocks[0].1, payload[..1 << 16]);
    bytes[90_000] ^= 1;
    bench.overwrite(header.id, &bytes).await;
    assert_eq!(store.verify_existing(&header).await.unwrap(), Some(header.hash));
}

#[tokio::test]
async fn a_bucket_is_listed_in_one_request_and_a_failed_listing_loses_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let bucket = FaultyBucket::new();
    let own = Arc::new(RealDisk::new(dir.path()));
    let bench = Bench::on_bucket(dir, own, bucket.disk().await);
    let (store, _) = bench.open().await;
    for (header, payload) in (0..10).map(|seed| shard(seed, 100, 1)) {
        put(&store, &header, &payload).await.unwrap();
    }
    bucket.take_requests();
    store.list_files().await.unwrap();
    let requests = bucket.take_requests();
    assert!(requests["list"] == 1 && requests.values().sum::<usize>() <= 4, "{requests:?}");
    bucket.inject(Some(Fault::Gone));
    assert!(store.list_files().await.is_err());
    assert_eq!(store.stats().shards, 10);
}

#[tokio::test]
async fn the_cursor_of_the_scrub_survives_a_restart() {
    let bench = Bench::directory().await;
    for cursor in [Some(shard(1, 100, 1).0.id), None] {
        bench.open().await.0.save_scrub_progress(cursor).await.unwrap();
        assert_eq!(bench.open().await.0.scrub_cursor().unwrap(), cursor);
    }
}

async fn bench_on(bucket: &FaultyBucket) -> Bench {
    let dir = tempfile::tempdir().unwrap();
    let own = Arc::new(RealDisk::new(dir.path()));
    Bench::on_bucket(dir, own, bucket.disk().await)
}

#[tokio::test]
async fn a_start_skips_the_listing_only_if_no_node_has_changed_the_bucket_since_a_clean_stop() {
    let bucket = FaultyBucket::new();
    let bench = bench_on(&bucket).await;
    let copy = bench_on(&bucket).await;
    // Returns the shards at the start, and whether that listed them.
    let run = async |bench: &Bench, added: Option<u8>, is_clean: bool| {
        bucket.take_requests();
        let (store, report) = bench.open().await;
        if let Some((header, payload)) = added.map(|seed| shard(seed, 1000, 1)) {
            put(&store, &header, &payload).await.unwrap();
        }
        if is_clean {
            store.close().await.unwrap();
        }
        (report.shards, bucket.take_requests().contains_key("list"))
    };
    assert_eq!(run(&bench, Some(1), true).await, (0, true));
    assert_eq!(run(&bench, None, false).await, (1, false));
    assert_eq!(run(&bench, Some(2), false).await, (1, false));
    assert_eq!(run(&bench, None, true).await, (2, true), "after a crash");
    run(&copy, Some(3), true).await;
    assert_eq!(run(&bench, None, true).await, (3, true), "after another directory has used it");
}

#[tokio::test]
async fn a_bucket_stays_full_across_a_restart_until_it_takes_an_upload() {
    let bucket = FaultyBucket::new();
    let (header, payload) = shard(1, 1000, 1);
    let bench = bench_on(&bucket).await;
    let (store, _) = bench.open().await;
    let mut put = store.begin_put(header, None).await.unwrap();
    put.write(payload.into()).await.unwrap();
    bucket.inject(Some(Fault::Full));
    assert!(matches!(put.finish().await, Err(StoreError::Full { .. })));
    bucket.inject(None);
    store.close().await.unwrap();
    wait_for_cleanup(&bench, &store).await;
    drop(store);
    let (store, _) = bench.open().await;
    assert!(store.refused().is_full);
    store.probe_refusals().await.unwrap();
    assert_eq!(store.refused(), Default::default());
}

#[tokio::test]
async fn a_bucket_that_the_last_release_found_full_is_still_full() {
    let bench = bench_on(&FaultyBucket::new()).await;
    let (store, _) = bench.open().await;
    store.index.set_note(crate::store::index::Note::RefusedBytes, 1_000).unwrap();
    store.close().await.unwrap();
    drop(store);
    let (store, _) = bench.open().await;
    assert!(store.refused().is_full);
    store.probe_refusals().await.unwrap();
    drop(store);
    assert_eq!(bench.open().await.0.refused(), Default::default());
}

#[tokio::test]
async fn a_directory_is_listed_first_after_a_crash_or_if_a_file_has_gone() {
    let bench = Bench::directory().await;
    let (header, payload) = shard(1, 1000, 1);
    let (store, _) = bench.open().await;
    let host = store.host.clone();
    let cluster = store.cluster;
    let options = store.options;
    put(&store, &header, &payload).await.unwrap();
    store.close().await.unwrap();
    drop(store);
    // Returns the shards at the start, and whether that listed them.
    let run = async |is_clean: bool| {
        let (store, audit) = ShardStore::open_with(&host, cluster, options, true).await.unwrap();
        store.begin_run(audit).await.unwrap();
        if is_clean {
            store.close().await.unwrap();
        }
        (store.stats().shards, !store.awaits_listing().unwrap())
    };
    assert_eq!(run(true).await, (1, false));
    assert_eq!(run(false).await, (1, false));
    assert_eq!(run(true).await, (1, true), "after a crash");
    // The kernel's file times advance in ticks.
    tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    bench.lose(header.id).await;
    assert_eq!(run(true).await, (0, true));
}
