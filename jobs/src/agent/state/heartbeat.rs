//! When the timer last called, as Unix milliseconds in a file of the state directory.

use farshore_core::host::{WallClock, real::SystemClock};
use farshore_sdk::files;
use std::path::Path;

pub(crate) const FILE: &str = "called";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Heartbeat {
    /// No timer has called, and none was set up.
    None,
    /// A timer was set up, and has never called.
    Expected,
    At(u64),
}

impl Heartbeat {
    pub(crate) fn read(state: &Path) -> Self {
        match files::read(&state.join(FILE)).ok().and_then(|text| text.trim().parse().ok()) {
            None => Heartbeat::None,
            Some(0) => Heartbeat::Expected,
            Some(ms) => Heartbeat::At(ms),
        }
    }

    pub(crate) fn expect(state: &Path) {
        if Heartbeat::read(state) == Heartbeat::None {
            write(state, 0);
        }
    }

    pub(crate) fn beat(state: &Path) {
        write(state, SystemClock.now_ms());
    }
}

/// Without a sync, which would wake the disk every few minutes. If it fails, the status shows a silent timer.
fn write(state: &Path, ms: u64) {
    let _ = std::fs::write(state.join(FILE), ms.to_string());
}
