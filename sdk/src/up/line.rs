//! The cluster's use of this machine's line.

use super::state::State;
use crate::error::Error;
use farshore_client::fetch::RateLimiter;
use farshore_client::local::utc_offset_min;
use farshore_core::host::real::SystemClock;
use farshore_core::transfer::{Direction, Scheduler};
use std::sync::Arc;

/// Applies the saved limits to this process. If half of the stores are directories, a command goes on with those
/// instead of waiting for the line.
pub fn configure(state: &State) -> Result<(), Error> {
    let scheduler = Scheduler::of_process();
    for (direction, saved) in [(Direction::Up, &state.limit_upload), (Direction::Down, &state.limit_download)]
    {
        if let Some(saved) = saved {
            let limiter = RateLimiter::new(
                saved.parse().map_err(Error::failure)?,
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
