//! Tests of corrupt shard files and a corrupt index.
#![expect(clippy::disallowed_methods, reason = "damage is done behind the store's back")]

use crate::store::testkit::*;
use crate::store::*;
use async_trait::async_trait;
use farshore_core::host::KvFactory;
use farshore_core::shard::{file_len, hash_shard};

on_every_backend! {
    every_flipped_byte_is_found_and_a_repaired_file_is_good_again
    a_payload_replaced_together_with_its_checksums_is_found
    a_file_of_another_length_is_bad_now_and_after_a_start_and_can_be_replaced
    a_corrupt_copy_does_not_take_the_space_of_its_replacement
    a_lost_file_is_reported_missing
    the_index_is_rebuilt_from_the_files
    an_export_stands_in_for_the_headers_unless_a_sample_or_a_length_disagrees
    files_that_are_not_what_their_name_says_are_bad
}

async fn every_flipped_byte_is_found_and_a_repaired_file_is_good_again(backend: Backend) {
    let bench = Bench::new(&backend).await;
    let (store, _) = bench.open().await;
    let (header, payload) = shard(1, 60, 1);
    put(&store, &header, &payload).await.unwrap();
    let good = bench.bytes(header.id).await;
    for at in 0..good.len() {
        let mut bytes = good.clone();
        bytes[at] ^= 0x10;
        bench.overwrite(header.id, &bytes).await;
        let found = get(&store, &header).await;
        assert!(matches!(found, Err(StoreError::Corrupt(..))), "byte {at}: {found:?}");
        assert!(store.entry(header.id).unwrap().unwrap().bad);
        assert!(matches!(store.verify(header.id, header.hash).await, Err(StoreError::Corrupt(..))));
        bench.overwrite(header.id, &good).await;
        store.verify(header.id, header.hash).await.unwrap();
    }
    assert_eq!(get(&store, &header).await.unwrap(), payload);
}

/// The block checksums match the blocks, but not the recorded root hash.
async fn a_payload_replaced_together_with_its_checksums_is_found(backend: Backend) {
    let bench = Bench::new(&backend).await;
    let (store, _) = bench.open().await;
    let (header, payload) = shard(1, 200_000, 1);
    put(&store, &header, &payload).await.unwrap();
    let other: Vec<u8> = payload.iter().map(|byte| byte ^ 1).collect();
    let sums = hash_shard(header.id, &other).1.encode();
    bench.overwrite(header.id, &[&header.encode()[..], &other, &sums].concat()).await;
    assert!(matches!(get(&store, &header).await, Err(StoreError::Corrupt(..))));
}

async fn a_file_of_another_length_is_bad_now_and_after_a_start_and_can_be_replaced(backend: Backend) {
    for change in [-1i64, 1] {
        let bench = Bench::new(&backend).await;
        let (store, _) = bench.open().await;
        let (header, payload) = shard(1, 100_000, 1);
        put(&store, &header, &payload).await.unwrap();
        let len = file_len(header.payload_len).checked_add_signed(change).unwrap();
        let mut bytes = bench.bytes(header.id).await;
        bytes.resize(len as usize, 0);
        bench.overwrite(header.id, &bytes).await;
        assert!(matches!(get(&store, &header).await, Err(StoreError::Corrupt(..))));
        drop(store);
        let (store, report) = bench.open().await;
        assert_eq!((report.bad, report.used), (vec![header.id], len));
        assert!(matches!(get(&store, &header).await, Err(StoreError::Corrupt(..))));
        put(&store, &header, &payload).await.unwrap();
        assert_eq!(get(&store, &header).await.unwrap(), payload);
        assert_eq!(store.stats(), Stats { shards: 1, used: file_len(header.payload_len), reserved: 0 });
    }
}

async fn a_corrupt_copy_does_not_take_the_space_of_its_replacement(backend: Backend) {
    let bench = Bench::new(&backend).await;
    let (header, payload) = shard(1, 100_000, 1);
    let capacity = file_len(header.payload_len);
    let (store, _) = bench.open_with(StoreOptions { capacity, reserve: 0 }).await;
    put(&store, &header, &payload).await.unwrap();
    let mut bytes = bench.bytes(header.id).await;
    bytes[1_000] ^= 1;
    bench.overwrite(header.id, &bytes).await;
    assert!(matches!(get(&store, &header).await, Err(StoreError::Corrupt(..))));
    put(&store, &header, &payload).await.unwrap();
    assert_eq!(get(&store, &header).await.unwrap(), payload);
    assert_eq!(store.stats().used, capacity);
}

async fn a_lost_file_is_reported_missing(backend: Backend) {
    let bench = Bench::new(&backend).await;
    let (store, _) = bench.open().await;
    let shards: Vec<_> = (0..3).map(|seed| shard(seed, 1000, 1)).collect();
    for (header, payload) in &shards {
        put(&store, header, payload).await.unwrap();
    }
    bench.lose(shards[0].0.id).await;
    assert!(matches!(get(&store, &shards[0].0).await, Err(StoreError::Missing(_))));
    assert_eq!(store.stats().shards, 2, "a read that finds nothing corrects the count");
    bench.lose(shards[1].0.id).await;
    drop(store);
    let (store, report) = bench.open().await;
    assert_eq!((report.missing, report.shards), (vec![shards[1].0.id], 1));
    assert_eq!(store.stats().used, file_len(shards[2].0.payload_len));
}

async fn the_index_is_rebuilt_from_the_files(backend: Backend) {
    for damage in ["gone", "rubbish", "other settings"] {
        let bench = Bench::new(&backend).await;
        let (store, _) = bench.open().await;
        let (header, payload) = shard(1, 500_000, 1);
        put(&store, &header, &payload).await.unwrap();
        let stats = store.stats();
        drop(store);
        bench.write(&format!("{SHARDS_DIR}/note"), b"no shard").await;
        bench.write(&format!("{}/note", dir_of(&file_name(header.id))), b"no shard").await;
        let index = bench.dir.path().join("index");
        match damage {
            "gone" => std::fs::remove_dir_all(&index).unwrap(),
            // sled silently treats this as an empty store.
            "rubbish" => {
                let len = std::fs::metadata(index.join("db")).unwrap().len() as usize;
                std::fs::write(index.join("db"), vec![0xa5; len]).unwrap();
            }
            // sled refuses to open this.
            _ => std::fs::write(
                index.join("conf"),
                "segment_size: 1024\nuse_compression: false\nversion: 0.1\n",
            )
            .unwrap(),
        }
        let progress = reconcile::IndexProgress::default();
        let (store, report) = progress.clone().observe(bench.open()).await;
        assert_eq!(progress.percent(4), 25, "{damage}");
        assert_eq!((report.rebuilt, report.adopted, report.strangers), (true, 1, 1), "{damage}");
        assert_eq!(store.stats(), stats);
        assert_eq!(get(&store, &header).await.unwrap(), payload);
    }
}

async fn an_export_stands_in_for_the_headers_unless_a_sample_or_a_length_disagrees(backend: Backend) {
    let bench = Bench::new(&backend).await;
    let (store, _) = bench.open().await;
    let mut headers = Vec::new();
    for seed in 0..expected::SAMPLED_HEADERS as u8 + 8 {
        let (header, payload) = shard(seed, 60, 1);
        put(&store, &header, &payload).await.unwrap();
        headers.push(header);
    }
    drop(store);
    headers.sort_by_key(|header| header.id);
    let [sampled, .., unknown, short, overwritten] = &headers[..] else { unreachable!() };
    let exported = headers.iter().filter(|header| header.id != unknown.id);
    let exported = BTreeMap::from_iter(exported.map(|header| (header.id, Entry::of(header, None, 0))));
    let expected = Expected::new(move |id| exported.get(&id).cloned());
    let open = async || {
        std::fs::remove_dir_all(bench.dir.path().join("index")).unwrap();
        let host = bench.host(bench.disk.clone());
        let (store, mut audit) =
            ShardStore::open_expecting(&host, CLUSTER, LARGE, false, &expected).await.unwrap();
        assert_eq!(audit.report.shards, headers.len() as u64);
        audit.report.bad.sort();
        (store, audit.report.bad)
    };
    let zeros = vec![0; file_len(sampled.payload_len) as usize];
    bench.overwrite(unknown.id, &zeros).await;
    bench.overwrite(short.id, &zeros[1..]).await;
    bench.overwrite(overwritten.id, &zeros).await;

    let (store, bad) = open().await;
    assert_eq!(bad, [unknown.id, short.id]);
    assert!(get(&store, &headers[35]).await.is_ok());
    assert!(matches!(get(&store, overwritten).await, Err(StoreError::Corrupt(..))));
    drop(store);

    bench.overwrite(sampled.id, &zeros).await;
    assert_eq!(open().await.1, [sampled.id, unknown.id, short.id, overwritten.id]);
}

async fn files_that_are_not_what_their_name_says_are_bad(backend: Backend) {
    let bench = Bench::new(&backend).await;
    let (store, _) = bench.open().await;
    let (header, payload) = shard(1, 1000, 1);
    put(&store, &header, &payload).await.unwrap();
    drop(store);
    let other = ShardId { index: 2, ..header.id };
    bench.overwrite(other, &bench.bytes(header.id).await).await;
    let empty = ShardId { index: 0, ..header.id };
    bench.overwrite(empty, b"").await;
    for _ in 0..2 {
        let (store, report) = bench.open().await;
        assert_eq!((report.bad, report.missing, report.shards), (vec![empty, other], vec![], 3));
        assert!(store.get_blocks(other, header.hash, &[]).await.is_err());
        assert_eq!(get(&store, &header).await.unwrap(), payload);
    }
}

/// A store factory on a full disk.
struct FullDisk;

#[async_trait]
impl KvFactory for FullDisk {
    async fn open(&self, _: KvRole) -> Result<Arc<dyn farshore_core::host::Kv>, KvError> {
        Err(KvError::Full(DiskFull("here".into())))
    }
    async fn discard(&self, _: KvRole) -> Result<(), KvError> {
        panic!("nothing is wrong with the index");
    }
    async fn put_away(&self) -> Result<(), KvError> {
        panic!("nothing is wrong with the catalogue");
    }
}

/// Discarding the index on a full disk would lose the session ids of all shards.
#[tokio::test]
async fn an_index_on_a_full_disk_is_not_discarded() {
    let bench = Bench::directory().await;
    let host = Host { kv: Arc::new(FullDisk), ..bench.host(bench.disk.clone()) };
    let message = ShardStore::open(&host, CLUSTER, LARGE).await.err().unwrap().to_string();
    assert!(message.contains("the disk that holds here is full"), "{message}");
}
