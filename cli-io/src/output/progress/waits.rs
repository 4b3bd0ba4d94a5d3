//! Says what a command waits for, so that it is never silent for long.

use super::bar;
use crate::args::Global;
use crate::output::terminal::warn;
use farshore_core::units::clock;
use farshore_core::waits;
use std::collections::BTreeSet;
use std::io::IsTerminal;
use std::time::Duration;

/// A wait is reported from this many seconds on.
const LONG_SECS: u64 = 10;
/// The seconds between two lines on a terminal, and in a log.
const EVERY_SECS: (u64, u64) = (12, 45);
/// Further stores or nodes are only counted.
const NAMED_MAX: usize = 4;

/// Starts reporting. It has its own thread, because a hung disk may block the others.
pub fn show_waits(global: &Global) {
    if global.quiet && !global.json {
        return;
    }
    waits::enable();
    let global = global.clone();
    let mut reporter = Reporter::new(std::io::stderr().is_terminal());
    let thread = std::thread::Builder::new().name("waits".into()).spawn(move || {
        loop {
            std::thread::sleep(Duration::from_secs(1));
            if let Some(line) = reporter.tick(waits::longest(), bar::is_ticking()) {
                bar::suspend(&|| warn(&global, &line));
            }
        }
    });
    // Without the thread, the command only says less. Detaching a thread can crash glibc 2.36.
    std::mem::forget(thread);
}

struct Reporter {
    every_secs: u64,
    /// Since the last line, or the start.
    silent_secs: u64,
    named: BTreeSet<String>,
}

impl Reporter {
    fn new(is_terminal: bool) -> Self {
        let every_secs = if is_terminal { EVERY_SECS.0 } else { EVERY_SECS.1 };
        Reporter { every_secs, silent_secs: 0, named: BTreeSet::new() }
    }

    /// The line that is due after one more second. Beside a progress bar that ticks, only news are.
    fn tick(&mut self, longest: Option<(Duration, BTreeSet<String>)>, has_bar: bool) -> Option<String> {
        self.silent_secs += 1;
        let (waited, names) = longest?;
        let is_due = waited.as_secs() >= LONG_SECS && self.silent_secs >= self.every_secs;
        if !is_due || (has_bar && names.is_subset(&self.named)) {
            return None;
        }
        let mut list = Vec::from_iter(names.iter().take(NAMED_MAX).cloned());
        list.extend((names.len() > NAMED_MAX).then(|| format!("{} more", names.len() - NAMED_MAX)));
        self.silent_secs = 0;
        self.named.extend(names);
        Some(format!("waiting for {} ({})", list.join(", "), clock(waited.as_secs())))
    }
}

#[test]
fn a_long_wait_is_reported_often_on_a_terminal_and_once_beside_a_bar() {
    let seconds_of_lines = |is_terminal, has_bar| {
        let mut reporter = Reporter::new(is_terminal);
        let wait = |second| Some((Duration::from_secs(second), ["cloud/x".into()].into()));
        Vec::from_iter((1..=100).filter(|second| reporter.tick(wait(*second), has_bar).is_some()))
    };
    assert_eq!(seconds_of_lines(true, false), [12, 24, 36, 48, 60, 72, 84, 96]);
    assert_eq!(seconds_of_lines(true, true), [12]);
    assert_eq!(seconds_of_lines(false, false), [45, 90]);
}
