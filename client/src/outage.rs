//! Lets a backup or a restore wait for the network while no node can be reached. Other calls fail sooner,
//! because they lose little and a person is waiting.

use farshore_core::limits::LINE_OUTAGE_MS;
use farshore_core::transfer::warn_of_outage;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::Instant;

/// While one of these exists, the calls of its connection wait for the network.
#[derive(Clone, Default)]
pub struct OutageGuard(Arc<Mutex<Outages>>);

#[derive(Default)]
struct Outages {
    count: u64,
    /// When the present one was noticed.
    since: Option<Instant>,
}

impl OutageGuard {
    /// How many outages have ended so far.
    pub(crate) fn outlasted(&self) -> u64 {
        self.0.lock().expect("lock poisoned").count
    }

    /// Notes that a call has reached no node since it `began`, and returns whether it keeps trying.
    pub(crate) fn waits(&self, began: Instant) -> bool {
        // The connection itself holds one clone.
        if Arc::strong_count(&self.0) == 1 {
            return false;
        }
        let since = *self.0.lock().expect("lock poisoned").since.get_or_insert_with(|| {
            warn_of_outage();
            began
        });
        since.min(began).elapsed() < Duration::from_millis(LINE_OUTAGE_MS)
    }

    pub(crate) fn note_answer(&self) {
        let mut outages = self.0.lock().expect("lock poisoned");
        outages.count += u64::from(outages.since.take().is_some());
    }
}
