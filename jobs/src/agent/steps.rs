//! The steps of a job's run, as a state machine. Pure: `run.rs` does each step and says how it went.
//!
//! The run's result is decided once, before the report, which is its only record in the cluster. A kill at any
//! earlier step therefore leaves a snapshot that is not good, and retention never sees one that may still fail.

use super::state::{Failure, Results};
use crate::exit::{self, Exit};
use farshore_sdk::health::cause::Cause;

pub(super) const ELSEWHERE: &str =
    "another machine runs this job now, or a run was killed within the last five minutes";

/// The outcome of a run.
#[derive(Debug)]
pub(super) enum Outcome {
    /// The backup is good or incomplete, or the drill passed.
    Saved,
    /// The backup is saved, but `keep` has failed. Another backup would not help.
    RetentionFailed(Exit),
    Failed(Exit),
    Cancelled,
    /// Another machine holds the job's lease.
    Elsewhere,
}

impl Outcome {
    pub(crate) fn failure(&self) -> Option<&Exit> {
        if let Outcome::RetentionFailed(exit) | Outcome::Failed(exit) = self { Some(exit) } else { None }
    }

    pub(crate) fn is_saved(&self) -> bool {
        matches!(self, Outcome::Saved | Outcome::RetentionFailed(_))
    }

    /// The error that the run's record gets.
    pub(crate) fn error(&self) -> Option<Exit> {
        match self {
            Outcome::Cancelled => Some(Exit::code(exit::INTERRUPTED, "it was cancelled")),
            Outcome::Elsewhere => Some(Exit::failure(ELSEWHERE)),
            _ => self.failure().cloned(),
        }
    }

    /// The code that hooks get.
    pub(crate) fn code(&self) -> u8 {
        if self.is_saved() { exit::OK } else { self.error().map_or(exit::OK, |exit| exit.code) }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Step {
    /// Machines that share a job must not both run its hooks. For other jobs the first hook comes first, since it
    /// may be what makes the cluster reachable.
    Lease,
    Before,
    Connect,
    Save,
    After,
    OnFailure,
    /// Records the result. It fails only if that leaves the snapshot of a successful run unconfirmed.
    Report,
    Retention,
    ReportRetention,
    Upkeep,
    Finally,
    /// Reports what has failed since, and ends a lease that had to cover the last hook.
    LastReport,
}

/// How a step went.
pub(super) enum Event {
    Done,
    Failed(Exit),
    /// Another machine holds the lease.
    Elsewhere,
}

/// What the order of steps depends on.
#[derive(Clone, Copy, Debug)]
pub(super) struct Shape {
    pub is_shared: bool,
    pub has_before: bool,
    pub is_after_strict: bool,
}

pub(super) struct RunState {
    shape: Shape,
    /// `None` once the run has ended.
    pub step: Option<Step>,
    /// The outcome if no further step fails.
    pub outcome: Outcome,
    /// Whether the lease was taken before the first hook, and so lasts until after the last.
    pub is_leased: bool,
    has_reported: bool,
    /// The step that has decided on a failure.
    failed_in: Option<Step>,
    /// What a failure of [`Step::Save`] is put down to, unless its error has a kind.
    pub suspect: Option<Cause>,
}

impl RunState {
    /// A broken `condition` is only reported.
    pub(crate) fn new(shape: Shape, condition: Result<(), Exit>) -> Self {
        let first = if shape.is_shared { Step::Lease } else { Step::Before };
        let (step, outcome) = match condition {
            Ok(()) => (first, Outcome::Saved),
            Err(exit) => (Step::LastReport, Outcome::Failed(exit)),
        };
        RunState {
            shape,
            step: Some(step),
            outcome,
            is_leased: false,
            has_reported: false,
            failed_in: None,
            suspect: None,
        }
    }

    /// Goes on to the next step. Returns a fault that does not decide the outcome.
    pub(crate) fn advance(&mut self, event: Event, is_cancelled: bool) -> Option<Exit> {
        use Step::*;
        let step = self.step?;
        let mut warning = None;
        self.has_reported |= step == Report;
        self.is_leased |= matches!((step, &event), (Lease, Event::Done));
        let was_good = matches!(self.outcome, Outcome::Saved);
        let was_saved = self.outcome.is_saved();
        let wind_down = if self.is_leased { Finally } else { Upkeep };
        self.step = match (step, event) {
            (_, Event::Elsewhere) => {
                self.outcome = Outcome::Elsewhere;
                (step != Lease).then_some(wind_down)
            }
            (Lease, Event::Done) => Some(Before),
            (Lease, Event::Failed(_)) if self.shape.has_before => Some(Before),
            (Before, Event::Done) => Some(if self.is_leased { Save } else { Connect }),
            (Connect, Event::Done) => Some(Save),
            (Save, Event::Done) => Some(After),
            (Lease | Before | Connect | Save, Event::Failed(exit)) => self.fail(exit),
            (After, Event::Failed(exit)) if self.shape.is_after_strict => self.fail(after_saving(exit)),
            (Report, Event::Failed(exit)) => self.fail(after_saving(exit)),
            (After | OnFailure, event) => {
                if let Event::Failed(exit) = event {
                    warning = Some(exit);
                }
                if step == OnFailure && is_cancelled {
                    self.outcome = Outcome::Cancelled;
                }
                Some(if self.has_reported { wind_down } else { Report })
            }
            (Report, Event::Done) => Some(Retention),
            (Retention, Event::Failed(exit)) if self.outcome.is_saved() => {
                self.outcome = Outcome::RetentionFailed(exit);
                Some(if self.is_leased { Finally } else { ReportRetention })
            }
            (Retention | ReportRetention, _) => Some(wind_down),
            (Upkeep, _) => Some(Finally),
            (Finally, Event::Done) => self.is_leased.then_some(LastReport),
            // A service may still be stopped or frozen, which needs an operator's attention. The snapshot keeps
            // its result, because retention has relied on that.
            (Finally, Event::Failed(exit)) => {
                match &mut self.outcome {
                    Outcome::Failed(first) => first.message += &format!("; {exit}"),
                    Outcome::Cancelled | Outcome::Elsewhere => warning = Some(exit),
                    saved => *saved = Outcome::Failed(after_saving(exit)),
                }
                (was_saved || self.is_leased).then_some(LastReport)
            }
            (LastReport, _) => None,
        };
        if self.outcome.failure().is_some()
            && (was_good || was_saved && step == Finally && !self.outcome.is_saved())
        {
            self.failed_in = Some(step);
        }
        warning
    }

    /// Why the run has failed, in words that the cluster may read.
    fn cause(&self) -> Option<Cause> {
        let exit = self.outcome.error()?;
        match self.failed_in {
            _ if matches!(self.outcome, Outcome::Cancelled) => Some(Cause::Interrupted),
            None => Some(Cause::Condition),
            Some(Step::Before) => Some(Cause::BeforeHook),
            Some(Step::After) => Some(Cause::AfterHook),
            Some(Step::Finally) => Some(Cause::FinallyHook),
            Some(Step::Retention) => Some(Cause::Retention),
            _ if exit.code == exit::INTERRUPTED => Some(Cause::Interrupted),
            _ if exit.code == exit::SOURCE_UNREADABLE => Some(Cause::Source),
            _ => Cause::of_kind(exit.kind()).or(self.suspect),
        }
    }

    fn fail(&mut self, exit: Exit) -> Option<Step> {
        self.outcome = Outcome::Failed(exit);
        Some(Step::OnFailure)
    }

    /// Notes the outcome of run `number`, which has ended at `now_ms`.
    pub(crate) fn conclude(&self, results: &mut Results, number: u64, was_stopped: bool, now_ms: u64) {
        if !matches!(self.outcome, Outcome::Elsewhere) {
            results.failure = self
                .outcome
                .error()
                .map(|exit| Failure::new(number, &exit, was_stopped).because(self.cause()));
            results.saved_ms = if self.outcome.is_saved() { Some(now_ms) } else { results.saved_ms };
        }
    }
}

fn after_saving(exit: Exit) -> Exit {
    Exit::code(exit.code, format!("the files are saved, but {exit}"))
}

#[cfg(test)]
mod tests {
    use super::Step::*;
    use super::*;

    const STEPS: [Step; 9] = [Lease, Before, Connect, Save, After, OnFailure, Report, Retention, Finally];

    /// The steps of a run in which those of `failing` fail, each with whether the run had succeeded so far.
    fn play(shape: Shape, failing: &[Step]) -> (Vec<(Step, bool)>, RunState) {
        let mut state = RunState::new(shape, Ok(()));
        let mut trace = Vec::new();
        while let Some(step) = state.step {
            let is_saved = state.outcome.is_saved();
            trace.push((step, is_saved));
            let fails = failing.contains(&step) && (step != Report || is_saved);
            state.advance(if fails { Event::Failed(Exit::failure("no")) } else { Event::Done }, false);
        }
        (trace, state)
    }

    #[test]
    fn whatever_fails_the_result_is_reported_once_and_before_retention() {
        for bits in 0..1 << (STEPS.len() + 3) {
            let has = |bit: usize| bits >> bit & 1 == 1;
            let shape = Shape { is_shared: has(9), has_before: has(10), is_after_strict: has(11) };
            let failing = Vec::from_iter((0..STEPS.len()).filter(|bit| has(*bit)).map(|bit| STEPS[bit]));
            let (trace, state) = play(shape, &failing);
            let count = |wanted| trace.iter().filter(|(step, _)| *step == wanted).count();
            let at = |wanted| trace.iter().position(|(step, _)| *step == wanted);
            let has_passed = |step| count(step) == 1 && !failing.contains(&step);
            let is_good = has_passed(Save) && (has_passed(After) || !shape.is_after_strict);
            assert_eq!([count(Report), count(Finally)], [1, 1], "{shape:?} {failing:?}");
            assert_eq!(trace[at(Report).unwrap()].1, is_good, "{shape:?} {failing:?}");
            assert!(at(Retention).is_none_or(|retention| Some(retention) > at(Report)));
            assert_eq!(count(OnFailure) == 0, is_good && has_passed(Report));
            assert_eq!(state.outcome.is_saved(), is_good && has_passed(Report) && has_passed(Finally));
            assert!(!state.is_leased || at(LastReport) > at(Finally));
        }
    }

    #[test]
    fn the_cause_is_that_of_the_step_that_has_failed_the_run() {
        let shape = Shape { is_shared: false, has_before: true, is_after_strict: true };
        let cause = |failing: &[Step]| play(shape, failing).1.cause();
        assert_eq!(cause(&[]), None);
        assert_eq!(cause(&[Before, OnFailure, Finally]), Some(Cause::BeforeHook));
        assert_eq!(cause(&[After]), Some(Cause::AfterHook));
        assert_eq!(cause(&[Retention]), Some(Cause::Retention));
        assert_eq!(cause(&[Retention, Finally]), Some(Cause::FinallyHook));
        assert_eq!(cause(&[Save, Finally]), None);
    }

    #[test]
    fn only_a_saved_run_moves_the_time_of_the_last_backup() {
        let shape = Shape { is_shared: false, has_before: true, is_after_strict: true };
        let mut results = Results::default();
        play(shape, &[Retention]).1.conclude(&mut results, 1, false, 1_000);
        play(shape, &[After]).1.conclude(&mut results, 2, false, 2_000);
        assert_eq!((results.saved_ms, results.failure.is_some()), (Some(1_000), true));
        play(shape, &[]).1.conclude(&mut results, 3, false, 3_000);
        assert_eq!((results.saved_ms, results.failure.is_some()), (Some(3_000), false));
    }
}
