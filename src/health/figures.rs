//! The figures of a status that a health code is drawn from.

use crate::health::codes::Code;
use crate::health::migration::shards_left;
use crate::health::report::Report;
use crate::health::status::ms;
use farshore_core::topology::NodeState;
use serde_json::{Value, json};

impl Code {
    /// The numbers that it is drawn from, as they are now, under the names of [`About::metrics`]; of nodes, those alone that
    /// it speaks of.
    pub fn numbers(self, report: &Report) -> Vec<(String, Value)> {
        let status = report.status();
        let whole = |path: &str| match path {
            "stale" => Some(json!(status.stale)),
            "safety.unreadable" => Some(json!(status.unreadable)),
            "safety.packs" => Some(json!(status.packs)),
            "safety.endangered" => Some(json!(status.endangered)),
            "safety.under_target" => Some(json!(status.under_target)),
            "safety.survives_region" => Some(json!(status.survives_region)),
            "safety.fatal_regions" => Some(json!(status.fatal_regions)),
            "safety.quorum_fatal_providers" => Some(json!(report.survival().quorum_fatal_providers())),
            "safety.quorum_unmet_policies" => {
                Some(report.survival().unmet_policies().iter().map(ToString::to_string).collect())
            }
            "repair.queued" => Some(json!(status.repair.queued)),
            "repair.running" => Some(json!(status.repair.running)),
            "repair.failed" => Some(json!(status.repair.failed)),
            "repair.liars" => Some(json!(status.repair.liars.len())),
            "repair.last_error" => Some(json!(status.repair.last_error)),
            "repair.failed_ago_ms" => Some(json!(status.repair.failed_ago_ms)),
            "export.unexported_ms" => Some(json!(status.unexported_ms)),
            "repair.held" => Some(json!(status.repair.held)),
            "repair.spent_micros" => Some(json!(status.repair.spent_micros)),
            "jobs.late" => Some(json!(status.late_jobs.len())),
            "jobs.failed" => Some(json!(report.failed_jobs().len())),
            "scrub.paused" => Some(json!(status.scrub_paused)),
            "migrations[].cold" => Some(json!(status.migrations.iter().filter(|m| m.cold).count())),
            "migrations[].shards_left" => {
                Some(json!(status.migrations.iter().map(|m| shards_left(m, status)).collect::<Vec<_>>()))
            }
            "export.error" => Some(json!(status.export_error)),
            "time" => Some(json!(farshore_core::units::rfc3339(status.catalogue_ms))),
            _ => None,
        };
        let mut numbers = Vec::new();
        for path in self.about().metrics {
            if let Some(value) = whole(path) {
                numbers.push(((*path).to_owned(), value));
                continue;
            }
            for node in status.nodes.iter().filter(|node| self.speaks_of(node.node.state, node.voter)) {
                let value = match *path {
                    "nodes[].voter" => json!(node.voter),
                    "nodes[].state" => json!(node.node.state.word()),
                    "nodes[].silent_ms" => json!(node.silent_ms),
                    "nodes[].grace_left_ms" => json!(node.grace_left_ms),
                    "nodes[].shards" => json!(node.shards),
                    "nodes[].used" => json!(node.used),
                    "nodes[].free" => json!(node.free),
                    "nodes[].capacity" => json!(node.node.capacity),
                    "nodes[].store_error" => json!(report.store_error(node)),
                    "nodes[].slow" => json!(node.slow),
                    "nodes[].rtt_ms" => ms(node.rtt_us),
                    "nodes[].disk_ms" => ms(node.disk_us),
                    "nodes[].flaps" => json!(node.flaps),
                    "nodes[].held_ms" => json!(node.held_ms),
                    "nodes[].clock_offset_ms" => json!(node.clock_offset_ms),
                    _ => continue,
                };
                numbers.push((path.replace("[]", &format!("[{}]", node.node.name)), value));
            }
        }
        numbers
    }

    fn speaks_of(self, state: NodeState, voter: bool) -> bool {
        match self {
            Code::NoQuorum => voter,
            Code::NodeDown => matches!(state, NodeState::Suspect | NodeState::Down),
            Code::NodeLost => state == NodeState::Lost,
            _ => state != NodeState::Retired,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::report::{report, sample};

    /// What `cluster status --json` promises is where a code says that its numbers are.
    #[test]
    fn metrics_are_fields_of_the_status() {
        let json = report(sample()).json();
        for code in Code::ALL {
            for path in code.about().metrics {
                let pointer = format!("/{}", path.replace("[].", "/0/").replace('.', "/"));
                assert!(json.pointer(&pointer).is_some(), "{} is not in {json}", path);
            }
        }
    }
}
