//! The bounded run: every target with its seeds and damaged ones, the same each time, and all that a search has ever found.

use super::mutate::{Draw, damaged, reshaped, sweep};
use super::sample::fixtures;
use super::{TARGETS, Target, client, cluster, command, model, named, node, snapshot, store, wire};
use farshore_core::id::hex;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

/// Inputs for a target that takes microseconds.
const MANY: usize = 4_000;
/// For one that takes milliseconds.
const FEW: usize = 200;

fn run(targets: &[Target], inputs: usize) {
    for target in targets {
        let seeds = (target.seeds)();
        assert!(!seeds.is_empty(), "{} has nothing to begin with", target.name);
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
        eprintln!("{} was fed {}", target.name, hex(input));
        resume_unwind(panic);
    }
}

#[test]
fn the_data_model_keeps_its_promises() {
    run(model::TARGETS, MANY);
}

#[test]
fn the_wire_keeps_its_promises() {
    run(wire::TARGETS, MANY);
}

#[test]
fn a_node_keeps_its_promises() {
    run(node::TARGETS, MANY);
    run(store::TARGETS, FEW);
}

#[test]
fn a_client_keeps_its_promises() {
    run(client::TARGETS, MANY);
    run(snapshot::TARGETS, FEW);
}

#[test]
fn the_command_keeps_its_promises() {
    run(command::TARGETS, FEW);
}

/// Each input starts a cluster, and the seeds are lies already.
#[test]
#[ignore = "starts a cluster for each seed: .ci/long slow"]
fn a_cluster_keeps_its_promises() {
    for target in cluster::TARGETS {
        (target.seeds)().iter().for_each(|seed| feed(target, seed));
    }
}

#[test]
fn what_was_found_stays_mended() {
    for (title, input) in fixtures(include_str!("../findings.txt")) {
        eprintln!("{title}");
        feed(&named(TARGETS, title.split_once(':').unwrap().0).unwrap(), &input);
    }
}
