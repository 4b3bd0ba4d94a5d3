//! The exports of a real node whose catalogue is treated as large.

use crate::Node;
use crate::disk::RealDisk;
use crate::maintain::testkit::{Ahead, eventually, start};
use crate::offline::{self, NodeDir};
use crate::store::file_name;
use farshore_core::catalogue::{Command, ExportRecord};
use farshore_core::id::{SessionId, ShardId};
use farshore_core::limits::{EXPORT_BASE_AGE_MS, EXPORT_RECORD_BURST, EXPORT_RECORD_MS};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Commits a change and returns an index that covers it.
async fn change(node: &Node) -> u64 {
    node.consensus().propose(Command::EndSessions { sessions: vec![SessionId([3; 16])] }).await.unwrap();
    node.view().unwrap().applied()
}

/// The last entry that a recovery from the node's shards would have.
async fn recoverable(dir: &Path) -> u64 {
    let shards = NodeDir { store: "n".into(), disk: Arc::new(RealDisk::new(dir)), prefix: String::new() };
    offline::open(vec![shards]).await.unwrap().view.applied()
}

#[tokio::test(start_paused = true)]
#[expect(clippy::disallowed_methods, reason = "the test damages shard files")]
async fn interim_increments_are_recoverable_and_a_corrupt_base_is_replaced() {
    let dir = tempfile::tempdir().unwrap();
    let clock = Arc::new(Ahead::default());
    let node = start(dir.path(), clock.clone()).await;
    let exports = || node.view().unwrap().exports().unwrap();
    let shared = node.shared();
    let ctx = node.shared().ctx.clone();
    let failure = || shared.exports.status().failed;
    eventually("a base is tried", async || !exports().is_empty() || failure().is_some()).await;
    assert_eq!(failure(), None);
    while exports().len() as u64 <= EXPORT_RECORD_BURST {
        shared.exports.wait_for_index(&ctx, change(&node).await).await.unwrap();
    }
    let recorded = exports();
    let mut index = 0;
    for _ in 0..3 {
        index = change(&node).await;
        eventually("it is exported", async || recoverable(dir.path()).await >= index).await;
    }
    // Garbage collection waits like this in every round, and must not use up the rows.
    let condemned = change(&node).await;
    shared.exports.wait_for_index(&ctx, condemned).await.unwrap();
    assert!(recoverable(dir.path()).await >= condemned);
    assert!(exports() == recorded);
    eventually("nothing is behind", async || shared.exports.status().behind_since.is_none()).await;

    clock.0.store(EXPORT_RECORD_MS, Ordering::Relaxed);
    eventually("it is recorded", async || exports().last().unwrap().to >= index).await;
    assert_eq!(exports()[recorded.len()].from, recorded.last().unwrap().to);

    let newest_base = || -> ExportRecord { exports().into_iter().rfind(|export| export.base).unwrap() };
    let base = newest_base();
    let held = base.parts[0].shards.iter().zip(0..).filter(|(shard, _)| shard.node.is_some());
    let shards: Vec<_> = held.map(|(_, index)| ShardId { stripe: base.parts[0].stripe(), index }).collect();
    // Only a read finds this damage.
    for shard in shards {
        let path = dir.path().join(file_name(shard));
        std::fs::write(&path, vec![0; std::fs::metadata(&path).unwrap().len() as usize]).unwrap();
    }
    clock.0.store(EXPORT_BASE_AGE_MS, Ordering::Relaxed);
    eventually("the base is replaced", async || newest_base() != base).await;
    assert!(recoverable(dir.path()).await >= index);
    node.stop().await;
}
