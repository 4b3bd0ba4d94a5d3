//! Tests the `farshore-sim` command: ordered batches, determinism checks, plan replay, timelines
//! and error reporting.

#![expect(clippy::disallowed_methods, reason = "reads what the program wrote")]

use farshore_sim::plan::{Fault, Profile, Step, What, Work, draw::draw};
use serde_json::Value;
use std::path::PathBuf;
use std::process::{Command, Output};

fn sim(args: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_farshore-sim")).args(args).output().unwrap()
}

/// Runs the scripted `day` scenario.
fn run(args: &[&str]) -> Output {
    sim(&[&["run", "--profile", "day"], args].concat())
}

fn lines(output: &Output) -> Vec<Value> {
    let text = String::from_utf8_lossy(&output.stdout);
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

fn scratch(name: &str) -> PathBuf {
    std::env::temp_dir().join(format!("farshore-sim-test-{}-{name}", std::process::id()))
}

#[test]
#[ignore = "slow"]
fn a_batch_is_reported_in_order_with_a_summary() {
    let output = run(&["--seeds", "3", "--start", "5", "--jobs", "3", "--json"]);
    assert!(output.status.success(), "{output:?}");
    let lines = lines(&output);
    let seeds: Vec<_> = lines.iter().filter_map(|line| line["seed"].as_u64()).collect();
    assert_eq!(seeds, [5, 6, 7]);
    assert_ne!(lines[0]["hash"], lines[1]["hash"]);
    let summary = lines.last().unwrap();
    assert_eq!((&summary["message_type"], &summary["seeds"]), (&"summary".into(), &3.into()));
    let events: u64 = lines.iter().take(3).map(|line| line["events"].as_u64().unwrap()).sum();
    assert_eq!(summary["events"], events);
}

#[test]
#[ignore = "slow"]
fn the_first_event_that_differs_between_two_processes_is_named() {
    let twice = ["--seed", "3", "--twice"];
    assert!(run(&twice).status.success());
    let output = run(&[&twice[..], &["--inject-nondeterminism", "2000", "--json"]].concat());
    assert!(!output.status.success());
    let report = &lines(&output)[0];
    assert_eq!(report["invariant"], "deterministic");
    let output_text = report["violation"].as_str().unwrap();
    assert!(output_text.contains("from event 2") && output_text.contains("disturbed by"), "{output_text}");
    assert!(report["recent"].as_array().unwrap().len() > 5, "events before it are shown");
    assert_eq!(report["replay"], "farshore-sim run --profile day --seed 3 --twice");
}

#[test]
fn a_run_that_takes_too_long_fails_and_no_further_one_begins() {
    let output =
        run(&["--seeds", "50", "--jobs", "1", "--limit", "0", "--stop-after-failures", "2", "--json"]);
    assert!(!output.status.success());
    let lines = lines(&output);
    assert_eq!(lines[0]["violation"], "process: no result after 0 s");
    assert!(lines.len() < 10, "{} lines", lines.len());
}

#[test]
fn a_replay_has_the_same_hash_and_its_timeline_loads() {
    let plan = scratch("plan");
    let timeline = scratch("picture");
    let plan_path = plan.to_str().unwrap();
    let timeline_path = timeline.to_str().unwrap();
    let first = lines(&run(&["--seed", "4", "--json", "--plan-out", plan_path])).remove(0);
    let again = sim(&["replay", plan_path, "--json", "--timeline", timeline_path]);
    assert_eq!(lines(&again)[0]["hash"], first["hash"], "recording a timeline does not change the run");
    let loaded: Value = serde_json::from_reader(std::fs::File::open(&timeline).unwrap()).unwrap();
    let events = loaded["traceEvents"].as_array().unwrap();
    for phase in ["M", "X", "C"] {
        assert!(events.iter().any(|event| event["ph"] == phase), "{phase} is there");
    }
    let _ = (std::fs::remove_file(plan), std::fs::remove_file(timeline));
}

/// A leader that accepts no connections must step down, or no client can write.
#[test]
#[ignore = "slow"]
fn backups_succeed_deterministically_when_the_leaders_port_is_closed() {
    let mut plan = draw(1, Profile::Storm);
    plan.steps.retain(|step| matches!(step.what, What::Work { work, .. } if work.backs_up()));
    // Use enough nodes for backups to succeed without any one of them.
    plan.layout.regions = vec![2; 3];
    (plan.knobs.policies, plan.knobs.pack_bytes) = (vec!["1 region".into()], vec![64 << 10]);
    plan.knobs.capacity_kib = None;
    // The run fails if the unreachable node stays leader for this long.
    let leader = What::Fault(Fault::PortClosed { node: None, silent: true, for_ms: 60_000 });
    let last = What::Work { client: 0, work: Work::Full };
    plan.steps.extend([(0, leader), (65_000, last)].map(|(at_ms, what)| Step { at_ms, what }));
    plan.steps.sort_by_key(|step| step.at_ms);
    let path = scratch("ports");
    std::fs::write(&path, plan.to_json()).unwrap();
    let output = sim(&["replay", path.to_str().unwrap(), "--twice", "--json"]);
    let report = &lines(&output)[0];
    assert!(output.status.success(), "{report:#}");
    assert_eq!(report["tallies"]["faults"]["port-closed"], 1);
    std::fs::remove_file(path).unwrap();
}

#[test]
fn an_unreadable_plan_exits_with_2() {
    let output = sim(&["replay", "/nowhere"]);
    assert_eq!(output.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&output.stderr).contains("/nowhere"));
}
