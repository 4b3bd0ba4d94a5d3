//! Widening on a slow line, and maintenance of a store that refuses it.

use super::*;
use farshore_sdk::health::Code;
use farshore_sdk::health::report::load_report;

/// A backup that the third bucket has missed.
async fn with_narrow_pack(bytes: usize) -> (Home, Arc<Line>) {
    let line = office_line();
    let home = Home::with_buckets(3, &line).await;
    home.unplug(2);
    home.write("large", bytes);
    home.back_up().await;
    home.plug_in(2);
    line.take_traffic();
    (home, line)
}

#[tokio::test(start_paused = true)]
async fn a_widening_that_outlasts_its_claim_is_sent_once() {
    let (mut home, line) = with_narrow_pack(10_000_000).await;
    home.limit = Some(30_000);
    // The new shards take 500 seconds to send, and as long to read back.
    home.keep_running(sleep(Duration::from_secs(1_700))).await.unwrap();
    let traffic = line.take_traffic();
    assert!((15_000_000..16_000_000).contains(&traffic.bytes_up), "{traffic:?}");
    for node in 0..6 {
        assert_eq!(home.data_shards(node).await.len(), 1, "node {node}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_refused_widening_is_removed_and_not_repeated() {
    let (home, line) = with_narrow_pack(2_000_000).await;
    let before = home.data_shards(0).await;
    home.set_refusal(2, Some(Refusal::Writes(100_000)));
    home.status().await;
    assert!(line.take_traffic().bytes_up >= 3_000_000);
    assert!(home.data_shards(0).await == before);
    home.nights(3).await;
    let traffic = line.take_traffic();
    assert!(traffic.bytes_down < 1_000_000, "{traffic:?}");
}

#[tokio::test(start_paused = true)]
async fn a_store_that_cannot_delete_can_be_replaced() {
    let home = Home::with_buckets(3, &office_line()).await;
    home.write("large", 1_000_000);
    let saved = home.back_up().await;
    home.set_refusal(2, Some(Refusal::Deletes));
    let new = home.add_store();
    home.remove_store(2).await;
    home.restore_from(&[0, new], &saved).await.unwrap();
}

/// A restore reads nothing from a store that holds only parity.
async fn store_with_first_shard(home: &Home) -> usize {
    for node in 0..6 {
        if home.data_shards(node).await.iter().any(|(name, _)| name.ends_with("-0.shard")) {
            return node / NODES_PER_STORE;
        }
    }
    panic!("no store has the first shard");
}

#[tokio::test(start_paused = true)]
async fn a_server_error_is_noticed_although_its_retries_outlast_the_command() {
    for refusal in [Refusal::Reads, Refusal::Deletes] {
        let home = Home::with_buckets(3, &office_line()).await;
        home.write("large", 1_000_000);
        let saved = home.back_up().await;
        let store = store_with_first_shard(&home).await;
        home.set_refusal(store, Some(refusal));
        for node in nodes_of(store) {
            home.bucket(node).unwrap().is_retried.store(true, std::sync::atomic::Ordering::Relaxed);
        }
        home.restore(&saved).await;
        if refusal == Refusal::Deletes {
            home.command(async |agent| {
                let ids = [saved.snapshot.id.parse().unwrap()];
                agent.repository(0).forget(&ids, false).await.unwrap();
                agent.repository(0).purge(&ids, true).await.unwrap();
            })
            .await;
        }
        let report = home.command(async |agent| load_report(agent.client()).await.unwrap()).await;
        assert!(report.has(Code::StoreRefusing), "{refusal:?}");
    }
}
