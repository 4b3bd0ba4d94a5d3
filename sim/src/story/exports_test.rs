//! Full exports that take longer than a short run and a client's retries.

use super::guests_test::replicas;
use super::*;
use tokio::time::Instant;

/// Brings the catalogue to nearly a megabyte.
pub(super) async fn enlarge_catalogue(home: Home) -> Home {
    // Each directory is a chunk.
    let directory = home.files.borrow()[&b"src"[..]].clone();
    for number in 0..8_000 {
        home.files.borrow_mut().insert(format!("src/{number}").into(), directory.clone());
        home.write(&format!("{number}/file"), 8);
    }
    home.nights(2).await;
    home
}

#[tokio::test(start_paused = true)]
async fn a_short_run_finishes_its_full_export_and_the_next_does_not_repeat_it() {
    let line = office_line();
    let mut home = enlarge_catalogue(Home::with_buckets(3, &line).await).await;
    home.limit = Some(10_000);
    home.pass_days(2);
    let began = Instant::now();
    home.status().await;
    assert!(began.elapsed() > Duration::from_secs(120), "{:?}", began.elapsed());
    line.take_traffic();
    home.status().await;
    assert!(line.take_traffic().bytes_up < 100_000);
}

#[tokio::test(start_paused = true)]
async fn a_backup_waits_for_a_slow_full_export_to_a_directory() {
    let home = enlarge_catalogue(Home::with_directories(3).await).await;
    home.files.borrow_mut().retain(|name, _| name == b"src");
    home.plug_only(&[0]);
    home.write("file", 100);
    home.back_up().await;

    home.plug_only(&[1]);
    let guest = nodes_of(1).find(|node| !replicas(&home).contains(node)).unwrap();
    home.cluster.borrow().machines[guest].disk.set_write_speed(8);
    home.write("file", 200);
    let began = Instant::now();
    let backup = async { (home.back_up().await, began.elapsed()) };
    let (saved, took) = home.keep_running(backup).await.unwrap();
    assert!(took > Duration::from_secs(90), "the export is too quick to show anything: {took:?}");
    home.restore_from(&[1], &saved).await.unwrap();
}
