//! The health checks: one function for each problem, from a cluster's status to findings.

use super::codes::Code;
use super::finding::{Finding, Subject};
use super::machine::Machine;
use super::protection::{Protection, date};
use super::refusals::{describe_refusal, only_seems_full};
use super::status::{HEARTBEAT_OVERDUE_MS, describe_latency, is_away, is_full, name_of, until_full};
use super::survival::Survival;
use super::{certificates, facts, jobs, outages, repair};
use crate::text::{count, period, span};
use farshore_client::api::{ClusterStatus, NodeStatus, StatusDetails};
use farshore_core::host::{WallClock, real::SystemClock};
use farshore_core::id::NodeId;
use farshore_core::limits::{CLOCK_JUMP_REPORTED_MS, FLAP_WINDOW_MS, FLAPS_TOLERATED, SLOW_FACTOR};
use farshore_core::topology::NodeState;
use farshore_core::units::{Bytes, total};
use std::collections::{BTreeMap, BTreeSet};

/// An export is late after this many export intervals at most.
const EXPORT_LATE_INTERVALS: u64 = 30;

/// An export is also late after two intervals plus this time.
const EXPORT_LATE_MS: u64 = 300_000;

/// The largest clock offset that is not reported.
pub const SKEW_MS: u64 = 60_000;

/// The next step for a node that runs without its bucket or shard disk.
pub const STORE_DOWN_ADVICE: &str =
    "restore access to its bucket or disk before its grace period ends; the node needs no restart";

/// The next step for a node that is down.
pub const NODE_DOWN_ADVICE: &str = "start the node before its grace period ends, and no shard has to move";

/// The next step for a draining node that is unreachable.
pub const DRAINING_DOWN_ADVICE: &str = "start the node: the drain may need its shards";

/// What to do about a slow node.
pub const SLOW_ADVICE: &str = "check its disk and network connection; drain it if it stays slow";

/// A node that takes uploads faster is not reported, however fast the others are.
const UPLOAD_SLOW_BYTES_S: u64 = 1 << 20;

/// Runs every check, and returns the findings with the most severe first.
pub fn run(status: &ClusterStatus, details: &StatusDetails, machine: &Machine) -> Vec<Finding> {
    let mut findings = Vec::new();
    findings.extend(check_quorum(status));
    findings.extend(check_registered(status));
    findings.extend(check_unreadable(status, details));
    findings.extend(check_fork(details));
    findings.extend(check_margin(status));
    for node in &status.nodes {
        let of_node = [
            check_store(details, node).or_else(|| check_refusal(details, node)),
            check_reachable(status, node)
                .filter(|found| {
                    found.code == Code::NodeLost || !details.store_errors.contains_key(&node.node.id)
                })
                .map(|found| outages::explain(found, details, node)),
            check_observed(status, details, node),
            check_missing(details, node),
            check_listing(details, node),
            check_locks(details, node),
            check_latency(node).or_else(|| check_uploads(details, node)),
            // Without a quorum, a leader misses its own heartbeats.
            check_flapping(node).filter(|_| !status.stale),
            check_clock(status, node),
        ];
        findings.extend(
            of_node.into_iter().flatten().map(|found| found.about(Subject::Node(node.node.name.to_string()))),
        );
    }
    findings.extend(check_uncallable(details));
    findings.extend(check_shared_hosts(status));
    findings.extend(certificates::check(status, details, SystemClock.now_ms()));
    findings.extend(check_degraded(status));
    findings.extend(check_fatal_domains(status));
    findings.extend(check_voter_placement(status, details));
    findings.extend(check_export(status));
    findings.extend(check_export_spread(status, details));
    findings.extend(check_lock_coverage(details));
    findings.extend(check_clock_jump(status, details));
    findings.extend(check_frozen_writes(status));
    findings.extend(check_scrub(status));
    findings.extend(status.late_jobs.iter().map(|job| jobs::late(job, machine)));
    findings.extend(details.failed_jobs.iter().filter_map(|job| jobs::last_run(job, machine)));
    findings.extend(details.facts.values().flat_map(|facts| &facts.forgotten).map(jobs::forgotten));
    findings.extend(check_budget(status));
    findings.extend(check_space(status, details));
    findings.extend(check_repair(status));
    findings.extend(check_repair_data(status));
    findings.sort_by_key(|finding| std::cmp::Reverse(finding.code.about().severity));
    findings
}

fn check_quorum(status: &ClusterStatus) -> Option<Finding> {
    status.stale.then(|| {
        if status.nodes.iter().filter(|n| n.voter).map(|n| n.node.id).eq([status.answering]) {
            let name = name_of(status, status.answering);
            return Finding::new(
                Code::NoQuorum,
                format!("the only voter, {name}, does not lead, so this status may be out of date"),
                "if this lasts, read its log: it may have been rolled back (docs/cluster/outages.md)",
            );
        }
        let is_silent = |n: &NodeStatus| n.node.state != NodeState::Up || n.silent_ms > HEARTBEAT_OVERDUE_MS;
        let is_missing = |n: &NodeStatus| n.voter && n.node.id != status.answering && is_silent(n);
        let text = format!(
            "no leader confirmed this status, so it may be out of date; voters that {} cannot reach: {}",
            name_of(status, status.answering),
            names(status, is_missing).unwrap_or_else(|| "unknown".into())
        );
        Finding::new(Code::NoQuorum, text, "start the missing voters; until then, restore with --stale")
    })
}

fn check_registered(status: &ClusterStatus) -> Option<Finding> {
    let next = "wait a moment; if this lasts, read the nodes' logs";
    (status.nodes.is_empty() && !status.stale)
        .then(|| Finding::new(Code::NodeDown, "no node has registered yet", next))
}

fn check_unreadable(status: &ClusterStatus, details: &StatusDetails) -> Option<Finding> {
    let next = if status.stale || status.nodes.iter().any(|n| is_away(n.node.state, n.silent_ms)) {
        "bring the missing nodes back: their disks hold the needed shards"
    } else if details.facts.values().any(|facts| facts.lock_period_ms > 0) {
        "no node is missing, but the locked buckets may have older versions: see docs/one-machine/ransomware.md"
    } else {
        "no node is missing: run a new backup, which uploads what the sources still have; farshore \
         check lists the affected files, and farshore repair snapshots --forget saves the others; the \
         lost packs go with the trash, or at once with farshore prune --erase"
    };
    let text = format!("too few good shards are reachable to read {}", count(status.unreadable, "pack"));
    (status.unreadable > 0).then(|| Finding::new(Code::DataUnreadable, text, next))
}

fn check_margin(status: &ClusterStatus) -> Option<Finding> {
    let text = format!("no redundancy is left for {}", count(status.endangered, "pack"));
    let next = "bring nodes back or add nodes; repair then rebuilds the missing shards";
    (status.endangered > 0).then(|| Finding::new(Code::NoSpare, text, next))
}

fn check_store(details: &StatusDetails, node: &NodeStatus) -> Option<Finding> {
    let error = details.store_errors.get(&node.node.id)?;
    let text = format!("{} is running, but cannot store shards: {error}", label(node));
    Some(Finding::new(Code::StoreDown, text, STORE_DOWN_ADVICE))
}

fn check_refusal(details: &StatusDetails, node: &NodeStatus) -> Option<Finding> {
    let text =
        format!("the store of {} {}", label(node), describe_refusal(&[details.facts.get(&node.node.id)?])?);
    let next = "check its quota, its bill and the rights of its key; restart the node after a \
                change of its key, and have it tested: farshore check";
    Some(Finding::new(Code::StoreRefusing, text, next))
}

/// A node in flap hold-down is reachable again, so `check_flapping` reports it instead.
fn check_reachable(status: &ClusterStatus, node: &NodeStatus) -> Option<Finding> {
    let label = label(node);
    let elapsed = period(node.silent_ms);
    match node.node.state {
        _ if status.stale && node.node.id == status.answering => None,
        NodeState::Suspect | NodeState::Down if status.stale => {
            let text = format!("{label} was unreachable when the cluster last had a leader");
            Some(Finding::new(Code::NodeDown, text, "start the node: without a quorum no shard is rebuilt"))
        }
        NodeState::Suspect | NodeState::Down if node.held_ms == 0 => {
            let grace = period(node.grace_left_ms);
            let text = format!("{label} has been unreachable for {elapsed}; repair starts in {grace}");
            Some(Finding::new(Code::NodeDown, text, NODE_DOWN_ADVICE))
        }
        state @ NodeState::Draining if is_away(state, node.silent_ms) && !status.stale => {
            let text = format!("{label} is draining and has been unreachable for {elapsed}");
            Some(Finding::new(Code::NodeDown, text, DRAINING_DOWN_ADVICE))
        }
        NodeState::Lost if node.held_ms == 0 => Some(lost_node(status, node)),
        _ => None,
    }
}

/// A node stays up in the catalogue until the leader has missed it for a while. Just after a start,
/// that state may be all that is known of it.
fn check_observed(status: &ClusterStatus, details: &StatusDetails, node: &NodeStatus) -> Option<Finding> {
    let id = node.node.id;
    let was_asked = status.leader == Some(status.answering) && !status.stale && !details.facts.is_empty();
    let has_answered =
        node.heard || details.facts.contains_key(&id) || details.store_errors.contains_key(&id);
    let text = format!("{} was up, but has not answered since the leader was elected", label(node));
    (node.node.state == NodeState::Up && was_asked && !has_answered)
        .then(|| Finding::new(Code::NodeDown, text, NODE_DOWN_ADVICE))
}

fn lost_node(status: &ClusterStatus, node: &NodeStatus) -> Finding {
    let progress = match status.repair.pending() {
        0 => "repair has rebuilt what it could",
        _ => "its shards are being rebuilt on other nodes",
    };
    let next = format!(
        "start the node, or add a new one in its region; if it will not return: farshore cluster remove {}",
        node.node.name
    );
    Finding::new(Code::NodeLost, format!("{} is lost; {progress}", label(node)), next)
}

fn check_uncallable(details: &StatusDetails) -> Vec<Finding> {
    let next = "open its port to all nodes and clients, or correct `advertise` in its node.toml";
    let finding = |(name, why): (&String, &String)| {
        let text = format!("node {name} is running, but {why}");
        Finding::new(Code::NodeUnreachable, text, next).about(Subject::Node(name.clone()))
    };
    BTreeMap::from_iter(details.facts.values().flat_map(|facts| &facts.uncallable))
        .into_iter()
        .map(finding)
        .collect()
}

/// One machine, or the hub of a tunnel, takes all its nodes with it. A cluster on one host promises no more.
fn check_shared_hosts(status: &ClusterStatus) -> Vec<Finding> {
    let mut hosts = BTreeMap::<&str, BTreeSet<&str>>::new();
    for node in
        status.nodes.iter().map(|known| &known.node).filter(|node| node.state.counts() && !node.is_witness())
    {
        let host = node.addr.rsplit_once(':').map_or("", |(host, _)| host);
        hosts.entry(host).or_default().insert(node.region.as_str());
    }
    let finding = |(host, regions): (&&str, &BTreeSet<&str>)| {
        let regions = Vec::from_iter(regions.iter().copied()).join(", ");
        let text = format!("the nodes of {regions} are all reached through {host}, and fail with it");
        let next = "give each region an address of its own; see docs/cluster/deploy.md";
        Finding { instance: (*host).into(), ..Finding::new(Code::StoresShared, text, next) }
    };
    hosts.iter().filter(|(_, regions)| hosts.len() > 1 && regions.len() > 1).map(finding).collect()
}

/// Several nodes may report the same fork.
fn check_fork(details: &StatusDetails) -> Vec<Finding> {
    let forks: BTreeSet<&String> = details.facts.values().filter_map(|facts| facts.fork.as_ref()).collect();
    let next = "list its snapshots, which are kept until you choose: farshore cluster history";
    forks.into_iter().map(|text| Finding::new(Code::HistoryForked, text, next)).collect()
}

fn check_missing(details: &StatusDetails, node: &NodeStatus) -> Option<Finding> {
    let missing = details.facts.get(&node.node.id)?.missing_shards;
    let text = format!("{} found {} missing or corrupt", label(node), count(missing, "shard"));
    let next = "wait for repair, and check that nothing else deletes files in its store";
    (missing > 0).then(|| Finding::new(Code::ShardsMissing, text, next))
}

fn check_listing(details: &StatusDetails, node: &NodeStatus) -> Option<Finding> {
    let age = details.facts.get(&node.node.id).filter(|facts| facts.listing_overdue)?.listed_ago_ms?;
    let text = format!("{} has not listed its store for {}", label(node), span(age));
    Some(Finding::new(Code::ListingLate, text, "check its log, and list the stores now: farshore check"))
}

fn check_locks(details: &StatusDetails, node: &NodeStatus) -> Option<Finding> {
    let facts = details.facts.get(&node.node.id)?;
    let end = facts.locked_until_ms.map(|ms| format!(", which end {}", date(ms))).unwrap_or_default();
    let text = format!("{} cannot extend its locks{end}: {}", label(node), facts.lock_problem.as_ref()?);
    Some(Finding::new(
        Code::LockExpiring,
        text,
        "check that the bucket's keys may list versions and set retention",
    ))
}

fn check_lock_coverage(details: &StatusDetails) -> Option<Finding> {
    let short = Protection::of(details).unprotected.filter(|short| *short > 0)?;
    let text = format!("the locked stores that answer hold too few shards of {}", count(short, "pack"));
    Some(Finding::new(
        Code::LockTooFew,
        text,
        "bring back any locked store that is down, or add lock=30d to more stores",
    ))
}

fn check_clock_jump(status: &ClusterStatus, details: &StatusDetails) -> Option<Finding> {
    let jump_ms = facts::of_cluster(status, details)?.unconfirmed_ms;
    let text = format!(
        "the clock jumped {}, or the cluster was off that long; locks, the trash and retention do not \
         count that time yet",
        span(jump_ms)
    );
    let next = "if the clock is wrong, correct it; otherwise give today's date: farshore cluster clock \
                --confirm YYYY-MM-DD";
    (jump_ms > CLOCK_JUMP_REPORTED_MS).then(|| Finding::new(Code::ClockUnconfirmed, text, next))
}

fn check_export_spread(status: &ClusterStatus, details: &StatusDetails) -> Option<Finding> {
    let text = "the newest catalogue export is spread over too few failure domains";
    facts::of_cluster(status, details)?
        .export_weak
        .then(|| Finding::new(Code::ExportWeak, text, "farshore cluster export"))
}

fn check_latency(node: &NodeStatus) -> Option<Finding> {
    node.slow.then(|| {
        let text = format!("{} is slow: {}", label(node), describe_latency(node.rtt_us, node.disk_us));
        Finding::new(Code::NodeSlow, text, SLOW_ADVICE)
    })
}

/// All nodes get the uploads of the same clients, so a client's own slow line makes none stand out.
fn check_uploads(details: &StatusDetails, node: &NodeStatus) -> Option<Finding> {
    let own = details.facts.get(&node.node.id)?.upload_bytes_s?;
    let others = details.facts.iter().filter(|(id, _)| **id != node.node.id);
    let mut others = Vec::from_iter(others.filter_map(|(_, facts)| facts.upload_bytes_s));
    others.sort_unstable();
    let usual = *others.get(others.len().checked_sub(1)? / 2)?;
    (own < UPLOAD_SLOW_BYTES_S && own.saturating_mul(SLOW_FACTOR.into()) <= usual).then(|| {
        let text = format!(
            "{} is slow: it takes uploads at {}/s, and others at {}/s",
            label(node),
            Bytes(own),
            Bytes(usual)
        );
        Finding::new(Code::NodeSlow, text, SLOW_ADVICE)
    })
}

fn check_flapping(node: &NodeStatus) -> Option<Finding> {
    if node.flaps as usize <= FLAPS_TOLERATED || node.node.state == NodeState::Retired {
        return None;
    }
    let window = period(FLAP_WINDOW_MS);
    let mut text = format!("{} went down and returned {} times within {window}", label(node), node.flaps);
    if node.held_ms > 0 {
        text += &format!("; it counts as up in {} if it stays", period(node.held_ms));
    }
    let next = "check the host and its network connection; its shards still count as available";
    Some(Finding::new(Code::NodeFlapping, text, next))
}

fn check_clock(status: &ClusterStatus, node: &NodeStatus) -> Option<Finding> {
    let skew = node.clock_offset_ms;
    // Only the leader knows the other clocks, and catalogue time stands still without it.
    if status.stale || !node.node.state.answers() || skew.unsigned_abs() <= SKEW_MS {
        return None;
    }
    let amount = period(skew.unsigned_abs());
    let side = if skew > 0 { "ahead of" } else { "behind" };
    let text = format!("the clock of node {} is {amount} {side} catalogue time", node.node.name);
    let next = if skew < 0 && is_catalogue_time_ahead(status) {
        "leave it: most clocks are behind, so catalogue time is ahead and waits for them"
    } else {
        "correct the clock: catalogue time follows a majority of the voters' clocks"
    };
    Some(Finding::new(Code::ClockSkew, text, next))
}

/// Catalogue time takes back only unconfirmed jumps, so it can stay ahead after most voters' clocks
/// were once ahead.
fn is_catalogue_time_ahead(status: &ClusterStatus) -> bool {
    let voters = || status.nodes.iter().filter(|n| n.voter);
    voters().filter(|n| n.clock_offset_ms < -(SKEW_MS as i64)).count() * 2 > voters().count()
}

fn check_degraded(status: &ClusterStatus) -> Option<Finding> {
    let text = format!("{} of {} packs are degraded", status.under_target, status.packs);
    (status.under_target > 0).then(|| Finding::new(Code::UnderTarget, text, until_full(status)))
}

fn check_fatal_domains(status: &ClusterStatus) -> Option<Finding> {
    let fatal = match &status.promised_fatal {
        Some(fatal) => fatal.join(", "),
        // The status says nothing of the policies, so fall back to the loss of any one region.
        None if status.packs == 0 || status.survives_region => String::new(),
        None if status.fatal_regions.is_empty() => {
            let text = "which losses the data survives is not known until the catalogue has been scanned";
            let next = "run farshore status again in a minute";
            return (status.unreadable == 0).then(|| Finding::new(Code::RegionFatal, text.to_owned(), next));
        }
        None => status.fatal_regions.join(", "),
    };
    let text = format!("losing any of these would make data unreadable, contrary to its policy: {fatal}");
    let next = "bring nodes back, or add nodes elsewhere; if all nodes are up, wait for re-encoding \
                (farshore policy --wait 1h), or start it with farshore policy --survive";
    (!fatal.is_empty() && status.unreadable == 0).then(|| Finding::new(Code::RegionFatal, text, next))
}

fn check_voter_placement(status: &ClusterStatus, details: &StatusDetails) -> Vec<Finding> {
    let survival = Survival { status, details };
    let at_risk = |goal| {
        let text = format!("a repository must survive the loss of {goal}, but the quorum would not");
        Finding::new(Code::QuorumAtRisk, text, survival.remedy(&goal))
    };
    survival.unmet_domains().into_iter().filter(|_| !status.stale).map(at_risk).collect()
}

fn check_export(status: &ClusterStatus) -> Option<Finding> {
    let every_ms = status.export_every_ms;
    let late_ms =
        every_ms.saturating_mul(EXPORT_LATE_INTERVALS).min(total([every_ms, every_ms, EXPORT_LATE_MS]));
    if status.unexported_ms <= late_ms {
        return None;
    }
    let mut text = format!(
        "catalogue exports are {} behind; losing every replica could lose those changes",
        period(status.unexported_ms)
    );
    if !status.export_error.is_empty() {
        text += &format!(" (last error: {})", status.export_error);
    }
    let next = "check the leader's log; full or unreachable nodes cannot store their part of an export";
    Some(Finding::new(Code::ExportLate, text, next))
}

fn check_frozen_writes(status: &ClusterStatus) -> Option<Finding> {
    let cold = status.migrations.iter().find(|migration| migration.cold)?;
    let text = format!("backups are refused while region {} migrates to {}", cold.from, cold.to);
    let next = format!("farshore cluster migrate --from {} --wait 1h, or --cancel", cold.from);
    Some(Finding::new(Code::WritesFrozen, text, next))
}

fn check_scrub(status: &ClusterStatus) -> Option<Finding> {
    let text = "the background scrub is paused, so corrupt shards are detected only when read";
    status.scrub_paused.then(|| Finding::new(Code::ScrubPaused, text, "farshore cluster scrub --resume"))
}

fn check_budget(status: &ClusterStatus) -> Option<Finding> {
    (!status.repair.held.is_empty() && status.under_target > 0).then(|| {
        let text = format!("repair is throttled by a budget: {}", status.repair.held);
        Finding::new(Code::BudgetHeld, text, "farshore cluster budget shows and sets the limits")
    })
}

fn check_space(status: &ClusterStatus, details: &StatusDetails) -> Option<Finding> {
    let is_full = |node: &NodeStatus| match details.facts.get(&node.node.id) {
        Some(facts) => facts.is_over_quota || (is_full(node) && !only_seems_full(facts)),
        None => is_full(node),
    };
    let text = format!("no space left on {}", names(status, is_full)?);
    Some(Finding::new(
        Code::NodeFull,
        text,
        "free space (retention, farshore prune), raise capacity, or add nodes",
    ))
}

fn check_repair(status: &ClusterStatus) -> Option<Finding> {
    repair::is_failing(status).then(|| {
        let failed = count(status.repair.failed, "rebuild");
        let text = format!("{failed} failed; last error: {}", status.repair.last_error);
        Finding::new(Code::RepairFailing, text, "check the leader's log")
    })
}

fn check_repair_data(status: &ClusterStatus) -> Option<Finding> {
    let is_retired =
        |id: NodeId| status.nodes.iter().any(|n| n.node.id == id && n.node.state == NodeState::Retired);
    let senders = status.repair.liars.iter().filter(|id| !is_retired(**id));
    let senders: Vec<String> = senders.map(|id| name_of(status, *id)).collect();
    let text = format!("nodes sent corrupt repair data: {}", senders.join(", "));
    let next = "test their memory; the corrupt data was detected and discarded";
    (!senders.is_empty()).then(|| Finding::new(Code::NodeLies, text, next))
}

fn label(node: &NodeStatus) -> String {
    format!("node {} in {}", node.node.name, node.node.region)
}

/// The comma-separated names of the matching nodes. `None` if there are none.
pub fn names(status: &ClusterStatus, matches: impl Fn(&NodeStatus) -> bool) -> Option<String> {
    let names: Vec<&str> = status.nodes.iter().filter(|n| matches(n)).map(|n| n.node.name.as_str()).collect();
    (!names.is_empty()).then(|| names.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::report::{report, sample};

    #[test]
    fn a_cluster_without_nodes_is_neither_healthy_nor_settled() {
        let mut status = ClusterStatus { stale: false, under_target: 0, unreadable: 0, ..sample() };
        status.repair = Default::default();
        status.nodes.clear();
        let report = report(status);
        assert!(report.has(Code::NodeDown) && !report.settled());
    }

    #[test]
    fn a_sole_voter_that_does_not_lead_is_named() {
        let mut status = ClusterStatus { stale: true, ..sample() };
        status.nodes.iter_mut().for_each(|known| known.voter = known.node.id == status.answering);
        assert!(check_quorum(&status).unwrap().text.starts_with("the only voter"));
    }
}
