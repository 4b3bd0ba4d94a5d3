//! Cold starts and short runs on one machine, with the timing that users get.

use super::*;
use farshore_core::host::KvRole;
use farshore_core::level::FEATURE_LEVEL;
use farshore_node::offline::NodeDir;
use std::ops::RangeInclusive;
use tokio::time::Instant;

/// Below it, the cluster refuses the stores' prices, and a new repository gets an old format.
#[tokio::test(start_paused = true)]
async fn a_new_cluster_is_ready_only_at_the_feature_level_of_its_nodes() {
    for slowness in (1..=12).map(|step| 5 * step) {
        let home = Home::before_first_start(World::new(slowness, None), 3, None);
        home.cluster.borrow().machines.iter().for_each(|machine| machine.disk.set_slow(slowness));
        let first_status = async { home.connect(0).await.client().status().await.unwrap() };
        let status = home.keep_running(first_status).await.unwrap();
        assert_eq!(status.feature_level, FEATURE_LEVEL, "disks {slowness} times as slow");
    }
}

#[tokio::test(start_paused = true)]
async fn a_backup_restores_after_eight_days_without_a_store() {
    for home in [Home::with_directories(3).await, Home::with_buckets(3, &office_line()).await] {
        let (home, saved) = with_data(home).await;
        home.unplug(2);
        home.pass_days(8);
        home.restore(&saved).await;
        home.write("new", 1_000);
        assert_ne!(home.back_up().await.degraded_packs, 0);
        home.plug_in(2);
        let last = home.nights(2).await;
        assert_eq!(last.degraded_packs, 0);
        home.restore_from(&[1, 2], &last).await.unwrap();
        assert!(home.restore_from(&[2], &last).await.is_err());
    }
}

#[tokio::test(start_paused = true)]
async fn a_store_that_stays_away_is_rebuilt_on_a_spare_after_the_grace_period() {
    let (home, saved) = with_data(Home::with_directories(3).await).await;
    home.unplug(2);
    let spare = home.add_store();
    home.nights(9).await;
    assert_eq!(home.status().await.under_target, 0);
    home.restore_from(&[0, spare], &saved).await.unwrap();
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_lost_store_is_rebuilt_on_its_replacement() {
    let (home, saved) = with_data(Home::with_directories(3).await).await;
    home.unplug(2);
    let new = home.add_store();
    home.remove_store(2).await;
    assert_eq!(home.nights(1).await.degraded_packs, 0);
    home.restore_from(&[1, new], &saved).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn short_runs_rebuild_a_corrupt_and_a_missing_shard() {
    let (home, _) = with_data(Home::with_directories(3).await).await;
    let good = home.data_shards(0).await;
    let (name, bytes) = &good[0];
    home.disk(0).write_slot(name, 50_000, &[!bytes[50_000]]).await.unwrap();
    home.pass_days(30);
    home.nights(1).await;
    assert!(home.data_shards(0).await == good);
    home.disk(0).remove(name).await.unwrap();
    home.nights(1).await;
    assert!(home.data_shards(0).await == good);
}

#[tokio::test(start_paused = true)]
async fn short_runs_free_forgotten_data_once_it_has_left_the_trash() {
    let (home, saved) = with_data(Home::with_directories(3).await).await;
    home.write("large", 0);
    home.forget(&saved).await;
    home.nights(6).await;
    assert_eq!(home.data_shards(0).await.len(), 1);
    let last = home.nights(3).await;
    assert_eq!(home.data_shards(0).await.len(), 0);
    home.restore(&last).await;
}

#[tokio::test(start_paused = true)]
async fn the_cluster_lingers_and_stops_within_a_minute_of_a_killed_backup() {
    let home = Home { linger: Duration::from_secs(15), ..Home::with_buckets(3, &office_line()).await };
    let ended = home.command(async |_| Instant::now()).await;
    assert!((15..20).contains(&ended.elapsed().as_secs()), "{:?}", ended.elapsed());
    home.write("large", 4_000_000);
    let killed = home.command(async |agent| {
        let _running = agent.begin_back_up(&home.files.borrow());
        sleep(Duration::from_millis(500)).await;
        Instant::now()
    });
    let since = killed.await.elapsed();
    assert!((25..60).contains(&since.as_secs()), "its session is waited for: {since:?}");
    let since = home.command(async |_| Instant::now()).await.elapsed();
    assert!(since.as_secs() < 20, "its session has ended: {since:?}");
}

/// The largest Raft log among the replicas.
fn log_bytes(home: &Home) -> usize {
    const LOG_TABLE: u8 = 16;
    let cluster = home.cluster.borrow();
    let replicas = cluster.machines.iter().map(|machine| machine.stores.scan_all(KvRole::Catalogue));
    replicas
        .map(|rows| rows.iter().filter(|row| row.0 == LOG_TABLE).map(|row| row.2.len()).sum())
        .max()
        .unwrap()
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn five_weeks_of_nightly_cold_starts() {
    back_up_nightly(35, 7..=10).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "takes minutes"]
async fn ci_long_a_year_of_nightly_cold_starts() {
    back_up_nightly(365, 12..=20).await;
}

async fn back_up_nightly(nights: u32, expected_snapshots: RangeInclusive<usize>) {
    let (home, _) = with_data(Home::with_directories(3).await).await;
    let keep = Some("daily=7 monthly=12".into());
    home.command(async |agent| agent.repository(0).set_retention(keep).await.unwrap()).await;
    let mut purges = 0;
    for night in 1..nights {
        let before = log_bytes(&home);
        home.write("diary", 1_000);
        assert_eq!(home.nights(1).await.degraded_packs, 0, "night {night}");
        assert!(log_bytes(&home) < 80 << 10, "each start reads the log; night {night}");
        if log_bytes(&home) < before {
            purges += 1;
            home.cluster.borrow().machines.iter().for_each(|machine| machine.stores.crash());
        }
    }
    assert!(purges > 0);
    let last = home.nights(1).await;
    let kept = home.command(async |agent| agent.begin_list(0).await.unwrap().len()).await;
    assert!(expected_snapshots.contains(&kept), "{kept} snapshots");
    home.restore_from(&[0, 2], &last).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_store_that_joins_before_the_first_backup_can_supply_the_catalogue_alone() {
    let home = Home::with_directories(2).await;
    let late = home.add_store();
    let backup = async {
        home.retain("last=9").await;
        sleep(Duration::from_secs(1)).await;
        let dir = |image| NodeDir { store: String::new(), disk: Arc::new(image), prefix: String::new() };
        let images = futures_util::future::join_all(nodes_of(late).map(|node| home.shards(node))).await;
        farshore_node::offline::open(images.into_iter().map(dir).collect()).await.unwrap();
    };
    home.keep_running(backup).await.unwrap();
}
