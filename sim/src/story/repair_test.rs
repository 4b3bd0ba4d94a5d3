//! Grace periods and repair traffic on several machines.

use crate::site::Site;
use farshore_client::api::RepairStatus;
use farshore_core::topology::NodeState;
use farshore_node::config::Timing;
use std::time::Duration;
use tokio::time::sleep;

/// The first machine of each region votes. A new leader would reset the counters of repair.
const LEARNER: usize = 5;

fn cross_region_bytes(repair: &RepairStatus) -> u64 {
    repair.links.iter().map(|(.., bytes)| bytes).sum()
}

#[tokio::test(start_paused = true)]
async fn a_region_sends_one_partial_parity_and_a_returning_node_costs_nothing() {
    let mut site = Site::new(4, Timing { grace: Duration::from_secs(15), ..Timing::default() }).await;
    site.agent.repository(0).set_policy("1 region + 1 node".parse().unwrap()).await.unwrap();
    site.back_up(2_000_000).await;

    // Back within the grace period: nothing moves.
    site.kill(&[LEARNER]);
    site.until_state(LEARNER, NodeState::Down).await;
    site.start(&[LEARNER]);
    let repair = site.settle().await.repair;
    assert_eq!((repair.rebuilt, cross_region_bytes(&repair)), (0, 0));

    // Each shard is rebuilt from the three left in its region, and one partial parity of four shards.
    site.kill(&[LEARNER]);
    let lost = site
        .until(|status| status.repair.rebuilt >= status.packs && status.repair.pending() == 0)
        .await
        .repair;
    let bytes = cross_region_bytes(&lost);
    assert!(bytes > 0 && bytes as f64 * 4.0 <= 1.05 * lost.singly_bytes as f64, "{lost:?}");

    // The node returns, and its shards are reused.
    site.start(&[LEARNER]);
    site.until(|status| status.repair.rebuilt > lost.rebuilt).await;
    let back = site.settle().await.repair;
    assert_eq!((cross_region_bytes(&back), back.kept), (bytes, back.rebuilt - lost.rebuilt));
    site.restore_all().await;
}

#[tokio::test(start_paused = true)]
async fn a_grace_period_continues_after_a_power_loss() {
    const GRACE_MS: u64 = 3_600_000;
    let mut site = Site::new(2, Timing { grace: Duration::from_millis(GRACE_MS), ..Timing::default() }).await;
    site.cluster.machines[LEARNER].disk.detach(false);
    site.until_state(LEARNER, NodeState::Down).await;
    sleep(Duration::from_secs(30)).await;
    (0..6).for_each(|at| site.cluster.lose_power(at));
    (0..6).for_each(|at| site.cluster.start(at));
    sleep(Duration::from_secs(15)).await;
    let node = site.until_state(LEARNER, NodeState::Down).await;
    assert!(node.silent_ms + node.grace_left_ms < GRACE_MS, "{node:?}");
}

#[tokio::test(start_paused = true)]
async fn a_late_heartbeat_degrades_no_backup() {
    let mut site = Site::new(2, Timing::default()).await;
    let busy = site.cluster.scope(LEARNER).unwrap();
    busy.pause();
    site.until_state(LEARNER, NodeState::Suspect).await;
    let resume = async {
        sleep(Duration::from_secs(2)).await;
        busy.resume();
    };
    assert_eq!(tokio::join!(site.back_up(1_000), resume).0, 0);
}
