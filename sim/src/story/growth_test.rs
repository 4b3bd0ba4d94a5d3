//! Nodes join and leave a running cluster.

use crate::cluster::packs_of;
use crate::site::Site;
use farshore_core::topology::{Change, NodeRecord, NodeState};
use farshore_node::config::Timing;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::sleep;

const MINUTES: Duration = Duration::from_secs(300);

/// Three providers with a node each, a default policy, and a backup.
async fn three_sites() -> Site {
    let mut site = Site::new(1, Timing { grace: Duration::from_secs(30), ..Timing::default() }).await;
    let repository = site.agent.repository(0);
    repository.set_policy("1 provider".parse().unwrap()).await.unwrap();
    site.agent.client().operator().unwrap().use_default_policy(repository.id()).await.unwrap();
    site.back_up(400_000).await;
    site
}

/// The schemes of the packs that hold the files.
fn schemes(site: &Site) -> Vec<String> {
    let packs =
        packs_of(&site.cluster.furthest().unwrap()).unwrap().into_iter().filter(|pack| pack.len > 300_000);
    BTreeSet::from_iter(packs.map(|pack| pack.stripe.scheme.to_string())).into_iter().collect()
}

async fn add_fourth(site: &mut Site) -> usize {
    let at = site.add_provider();
    site.start(&[at]);
    site.until_state(at, NodeState::Up).await;
    at
}

#[tokio::test(start_paused = true)]
async fn a_node_that_cannot_be_called_back_is_not_admitted() {
    let mut site = three_sites().await;
    let at = site.add_provider();
    let label = site.cluster.machines[at].label;
    site.cluster.hub.close_port(label, false);
    site.start(&[at]);
    sleep(Duration::from_secs(30)).await;
    let (status, details) = site.agent.client().detailed_status().await.unwrap();
    assert_eq!(status.nodes.len(), 3);
    assert_eq!(details.facts.values().flat_map(|facts| &facts.uncallable).count(), 1);
    assert_eq!(site.back_up(400_000).await, 0);

    site.cluster.hub.open_port(label);
    site.until_state(at, NodeState::Up).await;
}

#[tokio::test(start_paused = true)]
async fn re_encoding_that_only_saves_space_is_predicted_and_waits_for_a_request_and_a_budget() {
    let mut site = three_sites().await;
    let client = site.agent.client().clone();
    let like = client.topology().await.unwrap().nodes.remove(0);
    let new = NodeRecord { id: farshore_core::id::NodeId(1), region: "new/x".parse().unwrap(), ..like };
    let plan = client.operator().unwrap().plan_recoding(&[], &[new]).await.unwrap();
    let predicted = plan.on_request.unwrap().traffic_bytes;
    assert_eq!(plan.automatic.unwrap().packs, 0);

    add_fourth(&mut site).await;
    sleep(MINUTES).await;
    assert_eq!(schemes(&site), ["2+1"]);

    site.limit_links(Some(1)).await;
    site.agent.repository(0).set_policy("1 provider".parse().unwrap()).await.unwrap();
    sleep(MINUTES).await;
    assert_eq!(schemes(&site), ["2+1"]);

    site.limit_links(None).await;
    sleep(MINUTES * 2).await;
    assert_eq!(schemes(&site), ["3+1"]);
    let counted: u64 = client.status().await.unwrap().repair.links.iter().map(|link| link.2).sum();
    assert!(counted > 400_000 && counted.abs_diff(predicted) < predicted / 2, "{counted} of {predicted}");
    site.restore_all().await;
}

#[tokio::test(start_paused = true)]
async fn packs_that_need_a_region_are_re_encoded_when_it_is_removed_again() {
    let mut site = three_sites().await;
    let at = add_fourth(&mut site).await;
    site.back_up(400_000).await;
    assert_eq!(schemes(&site), ["2+1", "3+1"]);

    site.kill(&[at]);
    let lost = [Change::Remove(site.until_state(at, NodeState::Lost).await.node.id)];
    let client = site.agent.client().clone();
    let operator = client.operator().unwrap();
    operator.apply(operator.plan(&lost, &[]).await.unwrap().epoch, &lost, false, false).await.unwrap();
    sleep(MINUTES * 2).await;
    assert_eq!(schemes(&site), ["2+1"]);
    site.restore_all().await;
}
