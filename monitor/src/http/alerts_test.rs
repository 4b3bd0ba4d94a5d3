//! Provokes health codes on virtual time. Each must show in the nodes' metrics, and clear with its cause.

use super::api::{Api, ROUTES, Reply};
use farshore_core::catalogue::Upkeep;
use farshore_core::host::Disk;
use farshore_core::topology::NodeState;
use farshore_node::config::Timing;
use farshore_proto::tls::Caller;
use farshore_sim::cluster::is_shard;
use farshore_sim::site::Site;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Machines 0, 2 and 4 vote, so a fault of this one causes no election.
const LEARNER: usize = 3;

async fn healthy_site(timing: Timing) -> Site {
    let mut site = Site::new(2, timing).await;
    for _ in 0..3 {
        site.back_up(100_000).await;
    }
    clears(&site).await;
    site
}

/// The codes that any running node raises.
async fn firing(site: &Site) -> BTreeSet<String> {
    let route = ROUTES.iter().find(|route| route.endpoint.path == "/metrics").unwrap();
    let mut codes = BTreeSet::new();
    for node in site.cluster.in_service().filter_map(|at| site.cluster.node(at)) {
        let api = Api {
            routes: farshore_node::rpc::routes(node.shared()),
            node: node.id(),
            tls: None,
            local: true,
        };
        let reply = (route.run)(api.handler_for(Caller::Node(node.id())), String::new()).await;
        let Ok(Reply::Text(page)) = reply else { panic!("{} has no metrics", node.id()) };
        let raised =
            page.lines().filter(|line| line.starts_with("farshore_health{") && !line.ends_with(" 0"));
        codes.extend(raised.map(|line| line.split('"').nth(1).unwrap().to_owned()));
    }
    codes
}

async fn until(site: &Site, what: &str, condition: impl Fn(&BTreeSet<String>) -> bool) {
    let began = Instant::now();
    while !condition(&firing(site).await) {
        assert!(began.elapsed().as_secs() < 120, "{what}, found {:?}", firing(site).await);
        sleep(Duration::from_secs(3)).await;
    }
}

async fn fires(site: &Site, codes: &[&str]) {
    until(site, &format!("wanted {codes:?}"), |firing| codes.iter().all(|code| firing.contains(*code))).await;
}

async fn clears(site: &Site) {
    until(site, "wanted none", BTreeSet::is_empty).await;
}

async fn set_upkeep(site: &Site, upkeep: Upkeep) {
    site.agent.client().operator().unwrap().set_upkeep(upkeep).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn outages_within_the_grace_period() {
    let mut site = healthy_site(Timing::default()).await;
    site.kill(&[4, 5]);
    fires(&site, &["NODE_DOWN", "REGION_FATAL", "NO_SPARE"]).await;
    site.kill(&[LEARNER]);
    fires(&site, &["DATA_UNREADABLE"]).await;
    site.kill(&[2]);
    fires(&site, &["NO_QUORUM"]).await;
    site.start(&[2, 3, 4, 5]);
    clears(&site).await;
}

#[tokio::test(start_paused = true)]
async fn a_lost_region() {
    let mut site = healthy_site(Timing { grace: Duration::from_secs(10), ..Timing::default() }).await;
    site.kill(&[4, 5]);
    fires(&site, &["NODE_LOST", "UNDER_TARGET"]).await;
    site.start(&[4, 5]);
    clears(&site).await;
}

#[tokio::test(start_paused = true)]
async fn a_throttled_and_a_failing_repair() {
    let site = healthy_site(Timing::default()).await;
    let disk = &site.cluster.machines[LEARNER].disk;
    let is_data = |name: &String| is_shard(name) && disk.visible(name).unwrap().len() > 20_000;
    let shards: BTreeSet<String> = disk.names("shards").into_iter().filter(is_data).collect();
    let lose_shards = async || {
        for name in &shards {
            disk.remove(name).await.unwrap();
        }
        site.agent.scrub().await.unwrap();
    };
    set_upkeep(&site, Upkeep { node_bytes_s: Some(1), ..Upkeep::default() }).await;
    lose_shards().await;
    fires(&site, &["UNDER_TARGET", "BUDGET_HELD"]).await;
    set_upkeep(&site, Upkeep::default()).await;
    clears(&site).await;

    site.cluster.machines.iter().for_each(|machine| machine.disk.set_blocked(shards.clone()));
    lose_shards().await;
    fires(&site, &["REPAIR_FAILING"]).await;
    site.cluster.machines.iter().for_each(|machine| machine.disk.set_blocked(BTreeSet::new()));
    clears(&site).await;
}

#[tokio::test(start_paused = true)]
async fn a_wrong_clock() {
    let mut site = healthy_site(Timing::default()).await;
    site.cluster.set_clock(LEARNER, 300_000);
    fires(&site, &["CLOCK_SKEW"]).await;
    site.cluster.set_clock(LEARNER, 0);
    clears(&site).await;
}

#[tokio::test(start_paused = true)]
async fn a_slow_disk() {
    let mut site = healthy_site(Timing::default()).await;
    site.cluster.machines[LEARNER].disk.set_slow(150);
    // It shows only under writes.
    for _ in 0..10 {
        site.back_up(1_000).await;
    }
    fires(&site, &["NODE_SLOW"]).await;
    site.cluster.machines[LEARNER].disk.set_slow(1);
    clears(&site).await;
}

#[tokio::test(start_paused = true)]
async fn no_store_takes_the_export() {
    let site = healthy_site(Timing { export_every: Duration::from_millis(200), ..Timing::default() }).await;
    site.cluster.machines.iter().for_each(|machine| machine.disk.detach(true));
    site.agent.repository(0).set_trash(Some(1_000)).await.unwrap();
    fires(&site, &["STORE_DOWN", "EXPORT_LATE"]).await;
    site.cluster.machines.iter().for_each(|machine| machine.disk.attach());
    clears(&site).await;
}

#[tokio::test(start_paused = true)]
async fn a_flapping_node() {
    let site = healthy_site(Timing::default()).await;
    let process = site.cluster.scope(LEARNER).unwrap();
    for _ in 0..3 {
        process.pause();
        site.until_state(LEARNER, NodeState::Down).await;
        process.resume();
        site.until_state(LEARNER, NodeState::Up).await;
    }
    fires(&site, &["NODE_FLAPPING"]).await;
}
