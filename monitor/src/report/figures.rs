//! The current values of the status fields that a health code is derived from.

use super::json;
use farshore_client::api::NodeStatus;
use farshore_core::topology::NodeState;
use farshore_sdk::health::Code;
use farshore_sdk::health::report::Report;
use serde_json::Value;

/// The values of the code's `metrics`, by path. Fields of nodes are listed for the nodes that
/// the code concerns, as `nodes[NAME].field`.
pub fn numbers(code: Code, report: &Report) -> Vec<(String, Value)> {
    let json = json::status(report);
    let mut numbers = Vec::new();
    for &path in code.about().metrics {
        let Some(field) = path.strip_prefix("nodes[].") else {
            numbers.push((path.to_owned(), cluster_value(&json, path)));
            continue;
        };
        let nodes = report.status().nodes.iter().zip(elements(&json["nodes"]));
        for (node, fields) in nodes.filter(|(node, _)| concerns(code, node)) {
            numbers.push((format!("nodes[{}].{field}", node.node.name), fields[field].clone()));
        }
    }
    numbers
}

fn concerns(code: Code, node: &NodeStatus) -> bool {
    let state = node.node.state;
    match code {
        Code::NoQuorum => node.voter,
        Code::NodeDown => matches!(state, NodeState::Suspect | NodeState::Down),
        Code::NodeLost => state == NodeState::Lost,
        _ => state != NodeState::Retired,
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
    use farshore_sdk::health::report::{report, sample};

    #[test]
    fn metrics_are_fields_of_the_status() {
        let json = json::status(&report(sample()));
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
            let numbers =
                super::numbers(code, &report).into_iter().map(|(path, value)| format!("{path}={value}"));
            numbers.collect::<Vec<_>>().join(" ")
        };
        assert_eq!(numbers(Code::RpoMissed), "jobs.late=1");
        assert_eq!(numbers(Code::WritesFrozen), "migrations[].cold=1 migrations[].shards_left=[4]");
        assert_eq!(numbers(Code::NodeLost), r#"nodes[n3].state="lost" nodes[n3].shards=2"#);
    }
}
