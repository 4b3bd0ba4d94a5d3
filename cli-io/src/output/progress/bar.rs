//! Decides whether a progress bar is drawn.

use crate::args::Global;
use indicatif::{ProgressBar, ProgressDrawTarget};
use std::io::IsTerminal;

/// Whether progress is redrawn in place.
pub fn is_live(global: &Global) -> bool {
    std::io::stderr().is_terminal() && !global.json && !global.quiet
}

/// Creates a bar on standard error, which is hidden unless progress is live.
pub fn new_bar(global: &Global) -> ProgressBar {
    let show = is_live(global);
    let target = if show { ProgressDrawTarget::stderr() } else { ProgressDrawTarget::hidden() };
    ProgressBar::with_draw_target(Some(0), target)
}
