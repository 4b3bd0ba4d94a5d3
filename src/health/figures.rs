//! The current values of the status fields that a health code is derived from.

use super::codes::Code;
use super::report::Report;
use farshore_client::api::NodeStatus;
use farshore_core::topology::NodeState;
use serde_json::Value;

impl Code {
    /// The values of the code's `metrics`, by path. Fields of nodes are listed for the nodes that
    /// the code concerns, as `nodes[NAME].field`.
    pub fn numbers(self, report: &Report) -> Vec<(String, Value)> {
        let json = report.json();
        let mut numbers = Vec::new();
        for &path in self.about().metrics {
            let Some(field) = path.strip_prefix("nodes[].") else {
                numbers.push((path.to_owned(), cluster_value(&json, path)));
                continue;
            };
            let nodes = report.status().nodes.iter().zip(elements(&json["nodes"]));
            for (node, fields) in nodes.filter(|(node, _)| self.concerns(node)) {
                numbers.push((format!("nodes[{}].{field}", node.node.name), fields[field].clone()));
            }
        }
        numbers
    }

    fn concerns(self, node: &NodeStatus) -> bool {
        let state = node.node.state;
        match self {
            Code::NoQuorum => node.voter,
            Code::NodeDown => matches!(state, NodeState::Suspect | NodeState::Down),
            Code::NodeLost => state == NodeState::Lost,
            _ => state != NodeState::Retired,
        }
    }
}

/// The value at a path of the status. Lists of problems are summarized by their length.
fn cluster_value(status: &Value, path: &str) -> Value {
    let migrations = elements(&status["migrations"]);
    let value = path.split('.').fold(status, |value, key| &value[key]);
    match path {
        "repair.liars" | "jobs.late" | "jobs.failed" | "jobs.incomplete" => elements(value).count().into(),
        "migrations[].cold" => migrations.filter(|migration| migration["cold"] == true).count().into(),
        "migrations[].shards_left" => migrations.map(|migration| migration["shards_left"].clone()).collect(),
        _ => value.clone(),
    }
}

fn elements(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::report::{report, sample};

    #[test]
    fn metrics_are_fields_of_the_status() {
        let json = report(sample()).json();
        for code in Code::ALL {
            for path in code.about().metrics {
                let pointer = format!("/{}", path.replace("[].", "/0/").replace('.', "/"));
                assert!(json.pointer(&pointer).is_some(), "{path} is not in {json}");
            }
        }
    }

    #[test]
    fn lists_are_summarized_and_nodes_are_selected() {
        let report = report(sample());
        let numbers = |code: Code| {
            let numbers = code.numbers(&report).into_iter().map(|(path, value)| format!("{path}={value}"));
            numbers.collect::<Vec<_>>().join(" ")
        };
        assert_eq!(numbers(Code::RpoMissed), "jobs.late=1");
        assert_eq!(numbers(Code::WritesFrozen), "migrations[].cold=1 migrations[].shards_left=[4]");
        assert_eq!(numbers(Code::NodeLost), r#"nodes[n3].state="lost" nodes[n3].shards=2"#);
    }
}
