//! Tests of the ransomware alarm when the previous snapshot cannot be read.

use super::*;

fn write_random_files(tree: &MemoryTree, dir: &str, seed: u64) {
    tree.dir(dir);
    (0..10).for_each(|number| tree.file(&format!("{dir}/{number}"), noise(20_000, seed + number)));
}

/// Backs up random files twice, so that the last snapshot added no data. Then loses all packs of a kind.
async fn bench_without(kind: PackKind) -> Bench {
    let bench = bench();
    write_random_files(&bench.tree, "/src", 100);
    bench.backup().await;
    bench.backup().await;
    for pack in bench.cluster.state().packs.values_mut().filter(|pack| pack.kind == kind) {
        pack.stripe.shards.iter_mut().for_each(|shard| shard.node = None);
    }
    bench.tree.file("/src/note", "new");
    bench
}

#[tokio::test(start_paused = true)]
async fn without_the_old_trees_only_replaced_files_raise_the_alarm() {
    for is_replaced in [false, true] {
        let bench = bench_without(PackKind::Tree).await;
        if is_replaced {
            write_random_files(&bench.tree, "/src", 200);
        }
        assert_eq!(bench.backup().await.info.looks_encrypted(), is_replaced);
    }
}

#[tokio::test(start_paused = true)]
async fn without_the_old_data_replaced_files_raise_the_alarm_even_if_another_job_has_stored_them() {
    let bench = bench_without(PackKind::Data).await;
    write_random_files(&bench.tree, "/other", 200);
    bench.backup_paths(SnapshotKind::Incremental, &["/other"]).await.unwrap();
    write_random_files(&bench.tree, "/src", 200);
    let info = bench.backup().await.info;
    assert!(info.stats.data_added < 5_000 && info.looks_encrypted(), "{:?}", info.stats);
}
