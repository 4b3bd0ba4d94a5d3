//! Tests of uploads to nodes that are down, full or recovering.

use super::*;
use crate::backup::pack::FullPack;
use crate::backup::upload::Upload;
use crate::format::Sealer;
use farshore_core::catalogue::PackCommit;
use farshore_core::id::NodeId;
use farshore_core::pack::PackBuilder;
use farshore_core::peer::ShardIo;
use farshore_core::peer::{Receipt, ShardError, ShardPut, ShardRef};
use farshore_core::shard::ShardRange;
use farshore_core::topology::NodeState;

#[tokio::test(start_paused = true)]
async fn a_node_down_costs_no_redundancy_and_too_many_are_an_error_that_names_them() {
    let bench = bench();
    sample_tree(&bench.tree);
    let nodes = bench.cluster.node_ids();
    bench.cluster.set_down([nodes[0]]);
    let summary = bench.backup().await;
    assert_eq!(summary.degraded_packs, 0);
    bench.cluster.set_down(nodes[..5].to_vec());
    bench.tree.file("/src/more", noise(100_000, 8));
    let error = bench.backup_paths(SnapshotKind::Full, &["/src"]).await.unwrap_err();
    assert_eq!(error.exit_code(), 13);
    let named = |node: &str| error.to_string().contains(&format!("{node} (not reached)"));
    assert!(named("n0") && named("n4"), "{error}");
    assert!(bench.cluster.state().sessions.is_empty(), "the session is closed after an error too");
    bench.cluster.set_down([]);
    let summary = bench.backup().await;
    bench.assert_matches_source(&summary).await;
}

/// A brief network outage, or the restart of one node in three, must not fail the backup.
#[tokio::test(start_paused = true)]
async fn a_brief_outage_delays_a_backup_without_failing_it() {
    for (per_region, away) in [(2, 6), (1, 1)] {
        let bench = bench_of(per_region);
        sample_tree(&bench.tree);
        let nodes = &bench.cluster.node_ids()[..away];
        bench.cluster.set_down(nodes.to_vec());
        let back = async {
            while nodes.iter().any(|node| bench.ctx.health.readable(*node)) {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            bench.cluster.set_down([]);
        };
        let (summary, ()) = tokio::join!(bench.backup(), back);
        bench.assert_matches_source(&summary).await;
    }
}

/// Full nodes must not fail the backup or leave packs degraded while a narrower scheme fits.
#[tokio::test(start_paused = true)]
async fn what_full_nodes_cannot_take_is_coded_for_the_others() {
    for (per_region, code) in [(1, (1, 1, 1)), (2, (2, 2, 2))] {
        let bench = bench_of(per_region);
        sample_tree(&bench.tree);
        bench.cluster.state().full = bench.cluster.region(0).into_iter().collect();
        let summary = bench.backup().await;
        assert_eq!((<(u8, u8, u8)>::from(summary.scheme), summary.degraded_packs), (code, 0));
        bench.assert_matches_source(&summary).await;
    }
}

/// Nodes that fail every call with the given error.
struct Closed(fn(NodeId) -> ShardError);

#[async_trait]
impl ShardIo for Closed {
    async fn put(&self, node: NodeId, _: ShardPut) -> Result<Receipt, ShardError> {
        Err(self.0(node))
    }
    async fn get(&self, node: NodeId, _: ShardRef, _: &[ShardRange]) -> Result<Vec<Bytes>, ShardError> {
        Err(self.0(node))
    }
    async fn verify(&self, node: NodeId, _: ShardRef) -> Result<(), ShardError> {
        Err(self.0(node))
    }
}

#[tokio::test(start_paused = true)]
async fn full_nodes_and_denied_access_give_distinct_errors() {
    let error_of = async |nodes: Closed| {
        let mut bench = bench();
        sample_tree(&bench.tree);
        bench.ctx.shards = Arc::new(nodes);
        bench.backup_paths(SnapshotKind::Full, &["/src"]).await.unwrap_err()
    };
    let full = error_of(Closed(|node| ShardError::Full(node, "no byte is left".into()))).await;
    assert!(full.exit_code() == 13 && full.to_string().contains("n0 (full), n1 (full)"), "{full}");
    let refused = error_of(Closed(|node| ShardError::Refused(node, "no grant".into()))).await;
    assert_eq!((refused.exit_code(), refused.to_string().as_str()), (16, "refused: no grant"));
}

/// Uploads a single pack that becomes ready after the first topology refresh.
async fn sent_late(bench: &Bench, topology: &Topology) -> PackCommit {
    sent_after(bench, topology, Duration::from_secs(61)).await
}

async fn sent_after(bench: &Bench, topology: &Topology, delay: Duration) -> PackCommit {
    upload_altered(bench, topology, delay, |_, _| {}).await.unwrap()
}

/// Uploads a pack of several chunks, after `alter` has had the id and the sealed bytes of the last.
async fn upload_altered(
    bench: &Bench,
    topology: &Topology,
    delay: Duration,
    alter: fn(&mut ChunkId, &mut [u8]),
) -> Result<PackCommit> {
    let scheme = Scheme::new(4, 2, 2).unwrap();
    let coding = Coding { cluster: topology.cluster, repo: bench.ctx.repo.id, session: None, scheme };
    let (packs_in, packs) = mpsc::channel(1);
    let (out, mut uploaded) = mpsc::channel(1);
    let coding = Mutex::new(coding);
    let upload = Upload { ctx: &bench.ctx, topology, coding: &coding, memory: Arc::default(), out };
    let later = async move {
        tokio::time::sleep(delay).await;
        let mut pack = PackBuilder::new(PackKind::Data, 1 << 20);
        for number in 0..5 {
            let keys = &bench.ctx.keys;
            let plain = [number; 200];
            let mut id = keys.chunk_id(PackKind::Data, &plain);
            let mut sealed =
                Sealer::new(Compression::Off).seal(keys, PackKind::Data, &id, &plain, [number; 16]);
            if number == 4 {
                alter(&mut id, &mut sealed);
            }
            pack.add(id, &sealed);
        }
        let slot = Arc::new(Semaphore::new(1)).acquire_owned().await.unwrap();
        assert!(packs_in.send(FullPack { pack, slot }).await.is_ok());
    };
    let (done, ()) = tokio::join!(upload.run(packs), later);
    done?;
    Ok(uploaded.recv().await.unwrap().pack)
}

#[tokio::test(start_paused = true)]
async fn a_bit_that_flips_in_an_open_pack_fails_the_upload() {
    let bench = bench();
    let topology = bench.cluster.topology().await.unwrap();
    let flips: [fn(&mut ChunkId, &mut [u8]); 2] = [|_, sealed| sealed[100] ^= 1, |id, _| id.0[31] ^= 1];
    for flip in flips {
        let uploaded = upload_altered(&bench, &topology, Duration::ZERO, flip).await;
        assert!(matches!(uploaded, Err(Error::Corrupt { .. })), "{uploaded:?}");
    }
}

/// A long backup must pick up changes to the topology, the policy and the list of slow nodes.
#[tokio::test(start_paused = true)]
async fn a_node_that_has_come_back_and_a_new_policy_count_for_the_packs_that_follow() {
    let bench = bench();
    let mut topology = bench.cluster.topology().await.unwrap();
    topology.nodes[0].state = NodeState::Down;
    let slow = topology.nodes[1].id;
    bench.cluster.state().slow = vec![slow];
    let policy = Policy { regions: 1, nodes: 1, providers: 0, floor_nodes: 1 };
    bench.cluster.create_repository(RepoRecord { policy, ..bench.ctx.repo.clone() }).await.unwrap();
    let pack = sent_late(&bench, &topology).await;
    assert!(pack.shards.iter().any(|shard| shard.node == Some(topology.nodes[0].id)), "{pack:?}");
    assert!(policy.admits(pack.scheme), "{pack:?}");
    assert_eq!(bench.ctx.health.slow(), [slow].into());
}

#[tokio::test(start_paused = true)]
async fn a_node_that_the_cluster_has_found_slow_gets_no_shard_unless_its_region_is_slow() {
    for slow_nodes in [1, 3] {
        let bench = bench_of(3);
        let slow = Vec::from_iter(bench.cluster.region(0).into_iter().take(slow_nodes));
        bench.cluster.state().slow.clone_from(&slow);
        let pack = sent_after(&bench, &bench.cluster.topology().await.unwrap(), Duration::ZERO).await;
        let held = pack.shards.iter().filter(|shard| slow.contains(&shard.node.unwrap())).count();
        assert_eq!(held > 0, slow_nodes == 3, "{pack:?}");
    }
}

/// Several nodes restarting together must not fail a long backup.
#[tokio::test(start_paused = true)]
async fn a_run_that_has_worked_for_a_while_waits_for_several_nodes() {
    let bench = bench();
    let topology = bench.cluster.topology().await.unwrap();
    let nodes = &bench.cluster.node_ids()[1..];
    bench.cluster.set_down(nodes.to_vec());
    let back = async {
        while nodes.iter().all(|node| bench.ctx.health.readable(*node)) {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        tokio::time::sleep(Duration::from_secs(30)).await;
        bench.cluster.set_down([]);
    };
    let (pack, ()) = tokio::join!(sent_late(&bench, &topology), back);
    assert!(pack.shards.iter().all(|shard| shard.node.is_some()), "{pack:?}");
}

#[tokio::test(start_paused = true)]
async fn nodes_that_are_down_are_tried_before_a_backup_is_refused() {
    let bench = bench();
    let mut topology = bench.cluster.topology().await.unwrap();
    topology.nodes[1..].iter_mut().for_each(|node| node.state = NodeState::Down);
    let pack = sent_after(&bench, &topology, Duration::ZERO).await;
    let holders: BTreeSet<_> = pack.shards.iter().filter_map(|shard| shard.node).collect();
    assert_eq!(holders.len(), 6, "{pack:?}");
}
