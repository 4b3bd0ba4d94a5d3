//! How long a real node keeps orphans.

use super::compact::STORE_TIMEOUT_PASSES;
use super::orphans::OrphanScanner;
use crate::Node;
use crate::catalogue::history::Claim;
use crate::maintain::testkit::{eventually, start, start_with_timing};
use crate::store::orphans::OrphanNote;
use crate::worker::{Pace, Worker};
use farshore_core::catalogue::{Command, Condemned};
use farshore_core::erasure::Scheme;
use farshore_core::id::{PackId, RepoId, SessionId, ShardId};
use farshore_core::stripe::{Coding, shards_of};
use std::time::Duration;
use tokio::time::Instant;

const DAY_MS: u64 = 24 * 3_600_000;

async fn put(node: &Node, fill: u8, session: Option<SessionId>) -> ShardId {
    let cluster = node.shared().cluster;
    let scheme = Scheme::new(1, 1, 2).unwrap();
    let bytes = vec![fill; 100];
    let coding = Coding { cluster, repo: RepoId([1; 16]), session, scheme };
    let shard = shards_of(coding, PackId::of(&bytes), bytes.into()).unwrap().remove(0);
    let mut put = node.store().begin_put(shard.header.clone(), session).await.unwrap();
    put.write(shard.payload).await.unwrap();
    put.finish().await.unwrap();
    shard.header.id
}

/// Runs two passes of a scanner that remembers nothing, as after a restart.
async fn scan(node: &Node) {
    let mut scanner = OrphanScanner::new(node.shared().ctx.clone());
    for _ in 0..2 {
        while scanner.work().await.unwrap() == Pace::Busy {}
    }
}

fn is_kept(node: &Node, shard: ShardId) -> bool {
    !node.view().unwrap().is_condemned(Condemned { node: node.id(), shard }).unwrap()
        && node.store().entry(shard).unwrap().is_some()
}

#[tokio::test(start_paused = true)]
async fn unexplained_shards_are_counted_and_kept_for_thirty_days() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path(), Default::default()).await;
    eventually("the node is admitted", async || !node.view().unwrap().exports().unwrap().is_empty()).await;
    let ended = SessionId([1; 16]);
    let unknown = SessionId([2; 16]);
    let leftover = put(&node, 1, Some(ended)).await;
    let unexplained = [put(&node, 2, Some(unknown)).await, put(&node, 3, None).await];
    let claimed = put(&node, 4, None).await;
    node.consensus().propose(Command::EndSessions { sessions: vec![ended] }).await.unwrap();
    node.consensus().propose(Claim::command([Claim::Stripe(claimed.stripe)])).await.unwrap();
    scan(&node).await;
    assert!(!is_kept(&node, leftover) && is_kept(&node, claimed));
    assert_eq!(node.store().unexplained().shards, 2);

    for (days, stays) in [(29, true), (2, false)] {
        for shard in unexplained {
            let note = node.store().orphans.get(shard).unwrap().unwrap();
            node.store()
                .orphans
                .set(shard, OrphanNote { since_ms: note.since_ms - days * DAY_MS, ..note })
                .unwrap();
        }
        scan(&node).await;
        assert_eq!(unexplained.map(|shard| is_kept(&node, shard)), [stays; 2]);
    }
}

/// The shards of a compacted pack must not be deleted as orphans before the pack is recorded.
#[tokio::test(start_paused = true)]
async fn a_shard_written_by_a_node_stays_while_it_may_still_be_recorded() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_with_timing(dir.path(), Default::default(), "collect_every = '300ms'").await;
    eventually("the node is admitted", async || !node.view().unwrap().exports().unwrap().is_empty()).await;
    let began = Instant::now();
    let shard = put(&node, 1, None).await;
    node.consensus().propose(Claim::command([Claim::Stripe(shard.stripe)])).await.unwrap();
    eventually("it is condemned", async || !is_kept(&node, shard)).await;
    assert!(began.elapsed() > Duration::from_millis(300) * STORE_TIMEOUT_PASSES);
}
