//! A large file changes in places, night after night, while snapshots expire and the cache has accidents.

use super::*;
use crate::database::{self, MemoryIndexes};
use farshore_client::erase;
use farshore_client::progress::Silent;

const EMPTY_TRASH: erase::Options = erase::Options { dry_run: false, empty_trash: true };

const FILE_BYTES: usize = 3 << 20;

/// Returns the bytes of all shards.
async fn stored_bytes(home: &Home) -> u64 {
    home.command(async |agent| agent.repository(0).stored().await.unwrap().bytes).await
}

async fn live(seed: u64) {
    let home = Home::set_up(World::new(seed, None), 3, None).await;
    let cache = Arc::new(MemoryIndexes::default());
    home.cluster.borrow_mut().indexes = Some(cache.clone());
    let rng = &mut Rng::new(seed, 2);
    let mut kept = Vec::new();
    let mut added = 0;
    let nights = async {
        for _ in 0..20 {
            sleep(Duration::from_secs(5)).await;
            let now = now_secs(&home.cluster.borrow().world);
            database::edit(rng, &mut home.files.borrow_mut(), FILE_BYTES, now);
            cache.have_accident(rng);
            let before = stored_bytes(&home).await;
            kept.push(home.back_up().await);
            added += stored_bytes(&home).await.saturating_sub(before);
            if kept.len() > 3 {
                home.forget(&kept.remove(rng.below(4) as usize)).await;
            }
            // It purges the trash, compacts every pack, and blanks what the sources no longer need.
            if rng.one_in(7) {
                let erase =
                    async |agent: &Agent| agent.repository(0).erase(EMPTY_TRASH, Arc::new(Silent)).await;
                home.command(erase).await.unwrap();
            }
            home.restore(&kept[rng.below(kept.len() as u64) as usize]).await;
        }
        home.command(async |agent| agent.begin_check(0).await.unwrap()).await;
    };
    home.keep_running(nights).await.unwrap();
    for saved in &kept {
        home.restore_from(&[0, 2], saved).await.unwrap();
    }
    assert!(added < 12 * FILE_BYTES as u64, "seed {seed} has stored {added} bytes");
}

#[tokio::test(start_paused = true)]
async fn every_kept_version_equals_its_plain_copy() {
    live(1).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn so_it_does_in_further_lives() {
    for seed in 2..6 {
        live(seed).await;
    }
}
