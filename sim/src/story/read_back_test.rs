//! Stores that garble writes or take no export: no copy is dropped before its replacement can be read.

use super::*;
use farshore_client::progress::Silent;
use farshore_sdk::health::Code;
use farshore_sdk::health::report::load_report;

/// Returns a snapshot, and an older one without which their pack is sparse.
async fn with_sparse_pack() -> (Home, Saved, Saved) {
    let home = Home::with_buckets(3, &office_line()).await;
    home.write("photo", 600_000);
    home.write("video", 9_000_000);
    let old = home.back_up().await;
    home.write("video", 0);
    let kept = home.back_up().await;
    (home, kept, old)
}

/// The calls fail if their export does, but are committed.
async fn purge(agent: &Agent, saved: &Saved) {
    let ids = saved.with_departures(agent).await;
    let _ = agent.repository(0).forget(&ids, false).await;
    let _ = agent.repository(0).purge(&ids, true).await;
}

fn set_everywhere(home: &Home, refusal: Option<Refusal>) {
    (0..3).for_each(|store| home.set_refusal(store, refusal));
}

async fn is_reported(home: &Home) -> bool {
    let report = home.command(async |agent| load_report(agent.client()).await.unwrap()).await;
    report.found(Code::StoreRefusing).any(|found| found.text.contains("stores other bytes"))
}

async fn data_bytes(home: &Home) -> usize {
    home.data_shards(0).await.iter().map(|(_, bytes)| bytes.len()).sum()
}

#[tokio::test(start_paused = true)]
async fn compaction_keeps_the_old_pack_until_the_new_one_reads_back() {
    let (home, kept, old) = with_sparse_pack().await;
    let before = home.data_shards(0).await;
    set_everywhere(&home, Some(Refusal::Garbles(50_000)));
    home.command(async |agent| purge(agent, &old).await).await;
    assert!(home.data_shards(0).await == before);
    assert!(is_reported(&home).await);
    home.restore_from(&[0, 1], &kept).await.unwrap();

    set_everywhere(&home, None);
    home.pass_days(7);
    home.status().await;
    assert!(!is_reported(&home).await);
    assert!(data_bytes(&home).await < 200_000);
    home.restore_from(&[0, 1], &kept).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_garbled_shard_does_not_count_as_repaired_and_is_not_sent_every_night() {
    let line = office_line();
    let (home, saved) = with_data(Home::with_buckets(3, &line).await).await;
    let good = home.data_shards(0).await;
    home.disk(0).remove(&good[0].0).await.unwrap();
    home.set_refusal(0, Some(Refusal::Garbles(50_000)));
    home.pass_days(1);
    home.status().await;
    assert!(is_reported(&home).await);
    // Only a probe sends as much as a shard. Each of the store's two nodes makes its third on day 9 at the earliest.
    let mut uploads = 0;
    let mut bytes_down = 0;
    for _ in 0..8 {
        line.take_traffic();
        home.pass_days(1);
        assert_eq!(home.status().await.under_target, 1);
        let traffic = line.take_traffic();
        uploads += traffic.bytes_up as usize / good[0].1.len();
        bytes_down += traffic.bytes_down;
    }
    assert!(uploads <= 2 * 2 && bytes_down < 8 * 500_000, "{uploads} {bytes_down}");

    home.set_refusal(0, None);
    home.pass_days(7);
    home.status().await;
    assert_eq!(home.status().await.under_target, 0);
    home.restore_from(&[0, 1], &saved).await.unwrap();
    home.restore_from(&[0, 2], &saved).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_garbled_export_replaces_no_good_one() {
    let (home, saved) = with_data(Home::with_buckets(3, &office_line()).await).await;
    set_everywhere(&home, Some(Refusal::Garbles(0)));
    for _ in 0..4 {
        home.pass_days(2);
        home.status().await;
    }
    assert!(is_reported(&home).await);
    home.restore_from(&[0, 1], &saved).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_garbled_upload_does_not_replace_the_chunks_on_an_absent_store() {
    let home = Home::with_buckets(3, &office_line()).await;
    home.plug_only(&[0]);
    home.write("large", 600_000);
    let saved = home.back_up().await;
    home.plug_only(&[1, 2]);
    set_everywhere(&home, Some(Refusal::Garbles(50_000)));
    home.back_up().await;
    assert_eq!(home.data_shards(2).await.len(), 1, "the chunks are uploaded again");
    set_everywhere(&home, None);
    for _ in 0..5 {
        home.pass_days(3);
        home.status().await;
    }
    home.plug_in(0);
    home.status().await;
    home.restore(&saved).await;
}

#[tokio::test(start_paused = true)]
async fn a_compacted_pack_stays_until_an_export_has_its_replacement() {
    for refusal in [Refusal::Exports, Refusal::GarblesExports] {
        let (home, kept, old) = with_sparse_pack().await;
        let before = data_bytes(&home).await;
        home.command(async |agent| {
            purge(agent, &old).await;
            set_everywhere(&home, Some(refusal));
            let why = agent.repository(0).prune(false).await.unwrap_err().to_string();
            assert!(why.contains("until the catalogue can be exported"), "{refusal:?}: {why}");
        })
        .await;
        assert!(data_bytes(&home).await > before, "{refusal:?}: both packs are there");
        home.restore_from(&[1, 2], &kept).await.unwrap();

        set_everywhere(&home, None);
        home.pass_days(7);
        home.status().await;
        assert!(data_bytes(&home).await < 200_000, "{refusal:?}");
        home.restore_from(&[1, 2], &kept).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn stores_that_are_too_full_for_an_export_are_freed_of_forgotten_data() {
    let (home, kept) = with_data(Home::with_buckets(3, &office_line()).await).await;
    let before = home.data_shards(0).await;
    home.write("video", 2_000_000);
    let unwanted = home.back_up().await;
    set_everywhere(&home, Some(Refusal::Writes(0)));
    home.command(async |agent| {
        purge(agent, &unwanted).await;
        agent.repository(0).prune(false).await.unwrap();
    })
    .await;
    assert!(home.data_shards(0).await == before);
    home.restore_from(&[0, 1], &kept).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn an_erasure_does_not_weaken_what_it_keeps() {
    let home = Home::with_buckets(3, &office_line()).await;
    ["a", "b", "c", "secret"].into_iter().for_each(|name| home.write(name, 14_000));
    let old = home.back_up().await;
    home.files.borrow_mut().retain(|name, _| !name.ends_with(b"secret"));
    let kept = home.back_up().await;
    home.forget(&old).await;
    home.set_refusal(2, Some(Refusal::Garbles(8_000)));
    home.command(async |agent| {
        let options = |dry_run| farshore_client::erase::Options { dry_run, empty_trash: true };
        let planned = agent.repository(0).erase(options(true), Arc::new(Silent)).await.unwrap();
        assert_eq!(planned.rebundled, 1);
        agent.repository(0).erase(options(false), Arc::new(Silent)).await.unwrap();
    })
    .await;
    for others in [[0, 2], [1, 2]] {
        home.restore_from(&others, &kept).await.unwrap();
    }
}
