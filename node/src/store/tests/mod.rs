//! Tests of the shard store with the real index on every backend: a directory, an in-memory bucket
//! and real bucket servers.
#![expect(clippy::disallowed_methods, reason = "damage is done behind the store's back")]

mod corruption;
mod faults;
mod listing;

use crate::disk::RealDisk;
use crate::disk::bucket::tests::FaultyBucket;
use crate::store::testkit::*;
use crate::store::*;
use bytes::Bytes;
use farshore_core::id::SessionId;
use farshore_core::shard::{ShardHeader, ShardRange, file_len, hash_shard};
use proptest::prelude::*;

on_every_backend! {
    a_shard_survives_reopening_with_its_entry
    wrong_shards_are_refused_and_leave_nothing
    a_full_store_refuses_early_and_a_dropped_put_releases_its_space
    a_removed_shard_is_gone_for_good_and_can_come_again
    a_receipt_for_a_repeated_put_is_true
    many_puts_and_removes_of_one_shard_leave_it_whole_or_absent
    a_copy_put_back_during_a_sweep_is_not_removed
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .unwrap()
        .block_on(future)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(12))]

    #[test]
    fn any_range_of_any_shard_comes_back(
        pack_len in 1u64..900_000, k in 1u8..4, seed: u8, at: prop::sample::Index, len: prop::sample::Index,
    ) {
        block_on(async {
            for backend in [Backend::Directory, Backend::Bucket] {
            let bench = Bench::new(&backend).await;
            let (store, _) = bench.open().await;
            let (header, payload) = shard(seed, pack_len, k);
            assert_eq!(put(&store, &header, &payload).await.unwrap(), header.hash);
            assert_eq!(get(&store, &header).await.unwrap(), payload);
            let offset = at.index(payload.len());
            let len = 1 + len.index(payload.len() - offset);
            let range = ShardRange { offset: offset as u64, len: len as u64 };
            let (sums, pieces) = store.get_blocks(header.id, header.hash, &[range, range]).await.unwrap();
            let blocks = sums.blocks_for(range).unwrap();
            assert_eq!(pieces[0].0, blocks.start as u64);
            let bytes: Vec<u8> = pieces.iter().flat_map(|(_, bytes)| bytes.clone()).collect();
            let skip = offset - blocks.start * (64 << 10);
            assert_eq!(bytes[skip..skip + len], payload[offset..offset + len]);
            assert_eq!(store.stats(), Stats { shards: 1, used: file_len(header.payload_len), reserved: 0 });
            store.verify(header.id, header.hash).await.unwrap();
            }
        });
    }
}

async fn a_shard_survives_reopening_with_its_entry(backend: Backend) {
    let bench = Bench::new(&backend).await;
    let (store, report) = bench.open().await;
    assert_eq!(report, ReconcileReport::default());
    let (header, payload) = shard(1, 300_000, 2);
    put(&store, &header, &payload).await.unwrap();
    let entry = store.entry(header.id).unwrap().unwrap();
    drop(store);
    let (store, report) = bench.open().await;
    let used = file_len(header.payload_len);
    assert_eq!(report, ReconcileReport { shards: 1, used, ..ReconcileReport::default() });
    assert_eq!(store.entry(header.id).unwrap(), Some(entry.clone()));
    assert_eq!(store.list(None, 10).unwrap(), [(header.id, entry)]);
    assert_eq!(store.list(Some(header.id), 10).unwrap(), []);
    assert_eq!(get(&store, &header).await.unwrap(), payload);
}

async fn wrong_shards_are_refused_and_leave_nothing(backend: Backend) {
    let bench = Bench::new(&backend).await;
    let (store, _) = bench.open().await;
    let (header, payload) = shard(1, 200_000, 1);
    let refused = |outcome: Result<ShardHash, StoreError>| {
        matches!(outcome, Err(StoreError::Refused(_) | StoreError::WrongHash(_)))
    };

    let foreign = ShardHeader { cluster: ClusterId([8; 16]), ..header.clone() };
    assert!(refused(put(&store, &foreign, &payload).await));
    let outside = ShardHeader { payload_len: header.payload_len + 64, ..header.clone() };
    assert!(refused(put(&store, &outside, &payload).await));
    let mut flipped = payload.clone();
    flipped[100_000] ^= 1;
    assert!(refused(put(&store, &header, &flipped).await));
    assert!(refused(put(&store, &header, &payload[..payload.len() - 1]).await));
    assert!(refused(put(&store, &header, &[&payload[..], b"x"].concat()).await));
    wait_for_cleanup(&bench, &store).await;
    assert!(matches!(get(&store, &header).await, Err(StoreError::Missing(_))));
    assert_eq!(store.stats(), Stats::default());

    put(&store, &header, &payload).await.unwrap();
    let (hash, _) = hash_shard(header.id, &flipped);
    assert!(refused(put(&store, &ShardHeader { hash, ..header.clone() }, &flipped).await), "never replaced");
    let range = |offset, len| [ShardRange { offset, len }];
    for bad in [range(0, 0), range(header.payload_len, 1), range(u64::MAX, 2), range(0, u64::MAX)] {
        let outcome = store.get_blocks(header.id, header.hash, &bad).await;
        assert!(matches!(outcome, Err(StoreError::Refused(_))));
    }
    let outcome = store.get_blocks(header.id, hash, &range(0, 1)).await;
    assert!(matches!(outcome, Err(StoreError::Corrupt(..))), "another hash than ours");
    assert_eq!(get(&store, &header).await.unwrap(), payload);
}

async fn a_full_store_refuses_early_and_a_dropped_put_releases_its_space(backend: Backend) {
    let bench = Bench::new(&backend).await;
    let (first, payload) = shard(1, 100_000, 1);
    let (second, _) = shard(2, 100_000, 1);
    let capacity = file_len(first.payload_len) * 2 - 1;
    let (store, _) = bench.open_with(StoreOptions { capacity, reserve: 0 }).await;
    let mut dropped = store.begin_put(second.clone(), None).await.unwrap();
    dropped.write(Bytes::from_static(b"a few bytes")).await.unwrap();
    assert!(
        matches!(put(&store, &first, &payload).await, Err(StoreError::Full { .. })),
        "the space is reserved"
    );
    assert_eq!(bench.temps(), 1);
    drop(dropped);
    wait_for_cleanup(&bench, &store).await;
    put(&store, &first, &payload).await.unwrap();
    assert!(matches!(store.begin_put(second.clone(), None).await, Err(StoreError::Full { .. })));
    put(&store, &first, &payload).await.expect("a repeated put needs no space");
    remove(&store, first.id).await.unwrap();
    store.begin_put(second, None).await.unwrap();
    drop(store);
    let (store, _) = bench.open_with(StoreOptions { capacity: u64::MAX, reserve: u64::MAX }).await;
    assert!(
        matches!(put(&store, &first, &payload).await, Err(StoreError::Full { .. })),
        "the reserve is kept"
    );
}

async fn a_removed_shard_is_gone_for_good_and_can_come_again(backend: Backend) {
    let bench = Bench::new(&backend).await;
    let (store, _) = bench.open().await;
    let (header, payload) = shard(1, 1000, 1);
    remove(&store, header.id).await.expect("removing nothing is no error");
    put(&store, &header, &payload).await.unwrap();
    remove(&store, header.id).await.unwrap();
    assert!(matches!(get(&store, &header).await, Err(StoreError::Missing(_))));
    assert_eq!(store.stats(), Stats::default());
    drop(store);
    let (store, report) = bench.open().await;
    assert_eq!(report, ReconcileReport::default());
    put(&store, &header, &payload).await.unwrap();
    assert_eq!(get(&store, &header).await.unwrap(), payload);
}

async fn a_receipt_for_a_repeated_put_is_true(backend: Backend) {
    let bench = Bench::new(&backend).await;
    let (store, _) = bench.open().await;
    let (header, payload) = shard(1, 1000, 1);
    put(&store, &header, &payload).await.unwrap();

    // Removed during the second put: no receipt.
    let mut again = store.begin_put(header.clone(), None).await.unwrap();
    again.write(payload.clone().into()).await.unwrap();
    remove(&store, header.id).await.unwrap();
    assert!(matches!(again.finish().await, Err(StoreError::Raced(_))));
    put(&store, &header, &payload).await.unwrap();

    // Undetected bit rot: no receipt, and the next put repairs it.
    let mut bytes = bench.bytes(header.id).await;
    bytes[300] ^= 1;
    bench.overwrite(header.id, &bytes).await;
    let mut later = store.begin_put(header.clone(), Some(SessionId([6; 16]))).await.unwrap();
    later.write(payload.clone().into()).await.unwrap();
    assert!(matches!(later.finish().await, Err(StoreError::Raced(_))));
    put(&store, &header, &payload).await.unwrap();
    assert_eq!(get(&store, &header).await.unwrap(), payload);

    // Repair does not clear a shard's session.
    let mut repair = store.begin_put(header.clone(), None).await.unwrap();
    repair.write(payload.clone().into()).await.unwrap();
    repair.finish().await.unwrap();
    assert_eq!(store.entry(header.id).unwrap().unwrap().session, Some(SessionId([5; 16])));
}

async fn many_puts_and_removes_of_one_shard_leave_it_whole_or_absent(backend: Backend) {
    let bench = Bench::new(&backend).await;
    let (store, _) = bench.open().await;
    let (header, payload) = shard(1, 200_000, 1);
    let mut tasks = vec![];
    for n in 0..24 {
        let store = store.clone();
        let header = header.clone();
        let payload = payload.clone();
        tasks.push(task::spawn(async move {
            match n % 3 {
                0 => remove(&store, header.id).await.unwrap(),
                1 => match put(&store, &header, &payload).await {
                    Ok(_) | Err(StoreError::Raced(_)) => {}
                    Err(e) => panic!("{e}"),
                },
                _ => match get(&store, &header).await {
                    Ok(bytes) => assert_eq!(bytes, payload),
                    Err(StoreError::Missing(_)) => {}
                    Err(e) => panic!("{e}"),
                },
            }
        }));
    }
    for task in tasks {
        task.await.unwrap();
    }
    let held = bench.has(header.id).await;
    assert_eq!(store.entry(header.id).unwrap().is_some(), held);
    let stats = store.stats();
    assert_eq!((stats.shards, stats.used), if held { (1, file_len(header.payload_len)) } else { (0, 0) });
    wait_for_cleanup(&bench, &store).await;
}

/// A file that cannot be removed must not block the removal of the others.
#[tokio::test]
async fn what_cannot_be_removed_holds_up_nothing_else() {
    let bench = Bench::directory().await;
    let (store, _) = bench.open().await;
    let (stuck, stuck_payload) = shard(1, 1000, 1);
    let (free, payload) = shard(2, 1000, 1);
    put(&store, &stuck, &stuck_payload).await.unwrap();
    put(&store, &free, &payload).await.unwrap();
    // Unlinking a directory fails even for root.
    bench.lose(stuck.id).await;
    std::fs::create_dir_all(bench.dir.path().join(file_name(stuck.id)).join("inside")).unwrap();
    let removed = store.remove(store.hold([stuck.id, free.id]).await).await;
    assert_eq!(removed.shards, [free.id]);
    assert!(removed.failed.is_err());
    assert!(!bench.has(free.id).await);
}

/// The sweeper locks before it asks the leader. Otherwise a stale answer could remove a copy that
/// repair has just put back.
async fn a_copy_put_back_during_a_sweep_is_not_removed(backend: Backend) {
    let bench = Bench::new(&backend).await;
    let (store, _) = bench.open().await;
    let (swept, payload) = shard(1, 1000, 1);
    let (spared, spared_payload) = shard(2, 1000, 1);
    put(&store, &swept, &payload).await.unwrap();
    put(&store, &spared, &spared_payload).await.unwrap();
    let mut held = store.hold([swept.id, spared.id]).await;
    let mut again = std::pin::pin!(put(&store, &swept, &payload));
    let pause = std::time::Duration::from_millis(100);
    assert!(
        tokio::time::timeout(pause, again.as_mut()).await.is_err(),
        "acknowledged while the sweeper held the lock"
    );
    // The leader confirms one of the two.
    held.retain(|id| id == swept.id);
    store.remove(held).await.failed.unwrap();
    assert!(matches!(again.await, Err(StoreError::Raced(_))), "the receipt would have been false");
    assert_eq!(get(&store, &spared).await.unwrap(), spared_payload);
    put(&store, &swept, &payload).await.unwrap();
    assert_eq!(get(&store, &swept).await.unwrap(), payload);
}

/// Requests cost money and a round trip.
#[tokio::test]
async fn a_bucket_is_asked_seldom_and_listed_only_at_a_start() {
    let bucket = FaultyBucket::new();
    let dir = tempfile::tempdir().unwrap();
    let own = Arc::new(RealDisk::new(dir.path()));
    let bench = Bench::on_bucket(dir, own, bucket.disk().await);
    let (store, _) = bench.open().await;
    let (header, payload) = shard(1, 9_000_000, 1);
    bucket.take_requests();
    tokio::try_join!(put(&store, &header, &payload), put(&store, &header, &payload)).unwrap();
    put(&store, &header, &payload).await.unwrap();
    assert_eq!(
        bucket.take_requests(),
        [("get", 1), ("put", 2)].into(),
        "the ownership marker, the shard once"
    );
    let first = ShardRange { offset: 0, len: 1 };
    store.get_blocks(header.id, header.hash, &[first]).await.unwrap();
    assert_eq!(bucket.take_requests(), [("get", 3)].into(), "header, sums, one block");
    assert_eq!(get(&store, &header).await.unwrap(), payload);
    assert_eq!(bucket.take_requests(), [("get", 1)].into());
    drop(store);
    let (store, report) = bench.open().await;
    assert_eq!(report.shards, 1);
    assert_eq!(bucket.take_requests(), [("get", 1), ("list", 1)].into(), "one listing, no request a shard");
    remove(&store, header.id).await.unwrap();
    assert_eq!(bucket.take_requests(), [("delete", 1), ("get", 1), ("put", 1)].into());
}
