//! What the status says, for Prometheus: one family a fact, names by its conventions. Each node tells of itself; of the cluster only the
//! leader does, so that sums over all nodes are right.

use crate::health::codes::Code;
use crate::health::report::Report;
use farshore_core::id::NodeId;
use farshore_core::topology::NodeState;
use farshore_proto::wire::KnownJob;
use std::collections::BTreeMap;
use std::fmt::Write as _;

/// Writes families in the text format.
#[derive(Default)]
struct Page(String);

impl Page {
    /// One family; `kind` is `gauge` or `counter`.
    fn family(
        &mut self,
        name: &str,
        kind: &str,
        help: &str,
        samples: impl IntoIterator<Item = (Vec<(&'static str, String)>, f64)>,
    ) {
        let _ = writeln!(self.0, "# HELP {name} {help}\n# TYPE {name} {kind}");
        for (labels, value) in samples {
            let labels: Vec<String> =
                labels.iter().map(|(label, value)| format!("{label}=\"{}\"", escaped(value))).collect();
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

fn escaped(text: &str) -> String {
    text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}

fn seconds(ms: u64) -> f64 {
    ms as f64 / 1e3
}

/// Everything that is known here.
pub fn text(seen: &Report, own: NodeId, jobs: &[KnownJob]) -> String {
    let (status, mut page) = (seen.status(), Page::default());
    let version = vec![("version", env!("CARGO_PKG_VERSION").to_owned())];
    page.family("farshore_build_info", "gauge", "Version of the program.", [(version, 1.0)]);
    // One that no majority follows leads in its own eyes only, and what it knows of the cluster is old.
    let leads = status.leader == Some(own) && !status.stale;
    page.gauge("farshore_raft_leader", "1 if this node leads.", f64::from(u8::from(leads)));
    page.gauge("farshore_raft_term", "Term of the Raft group.", status.term as f64);
    page.counter(
        "farshore_raft_applied_total",
        "Log entries applied by the replica that answered.",
        status.applied,
    );
    let health = |codes: Vec<(Code, usize)>| {
        codes.into_iter().map(|(code, count)| {
            let about = code.about();
            let labels =
                vec![("code", about.name.to_owned()), ("severity", about.severity.word().to_owned())];
            (labels, count as f64)
        })
    };
    let help = "How often a health code applies now; 0 if all is well.";
    if !leads {
        // What nobody else would say.
        let alone = vec![(Code::NoQuorum, usize::from(status.leader.is_none_or(|leader| leader == own)))];
        page.family("farshore_health", "gauge", help, health(alone));
        return page.0;
    }
    let codes = Code::ALL.into_iter().map(|code| (code, seen.found(code).count()));
    page.family("farshore_health", "gauge", help, health(codes.collect()));

    let nodes = || {
        // A name may have been that of a node that is gone, or lost.
        status.nodes.iter().filter(|node| node.node.state != NodeState::Retired).map(|node| {
            let labels = vec![
                ("node", node.node.name.to_string()),
                ("id", node.node.id.to_string()),
                ("region", node.node.region.to_string()),
            ];
            (labels, node)
        })
    };
    let mut of_nodes = |name: &str, help: &str, value: fn(&farshore_client::api::NodeStatus) -> f64| {
        page.family(name, "gauge", help, nodes().map(|(labels, node)| (labels, value(node))));
    };
    of_nodes("farshore_node_up", "1 if the cluster hears the node.", |n| {
        f64::from(u8::from(n.node.state.answers()))
    });
    of_nodes("farshore_node_silent_seconds", "Since its last heartbeat.", |n| seconds(n.silent_ms));
    of_nodes("farshore_node_capacity_bytes", "Room that it offers for shards.", |n| n.node.capacity as f64);
    of_nodes("farshore_node_used_bytes", "Shards that it holds.", |n| n.used as f64);
    of_nodes("farshore_node_free_bytes", "Room left on its disk.", |n| n.free as f64);
    of_nodes("farshore_node_shards", "Shards that it holds.", |n| n.shards as f64);
    of_nodes("farshore_node_clock_offset_seconds", "Its clock, ahead of catalogue time.", |n| {
        n.clock_offset_ms as f64 / 1e3
    });
    of_nodes("farshore_node_round_trip_seconds", "Its quickest heartbeat of late; 0 if not known.", |n| {
        n.rtt_us as f64 / 1e6
    });
    of_nodes("farshore_node_slow", "1 if it is read from last because it is slow.", |n| {
        f64::from(u8::from(n.slow))
    });

    let pack = |strength: &str, count: u64| (vec![("strength", strength.to_owned())], count as f64);
    page.family(
        "farshore_packs",
        "gauge",
        "Packs: all, below full strength, without a spare shard, and not readable now.",
        [
            pack("all", status.packs),
            pack("under_target", status.under_target),
            pack("endangered", status.endangered),
            pack("unreadable", status.unreadable),
        ],
    );
    page.gauge(
        "farshore_survives_region",
        "1 if any one region more can be lost.",
        f64::from(u8::from(status.survives_region)),
    );
    let survival = seen.survival();
    page.gauge(
        "farshore_survives_provider",
        "1 if the data survives the loss of any one provider.",
        f64::from(u8::from(survival.data() == Some(true))),
    );
    page.gauge(
        "farshore_quorum_survives_provider",
        "1 if the quorum survives the loss of any one provider.",
        f64::from(u8::from(survival.quorum())),
    );
    let repair = &status.repair;
    page.gauge("farshore_repair_queued", "Shards that wait to be made anew.", repair.queued as f64);
    page.gauge("farshore_repair_running", "Shards being made anew.", repair.running as f64);
    page.counter(
        "farshore_repair_shards_total",
        "Shards made anew since this leader took over.",
        repair.rebuilt,
    );
    page.counter(
        "farshore_repair_failures_total",
        "Failed repairs since this leader took over.",
        repair.failed,
    );
    page.counter(
        "farshore_scrub_faults_total",
        "Shards found bad or missing by re-reading.",
        repair.bad_found,
    );
    let mut links = BTreeMap::<(&str, &str), u64>::new();
    repair.links.iter().for_each(|(from, to, bytes)| *links.entry((from, to)).or_default() += bytes);
    let link = |((from, to), bytes): ((&str, &str), u64)| {
        (vec![("from", from.to_owned()), ("to", to.to_owned())], bytes as f64)
    };
    page.family(
        "farshore_repair_link_bytes_total",
        "counter",
        "Bytes that repair has moved between regions.",
        links.into_iter().map(link),
    );
    page.gauge(
        "farshore_catalogue_unexported_seconds",
        "Age of the oldest change that no export has.",
        seconds(status.unexported_ms),
    );

    let jobs = || {
        jobs.iter().filter_map(|known| {
            let job = known.job.as_ref()?;
            Some((vec![("repository", known.repo_name.clone()), ("job", job.name.clone())], known, job))
        })
    };
    page.family(
        "farshore_job_late_seconds",
        "gauge",
        "So much is a promised backup overdue.",
        jobs().map(|(labels, known, _)| (labels, seconds(known.late_ms))),
    );
    page.family(
        "farshore_job_last_success_timestamp_seconds",
        "gauge",
        "When a job last made a good backup; 0 for never.",
        jobs().map(|(labels, _, job)| (labels, seconds(job.saved_ms))),
    );
    let drills = jobs().filter_map(|(labels, _, job)| Some((labels, job.drill?)));
    page.family(
        "farshore_drill_timestamp_seconds",
        "gauge",
        "When restoring was last tried.",
        drills.map(|(labels, drill)| (labels, seconds(drill.at_ms))),
    );
    let drills = jobs().filter_map(|(labels, _, job)| Some((labels, job.drill?)));
    page.family(
        "farshore_drill_passed",
        "gauge",
        "1 if everything came back then.",
        drills.map(|(labels, drill)| (labels, f64::from(u8::from(drill.passed)))),
    );
    page.0
}

/// What each node says of itself, whoever leads.
pub fn certificate(days: u64) -> String {
    let mut page = Page::default();
    page.gauge(
        "farshore_certificate_days",
        "Days for which the certificate of this node is good.",
        days as f64,
    );
    page.0
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::report;

    /// `deploy/monitoring/alerts.yaml`: an alert for each health code, with what it means and what to type.
    fn alerts() -> String {
        let mut text =
            "# An alert for each health code. Written by a test: FARSHORE_WRITE_ALERTS=1 cargo test alerts\n\
                        groups:\n  - name: farshore\n    rules:\n"
                .to_owned();
        let mut rule = |name: &str, expr: &str, after: &str, severity: &str, summary: &str, about: &str| {
            let quoted = |text: &str| serde_json::to_string(text).unwrap();
            let _ = writeln!(
                text,
                "      - alert: {name}\n        expr: {}\n        for: {after}\n        labels:\n          severity: {severity}\n        \
                 annotations:\n          summary: {}\n          description: {}",
                quoted(expr),
                quoted(summary),
                quoted(about)
            );
        };
        for code in Code::ALL {
            let about = code.about();
            let word = about.severity.word();
            let severity = if word == "error" { "critical" } else { "warning" };
            // A node that is silent has a quarter of an hour before its shards are made anew.
            let after = match code {
                Code::NodeDown => "2m",
                _ if word == "error" || matches!(code, Code::NodeLost | Code::NodeSlow) => "1m",
                _ => "15m",
            };
            let camel = about.name.split('_').map(|part| part[..1].to_owned() + &part[1..].to_lowercase());
            let name = format!("Farshore{}", camel.collect::<String>());
            // Each cluster is a scrape job of its own: one that is well does not speak for another.
            let mut expr = format!("max by (job) (farshore_health{{code=\"{}\"}}) > 0", about.name);
            if code == Code::NoQuorum {
                // A voter that is cut off says it too; who leads knows better.
                expr += " unless on(job) (farshore_health{code=\"NO_QUORUM\"} == 0 and on(job, instance) farshore_raft_leader == 1)";
            }
            if code == Code::NodeSlow {
                // A disk is known to be slow only while it works: three minutes of an hour count, with or without a break.
                expr = format!("count_over_time(({expr})[1h:1m]) >= 3");
            }
            // An alert names no node and no region; the status does.
            let command = match code {
                Code::NodeDown
                | Code::NodeSlow
                | Code::NodeFlapping
                | Code::RegionFatal
                | Code::ClockSkew => "farshore cluster status",
                _ => about.command,
            };
            let next = format!("{} Type: {command}", about.meaning);
            rule(&name, &expr, after, severity, &format!("{} in the Farshore cluster", about.name), &next);
        }
        let filling = "Less than a tenth of its room is left. Nodes fill up together, and NODE_FULL comes only when shards are \
                       refused: free room or add nodes before. Type: farshore cluster plan";
        rule(
            "FarshoreRoomEnds",
            // Whoever leads tells it, which is not to matter. A witness offers no room.
            "max by (job, node) ((farshore_node_used_bytes > 0.9 * farshore_node_capacity_bytes \
             or farshore_node_free_bytes < 0.1 * farshore_node_capacity_bytes) \
             and farshore_node_capacity_bytes > 0 and farshore_node_up == 1)",
            "1h",
            "warning",
            "Node {{ $labels.node }} of the Farshore cluster is nearly full",
            filling,
        );
        let drill = "What an agent tried to restore did not all come back: the newest backup may be of no use, or nodes were away. Its \
                     log names each path. The agent tries again at the drill's next time only: once farshore drill succeeds by hand, \
                     farshore agent forget JOB ends this, and the job is known again from its next run on. \
                     Type: farshore agent status";
        rule(
            "FarshoreDrillFailed",
            // Prometheus puts its own label over ours, and keeps ours under another name.
            "min by (repository, job, exported_job) (farshore_drill_passed) == 0",
            "1m",
            "critical",
            "A restore drill failed: job {{ or $labels.exported_job $labels.job }}",
            drill,
        );
        let silent = "No node that leads is being scraped: either the cluster has lost its majority, or Prometheus does not reach it. \
                      Type: farshore cluster status";
        rule(
            "FarshoreNoLeader",
            // Whoever was there within a day and has no leader; or nobody is there at all.
            "max by (job) (max_over_time(farshore_raft_leader[1d])) unless on(job) farshore_raft_leader == 1 \
             or on() absent(farshore_raft_leader)",
            "2m",
            "critical",
            "Nobody leads the Farshore cluster",
            silent,
        );
        let ending = "Then no other node listens to it. Type on its machine: \
                      farshore doctor --config /etc/farshore/node.toml";
        rule(
            "FarshoreCertificateEnds",
            "min by (instance) (farshore_certificate_days) < 30",
            "1h",
            "warning",
            "The certificate of a Farshore node ends soon",
            ending,
        );
        text
    }

    #[test]
    fn alerts_are_those_of_the_codes() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/deploy/monitoring/alerts.yaml");
        if std::env::var_os("FARSHORE_WRITE_ALERTS").is_some() {
            std::fs::write(path, alerts()).unwrap();
        }
        assert_eq!(std::fs::read_to_string(path).unwrap(), alerts());
    }

    #[test]
    fn the_dashboard_shows_what_there_is() {
        let seen = report::report(report::sample());
        let text = text(&seen, seen.status().leader.unwrap(), &[]);
        let dashboard = include_str!("../../deploy/monitoring/grafana.json");
        let names = dashboard
            .split(|c: char| !c.is_alphanumeric() && c != '_')
            .filter(|word| word.starts_with("farshore_"));
        let names: std::collections::BTreeSet<&str> = names.collect();
        assert!(names.len() > 10);
        for name in names {
            assert!(text.contains(&format!("# TYPE {name} ")), "{name}");
        }
        // Without the scrape job, the series of two clusters are added up.
        let selectors = dashboard
            .lines()
            .filter(|line| line.contains("\"expr\""))
            .flat_map(|line| line.split("farshore_").skip(1));
        selectors.for_each(|selector| assert!(selector.contains(r#"{job=\"$job\""#), "{selector}"));
        // Prometheus has a job of its own, and calls ours another name.
        assert!(!dashboard.contains("{{job}}") && !dashboard.contains("on(repository, job)"));
    }

    /// Regression: it went on to raise what had been wrong when it was cut off, and each promised backup as missed.
    #[test]
    fn a_leader_that_is_cut_off_speaks_for_itself_alone() {
        let mut status = report::sample();
        status.stale = true;
        let text = text(&report::report(status), NodeId(1), &[]);
        assert!(text.contains("farshore_raft_leader 0\n") && !text.contains("RPO_MISSED"), "{text}");
        assert!(text.contains("code=\"NO_QUORUM\",severity=\"error\"} 1\n"), "{text}");
    }

    #[test]
    fn names_are_unique_and_every_code_is_there() {
        let seen = report::report(report::sample());
        let leader = seen.status().leader.unwrap_or(NodeId(1));
        let text = text(&seen, leader, &[]);
        let mut names: Vec<&str> = text.lines().filter_map(|line| line.strip_prefix("# TYPE ")).collect();
        let all = names.len();
        names.sort_unstable();
        names.dedup();
        assert!(names.len() == all && all > 10, "{text}");
        assert!(!text.contains("node=\"n5\""), "it is retired");
        for code in Code::ALL {
            assert!(text.contains(&format!("code=\"{}\"", code.about().name)));
        }
        assert_eq!(escaped("a\"b\\\n"), "a\\\"b\\\\\\n");
    }
}
