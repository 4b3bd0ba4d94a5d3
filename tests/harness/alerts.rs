//! Evaluates the alerts of deploy/monitoring against the metrics of a running cluster.

use super::{Dev, try_get};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::time::{Duration, Instant};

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
    let (mut codes, mut has_quorum) = (BTreeSet::new(), false);
    for node in dev.nodes() {
        let addr = node["http"].as_str().unwrap();
        let Ok((_, metrics)) = try_get(addr, "GET /metrics") else { continue };
        has_quorum |= metrics.contains("\nfarshore_raft_leader 1\n")
            && metrics.contains("code=\"NO_QUORUM\",severity=\"error\"} 0\n");
        for line in metrics.lines() {
            let Some(rest) = line.strip_prefix("farshore_health{code=\"") else { continue };
            let (code, value) = (rest.split('"').next().unwrap(), rest.rsplit(' ').next().unwrap());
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
        let deadline = Instant::now() + Duration::from_secs(90);
        while !firing(dev).contains(*code) {
            assert!(Instant::now() < deadline, "no {code} in {:?}: {}", firing(dev), dev.status());
            std::thread::sleep(Duration::from_millis(100));
        }
    }
}

/// Waits until no alert fires, except `NODE_FLAPPING`, which lasts ten minutes.
pub fn end(dev: &Dev) {
    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        let mut left = firing(dev);
        left.remove("NODE_FLAPPING");
        if left.is_empty() {
            return;
        }
        assert!(Instant::now() < deadline, "still firing: {left:?}");
        std::thread::sleep(Duration::from_millis(100));
    }
}
