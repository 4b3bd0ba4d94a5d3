//! Tests the metrics, and generates their reference page and the Prometheus alert rules.

use super::*;
use crate::output::json::testing::assert_generated;
use farshore_sdk::health::Severity;
use farshore_sdk::health::fleet::{Route, route};
use farshore_sdk::health::report::{report, sample, with_listing};
use std::collections::BTreeSet;

/// The metrics of a node, with at least one sample in every family. Node 1 is the leader.
fn scrape(node: u64) -> String {
    let mut status = sample();
    status.repair.links.push(("p/r1".into(), "p/r2".into(), 1));
    let job = Job { drill: Some(Default::default()), ..Job::default() };
    text(&report(status), NodeId(node), &[KnownJob { job: Some(job), ..KnownJob::default() }])
        + &certificate(1)
}

const INTRODUCTION: &str = "\
# Metrics

<!-- Generated from monitor/src/http/metrics.rs by FARSHORE_BLESS=1 cargo test --workspace --lib -->

Each node serves Prometheus metrics at `/metrics` on its `http` address. Scrape all nodes: only the
leader reports on the cluster, and any voter can become the leader. `deploy/monitoring` has alert
rules and a Grafana dashboard.

Prometheus renames the `job` label of the job and drill metrics to `exported_job`, because it sets
a label of that name itself.
";

/// A Markdown table of the families in a scrape that `select` accepts.
fn family_table(scrape: &str, select: impl Fn(&str) -> bool) -> String {
    let mut table = "| metric | type | labels | meaning |\n|---|---|---|---|\n".to_owned();
    for family in scrape.split("# HELP ").skip(1) {
        let [help, kind, sample, ..] = family.lines().collect::<Vec<_>>()[..] else { panic!("{family}") };
        let (name, help) = help.split_once(' ').unwrap();
        let (_, kind) = kind.rsplit_once(' ').unwrap();
        let labels =
            sample.split(['{', ',']).filter_map(|pair| Some(format!("`{}`", pair.split_once('=')?.0)));
        if select(name) {
            table += &format!("| `{name}` | {kind} | {} | {help} |\n", labels.collect::<Vec<_>>().join(", "));
        }
    }
    table
}

#[test]
fn the_reference_page_is_current() {
    let leader = scrape(1);
    let follower = scrape(2);
    let every_node = family_table(&follower, |_| true);
    let leader_only = family_table(&leader, |name| !follower.contains(&format!("# HELP {name} ")));
    let page = format!("{INTRODUCTION}\n## Every node\n\n{every_node}\n## The leader only\n\n{leader_only}");
    assert_generated("docs/reference/metrics.md", &page);
}

struct Alert<'a> {
    name: &'a str,
    expr: &'a str,
    pending: &'a str,
    severity: &'a str,
    summary: &'a str,
    description: &'a str,
    command: &'a str,
}

impl Alert<'_> {
    fn yaml(&self) -> String {
        let quote = |text: &str| serde_json::to_string(text).unwrap();
        let lines = [
            format!("- alert: {}", self.name),
            format!("  expr: {}", quote(self.expr)),
            format!("  for: {}", self.pending),
            "  labels:".into(),
            format!("    severity: {}", self.severity),
            "  annotations:".into(),
            format!("    summary: {}", quote(self.summary)),
            format!("    description: {}", quote(&format!("{} Run: {}", self.description, self.command))),
        ];
        lines.map(|line| format!("      {line}\n")).concat()
    }
}

fn code_expr(code: Code) -> String {
    // Each cluster is its own scrape job, so that a healthy cluster cannot mask another.
    let raised = format!("max by (job) (farshore_health{{code=\"{}\"}}) > 0", code.about().name);
    match code {
        // A partitioned voter raises it too, so a leader overrules it.
        Code::NoQuorum => format!(
            "{raised} unless on(job) (farshore_health{{code=\"NO_QUORUM\"}} == 0 \
             and on(job, instance) farshore_raft_leader == 1)"
        ),
        // A disk shows as slow only under load, so any three minutes within an hour count.
        Code::NodeSlow => format!("count_over_time(({raised})[1h:1m]) >= 3"),
        _ => raised,
    }
}

fn code_alert(code: Code) -> String {
    let about = code.about();
    let is_error = about.severity == Severity::Error;
    let pending = match code {
        // Well before the default grace period of 15 minutes ends.
        Code::NodeDown => "2m",
        // A daily job has had its night by then.
        Code::JobNew => "29h",
        _ if is_error || matches!(code, Code::NodeLost | Code::NodeSlow) => "1m",
        _ => "15m",
    };
    // An alert names no node or region, so send the operator to the status, which does.
    let needs_target =
        code == Code::ClockSkew || about.command.ends_with("NODE") || code == Code::RegionFatal;
    let camel_case = about.name.split('_').map(|part| part[..1].to_owned() + &part[1..].to_lowercase());
    // A released rule has that code's name.
    let name =
        if code == Code::DrillFailed { "RestoreTestFailed".into() } else { camel_case.collect::<String>() };
    let is_of_machine =
        matches!(route(code), Some(Route::Reported)) && about.metrics.is_empty() || code == Code::JobNew;
    let listing = format!("farshore status --state {}", about.name);
    let alert = Alert {
        name: &format!("Farshore{name}"),
        expr: &code_expr(code),
        pending,
        severity: if is_error { "critical" } else { "warning" },
        summary: &format!("{} in the Farshore cluster", about.name),
        description: &format!(
            "{} {}",
            about.meaning,
            code.advice().split_inclusive(". ").next().unwrap().trim()
        ),
        command: match (needs_target, is_of_machine) {
            (true, _) => "farshore cluster status",
            (_, true) => &listing,
            _ => about.command,
        },
    };
    alert.yaml()
}

const OTHER_ALERTS: [Alert<'static>; 4] = [
    Alert {
        name: "FarshoreRoomEnds",
        // Aggregated by node, so that a new leader does not reset it. A witness has no capacity.
        expr: "max by (job, node) ((farshore_node_used_bytes > 0.9 * farshore_node_capacity_bytes \
               or farshore_node_free_bytes < 0.1 * farshore_node_capacity_bytes) \
               and farshore_node_capacity_bytes > 0 and farshore_node_up == 1)",
        pending: "1h",
        severity: "warning",
        summary: "Node {{ $labels.node }} of the Farshore cluster is nearly full",
        description: "Less than 10% of the node's capacity is free. Nodes fill up together, and NODE_FULL \
                      is raised only once shards are refused. Free space or add nodes before then.",
        command: "farshore cluster plan",
    },
    Alert {
        name: "FarshoreDrillFailed",
        // Prometheus renames our `job` label to `exported_job`.
        expr: "min by (repository, job, exported_job) (farshore_drill_passed) == 0",
        pending: "1m",
        severity: "critical",
        summary: "A restore drill failed: job {{ or $labels.exported_job $labels.job }}",
        description: "An agent could not restore all of a backup. The backup may be damaged, or nodes were \
                      unreachable. The agent's log names each path. The drill is not repeated before its \
                      next scheduled time. Once farshore drill succeeds by hand, farshore agent forget JOB \
                      clears this alert; the job registers again at its next run.",
        command: "farshore agent status",
    },
    Alert {
        name: "FarshoreNoLeader",
        // A cluster that was scraped within a day and has no leader now, or no metrics at all.
        expr: "max by (job) (max_over_time(farshore_raft_leader[1d])) unless on(job) farshore_raft_leader == 1 \
               or on() absent(farshore_raft_leader)",
        pending: "2m",
        severity: "critical",
        summary: "The Farshore cluster has no leader",
        description: "No scraped node is the leader. Either the cluster has lost its quorum, or Prometheus \
                      cannot reach the leader.",
        command: "farshore cluster status",
    },
    Alert {
        name: "FarshoreCertificateEnds",
        expr: "min by (instance) (farshore_certificate_days) < 30",
        pending: "1h",
        severity: "warning",
        summary: "The certificate of a Farshore node expires soon",
        description: "Once it expires, the other nodes refuse this node's connections. Check it on the \
                      node's machine.",
        command: "farshore doctor --config /etc/farshore/node.toml",
    },
];

#[test]
fn the_alert_rules_are_current() {
    let header = "# Generated from the health codes by FARSHORE_BLESS=1 cargo test --workspace --lib\n\
                  groups:\n  - name: farshore\n    rules:\n";
    let rules = Code::ALL.map(code_alert).concat() + &OTHER_ALERTS.map(|alert| alert.yaml()).concat();
    assert_generated("deploy/monitoring/alerts.yaml", &format!("{header}{rules}"));
}

#[test]
fn the_dashboard_uses_existing_metrics() {
    let text = scrape(1);
    let dashboard = include_str!("../../../../deploy/monitoring/grafana.json");
    let words = dashboard.split(|c: char| !c.is_alphanumeric() && c != '_');
    let names: BTreeSet<&str> = words.filter(|word| word.starts_with("farshore_")).collect();
    assert!(names.len() > 10);
    for name in names {
        assert!(text.contains(&format!("# TYPE {name} ")), "{name}");
    }
    // Without the scrape job, the series of two clusters would be added up.
    let queries = dashboard.lines().filter(|line| line.contains("\"expr\""));
    for selector in queries.flat_map(|line| line.split("farshore_").skip(1)) {
        assert!(selector.contains(r#"{job=\"$job\""#), "{selector}");
    }
    // Prometheus renames our `job` label to `exported_job`.
    assert!(!dashboard.contains("{{job}}") && !dashboard.contains("on(repository, job)"));
}

/// Its view is stale, so it would keep raising old codes and report every job as late.
#[test]
fn a_partitioned_leader_reports_only_on_itself() {
    let status = ClusterStatus { stale: true, ..sample() };
    let text = text(&report(status), NodeId(1), &[]);
    assert!(text.contains("farshore_raft_leader 0\n") && !text.contains("RPO_MISSED"), "{text}");
    assert!(text.contains("code=\"NO_QUORUM\",severity=\"error\"} 1\n"), "{text}");
}

#[test]
fn names_are_unique_and_every_code_is_reported() {
    let text = scrape(1);
    let names: Vec<&str> = text.lines().filter_map(|line| line.strip_prefix("# TYPE ")).collect();
    assert!(names.len() > 10 && BTreeSet::from_iter(&names).len() == names.len(), "{text}");
    assert!(!text.contains("node=\"n5\""), "n5 is retired");
    for code in Code::ALL {
        assert!(text.contains(&format!("code=\"{}\"", code.about().name)));
    }
    assert_eq!(escape("a\"b\\\n"), "a\\\"b\\\\\\n");
}

#[test]
fn every_code_has_a_route_to_the_operator_and_an_alert_rule() {
    let rules = include_str!("../../../../deploy/monitoring/alerts.yaml");
    for code in Code::ALL {
        let name = code.name();
        assert!(
            rules.contains(&format!("farshore_health{{code=\\\"{name}\\\"}}) > 0")),
            "{name} has no alert rule"
        );
        match route(code).unwrap_or_else(|| panic!("{name} has no route")) {
            Route::Cluster => {}
            Route::Instead(other) => assert_eq!(route(other), Some(Route::Cluster), "{name}"),
            _ => {
                let report = with_listing(report(sample()), Ok(&crate::testing::reporting(code)));
                let page = text(&report, NodeId(1), &[]);
                let series =
                    format!("farshore_job_finding{{repository=\"web\",job=\"web.etc\",code=\"{name}\"}} 1\n");
                let count = format!("code=\"{name}\",severity=\"{}\"}} 1\n", code.about().severity.word());
                assert!(page.contains(&series) && page.contains(&count), "{name}: {page}");
            }
        }
    }
}
