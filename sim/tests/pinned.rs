//! Replays the pinned scenarios, each of which guards against a bug that the simulator found.

use farshore_sim::plan::pinned::{all, pinned};
use std::path::Path;
use std::process::Command;
use std::sync::Mutex;

#[test]
#[ignore = "slow"]
fn every_pinned_scenario_passes() {
    let names = Mutex::new(Vec::from_iter(all().map(|(name, _)| name)));
    let next = || names.lock().unwrap().pop();
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().unwrap().get() {
            scope.spawn(|| std::iter::from_fn(next).for_each(replay));
        }
    });
}

fn replay(name: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("scenarios/{name}.json"));
    let ran = Command::new(env!("CARGO_BIN_EXE_farshore-sim")).arg("replay").arg(&path).output().unwrap();
    let output_text = String::from_utf8_lossy(&ran.stdout);
    assert!(ran.status.success(), "{name}: {}\n{output_text}", pinned(name).unwrap().story);
}
