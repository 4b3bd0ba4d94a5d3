//! Stores that are away for days, while commands come and go.

use super::*;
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
async fn a_store_that_has_lost_its_vote_stands_in_for_either_other() {
    for dead in 0..2 {
        let (home, saved) = with_data(Home::with_directories(3).await).await;
        stay_away_until_lost(&home, 2).await;
        home.unplug(dead);
        home.plug_in(2);
        home.restore(&saved).await;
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
