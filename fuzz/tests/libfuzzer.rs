//! Runs one target under libFuzzer, which parses the arguments. `fuzz/run` calls this.
//! `FARSHORE_FUZZ` selects the target at compile time: libFuzzer scans all coverage counters for
//! each input, so linking other targets would slow it down.
//!
//! With `FARSHORE_FUZZ_HOME` set, the seeds are written to `corpus/` in that directory, and the run
//! continues after a panic, so that one bug does not hide others. `findings/` keeps the shortest
//! input for each panic location.
#![no_main]
#![expect(clippy::disallowed_methods, reason = "a tool that writes files of its own")]

use farshore_fuzz::mutate::{Draw, NUMBERS, reshaped, sweep};
use farshore_fuzz::{TARGETS, Target, cluster, named};
use libfuzzer_sys::{Corpus, fuzz_mutator, fuzz_target, fuzzer_mutate};
use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

const NAME: &str = env!("FARSHORE_FUZZ");
const TARGET: Target = named(TARGETS, NAME).expect("FARSHORE_FUZZ names no target");
const IS_CLUSTER: bool = named(&[cluster::TARGETS], NAME).is_some();

static HOME: LazyLock<Option<PathBuf>> =
    LazyLock::new(|| std::env::var_os("FARSHORE_FUZZ_HOME").map(Into::into));

thread_local! {
    /// The location and message of the first panic on the current input.
    static PANIC: RefCell<Option<(String, String)>> = const { RefCell::new(None) };
}

fn prepare() {
    let Some(home) = &*HOME else { return };
    std::panic::set_hook(Box::new(|panic| {
        let place = panic.location().map(|at| format!("{}-{}", at.file().replace('/', "-"), at.line()));
        PANIC.with_borrow_mut(|first| {
            first.get_or_insert((place.unwrap_or_default(), panic.to_string()));
        });
    }));
    let seeds = (TARGET.seeds)();
    for (number, seed) in seeds.iter().enumerate() {
        write(&home.join(format!("corpus/seed-{number}")), seed);
    }
    if !IS_CLUSTER {
        for number in NUMBERS {
            sweep(&seeds, number, |bytes| _ = feed(bytes));
        }
    }
}

fn feed(bytes: &[u8]) -> Corpus {
    // Without `FARSHORE_FUZZ_HOME`, libFuzzer's own hook aborts the process.
    let _ = std::panic::catch_unwind(|| TARGET.feed(bytes));
    let (Some(home), Some((place, text))) = (&*HOME, PANIC.take()) else { return Corpus::Keep };
    let file = home.join(format!("findings/panic-{place}"));
    if !file.metadata().is_ok_and(|known| known.len() <= bytes.len() as u64) {
        eprintln!("{text}");
        write(&file, bytes);
    }
    Corpus::Reject
}

fn write(file: &Path, bytes: &[u8]) {
    if let Err(error) = std::fs::write(file, bytes) {
        eprintln!("write {}: {error}", file.display());
        std::process::exit(2);
    }
}

fuzz_target!(init: prepare(), |bytes: &[u8]| -> Corpus { feed(bytes) });

fuzz_mutator!(|data: &mut [u8], size: usize, max_size: usize, seed: u32| {
    let mut draw = Draw(seed.into());
    let new = if IS_CLUSTER {
        cluster::retold(&data[..size], &mut draw)
    } else if seed.is_multiple_of(2) {
        return fuzzer_mutate(data, size, max_size);
    } else {
        reshaped(&data[..size], &mut draw)
    };
    let len = new.len().min(max_size);
    data[..len].copy_from_slice(&new[..len]);
    len
});
