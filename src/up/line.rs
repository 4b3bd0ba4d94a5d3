//! The cluster's use of this machine's line.

use super::state::State;
use crate::args::Global;
use crate::exit::Exit;
use farshore_client::fetch::RateLimiter;
use farshore_client::local::utc_offset_min;
use farshore_core::host::real::SystemClock;
use farshore_core::transfer::{Direction, Scheduler};
use std::sync::Arc;

/// Takes the limits that this command was given.
pub fn save_limits(state: &mut State, global: &Global) {
    for (saved, given) in
        [(&mut state.limit_upload, &global.limit_upload), (&mut state.limit_download, &global.limit_download)]
    {
        if let Some(given) = given {
            *saved = ("off".parse().as_ref() != Ok(given)).then(|| given.to_string());
        }
    }
}

/// Applies the saved limits to this process. If half of the stores are directories, a command goes on with those
/// instead of waiting for the line.
pub fn configure(state: &State) -> Result<(), Exit> {
    let scheduler = Scheduler::of_process();
    for (direction, saved) in [(Direction::Up, &state.limit_upload), (Direction::Down, &state.limit_download)]
    {
        if let Some(saved) = saved {
            let limiter = RateLimiter::new(
                saved.parse().map_err(Exit::failure)?,
                Arc::new(SystemClock),
                utc_offset_min,
            );
            scheduler.set_limit(direction, Box::new(move || limiter.rate()));
        }
    }
    if 2 * state.staying().filter(|member| member.store.is_directory()).count() < state.staying().count() {
        scheduler.outlast_outages();
    }
    Ok(())
}

/// Names the saved limits, which would otherwise slow a restore without a word of why.
pub fn describe(state: &State) -> Option<String> {
    let flags = [("upload", &state.limit_upload), ("download", &state.limit_download)];
    let flags =
        flags.into_iter().filter_map(|(name, saved)| Some(format!("--limit-{name} {}", saved.as_ref()?)));
    flags
        .reduce(|up, down| format!("{up} {down}"))
        .map(|flags| format!("Saved for the remote stores: {flags}"))
}
