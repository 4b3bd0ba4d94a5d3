//! How often a system's timer starts the agent, and the proof that it can.

use crate::agent::check::upcoming;
use crate::agent::config::ConfigFile;
use crate::agent::state::{Heartbeat, Request, is_claimed};
use crate::exit::Exit;
use farshore_core::host::{WallClock, real::SystemClock};
use std::path::Path;
use std::time::Duration;
use tokio::time::{Timeout, sleep, timeout};

/// The interval of the timer, if every scheduled time falls on it. Otherwise it is a minute.
const MINUTES: u64 = 5;
/// How long a started unit may take to run the program. It may first wait for the network.
const PROOF_WAIT: Duration = Duration::from_secs(150);
const PROOF_POLL: Duration = Duration::from_millis(100);

/// In minutes.
pub(crate) fn interval(config: &ConfigFile) -> u64 {
    let plans = config.jobs.iter().flat_map(|job| job.plan().ok().flatten());
    let mut times = plans.flat_map(|plan| upcoming(&plan.calendar, SystemClock.now_ms()));
    if times.all(|ms| ms.is_multiple_of(MINUTES * 60_000)) { MINUTES } else { 1 }
}

/// Resolves once an agent has been started. One that is already at work answers instead.
pub(crate) fn next_call(state: &Path) -> Result<Timeout<impl Future<Output = ()>>, Exit> {
    let before = Heartbeat::read(state);
    if is_claimed(state) {
        Request::reload(state).submit()?;
    }
    let called = async move {
        while Heartbeat::read(state) == before {
            sleep(PROOF_POLL).await;
        }
    };
    Ok(timeout(PROOF_WAIT, called))
}
