//! The production compute pool.

use crate::host::{Compute, Job};
use crate::limits::JOBS_WAITING_MAX;
use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex, MutexGuard};

/// Tokio's blocking pool, limited to one job per CPU, with a separate limit for disk-bound jobs.
pub struct Processors {
    busy: Arc<Queue>,
    waiting: Arc<Queue>,
}

impl Processors {
    /// Creates a pool with one slot per CPU.
    pub fn new() -> Self {
        let width = std::thread::available_parallelism().map_or(2, usize::from);
        let [busy, waiting] =
            [width, JOBS_WAITING_MAX].map(|width| Arc::new(Queue { width, state: Mutex::default() }));
        Processors { busy, waiting }
    }
}

impl Default for Processors {
    fn default() -> Self {
        Self::new()
    }
}

impl Compute for Processors {
    fn submit(&self, job: Job) {
        self.busy.push(job);
    }
    fn submit_waiting(&self, job: Job) {
        self.waiting.push(job);
    }
    fn width(&self) -> usize {
        self.busy.width
    }
}

/// Jobs and the threads that run them. A thread takes the next job without being woken for it.
struct Queue {
    width: usize,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    jobs: VecDeque<Job>,
    workers: usize,
}

impl Queue {
    fn push(self: &Arc<Self>, job: Job) {
        let mut state = self.state();
        state.jobs.push_back(job);
        if state.workers < self.width {
            state.workers += 1;
            drop(state);
            let worker = Worker { queue: self.clone(), started: false };
            tokio::task::spawn_blocking(move || worker.run());
        }
    }

    /// The next job. If there is none, the worker stops counting under the same lock.
    fn pop(&self) -> Option<Job> {
        let mut state = self.state();
        let job = state.jobs.pop_front();
        state.workers -= usize::from(job.is_none());
        job
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("lock poisoned")
    }
}

struct Worker {
    queue: Arc<Queue>,
    started: bool,
}

impl Worker {
    fn run(mut self) {
        self.started = true;
        while let Some(job) = self.queue.pop() {
            // A panic in the job drops its reply channel, which the caller notices.
            let _ = catch_unwind(AssertUnwindSafe(job));
        }
    }
}

impl Drop for Worker {
    /// A runtime that shuts down drops a worker without starting it.
    fn drop(&mut self) {
        if !self.started {
            self.queue.state().workers -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::HANG_LIMIT;
    use tokio::time::timeout;

    /// Disk-bound lookups must not delay votes, heartbeats or other jobs.
    #[tokio::test]
    async fn disk_bound_jobs_take_no_cpu_slot() {
        let on = Processors::new();
        let disk = Arc::new(tokio::sync::Mutex::new(()));
        let busy = disk.lock().await;
        for _ in 0..=on.width() {
            let disk = disk.clone();
            on.submit_waiting(Box::new(move || drop(disk.blocking_lock())));
        }
        let computed = timeout(HANG_LIMIT, crate::host::compute(&on, || 7)).await;
        drop(busy);
        assert_eq!(computed.unwrap(), 7);
    }

    #[tokio::test]
    async fn a_panic_costs_no_slot() {
        let on = Processors::new();
        (0..=on.width()).for_each(|_| on.submit(Box::new(|| std::panic::resume_unwind(Box::new(())))));
        assert_eq!(timeout(HANG_LIMIT, crate::host::compute(&on, || 7)).await.unwrap(), 7);
    }
}
