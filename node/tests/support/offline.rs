//! Opens stores with too many packs to read a header of each.
#![expect(clippy::disallowed_methods, reason = "these tests write the files of stores")]

#[path = "../../examples/support/mod.rs"]
mod synthetic;

use farshore_node::catalogue::{Catalogue, PartBuilder};
use farshore_node::disk::RealDisk;
use farshore_node::kv::memory::MemoryKv;
use farshore_node::offline::loader::Loader;
use farshore_node::offline::{self, NodeDir};
use std::collections::BTreeSet;
use std::sync::Arc;
use synthetic::stores::Stores;

/// Returns the number of packs in the catalogue, and the doubts. The packs' headers are zeros, so
/// reading one raises a doubt.
async fn open(stores: &Stores, nodes: usize) -> (u64, Vec<String>) {
    let node =
        |dir| NodeDir { store: String::new(), disk: Arc::new(RealDisk::new(dir)), prefix: String::new() };
    let opened = offline::open(stores.nodes.iter().take(nodes).map(node).collect()).await.unwrap();
    (opened.view.counts().packs, opened.doubts)
}

#[tokio::test]
async fn exports_are_found_without_the_headers_of_packs_even_if_their_size_misleads() {
    let work = tempfile::tempdir().unwrap();
    let nodes = (0..6).map(|node| work.path().join(node.to_string())).collect();
    let stores = Stores { catalogue: Catalogue::open(Arc::new(MemoryKv::new())).unwrap(), nodes };
    synthetic::prologue().into_iter().for_each(|command| stores.apply(command));
    stores.add_packs(0..3_601);
    stores.export(PartBuilder::is_full);
    for nodes in [6, 2] {
        assert_eq!(open(&stores, nodes).await, (3_601, vec![]));
    }

    // The first part of a newer export is as long as a full pack, and is passed over at first.
    stores.add_packs(3_601..3_602);
    stores.export(|part, _| part.len() > 12_500_000);
    assert_eq!(
        open(&stores, 6).await,
        (3_602, vec!["1 pieces of stored data have no readable header".into()])
    );
}

#[tokio::test]
async fn a_cached_catalogue_is_used_only_while_it_is_whole_and_that_of_the_stores() {
    let work = tempfile::tempdir().unwrap();
    let nodes = (0..6).map(|node| work.path().join(node.to_string())).collect();
    let stores = Stores { catalogue: Catalogue::open(Arc::new(MemoryKv::new())).unwrap(), nodes };
    synthetic::prologue().into_iter().for_each(|command| stores.apply(command));
    stores.add_packs(0..400);
    stores.export(PartBuilder::is_full);
    let cache = work.path().join("cache");
    let database = cache.join(format!("{}/catalogue", stores.catalogue.view().unwrap().cluster().unwrap()));
    let load = async || {
        let node =
            |dir| NodeDir { store: String::new(), disk: Arc::new(RealDisk::new(dir)), prefix: String::new() };
        let loader = Loader::default().with_cache(cache.clone(), u64::MAX);
        loader.open(stores.nodes.iter().map(node).collect(), None).await.unwrap().0.view
    };
    // Returns the packs, and whether the database of the last call was used.
    let open = async || {
        let packs = load().await.all_packs(Default::default(), 1_000).unwrap().rows.len();
        let was_kept = database.join("seen").exists();
        std::fs::write(database.join("seen"), "").unwrap();
        (packs, was_kept)
    };
    assert_eq!(open().await, (400, false));
    assert_eq!(open().await, (400, true));

    let in_use = load().await;
    stores.add_packs(400..401);
    stores.export(PartBuilder::is_full);
    assert_eq!(open().await.0, 401);
    assert_eq!(in_use.all_packs(Default::default(), 1_000).unwrap().rows.len(), 400);
    drop(in_use);
    assert_eq!(open().await, (401, false));

    std::fs::remove_dir_all(database.join("keyspaces/3")).unwrap();
    assert_eq!(open().await, (401, false));

    let list = |dir| std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let tables = list(database.join("keyspaces")).flat_map(|keyspace| list(keyspace.join("tables")));
    let largest = tables.max_by_key(|table| table.metadata().unwrap().len()).unwrap();
    let mut bytes = std::fs::read(&largest).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(largest, bytes).unwrap();
    assert_eq!(open().await, (401, false));

    std::fs::write(database.with_file_name("manifest"), "damaged").unwrap();
    assert_eq!(open().await, (401, true));

    // No header of a known export is read again, but its files must be there.
    let shards =
        || BTreeSet::from_iter(stores.nodes.iter().flat_map(|node| list(node.join("shards"))).flat_map(list));
    stores.add_packs(401..402);
    let before = shards();
    stores.export(PartBuilder::is_full);
    let newest = &shards() - &before;
    assert_eq!(open().await, (402, false));
    newest.iter().for_each(|shard| std::fs::write(shard, "unreadable").unwrap());
    assert_eq!(open().await, (402, true));
    newest.iter().skip(1).for_each(|shard| std::fs::remove_file(shard).unwrap());
    assert_eq!(open().await, (401, false));
}
