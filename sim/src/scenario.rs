//! Runs one plan in its own runtime on virtual time and returns the outcome.

use crate::cluster::Violation;
use crate::coverage::Tallies;
use crate::day::day;
use crate::event;
use crate::plan::script::Script;
use crate::plan::{Plan, Profile};
use crate::story;
use crate::weeks::weeks;
use crate::world::{Digest, Timeline, World};
use farshore_core::host::task::set_strict;

/// The plan to run and what to record.
pub struct Options {
    /// The plan to run.
    pub plan: Plan,
    /// Receives every event, if given.
    pub trace: Option<Box<dyn std::io::Write + Send>>,
    /// Whether to record a timeline.
    pub timeline: bool,
    /// Injects nondeterminism: the event number and a value unique to this process. See
    /// [`World::disturb`].
    pub disturb: Option<(u64, u64)>,
}

impl Options {
    /// Runs the plan without a trace or a timeline.
    pub fn of(plan: Plan) -> Self {
        Options { plan, trace: None, timeline: false, disturb: None }
    }
}

/// The result of a run.
pub struct Outcome {
    /// The plan's seed.
    pub seed: u64,
    /// Hash and count of all events.
    pub digest: Digest,
    /// Duration in virtual time.
    pub virtual_seconds: f64,
    /// The first violation, if any: the invariant's name, a colon and a description.
    pub violation: Option<Violation>,
    /// The last events, without network segments.
    pub recent: Vec<String>,
    /// The last events of the simulator itself, such as faults.
    pub recent_world: Vec<String>,
    /// The last network segments sent.
    pub recent_sent: Vec<String>,
    /// The timeline, if requested.
    pub timeline: Option<Timeline>,
    /// Coverage counts.
    pub tallies: Tallies,
}

/// Runs a plan to its end, in this thread.
pub fn run(options: &mut Options) -> Outcome {
    run_script(&options.plan.clone().into(), options)
}

/// Like [`run`], but runs `script` in place of the options' plan.
pub fn run_script(script: &Script, options: &mut Options) -> Outcome {
    set_strict(true);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    let runtime = runtime.expect("a runtime without I/O needs nothing from the system");
    let outcome = runtime.block_on(async {
        let world = World::new(script.plan.seed, options.trace.take());
        if options.timeline {
            world.keep_timeline();
        }
        if let Some((at, what)) = options.disturb {
            world.disturb(at, what);
        }
        let (violation, tallies) = match script.plan.profile {
            Profile::Day => (day(&world).await.err(), Tallies::default()),
            Profile::Weeks if script.plan.seed.is_multiple_of(16) => {
                (weeks(&world).await.err(), Tallies::default())
            }
            Profile::Weeks => (story::run(&world).await.err(), Tallies::default()),
            _ => crate::run::run_script(&world, script).await,
        };
        if let Some(violation) = &violation {
            event!(world, 0, "violation: {violation}");
        }
        Outcome {
            seed: script.plan.seed,
            digest: world.digest(),
            virtual_seconds: world.now_us() as f64 / 1e6,
            violation,
            recent: world.recent(),
            recent_world: world.recent_world(),
            recent_sent: world.recent_sent(),
            timeline: world.take_timeline(),
            tallies,
        }
    });
    set_strict(false);
    outcome
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::draw::draw;

    /// Without the binary's libc shim the run is not deterministic, but the invariants must still
    /// hold.
    #[test]
    fn a_day_ends_well() {
        let outcome = run(&mut Options::of(draw(1, Profile::Day)));
        assert_eq!(outcome.violation, None, "last events: {:#?}", outcome.recent);
        assert!(outcome.digest.events > 1_000, "something happened");
    }
}
