//! Stores that are away for days, while commands come and go.

use super::*;
use crate::site::Site;
use farshore_core::topology::NodeState;
use farshore_node::config::Timing;
use tokio::time::Instant;

#[tokio::test(start_paused = true)]
async fn the_status_and_the_snapshots_need_no_store() {
    for home in [Home::with_directories(3).await, Home::with_buckets(3, &office_line()).await] {
        let (home, saved) = with_data(home).await;
        (0..3).for_each(|store| home.unplug(store));
        let began = Instant::now();
        let story = async {
            let status = home.status().await;
            assert_eq!((status.stale, status.unreadable), (false, status.packs));
            assert_eq!(home.command(async |agent| agent.begin_list(0).await.unwrap().len()).await, 1);
            assert!(began.elapsed().as_secs() < 5, "{:?}", began.elapsed());

            (0..3).for_each(|store| home.plug_in(store));
            sleep(Duration::from_secs(20)).await;
            home.restore(&saved).await;
            home.write("new", 1_000);
            assert_eq!(home.back_up().await.degraded_packs, 0);
        };
        home.keep_running(story).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_store_that_counts_as_lost_stands_in_for_either_other() {
    for dead in 0..2 {
        let (home, saved) = with_data(Home::with_directories(3).await).await;
        stay_away_until_lost(&home, 2).await;
        home.unplug(dead);
        home.plug_in(2);
        home.restore(&saved).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_gets_the_present_date_while_most_stores_are_away() {
    for present in 0..3 {
        let home = Home::with_directories(3).await;
        home.plug_only(&[present]);
        home.nights(1).await;
        let all = Default::default();
        let saved = home.command(async |agent| agent.repository(0).snapshots(&all).await.unwrap()).await;
        assert!(saved[0].committed_ms.abs_diff(saved[0].info.time_ms) < 60_000, "{:?}", saved[0]);
    }
}

async fn stay_away_until_lost(home: &Home, store: usize) {
    home.unplug(store);
    for _ in 0..5 {
        home.pass_days(3);
        home.status().await;
    }
    assert_eq!(home.status().await.nodes.iter().filter(|known| !known.node.state.counts()).count(), 2);
}

/// Two stores, of which the second is in a drawer with the first backup. The second backup replaces that.
async fn with_disk_in_drawer() -> (Home, Saved, Saved) {
    let (home, old) = with_data(Home::with_directories(2).await).await;
    home.unplug(1);
    home.write("large", 600_000);
    let new = home.back_up().await;
    (home, old, new)
}

async fn counts(home: &Home) -> (usize, usize) {
    let all = Default::default();
    home.command(async |agent| {
        let repository = agent.repository(0);
        (
            repository.snapshots(&all).await.unwrap().len(),
            repository.trash(&all).await.unwrap().snapshots.len(),
        )
    })
    .await
}

#[tokio::test(start_paused = true)]
async fn retention_keeps_the_last_snapshot_that_the_absent_store_has() {
    let (home, old, _) = with_disk_in_drawer().await;
    home.retain("last=1").await;
    home.nights(9).await;
    // A jump of the clock is accepted only after one at least as long, and nights differ by milliseconds.
    home.pass_days(1);
    let last = home.nights(1).await;
    // Retention does not count the newest snapshot yet, because its date follows a jump of the clock.
    assert_eq!(counts(&home).await.0, 3);

    home.unplug(0);
    home.plug_in(1);
    home.restore(&old).await;
    home.restore_from(&[1], &old).await.unwrap();

    home.plug_in(0);
    home.status().await;
    assert_eq!(counts(&home).await.0, 2);
    home.restore_from(&[1], &last).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_trash_keeps_a_snapshot_until_its_successor_is_as_strong() {
    let (home, old, _) = with_disk_in_drawer().await;
    home.forget(&old).await;
    let ids = [old.snapshot.id.parse().unwrap()];
    assert_eq!(home.command(async |agent| agent.repository(0).purge(&ids, true).await.unwrap()).await, 0);
    home.nights(10).await;
    assert_eq!(counts(&home).await.1, 1);
    home.plug_in(1);
    home.status().await;
    assert_eq!(counts(&home).await.1, 0);
}

#[tokio::test(start_paused = true)]
async fn a_returned_store_is_swept_only_once_it_has_caught_up() {
    let (home, old) = with_data(Home::with_directories(2).await).await;
    let had = home.data_shards(2).await;
    home.unplug(1);
    home.forget(&old).await;
    let ids = [old.snapshot.id.parse().unwrap()];
    assert_eq!(home.command(async |agent| agent.repository(0).purge(&ids, true).await.unwrap()).await, 1);
    home.write("large", 600_000);
    let new = home.back_up().await;

    home.unplug(0);
    home.plug_in(1);
    home.keep_running(sleep(Duration::from_secs(60))).await.unwrap();
    assert!(home.data_shards(2).await == had);

    home.plug_in(0);
    home.status().await;
    assert!(!home.data_shards(2).await.contains(&had[0]));
    home.restore_from(&[1], &new).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_full_store_frees_its_space_before_it_catches_up() {
    let (home, old, new) = with_disk_in_drawer().await;
    home.forget(&old).await;
    nodes_of(1).for_each(|node| home.cluster.borrow_mut().machines[node].config.capacity = 550_000);
    home.plug_in(1);
    home.status().await;
    assert_ne!(home.status().await.under_target, 0);
    let ids = [old.snapshot.id.parse().unwrap()];
    assert_eq!(home.command(async |agent| agent.repository(0).purge(&ids, true).await.unwrap()).await, 1);
    home.status().await;
    home.restore_from(&[1], &new).await.unwrap();
}

/// The stored bytes of all large shards, over `len`.
async fn overhead(home: &Home, len: usize) -> f64 {
    let mut stored = 0;
    let nodes = home.cluster.borrow().machines.len();
    for node in 0..nodes {
        stored += home.data_shards(node).await.iter().map(|(_, bytes)| bytes.len()).sum::<usize>();
    }
    (stored as f64 / len as f64 * 10.0).floor() / 10.0
}

#[tokio::test(start_paused = true)]
async fn a_backup_is_coded_for_the_present_stores_and_widened_when_all_are_back() {
    for present in [2, 1] {
        let home = Home::with_directories(3).await;
        (present..3).for_each(|store| home.unplug(store));
        home.write("large", 600_000);
        let saved = home.back_up().await;
        assert_eq!(saved.degraded_packs == 0, present == 2);

        (present..3).for_each(|store| home.plug_in(store));
        for store in 0..present {
            home.restore_from(&[store], &saved).await.unwrap();
        }
        assert_eq!(overhead(&home, 600_000).await, 2.0);
        home.status().await;
        assert_eq!(overhead(&home, 600_000).await, 1.5);
        for stores in [[0, 1], [0, 2], [1, 2]] {
            home.restore_from(&stores, &saved).await.unwrap();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn two_of_three_machines_take_backups_which_are_widened_within_the_budgets() {
    let mut site = Site::new(1, Timing::default()).await;
    site.back_up(1_000).await;
    site.limit_links(Some(1)).await;
    site.kill(&[2]);
    // The cluster has not noticed yet, so the client finds out by itself.
    site.back_up(300_000).await;
    site.until_state(2, NodeState::Down).await;
    site.back_up(300_000).await;
    site.start(&[2]);

    let used = |status: &ClusterStatus| status.nodes.iter().map(|node| node.used).sum::<u64>();
    sleep(Duration::from_secs(150)).await;
    let narrow = used(&site.settle().await);
    site.limit_links(None).await;
    site.until(|status| used(status) < narrow - 200_000).await;
    site.kill(&[1]);
    site.restore_all().await;
}

#[tokio::test(start_paused = true)]
async fn an_expected_absence_starts_no_rebuild() {
    let away = Some(Duration::from_secs(14 * 86_400));
    let (home, _) = with_data(Home { away, ..Home::with_directories(3).await }).await;
    home.unplug(2);
    for day in (0..=20).step_by(4) {
        let is_lost = home.status().await.nodes.iter().any(|known| known.node.state == NodeState::Lost);
        // The maintenance after the command of day 16 finds the time used up.
        assert_eq!(is_lost, day > 16, "day {day}");
        home.pass_days(4);
    }
}

#[tokio::test(start_paused = true)]
async fn swapped_disks_each_keep_a_chunk_until_they_meet() {
    let (home, _, on_first) = with_disk_in_drawer().await;
    home.plug_only(&[1]);
    let on_second = home.back_up().await;
    home.restore(&on_second).await;
    home.plug_only(&[0]);
    home.restore(&on_first).await;
    // Further swaps add no duplicate.
    for store in [0, 1, 0, 1] {
        home.plug_only(&[store]);
        let before = home.data_shards(2 * store).await.len();
        home.back_up().await;
        assert_eq!(home.data_shards(2 * store).await.len(), before);
    }

    home.plug_only(&[0, 1]);
    home.status().await;
    assert_eq!(overhead(&home, 2 * 600_000).await, 2.0);
    for store in 0..2 {
        home.restore_from(&[store], &on_second).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_full_disk_that_has_a_backup_is_swept_without_the_other() {
    let (home, ..) = with_disk_in_drawer().await;
    home.plug_only(&[1]);
    home.write("large", 600_000);
    let unwanted = home.back_up().await;
    let had = home.data_shards(2).await.len();
    home.forget(&unwanted).await;
    let ids = [unwanted.snapshot.id.parse().unwrap()];
    home.command(async |agent| agent.repository(0).purge(&ids, true).await.unwrap()).await;
    assert_eq!(home.data_shards(2).await.len(), had);

    nodes_of(1).for_each(|node| home.cluster.borrow_mut().machines[node].config.capacity = 1_200_000);
    home.status().await;
    assert!(home.data_shards(2).await.len() < had);
}
