//! The bounded, deterministic fuzz run: every target with its seeds, mutations of them, and the
//! inputs of all past findings.

use super::mutate::{Draw, damaged, reshaped, sweep};
use super::sample::fixtures;
use super::{TARGETS, Target, client, cluster, command, model, named, node, snapshot, store, wire};
use farshore_core::id::hex;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

/// The number of inputs for a target that takes microseconds.
const MANY: usize = 4_000;
/// The number of inputs for a target that takes milliseconds.
const FEW: usize = 200;

fn run(targets: &[Target], inputs: usize) {
    for target in targets {
        let seeds = (target.seeds)();
        assert!(!seeds.is_empty(), "{} has no seeds", target.name);
        seeds.iter().for_each(|seed| feed(target, seed));
        sweep(&seeds, u64::MAX, |input| feed(target, input));
        let mut draw = Draw(1);
        for seed in seeds.iter().cycle().take(inputs / 2) {
            feed(target, &damaged(&seeds, &mut draw));
            feed(target, &reshaped(seed, &mut draw));
        }
    }
}

fn feed(target: &Target, input: &[u8]) {
    if let Err(panic) = catch_unwind(AssertUnwindSafe(|| target.feed(input))) {
        eprintln!("{} failed on input {}", target.name, hex(input));
        resume_unwind(panic);
    }
}

#[test]
fn model_targets_pass() {
    run(model::TARGETS, MANY);
}

#[test]
fn wire_targets_pass() {
    run(wire::TARGETS, MANY);
}

#[test]
#[ignore = "slow"]
fn node_targets_pass() {
    run(node::TARGETS, MANY);
    run(store::TARGETS, FEW);
}

#[test]
#[ignore = "slow"]
fn client_targets_pass() {
    run(client::TARGETS, MANY);
    run(snapshot::TARGETS, FEW);
}

#[test]
fn command_targets_pass() {
    run(command::TARGETS, FEW);
}

/// Runs only the seeds: each input starts a cluster, and the seeds already tamper with messages.
#[test]
#[ignore = "starts a cluster for each seed: .ci/long slow"]
fn ci_long_cluster_targets_pass() {
    for target in cluster::TARGETS {
        (target.seeds)().iter().for_each(|seed| feed(target, seed));
    }
}

#[test]
fn past_findings_stay_fixed() {
    for (title, input) in fixtures(include_str!("../findings.txt")) {
        eprintln!("{title}");
        feed(&named(TARGETS, title.split_once(':').unwrap().0).unwrap(), &input);
    }
}
