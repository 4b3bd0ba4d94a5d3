//! Decides whether a progress bar is drawn, and keeps other lines from being drawn over.

use crate::args::Global;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle, WeakProgressBar};
use std::io::IsTerminal;
use std::sync::Mutex;
use std::time::Duration;

/// The bars that are drawn, and whether each is redrawn by itself.
static BARS: Mutex<Vec<(WeakProgressBar, bool)>> = Mutex::new(Vec::new());

/// Whether progress is redrawn in place.
pub(crate) fn is_live(global: &Global) -> bool {
    std::io::stderr().is_terminal() && !global.json && !global.quiet
}

/// Creates a bar on standard error, which is hidden unless progress is live. It is redrawn at each `tick`.
pub(crate) fn new_bar(global: &Global, style: ProgressStyle, tick: Option<Duration>) -> ProgressBar {
    if !is_live(global) {
        return ProgressBar::with_draw_target(Some(0), ProgressDrawTarget::hidden()).with_style(style);
    }
    let bar = ProgressBar::with_draw_target(Some(0), ProgressDrawTarget::stderr()).with_style(style);
    tick.inspect(|tick| bar.enable_steady_tick(*tick));
    BARS.lock().expect("lock poisoned").push((bar.downgrade(), tick.is_some()));
    bar
}

fn unfinished() -> Vec<(ProgressBar, bool)> {
    let mut bars = BARS.lock().expect("lock poisoned");
    bars.retain(|(bar, _)| bar.upgrade().is_some_and(|bar| !bar.is_finished()));
    bars.iter().filter_map(|(bar, ticks)| Some((bar.upgrade()?, *ticks))).collect()
}

/// Whether a bar shows that the command is alive.
pub(crate) fn is_ticking() -> bool {
    unfinished().iter().any(|(_, ticks)| *ticks)
}

/// Hides the newest bar while `print` runs.
pub(crate) fn suspend(print: &dyn Fn()) {
    match unfinished().last() {
        Some((bar, _)) => bar.suspend(print),
        None => print(),
    }
}
