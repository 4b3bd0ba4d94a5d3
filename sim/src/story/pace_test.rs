//! A slow, silent or small node or store does not hold the others back.

use super::*;
use crate::cluster::packs_of;
use crate::site::Site;
use farshore_core::topology::NodeState;
use farshore_node::config::Timing;
use farshore_sdk::health::Code;
use farshore_sdk::health::capacity::Capacity;
use farshore_sdk::health::report::load_report;
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use tokio::time::Instant;

/// The first machine of each region votes.
const LEARNER: usize = 1;
/// Bytes a millisecond from the client to each node.
const RATE: u64 = 1_000;

fn set_rate(site: &Site, at: usize, rate: u64) {
    site.cluster.hub.set_link_speed(site.agent.label(), site.cluster.machines[at].label, Some(rate));
}

async fn slow_site(nodes_per_region: usize, rate: u64) -> Site {
    let site =
        Site::new(nodes_per_region, Timing { grace: Duration::from_secs(900), ..Timing::default() }).await;
    (0..3 * nodes_per_region).for_each(|at| set_rate(&site, at, rate));
    site
}

/// The seconds of a backup, which must be fully redundant.
async fn timed_backup(site: &mut Site, bytes: usize) -> f64 {
    let began = Instant::now();
    assert_eq!(site.back_up(bytes).await, 0);
    began.elapsed().as_secs_f64()
}

fn schemes(site: &Site) -> Vec<String> {
    let packs = packs_of(&site.cluster.furthest().unwrap()).unwrap();
    BTreeSet::from_iter(packs.iter().map(|pack| pack.stripe.scheme.to_string())).into_iter().collect()
}

#[tokio::test(start_paused = true)]
async fn a_backup_goes_around_a_slow_node_which_the_status_then_names() {
    let mut site = slow_site(3, RATE).await;
    let healthy = timed_backup(&mut site, 12_000_000).await;
    set_rate(&site, LEARNER, RATE / 50);
    for _ in 0..5 {
        assert!(!load_report(site.agent.client()).await.unwrap().has(Code::NodeDown));
        let slow = timed_backup(&mut site, 12_000_000).await;
        assert!(slow < 2.0 * healthy + 5.0, "{slow} s instead of {healthy}");
        sleep(Duration::from_secs(60)).await;
    }
    assert_eq!(schemes(&site), ["5+3", "6+3"]);
    site.restore_all().await;
    let report = load_report(site.agent.client()).await.unwrap();
    let slow = Vec::from_iter(report.members().filter(|node| report.is_slow(node)).map(|node| node.node.id));
    assert_eq!(slow, [site.cluster.machines[LEARNER].id]);
}

#[tokio::test(start_paused = true)]
async fn a_backup_goes_around_a_frozen_node() {
    let mut site = slow_site(2, RATE).await;
    site.cluster.scope(LEARNER).unwrap().pause();
    assert!(timed_backup(&mut site, 8_000_000).await < 15.0);
    site.until_state(LEARNER, NodeState::Down).await;
    assert!(timed_backup(&mut site, 8_000_000).await < 5.0);
    assert_eq!(schemes(&site), ["3+2"]);
    site.restore_all().await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_stops_and_goes_is_the_only_one_named_slow() {
    for is_leader in [false, true] {
        let site = slow_site(2, RATE).await;
        let leader = site.cluster.machine_of(site.settle().await.leader.unwrap()).unwrap();
        let at = if is_leader { leader } else { LEARNER };
        for _ in 0..12 {
            site.cluster.scope(at).unwrap().pause();
            sleep(Timing::default().heartbeat + Duration::from_millis(700)).await;
            site.cluster.scope(at).unwrap().resume();
            sleep(Duration::from_millis(200)).await;
        }
        let report = load_report(site.agent.client()).await.unwrap();
        let slow =
            Vec::from_iter(report.members().filter(|node| report.is_slow(node)).map(|node| node.node.id));
        assert_eq!(slow, [site.cluster.machines[at].id], "is the leader: {is_leader}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_region_is_waited_for() {
    let mut site = slow_site(2, RATE).await;
    (0..2).for_each(|at| set_rate(&site, at, RATE / 20));
    let seconds = timed_backup(&mut site, 5_000_000).await;
    assert!(seconds > 24.0, "{seconds}");
    assert_eq!(schemes(&site), ["4+2"]);
}

#[tokio::test(start_paused = true)]
async fn a_frozen_bucket_is_given_up_within_ninety_seconds() {
    let home = Home::with_buckets(3, &office_line()).await;
    home.write("large", 20_000_000);
    let freeze = async {
        sleep(Duration::from_secs(3)).await;
        nodes_of(2).for_each(|node| home.bucket(node).unwrap().is_frozen.store(true, Ordering::Relaxed));
    };
    let backup = async {
        let began = Instant::now();
        let (saved, ()) = tokio::join!(home.back_up(), freeze);
        (saved, began.elapsed())
    };
    let (saved, took) = home.keep_running(Box::pin(backup)).await.unwrap();
    assert!((20..90).contains(&took.as_secs()), "{took:?}");
    home.restore_from(&[0, 1], &saved).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn unequal_disks_stay_fully_redundant_until_they_are_nearly_full() {
    let mut site = Site::with_capacities(&[3 << 20, 6 << 20, 12 << 20], Timing::default()).await;
    let capacity = Capacity::of(&load_report(site.agent.client()).await.unwrap()).unwrap();
    assert_eq!((capacity.usable, capacity.limited_by.len()), (42 << 20, 0));
    let percent = |site: &Site, machines: &[usize]| {
        let used = |at: &usize| site.cluster.node(*at).unwrap().store().stats().used;
        let size = |at: &usize| site.cluster.machines[*at].config.capacity;
        100 * machines.iter().map(used).sum::<u64>() / machines.iter().map(size).sum::<u64>()
    };
    let all = Vec::from_iter(0..9);
    while percent(&site, &all) < 50 {
        assert_eq!(site.back_up(300_000).await, 0);
    }
    // So few packs are only roughly in proportion. The tests of `Layout` draw more.
    let [smallest, largest] = [0, 2].map(|at| percent(&site, &[at]));
    assert!(smallest < 2 * largest, "{smallest} and {largest} percent");
    while percent(&site, &all) < 90 {
        assert_eq!(site.back_up(300_000).await, 0, "at {} percent", percent(&site, &all));
    }
    assert_eq!(site.settle().await.under_target, 0);
}

#[tokio::test(start_paused = true)]
async fn the_status_comes_from_the_majority_if_the_first_node_is_cut_off() {
    let mut site = Site::new(1, Timing::default()).await;
    let labels = Vec::from_iter(site.cluster.machines.iter().map(|machine| machine.label));
    let first = site.cluster.machine_of(site.agent.client().status().await.unwrap().answering).unwrap();
    for cut_off in [first, 0] {
        site.cluster.hub.heal();
        site.settle().await;
        labels
            .iter()
            .filter(|label| **label != labels[cut_off])
            .for_each(|label| site.cluster.hub.cut_both(labels[cut_off], *label));
        sleep(Duration::from_secs(20)).await;
        let client = Agent::begin(&mut site.cluster, "sim", async |_| Ok(Vec::new())).unwrap().await.unwrap();
        for agent in [&client, &site.agent] {
            assert!(!load_report(agent.client()).await.unwrap().has(Code::NoQuorum));
        }
    }
}
