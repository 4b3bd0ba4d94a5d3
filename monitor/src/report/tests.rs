//! Tests of the health checks and of the report's text.

use super::rendered::{Rendered as Report, detailed_report, report};
use crate::output::table::WIDTH;
use farshore_client::api::{ClusterStatus, NodeFacts, NodeStatus, StatusDetails};
use farshore_core::id::NodeId;
use farshore_core::limits::DISK_RESERVE_BYTES;
use farshore_core::topology::{NodeRecord, NodeState};
use farshore_sdk::health::report::sample;
use farshore_sdk::health::status::until_full;
use farshore_sdk::health::{Code, Finding};

fn first(status: &ClusterStatus, code: Code) -> Option<Finding> {
    report(status.clone()).found(code).next().cloned()
}

fn advice(status: &ClusterStatus, code: Code) -> String {
    first(status, code).unwrap().next
}

/// Two nodes, n1 and n4, and no findings.
fn healthy() -> ClusterStatus {
    let mut status = sample();
    status.nodes.retain(|n| n.node.state == NodeState::Up);
    status.nodes.iter_mut().for_each(|n| (n.slow, n.flaps) = (false, 0));
    (status.under_target, status.endangered, status.unreadable) = (0, 0, 0);
    ClusterStatus { promised_fatal: Some(vec![]), migrations: vec![], late_jobs: vec![], ..status }
}

#[test]
fn a_drain_shows_its_progress() {
    let mut status = healthy();
    assert!(report(status.clone()).text().ends_with("no action needed\n"));
    status.nodes[1].node.state = NodeState::Draining;
    let text = report(status.clone()).text();
    assert!(text.contains("2 of 2 nodes up") && text.contains("n4  2 shards (10 B) left"), "{text}");
    assert!(text.lines().last().unwrap().contains("wait for the drain"), "{text}");

    let repair = &mut status.repair;
    (repair.queued_bytes, repair.recent_bytes, repair.recent_ms) = (900, 600, 60_000);
    assert!(report(status.clone()).text().contains("moving 10 B/s, at least 1:30 to go"));

    status.nodes[1].silent_ms = 90_000;
    assert!(report(status).text().contains("1 of 2 nodes up (1 draining)"));
}

#[test]
fn the_status_and_the_node_table_fit_the_terminal() {
    let mut status = sample();
    for n in &mut status.nodes {
        n.node.region = "azure/northeurope".parse().unwrap();
        n.node.addr = "10.128.0.17:7400".into();
        (n.used, n.shards) = (900 << 30, 250_000);
    }
    let report = report(status);
    for line in report.text().lines().chain(report.node_table().lines()) {
        assert!(line.chars().count() <= usize::from(WIDTH), "{line}");
    }
}

#[test]
fn nodes_that_share_a_name_are_listed_with_their_ids() {
    let mut status = sample();
    status.nodes[2].node.name = status.nodes[0].node.name.clone();
    let table = report(status).node_table();
    assert!(table.contains(&format!("n1 (lost) has the id {}", NodeId(3))), "{table}");
}

#[test]
fn a_node_without_a_heartbeat_is_not_reported_as_full() {
    let mut status = sample();
    status.nodes[0].free = DISK_RESERVE_BYTES;
    assert_eq!(first(&status, Code::NodeFull).unwrap().text, "no space left on n1");
    status.nodes[0] = NodeStatus { heard: false, used: 0, free: 0, shards: 0, ..status.nodes[0].clone() };
    assert!(first(&status, Code::NodeFull).is_none());
}

/// Catalogue time stands still without a quorum, so every clock would seem to be ahead.
#[test]
fn clock_skew_is_reported_only_with_a_quorum() {
    let mut status = sample();
    status.nodes[0].clock_offset_ms = 36_000_000;
    assert_eq!(report(status.clone()).found(Code::ClockSkew).count(), 1);
    status.stale = true;
    assert!(first(&status, Code::ClockSkew).is_none());
}

/// An operator must not be told to set correct clocks wrong.
#[test]
fn clocks_are_left_alone_when_catalogue_time_is_ahead() {
    let mut status = sample();
    status.nodes[0].clock_offset_ms = -36_000_000;
    assert!(advice(&status, Code::ClockSkew).starts_with("correct the clock"));
    status.nodes[1].clock_offset_ms = -36_000_000;
    assert!(advice(&status, Code::ClockSkew).starts_with("leave it"));
}

#[test]
fn unreadable_data_without_missing_nodes_calls_for_a_new_backup() {
    let mut status = sample();
    assert!(advice(&status, Code::DataUnreadable).starts_with("bring the missing nodes back"));
    status.nodes.retain(|n| matches!(n.node.state, NodeState::Up | NodeState::Retired));
    assert!(advice(&status, Code::DataUnreadable).contains("farshore check"));
}

#[test]
fn corrupt_repair_data_of_a_retired_node_is_not_reported() {
    let mut status = sample();
    status.repair.liars = vec![NodeId(4), NodeId(5)];
    assert!(first(&status, Code::NodeLies).unwrap().text.ends_with(": n4"));
}

/// A rolling upgrade waits for this, so it must not continue while the previous node is down.
#[test]
fn a_cluster_is_settled_only_when_no_node_is_expected_back() {
    let mut status = sample();
    (status.under_target, status.unreadable) = (0, 0);
    assert!(!report(status.clone()).settled(), "a node is down");
    status.nodes.retain(|node| node.node.state != NodeState::Down);
    let mut draining = status.clone();
    (draining.nodes[0].node.state, draining.nodes[0].silent_ms) = (NodeState::Draining, 90_000);
    assert!(!report(draining).settled(), "a draining node is unreachable");
    assert!(report(status).settled(), "a lost node is not expected back");
}

/// Waiting would never end, because repair has no node for the missing shards.
#[test]
fn packs_coded_for_more_nodes_than_remain_call_for_re_encoding() {
    let mut status = sample();
    status.nodes.retain(|n| matches!(n.node.state, NodeState::Up | NodeState::Retired));
    assert!(until_full(&status).contains("farshore policy --survive"));
    status.repair.queued = 1;
    assert!(until_full(&status).starts_with("wait for repair"));
    status.repair.queued = 0;
    status.nodes.retain(|n| n.node.state == NodeState::Up);
    assert!(until_full(&status).starts_with("wait for repair"));
}

#[test]
fn failing_repair_is_reported_during_backoff_but_not_forever() {
    let mut status = sample();
    assert!(first(&status, Code::RepairFailing).is_none(), "nothing has failed");
    status.repair.last_error = "no".into();
    status.repair.failed_ago_ms = 60_000;
    assert!(first(&status, Code::RepairFailing).is_some(), "the queue is empty during backoff");
    status.repair.failed_ago_ms = 600_000;
    assert!(first(&status, Code::RepairFailing).is_none(), "the failure is old");
}

#[test]
fn a_node_that_the_leader_has_never_heard_must_answer_for_itself() {
    for (heard, answering, is_down) in [(true, 1, false), (false, 2, false), (false, 1, true)] {
        let mut status = healthy();
        let mut details = StatusDetails::default();
        (status.answering, status.leader) = (status.nodes[0].node.id, Some(status.nodes[0].node.id));
        (status.nodes[1].heard, status.nodes[1].feature_level) = (heard, 10);
        details.facts.extend(status.nodes[..answering].iter().map(|n| (n.node.id, NodeFacts::default())));
        assert_eq!(detailed_report((status, details)).has(Code::NodeDown), is_down);
    }
}

#[test]
fn the_facts_of_a_node_raise_their_codes_and_unexplained_shards_raise_none() {
    let with = |change: fn(&mut NodeFacts)| {
        let mut status = sample();
        let mut details = StatusDetails::default();
        status.nodes.truncate(1);
        status.answering = status.nodes[0].node.id;
        change(details.facts.entry(status.answering).or_default());
        detailed_report((status, details))
    };
    let raised = |change| {
        let report = with(change);
        let plain = with(|_| {});
        Code::ALL.into_iter().filter(|code| report.has(*code) && !plain.has(*code)).collect::<Vec<_>>()
    };
    assert_eq!(raised(|f| f.fork = Some("snapshot 1234".into())), [Code::HistoryForked]);
    assert_eq!(raised(|f| f.missing_shards = 1), [Code::ShardsMissing]);
    assert_eq!(raised(|f| (f.listing_overdue, f.listed_ago_ms) = (true, Some(1))), [Code::ListingLate]);
    assert_eq!(raised(|f| f.unconfirmed_ms = 60 * 86_400_000), [Code::ClockUnconfirmed]);
    assert_eq!(raised(|f| f.export_weak = true), [Code::ExportWeak]);
    assert_eq!(raised(|f| (f.unexplained_shards, f.unconfirmed_ms) = (2, 86_400_000)), []);
    let text = with(|f| (f.unexplained_shards, f.listed_ago_ms) = (2, Some(5_000))).text();
    assert!(text.contains("listed 5 s ago, not yet read") && text.contains("2 unexplained shards"), "{text}");
}

#[test]
fn a_survivor_does_not_blame_itself() {
    let mut status = ClusterStatus { stale: true, ..sample() };
    status.answering = status.nodes[0].node.id;
    (status.nodes[0].voter, status.nodes[0].silent_ms, status.nodes[0].flaps) = (true, 60_000, 9);
    let own = status.nodes[0].node.name.to_string();
    let report = report(status);
    let quorum = &report.found(Code::NoQuorum).next().unwrap().text;
    assert!(!quorum.split_once("cannot reach").unwrap().1.contains(&own), "{quorum}");
    assert!(!report.has(Code::NodeFlapping));
}

#[test]
fn regions_behind_one_host_fail_together_unless_all_are() {
    let mut status = sample();
    status.nodes = vec![status.nodes[0].clone(); 3];
    for (known, region) in status.nodes.iter_mut().zip(["a/x", "b/x", "c/x"]) {
        (known.node.region, known.node.addr) = (region.parse().unwrap(), "hub:1".into());
    }
    assert!(!report(status.clone()).has(Code::StoresShared));
    status.nodes[2].node.addr = "other:1".into();
    assert!(report(status).has(Code::StoresShared));
}

/// A cluster in which every node is up and votes.
fn cluster(regions: &[&str], goal: &str) -> Report {
    let template = sample().nodes.remove(0);
    let voter = |(id, region): (u64, &&str)| {
        let node = NodeRecord { id: NodeId(id), region: region.parse().unwrap(), ..template.node.clone() };
        NodeStatus { node, ..template.clone() }
    };
    let nodes = (1..).zip(regions).map(voter).collect();
    let mut details = StatusDetails::default();
    (details.policies, details.fatal_providers) = (vec![goal.parse().unwrap()], Some(vec!["p".into()]));
    detailed_report((ClusterStatus { nodes, unreadable: 0, ..sample() }, details))
}

#[test]
fn two_providers_raise_a_code_that_names_the_witness() {
    let two = cluster(&["aws/eu", "aws/us", "gcp/eu"], "1 provider");
    let finding = two.found(Code::QuorumAtRisk).next().unwrap();
    assert!(finding.next.starts_with("add a witness at another provider"), "{}", finding.next);
    assert!(two.text().contains("quorum survives any 1 provider: NO, not the loss of aws\n"));
    let three = cluster(&["aws/eu", "home/attic", "gcp/eu"], "1 provider");
    assert_eq!(three.found(Code::QuorumAtRisk).count(), 0);
    assert!(three.text().contains("quorum survives any 1 provider: yes\n"));
}

#[test]
fn a_loss_that_no_policy_names_is_shown_and_raises_no_code() {
    let status = cluster(&["aws/eu", "aws/us", "gcp/eu"], "1 region + 1 node");
    assert_eq!(status.found(Code::QuorumAtRisk).count(), 0);
    assert!(status.text().contains("data survives any 1 provider: NO, not the loss of p\n"));
    assert!(status.text().contains("quorum survives 1 region + 1 node: NO\n"));
}
