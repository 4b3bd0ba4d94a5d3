//! Seeded models of a user's life. In the exact one, `story` draws what happens, `oracle` says what must come
//! back, and either the library's planner or the real command has to agree. `departures` draws far more
//! accidents, and checks only how long the files that have left can be restored.
#![expect(clippy::disallowed_methods, reason = "tests use the real machine")]

mod command;
mod departures;
mod oracle;
mod planner;
mod story;
#[path = "../harness/terms.rs"]
mod terms;
mod world;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;
use world::Product;

/// `FARSHORE_LIFE_START` and `FARSHORE_LIFE_SEEDS` choose other seeds.
fn for_each_seed(seeds: u64, play: impl Fn(u64) + Sync) {
    let setting = |name, default| std::env::var(name).map_or(default, |text: String| text.parse().unwrap());
    let start = setting("FARSHORE_LIFE_START", 0);
    let seeds = Mutex::new(start..start + setting("FARSHORE_LIFE_SEEDS", seeds));
    let failed = Mutex::new(Vec::new());
    let work = || {
        for seed in std::iter::from_fn(|| seeds.lock().unwrap().next()) {
            if catch_unwind(AssertUnwindSafe(|| play(seed))).is_err() {
                failed.lock().unwrap().push(seed);
            }
        }
    };
    std::thread::scope(|scope| (0..3).for_each(|_| _ = scope.spawn(work)));
    assert_eq!(*failed.lock().unwrap(), [0; 0], "these seeds have failed; run one alone to read its story");
}

fn live<P: Product>(seeds: u64, steps: usize, product: impl Fn() -> P + Sync) {
    for_each_seed(seeds, |seed| {
        let mut life = story::Life::new(seed, product());
        let lived = catch_unwind(AssertUnwindSafe(|| life.run(steps)));
        if lived.is_err() || !P::IS_SIMULATED {
            println!("seed {seed}:\n  {}", life.log.join("\n  "));
        }
        lived.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    });
}

#[test]
fn the_planner_gives_back_the_last_state() {
    live(2_000, 16, planner::Planner::new);
}

#[test]
#[ignore = "takes minutes, and must run under `unshare --map-root-user --mount`"]
fn ci_long_the_command_gives_back_the_last_state() {
    live(50, 10, command::Machine::new);
}
