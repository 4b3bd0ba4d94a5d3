//! Limits how many jobs run at once, without letting one that hangs hold up the others, and decides when
//! a run that hangs is ended.

use farshore_core::host::WallClock;
use farshore_core::topology::Name;
use std::cell::RefCell;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const POLL: Duration = Duration::from_millis(200);
/// A run without progress holds up other jobs for this long.
const PATIENCE: Duration = Duration::from_secs(30);
/// A run without progress for this long is reported. Jobs that both have hooks wait for each other until
/// then, since they may use the same mount or file.
pub(super) const STALLED: Duration = Duration::from_secs(3_600);
const STALL_POLL: Duration = Duration::from_secs(1);
/// A stall must be seen this often. After a pause of the whole machine, a run needs a moment to show progress.
const STALL_SIGHTINGS: u32 = 15;

/// The jobs that run or wait to, in the order of their arrival.
#[derive(Default)]
pub(super) struct Turns(RefCell<Vec<Entry>>);

struct Entry {
    job: Name,
    has_hooks: bool,
    /// `None` while it waits.
    progressed: Option<Instant>,
    /// Whether it is in a step that has a time limit of its own.
    is_bounded: bool,
}

/// A job's place. Dropping it makes way for the next job.
pub(super) struct Turn<'a> {
    turns: &'a Turns,
    job: Name,
}

impl Turns {
    /// Waits until fewer than `at_once` jobs hold this one up.
    pub(crate) async fn take(&self, job: &Name, has_hooks: bool, at_once: usize) -> Turn<'_> {
        self.0.borrow_mut().push(Entry { job: job.clone(), has_hooks, progressed: None, is_bounded: false });
        let turn = Turn { turns: self, job: job.clone() };
        if !self.is_next(job, at_once) {
            tracing::info!(%job, "waiting for another job to finish");
        }
        while !self.is_next(job, at_once) {
            sleep(POLL).await;
        }
        turn.progress(false);
        turn
    }

    fn is_next(&self, job: &Name, at_once: usize) -> bool {
        let all = self.0.borrow();
        let may_start = |next: &&Entry| {
            let holds_up = |other: &&Entry| {
                let patience = if next.has_hooks && other.has_hooks { STALLED } else { PATIENCE };
                other.progressed.is_some_and(|at| at.elapsed() < patience)
            };
            next.progressed.is_none() && all.iter().filter(holds_up).count() < at_once
        };
        all.iter().find(may_start).is_some_and(|next| next.job == *job)
    }

    pub(crate) fn running(&self) -> usize {
        self.0.borrow().iter().filter(|entry| entry.progressed.is_some()).count()
    }

    /// For how long a job's run has made no progress, if that is too long.
    pub(crate) fn stalled(&self, job: &Name) -> Option<Duration> {
        let all = self.0.borrow();
        let entry = all.iter().find(|entry| entry.job == *job && !entry.is_bounded)?;
        Some(entry.progressed?.elapsed()).filter(|idle| *idle >= STALLED)
    }
}

impl Turn<'_> {
    /// Records progress. A bounded step has a time limit of its own, and so never counts as stalled.
    pub(crate) fn progress(&self, is_bounded: bool) {
        for entry in self.turns.0.borrow_mut().iter_mut().filter(|entry| entry.job == self.job) {
            (entry.progressed, entry.is_bounded) = (Some(Instant::now()), is_bounded);
        }
    }

    /// Resolves once the run has made no progress for `patience`, and its job has become due meanwhile. `is_due`
    /// gets the time of the last progress and the present one. Returns how long it has made none.
    pub(crate) async fn hung(
        &self,
        patience: Duration,
        clock: &dyn WallClock,
        is_due: impl Fn(u64, u64) -> bool,
    ) -> Duration {
        let progressed = || self.turns.0.borrow().iter().find(|entry| entry.job == self.job)?.progressed;
        loop {
            let last = progressed();
            let idle = || last.map_or(Duration::ZERO, |at| at.elapsed());
            // Computed at once, because the monotonic clock stands still while the machine sleeps.
            let last_ms = clock.now_ms().saturating_sub(idle().as_millis() as u64);
            let mut sightings = 0;
            while progressed() == last {
                sightings += u32::from(idle() >= patience && is_due(last_ms, clock.now_ms()));
                if sightings == STALL_SIGHTINGS {
                    return idle();
                }
                sleep(STALL_POLL).await;
            }
        }
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.turns.0.borrow_mut().retain(|entry| entry.job != self.job);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3_600);

    /// Shows midnight at its start.
    struct Clock(Instant);

    impl WallClock for Clock {
        fn now_ms(&self) -> u64 {
            self.0.elapsed().as_millis() as u64
        }
    }

    /// In which minute a run is ended that makes progress after each of these pauses, and then hangs.
    async fn minute_of_end(due_every: Duration, pauses: &[Duration]) -> u64 {
        let turns = Turns::default();
        let clock = Clock(Instant::now());
        let turn = turns.take(&"a".parse().unwrap(), false, 1).await;
        let every = due_every.as_millis() as u64;
        let works = async {
            for pause in pauses {
                sleep(*pause).await;
                turn.progress(false);
            }
            std::future::pending::<()>().await
        };
        tokio::select! {
            _ = turn.hung(STALLED, &clock, |since, now| since / every < now / every) => clock.now_ms() / 60_000,
            () = works => unreachable!(),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_run_is_ended_when_its_job_is_next_due_unless_it_makes_progress() {
        let day = 24 * HOUR;
        assert_eq!(minute_of_end(day, &[]).await, 24 * 60);
        assert_eq!(minute_of_end(day, &[20 * HOUR]).await, 24 * 60, "a long silence before that is fine");
        assert_eq!(minute_of_end(day, &[HOUR * 5 / 6; 60]).await, 72 * 60, "it works for 50 hours");
        assert_eq!(minute_of_end(HOUR / 60, &[HOUR / 2; 4]).await, 180, "a frequent job gets an hour");
    }

    #[tokio::test(start_paused = true)]
    async fn a_pause_of_the_machine_ends_no_run() {
        let turns = Turns::default();
        let clock = Clock(Instant::now());
        let turn = turns.take(&"a".parse().unwrap(), false, 1).await;
        let works = async {
            for _ in 0..3 {
                tokio::time::advance(48 * HOUR).await;
                sleep(5 * STALL_POLL).await;
                turn.progress(false);
            }
        };
        tokio::select! {
            biased;
            _ = turn.hung(STALLED, &clock, |_, _| true) => panic!("it was ended"),
            () = works => {}
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_job_waits_only_while_the_one_before_it_makes_progress() {
        let [first, second]: [Name; 2] = ["a", "b"].map(|name| name.parse().unwrap());
        for (has_hooks, patience) in [(false, PATIENCE), (true, STALLED)] {
            let turns = Turns::default();
            let began = Instant::now();
            let hung = turns.take(&first, true, 1).await;
            let works = async {
                for _ in 0..100 {
                    sleep(PATIENCE / 2).await;
                    hung.progress(false);
                }
            };
            tokio::join!(works, turns.take(&second, has_hooks, 1));
            assert_eq!(began.elapsed().as_secs(), (50 * PATIENCE + patience).as_secs());
            assert_eq!(turns.stalled(&first).is_some(), has_hooks);
        }
    }
}
