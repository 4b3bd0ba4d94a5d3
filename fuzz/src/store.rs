//! Opens a node's shard store on a disk with overwritten or foreign files.
//!
//! An input consists of [`pieces`]: one byte that selects whether the index is lost too, then the
//! name and the contents of each file.

use super::runtime::{Machine, block_on};
use super::sample::pack_info;
use super::{Target, joined, pieces};
use bytes::Bytes;
use farshore_core::host::Disk;
use farshore_core::shard::{ShardHeader, ShardRange, hash_shard};
use farshore_node::store::{ShardStore, StoreOptions};

/// The targets of this module.
pub const TARGETS: &[Target] = &[Target { name: "store", run, seeds, memory: 0 }];

const OPTIONS: StoreOptions = StoreOptions { capacity: 1 << 20, reserve: 0 };

/// For any disk contents, the store returns either the bytes that it stored or an error.
fn run(bytes: &[u8]) {
    let all = pieces(bytes);
    let [[index], files @ ..] = all.as_slice() else { return };
    block_on(async {
        let (machine, header, payload) = with_a_shard().await;
        if index & 1 == 0 {
            machine.stores.wipe();
        }
        for [name, contents] in files.as_chunks().0 {
            let Ok(mut file) = machine.disk.create(&String::from_utf8_lossy(name)).await else { continue };
            file.append(contents.to_vec().into()).await.expect("the disk has no faults");
        }
        let Ok((store, _)) = ShardStore::open(&machine.host, header.cluster, OPTIONS).await else { return };
        let _ = (store.renew_ownership().await, store.check_disk().await, store.header(header.id).await);
        let verified = store.verify(header.id, header.hash).await.is_ok();
        let whole = [ShardRange { offset: 0, len: header.payload_len }];
        match store.get_blocks(header.id, header.hash, &whole).await {
            Ok((_, blocks)) => assert_eq!(blocks, [(0, payload)]),
            Err(error) => assert!(!verified, "a scrub accepted an unreadable shard: {error}"),
        }
    });
}

async fn with_a_shard() -> (Machine, ShardHeader, Bytes) {
    let machine = Machine::alone();
    let info = pack_info();
    let payload = Bytes::from(vec![7; info.scheme.shard_len(info.pack_len) as usize]);
    let header = info.header(1, hash_shard(info.shard(1), &payload).0);
    let stored = async {
        let (store, _) = ShardStore::open(&machine.host, info.cluster, OPTIONS).await?;
        let mut put = store.begin_put(header.clone(), None).await?;
        put.write(payload.clone()).await?;
        put.finish().await
    };
    stored.await.expect("a new store takes a shard");
    machine.reboot();
    (machine, header, payload)
}

/// One seed for each file that the store writes, with and without the index.
fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = Vec::new();
    block_on(async {
        let (machine, ..) = with_a_shard().await;
        for name in machine.disk.names("") {
            let contents = machine.disk.visible(&name).unwrap_or_default();
            seeds.extend([0, 1].map(|index| joined([&[index], name.as_bytes(), &contents])));
        }
    });
    seeds
}
