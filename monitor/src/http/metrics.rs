//! Renders the status in the Prometheus text format.
//!
//! Every node reports its own Raft state. Only the leader reports on the cluster, so that sums over
//! all nodes are correct. The help texts also make up `docs/reference/metrics.md`.

use farshore_client::api::{ClusterStatus, NodeStatus, RepairStatus};
use farshore_core::id::NodeId;
use farshore_core::topology::NodeState;
use farshore_proto::wire::{Job, KnownJob};
use farshore_sdk::health::report::Report;
use farshore_sdk::health::{Code, Subject};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

/// The labels and the value of one time series.
type Sample = (Vec<(&'static str, String)>, f64);

/// A metrics page under construction.
#[derive(Default)]
struct Page(String);

impl Page {
    /// Writes a family. `kind` is `gauge` or `counter`.
    fn family(&mut self, name: &str, kind: &str, help: &str, samples: impl IntoIterator<Item = Sample>) {
        let _ = writeln!(self.0, "# HELP {name} {help}\n# TYPE {name} {kind}");
        for (labels, value) in samples {
            let labels: Vec<String> =
                labels.iter().map(|(label, value)| format!("{label}=\"{}\"", escape(value))).collect();
            let labels = if labels.is_empty() { String::new() } else { format!("{{{}}}", labels.join(",")) };
            let _ = writeln!(self.0, "{name}{labels} {value}");
        }
    }

    fn gauge(&mut self, name: &str, help: &str, value: f64) {
        self.family(name, "gauge", help, [(vec![], value)]);
    }

    fn counter(&mut self, name: &str, help: &str, value: u64) {
        self.family(name, "counter", help, [(vec![], value as f64)]);
    }
}

fn escape(text: &str) -> String {
    text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}

fn seconds(ms: u64) -> f64 {
    ms as f64 / 1e3
}

/// The metrics of the node `own`, which include those of the cluster if it is the leader.
pub(crate) fn text(report: &Report, own: NodeId, jobs: &[KnownJob]) -> String {
    let status = report.status();
    let mut page = Page::default();
    // A partitioned leader still believes that it leads, but its view of the cluster is stale.
    let is_leader = status.leader == Some(own) && !status.stale;
    write_process(&mut page, status, is_leader);
    if !is_leader {
        // Without a leader, no other node would raise this code.
        let no_quorum = status.leader.is_none_or(|leader| leader == own);
        write_health(&mut page, [(Code::NoQuorum, usize::from(no_quorum))]);
        return page.0;
    }
    write_health(&mut page, Code::ALL.map(|code| (code, report.found(code).count())));
    write_nodes(&mut page, status);
    write_safety(&mut page, report);
    write_repair(&mut page, &status.repair);
    let help = "Age of the oldest catalogue change that is in no export.";
    page.gauge("farshore_catalogue_unexported_seconds", help, seconds(status.unexported_ms));
    write_jobs(&mut page, jobs);
    write_job_findings(&mut page, report);
    page.0
}

/// The certificate metric, which every node reports for itself.
pub(crate) fn certificate(days: u64) -> String {
    let mut page = Page::default();
    page.gauge("farshore_certificate_days", "Days until this node's certificate expires.", days as f64);
    page.0
}

fn write_process(page: &mut Page, status: &ClusterStatus, is_leader: bool) {
    let version = vec![("version", env!("CARGO_PKG_VERSION").to_owned())];
    page.family("farshore_build_info", "gauge", "Always 1; the label has the version.", [(version, 1.0)]);
    page.gauge("farshore_raft_leader", "1 if this node is the leader and has a quorum.", is_leader.into());
    page.gauge("farshore_raft_term", "The current Raft term.", status.term as f64);
    page.counter("farshore_raft_applied_total", "Log entries applied by this replica.", status.applied);
}

fn write_health(page: &mut Page, counts: impl IntoIterator<Item = (Code, usize)>) {
    let sample = |(code, count): (Code, usize)| {
        let about = code.about();
        (vec![("code", about.name.into()), ("severity", about.severity.word().into())], count as f64)
    };
    let help = "Current findings under a health code. Nodes other than the leader report only NO_QUORUM.";
    page.family("farshore_health", "gauge", help, counts.into_iter().map(sample));
}

fn write_nodes(page: &mut Page, status: &ClusterStatus) {
    // The id is a label because a lost node and its replacement may share a name.
    let labels = |n: &NodeStatus| {
        vec![
            ("node", n.node.name.to_string()),
            ("id", n.node.id.to_string()),
            ("region", n.node.region.to_string()),
        ]
    };
    let mut gauge = |name: &str, help: &str, value: fn(&NodeStatus) -> f64| {
        let nodes = status.nodes.iter().filter(|n| n.node.state != NodeState::Retired);
        page.family(name, "gauge", help, nodes.map(|n| (labels(n), value(n))));
    };
    gauge("farshore_node_up", "1 if the node counts as reachable.", |n| n.node.state.answers().into());
    gauge("farshore_node_silent_seconds", "Time since the node's last heartbeat.", |n| seconds(n.silent_ms));
    gauge("farshore_node_capacity_bytes", "The node's configured capacity.", |n| n.node.capacity as f64);
    gauge("farshore_node_used_bytes", "Size of the shards that the node stores.", |n| n.used as f64);
    gauge("farshore_node_free_bytes", "Free space on the node's disk.", |n| n.free as f64);
    gauge("farshore_node_shards", "Number of shards that the node stores.", |n| n.shards as f64);
    let help = "How far the node's clock is ahead of catalogue time.";
    gauge("farshore_node_clock_offset_seconds", help, |n| n.clock_offset_ms as f64 / 1e3);
    let help = "The node's fastest recent heartbeat round trip; 0 if unknown.";
    gauge("farshore_node_round_trip_seconds", help, |n| n.rtt_us as f64 / 1e6);
    gauge("farshore_node_slow", "1 if the node is slow, and therefore read from last.", |n| n.slow.into());
}

fn write_safety(page: &mut Page, report: &Report) {
    let status = report.status();
    let survival = report.survival();
    let packs = [
        ("all", status.packs),
        ("under_target", status.under_target),
        ("endangered", status.endangered),
        ("unreadable", status.unreadable),
    ];
    let packs = packs.map(|(strength, count)| (vec![("strength", strength.into())], count as f64));
    let help =
        "Packs by strength: all, under_target (degraded), endangered (no redundancy left), unreadable.";
    page.family("farshore_packs", "gauge", help, packs);
    let help = "1 if the data survives the loss of any one region.";
    page.gauge("farshore_survives_region", help, status.survives_region.into());
    let help = "1 if the data survives the loss of any one provider.";
    page.gauge("farshore_survives_provider", help, (survival.data() == Some(true)).into());
    let help = "1 if the quorum survives the loss of any one provider.";
    page.gauge("farshore_quorum_survives_provider", help, survival.quorum().into());
}

fn write_repair(page: &mut Page, repair: &RepairStatus) {
    page.gauge("farshore_repair_queued", "Shards waiting to be rebuilt.", repair.queued as f64);
    page.gauge("farshore_repair_running", "Shards being rebuilt.", repair.running as f64);
    page.counter("farshore_repair_shards_total", "Shards rebuilt under this leader.", repair.rebuilt);
    page.counter("farshore_repair_failures_total", "Failed rebuilds under this leader.", repair.failed);
    page.counter("farshore_scrub_faults_total", "Shards found corrupt or missing.", repair.bad_found);
    let mut links = BTreeMap::<(&str, &str), u64>::new();
    repair.links.iter().for_each(|(from, to, bytes)| *links.entry((from, to)).or_default() += bytes);
    let links =
        links.into_iter().map(|((from, to), n)| (vec![("from", from.into()), ("to", to.into())], n as f64));
    page.family("farshore_repair_link_bytes_total", "counter", "Repair traffic between regions.", links);
}

fn write_jobs(page: &mut Page, jobs: &[KnownJob]) {
    let mut gauge = |name: &str, help: &str, value: fn(&KnownJob, &Job) -> Option<f64>| {
        let sample = |known: &KnownJob| {
            let job = known.job.as_ref()?;
            Some((
                vec![("repository", known.repo_name.clone()), ("job", job.name.clone())],
                value(known, job)?,
            ))
        };
        page.family(name, "gauge", help, jobs.iter().filter_map(sample));
    };
    let help = "How long the job's promised backup is overdue.";
    gauge("farshore_job_late_seconds", help, |known, _| Some(seconds(known.late_ms)));
    let help = "Time of the job's last good backup; 0 if there was none.";
    gauge("farshore_job_last_success_timestamp_seconds", help, |_, job| Some(seconds(job.saved_ms)));
    let help = "Time of the job's last restore drill.";
    gauge("farshore_drill_timestamp_seconds", help, |_, job| Some(seconds(job.drill?.at_ms)));
    let help = "1 if the job's last restore drill passed.";
    gauge("farshore_drill_passed", help, |_, job| Some(job.drill?.passed.into()));
}

fn write_job_findings(page: &mut Page, report: &Report) {
    let found = report.findings().iter().filter_map(|finding| match &finding.subject {
        Subject::Job { name, repo } => Some((repo, name, finding.code.name())),
        _ => None,
    });
    let sample = |(repo, job, code): (&String, &String, &str)| {
        (vec![("repository", repo.clone()), ("job", job.clone()), ("code", code.into())], 1.0)
    };
    let help = "1 for each current finding of a job. The job is `-` for one about a whole machine.";
    page.family("farshore_job_finding", "gauge", help, BTreeSet::from_iter(found).into_iter().map(sample));
}

#[cfg(test)]
mod tests;
