//! The live line of a load from the stores, and of a recovery.

use super::bar::{is_live, new_bar};
use crate::args::Global;
use farshore_sdk::activity::on_activity;
use indicatif::{ProgressBar, ProgressStyle};
use std::sync::Mutex;
use std::time::Duration;

const TICK: Duration = Duration::from_millis(500);

/// Shows what the library is doing, on a terminal.
pub fn show_activity(global: &Global) {
    if !is_live(global) {
        return;
    }
    let global = global.clone();
    let shown = Mutex::new(None::<ProgressBar>);
    on_activity(move |text| {
        let mut shown = shown.lock().expect("lock poisoned");
        match text {
            Some(text) => shown.get_or_insert_with(|| new_line(&global, text)).set_message(text.to_owned()),
            None => shown.take().iter().for_each(ProgressBar::finish_and_clear),
        }
    });
}

fn new_line(global: &Global, text: &str) -> ProgressBar {
    let style =
        ProgressStyle::with_template("[{elapsed_precise}] {wide_msg}").expect("the template is valid");
    new_bar(global, style, Some(TICK)).with_message(text.to_owned())
}
