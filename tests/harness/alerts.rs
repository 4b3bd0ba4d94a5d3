//! Evaluates the alerts of deploy/monitoring against the metrics of a running cluster.

use super::{Dev, poll, try_get};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;

/// Maps each health code to the command that its alert recommends.
pub fn known() -> BTreeMap<String, String> {
    let text =
        fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/deploy/monitoring/alerts.yaml")).unwrap();
    let alert = |rule: &str| {
        let code = rule.split("(farshore_health{code=\\\"").nth(1)?.split("\\\"").next()?;
        let command = rule.split(" Run: ").nth(1)?.split('"').next()?;
        Some((code.to_owned(), command.to_owned()))
    };
    text.split("- alert: ").filter_map(alert).collect()
}

/// The codes whose alerts would fire. As in the rules, any node can raise a code, but a leader
/// overrules `NO_QUORUM`.
pub fn firing(dev: &Dev) -> BTreeSet<String> {
    let mut codes = BTreeSet::new();
    let mut has_quorum = false;
    for node in dev.nodes() {
        let addr = node["http"].as_str().unwrap();
        let Ok((_, metrics)) = try_get(addr, "GET /metrics") else { continue };
        has_quorum |= metrics.contains("\nfarshore_raft_leader 1\n")
            && metrics.contains("code=\"NO_QUORUM\",severity=\"error\"} 0\n");
        for line in metrics.lines() {
            let Some(rest) = line.strip_prefix("farshore_health{code=\"") else { continue };
            let code = rest.split('"').next().unwrap();
            let value = rest.rsplit(' ').next().unwrap();
            if value.parse::<f64>().unwrap() > 0.0 {
                codes.insert(code.to_owned());
            }
        }
    }
    if has_quorum {
        codes.remove("NO_QUORUM");
    }
    codes
}

/// Waits until the alerts for these codes fire.
pub fn fire(dev: &Dev, codes: &[&str]) {
    let known = known();
    for code in codes {
        assert!(known.contains_key(*code), "{code} has no alert");
        poll(|| {
            let all = firing(dev);
            all.contains(*code).then_some(()).ok_or(format!("no {code} in {all:?}"))
        });
    }
}

/// Waits until no alert fires.
pub fn end(dev: &Dev) {
    poll(|| firing(dev).first().map_or(Ok(()), |code| Err(format!("{code} still fires"))));
}
