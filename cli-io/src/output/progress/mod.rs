//! Progress of long work: a live line on a terminal, status lines with `--json`, nothing in a pipe.

mod activity;
mod bar;
pub mod lines;
mod meter;
mod status;
mod waits;

pub use activity::show_activity;
pub use meter::{Meter, Work};
pub use waits::show_waits;

use crate::args::Global;
use crate::output::terminal::warn;
use bar::new_bar;
use farshore_client::progress::{Event, Progress};
use indicatif::{ProgressBar, ProgressStyle};

/// Prints notices as warnings and ignores other events, for commands whose output is data.
pub struct Notices(pub Global);

impl Progress for Notices {
    fn event(&self, event: Event<'_>) {
        if let Event::Notice { text } = event
            && !self.0.quiet
        {
            warn(&self.0, text);
        }
    }
}

/// A live line of text on a terminal.
pub struct Line(ProgressBar);

impl Line {
    pub fn new(global: &Global) -> Self {
        let style = ProgressStyle::with_template("[{elapsed}] {wide_msg}")
            .expect("the template is a constant that parses");
        Line(new_bar(global, style, None).with_finish(indicatif::ProgressFinish::AndClear))
    }

    pub fn show(&self, text: String) {
        self.0.set_message(text);
    }
}

/// A live `N of M` line on a terminal.
pub struct Counter(ProgressBar);

impl Counter {
    /// Creates a counter. `what` is the plural noun that follows the numbers.
    pub fn new(global: &Global, what: &'static str) -> Self {
        let style = ProgressStyle::with_template("{pos} of {len} {msg}");
        let bar = new_bar(global, style.expect("the template is a constant that parses"), None);
        bar.set_message(what);
        Counter(bar)
    }

    /// Updates the numbers.
    pub fn show(&self, done: u64, total: u64) {
        self.0.set_length(total);
        self.0.set_position(done);
    }

    /// Clears the line.
    pub fn finish(&self) {
        self.0.finish_and_clear();
    }
}
