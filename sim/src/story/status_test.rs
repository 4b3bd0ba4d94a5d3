//! What the status says about the last backup.

use super::*;
use crate::tree::SimSource;
use farshore_client::backup;
use farshore_client::progress::Silent;
use farshore_sdk::assessment::Assessment;
use tokio::time::Instant;

#[tokio::test(start_paused = true)]
async fn a_listing_that_takes_over_a_minute_still_gives_the_last_backup() {
    let home = Home::with_directories(3).await;
    home.command(async |agent| {
        // Long descriptions stand in for years of snapshots.
        let options = backup::Options {
            paths: vec![b"/src".to_vec()],
            user: "u".repeat(900_000),
            ..Default::default()
        };
        for _ in 0..4 {
            let source = Arc::new(SimSource::new(home.files.borrow().clone()));
            agent.repository(0).backup(&options, source, Arc::new(Silent)).await.unwrap();
        }
        for machine in &home.cluster.borrow().machines {
            home.cluster.borrow().hub.set_link_speed(machine.label, agent.label(), Some(40));
        }
        let began = Instant::now();
        let found = Assessment::load(agent.client(), None, Some(&repository_name(0))).await.unwrap();
        assert!(found.last_backup_ms.unwrap().is_some() && found.listed.is_ok());
        assert!(began.elapsed().as_secs() > 60, "{:?}", began.elapsed());
    })
    .await;
}
