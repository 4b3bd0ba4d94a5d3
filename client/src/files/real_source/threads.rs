//! Chooses the threads for a source's calls. Local calls are work for a processor. Those to a file
//! server or a cold disk mostly wait, so many more of them must run at once.

use farshore_core::host::{Compute, Job};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Looking at a cached entry takes a few microseconds.
const SLOW_ENTRY: Duration = Duration::from_micros(100);

pub(super) struct Threads {
    compute: Arc<dyn Compute>,
    is_slow: AtomicBool,
}

impl Threads {
    pub fn new(compute: Arc<dyn Compute>) -> Self {
        Threads { compute, is_slow: AtomicBool::new(false) }
    }

    /// Whether the latest calls had to wait.
    pub(crate) fn is_slow(&self) -> bool {
        self.is_slow.load(Ordering::Relaxed)
    }

    /// Runs calls that return the number of entries they have looked at, and notes how fast they were.
    pub(crate) fn timed<T>(&self, calls: impl FnOnce() -> (T, usize)) -> T {
        let began = Instant::now();
        let (result, entries) = calls();
        self.is_slow.store(began.elapsed() > SLOW_ENTRY * entries as u32, Ordering::Relaxed);
        result
    }
}

impl Compute for Threads {
    fn submit(&self, job: Job) {
        if self.is_slow() { self.compute.submit_waiting(job) } else { self.compute.submit(job) }
    }
    fn width(&self) -> usize {
        self.compute.width()
    }
}
