//! Routines with a backup each night. The gate runs a few nights of each, and `.ci/long` a year.

use super::*;
use crate::site::Site;
use farshore_core::topology::NodeState;

macro_rules! routines {
    ($($story:ident: $nights:literal,)+) => {$(
        mod $story {
            #[tokio::test(start_paused = true)]
            #[ignore = "slow"]
            async fn for_some_nights() {
                super::$story($nights).await;
            }

            #[tokio::test(start_paused = true)]
            #[ignore = "takes minutes"]
            async fn ci_long_for_a_year() {
                super::$story(364).await;
            }
        }
    )+};
}

routines! {
    a_disk_on_sundays: 7,
    two_disks_by_turns: 15,
    a_laptop_with_only_its_bucket: 12,
    a_machine_that_sleeps: 2,
}

async fn with_retention(home: Home) -> Home {
    home.retain("last=3").await;
    with_data(home).await.0
}

fn work(home: &Home, night: usize) {
    home.pass_days(1);
    home.write(&format!("file {}", night % 10), 20_000);
}

/// One run with all stores makes up for every absence.
async fn assert_heals(home: &Home, stores: &[usize], last: &Saved) {
    home.plug_only(stores);
    home.status().await;
    assert_eq!(home.status().await.under_target, 0);
    for lost in stores {
        home.restore_from(&[&stores[..*lost], &stores[lost + 1..]].concat(), last).await.unwrap();
    }
}

async fn a_disk_on_sundays(nights: usize) {
    let home = with_retention(Home {
        away: Some(Duration::from_secs(14 * 86_400)),
        ..Home::with_directories(3).await
    })
    .await;
    for night in 1..=nights {
        work(&home, night);
        home.plug_only(if night % 7 == 0 { &[0, 1, 2] } else { &[0, 1] });
        let saved = home.back_up().await;
        home.restore_from(&[night % 2, 2], &saved).await.unwrap_or_else(|why| panic!("night {night}: {why}"));
    }
    assert_eq!(home.status().await.under_target, 0);
}

/// They are swapped weekly, and never meet.
async fn two_disks_by_turns(nights: usize) {
    let home = with_retention(Home::with_directories(2).await).await;
    let mut last = [None, None];
    for night in 0..nights {
        let disk = night / 7 % 2;
        work(&home, night);
        home.plug_only(&[disk]);
        if let Some(saved) = last[disk].as_ref()
            && night % 7 == 0
        {
            home.restore(saved).await;
        }
        let saved = last[disk].insert(home.back_up().await);
        if night % 7 == 0 {
            home.restore_from(&[disk], saved).await.unwrap_or_else(|why| panic!("night {night}: {why}"));
        }
    }
    assert_heals(&home, &[0, 1], last[(nights - 1) / 7 % 2].as_ref().unwrap()).await;
}

/// It travels for three weeks in four, which is longer than the grace period.
async fn a_laptop_with_only_its_bucket(nights: usize) {
    let home = with_retention(Home::with_buckets(3, &office_line()).await).await;
    let mut last = None;
    for night in 0..nights {
        let is_at_home = night % 28 >= 21;
        let had = home.data_shards(0).await;
        home.pass_days(1);
        home.write("diary", 20_000);
        home.plug_only(if is_at_home { &[0, 1, 2] } else { &[0] });
        let (saved, error) = home.save().await;
        assert_eq!(
            error.as_ref().map(|why| why.contains("a restore will need")),
            (!is_at_home).then_some(true),
            "night {night}: {error:?}"
        );
        assert!(is_at_home || home.data_shards(0).await == had, "night {night}");
        last = Some(saved);
    }
    assert_heals(&home, &[0, 1, 2], &last.unwrap()).await;
}

async fn a_machine_that_sleeps(nights: usize) {
    let mut site = Site::new(1, Default::default()).await;
    site.back_up(20_000).await;
    for _ in 0..nights {
        site.kill(&[2]);
        site.until_state(2, NodeState::Down).await;
        site.back_up(20_000).await;
        site.cluster.world.sleep_through(86_400_000);
        site.start(&[2]);
        site.settle().await;
    }
    site.kill(&[0]);
    site.restore_all().await;
}
