//! Three buckets behind one line: the time, the bytes and the requests of each command.

use super::line::Traffic;
use super::*;
use tokio::time::Instant;

async fn behind(mbit: u64, latency_ms: u64) -> (Home, Arc<Line>) {
    let line = Arc::new(Line::new(mbit, Duration::from_millis(latency_ms)));
    (Home::with_buckets(3, &line).await, line)
}

/// Also returns the seconds and the traffic from a cold start to the end of the command.
async fn measure<T>(home: &Home, command: impl Future<Output = T>) -> (T, f64, Traffic) {
    let line = home.line.as_ref().unwrap();
    let began = Instant::now();
    line.take_traffic();
    let measured = async { (command.await, began.elapsed().as_secs_f64(), line.take_traffic()) };
    home.keep_running(Box::pin(measured)).await.unwrap()
}

async fn fills_the_line(mbit: u64, latency_ms: u64, bytes: u64) {
    let (home, _) = behind(mbit, latency_ms).await;
    let ideal = bytes as f64 * 8e-6 / mbit as f64;
    home.write("large", bytes as usize);
    let (saved, seconds, traffic) = measure(&home, home.back_up()).await;
    assert_eq!(saved.degraded_packs, 0);
    assert!(
        traffic.bytes_up <= bytes * 155 / 100 && seconds <= 1.5 * ideal / 0.9,
        "{seconds} s, {traffic:?}"
    );
    for present in [&[0, 1, 2][..], &[0, 2]] {
        home.plug_only(present);
        let ((), seconds, traffic) = measure(&home, home.restore(&saved)).await;
        assert!(
            traffic.bytes_down <= bytes * 105 / 100 && seconds <= 1.1 * ideal,
            "{present:?}: {seconds} s, {traffic:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_backup_and_a_restore_fill_one_megabit() {
    fills_the_line(1, 150, 8_000_000).await;
}

#[tokio::test(start_paused = true)]
async fn a_backup_and_a_restore_of_several_packs_fill_ten_megabits() {
    fills_the_line(10, 20, 70_000_000).await;
}

#[tokio::test(start_paused = true)]
async fn a_restore_goes_around_a_slow_store() {
    let (home, _) = behind(10, 20).await;
    home.write("large", 30_000_000);
    let saved = home.back_up().await;
    for store in 0..3 {
        let slow = Arc::new(Line::new(1, Duration::ZERO));
        for (node, bucket) in home.buckets.borrow_mut().iter_mut().enumerate() {
            bucket.own_line = nodes_of(store).contains(&node).then(|| slow.clone());
        }
        let ((), seconds, traffic) = measure(&home, home.restore(&saved)).await;
        assert!(
            traffic.bytes_down <= 31_500_000 && seconds <= 1.1 * 24.0,
            "store {store}: {seconds} s, {traffic:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn requests_do_not_grow_with_the_repository() {
    let (home, _) = behind(50, 60).await;
    let age = async {
        for day in 0..20 {
            home.write(&format!("day {day}"), 100_000);
            home.back_up().await;
        }
    };
    home.keep_running(Box::pin(age)).await.unwrap();
    home.pass_days(1);
    let (_, _, listing) =
        measure(&home, home.command(async |agent| agent.begin_list(0).await.unwrap())).await;
    home.pass_days(1);
    home.write("new", 1 << 20);
    let (saved, _, backup) = measure(&home, home.back_up()).await;
    let (_, _, restore) = measure(&home, home.restore(&saved)).await;
    // This client has no local cache, so the comparison with the last snapshot reads the new tree back.
    assert!(
        listing.requests <= 20 && backup.requests <= 60 + 2 && restore.requests <= 20 + 5 * 21,
        "{listing:?} {backup:?} {restore:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn the_daily_listing_finds_a_deleted_shard() {
    let (home, _) = with_data(behind(50, 500).await.0).await;
    let good = home.data_shards(0).await;
    home.disk(0).remove(&good[0].0).await.unwrap();
    home.pass_days(1);
    home.status().await;
    assert!(home.data_shards(0).await == good);
}

#[tokio::test(start_paused = true)]
async fn a_backup_and_a_restore_outlast_five_minutes_without_the_line() {
    let (home, line) = behind(4, 20).await;
    let outage = async || {
        sleep(Duration::from_secs(5)).await;
        line.set_down(true);
        sleep(Duration::from_secs(300)).await;
        line.set_down(false);
    };
    home.write("large", 5_000_000);
    let ((saved, seconds, _), ()) = tokio::join!(measure(&home, home.back_up()), outage());
    assert!(saved.degraded_packs == 0 && (305.0..330.0).contains(&seconds), "{seconds} s");
    let (((), seconds, _), ()) = tokio::join!(measure(&home, home.restore(&saved)), outage());
    assert!((305.0..330.0).contains(&seconds), "{seconds} s");
}

#[tokio::test(start_paused = true)]
async fn a_saved_limit_covers_backups_and_repair() {
    let home = Home { limit: Some(100_000), ..behind(100, 20).await.0 };
    home.write("large", 2_000_000);
    let (_, seconds, _) = measure(&home, home.back_up()).await;
    assert!((29.0..35.0).contains(&seconds), "{seconds} s");
    home.disk(0).remove(&home.data_shards(0).await[0].0).await.unwrap();
    home.pass_days(1);
    let repaired = async {
        while home.data_shards(0).await.is_empty() {
            sleep(Duration::from_secs(1)).await;
        }
    };
    let ((), seconds, traffic) = measure(&home, repaired).await;
    assert!(seconds >= 24.0 && traffic.bytes_down < 2_200_000, "{seconds} s, {traffic:?}");
}

/// A restore reads small files in windows, two of which need the same pack.
#[tokio::test(start_paused = true)]
async fn a_restore_of_small_files_downloads_each_pack_once() {
    let (home, _) = behind(10, 60).await;
    (0..64).for_each(|number| home.write(&number.to_string(), 1_000_000));
    let saved = home.back_up().await;
    for present in [&[0, 1, 2][..], &[0, 2], &[1, 2]] {
        home.plug_only(present);
        let ((), _, traffic) = measure(&home, home.restore(&saved)).await;
        assert!(traffic.bytes_down <= 64_000_000 * 102 / 100, "{present:?}: {traffic:?}");
    }
}

/// `install/src/cost/mod.rs` holds the estimate to the same range.
#[tokio::test(start_paused = true)]
async fn a_night_on_demand_takes_the_estimated_requests() {
    let (home, line) = behind(50, 60).await;
    home.retain("last=1").await;
    let mut requests = Vec::new();
    for _ in 0..15 {
        home.write("new", 1 << 20);
        home.nights(1).await;
        requests.push(line.take_traffic().requests);
    }
    // By now, a snapshot leaves the trash each night.
    assert!((150..190).contains(&(requests[11..].iter().sum::<u64>() / 4)), "{requests:?}");
}
