//! The same seed gives the same events in any process, and different seeds give different events.

use std::process::Command;

/// Runs a seed in a new process and returns the hash of its events.
fn hash(seed: u64) -> String {
    let output = Command::new(env!("CARGO_BIN_EXE_farshore-sim"))
        .args(["run", "--profile", "day", "--json", "--seed", &seed.to_string()])
        .output()
        .unwrap();
    let output_text = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.success(), "seed {seed}: {output_text}");
    let line: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(line["seed"], seed);
    line["hash"].as_str().unwrap().to_owned()
}

#[test]
fn the_same_seed_gives_the_same_events_in_two_processes_and_another_seed_others() {
    let first = hash(11);
    assert_eq!(first, hash(11));
    assert_ne!(first, hash(12));
}
